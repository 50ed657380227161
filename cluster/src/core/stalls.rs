//! Black hole detection: recognises a path on which handshakes succeed, but every link then stalls.
//!
//! That happens if large packets are dropped, as by a tunnel with a smaller MTU. Each new link then
//! looks like a recovery, until it times out. A link has *stalled* if it promptly replaced another,
//! and then lasted for one to two read timeouts. The rule uses its age and not its silence, so that
//! both ends agree even if only one direction loses packets.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::config::ClusterConfig;
use crate::primitives::id::Origin;

/// The latest link to each member that is not Gone.
#[derive(Debug)]
pub(super) struct Stalls {
    read_timeout: Duration,
    /// The longest time between two links on a path that lets handshakes pass.
    redial_time: Duration,
    links: BTreeMap<Origin, LatestLink>,
}

#[derive(Debug)]
struct LatestLink {
    opened_at: Duration,
    ended_at: Option<Duration>,
    is_replacement: bool,
    /// Whether it has stalled or, while that is unknown, whether the link before it did.
    has_stalled: bool,
}

impl Stalls {
    pub(super) fn new(config: &ClusterConfig) -> Self {
        Self {
            read_timeout: config.read_timeout,
            redial_time: config.backoff_max + config.connect_timeout,
            links: BTreeMap::new(),
        }
    }

    /// Records a new link. The end of the previous one must have been recorded.
    pub(super) fn record_opened(&mut self, peer: Origin, now: Duration) {
        let previous_end = self.links.get(&peer).and_then(|link| link.ended_at);
        let link = LatestLink {
            opened_at: now,
            ended_at: None,
            is_replacement: previous_end.is_some_and(|at| now < at + self.redial_time),
            has_stalled: self.is_stalling(peer, now),
        };
        self.links.insert(peer, link);
    }

    pub(super) fn record_ended(&mut self, peer: Origin, now: Duration) {
        let link = self.links.get_mut(&peer);
        if let Some(link) = link.filter(|link| link.ended_at.is_none()) {
            link.ended_at = Some(now);
            let age = now.saturating_sub(link.opened_at);
            if age >= self.read_timeout {
                link.has_stalled = link.is_replacement && age < self.read_timeout * 2;
            }
        }
    }

    /// Whether the current or next link to a peer must be expected to stall.
    pub(super) fn is_stalling(&self, peer: Origin, now: Duration) -> bool {
        self.links.get(&peer).is_some_and(|link| {
            let until = match link.ended_at {
                Some(ended_at) => ended_at + self.redial_time,
                None => link.opened_at + self.read_timeout * 2,
            };
            link.has_stalled && now < until
        })
    }

    pub(super) fn forget(&mut self, peer: Origin) {
        self.links.remove(&peer);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::core::fixtures::running_core;

    #[test]
    fn only_a_prompt_replacement_that_lasts_one_to_two_read_timeouts_has_stalled() {
        // The milliseconds at which links open and end in turn, and at which the result is read.
        let cases: [(&[u64], u64, bool); 13] = [
            (&[0, 4_000], 4_000, false),
            (&[0, 0, 0, 3_999], 4_000, false),
            (&[0, 0, 0, 4_000], 4_000, true),
            (&[0, 0, 0, 7_999], 8_000, true),
            (&[0, 0, 0, 8_000], 8_000, false),
            (&[0, 0, 6_999, 12_000], 12_000, true),
            (&[0, 0, 7_000, 12_000], 12_000, false),
            (&[0, 0, 0, 4_000], 10_999, true),
            (&[0, 0, 0, 4_000], 11_000, false),
            (&[0, 0, 0, 4_000, 11_000], 11_000, false),
            (&[0, 0, 0, 4_000, 5_000], 12_999, true),
            (&[0, 0, 0, 4_000, 5_000], 13_000, false),
            (&[0, 0, 0, 4_000, 5_000, 5_001], 6_000, true),
        ];
        for (times, now, expected) in cases {
            let mut stalls = running_core("a").stalls;
            let steps = [Stalls::record_opened, Stalls::record_ended];
            for (at, record) in times.iter().zip(steps.iter().cycle()) {
                record(&mut stalls, Origin(1), Duration::from_millis(*at));
            }
            let is_stalling = stalls.is_stalling(Origin(1), Duration::from_millis(now));
            assert_eq!(is_stalling, expected, "{times:?} at {now}");
        }
    }
}
