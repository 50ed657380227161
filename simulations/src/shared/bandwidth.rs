//! The bandwidth of machines: a limit for each direction, which all connections of a machine share.
//!
//! It lasts the whole run and is not a fault. A world asks at short intervals how many bytes each
//! stream may deliver. Streams get max-min fair shares, as TCP flows roughly do, so a bulk transfer
//! does not starve a heartbeat on another connection. Bytes that wait still occupy their
//! connection's window, which blocks the sender. Datagrams do not back off, so they take what they
//! need first. Only payload counts, without the headers of IP, TCP and UDP.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::shared::generator::SeededRng;
use crate::shared::plan::Plan;

/// The scenarios whose last machine has a bandwidth.
pub(crate) const CATCHING_UP: &str = "catching-up";
pub(crate) const THIN_JOIN: &str = "thin-join";

/// Separates the choice of a bandwidth from the other choices derived from the seed.
const RNG_STREAM: u64 = 0x6261_6e64;

/// The longest queue of datagrams. Further ones are dropped, as by a router.
const MAX_QUEUE_DELAY: Duration = Duration::from_millis(500);

const NANOS_PER_SECOND: u128 = 1_000_000_000;

/// The limits of a world's machines. A machine without one is infinitely fast.
#[derive(Debug, Default)]
pub(crate) struct Bandwidths {
    channels: BTreeMap<ChannelId, Channel>,
    /// Rotates the stream that gets the bytes which cannot be divided evenly.
    turn: usize,
}

/// The bytes that one direction of a connection is waiting to deliver.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Demand {
    pub(crate) from: usize,
    pub(crate) to: usize,
    pub(crate) bytes: usize,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum ChannelId {
    Outbound(usize),
    Inbound(usize),
}

/// One direction of one machine.
#[derive(Debug)]
struct Channel {
    bytes_per_second: u64,
    busy_until: Duration,
}

impl Bandwidths {
    /// Limits both directions of a machine. The rate must be positive.
    pub(crate) fn set(&mut self, machine: usize, bytes_per_second: u64) {
        for id in [ChannelId::Outbound(machine), ChannelId::Inbound(machine)] {
            let channel = Channel {
                bytes_per_second,
                busy_until: Duration::ZERO,
            };
            self.channels.insert(id, channel);
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.channels.is_empty()
    }

    /// Whether the traffic between two machines is limited.
    pub(crate) fn limits(&self, from: usize, to: usize) -> bool {
        self.path(from, to).next().is_some()
    }

    /// Queues a datagram, and returns its delay, or `None` if it is dropped.
    pub(crate) fn send_datagram(
        &mut self,
        now: Duration,
        from: usize,
        to: usize,
        bytes: usize,
    ) -> Option<Duration> {
        let path: Vec<ChannelId> = self.path(from, to).collect();
        let is_full = |id| self.channels[id].busy_until > now + MAX_QUEUE_DELAY;
        if path.iter().any(is_full) {
            return None;
        }
        let sent_at = path.into_iter().map(|id| self.occupy(id, now, bytes)).max();
        Some(sent_at.unwrap_or(now).saturating_sub(now))
    }

    /// Divides the bandwidth of the period from `now` to `until`. Returns the bytes for each demand.
    pub(crate) fn share(
        &mut self,
        now: Duration,
        until: Duration,
        demands: &[Demand],
    ) -> Vec<usize> {
        let paths: Vec<Vec<ChannelId>> = demands
            .iter()
            .map(|demand| self.path(demand.from, demand.to).collect())
            .collect();
        let mut room: BTreeMap<ChannelId, usize> = self
            .channels
            .iter()
            .map(|(id, channel)| (*id, channel.room(now, until)))
            .collect();
        let mut granted = vec![0; demands.len()];
        let mut waiting: Vec<usize> = (0..demands.len()).collect();
        self.turn += 1;
        waiting.rotate_left(self.turn % demands.len().max(1));
        // Each round divides what the previous one has left.
        while !waiting.is_empty() {
            let mut streams = BTreeMap::<ChannelId, usize>::new();
            for id in waiting.iter().flat_map(|index| &paths[*index]) {
                *streams.entry(*id).or_default() += 1;
            }
            let before = room.clone();
            for &index in &waiting {
                let bytes = paths[index]
                    .iter()
                    .map(|id| before[id].div_ceil(streams[id]).min(room[id]))
                    .fold(demands[index].bytes - granted[index], usize::min);
                granted[index] += bytes;
                for id in &paths[index] {
                    room.entry(*id).and_modify(|room| *room -= bytes);
                    self.occupy(*id, now, bytes);
                }
            }
            waiting.retain(|&index| {
                granted[index] < demands[index].bytes && paths[index].iter().all(|id| room[id] > 0)
            });
        }
        granted
    }

    /// The limited channels between two machines. Loopback traffic uses none.
    fn path(&self, from: usize, to: usize) -> impl Iterator<Item = ChannelId> {
        [ChannelId::Outbound(from), ChannelId::Inbound(to)]
            .into_iter()
            .filter(move |id| from != to && self.channels.contains_key(id))
    }

    /// Queues bytes on a channel, and returns when they will have passed it.
    fn occupy(&mut self, id: ChannelId, now: Duration, bytes: usize) -> Duration {
        let channel = self.channels.get_mut(&id).expect("it is part of a path");
        let nanos = bytes as u128 * NANOS_PER_SECOND / u128::from(channel.bytes_per_second);
        channel.busy_until = channel.busy_until.max(now) + Duration::from_nanos(nanos as u64);
        channel.busy_until
    }
}

impl Channel {
    /// The bytes that fit into a period. It rounds up, and the next period pays for the excess.
    fn room(&self, now: Duration, until: Duration) -> usize {
        let free = until.saturating_sub(self.busy_until.max(now));
        let bytes =
            (free.as_nanos() * u128::from(self.bytes_per_second)).div_ceil(NANOS_PER_SECOND);
        usize::try_from(bytes).unwrap_or(usize::MAX)
    }
}

/// The machine of a plan that has a bandwidth, and its bytes per second. It follows from the
/// scenario and the seed, because a saved plan has no field for it.
pub(crate) fn of_plan(plan: &Plan) -> Option<(usize, u64)> {
    [CATCHING_UP, THIN_JOIN]
        .contains(&super::knobs::base_name(&plan.scenario))
        .then(|| (plan.nodes - 1, of_seed(plan.seed, plan.nodes)))
}

/// 1 to 2 Mbit/s for every five nodes, because gossip grows with the cluster.
pub(crate) fn of_seed(seed: u64, nodes: usize) -> u64 {
    let mut rng = SeededRng::new(seed).fork(RNG_STREAM);
    rng.between(125_000, 250_000) * nodes.div_ceil(5) as u64
}

#[cfg(test)]
mod tests {
    use super::*;

    const MUCH: usize = 1_000_000;

    fn ms(ms: u64) -> Duration {
        Duration::from_millis(ms)
    }

    /// Machine 0 carries 1,000 bytes in 10 ms.
    fn bandwidths() -> Bandwidths {
        let mut bandwidths = Bandwidths::default();
        bandwidths.set(0, 100_000);
        bandwidths
    }

    fn share(
        bandwidths: &mut Bandwidths,
        at: u64,
        demands: &[(usize, usize, usize)],
    ) -> Vec<usize> {
        let demands: Vec<Demand> = demands
            .iter()
            .map(|&(from, to, bytes)| Demand { from, to, bytes })
            .collect();
        bandwidths.share(ms(at), ms(at + 10), &demands)
    }

    #[test]
    fn bulk_streams_divide_what_small_ones_leave() {
        let demands = [(1, 0, MUCH), (2, 0, MUCH), (3, 0, 20)];
        assert_eq!(share(&mut bandwidths(), 0, &demands), [490, 490, 20]);
    }

    #[test]
    fn directions_are_independent_and_other_traffic_is_unlimited() {
        let demands = [(1, 0, MUCH), (0, 1, MUCH), (1, 2, MUCH), (0, 0, MUCH)];
        assert_eq!(
            share(&mut bandwidths(), 0, &demands),
            [1_000, 1_000, MUCH, MUCH]
        );
    }

    #[test]
    fn a_slow_sender_leaves_the_rest_to_the_others() {
        let mut bandwidths = bandwidths();
        bandwidths.set(1, 10_000);
        let demands = [(1, 0, MUCH), (2, 0, MUCH)];
        assert_eq!(share(&mut bandwidths, 0, &demands), [100, 900]);
    }

    #[test]
    fn less_than_a_byte_for_each_period_is_still_shared() {
        let mut bandwidths = Bandwidths::default();
        bandwidths.set(0, 30);
        let mut sums = [0; 2];
        for period in 0..1_000 {
            let granted = share(&mut bandwidths, period * 10, &[(1, 0, MUCH), (2, 0, MUCH)]);
            sums = [sums[0] + granted[0], sums[1] + granted[1]];
        }
        assert!((300..=301).contains(&(sums[0] + sums[1])), "{sums:?}");
        assert!(sums.iter().all(|sum| *sum >= 90), "{sums:?}");
    }

    #[test]
    fn datagrams_overtake_streams_and_are_dropped_when_their_queue_is_full() {
        let mut bandwidths = bandwidths();
        share(&mut bandwidths, 0, &[(1, 0, MUCH)]);
        assert_eq!(bandwidths.send_datagram(ms(5), 2, 0, 300), Some(ms(8)));
        assert_eq!(share(&mut bandwidths, 10, &[(1, 0, MUCH)]), [700]);
        assert!(bandwidths.send_datagram(ms(20), 2, 0, 60_000).is_some());
        assert_eq!(bandwidths.send_datagram(ms(20), 2, 0, 1), None);
        assert_eq!(bandwidths.send_datagram(ms(20), 2, 1, 1), Some(ms(0)));
    }
}
