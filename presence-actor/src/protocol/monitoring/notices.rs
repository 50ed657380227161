//! Operator notifications about crossed thresholds, checked once per gossip round.
//!
//! Each condition is reported only when it changes, so the log shows when it began and ended. This
//! module enforces nothing: commands are rejected where they are validated, and
//! [`consensus`](crate::protocol::consensus) decides which node may serve.

use std::collections::BTreeMap;

use headcount_cluster::{NodeId, Origin, WallMs};

use crate::protocol::{StartupWait, State, StateEvent};

/// Percentages of `max_memory_bytes` at which the low-memory warning starts and ends.
const LOW_MEMORY_START_PERCENT: usize = 80;
const LOW_MEMORY_END_PERCENT: usize = 70;

/// Gossip rounds after which a joining node reports which nodes it is waiting for. One second at
/// the default interval.
const JOINING_ROUNDS: u64 = 5;

/// Gossip rounds after which a joining node reports missing links or what it is waiting for. Five
/// seconds at the default interval.
const UNLINKED_ROUNDS: u64 = 25;

/// Minimum interval between warnings that the same peer's clock is ahead.
const CLOCK_WARNING_INTERVAL_MS: u64 = 5 * 60 * 1000;

/// A node's memory use relative to `max_memory_bytes`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum MemoryPressure {
    /// Memory use is below the warning threshold.
    #[default]
    Normal,
    /// Memory use has reached 80% of the limit and has not yet fallen below 70%.
    High,
    /// The limit is exceeded. Writes that may add data fail.
    Full,
}

/// The conditions that were last reported.
#[derive(Debug, Default)]
pub(crate) struct Notices {
    memory: MemoryPressure,
    no_majority: Option<std::mem::Discriminant<crate::TryAgain>>,
    joining: bool,
    unlinked: bool,
    /// The last wait that was reported, and the round in which it was.
    wait: Option<(StartupWait, u64)>,
    absent_persistent_nodes: Vec<NodeId>,
    /// When each peer's clock was last reported to be ahead.
    clock_warned_at: BTreeMap<Origin, WallMs>,
}

impl Notices {
    /// Whether to warn that a peer's clock is ahead. Rate-limited per peer.
    pub(in crate::protocol) fn should_warn_of_clock(&mut self, peer: Origin, now: WallMs) -> bool {
        let is_due = self
            .clock_warned_at
            .get(&peer)
            .is_none_or(|warned_at| now.since_ms(*warned_at) >= CLOCK_WARNING_INTERVAL_MS);
        if is_due {
            self.clock_warned_at.insert(peer, now);
        }
        is_due
    }

    pub(in crate::protocol) fn forget(&mut self, peer: Origin) {
        self.clock_warned_at.remove(&peer);
    }
}

impl State {
    /// Reports what has changed since the last round.
    pub(crate) fn report_changes(&mut self) {
        self.report_memory();
        self.report_joining();
        self.report_unlinked();
        self.report_startup_wait();
        // A tool serves nobody, and its command reports an outage.
        if !self.is_tool() {
            self.report_majority();
            self.report_persistent_nodes();
        }
    }

    fn report_persistent_nodes(&mut self) {
        let absent = self.absent_persistent_nodes();
        let is_long =
            self.persistent_absence() >= self.limits.gossip_interval * UNLINKED_ROUNDS as u32;
        if absent != self.notices.absent_persistent_nodes
            && (absent.is_empty() || is_long && self.readiness.is_ready())
        {
            self.notices.absent_persistent_nodes.clone_from(&absent);
            self.events
                .push_back(StateEvent::PersistentNodesAbsent(absent));
        }
    }

    /// The reasons for which seeds fail can change with every probe, so changes are reported at intervals.
    fn report_startup_wait(&mut self) {
        let round = self.uptime.round();
        let last = self.notices.wait.as_ref();
        if round >= last.map_or(0, |(_, at)| *at) + UNLINKED_ROUNDS
            && let Some(wait) = self.startup_wait()
            && last.is_none_or(|(reported, _)| *reported != wait)
        {
            self.notices.wait = Some((wait.clone(), round));
            self.events.push_back(StateEvent::Waiting(wait));
        }
    }

    fn report_memory(&mut self) {
        let (used, limit) = (
            self.keyspace.ledger.bytes_with_indexes(),
            self.limits.max_memory_bytes,
        );
        let is_over = |per_cent: usize| used / 100 >= limit / 100 * per_cent / 100;
        let memory = match self.notices.memory {
            _ if used > limit => MemoryPressure::Full,
            MemoryPressure::Normal if is_over(LOW_MEMORY_START_PERCENT) => MemoryPressure::High,
            MemoryPressure::High | MemoryPressure::Full if is_over(LOW_MEMORY_END_PERCENT) => {
                MemoryPressure::High
            }
            MemoryPressure::Normal | MemoryPressure::High | MemoryPressure::Full => {
                MemoryPressure::Normal
            }
        };
        if std::mem::replace(&mut self.notices.memory, memory) != memory {
            self.events.push_back(StateEvent::Memory {
                memory,
                used,
                limit,
            });
        }
    }

    fn report_majority(&mut self) {
        let reason = self
            .shortfall()
            .map(|it| std::mem::discriminant(&it.reason));
        if std::mem::replace(&mut self.notices.no_majority, reason) != reason {
            let shortfall = self.shortfall().cloned();
            self.events.push_back(StateEvent::Majority(shortfall));
        }
    }

    fn report_joining(&mut self) {
        if self.uptime.round() < JOINING_ROUNDS || self.notices.joining || self.readiness.is_ready()
        {
            return;
        }
        let waiting_for: Vec<NodeId> = self.uncontacted_nodes().cloned().collect();
        if !waiting_for.is_empty() {
            self.notices.joining = true;
            self.events
                .push_back(StateEvent::StillJoining { waiting_for });
        }
    }

    /// Only one of two nodes opens their link and reports failures. Without this notice, the other
    /// would stay unready and log nothing.
    fn report_unlinked(&mut self) {
        if self.uptime.round() < UNLINKED_ROUNDS
            || self.notices.unlinked
            || self.readiness.is_ready()
        {
            return;
        }
        let unlinked = self
            .peers
            .values()
            .filter(|peer| peer.up && !peer.is_established());
        let peers: Vec<NodeId> = unlinked.map(|peer| peer.member.node.clone()).collect();
        if !peers.is_empty() {
            self.notices.unlinked = true;
            self.events.push_back(StateEvent::Unlinked { peers });
        }
    }
}
