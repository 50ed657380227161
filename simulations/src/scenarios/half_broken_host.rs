//! A firewall blocks either datagrams or streams of one host, in one direction or both, or the host is paused, while
//! clients continue.

use super::Scenario;
use crate::drawing::{Activity, Draft, Workload};

pub(super) const SCENARIO: Scenario = Scenario {
    name: "half-broken-host",
    about: "UDP or TCP of one host is blocked, or the host is suspended",
    nodes: 4,
    tell,
};

fn tell(draft: &mut Draft) {
    let mix = [(Activity::Rows, 2), (Activity::Homes, 4), (Activity::Topics, 2), (Activity::Owned, 1)];
    Workload::of(200, &mix).draw(draft);
    for at in draft.moments(8_000, 40_000, 70_000) {
        let host = draft.dice.index(draft.nodes);
        let until = at + draft.dice.between(12_000, 30_000);
        if draft.dice.percent(20) {
            draft.pause(at, until, host);
        } else {
            draft.block(at, until, host);
        }
    }
    if draft.dice.percent(30) {
        draft.set_all_clocks(60_000);
    }
}
