//! Watch events must match what readers see. Checked with a table, with scenarios, and with a
//! mirror that is built only from the events.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::task::{Context, Poll};

use bytes::Bytes;
use futures::task::noop_waker;
use headcount_cluster::WallMs;
use proptest::prelude::*;

use crate::api::local::LocalPresence;
use crate::api::presence::Presence;
use crate::api::watch::Watching;
use crate::collections::blob::Blob;
use crate::format::dot::Owner;
use crate::format::element::End;
use crate::protocol::State;
use crate::protocol::tests::replication::convergence;
use crate::protocol::tests::replication::convergence::Step;
use crate::protocol::tests::world::{World, member};
use crate::pubsub::Mailbox;
use crate::replica::store::watching::before_image::{BeforeImage, WatchedSlot};
use crate::replica::store::watching::change::{Change, ChangeKind, WatchEvent};
use crate::replica::store::watching::watches::{Selector, WatchId};
use crate::types::error::Error;
use crate::types::limits::Limits;
use crate::types::reply::{Ttl, Type};

const SHARED: Owner = Owner::SHARED;

/// A watcher in a world.
struct TestWatcher {
    selector: Selector,
    id: WatchId,
    mailbox: Arc<Mailbox<WatchEvent>>,
}

impl TestWatcher {
    fn new(state: &mut State, selector: Selector, now: WallMs) -> Self {
        let (id, mailbox) = state.replica.watch(&selector, now).unwrap();
        Self {
            selector,
            id,
            mailbox,
        }
    }

    fn on_key(world: &mut World, node: usize, key: &str) -> Self {
        let now = world.now;
        Self::new(
            &mut world.nodes[node],
            Selector::Key(key.as_bytes().into()),
            now,
        )
    }

    fn take_events(&self) -> Vec<WatchEvent> {
        let waker = noop_waker();
        let mut context = Context::from_waker(&waker);
        let mut events = Vec::new();
        while let Poll::Ready(Some(event)) = self.mailbox.poll_next(&mut context) {
            events.push(event);
        }
        events
    }

    fn take_changes(&self) -> Vec<Change> {
        let change = |event| match event {
            WatchEvent::Change(change) => change,
            WatchEvent::Gap { missed } => panic!("{missed} changes missed"),
        };
        self.take_events().into_iter().map(change).collect()
    }

    /// Takes the queued changes and formats them.
    fn take_descriptions(&self) -> Vec<String> {
        self.take_changes().iter().map(describe).collect()
    }
}

/// Formats a change like `Set f 1>2 by n0`. Deadlines are in thousands of seconds.
fn describe(change: &Change) -> String {
    let text = |bytes: &Bytes| String::from_utf8(bytes.to_vec()).unwrap();
    let value = |bytes: &Option<Bytes>| match (bytes, change.kind) {
        (None, _) => "-".to_owned(),
        (Some(at), ChangeKind::Deadline) => {
            (text(at).parse::<u64>().unwrap() / 1_000_000).to_string()
        }
        (Some(bytes), _) => text(bytes),
    };
    let field = change
        .field
        .as_ref()
        .map_or_default(|field| format!(" {}", text(field)));
    let values = if change.old.is_none() && change.new.is_none() {
        String::new()
    } else {
        format!(" {}>{}", value(&change.old), value(&change.new))
    };
    let author = change.author.as_ref().map(|author| match &author.node {
        Some(node) => format!(" by {node}"),
        None => format!(" by {}", author.origin),
    });
    format!(
        "{:?}{field}{values}{}",
        change.kind,
        author.unwrap_or_default()
    )
}

type Action = fn(&mut State, WallMs);

/// The name, the setup, the command, and the changes that watchers on both nodes receive.
const CASES: &[(&str, Action, Action, &[&str])] = &[
    (
        "SET",
        |_, _| {},
        |s, n| s.replica.set(SHARED, b"k", b"v", None, n).unwrap(),
        &["Set ->v by n0"],
    ),
    (
        "SET of the same value",
        |s, n| s.replica.set(SHARED, b"k", b"v", None, n).unwrap(),
        |s, n| s.replica.set(SHARED, b"k", b"v", None, n).unwrap(),
        &[],
    ),
    (
        "SETEX",
        |s, n| s.replica.set(SHARED, b"k", b"v", None, n).unwrap(),
        |s, n| {
            s.replica
                .set(SHARED, b"k", b"w", Some(1_000_000), n)
                .unwrap();
        },
        &["Set v>w by n0", "Deadline ->2000 by n0"],
    ),
    (
        "SET over a deadline",
        |s, n| {
            s.replica
                .set(SHARED, b"k", b"v", Some(1_000_000), n)
                .unwrap();
        },
        |s, n| s.replica.set(SHARED, b"k", b"w", None, n).unwrap(),
        &["Set v>w by n0", "Deadline 2000>- by n0"],
    ),
    (
        "SET over a hash",
        |s, n| {
            s.replica
                .hset(SHARED, b"k", &[b"f", b"1", b"g", b"2"], n)
                .unwrap();
        },
        |s, n| s.replica.set(SHARED, b"k", b"v", None, n).unwrap(),
        &[
            "Removed f 1>- by n0",
            "Removed g 2>- by n0",
            "Set ->v by n0",
        ],
    ),
    (
        "SETEX over a hash with a deadline",
        |s, n| {
            s.replica
                .hincrbyex(SHARED, b"k", b"f", 1, 1_000_000, n)
                .unwrap();
        },
        |s, n| {
            s.replica
                .set(SHARED, b"k", b"v", Some(1_000_000), n)
                .unwrap();
        },
        &[
            "Removed f 1>- by n0",
            "Set ->v by n0",
            "Deadline ->2000 by n0",
        ],
    ),
    (
        "INCRBY",
        |s, n| {
            s.replica.incrby(SHARED, b"k", 5, n).unwrap();
        },
        |s, n| {
            s.replica.incrby(SHARED, b"k", 2, n).unwrap();
        },
        &["Set 5>7 by n0"],
    ),
    (
        "SADD",
        |s, n| {
            s.replica.sadd(SHARED, b"k", &[b"a"], n).unwrap();
        },
        |s, n| {
            s.replica
                .sadd(SHARED, b"k", &[b"c", b"a", b"b"], n)
                .unwrap();
        },
        &["Added b by n0", "Added c by n0"],
    ),
    (
        "SREM",
        |s, n| {
            s.replica.sadd(SHARED, b"k", &[b"a", b"b"], n).unwrap();
        },
        |s, n| {
            s.replica.srem(b"k", &[b"a", b"x"], n).unwrap();
        },
        &["Removed a by n0"],
    ),
    (
        "HSET",
        |s, n| {
            s.replica
                .hset(SHARED, b"k", &[b"f", b"1", b"g", b"1"], n)
                .unwrap();
        },
        |s, n| {
            s.replica
                .hset(SHARED, b"k", &[b"f", b"2", b"g", b"1", b"h", b"3"], n)
                .unwrap();
        },
        &["Set f 1>2 by n0", "Set h ->3 by n0"],
    ),
    (
        "HINCRBYEX",
        |_, _| {},
        |s, n| {
            s.replica
                .hincrbyex(SHARED, b"k", b"f", 3, 1_000_000, n)
                .unwrap();
        },
        &["Set f ->3 by n0", "Deadline ->2000 by n0"],
    ),
    (
        "HDEL of the last field",
        |s, n| {
            s.replica
                .hincrbyex(SHARED, b"k", b"f", 3, 1_000_000, n)
                .unwrap();
        },
        |s, n| {
            s.replica.hdel(b"k", &[b"f"], n).unwrap();
        },
        &["Removed f 3>- by n0"],
    ),
    (
        "RPUSH and LPUSH",
        |s, n| {
            s.replica
                .push(SHARED, End::Right, b"k", &[b"m"], n)
                .unwrap();
        },
        |s, n| {
            s.replica
                .push(SHARED, End::Right, b"k", &[b"x", b"y"], n)
                .unwrap();
            s.replica.push(SHARED, End::Left, b"k", &[b"a"], n).unwrap();
        },
        &["Pushed ->x by n0", "Pushed ->y by n0", "Pushed ->a by n0"],
    ),
    (
        "LPOP",
        |s, n| {
            s.replica
                .push(SHARED, End::Right, b"k", &[b"x", b"y"], n)
                .unwrap();
        },
        |s, n| {
            s.replica.pop(End::Left, b"k", None, n).unwrap();
        },
        &["Removed x>- by n0"],
    ),
    (
        "DEL",
        |s, n| {
            s.replica.sadd(SHARED, b"k", &[b"a", b"b"], n).unwrap();
        },
        |s, n| {
            s.replica.del(&[b"k"], n).unwrap();
        },
        &["Removed a by n0", "Removed b by n0"],
    ),
    (
        "EXPIRE and PERSIST",
        |s, n| {
            s.replica.sadd(SHARED, b"k", &[b"a"], n).unwrap();
        },
        |s, n| {
            s.replica.expire(b"k", 1_000_000, n).unwrap();
            s.replica.persist(b"k", n).unwrap();
        },
        &["Deadline ->2000 by n0", "Deadline 2000>- by n0"],
    ),
    (
        "the end of a session",
        |s, n| {
            let session = Owner::session(0);
            s.replica.sadd(session, b"k", &[b"a"], n).unwrap();
            s.replica.sadd(session, b"k", &[b"b"], n).unwrap();
            s.replica.sadd(SHARED, b"k", &[b"b"], n).unwrap();
        },
        |s, n| s.end_session(Owner::session(0), n),
        &["Removed a by n0"],
    ),
    (
        "another key",
        |_, _| {},
        |s, n| s.replica.set(SHARED, b"kk", b"v", None, n).unwrap(),
        &[],
    ),
];

#[test]
fn each_command_gives_the_same_changes_locally_and_on_a_peer() {
    for (name, before, action, expected) in CASES {
        let mut world = World::new(2);
        // A round number makes the deadlines readable.
        world.now = WallMs(1_000_000_000);
        let now = world.now;
        before(&mut world.nodes[0], now);
        world.flush();
        let watchers = [0, 1].map(|node| TestWatcher::on_key(&mut world, node, "k"));
        action(&mut world.nodes[0], now);
        world.flush();
        for watcher in &watchers {
            assert_eq!(watcher.take_descriptions(), *expected, "{name}");
        }
    }
}

#[test]
fn owned_entries_are_reported_on_down_and_up_but_not_again_on_gone() {
    let mut world = World::new(2);
    world.sadd_as(Owner::NODE, 1, "lobby", "bob");
    world.sadd(1, "lobby", "carol");
    world.flush();
    let watcher = TestWatcher::on_key(&mut world, 0, "lobby");
    world.mark_down(1);
    assert_eq!(watcher.take_descriptions(), ["Removed bob"]);
    world.introduce(0, 1);
    world.flush();
    assert_eq!(watcher.take_descriptions(), ["Added bob"]);
    world.mark_down(1);
    world.mark_gone_at(0, 1);
    world.work();
    assert_eq!(
        watcher.take_descriptions(),
        ["Removed bob"],
        "dropping hidden entries is not reported again"
    );
}

#[test]
fn an_expiry_is_reported_once_at_the_deadline_on_every_node() {
    let mut world = World::new(2);
    world.sadd(0, "k", "a");
    world.nodes[0].replica.expire(b"k", 1, world.now).unwrap();
    world.flush();
    let watchers = [0, 1].map(|node| TestWatcher::on_key(&mut world, node, "k"));
    world.cut(0, 1);
    world.advance(1_000);
    for watcher in &watchers {
        assert_eq!(
            watcher.take_descriptions(),
            ["Expired a"],
            "on node 1 too, which leaves the removal to node 0"
        );
    }
    world.link(0, 1);
    world.settle();
    assert!(
        watchers
            .iter()
            .all(|watcher| watcher.take_descriptions().is_empty())
    );
    assert_eq!(world.nodes[1].stats().keys, 0);
}

#[test]
fn a_write_after_the_deadline_is_reported_separately_after_the_expiry() {
    let mut world = World::new(1);
    world.nodes[0]
        .replica
        .set(SHARED, b"k", b"old", Some(1), world.now)
        .unwrap();
    let watcher = TestWatcher::on_key(&mut world, 0, "k");
    world.now = world.now.plus_ms(1_000); // no expiry processing has run yet
    world.set(0, "k", "new");
    assert_eq!(
        watcher.take_descriptions(),
        ["Expired old>-", "Set ->new by n0"]
    );
}

#[test]
fn an_extension_that_comes_late_shows_the_key_again() {
    let mut world = World::new(2);
    world.sadd(0, "k", "a");
    world.sadd(0, "k", "b");
    world.nodes[0].replica.expire(b"k", 1, world.now).unwrap();
    world.flush();
    let watcher = TestWatcher::on_key(&mut world, 1, "k");
    world.nodes[0]
        .replica
        .expire(b"k", 1_000_000, world.now)
        .unwrap(); // node 1 does not receive it in time
    world.advance(1_000);
    assert_eq!(watcher.take_descriptions(), ["Expired a", "Expired b"]);
    world.flush();
    let shown = watcher.take_changes();
    let kinds: Vec<_> = shown.iter().map(|change| change.kind).collect();
    assert_eq!(
        kinds,
        [ChangeKind::Added, ChangeKind::Added, ChangeKind::Deadline]
    );
    assert_eq!(world.smembers_on_all("k"), ["a", "b"]);
}

#[test]
fn a_deadline_that_is_set_in_the_past_expires_the_whole_key() {
    let mut world = World::new(2);
    world.sadd(0, "k", "a");
    world.flush();
    let watcher = TestWatcher::on_key(&mut world, 1, "k");
    world.nodes[0].replica.expire(b"k", 1, world.now).unwrap();
    world.now = world.now.plus_ms(2_000);
    world.flush();
    assert_eq!(watcher.take_descriptions()[0], "Expired a");
    assert!(world.smembers(1, "k").is_empty());
}

#[test]
fn an_expiry_is_reported_after_the_clock_was_set_back() {
    let mut world = World::new(1);
    let watcher = TestWatcher::on_key(&mut world, 0, "k");
    let (state, now) = (&mut world.nodes[0], world.now);
    state.handle_time(now.plus_ms(60_000));
    state.replica.set(SHARED, b"k", b"v", Some(1), now).unwrap();
    watcher.take_changes();
    state.replica.notify_expired(now.plus_ms(1_000));
    assert_eq!(watcher.take_descriptions(), ["Expired v>-"]);
}

/// The leader undoes each round, and applies it again once it is committed.
#[test]
fn a_rollback_that_finds_a_key_expired_or_revived_gives_a_gap() {
    for (before_ms, after_ms, is_gap) in [(0, 1_000, true), (1_000, 0, true), (1_000, 1_000, false)]
    {
        let mut world = World::new(1);
        let (replica, now) = (&mut world.nodes[0].replica, world.now);
        replica.set(SHARED, b"k", b"v", Some(1), now).unwrap();
        let watcher = TestWatcher::on_key(&mut world, 0, "k");
        let replica = &mut world.nodes[0].replica;
        let savepoint = replica.begin_staging(now.plus_ms(before_ms));
        watcher.take_changes();
        let now = now.plus_ms(after_ms);
        replica.set(SHARED, b"k", b"w", None, now).unwrap();
        replica.roll_back(savepoint, now);
        let gap = is_gap.then_some(WatchEvent::Gap { missed: 1 });
        assert_eq!(watcher.take_events(), Vec::from_iter(gap), "{before_ms}");
    }
}

#[test]
fn a_new_watcher_is_not_notified_of_an_earlier_expiry() {
    let mut world = World::new(1);
    world.nodes[0]
        .replica
        .set(SHARED, b"k", b"v", Some(1), world.now)
        .unwrap();
    world.now = world.now.plus_ms(1_000);
    let watcher = TestWatcher::on_key(&mut world, 0, "k");
    world.work();
    assert!(watcher.take_descriptions().is_empty());
}

#[test]
fn a_key_recreated_before_a_peer_removed_it_is_watched_normally() {
    let mut world = World::new(2);
    world.nodes[1]
        .replica
        .set(SHARED, b"k", b"v", Some(1), world.now)
        .unwrap();
    world.flush();
    world.cut(0, 1);
    world.advance(1_000);
    world.sadd(0, "k", "a");
    assert!(
        !world.nodes[0].needs_time(),
        "the old deadline is forgotten"
    );
    let watcher = TestWatcher::on_key(&mut world, 0, "k");
    world.del(0, "k");
    assert_eq!(watcher.take_descriptions(), ["Removed a by n0"]);
}

#[test]
fn a_snapshot_is_reported_as_the_changes_it_makes() {
    let limits = Limits {
        oplog_bytes: 0,
        ..Limits::default()
    };
    let mut world = World::with_limits(2, &limits);
    for (key, member) in [("k", "a"), ("k", "b")] {
        world.sadd(0, key, member);
    }
    world.settle();
    let watcher = TestWatcher::on_key(&mut world, 1, "k");
    let loaded = world.nodes[1].stats().snapshots_loaded;
    world.cut(0, 1);
    world.srem(0, "k", "a");
    world.sadd(0, "k", "c");
    (0..3).for_each(|_| world.gossip(0)); // prunes its log
    world.link(0, 1);
    world.settle();
    assert!(world.nodes[1].stats().snapshots_loaded > loaded);
    assert_eq!(
        watcher.take_descriptions(),
        ["Added c", "Removed a"],
        "changes from a snapshot have no author"
    );
}

#[test]
fn a_prefix_watch_covers_matching_keys_and_an_ended_watch_gets_nothing() {
    let mut world = World::new(1);
    let now = world.now;
    let prefix = |name: &str| Selector::Prefix(name.as_bytes().into());
    let rooms = TestWatcher::new(&mut world.nodes[0], prefix("room:"), now);
    let all = TestWatcher::new(&mut world.nodes[0], prefix(""), now);
    let ended = TestWatcher::new(&mut world.nodes[0], prefix("room:"), now);
    assert_eq!(world.nodes[0].stats().watches, 3);
    world.nodes[0].replica.unwatch(&ended.selector, ended.id);
    for key in ["room:1", "room", "room:", "lobby"] {
        world.sadd(0, key, "x");
    }
    let keys = |watcher: &TestWatcher| {
        watcher
            .take_changes()
            .into_iter()
            .map(|change| change.key)
            .collect::<Vec<_>>()
    };
    assert_eq!(keys(&rooms), ["room:1", "room:"]);
    assert_eq!(keys(&all), ["room:1", "room", "room:", "lobby"]);
    assert!(ended.take_descriptions().is_empty());
    world.nodes[0].replica.unwatch(&rooms.selector, rooms.id);
    world.nodes[0].replica.unwatch(&all.selector, all.id);
    assert_eq!(world.nodes[0].stats().watches, 0);
}

#[test]
fn a_slow_watcher_gets_a_gap_and_resumes_from_the_current_state() {
    let limits = Limits {
        watcher_queue: 2,
        ..Limits::default()
    };
    let mut world = World::with_limits(1, &limits);
    let watcher = TestWatcher::on_key(&mut world, 0, "k");
    for member in ["a", "b"] {
        world.sadd(0, "k", member);
    }
    assert_eq!(
        watcher.take_descriptions().len(),
        2,
        "at the cap nothing is missed"
    );
    for member in ["c", "d", "e"] {
        world.sadd(0, "k", member);
    }
    assert_eq!(watcher.take_events()[0], WatchEvent::Gap { missed: 1 });
    assert_eq!(world.nodes[0].stats().changes_missed, 1);
    world.sadd(0, "k", "f");
    let now = world.nodes[0]
        .replica
        .reset_watch(&watcher.selector, &watcher.mailbox, world.now)
        .unwrap();
    assert_eq!(now.len(), 6);
    world.sadd(0, "k", "g");
    assert_eq!(
        watcher.take_descriptions(),
        ["Added g by n0"],
        "changes in the current state are not repeated"
    );
}

#[test]
fn watch_limits_accept_the_bound_and_reject_one_more() {
    let limits = Limits {
        max_watches: 1,
        max_key_bytes: 2,
        ..Limits::default()
    };
    let mut state = State::local(limits, 0);
    let key = |name: &[u8]| Selector::Key(name.into());
    let too_long = state.replica.watch(&key(b"abc"), WallMs(0));
    assert!(matches!(
        too_long,
        Err(Error::TooLarge {
            name: "max_key_bytes",
            ..
        })
    ));
    let (id, mailbox) = state.replica.watch(&key(b"ab"), WallMs(0)).unwrap();
    let over_limit = state.replica.watch(&key(b"a"), WallMs(0));
    assert!(matches!(
        over_limit,
        Err(Error::TooMany {
            name: "max_watches",
            ..
        })
    ));
    state.replica.unwatch(&key(b"ab"), id);
    assert!(
        state
            .replica
            .watch(&Selector::Prefix(b"ab"[..].into()), WallMs(0))
            .is_ok()
    );
    state.close();
    assert!(matches!(
        state.replica.watch(&key(b"a"), WallMs(0)),
        Err(Error::Closed)
    ));
    assert!(matches!(
        state.replica.reset_watch(&key(b"ab"), &mailbox, WallMs(0)),
        Err(Error::Closed)
    ));
}

/// The keyspace as a watcher reconstructs it from changes alone.
#[derive(Debug, Default, Clone, PartialEq, Eq)]
struct Mirror {
    strings: BTreeMap<Bytes, Bytes>,
    members: BTreeSet<(Bytes, Bytes)>,
    fields: BTreeMap<(Bytes, Bytes), Bytes>,
    /// The number of occurrences of each element.
    elements: BTreeMap<(Bytes, Bytes), usize>,
    deadlines: BTreeMap<Bytes, Bytes>,
}

impl Mirror {
    /// What readers of a node see.
    fn read(state: &State, now: WallMs) -> Self {
        let mut mirror = Self::default();
        for k in 0_u8..4 {
            let key = Bytes::copy_from_slice(&[b'k', k]);
            if let Ok(Some(value)) = state.get(&key, now) {
                mirror.strings.insert(key.clone(), value);
            }
            for member in state.smembers(&key, now).unwrap_or_default() {
                mirror.members.insert((key.clone(), member));
            }
            for (field, value) in state.hgetall(&key, now).unwrap_or_default() {
                mirror.fields.insert((key.clone(), field), value);
            }
            for value in state.lrange(&key, 0, -1, now).unwrap_or_default() {
                *mirror.elements.entry((key.clone(), value)).or_default() += 1;
            }
            if let Ok(Ttl::Remaining(left)) = state.ttl(&key, now) {
                let at = now.plus_ms(left.as_millis() as u64).0;
                mirror.deadlines.insert(key, at.to_string().into());
            }
        }
        mirror
    }

    fn has_key(&self, key: &Bytes) -> bool {
        self.strings.contains_key(key)
            || self.members.iter().any(|(k, _)| k == key)
            || self.fields.keys().any(|(k, _)| k == key)
            || self.elements.keys().any(|(k, _)| k == key)
    }

    /// Replays a change, which must fit what is known.
    fn replay(&mut self, change: &Change) {
        let Change {
            key,
            kind,
            shape,
            field,
            old,
            new,
            ..
        } = change.clone();
        let slot = (key.clone(), field.clone().unwrap_or_default());
        let replaced = match (kind, shape) {
            (ChangeKind::Deadline, _) => match new {
                Some(at) => self.deadlines.insert(key.clone(), at),
                None => self.deadlines.remove(&key),
            },
            (_, Type::String) => match new {
                Some(value) => self.strings.insert(key.clone(), value),
                None => self.strings.remove(&key),
            },
            (_, Type::Hash) => match new {
                Some(value) => self.fields.insert(slot, value),
                None => self.fields.remove(&slot),
            },
            (ChangeKind::Added, Type::Set) => {
                assert!(self.members.insert(slot), "{change:?} is there");
                None
            }
            (_, Type::Set) => {
                assert!(self.members.remove(&slot), "{change:?} is not there");
                None
            }
            (ChangeKind::Pushed, Type::List) => {
                *self
                    .elements
                    .entry((key.clone(), new.unwrap()))
                    .or_default() += 1;
                None
            }
            (_, Type::List) => {
                let slot = (key.clone(), old.clone().unwrap());
                let count = self
                    .elements
                    .get_mut(&slot)
                    .unwrap_or_else(|| panic!("{change:?} is not there"));
                *count -= 1;
                self.elements.retain(|_, count| *count > 0);
                old.clone()
            }
        };
        assert_eq!(replaced, old, "{change:?}");
        if !self.has_key(&key) {
            self.deadlines.remove(&key);
        }
    }
}

/// A step of the convergence tests, or a membership event on one node.
#[derive(Debug, Clone)]
enum Input {
    Step(Step),
    Up(usize, usize),
    Down(usize, usize),
    Gone(usize, usize),
    /// Adds watchers to a node.
    Watch(usize),
}

const NODES: usize = 3;

fn input() -> impl Strategy<Value = Input> {
    let node = 0..NODES;
    prop_oneof![
        40 => convergence::step(NODES).prop_map(Input::Step),
        2 => (node.clone(), node.clone()).prop_map(|(a, b)| Input::Up(a, b)),
        2 => (node.clone(), node.clone()).prop_map(|(a, b)| Input::Down(a, b)),
        1 => (node.clone(), node.clone()).prop_map(|(a, b)| Input::Gone(a, b)),
        1 => node.prop_map(Input::Watch),
    ]
}

/// Applies the inputs while every node is watched, and compares the mirrors with the replicas after
/// each.
fn check_watchers(limits: &Limits, inputs: &[Input]) {
    let mut world = World::with_limits(NODES, limits);
    let mut watchers = Vec::new();
    for node in 0..NODES {
        add_watchers(&mut world, node, &mut watchers);
    }
    for input in inputs {
        let now = world.now;
        match input {
            Input::Step(step) => convergence::perform(&mut world, step),
            Input::Up(at, node) if at != node => {
                let member = world.members[*node].clone();
                world.nodes[*at].handle_member_up(&member, now);
            }
            Input::Down(at, node) if at != node => {
                let member = world.members[*node].clone();
                world.nodes[*at].handle_member_down(&member, now);
            }
            Input::Gone(at, node) if at != node => world.mark_gone_at(*at, *node),
            Input::Up(..) | Input::Down(..) | Input::Gone(..) => {}
            Input::Watch(node) => add_watchers(&mut world, *node, &mut watchers),
        }
        for (node, watcher, mirror) in &mut watchers {
            watcher
                .take_changes()
                .iter()
                .for_each(|change| mirror.replay(change));
            let mut seen = Mirror::read(&world.nodes[*node], world.now);
            if let Selector::Key(key) = &watcher.selector {
                seen.retain_key(key);
            }
            assert_eq!(*mirror, seen, "after {input:?} on node {node}");
        }
    }
}

/// Adds a key watcher and a prefix watcher to a node, each with a mirror of the current state.
fn add_watchers(world: &mut World, node: usize, watchers: &mut Vec<(usize, TestWatcher, Mirror)>) {
    for selector in [
        Selector::Key(b"k\0"[..].into()),
        Selector::Prefix(b"k"[..].into()),
    ] {
        let now = world.now;
        let watcher = TestWatcher::new(&mut world.nodes[node], selector, now);
        let mut mirror = Mirror::default();
        let existing = world.nodes[node]
            .replica
            .reset_watch(&watcher.selector, &watcher.mailbox, now)
            .unwrap();
        for change in &existing {
            mirror.replay(change);
        }
        watchers.push((node, watcher, mirror));
    }
}

impl Mirror {
    fn retain_key(&mut self, key: &[u8]) {
        self.strings.retain(|k, _| k == key);
        self.members.retain(|(k, _)| k == key);
        self.fields.retain(|(k, _), _| k == key);
        self.elements.retain(|(k, _), _| k == key);
        self.deadlines.retain(|k, _| k == key);
    }
}

proptest! {
    #![proptest_config(convergence::test_config())]

    #[test]
    fn a_mirror_built_from_changes_matches_the_replica(inputs in prop::collection::vec(input(), 1..150)) {
        check_watchers(&Limits::default(), &inputs);
    }

    #[test]
    fn a_mirror_matches_the_replica_after_snapshots(inputs in prop::collection::vec(input(), 1..150)) {
        check_watchers(&Limits { oplog_bytes: 0, ..Limits::default() }, &inputs);
    }
}

#[test]
fn a_return_after_gone_is_reported_on_peers_but_not_locally() {
    let mut world = World::new(2);
    world.sadd_as(Owner::NODE, 1, "lobby", "bob");
    world.settle();
    let watchers = [0, 1].map(|node| TestWatcher::on_key(&mut world, node, "lobby"));
    world.mark_down(1);
    world.mark_gone_at(0, 1);
    assert_eq!(watchers[0].take_descriptions(), ["Removed bob"]);
    let me = member(1, 2);
    world.members[1] = me.clone();
    let now = world.now;
    world.nodes[1].handle_reincarnated(&me, now);
    world.introduce(0, 1);
    world.settle();
    assert_eq!(watchers[0].take_descriptions(), ["Added bob"]);
    assert!(watchers[1].take_descriptions().is_empty());
}

/// A wall clock that follows tokio's paused clock.
#[derive(Debug)]
struct TokioClock(tokio::time::Instant);

impl headcount_cluster::WallClock for TokioClock {
    fn now(&self) -> WallMs {
        WallMs(1_000_000 + self.0.elapsed().as_millis() as u64)
    }
}

#[tokio::test(start_paused = true)]
async fn without_an_actor_a_watch_reports_an_expiry_on_an_idle_node() {
    use ChangeKind::{Deadline, Expired, Set};
    let clock = Arc::new(TokioClock(tokio::time::Instant::now()));
    let presence = LocalPresence::with_limits(Limits::default(), clock);
    let mut watch = presence.watch("k").await.unwrap();
    presence.set("k", "v").await.unwrap();
    presence.expire("k", 100).await.unwrap();
    presence.expire("k", 10).await.unwrap();
    let mut received = Vec::new();
    for _ in 0..4 {
        let Some(WatchEvent::Change(change)) = watch.recv().await else {
            panic!("the node runs")
        };
        received.push((change.kind, change.author.is_some()));
    }
    assert_eq!(
        received,
        [
            (Set, true),
            (Deadline, true),
            (Deadline, true),
            (Expired, false)
        ]
    );
    assert_eq!(watch.current(), Ok(vec![]));
    assert_eq!(presence.exists("k").await, Ok(0));
}

/// A snapshot chunk can remove one field and add another. A watcher that replays the changes must
/// not see an empty key in between, or it would drop the deadline.
#[test]
fn a_key_that_stays_is_never_empty_in_between() {
    let (now, later) = (WallMs(1_000_000), 1_000);
    let mut state = State::local(Limits::default(), 0);
    state
        .replica
        .hset(Owner::SHARED, b"k", &[b"f", b"1"], now)
        .unwrap();
    state.replica.expire(b"k", later, now).unwrap();
    let key = Blob::from(&b"k"[..]);
    let entry = state.keyspace.keys.get(&key);
    let mut before = BeforeImage::new(entry, &state.origins);
    for field in [&b"f"[..], b"g"] {
        before.record(WatchedSlot::Field(field.into()), entry, &state.origins);
    }
    state
        .replica
        .hset(Owner::SHARED, b"k", &[b"g", b"2"], now)
        .unwrap();
    state.replica.hdel(b"k", &[b"f"], now).unwrap();
    let changes = before.changes(
        &key,
        state.keyspace.keys.get(&key),
        false,
        None,
        &state.origins,
    );
    let kinds: Vec<_> = changes
        .iter()
        .map(|change| (change.kind, change.field.as_deref()))
        .collect();
    assert_eq!(
        kinds,
        [
            (ChangeKind::Set, Some(&b"g"[..])),
            (ChangeKind::Removed, Some(&b"f"[..]))
        ]
    );
}
