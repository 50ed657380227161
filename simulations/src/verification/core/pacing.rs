//! Pacing: segments to or from a machine with a bandwidth wait at the end of their wire, until
//! their connection's share of the bandwidth has paid for them.

use std::time::Duration;

use super::connection::Endpoint;
use super::event::{Event, Segment};
use super::net::{Net, wire_size};
use crate::shared::bandwidth::Demand;

/// How often the bandwidth is divided while segments wait, in microseconds.
const INTERVAL_MICROS: u64 = 5_000;

impl Net {
    /// Queues a segment that has crossed its wire, or returns it if it need not wait.
    pub(super) fn queue_for_bandwidth(
        &mut self,
        to: Endpoint,
        segment: Segment,
    ) -> Option<Segment> {
        let receiver = self.connections.half(to)?.node as usize;
        let sender = self.connections.half_mut(to.peer())?;
        let is_free = wire_size(&segment) == 0 && sender.out.paced.is_empty();
        if is_free || !self.bandwidths.limits(sender.node as usize, receiver) {
            return Some(segment);
        }
        sender.out.paced.push_back(segment);
        if !std::mem::replace(&mut self.is_pacing, true) {
            self.queue.schedule(self.now, Event::Pace);
        }
        None
    }

    /// Divides the bandwidth of the next interval, and returns the segments that are complete.
    pub(super) fn pace(&mut self) -> Vec<(Endpoint, Segment)> {
        let waiting = self
            .connections
            .endpoints(|half, _| !half.out.paced.is_empty());
        let until = self.now + INTERVAL_MICROS;
        self.is_pacing = !waiting.is_empty();
        if self.is_pacing {
            self.queue.schedule(until, Event::Pace);
        }
        let (ends, demands): (Vec<Endpoint>, Vec<Demand>) = waiting
            .into_iter()
            .filter_map(|end| Some((end, self.demand(end)?)))
            .unzip();
        let granted = self.bandwidths.share(
            Duration::from_micros(self.now),
            Duration::from_micros(until),
            &demands,
        );
        let mut complete = Vec::new();
        for (end, bytes) in ends.into_iter().zip(granted) {
            let Some(half) = self.connections.half_mut(end).filter(|_| bytes > 0) else {
                continue;
            };
            let flow = &mut half.out;
            flow.credit += bytes;
            flow.credited_at = self.now;
            while let Some(segment) = flow.paced.pop_front_if(|it| wire_size(it) <= flow.credit) {
                flow.credit -= wire_size(&segment);
                complete.push((end.peer(), segment));
            }
        }
        complete
    }

    /// What an end is waiting to deliver, unless its direction is blocked.
    fn demand(&self, end: Endpoint) -> Option<Demand> {
        let sender = self.connections.half(end)?;
        let receiver = self.connections.half(end.peer())?;
        let queued: usize = sender.out.paced.iter().map(wire_size).sum();
        (!self.blocks_streams(sender.node, receiver.node)).then(|| Demand {
            from: sender.node as usize,
            to: receiver.node as usize,
            bytes: queued.saturating_sub(sender.out.credit),
        })
    }
}
