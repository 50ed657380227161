//! Nodes that are dropped right after they start.

use std::panic;
use std::sync::atomic::{AtomicUsize, Ordering};

use headcount::{Node, Presence};

use crate::wait::until;

static PANICS: AtomicUsize = AtomicUsize::new(0);

/// An early `?` in a `main` drops a node right after its start. The node's thread must not panic
/// then.
#[tokio::test]
async fn a_node_dropped_right_after_starting_does_not_panic() {
    let before = panic::take_hook();
    panic::set_hook(Box::new(move |panicked| {
        PANICS.fetch_add(1, Ordering::Relaxed);
        before(panicked);
    }));
    for _ in 0..20 {
        let node = Node::builder("brief")
            .listen("127.0.0.1:0")
            .start()
            .await
            .unwrap();
        let presence = node.presence();
        drop(node);
        until("its thread ends", async || {
            presence.set("k", "v").await.is_err()
        })
        .await;
    }
    assert_eq!(PANICS.load(Ordering::Relaxed), 0);
}
