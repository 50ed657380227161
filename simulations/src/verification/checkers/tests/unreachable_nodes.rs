//! Unreachable nodes.

use std::time::Duration;

use super::*;
use crate::verification::scenarios;

#[test]
#[ignore = "slow"]
fn waiting_for_an_unreachable_node_is_a_violation() {
    let scenario = scenarios::by_name("half-broken-host").unwrap();
    let plan = scenario.plan(1, 4, Duration::from_mins(2));
    let mut history = play(&plan, &mut CoreWorld::of(&plan));
    let verdict = unreachable::check(&history);
    assert!(verdict.is_kept() && verdict.judged > 10, "{verdict:?}");
    for request in &mut history.requests {
        if let Some((at, _)) = &mut request.answer {
            *at += 3_000;
        }
    }
    assert!(!unreachable::check(&history).is_kept());
}
