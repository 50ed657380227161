//! A `storm`, plus handoffs of data, reboots with a wrong clock, full shutdowns and links of unequal speed.
//!
//! These are not part of `storm` itself, so that its recorded seeds keep their plans.

use super::{Scenario, storm};
use crate::drawing::Draft;

pub(super) const SCENARIO: Scenario = Scenario {
    name: "wide-storm",
    about: "a storm with guarded data, wrong clocks at boot, full shutdowns and unequal links",
    nodes: 5,
    tell,
};

fn tell(draft: &mut Draft) {
    (storm::SCENARIO.tell)(draft);
    draft.add_handoffs(8_000);
    if draft.dice.percent(70) {
        for at in draft.moments(3_000, 20_000, 120_000) {
            draft.make_links_unequal(at);
        }
    }
    if draft.dice.percent(50) {
        for at in draft.moments(15_000, 40_000, 120_000) {
            draft.restart_with_wrong_clock(at, at + 30_000);
        }
    }
    if draft.dice.percent(35) {
        let at = draft.dice.between(draft.storm_ms / 6, draft.storm_ms / 2);
        draft.shut_down_all(at);
    }
}
