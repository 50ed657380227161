//! Seats: open grants, the leader's lease, the reports to a new leader, and claims.

use std::collections::BTreeSet;

use bytes::Bytes;
use futures::channel::oneshot::Receiver;
use rand::rngs::SmallRng;
use rand::{RngExt as _, SeedableRng as _};

use crate::format::dot::Owner;
use crate::protocol::seats::{SeatCall, SeatOutcome};
use crate::protocol::tests::world::{World, member};
use crate::replica::presences::StoredRef;
use crate::replica::presences::keys::{session_field, topic_key};
use crate::replica::presences::login::{Login, LoginTime, SessionOptions};
use crate::types::limits::Limits;

const ROOM: &[u8] = b"room";

/// A cluster whose first node leads, and has a lease.
struct Table {
    world: World,
    last_login: u64,
}

struct Call {
    time: LoginTime,
    outcome: Receiver<SeatOutcome>,
}

impl Call {
    /// Whether it is granted, once it is decided.
    fn answer(&mut self) -> Option<bool> {
        let outcome = self.outcome.try_recv().unwrap()?;
        Some(outcome.unwrap().is_some())
    }
}

impl Table {
    fn new(nodes: usize) -> Self {
        let mut world = World::new(0);
        for index in 0..nodes {
            world.add(member(index, 1 + index as u64), Limits::default());
            world.run_rounds(2);
        }
        world.settle();
        assert!(world.nodes[0].is_leader());
        let mut table = Self {
            world,
            last_login: 0,
        };
        assert!(!table.sit(0, "nobody", 0));
        table
    }

    fn ask(&mut self, node: usize, player: &str, limit: usize) -> Call {
        self.last_login += 1;
        let time = LoginTime(self.last_login);
        let options = SessionOptions::default();
        let call = SeatCall {
            topic: ROOM.into(),
            player: player.as_bytes().into(),
            meta: Bytes::new(),
            limit,
            login: Login { time, options },
        };
        let outcome = self.world.nodes[node].request_seat(call).unwrap();
        self.drive(node);
        Call { time, outcome }
    }

    fn sit(&mut self, node: usize, player: &str, limit: usize) -> bool {
        let mut call = self.ask(node, player, limit);
        self.world.flush();
        call.answer().unwrap()
    }

    fn drive(&mut self, node: usize) {
        self.world.nodes[node].drive_atomic(self.world.now);
    }

    fn deliver(&mut self, from: usize, to: usize) {
        self.world.flush_one_way(from, to);
    }

    fn exchange(&mut self, a: usize, b: usize) {
        for _ in 0..10 {
            self.deliver(a, b);
            self.deliver(b, a);
        }
    }

    fn end(&mut self, node: usize, player: &[u8], reference: StoredRef) {
        let (state, now) = (&mut self.world.nodes[node], self.world.now);
        let field = session_field(reference, player);
        (state.replica.hdel(&topic_key(ROOM), &[&field], now)).unwrap();
        state.release_seat(reference);
        self.drive(node);
    }

    /// Does what the shell does, and returns how many seats it has ended.
    fn end_lost_seats(&mut self, node: usize) -> usize {
        let lost = self.world.nodes[node].lost_seats();
        for seat in &lost {
            self.end(node, &seat.player, seat.reference);
        }
        lost.len()
    }

    fn players(&self, node: usize) -> Vec<Bytes> {
        let copy = self.world.nodes[node].copy_presences(&topic_key(ROOM), self.world.now);
        copy.unwrap().presences().into_keys().collect()
    }

    /// Cuts a node off, and lets both sides notice that.
    fn separate(&mut self, node: usize) {
        self.world.mark_down(node);
        for other in (0..self.world.nodes.len()).filter(|it| *it != node) {
            self.world.set_status(node, other, false);
        }
    }

    fn reconnect(&mut self, node: usize) {
        for other in (0..self.world.nodes.len()).filter(|it| *it != node) {
            self.world.introduce(node, other);
        }
    }
}

#[test]
fn an_open_grant_counts_until_it_is_cancelled_or_its_node_is_down() {
    for is_cancelled in [true, false] {
        let mut table = Table::new(3);
        let ann = table.ask(1, "ann", 1);
        table.deliver(1, 0);
        assert_eq!(table.ask(0, "bob", 1).answer(), Some(false));
        if is_cancelled {
            table.world.nodes[1].cancel_seat_request(ann.time);
            table.drive(1);
            table.deliver(1, 0);
        } else {
            table.world.set_status(0, 1, false);
        }
        assert_eq!(table.ask(0, "bob", 1).answer(), Some(true));
    }
}

#[test]
fn a_grant_counts_until_its_session_is_applied_and_its_player_counts_once() {
    let mut table = Table::new(3);
    let mut ann = table.ask(1, "ann", 2);
    table.deliver(1, 0);
    table.deliver(0, 1);
    assert_eq!(ann.answer(), Some(true));
    let session = table.world.deliver_all_but_ops(1, 0);
    assert_eq!(table.ask(0, "bob", 1).answer(), Some(false));
    let _second_tab = table.ask(2, "ann", 2);
    table.deliver(2, 0);
    for frame in &session {
        table.world.deliver_frame(frame);
    }
    assert_eq!(table.ask(0, "bob", 2).answer(), Some(true));
    assert_eq!(table.ask(0, "cat", 2).answer(), Some(false));
}

#[test]
fn a_request_is_decided_after_the_writes_that_its_node_has_seen() {
    let mut table = Table::new(3);
    let (replica, now) = (&mut table.world.nodes[2].replica, table.world.now);
    (replica.track(Owner::NODE, &topic_key(ROOM), b"guest", b"", now)).unwrap();
    table.deliver(2, 1);
    let mut ann = table.ask(1, "ann", 1);
    table.deliver(1, 0);
    table.world.flush();
    assert_eq!(ann.answer(), Some(false));
}

#[test]
fn a_lease_ends_by_the_clock_and_by_the_rounds() {
    let pause = |world: &mut World| world.now = world.now.plus_ms(600);
    let set_clock_back = |world: &mut World| {
        let before = world.now;
        for _ in 0..3 {
            world.advance(200);
            world.gossip(0);
        }
        world.now = before;
    };
    let lapses: [fn(&mut World); 2] = [pause, set_clock_back];
    for lapse in lapses {
        let mut table = Table::new(3);
        assert_eq!(table.ask(0, "ann", 2).answer(), Some(true));
        lapse(&mut table.world);
        let mut bob = table.ask(0, "bob", 2);
        assert_eq!(bob.answer(), None);
        table.exchange(0, 1);
        assert_eq!(bob.answer(), Some(true));
    }
}

#[test]
fn followers_that_answer_later_than_a_lease_lasts_only_delay_a_seat() {
    let mut table = Table::new(3);
    table.world.now = table.world.now.plus_ms(1_000);
    let mut ann = table.ask(0, "ann", 1);
    // The first read may have begun before the request has arrived.
    for _ in 0..2 {
        table.deliver(0, 1);
        table.world.now = table.world.now.plus_ms(700);
        table.deliver(1, 0);
    }
    assert_eq!(ann.answer(), Some(true));
}

#[test]
fn a_new_leader_waits_for_the_lease_of_its_predecessor_unless_that_has_exited() {
    for has_exited in [false, true] {
        let mut table = Table::new(3);
        let leader = table.world.origin(0);
        for node in [1, 2].into_iter().filter(|_| has_exited) {
            table.world.nodes[node].handle_member_exited(leader);
        }
        table.world.mark_down(0);
        let mut ann = table.ask(2, "ann", 1);
        table.world.flush();
        assert!(table.world.nodes[1].is_leader());
        if !has_exited {
            table.world.run_rounds(3);
            assert_eq!(ann.answer(), None);
            table.world.run_rounds(1);
        }
        assert_eq!(ann.answer(), Some(true));
    }
}

#[test]
fn a_leader_that_breaks_a_tie_waits_for_no_lease() {
    let mut table = Table::new(2);
    table.world.mark_down(1);
    let mut ann = table.ask(0, "ann", 1);
    table.world.run_rounds(1);
    assert_eq!(ann.answer(), Some(true));
}

#[test]
fn a_new_leader_waits_for_the_sessions_of_each_node_that_is_up() {
    let mut table = Table::new(5);
    table.world.cut(1, 4);
    let mut ann = table.ask(4, "ann", 1);
    table.deliver(4, 0);
    table.deliver(0, 4);
    assert_eq!(ann.answer(), Some(true));
    table.world.cut(2, 4);
    table.world.cut(3, 4);
    table.world.mark_down(0);
    let mut bob = table.ask(2, "bob", 1);
    table.world.run_rounds(10);
    assert!(table.world.nodes[1].is_leader());
    assert_eq!(bob.answer(), None);
    table.reconnect(4);
    table.world.run_rounds(2);
    assert_eq!(bob.answer(), Some(false));
}

#[test]
fn a_node_that_is_up_and_never_reports_delays_a_new_leader_for_five_seconds() {
    let mut table = Table::new(5);
    table.world.isolate(4);
    table.world.mark_down(0);
    let mut ann = table.ask(2, "ann", 1);
    table.world.run_rounds(30);
    assert_eq!(ann.answer(), Some(true));
}

#[test]
fn a_returning_node_is_shown_only_after_it_has_ended_its_lost_seats() {
    let mut table = Table::new(3);
    assert!(table.sit(2, "ann", 2) && table.sit(2, "bob", 2));
    table.separate(2);
    assert!(table.sit(1, "cat", 2));
    table.reconnect(2);
    table.world.run_rounds(5);
    for node in [0, 1] {
        assert_eq!(table.players(node), ["cat"]);
    }
    // The seat that it keeps is reserved meanwhile.
    assert!(!table.sit(1, "dan", 2));
    assert_eq!(table.end_lost_seats(2), 1);
    table.world.flush();
    for node in 0..3 {
        assert_eq!(table.players(node), ["ann", "cat"]);
    }
}

#[test]
fn listed_sessions_of_returning_nodes_do_not_displace_each_other() {
    let mut table = Table::new(5);
    assert!(table.sit(3, "ann", 2) && table.sit(4, "bob", 2));
    for node in [3, 4] {
        table.separate(node);
    }
    table.world.run_rounds(5);
    assert!(table.sit(1, "cat", 2));
    // They are shown after ten seconds without a link.
    for node in [3, 4] {
        table.world.set_status(0, node, true);
    }
    table.world.run_rounds(51);
    assert_eq!(table.players(0), ["ann", "bob", "cat"]);
    for node in [3, 4] {
        table.reconnect(node);
    }
    table.world.run_rounds(5);
    assert_eq!(table.end_lost_seats(3) + table.end_lost_seats(4), 1);
}

#[test]
fn the_lease_is_renewed_only_while_seats_are_in_demand() {
    let mut table = Table::new(3);
    assert!(table.sit(1, "ann", 3));
    table.world.run_rounds(20);
    assert_eq!(table.ask(0, "bob", 3).answer(), Some(true));
    table.world.run_rounds(30);
    assert_eq!(table.ask(0, "cat", 3).answer(), None);
}

#[test]
fn after_random_faults_a_room_has_its_limit_and_no_grant_stays_open() {
    const NODES: usize = 5;
    const LIMIT: usize = 3;
    for seed in 0..40 {
        let (mut table, mut random) = (Table::new(NODES), SmallRng::seed_from_u64(seed));
        let (mut calls, mut seats) = (Vec::<(usize, String, Call)>::new(), Vec::new());
        for _ in 0..150 {
            let [node, other] = [(); 2].map(|()| random.random_range(0..NODES));
            match random.random_range(0..20) {
                0..5 => {
                    let player = random.random_range(0..8).to_string();
                    let call = table.ask(node, &player, LIMIT);
                    calls.push((node, player, call));
                }
                5 if !calls.is_empty() => {
                    let (node, _, call) = calls.swap_remove(random.random_range(0..calls.len()));
                    table.world.nodes[node].cancel_seat_request(call.time);
                }
                6 if !seats.is_empty() => {
                    let (node, player, reference): (usize, String, _) =
                        seats.swap_remove(random.random_range(0..seats.len()));
                    table.end(node, player.as_bytes(), reference);
                }
                7 => table.separate(node),
                8 | 9 => table.reconnect(node),
                10 if node != other => table.world.cut(node, other),
                11 if node != other => table.world.set_status(node, other, false),
                12 | 13 => table.world.run_rounds(random.random_range(1..8)),
                14 => _ = table.end_lost_seats(node),
                _ => table.deliver(node, other),
            }
            calls.retain_mut(|(node, player, call)| {
                let outcome = call.outcome.try_recv().unwrap();
                if let Some(Ok(Some(reference))) = outcome {
                    seats.push((*node, player.clone(), reference));
                }
                outcome.is_none()
            });
        }
        for (node, _, call) in calls {
            table.world.nodes[node].cancel_seat_request(call.time);
        }
        (0..NODES).for_each(|node| table.reconnect(node));
        for _ in 0..4 {
            table.world.run_rounds(15);
            (0..NODES).for_each(|node| _ = table.end_lost_seats(node));
        }
        let lists: BTreeSet<_> = (0..NODES).map(|node| table.players(node)).collect();
        let seated = table.players(0).len();
        assert!(
            lists.len() == 1 && seated <= LIMIT,
            "seed {seed}: {lists:?}"
        );
        let admitted = (0..=LIMIT).filter(|it| table.sit(*it, &format!("late {it}"), LIMIT));
        assert_eq!(seated + admitted.count(), LIMIT, "seed {seed}");
    }
}
