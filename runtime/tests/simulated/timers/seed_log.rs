//! What a node logs about a seed that responds only for a while.

use std::sync::Arc;
use std::time::Duration;

use headcount_simulations::Simulation;
use tracing_subscriber::util::SubscriberInitExt as _;

/// The address of the second machine, `n1`.
const SEED: &str = "10.0.0.2:7946";
const TIMEOUT: Duration = Duration::from_secs(30);

#[test]
fn a_seed_that_left_is_logged_as_missing_rather_than_never_reached() {
    let file = tempfile::NamedTempFile::new().unwrap();
    let is_logged = |text: &str| std::fs::read_to_string(&file).unwrap().contains(text);
    let simulation = Simulation::new(0).nodes(2).configure(|config| {
        config.seeds = vec![SEED.to_owned()];
        config.join_timeout = Duration::from_secs(2);
    });
    simulation.run(|world| {
        let log = tracing_subscriber::fmt().with_writer(Arc::new(file.reopen().unwrap()));
        let _recording = log.finish().set_default();
        world.boot("n0");
        world.until("n0 has tried its seed", TIMEOUT, |_| {
            is_logged(&format!("seed {SEED} is not responding"))
        });
        world.start("n1");
        world.until("n0 has joined", TIMEOUT, |world| world.is_ready("n0"));
        world.leave("n1");
        world.until("n0 misses its seed", TIMEOUT, |_| {
            is_logged(&format!("seed {SEED} has not been reached for 2s"))
        });
        assert!(!is_logged("no seed was reached"));
    });
}
