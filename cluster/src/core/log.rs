//! Rate-limited and deduplicated logging of membership changes.
//!
//! A flapping host must not fill the log. Each node's state changes are limited to
//! [`MAX_LINES_PER_MINUTE`] lines a minute, and the next line reports how many were suppressed. A
//! link that fails repeatedly is logged once, with the likely cause.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::fmt;
use std::net::SocketAddr;
use std::time::Duration;

use tracing::{info, warn};

use crate::primitives::id::NodeId;
use crate::primitives::limits::MAX_LOGGED_ONCE;
use crate::primitives::member::{GoneReason, Member};

/// The log level of a line.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Level {
    Info,
    Warning,
}

/// The most lines a minute about one node's state changes.
const MAX_LINES_PER_MINUTE: u32 = 6;

/// The number of link failures within [`FAILURE_WINDOW`] that indicates a persistent problem.
const FAILURE_THRESHOLD: usize = 3;
const FAILURE_WINDOW: Duration = Duration::from_mins(5);

/// The membership logger of one node.
#[derive(Debug)]
pub(super) struct MembershipLog {
    node: NodeId,
    logged_once: BTreeSet<String>,
    peers: BTreeMap<NodeId, RateLimit>,
}

/// The rate limit state for one peer.
#[derive(Debug, Default)]
struct RateLimit {
    minute: u64,
    lines: u32,
    /// The first warning in each minute is always logged, because it may be the last line about a
    /// node that has died.
    has_warned: bool,
    suppressed: u32,
    /// The times of its recent link failures.
    failures: VecDeque<Duration>,
}

impl MembershipLog {
    pub(super) fn new(node: &NodeId) -> Self {
        Self {
            node: node.clone(),
            logged_once: BTreeSet::new(),
            peers: BTreeMap::new(),
        }
    }

    /// Logs a node's state change, unless this minute's limit has been reached.
    pub(super) fn state_change(
        &mut self,
        now: Duration,
        member: &Member,
        level: Level,
        line: fmt::Arguments<'_>,
    ) {
        let limit = self.peers.entry(member.node.clone()).or_default();
        let minute = now.as_secs() / 60;
        if limit.minute != minute {
            (limit.minute, limit.lines, limit.has_warned) = (minute, 0, false);
        }
        limit.lines += 1;
        let is_first_warning =
            level == Level::Warning && !std::mem::replace(&mut limit.has_warned, true);
        if limit.lines > MAX_LINES_PER_MINUTE && !is_first_warning {
            limit.suppressed += 1;
            return;
        }
        let more = match std::mem::take(&mut limit.suppressed) {
            0 => String::new(),
            suppressed => format!(
                " ({suppressed} similar messages about {} were suppressed)",
                member.node
            ),
        };
        let (node, peer, addr, incarnation) =
            (&self.node, &member.node, member.addr, member.incarnation);
        match level {
            Level::Info => info!(%node, %peer, %addr, %incarnation, "{line}{more}"),
            Level::Warning => warn!(%node, %peer, %addr, %incarnation, "{line}{more}"),
        }
    }

    /// Records a link that fell silent just after it was established. Warns if that happens
    /// repeatedly, because retrying will not fix it.
    pub(super) fn record_early_silence(&mut self, now: Duration, peer: &Member) {
        let failures = &mut self.peers.entry(peer.node.clone()).or_default().failures;
        failures.push_back(now);
        failures.retain(|at| now.saturating_sub(*at) < FAILURE_WINDOW);
        if failures.len() < FAILURE_THRESHOLD {
            return;
        }
        failures.clear();
        if self.should_log_once(format!("silent from the start: {}", peer.node)) {
            warn!(
                node = %self.node, peer = %peer.node, addr = %peer.addr,
                "links with {} stalled immediately after connecting, {FAILURE_THRESHOLD} times within {FAILURE_WINDOW:?}: \
                 large packets are probably being dropped, for example by a tunnel or VPN with a smaller MTU than the \
                 interfaces report. This node keeps retrying; this warning is logged once",
                peer.node
            );
        }
    }

    /// Discards the rate limit state of a node that is Gone.
    pub(super) fn forget(&mut self, node: &NodeId) {
        self.peers.remove(node);
    }

    /// Returns whether `line` has not been logged before, and records it.
    pub(super) fn should_log_once(&mut self, line: String) -> bool {
        if self.logged_once.len() >= MAX_LOGGED_ONCE {
            self.logged_once.clear();
        }
        self.logged_once.insert(line)
    }

    /// Warns once that the process at a seed's address has this node's name.
    pub(super) fn warn_duplicate_name(&mut self, addr: SocketAddr) {
        if self.should_log_once(format!("namesake: {addr}")) {
            warn!(
                node = %self.node, %addr,
                "a second process at {addr} has this node's name; this node keeps running and does not join it. Stop that process, or give \
                 it another `name`"
            );
        }
    }

    pub(super) fn warn_excluded(&self, member: &Member, links: usize) {
        warn!(
            node = %self.node, peer = %member.node, addr = %member.addr,
            "{} is running, but {links} of its links with live nodes are broken, so it is avoided as the leader \
             until they recover; check that TCP passes between {} and the other nodes, in both directions",
            member.node, member.addr
        );
    }

    /// Warns once that a peer's gossip does not arrive over UDP. `unsealed` counts the datagrams
    /// that this node could not decrypt.
    pub(super) fn warn_udp_blocked(&mut self, peer: &Member, unsealed: u64) {
        if unsealed > 0 && self.should_log_once(format!("unsealed datagrams: {}", peer.node)) {
            warn!(
                node = %self.node, peer = %peer.node, addr = %peer.addr, unsealed,
                "no readable gossip is arriving from {}, and {unsealed} datagrams could not be decrypted with any key \
                 of this node; compare `keys` on both nodes, and allow UDP between them", peer.node
            );
        } else if unsealed == 0 && self.should_log_once(format!("no datagrams: {}", peer.node)) {
            warn!(
                node = %self.node, peer = %peer.node, addr = %peer.addr,
                "no gossip (UDP) is arriving from {}, so gossip is falling back to the link (TCP); allow UDP between \
                 this node and {}, in both directions",
                peer.node, peer.addr
            );
        }
    }

    /// `clocks` is the number of clocks whose median is the cluster's time; `None` when
    /// they have no majority.
    pub(super) fn warn_clock_skew(&self, member: &Member, ahead_ms: i64, clocks: Option<usize>) {
        let seconds = ahead_ms.unsigned_abs() as f64 / 1000.0;
        let side = if ahead_ms > 0 { "ahead of" } else { "behind" };
        let Some(clocks) = clocks else {
            warn!(
                node = %self.node, peer = %member.node,
                "the clock of {} is {seconds:.1} s {side} the cluster's time, and no majority of clocks agrees on the \
                 correct time; deadlines follow the cluster's time. Check the time synchronisation of all nodes",
                member.node
            );
            return;
        };
        warn!(
            node = %self.node, peer = %member.node,
            "the clock of {} is {seconds:.1} s {side} the median of {clocks} live nodes' clocks; deadlines follow the \
             median, but everything else on that machine uses its own clock, so correct it",
            member.node
        );
    }

    /// Logs that a member is Gone, and returns a description of the reason.
    pub(super) fn member_gone(&self, member: &Member, reason: GoneReason) -> &'static str {
        let description = match reason {
            GoneReason::Left => "it left gracefully",
            GoneReason::GraceOver => "it did not respond within the grace period",
            GoneReason::Superseded => "a newer incarnation of it has appeared",
            GoneReason::Forgotten => "an operator removed it with FORGET",
            GoneReason::Reported => "a peer reported it as gone",
        };
        info!(node = %self.node, peer = %member.node, addr = %member.addr, incarnation = %member.incarnation, "{} is gone: {description}", member.node);
        description
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::primitives::id::Incarnation;

    fn flapping() -> (MembershipLog, Member) {
        let node = NodeId::new("b").unwrap();
        (
            MembershipLog::new(&NodeId::new("a").unwrap()),
            Member {
                node,
                incarnation: Incarnation(1),
                addr: ([10, 0, 0, 1], 1).into(),
            },
        )
    }

    #[test]
    fn log_lines_about_a_flapping_node_are_rate_limited() {
        let (mut log, member) = flapping();
        let mut logged = 0;
        for second in 0..600 {
            let before = log
                .peers
                .get(&member.node)
                .map_or(0, |limit| limit.suppressed);
            log.state_change(
                Duration::from_secs(second),
                &member,
                Level::Info,
                format_args!("b is up"),
            );
            logged += u32::from(log.peers[&member.node].suppressed <= before);
        }
        assert_eq!(logged, 10 * MAX_LINES_PER_MINUTE);
        log.state_change(
            Duration::from_secs(599),
            &member,
            Level::Warning,
            format_args!("b is silent"),
        );
        assert_eq!(
            log.peers[&member.node].suppressed, 0,
            "the first warning is always logged"
        );
    }

    #[test]
    fn only_frequent_link_failures_cause_a_warning() {
        let (mut log, member) = flapping();
        for (minute, is_logged) in [(0, false), (4, false), (8, false), (9, false), (10, true)] {
            log.record_early_silence(Duration::from_mins(minute), &member);
            assert_eq!(!log.logged_once.is_empty(), is_logged, "minute {minute}");
        }
    }
}
