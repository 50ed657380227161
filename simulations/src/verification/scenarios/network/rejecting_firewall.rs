//! A firewall resets connections and refuses new ones, so that live nodes look crashed to some or
//! all of their peers, while all nodes compete for the same locks and counters.

use crate::shared::generator::{Activity, PlanBuilder, Workload};
use crate::shared::knobs::REJECTING_FIREWALL;
use crate::verification::scenarios::Scenario;
use crate::verification::scenarios::atomic::races::add_races;

pub(crate) const SCENARIO: Scenario = Scenario {
    name: REJECTING_FIREWALL,
    about: "a firewall rejects TCP or all traffic, for one host, one pair or half of the cluster",
    nodes: 4,
    generate,
};

fn generate(builder: &mut PlanBuilder) {
    builder.vary_home_requires();
    Workload::of(1_000, &[(Activity::Entries, 2), (Activity::Owned, 1)]).draw(builder);
    for at in builder.moments(10_000, 20_000, 35_000) {
        let order = builder.rng.shuffled(builder.nodes);
        let (host, others) = order.split_at(1);
        let until = at + builder.rng.spread(100, 12_000);
        match builder.rng.below(6) {
            0 => builder.block(at, until, host[0]),
            1 => builder.partition(at, until, host, &others[..1]),
            2 => builder.silence(at, until, others, host),
            3 => {
                let (one, other) = builder.parts();
                builder.partition(at, until, &one, &other);
            }
            _ => builder.partition(at, until, host, others),
        }
    }
    add_races(builder);
}
