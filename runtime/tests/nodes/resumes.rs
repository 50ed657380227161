//! `token` and `resume`: the same cases on a node that is alone, in a cluster and on Redis.

use std::time::Duration;

use futures::FutureExt as _;
use headcount::DisconnectReason::{self, Expired, Replaced, Requested, Resumed};
use headcount::{AnyNode, Error, Roster};

#[cfg(feature = "redis")]
use crate::rosters::on_redis;
use crate::rosters::{cluster, on_each_backend};
use crate::wait::until;

const LONG: Duration = Duration::from_mins(10);
const SECOND: Duration = Duration::from_secs(1);

on_each_backend!(
    a_resume_keeps_the_metadata_the_seat_and_the_token_and_ends_the_old_guard,
    a_refusal_tells_why,
    a_resume_spares_the_other_devices_of_its_player,
    of_simultaneous_resumes_exactly_one_remains,
    a_resume_cancels_the_offline_event_and_the_next_has_plain_metadata,
    a_resume_that_is_dropped_leaves_the_visit,
);

fn table(node: &AnyNode) -> Roster<u32> {
    node.roster("table").reconnect_window(LONG)
}

async fn sessions(roster: &Roster<u32>) -> Vec<(Option<u32>, bool)> {
    let all = roster.get("ann").await.unwrap();
    all.into_iter().map(|it| (it.meta, it.away)).collect()
}

async fn refusal(roster: &Roster<u32>, token: &str) -> (DisconnectReason, Option<String>) {
    match roster.resume("ann", token).await {
        Err(Error::NotResumed {
            reason,
            kick_reason,
            ..
        }) => (reason, kick_reason),
        other => panic!("{other:?}"),
    }
}

async fn a_resume_keeps_the_metadata_the_seat_and_the_token_and_ends_the_old_guard(
    a: AnyNode,
    b: AnyNode,
) {
    let (here, there) = (table(&a), table(&b));
    let first = here.try_track("ann", &1, 1).await.unwrap().unwrap();
    let token = first.token();
    let (second, meta) = there.resume("ann", &token).await.unwrap();
    assert_eq!(
        (meta, second.token(), first.ended().await),
        (Some(1), token.clone(), Resumed)
    );
    assert_eq!(first.update(&9).await, Err(Error::Closed));
    first.end().await.unwrap();

    second.set_meta(&2).unwrap();
    drop(second);
    until("it is away", async || {
        sessions(&here).await == [(Some(2), true)]
    })
    .await;
    assert!(here.try_track("bob", &0, 1).await.unwrap().is_none());
    let (third, meta) = here.resume("ann", &token).await.unwrap();
    assert_eq!(
        (meta, sessions(&there).await),
        (Some(2), vec![(Some(2), false)])
    );
    let presence = a.presence();
    assert_eq!(
        presence.presences("table").await.unwrap()[&b"ann"[..]][0].meta,
        "2"
    );

    third.end().await.unwrap();
    assert!(there.try_track("bob", &0, 1).await.unwrap().is_some());
}

async fn a_refusal_tells_why(a: AnyNode, b: AnyNode) {
    let (here, there) = (table(&a).exclusive(), table(&b).exclusive());
    let log_in = async |roster: &Roster<u32>| roster.track("ann", &1).await.unwrap();
    let away = log_in(&here).await.token();
    let connected = log_in(&there).await;
    let last = log_in(&here).await;
    assert_eq!(refusal(&there, &away).await, (Replaced, None));
    assert!(last.ended().now_or_never().is_none());

    let (resumed, _) = there.resume("ann", last.token()).await.unwrap();
    here.kick_with_reason("ann", "cheating").await.unwrap();
    assert_eq!(resumed.ended().await, Requested);
    let ended = log_in(&here).await;
    let ended_token = ended.token();
    ended.end().await.unwrap();

    assert_eq!(
        refusal(&here, &last.token()).await,
        (Requested, Some("cheating".into()))
    );
    for token in [away, connected.token()] {
        assert_eq!(refusal(&there, &token).await, (Replaced, None));
    }
    let other_player = here.track("bob", &1).await.unwrap();
    for token in [
        ended_token,
        other_player.token(),
        String::new(),
        "é".repeat(1 << 20),
    ] {
        assert_eq!(refusal(&there, &token).await, (Expired, None));
    }
    assert_eq!(sessions(&there).await, []);
}

async fn a_resume_spares_the_other_devices_of_its_player(a: AnyNode, b: AnyNode) {
    let (here, there) = (table(&a), table(&b));
    let devices = [
        here.track("ann", &1).await.unwrap(),
        here.track("ann", &2).await.unwrap(),
    ];
    let tokens = devices.map(|it| it.token());
    let (_phone, phone) = there.resume("ann", &tokens[0]).await.unwrap();
    let (_desktop, desktop) = here.resume("ann", &tokens[1]).await.unwrap();
    assert_eq!(
        (phone, desktop, sessions(&there).await.len()),
        (Some(1), Some(2), 2)
    );
}

async fn of_simultaneous_resumes_exactly_one_remains(a: AnyNode, b: AnyNode) {
    let (here, there) = (table(&a), table(&b));
    let token = here.track("ann", &1).await.unwrap().token();
    for _ in 0..10 {
        let resuming = [&here, &there, &here].map(|it| it.resume("ann", &token));
        let guards = futures::future::try_join_all(resuming).await.unwrap();
        until("one remains", async || {
            let live = guards
                .iter()
                .filter(|it| it.0.ended().now_or_never().is_none());
            live.count() == 1 && sessions(&there).await == [(Some(1), false)]
        })
        .await;
    }
}

async fn a_resume_cancels_the_offline_event_and_the_next_has_plain_metadata(
    a: AnyNode,
    b: AnyNode,
) {
    let [here, there] = [&a, &b].map(|it| table(it).report_offline());
    let mut events = here.offline(SECOND).await.unwrap();
    let token = here.track("ann", &1).await.unwrap().token();
    let (ann, _) = there.resume("ann", token).await.unwrap();
    ann.update(&2).await.unwrap();
    here.track("bob", &3).await.unwrap().end().await.unwrap();
    let event = events.recv().await.unwrap();
    assert_eq!(event.key(), "bob");
    event.ack().await.unwrap();

    ann.end().await.unwrap();
    let event = events.recv().await.unwrap();
    assert_eq!((event.key(), event.meta()), ("ann", Some(2)));
}

async fn a_resume_that_is_dropped_leaves_the_visit(a: AnyNode, b: AnyNode) {
    let (here, there) = (table(&a), table(&b));
    let token = here.try_track("ann", &1, 1).await.unwrap().unwrap().token();
    for wakeups in 0..8 {
        let (mut resuming, mut polls) = (Box::pin(there.resume("ann", &token)), 0);
        std::future::poll_fn(|context| {
            polls += 1;
            if polls > wakeups {
                ().into()
            } else {
                resuming.poll_unpin(context).map(drop)
            }
        })
        .await;
        drop(resuming);
        assert_eq!(there.resume("ann", &token).await.unwrap().1, Some(1));
    }
}
