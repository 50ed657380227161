//! The core world's network: wires, connections, the event queue and time.
//!
//! Processes send through it and are called by it. It decides whether and when data arrives, and
//! keeps counts, but does not interpret the data. All network randomness comes from its one
//! generator.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use headcount_cluster::Class;
use headcount_cluster::link::frame::HEADER_BYTES;
use headcount_cluster::link::handshake::encode;
use rand::SeedableRng;
use rand::rngs::SmallRng;

use super::clock::SharedTime;
use super::connection::{Connections, Endpoint};
use super::event::{Event, PORT_CLOSED, RESET, Segment, Timer};
use super::gossip::{Incarnation, Message};
use super::queue::EventQueue;
use super::trace::Trace;
use super::wire::{Transit, Wire, random_between};
use crate::shared::bandwidth::Bandwidths;
use crate::shared::plan::FaultKind;
use crate::shared::stage::{Received, Traffic};

/// The bytes that may be in flight in one direction of a connection, modelling both kernels'
/// buffers.
const WINDOW_BYTES: usize = 256 << 10;

/// The size of a handshake message.
const HANDSHAKE_BYTES: usize = 100;

/// The longest time between two retransmissions, in microseconds.
const MAX_RETRANSMISSION_MICROS: u64 = 2_000_000;

/// The longest gap between bytes that still counts as continuous arrival, in microseconds.
const MAX_BYTE_GAP_MICROS: u64 = 100_000;

/// The network. Times are in microseconds since the world started.
#[derive(Debug)]
pub(crate) struct Net {
    pub(crate) now: u64,
    shared_now: SharedTime,
    pub(crate) queue: EventQueue<Event>,
    pub(crate) rng: SmallRng,
    latency: (u64, u64),
    /// The directions that have, or have had, a fault.
    wires: BTreeMap<(u32, u32), Wire>,
    /// Whether a blocked direction rejects streams instead of dropping their packets.
    pub(crate) firewalls_reject: bool,
    pub(crate) bandwidths: Bandwidths,
    /// Whether an [`Event::Pace`] is scheduled.
    pub(super) is_pacing: bool,
    pub(crate) connections: Connections,
    /// Every incarnation so far. Gossip refers to them by index.
    pub(crate) incarnations: Vec<Incarnation>,
    pub(crate) fault_counts: BTreeMap<FaultKind, u64>,
    pub(crate) traffic: Traffic,
    pub(crate) received: BTreeMap<u32, Received>,
    pub(crate) trace: Trace,
}

impl Net {
    pub(crate) fn new(seed: u64, latency_ms: (u32, u32)) -> Self {
        Self {
            now: 0,
            shared_now: Arc::new(AtomicU64::new(0)),
            queue: EventQueue::new(),
            rng: SmallRng::seed_from_u64(seed),
            latency: micros(latency_ms),
            wires: BTreeMap::new(),
            firewalls_reject: false,
            bandwidths: Bandwidths::default(),
            is_pacing: false,
            connections: Connections::default(),
            incarnations: Vec::new(),
            fault_counts: BTreeMap::new(),
            traffic: Traffic::default(),
            received: BTreeMap::new(),
            trace: Trace::default(),
        }
    }

    /// The time that clocks follow.
    pub(crate) fn clock(&self) -> &SharedTime {
        &self.shared_now
    }

    pub(crate) fn set_now(&mut self, now: u64) {
        debug_assert!(now >= self.now, "time must not go backwards");
        self.now = now;
        self.shared_now.store(now, Ordering::Relaxed);
    }

    pub(crate) fn count_fault(&mut self, kind: FaultKind) {
        *self.fault_counts.entry(kind).or_default() += 1;
    }

    pub(crate) fn schedule_timer(&mut self, at: u64, node: u32, process_id: u32, timer: Timer) {
        self.queue.schedule(
            at,
            Event::Timer {
                node,
                process_id,
                timer,
            },
        );
    }

    // ---- wires

    pub(crate) fn wire(&mut self, from: u32, to: u32) -> &mut Wire {
        self.wires.entry((from, to)).or_default()
    }

    /// Whether streams are blocked in a direction.
    pub(super) fn blocks_streams(&self, from: u32, to: u32) -> bool {
        self.wires
            .get(&(from, to))
            .is_some_and(Wire::blocks_streams)
    }

    /// Resets the connections between two machines, if the firewall that now blocks a direction
    /// between them rejects packets.
    pub(crate) fn reset_if_rejected(&mut self, from: u32, to: u32) {
        if self.firewalls_reject {
            let between = self
                .connections
                .endpoints(|half, peer| (half.node, peer.node) == (from, to));
            for end in between {
                self.reset_connection(end);
            }
        }
    }

    /// Restores a cut wire. Blocked data follows at the next retransmission. Returns whether it was
    /// cut.
    pub(crate) fn restore(&mut self, from: u32, to: u32) -> bool {
        let Some(since) = self
            .wires
            .get_mut(&(from, to))
            .and_then(|wire| wire.cut_since.take())
        else {
            return false;
        };
        self.schedule_retransmission(from, to, since);
        true
    }

    /// Schedules the retransmission of the data blocked in a direction.
    fn schedule_retransmission(&mut self, from: u32, to: u32, since: u64) {
        let pause = (self.now - since).min(MAX_RETRANSMISSION_MICROS);
        let waiting = self.connections.endpoints(|half, peer| {
            let between = [(half.node, peer.node), (peer.node, half.node)].contains(&(from, to));
            between && !half.out.stalled.is_empty()
        });
        for end in waiting {
            let at = self.now + random_between(&mut self.rng, (0, pause));
            self.queue.schedule(at, Event::Retransmit(end));
        }
    }

    /// Removes a wire's bandwidth limit, so that queued data arrives soon. Returns whether there
    /// was one.
    pub(crate) fn remove_bandwidth_limit(&mut self, from: u32, to: u32) -> bool {
        if let Some(since) = self
            .wires
            .get_mut(&(from, to))
            .and_then(|wire| wire.streams_blocked_since.take())
        {
            self.schedule_retransmission(from, to, since);
            return true;
        }
        let is_limited = self
            .wires
            .get_mut(&(from, to))
            .is_some_and(|wire| wire.bandwidth.take().is_some());
        if !is_limited {
            return false;
        }
        let waiting = self.connections.endpoints(|half, peer| {
            (half.node, peer.node) == (from, to) && !half.out.throttled.is_empty()
        });
        for end in waiting {
            let soon = self.now + random_between(&mut self.rng, self.latency);
            let Some(half) = self.connections.half_mut(end) else {
                continue;
            };
            half.out.arrival_period = (0, 0);
            for (arrives, segment) in std::mem::take(&mut half.out.throttled) {
                half.out.last_arrival = half.out.last_arrival.max(arrives.min(soon));
                self.queue.schedule(
                    half.out.last_arrival,
                    Event::Segment {
                        to: end.peer(),
                        segment,
                    },
                );
            }
        }
        true
    }

    /// Takes the next segment from this end that has passed the bandwidth limit.
    pub(crate) fn take_throttled(&mut self, end: Endpoint) -> Option<Segment> {
        let now = self.now;
        let throttled = &mut self.connections.half_mut(end)?.out.throttled;
        let (arrived, segment) = throttled.pop_front_if(|(arrives, _)| *arrives <= now)?;
        let half = self.connections.half_mut(end)?;
        half.out.last_arrival = arrived;
        Some(segment)
    }

    /// Removes all network faults.
    pub(crate) fn heal(&mut self) {
        let wires: Vec<(u32, u32)> = self.wires.keys().copied().collect();
        for (from, to) in wires {
            self.restore(from, to);
            self.remove_bandwidth_limit(from, to);
        }
        self.wires.clear();
    }

    // ---- datagrams

    pub(crate) fn send_datagram(&mut self, from: u32, to: u32, message: Message) {
        let bytes = message.bytes();
        let Self {
            now,
            rng,
            wires,
            fault_counts,
            latency,
            ..
        } = self;
        let mut on_fault = |kind| *fault_counts.entry(kind).or_default() += 1;
        let mut arrivals = [None, None];
        match wires.get_mut(&(from, to)) {
            None => arrivals[0] = Some(*now + random_between(rng, *latency)),
            Some(wire) => {
                arrivals[0] = wire
                    .send_datagram(*now, bytes, *latency, rng, &mut on_fault)
                    .map(|transit| transit.arrives);
                if arrivals[0].is_some() && wire.should_duplicate(rng) {
                    on_fault(FaultKind::Repeat);
                    arrivals[1] = Some(
                        wire.send_segment(*now, bytes, *latency, rng, |_| {})
                            .arrives,
                    );
                }
            }
        }
        let now = Duration::from_micros(self.now);
        let arrivals = arrivals.map(|at| {
            let at = at?;
            let delay = self
                .bandwidths
                .send_datagram(now, from as usize, to as usize, bytes)?;
            Some(at + delay.as_micros() as u64)
        });
        if let [_, Some(at)] = arrivals {
            self.queue.schedule(
                at,
                Event::Datagram {
                    from,
                    to,
                    message: message.clone(),
                },
            );
        }
        if let [Some(at), _] = arrivals {
            self.queue
                .schedule(at, Event::Datagram { from, to, message });
        }
    }

    /// Records that a datagram has reached a process.
    pub(crate) fn record_datagram(&mut self, from: u32, to: u32, message: &Message) {
        self.traffic.datagrams += 1;
        self.traffic.datagram_bytes += message.bytes() as u64;
        self.received.entry(to).or_default().datagrams += message.bytes() as u64;
        self.trace.record(
            self.now,
            from,
            to,
            "datagram",
            &message.hash().to_le_bytes(),
        );
    }

    // ---- connections

    /// Records that a segment has reached a machine.
    pub(crate) fn record_segment(&mut self, to: Endpoint, segment: &Segment) {
        let (Some(from), Some(at)) = (self.connections.half(to.peer()), self.connections.half(to))
        else {
            return;
        };
        let (from, at) = (from.node, at.node);
        let received = self.received.entry(at).or_default();
        received.streams += wire_size(segment) as u64;
        if matches!(segment, Segment::Frame(Class::Bulk, _)) {
            received.snapshots += wire_size(segment) as u64;
        }
        match segment {
            Segment::Frame(Class::Control, payload) => {
                self.trace.record(self.now, from, at, "control", payload);
            }
            Segment::Frame(Class::Stream | Class::Bulk, payload) => {
                self.traffic.frames += 1;
                self.traffic.frame_bytes += wire_size(segment) as u64;
                self.trace.record(self.now, from, at, "frame", payload);
            }
            Segment::Gossip(message) => {
                self.trace
                    .record(self.now, from, at, "gossip", &message.hash().to_le_bytes());
            }
            Segment::Hello(hello) => {
                self.trace
                    .record(self.now, from, at, "hello", &encode(&**hello));
            }
            Segment::HelloReply(answer) => {
                self.trace
                    .record(self.now, from, at, "answer", &encode(&**answer));
            }
            Segment::Greeting(greeting) => {
                self.trace
                    .record(self.now, from, at, "greeting", &encode(&**greeting));
            }
            Segment::StillRunning => self.trace.record(self.now, from, at, "running", &[]),
            Segment::Close(reason) => {
                self.trace
                    .record(self.now, from, at, "end", reason.as_bytes());
            }
        }
    }

    /// Connects and sends the hello, which takes one round trip plus the hello's latency.
    pub(crate) fn dial(&mut self, from: u32, process_id: u32, to: u32, hello: Segment) -> Endpoint {
        let end = self.connections.open(from, process_id, to);
        if self.firewalls_reject && self.blocks_streams(from, to) {
            self.count_fault(FaultKind::Cut);
            self.close_silently(end.peer());
            let segment = Segment::Close(PORT_CLOSED);
            let at = self.now + random_between(&mut self.rng, self.latency);
            self.queue.schedule(at, Event::Segment { to: end, segment });
        } else {
            self.send(end, hello);
        }
        end
    }

    /// Whether an end may send more now. If not, [`Timer::Writable`] fires once it may.
    pub(crate) fn has_window(&mut self, end: Endpoint) -> bool {
        let Some(half) = self.connections.half_mut(end) else {
            return false;
        };
        half.out.is_full = half.out.in_flight >= WINDOW_BYTES;
        !half.out.is_full
    }

    /// Sends a segment from an end.
    pub(crate) fn send(&mut self, end: Endpoint, segment: Segment) {
        let bytes = wire_size(&segment);
        let Some(half) = self.connections.half_mut(end) else {
            return;
        };
        half.out.in_flight += bytes;
        if !half.out.stalled.is_empty() {
            half.out.stalled.push_back(segment);
            return;
        }
        self.transmit(end, segment, bytes);
    }

    /// Frees the sender's window after a segment has been read.
    pub(crate) fn release_window(&mut self, to: Endpoint, bytes: usize) {
        let soonest = self.now + self.latency.0;
        let Some(half) = self.connections.half_mut(to.peer()) else {
            return;
        };
        half.out.in_flight = half.out.in_flight.saturating_sub(bytes);
        if half.out.is_full && half.out.in_flight < WINDOW_BYTES {
            half.out.is_full = false;
            if let (node, Some(process_id)) = (half.node, half.process_id) {
                self.schedule_timer(soonest, node, process_id, Timer::Writable(to.peer()));
            }
        }
    }

    /// Retransmits the data that a partition blocked.
    pub(crate) fn retransmit(&mut self, end: Endpoint) {
        let Some(half) = self.connections.half_mut(end) else {
            return;
        };
        let waiting = std::mem::take(&mut half.out.stalled);
        for segment in waiting {
            let Some(half) = self.connections.half_mut(end) else {
                return;
            };
            if half.out.stalled.is_empty() {
                let bytes = wire_size(&segment);
                self.transmit(end, segment, bytes);
            } else {
                half.out.stalled.push_back(segment);
            }
        }
    }

    /// Closes an end and notifies the other. This end receives nothing more.
    pub(crate) fn close(&mut self, end: Endpoint, reason: &'static str) {
        let Some(half) = self.connections.half_mut(end) else {
            return;
        };
        if !std::mem::replace(&mut half.is_open, false) {
            return;
        }
        let never_sent = matches!(half.out.stalled.front(), Some(Segment::Hello(_)));
        let is_last = self
            .connections
            .half(end.peer())
            .is_none_or(|peer| !peer.is_open);
        if never_sent || is_last {
            self.connections.remove(end.connection);
        } else {
            self.send(end, Segment::Close(reason));
        }
    }

    /// Closes an end without notifying the other.
    pub(crate) fn close_silently(&mut self, end: Endpoint) {
        let is_last = self
            .connections
            .half(end.peer())
            .is_none_or(|peer| !peer.is_open);
        if is_last {
            self.connections.remove(end.connection);
        } else if let Some(half) = self.connections.half_mut(end) {
            half.is_open = false;
            half.out.stalled.clear();
            half.out.paced.clear();
        }
    }

    /// Responds to a segment for a closed end with a reset, as a kernel does.
    pub(crate) fn send_reset(&mut self, end: Endpoint, reason: &'static str) {
        let Some(half) = self.connections.half_mut(end) else {
            return;
        };
        half.is_open = true;
        self.close(end, reason);
    }

    /// The open ends of a process.
    pub(crate) fn endpoints_of(&self, node: u32, process_id: u32) -> Vec<Endpoint> {
        self.connections.endpoints(|half, _| {
            half.node == node && half.process_id == Some(process_id) && half.is_open
        })
    }

    /// Whether any machine or wire has a bandwidth limit.
    pub(crate) fn has_bandwidth_limit(&self) -> bool {
        !self.bandwidths.is_empty() || self.wires.values().any(|wire| wire.bandwidth.is_some())
    }

    /// When an end last received a byte, given when it last read a complete segment. A segment
    /// behind a bandwidth limit arrives byte by byte.
    pub(crate) fn silent_since(&self, end: Endpoint, last_read: u64) -> u64 {
        let Some(half) = self.connections.half(end.peer()) else {
            return last_read;
        };
        let last_read = last_read.max(half.out.credited_at);
        let (from, until) = half.out.arrival_period;
        let is_blocked = self.blocks_streams(
            half.node,
            self.connections
                .half(end)
                .map_or(half.node, |half| half.node),
        );
        if from <= self.now && !is_blocked {
            last_read.max(until.min(self.now))
        } else {
            last_read
        }
    }

    fn transmit(&mut self, end: Endpoint, segment: Segment, bytes: usize) {
        let (Some(from), Some(to)) = (
            self.connections.half(end),
            self.connections.half(end.peer()),
        ) else {
            return;
        };
        let (from, to) = (from.node, to.node);
        let is_hello = matches!(segment, Segment::Hello(_));
        let is_blocked = self.blocks_streams(from, to) || is_hello && self.blocks_streams(to, from);
        let breaks =
            matches!(segment, Segment::Frame(Class::Bulk, _)) && self.take_snapshot_break(from, to);
        if breaks {
            self.count_fault(FaultKind::BreakSnapshot);
            self.reset_connection(end);
            return;
        }
        if is_blocked {
            self.count_fault(FaultKind::Cut);
            if let Some(half) = self.connections.half_mut(end) {
                half.out.stalled.push_back(segment);
            }
            return;
        }
        // Connecting takes a round trip before the hello.
        let connected = if is_hello {
            random_between(&mut self.rng, self.latency)
                + random_between(&mut self.rng, self.latency)
        } else {
            0
        };
        let transit = self.transit(from, to, bytes);
        let is_limited = self
            .wires
            .get(&(from, to))
            .is_some_and(|wire| wire.bandwidth.is_some());
        let Some(half) = self.connections.half_mut(end) else {
            return;
        };
        let previous = half
            .out
            .throttled
            .back()
            .map_or(half.out.last_arrival, |(arrives, _)| *arrives);
        let arrives = (transit.arrives + connected).max(previous);
        if transit.duration > 0 {
            let began = arrives - transit.duration;
            let (since, until) = half.out.arrival_period;
            half.out.arrival_period = (
                if began <= until + MAX_BYTE_GAP_MICROS {
                    since
                } else {
                    began
                },
                arrives,
            );
        }
        if is_limited {
            half.out.throttled.push_back((arrives, segment));
            self.queue.schedule(arrives, Event::Throttled(end));
        } else {
            half.out.last_arrival = arrives;
            self.queue.schedule(
                arrives,
                Event::Segment {
                    to: end.peer(),
                    segment,
                },
            );
        }
    }

    fn transit(&mut self, from: u32, to: u32, bytes: usize) -> Transit {
        let Self {
            now,
            rng,
            wires,
            fault_counts,
            latency,
            ..
        } = self;
        match wires.get_mut(&(from, to)) {
            None => {
                let arrives = *now + random_between(rng, *latency);
                Transit {
                    duration: 0,
                    arrives,
                }
            }
            Some(wire) => wire.send_segment(*now, bytes, *latency, rng, |kind| {
                *fault_counts.entry(kind).or_default() += 1;
            }),
        }
    }

    fn take_snapshot_break(&mut self, from: u32, to: u32) -> bool {
        self.wires
            .get_mut(&(from, to))
            .is_some_and(|wire| std::mem::take(&mut wire.breaks_snapshot))
    }

    /// Resets a connection at both ends immediately. Data in flight is lost.
    fn reset_connection(&mut self, end: Endpoint) {
        for to in [end, end.peer()] {
            if let Some(half) = self.connections.half_mut(to) {
                half.out.paced.clear();
            }
            self.queue.schedule(
                self.now,
                Event::Segment {
                    to,
                    segment: Segment::Close(RESET),
                },
            );
        }
    }
}

/// Milliseconds as microseconds.
pub(crate) fn micros((min_ms, max_ms): (u32, u32)) -> (u64, u64) {
    (u64::from(min_ms) * 1000, u64::from(max_ms) * 1000)
}

/// A segment's size on the wire.
pub(crate) fn wire_size(segment: &Segment) -> usize {
    match segment {
        Segment::Frame(_, payload) => HEADER_BYTES + payload.len(),
        Segment::Gossip(message) => HEADER_BYTES + message.bytes(),
        Segment::Hello(_) | Segment::HelloReply(_) | Segment::Greeting(_) => HANDSHAKE_BYTES,
        Segment::StillRunning => 1,
        Segment::Close(_) => 0,
    }
}
