//! Presence tracking, through `AnyPresence`.

use headcount::config::Limits;
use headcount::tracking::PresenceDiffs;
use headcount::{AnyPresence, Diff, Error, Presence as _};
use headcount_cluster::platform::executor;

use crate::backend::Backend;
use crate::behaviour::{Owned, PresenceQueries};
use crate::fixture::{Fixture, TIMEOUT};

cases!(
    queries_of_one_topic_agree_with_its_list,
    a_watcher_gets_a_snapshot_and_then_each_change,
    the_topics_of_a_player_need_an_index,
    the_counts_of_a_prefix_are_listed_and_streamed,
    the_sessions_of_a_node_end_with_it,
    oversized_input_is_refused_and_changes_nothing,
);

fn any<B: Backend>(fixture: &Fixture<B>) -> AnyPresence {
    fixture.any().into()
}

async fn next(diffs: &mut PresenceDiffs) -> Diff {
    let diff = executor::timeout(TIMEOUT, diffs.recv()).await;
    diff.expect("a diff arrives").expect("the node runs")
}

async fn queries_of_one_topic_agree_with_its_list<B: Backend>() {
    let fixture = Fixture::<B>::start().await;
    let keys: [&[u8]; 6] = [b"bob", b"", b"alice", b"\xff\0", b"bob", b"bo"];
    let mut seats = Vec::new();
    for (number, key) in keys.into_iter().enumerate() {
        seats.push(any(&fixture).track("room", key, number).await.unwrap());
    }
    let list = any(&fixture).presences("room").await.unwrap();
    let count = any(&fixture).presence_count("room").await.unwrap();
    assert_eq!((list.len(), count.players, count.sessions), (5, 5, 6));
    let bob = any(&fixture).presences_of("room", "bob").await.unwrap();
    assert_eq!((bob.len(), &bob), (2, &list[&b"bob"[..]]));
    assert_eq!(
        any(&fixture).presences_of("room", "b").await,
        Ok(Vec::new())
    );
    assert_eq!(
        any(&fixture).presence_count("roo").await.unwrap().sessions,
        0
    );
    for size in [1, 2, 5, 10_000] {
        let (mut pages, mut after) = (Vec::new(), None::<headcount::Bytes>);
        while pages.is_empty() || after.is_some() {
            let page = any(&fixture)
                .presence_page("room", after.as_deref(), size)
                .await
                .unwrap();
            after = page.next;
            pages.push(page.presences);
        }
        assert_eq!(pages.len(), list.len().div_ceil(size));
        assert!(pages.iter().flatten().eq(&list));
    }
    for size in [0, 10_001] {
        let refused = any(&fixture).presence_page("room", None, size).await;
        assert_eq!(refused, Err(Error::InvalidPageSize { limit: 10_000 }));
    }
}

async fn a_watcher_gets_a_snapshot_and_then_each_change<B: Backend>() {
    let fixture = Fixture::<B>::start().await;
    let presence = any(&fixture);
    let mut room = presence.watch_presences("room").await.unwrap();
    let first = next(&mut room).await;
    assert!(first.is_empty() && first.is_snapshot());

    let alice = presence.track("room", "alice", "here").await.unwrap();
    let mut late = presence.watch_presences("room").await.unwrap();
    assert_eq!(
        late.try_recv().unwrap().arrived,
        ["alice"],
        "it has its node's own write"
    );
    assert_eq!(
        next(&mut room).await.joins[&b"alice"[..]][0].reference,
        alice.reference()
    );

    let bob = any(&fixture)
        .session()
        .track("room", "bob", "here")
        .await
        .unwrap();
    assert_eq!(next(&mut room).await.arrived, ["bob"]);
    bob.update("away").await.unwrap();
    let diff = next(&mut room).await;
    let metas = [&diff.leaves, &diff.joins].map(|it| it[&b"bob"[..]][0].meta.clone());
    assert!(metas == ["here", "away"] && diff.gone.is_empty() && !diff.is_snapshot());
    (1..=1_000).for_each(|level| bob.set_meta(level).unwrap());
    while next(&mut room).await.joins[&b"bob"[..]][0].meta != "1000" {}
    bob.set_meta("leaving").unwrap();
    drop(bob);
    while next(&mut room).await.gone != ["bob"] {}
    assert!(
        presence
            .presences("room")
            .await
            .unwrap()
            .keys()
            .eq(["alice"])
    );
}

async fn the_topics_of_a_player_need_an_index<B: Backend>() {
    let fixture = Fixture::<B>::start().await;
    let _seat = any(&fixture).track("room:1", "alice", "").await.unwrap();
    let topics = any(&fixture).topics_of("alice").await;
    if B::BEHAVIOUR.presence_queries == PresenceQueries::Indexed {
        assert_eq!(topics.unwrap(), ["room:1"]);
    } else {
        let error = topics.unwrap_err().to_string();
        assert!(error.contains("query or watch each topic"), "{error}");
    }
}

async fn the_counts_of_a_prefix_are_listed_and_streamed<B: Backend>() {
    let fixture = Fixture::<B>::start().await;
    let presence = any(&fixture);
    let mut seats = Vec::new();
    for topic in ["room:2", "room:10", "room:10", "room", "hall"] {
        seats.push(presence.track(topic, "alice", "").await.unwrap());
    }
    let count = async |topic| presence.presence_count(topic).await.unwrap();
    let counts = presence.presence_counts("room:").await.unwrap();
    assert_eq!(counts, [count("room:10").await, count("room:2").await]);
    assert_eq!(presence.presence_counts("room:*").await, Ok(Vec::new()));
    assert_eq!(presence.presence_counts("").await.unwrap().len(), 4);

    let mut rooms = presence.watch_presence_counts("room:").await.unwrap();
    let first = rooms.try_recv().unwrap();
    assert!(first.is_snapshot && first.counts == counts);
    let mut next = async || {
        let update = executor::timeout(TIMEOUT, rooms.recv()).await;
        let update = update.expect("an update arrives").expect("the node runs");
        assert!(!update.is_snapshot);
        update.counts
    };
    let _elsewhere = presence.track("hall", "bob", "").await.unwrap();
    let bob = presence.track("room:3", "bob", "").await.unwrap();
    assert_eq!(presence.presence_counts("room:").await.unwrap().len(), 3);
    assert_eq!(next().await, [count("room:3").await]);
    bob.update("away").await.unwrap();
    drop(bob);
    let emptied = next().await;
    assert!(emptied == [count("room:3").await] && emptied[0].sessions == 0);
}

async fn the_sessions_of_a_node_end_with_it<B: Backend>() {
    if B::BEHAVIOUR.owned == Owned::SingleNode {
        return;
    }
    let mut fixture = Fixture::<B>::start().await;
    let nodes: Vec<AnyPresence> = fixture
        .backend
        .nodes()
        .into_iter()
        .map(Into::into)
        .collect();
    let seat = nodes[2].track("room", "carol", "").await.unwrap();
    let mut room = nodes[0].watch_presences("room").await.unwrap();
    let mut own = nodes[2].watch_presences("room").await.unwrap();
    let mut own_counts = nodes[2].watch_presence_counts("").await.unwrap();
    assert_eq!(next(&mut room).await.arrived, ["carol"]);
    fixture.backend.leave().await;
    assert_eq!(next(&mut room).await.gone, ["carol"]);
    assert_eq!(seat.set_meta("late"), Err(Error::Closed));
    assert_eq!(nodes[2].presence_count("room").await, Err(Error::Closed));
    assert_eq!(nodes[2].presence_counts("").await, Err(Error::Closed));
    let ending = async { while own_counts.recv().await.is_some() {} };
    executor::timeout(TIMEOUT, ending).await.unwrap();
    assert_eq!(
        nodes[2].watch_presences("room").await.unwrap_err(),
        Error::Closed
    );
    while executor::timeout(TIMEOUT, own.recv())
        .await
        .unwrap()
        .is_some()
    {}
}

async fn oversized_input_is_refused_and_changes_nothing<B: Backend>() {
    let mut limits = Limits::default();
    (limits.max_key_bytes, limits.max_value_bytes) = (64, 100);
    let fixture = Fixture::<B>::with_limits(limits).await;
    let (presence, long) = (any(&fixture), [b'x'; 101]);
    let alice = presence.track("room", "alice", "here").await.unwrap();
    for refused in [
        presence.track(&long[..46], "bob", "").await.map(drop),
        presence.track("room", "bob", &long[..]).await.map(drop),
        presence.watch_presences(&long[..46]).await.map(drop),
        alice.update(&long[..]).await,
        alice.set_meta(&long[..]),
    ] {
        assert!(
            matches!(refused, Err(Error::TooLarge { .. })),
            "{refused:?}"
        );
    }
    let list = presence.presences("room").await.unwrap();
    assert!(list.values().flatten().map(|it| &it.meta).eq(["here"]));
}
