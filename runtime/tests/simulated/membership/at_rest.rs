//! The traffic of a cluster that uses no atomic command.

use headcount::{Presence as _, Tracking as _};
use headcount_simulations::{Simulation, World};

use crate::inspect::secs;

const SECONDS: u64 = 10;

/// The limits are the frames that a node needs in a second for heartbeats and anti-entropy alone. One
/// more for each follower would exceed them.
#[test]
fn at_rest_raft_sends_nothing() {
    for (nodes, has_disks, limit) in [(3, false, 19.5), (3, true, 19.5), (7, false, 20.0)] {
        let simulation = Simulation::new(0).nodes(nodes).tick(secs(1) / 100);
        let simulation = simulation.configure(|it| it.data_dir = has_disks.then(|| "data".into()));
        simulation.run(|world| {
            world.start_all();
            let _ann = world.on("n1", async |presence| {
                presence.setex("code", "1", 3_600).await.unwrap();
                presence.track("lobby", "ann", "").await.unwrap()
            });
            world.run_for(secs(10));
            assert!(world.node("n1").leader().is_some());
            let before = frames(world);
            world.run_for(secs(SECONDS));
            let sent = (frames(world) - before) as f64 / (nodes as u64 * SECONDS) as f64;
            assert!(
                sent <= limit,
                "{sent} frames a second by each of {nodes} nodes"
            );
        });
    }
}

fn frames(world: &World) -> u64 {
    let of = |name| world.node(name).stats().cluster.frames_out;
    world.running().into_iter().map(of).sum()
}
