//! The state of the simulated network: connections, datagrams in flight, listening sockets, and
//! which machines are partitioned, paused or powered off.
//!
//! Sent data waits here until the arrival time that its [route](super::route) chose, and the
//! sockets in [`network`](crate::simulator::full::network) poll for it.
//!
//! There is one lock, used by one thread. Wakers are called after it is released.

mod datagrams;
mod streams;
mod waiters;

use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, Mutex, PoisonError};
use std::task::Waker;
use std::time::Duration;

use self::datagrams::Socket;
pub(crate) use self::waiters::Waiter;
use self::waiters::Waiters;
use super::frame_meter::{FrameCounts, FrameMeter};
use super::route::{FaultCounts, NetworkRng, Route, count_fault};
use crate::shared::bandwidth::Bandwidths;
use crate::shared::entropy;
use crate::shared::plan::FaultKind;
use crate::shared::stage::{Received, Traffic};
use crate::simulator::full::context;
use crate::simulator::full::diagnostics::timeline::EntryKind;
use crate::simulator::full::diagnostics::trace::{Kind, Trace};
use crate::simulator::full::machine::PORT;
use crate::simulator::full::machine::clock::VirtualTime;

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
    bandwidths: Bandwidths,
    connections: BTreeMap<u64, Connection>,
    next_connection: u64,
    listeners: BTreeMap<SocketAddr, Backlog>,
    sockets: BTreeMap<SocketAddr, Socket>,
    datagrams_sent: u64,
    trace: Trace,
    fault_counts: FaultCounts,
    traffic: Traffic,
    /// See [`Simulation::player_networks`](crate::simulator::full::Simulation::player_networks).
    has_player_networks: bool,
    /// Lines to add to the timeline once the lock is released.
    anomalies: Vec<Anomaly>,
    /// Wakers to call once the lock is released.
    woken: Vec<Waker>,
}

/// Something that a perfect network would not have done to the traffic between two machines.
#[derive(Debug)]
struct Anomaly {
    from: usize,
    to: usize,
    text: String,
}

#[derive(Debug, Default)]
#[allow(clippy::struct_excessive_bools)] // they are independent
struct MachineState {
    is_player: bool,
    ip: Option<IpAddr>,
    paused: bool,
    powered_off: bool,
    link_down: bool,
    has_proxy: bool,
    ports_used: u16,
    received: Received,
}

/// A connection. Side 0 is the client and side 1 is the server.
#[derive(Debug)]
struct Connection {
    sides: [Side; 2],
    /// Whether one of the machines lost power, after which nothing is delivered.
    silent: bool,
    /// Whether reads split and join writes, and a close with unread data is a reset.
    is_realistic: bool,
    /// Whether it passes through a proxy, which hides the client's port and turns a reset into a close.
    is_proxied: bool,
}

/// One end of a connection, and the data in flight to it.
#[derive(Debug)]
struct Side {
    addr: SocketAddr,
    machine: usize,
    inbox: VecDeque<Segment>,
    last_arrival: Duration,
    /// How many bytes of the inbox the machines' bandwidth has let through, or `None` if it is
    /// unlimited.
    credit: Option<usize>,
    /// Bytes sent to this end that have not been acknowledged.
    window_used: usize,
    /// The part of the window that has been read, but whose acknowledgement is blocked by a
    /// partition.
    unacknowledged: usize,
    reader: Waiters,
    /// The tasks at this end that are waiting for window space.
    writer: Waiters,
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
    /// Whether the next segment belongs to the same write.
    is_continued: bool,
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
    acceptors: Waiters,
}

/// A handle to one end of a connection.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Endpoint {
    connection: u64,
    side: usize,
}

/// Whether a read removes what it returns.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ReadMode {
    Consume,
    Peek,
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
    pub(crate) fn new(
        time: &Arc<VirtualTime>,
        seed: u64,
        trace: Trace,
        has_player_networks: bool,
    ) -> Self {
        let state = State {
            rng: NetworkRng::new(entropy::derive(seed, RNG_STREAM)),
            machines: Vec::new(),
            routes: Vec::new(),
            bandwidths: Bandwidths::default(),
            connections: BTreeMap::new(),
            next_connection: 0,
            listeners: BTreeMap::new(),
            sockets: BTreeMap::new(),
            datagrams_sent: 0,
            trace,
            fault_counts: FaultCounts::new(),
            traffic: Traffic::default(),
            has_player_networks,
            anomalies: Vec::new(),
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

    pub(crate) fn add_machine(&self, ip: IpAddr, latency: (Duration, Duration), is_client: bool) {
        self.with(|state| {
            let count = state.machines.len();
            let mut routes = vec![Route::new(latency); (count + 1) * (count + 1)];
            for (at, route) in state.routes.drain(..).enumerate() {
                routes[at + at / count] = route;
            }
            state.routes = routes;
            state.machines.push(MachineState {
                ip: Some(ip),
                is_player: is_client && state.has_player_networks,
                ..MachineState::default()
            });
            for other in 0..count {
                if state.machines[other].is_player || state.machines[count].is_player {
                    for at in [
                        state.route_index(other, count),
                        state.route_index(count, other),
                    ] {
                        state.routes[at].make_player();
                    }
                }
            }
            state.update_links(count, self.now());
        });
    }

    /// Limits the bandwidth of a machine that has no connections yet.
    pub(crate) fn set_bandwidth(&self, machine: usize, bytes_per_second: u64) {
        self.with(|state| state.bandwidths.set(machine, bytes_per_second));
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

    /// Puts a proxy in front of the nodes' port on a machine, and resets the connections that bypass it.
    pub(crate) fn add_proxy(&self, machine: usize) {
        let now = self.now();
        self.with(|state| {
            state.machines[machine].has_proxy = true;
            for connection in state.connections.values_mut() {
                let is_affected = connection.sides.iter().any(|it| it.machine == machine);
                if is_affected && connection.sides[1].addr.port() == PORT && !connection.is_proxied
                {
                    connection.reset(now, &mut state.woken);
                }
            }
        });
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
                let dropped_packets = state.routes[at].set_drops_large_packets(false);
                state.routes[at].heal();
                if was_limited {
                    state.release_throttled(from, to, now);
                }
                if was_blocked || dropped_packets {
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

    pub(crate) fn received(&self, machine: usize) -> Received {
        self.with(|state| state.machines[machine].received)
    }

    /// Reads the trace.
    pub(crate) fn trace<T>(&self, read: impl FnOnce(&mut Trace) -> T) -> T {
        self.with(|state| read(&mut state.trace))
    }

    // Operations for sockets.

    /// A random index into this many items.
    pub(crate) fn random(&self, count: usize) -> usize {
        self.with(|state| state.rng.below(count.max(1) as u64) as usize)
    }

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

    fn with<T>(&self, act: impl FnOnce(&mut State) -> T) -> T {
        let mut state = self.state.lock().unwrap_or_else(PoisonError::into_inner);
        let result = act(&mut state);
        let woken = std::mem::take(&mut state.woken);
        let anomalies = std::mem::take(&mut state.anomalies);
        drop(state);
        anomalies.iter().for_each(Anomaly::record);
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

    /// Whether a socket on this port has the behaviour that `player_networks` adds. A node's own
    /// traffic never has, so that it is the same in all simulations.
    fn is_realistic(&self, addr: SocketAddr) -> bool {
        self.has_player_networks && addr.port() != PORT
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
}

impl Anomaly {
    fn record(&self) {
        if let Some(context) = context::current() {
            let sender = context.timeline.borrow().lanes[self.from].name.clone();
            let text = format!("from {sender}: {}", self.text);
            context.record(EntryKind::Network, Some(self.to), text);
        }
    }
}

impl MachineState {
    fn next_port(&mut self) -> u16 {
        let port = FIRST_PORT + self.ports_used % (u16::MAX - FIRST_PORT);
        self.ports_used = self.ports_used.wrapping_add(1);
        port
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
