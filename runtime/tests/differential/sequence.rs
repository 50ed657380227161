//! Random command sequences: few keys of all types, short TTLs, almost-numeric values and missing
//! arguments.

use std::fmt;

use bytes::Bytes;
use proptest::option::weighted;
use proptest::prelude::*;
use proptest::sample::select;

/// The number of steps in a sequence.
const SEQUENCE_LENGTH: usize = 50;

const KEYS: [&[u8]; 4] = [b"a", b"b", b"c", b""];
const VALUES: [&[u8]; 6] = [b"v", b"\xff\0", b"\r\n", b"a", b"b", b"0"];
const NUMBERS: [&str; 4] = ["1", "-1", "0", "7"];
const LARGE_NUMBERS: [&str; 4] = [
    "9223372036854775807",
    "-9223372036854775808",
    "9223372036854775800",
    "-9223372036854775806",
];
const INVALID_NUMBERS: [&str; 9] = [
    "",
    "x",
    "+1",
    "01",
    " 1",
    "1.0",
    "-",
    "9223372036854775808",
    "-0",
];
const SECONDS: [&str; 8] = [
    "1",
    "2",
    "3",
    "100",
    "0",
    "-1",
    "9223372036854775807",
    "-9223372036854775808",
];
const TIMEOUTS: [&str; 6] = ["0.001", "0.002", "1e-3", "-1", "x", ""];

/// One step of a sequence.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Step {
    Command(Vec<Bytes>),
    /// Advances time.
    AdvanceTime {
        seconds: u64,
    },
}

impl Step {
    /// The command's name.
    pub(crate) fn name(&self) -> String {
        match self {
            Self::Command(args) => String::from_utf8_lossy(&args[0]).into_owned(),
            Self::AdvanceTime { .. } => String::new(),
        }
    }

    /// The amount of an increment or decrement command.
    pub(crate) fn increment(&self) -> Option<i64> {
        let Self::Command(args) = self else {
            return None;
        };
        let by = match self.name().as_str() {
            "INCR" | "DECR" => return Some(1),
            "INCRBY" | "DECRBY" => args.get(2)?,
            "HINCRBY" => args.get(3)?,
            _ => return None,
        };
        std::str::from_utf8(by).ok()?.parse().ok()
    }

    pub(crate) fn command(line: &str) -> Self {
        Self::Command(
            line.split(' ')
                .map(|word| Bytes::copy_from_slice(word.as_bytes()))
                .collect(),
        )
    }
}

impl fmt::Display for Step {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Command(args) => {
                let quoted = |word: &Bytes| {
                    if word.is_empty() {
                        "\"\"".into()
                    } else {
                        word.escape_ascii().to_string()
                    }
                };
                f.write_str(&args.iter().map(quoted).collect::<Vec<String>>().join(" "))
            }
            Self::AdvanceTime { seconds } => write!(f, "({seconds} s pass)"),
        }
    }
}

/// Random steps, which shrinking may remove, followed by fixed reads of the final state.
#[derive(Clone)]
pub(crate) struct Sequence {
    random: Vec<Option<Step>>,
    final_reads: Vec<Step>,
}

impl Sequence {
    pub(crate) fn steps(&self) -> impl Iterator<Item = &Step> {
        self.random.iter().flatten().chain(&self.final_reads)
    }
}

impl fmt::Debug for Sequence {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.random
            .iter()
            .flatten()
            .try_for_each(|step| write!(f, "\n    {step}"))
    }
}

/// Commands that read the complete state of every key.
fn final_reads() -> Vec<Step> {
    let reads = |key: &&'static [u8]| {
        let key = Bytes::from_static(key);
        let plain = ["EXISTS", "TTL", "GET", "SMEMBERS", "HGETALL"];
        let mut steps: Vec<_> = plain
            .iter()
            .map(|name| Step::Command(vec![(*name).into(), key.clone()]))
            .collect();
        steps.push(Step::Command(vec![
            "LRANGE".into(),
            key,
            "0".into(),
            "-1".into(),
        ]));
        steps
    };
    KEYS.iter().flat_map(reads).collect()
}

pub(crate) fn sequences() -> impl Strategy<Value = Sequence> {
    // A step is almost always `Some`, and shrinks to `None`.
    let random = prop::collection::vec(weighted(1.0 - f64::EPSILON, step()), SEQUENCE_LENGTH);
    random.prop_map(|random| Sequence {
        random,
        final_reads: final_reads(),
    })
}

fn step() -> impl Strategy<Value = Step> {
    let advance = (1_u64..4).prop_map(|seconds| Step::AdvanceTime { seconds });
    // Occasionally drops trailing arguments.
    let cut = (command(), 1_usize..3).prop_map(|(mut args, cut)| {
        args.truncate(args.len().saturating_sub(cut).max(1));
        args
    });
    let commands = prop_oneof![30 => command(), 1 => cut];
    prop_oneof![12 => commands.prop_map(Step::Command), 1 => advance]
}

fn arg(text: impl AsRef<[u8]>) -> Bytes {
    Bytes::copy_from_slice(text.as_ref())
}

fn key() -> impl Strategy<Value = Bytes> {
    prop_oneof![6 => Just(KEYS[0]), 3 => Just(KEYS[1]), 1 => Just(KEYS[2]), 1 => Just(KEYS[3])]
        .prop_map(arg)
}

fn number() -> impl Strategy<Value = Bytes> {
    prop_oneof![16 => select(&NUMBERS[..]), 2 => select(&LARGE_NUMBERS[..]), 1 => select(&INVALID_NUMBERS[..])]
        .prop_map(arg)
}

fn seconds() -> impl Strategy<Value = Bytes> {
    prop_oneof![12 => select(&SECONDS[..]), 1 => select(&INVALID_NUMBERS[..])].prop_map(arg)
}

fn timeout() -> impl Strategy<Value = Bytes> {
    prop_oneof![4 => Just(TIMEOUTS[0]), 1 => select(&TIMEOUTS[..])].prop_map(arg)
}

fn value() -> impl Strategy<Value = Bytes> {
    let bytes = select(&VALUES[..]).prop_map(arg);
    prop_oneof![2 => bytes, 1 => number(), 1 => select(&INVALID_NUMBERS[..]).prop_map(arg)]
}

fn position() -> impl Strategy<Value = Bytes> {
    prop_oneof![6 => (-4_i64..5).prop_map(|at| arg(at.to_string())), 1 => number()]
}

fn several(what: impl Strategy<Value = Bytes>) -> impl Strategy<Value = Vec<Bytes>> {
    prop::collection::vec(what, 1..4)
}

/// A command with a name and fixed parts.
macro_rules! args {
    ($name:literal $(, $part:expr)*) => {
        args!(@ $name, (), $($part,)*)
    };
    (@ $name:literal, (),) => { Just(vec![arg($name)]).boxed() };
    (@ $name:literal, (), $($part:expr,)+) => {
        [$($part.prop_map(IntoArgs::into_args).boxed()),+]
            .prop_map(|parts| std::iter::once(arg($name)).chain(parts.into_iter().flatten()).collect::<Vec<Bytes>>())
            .boxed()
    };
}

/// One argument or several.
trait IntoArgs {
    fn into_args(self) -> Vec<Bytes>;
}

impl IntoArgs for Bytes {
    fn into_args(self) -> Vec<Bytes> {
        vec![self]
    }
}

impl IntoArgs for Vec<Bytes> {
    fn into_args(self) -> Vec<Bytes> {
        self
    }
}

fn literal(text: &'static str) -> Just<Bytes> {
    Just(Bytes::from_static(text.as_bytes()))
}

fn command() -> BoxedStrategy<Vec<Bytes>> {
    prop_oneof![
        4 => strings(),
        3 => sets(),
        4 => hashes(),
        4 => lists(),
        4 => generic_commands(),
    ]
    .boxed()
}

fn strings() -> BoxedStrategy<Vec<Bytes>> {
    prop_oneof![
        args!("SET", key(), value()),
        args!("SET", key(), value(), literal("EX"), seconds()),
        args!("SETEX", key(), seconds(), value()),
        args!("SET", key(), value(), literal("NX")),
        args!(
            "SET",
            key(),
            value(),
            literal("NX"),
            literal("EX"),
            seconds()
        ),
        args!(
            "SET",
            key(),
            value(),
            literal("EX"),
            seconds(),
            literal("NX")
        ),
        args!("SETNX", key(), value()),
        args!("GETSET", key(), value()),
        args!("GET", key()),
        args!("INCR", key()),
        args!("DECR", key()),
        args!("INCRBY", key(), number()),
        args!("DECRBY", key(), number()),
    ]
    .boxed()
}

fn sets() -> BoxedStrategy<Vec<Bytes>> {
    prop_oneof![
        3 => args!("SADD", key(), several(value())),
        2 => args!("SREM", key(), several(value())),
        1 => args!("SMEMBERS", key()),
        1 => args!("SISMEMBER", key(), value()),
        1 => args!("SCARD", key()),
        1 => args!("SINTER", several(key())),
    ]
    .boxed()
}

fn hashes() -> BoxedStrategy<Vec<Bytes>> {
    let pairs = prop::collection::vec((value(), value()), 1..4);
    let pairs = pairs.prop_map(|pairs| {
        pairs
            .into_iter()
            .flat_map(|(f, v)| [f, v])
            .collect::<Vec<Bytes>>()
    });
    prop_oneof![
        3 => args!("HSET", key(), pairs),
        2 => args!("HINCRBY", key(), value(), number()),
        2 => args!("HDEL", key(), several(value())),
        1 => args!("HGET", key(), value()),
        1 => args!("HGETALL", key()),
        1 => args!("HEXISTS", key(), value()),
        1 => args!("HLEN", key()),
    ]
    .boxed()
}

fn lists() -> BoxedStrategy<Vec<Bytes>> {
    prop_oneof![
        4 => args!("RPUSH", key(), several(value())),
        4 => args!("LPUSH", key(), several(value())),
        3 => args!("RPOP", key()),
        3 => args!("LPOP", key()),
        2 => args!("LLEN", key()),
        4 => args!("LRANGE", key(), position(), position()),
        1 => args!("BRPOP", several(key()), timeout()),
        1 => args!("BLPOP", several(key()), timeout()),
    ]
    .boxed()
}

fn generic_commands() -> BoxedStrategy<Vec<Bytes>> {
    prop_oneof![
        3 => args!("DEL", several(key())),
        4 => args!("EXPIRE", key(), seconds()),
        2 => args!("PERSIST", key()),
        3 => args!("TTL", key()),
        2 => args!("EXISTS", several(key())),
        1 => args!("PUBLISH", value(), value()),
        1 => args!("PUBSUB", literal("CHANNELS")),
    ]
    .boxed()
}
