//! Kicks and exclusive logins: the same cases on a node that is alone, in a cluster and on Redis.

use std::time::Duration;

use futures::FutureExt as _;
use futures::future::join_all;
use headcount::roster::Guard;
use headcount::{AnyNode, DisconnectReason, Error, Roster};
use runtime_harness::nodes::TIMEOUT;

#[cfg(feature = "redis")]
use crate::rosters::on_redis;
use crate::rosters::{cluster, on_each_backend};
use crate::wait::until;

const LONG: Duration = Duration::from_mins(10);

on_each_backend!(
    a_kick_ends_all_of_a_player_s_sessions_and_frees_their_seat,
    a_kick_spares_the_next_login_and_no_update_undoes_it,
    each_guard_has_the_reason_of_its_own_kick,
    sessions_are_listed_with_the_latest_login_first,
    a_later_exclusive_login_takes_over_the_seat_without_a_gap,
    exactly_one_of_simultaneous_exclusive_logins_remains,
    a_guard_reports_that_its_node_leaves,
);

async fn ended(guard: &Guard<u32>) -> DisconnectReason {
    let reason = tokio::time::timeout(TIMEOUT, guard.ended()).await;
    reason.expect("the guard ends")
}

fn has_ended(guard: &Guard<u32>) -> bool {
    guard.ended().now_or_never().is_some()
}

async fn until_listed(roster: &Roster<u32>, player: &str, metas: &[u32]) {
    until("the sessions are listed", async || {
        let sessions = roster.get(player).await.unwrap();
        let mut listed: Vec<_> = sessions.iter().filter_map(|it| it.meta).collect();
        listed.sort_unstable();
        listed == metas
    })
    .await;
}

async fn a_kick_ends_all_of_a_player_s_sessions_and_frees_their_seat(a: AnyNode, b: AnyNode) {
    let [here, there] = [&a, &b].map(|it| it.roster::<u32>("table").reconnect_window(LONG));
    let tabs = [
        here.track("ann", &1).await.unwrap(),
        there.track("ann", &2).await.unwrap(),
    ];
    drop(here.track("ann", &3).await.unwrap());
    let elsewhere = a.roster::<u32>("other").track("ann", &4).await.unwrap();
    let bob = here.track("bob", &5).await.unwrap();
    until_listed(&there, "ann", &[1, 2, 3]).await;

    assert_eq!(there.kick("ann").await, Ok(3));
    assert!(here.try_track("cy", &6, 2).await.unwrap().is_some());
    for tab in &tabs {
        assert_eq!(ended(tab).await, DisconnectReason::Requested);
        assert_eq!(
            (tab.update(&7).await, tab.set_meta(&7)),
            (Err(Error::Closed), Err(Error::Closed))
        );
    }
    drop(tabs);
    assert_eq!(here.get("ann").await, Ok(Vec::new()));
    assert_eq!(here.kick("nobody").await, Ok(0));
    assert!(!has_ended(&elsewhere) && !has_ended(&bob));
}

async fn a_kick_spares_the_next_login_and_no_update_undoes_it(a: AnyNode, b: AnyNode) {
    let [here, there] = [&a, &b].map(|it| it.roster::<u32>("online"));
    for round in 0..50 {
        let guard = here.track("ann", &round).await.unwrap();
        until_listed(&there, "ann", &[round]).await;
        assert!(!has_ended(&guard), "an earlier kick has ended it");
        let updating = async {
            while guard.update(&round).await.is_ok() {
                tokio::task::yield_now().await;
            }
        };
        let (kicked, ()) = tokio::join!(there.kick("ann"), updating);
        assert_eq!(
            (kicked, ended(&guard).await),
            (Ok(1), DisconnectReason::Requested)
        );
    }
    until_listed(&there, "ann", &[]).await;
}

async fn a_later_exclusive_login_takes_over_the_seat_without_a_gap(a: AnyNode, b: AnyNode) {
    let tables = [&a, &b].map(|it| it.roster::<u32>("table").exclusive());
    let mut guard = tables[0].try_track("ann", &0, 1).await.unwrap().unwrap();
    let mut updates = tables[0].watch().await.unwrap();
    for round in 1..20 {
        let table = &tables[round as usize % 2];
        let later = table.try_track("ann", &round, 1).await.unwrap().unwrap();
        assert_eq!(ended(&guard).await, DisconnectReason::Replaced);
        std::mem::replace(&mut guard, later).end().await.unwrap();
        assert!(table.try_track("bob", &0, 1).await.unwrap().is_none());
        while let Ok(update) = updates.try_recv() {
            assert_eq!(update.count, 1);
        }
    }
    until_listed(&tables[0], "ann", &[19]).await;
}

async fn exactly_one_of_simultaneous_exclusive_logins_remains(a: AnyNode, b: AnyNode) {
    let rosters = [&a, &b].map(|it| {
        it.roster::<u32>("online")
            .reconnect_window(LONG)
            .exclusive()
    });
    for player in (0..20).map(|it| it.to_string()) {
        let logins = (0..6).map(|tab| {
            let (online, player) = (rosters[tab as usize % 2].clone(), player.clone());
            tokio::spawn(async move { online.track(player, &tab).await.unwrap() })
        });
        let mut guards: Vec<_> = join_all(logins)
            .await
            .into_iter()
            .map(Result::unwrap)
            .collect();
        until("one remains", async || {
            guards.iter().filter(|it| !has_ended(it)).count() <= 1
        })
        .await;
        let winner = guards
            .iter()
            .position(|it| !has_ended(it))
            .expect("one remains");
        let _winner = guards.swap_remove(winner);
        drop(guards);
        until_listed(&rosters[0], &player, &[winner as u32]).await;
    }
}

async fn a_guard_reports_that_its_node_leaves(a: AnyNode, _: AnyNode) {
    let guard = a.roster::<u32>("online").track("ann", &1).await.unwrap();
    assert!(!has_ended(&guard));
    a.leave().await.unwrap();
    assert_eq!(ended(&guard).await, DisconnectReason::NodeStopped);
}

async fn each_guard_has_the_reason_of_its_own_kick(a: AnyNode, b: AnyNode) {
    let [here, there] = [&a, &b].map(|it| it.roster::<u32>("online"));
    let longest = "é".repeat(61) + " ";
    let mut kicked = Vec::new();
    for reason in [Some("two words"), None, Some(&longest)] {
        let guard = here.track("ann", &1).await.unwrap();
        assert_eq!(guard.kick_reason(), None);
        until_listed(&there, "ann", &[1]).await;
        let kick = there.kick_with_reason("ann", reason.unwrap_or_default());
        assert_eq!(kick.await, Ok(1));
        assert_eq!(ended(&guard).await, DisconnectReason::Requested);
        kicked.push((guard, reason));
    }
    for (guard, reason) in &kicked {
        assert_eq!(guard.kick_reason(), *reason);
    }

    let guard = here.track("ann", &1).await.unwrap();
    let refused = here.kick_with_reason("ann", "x".repeat(124)).await;
    assert!(matches!(refused, Err(Error::TooLarge { limit: 123, .. })));
    assert!(!has_ended(&guard));
}

async fn sessions_are_listed_with_the_latest_login_first(a: AnyNode, b: AnyNode) {
    let rosters = [&a, &b].map(|it| it.roster::<u32>("online").reconnect_window(LONG));
    let mut guards = Vec::new();
    for tab in 0..5 {
        guards.push(rosters[tab as usize % 2].track("ann", &tab).await.unwrap());
        // On Redis, a server knows the clock only to within a round trip.
        tokio::time::sleep(Duration::from_millis(200)).await;
    }
    guards.truncate(3);
    for roster in &rosters {
        until("the order is that of the logins", async || {
            let sessions = roster.list().await.unwrap().remove("ann").unwrap();
            sessions
                .iter()
                .map(|it| it.meta.unwrap())
                .eq([2, 1, 0, 4, 3])
        })
        .await;
    }
}
