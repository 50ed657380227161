//! What the clients do.

use std::time::Duration;

use rand::rngs::SmallRng;
use rand::{RngExt as _, SeedableRng as _};

use crate::visits::plan::{Fault, Kick, Plan, START, Tab, between};

/// The player whose visits are timed by the faults. Those below it are random.
const WITNESS: usize = 2;

#[derive(Debug, Default)]
pub(in crate::visits) struct ReconnectPlan {
    pub(super) is_exclusive: bool,
    pub(super) seats: Option<usize>,
    /// Each connection with its visit.
    pub(super) tabs: Vec<(usize, Tab)>,
    pub(super) kicks: Vec<Kick>,
}

struct Generator<'a> {
    plan: &'a Plan,
    dice: SmallRng,
    result: ReconnectPlan,
}

impl ReconnectPlan {
    pub(in crate::visits) fn new(seed: u64, plan: &Plan) -> Self {
        let mut dice = SmallRng::seed_from_u64(seed.rotate_left(32) ^ 1);
        let result = Self {
            is_exclusive: dice.random_ratio(2, 3),
            seats: dice.random_bool(0.5).then_some(WITNESS),
            ..Self::default()
        };
        let mut generator = Generator { plan, dice, result };
        for player in 0..WITNESS {
            let mut at = START + between(&mut generator.dice, 0, 2_000);
            while at < plan.end {
                at = generator.add_visit(player, at);
            }
        }
        for (at, fault) in &plan.faults {
            match *fault {
                Fault::Pause { server, length } => generator.add_witness(server, *at, length),
                Fault::Partition { length, .. } => generator.add_witness(0, *at, length),
                Fault::Deploy
                | Fault::Crashes { .. }
                | Fault::FullMemory { .. }
                | Fault::Restore
                | Fault::Redis(_) => {}
            }
        }
        generator.result
    }
}

impl Generator<'_> {
    /// Returns the time of the player's next login, which often precedes this visit's last reconnect.
    fn add_visit(&mut self, player: usize, began: Duration) -> Duration {
        let (visit, window) = (self.result.tabs.len(), self.plan.window);
        let mut closes_at = self.add_random_tab(visit, player, began);
        for _ in 0..self.dice.random_range(1..=4) {
            let opens_at = match self.dice.random_range(0..8) {
                0 | 1 => closes_at.saturating_sub(between(&mut self.dice, 0, 700)),
                2 => closes_at + window + between(&mut self.dice, 0, 6_000),
                _ => closes_at + window.mul_f64(self.dice.random_range(0.0..0.5)),
            };
            if self.dice.random_ratio(1, 4) {
                self.add_random_tab(visit, player, opens_at);
            }
            closes_at = self.add_random_tab(visit, player, opens_at);
        }
        let length = closes_at.saturating_sub(began);
        if self.dice.random_ratio(1, 4) {
            let server = self.dice.random_range(0..self.plan.servers);
            let at = began + length.mul_f64(self.dice.random());
            self.add_kick(player, server, at);
        }
        began + length.mul_f64(self.dice.random_range(0.4..1.3)) + Duration::from_millis(500)
    }

    /// Returns when it closes.
    fn add_random_tab(&mut self, visit: usize, player: usize, opens_at: Duration) -> Duration {
        let closes_at = opens_at + between(&mut self.dice, 800, 4_000);
        let server = self.dice.random_range(0..self.plan.servers);
        let quits = self.dice.random_ratio(1, 12);
        self.add_tab(
            visit,
            Tab {
                player,
                server,
                opens_at,
                closes_at,
                quits,
            },
        );
        closes_at
    }

    /// A client reconnects to a server that misses the kick or the short login that ends its visit.
    fn add_witness(&mut self, sick: usize, at: Duration, length: Duration) {
        const LEAD: Duration = Duration::from_millis(1_500);
        let healthy = self.plan.servers - 1 - usize::from(sick == self.plan.servers - 1);
        let tab = |server, opens_at, closes_at, quits| Tab {
            player: WITNESS,
            server,
            opens_at,
            closes_at,
            quits,
        };
        let (visit, missed_at) = (self.result.tabs.len(), at + length / 4);
        self.add_tab(
            visit,
            tab(healthy, at.saturating_sub(LEAD), missed_at + LEAD, false),
        );
        let stays_for = if self.dice.random_bool(0.7) {
            length + 5 * LEAD
        } else {
            LEAD
        };
        self.add_tab(visit, tab(sick, at + length / 2, at + stays_for, false));
        if self.dice.random_bool(0.5) {
            self.add_kick(WITNESS, healthy, missed_at);
        } else {
            self.add_tab(
                self.result.tabs.len(),
                tab(healthy, missed_at, missed_at + LEAD / 3, true),
            );
        }
    }

    fn add_tab(&mut self, visit: usize, mut tab: Tab) {
        tab.closes_at = tab.closes_at.min(self.plan.end);
        self.result.tabs.push((visit, tab));
    }

    fn add_kick(&mut self, player: usize, server: usize, at: Duration) {
        let at = at.min(self.plan.end);
        self.result.kicks.push(Kick { player, server, at });
    }
}
