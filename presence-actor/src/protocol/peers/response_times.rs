//! Response times: how long one peer makes this node wait, and why.
//!
//! The measure is a moving average over gossip rounds, not over replies. A peer that stalls sends few
//! replies, so an average of those would hide the very time that callers spend waiting.

use std::time::Duration;

use crate::format::wire::ProbeReply;
use crate::telemetry::health::SlowCause;

/// Each gossip round has this fraction's weight in the average: 13 s at the default interval.
const AVERAGE_ROUNDS: u64 = 64;

/// A longer wait counts as this.
pub(crate) const MAX_WAIT_MS: u64 = 500;

/// Only so much of one pause counts. With [`MAX_WAIT_MS`], that is too little to make a peer slow.
const MAX_PAUSE_MS: u64 = 3000;

/// A peer is slow once its average exceeds both this time and this multiple of the typical peer's.
const SLOW: Threshold = Threshold { ms: 125, ratio: 4 };

/// It remains slow while it exceeds these. After a fault has ended, that lasts for 20 to 45 s.
const STILL_SLOW: Threshold = Threshold { ms: 25, ratio: 2 };

/// So much of a peer's shortest round trip is taken for distance, and does not count.
const MAX_DISTANCE: Duration = Duration::from_millis(300);

struct Threshold {
    ms: u64,
    ratio: u64,
}

#[derive(Debug)]
pub(crate) struct ResponseTimes {
    /// [`AVERAGE_ROUNDS`] times the average.
    weighted_ms: u64,
    last_wait_ms: u64,
    last_reply: ProbeReply,
    /// If the last probe was delayed, for how long the peer's process had stalled since the one before.
    met_stall_ms: u64,
    distance_ms: u64,
    /// The long waits since the peer was last prompt, in the order of [`SlowCause::ALL`].
    blamed_ms: [u64; SlowCause::ALL.len()],
    is_slow: bool,
}

impl Default for ResponseTimes {
    fn default() -> Self {
        Self {
            weighted_ms: 0,
            last_wait_ms: 0,
            last_reply: ProbeReply::default(),
            met_stall_ms: 0,
            distance_ms: MAX_DISTANCE.as_millis() as u64,
            blamed_ms: [0; SlowCause::ALL.len()],
            is_slow: false,
        }
    }
}

impl ResponseTimes {
    pub(crate) fn record_reply(&mut self, wait_ms: u64, reply: ProbeReply) {
        let stalled_ms = reply.stalled_ms.saturating_sub(self.last_reply.stalled_ms);
        // A starved process also takes long to notice that its disk has finished.
        let cause = if stalled_ms >= wait_ms / 3 {
            SlowCause::Processor
        } else if reply.disk_ms >= wait_ms / 2 {
            SlowCause::Disk
        } else {
            SlowCause::Network
        };
        self.distance_ms = self.distance_ms.min(wait_ms.saturating_sub(reply.disk_ms));
        if wait_ms - self.distance_ms >= SLOW.ms {
            let blamed_ms = &mut self.blamed_ms[cause as usize];
            *blamed_ms = blamed_ms.saturating_add(wait_ms);
        }
        let is_delayed = wait_ms > self.distance_ms;
        self.met_stall_ms = if is_delayed { stalled_ms } else { 0 };
        (self.last_wait_ms, self.last_reply) = (wait_ms, reply);
    }

    /// Adds a gossip round, in which a probe has been unanswered for `pending_ms`. On a busy link,
    /// replies queue behind data, and only the time for the disk counts.
    pub(crate) fn record_round(&mut self, pending_ms: u64, is_busy: bool) {
        if pending_ms > MAX_PAUSE_MS {
            return;
        }
        let wait_ms = if is_busy {
            self.last_reply.disk_ms
        } else {
            (self.last_wait_ms.max(pending_ms)).saturating_sub(self.distance_ms)
        };
        let was_prompt = self.is_prompt();
        self.weighted_ms -= self.average_ms();
        self.weighted_ms += wait_ms.min(MAX_WAIT_MS);
        if self.is_prompt() && !was_prompt {
            self.blamed_ms = Default::default();
        }
    }

    /// Takes over the verdict of other nodes, until measurements contradict it.
    pub(crate) fn presume_slow(&mut self, cause: SlowCause) {
        if !std::mem::replace(&mut self.is_slow, true) {
            self.weighted_ms = self.weighted_ms.max(SLOW.ms * AVERAGE_ROUNDS);
            self.blamed_ms = Default::default();
            self.blamed_ms[cause as usize] = SLOW.ms;
        }
    }

    /// The shortest round trip, or [`MAX_DISTANCE`] before the first.
    pub(crate) fn distance(&self) -> Duration {
        Duration::from_millis(self.distance_ms)
    }

    pub(crate) fn last_wait(&self) -> Duration {
        Duration::from_millis(self.last_wait_ms)
    }

    pub(super) fn met_stall(&self) -> Duration {
        Duration::from_millis(self.met_stall_ms)
    }

    pub(crate) fn average_ms(&self) -> u64 {
        self.weighted_ms / AVERAGE_ROUNDS
    }

    /// Whether the peer should be probed in each round. If its process stalls periodically, rarer probes
    /// can all arrive near the end of a stall, and would take long to raise the average.
    pub(crate) fn is_suspect(&self) -> bool {
        !self.is_prompt() || self.met_stall_ms > 0
    }

    fn is_prompt(&self) -> bool {
        self.average_ms() <= STILL_SLOW.ms
    }

    /// Compares the peer with a typical one. Without another peer, this node cannot tell which of
    /// the two is at fault, so the peer can only recover.
    pub(crate) fn compare(&mut self, typical_ms: Option<u64>) {
        let exceeds = |limit: Threshold, typical_ms: u64| {
            self.average_ms() > limit.ms.max(limit.ratio * typical_ms)
        };
        self.is_slow = if self.is_slow {
            exceeds(STILL_SLOW, typical_ms.unwrap_or(0))
        } else {
            typical_ms.is_some_and(|typical_ms| exceeds(SLOW, typical_ms))
        };
    }

    /// The main cause, if the peer is slow.
    pub(crate) fn verdict(&self) -> Option<SlowCause> {
        let causes = SlowCause::ALL.into_iter().filter(|_| self.is_slow);
        causes.max_by_key(|cause| self.blamed_ms[*cause as usize])
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ROUND_MS: u64 = 200;

    fn prompt_peer() -> ResponseTimes {
        let mut times = ResponseTimes::default();
        times.record_reply(1, ProbeReply::default());
        times
    }

    /// One probe that is answered after `wait_ms`, and the rounds until the next.
    fn probe(times: &mut ResponseTimes, wait_ms: u64, reply: ProbeReply) {
        for pending_ms in (ROUND_MS..wait_ms).step_by(ROUND_MS as usize) {
            times.record_round(pending_ms, false);
            times.compare(Some(1));
        }
        times.record_reply(wait_ms, reply);
        times.record_round(0, false);
        times.compare(Some(1));
    }

    fn probe_often(times: &mut ResponseTimes, count: usize, wait_ms: u64) {
        (0..count).for_each(|_| probe(times, wait_ms, ProbeReply::default()));
    }

    #[test]
    fn one_pause_is_tolerated_and_repeated_ones_are_not() {
        let mut times = prompt_peer();
        probe_often(&mut times, 1, 60_000);
        assert_eq!(times.verdict(), None);
        probe_often(&mut times, 10, 1);
        probe_often(&mut times, 1, 3000);
        assert_eq!(times.verdict(), Some(SlowCause::Network));
    }

    #[test]
    fn a_peer_remains_slow_for_some_time_after_its_fault() {
        let mut times = prompt_peer();
        probe_often(&mut times, 100, 2000);
        probe_often(&mut times, 100, 1);
        assert!(times.verdict().is_some());
        probe_often(&mut times, 100, 1);
        assert_eq!(times.verdict(), None);
    }

    #[test]
    fn distance_is_no_fault_up_to_its_limit() {
        for (round_trip_ms, is_slow) in [(300, false), (420, false), (450, true)] {
            let mut times = ResponseTimes::default();
            probe_often(&mut times, 500, round_trip_ms);
            assert_eq!(times.verdict().is_some(), is_slow, "{round_trip_ms} ms");
        }
    }

    #[test]
    fn a_peer_is_slow_only_in_comparison_with_others() {
        for (typical_ms, is_slow) in [(None, false), (Some(125), false), (Some(100), true)] {
            let mut times = prompt_peer();
            (0..1000).for_each(|_| times.record_round(900, false));
            times.compare(typical_ms);
            assert_eq!(times.verdict().is_some(), is_slow, "{typical_ms:?}");
        }
    }

    #[test]
    fn a_busy_link_excuses_all_but_the_disk() {
        for (disk_ms, is_slow) in [(0, false), (500, true)] {
            let mut times = prompt_peer();
            let stalled_ms = 0;
            times.record_reply(
                600,
                ProbeReply {
                    disk_ms,
                    stalled_ms,
                },
            );
            (0..1000).for_each(|_| times.record_round(0, true));
            times.compare(Some(1));
            assert_eq!(times.verdict().is_some(), is_slow);
        }
    }

    #[test]
    fn a_probe_that_meets_the_end_of_a_stall_is_repeated_in_the_next_round() {
        let mut times = prompt_peer();
        for (wait_ms, stalled_ms, is_suspect) in [(60, 0, false), (60, 250, true), (1, 250, false)]
        {
            let reply = ProbeReply {
                disk_ms: 0,
                stalled_ms,
            };
            probe(&mut times, wait_ms, reply);
            assert_eq!(times.is_suspect(), is_suspect, "{wait_ms} ms");
        }
    }

    #[test]
    fn a_starved_process_is_blamed_before_its_disk() {
        for (disk_ms, stall_ms, cause) in [
            (30, 10, SlowCause::Network),
            (500, 10, SlowCause::Disk),
            (500, 400, SlowCause::Processor),
        ] {
            let mut times = prompt_peer();
            for stalled_ms in (1..20).map(|count| count * stall_ms) {
                probe(
                    &mut times,
                    600,
                    ProbeReply {
                        disk_ms,
                        stalled_ms,
                    },
                );
            }
            assert_eq!(times.verdict(), Some(cause));
        }
    }
}
