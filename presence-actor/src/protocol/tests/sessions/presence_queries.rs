//! Presence queries and their streams always agree with the full list, once background work is done.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use futures::FutureExt as _;
use headcount_cluster::SystemClock;
use headcount_cluster::primitives::knobs::{Knob, KnobGuard};
use proptest::prelude::*;
use proptest::test_runner::Config;

use crate::api::handle::HasHandle as _;
use crate::api::local::LocalPresence;
use crate::api::track::Tracking;
use crate::format::dot::Owner;
use crate::protocol::State;
use crate::protocol::tests::world::World;
use crate::replica::presences::keys::topic_key;
use crate::replica::presences::{Diff, PresenceCount, Presences};
use crate::replica::store::watching::watches::Selector;
use crate::types::batch_sizes::BatchSizes;
use crate::types::error::Error;
use crate::types::limits::{Limits, SLICE_ENTRIES};

const TOPICS: [&str; 4] = ["", "room", "room:1", "a topic whose name is not inline"];
const KEYS: [&str; 4] = ["", "a", "ab", "a key whose name is not inline"];

#[derive(Debug, Clone)]
enum Step {
    Track {
        node: usize,
        owner: u32,
        topic: usize,
        key: usize,
    },
    /// Removes a topic's first stored field, as any node may, even if it is hidden there.
    Remove {
        node: usize,
        topic: usize,
    },
    Delete {
        node: usize,
        topic: usize,
    },
    Expire {
        node: usize,
        topic: usize,
    },
    RolledBack {
        node: usize,
        topic: usize,
    },
    EndSession(usize),
    Down(usize),
    Return(usize),
    Restart(usize),
    Build(usize),
    Work,
    Flush,
    Compare,
}

fn step() -> impl Strategy<Value = Step> {
    let at = || (0..3_usize, 0..TOPICS.len());
    prop_oneof![
        24 => (at(), 0..3_u32, 0..KEYS.len()).prop_map(|((node, topic), owner, key)| Step::Track { node, owner, topic, key }),
        4 => at().prop_map(|(node, topic)| Step::Remove { node, topic }),
        1 => at().prop_map(|(node, topic)| Step::Delete { node, topic }),
        1 => at().prop_map(|(node, topic)| Step::Expire { node, topic }),
        1 => at().prop_map(|(node, topic)| Step::RolledBack { node, topic }),
        1 => (0..3_usize).prop_map(Step::EndSession),
        3 => (1..3_usize).prop_map(Step::Down),
        3 => (1..3_usize).prop_map(Step::Return),
        1 => (1..3_usize).prop_map(Step::Restart),
        6 => (0..3_usize).prop_map(Step::Build),
        4 => Just(Step::Work),
        6 => Just(Step::Flush),
        2 => Just(Step::Compare),
    ]
}

fn apply(world: &mut World, step: &Step) {
    let now = world.now;
    let key_of = |topic: usize| topic_key(TOPICS[topic].as_bytes());
    match *step {
        Step::Track {
            node,
            owner,
            topic,
            key,
        } => {
            let replica = &mut world.nodes[node].replica;
            let owner = match owner {
                0 => Owner::NODE,
                1 => Owner::session(0),
                _ => replica.open_client_session().owner(),
            };
            replica
                .track(owner, &key_of(topic), KEYS[key].as_bytes(), b"", now)
                .unwrap();
        }
        Step::Remove { node, topic } => {
            let replica = &mut world.nodes[node].replica;
            let hash = replica
                .keyspace
                .keys
                .get(&key_of(topic))
                .and_then(|it| it.hash());
            let field = hash
                .and_then(|it| it.registers.iter().next())
                .map(|it| it.0.clone());
            if let Some(field) = field {
                replica.hdel(&key_of(topic), &[&field], now).unwrap();
            }
        }
        Step::Delete { node, topic } => drop(world.nodes[node].replica.del(&[&key_of(topic)], now)),
        Step::Expire { node, topic } => {
            drop(world.nodes[node].replica.expire(&key_of(topic), 1, now));
        }
        Step::RolledBack { node, topic } => {
            let _ = world.nodes[node].transaction(now, |state| {
                state.replica.del(&[&key_of(topic)], now).unwrap();
                state
                    .replica
                    .track(Owner::NODE, &key_of(0), b"ghost", b"", now)
                    .unwrap();
                Err::<(), ()>(())
            });
        }
        Step::EndSession(node) => world.nodes[node].end_session(Owner::session(0), now),
        Step::Down(node) => world.mark_down(node),
        Step::Return(node) => (0..3)
            .filter(|it| *it != node)
            .for_each(|it| world.introduce(it, node)),
        Step::Restart(node) => world.restart(node),
        Step::Build(node) => world.nodes[node].replica.build_presence_index(1, now),
        Step::Work => world.work_one_slice(),
        Step::Flush => world.flush(),
        Step::Compare => {
            world.run_rounds(10);
            world.work();
            world.nodes.iter().for_each(|state| compare(state, world));
        }
    }
}

/// Compares each query with the full lists, if the node has an index.
fn compare(state: &State, world: &World) {
    let list = |topic: &str| state.copy_presences(&topic_key(topic.as_bytes()), world.now);
    let lists: BTreeMap<_, _> = TOPICS.map(|it| (it, list(it).unwrap().presences())).into();
    super::presence_inspect::compare(state, &lists, world);
    let Some(queries) = state.presence_queries(world.now).unwrap() else {
        return;
    };
    for (topic, list) in &lists {
        let name = Bytes::from(*topic);
        let count = PresenceCount::new(name.clone(), queries.occupancy(&name));
        assert_eq!(count, PresenceCount::of_list(name.clone(), list));
        for key in KEYS.map(str::as_bytes) {
            assert_eq!(
                queries.sessions_of(&name, key),
                list.get(key).cloned().unwrap_or_default()
            );
        }
        let (mut paged, mut page) = (Vec::new(), queries.page(&name, None, 1));
        while let Some(next) = page.next {
            paged.extend(page.presences);
            page = queries.page(&name, Some(&next), 2);
        }
        paged.extend(page.presences);
        assert_eq!(paged, Vec::from_iter(list.clone()));
        let occupied = lists
            .iter()
            .filter(|(it, list)| it.starts_with(topic) && !list.is_empty());
        let found = queries.occupied(&name, None, usize::MAX).into_iter();
        assert!(
            found.map(|it| it.0).eq(occupied.map(|it| *it.0)),
            "under {topic:?}"
        );
    }
    for key in KEYS.into_iter().chain(["ghost"]).map(str::as_bytes) {
        let topics = lists.iter().filter(|(_, list)| list.contains_key(key));
        assert_eq!(
            queries.topics_of(key),
            topics.map(|it| *it.0).collect::<Vec<_>>()
        );
    }
}

proptest! {
    #![proptest_config(Config::with_cases(8 * Config::default().cases))]

    #[test]
    fn every_query_agrees_with_the_full_list(steps in prop::collection::vec(step(), 20..150)) {
        let _small = KnobGuard::set(&[(Knob::SliceEntries, 2)]);
        let mut world = World::with_batch_sizes(3, &Limits::default(), BatchSizes::default());
        for step in &steps {
            apply(&mut world, step);
        }
        for state in &mut world.nodes {
            state.replica.build_presence_index(usize::MAX, world.now);
        }
        apply(&mut world, &Step::Compare);
        world.check_invariants();
    }
}

#[test]
fn a_node_that_goes_down_is_reported_in_slices_although_keys_are_watched() {
    let sessions = 20 * SLICE_ENTRIES;
    // With one voter, no term ends, which would sweep a further slice.
    let limits = Limits {
        voters: ["n0".parse().unwrap()].into(),
        ..Limits::default()
    };
    let mut world = World::with_limits(2, &limits);
    for number in 0..sessions {
        let replica = &mut world.nodes[1].replica;
        let owner = if number % 2 == 0 {
            Owner::NODE
        } else {
            replica.open_session()
        };
        replica
            .track(
                owner,
                &topic_key(b"room"),
                number.to_string().as_bytes(),
                b"",
                world.now,
            )
            .unwrap();
    }
    world.flush();
    let replica = &mut world.nodes[0].replica;
    let before = replica.memory_bytes();
    replica.build_presence_index(usize::MAX, world.now);
    assert!((100..150).contains(&((replica.memory_bytes() - before) / sessions)));
    replica
        .watch(&Selector::Prefix(b"headcount:actor:"[..].into()), world.now)
        .unwrap();
    let count = |world: &World| {
        let queries = world.nodes[0].presence_queries(world.now).unwrap().unwrap();
        queries.occupancy(b"room").sessions
    };
    world.mark_down(1);
    #[cfg(debug_assertions)]
    {
        use crate::collections::work::visited_entries;
        let origin = world.nodes[0].origins.find(world.origin(1)).unwrap();
        let (owned, before) = (world.nodes[0].keyspace.ledger.owned(), visited_entries());
        assert_eq!(owned.locations_of(origin, |_| true, false).count(), 0);
        assert!(visited_entries() - before <= 1, "topics are not scanned");
    }
    assert_eq!(count(&world), sessions - SLICE_ENTRIES);
    world.work_one_slice();
    assert_eq!(count(&world), sessions - 2 * SLICE_ENTRIES);
    world.work();
    assert_eq!((count(&world), world.nodes[0].memory_bytes()), (0, before));
    world.introduce(0, 1);
    world.flush();
    assert_eq!(count(&world), sessions);
}

proptest! {
    /// Each step joins a topic, ends a session, or lets one of two streams read.
    #[test]
    fn applying_count_updates_gives_the_counts(steps in prop::collection::vec((0..4_u8, 0..12_usize), 1..150)) {
        let _small = KnobGuard::set(&[(Knob::SliceEntries, 2), (Knob::WatchedEntries, 3)]);
        let limits = Limits { max_watches: 1, ..Limits::default() };
        let presence = LocalPresence::with_limits(limits, Arc::new(SystemClock)).immediate();
        let mut streams = [(); 2].map(|()| (presence.watch_presence_counts("room").unwrap(), BTreeMap::new()));
        let mut sessions = Vec::new();
        for (action, number) in steps {
            match action {
                0 | 1 => sessions.push(presence.track(["room", "room1", "room2", "other"][number % 4], number % 3, "").unwrap()),
                2 if number < sessions.len() => drop(sessions.swap_remove(number)),
                _ => {
                    let (stream, seen) = &mut streams[number % 2];
                    for count in stream.try_recv().map_or_default(|it| it.counts) {
                        let old = if count.sessions == 0 {
                            Some(seen.remove(&count.topic).expect("it was occupied"))
                        } else {
                            seen.insert(count.topic.clone(), count.clone())
                        };
                        prop_assert_ne!(old, Some(count));
                    }
                    prop_assert_eq!(seen.values().cloned().collect::<Vec<_>>(), presence.presence_counts("room").unwrap());
                }
            }
        }
        let refused = presence.watch_presence_counts("other");
        prop_assert!(matches!(refused, Err(Error::TooMany { .. })), "{:?}", refused);
        drop(streams);
        prop_assert!(presence.watch_presence_counts("other").is_ok());
    }
}

#[tokio::test]
async fn a_leave_is_reported_even_if_the_node_stops_before_it_is_read() {
    let presence = LocalPresence::new();
    let mut room = presence.watch_presences("room").await.unwrap();
    assert!(room.recv().await.unwrap().is_snapshot());
    for key in ["alice", "bob"] {
        let seat = presence.track("room", key, "").await.unwrap();
        let joins = room.recv().await.unwrap().joins;
        drop(seat);
        if key == "bob" {
            presence.handle().shared().write(|state, _| state.close());
        }
        let diff = room.recv().await.unwrap();
        assert_eq!((diff.gone, diff.leaves), (vec![key.into()], joins));
    }
    assert_eq!(room.recv().await, None);
}

/// Applies a diff, and panics if it does not fit.
fn apply_diff(shown: &mut Presences, diff: Diff) {
    let before: BTreeSet<Bytes> = shown.keys().cloned().collect();
    for (key, sessions) in diff.leaves {
        let of_key = shown.get_mut(&key).unwrap();
        assert!(sessions.iter().all(|it| of_key.contains(it)));
        of_key.retain(|it| !sessions.contains(it));
    }
    for (key, sessions) in diff.joins {
        let of_key = shown.entry(key).or_default();
        of_key.extend(sessions);
        of_key.sort_by_key(|it| it.reference.stored());
    }
    shown.retain(|_, sessions| !sessions.is_empty());
    let after: BTreeSet<Bytes> = shown.keys().cloned().collect();
    assert!(
        after.difference(&before).eq(&diff.arrived) && before.difference(&after).eq(&diff.gone)
    );
}

proptest! {
    /// Each step starts or ends a session.
    #[test]
    fn applying_diffs_gives_the_list(steps in prop::collection::vec((0..3_u8, 0..3_usize), 1..80)) {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build();
        runtime.unwrap().block_on(async {
            let presence = LocalPresence::new();
            let (mut room, mut shown) = (presence.watch_presences("room").await.unwrap(), Presences::new());
            let mut sessions = Vec::new();
            for (step, (action, number)) in steps.into_iter().enumerate() {
                match action {
                    0 => sessions.push(presence.track("room", number, step).await.unwrap()),
                    _ if number < sessions.len() => drop(sessions.remove(number)),
                    _ => {}
                }
                while let Some(diff) = room.recv().now_or_never() {
                    apply_diff(&mut shown, diff.unwrap());
                }
                assert_eq!(shown, presence.presences("room").await.unwrap());
            }
        });
    }
}
