//! The state of the simulated network: connections, datagrams in flight, listening sockets, and
//! which machines are partitioned, paused or powered off.
//!
//! Sent data waits here until the arrival time that its [route](super::route) chose, and the
//! sockets in [`network`](super::network) poll for it. Streams behave like TCP wherever a node can
//! observe it: bytes wait for a partition to heal, a window bounds the data in flight, and a close
//! arrives after the data. A machine closes the connections of a dead process, a powered-off
//! machine is silent, and a write to a closed connection causes a reset.
//!
//! There is one lock, used by one thread. Wakers are called after it is released.

use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, Mutex, PoisonError};
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use tokio::io::ReadBuf;

use super::clock::VirtualTime;
use super::frame_meter::{FrameCounts, FrameMeter};
use super::route::{FaultCounts, NetworkRng, RETRANSMISSION_TIMEOUT, Route, count_fault};
use super::trace::{Kind, Trace};
use crate::entropy;
use crate::plan::FaultKind;
use crate::stage::Traffic;

/// The bytes that may be in flight or unread in one direction of a connection. Further writes
/// block.
const WINDOW_BYTES: usize = 256 << 10;

/// The number of datagrams that a socket can buffer. Further ones are dropped.
const MAX_BUFFERED_DATAGRAMS: usize = 256;

/// The first ephemeral port.
const FIRST_PORT: u16 = 49_152;

/// Separates the network's random numbers from the others derived from the seed.
const RNG_STREAM: u64 = 0x726f_7574_6573;

/// The network between the machines.
pub(crate) struct Fabric {
    time: Arc<VirtualTime>,
    state: Mutex<State>,
}

/// Every socket refers to the fabric, and should not print all traffic.
impl std::fmt::Debug for Fabric {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Fabric").finish_non_exhaustive()
    }
}

#[derive(Debug)]
struct State {
    rng: NetworkRng,
    machines: Vec<MachineState>,
    /// The route for each ordered pair of machines, indexed by `from * machines + to`.
    routes: Vec<Route>,
    connections: BTreeMap<u64, Connection>,
    next_connection: u64,
    listeners: BTreeMap<SocketAddr, Backlog>,
    sockets: BTreeMap<SocketAddr, Socket>,
    datagrams_sent: u64,
    trace: Trace,
    fault_counts: FaultCounts,
    traffic: Traffic,
    /// Wakers to call once the lock is released.
    woken: Vec<Waker>,
}

#[derive(Debug, Default)]
struct MachineState {
    ip: Option<IpAddr>,
    paused: bool,
    powered_off: bool,
    link_down: bool,
    ports_used: u16,
}

/// A connection. Side 0 is the client and side 1 is the server.
#[derive(Debug)]
struct Connection {
    sides: [Side; 2],
    /// Whether one of the machines lost power, after which nothing is delivered.
    silent: bool,
}

/// One end of a connection, and the data in flight to it.
#[derive(Debug)]
struct Side {
    addr: SocketAddr,
    machine: usize,
    inbox: VecDeque<Segment>,
    last_arrival: Duration,
    /// Bytes sent to this end that have not been acknowledged.
    window_used: usize,
    /// The part of the window that has been read, but whose acknowledgement is blocked by a
    /// partition.
    unacknowledged: usize,
    reader: Option<Waker>,
    /// The task at this end that is waiting for window space.
    writer: Option<Waker>,
    /// Counts the frames written at this end.
    meter: FrameMeter,
    /// Whether this end has shut down writing.
    finished: bool,
    /// Whether this end is still open.
    open: bool,
    /// The close or reset that this end has read, if any.
    ended: Option<Kind>,
}

#[derive(Debug)]
struct Segment {
    arrives: Duration,
    payload: SegmentPayload,
    counts: FrameCounts,
    blocked: bool,
}

#[derive(Debug)]
enum SegmentPayload {
    /// Bytes, and how many of them were read.
    Bytes(Vec<u8>, usize),
    Close,
    Reset,
}

#[derive(Debug, Default)]
struct Backlog {
    waiting: VecDeque<u64>,
    acceptors: Vec<Waker>,
}

#[derive(Debug, Default)]
struct Socket {
    /// By arrival, and in the order of sending.
    arriving: BTreeMap<(Duration, u64), (SocketAddr, Vec<u8>)>,
    readers: Vec<Waker>,
}

/// A handle to one end of a connection.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Endpoint {
    connection: u64,
    side: usize,
}

/// What a reader has to wait for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Wait {
    /// A wakeup.
    Wake,
    /// This time, or an earlier wakeup.
    Until(Duration),
}

/// The outcome of a connection attempt.
#[derive(Debug)]
pub(crate) enum DialOutcome {
    /// The packet was lost.
    Lost,
    /// Nothing is listening, or a firewall rejects it. The refusal arrives at this time.
    Refused(Duration),
    /// The connection is established. The caller learns of it at this time.
    Connected(Endpoint, Duration),
}

impl Fabric {
    pub(crate) fn new(time: &Arc<VirtualTime>, seed: u64, trace: Trace) -> Self {
        let state = State {
            rng: NetworkRng::new(entropy::derive(seed, RNG_STREAM)),
            machines: Vec::new(),
            routes: Vec::new(),
            connections: BTreeMap::new(),
            next_connection: 0,
            listeners: BTreeMap::new(),
            sockets: BTreeMap::new(),
            datagrams_sent: 0,
            trace,
            fault_counts: FaultCounts::new(),
            traffic: Traffic::default(),
            woken: Vec::new(),
        };
        Self {
            time: Arc::clone(time),
            state: Mutex::new(state),
        }
    }

    pub(crate) fn now(&self) -> Duration {
        self.time.now()
    }

    // Operations for the world.

    pub(crate) fn add_machine(&self, ip: IpAddr, latency: (Duration, Duration)) {
        self.with(|state| {
            let count = state.machines.len();
            let mut routes = vec![Route::new(latency); (count + 1) * (count + 1)];
            for (at, route) in state.routes.drain(..).enumerate() {
                routes[at + at / count] = route;
            }
            state.routes = routes;
            state.machines.push(MachineState {
                ip: Some(ip),
                ..MachineState::default()
            });
            state.update_links(count, self.now());
        });
    }

    /// Modifies the route in one direction.
    pub(crate) fn update_route<T>(
        &self,
        from: usize,
        to: usize,
        change: impl FnOnce(&mut Route) -> T,
    ) -> T {
        self.with(|state| {
            let at = state.route_index(from, to);
            change(&mut state.routes[at])
        })
    }

    /// Cuts or restores one direction. Returns whether its state changed.
    pub(crate) fn set_cut(&self, from: usize, to: usize, cut: bool) -> bool {
        let now = self.now();
        self.with(|state| {
            let at = state.route_index(from, to);
            let changed = state.routes[at].set_cut(cut);
            if changed && !state.routes[at].is_cut() {
                state.retransmit(from, to, now);
            }
            changed
        })
    }

    /// Takes the link between a machine and all others down, or brings it up.
    pub(crate) fn set_link_down(&self, machine: usize, is_down: bool) {
        let now = self.now();
        self.with(|state| {
            if std::mem::replace(&mut state.machines[machine].link_down, is_down) != is_down {
                state.update_links(machine, now);
            }
        });
    }

    /// Makes a blocked direction refuse connections, and resets those between the two machines.
    pub(crate) fn reject(&self, from: usize, to: usize) {
        self.update_route(from, to, Route::reject);
        self.reset_connections(from, to);
    }

    pub(crate) fn reset_connections(&self, from: usize, to: usize) {
        let now = self.now();
        self.with(|state| {
            for connection in state.connections.values_mut() {
                let machines = connection.sides.each_ref().map(|side| side.machine);
                if machines == [from, to] || machines == [to, from] {
                    connection.reset(now, &mut state.woken);
                }
            }
        });
    }

    /// Removes the bandwidth limit from one direction. Returns whether there was one.
    pub(crate) fn remove_bandwidth_limit(&self, from: usize, to: usize) -> bool {
        let now = self.now();
        self.with(|state| {
            let at = state.route_index(from, to);
            let was_blocked = state.routes[at].blocks_streams();
            let changed = state.routes[at].set_bandwidth(None);
            if was_blocked && !state.routes[at].blocks_streams() {
                state.retransmit(from, to, now);
            }
            if changed {
                state.release_throttled(from, to, now);
            }
            changed
        })
    }

    /// Removes the faults from all routes.
    pub(crate) fn heal(&self) {
        let now = self.now();
        self.with(|state| {
            let count = state.machines.len();
            for (from, to) in (0..count).flat_map(|from| (0..count).map(move |to| (from, to))) {
                let at = state.route_index(from, to);
                let was_blocked = state.routes[at].blocks_streams();
                let was_limited = state.routes[at].set_bandwidth(None);
                state.routes[at].heal();
                if was_limited {
                    state.release_throttled(from, to, now);
                }
                if was_blocked {
                    state.retransmit(from, to, now);
                }
            }
        });
    }

    /// Pauses or resumes a machine's process. Returns whether its state changed.
    pub(crate) fn set_paused(&self, machine: usize, paused: bool) -> bool {
        self.with(|state| std::mem::replace(&mut state.machines[machine].paused, paused) != paused)
    }

    pub(crate) fn is_paused(&self, machine: usize) -> bool {
        self.with(|state| state.machines[machine].paused)
    }

    /// Closes the sockets of a machine's dead process, in the order in which they were opened.
    pub(crate) fn close_all(&self, machine: usize) {
        let now = self.now();
        self.with(|state| {
            let open = |(id, connection): (&u64, &Connection)| {
                let side = connection
                    .sides
                    .iter()
                    .position(|side| side.machine == machine && side.open)?;
                Some(Endpoint {
                    connection: *id,
                    side,
                })
            };
            let ends: Vec<Endpoint> = state.connections.iter().filter_map(open).collect();
            for end in ends {
                state.close(end, now);
            }
            let Some(ip) = state.machines[machine].ip else {
                return;
            };
            state.listeners.retain(|addr, _| addr.ip() != ip);
            state.sockets.retain(|addr, _| addr.ip() != ip);
        });
    }

    /// Powers a machine off or on.
    pub(crate) fn set_powered_off(&self, machine: usize, powered_off: bool) {
        self.with(|state| {
            state.machines[machine].powered_off = powered_off;
            let touched = |connection: &&mut Connection| {
                connection.sides.iter().any(|side| side.machine == machine)
            };
            for connection in state
                .connections
                .values_mut()
                .filter(touched)
                .filter(|_| powered_off)
            {
                connection.silent = true;
                connection
                    .sides
                    .iter_mut()
                    .for_each(|side| side.inbox.clear());
            }
        });
    }

    pub(crate) fn count_fault(&self, kind: FaultKind) {
        self.with(|state| count_fault(&mut state.fault_counts, kind));
    }

    pub(crate) fn fault_counts(&self) -> FaultCounts {
        self.with(|state| state.fault_counts.clone())
    }

    pub(crate) fn traffic(&self) -> Traffic {
        self.with(|state| state.traffic)
    }

    /// Reads the trace.
    pub(crate) fn trace<T>(&self, read: impl FnOnce(&mut Trace) -> T) -> T {
        self.with(|state| read(&mut state.trace))
    }

    // Operations for sockets.

    /// A port that no listener or datagram socket of the machine uses.
    pub(crate) fn free_port(&self, ip: IpAddr) -> io::Result<SocketAddr> {
        self.with(|state| {
            let machine = state.machine_index(ip)?;
            let mut addrs = (FIRST_PORT..u16::MAX)
                .map(|_| SocketAddr::new(ip, state.machines[machine].next_port()));
            addrs.find(|it| !state.listeners.contains_key(it) && !state.sockets.contains_key(it))
        })
        .ok_or_else(|| io::ErrorKind::AddrInUse.into())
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
                register(&mut backlog.acceptors, context);
                return Poll::Pending;
            };
            let from = state
                .connections
                .get(&connection)
                .map_or(at, |connection| connection.sides[0].addr);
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
        context: &Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Result<io::Result<()>, Wait> {
        let now = self.now();
        self.with(|state| state.read(end, now, context, buffer))
    }

    pub(crate) fn poll_write(
        &self,
        end: Endpoint,
        context: &Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let now = self.now();
        self.with(|state| state.write(end, now, context, bytes))
    }

    pub(crate) fn finish(&self, end: Endpoint) {
        let now = self.now();
        self.with(|state| state.finish(end, now));
    }

    pub(crate) fn close(&self, end: Endpoint) {
        let now = self.now();
        self.with(|state| state.close(end, now));
    }

    pub(crate) fn bind(&self, at: SocketAddr) -> io::Result<()> {
        self.with(|state| insert_unused(&mut state.sockets, at))
    }

    pub(crate) fn unbind(&self, at: SocketAddr) {
        self.with(|state| drop(state.sockets.remove(&at)));
    }

    pub(crate) fn send(&self, machine: usize, from: SocketAddr, to: SocketAddr, bytes: &[u8]) {
        let now = self.now();
        self.with(|state| state.send(machine, from, to, bytes, now));
    }

    /// Receives the next datagram that has arrived, and returns its length and sender.
    pub(crate) fn poll_receive(
        &self,
        at: SocketAddr,
        context: &Context<'_>,
        buffer: &mut [u8],
    ) -> Result<(usize, SocketAddr), Wait> {
        let now = self.now();
        self.with(|state| state.receive(at, now, context, buffer))
    }

    fn with<T>(&self, act: impl FnOnce(&mut State) -> T) -> T {
        let mut state = self.state.lock().unwrap_or_else(PoisonError::into_inner);
        let result = act(&mut state);
        let woken = std::mem::take(&mut state.woken);
        drop(state);
        woken.into_iter().for_each(Waker::wake);
        result
    }
}

impl State {
    fn route_index(&self, from: usize, to: usize) -> usize {
        from * self.machines.len() + to
    }

    fn machine_index(&self, ip: IpAddr) -> Option<usize> {
        self.machines
            .iter()
            .position(|machine| machine.ip == Some(ip))
    }

    fn arrival(&mut self, from: usize, to: usize, now: Duration) -> Duration {
        let at = self.route_index(from, to);
        self.routes[at].arrival(now, &mut self.rng)
    }

    /// Applies the state of the machines' links to the routes to and from one machine.
    fn update_links(&mut self, machine: usize, now: Duration) {
        for other in (0..self.machines.len()).filter(|it| *it != machine) {
            let is_down = self.machines[machine].link_down || self.machines[other].link_down;
            for (from, to) in [(machine, other), (other, machine)] {
                let at = self.route_index(from, to);
                let was_blocked = self.routes[at].blocks_streams();
                self.routes[at].set_link_down(is_down);
                if was_blocked && !self.routes[at].blocks_streams() {
                    self.retransmit(from, to, now);
                }
            }
        }
    }

    /// Retransmits the data and acknowledgements that were blocked in this direction.
    fn retransmit(&mut self, from: usize, to: usize, now: Duration) {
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
    fn release_throttled(&mut self, from: usize, to: usize, now: Duration) {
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
        self.woken.append(&mut backlog.acceptors);
        let sides = [Side::new(local, from), Side::new(to, target)];
        self.connections.insert(
            connection,
            Connection {
                sides,
                silent: false,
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
        context: &Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Result<io::Result<()>, Wait> {
        let machine_count = self.machines.len();
        let Some(connection) = self.connections.get_mut(&end.connection) else {
            return Ok(Err(reset()));
        };
        let silent = connection.silent;
        let [side, other] = ends(&mut connection.sides, end.side);
        match side.ended {
            Some(Kind::Reset) => return Ok(Err(reset())),
            Some(_) => return Ok(Ok(())),
            None => {}
        }
        side.reader = Some(context.waker().clone());
        let Some(segment) = side.inbox.front_mut() else {
            return Err(Wait::Wake);
        };
        if segment.arrives > now {
            return Err(Wait::Until(segment.arrives));
        }
        let forward = other.machine * machine_count + side.machine;
        let is_reset = matches!(segment.payload, SegmentPayload::Reset);
        if (silent || self.routes[forward].blocks_streams()) && !is_reset {
            if !std::mem::replace(&mut segment.blocked, true) && !silent {
                count_fault(&mut self.fault_counts, FaultKind::Cut);
            }
            return Err(Wait::Wake);
        }
        let SegmentPayload::Bytes(bytes, read) = &mut segment.payload else {
            let kind = if is_reset { Kind::Reset } else { Kind::Closed };
            side.ended = Some(kind);
            self.trace.record(now, other.addr, side.addr, kind, &[]);
            return Ok(if is_reset { Err(reset()) } else { Ok(()) });
        };
        let count = buffer.remaining().min(bytes.len() - *read);
        let taken = &bytes[*read..*read + count];
        buffer.put_slice(taken);
        self.trace
            .record(now, other.addr, side.addr, Kind::Segment, taken);
        *read += count;
        if *read == bytes.len() {
            self.traffic.frames += segment.counts.frames;
            self.traffic.frame_bytes += segment.counts.frame_bytes;
            side.inbox.pop_front();
        }
        let back = side.machine * machine_count + other.machine;
        if self.routes[back].blocks_streams() {
            side.unacknowledged += count;
        } else {
            side.window_used -= count;
            self.woken.extend(other.writer.take());
        }
        Ok(Ok(()))
    }

    fn write(
        &mut self,
        end: Endpoint,
        now: Duration,
        context: &Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let count = self.machines.len();
        let Some(connection) = self.connections.get_mut(&end.connection) else {
            return Poll::Ready(Err(reset()));
        };
        let silent = connection.silent;
        let [side, other] = ends(&mut connection.sides, end.side);
        let is_reset =
            |it: &Segment| matches!(it.payload, SegmentPayload::Reset) && it.arrives <= now;
        if side.finished || side.inbox.iter().any(is_reset) {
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
            side.writer = Some(context.waker().clone());
            return Poll::Pending;
        }
        other.window_used += room;
        if silent {
            return Poll::Ready(Ok(room));
        }
        let taken = &bytes[..room];
        let counts = side.meter.read(taken);
        let route = &mut self.routes[forward];
        if counts.snapshot && route.take_snapshot_break(&mut self.fault_counts) {
            connection.reset(now, &mut self.woken);
            return Poll::Ready(Ok(room));
        }
        let arrives = route.send_segment(now, room, &mut self.rng, &mut self.fault_counts);
        other.push(arrives, SegmentPayload::Bytes(taken.to_vec(), 0), counts);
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

    fn close(&mut self, end: Endpoint, now: Duration) {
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

    fn send(
        &mut self,
        machine: usize,
        from: SocketAddr,
        to: SocketAddr,
        bytes: &[u8],
        now: Duration,
    ) {
        let Some(target) = self.machine_index(to.ip()) else {
            return;
        };
        let at = self.route_index(machine, target);
        let arrivals =
            self.routes[at].send_datagram(now, bytes.len(), &mut self.rng, &mut self.fault_counts);
        let Some(socket) = self.sockets.get_mut(&to) else {
            return;
        };
        for arrives in arrivals.into_iter().flatten() {
            if socket.arriving.len() == MAX_BUFFERED_DATAGRAMS {
                return;
            }
            self.datagrams_sent += 1;
            socket
                .arriving
                .insert((arrives, self.datagrams_sent), (from, bytes.to_vec()));
        }
        self.woken.append(&mut socket.readers);
    }

    fn receive(
        &mut self,
        at: SocketAddr,
        now: Duration,
        context: &Context<'_>,
        buffer: &mut [u8],
    ) -> Result<(usize, SocketAddr), Wait> {
        let here = self.machine_index(at.ip());
        let Some(socket) = self.sockets.get_mut(&at) else {
            return Err(Wait::Wake);
        };
        while let Some(first) = socket.arriving.first_entry() {
            let arrives = first.key().0;
            if arrives > now {
                register(&mut socket.readers, context);
                return Err(Wait::Until(arrives));
            }
            let (from, bytes) = first.remove();
            let sender = self
                .machines
                .iter()
                .position(|machine| machine.ip == Some(from.ip()));
            let route = sender
                .zip(here)
                .map(|(sender, here)| sender * self.machines.len() + here);
            if route.is_some_and(|route| self.routes[route].is_cut()) {
                count_fault(&mut self.fault_counts, FaultKind::Cut);
                continue;
            }
            let length = bytes.len().min(buffer.len());
            buffer[..length].copy_from_slice(&bytes[..length]);
            self.trace.record(now, from, at, Kind::Datagram, &bytes);
            self.traffic.datagrams += 1;
            self.traffic.datagram_bytes += bytes.len() as u64;
            return Ok((length, from));
        }
        register(&mut socket.readers, context);
        Err(Wait::Wake)
    }
}

impl MachineState {
    fn next_port(&mut self) -> u16 {
        let port = FIRST_PORT + self.ports_used % (u16::MAX - FIRST_PORT);
        self.ports_used = self.ports_used.wrapping_add(1);
        port
    }
}

impl Connection {
    /// Resets both ends immediately. Data in flight is lost.
    fn reset(&mut self, now: Duration, woken: &mut Vec<Waker>) {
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
    fn new(addr: SocketAddr, machine: usize) -> Self {
        Self {
            addr,
            machine,
            inbox: VecDeque::new(),
            last_arrival: Duration::ZERO,
            window_used: 0,
            unacknowledged: 0,
            reader: None,
            writer: None,
            meter: FrameMeter::default(),
            finished: false,
            open: true,
            ended: None,
        }
    }

    /// Queues a segment for this end. It never overtakes earlier ones.
    fn push(&mut self, arrives: Duration, payload: SegmentPayload, counts: FrameCounts) {
        self.last_arrival = self.last_arrival.max(arrives);
        self.inbox.push_back(Segment {
            arrives: self.last_arrival,
            payload,
            counts,
            blocked: false,
        });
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

/// Adds a task to those that wait for a socket.
fn register(wakers: &mut Vec<Waker>, context: &Context<'_>) {
    if !wakers.iter().any(|it| it.will_wake(context.waker())) {
        wakers.push(context.waker().clone());
    }
}

fn insert_unused<T: Default>(
    table: &mut BTreeMap<SocketAddr, T>,
    at: SocketAddr,
) -> io::Result<()> {
    if table.contains_key(&at) {
        return Err(io::ErrorKind::AddrInUse.into());
    }
    table.insert(at, T::default());
    Ok(())
}

fn reset() -> io::Error {
    io::ErrorKind::ConnectionReset.into()
}
