//! Requests between nodes while the network fails.

use std::time::Duration;

use headcount::Asked;
use headcount::requests::RequestError;
use headcount_simulations::{Server, ServerResult, Simulation, World};
use tokio::time::Instant;

use crate::inspect::{TIMEOUT, secs};

const NAMES: [&str; 3] = ["a", "b", "c"];

/// Replies with the number of requests that this node has received.
async fn counting_server(server: Server) -> ServerResult {
    let mut requests_served = 0;
    let count = move |_: Asked<String>| {
        requests_served += 1;
        async move { requests_served }
    };
    let _serving = server.node().requests().serve("count", count).await?;
    std::future::pending().await
}

/// Results by node.
type Results = Vec<(String, Result<u32, RequestError>)>;

/// Sends a request from a node to all nodes. Returns the results and the elapsed time.
fn ask_all(world: &mut World, node: &str) -> (Results, Duration) {
    let requests = world.node(node).requests().timeout(secs(30));
    world.on(node, async move |_| {
        let begin = Instant::now();
        let mut replies = requests.ask_all::<u32>("count", "how often").unwrap();
        let mut results = Results::new();
        while let Some((node, result)) = replies.recv().await {
            results.push((node.to_string(), result));
        }
        assert_eq!(results.len(), replies.expected());
        results.sort_by(|a, b| a.0.cmp(&b.0));
        (results, begin.elapsed())
    })
}

fn counts(results: &Results) -> Vec<(&str, Option<u32>)> {
    results
        .iter()
        .map(|(node, result)| (node.as_str(), result.as_ref().ok().copied()))
        .collect()
}

fn links(world: &World, node: &str) -> usize {
    world.node(node).linked().len()
}

#[test]
fn a_partition_ends_the_wait_for_those_behind_it_and_after_a_heal_all_reply() {
    Simulation::of(NAMES)
        .seed(1)
        .node(counting_server)
        .run_twice(|world| {
            world.start_all();
            world.settle();
            world.until("a knows that all serve it", TIMEOUT, |world| {
                world.node("a").requests().nodes("count").len() == 3
            });
            let (all, elapsed) = ask_all(world, "a");
            assert_eq!(
                counts(&all),
                [("a", Some(1)), ("b", Some(1)), ("c", Some(1))]
            );
            assert!(elapsed < secs(1), "{elapsed:?}");

            world.partition(&["a"], &["c"]);
            let (all, elapsed) = ask_all(world, "a");
            assert_eq!(counts(&all), [("a", Some(2)), ("b", Some(2)), ("c", None)]);
            assert!(
                matches!(&all[2].1, Err(RequestError::Lost { .. })),
                "{all:?}"
            );
            assert!(elapsed < secs(10), "long before the deadline: {elapsed:?}");

            // Until then the old link would be counted, although it may turn out to have timed out
            // after the heal.
            world.until("both have closed their link", TIMEOUT, |world| {
                links(world, "a") == 1 && links(world, "c") == 1
            });
            let (all, _) = ask_all(world, "c");
            assert_eq!(
                counts(&all)[1..],
                [("b", Some(3)), ("c", Some(2))],
                "{all:?}"
            );

            world.heal();
            world.until("all are linked again", TIMEOUT, |world| {
                NAMES.iter().all(|node| links(world, node) == 2)
            });
            let (all, elapsed) = ask_all(world, "a");
            assert_eq!(
                counts(&all),
                [("a", Some(3)), ("b", Some(4)), ("c", Some(3))],
                "{all:?}"
            );
            assert!(elapsed < secs(1), "{elapsed:?}");
        });
}
