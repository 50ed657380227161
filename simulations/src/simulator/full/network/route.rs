//! Latency and loss for one direction between two machines.
//!
//! A route decides arrival times and losses, and the [fabric](super::fabric) delivers. Latency is
//! uniformly distributed between two bounds. Datagrams may be lost, duplicated or reordered.
//! Streams lose nothing, as in TCP: a lost segment is delayed by a retransmission timeout, and
//! later segments wait for it.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::shared::entropy;
use crate::shared::plan::FaultKind;

/// The initial TCP retransmission timeout, which is the minimum on Linux. It doubles with each
/// retry.
pub(crate) const RETRANSMISSION_TIMEOUT: Duration = Duration::from_millis(200);

/// The maximum number of simulated retransmissions of a segment.
const MAX_RETRANSMISSIONS: u32 = 4;

/// The maximum queueing delay on a bandwidth-limited route. Further datagrams are dropped, as by a
/// router.
const MAX_QUEUE_DELAY: Duration = Duration::from_secs(1);

/// The largest payload that passes a route which drops large packets. With its headers, it fits a
/// tunnel's MTU of 1,400 bytes.
const MAX_SMALL_PACKET_BYTES: usize = 1_350;

/// What the route between a player and another machine does without any fault.
mod player {
    use std::time::Duration;

    pub(super) const EXTRA_LATENCY: Duration = Duration::from_millis(15);
    pub(super) const LOSS_PERCENT: u8 = 1;
    pub(super) const DUPLICATE_PERCENT: u8 = 1;
    /// The share of datagrams that are delayed by `LATE_BY`, so that later ones overtake them.
    pub(super) const LATE_PERCENT: u8 = 2;
    pub(super) const LATE_BY: (Duration, Duration) = (Duration::ZERO, Duration::from_millis(250));
}

/// How often each kind of fault had an effect.
pub(crate) type FaultCounts = BTreeMap<FaultKind, u64>;

/// Records that a fault had an effect.
pub(crate) fn count_fault(counts: &mut FaultCounts, kind: FaultKind) {
    *counts.entry(kind).or_default() += 1;
}

/// The network's seeded random number generator.
#[derive(Debug)]
pub(crate) struct NetworkRng {
    seed: u64,
    counter: u64,
}

impl NetworkRng {
    pub(crate) fn new(seed: u64) -> Self {
        Self { seed, counter: 0 }
    }

    pub(super) fn below(&mut self, bound: u64) -> u64 {
        self.counter += 1;
        entropy::derive(self.seed, self.counter) % bound
    }

    pub(crate) fn percent(&mut self, percent: u8) -> bool {
        percent > 0 && self.below(100) < u64::from(percent)
    }

    fn between(&mut self, (min, max): (Duration, Duration)) -> Duration {
        let span = max.saturating_sub(min).as_micros() as u64;
        min + Duration::from_micros(self.below(span + 1))
    }
}

/// One direction between two machines.
#[derive(Debug, Clone)]
#[allow(clippy::struct_excessive_bools)] // they are independent faults
pub(crate) struct Route {
    default_latency: (Duration, Duration),
    /// Whether one end is a client with a realistic network.
    is_player: bool,
    latency_override: Option<(Duration, Duration)>,
    cut: bool,
    /// Whether the link of either machine is down. It is independent of `cut`, which outlasts it.
    link_down: bool,
    /// Whether blocked streams are rejected instead of dropped.
    rejects: bool,
    drops_large_packets: bool,
    loss_percent: u8,
    duplicate_percent: u8,
    clogged_until: Duration,
    bytes_per_second: Option<u32>,
    /// When a bandwidth-limited route finishes sending its queue.
    busy_until: Duration,
    breaks_snapshot: bool,
}

impl Route {
    pub(crate) fn new(default_latency: (Duration, Duration)) -> Self {
        Self {
            default_latency,
            is_player: false,
            latency_override: None,
            cut: false,
            link_down: false,
            rejects: false,
            drops_large_packets: false,
            loss_percent: 0,
            duplicate_percent: 0,
            clogged_until: Duration::ZERO,
            bytes_per_second: None,
            busy_until: Duration::ZERO,
            breaks_snapshot: false,
        }
    }

    /// Gives the route the latency, loss, duplication and reordering of a player's network.
    pub(crate) fn make_player(&mut self) {
        let (min, max) = self.default_latency;
        self.default_latency = (min + player::EXTRA_LATENCY, max + player::EXTRA_LATENCY);
        self.is_player = true;
    }

    pub(crate) fn is_cut(&self) -> bool {
        self.cut || self.link_down
    }

    /// Whether streams are blocked, because the route is cut or carries only datagrams.
    pub(crate) fn blocks_streams(&self) -> bool {
        self.is_cut() || self.bytes_per_second == Some(0)
    }

    /// Whether a fault stops, limits or holds back its streams, or drops all its datagrams.
    pub(crate) fn is_impaired(&self, now: Duration) -> bool {
        self.is_cut()
            || self.bytes_per_second.is_some()
            || self.drops_large_packets
            || self.loss_percent == 100
            || self.clogged_until > now
    }

    /// Whether connection attempts are refused.
    pub(crate) fn rejects_streams(&self) -> bool {
        self.rejects && self.blocks_streams()
    }

    /// Makes the route reject the streams that it blocks, until a cut is next ended.
    pub(crate) fn reject(&mut self) {
        self.rejects = true;
    }

    /// Cuts or restores the route. Returns whether its state changed.
    pub(crate) fn set_cut(&mut self, cut: bool) -> bool {
        self.rejects &= cut || self.bytes_per_second == Some(0);
        std::mem::replace(&mut self.cut, cut) != cut
    }

    pub(crate) fn set_link_down(&mut self, is_down: bool) {
        self.link_down = is_down;
    }

    /// Returns whether its state changed.
    pub(crate) fn set_drops_large_packets(&mut self, drops: bool) -> bool {
        std::mem::replace(&mut self.drops_large_packets, drops) != drops
    }

    /// Whether a packet with this payload is dropped because of its size.
    pub(crate) fn is_too_large(&self, bytes: usize) -> bool {
        self.drops_large_packets && bytes > MAX_SMALL_PACKET_BYTES
    }

    pub(crate) fn set_loss(&mut self, percent: u8) {
        self.loss_percent = percent;
    }

    pub(crate) fn set_duplication(&mut self, percent: u8) {
        self.duplicate_percent = percent;
    }

    /// Overrides the latency bounds. `None` restores the defaults.
    pub(crate) fn set_latency(&mut self, bounds: Option<(Duration, Duration)>) {
        self.latency_override = bounds;
    }

    pub(crate) fn clog_until(&mut self, until: Duration) {
        self.clogged_until = until;
    }

    /// Sets the bandwidth limit; `None` is unlimited. Returns whether it changed.
    pub(crate) fn set_bandwidth(&mut self, bytes_per_second: Option<u32>) -> bool {
        std::mem::replace(&mut self.bytes_per_second, bytes_per_second) != bytes_per_second
    }

    /// Breaks the next connection that carries part of a snapshot on this route.
    pub(crate) fn break_snapshot(&mut self) {
        self.breaks_snapshot = true;
    }

    /// Whether to break a connection that is carrying part of a snapshot. Returns `true` once for
    /// each injected fault.
    pub(crate) fn take_snapshot_break(&mut self, counts: &mut FaultCounts) -> bool {
        let breaks = std::mem::take(&mut self.breaks_snapshot);
        if breaks {
            count_fault(counts, FaultKind::BreakSnapshot);
        }
        breaks
    }

    /// Removes all faults.
    pub(crate) fn heal(&mut self) {
        *self = Self {
            is_player: self.is_player,
            ..Self::new(self.default_latency)
        };
    }

    /// The arrival time of an empty packet that is sent now.
    pub(crate) fn arrival(&self, now: Duration, rng: &mut NetworkRng) -> Duration {
        now + rng.between(self.latency_override.unwrap_or(self.default_latency))
    }

    /// The arrival times of a datagram that is sent now. It arrives zero, one or two times.
    pub(crate) fn send_datagram(
        &mut self,
        now: Duration,
        bytes: usize,
        rng: &mut NetworkRng,
        counts: &mut FaultCounts,
    ) -> [Option<Duration>; 2] {
        if self.is_cut() || self.is_too_large(bytes) {
            count_fault(counts, FaultKind::Cut);
            return [None, None];
        }
        if self.loses(rng) {
            count_fault(counts, FaultKind::Lose);
            return [None, None];
        }
        if self.bytes_per_second.is_some_and(|bandwidth| bandwidth > 0)
            && self.busy_until > now + MAX_QUEUE_DELAY
        {
            count_fault(counts, FaultKind::Narrow);
            return [None, None];
        }
        let sent_at = self.enqueue(now, bytes, counts);
        let first = self.transit(now, sent_at, rng, counts);
        let is_repeated = rng.percent(self.duplicate_percent)
            || self.is_player && rng.percent(player::DUPLICATE_PERCENT);
        let second = is_repeated.then(|| {
            count_fault(counts, FaultKind::Repeat);
            self.arrival(sent_at, rng)
        });
        [Some(first), second].map(|arrival| {
            let is_late = self.is_player && rng.percent(player::LATE_PERCENT);
            arrival.map(|at| {
                if is_late {
                    at + rng.between(player::LATE_BY)
                } else {
                    at
                }
            })
        })
    }

    /// The arrival time of a stream segment that is sent now, before ordering behind earlier
    /// segments.
    pub(crate) fn send_segment(
        &mut self,
        now: Duration,
        bytes: usize,
        rng: &mut NetworkRng,
        counts: &mut FaultCounts,
    ) -> Duration {
        let sent_at = self.enqueue(now, bytes, counts);
        let mut arrives = self.transit(now, sent_at, rng, counts);
        let mut wait = RETRANSMISSION_TIMEOUT;
        for _ in 0..MAX_RETRANSMISSIONS {
            // 100% loss models a firewall that blocks datagrams, so streams are unaffected.
            if self.loss_percent >= 100 || !self.loses(rng) {
                break;
            }
            count_fault(counts, FaultKind::Lose);
            arrives += wait;
            wait *= 2;
        }
        arrives
    }

    fn loses(&self, rng: &mut NetworkRng) -> bool {
        rng.percent(self.loss_percent) || self.is_player && rng.percent(player::LOSS_PERCENT)
    }

    /// Queues `bytes` behind the bandwidth limit, and returns when they will have been sent.
    fn enqueue(&mut self, now: Duration, bytes: usize, counts: &mut FaultCounts) -> Duration {
        let Some(bandwidth) = self.bytes_per_second.filter(|bandwidth| *bandwidth > 0) else {
            return now;
        };
        if self.busy_until > now {
            count_fault(counts, FaultKind::Narrow);
        }
        let duration = Duration::from_micros(bytes as u64 * 1_000_000 / u64::from(bandwidth));
        self.busy_until = self.busy_until.max(now) + duration;
        self.busy_until
    }

    fn transit(
        &self,
        now: Duration,
        sent_at: Duration,
        rng: &mut NetworkRng,
        counts: &mut FaultCounts,
    ) -> Duration {
        if self.latency_override.is_some() {
            count_fault(counts, FaultKind::Delay);
        }
        let arrives = self.arrival(sent_at, rng);
        if now < self.clogged_until && arrives < self.clogged_until {
            count_fault(counts, FaultKind::Clog);
            return self.clogged_until;
        }
        arrives
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ms(ms: u64) -> Duration {
        Duration::from_millis(ms)
    }

    fn route() -> (Route, NetworkRng, FaultCounts) {
        (
            Route::new((ms(1), ms(10))),
            NetworkRng::new(7),
            FaultCounts::new(),
        )
    }

    #[test]
    fn latency_stays_within_its_bounds_and_reaches_both_ends() {
        let (mut route, mut rng, mut counts) = route();
        let took: Vec<_> = (0..500)
            .map(|_| route.send_segment(ms(100), 10, &mut rng, &mut counts))
            .collect();
        assert!(took.iter().all(|at| (ms(101)..=ms(110)).contains(at)));
        assert!(took.iter().any(|at| *at < ms(103)) && took.iter().any(|at| *at > ms(108)));
        route.set_latency(Some((ms(300), ms(400))));
        assert!(route.send_segment(ms(100), 10, &mut rng, &mut counts) >= ms(400));
        assert_eq!(counts, FaultCounts::from([(FaultKind::Delay, 1)]));
    }

    #[test]
    fn loss_drops_datagrams_and_delays_streams() {
        let (mut route, mut rng, mut counts) = route();
        route.set_loss(50);
        let lost = (0..400)
            .filter(|_| route.send_datagram(ms(0), 10, &mut rng, &mut counts)[0].is_none())
            .count();
        assert!((150..250).contains(&lost), "{lost} of 400");
        let late = (0..400)
            .filter(|_| {
                route.send_segment(ms(0), 10, &mut rng, &mut counts) > RETRANSMISSION_TIMEOUT
            })
            .count();
        assert!((150..250).contains(&late), "{late} of 400");
        route.heal();
        assert!(route.send_datagram(ms(0), 10, &mut rng, &mut counts)[0].is_some());
    }

    #[test]
    fn duplication_delivers_a_datagram_twice() {
        let (mut route, mut rng, mut counts) = route();
        route.set_duplication(100);
        assert!(
            route
                .send_datagram(ms(0), 10, &mut rng, &mut counts)
                .iter()
                .all(Option::is_some)
        );
        assert_eq!(counts, FaultCounts::from([(FaultKind::Repeat, 1)]));
    }

    #[test]
    fn clogged_segments_arrive_together_and_later_ones_are_not_delayed() {
        let (mut route, mut rng, mut counts) = route();
        route.clog_until(ms(500));
        assert_eq!(
            route.send_segment(ms(0), 10, &mut rng, &mut counts),
            ms(500)
        );
        assert_eq!(
            route.send_segment(ms(400), 10, &mut rng, &mut counts),
            ms(500)
        );
        assert!(route.send_segment(ms(500), 10, &mut rng, &mut counts) > ms(500));
        assert_eq!(counts, FaultCounts::from([(FaultKind::Clog, 2)]));
    }

    #[test]
    fn a_bandwidth_limit_delays_data_in_proportion_to_its_size() {
        let (mut route, mut rng, mut counts) = route();
        assert!(route.set_bandwidth(Some(1_000)) && !route.set_bandwidth(Some(1_000)));
        assert!(route.send_segment(ms(0), 500, &mut rng, &mut counts) >= ms(500));
        assert!(route.send_segment(ms(0), 1_000, &mut rng, &mut counts) >= ms(1_500));
        assert_eq!(
            route.send_datagram(ms(0), 10, &mut rng, &mut counts),
            [None, None],
            "the queue is over a second long"
        );
        assert!(route.send_datagram(ms(1_400), 10, &mut rng, &mut counts)[0].is_some());
    }

    #[test]
    fn a_cut_loses_datagrams() {
        let (mut route, mut rng, mut counts) = route();
        assert!(route.set_cut(true) && !route.set_cut(true) && route.is_cut());
        assert_eq!(
            route.send_datagram(ms(0), 10, &mut rng, &mut counts),
            [None, None]
        );
    }
}
