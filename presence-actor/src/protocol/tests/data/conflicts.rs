//! The conflict resolution table of `docs/concepts/consistency.md`, with test cases for each line.
//!
//! The tests of command pairs check a general principle; these check the documented outcomes. A
//! test fails if the manual's table differs from the one here.

use headcount_cluster::WallMs;

use super::command_pairs::Command::{
    Del, Expire, Hdel, Hincrby, Hset, Incrby, Lpop, Lpush, Persist, Rpop, Rpush, Sadd, Set, Setex,
    Srem,
};
use super::command_pairs::{Command, KEY, run_concurrently};
use crate::protocol::State;

/// The key's contents afterwards: if the first command has the later timestamp, and if the second
/// has.
type Outcomes = (&'static str, &'static str);

struct Conflict {
    pair: &'static str,
    result: &'static str,
    /// The setup commands, the two concurrent commands, and the expected outcomes.
    cases: &'static [(&'static [Command], Command, Command, Outcomes)],
}

/// The same outcome for both timestamp orders.
const fn both(description: &'static str) -> Outcomes {
    (description, description)
}

const CONFLICTS: &[Conflict] = &[
    Conflict {
        pair: "`SET` / `SET`, `HSET` / `HSET` of one field",
        result: "the later write wins",
        cases: &[
            (&[], Set("1"), Set("2"), ("1", "2")),
            (&[Set("0")], Set("x"), Setex("2", 300), ("x", "2 ttl 300")),
            (
                &[Hset("f", "0")],
                Hset("f", "1"),
                Hset("f", "2"),
                ("{f:1}", "{f:2}"),
            ),
        ],
    },
    Conflict {
        pair: "`HSET` / `HSET` of two fields, `SADD` / `SADD`",
        result: "both are kept",
        cases: &[
            (&[], Hset("f", "1"), Hset("g", "2"), both("{f:1,g:2}")),
            (&[], Sadd("a"), Sadd("b"), both("{a,b}")),
        ],
    },
    Conflict {
        pair: "`SET` / `DEL`, `HSET` / `HDEL`",
        result: "the write wins",
        cases: &[
            (&[Set("0")], Set("1"), Del, both("1")),
            (&[Hset("f", "0")], Hset("f", "1"), Hdel("f"), both("{f:1}")),
        ],
    },
    Conflict {
        pair: "`SADD` / `SREM` of one member",
        result: "the addition wins",
        cases: &[(&[Sadd("a")], Sadd("a"), Srem("a"), both("{a}"))],
    },
    Conflict {
        pair: "`DEL` / `SADD`, `HSET`, `RPUSH`",
        result: "`DEL` removes only the entries that it had observed; the new entries are kept",
        cases: &[
            (&[Sadd("a")], Sadd("b"), Del, both("{b}")),
            (&[Hset("f", "1")], Hset("g", "2"), Del, both("{g:2}")),
            (&[Rpush(&["a"])], Rpush(&["b"]), Del, both("[b]")),
        ],
    },
    Conflict {
        pair: "`INCR` / `INCR`, `HINCRBY` / `HINCRBY`",
        result: "both increments are applied",
        cases: &[
            (&[Set("5")], Incrby(1), Incrby(2), both("8")),
            (&[], Hincrby("f", 1), Hincrby("f", 2), both("{f:3}")),
        ],
    },
    Conflict {
        pair: "`INCR` / `DEL`, `HINCRBY` / `HDEL`",
        result: "the value that the removal had observed is removed; only the concurrent \
                 increment remains",
        cases: &[
            (&[Incrby(40)], Incrby(2), Del, both("2")),
            (
                &[Hincrby("f", 40)],
                Hincrby("f", 2),
                Hdel("f"),
                both("{f:2}"),
            ),
        ],
    },
    Conflict {
        pair: "`INCR` / `SET`, `HINCRBY` / `HSET`",
        result: "the new value plus the increments it had not observed; the value alone if it is \
                 not an integer",
        cases: &[
            (&[Set("5")], Incrby(2), Set("40"), both("42")),
            (&[Set("5")], Incrby(2), Set("x"), both("x")),
            (
                &[Hincrby("f", 5)],
                Hincrby("f", 2),
                Hset("f", "40"),
                both("{f:42}"),
            ),
            (&[], Hincrby("f", 2), Hset("f", "x"), both("{f:x}")),
        ],
    },
    Conflict {
        pair: "`EXPIRE` / `EXPIRE`",
        result: "the later expiry time wins",
        cases: &[(&[Set("v")], Expire(100), Expire(200), both("v ttl 200"))],
    },
    Conflict {
        pair: "`EXPIRE` / `PERSIST`, `EXPIRE` / `SET`",
        result: "the key has no expiry; `SETEX` applies its own",
        cases: &[
            (&[Setex("v", 50)], Expire(100), Persist, both("v")),
            (&[Sadd("a"), Expire(50)], Expire(100), Persist, both("{a}")),
            (&[Set("v")], Expire(100), Set("w"), both("w")),
            (&[Set("v")], Expire(100), Setex("w", 300), both("w ttl 300")),
        ],
    },
    // Tested in `stale_deadlines`.
    Conflict {
        pair: "`EXPIRE`, `PERSIST` / expiry at the old deadline",
        result: "the key [is kept](#expiry)",
        cases: &[],
    },
    Conflict {
        pair: "`EXPIRE` / `DEL`",
        result: "the key is deleted",
        cases: &[(&[Set("v")], Expire(100), Del, both(""))],
    },
    // A deadline in the past is a deletion. `expired_keys` tests those that pass.
    Conflict {
        pair: "any other write / expiry",
        result: "a write from before the deadline [expires too](#expiry); a later one creates a \
                 new key",
        cases: &[
            (&[Set("v")], Expire(-1), Set("w"), both("w")),
            (&[Sadd("a")], Expire(-1), Sadd("b"), both("{b}")),
            (&[Rpush(&["a"])], Expire(-1), Lpush(&["b"]), both("[b]")),
        ],
    },
    Conflict {
        pair: "writes of different types to one key",
        result: "`SET` wins, otherwise the later write; the other type is hidden and counted in \
                 `type_conflicts`",
        cases: &[
            (&[], Set("v"), Sadd("a"), both("v")),
            (&[], Sadd("a"), Hset("f", "1"), ("{a}", "{f:1}")),
            (&[], Rpush(&["a"]), Incrby(1), ("[a]", "1")),
        ],
    },
    Conflict {
        pair: "`RPUSH` / `RPUSH`, `LPUSH` / `LPUSH`",
        result: "both are kept; the elements of each push stay together, in the same order on all \
                 nodes",
        cases: &[
            (
                &[Rpush(&["a"])],
                Rpush(&["b", "c"]),
                Rpush(&["d"]),
                ("[a,d,b,c]", "[a,b,c,d]"),
            ),
            (
                &[Rpush(&["a"])],
                Lpush(&["b", "c"]),
                Lpush(&["d"]),
                ("[d,c,b,a]", "[c,b,d,a]"),
            ),
            (&[], Rpush(&["b"]), Lpush(&["a"]), both("[a,b]")),
        ],
    },
    Conflict {
        pair: "push / pop",
        result: "both are applied",
        cases: &[
            (&[Rpush(&["a"])], Rpush(&["b"]), Lpop, both("[b]")),
            (&[Rpush(&["a"])], Rpush(&["b"]), Rpop, both("[b]")),
        ],
    },
    Conflict {
        pair: "pop / pop, `SET NX` / `SET NX`, `atomic()` increments",
        result: "executed one at a time on the leader: see [atomic \
                 commands](#atomic-commands)",
        cases: &[],
    },
    Conflict {
        pair: "an ephemeral write / the failure of its owner",
        result: "hidden while the owner is Down, visible again if it returns, and deleted once it \
                 is Gone",
        cases: &[],
    },
];

/// The key's contents in a compact notation.
fn describe_key(node: &State, now: WallMs) -> String {
    let text = |bytes: bytes::Bytes| String::from_utf8_lossy(&bytes).into_owned();
    let mut description = node.get(KEY, now).ok().flatten().map_or_default(text);
    let mut inner: Vec<String> = node
        .smembers(KEY, now)
        .unwrap_or_default()
        .into_iter()
        .map(text)
        .collect();
    let fields = node.hgetall(KEY, now).unwrap_or_default();
    inner.extend(
        fields
            .into_iter()
            .map(|(field, value)| format!("{}:{}", text(field), text(value))),
    );
    inner.sort();
    let list: Vec<String> = node
        .lrange(KEY, 0, -1, now)
        .unwrap_or_default()
        .into_iter()
        .map(text)
        .collect();
    if !inner.is_empty() {
        description = format!("{{{}}}", inner.join(","));
    } else if !list.is_empty() {
        description = format!("[{}]", list.join(","));
    }
    match node.ttl(KEY, now).unwrap().as_seconds() {
        ttl @ 0.. => format!("{description} ttl {ttl}"),
        _ => description,
    }
}

#[test]
fn each_line_of_the_table_holds() {
    for conflict in CONFLICTS {
        for (before, first, second, (first_later, second_later)) in conflict.cases {
            for (one_first, expected) in [(false, second_later), (true, first_later)] {
                let (node, now) = run_concurrently(before, [*first, *second], one_first);
                let case = format!(
                    "{}: {before:?}, then {first:?} and {second:?}",
                    conflict.pair
                );
                assert_eq!(
                    describe_key(&node, now),
                    *expected,
                    "{case}, the first later: {one_first}"
                );
            }
        }
    }
}

#[test]
fn the_manual_contains_this_table() {
    let manual = include_str!("../../../../../docs/concepts/consistency.md");
    let (_, table) = manual
        .split_once("| concurrent commands | outcome |\n|---|---|\n")
        .expect("the page has the table");
    let documented: Vec<&str> = table
        .lines()
        .take_while(|line| line.starts_with('|'))
        .collect();
    let expected: Vec<String> = CONFLICTS
        .iter()
        .map(|line| format!("| {} | {} |", line.pair, line.result))
        .collect();
    assert_eq!(documented, expected);
}
