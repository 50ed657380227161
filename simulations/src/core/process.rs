//! A node's process: the production cores, driven by the simulated network and clock.
//!
//! It is called with each input (a datagram, a segment or a timer) and acts on the [`Net`]. The cluster core's outputs
//! are executed here, and the presence layer's by the [`Shell`]. The limit on incarnations, which comes from the
//! datagram size, is not modelled.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use headcount::node::{FINISH_DEADLINE, FLUSH_INTERVAL, LEAVE_DEADLINE};
use headcount::{ClusterPresence, Limits, Member, MemberState};
use headcount_cluster::core::detour::{Ask, Detour};
use headcount_cluster::core::{Core, Output, Phase, Reached};
use headcount_cluster::link::frame::ControlFrame;
use headcount_cluster::link::handshake::{Answer, Hello, Intent, PROTOCOL_MAX};
use headcount_cluster::{Class, ClusterClock, ClusterConfig, ClusterEvent, Link, WallClock};
use headcount_presence::core::State;
use rand::SeedableRng;
use rand::rngs::SmallRng;

use super::clock::MachineClock;
use super::connection::End;
use super::event::{Piece, Timer};
use super::gossip::{Gossip, Incarnation, Message};
use super::net::Net;
use super::shell::{CallLater, Shell};

/// A process. Times are in microseconds since the world started.
#[derive(Debug)]
pub(crate) struct Process {
    node: u32,
    /// The process's unique id in the world.
    life: u32,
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
    /// The core's call number for each pending connection attempt.
    calls: BTreeMap<End, u64>,
    links: BTreeMap<End, Link>,
    /// The connections of links, by their numbers.
    ends: BTreeMap<u64, End>,
    /// Set once gossip has started.
    gossip: Option<Gossip>,
    detour: Detour,
    shell: Option<Shell>,
    leaving: Option<Leaving>,
    /// Whether it has ended by itself.
    has_ended: bool,
}

/// The phases of a graceful leave, as in `Node::leave`.
#[derive(Debug)]
enum Leaving {
    /// Waiting for open calls to complete.
    Finishing { since: u64 },
    /// Flushing writes to peers.
    Flushing { until: u64 },
    /// Sending goodbyes.
    Parting,
}

/// What a process is started with.
#[derive(Debug)]
pub(crate) struct Birth {
    pub(crate) node: u32,
    pub(crate) life: u32,
    pub(crate) config: Rc<ClusterConfig>,
    pub(crate) limits: Limits,
    pub(crate) clock: Arc<MachineClock>,
    pub(crate) seed: u64,
}

impl Process {
    /// Starts the process, which first contacts its seed nodes.
    pub(crate) fn start(birth: Birth, net: &Net) -> Self {
        let Birth { node, life, config, limits, clock, seed } = birth;
        let mut core = Core::new(Rc::clone(&config), time(net.now), clock.now(), seed);
        core.start();
        Self {
            node,
            life,
            config,
            limits,
            clock: Arc::new(ClusterClock::new(Arc::clone(&clock) as _)),
            machine_clock: clock,
            seed,
            // Invert the seed, so that this stream differs from the core's.
            rng: SmallRng::seed_from_u64(!seed),
            core,
            wakes_at: None,
            calls: BTreeMap::new(),
            links: BTreeMap::new(),
            ends: BTreeMap::new(),
            gossip: None,
            detour: Detour::default(),
            shell: None,
            leaving: None,
            has_ended: false,
        }
    }

    /// The process's unique id in the world.
    pub(crate) fn life(&self) -> u32 {
        self.life
    }

    /// A presence handle, from when the node is listening until it starts to leave.
    pub(crate) fn presence(&self) -> Option<&ClusterPresence> {
        self.shell.as_ref().filter(|_| self.leaving.is_none()).map(Shell::presence)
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

    /// Whether it has left, or was superseded.
    pub(crate) fn has_ended(&self) -> bool {
        self.has_ended
    }

    /// Handles a datagram.
    pub(crate) fn handle_datagram(&mut self, net: &mut Net, from: u32, message: &Message) {
        self.detour.heard(addr_of(from));
        let Some(gossip) = &mut self.gossip else { return };
        if let Some(answer) = gossip.handle(net.now, message) {
            net.send_datagram(self.node, from, answer);
        }
    }

    /// Handles a segment of a connection.
    pub(crate) fn handle_piece(&mut self, net: &mut Net, to: End, piece: Piece) {
        match piece {
            Piece::Hello(hello) => self.answer(net, to, &hello),
            Piece::Answer(answer) => {
                let reached = match *answer {
                    Answer::Accepted { member, version } => Reached::Accepted(member, version),
                    Answer::Refused(refusal) => Reached::Refused(refusal),
                };
                self.call_over(net, to, reached);
            }
            Piece::Frame(class, payload) => self.take_frame(net, to, class, &payload),
            Piece::Gossip(message) => {
                let (Some(link), Some(gossip)) = (self.links.get(&to), &mut self.gossip) else { return };
                link.heard(time(net.now));
                if let Some(answer) = gossip.handle(net.now, &message) {
                    net.send(to, Piece::Gossip(answer));
                }
            }
            Piece::End(reason) => {
                self.call_over(net, to, Reached::Nobody(reason.to_owned()));
                if let Some(link) = self.links.get(&to) {
                    self.core.handle_lost(time(net.now), link, reason);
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
                    self.listen_closely(net);
                    self.core.handle_time(time(net.now));
                }
            }
            Timer::Round => self.gossip_round(net),
            Timer::Deadlines => self.work(net, Shell::look_at_deadlines),
            Timer::Confirmations => self.work(net, Shell::release_confirmations),
            Timer::Work => self.work(net, Shell::go_on_working),
            Timer::CallOver(end) => {
                if self.calls.contains_key(&end) {
                    self.call_over(net, end, Reached::Nobody("nothing answered in time".to_owned()));
                }
            }
            Timer::Writable(end) => self.write(net, end),
            Timer::Leave => self.go_on_leaving(net),
        }
    }

    /// Performs all pending work. Call it after every input, and after polling jobs.
    pub(crate) fn follow_up(&mut self, net: &mut Net) {
        loop {
            self.obey_core(net);
            if !self.pump(net) {
                break;
            }
        }
        if let Some(shell) = &mut self.shell {
            shell.watch_time(&mut |after, timer| net.call_at(net.now + micros(after), self.node, self.life, timer));
        }
        if matches!(self.leaving, Some(Leaving::Parting)) && self.core.parting().is_some() {
            self.has_ended = true;
        }
        self.wake_core(net);
    }

    fn wake_core(&mut self, net: &mut Net) {
        // Round up, or the core would be woken early and request the same time again.
        let due = self.core.next_wake().map(|at| at.as_nanos().div_ceil(1_000) as u64);
        if let Some(at) = due.filter(|at| self.wakes_at.is_none_or(|planned| *at < planned)) {
            self.wakes_at = Some(at);
            self.call_at(net, at.max(net.now), Timer::Core(at));
        }
    }

    fn obey_core(&mut self, net: &mut Net) {
        while let Some(output) = self.core.poll_output() {
            self.carry_out(net, output);
        }
    }

    fn carry_out(&mut self, net: &mut Net, output: Output) {
        match output {
            Output::Resolve { name, .. } => unreachable!("{name} is not an IP address"),
            Output::Call { number, to, hello } => {
                let end = net.dial(self.node, self.life, node_at(to), Piece::Hello(hello));
                self.calls.insert(end, number);
                self.call_after(net, self.config.connect_timeout, Timer::CallOver(end));
            }
            Output::Gossip => self.start_gossip(net),
            Output::Greet(addr) => {
                if let Some(syn) = self.gossip.as_ref().map(|gossip| gossip.syn(net.now)) {
                    self.ask(net, addr, syn);
                }
            }
            Output::SayLeft => {
                if let Some(gossip) = &mut self.gossip {
                    gossip.say_left();
                }
            }
            Output::SayBroken(broken) => {
                if let Some(gossip) = &mut self.gossip {
                    gossip.say_broken(broken, &mut net.incarnations);
                }
            }
            Output::CorrectClock(by_ms) => self.clock.correct(by_ms),
            Output::Send(link) => {
                if let Some(end) = self.ends.get(&link.number()) {
                    self.write(net, *end);
                }
            }
            Output::Close(link) => self.hang_up(net, &link),
            Output::Tell(event) => {
                self.has_ended |= matches!(event, ClusterEvent::Superseded { .. });
                self.tell(net, event);
            }
            Output::Started(result) => self.has_ended |= result.is_err(),
        }
    }

    fn call_at(&self, net: &mut Net, at: u64, timer: Timer) {
        net.call_at(at, self.node, self.life, timer);
    }

    fn call_after(&self, net: &mut Net, span: Duration, timer: Timer) {
        self.call_at(net, net.now + micros(span), timer);
    }

    // ---- gossip

    fn start_gossip(&mut self, net: &mut Net) {
        net.incarnations.push(Incarnation::new(self.core.me().clone()));
        self.gossip = Some(Gossip::new(net.incarnations.len() as u32 - 1, &self.config));
        if self.shell.is_none() {
            self.shell = Some(Shell::new(self.core.me(), self.limits.clone(), Arc::clone(&self.clock) as _, self.seed));
            self.call_at(net, net.now, Timer::Round);
        }
        self.core.handle_gossip_begun();
    }

    fn gossip_round(&mut self, net: &mut Net) {
        self.call_after(net, self.config.gossip_interval, Timer::Round);
        self.show_table(net);
        if let Some(live) = self.gossip.as_mut().and_then(|gossip| gossip.look(net.now, &net.incarnations)) {
            self.core.handle_live(time(net.now), &live);
        }
        self.core.handle_round(time(net.now), self.machine_clock.now());
        self.obey_core(net);
        if let Some(shell) = &self.shell {
            shell.shared().write(State::handle_gossip);
            shell.shared().wake();
        }
        self.work(net, Shell::start_work);
    }

    fn show_table(&mut self, net: &mut Net) {
        let Some(gossip) = &mut self.gossip else { return };
        let chosen: [Option<u32>; 4] = {
            let mut chosen = gossip.round(&mut self.rng);
            std::array::from_fn(|_| chosen.next())
        };
        let syn = gossip.syn(net.now);
        for id in chosen.into_iter().flatten() {
            let addr = net.incarnations[id as usize].member.addr;
            if node_at(addr) != self.node {
                self.ask(net, addr, syn.clone());
            }
        }
    }

    /// Sends the gossip table to a node, also over the link if datagrams go unanswered.
    fn ask(&mut self, net: &mut Net, addr: SocketAddr, syn: Message) {
        let link = self.links.iter().find(|(_, link)| link.peer().addr == addr).map(|(end, _)| *end);
        if self.detour.ask(addr) != Ask::ByDatagram
            && let Some(end) = link
        {
            net.send(end, Piece::Gossip(syn.clone()));
        }
        net.send_datagram(self.node, node_at(addr), syn);
    }

    // ---- connections

    /// Replies to a hello, and starts a link if the peer requested one and is accepted.
    fn answer(&mut self, net: &mut Net, end: End, hello: &Hello) {
        if let Some(half) = net.connections.half_mut(end) {
            half.life = Some(self.life);
        }
        let answer = self.core.handle_hello(hello, PROTOCOL_MAX);
        let as_me = match &answer {
            Answer::Accepted { member, .. } if hello.intent == Intent::Link => Some(member.clone()),
            Answer::Accepted { .. } | Answer::Refused(_) => None,
        };
        net.send(end, Piece::Answer(Box::new(answer)));
        let link = as_me.and_then(|me| self.core.handle_answered(time(net.now), &me, &hello.member, PROTOCOL_MAX));
        self.serve(net, end, link);
    }

    fn call_over(&mut self, net: &mut Net, end: End, reached: Reached) {
        if let Some(number) = self.calls.remove(&end) {
            let link = self.core.handle_called(time(net.now), number, reached);
            self.serve(net, end, link);
        }
    }

    /// Attaches a link to a connection, or closes the connection if there is none.
    fn serve(&mut self, net: &mut Net, end: End, link: Option<Link>) {
        match link {
            Some(link) => {
                self.ends.insert(link.number(), end);
                self.links.insert(end, link);
                self.write(net, end);
            }
            None => net.close(end, "the handshake is finished"),
        }
    }

    fn hang_up(&mut self, net: &mut Net, link: &Link) {
        if let Some(end) = self.ends.remove(&link.number()) {
            self.links.remove(&end);
            net.close(end, "the link was closed");
        }
    }

    fn take_frame(&mut self, net: &mut Net, to: End, class: Class, payload: &Bytes) {
        let Some(link) = self.links.get(&to).cloned() else { return };
        let now = time(net.now);
        link.heard(now);
        match class {
            Class::Stream | Class::Bulk => {
                let is_running = self.core.phase() == Phase::Running;
                let Some(shell) = self.shell.as_ref().filter(|_| is_running && !link.is_closed()) else { return };
                if shell.take_frame(link.peer().origin(), payload) {
                    self.work(net, Shell::start_work);
                } else {
                    self.core.handle_lost(now, &link, "a frame could not be decoded");
                }
            }
            Class::Control => match ControlFrame::parse(payload) {
                // In this world, gossip has its own kind of segment.
                Ok(ControlFrame::Heartbeat | ControlFrame::Gossip(_)) => {}
                Ok(ControlFrame::Ping(number)) => self.core.handle_ping(now, &link, number, self.machine_clock.now()),
                Ok(ControlFrame::Pong { ping, wall, correction }) => {
                    self.core.handle_pong(now, &link, ping, (wall, correction), self.machine_clock.now());
                }
                Ok(ControlFrame::Goodbye) => self.core.handle_goodbye(now, &link),
                Ok(ControlFrame::GoodbyeConfirmed) => link.confirm_goodbye(),
                Err(_) => self.core.handle_lost(now, &link, "a control frame could not be decoded"),
            },
        }
    }

    /// Sends a link's queued frames while the window allows, and closes the connection after a confirmed goodbye.
    fn write(&mut self, net: &mut Net, end: End) {
        let Some(link) = self.links.get(&end) else { return };
        let mut outbox = link.outbox_mut();
        while net.has_window(end) {
            let Some((class, payload)) = outbox.pop() else { break };
            net.send(end, Piece::Frame(class, payload));
            link.sent(time(net.now));
        }
        let (is_writable, is_finished) = (outbox.take_writable(), outbox.is_finished());
        drop(outbox);
        if let Some(shell) = self.shell.as_ref().filter(|_| is_writable) {
            shell.shared().wake();
        }
        if is_finished && link.goodbye_confirmed() {
            let link = link.clone();
            self.hang_up(net, &link);
        }
    }

    /// Counts partial segments as activity, because a segment behind a bandwidth limit arrives byte by byte.
    fn listen_closely(&self, net: &Net) {
        if net.is_narrow_somewhere() {
            for (end, link) in &self.links {
                link.heard(time(net.silent_since(*end, micros(link.last_heard()))));
            }
        }
    }

    // ---- the presence layer

    fn tell(&mut self, net: &mut Net, event: ClusterEvent) {
        if let Some(shell) = &mut self.shell {
            shell.take_event(event);
            self.work(net, Shell::start_work);
        }
    }

    fn work(&mut self, net: &mut Net, work: fn(&mut Shell, CallLater<'_>)) {
        if let Some(shell) = &mut self.shell {
            work(shell, &mut |after, timer| net.call_at(net.now + micros(after), self.node, self.life, timer));
        }
    }

    /// Sends pending frames on all links with room. Returns whether the state had signalled any work.
    fn pump(&mut self, net: &mut Net) -> bool {
        let Some(pumped) = self.shell.as_ref().and_then(Shell::pump) else { return false };
        for link in pumped.filled {
            if let Some(end) = self.ends.get(&link.number()) {
                self.write(net, *end);
            }
        }
        for link in pumped.overwhelmed {
            self.core.handle_lost(time(net.now), &link, "the peer is not reading");
        }
        if pumped.assumes_clock {
            self.core.assume_clock();
        }
        for (origin, reason) in pumped.gone {
            self.core.declare_gone(time(net.now), origin, reason);
        }
        true
    }

    // ---- graceful leave

    /// Starts a graceful leave. Returns `false` if the process is already leaving or has not started.
    pub(crate) fn leave(&mut self, net: &mut Net) -> bool {
        let Some(shell) = self.shell.as_ref().filter(|_| self.leaving.is_none()) else { return false };
        shell.shared().write(|state, _| state.finish_calls());
        self.leaving = Some(Leaving::Finishing { since: net.now });
        self.call_at(net, net.now, Timer::Leave);
        true
    }

    fn go_on_leaving(&mut self, net: &mut Net) {
        if let (Some(Leaving::Finishing { since }), Some(shell)) = (&self.leaving, &self.shell) {
            if net.now < since + micros(FINISH_DEADLINE) && !shell.shared().write(|state, _| state.finish_calls()) {
                return self.call_after(net, FLUSH_INTERVAL, Timer::Leave);
            }
            shell.shared().write(|state, _| state.close());
            self.leaving = Some(Leaving::Flushing { until: since + micros(LEAVE_DEADLINE / 2) });
        }
        let (Some(Leaving::Flushing { until }), Some(shell)) = (&self.leaving, &self.shell) else { return };
        if net.now < *until && !shell.shared().read(|state, _| state.is_flushed()) {
            self.call_after(net, FLUSH_INTERVAL, Timer::Leave);
        } else {
            self.core.leave(time(net.now), LEAVE_DEADLINE / 2);
            self.leaving = Some(Leaving::Parting);
        }
    }
}

/// Converts microseconds to the core's time.
fn time(micros: u64) -> Duration {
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
