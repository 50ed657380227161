//! A staged transaction that is rolled back leaves no trace, and one that commits equals the same
//! commands without a transaction.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

use headcount_cluster::WallMs;
use proptest::prelude::*;

use crate::format::atomic::{AtomicCommand, Edit};
use crate::format::dot::Owner;
use crate::format::element::End;
use crate::protocol::tests::world::{World, drain};
use crate::protocol::{Journal, State};
use crate::pubsub::Mailbox;
use crate::replica::store::watching::change::{ChangeKind, WatchEvent};
use crate::replica::store::watching::watches::{Isolation, Selector};
use crate::telemetry::stats::Stats;
use crate::types::error::Error;
use crate::types::limits::Limits;
use crate::types::notification_flags::NotificationFlags;

const KEYS: [&[u8]; 3] = [b"a", b"b", b"a key that is not stored inline"];
const NAMES: [&[u8]; 3] = [b"1", b"2", b"a name that is not stored inline"];
const KINDS: u8 = 19;

/// A kind of command, a key, a name, and whether what it adds is ephemeral.
type Command = (u8, usize, usize, bool);

fn commands() -> impl Strategy<Value = Vec<Command>> {
    prop::collection::vec((0..KINDS, 0..3_usize, 0..3_usize, any::<bool>()), 0..20)
}

fn execute(state: &mut State, (kind, key, name, is_owned): Command, now: WallMs) {
    let owner = if is_owned { Owner::NODE } else { Owner::SHARED };
    let (key, other, name) = (KEYS[key], KEYS[(key + 1) % 3], NAMES[name]);
    let mut edit = |edit| {
        let key = key.into();
        state.execute_as_primary(&AtomicCommand::Edit { key, edit }, now)
    };
    // Many commands meet a key of another type.
    let _ = match kind {
        0 => edit(Edit::Splice {
            offset: None,
            bytes: name.into(),
        })
        .map(drop),
        1 => state.replica.set(owner, key, name, None, now),
        2 => state.replica.set(owner, key, name, Some(1), now),
        3 => state.replica.del(&[key], now).map(drop),
        4 => state.replica.sadd(owner, key, &[name, b"m"], now).map(drop),
        5 => state.replica.srem(key, &[name], now).map(drop),
        6 => state.replica.hset(owner, key, &[name, b"7"], now).map(drop),
        7 => state.replica.hdel(key, &[name], now).map(drop),
        8 => state.replica.incrby(owner, key, 2, now).map(drop),
        9 => state.replica.hincrby(owner, key, name, 3, now).map(drop),
        10 => state
            .replica
            .expire(key, 1 + 100 * i64::from(is_owned), now)
            .map(drop),
        11 => state.replica.persist(key, now).map(drop),
        12 => state
            .replica
            .push(owner, End::Left, key, &[name, b"e"], now)
            .map(drop),
        13 => {
            let (end, key) = (End::Right, key.into());
            let pop = AtomicCommand::Pop {
                end,
                key,
                wait: None,
            };
            state.execute_as_primary(&pop, now).map(drop)
        }
        14 => {
            let elements = state.elements(key, now).into_iter().flatten();
            let names: Vec<_> = elements.map(|(name, _)| name).collect();
            if !names.is_empty() {
                state.replica.remove_elements_in_bulk(key, &names, now);
            }
            Ok(())
        }
        15 => state.replica.rename_key(key, other, now),
        16 => state.publish(b"topic", name).map(drop),
        17 => {
            state.notify_keyspace_event(NotificationFlags::EXPIRED, "expired", key);
            Ok(())
        }
        _ => {
            state.end_session(Owner::NODE, now);
            Ok(())
        }
    };
}

/// Three nodes that have written concurrently, so that node 0 has type conflicts, counters of
/// several origins, deadlines without data, expired keys, and the hidden entries of a Down node.
fn prepare(histories: &[Vec<Command>; 3]) -> World {
    let mut world = World::new(3);
    let flags = NotificationFlags::parse(b"Ex").unwrap();
    let now = world.now;
    world.nodes[0]
        .replica
        .set_notification_flags(flags, now)
        .unwrap();
    world.nodes[0].replica.journal = Some(Journal::default());
    for step in 0..4 {
        for (node, history) in histories.iter().enumerate() {
            for command in history.chunks(5).nth(step).unwrap_or_default() {
                // Node 0 keeps its session.
                execute(
                    &mut world.nodes[node],
                    (command.0 % (KINDS - 1), command.1, command.2, command.3),
                    now,
                );
            }
        }
        world.flush();
    }
    world.mark_down(2);
    world.now = now.plus_ms(1500);
    world
}

/// All that a rollback must restore, besides what `check_invariants` compares with the entries.
fn observe(state: &State, now: WallMs) -> impl PartialEq + std::fmt::Debug + use<> {
    let keyspace = &state.keyspace;
    let mut deadlines: Vec<_> = keyspace
        .deadlines
        .expired(WallMs(u64::MAX))
        .cloned()
        .collect();
    deadlines.sort();
    let tombstones: Vec<_> = keyspace
        .tombstones
        .after(None)
        .map(|it| format!("{it:?}"))
        .collect();
    (
        (
            state.digest(),
            state.vector(),
            Stats {
                changes_missed: 0,
                ..state.stats()
            },
            keyspace.orphans.clone(),
        ),
        (
            deadlines,
            keyspace.deadlines.earliest().filter(|at| *at > now),
            tombstones,
        ),
        (state.unfenced.clone(), state.removed_expired.clone()),
    )
}

fn journal_bytes(state: &mut State) -> Vec<u8> {
    state.take_journal().into_pages().flatten().collect()
}

fn watch(state: &mut State, isolation: Isolation, now: WallMs) -> Arc<Mailbox<WatchEvent>> {
    let all = Selector::Prefix(b""[..].into());
    let watched = state
        .replica
        .watch_with_queue(&all, usize::MAX, isolation, now);
    watched.unwrap().1
}

fn events(mailbox: &Mailbox<WatchEvent>) -> Vec<WatchEvent> {
    let mut context = Context::from_waker(Waker::noop());
    std::iter::from_fn(|| match mailbox.poll_next(&mut context) {
        Poll::Ready(event) => event,
        Poll::Pending => None,
    })
    .collect()
}

/// Whether a watcher's events remove as often as they add, for each entry. A gap excuses anything.
fn cancel_out(events: Vec<WatchEvent>) -> bool {
    let mut counts = std::collections::BTreeMap::<_, i64>::new();
    for event in events {
        let WatchEvent::Change(change) = event else {
            return true;
        };
        let (removed, added) = match change.kind {
            ChangeKind::Deadline => continue,
            ChangeKind::Removed | ChangeKind::Expired => (true, false),
            ChangeKind::Set | ChangeKind::Added | ChangeKind::Pushed => {
                (change.old.is_some(), true)
            }
        };
        let entry = |value| {
            (
                change.key.clone(),
                change.shape,
                change.field.clone(),
                value,
            )
        };
        *counts.entry(entry(change.old.clone())).or_default() -= i64::from(removed);
        *counts.entry(entry(change.new.clone())).or_default() += i64::from(added);
    }
    counts.values().all(|count| *count == 0)
}

proptest! {
    #[test]
    fn a_rollback_restores_the_digest_and_all_indexes(
        histories in [commands(), commands(), commands()],
        staged in commands(),
    ) {
        let (mut world, mut untouched) = (prepare(&histories), prepare(&histories));
        // An event that has a subscriber follows a fence, which is part of the journal.
        let subscribe = |world: &mut World| {
            [0, 1].map(|node| ["topic", "__keyevent@0__:expired"].map(|topic| world.subscribe(node, topic)))
        };
        let (subscribers, _untouched) = (subscribe(&mut world), subscribe(&mut untouched));
        for world in [&mut world, &mut untouched] {
            world.flush();
            world.nodes[0].take_output();
            world.flush();
        }
        let now = world.now;
        let state = &mut world.nodes[0];
        state.replica.expire(KEYS[0], 1, now).unwrap();
        untouched.nodes[0].replica.expire(KEYS[0], 1, now).unwrap();
        // The key has expired, and is not removed yet.
        let now = now.plus_ms(1000);
        let [committed, index] = [Isolation::Committed, Isolation::Staged].map(|it| watch(state, it, now));
        subscribers.iter().flatten().for_each(|it| drop(drain(it)));
        let before = observe(state, now);

        let outcome = state.transaction(now, |state| {
            for command in &staged {
                execute(state, *command, now);
            }
            Err::<(), _>("stopped")
        });

        prop_assert_eq!(outcome, Err("stopped"));
        state.check_invariants();
        prop_assert_eq!(observe(state, now), before);
        prop_assert_eq!(events(&committed), []);
        prop_assert!(cancel_out(events(&index)));
        prop_assert_eq!(journal_bytes(state), journal_bytes(&mut untouched.nodes[0]));
        world.set(0, "next", "write");
        world.flush();
        prop_assert!(subscribers.iter().flatten().all(|it| drain(it).is_empty()));
        prop_assert_eq!(world.nodes[0].digest(), world.nodes[1].digest());
    }

    #[test]
    fn a_commit_has_the_effects_of_direct_execution(
        histories in [commands(), commands(), commands()],
        staged in commands(),
    ) {
        let [direct, committed] = [false, true].map(|is_staged| {
            let mut world = prepare(&histories);
            let subscriber = world.subscribe(1, "topic");
            world.flush();
            let (now, state) = (world.now, &mut world.nodes[0]);
            let watcher = watch(state, Isolation::Committed, now);
            let run = |state: &mut State| {
                for command in &staged {
                    execute(state, *command, now);
                }
                Ok::<(), ()>(())
            };
            if is_staged {
                state.transaction(now, run).unwrap();
            } else {
                state.replica.begin_transaction();
                run(state).unwrap();
                state.replica.commit_transaction();
            }
            world.flush();
            world.check_invariants();
            assert_eq!(world.nodes[0].digest(), world.nodes[1].digest());
            let messages = drain(&subscriber);
            (KEYS.map(|key| format!("{:?}", world.nodes[1].type_name(key, now))), events(&watcher), messages)
        });
        prop_assert_eq!(direct, committed);
    }
}

#[test]
fn a_panic_rolls_back() {
    let mut world = World::new(2);
    world.set(0, "k", "old");
    let (now, state) = (world.now, &mut world.nodes[0]);
    let before = observe(state, now);
    let write = |state: &mut State| -> Result<(), ()> {
        state.replica.del(&[b"k"], now).unwrap();
        panic!("a bug");
    };
    assert!(catch_unwind(AssertUnwindSafe(|| state.transaction(now, write))).is_err());
    assert_eq!(observe(state, now), before);
}

#[test]
fn a_rollback_of_the_first_write_spans_log_segments_and_journal_pages() {
    let mut world = World::new(2);
    let (now, state) = (world.now, &mut world.nodes[0]);
    state.replica.journal = Some(Journal::default());
    let before = observe(state, now);
    let value = vec![0; 40_000];
    let outcome = state.transaction(now, |state| {
        for _ in 0..10 {
            state
                .replica
                .set(Owner::SHARED, b"k", &value, None, now)
                .unwrap();
        }
        assert!(state.staged_bytes() > 400_000);
        Err::<(), _>(())
    });
    assert!(outcome.is_err());
    assert_eq!(observe(state, now), before);
    assert!(journal_bytes(state).is_empty());
    world.set(0, "k", "v");
    world.settle();
    assert_eq!(world.get_on_all("k").as_deref(), Some("v"));
}

#[test]
fn a_transaction_that_begins_below_the_memory_limit_finishes() {
    let limits = Limits {
        max_memory_bytes: 1000,
        ..Limits::default()
    };
    let (mut state, now) = (State::local(limits, 0), WallMs(1));
    let fill = |state: &mut State| {
        KEYS.iter()
            .try_for_each(|key| state.replica.set(Owner::SHARED, key, &[0; 1000], None, now))
    };
    assert_eq!(state.transaction(now, fill), Ok(()));
    assert!(matches!(
        state.transaction(now, fill),
        Err(Error::OutOfMemory { .. })
    ));
    assert!(matches!(fill(&mut state), Err(Error::OutOfMemory { .. })));
}
