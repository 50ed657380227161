//! After an outage nothing stale comes back.
//!
//! One node of three has an outage, while every link is half full. Clients on all nodes are active
//! before, during and after it. The verdict depends on what they saw on the way, and not only on the
//! final state of the replicas.
//!
//! - `case`: the cluster and the outage of a seed; `script`: the timeline and its violations
//! - the clients, each with its properties: `readers`, `players` and `keys`
//! - `counters`: a run of its own, with much longer partitions

mod case;
mod counters;
mod keys;
mod players;
mod readers;
mod script;

use headcount_simulations::seeds;

use self::case::{Case, OUTAGES};
use self::script::Script;
use crate::seeds::Failures;

#[test]
#[ignore = "slow"]
fn nothing_stale_comes_back_after_an_outage() {
    let mut failures = Failures::default();
    for seed in seeds(0..OUTAGES.len() as u64) {
        let case = Case::new(seed);
        let violations = case.simulation().run(|world| {
            let mut script = Script::new(world, case);
            readers::plan(world, &mut script);
            players::plan(&mut script);
            keys::plan(&mut script);
            script.play(world)
        });
        println!("seed {seed} ({case:?}): {violations:#?}");
        failures.add(seed, violations.keys());
    }
    failures.assert_none();
}
