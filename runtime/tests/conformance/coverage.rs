//! Checks that the suite covers every method and error, and that the manual's table matches the
//! suite.

use std::collections::BTreeSet;
use std::marker::PhantomData;

use headcount::{Tracking, Watching};

use crate::backend::Backend;
use crate::behaviour::{Behaviour, PresenceQueries, Watches};

/// The source text of all cases.
const CASES: [&str; 13] = [
    include_str!("cases/blocking_pops.rs"),
    include_str!("cases/counters.rs"),
    include_str!("cases/hashes.rs"),
    include_str!("cases/keys.rs"),
    include_str!("cases/limits.rs"),
    include_str!("cases/lists.rs"),
    include_str!("cases/ownership.rs"),
    include_str!("cases/sets.rs"),
    include_str!("cases/strings.rs"),
    include_str!("cases/topics.rs"),
    include_str!("cases/tracking.rs"),
    include_str!("cases/types.rs"),
    include_str!("cases/parsed_commands.rs"),
];

/// Errors that a command alone cannot trigger, and the files that test them instead.
const TESTED_ELSEWHERE: [(&str, &str); 17] = [
    ("EmptyRoster", include_str!("../nodes/listings.rs")),
    ("NotResumed", include_str!("../nodes/resumes.rs")),
    ("DataLost", include_str!("../nodes/stopping.rs")),
    (
        "DiskFull",
        include_str!("../../../simulations/tests/worlds/redis_clients/full_volumes.rs"),
    ),
    (
        "EmptyName",
        include_str!("../../../presence-actor/src/api/history/tests.rs"),
    ),
    (
        "EphemeralValue",
        include_str!("../../../presence-actor/src/protocol/tests/sessions/client_sessions.rs"),
    ),
    (
        "NotAStream",
        include_str!("../../../presence-actor/src/protocol/tests/atomic/streams.rs"),
    ),
    (
        "InvalidHistory",
        include_str!("../../../presence-actor/src/api/history/tests.rs"),
    ),
    (
        "NotANumber",
        include_str!("../../../simulations/tests/worlds/actors/leaderboards.rs"),
    ),
    ("ForeignType", include_str!("../redis/commands.rs")),
    ("NotConfirmed", include_str!("../nodes/acknowledgement.rs")),
    ("NotSerializable", include_str!("../nodes/rosters.rs")),
    ("Undecodable", include_str!("../nodes/typed_data.rs")),
    ("InvalidDuration", include_str!("../nodes/visits.rs")),
    ("TryAgain", include_str!("../nodes/atomic.rs")),
    (
        "OutcomeUnknown",
        include_str!("../../../presence-actor/src/protocol/tests/atomic/lost_calls.rs"),
    ),
    ("RefusedByHome", include_str!("../nodes/atomic.rs")),
];

/// A row of the manual's table: methods, and the description of each backend's support.
struct Row {
    methods: &'static str,
    /// A qualifier, for methods that appear in several rows.
    qualifier: &'static str,
    cell: fn(&Behaviour) -> &'static str,
}

const fn row(methods: &'static str, cell: fn(&Behaviour) -> &'static str) -> Row {
    Row {
        methods,
        qualifier: "",
        cell,
    }
}

const TABLE: [Row; 14] = [
    row("exists del expire persist ttl", |behaviour| {
        behaviour.writes.doc()
    }),
    row("set setex get", |behaviour| behaviour.writes.doc()),
    row("sadd srem smembers sismember scard sinter", |behaviour| {
        behaviour.writes.doc()
    }),
    row(
        "hset hset_multiple hget hgetall hexists hdel hlen",
        |behaviour| behaviour.writes.doc(),
    ),
    row("rpush lpush llen lrange", |behaviour| {
        behaviour.writes.doc()
    }),
    row(
        "incr decr incrby incrby_expire_nx hincrby hincrbyex",
        |behaviour| behaviour.increments.doc(),
    ),
    row("atomic", |behaviour| behaviour.atomic_mode.doc()),
    row(
        "rpop lpop set_nx set_nx_ex getset compare_and_set compare_and_set_ex",
        |behaviour| behaviour.atomic_commands.doc(),
    ),
    row("brpop blpop", |behaviour| behaviour.blocking_pops.doc()),
    row("acknowledged", |behaviour| behaviour.ack_levels.doc()),
    row("subscribe psubscribe unsubscribe channels", |_| "yes"),
    row("publish", |behaviour| behaviour.publish_count.doc()),
    Row {
        methods: "owned session",
        qualifier: "on strings, sets, hashes, counters",
        cell: |behaviour| behaviour.owned.doc(),
    },
    Row {
        methods: "owned session",
        qualifier: "on elements of lists",
        cell: |behaviour| behaviour.owned_elements.doc(),
    },
];

/// The rows for methods outside the `Presence` trait.
const OTHER_ROWS: [Row; 5] = [
    row("track presences watch_presences", |_| "yes"),
    row("presence_count presences_of presence_page", |behaviour| {
        behaviour.presence_queries.doc()
    }),
    row("presence_counts watch_presence_counts", |_| "yes"),
    row("topics_of", |behaviour| match behaviour.presence_queries {
        PresenceQueries::Indexed => "yes",
        PresenceQueries::WholeTopic => "an error",
    }),
    row("watch", |behaviour| behaviour.watches.doc()),
];

/// The methods that a trait's source declares.
fn methods(source: &str) -> BTreeSet<&str> {
    let (_, body) = source
        .split_once("pub trait Presence")
        .expect("the source has the trait");
    let declared = body.lines().filter_map(|line| line.strip_prefix("    fn "));
    declared
        .map(|rest| rest.split(['(', '<']).next().unwrap_or_default())
        .collect()
}

fn trait_methods() -> BTreeSet<&'static str> {
    let mut methods = methods(include_str!("../../../presence-actor/src/api/presence.rs"));
    // Hidden, and no command.
    assert!(methods.remove("as_replica"));
    assert!(
        methods.len() > 40 && methods.contains("hset_multiple"),
        "{methods:?}"
    );
    methods
}

#[test]
fn every_method_of_the_trait_is_in_a_case() {
    let in_a_case = |method: &&str| CASES.iter().any(|cases| calls(cases, method));
    let missing: Vec<&str> = trait_methods()
        .into_iter()
        .filter(|method| !in_a_case(method))
        .collect();
    assert_eq!(missing, Vec::<&str>::new(), "in no case of the suite");
}

/// Whether the source calls a method, directly or through the macros of `types` and `limits`.
fn calls(text: &str, method: &str) -> bool {
    [
        format!(".{method}("),
        format!(", {method}("),
        format!("::{method})"),
    ]
    .iter()
    .any(|call| text.contains(call))
}

#[test]
fn every_error_is_in_a_case_or_tested_elsewhere() {
    let source = include_str!("../../../presence-actor/src/types/error.rs");
    let (_, body) = source.split_once("pub enum Error {").unwrap();
    let (body, _) = body.split_once("\n}").unwrap();
    let variants = body
        .lines()
        .filter_map(|line| line.strip_prefix("    "))
        .filter(|line| line.starts_with(char::is_uppercase));
    let variants: Vec<&str> = variants
        .map(|line| line.split(|c: char| !c.is_alphanumeric()).next().unwrap())
        .collect();
    assert!(
        variants.len() > 15 && variants.contains(&"Overflow"),
        "{variants:?}"
    );
    for variant in variants {
        let name = format!("Error::{variant}");
        let named = |text: &str| {
            text.match_indices(&name)
                .any(|(at, _)| !text[at + name.len()..].starts_with(char::is_alphanumeric))
        };
        let elsewhere = TESTED_ELSEWHERE.iter().find(|(error, _)| *error == variant);
        match elsewhere {
            Some((_, test)) => assert!(named(test), "{name} is not tested where it is said to be"),
            None => assert!(
                CASES.iter().any(|cases| named(cases)),
                "{name} is in no case"
            ),
        }
    }
}

#[test]
fn every_method_has_a_row_in_the_table() {
    let documented: BTreeSet<&str> = TABLE
        .iter()
        .flat_map(|row| row.methods.split(' '))
        .collect();
    assert_eq!(documented, trait_methods());
}

/// Each backend's column heading and behaviour.
fn backends() -> Vec<(&'static str, Behaviour)> {
    let mut backends = Vec::new();
    macro_rules! column {
        (#[$condition:meta] $module:ident, $backend:ty;) => {
            backends.push((<$backend>::NAME, <$backend>::BEHAVIOUR));
        };
    }
    backends! { column! {} }
    backends
}

#[test]
fn the_manuals_table_matches_the_suite() {
    let page = include_str!("../../../docs/guides/backend/differences.md");
    let backends = backends();
    let names: Vec<&str> = backends.iter().map(|(name, _)| *name).collect();
    let head = format!(
        "| method | {} |\n|---|{}\n",
        names.join(" | "),
        "---|".repeat(names.len())
    );
    let (_, table) = page
        .split_once(&head)
        .unwrap_or_else(|| panic!("the page has no table with header\n{head}"));
    let documented: Vec<&str> = table
        .lines()
        .take_while(|line| line.starts_with('|'))
        .collect();
    let rows = TABLE.iter().chain(&OTHER_ROWS).map(|row| {
        let methods: Vec<String> = row
            .methods
            .split(' ')
            .map(|method| format!("`{method}`"))
            .collect();
        let cells: Vec<&str> = backends
            .iter()
            .map(|(_, behaviour)| (row.cell)(behaviour))
            .collect();
        format!(
            "| {} | {} |",
            [&methods.join(", "), row.qualifier].join(" ").trim(),
            cells.join(" | ")
        )
    });
    assert_eq!(documented, rows.collect::<Vec<String>>());
}

/// Detects whether a type has `track` and `watch`: if so, the inherent constant shadows the
/// trait's.
struct WatchProbe<T>(PhantomData<T>);

trait WatchFallback {
    const SUPPORT: Watches = Watches::Unsupported;
}

impl<T> WatchFallback for WatchProbe<T> {}

impl<T: Tracking + Watching> WatchProbe<T> {
    const SUPPORT: Watches = Watches::Yes;
}

#[test]
fn tracking_and_watching_are_implemented_as_the_table_says() {
    macro_rules! check {
        (#[$condition:meta] $module:ident, $backend:ty;) => {
            assert_eq!(
                WatchProbe::<<$backend as Backend>::Presence>::SUPPORT,
                <$backend>::BEHAVIOUR.watches
            );
        };
    }
    backends! { check! {} }
}
