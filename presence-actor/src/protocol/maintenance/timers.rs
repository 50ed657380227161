//! Timers: gossip rounds and clock skew detection.
//!
//! Expiry removes keys on all nodes, so a starting node does not trust its clock until it has
//! compared it with its peers' clocks. Until then it removes no key whose deadline another origin
//! set, and, unless it is alone, it does not become ready.

use std::time::Duration;

use headcount_cluster::{Hlc, Origin, WallMs};

use crate::protocol::State;
use crate::protocol::event::StateEvent;
use crate::telemetry::uptime::Uptime;

/// How long a node that serves alone from its file waits for a peer, or for time synchronisation
/// after a boot, before it removes expired keys by its own clock.
const CLOCK_CHECK_TIMEOUT: Duration = Duration::from_mins(1);

/// Whether this node may act on its clock.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum ClockCheck {
    /// The clock was not compared yet.
    Pending { ready_since: Option<Uptime> },
    #[default]
    Done,
}

impl State {
    /// Makes this node wait for [`ClockCompared`](headcount_cluster::ClusterEvent::ClockCompared)
    /// before it acts on its clock. A shell that runs a cluster core calls this before any other
    /// input.
    pub fn await_clock_check(&mut self) {
        self.clock_check = ClockCheck::Pending { ready_since: None };
    }

    /// This node's clock was compared with its peers' clocks, and `now` is the corrected time.
    pub(in crate::protocol) fn handle_clock_compared(&mut self, now: WallMs) {
        self.replica.uptime.correct_clock(now);
        self.end_clock_check();
        self.update_readiness();
    }

    /// Whether a peer is Up, and this node has yet to compare its clock.
    pub(in crate::protocol) fn awaits_clocks(&self) -> bool {
        self.clock_check != ClockCheck::Done && self.peers.values().any(|peer| peer.up)
    }

    /// A node that serves alone has only its own clock. It waits only while it may have keys from a
    /// file to lose.
    fn trust_clock_if_alone(&mut self) {
        let ClockCheck::Pending { ready_since } = self.clock_check else {
            return;
        };
        if !self.readiness.is_ready() || self.awaits_clocks() {
            return;
        }
        let since = ready_since.unwrap_or(self.uptime.uptime());
        if self.journal.is_some()
            && (self.disk.awaits_files || self.uptime.uptime().since(since) < CLOCK_CHECK_TIMEOUT)
        {
            self.clock_check = ClockCheck::Pending {
                ready_since: Some(since),
            };
        } else {
            self.end_clock_check();
            self.events.push_back(StateEvent::ClockTrusted);
        }
    }

    fn end_clock_check(&mut self) {
        self.clock_check = ClockCheck::Done;
        self.replica.keyspace.deadlines.recheck_overdue();
    }

    /// Notes that the process is running, which ends any stall.
    pub(in crate::protocol) fn detect_stall(&mut self, now: WallMs) {
        self.replica.stalls.record_work(now);
    }

    /// Runs the periodic work of one gossip round.
    pub fn handle_gossip(&mut self, now: WallMs) {
        // If a command has panicked, peers must not wait for the end of its transaction forever.
        self.replica.commit_transaction();
        self.replica.uptime.handle_round(now);
        self.replica.hot_keys.end_round();
        self.hot_reads.get_mut().end_round();
        self.pubsub
            .tick(&self.replica, &mut self.peers, &mut self.stats);
        self.count_rounds_alone();
        self.anti_entropy_round();
        self.lag_round(now);
        self.returning_round(now);
        self.replica.expire_client_graces(now);
        if self.readiness.is_ready() {
            self.replica.advance_windows(now);
        }
        self.expire_gc_holds();
        self.update_persistent_nodes(now);
        self.cap_journal();
        self.prune_logs();
        self.forget_origins(now);
        self.expire_unknown_origins(now);
        self.expiry_round(now);
        self.sweep_marks(now);
        self.slow_nodes_round(now);
        self.atomic_round(now);
        self.update_readiness();
        self.trust_clock_if_alone();
        self.health_round();
        self.report_changes();
    }

    /// Advances the logical clock to a timestamp. A warning about clock skew names the timestamp's
    /// author, not a peer that relayed it, and is issued only while that process is a member.
    pub(crate) fn observe_stamp(&mut self, stamp: Hlc, author: Origin, now: WallMs) {
        if let Err(ahead) = self.replica.clock.observe(stamp, now) {
            self.stats.clocks_ahead += 1;
            if self.peers.contains_key(&author) && self.notices.should_warn_of_clock(author, now) {
                self.events.push_back(StateEvent::ClockAhead {
                    peer: author,
                    ahead_ms: ahead.ahead_ms,
                });
            }
        }
    }
}
