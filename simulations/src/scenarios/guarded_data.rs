//! Data is handed over by locks, jobs, swaps and messages, over links of unequal speed.

use super::Scenario;
use crate::drawing::{Activity, Draft, Workload};
use crate::plan::HomeRequires;

pub(super) const SCENARIO: Scenario = Scenario {
    name: "guarded-data",
    about: "locks, jobs and messages hand data over while some links are slower",
    nodes: 5,
    tell,
};

fn tell(draft: &mut Draft) {
    if draft.dice.percent(40) {
        draft.settings.home_requires = HomeRequires::Majority;
    }
    draft.settings.latency_ms = (1, 2);
    Workload::of(800, &[(Activity::Rows, 2), (Activity::Homes, 1), (Activity::Queues, 1)]).draw(draft);
    draft.add_handoffs(3_500);
    for at in draft.moments(3_000, 10_000, 30_000) {
        draft.make_links_unequal(at);
    }
    for at in draft.moments(40_000, 60_000, 120_000) {
        let node = draft.dice.index(draft.nodes);
        let until = at + draft.dice.spread(500, 10_000);
        if draft.dice.percent(50) {
            draft.restart(at, until, node);
        } else {
            draft.redeploy(at, until, node);
        }
    }
}
