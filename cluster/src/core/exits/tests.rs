use std::rc::Rc;

use super::*;
use crate::config::ClusterConfig;
use crate::core::fixtures::no_answer;
use crate::link::handshake::{Intent, PROTOCOL_MAX};
use crate::primitives::clock::WallMs;
use crate::primitives::id::NodeId;
use crate::primitives::member::MemberState;
use crate::primitives::probe::Probe;

const STEP: Duration = Duration::from_millis(10);
const SECOND: Duration = Duration::from_secs(1);

type Change = fn(&mut Greeting);

const REMOTE: [u8; 4] = [10, 0, 0, 2];
const LOCAL: [u8; 4] = [127, 0, 0, 1];

/// A node that has a link and an idle connection with one peer.
struct Harness {
    core: Core,
    peer: Member,
    link: Link,
    idle: u64,
    /// The result of every dial.
    port: DialResult,
    /// Whether the peer sends heartbeats on its link, and whether it answers probes.
    sends: bool,
    answers: bool,
    events: Vec<&'static str>,
    idle_dials: usize,
    closed: Vec<u64>,
}

fn refused() -> DialResult {
    DialResult::PortClosed(String::new())
}

impl Harness {
    fn new(ip: [u8; 4]) -> Self {
        Self::with(ip, |_| ())
    }

    /// `change` is applied to the peer's greeting.
    fn with(ip: [u8; 4], change: Change) -> Self {
        let config = ClusterConfig::new(NodeId::new("me").unwrap(), (ip, 1).into());
        let mut core = Core::new(Rc::new(config), Duration::ZERO, WallMs(1), 1);
        core.start();
        core.handle_gossip_started();
        let peer = Member {
            node: NodeId::new("peer").unwrap(),
            incarnation: Incarnation(1),
            addr: (ip, 2).into(),
        };
        let link = core.handle_accepted(core.now, &core.me.clone(), &peer, PROTOCOL_MAX);
        let mut harness = Self {
            core,
            peer: peer.clone(),
            link: link.unwrap(),
            idle: 0,
            port: no_answer(),
            sends: true,
            answers: false,
            events: Vec::new(),
            idle_dials: 0,
            closed: Vec::new(),
        };
        harness.idle = harness.greet(&peer, change);
        harness.run(SECOND);
        harness
    }

    fn greet(&mut self, peer: &Member, change: Change) -> u64 {
        let core = &mut self.core;
        let ours = core.greeting(Some(core.me.addr), peer.addr);
        let mut theirs = Greeting {
            local: Some(peer.addr),
            remote: core.me.addr,
            binds_advertised: true,
            first_incarnation: peer.incarnation,
        };
        change(&mut theirs);
        let number = core.handle_greeting(core.now, peer, Direction::Outbound, &ours, &theirs);
        self.execute();
        number.unwrap()
    }

    fn execute(&mut self) {
        while let Some(output) = self.core.poll_output() {
            match output {
                Output::Dial { number, hello, .. } => {
                    self.idle_dials += usize::from(hello.intent == Intent::Idle);
                    let port = self.port.clone();
                    self.core.handle_dial_result(self.core.now, number, port);
                }
                Output::SendProbe(..) if self.answers => self.receive_reply(),
                Output::CloseIdle(number) => self.closed.push(number),
                Output::Emit(ClusterEvent::MemberExited(origin)) => {
                    assert_eq!(origin, self.peer.origin());
                    self.events.push("exited");
                }
                Output::Emit(ClusterEvent::MemberCrashed(_)) => self.events.push("crashed"),
                Output::Emit(ClusterEvent::MemberDown(_)) => self.events.push("down"),
                Output::Emit(ClusterEvent::MemberGone(..)) => self.events.push("gone"),
                _ => {}
            }
        }
    }

    fn receive_reply(&mut self) {
        let reply = Probe {
            from: self.peer.origin(),
            to: self.core.me.origin(),
            is_reply: true,
        };
        self.core.handle_probe(self.peer.addr, reply);
    }

    fn run(&mut self, span: Duration) {
        let end = self.core.now + span;
        while self.core.now < end {
            let now = self.core.now + STEP;
            if self.sends {
                self.link.record_received(now);
            }
            self.core.handle_time(now);
            if now.as_millis().is_multiple_of(200) {
                let wall = WallMs(1 + now.as_millis() as u64);
                self.core.handle_round(now, wall);
            }
            self.execute();
        }
    }

    /// Lets time pass without an input. Then the process reads what its link has received.
    fn pause(&mut self, span: Duration) {
        self.core.now += span;
        self.link.record_received(self.core.now);
    }

    fn lose_link(&mut self) {
        self.core.handle_lost(self.core.now, &self.link, "closed");
        self.execute();
    }

    fn end_idle(&mut self, end: IdleEnd) {
        let origin = self.peer.origin();
        self.core
            .handle_idle_end(self.core.now, origin, self.idle, end);
        self.execute();
    }

    fn kill(&mut self) {
        self.lose_link();
        self.end_idle(IdleEnd::Fin);
    }

    /// Links with the next incarnation of the peer, and returns it.
    fn link_successor(&mut self, port: u16) -> Member {
        let mut successor = self.peer.clone();
        successor.incarnation = Incarnation(2);
        successor.addr.set_port(port);
        let (now, me) = (self.core.now, self.core.me.clone());
        self.core
            .handle_accepted(now, &me, &successor, PROTOCOL_MAX);
        self.execute();
        successor
    }

    fn exits_within(&mut self, span: Duration) -> bool {
        self.run(span);
        self.events.contains(&"exited")
    }

    fn ever_exits(mut self) -> bool {
        self.exits_within(20 * SECOND)
    }
}

#[test]
fn a_kill_is_reported_before_the_member_is_down_whether_or_not_its_address_remains() {
    for port in [refused(), no_answer()] {
        let mut harness = Harness::new(REMOTE);
        harness.port = port;
        harness.lose_link();
        harness.run(SECOND / 10);
        harness.end_idle(IdleEnd::Fin);
        harness.run(SECOND / 2);
        assert_eq!(harness.events, ["exited", "crashed", "down"]);
    }
}

#[test]
fn only_an_unannounced_fin_is_evidence_although_the_port_refuses_connections() {
    for end in [IdleEnd::Fin, IdleEnd::Announced, IdleEnd::Failed] {
        let mut harness = Harness::new(REMOTE);
        harness.port = refused();
        harness.lose_link();
        harness.end_idle(end);
        assert_eq!(harness.ever_exits(), end == IdleEnd::Fin, "{end:?}");
    }
}

#[test]
fn a_fin_is_no_evidence_unless_both_ends_see_the_same_addresses() {
    let changes: [Change; 4] = [
        |it| it.local = None,
        |it| it.local = Some(([10, 0, 0, 9], 2).into()),
        |it| it.remote.set_port(9),
        |it| it.remote.set_ip([127, 0, 0, 6].into()),
    ];
    for (change, ip) in changes
        .into_iter()
        .flat_map(|it| [(it, REMOTE), (it, LOCAL)])
    {
        let mut harness = Harness::with(ip, change);
        harness.port = refused();
        harness.kill();
        assert!(!harness.ever_exits());
    }
}

#[test]
fn a_member_that_answers_probes_or_keeps_its_link_has_not_exited() {
    for keeps_link in [false, true] {
        let mut harness = Harness::new(REMOTE);
        harness.end_idle(IdleEnd::Fin);
        if keeps_link {
            harness.run(5 * SECOND);
        } else {
            harness.answers = true;
        }
        harness.lose_link();
        harness.run(SECOND);
        harness.answers = false;
        assert!(!harness.ever_exits());
    }
}

#[test]
fn a_datagram_that_was_sent_before_the_exit_does_not_hide_it() {
    let mut harness = Harness::new(REMOTE);
    harness.kill();
    harness.run(SECOND / 10);
    harness.receive_reply();
    assert!(harness.exits_within(SECOND / 2));
}

#[test]
fn an_exit_is_reported_once_the_link_has_delivered_its_last_data() {
    let mut harness = Harness::new(REMOTE);
    harness.end_idle(IdleEnd::Fin);
    assert!(!harness.exits_within(3 * SECOND));
    harness.lose_link();
    assert!(harness.exits_within(SECOND / 10));
}

#[test]
fn a_fin_counts_only_shortly_after_the_loss_of_the_link() {
    for (delay, counts) in [(MAX_FIN_DELAY / 2, true), (MAX_FIN_DELAY, false)] {
        let mut harness = Harness::new(REMOTE);
        harness.port = refused();
        harness.lose_link();
        harness.run(delay);
        assert_eq!(harness.events, ["crashed", "down"]);
        harness.end_idle(IdleEnd::Fin);
        assert_eq!(harness.ever_exits(), counts);
    }
}

#[test]
fn the_fin_of_a_member_that_was_unresponsive_counts_only_on_this_machine() {
    for (ip, silence) in [
        (REMOTE, 3_500),
        (REMOTE, 5_000),
        (LOCAL, 5_000),
        (LOCAL, 200_000),
    ] {
        let mut harness = Harness::new(ip);
        harness.sends = false;
        harness.run(Duration::from_millis(silence));
        harness.link.record_received(harness.core.now);
        harness.kill();
        assert_eq!(harness.ever_exits(), ip == LOCAL, "{silence} ms");
    }
}

#[test]
fn a_fin_that_was_queued_during_a_long_pause_is_no_evidence() {
    for (seconds, counts) in [(2, true), (4, false)] {
        for is_read_before in [false, true] {
            let mut harness = Harness::new(REMOTE);
            if is_read_before {
                harness.kill();
            }
            harness.pause(seconds * SECOND);
            harness.kill();
            assert_eq!(harness.ever_exits(), counts, "{seconds} s");
        }
    }
}

/// To a process, a suspension looks like a wall clock that jumps while the monotonic one does not.
#[test]
fn a_fin_right_after_a_suspension_of_the_machine_is_no_evidence() {
    for (jump_ms, counts) in [(2_000, true), (60_000, false)] {
        let mut harness = Harness::new(REMOTE);
        harness.kill();
        harness.core.handle_round(SECOND, WallMs(1_001 + jump_ms));
        assert_eq!(harness.ever_exits(), counts, "{jump_ms} ms");
    }
}

#[test]
fn a_closed_local_port_counts_only_some_seconds_after_a_long_pause() {
    let mut harness = Harness::new(LOCAL);
    harness.port = refused();
    harness.pause(10 * SECOND);
    harness.kill();
    assert!(!harness.exits_within(REDISCOVERY_WINDOW));
    assert_eq!(harness.events, ["crashed", "down"]);
    assert!(harness.ever_exits());
}

#[test]
fn a_closed_local_port_is_no_evidence_if_it_was_forwarded_or_the_idle_connection_is_open() {
    let (own, forwarded): (Change, Change) = (|_| (), |it| it.binds_advertised = false);
    for (change, is_reset, counts) in [
        (own, true, true),
        (own, false, false),
        (forwarded, true, false),
    ] {
        let mut harness = Harness::with(LOCAL, change);
        harness.port = refused();
        if is_reset {
            harness.end_idle(IdleEnd::Failed);
        }
        harness.lose_link();
        assert_eq!(harness.ever_exits(), counts);
    }
}

#[test]
fn a_successor_is_evidence_only_as_another_process_that_has_bound_the_same_address() {
    let cases: [(u16, Change, bool); 5] = [
        (2, |_| (), true),
        (3, |_| (), false),
        (2, |it| it.first_incarnation = Incarnation(1), false),
        (2, |it| it.binds_advertised = false, false),
        (2, |it| it.remote.set_port(9), false),
    ];
    for (index, (port, change, counts)) in cases.into_iter().enumerate() {
        let mut harness = Harness::new(REMOTE);
        let successor = harness.link_successor(port);
        harness.greet(&successor, change);
        assert_eq!(harness.exits_within(SECOND), counts, "case {index}");
        assert_eq!(harness.core.exits.peers.len(), 1);
    }
}

#[test]
fn a_successor_is_evidence_also_if_a_peer_has_reported_it_first() {
    let mut harness = Harness::new(REMOTE);
    let (now, origin) = (harness.core.now, harness.peer.origin());
    (harness.core).declare_gone(now, origin, GoneReason::Superseded);
    harness.run(SECOND);
    let successor = harness.link_successor(2);
    harness.greet(&successor, |_| ());
    assert!(harness.exits_within(SECOND));
}

#[test]
fn a_restart_during_the_probes_reports_the_exit_before_the_member_is_gone() {
    let mut harness = Harness::new(REMOTE);
    harness.kill();
    harness.link_successor(3);
    assert_eq!(harness.events, ["exited", "crashed", "gone"]);
}

#[test]
fn a_member_that_has_exited_never_comes_up_again() {
    let mut harness = Harness::new(REMOTE);
    harness.kill();
    assert!(harness.exits_within(SECOND));
    let (core, peer) = (&mut harness.core, &harness.peer);
    let link = core.handle_accepted(core.now, &core.me.clone(), peer, PROTOCOL_MAX);
    assert!(link.is_none());
    assert_eq!(core.membership.state(peer), Some(MemberState::Down));
}

#[test]
fn a_connection_is_closed_when_it_is_replaced_or_its_member_has_left() {
    let mut harness = Harness::new(LOCAL);
    let second = harness.greet(&harness.peer.clone(), |_| ());
    assert_eq!(harness.closed, [harness.idle]);
    (harness.core).handle_peer_leave(harness.core.now, &harness.link);
    harness.execute();
    assert_eq!(harness.closed, [harness.idle, second]);
    assert!(harness.core.exits.peers.is_empty());
}

#[test]
fn a_lost_connection_is_dialed_again_while_the_link_lasts() {
    let mut harness = Harness::new(REMOTE);
    let peer = harness.peer.clone();
    harness.core.dial_idle_connection(&peer);
    harness.idle = harness.greet(&peer, |_| ());
    harness.idle_dials = 0;
    harness.run(10 * SECOND);
    assert_eq!(harness.idle_dials, 0);
    harness.end_idle(IdleEnd::Failed);
    harness.run(REDIAL_INTERVAL + SECOND);
    assert_eq!(harness.idle_dials, 2);
}
