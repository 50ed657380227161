//! What an operator should hear of without asking: thresholds that were crossed, looked at once a gossip round.
//!
//! Each is told when it changes and not again, so that a log shows when something began and when it ended. Nothing here
//! decides anything: commands are refused where they are checked, and homes serve as [`homed`](crate::core::homed)
//! says.

use std::collections::BTreeMap;

use headcount_cluster::{NodeId, Origin, WallMs};

use super::homed::quorum::Quorum;
use super::{Shortfall, State, StateEvent};

/// Per cent of `max_memory_bytes` from which on memory is short, and below which it is not any more.
const SHORT_FROM: usize = 80;
const SHORT_UNTIL: usize = 70;

/// Gossip rounds after which a joiner says for which nodes it waits. A second at the default interval.
const JOINING_ROUNDS: u64 = 5;

/// Gossip rounds after which a joiner says with which nodes it has no link, or that too few have met. Five seconds at
/// the default interval.
const UNLINKED_ROUNDS: u64 = 25;

/// How long a peer's fast clock is not spoken of again.
const CLOCK_AHEAD_AGAIN_MS: u64 = 5 * 60 * 1000;

/// How full a node is.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Memory {
    /// There is room.
    #[default]
    Roomy,
    /// Four fifths of the cap are used.
    Short,
    /// The cap is reached: writes that may add data fail.
    Full,
}

/// What was told last.
#[derive(Debug, Default)]
pub(crate) struct Notices {
    memory: Memory,
    lacks_majority: bool,
    joining: bool,
    unlinked: bool,
    shortfall: Option<Shortfall>,
    absent_keepers: Vec<NodeId>,
    /// When it was last said of a peer that its clock is ahead.
    fast_clocks: BTreeMap<Origin, WallMs>,
}

impl Notices {
    /// Whether the operator should hear that a peer's clock is ahead: not again for a while.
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
    /// Tells what has changed since the last round.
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
        let (used, limit) = (self.keyspace.ledger.bytes(), self.limits.max_memory_bytes);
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

    /// Of two nodes only one makes the link, and says why it cannot; the other, which cannot be ready, would be silent.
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
