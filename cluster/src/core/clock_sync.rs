//! Cluster time: the median of the linked nodes' wall clocks.
//!
//! Deadlines are absolute times, so nodes must agree on the time even if their clocks differ. Nodes
//! read each other's clocks with pings on their links, and each corrects its own clock to the
//! median. Small differences are ignored, because a stable clock is more useful than one that is
//! adjusted constantly.
//!
//! Invariant: a single wrong clock does not change the time of a node that has compared its own
//! clock with its peers' clocks. If no majority of the clocks agrees, because they are split evenly
//! or the node has lost all its peers, the node's time keeps running without a new adjustment.

use std::collections::BTreeSet;
use std::time::Duration;

use super::{Core, Output};
use crate::event::ClusterEvent;
use crate::link::Link;
use crate::link::frame::ControlFrame;
use crate::primitives::clock::{ClockStatus, Correction, WallMs};
use crate::primitives::id::Origin;
use crate::primitives::member::{Member, MemberState};
use crate::primitives::timing::DISCOVERY_ROUNDS;

/// The largest difference between the median and the corrected clock that is ignored.
const TOLERANCE_MS: u64 = 50;

/// A clock further from the median than this causes a warning.
const MAX_SKEW_MS: u64 = 1_000;

/// A measurement of a peer's wall clock.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ClockSample {
    /// How far the peer's clock is ahead of this node's, in milliseconds.
    pub ahead_ms: i64,
    /// The round-trip time of the ping. The measurement error is at most half of it.
    pub round_trip: Duration,
    /// How the peer corrects its clock.
    pub correction: Correction,
}

impl ClockSample {
    /// Returns `measured_ms`, or `own_ms` if their difference is within the measurement error.
    fn significant_offset(self, measured_ms: i64, own_ms: i64) -> i64 {
        let error_ms = self.round_trip.as_millis() as u64 / 2 + TOLERANCE_MS;
        if measured_ms.abs_diff(own_ms) > error_ms {
            measured_ms
        } else {
            own_ms
        }
    }

    /// Returns the reading with the shorter round trip, or the newer one if they conflict because a
    /// clock was stepped.
    fn merge(self, newer: Self) -> Self {
        let error_ms =
            (self.round_trip + newer.round_trip).as_millis() as u64 / 2 + TOLERANCE_MS / 2;
        let agree = self.ahead_ms.abs_diff(newer.ahead_ms) <= error_ms;
        if agree && self.round_trip < newer.round_trip {
            Self {
                correction: newer.correction,
                ..self
            }
        } else {
            newer
        }
    }
}

/// How this node's clock is corrected.
#[derive(Debug)]
pub(super) struct ClockSync {
    correction: Correction,
    /// The last reading of this machine's wall clock, and the monotonic time of that reading.
    last: (WallMs, Duration),
    /// When the first peer's clock was read.
    comparing_since: Option<Duration>,
    /// Members whose wrong clock has already been logged.
    skewed: BTreeSet<Origin>,
}

impl ClockSync {
    pub(super) fn new(wall: WallMs, now: Duration) -> Self {
        Self {
            correction: Correction::default(),
            last: (wall, now),
            comparing_since: None,
            skewed: BTreeSet::new(),
        }
    }
}

impl Core {
    /// Answers a peer's ping. `wall` is this machine's wall clock time.
    pub fn handle_ping(&mut self, now: Duration, link: &Link, ping: u64, wall: WallMs) {
        self.now = self.now.max(now);
        if self.detect_clock_step(wall) {
            self.sync_clock();
        }
        link.outbox_mut().push_control(&ControlFrame::Pong {
            ping,
            wall,
            correction: self.clock_sync.correction,
        });
        self.outputs.push_back(Output::Send(link.clone()));
    }

    /// Handles a peer's report of its clock and correction. `wall` is this machine's wall clock
    /// time.
    pub fn handle_pong(
        &mut self,
        now: Duration,
        link: &Link,
        ping: u64,
        (theirs, correction): (WallMs, Correction),
        wall: WallMs,
    ) {
        self.now = self.now.max(now);
        if self.detect_clock_step(wall) {
            self.sync_clock();
        }
        let Some(round_trip) = self.now.checked_sub(Duration::from_micros(ping)) else {
            return;
        };
        let Some(active) = self
            .links
            .get_mut(&link.peer().node)
            .filter(|active| active.link.number() == link.number())
        else {
            return;
        };
        let half_way = wall.0.saturating_sub(round_trip.as_millis() as u64 / 2);
        let newer = ClockSample {
            ahead_ms: theirs.0.wrapping_sub(half_way) as i64,
            round_trip,
            correction,
        };
        let previous = active
            .clock
            .replace(active.clock.map_or(newer, |sample| sample.merge(newer)));
        // Correct immediately, because the peer's data follows its first pong.
        if previous.is_none() {
            self.sync_clock();
        }
    }

    /// Records that the layer above relies on this node's clock without a peer to compare with.
    pub fn trust_clock(&mut self) {
        if self.clock_sync.correction.status == ClockStatus::Unchecked {
            self.clock_sync.correction.status = ClockStatus::Trusted;
        }
    }

    /// Detects a step of this machine's clock and adjusts all offsets that are relative to it.
    /// Returns whether there was a step.
    pub(super) fn detect_clock_step(&mut self, wall: WallMs) -> bool {
        let (before, at) = std::mem::replace(&mut self.clock_sync.last, (wall, self.now));
        let expected = before.plus_ms(self.now.saturating_sub(at).as_millis() as u64);
        let step_ms = wall.0.wrapping_sub(expected.0) as i64;
        let is_stepped = step_ms.unsigned_abs() > TOLERANCE_MS;
        if is_stepped {
            // The monotonic clock stops while the machine is suspended.
            if let Ok(ahead_ms) = u64::try_from(step_ms) {
                self.membership
                    .record_pause(self.now, Duration::from_millis(ahead_ms));
            }
            self.clock_sync.correction.by_ms =
                self.clock_sync.correction.by_ms.saturating_sub(step_ms);
            for active in self.links.values_mut() {
                // In a large cluster, the next reading could otherwise be many seconds away.
                active.next_ping_at = self.now;
                if let Some(clock) = &mut active.clock {
                    clock.ahead_ms = clock.ahead_ms.saturating_sub(step_ms);
                }
            }
        }
        is_stepped
    }

    /// Corrects this node's clock to the cluster's time.
    pub(super) fn sync_clock(&mut self) {
        let samples: Vec<ClockSample> = self
            .links
            .values()
            .filter_map(|active| active.clock)
            .collect();
        let own = self.clock_sync.correction;
        let (target_ms, has_majority) = match (samples.is_empty(), self.clock_sync.comparing_since)
        {
            (true, None) => (0, true),
            (true, Some(_)) => (own.by_ms, false),
            (false, _) => cluster_time(own, &samples),
        };
        self.clock_sync.correction.by_ms = next_correction(own.by_ms, target_ms);
        self.outputs
            .push_back(Output::CorrectClock(self.clock_sync.correction.by_ms));
        if own.status != ClockStatus::Compared {
            if !self.finish_comparison(&samples) {
                return;
            }
            self.clock_sync.correction.status = ClockStatus::Compared;
            self.emit(ClusterEvent::ClockCompared);
        }
        self.warn_of_skewed_clocks(has_majority);
    }

    /// Whether enough clocks were read: those of all members that are Up, or of a majority that
    /// agrees. Members that do not answer are awaited for [`DISCOVERY_ROUNDS`].
    fn finish_comparison(&mut self, samples: &[ClockSample]) -> bool {
        let is_read = |member: &Member| {
            self.links
                .get(&member.node)
                .is_some_and(|active| active.clock.is_some())
        };
        let up = || {
            self.members()
                .filter(|(_, state)| *state == MemberState::Up)
                .map(|(member, _)| member)
        };
        let (read, up) = (up().filter(|member| is_read(member)).count(), up().count());
        if read == 0 {
            return false;
        }
        let since = *self.clock_sync.comparing_since.get_or_insert(self.now);
        let by_ms = self.clock_sync.correction.by_ms;
        let agreeing = clock_offsets(samples)
            .filter(|ahead_ms| ahead_ms.abs_diff(by_ms) <= MAX_SKEW_MS)
            .count();
        read == up
            || 2 * agreeing > up + 1
            || self.now >= since + self.config.gossip_interval * DISCOVERY_ROUNDS as u32
    }

    fn warn_of_skewed_clocks(&mut self, has_majority: bool) {
        let peers = self.links.values().filter_map(|active| {
            let sample = active.clock?;
            Some((
                active.link.peer(),
                sample.significant_offset(sample.ahead_ms, 0),
            ))
        });
        let all: Vec<_> = std::iter::once((&self.me, 0)).chain(peers).collect();
        let mut skewed = BTreeSet::new();
        for (member, ahead_ms) in &all {
            let off_ms = ahead_ms.saturating_sub(self.clock_sync.correction.by_ms);
            if off_ms.unsigned_abs() > MAX_SKEW_MS {
                skewed.insert(member.origin());
                if !self.clock_sync.skewed.contains(&member.origin()) {
                    self.log
                        .warn_clock_skew(member, off_ms, has_majority.then_some(all.len()));
                }
            }
        }
        self.clock_sync.skewed = skewed;
    }
}

/// Ignores a small change, unless it ends the correction. Otherwise the measurement error of a
/// correction would remain after the clock has been set right.
fn next_correction(current_ms: i64, target_ms: i64) -> i64 {
    if target_ms == 0 || target_ms.abs_diff(current_ms) > TOLERANCE_MS {
        target_ms
    } else {
        current_ms
    }
}

/// Yields each machine's clock offset from this machine's, starting with this machine's own.
fn clock_offsets(samples: &[ClockSample]) -> impl Iterator<Item = i64> {
    std::iter::once(0).chain(
        samples
            .iter()
            .map(|sample| sample.significant_offset(sample.ahead_ms, 0)),
    )
}

/// Returns how far cluster time is ahead of this machine's clock, and whether a majority of the
/// clocks determined it.
///
/// If the two middle clocks disagree, the node with the most reliable clock status determines the
/// time. Ties go to the earliest time, because a clock that is behind expires no key early.
fn cluster_time(own: Correction, samples: &[ClockSample]) -> (i64, bool) {
    let mut clocks: Vec<i64> = clock_offsets(samples).collect();
    clocks.sort_unstable();
    let (low, high) = (clocks[(clocks.len() - 1) / 2], clocks[clocks.len() / 2]);
    if low.abs_diff(high) <= MAX_SKEW_MS {
        return (i64::midpoint(low, high), true);
    }
    let rank = |correction: Correction| match correction.status {
        ClockStatus::Compared => 0,
        ClockStatus::Trusted => 1,
        ClockStatus::Unchecked => 2,
    };
    let times = samples.iter().map(|sample| {
        let time_ms = sample.ahead_ms.saturating_add(sample.correction.by_ms);
        (
            rank(sample.correction),
            sample.significant_offset(time_ms, own.by_ms),
        )
    });
    let (_, time_ms) = times.fold((rank(own), own.by_ms), Ord::min);
    (time_ms.clamp(low, high), false)
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR_MS: i64 = 3_600_000;

    fn sample(ahead_ms: i64, round_trip_ms: u64) -> ClockSample {
        ClockSample {
            ahead_ms,
            round_trip: Duration::from_millis(round_trip_ms),
            correction: Correction::default(),
        }
    }

    #[test]
    fn cluster_time_is_the_median_and_tolerates_one_wrong_clock() {
        for (peers, expected) in [
            (vec![1_000], 500),
            (vec![-20_000, 4], 0),
            (vec![300, 900_000, 500], 400),
            (vec![-HOUR_MS, -HOUR_MS], -HOUR_MS),
            (vec![i64::MIN, i64::MAX], 0),
        ] {
            let samples: Vec<ClockSample> =
                peers.iter().map(|ahead_ms| sample(*ahead_ms, 1)).collect();
            assert_eq!(
                cluster_time(Correction::default(), &samples),
                (expected, true),
                "{peers:?}"
            );
        }
    }

    #[test]
    fn a_correction_is_stable_until_the_clock_is_right() {
        assert_eq!(next_correction(HOUR_MS, HOUR_MS + 50), HOUR_MS);
        assert_eq!(next_correction(0, 50), 0);
        assert_eq!(next_correction(0, 51), 51);
        assert_eq!(next_correction(-4, 0), 0);
    }

    #[test]
    fn the_more_reliable_of_two_disagreeing_clocks_wins() {
        use ClockStatus::{Compared, Trusted, Unchecked};
        // This node's status; the peer's clock, correction and status; the time.
        for (own, ahead_ms, peer, expected) in [
            (Compared, 1_001, (0, Unchecked), 0),
            (Compared, -HOUR_MS, (0, Trusted), 0),
            (Compared, -HOUR_MS, (HOUR_MS - 40, Compared), 0),
            (Compared, -HOUR_MS, (0, Compared), -HOUR_MS),
            (Trusted, -HOUR_MS, (0, Unchecked), 0),
            (Unchecked, HOUR_MS, (0, Compared), HOUR_MS),
            (Unchecked, HOUR_MS, (-HOUR_MS, Compared), 0),
            (Unchecked, HOUR_MS, (i64::MAX, Compared), HOUR_MS),
            (Unchecked, HOUR_MS, (0, Trusted), HOUR_MS),
            (Unchecked, HOUR_MS, (0, Unchecked), 0),
            (Unchecked, -HOUR_MS, (0, Unchecked), -HOUR_MS),
        ] {
            let (by_ms, status) = peer;
            let correction = Correction { by_ms, status };
            let time = cluster_time(
                Correction {
                    by_ms: 0,
                    status: own,
                },
                &[ClockSample {
                    correction,
                    ..sample(ahead_ms, 1)
                }],
            );
            assert_eq!(time, (expected, false), "{own:?}, {ahead_ms}, {peer:?}");
        }
    }

    #[test]
    fn a_pong_with_a_correction_round_trips() {
        for status in [
            ClockStatus::Unchecked,
            ClockStatus::Trusted,
            ClockStatus::Compared,
        ] {
            let pong = ControlFrame::Pong {
                ping: 1,
                wall: WallMs(2),
                correction: Correction { by_ms: -3, status },
            };
            let mut payload = pong.payload().to_vec();
            assert_eq!(ControlFrame::parse(&payload), Ok(pong));
            assert!(ControlFrame::parse(&payload[..payload.len() - 1]).is_err());
            payload[1] = 3;
            assert!(ControlFrame::parse(&payload).is_err());
        }
    }

    #[test]
    fn the_more_precise_sample_is_kept_until_a_clock_is_stepped() {
        let (precise, imprecise) = (sample(5, 1), sample(90, 200));
        assert_eq!(precise.merge(imprecise), precise);
        assert_eq!(imprecise.merge(precise), precise);
        assert_eq!(precise.merge(sample(5_000, 200)), sample(5_000, 200));
    }
}
