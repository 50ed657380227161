//! Presence tracking: lists and diffs, on cores with manual time and through handles.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt;
use headcount_cluster::{SystemClock, WallMs};
use proptest::prelude::*;
use proptest::sample::Index;

use crate::api::handle::{ClusterPresence, HasHandle, Shared};
use crate::api::local::LocalPresence;
use crate::api::presence::Presence;
use crate::api::track::sessions::TopicSessions;
use crate::api::track::{PresenceDiffs, Tracked, Tracking};
use crate::format::dot::Owner;
use crate::protocol::State;
use crate::protocol::tests::world::{World, member};
use crate::replica::presences::{Diff, Presences, StoredRef, keys};
use crate::types::ack::Ack;
use crate::types::error::Error;
use crate::types::limits::Limits;

fn track(world: &mut World, node: usize, owner: Owner, key: &str, meta: &str) -> StoredRef {
    let (presence_key, now) = (keys::topic_key(b"room"), world.now);
    let (reference, _) = world.nodes[node]
        .replica
        .track(owner, &presence_key, key.as_bytes(), meta.as_bytes(), now)
        .unwrap();
    reference
}

/// `alice: phone@n0, web@n1; bob: ..`
fn describe(presences: &Presences) -> String {
    let text = |bytes: &[u8]| String::from_utf8(bytes.to_vec()).unwrap();
    let keys = presences.iter().map(|(key, sessions)| {
        let sessions = sessions.iter().map(|session| match &session.node {
            Some(node) => format!("{}@{node}", text(&session.meta)),
            None => text(&session.meta),
        });
        // The order is that of references, which are random between nodes.
        let sessions: BTreeSet<String> = sessions.collect();
        format!(
            "{}: {}",
            text(key),
            sessions.into_iter().collect::<Vec<_>>().join(", ")
        )
    });
    keys.collect::<Vec<_>>().join("; ")
}

fn presences(world: &World, node: usize) -> Presences {
    let (state, key) = (&world.nodes[node], keys::topic_key(b"room"));
    let fresh = state.copy_presences(&key, world.now).unwrap().presences();
    assert_eq!(
        **state
            .presence_cache(&key, world.now)
            .unwrap()
            .get_or_init(|| fresh.clone().into()),
        fresh,
        "the cached list is stale"
    );
    fresh
}

fn describe_present(world: &World, node: usize) -> String {
    describe(&presences(world, node))
}

/// The next diff for a subscriber on a node: joins, then leaves.
fn next_diff(world: &World, node: usize, roster: &mut TopicSessions) -> (String, String) {
    let diff = roster.diff(&world.nodes[node], &keys::topic_key(b"room"), world.now);
    (describe(&diff.joins), describe(&diff.leaves))
}

fn diff_text(joins: &str, leaves: &str) -> (String, String) {
    (joins.into(), leaves.into())
}

#[test]
fn sessions_under_one_key_join_and_leave_independently() {
    let mut world = World::new(2);
    let session = world.nodes[1].replica.open_session();
    let phone = track(&mut world, 0, Owner::NODE, "alice", "phone");
    let web = track(&mut world, 1, session, "alice", "web");
    assert_ne!(phone, web);
    world.flush();
    let mut roster = TopicSessions::default();
    assert_eq!(describe_present(&world, 0), "alice: phone@n0, web@n1");
    assert_eq!(
        next_diff(&world, 0, &mut roster),
        diff_text("alice: phone@n0, web@n1", "")
    );
    let now = world.now;
    world.nodes[1].end_session(session, now);
    world.flush();
    assert_eq!(
        next_diff(&world, 0, &mut roster),
        diff_text("", "alice: web@n1")
    );
    assert_eq!(describe_present(&world, 0), "alice: phone@n0");
}

#[test]
fn the_sessions_of_a_node_leave_with_it_and_join_again_when_it_returns() {
    let mut world = World::new(2);
    let reference = track(&mut world, 1, Owner::NODE, "bob", "web");
    world.settle();
    let mut roster = TopicSessions::default();
    assert_eq!(
        next_diff(&world, 0, &mut roster),
        diff_text("bob: web@n1", "")
    );
    world.mark_down(1);
    assert_eq!(
        next_diff(&world, 0, &mut roster),
        diff_text("", "bob: web@n1")
    );
    world.introduce(0, 1);
    world.flush();
    assert_eq!(
        next_diff(&world, 0, &mut roster),
        diff_text("bob: web@n1", "")
    );
    world.mark_down(1);
    world.mark_gone_at(0, 1);
    world.work();
    assert_eq!(
        next_diff(&world, 0, &mut roster),
        diff_text("", "bob: web@n1")
    );
    // It was alive, and comes back under a new incarnation.
    let me = member(1, 2);
    world.members[1] = me.clone();
    let now = world.now;
    world.nodes[1].handle_reincarnated(&me, now);
    world.introduce(0, 1);
    world.settle();
    assert_eq!(
        next_diff(&world, 0, &mut roster),
        diff_text("bob: web@n1", "")
    );
    assert_eq!(
        presences(&world, 0)[b"bob".as_slice()][0]
            .reference
            .stored(),
        reference,
        "the session is the same"
    );
    world.assert_converged();
}

/// The players that the next diff adds to the room and removes from it.
fn player_changes(
    world: &World,
    node: usize,
    roster: &mut TopicSessions,
) -> (Vec<Bytes>, Vec<Bytes>) {
    let diff = roster.diff(&world.nodes[node], &keys::topic_key(b"room"), world.now);
    (diff.arrived, diff.gone)
}

/// The old node is found to be dead only after the player has come back on another.
#[test]
fn a_player_who_reconnects_on_another_node_has_not_left_the_room() {
    let nobody = Vec::<Bytes>::new;
    let mut world = World::new(3);
    let mut roster = TopicSessions::default();
    track(&mut world, 1, Owner::NODE, "alice", "before");
    world.settle();
    assert_eq!(
        player_changes(&world, 0, &mut roster),
        (vec!["alice".into()], nobody())
    );
    track(&mut world, 2, Owner::NODE, "alice", "after");
    world.settle();
    assert_eq!(player_changes(&world, 0, &mut roster), (nobody(), nobody()));
    world.mark_down(1);
    assert_eq!(player_changes(&world, 0, &mut roster), (nobody(), nobody()));
    assert_eq!(describe_present(&world, 0), "alice: after@n2");
    world.mark_down(2);
    assert_eq!(
        player_changes(&world, 0, &mut roster),
        (nobody(), vec!["alice".into()])
    );
}

#[derive(Debug, Clone)]
enum Input {
    Track(u32),
    Update(Index, u32),
    Leave(Index),
    Read,
}

fn input() -> impl Strategy<Value = Input> {
    prop_oneof![
        4 => (0_u32..4).prop_map(Input::Track),
        1 => (any::<Index>(), 0_u32..3).prop_map(|(which, meta)| Input::Update(which, meta)),
        4 => any::<Index>().prop_map(Input::Leave),
        3 => Just(Input::Read),
    ]
}

/// Applies a diff to a set of players. Panics if a player joins or leaves twice.
fn apply_diff(players: &mut BTreeSet<Bytes>, diff: Diff) {
    assert!(diff.arrived.is_sorted() && diff.gone.is_sorted());
    assert!(
        diff.gone.iter().all(|key| players.remove(key)),
        "{players:?} {diff:?}"
    );
    assert!(
        diff.arrived.into_iter().all(|key| players.insert(key)),
        "{players:?}"
    );
}

proptest! {
    #[test]
    fn applying_all_diffs_gives_the_present_keys(inputs in prop::collection::vec(input(), 1..150)) {
        // The queue is short enough that some diffs follow a gap.
        let limits = Limits { watcher_queue: 4, ..Limits::default() };
        let presence = LocalPresence::with_limits(limits, Arc::new(SystemClock));
        let mut room = presence.watch_presences("room").now_or_never().unwrap().unwrap();
        let mut sessions: Vec<(Bytes, Tracked)> = Vec::new();
        let mut players = BTreeSet::new();
        for turn in inputs.into_iter().chain([Input::Read]) {
            match turn {
                Input::Track(player) => {
                    let tracked = presence.track("room", player, "").now_or_never().unwrap().unwrap();
                    sessions.push((player.to_string().into(), tracked));
                }
                Input::Update(which, meta) if !sessions.is_empty() => {
                    which.get(&sessions).1.update(meta).now_or_never().unwrap().unwrap();
                }
                Input::Leave(which) if !sessions.is_empty() => drop(sessions.swap_remove(which.index(sessions.len()))),
                Input::Update(..) | Input::Leave(_) => {}
                Input::Read => {
                    if let Some(diff) = room.recv().now_or_never() {
                        apply_diff(&mut players, diff.expect("the node runs"));
                    }
                    let present = presence.presences("room").now_or_never().unwrap().unwrap();
                    prop_assert_eq!(&players, &present.into_keys().collect());
                    prop_assert_eq!(&players, &sessions.iter().map(|(player, _)| player.clone()).collect());
                }
            }
        }
    }
}

/// A stream's next diff, when there is one now.
fn poll_diff(diffs: &mut PresenceDiffs) -> Option<(String, String)> {
    let diff: Option<Option<Diff>> = diffs.recv().now_or_never();
    diff.map(|diff| diff.expect("the node runs"))
        .map(|diff| (describe(&diff.joins), describe(&diff.leaves)))
}

#[tokio::test]
async fn a_stream_starts_with_the_full_list_and_continues_with_changes() {
    let presence = LocalPresence::new();
    let mut nobody = presence.watch_presences("elsewhere").await.unwrap();
    assert_eq!(
        poll_diff(&mut nobody),
        Some(diff_text("", "")),
        "the first diff is sent even if it is empty"
    );
    assert_eq!(poll_diff(&mut nobody), None);
    let alice = presence.track("room", "alice", "here").await.unwrap();
    let mut room = presence.watch_presences("room").await.unwrap();
    let bob = presence.track("room", "bob", "here").await.unwrap(); // between the stream and its first diff
    assert_eq!(
        poll_diff(&mut room),
        Some(diff_text("alice: here; bob: here", ""))
    );
    alice.update("away").await.unwrap();
    assert_eq!(
        poll_diff(&mut room),
        Some(diff_text("alice: away", "alice: here"))
    );
    alice.update("away").await.unwrap();
    assert_eq!(
        poll_diff(&mut room),
        None,
        "an identical update causes no diff"
    );
    drop(presence.track("room", "carol", "here").await.unwrap());
    assert_eq!(
        poll_diff(&mut room),
        None,
        "a join and a leave between two reads cancel out"
    );
    drop((alice, bob));
    assert_eq!(
        poll_diff(&mut room),
        Some(diff_text("", "alice: away; bob: here"))
    );
    assert!(presence.presences("room").await.unwrap().is_empty());
    assert_eq!(presence.exists("headcount:presence:room").await, Ok(0));
    assert_eq!(poll_diff(&mut nobody), None, "topics are independent");
}

#[tokio::test]
async fn a_slow_reader_gets_one_diff_of_everything() {
    let limits = Limits {
        watcher_queue: 2,
        ..Limits::default()
    };
    let presence = LocalPresence::with_limits(limits, Arc::new(SystemClock));
    let mut room = presence.watch_presences("room").await.unwrap();
    assert_eq!(poll_diff(&mut room), Some(diff_text("", "")));
    let mut tracked = Vec::new();
    for n in 0..5 {
        tracked.push(presence.track("room", n.to_string(), "").await.unwrap());
    }
    drop(tracked.remove(0));
    assert_eq!(
        poll_diff(&mut room),
        Some(diff_text("1: ; 2: ; 3: ; 4: ", ""))
    );
    let missed = presence
        .handle()
        .shared()
        .read(|state, _| state.stats().changes_missed);
    assert!(missed > 0, "its watch had overflowed");
    assert_eq!(poll_diff(&mut room), None);
}

#[tokio::test]
async fn a_guard_keeps_its_session_alive_and_removes_only_its_own_entry() {
    let presence = LocalPresence::new();
    let session = presence.session();
    let first = session.track("room", "alice", "1").await.unwrap();
    let second = session.track("room", "alice", "2").await.unwrap();
    assert_ne!(first.reference(), second.reference());
    session.sadd("of-the-session", "x").await.unwrap();
    drop(session);
    assert_eq!(
        describe(&presence.presences("room").await.unwrap()),
        "alice: 1, 2"
    );
    drop(first);
    assert_eq!(
        describe(&presence.presences("room").await.unwrap()),
        "alice: 2"
    );
    assert_eq!(presence.exists("of-the-session").await, Ok(1));
    drop(second);
    assert_eq!(
        presence
            .exists(["headcount:presence:room", "of-the-session"])
            .await,
        Ok(0)
    );
}

#[tokio::test(start_paused = true)]
async fn a_track_that_is_not_confirmed_in_time_is_rolled_back() {
    let mut state = State::clustered(&member(0, 1), Limits::default(), WallMs(0), 0);
    state.handle_member_up(&member(1, 1), WallMs(0));
    let presence = ClusterPresence::new(&Shared::with_actor(state, Arc::new(SystemClock)));
    let acknowledged = presence.acknowledged(Ack::All, Duration::from_secs(1));
    let refused = acknowledged.track("room", "alice", "").await;
    assert_eq!(
        refused.err(),
        Some(Error::NotConfirmed {
            confirmed: 0,
            wanted: 1
        })
    );
    assert!(presence.presences("room").await.unwrap().is_empty());
    let tracked = presence.track("room", "alice", "").await.unwrap();
    assert_eq!(
        describe(&presence.presences("room").await.unwrap()),
        "alice: @n0"
    );
    presence.shared().write(|state, _| state.close());
    assert_eq!(tracked.update("x").await, Err(Error::Closed));
}

#[tokio::test]
async fn streams_end_with_the_node() {
    let presence = LocalPresence::new();
    let mut room = presence.watch_presences("room").await.unwrap();
    assert!(room.recv().await.is_some());
    presence.handle().shared().write(|state, _| state.close());
    assert_eq!(room.recv().await, None);
}

#[test]
fn a_topic_that_is_too_long_is_refused_by_its_own_length() {
    let mut node = State::local(Limits::default(), 1);
    let (longest, now) = (4096 - keys::KEY_PREFIX.len(), WallMs(0));
    let mut track = |bytes: usize| {
        node.replica
            .track(
                Owner::NODE,
                &keys::topic_key(&vec![b't'; bytes]),
                b"k",
                b"m",
                now,
            )
            .map(drop)
    };
    assert_eq!(track(longest), Ok(()));
    let (what, bytes, name) = ("topic", longest + 1, "max_key_bytes");
    assert_eq!(
        track(longest + 1),
        Err(Error::TooLarge {
            what,
            bytes,
            limit: longest,
            name
        })
    );
}
