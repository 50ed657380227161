//! The core world's network: wires, connections, the event queue and time.
//!
//! Processes send through it and are called by it. It decides whether and when data arrives, and keeps counts, but does
//! not interpret the data. All network randomness comes from its one generator.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use headcount_cluster::Class;
use headcount_cluster::link::frame::HEADER_BYTES;
use headcount_cluster::link::handshake::encode;
use rand::SeedableRng;
use rand::rngs::SmallRng;

use super::clock::Now;
use super::connection::{Connections, End};
use super::event::{Event, Piece, Timer};
use super::gossip::{Incarnation, Message};
use super::queue::Queue;
use super::trace::Trace;
use super::wire::{Way, Wire, draw};
use crate::plan::FaultKind;
use crate::stage::Carried;

/// The bytes that may be in flight in one direction of a connection, modelling both kernels' buffers.
const WINDOW_BYTES: usize = 256 << 10;

/// The size of a handshake message.
const HANDSHAKE_BYTES: usize = 100;

/// The longest time between two retransmissions, in microseconds.
const LONGEST_RETRANSMISSION: u64 = 2_000_000;

/// The longest gap between bytes that still counts as continuous arrival, in microseconds.
const TRICKLE_GAP: u64 = 100_000;

/// The network. Times are in microseconds since the world started.
#[derive(Debug)]
pub(crate) struct Net {
    pub(crate) now: u64,
    shown: Now,
    pub(crate) queue: Queue<Event>,
    pub(crate) rng: SmallRng,
    usual: (u64, u64),
    /// The directions that have, or have had, a fault.
    wires: BTreeMap<(u32, u32), Wire>,
    pub(crate) connections: Connections,
    /// Every incarnation so far. Gossip refers to them by index.
    pub(crate) incarnations: Vec<Incarnation>,
    pub(crate) occurred: BTreeMap<FaultKind, u64>,
    pub(crate) carried: Carried,
    pub(crate) trace: Trace,
}

impl Net {
    pub(crate) fn new(seed: u64, latency_ms: (u32, u32)) -> Self {
        Self {
            now: 0,
            shown: Arc::new(AtomicU64::new(0)),
            queue: Queue::new(),
            rng: SmallRng::seed_from_u64(seed),
            usual: micros(latency_ms),
            wires: BTreeMap::new(),
            connections: Connections::default(),
            incarnations: Vec::new(),
            occurred: BTreeMap::new(),
            carried: Carried::default(),
            trace: Trace::default(),
        }
    }

    /// The time that clocks follow.
    pub(crate) fn clock(&self) -> &Now {
        &self.shown
    }

    pub(crate) fn set_now(&mut self, now: u64) {
        debug_assert!(now >= self.now, "time must not go backwards");
        self.now = now;
        self.shown.store(now, Ordering::Relaxed);
    }

    pub(crate) fn count(&mut self, kind: FaultKind) {
        *self.occurred.entry(kind).or_default() += 1;
    }

    pub(crate) fn call_at(&mut self, at: u64, node: u32, life: u32, timer: Timer) {
        self.queue.plan(at, Event::Timer { node, life, timer });
    }

    // ---- wires

    pub(crate) fn wire(&mut self, from: u32, to: u32) -> &mut Wire {
        self.wires.entry((from, to)).or_default()
    }

    /// Whether streams are blocked in a direction.
    fn holds_streams(&self, from: u32, to: u32) -> bool {
        self.wires.get(&(from, to)).is_some_and(Wire::holds_streams)
    }

    /// Restores a cut wire. Blocked data follows at the next retransmission. Returns whether it was cut.
    pub(crate) fn mend(&mut self, from: u32, to: u32) -> bool {
        let Some(since) = self.wires.get_mut(&(from, to)).and_then(|wire| wire.cut_since.take()) else { return false };
        self.send_again(from, to, since);
        true
    }

    /// Schedules the retransmission of the data blocked in a direction.
    fn send_again(&mut self, from: u32, to: u32, since: u64) {
        let pause = (self.now - since).min(LONGEST_RETRANSMISSION);
        let waiting = self.connections.ends(|half, peer| {
            let between = [(half.node, peer.node), (peer.node, half.node)].contains(&(from, to));
            between && !half.out.stalled.is_empty()
        });
        for end in waiting {
            let at = self.now + draw(&mut self.rng, (0, pause));
            self.queue.plan(at, Event::Retransmit(end));
        }
    }

    /// Removes a wire's bandwidth limit, so that queued data arrives soon. Returns whether there was one.
    pub(crate) fn widen(&mut self, from: u32, to: u32) -> bool {
        if let Some(since) = self.wires.get_mut(&(from, to)).and_then(|wire| wire.streams_blocked_since.take()) {
            self.send_again(from, to, since);
            return true;
        }
        let is_narrow = self.wires.get_mut(&(from, to)).is_some_and(|wire| wire.width.take().is_some());
        if !is_narrow {
            return false;
        }
        let waiting =
            self.connections.ends(|half, peer| (half.node, peer.node) == (from, to) && !half.out.squeezed.is_empty());
        for end in waiting {
            let soon = self.now + draw(&mut self.rng, self.usual);
            let Some(half) = self.connections.half_mut(end) else { continue };
            half.out.trickles = (0, 0);
            for (arrives, piece) in std::mem::take(&mut half.out.squeezed) {
                half.out.last_arrival = half.out.last_arrival.max(arrives.min(soon));
                self.queue.plan(half.out.last_arrival, Event::Piece { to: end.peer(), piece });
            }
        }
        true
    }

    /// Takes the next segment from this end that has passed the bandwidth limit.
    pub(crate) fn take_squeezed(&mut self, end: End) -> Option<Piece> {
        let now = self.now;
        let squeezed = &mut self.connections.half_mut(end)?.out.squeezed;
        let (arrived, piece) = squeezed.pop_front_if(|(arrives, _)| *arrives <= now)?;
        let half = self.connections.half_mut(end)?;
        half.out.last_arrival = arrived;
        Some(piece)
    }

    /// Removes all network faults.
    pub(crate) fn mend_all(&mut self) {
        let wires: Vec<(u32, u32)> = self.wires.keys().copied().collect();
        for (from, to) in wires {
            self.mend(from, to);
            self.widen(from, to);
        }
        self.wires.clear();
    }

    // ---- datagrams

    pub(crate) fn send_datagram(&mut self, from: u32, to: u32, message: Message) {
        let bytes = message.bytes();
        let Self { now, rng, wires, occurred, usual, .. } = self;
        let mut note = |kind| *occurred.entry(kind).or_default() += 1;
        let mut arrivals = [None, None];
        match wires.get_mut(&(from, to)) {
            None => arrivals[0] = Some(*now + draw(rng, *usual)),
            Some(wire) => {
                arrivals[0] = wire.datagram(*now, bytes, *usual, rng, &mut note).map(|way| way.arrives);
                if arrivals[0].is_some() && wire.repeats(rng) {
                    note(FaultKind::Repeat);
                    arrivals[1] = Some(wire.piece(*now, bytes, *usual, rng, |_| {}).arrives);
                }
            }
        }
        if let [_, Some(at)] = arrivals {
            self.queue.plan(at, Event::Datagram { from, to, message: message.clone() });
        }
        if let [Some(at), _] = arrivals {
            self.queue.plan(at, Event::Datagram { from, to, message });
        }
    }

    /// Records that a datagram has reached a process.
    pub(crate) fn note_datagram(&mut self, from: u32, to: u32, message: &Message) {
        self.carried.datagrams += 1;
        self.carried.datagram_bytes += message.bytes() as u64;
        self.trace.delivered(self.now, from, to, "datagram", &message.hash().to_le_bytes());
    }

    // ---- connections

    /// Records that a segment has reached a machine.
    pub(crate) fn note_piece(&mut self, to: End, piece: &Piece) {
        let (Some(from), Some(at)) = (self.connections.half(to.peer()), self.connections.half(to)) else { return };
        let (from, at) = (from.node, at.node);
        match piece {
            Piece::Frame(Class::Control, payload) => self.trace.delivered(self.now, from, at, "control", payload),
            Piece::Frame(Class::Stream | Class::Bulk, payload) => {
                self.carried.frames += 1;
                self.carried.frame_bytes += size(piece) as u64;
                self.trace.delivered(self.now, from, at, "frame", payload);
            }
            Piece::Gossip(message) => {
                self.trace.delivered(self.now, from, at, "gossip", &message.hash().to_le_bytes());
            }
            Piece::Hello(hello) => self.trace.delivered(self.now, from, at, "hello", &encode(&**hello)),
            Piece::Answer(answer) => self.trace.delivered(self.now, from, at, "answer", &encode(&**answer)),
            Piece::End(reason) => self.trace.delivered(self.now, from, at, "end", reason.as_bytes()),
        }
    }

    /// Connects and sends the hello, which takes one round trip plus the hello's latency.
    pub(crate) fn dial(&mut self, from: u32, life: u32, to: u32, hello: Piece) -> End {
        let end = self.connections.open(from, life, to);
        self.send(end, hello);
        end
    }

    /// Whether an end may send more now. If not, [`Timer::Writable`] fires once it may.
    pub(crate) fn has_window(&mut self, end: End) -> bool {
        let Some(half) = self.connections.half_mut(end) else { return false };
        half.out.is_full = half.out.in_flight >= WINDOW_BYTES;
        !half.out.is_full
    }

    /// Sends a segment from an end.
    pub(crate) fn send(&mut self, end: End, piece: Piece) {
        let bytes = size(&piece);
        let Some(half) = self.connections.half_mut(end) else { return };
        half.out.in_flight += bytes;
        if !half.out.stalled.is_empty() {
            half.out.stalled.push_back(piece);
            return;
        }
        self.put_on_wire(end, piece, bytes);
    }

    /// Frees the sender's window after a segment has been read.
    pub(crate) fn was_read(&mut self, to: End, bytes: usize) {
        let soonest = self.now + self.usual.0;
        let Some(half) = self.connections.half_mut(to.peer()) else { return };
        half.out.in_flight = half.out.in_flight.saturating_sub(bytes);
        if half.out.is_full && half.out.in_flight < WINDOW_BYTES {
            half.out.is_full = false;
            if let (node, Some(life)) = (half.node, half.life) {
                self.call_at(soonest, node, life, Timer::Writable(to.peer()));
            }
        }
    }

    /// Retransmits the data that a partition blocked.
    pub(crate) fn retransmit(&mut self, end: End) {
        let Some(half) = self.connections.half_mut(end) else { return };
        let waiting = std::mem::take(&mut half.out.stalled);
        for piece in waiting {
            let Some(half) = self.connections.half_mut(end) else { return };
            if half.out.stalled.is_empty() {
                let bytes = size(&piece);
                self.put_on_wire(end, piece, bytes);
            } else {
                half.out.stalled.push_back(piece);
            }
        }
    }

    /// Closes an end and notifies the other. This end receives nothing more.
    pub(crate) fn close(&mut self, end: End, reason: &'static str) {
        let Some(half) = self.connections.half_mut(end) else { return };
        if !std::mem::replace(&mut half.is_open, false) {
            return;
        }
        let never_went_out = matches!(half.out.stalled.front(), Some(Piece::Hello(_)));
        let is_last = self.connections.half(end.peer()).is_none_or(|peer| !peer.is_open);
        if never_went_out || is_last {
            self.connections.remove(end.connection);
        } else {
            self.send(end, Piece::End(reason));
        }
    }

    /// Closes an end without notifying the other.
    pub(crate) fn vanish(&mut self, end: End) {
        let is_last = self.connections.half(end.peer()).is_none_or(|peer| !peer.is_open);
        if is_last {
            self.connections.remove(end.connection);
        } else if let Some(half) = self.connections.half_mut(end) {
            half.is_open = false;
            half.out.stalled.clear();
        }
    }

    /// Responds to a segment for a closed end with a reset, as a kernel does.
    pub(crate) fn answer_with_reset(&mut self, end: End) {
        let Some(half) = self.connections.half_mut(end) else { return };
        half.is_open = true;
        self.close(end, "the peer does not know the connection");
    }

    /// The open ends of a process.
    pub(crate) fn ends_of(&self, node: u32, life: u32) -> Vec<End> {
        self.connections.ends(|half, _| half.node == node && half.life == Some(life) && half.is_open)
    }

    /// Whether any wire has a bandwidth limit.
    pub(crate) fn is_narrow_somewhere(&self) -> bool {
        self.wires.values().any(|wire| wire.width.is_some())
    }

    /// When an end last received a byte, given when it last read a complete segment. A segment behind a bandwidth limit
    /// arrives byte by byte.
    pub(crate) fn silent_since(&self, end: End, last_read: u64) -> u64 {
        let Some(half) = self.connections.half(end.peer()) else { return last_read };
        let (from, until) = half.out.trickles;
        let is_held = self.holds_streams(half.node, self.connections.half(end).map_or(half.node, |half| half.node));
        if from <= self.now && !is_held { last_read.max(until.min(self.now)) } else { last_read }
    }

    fn put_on_wire(&mut self, end: End, piece: Piece, bytes: usize) {
        let (Some(from), Some(to)) = (self.connections.half(end), self.connections.half(end.peer())) else { return };
        let (from, to) = (from.node, to.node);
        let is_hello = matches!(piece, Piece::Hello(_));
        let is_held = self.holds_streams(from, to) || is_hello && self.holds_streams(to, from);
        let breaks = matches!(piece, Piece::Frame(Class::Bulk, _)) && self.takes_break(from, to);
        if breaks {
            self.break_connection(end);
            return;
        }
        if is_held {
            self.count(FaultKind::Cut);
            if let Some(half) = self.connections.half_mut(end) {
                half.out.stalled.push_back(piece);
            }
            return;
        }
        // Connecting takes a round trip before the hello.
        let connected = if is_hello { draw(&mut self.rng, self.usual) + draw(&mut self.rng, self.usual) } else { 0 };
        let way = self.way(from, to, bytes);
        let is_narrow = self.wires.get(&(from, to)).is_some_and(|wire| wire.width.is_some());
        let Some(half) = self.connections.half_mut(end) else { return };
        let former = half.out.squeezed.back().map_or(half.out.last_arrival, |(arrives, _)| *arrives);
        let arrives = (way.arrives + connected).max(former);
        if way.trickles_for > 0 {
            let began = arrives - way.trickles_for;
            let (since, until) = half.out.trickles;
            half.out.trickles = (if began <= until + TRICKLE_GAP { since } else { began }, arrives);
        }
        if is_narrow {
            half.out.squeezed.push_back((arrives, piece));
            self.queue.plan(arrives, Event::Squeezed(end));
        } else {
            half.out.last_arrival = arrives;
            self.queue.plan(arrives, Event::Piece { to: end.peer(), piece });
        }
    }

    fn way(&mut self, from: u32, to: u32, bytes: usize) -> Way {
        let Self { now, rng, wires, occurred, usual, .. } = self;
        match wires.get_mut(&(from, to)) {
            None => {
                let arrives = *now + draw(rng, *usual);
                Way { trickles_for: 0, arrives }
            }
            Some(wire) => wire.piece(*now, bytes, *usual, rng, |kind| *occurred.entry(kind).or_default() += 1),
        }
    }

    fn takes_break(&mut self, from: u32, to: u32) -> bool {
        self.wires.get_mut(&(from, to)).is_some_and(|wire| std::mem::take(&mut wire.breaks_snapshot))
    }

    /// Resets a connection at both ends immediately. Data in flight is lost.
    fn break_connection(&mut self, end: End) {
        self.count(FaultKind::BreakSnapshot);
        for to in [end, end.peer()] {
            self.queue.plan(self.now, Event::Piece { to, piece: Piece::End("the connection was reset") });
        }
    }
}

/// Milliseconds as microseconds.
pub(crate) fn micros((min_ms, max_ms): (u32, u32)) -> (u64, u64) {
    (u64::from(min_ms) * 1000, u64::from(max_ms) * 1000)
}

/// A segment's size on the wire.
pub(crate) fn size(piece: &Piece) -> usize {
    match piece {
        Piece::Frame(_, payload) => HEADER_BYTES + payload.len(),
        Piece::Gossip(message) => HEADER_BYTES + message.bytes(),
        Piece::Hello(_) | Piece::Answer(_) => HANDSHAKE_BYTES,
        Piece::End(_) => 0,
    }
}
