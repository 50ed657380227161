//! A node's process: the production cores, driven by the simulated network and clock.
//!
//! It is called with each input (a datagram, a segment or a timer) and acts on the [`Net`]. The
//! cluster core's outputs are executed here, and the presence layer's by the [`Shell`]. The limit
//! on incarnations, which comes from the datagram size, is not modelled.

#![allow(clippy::redundant_closure_for_method_calls)] // `Protocol::method` fixes the lifetime

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use headcount::ClusterPresence;
use headcount::config::Limits;
use headcount::membership::{Member, MemberState};
use headcount::node::{FINISH_DEADLINE, FLUSH_INTERVAL, LEAVE_DEADLINE};
use headcount_cluster::core::tcp_fallback::{GossipRoute, TcpFallback};
use headcount_cluster::core::{Core, DialResult, Output, Phase};
use headcount_cluster::link::frame::ControlFrame;
use headcount_cluster::link::handshake::{Hello, HelloReply, Intent, PROTOCOL_MAX};
use headcount_cluster::{
    Class, ClusterClock, ClusterConfig, ClusterEvent, ClusterIdentity, Link, Origin, WallClock,
};
use rand::SeedableRng;
use rand::rngs::SmallRng;

use super::clock::MachineClock;
use super::connection::Endpoint;
use super::event::{PORT_CLOSED, Segment, Timer};
use super::gossip::{Gossip, Incarnation, Message};
use super::idle::IdleConnections;
use super::net::Net;
use super::shell::{Scheduler, Shell};

/// A process. Times are in microseconds since the world started.
#[derive(Debug)]
pub(crate) struct Process {
    node: u32,
    /// The process's unique id in the world.
    id: u32,
    config: Rc<ClusterConfig>,
    limits: Limits,
    machine_clock: Arc<MachineClock>,
    /// The machine's clock with the cluster's correction applied.
    clock: Arc<ClusterClock>,
    seed: u64,
    rng: SmallRng,
    core: Core,
    /// When the core is called next.
    wakes_at: Option<u64>,
    /// The core's number and the intent of each pending connection attempt.
    dials: BTreeMap<Endpoint, (u64, Intent)>,
    idle: IdleConnections,
    /// All of its incarnations so far.
    origins: Vec<Origin>,
    /// The exits that it has reported, and the world has yet to check.
    exits: Vec<Origin>,
    links: BTreeMap<Endpoint, Link>,
    /// The connections of links, by their numbers.
    endpoints: BTreeMap<u64, Endpoint>,
    /// Set once gossip has started.
    gossip: Option<Gossip>,
    tcp_fallback: TcpFallback,
    shell: Option<Shell>,
    leaving: Option<LeavePhase>,
    /// Whether it has ended by itself.
    has_ended: bool,
}

/// The phases of a graceful leave, as in `Node::leave`.
#[derive(Debug)]
enum LeavePhase {
    /// Waiting for open calls to complete.
    Finishing { since: u64 },
    /// Flushing writes to peers.
    Flushing { until: u64 },
    /// Sending leave messages.
    Announcing,
}

/// What a process is started with.
#[derive(Debug)]
pub(crate) struct ProcessParams {
    pub(crate) node: u32,
    pub(crate) process_id: u32,
    pub(crate) config: Rc<ClusterConfig>,
    pub(crate) limits: Limits,
    pub(crate) clock: Arc<MachineClock>,
    pub(crate) seed: u64,
}

impl Process {
    /// Starts the process, which first contacts its seed nodes.
    pub(crate) fn start(params: ProcessParams, net: &Net) -> Self {
        let ProcessParams {
            node,
            process_id,
            config,
            limits,
            clock,
            seed,
        } = params;
        let mut core = Core::new(Rc::clone(&config), from_micros(net.now), clock.now(), seed);
        core.start();
        Self {
            node,
            id: process_id,
            config,
            limits,
            clock: Arc::new(ClusterClock::new(Arc::clone(&clock) as _)),
            machine_clock: clock,
            seed,
            // Invert the seed, so that this stream differs from the core's.
            rng: SmallRng::seed_from_u64(!seed),
            core,
            wakes_at: None,
            dials: BTreeMap::new(),
            idle: IdleConnections::default(),
            origins: Vec::new(),
            exits: Vec::new(),
            links: BTreeMap::new(),
            endpoints: BTreeMap::new(),
            gossip: None,
            tcp_fallback: TcpFallback::default(),
            shell: None,
            leaving: None,
            has_ended: false,
        }
    }

    /// The process's unique id in the world.
    pub(crate) fn id(&self) -> u32 {
        self.id
    }

    /// A presence handle, from when the node is listening until it starts to leave.
    pub(crate) fn presence(&self) -> Option<&ClusterPresence> {
        self.shell
            .as_ref()
            .filter(|_| self.leaving.is_none())
            .map(Shell::presence)
    }

    /// The node's current incarnation.
    pub(crate) fn me(&self) -> &Member {
        self.core.me()
    }

    /// The others that are not Gone, by name.
    pub(crate) fn members(&self) -> impl Iterator<Item = (&Member, MemberState)> {
        self.core.members()
    }

    /// The peers that it is linked to, sorted.
    pub(crate) fn linked(&self) -> Vec<Member> {
        self.core.links().map(|link| link.peer().clone()).collect()
    }

    pub(crate) fn is_leaving(&self) -> bool {
        self.leaving.is_some()
    }

    /// Whether it has left, or was superseded.
    pub(crate) fn has_ended(&self) -> bool {
        self.has_ended
    }

    /// Whether this is one of its incarnations.
    pub(crate) fn has_been(&self, origin: Origin) -> bool {
        self.origins.contains(&origin)
    }

    /// Takes the exits that it has reported since the last call.
    pub(crate) fn take_exits(&mut self) -> Vec<Origin> {
        std::mem::take(&mut self.exits)
    }

    /// Handles a datagram.
    pub(crate) fn handle_datagram(&mut self, net: &mut Net, from: u32, message: &Message) {
        let Some(gossip) = &mut self.gossip else {
            return;
        };
        if let Message::Probe(probe) = message {
            return self.core.handle_probe(addr_of(from), *probe);
        }
        self.tcp_fallback.record_datagram(addr_of(from));
        if let Some(reply) = gossip.handle(net.now, message) {
            net.send_datagram(self.node, from, reply);
        }
    }

    /// Handles a segment of a connection.
    pub(crate) fn handle_segment(&mut self, net: &mut Net, to: Endpoint, segment: Segment) {
        if self.idle.contains(to) {
            return self.idle.handle_segment(&mut self.core, net, to, &segment);
        }
        match segment {
            // This process has given up the connection during its handshake.
            Segment::Greeting(_) | Segment::StillRunning => {}
            Segment::Hello(hello) => self.handle_hello(net, to, &hello),
            Segment::HelloReply(reply) => self.finish_dial(net, to, (*reply).into()),
            Segment::Frame(class, payload) => self.handle_frame(net, to, class, &payload),
            Segment::Gossip(message) => {
                let (Some(link), Some(gossip)) = (self.links.get(&to), &mut self.gossip) else {
                    return;
                };
                link.record_received(from_micros(net.now));
                if let Some(reply) = gossip.handle(net.now, &message) {
                    net.send(to, Segment::Gossip(reply));
                }
            }
            Segment::Close(reason) => {
                let outcome = match reason {
                    PORT_CLOSED => DialResult::PortClosed(reason.to_owned()),
                    _ => DialResult::Unreachable(reason.to_owned()),
                };
                self.finish_dial(net, to, outcome);
                if let Some(link) = self.links.get(&to) {
                    self.core.handle_lost(from_micros(net.now), link, reason);
                }
                net.close(to, reason);
            }
        }
    }

    /// Handles an expired timer.
    pub(crate) fn handle_timer(&mut self, net: &mut Net, timer: Timer) {
        match timer {
            Timer::Core(at) => {
                if self.wakes_at == Some(at) {
                    self.wakes_at = None;
                    self.record_partial_reads(net);
                    self.core.handle_time(from_micros(net.now));
                }
            }
            Timer::GossipRound => self.gossip_round(net),
            Timer::Deadlines => self.run_shell(net, Shell::check_deadlines),
            Timer::ReadQuorum => self.run_shell(net, Shell::reset_read_quorum),
            Timer::Work => self.run_shell(net, Shell::continue_work),
            Timer::ConnectTimeout(end) => {
                if self.dials.contains_key(&end) {
                    self.finish_dial(
                        net,
                        end,
                        DialResult::Unreachable("nothing answered in time".to_owned()),
                    );
                }
            }
            Timer::Writable(end) => self.write(net, end),
            Timer::Leave => self.continue_leave(net),
        }
    }

    /// Performs all pending work. Call it after every input, and after polling jobs.
    pub(crate) fn run_pending(&mut self, net: &mut Net) {
        loop {
            self.drain_core(net);
            if !self.pump(net) {
                break;
            }
        }
        if let Some(shell) = &mut self.shell {
            shell.schedule_timers(&mut |after, timer| {
                net.schedule_timer(net.now + micros(after), self.node, self.id, timer);
            });
        }
        if matches!(self.leaving, Some(LeavePhase::Announcing))
            && self.core.leave_outcome().is_some()
        {
            self.has_ended = true;
        }
        self.wake_core(net);
    }

    fn wake_core(&mut self, net: &mut Net) {
        // Round up, or the core would be woken early and request the same time again.
        let due = self
            .core
            .next_wake()
            .map(|at| at.as_nanos().div_ceil(1_000) as u64);
        if let Some(at) = due.filter(|at| self.wakes_at.is_none_or(|planned| *at < planned)) {
            self.wakes_at = Some(at);
            self.schedule_at(net, at.max(net.now), Timer::Core(at));
        }
    }

    fn drain_core(&mut self, net: &mut Net) {
        while let Some(output) = self.core.poll_output() {
            self.execute(net, output);
        }
    }

    fn execute(&mut self, net: &mut Net, output: Output) {
        match output {
            Output::Resolve { name, .. } => unreachable!("{name} is not an IP address"),
            Output::Dial { number, to, hello } => {
                let intent = hello.intent;
                let end = net.dial(self.node, self.id, node_at(to), Segment::Hello(hello));
                self.dials.insert(end, (number, intent));
                self.schedule_after(net, self.config.connect_timeout, Timer::ConnectTimeout(end));
            }
            Output::StartGossip => self.start_gossip(net),
            Output::GossipWith(addr) => {
                if let Some(syn) = self.gossip.as_ref().map(|gossip| gossip.syn(net.now)) {
                    self.send_syn(net, addr, syn);
                }
            }
            Output::SendProbe(addr, probe) => {
                net.send_datagram(self.node, node_at(addr), Message::Probe(probe));
            }
            Output::PublishLeft => {
                if let Some(gossip) = &mut self.gossip {
                    gossip.announce_left();
                }
            }
            Output::PublishBrokenLinks(broken) => {
                if let Some(gossip) = &mut self.gossip {
                    gossip.announce_links(|it| it.broken = broken, &mut net.incarnations);
                }
            }
            Output::PublishWorkingLinks(working) => {
                if let Some(gossip) = &mut self.gossip {
                    gossip.announce_links(|it| it.working = working, &mut net.incarnations);
                }
            }
            Output::CorrectClock(by_ms) => self.clock.set_correction(by_ms),
            Output::Send(link) => {
                if let Some(end) = self.endpoints.get(&link.number()) {
                    self.write(net, *end);
                }
            }
            Output::Close(link) => self.close_link(net, &link),
            Output::CloseIdle(number) => self.idle.close(net, number),
            Output::Emit(event) => {
                if let ClusterEvent::MemberExited(origin) = event {
                    self.exits.push(origin);
                }
                self.has_ended |= matches!(event, ClusterEvent::Superseded { .. });
                self.notify_shell(net, event);
            }
            Output::Started(result) => self.has_ended |= result.is_err(),
        }
    }

    fn schedule_at(&self, net: &mut Net, at: u64, timer: Timer) {
        net.schedule_timer(at, self.node, self.id, timer);
    }

    fn schedule_after(&self, net: &mut Net, span: Duration, timer: Timer) {
        self.schedule_at(net, net.now + micros(span), timer);
    }

    // ---- gossip

    fn start_gossip(&mut self, net: &mut Net) {
        self.origins.push(self.core.me().origin());
        net.incarnations
            .push(Incarnation::new(self.core.me().clone()));
        self.gossip = Some(Gossip::new(net.incarnations.len() as u32 - 1, &self.config));
        if self.shell.is_none() {
            self.shell = Some(Shell::new(
                self.core.me(),
                self.limits.clone(),
                Arc::clone(&self.clock) as _,
                self.seed,
            ));
            self.schedule_at(net, net.now, Timer::GossipRound);
        }
        self.core.handle_gossip_started();
    }

    fn gossip_round(&mut self, net: &mut Net) {
        self.schedule_after(net, self.config.gossip_interval, Timer::GossipRound);
        self.send_table(net);
        if let Some(live) = self
            .gossip
            .as_mut()
            .and_then(|gossip| gossip.detect_failures(net.now, &net.incarnations))
        {
            self.core.handle_live(from_micros(net.now), &live);
        }
        self.core
            .handle_round(from_micros(net.now), self.machine_clock.now());
        if let Some(gossip) = &self.gossip {
            let heartbeats = gossip.heartbeats(&net.incarnations);
            self.core
                .handle_heartbeats(from_micros(net.now), &heartbeats);
        }
        self.drain_core(net);
        if let Some(shell) = &self.shell {
            shell.driver.drive(|core| core.handle_gossip());
            shell.shared().wake();
        }
        self.run_shell(net, Shell::start_work);
    }

    fn send_table(&mut self, net: &mut Net) {
        let Some(gossip) = &mut self.gossip else {
            return;
        };
        let chosen: [Option<u32>; 4] = {
            let mut chosen = gossip.round(&mut self.rng);
            std::array::from_fn(|_| chosen.next())
        };
        let syn = gossip.syn(net.now);
        for id in chosen.into_iter().flatten() {
            let addr = net.incarnations[id as usize].member.addr;
            if node_at(addr) != self.node {
                self.send_syn(net, addr, syn.clone());
            }
        }
    }

    /// Sends the gossip table to a node, also over the link if datagrams go unanswered.
    fn send_syn(&mut self, net: &mut Net, addr: SocketAddr, syn: Message) {
        let link = self
            .links
            .iter()
            .find(|(_, link)| link.peer().addr == addr)
            .map(|(end, _)| *end);
        if self.tcp_fallback.route_request(addr) != GossipRoute::Datagram
            && let Some(end) = link
        {
            net.send(end, Segment::Gossip(syn.clone()));
        }
        net.send_datagram(self.node, node_at(addr), syn);
    }

    // ---- connections

    /// Replies to a hello, and starts a link or an idle connection if the peer requested one and is accepted.
    fn handle_hello(&mut self, net: &mut Net, end: Endpoint, hello: &Hello) {
        if let Some(half) = net.connections.half_mut(end) {
            half.process_id = Some(self.id);
        }
        let reply = self.core.handle_hello(hello, PROTOCOL_MAX);
        let accepted_as = match &reply {
            HelloReply::Accepted { member, .. } if hello.intent == Intent::Link => {
                Some(member.clone())
            }
            HelloReply::Accepted { .. } | HelloReply::Refused(_) | HelloReply::Unrelated { .. } => {
                None
            }
        };
        let is_idle = hello.intent == Intent::Idle && matches!(reply, HelloReply::Accepted { .. });
        net.send(end, Segment::HelloReply(Box::new(reply)));
        if is_idle {
            return self
                .idle
                .open(&mut self.core, net, end, hello.member.clone());
        }
        let link = accepted_as.and_then(|me| {
            self.core
                .handle_accepted(from_micros(net.now), &me, &hello.member, PROTOCOL_MAX)
        });
        self.attach_link(net, end, link);
    }

    fn finish_dial(&mut self, net: &mut Net, end: Endpoint, outcome: DialResult) {
        if let Some((number, intent)) = self.dials.remove(&end) {
            if let (DialResult::Accepted { member, .. }, Intent::Idle) = (&outcome, intent) {
                self.idle.open(&mut self.core, net, end, member.clone());
            }
            let link = self
                .core
                .handle_dial_result(from_micros(net.now), number, outcome);
            if !self.idle.contains(end) {
                self.attach_link(net, end, link);
            }
        }
    }

    /// Attaches a link to a connection, or closes the connection if there is none.
    fn attach_link(&mut self, net: &mut Net, end: Endpoint, link: Option<Link>) {
        match link {
            Some(link) => {
                self.endpoints.insert(link.number(), end);
                self.links.insert(end, link);
                self.write(net, end);
            }
            None => net.close(end, "the handshake is finished"),
        }
    }

    fn close_link(&mut self, net: &mut Net, link: &Link) {
        if let Some(end) = self.endpoints.remove(&link.number()) {
            self.links.remove(&end);
            net.close(end, "the link was closed");
        }
    }

    fn handle_frame(&mut self, net: &mut Net, to: Endpoint, class: Class, payload: &Bytes) {
        let Some(link) = self.links.get(&to).cloned() else {
            return;
        };
        let now = from_micros(net.now);
        link.record_received(now);
        match class {
            Class::Stream | Class::Bulk => {
                let is_running = self.core.phase() == Phase::Running;
                let Some(shell) = self
                    .shell
                    .as_ref()
                    .filter(|_| is_running && !link.is_closed())
                else {
                    return;
                };
                if shell.handle_frame(link.peer().origin(), payload) {
                    self.run_shell(net, Shell::start_work);
                } else {
                    self.core
                        .handle_lost(now, &link, "a frame could not be decoded");
                }
            }
            Class::Control => match ControlFrame::parse(payload) {
                // In this world, gossip has its own kind of segment.
                Ok(ControlFrame::Heartbeat | ControlFrame::Gossip(_)) => {}
                Ok(ControlFrame::Ping(number)) => {
                    self.core
                        .handle_ping(now, &link, number, self.machine_clock.now());
                }
                Ok(ControlFrame::Pong {
                    ping,
                    wall,
                    correction,
                }) => {
                    self.core.handle_pong(
                        now,
                        &link,
                        ping,
                        (wall, correction),
                        self.machine_clock.now(),
                    );
                }
                Ok(ControlFrame::Identity(identity)) => self.core.handle_identity(&identity),
                Ok(ControlFrame::CheckRequest { member, check }) => {
                    self.core.handle_check_request(now, &link, member, check);
                }
                Ok(ControlFrame::CheckConfirmed { member, check }) => {
                    self.core.handle_check_confirmed(now, &link, member, check);
                }
                Ok(ControlFrame::Leave) => self.core.handle_peer_leave(now, &link),
                Ok(ControlFrame::LeaveAck) => link.mark_leave_acked(),
                Err(_) => self
                    .core
                    .handle_lost(now, &link, "a control frame could not be decoded"),
            },
        }
    }

    /// Sends a link's queued frames while the window allows, and closes the connection after a
    /// confirmed leave message.
    fn write(&mut self, net: &mut Net, end: Endpoint) {
        let Some(link) = self.links.get(&end) else {
            return;
        };
        let mut outbox = link.outbox_mut();
        while net.has_window(end) {
            let Some((class, payload)) = outbox.pop() else {
                break;
            };
            net.send(end, Segment::Frame(class, payload));
            link.record_sent(from_micros(net.now));
        }
        let (is_writable, is_finished) = (outbox.take_writable(), outbox.is_finished());
        drop(outbox);
        if let Some(shell) = self.shell.as_ref().filter(|_| is_writable) {
            shell.shared().wake();
        }
        if is_finished && link.is_leave_acked() {
            let link = link.clone();
            self.close_link(net, &link);
        }
    }

    /// Counts partial segments as activity, because a segment behind a bandwidth limit arrives byte
    /// by byte.
    fn record_partial_reads(&self, net: &Net) {
        if net.has_bandwidth_limit() {
            for (end, link) in &self.links {
                link.record_received(from_micros(
                    net.silent_since(*end, micros(link.last_received())),
                ));
            }
        }
    }

    // ---- the presence layer

    fn notify_shell(&mut self, net: &mut Net, event: ClusterEvent) {
        if let Some(shell) = &mut self.shell {
            shell.handle_event(event);
            self.run_shell(net, Shell::start_work);
        }
    }

    fn run_shell(&mut self, net: &mut Net, work: fn(&mut Shell, Scheduler<'_>)) {
        if let Some(shell) = &mut self.shell {
            work(shell, &mut |after, timer| {
                net.schedule_timer(net.now + micros(after), self.node, self.id, timer);
            });
        }
    }

    /// Sends pending frames on all links with room. Returns whether the state had signalled any
    /// work.
    fn pump(&mut self, net: &mut Net) -> bool {
        let Some(pumped) = self.shell.as_ref().and_then(Shell::pump) else {
            return false;
        };
        for link in pumped.filled {
            if let Some(end) = self.endpoints.get(&link.number()) {
                self.write(net, *end);
            }
        }
        for link in pumped.overloaded {
            self.core
                .handle_lost(from_micros(net.now), &link, "the peer is not reading");
        }
        if pumped.assumes_clock {
            self.core.trust_clock();
        }
        if pumped.is_ready {
            self.core.establish_identity(&ClusterIdentity::default());
            self.core.mark_ready();
        }
        for (origin, reason) in pumped.gone {
            self.core.declare_gone(from_micros(net.now), origin, reason);
        }
        true
    }

    // ---- graceful leave

    /// Starts a graceful leave. Returns `false` if the process is already leaving or has not
    /// started.
    pub(crate) fn leave(&mut self, net: &mut Net) -> bool {
        let Some(shell) = self.shell.as_ref().filter(|_| self.leaving.is_none()) else {
            return false;
        };
        shell.driver.drive(|core| core.drain_calls());
        self.leaving = Some(LeavePhase::Finishing { since: net.now });
        self.schedule_at(net, net.now, Timer::Leave);
        true
    }

    fn continue_leave(&mut self, net: &mut Net) {
        if let (Some(LeavePhase::Finishing { since }), Some(shell)) = (&self.leaving, &self.shell) {
            if net.now < since + micros(FINISH_DEADLINE)
                && !shell.driver.drive(|core| core.drain_calls())
            {
                return self.schedule_after(net, FLUSH_INTERVAL, Timer::Leave);
            }
            shell.driver.drive(|core| core.close());
            self.leaving = Some(LeavePhase::Flushing {
                until: since + micros(LEAVE_DEADLINE / 2),
            });
        }
        let (Some(LeavePhase::Flushing { until }), Some(shell)) = (&self.leaving, &self.shell)
        else {
            return;
        };
        if net.now < *until && !shell.shared().read(|state, _| state.is_flushed()) {
            self.schedule_after(net, FLUSH_INTERVAL, Timer::Leave);
        } else {
            self.core.leave(from_micros(net.now), LEAVE_DEADLINE / 2);
            self.leaving = Some(LeavePhase::Announcing);
        }
    }
}

/// Converts microseconds to the core's time.
fn from_micros(micros: u64) -> Duration {
    Duration::from_micros(micros)
}

/// Converts a duration to microseconds.
fn micros(span: Duration) -> u64 {
    span.as_micros() as u64
}

/// The index of the machine with this address.
fn node_at(addr: SocketAddr) -> u32 {
    match addr {
        SocketAddr::V4(addr) => u32::from(*addr.ip()) - u32::from(FIRST_IP),
        SocketAddr::V6(_) => unreachable!("the core world uses only IPv4 addresses"),
    }
}

/// The address of the first machine; the others follow.
const FIRST_IP: std::net::Ipv4Addr = std::net::Ipv4Addr::new(10, 0, 0, 1);

/// The address of a machine.
pub(super) fn addr_of(node: u32) -> SocketAddr {
    let ip = std::net::Ipv4Addr::from(u32::from(FIRST_IP) + node);
    SocketAddr::from((ip, 7946))
}
