//! Intentional differences from Redis: each row of the table in `docs/guides/backend/differences.md` is run on both.

use crate::local::Local;
use crate::reference::Redis;
use crate::reply::NormalisedReply;
use crate::sequence::Step;

/// Whether the two replies to the last step differ as the first row below documents: the sum of the
/// increments may exceed 64 bits.
pub(crate) fn is_documented(
    steps: &[&Step],
    ours: &NormalisedReply,
    theirs: &NormalisedReply,
) -> bool {
    let is_overflow =
        matches!(ours, NormalisedReply::Error(kind) if kind.ends_with("would overflow"));
    let counted = steps
        .iter()
        .filter_map(|step| step.increment())
        .try_fold(0_i64, |all, by| all.checked_add(by.checked_abs()?));
    is_overflow && matches!(theirs, NormalisedReply::Integer(_)) && counted.is_none()
}

struct Difference {
    /// The text in the manual.
    command: &'static str,
    headcount: &'static str,
    redis: &'static str,
    /// The commands to run, and the last one's reply in headcount and in Redis.
    cases: &'static [(&'static [&'static str], &'static str, &'static str)],
}

const DIFFERENCES: [Difference; 3] = [
    Difference {
        command: "one node's increments overflow 64 bits, although the total fits: `SET a -1`, \
                  `INCRBY a 9223372036854775807`, `INCRBY a 1`",
        headcount: "`ERR increment or decrement would overflow`",
        redis: "succeeds",
        cases: &[
            (
                &["SET a -1", "INCRBY a 9223372036854775807", "INCRBY a 1"],
                "ERR increment or decrement would overflow",
                "9223372036854775807",
            ),
            (
                &[
                    "HSET a f 2",
                    "HINCRBY a f -9223372036854775808",
                    "HINCRBY a f -1",
                ],
                "ERR increment or decrement would overflow",
                "-9223372036854775807",
            ),
        ],
    },
    Difference {
        command: "options that `Presence` does not have: `SET .. XX`, `EXPIRE .. NX`, `LPOP .. 2`",
        headcount: "`ERR syntax error`, `ERR wrong number of arguments`",
        redis: "accepted",
        cases: &[
            (&["SET a v XX"], "ERR syntax error", "nil"),
            (&["SET a v PX 5000"], "ERR syntax error", "OK"),
            (
                &["EXPIRE a 9 NX"],
                "ERR wrong number of arguments for 'expire' command",
                "0",
            ),
            (
                &["RPUSH a 1 2 3", "LPOP a 2"],
                "ERR wrong number of arguments for 'lpop' command",
                "[\"1\", \"2\"]",
            ),
        ],
    },
    Difference {
        command: "`HINCRBYEX` and `CHANNELS`",
        headcount: "supported, as in Colyseus",
        redis: "`ERR unknown command`",
        cases: &[
            (&["HINCRBYEX a f 1 9"], "1", "ERR unknown command"),
            (&["CHANNELS"], "[]", "ERR unknown command"),
        ],
    },
];

#[macro_harness::needs_redis]
#[test]
fn each_difference_behaves_as_documented() {
    let redis = Redis::start();
    for (steps, expected_ours, expected_theirs) in
        DIFFERENCES.iter().flat_map(|difference| difference.cases)
    {
        let steps: Vec<Step> = steps.iter().copied().map(Step::command).collect();
        let mut local = Local::new();
        let ours = steps.iter().map(|step| local.execute(step)).last().unwrap();
        let theirs = redis.execute(&steps).pop().unwrap();
        assert_eq!(
            (ours.to_string().as_str(), theirs.to_string().as_str()),
            (*expected_ours, *expected_theirs),
            "{}",
            steps.last().unwrap()
        );
    }
}

#[macro_harness::needs_redis]
#[test]
fn the_manual_lists_every_difference() {
    let page = include_str!("../../../docs/guides/backend/differences.md");
    let (_, table) = page
        .split_once("| case | API and console | Redis |\n|---|---|---|\n")
        .expect("the page has the table");
    let documented: Vec<&str> = table
        .lines()
        .take_while(|line| line.starts_with('|'))
        .collect();
    let known = DIFFERENCES
        .iter()
        .map(|line| format!("| {} | {} | {} |", line.command, line.headcount, line.redis));
    assert_eq!(documented, known.collect::<Vec<String>>());
}
