//! A gray failure in the whole game: the callers on the other nodes are soon served normally, and
//! the sick node's disk costs them no lock.

use std::time::Duration;

use headcount::Presence as _;
use headcount_simulations::generator::SeededRng;
use headcount_simulations::plan::Disruption;
use headcount_simulations::{Server, ServerResult};

use crate::whole_game::connection::pause;
use crate::whole_game::ledger::count;

/// When the fault begins, when the others must have recovered, and when it ends.
pub(crate) const FROM: Duration = Duration::from_secs(10);
const RECOVERED: Duration = Duration::from_secs(25);
pub(crate) const UNTIL: Duration = Duration::from_secs(35);

/// A simulated disk takes up to 60 ms for each write, and a command can wait for several.
const NORMAL_LATENCY: Duration = Duration::from_millis(600);

pub(crate) const PROMPT_CALLS: &str = "prompt calls beside a sick node";

#[derive(Debug, Clone, Copy)]
pub(crate) struct Sickness {
    node: usize,
    pub(crate) fault: Fault,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Fault {
    FlappingLink,
    StallingDisk,
    SlowDisk,
    StarvedProcess,
}

impl Sickness {
    pub(crate) fn new(rng: &mut SeededRng, nodes: usize) -> Self {
        Self {
            // The first node usually leads.
            node: if rng.percent(70) { 0 } else { rng.index(nodes) },
            fault: rng.one(&[
                Fault::FlappingLink,
                Fault::StallingDisk,
                Fault::SlowDisk,
                Fault::StarvedProcess,
            ]),
        }
    }

    pub(crate) fn is_of_disk(self) -> bool {
        matches!(self.fault, Fault::StallingDisk | Fault::SlowDisk)
    }

    pub(crate) fn disruption(self, rng: &mut SeededRng) -> Disruption {
        let (node, ms) = (self.node, UNTIL.saturating_sub(FROM).as_millis() as u64);
        let outage_ms = rng.between(900, 2_800);
        let period_ms = 2 * outage_ms;
        match self.fault {
            Fault::FlappingLink => Disruption::FlapLink {
                node,
                outage_ms,
                period_ms,
                ms,
            },
            Fault::StallingDisk => Disruption::StallDisk {
                node,
                outage_ms,
                period_ms,
                ms,
            },
            Fault::SlowDisk => Disruption::SlowDisk {
                node,
                sync_ms: outage_ms,
            },
            Fault::StarvedProcess => Disruption::Starve {
                node,
                outage_ms: outage_ms / 2,
                period_ms: outage_ms / 2 + 50,
                ms,
            },
        }
    }

    /// Runs on every server until the fault ends.
    pub(crate) async fn check(self, server: &Server) -> ServerResult {
        if server.name() == format!("n{}", self.node) {
            return Ok(());
        }
        let (presence, lock) = (server.presence(), server.node().lock(server.name()).await?);
        while server.now() < UNTIL {
            let (key, began_at) = (format!("cooldown:{}", rand::random::<u8>()), server.now());
            let outcome = presence.set_nx_ex(key, "", 1).await;
            if began_at >= RECOVERED {
                let latency = server.now().saturating_sub(began_at);
                assert!(
                    outcome.is_ok() && latency <= NORMAL_LATENCY,
                    "beside a node with {:?}, a command took {latency:?}: {outcome:?}",
                    self.fault
                );
                count(PROMPT_CALLS);
            }
            pause(100..300).await;
        }
        assert!(
            lock.is_held() || !self.is_of_disk(),
            "another node's disk has ended a lock"
        );
        Ok(())
    }
}
