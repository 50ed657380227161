//! The lobby tutorial's simulation passes, and finds the bug that the page plants. Its recipes work.

use std::time::Duration;

use futures::FutureExt as _;
use headcount::{AnyNode, Reply};
use headcount_simulations::Simulation;

mod lobby {
    include!(concat!(env!("OUT_DIR"), "/lobby/src/main.rs"));
}

mod lobby_with_bug {
    include!(concat!(env!("OUT_DIR"), "/lobby_with_bug/src/main.rs"));
}

mod recipes {
    include!(concat!(env!("OUT_DIR"), "/lobby/src/recipes.rs"));
}

#[test]
fn the_recipes_work_across_servers() {
    Simulation::new(0).nodes(2).run(|world| {
        world.start_all();
        world.settle();
        let (node, other) = (world.node("n0"), AnyNode::from(world.node("n1")));
        world.on("n0", async move |_| {
            let (any, delay) = (AnyNode::from(node.clone()), Duration::from_secs(2));
            let mut empty = recipes::empty_tables(&any, delay).await.unwrap();
            let ann = recipes::occupy(&any, "1").await.unwrap();
            let bob = recipes::occupy(&other, "1").await.unwrap();
            drop(ann);
            tokio::time::sleep(3 * delay).await;
            assert!(empty.recv().now_or_never().is_none());
            drop(bob);
            assert_eq!(empty.recv().await.unwrap().key(), "1");

            let mut devices = Vec::new();
            for (server, device) in [(&any, "phone"), (&other, "pc"), (&any, "tv"), (&any, "pc")] {
                devices.push(recipes::admit(server, "ann", device).await.unwrap());
            }
            let admitted: Vec<_> = devices.iter().map(Option::is_some).collect();
            assert_eq!(admitted, [true, true, false, true]);

            let visits = recipes::count_visit(&node).await.unwrap();
            assert_eq!(visits, Reply::Integer(1));
        });
    });
}
