//! Operator notifications about crossed thresholds, checked once per gossip round.
//!
//! Each condition is reported only when it changes, so the log shows when it began and ended. This module enforces
//! nothing: commands are rejected where they are validated, and [`homed`](crate::core::homed) decides when a home node
//! may serve.

use std::collections::BTreeMap;

use headcount_cluster::{NodeId, Origin, WallMs};

use super::homed::quorum::Quorum;
use super::{Shortfall, State, StateEvent};

/// Percentages of `max_memory_bytes` at which the low-memory warning starts and ends.
const SHORT_FROM: usize = 80;
const SHORT_UNTIL: usize = 70;

/// Gossip rounds after which a joining node reports which nodes it is waiting for. One second at the default interval.
const JOINING_ROUNDS: u64 = 5;

/// Gossip rounds after which a joining node reports missing links or a missing startup quorum. Five seconds at the
/// default interval.
const UNLINKED_ROUNDS: u64 = 25;

/// Minimum interval between warnings that the same peer's clock is ahead.
const CLOCK_AHEAD_AGAIN_MS: u64 = 5 * 60 * 1000;

/// A node's memory use relative to `max_memory_bytes`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Memory {
    /// Memory use is below the warning threshold.
    #[default]
    Roomy,
    /// Memory use has reached 80% of the limit and has not yet fallen below 70%.
    Short,
    /// The limit is exceeded. Writes that may add data fail.
    Full,
}

/// The conditions that were last reported.
#[derive(Debug, Default)]
pub(crate) struct Notices {
    memory: Memory,
    lacks_majority: bool,
    joining: bool,
    unlinked: bool,
    shortfall: Option<Shortfall>,
    absent_keepers: Vec<NodeId>,
    /// When each peer's clock was last reported to be ahead.
    fast_clocks: BTreeMap<Origin, WallMs>,
}

impl Notices {
    /// Whether to warn that a peer's clock is ahead. Rate-limited per peer.
    pub(super) fn is_clock_to_be_told(&mut self, peer: Origin, now: WallMs) -> bool {
        let is_due = self.fast_clocks.get(&peer).is_none_or(|told| now.since_ms(*told) >= CLOCK_AHEAD_AGAIN_MS);
        if is_due {
            self.fast_clocks.insert(peer, now);
        }
        is_due
    }

    pub(super) fn forget(&mut self, peer: Origin) {
        self.fast_clocks.remove(&peer);
    }
}

impl State {
    /// Reports what has changed since the last round.
    pub(crate) fn notice(&mut self) {
        self.notice_memory();
        self.notice_majority();
        self.notice_joining();
        self.notice_unlinked();
        self.notice_shortfall();
        self.notice_keepers();
    }

    fn notice_keepers(&mut self) {
        let absent = self.absent_keepers();
        let is_long = self.keepers_absent_for() >= self.limits.gossip_interval * UNLINKED_ROUNDS as u32;
        if absent != self.notices.absent_keepers && (absent.is_empty() || is_long && self.readiness.is_ready()) {
            self.notices.absent_keepers.clone_from(&absent);
            self.events.push_back(StateEvent::KeepersAbsent(absent));
        }
    }

    fn notice_shortfall(&mut self) {
        let shortfall = self.shortfall().filter(|_| self.life.round() >= UNLINKED_ROUNDS);
        if std::mem::replace(&mut self.notices.shortfall, shortfall) != shortfall {
            self.events.extend(shortfall.map(StateEvent::WaitsForFleet));
        }
    }

    fn notice_memory(&mut self) {
        let (used, limit) = (self.keyspace.ledger.bytes_with_indexes(), self.limits.max_memory_bytes);
        let is_over = |per_cent: usize| used / 100 >= limit / 100 * per_cent / 100;
        let memory = match self.notices.memory {
            _ if used > limit => Memory::Full,
            Memory::Roomy if is_over(SHORT_FROM) => Memory::Short,
            Memory::Short | Memory::Full if is_over(SHORT_UNTIL) => Memory::Short,
            Memory::Roomy | Memory::Short | Memory::Full => Memory::Roomy,
        };
        if std::mem::replace(&mut self.notices.memory, memory) != memory {
            self.events.push_back(StateEvent::Memory { memory, used, limit });
        }
    }

    fn notice_majority(&mut self) {
        let lacks = self.check_majority().is_err();
        if std::mem::replace(&mut self.notices.lacks_majority, lacks) != lacks {
            let Quorum { of, of_voters, .. } = self.quorum(|_, peer| peer.up);
            let (absent, behind) = self.lacking();
            self.events.push_back(StateEvent::Majority { lacks, of, of_voters, absent, behind });
        }
    }

    fn notice_joining(&mut self) {
        if self.life.round() < JOINING_ROUNDS || self.notices.joining || self.readiness.is_ready() {
            return;
        }
        let waits_for: Vec<NodeId> = self.not_met().cloned().collect();
        if !waits_for.is_empty() {
            self.notices.joining = true;
            self.events.push_back(StateEvent::StillJoining { waits_for });
        }
    }

    /// Only one of two nodes opens their link and reports failures. Without this notice, the other would stay unready
    /// and log nothing.
    fn notice_unlinked(&mut self) {
        if self.life.round() < UNLINKED_ROUNDS || self.notices.unlinked || self.readiness.is_ready() {
            return;
        }
        let unlinked = self.peers.values().filter(|peer| peer.up && !peer.is_greeted());
        let peers: Vec<NodeId> = unlinked.map(|peer| peer.member.node.clone()).collect();
        if !peers.is_empty() {
            self.notices.unlinked = true;
            self.events.push_back(StateEvent::Unlinked { peers });
        }
    }
}
