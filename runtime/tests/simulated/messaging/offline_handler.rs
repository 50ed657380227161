//! The lease of the stream that handles a roster's offline events.

use tokio::time::sleep;

use super::idle_leases::{NODES, ROUND_TRIP, run};
use crate::inspect::{secs, value};
use crate::tasks::{spawn, wait_for_task};

#[test]
fn a_stream_that_ends_while_it_acquires_the_lease_releases_it() {
    run(|world| {
        for (node, steps) in NODES.into_iter().flat_map(|it| [(it, 1), (it, 2), (it, 3)]) {
            let opening = spawn(world, node, async move |node| {
                let _events = node.roster::<()>("table").offline(secs(1)).await.unwrap();
                sleep(ROUND_TRIP / 2 * steps).await;
            });
            wait_for_task(world, opening);
            world.run_for(secs(1) / 2);
            let holder = value(world, node, "headcount:offline-handler:1:table");
            assert_eq!(holder, None, "{node} after {steps} steps");
        }
    });
}
