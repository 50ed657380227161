//! Latency and loss for one direction between two machines.
//!
//! A route decides arrival times and losses, and the [fabric](super::fabric) delivers. Latency is uniformly distributed
//! between two bounds. Datagrams may be lost, duplicated or reordered. Streams lose nothing, as in TCP: a lost segment
//! is delayed by a retransmission timeout, and later segments wait for it.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::entropy;
use crate::plan::FaultKind;

/// The initial TCP retransmission timeout, which is the minimum on Linux. It doubles with each retry.
pub(crate) const RETRANSMISSION: Duration = Duration::from_millis(200);

/// The maximum number of simulated retransmissions of a segment.
const MAX_RETRANSMISSIONS: u32 = 4;

/// The maximum queueing delay on a bandwidth-limited route. Further datagrams are dropped, as by a router.
const NARROW_QUEUE: Duration = Duration::from_secs(1);

/// How often each kind of fault had an effect.
pub(crate) type Tally = BTreeMap<FaultKind, u64>;

/// Records that a fault had an effect.
pub(crate) fn count(tally: &mut Tally, kind: FaultKind) {
    *tally.entry(kind).or_default() += 1;
}

/// The network's seeded random number generator.
#[derive(Debug)]
pub(crate) struct Dice {
    seed: u64,
    thrown: u64,
}

impl Dice {
    pub(crate) fn new(seed: u64) -> Self {
        Self { seed, thrown: 0 }
    }

    fn below(&mut self, bound: u64) -> u64 {
        self.thrown += 1;
        entropy::derive(self.seed, self.thrown) % bound
    }

    fn percent(&mut self, percent: u8) -> bool {
        percent > 0 && self.below(100) < u64::from(percent)
    }

    fn between(&mut self, (least, most): (Duration, Duration)) -> Duration {
        let span = most.saturating_sub(least).as_micros() as u64;
        least + Duration::from_micros(self.below(span + 1))
    }
}

/// One direction between two machines.
#[derive(Debug, Clone)]
pub(crate) struct Route {
    usual: (Duration, Duration),
    slow: Option<(Duration, Duration)>,
    cut: bool,
    lost_percent: u8,
    repeated_percent: u8,
    stuck_until: Duration,
    bytes_per_second: Option<u32>,
    /// When a bandwidth-limited route finishes sending its queue.
    busy_until: Duration,
    breaks_snapshot: bool,
}

impl Route {
    pub(crate) fn new(usual: (Duration, Duration)) -> Self {
        Self {
            usual,
            slow: None,
            cut: false,
            lost_percent: 0,
            repeated_percent: 0,
            stuck_until: Duration::ZERO,
            bytes_per_second: None,
            busy_until: Duration::ZERO,
            breaks_snapshot: false,
        }
    }

    pub(crate) fn is_cut(&self) -> bool {
        self.cut
    }

    /// Whether streams are blocked, because the route is cut or carries only datagrams.
    pub(crate) fn holds_streams(&self) -> bool {
        self.cut || self.bytes_per_second == Some(0)
    }

    /// Cuts or restores the route. Returns whether its state changed.
    pub(crate) fn set_cut(&mut self, cut: bool) -> bool {
        std::mem::replace(&mut self.cut, cut) != cut
    }

    pub(crate) fn lose(&mut self, percent: u8) {
        self.lost_percent = percent;
    }

    pub(crate) fn repeat(&mut self, percent: u8) {
        self.repeated_percent = percent;
    }

    /// Overrides the latency bounds. `None` restores the defaults.
    pub(crate) fn slow_down(&mut self, bounds: Option<(Duration, Duration)>) {
        self.slow = bounds;
    }

    pub(crate) fn clog_until(&mut self, until: Duration) {
        self.stuck_until = until;
    }

    /// Sets the bandwidth limit; `None` is unlimited. Returns whether it changed.
    pub(crate) fn set_width(&mut self, bytes_per_second: Option<u32>) -> bool {
        std::mem::replace(&mut self.bytes_per_second, bytes_per_second) != bytes_per_second
    }

    /// Breaks the next connection that carries part of a snapshot on this route.
    pub(crate) fn break_snapshot(&mut self) {
        self.breaks_snapshot = true;
    }

    /// Whether to break a connection that is carrying part of a snapshot. Returns `true` once for each injected fault.
    pub(crate) fn takes_snapshot_break(&mut self, tally: &mut Tally) -> bool {
        let breaks = std::mem::take(&mut self.breaks_snapshot);
        if breaks {
            count(tally, FaultKind::BreakSnapshot);
        }
        breaks
    }

    /// Removes all faults.
    pub(crate) fn heal(&mut self) {
        *self = Self::new(self.usual);
    }

    /// The arrival time of an empty packet that is sent now.
    pub(crate) fn arrival(&self, now: Duration, dice: &mut Dice) -> Duration {
        now + dice.between(self.slow.unwrap_or(self.usual))
    }

    /// The arrival times of a datagram that is sent now. It arrives zero, one or two times.
    pub(crate) fn datagram(
        &mut self,
        now: Duration,
        bytes: usize,
        dice: &mut Dice,
        tally: &mut Tally,
    ) -> [Option<Duration>; 2] {
        if self.cut {
            count(tally, FaultKind::Cut);
            return [None, None];
        }
        if dice.percent(self.lost_percent) {
            count(tally, FaultKind::Lose);
            return [None, None];
        }
        if self.bytes_per_second.is_some_and(|width| width > 0) && self.busy_until > now + NARROW_QUEUE {
            count(tally, FaultKind::Narrow);
            return [None, None];
        }
        let leaves = self.leaves(now, bytes, tally);
        let first = self.transit(now, leaves, dice, tally);
        let second = dice.percent(self.repeated_percent).then(|| {
            count(tally, FaultKind::Repeat);
            self.arrival(leaves, dice)
        });
        [Some(first), second]
    }

    /// The arrival time of a stream segment that is sent now, before ordering behind earlier segments.
    pub(crate) fn piece(&mut self, now: Duration, bytes: usize, dice: &mut Dice, tally: &mut Tally) -> Duration {
        let leaves = self.leaves(now, bytes, tally);
        let mut arrives = self.transit(now, leaves, dice, tally);
        let mut wait = RETRANSMISSION;
        for _ in 0..MAX_RETRANSMISSIONS {
            // 100% loss models a firewall that blocks datagrams, so streams are unaffected.
            if self.lost_percent >= 100 || !dice.percent(self.lost_percent) {
                break;
            }
            count(tally, FaultKind::Lose);
            arrives += wait;
            wait *= 2;
        }
        arrives
    }

    /// Queues `bytes` behind the bandwidth limit, and returns when they will have been sent.
    fn leaves(&mut self, now: Duration, bytes: usize, tally: &mut Tally) -> Duration {
        let Some(width) = self.bytes_per_second.filter(|width| *width > 0) else { return now };
        if self.busy_until > now {
            count(tally, FaultKind::Narrow);
        }
        let takes = Duration::from_micros(bytes as u64 * 1_000_000 / u64::from(width));
        self.busy_until = self.busy_until.max(now) + takes;
        self.busy_until
    }

    fn transit(&self, now: Duration, leaves: Duration, dice: &mut Dice, tally: &mut Tally) -> Duration {
        if self.slow.is_some() {
            count(tally, FaultKind::Delay);
        }
        let arrives = self.arrival(leaves, dice);
        if now < self.stuck_until && arrives < self.stuck_until {
            count(tally, FaultKind::Clog);
            return self.stuck_until;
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

    fn route() -> (Route, Dice, Tally) {
        (Route::new((ms(1), ms(10))), Dice::new(7), Tally::new())
    }

    #[test]
    fn latency_stays_within_its_bounds_and_reaches_both_ends() {
        let (mut route, mut dice, mut tally) = route();
        let took: Vec<_> = (0..500).map(|_| route.piece(ms(100), 10, &mut dice, &mut tally)).collect();
        assert!(took.iter().all(|at| (ms(101)..=ms(110)).contains(at)));
        assert!(took.iter().any(|at| *at < ms(103)) && took.iter().any(|at| *at > ms(108)));
        route.slow_down(Some((ms(300), ms(400))));
        assert!(route.piece(ms(100), 10, &mut dice, &mut tally) >= ms(400));
        assert_eq!(tally, Tally::from([(FaultKind::Delay, 1)]));
    }

    #[test]
    fn loss_drops_datagrams_and_delays_streams() {
        let (mut route, mut dice, mut tally) = route();
        route.lose(50);
        let lost = (0..400).filter(|_| route.datagram(ms(0), 10, &mut dice, &mut tally)[0].is_none()).count();
        assert!((150..250).contains(&lost), "{lost} of 400");
        let late = (0..400).filter(|_| route.piece(ms(0), 10, &mut dice, &mut tally) > RETRANSMISSION).count();
        assert!((150..250).contains(&late), "{late} of 400");
        route.heal();
        assert!(route.datagram(ms(0), 10, &mut dice, &mut tally)[0].is_some());
    }

    #[test]
    fn duplication_delivers_a_datagram_twice() {
        let (mut route, mut dice, mut tally) = route();
        route.repeat(100);
        assert!(route.datagram(ms(0), 10, &mut dice, &mut tally).iter().all(Option::is_some));
        assert_eq!(tally, Tally::from([(FaultKind::Repeat, 1)]));
    }

    #[test]
    fn clogged_segments_arrive_together_and_later_ones_are_not_delayed() {
        let (mut route, mut dice, mut tally) = route();
        route.clog_until(ms(500));
        assert_eq!(route.piece(ms(0), 10, &mut dice, &mut tally), ms(500));
        assert_eq!(route.piece(ms(400), 10, &mut dice, &mut tally), ms(500));
        assert!(route.piece(ms(500), 10, &mut dice, &mut tally) > ms(500));
        assert_eq!(tally, Tally::from([(FaultKind::Clog, 2)]));
    }

    #[test]
    fn a_bandwidth_limit_delays_data_in_proportion_to_its_size() {
        let (mut route, mut dice, mut tally) = route();
        assert!(route.set_width(Some(1_000)) && !route.set_width(Some(1_000)));
        assert!(route.piece(ms(0), 500, &mut dice, &mut tally) >= ms(500));
        assert!(route.piece(ms(0), 1_000, &mut dice, &mut tally) >= ms(1_500));
        assert_eq!(route.datagram(ms(0), 10, &mut dice, &mut tally), [None, None], "the queue is over a second long");
        assert!(route.datagram(ms(1_400), 10, &mut dice, &mut tally)[0].is_some());
    }

    #[test]
    fn a_cut_loses_datagrams() {
        let (mut route, mut dice, mut tally) = route();
        assert!(route.set_cut(true) && !route.set_cut(true) && route.is_cut());
        assert_eq!(route.datagram(ms(0), 10, &mut dice, &mut tally), [None, None]);
    }
}
