//! The overwrite fast path: which writes take it, and that its result equals that of the general
//! path.

use std::sync::Arc;
use std::task::{Context, Poll};

use futures::task::noop_waker;
use headcount_cluster::WallMs;
use proptest::prelude::*;

use crate::format::dot::Owner;
use crate::format::element::End;
use crate::protocol::State;
use crate::protocol::tests::replication::convergence;
use crate::protocol::tests::replication::convergence::{Step, Write, test_config};
use crate::protocol::tests::world::World;
use crate::pubsub::Mailbox;
use crate::replica::origin::OriginState;
use crate::replica::store::watching::change::WatchEvent;
use crate::replica::store::watching::watches::Selector;

const SHARED: Owner = Owner::SHARED;

/// One key of each type that has a fast path, written by node 0 and replicated to node 1.
fn seeded_world() -> World {
    let mut world = World::new(2);
    let (state, now) = (&mut world.nodes[0], world.now);
    state.replica.set(SHARED, b"s", b"v", None, now).unwrap();
    state
        .replica
        .hset(SHARED, b"h", &[b"f", b"v"], now)
        .unwrap();
    state.replica.sadd(SHARED, b"m", &[b"a"], now).unwrap();
    world.settle();
    world
}

/// Tries an overwrite on the fast path. Returns whether the fast path was taken.
type Overwrite = fn(&mut State, Owner, WallMs) -> bool;

const OVERWRITES: [(&str, Overwrite); 3] = [
    ("a string", |state, owner, now| {
        state.replica.try_overwrite_string(owner, b"s", b"w", now)
    }),
    ("a field", |state, owner, now| {
        state
            .replica
            .try_overwrite_field(owner, b"h", [b"f", b"w"], now)
    }),
    ("a member", |state, owner, now| {
        state.replica.try_overwrite_member(owner, b"m", b"a", now)
    }),
];

/// Overwrites all three keys. Returns which took the fast path, and asserts that the others changed
/// nothing.
fn overwrite_all(state: &mut State, owner: Owner, now: WallMs) -> [bool; 3] {
    OVERWRITES.map(|(label, overwrite)| {
        let changes = state.changes();
        let before = (state.digest(), state.stats(), state.clock.peek(now));
        let done = overwrite(state, owner, now);
        state.check_invariants();
        assert_eq!(
            before == (state.digest(), state.stats(), state.clock.peek(now)),
            !done,
            "{label}"
        );
        assert_eq!(state.changes() > changes, done, "{label}");
        done
    })
}

#[test]
fn a_node_overwrites_its_own_entries_on_the_fast_path() {
    let mut world = seeded_world();
    let now = world.now;
    let written = world.nodes[0].last_seq();
    assert_eq!(overwrite_all(&mut world.nodes[0], SHARED, now), [true; 3]);
    assert_eq!(world.nodes[0].last_seq(), written + 3);
    world.flush();
    assert_eq!(world.nodes[1].get(b"s", now).unwrap().unwrap(), "w");
    assert_eq!(world.nodes[1].hget(b"h", b"f", now).unwrap().unwrap(), "w");
    world.assert_converged();
    world.check_invariants();
}

#[test]
fn a_counter_takes_the_fast_path_while_only_this_owner_has_contributed() {
    let mut world = World::new(2);
    let now = world.now;
    let replica = &mut world.nodes[0].replica;
    replica.incrby(SHARED, b"n", 1, now).unwrap();
    assert_eq!(replica.try_overwrite_counter(SHARED, b"n", 2, now), Some(3));
    assert_eq!(
        replica.try_overwrite_counter(SHARED, b"n", i64::MAX, now),
        None
    );
    assert_eq!(
        replica.try_overwrite_counter(Owner::NODE, b"n", 1, now),
        None
    );
    world.settle();
    assert_eq!(world.nodes[1].replica.incrby(SHARED, b"n", 1, now), Ok(4));
    world.settle();
    assert_eq!(
        world.nodes[0]
            .replica
            .try_overwrite_counter(SHARED, b"n", 1, now),
        None
    );
}

type Action = fn(&mut State, WallMs);

/// An action on node 0, and whether it disables the fast path for the string, the field and the
/// member.
const SLOW_PATH_CASES: &[(&str, Action, [bool; 3])] = &[
    (
        "a deadline",
        |s, n| {
            for key in [b"s", b"h", b"m"] {
                assert!(s.replica.expire(key, 1000, n).unwrap());
            }
        },
        [true; 3],
    ),
    (
        "a deadline of its own",
        |s, n| s.replica.set(SHARED, b"s", b"v", Some(9), n).unwrap(),
        [true, false, false],
    ),
    (
        "removal",
        |s, n| {
            s.replica.del(&[b"s", b"h", b"m"], n).unwrap();
        },
        [true; 3],
    ),
    (
        "another type",
        |s, n| {
            s.replica.del(&[b"s", b"h", b"m"], n).unwrap();
            for key in [b"s", b"h", b"m"] {
                s.replica.push(SHARED, End::Left, key, &[b"x"], n).unwrap();
            }
        },
        [true; 3],
    ),
    (
        "a watch of its key",
        |s, n| drop(s.replica.watch(&Selector::Key(b"h"[..].into()), n).unwrap()),
        [false, true, false],
    ),
    (
        "a watch of a prefix",
        |s, n| {
            drop(
                s.replica
                    .watch(&Selector::Prefix(b""[..].into()), n)
                    .unwrap(),
            );
        },
        [true; 3],
    ),
    (
        "a blocked pop of its name",
        |s, _| assert!(s.replica.keyspace.awaited.insert(b"m"[..].into())),
        [false, false, true],
    ),
    (
        "a count beside the value",
        |s, n| {
            s.replica.set(SHARED, b"s", b"1", None, n).unwrap();
            s.replica.incrby(SHARED, b"s", 1, n).unwrap();
            s.replica.hset(SHARED, b"h", &[b"f", b"1"], n).unwrap();
            s.replica.hincrby(SHARED, b"h", b"f", 1, n).unwrap();
        },
        [true, true, false],
    ),
];

#[test]
fn a_write_that_changes_more_than_the_value_skips_the_fast_path() {
    for (label, action, is_slow) in SLOW_PATH_CASES {
        let mut world = seeded_world();
        let now = world.now;
        action(&mut world.nodes[0], now);
        assert_eq!(
            overwrite_all(&mut world.nodes[0], SHARED, now),
            is_slow.map(|is_slow| !is_slow),
            "{label}"
        );
    }
}

#[test]
fn entries_of_other_writers_skip_the_fast_path() {
    let mut world = seeded_world();
    let now = world.now;
    assert_eq!(
        overwrite_all(&mut world.nodes[1], SHARED, now),
        [false; 3],
        "another node's entries"
    );
    assert_eq!(
        overwrite_all(&mut world.nodes[0], Owner::NODE, now),
        [false; 3],
        "another owner's entries"
    );
    world.nodes[1]
        .replica
        .sadd(SHARED, b"m", &[b"a"], now)
        .unwrap();
    world.nodes[1]
        .replica
        .set(SHARED, b"s", b"x", None, now)
        .unwrap();
    world.nodes[1]
        .replica
        .hset(SHARED, b"h", &[b"f", b"x"], now)
        .unwrap();
    world.settle();
    assert_eq!(
        overwrite_all(&mut world.nodes[0], SHARED, now),
        [false, false, true],
        "a node renews only its own entry for a member"
    );
    world.settle();
    world.assert_converged();
}

/// Two worlds that run the same steps. The second never uses the fast path.
struct TwinWorlds {
    fast: World,
    general: World,
    watchers: Option<[Arc<Mailbox<WatchEvent>>; 2]>,
}

impl TwinWorlds {
    fn new(nodes: usize, watched: bool) -> Self {
        let (mut fast, mut general) = (World::new(nodes), World::new(nodes));
        let watchers = watched.then(|| {
            [&mut fast, &mut general].map(|world| {
                let now = world.now;
                world.nodes[0]
                    .replica
                    .watch(&Selector::Key(b"k\0"[..].into()), now)
                    .unwrap()
                    .1
            })
        });
        Self {
            fast,
            general,
            watchers,
        }
    }

    fn perform(&mut self, step: &Step) {
        let now = self.fast.now;
        match step {
            Step::Write(node, Write::Set(k, v)) => {
                let (key, value) = ([b'k', *k], value(*v));
                self.fast.nodes[*node]
                    .replica
                    .set(SHARED, &key, &value, None, now)
                    .unwrap();
                self.general.nodes[*node]
                    .replica
                    .write_value(SHARED, &key, &value, None, None, now);
            }
            Step::Write(node, Write::Hset(owner, k, f, v)) => {
                let (key, value) = ([b'k', *k], value(*v));
                let pair: [&[u8]; 2] = [&[*f], &value];
                let fast = self.fast.nodes[*node]
                    .replica
                    .hset(*owner, &key, &pair, now);
                assert_eq!(
                    fast,
                    self.general.nodes[*node]
                        .replica
                        .write_fields(*owner, &key, &pair, now)
                );
            }
            Step::Write(node, Write::Sadd(owner, k, m)) => {
                let key = [b'k', *k];
                let fast = self.fast.nodes[*node]
                    .replica
                    .sadd(*owner, &key, &[&[*m]], now);
                assert_eq!(
                    fast,
                    self.general.nodes[*node]
                        .replica
                        .write_members(*owner, &key, &[&[*m]], now)
                );
            }
            Step::Write(node, Write::Incrby(k, by)) => {
                let key = [b'k', *k];
                let [fast, general] =
                    [&mut self.fast, &mut self.general].map(|it| &mut it.nodes[*node].replica);
                assert_eq!(
                    fast.incrby(SHARED, &key, *by, now),
                    general.increment(SHARED, &key, None, *by, None, now)
                );
            }
            other => {
                convergence::perform(&mut self.fast, other);
                convergence::perform(&mut self.general, other);
            }
        }
    }

    fn assert_equal(&self) {
        self.fast.check_invariants();
        let now = self.fast.now;
        for (fast, general) in self.fast.nodes.iter().zip(&self.general.nodes) {
            assert_eq!(
                (fast.digest(), fast.vector()),
                (general.digest(), general.vector())
            );
            assert_eq!(
                (fast.stats(), fast.clock.peek(now)),
                (general.stats(), general.clock.peek(now))
            );
            let logs = |state: &'_ State| -> Vec<_> {
                state
                    .origins
                    .iter()
                    .map(|(_, origin)| log_bytes(origin))
                    .collect()
            };
            assert_eq!(logs(fast), logs(general));
        }
        if let Some(watchers) = &self.watchers {
            let [fast, general] = watchers.each_ref().map(|mailbox| drain(mailbox));
            assert_eq!(fast, general);
        }
    }
}

/// A value that may or may not fit the space of the existing entry.
fn value(seed: u8) -> Vec<u8> {
    vec![seed; usize::from(seed % 24)]
}

/// An origin's operation log, as bytes.
fn log_bytes(origin: &OriginState) -> Vec<u8> {
    let mut bytes = Vec::new();
    let mut next = origin.log.first().unwrap_or(1);
    while let Some(run) = origin.log.run(next, origin.applied, usize::MAX) {
        bytes.extend(run.bytes);
        next += run.count;
    }
    bytes
}

fn drain(mailbox: &Mailbox<WatchEvent>) -> Vec<WatchEvent> {
    let waker = noop_waker();
    let mut context = Context::from_waker(&waker);
    let next = || match mailbox.poll_next(&mut context) {
        Poll::Ready(event) => event,
        Poll::Pending => None,
    };
    std::iter::from_fn(next).collect()
}

/// Steps with frequent overwrites.
fn steps(nodes: usize) -> impl Strategy<Value = Vec<Step>> {
    let owner =
        prop_oneof![3 => Just(SHARED), 1 => Just(Owner::NODE), 1 => Just(Owner::session(0))];
    let (key, item) = (0_u8..3, 0_u8..2);
    // Mostly one type for each key, so that few writes are rejected.
    let write = prop_oneof![
        (0_u8..1, any::<u8>()).prop_map(|(k, v)| Write::Set(k, v)),
        (owner.clone(), 1_u8..2, item.clone(), any::<u8>())
            .prop_map(|(o, k, f, v)| Write::Hset(o, k, f, v)),
        (owner.clone(), 2_u8..3, item.clone()).prop_map(|(o, k, m)| Write::Sadd(o, k, m)),
        (3_u8..4, prop_oneof![9 => -3_i64..4, 1 => Just(i64::MAX)])
            .prop_map(|(k, by)| Write::Incrby(k, by)),
        (owner, key, item).prop_map(|(o, k, m)| Write::Sadd(o, k, m)),
    ];
    let overwrite = (0..nodes, write).prop_map(|(node, write)| Step::Write(node, write));
    prop::collection::vec(prop_oneof![overwrite, convergence::step(nodes)], 1..120)
}

proptest! {
    #![proptest_config(test_config())]

    #[test]
    fn the_fast_path_and_the_general_path_give_the_same_state(
        (nodes, steps) in (1_usize..4).prop_flat_map(|nodes| (Just(nodes), steps(nodes))),
        watched in any::<bool>(),
    ) {
        let mut twins = TwinWorlds::new(nodes, watched);
        for step in &steps {
            twins.perform(step);
            twins.assert_equal();
        }
        [&mut twins.fast, &mut twins.general].into_iter().for_each(World::settle);
        twins.assert_equal();
    }
}
