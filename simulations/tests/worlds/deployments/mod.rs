//! With default settings, no start, deploy or typo loses data, and two clusters never mix theirs.
//!
//! A seed generates a plan: one cluster, or production and its staging copy, and a few steps that an
//! operator takes, some of them with a mistake or during an outage.
//!
//! - `plan`: what a seed generates; `operator`: how each step is played
//! - `platform`: the orchestrator, with its addresses, volumes, DNS records and load balancers
//! - `checker`: the properties, and the few cases in which nothing can keep them

mod checker;
mod operator;
mod plan;
mod platform;

use std::panic::catch_unwind;

use headcount_simulations::seeds;

use self::plan::{Plan, TOPICS};
use crate::seeds::Failures;

/// Any six consecutive seeds have a plan for each topic.
#[test]
fn no_start_deploy_or_typo_loses_or_mixes_data() {
    let mut failures = Failures::default();
    for seed in seeds(0..TOPICS.len() as u64) {
        let plan = Plan::new(seed);
        println!("seed {seed}: {plan}");
        if let Err(panic) = catch_unwind(|| operator::play(seed, &plan)) {
            let message = panic.downcast_ref::<String>();
            let cause = message.and_then(|it| it.lines().next());
            let cause = cause.unwrap_or("a panic");
            println!("seed {seed} ({:?}) FAILS: {cause}", plan.topic);
            failures.add(seed, cause.split(':').next());
        }
    }
    failures.assert_none();
}
