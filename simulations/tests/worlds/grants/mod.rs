//! With default settings, nothing is granted twice, and calls resume wherever they safely can.
//!
//! A seed generates a cluster of one to seven nodes and a few episodes of faults. The verdict depends
//! only on those faults and on what callers saw.
//!
//! - `plan`: what a seed generates; `episodes`: the faults and the repair of each episode
//! - `operator`: runs a plan, and probes who serves
//! - `cluster`: the machines, and the faults that can be injected
//! - `callers`: the game server on each node; `history`: what it saw
//! - `safety`: the properties of a history; `faults`: the exceptions that the faults justify
//! - `liveness`: which side must continue, and how soon
//! - `regressions`: single scenarios

mod callers;
mod cluster;
mod episodes;
mod faults;
mod history;
mod liveness;
mod operator;
mod plan;
mod regressions;
mod safety;

use std::panic::catch_unwind;

use headcount_simulations::seeds;

use self::history::Violation;
use self::plan::Plan;
use crate::seeds::Failures;

#[test]
fn nothing_is_granted_twice_and_calls_resume() {
    let mut failures = Failures::default();
    for seed in seeds(0..4) {
        let plan = Plan::new(seed);
        println!("seed {seed}: {plan:?}");
        let violations = catch_unwind(|| operator::play(seed, &plan)).unwrap_or_else(|panic| {
            let message = panic.downcast_ref::<String>();
            let detail = message.and_then(|it| it.lines().next());
            vec![Violation::new("a panic", detail.unwrap_or_default())]
        });
        for Violation { rule, detail } in &violations {
            println!("seed {seed} ({} nodes) FAILS: {rule}: {detail}", plan.nodes);
        }
        failures.add(seed, violations.iter().map(|it| it.rule));
    }
    failures.assert_none();
}
