//! TCP connections.
//!
//! Streams behave like TCP wherever a node can observe it: bytes wait for a partition to heal, a
//! window bounds the data in flight, and a close arrives after the data. A machine closes the
//! connections of a dead process, a powered-off machine is silent, and a write to a closed
//! connection causes a reset.

use std::collections::VecDeque;
use std::io;
use std::net::SocketAddr;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use tokio::io::ReadBuf;

use super::{
    Anomaly, Connection, DialOutcome, Endpoint, FIRST_PORT, Fabric, ReadMode, Segment,
    SegmentPayload, Side, State, Wait, Waiter, Waiters, insert_unused,
};
use crate::shared::bandwidth::Demand;
use crate::shared::plan::FaultKind;
use crate::shared::stage::{Received, Traffic};
use crate::simulator::full::diagnostics::trace::Kind;
use crate::simulator::full::machine::PORT;
use crate::simulator::full::network::frame_meter::{FrameCounts, FrameMeter};
use crate::simulator::full::network::route::{NetworkRng, RETRANSMISSION_TIMEOUT, count_fault};

/// The bytes that may be in flight or unread in one direction of a connection. Further writes
/// block.
const WINDOW_BYTES: usize = 256 << 10;

/// The payload of a segment on Ethernet.
const MAX_SEGMENT_BYTES: usize = 1460;

/// The share of realistic writes that are also split at a random place, as a proxy or a nearly full
/// window does.
const SPLIT_PERCENT: u8 = 5;

/// How the bytes of a read relate to the writes.
#[derive(Default)]
struct Framing {
    /// The number of writes that it has bytes of.
    writes: usize,
    /// Whether the rest of the last write is in a later segment.
    is_cut_short: bool,
}

impl Fabric {
    /// Divides the machines' bandwidth among the streams, for the tick that ends at `until`.
    pub(crate) fn share_bandwidth(&self, until: Duration) {
        let now = self.now();
        self.with(|state| state.share_bandwidth(now, until));
    }

    /// The addresses of this end and the other.
    pub(crate) fn addrs(&self, end: Endpoint) -> io::Result<[SocketAddr; 2]> {
        self.with(|state| {
            let connection = state
                .connections
                .get_mut(&end.connection)
                .ok_or_else(reset)?;
            Ok(ends(&mut connection.sides, end.side).map(|side| side.addr))
        })
    }

    pub(crate) fn listen(&self, at: SocketAddr) -> io::Result<()> {
        self.with(|state| insert_unused(&mut state.listeners, at))
    }

    pub(crate) fn poll_accept(
        &self,
        at: SocketAddr,
        context: &Context<'_>,
    ) -> Poll<(Endpoint, SocketAddr)> {
        let now = self.now();
        self.with(|state| {
            let Some(backlog) = state.listeners.get_mut(&at) else {
                return Poll::Pending;
            };
            let Some(connection) = backlog.waiting.pop_front() else {
                backlog.acceptors.add(Waiter::Shared(context.waker()));
                return Poll::Pending;
            };
            let from = state
                .connections
                .get(&connection)
                .map_or(at, Connection::source_addr);
            state.trace.record(now, from, at, Kind::Accepted, &[]);
            Poll::Ready((
                Endpoint {
                    connection,
                    side: 1,
                },
                from,
            ))
        })
    }

    pub(crate) fn stop_listening(&self, at: SocketAddr) {
        let now = self.now();
        self.with(|state| {
            for connection in state
                .listeners
                .remove(&at)
                .into_iter()
                .flat_map(|backlog| backlog.waiting)
            {
                state.close(
                    Endpoint {
                        connection,
                        side: 1,
                    },
                    now,
                );
            }
        });
    }

    /// The latency of a packet from a machine to an address.
    pub(crate) fn transit(&self, machine: usize, to: SocketAddr) -> Duration {
        let now = self.now();
        self.with(|state| match state.machine_index(to.ip()) {
            Some(target) => state.arrival(machine, target, now).saturating_sub(now),
            None => Duration::ZERO,
        })
    }

    /// Handles a connection request from a machine that arrives now.
    pub(crate) fn dial(&self, machine: usize, to: SocketAddr) -> DialOutcome {
        let now = self.now();
        self.with(|state| state.dial(machine, to, now))
    }

    /// Whether the handshake reply reaches this end. If so, records the connection in the trace.
    pub(crate) fn confirm_connect(&self, end: Endpoint) -> bool {
        let now = self.now();
        self.with(|state| {
            let Some(connection) = state.connections.get(&end.connection) else {
                return true;
            };
            let (side, other) = (&connection.sides[end.side], &connection.sides[1 - end.side]);
            let at = state.route_index(other.machine, side.machine);
            let is_reachable = !state.routes[at].blocks_streams() && !connection.silent;
            if is_reachable {
                state
                    .trace
                    .record(now, side.addr, other.addr, Kind::Connected, &[]);
            }
            is_reachable
        })
    }

    pub(crate) fn poll_read(
        &self,
        end: Endpoint,
        waiter: Waiter<'_>,
        mode: ReadMode,
        buffer: &mut ReadBuf<'_>,
    ) -> Result<io::Result<()>, Wait> {
        let now = self.now();
        self.with(|state| state.read(end, now, waiter, mode, buffer))
    }

    pub(crate) fn poll_write(
        &self,
        end: Endpoint,
        waiter: Waiter<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let now = self.now();
        self.with(|state| state.write(end, now, waiter, bytes))
    }

    /// Waits until a write would not block.
    pub(crate) fn poll_writable(&self, end: Endpoint, waiter: Waiter<'_>) -> Poll<()> {
        let now = self.now();
        self.with(|state| {
            let Some(connection) = state.connections.get_mut(&end.connection) else {
                return Poll::Ready(());
            };
            let [side, other] = ends(&mut connection.sides, end.side);
            let forward = side.machine * state.machines.len() + other.machine;
            let is_refused = !other.open
                && !state.machines[other.machine].powered_off
                && !state.routes[forward].blocks_streams();
            if side.is_broken(now) || is_refused || other.window_used < WINDOW_BYTES {
                return Poll::Ready(());
            }
            side.writer.add(waiter);
            Poll::Pending
        })
    }

    pub(crate) fn finish(&self, end: Endpoint) {
        let now = self.now();
        self.with(|state| state.finish(end, now));
    }

    pub(crate) fn close(&self, end: Endpoint) {
        let now = self.now();
        self.with(|state| state.close(end, now));
    }
}

impl State {
    fn share_bandwidth(&mut self, now: Duration, until: Duration) {
        if self.bandwidths.is_empty() {
            return;
        }
        let mut receivers = Vec::new();
        let mut demands = Vec::new();
        for connection in self.connections.values_mut() {
            let [client, server] = connection.sides.each_ref().map(|side| side.machine);
            for (side, from) in connection.sides.iter_mut().zip([server, client]) {
                let (to, bytes) = (side.machine, side.uncredited_bytes(until));
                if bytes > 0 && !self.routes[from * self.machines.len() + to].blocks_streams() {
                    demands.push(Demand { from, to, bytes });
                    receivers.push(side);
                }
            }
        }
        let granted = self.bandwidths.share(now, until, &demands);
        for (side, bytes) in receivers.into_iter().zip(granted) {
            side.credit = side.credit.map(|credit| credit + bytes);
            self.woken.extend(side.reader.take());
        }
    }

    /// Retransmits the data and acknowledgements that were blocked in this direction.
    pub(super) fn retransmit(&mut self, from: usize, to: usize, now: Duration) {
        for connection in self.connections.values_mut() {
            for index in 0..2 {
                let [side, other] = ends(&mut connection.sides, index);
                if (other.machine, side.machine) == (from, to) {
                    for segment in &mut side.inbox {
                        segment.arrives = segment.arrives.max(now + RETRANSMISSION_TIMEOUT);
                        segment.blocked = false;
                    }
                    side.last_arrival = side.last_arrival.max(now + RETRANSMISSION_TIMEOUT);
                    self.woken.extend(side.reader.take());
                    // This direction also carries the acknowledgements for the opposite one.
                    other.window_used -= std::mem::take(&mut other.unacknowledged);
                    self.woken.extend(side.writer.take());
                }
            }
        }
    }

    /// Speeds up the data that was queued behind a bandwidth limit.
    pub(super) fn release_throttled(&mut self, from: usize, to: usize, now: Duration) {
        let soon = self.arrival(from, to, now);
        for connection in self.connections.values_mut() {
            for index in 0..2 {
                let [side, other] = ends(&mut connection.sides, index);
                if (other.machine, side.machine) == (from, to) {
                    side.inbox
                        .iter_mut()
                        .for_each(|segment| segment.arrives = segment.arrives.min(soon));
                    side.last_arrival = side.last_arrival.min(soon);
                    self.woken.extend(side.reader.take());
                }
            }
        }
    }

    fn dial(&mut self, from: usize, to: SocketAddr, now: Duration) -> DialOutcome {
        let Some(target) = self
            .machine_index(to.ip())
            .filter(|target| !self.machines[*target].powered_off)
        else {
            return DialOutcome::Lost;
        };
        let at = self.route_index(from, target);
        if self.routes[at].blocks_streams() {
            count_fault(&mut self.fault_counts, FaultKind::Cut);
            if self.routes[at].rejects_streams() {
                return DialOutcome::Refused(now);
            }
            return DialOutcome::Lost;
        }
        let reply_at = self.arrival(target, from, now);
        let Some(ip) = self.machines[from].ip else {
            return DialOutcome::Lost;
        };
        let Some(backlog) = self.listeners.get_mut(&to) else {
            self.trace
                .record(now, SocketAddr::new(ip, 0), to, Kind::Refused, &[]);
            return DialOutcome::Refused(reply_at);
        };
        let local = SocketAddr::new(ip, self.machines[from].next_port());
        let connection = self.next_connection;
        self.next_connection += 1;
        backlog.waiting.push_back(connection);
        self.woken.extend(backlog.acceptors.take());
        let credit = self.bandwidths.limits(from, target).then_some(0);
        let sides = [
            Side::new(local, from, credit),
            Side::new(to, target, credit),
        ];
        self.connections.insert(
            connection,
            Connection {
                sides,
                silent: false,
                is_realistic: self.is_realistic(to),
                is_proxied: to.port() == PORT
                    && (self.machines[from].has_proxy || self.machines[target].has_proxy),
            },
        );
        DialOutcome::Connected(
            Endpoint {
                connection,
                side: 0,
            },
            reply_at,
        )
    }

    fn read(
        &mut self,
        end: Endpoint,
        now: Duration,
        waiter: Waiter<'_>,
        mode: ReadMode,
        buffer: &mut ReadBuf<'_>,
    ) -> Result<io::Result<()>, Wait> {
        let machine_count = self.machines.len();
        let Some(connection) = self.connections.get_mut(&end.connection) else {
            return Ok(Err(reset()));
        };
        let (silent, is_realistic) = (connection.silent, connection.is_realistic);
        let is_proxied = connection.is_proxied;
        let [side, other] = ends(&mut connection.sides, end.side);
        match side.ended {
            Some(Kind::Reset) => return Ok(Err(reset())),
            Some(_) => return Ok(Ok(())),
            None => {}
        }
        side.reader.add(waiter);
        let Some(segment) = side.inbox.front_mut() else {
            return Err(Wait::Wake);
        };
        if segment.arrives > now {
            return Err(Wait::Until(segment.arrives));
        }
        let forward = other.machine * machine_count + side.machine;
        let is_reset = matches!(segment.payload, SegmentPayload::Reset);
        let route = &self.routes[forward];
        let fits = |segment: &Segment| match &segment.payload {
            SegmentPayload::Bytes(bytes, _) => !route.is_too_large(bytes.len()),
            SegmentPayload::Close | SegmentPayload::Reset => true,
        };
        if (silent || route.blocks_streams() || !fits(segment)) && !is_reset {
            if !std::mem::replace(&mut segment.blocked, true) && !silent {
                count_fault(&mut self.fault_counts, FaultKind::Cut);
            }
            return Err(Wait::Wake);
        }
        if !matches!(segment.payload, SegmentPayload::Bytes(..)) {
            let is_reset = is_reset && !is_proxied;
            if mode == ReadMode::Consume {
                let kind = if is_reset { Kind::Reset } else { Kind::Closed };
                side.ended = Some(kind);
                self.trace.record(now, other.addr, side.addr, kind, &[]);
            }
            return Ok(if is_reset { Err(reset()) } else { Ok(()) });
        }
        if side.credit == Some(0) {
            return Err(Wait::Wake);
        }
        let start = buffer.filled().len();
        // A peek that saw only the first segment would never see a header that spans two.
        let max_segments = if is_realistic || mode == ReadMode::Peek {
            let inbox = side.inbox.iter().take(buffer.remaining());
            inbox.take_while(|it| fits(it)).count()
        } else {
            1
        };
        side.copy_arrived(now, max_segments, buffer);
        if mode == ReadMode::Peek {
            return Ok(Ok(()));
        }
        let taken = &buffer.filled()[start..];
        self.trace
            .record(now, other.addr, side.addr, Kind::Segment, taken);
        let received = &mut self.machines[side.machine].received;
        let framing = side.consume(taken.len(), &mut self.traffic, received);
        if let Some(text) = framing.describe(taken.len(), buffer.remaining() > 0) {
            let (from, to) = (other.machine, side.machine);
            self.anomalies.push(Anomaly { from, to, text });
        }
        let back = side.machine * machine_count + other.machine;
        if self.routes[back].blocks_streams() {
            side.unacknowledged += taken.len();
        } else {
            side.window_used -= taken.len();
            self.woken.extend(other.writer.take());
        }
        Ok(Ok(()))
    }

    fn write(
        &mut self,
        end: Endpoint,
        now: Duration,
        waiter: Waiter<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let count = self.machines.len();
        let Some(connection) = self.connections.get_mut(&end.connection) else {
            return Poll::Ready(Err(reset()));
        };
        let (silent, is_realistic) = (connection.silent, connection.is_realistic);
        let [side, other] = ends(&mut connection.sides, end.side);
        if side.is_broken(now) {
            return Poll::Ready(Err(io::ErrorKind::BrokenPipe.into()));
        }
        if bytes.is_empty() {
            return Poll::Ready(Ok(0));
        }
        let forward = side.machine * count + other.machine;
        let is_peer_closed = !other.open && !self.machines[other.machine].powered_off;
        if is_peer_closed && !self.routes[forward].blocks_streams() {
            let reply_at = self.routes[forward].arrival(now, &mut self.rng);
            side.push(reply_at, SegmentPayload::Reset, FrameCounts::default());
            self.woken.extend(side.reader.take());
            // Without this bound, a task that only writes would never yield.
            other.window_used += bytes.len();
            return Poll::Ready(if other.window_used > 2 * WINDOW_BYTES {
                Err(reset())
            } else {
                Ok(bytes.len())
            });
        }
        let room = WINDOW_BYTES
            .saturating_sub(other.window_used)
            .min(bytes.len());
        if room == 0 {
            side.writer.add(waiter);
            return Poll::Pending;
        }
        other.window_used += room;
        if silent {
            return Poll::Ready(Ok(room));
        }
        let taken = &bytes[..room];
        let counts = side.meter.read(taken);
        let route = &mut self.routes[forward];
        if counts.snapshot_bytes > 0 && route.take_snapshot_break(&mut self.fault_counts) {
            connection.reset(now, &mut self.woken);
            return Poll::Ready(Ok(room));
        }
        let split_at = if is_realistic {
            random_split(room, &mut self.rng)
        } else {
            room
        };
        let max_bytes = if is_realistic {
            MAX_SEGMENT_BYTES
        } else {
            room
        };
        let (head, tail) = taken.split_at(split_at);
        let mut parts = head
            .chunks(max_bytes)
            .chain(tail.chunks(max_bytes))
            .peekable();
        while let Some(part) = parts.next() {
            let arrives =
                route.send_segment(now, part.len(), &mut self.rng, &mut self.fault_counts);
            let is_continued = parts.peek().is_some();
            let counts = if is_continued {
                FrameCounts::default()
            } else {
                counts
            };
            let payload = SegmentPayload::Bytes(part.to_vec(), 0);
            other.push(arrives, payload, counts);
            if let Some(segment) = other.inbox.back_mut() {
                segment.is_continued = is_continued;
            }
        }
        self.woken.extend(other.reader.take());
        Poll::Ready(Ok(room))
    }

    fn finish(&mut self, end: Endpoint, now: Duration) {
        let count = self.machines.len();
        let Some(connection) = self.connections.get_mut(&end.connection) else {
            return;
        };
        let silent = connection.silent;
        let [side, other] = ends(&mut connection.sides, end.side);
        if std::mem::replace(&mut side.finished, true) || silent {
            return;
        }
        let forward = side.machine * count + other.machine;
        let arrives = self.routes[forward].arrival(now, &mut self.rng);
        other.push(arrives, SegmentPayload::Close, FrameCounts::default());
        self.woken.extend(other.reader.take());
    }

    /// Sends a reset instead of the close, if an end closes with bytes that it has not read.
    fn reset_if_unread(&mut self, end: Endpoint, now: Duration) {
        let connection = self.connections.get_mut(&end.connection);
        let Some(connection) = connection.filter(|it| it.is_realistic && !it.silent) else {
            return;
        };
        let [side, other] = ends(&mut connection.sides, end.side);
        let is_unread =
            |it: &Segment| matches!(it.payload, SegmentPayload::Bytes(..)) && it.arrives <= now;
        let (from, to) = (side.machine, other.machine);
        let route = &self.routes[from * self.machines.len() + to];
        let has_unread = side.inbox.front().is_some_and(is_unread) && side.credit != Some(0);
        if other.open && has_unread && !route.blocks_streams() {
            side.finished = true;
            let arrives = route.arrival(now, &mut self.rng);
            other.push(arrives, SegmentPayload::Reset, FrameCounts::default());
            self.woken.extend(other.reader.take());
            let text = "a reset, because that end has closed with unread data".to_owned();
            self.anomalies.push(Anomaly { from, to, text });
        }
    }

    pub(super) fn close(&mut self, end: Endpoint, now: Duration) {
        self.reset_if_unread(end, now);
        self.finish(end, now);
        let Some(connection) = self.connections.get_mut(&end.connection) else {
            return;
        };
        let [side, other] = ends(&mut connection.sides, end.side);
        side.open = false;
        side.inbox.clear();
        side.window_used = 0;
        side.unacknowledged = 0;
        self.woken.extend(other.writer.take());
        if !other.open {
            self.connections.remove(&end.connection);
        }
    }
}

impl Connection {
    /// The address at which the server sees the client.
    fn source_addr(&self) -> SocketAddr {
        let client = self.sides[0].addr;
        if self.is_proxied {
            // No machine uses these ports for its own connections.
            SocketAddr::new(client.ip(), client.port() - FIRST_PORT / 2)
        } else {
            client
        }
    }

    /// Resets both ends immediately. Data in flight is lost.
    pub(super) fn reset(&mut self, now: Duration, woken: &mut Vec<Waker>) {
        for side in &mut self.sides {
            side.inbox.clear();
            side.last_arrival = now;
            side.push(now, SegmentPayload::Reset, FrameCounts::default());
            woken.extend(side.reader.take());
            woken.extend(side.writer.take());
        }
    }
}

impl Side {
    fn new(addr: SocketAddr, machine: usize, credit: Option<usize>) -> Self {
        Self {
            addr,
            machine,
            inbox: VecDeque::new(),
            last_arrival: Duration::ZERO,
            credit,
            window_used: 0,
            unacknowledged: 0,
            reader: Waiters::default(),
            writer: Waiters::default(),
            meter: FrameMeter::default(),
            finished: false,
            open: true,
            ended: None,
        }
    }

    /// Whether writes at this end fail.
    fn is_broken(&self, now: Duration) -> bool {
        let is_reset =
            |it: &Segment| matches!(it.payload, SegmentPayload::Reset) && it.arrives <= now;
        self.finished || self.inbox.iter().any(is_reset)
    }

    /// The bytes that arrive before `until`, and still need bandwidth.
    fn uncredited_bytes(&self, until: Duration) -> usize {
        let unread = |segment: &Segment| match &segment.payload {
            SegmentPayload::Bytes(bytes, read) => bytes.len() - read,
            SegmentPayload::Close | SegmentPayload::Reset => 0,
        };
        self.credit.map_or(0, |credit| {
            let arrived = self.inbox.iter().take_while(|it| it.arrives < until);
            arrived.map(unread).sum::<usize>().saturating_sub(credit)
        })
    }

    /// Fills the buffer from the segments that have arrived.
    fn copy_arrived(&self, now: Duration, max_segments: usize, buffer: &mut ReadBuf<'_>) {
        let mut room = buffer.remaining().min(self.credit.unwrap_or(usize::MAX));
        for segment in self.inbox.iter().take(max_segments) {
            match &segment.payload {
                SegmentPayload::Bytes(bytes, read) if segment.arrives <= now && room > 0 => {
                    let unread = &bytes[*read..];
                    let part = &unread[..unread.len().min(room)];
                    buffer.put_slice(part);
                    room -= part.len();
                }
                SegmentPayload::Bytes(..) | SegmentPayload::Close | SegmentPayload::Reset => return,
            }
        }
    }

    /// Removes bytes that have been read.
    fn consume(
        &mut self,
        mut count: usize,
        traffic: &mut Traffic,
        received: &mut Received,
    ) -> Framing {
        self.credit = self.credit.map(|credit| credit - count);
        received.streams += count as u64;
        let mut framing = Framing::default();
        while count > 0
            && let Some(segment) = self.inbox.front_mut()
            && let SegmentPayload::Bytes(bytes, read) = &mut segment.payload
        {
            let part = count.min(bytes.len() - *read);
            *read += part;
            count -= part;
            framing.writes += usize::from(!framing.is_cut_short);
            framing.is_cut_short = segment.is_continued;
            if *read == bytes.len() {
                traffic.frames += segment.counts.frames;
                traffic.frame_bytes += segment.counts.frame_bytes;
                received.snapshots += segment.counts.snapshot_bytes;
                self.inbox.pop_front();
            }
        }
        framing
    }

    /// Queues a segment for this end. It never overtakes earlier ones.
    fn push(&mut self, arrives: Duration, payload: SegmentPayload, counts: FrameCounts) {
        self.last_arrival = self.last_arrival.max(arrives);
        self.inbox.push_back(Segment {
            arrives: self.last_arrival,
            payload,
            counts,
            blocked: false,
            is_continued: false,
        });
    }
}

impl Framing {
    /// Describes a read that is not one write, unless only its buffer has ended it.
    fn describe(&self, bytes: usize, has_room: bool) -> Option<String> {
        if self.writes > 1 {
            Some(format!(
                "a read of {bytes} bytes joins {} writes",
                self.writes
            ))
        } else {
            (self.is_cut_short && has_room)
                .then(|| format!("a read of {bytes} bytes ends within a write"))
        }
    }
}

/// Where to split a write of this length, which is mostly at its end.
fn random_split(length: usize, rng: &mut NetworkRng) -> usize {
    if rng.percent(SPLIT_PERCENT) {
        1 + rng.below(length as u64) as usize
    } else {
        length
    }
}

/// This end and the other.
fn ends(sides: &mut [Side; 2], side: usize) -> [&mut Side; 2] {
    let [first, second] = sides;
    if side == 0 {
        [first, second]
    } else {
        [second, first]
    }
}

fn reset() -> io::Error {
    io::ErrorKind::ConnectionReset.into()
}
