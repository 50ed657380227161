//! One direction between two machines, and its faults.
//!
//! A wire decides whether a packet that is sent now is lost, and when it arrives. It holds no data
//! in flight. Connections preserve order, and buffer data during a partition.

use rand::rngs::SmallRng;
use rand::{Rng, RngExt};

use crate::shared::plan::FaultKind;

/// The maximum queueing delay behind a bandwidth limit, in microseconds. Further datagrams are
/// dropped.
const MAX_QUEUE_MICROS: u64 = 500_000;

/// The bounds of TCP's initial retransmission timeout, in microseconds.
const RETRANSMISSION_MICROS: (u64, u64) = (200_000, 400_000);

/// The faults of one direction. Times are in microseconds.
#[derive(Debug, Default)]
pub(crate) struct Wire {
    /// Since when all traffic has been blocked.
    pub(crate) cut_since: Option<u64>,
    /// Since when streams, but not datagrams, have been blocked.
    pub(crate) streams_blocked_since: Option<u64>,
    pub(crate) loss_percent: u8,
    pub(crate) duplicate_percent: u8,
    pub(crate) delay: Option<(u64, u64)>,
    pub(crate) clogged_until: u64,
    pub(crate) bandwidth: Option<Bandwidth>,
    pub(crate) breaks_snapshot: bool,
}

/// A bandwidth limit.
#[derive(Debug)]
pub(crate) struct Bandwidth {
    pub(crate) bytes_per_second: u64,
    pub(crate) free_at: u64,
}

/// The timing of a delivered packet.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Transit {
    /// The time from its first byte to its last. It is zero unless bandwidth is limited.
    pub(crate) duration: u64,
    /// When its last byte arrives.
    pub(crate) arrives: u64,
}

/// A uniformly distributed random number, including both bounds.
pub(crate) fn random_between(rng: &mut SmallRng, (min, max): (u64, u64)) -> u64 {
    if max <= min {
        min
    } else {
        min + rng.next_u64() % (max - min + 1)
    }
}

fn chance(rng: &mut SmallRng, percent: u8) -> bool {
    percent > 0 && rng.random_range(0..100) < percent
}

impl Wire {
    /// Whether streams are blocked. As in TCP, their data waits instead of being lost.
    pub(crate) fn blocks_streams(&self) -> bool {
        self.cut_since.is_some() || self.streams_blocked_since.is_some()
    }

    /// The timing of a datagram, or `None` if it is lost. The callback receives each fault that
    /// affected it.
    pub(crate) fn send_datagram(
        &mut self,
        now: u64,
        bytes: usize,
        latency: (u64, u64),
        rng: &mut SmallRng,
        mut on_fault: impl FnMut(FaultKind),
    ) -> Option<Transit> {
        if self.cut_since.is_some() {
            on_fault(FaultKind::Cut);
            return None;
        }
        if chance(rng, self.loss_percent) {
            on_fault(FaultKind::Lose);
            return None;
        }
        if self
            .bandwidth
            .as_ref()
            .is_some_and(|bandwidth| bandwidth.free_at > now + MAX_QUEUE_MICROS)
        {
            on_fault(FaultKind::Narrow);
            return None;
        }
        Some(self.transit(now, bytes, latency, rng, on_fault))
    }

    /// Whether to deliver a datagram twice.
    pub(crate) fn should_duplicate(&self, rng: &mut SmallRng) -> bool {
        chance(rng, self.duplicate_percent)
    }

    /// The timing of a stream segment, provided that the wire is not cut.
    pub(crate) fn send_segment(
        &mut self,
        now: u64,
        bytes: usize,
        latency: (u64, u64),
        rng: &mut SmallRng,
        mut on_fault: impl FnMut(FaultKind),
    ) -> Transit {
        // 100% loss models a firewall that blocks datagrams, so streams are unaffected.
        let late = if self.loss_percent < 100 && chance(rng, self.loss_percent) {
            on_fault(FaultKind::Lose);
            random_between(rng, RETRANSMISSION_MICROS)
        } else {
            0
        };
        let transit = self.transit(now, bytes, latency, rng, on_fault);
        Transit {
            arrives: transit.arrives + late,
            ..transit
        }
    }

    fn transit(
        &mut self,
        now: u64,
        bytes: usize,
        latency: (u64, u64),
        rng: &mut SmallRng,
        mut on_fault: impl FnMut(FaultKind),
    ) -> Transit {
        let mut duration = 0;
        let mut at = now;
        if let Some(bandwidth) = &mut self.bandwidth {
            if bandwidth.free_at > now {
                on_fault(FaultKind::Narrow);
            }
            duration = bytes as u64 * 1_000_000 / bandwidth.bytes_per_second.max(1);
            at = bandwidth.free_at.max(now) + duration;
            bandwidth.free_at = at;
        }
        if at < self.clogged_until {
            on_fault(FaultKind::Clog);
            return Transit {
                duration: 0,
                arrives: self.clogged_until + latency.0,
            };
        }
        if let Some(delay) = self.delay {
            on_fault(FaultKind::Delay);
            return Transit {
                duration,
                arrives: at + random_between(rng, delay),
            };
        }
        Transit {
            duration,
            arrives: at + random_between(rng, latency),
        }
    }
}

#[cfg(test)]
mod tests {
    use rand::SeedableRng;

    use super::*;

    const LATENCY: (u64, u64) = (1000, 1000);

    fn arrives(wire: &mut Wire, now: u64, bytes: usize) -> u64 {
        wire.send_segment(now, bytes, LATENCY, &mut SmallRng::seed_from_u64(1), |_| {})
            .arrives
    }

    #[test]
    fn a_bandwidth_limit_sends_segments_one_after_another() {
        let bandwidth = Some(Bandwidth {
            bytes_per_second: 1_000_000,
            free_at: 0,
        });
        let mut wire = Wire {
            bandwidth,
            ..Wire::default()
        };
        assert_eq!(arrives(&mut wire, 0, 500), 500 + 1000);
        assert_eq!(arrives(&mut wire, 0, 500), 1000 + 1000);
        assert_eq!(arrives(&mut wire, 5000, 500), 5500 + 1000);
    }

    #[test]
    fn clogged_segments_arrive_together() {
        let mut wire = Wire {
            clogged_until: 70_000,
            ..Wire::default()
        };
        assert_eq!(arrives(&mut wire, 0, 1), 71_000);
        assert_eq!(arrives(&mut wire, 60_000, 1), 71_000);
        assert_eq!(arrives(&mut wire, 70_000, 1), 71_000);
    }

    #[test]
    fn a_cut_wire_drops_datagrams_and_reports_the_fault() {
        let mut wire = Wire {
            cut_since: Some(0),
            ..Wire::default()
        };
        let mut faults = Vec::new();
        let rng = &mut SmallRng::seed_from_u64(1);
        assert_eq!(
            wire.send_datagram(1, 1, LATENCY, rng, |kind| faults.push(kind)),
            None
        );
        assert_eq!(faults, [FaultKind::Cut]);
    }
}
