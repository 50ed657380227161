//! Sessions of clients: their grace period, reconnects, and players who move between servers.

use std::sync::Arc;
use std::task::{Context, Poll, Waker};

use headcount_cluster::GoneReason;

use crate::api::track::sessions::TopicSessions;
use crate::format::dot::Owner;
use crate::protocol::tests::world::{ROUND_MS, World};
use crate::pubsub::Mailbox;
use crate::replica::presences::keys::{client_presence_location, topic_key};
use crate::replica::sessions::client_sessions::{
    ClientSession, REMOVAL_WINDOW_MS, REMOVALS_PER_WINDOW,
};
use crate::replica::sessions::client_writes::ClientSlot;
use crate::replica::store::watching::change::WatchEvent;
use crate::replica::store::watching::watches::Selector;
use crate::types::error::Error;
use crate::types::limits::Limits;

const ALICE: Option<&[u8]> = Some(b"alice");

fn grace_rounds() -> usize {
    (Limits::default().client_grace.as_millis() / u128::from(ROUND_MS)) as usize
}

/// Connects a client that adds a member, a field, a string and a presence.
fn connect(world: &mut World, node: usize) -> ClientSession {
    let now = world.now;
    let replica = &mut world.nodes[node].replica;
    let session = replica.open_client_session();
    let owner = session.owner();
    let (topic, field) = client_presence_location(b"room", b"alice", b"");
    replica.sadd(owner, b"free", &[b"s1", b"s2"], now).unwrap();
    for (key, field) in [
        (&b"players"[..], ALICE),
        (b"address", None),
        (&topic, Some(&field)),
    ] {
        assert!(replica.reclaim(owner, key, field, b"s1", now).unwrap());
    }
    world.flush();
    session
}

/// Whether a node shows the entries of [`connect`]. Panics if it shows only some.
fn is_shown(world: &World, node: usize) -> bool {
    world.check_invariants();
    let state = &world.nodes[node];
    let counts = [
        state.scard(b"free", world.now).unwrap() / 2,
        state.hlen(b"players", world.now).unwrap(),
        usize::from(world.get(node, "address").is_some()),
        state.hlen(&topic_key(b"room"), world.now).unwrap(),
    ];
    assert!(counts == [0; 4] || counts == [1; 4], "{counts:?}");
    counts[0] == 1
}

/// Watches all keys, and the topic of [`connect`].
struct Observer {
    node: usize,
    events: Arc<Mailbox<WatchEvent>>,
    roster: TopicSessions,
}

impl Observer {
    fn new(world: &mut World, node: usize) -> Self {
        let all = Selector::Prefix(b""[..].into());
        let (_, events) = world.nodes[node].replica.watch(&all, world.now).unwrap();
        let roster = TopicSessions::default();
        let mut observer = Self {
            node,
            events,
            roster,
        };
        observer.changes(world);
        observer
    }

    /// The numbers of watch events, and of joins and leaves, since the last call.
    fn changes(&mut self, world: &World) -> (usize, usize) {
        let mut context = Context::from_waker(Waker::noop());
        let mut events = 0;
        while let Poll::Ready(Some(_)) = self.events.poll_next(&mut context) {
            events += 1;
        }
        let state = &world.nodes[self.node];
        let diff = self.roster.diff(state, &topic_key(b"room"), world.now);
        (events, diff.joins.len() + diff.leaves.len())
    }
}

/// Takes away a client's connection to node 1.
type Loss = fn(&mut World, ClientSession);

/// The ways in which a client loses its connection.
const LOSSES: [(&str, Loss); 4] = [
    ("broken connection", |world, session| {
        world.nodes[1].replica.disconnect_client(session);
    }),
    ("crash", |world, _| world.mark_down(1)),
    ("leave", |world, _| {
        world.isolate(1);
        for node in [0, 2] {
            world.nodes[node].handle_member_gone(&world.members[1], GoneReason::Left, world.now);
        }
    }),
    ("quick restart", |world, _| world.restart(1)),
];

#[test]
fn entries_stay_for_the_grace_period_and_then_leave() {
    for (name, lose) in LOSSES {
        let mut world = World::new(3);
        let session = connect(&mut world, 1);
        let mut observer = Observer::new(&mut world, 0);
        lose(&mut world, session);
        world.run_rounds(grace_rounds());
        assert!(is_shown(&world, 0), "{name}");
        assert_eq!(observer.changes(&world), (0, 0), "{name}");
        world.run_rounds(1);
        assert!(!is_shown(&world, 0), "{name}");
        assert_eq!(observer.changes(&world), (5, 1), "{name}");
    }
}

#[test]
fn a_reconnect_to_any_node_causes_no_leave_and_no_join() {
    for (name, lose) in LOSSES {
        for next in 0..3 {
            if next == 1 && matches!(name, "crash" | "leave") {
                continue;
            }
            let mut world = World::new(3);
            let session = connect(&mut world, 1);
            let mut observer = Observer::new(&mut world, 0);
            lose(&mut world, session);
            for round in 0..2 * grace_rounds() {
                if round == grace_rounds() - 1 {
                    connect(&mut world, next);
                }
                world.run_rounds(1);
                assert_eq!(observer.changes(&world), (0, 0), "{name}, to n{next}");
            }
            assert!(is_shown(&world, 0) && is_shown(&world, next), "{name}");
        }
    }
}

#[test]
fn only_clients_have_a_grace_period() {
    let mut world = World::new(2);
    connect(&mut world, 1);
    let session = world.nodes[1].replica.open_session();
    world.sadd_as(session, 1, "free", "of a session");
    world.sadd_as(Owner::NODE, 1, "free", "of the node");
    world.flush();
    world.mark_down(1);
    assert_eq!(world.smembers(0, "free"), ["s1", "s2"]);
    assert!(is_shown(&world, 0));
}

#[test]
fn a_node_that_returns_keeps_its_clients_entries() {
    let mut world = World::new(2);
    connect(&mut world, 1);
    let mut observer = Observer::new(&mut world, 0);
    world.mark_down(1);
    world.run_rounds(grace_rounds() / 2);
    world.introduce(0, 1);
    world.run_rounds(2 * grace_rounds());
    assert_eq!(observer.changes(&world), (0, 0));
    // The next failure gets a whole grace period.
    world.mark_down(1);
    world.run_rounds(grace_rounds());
    assert!(is_shown(&world, 0));
}

#[test]
fn becoming_gone_does_not_extend_the_grace_period_and_the_origin_is_forgotten() {
    let mut world = World::new(3);
    connect(&mut world, 1);
    let old = world.origin(1);
    world.mark_down(1);
    world.run_rounds(grace_rounds() - 1);
    world.restart(1);
    world.run_rounds(2);
    assert!(!is_shown(&world, 0));
    world.run_rounds(200);
    world.assert_converged();
    assert_eq!(world.nodes[0].stats().rows, 0);
    assert_eq!(world.nodes[0].origins.find(old), None);
}

#[test]
fn a_node_that_was_declared_gone_does_not_write_its_clients_entries_again() {
    let mut world = World::new(2);
    let session = connect(&mut world, 1);
    world.sadd_as(Owner::NODE, 1, "nodes", "n1");
    world.mark_down(1);
    world.mark_gone_at(0, 1);
    world.run_rounds(grace_rounds() + 1);
    world.reincarnate(1);
    world.introduce(0, 1);
    world.flush();
    assert_eq!(world.smembers(0, "nodes"), ["n1"]);
    assert!(!is_shown(&world, 0));
    assert!(world.nodes[1].is_session_lost(session));
    world.run_rounds(grace_rounds() + 1);
    assert!(!is_shown(&world, 0) && !is_shown(&world, 1));
}

fn server_of_alice(world: &World, node: usize) -> Option<bytes::Bytes> {
    let state = &world.nodes[node];
    state.hget(b"players", b"alice", world.now).unwrap()
}

#[test]
fn a_reconnecting_server_neither_takes_back_nor_removes_a_player_who_has_moved() {
    // The move may not have reached the node to which the old server reconnects.
    for has_arrived in [true, false] {
        let mut world = World::new(3);
        let old = connect(&mut world, 0);
        world.nodes[0].replica.disconnect_client(old);
        world.advance(10);
        let replica = &mut world.nodes[1].replica;
        let next = replica.open_client_session().owner();
        replica
            .hset(next, b"players", &[b"alice", b"s2"], world.now)
            .unwrap();
        if has_arrived {
            world.flush();
        }
        world.advance(10);
        let replica = &mut world.nodes[2].replica;
        let back = replica.open_client_session().owner();
        let is_reclaimed = replica.reclaim(back, b"players", ALICE, b"s1", world.now);
        assert_eq!(is_reclaimed, Ok(!has_arrived));
        world.flush();
        let assert_moved = |world: &World| {
            (0..3).for_each(|node| assert_eq!(server_of_alice(world, node).unwrap(), "s2"));
        };
        assert_moved(&world);

        let slot = ClientSlot::Field(b"alice");
        let replica = &mut world.nodes[2].replica;
        let is_removed = replica.remove_owned(back, b"players", slot, world.now);
        assert_eq!(is_removed, Ok(false));
        world.flush();
        assert_moved(&world);

        world.nodes[1].end_session(next, world.now);
        world.flush();
        assert_eq!(server_of_alice(&world, 0), None);
        world.check_invariants();
    }
}

#[test]
fn session_numbers_wrap_past_live_and_special_owners() {
    let mut world = World::new(1);
    let state = &mut world.nodes[0];
    let [live, ended] = [(); 2].map(|()| state.replica.open_session());
    let live_client = state.replica.open_client_session().owner();
    let ended_client = state.replica.open_client_session().owner();
    state.end_session(ended, world.now);
    state.end_session(ended_client, world.now);
    state.replica.sessions.skip_to_end();
    state.replica.clients.numbers.skip_to_end();

    let [last, wrapped] = [(); 2].map(|()| state.replica.open_session());
    assert!(!last.is_client() && !live.is_client());
    assert_eq!(wrapped, ended);
    let [last, wrapped] = [(); 2].map(|()| state.replica.open_client_session().owner());
    assert!(last.is_client() && live_client.is_client());
    assert_eq!(wrapped, ended_client);
}

#[test]
fn many_expired_sessions_are_ended_in_slices() {
    let mut world = World::new(1);
    let sessions = 2 * world.batch_sizes.slice_entries;
    for number in 0..sessions {
        let session = world.nodes[0].replica.open_client_session();
        world.sadd_as(session.owner(), 0, "free", &number.to_string());
        world.nodes[0].replica.disconnect_client(session);
    }
    for _ in 0..=grace_rounds() {
        world.now = world.now.plus_ms(ROUND_MS);
        world.gossip(0);
    }
    assert!(world.nodes[0].work(world.now));
    assert_eq!(world.smembers(0, "free").len(), sessions / 2);
    world.work();
    assert_eq!(world.smembers(0, "free").len(), 0);
}

/// Opens a session on node 0 that adds `count` members of its own.
fn connect_with_members(world: &mut World, count: usize) -> ClientSession {
    let session = world.nodes[0].replica.open_client_session();
    for number in 0..count {
        let member = format!("{:?} {number}", session.owner());
        world.sadd_as(session.owner(), 0, "players", &member);
    }
    session
}

#[test]
fn a_peer_counts_the_entries_of_an_ended_session_towards_its_slice() {
    let mut world = World::new(2);
    let slice = world.batch_sizes.slice_entries;
    let sessions = [(); 3].map(|()| connect_with_members(&mut world, slice));
    world.flush();
    for session in sessions {
        world.nodes[0].end_session(session.owner(), world.now);
    }
    world.transmit(0, usize::MAX);
    while !world.nodes[1].has_backlog() {
        assert!(world.deliver(0, 1, false), "all were ended in one slice");
    }
    assert_eq!(world.smembers(1, "players").len(), 2 * slice);
    world.flush();
    assert_eq!(world.smembers(1, "players").len(), 0);
}

#[test]
fn the_entries_of_many_expired_sessions_are_removed_at_a_limited_rate() {
    const EACH: usize = REMOVALS_PER_WINDOW / 2;
    let mut world = World::new(1);
    for _ in 0..5 {
        let session = connect_with_members(&mut world, EACH);
        world.nodes[0].replica.disconnect_client(session);
    }
    for _ in 0..=grace_rounds() {
        world.now = world.now.plus_ms(ROUND_MS);
        world.gossip(0);
    }
    for remaining in [3 * EACH, EACH, 0] {
        world.work();
        assert_eq!(world.smembers(0, "players").len(), remaining);
        world.now = world.now.plus_ms(REMOVAL_WINDOW_MS);
    }
}

#[test]
fn a_client_removes_only_its_own_entry_of_a_member() {
    let mut world = World::new(2);
    let [first, second, elsewhere] = [0, 0, 1].map(|node| connect(&mut world, node));
    let now = world.now;
    for (node, session, remains) in [(0, first, true), (1, elsewhere, true), (0, second, false)] {
        let replica = &mut world.nodes[node].replica;
        let mut remove =
            || replica.remove_owned(session.owner(), b"free", ClientSlot::Member(b"s1"), now);
        assert_eq!([remove(), remove()], [Ok(true), Ok(false)]);
        world.flush();
        world.assert_converged();
        assert_eq!(world.nodes[1].sismember(b"free", b"s1", now), Ok(remains));
    }
    world.check_invariants();
}

#[test]
fn unchanged_entries_are_reclaimed_at_the_memory_limit() {
    let mut world = World::new(2);
    connect(&mut world, 0);
    world.nodes[1].replica.limits.max_memory_bytes = 1;
    let (now, replica) = (world.now, &mut world.nodes[1].replica);
    let owner = replica.open_client_session().owner();
    assert_eq!(
        replica.reclaim(owner, b"players", ALICE, b"s1", now),
        Ok(true)
    );
    assert_eq!(
        replica.reclaim(owner, b"address", None, b"s1", now),
        Ok(true)
    );
    assert_eq!(
        replica.reclaim(owner, b"address", None, b"s2", now),
        Ok(false)
    );
    assert_eq!(
        replica.reclaim_members(owner, b"free", &[b"s1", b"s2"], now),
        Ok(())
    );
    for new in [
        replica
            .reclaim(owner, b"players", Some(b"bob"), b"s1", now)
            .map(drop),
        replica.reclaim(owner, b"free2", None, b"s1", now).map(drop),
        replica.reclaim_members(owner, b"free", &[b"s1", b"s3"], now),
    ] {
        assert!(matches!(new, Err(Error::OutOfMemory { .. })));
    }
}

#[test]
fn an_increment_of_an_ephemeral_value_is_refused_or_ends_with_its_owner() {
    let mut world = World::new(2);
    let (now, replica) = (world.now, &mut world.nodes[0].replica);
    let (client, session) = (
        replica.open_client_session().owner(),
        replica.open_session(),
    );
    replica.hset(client, b"h", &[b"n", b"5"], now).unwrap();
    replica.set(session, b"n", b"5", None, now).unwrap();
    world.flush();
    for node in &mut world.nodes {
        let refusal = node.replica.hincrby(Owner::SHARED, b"h", b"n", 1, now);
        assert_eq!(refusal, Err(Error::EphemeralValue));
    }
    let refusal = world.nodes[1].replica.incrby(Owner::SHARED, b"n", 1, now);
    assert_eq!(refusal, Err(Error::EphemeralValue));
    let (offset, bytes) = (None, b"0"[..].into());
    let (key, edit) = (
        b"n"[..].into(),
        crate::format::atomic::Edit::Splice { offset, bytes },
    );
    let append = crate::format::atomic::AtomicCommand::Edit { key, edit };
    let refusal = world.nodes[1].execute_as_primary(&append, now);
    assert_eq!(refusal, Err(Error::EphemeralValue));
    assert_eq!(world.incrby(0, "n", 1), 6);
    world.nodes[0].end_session(session, now);
    world.flush();
    assert_eq!(world.get_on_all("n"), None);
}
