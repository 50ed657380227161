//! Requests are invisible to pub/sub.

use futures::FutureExt;
use headcount::config::Limits;
use headcount::{Asked, Presence};

use crate::nodes::{nodes, requests};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn patterns_and_channels_see_nothing_of_requests() {
    let [a, b] = nodes(Limits::default()).await;
    let mut subscribers = Vec::new();
    for node in [&a, &b] {
        for pattern in ["*", "?*", "[^x]*", "*a*"] {
            subscribers.push(node.presence().psubscribe(pattern).await.unwrap());
        }
    }
    let subscriptions = b.stats().presence.subscriptions;
    let _serving = b
        .requests()
        .serve("served", async |request: Asked<u32>| request.value)
        .await
        .unwrap();
    for n in 0..100_u32 {
        assert_eq!(requests(&a).ask("n1", "served", &n).await, Ok(n));
        assert_eq!(requests(&b).ask("n1", "served", &n).await, Ok(n));
    }
    assert_eq!(b.stats().presence.subscriptions, subscriptions);
    for node in [&a, &b] {
        assert_eq!(node.presence().channels(None).await, Ok(vec![]));
        assert_eq!(node.presence().channels(Some("*")).await, Ok(vec![]));
    }
    // This message is ordered after everything that the requests sent.
    a.presence().publish("last", "m").await.unwrap();
    for subscription in &mut subscribers {
        let event = subscription.recv().await;
        assert!(
            matches!(&event, Some(headcount::Event::Message { topic, .. }) if topic == "last"),
            "{event:?}"
        );
        assert_eq!(subscription.recv().now_or_never(), None);
    }
}
