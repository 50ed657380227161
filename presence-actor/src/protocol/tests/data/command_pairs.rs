//! Every pair of concurrent commands on one key, from every initial state, in every timestamp and
//! arrival order.
//!
//! The outcome must equal that of some serial order on one node, and a write must never lose to a
//! removal that had not observed it. The reference is a single node, whose replies
//! [`super::commands`] checks.

use headcount_cluster::WallMs;

use crate::format::dot::Owner;
use crate::format::element::End;
use crate::protocol::State;
use crate::protocol::tests::world::World;
use crate::types::limits::Limits;

pub(in crate::protocol::tests) const KEY: &[u8] = b"k";
const SHARED: Owner = Owner::SHARED;

/// A command on the key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::protocol::tests) enum Command {
    Set(&'static str),
    Setex(&'static str, i64),
    Incrby(i64),
    Sadd(&'static str),
    Hset(&'static str, &'static str),
    Hincrby(&'static str, i64),
    Expire(i64),
    Persist,
    Del,
    Srem(&'static str),
    Hdel(&'static str),
    Rpush(&'static [&'static str]),
    Lpush(&'static [&'static str]),
    Rpop,
    Lpop,
}

use Command::{
    Del, Expire, Hdel, Hincrby, Hset, Incrby, Lpop, Lpush, Persist, Rpop, Rpush, Sadd, Set, Setex,
    Srem,
};

const COMMANDS: &[Command] = &[
    Set("7"),
    Set("x"),
    Setex("9", 300),
    Incrby(2),
    Sadd("a"),
    Sadd("c"),
    Hset("f", "7"),
    Hset("f", "x"),
    Hset("n", "1"),
    Hincrby("f", 2),
    Hincrby("n", 2),
    Expire(100),
    Expire(200),
    Expire(-1),
    Persist,
    Del,
    Srem("a"),
    Srem("b"),
    Hdel("f"),
    Hdel("g"),
    Rpush(&["a"]),
    Rpush(&["c", "d"]),
    Lpush(&["e", "f"]),
    Rpop,
    Lpop,
];

/// Commands that create the initial state. Those at odd indexes run on the second node.
const STATES: &[&[Command]] = &[
    &[],
    &[Set("5")],
    &[Set("x")],
    &[Incrby(3), Incrby(2)],
    &[Set("5"), Incrby(4)],
    &[Sadd("a")],
    &[Sadd("a"), Sadd("a"), Sadd("b")],
    &[Hset("f", "5")],
    &[Hset("f", "x"), Hset("g", "1")],
    &[Hincrby("f", 3), Hincrby("f", 2)],
    &[Set("5"), Expire(50)],
    &[Setex("5", 50)],
    &[Sadd("a"), Expire(50)],
    &[Hincrby("f", 3), Expire(50)],
    &[Rpush(&["a"])],
    &[Rpush(&["a", "b"]), Lpush(&["c"])],
    &[Rpush(&["a"]), Expire(50)],
];

impl Command {
    /// Runs the command. Returns whether it succeeded.
    fn run(self, node: &mut State, now: WallMs) -> bool {
        let error = match self {
            Set(value) => node
                .replica
                .set(SHARED, KEY, value.as_bytes(), None, now)
                .err(),
            Setex(value, seconds) => node
                .replica
                .set(SHARED, KEY, value.as_bytes(), Some(seconds), now)
                .err(),
            Incrby(by) => node.replica.incrby(SHARED, KEY, by, now).err(),
            Sadd(member) => node
                .replica
                .sadd(SHARED, KEY, &[member.as_bytes()], now)
                .err(),
            Hset(field, value) => node
                .replica
                .hset(SHARED, KEY, &[field.as_bytes(), value.as_bytes()], now)
                .err(),
            Hincrby(field, by) => node
                .replica
                .hincrby(SHARED, KEY, field.as_bytes(), by, now)
                .err(),
            Expire(seconds) => node.replica.expire(KEY, seconds, now).err(),
            Persist => node.replica.persist(KEY, now).err(),
            Del => node.replica.del(&[KEY], now).err(),
            Srem(member) => node.replica.srem(KEY, &[member.as_bytes()], now).err(),
            Hdel(field) => node.replica.hdel(KEY, &[field.as_bytes()], now).err(),
            Rpush(values) => node
                .replica
                .push(SHARED, End::Right, KEY, &bytes(values), now)
                .err(),
            Lpush(values) => node
                .replica
                .push(SHARED, End::Left, KEY, &bytes(values), now)
                .err(),
            Rpop => node.replica.pop(End::Right, KEY, None, now).err(),
            Lpop => node.replica.pop(End::Left, KEY, None, now).err(),
        };
        error.is_none()
    }

    /// Whether the command succeeds on a node in this state.
    fn is_accepted(self, state: &[Command], now: WallMs) -> bool {
        let mut node = State::local(Limits::default(), 0);
        state.iter().all(|command| command.run(&mut node, now)) && self.run(&mut node, now)
    }

    fn writes_data(self) -> bool {
        matches!(
            self,
            Set(_) | Setex(..) | Incrby(_) | Sadd(_) | Hset(..) | Hincrby(..) | Rpush(_) | Lpush(_)
        )
    }

    fn removes(self) -> bool {
        matches!(self, Del | Srem(_) | Hdel(_) | Expire(..=0) | Rpop | Lpop)
    }

    /// Atomic commands on one key are never concurrent: the leader executes them one at a time.
    fn is_atomic(self) -> bool {
        matches!(self, Rpop | Lpop)
    }
}

fn bytes(values: &'static [&'static str]) -> Vec<&'static [u8]> {
    values.iter().map(|value| value.as_bytes()).collect()
}

/// What a reader sees of the key.
fn describe_key(node: &State, now: WallMs) -> String {
    let text = |bytes: bytes::Bytes| String::from_utf8_lossy(&bytes).into_owned();
    let value = node.get(KEY, now).ok().flatten().map(text);
    let mut members: Vec<String> = node
        .smembers(KEY, now)
        .unwrap_or_default()
        .into_iter()
        .map(text)
        .collect();
    members.sort();
    let fields = node.hgetall(KEY, now).unwrap_or_default().into_iter();
    let mut fields: Vec<(String, String)> = fields
        .map(|(field, value)| (text(field), text(value)))
        .collect();
    fields.sort();
    let ttl = node.ttl(KEY, now).unwrap().as_seconds();
    let list: Vec<String> = node
        .lrange(KEY, 0, -1, now)
        .unwrap_or_default()
        .into_iter()
        .map(text)
        .collect();
    format!("value {value:?} members {members:?} fields {fields:?} list {list:?} ttl {ttl}")
}

/// The key's contents after the commands have run in order on one node.
fn serial_result(state: &[Command], commands: [Command; 2], now: WallMs) -> String {
    let mut node = State::local(Limits::default(), 0);
    for command in state.iter().chain(&commands) {
        command.run(&mut node, now);
    }
    describe_key(&node, now)
}

/// The key's contents after the commands have run concurrently on two nodes.
fn concurrent_result(state: &[Command], commands: [Command; 2], one_first: bool) -> String {
    let (node, now) = run_concurrently(state, commands, one_first);
    describe_key(&node, now)
}

/// Runs the commands concurrently on two nodes, with one order of timestamps and of arrival at a
/// third. Asserts that all nodes agree, and returns one of them.
pub(super) fn run_concurrently(
    state: &[Command],
    [on_0, on_1]: [Command; 2],
    one_first: bool,
) -> (State, WallMs) {
    let mut world = World::new(3);
    for (n, command) in state.iter().enumerate() {
        let now = world.now;
        command.run(&mut world.nodes[n % 2], now);
        world.flush();
    }
    let now = world.now;
    if one_first {
        on_1.run(&mut world.nodes[1], now);
        on_0.run(&mut world.nodes[0], now.plus_ms(1));
    } else {
        on_0.run(&mut world.nodes[0], now);
        on_1.run(&mut world.nodes[1], now.plus_ms(1));
    }
    world.transmit(0, usize::MAX);
    world.transmit(1, usize::MAX);
    let order = if one_first { [0, 1] } else { [1, 0] };
    for from in order {
        while world.deliver(from, 2, false) {}
    }
    world.flush();
    world.check_invariants();
    let views: Vec<String> = world
        .nodes
        .iter()
        .map(|node| describe_key(node, now))
        .collect();
    assert!(
        views.iter().all(|view| *view == views[0]),
        "{state:?} {on_0:?} {on_1:?}: {views:#?}"
    );
    (world.nodes.swap_remove(0), now)
}

#[test]
#[ignore = "slow"]
fn concurrent_pairs_match_a_serial_order_and_no_write_loses_to_a_removal() {
    let now = WallMs(1_000_000);
    let mut violations = Vec::new();
    for state in STATES {
        for first in COMMANDS {
            for second in COMMANDS
                .iter()
                .filter(|second| !(first.is_atomic() && second.is_atomic()))
            {
                for one_first in [false, true] {
                    let actual = concurrent_result(state, [*first, *second], one_first);
                    let serial_results = [
                        serial_result(state, [*first, *second], now),
                        serial_result(state, [*second, *first], now),
                    ];
                    let case = format!(
                        "{state:?}, then {first:?} and {second:?}, stamps reversed: {one_first}"
                    );
                    if !serial_results.contains(&actual) {
                        violations.push(format!(
                            "{case}:\n  {actual}\nis neither\n  {}\n  {}",
                            serial_results[0], serial_results[1]
                        ));
                    } else if first.removes()
                        && second.writes_data()
                        && second.is_accepted(state, now)
                        && actual != serial_results[0]
                    {
                        violations.push(format!("{case}: the unseen write is lost:\n  {actual}"));
                    }
                }
            }
        }
    }
    assert!(
        violations.is_empty(),
        "{} of the pairs:\n{}",
        violations.len(),
        violations.join("\n")
    );
}
