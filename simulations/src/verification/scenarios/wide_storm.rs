//! A `storm`, plus handoffs of data, reboots with a wrong clock, full shutdowns and links of
//! unequal speed. For half of the seeds, its firewalls reject packets instead of dropping them.
//!
//! These are not part of `storm` itself, so that its recorded seeds keep their plans.

use super::{Scenario, storm};
use crate::shared::generator::PlanBuilder;
use crate::shared::knobs::WIDE_STORM;

pub(super) const SCENARIO: Scenario = Scenario {
    name: WIDE_STORM,
    about: "a storm with guarded data, wrong clocks at boot, full shutdowns and unequal links",
    nodes: 5,
    generate,
};

fn generate(builder: &mut PlanBuilder) {
    (storm::SCENARIO.generate)(builder);
    builder.add_handoffs(8_000);
    if builder.rng.percent(70) {
        for at in builder.moments(3_000, 20_000, 120_000) {
            builder.make_links_unequal(at);
        }
    }
    if builder.rng.percent(50) {
        for at in builder.moments(15_000, 40_000, 120_000) {
            builder.restart_with_wrong_clock(at, at + 30_000);
        }
    }
    if builder.rng.percent(35) {
        let at = builder
            .rng
            .between(builder.storm_ms / 6, builder.storm_ms / 2);
        builder.shut_down_all(at);
    }
}
