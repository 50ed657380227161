//! What the players and the servers of one run have seen. It survives crashes.

use std::collections::BTreeMap;

use headcount_simulations::with_state;
use tokio::sync::mpsc;

use super::promises::Promises;
use super::server::Request;
use super::sides::Sides;
use super::{awards, chat, guilds, parties, scoreboards};

#[derive(Default)]
pub(super) struct Ledger {
    pub(super) promises: Promises,
    pub(super) counts: Counts,
    /// The name and the request queue of each server process that has started.
    pub(super) processes: Vec<(String, mpsc::UnboundedSender<Request>)>,
    pub(super) sides: Sides,
    pub(super) awards: BTreeMap<String, awards::Account>,
    pub(super) chat: chat::Transcript,
    pub(super) deposits: Vec<guilds::DepositRecord>,
    /// Each battle and its winner, as a player has seen them.
    pub(super) results: Vec<(String, String)>,
    pub(super) rounds: Vec<scoreboards::Round>,
    pub(super) tickets: Vec<parties::TicketRecord>,
    /// How many owners each lock or actor has had.
    owners: BTreeMap<String, u64>,
}

#[derive(Debug, Clone, Default)]
pub(super) struct Counts {
    /// How often each situation occurred.
    pub(super) situations: BTreeMap<&'static str, usize>,
    /// The violations of uniqueness, where it is not promised.
    pub(super) anomalies: Vec<String>,
}

pub(super) fn ledger<T>(access: impl FnOnce(&mut Ledger) -> T) -> T {
    with_state(access)
}

pub(super) fn promises() -> Promises {
    ledger(|it| it.promises)
}

pub(super) fn count(situation: &'static str) {
    ledger(|it| *it.counts.situations.entry(situation).or_default() += 1);
}

/// Fails the run if uniqueness is promised, and otherwise adds to the report.
#[track_caller]
pub(super) fn report_anomaly(anomaly: String) {
    assert!(!promises().no_split_brain, "{anomaly}");
    tracing::info!("{anomaly}");
    ledger(|it| it.counts.anomalies.push(anomaly));
}

/// The holder of a lock, or an instance of an actor. It must not act once it has a successor.
pub(super) struct Owner {
    resource: String,
    number: u64,
}

impl Owner {
    pub(super) fn new(resource: &str) -> Self {
        let resource = resource.to_owned();
        let number = ledger(|it| {
            let owners = it.owners.entry(resource.clone()).or_default();
            *owners += 1;
            *owners
        });
        Self { resource, number }
    }

    pub(super) fn check(&mut self) {
        if ledger(|it| it.owners[&self.resource]) != self.number {
            report_anomaly(format!("{} has two owners", self.resource));
            *self = Self::new(&self.resource);
        }
    }
}
