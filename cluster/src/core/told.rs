//! Rate-limited and deduplicated logging of membership changes.
//!
//! A flapping host must not fill the log. Each node's state changes are limited to [`LINES_A_MINUTE`] lines a minute,
//! and the next line reports how many were suppressed. A link that fails repeatedly is logged once, with the likely
//! cause.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::fmt;
use std::net::SocketAddr;
use std::time::Duration;

use tracing::{info, warn};

use crate::id::NodeId;
use crate::limits::MAX_LOGGED_ONCE;
use crate::member::{GoneReason, Member};

/// The log level of a line.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Level {
    Info,
    Warning,
}

/// The most lines a minute about one node's state changes.
const LINES_A_MINUTE: u32 = 6;

/// The number of link failures within [`BREAKS_WITHIN`] that indicates a persistent problem.
const MANY_BREAKS: usize = 3;
const BREAKS_WITHIN: Duration = Duration::from_mins(5);

/// The membership logger of one node.
#[derive(Debug)]
pub(super) struct Told {
    node: NodeId,
    once: BTreeSet<String>,
    of: BTreeMap<NodeId, Changes>,
}

/// The rate limit state for one peer.
#[derive(Debug, Default)]
struct Changes {
    minute: u64,
    lines: u32,
    /// The first warning in each minute is always logged, because it may be the last line about a node that has died.
    has_warned: bool,
    withheld: u32,
    /// The times of its recent link failures.
    breaks: VecDeque<Duration>,
}

impl Told {
    pub(super) fn new(node: &NodeId) -> Self {
        Self { node: node.clone(), once: BTreeSet::new(), of: BTreeMap::new() }
    }

    /// Logs a node's state change, unless this minute's limit has been reached.
    pub(super) fn change(&mut self, now: Duration, of: &Member, level: Level, line: fmt::Arguments<'_>) {
        let changes = self.of.entry(of.node.clone()).or_default();
        let minute = now.as_secs() / 60;
        if changes.minute != minute {
            (changes.minute, changes.lines, changes.has_warned) = (minute, 0, false);
        }
        changes.lines += 1;
        let is_first_warning = level == Level::Warning && !std::mem::replace(&mut changes.has_warned, true);
        if changes.lines > LINES_A_MINUTE && !is_first_warning {
            changes.withheld += 1;
            return;
        }
        let more = match std::mem::take(&mut changes.withheld) {
            0 => String::new(),
            withheld => format!(" ({withheld} similar messages about {} were suppressed)", of.node),
        };
        let (node, peer, addr, incarnation) = (&self.node, &of.node, of.addr, of.incarnation);
        match level {
            Level::Info => info!(%node, %peer, %addr, %incarnation, "{line}{more}"),
            Level::Warning => warn!(%node, %peer, %addr, %incarnation, "{line}{more}"),
        }
    }

    /// Records a link that fell silent just after it was established. Warns if that happens repeatedly, because
    /// retrying will not fix it.
    pub(super) fn silent_from_the_start(&mut self, now: Duration, peer: &Member) {
        let breaks = &mut self.of.entry(peer.node.clone()).or_default().breaks;
        breaks.push_back(now);
        breaks.retain(|at| now.saturating_sub(*at) < BREAKS_WITHIN);
        if breaks.len() < MANY_BREAKS {
            return;
        }
        breaks.clear();
        if self.is_news(format!("silent from the start: {}", peer.node)) {
            warn!(
                node = %self.node, peer = %peer.node, addr = %peer.addr,
                "links with {} stalled immediately after connecting, {MANY_BREAKS} times within {BREAKS_WITHIN:?}: \
                 large packets are probably being dropped, for example by a tunnel or VPN with a smaller MTU than the \
                 interfaces report. This node keeps retrying; this warning is logged once",
                peer.node
            );
        }
    }

    /// Discards the rate limit state of a node that is Gone.
    pub(super) fn forget(&mut self, node: &NodeId) {
        self.of.remove(node);
    }

    /// Returns whether `line` has not been logged before, and records it.
    pub(super) fn is_news(&mut self, line: String) -> bool {
        if self.once.len() >= MAX_LOGGED_ONCE {
            self.once.clear();
        }
        self.once.insert(line)
    }

    /// Warns once that the process at a seed's address has this node's name.
    pub(super) fn namesake(&mut self, addr: SocketAddr) {
        if self.is_news(format!("namesake: {addr}")) {
            warn!(
                node = %self.node, %addr,
                "a second process at {addr} has this node's name; this node keeps running and does not join it. Stop that process, or give \
                 it another `name`"
            );
        }
    }

    pub(super) fn left_out(&self, member: &Member, links: usize) {
        warn!(
            node = %self.node, peer = %member.node, addr = %member.addr,
            "{} is running, but {links} of its links with live nodes are broken, so it is not used as a home node \
             until they recover; check that TCP passes between {} and the other nodes, in both directions",
            member.node, member.addr
        );
    }

    /// Warns once that a peer's gossip does not arrive over UDP. `unsealed` counts the datagrams that this node could
    /// not decrypt.
    pub(super) fn no_datagrams(&mut self, peer: &Member, unsealed: u64) {
        if unsealed > 0 && self.is_news(format!("unsealed datagrams: {}", peer.node)) {
            warn!(
                node = %self.node, peer = %peer.node, addr = %peer.addr, unsealed,
                "no readable gossip is arriving from {}, and {unsealed} datagrams could not be decrypted with any key \
                 of this node; compare `keys` on both nodes, and allow UDP between them", peer.node
            );
        } else if unsealed == 0 && self.is_news(format!("no datagrams: {}", peer.node)) {
            warn!(
                node = %self.node, peer = %peer.node, addr = %peer.addr,
                "no gossip (UDP) is arriving from {}, so gossip is falling back to the link (TCP); allow UDP between \
                 this node and {}, in both directions",
                peer.node, peer.addr
            );
        }
    }

    /// `clocks` is the number of clocks whose median is the cluster's time; `None` when they have no majority.
    pub(super) fn clock_wrong(&self, member: &Member, ahead_ms: i64, clocks: Option<usize>) {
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
    pub(super) fn gone(&self, member: &Member, reason: GoneReason) -> &'static str {
        let words = match reason {
            GoneReason::Left => "it left gracefully",
            GoneReason::GraceOver => "it did not respond within the grace period",
            GoneReason::Superseded => "a newer incarnation of it has appeared",
            GoneReason::WrittenOff => "an operator removed it with FORGET",
            GoneReason::Reported => "a peer reported it as gone",
        };
        info!(node = %self.node, peer = %member.node, addr = %member.addr, incarnation = %member.incarnation, "{} is gone: {words}", member.node);
        words
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::id::Incarnation;

    fn flapping() -> (Told, Member) {
        let node = NodeId::new("b").unwrap();
        (
            Told::new(&NodeId::new("a").unwrap()),
            Member { node, incarnation: Incarnation(1), addr: ([10, 0, 0, 1], 1).into() },
        )
    }

    #[test]
    fn log_lines_about_a_flapping_node_are_rate_limited() {
        let (mut told, member) = flapping();
        let mut said = 0;
        for second in 0..600 {
            let before = told.of.get(&member.node).map_or(0, |changes| changes.withheld);
            told.change(Duration::from_secs(second), &member, Level::Info, format_args!("b is up"));
            said += u32::from(told.of[&member.node].withheld <= before);
        }
        assert_eq!(said, 10 * LINES_A_MINUTE);
        told.change(Duration::from_secs(599), &member, Level::Warning, format_args!("b is silent"));
        assert_eq!(told.of[&member.node].withheld, 0, "the first warning is always logged");
    }

    #[test]
    fn only_frequent_link_failures_cause_a_warning() {
        let (mut told, member) = flapping();
        for (minute, is_told) in [(0, false), (4, false), (8, false), (9, false), (10, true)] {
            told.silent_from_the_start(Duration::from_mins(minute), &member);
            assert_eq!(!told.once.is_empty(), is_told, "minute {minute}");
        }
    }
}
