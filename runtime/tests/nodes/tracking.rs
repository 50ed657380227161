//! Presence tracking and watches across two real nodes.

use headcount::membership::NodeId;
use headcount::tracking::PresenceDiffs;
use headcount::{ChangeKind, Diff, Presence, Tracking, WatchEvent, Watching};

use crate::nodes::{TIMEOUT, builder, join};

async fn next(room: &mut PresenceDiffs) -> Diff {
    tokio::time::timeout(TIMEOUT, room.recv())
        .await
        .expect("an event arrives")
        .expect("the node runs")
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn users_tracked_on_a_crashed_node_leave_on_the_other_nodes() {
    let a = join(builder("a"), []).await;
    let b = join(builder("b"), [&a]).await;
    let mut room = a.presence().watch_presences("room").await.unwrap();
    assert!(next(&mut room).await.is_empty());
    let tracked = b.presence().track("room", "bob", "here").await.unwrap();
    let joined = next(&mut room).await;
    let bob = &joined.joins["bob".as_bytes()];
    assert_eq!(
        (bob[0].reference, &bob[0].meta[..]),
        (tracked.reference(), &b"here"[..])
    );
    assert_eq!(bob[0].node, Some(NodeId::new("b").unwrap()));
    assert_eq!(a.presence().presences("room").await.unwrap(), joined.joins);
    b.kill();
    let left = next(&mut room).await;
    assert_eq!((left.leaves, left.joins.len()), (joined.joins, 0));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_change_has_its_node_as_author_and_a_watch_ends_with_its_node() {
    let a = join(builder("a"), []).await;
    let b = join(builder("b"), [&a]).await;
    let mut watch = a.presence().watch("k").await.unwrap();
    b.presence().setex("k", "v", 3600).await.unwrap();
    let mut received = Vec::new();
    while received.len() < 2 {
        let event = tokio::time::timeout(TIMEOUT, watch.recv())
            .await
            .expect("an event arrives");
        let Some(WatchEvent::Change(change)) = event else {
            panic!("{event:?}")
        };
        received.push((change.kind, change.author.and_then(|author| author.node)));
    }
    let by_b = Some(NodeId::new("b").unwrap());
    assert_eq!(
        received,
        [
            (ChangeKind::Set, by_b.clone()),
            (ChangeKind::Deadline, by_b)
        ]
    );
    assert_eq!(a.stats().presence.watches, 1);
    a.leave().await;
    assert_eq!(watch.recv().await, None, "it ends with its node");
}
