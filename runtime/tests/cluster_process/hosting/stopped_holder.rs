//! A node that stops inside a running process, whose other threads still have its locks.

use headcount::Node;
use headcount::config::Limits;
use runtime_harness::nodes::nodes;

#[tokio::test(flavor = "multi_thread")]
async fn a_killed_or_dropped_node_has_lost_its_lock_before_another_gets_it() {
    for stop in [Node::kill as fn(Node), drop] {
        let [first, second] = nodes(Limits::default()).await;
        let held = first.lock("boss").await.unwrap();
        stop(first);
        let _next = second.lock("boss").await.unwrap();
        assert!(!held.is_held());
    }
}
