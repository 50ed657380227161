//! Membership events.

use headcount::membership::{MemberState, Members};

use crate::nodes::{TIMEOUT, builder};

async fn next(members: &mut Members) -> Option<(String, MemberState)> {
    let event = tokio::time::timeout(TIMEOUT, members.recv())
        .await
        .expect("a member event arrives");
    event.map(|event| (event.member.node.to_string(), event.state))
}

#[tokio::test]
async fn membership_events_arrive_until_the_node_stops() {
    let a = builder("a").start().await.unwrap();
    let mut members = a.members();
    let b = builder("b")
        .seeds([a.me().addr.to_string()])
        .start()
        .await
        .unwrap();
    assert_eq!(
        next(&mut members).await,
        Some(("b".into(), MemberState::Up))
    );
    // Only a link carries the notice of a leave.
    b.ready().await.unwrap();
    b.leave().await;
    assert_eq!(
        next(&mut members).await,
        Some(("b".into(), MemberState::Gone))
    );
    let clone = a.clone();
    a.leave().await;
    assert_eq!(next(&mut members).await, None);
    assert_eq!(
        next(&mut clone.members()).await,
        None,
        "the node has already stopped"
    );
}

#[tokio::test]
async fn a_node_is_younger_than_those_that_started_before_it() {
    let mut nodes = Vec::new();
    for _ in 0..40 {
        let node = builder("a").start().await;
        nodes.push(node.unwrap());
    }
    assert!(nodes.is_sorted_by_key(|node| node.me().incarnation));
}
