//! G6, atomic commands: a home node returns each result once.
//!
//! - Atomic increments of one sign return distinct results.
//! - A counter grows by at least the completed increments and, without partitions, by at most the requested ones.
//! - An element that was pushed once is popped at most once, and only pushed elements are popped or remain. No more
//!   elements are lost than there are pops with an unknown outcome.
//! - An element goes to the longest waiter, and in a stable cluster no pop blocks while one is available.
//! - Only one of two `SET NX` commands on a key succeeds, unless another command may have removed the first value. The
//!   key holds the winner's value until it expires.
//! - No two `GETSET` or compare-and-set commands replace the same value, if it was written once.
//! - After an atomic command completes, reads on the same process see its effect.
//!
//! [`excuses`] defines when these guarantees apply. A request with an unknown outcome or no reply may or may not have
//! taken effect. One that failed with `TRYAGAIN`, or another error that means it was not executed, had no effect.

mod counters;
mod elements;
mod excuses;
mod locks;
mod majority;
mod swaps;
mod visibility;

use std::collections::BTreeMap;

use bytes::Bytes;
use headcount::{Command, Error};

use self::excuses::{Excuses, span};
pub(super) use self::visibility::check as check_visibility;
use super::Verdict;
use crate::history::{Asked, History};
use crate::model::words;
use crate::plan::Ask;

/// The requests for one key, in order.
struct Key<'a> {
    name: &'a Bytes,
    asks: Vec<(&'a Asked, Question<'a>)>,
}

/// A parsed request.
#[derive(Debug, Clone)]
enum Question<'a> {
    Command(Command),
    /// Replaces `expected`, where `None` means the value that the node reads. If `new` is `None`, the key is deleted.
    CompareAndSet {
        expected: Option<&'a str>,
        new: Option<&'a str>,
        seconds: Option<i64>,
    },
}

/// Checks a history.
pub(super) fn check(history: &History) -> Verdict {
    let mut verdict = Verdict::of("G6", "the result of an atomic command is returned only once");
    let excuses = Excuses::of(history);
    for (name, asks) in &by_key(history) {
        let key = Key { name, asks: asks.clone() };
        counters::judge(&excuses, &key, &mut verdict);
        elements::judge(&excuses, &key, &mut verdict);
        locks::judge(&excuses, &key, &mut verdict);
        swaps::judge(&excuses, &key, &mut verdict);
    }
    verdict
}

/// The requests that reached a process, by key.
fn by_key(history: &History) -> BTreeMap<Bytes, Vec<(&Asked, Question<'_>)>> {
    let mut keys: BTreeMap<Bytes, Vec<(&Asked, Question)>> = BTreeMap::new();
    for asked in history.asked.iter().filter(|asked| asked.process.is_some()) {
        for (key, question) in questions(asked) {
            keys.entry(key).or_default().push((asked, question));
        }
    }
    keys
}

/// Parses a request, once for each key that it names.
fn questions(asked: &Asked) -> Vec<(Bytes, Question<'_>)> {
    if let Ask::CompareAndSet { key, expected, new, seconds } = &asked.ask {
        let (expected, new, seconds) = (expected.as_deref(), new.as_deref(), *seconds);
        return vec![(Bytes::from(key.clone()), Question::CompareAndSet { expected, new, seconds })];
    }
    let Some(command) = words::command(&asked.ask) else { return Vec::new() };
    let keys = words::keys(&command).into_iter();
    keys.map(|key| (key, Question::Command(command.clone()))).collect()
}

impl<'a> Key<'a> {
    /// The key's requests as commands, or `None` if any of them is a compare-and-set.
    fn commands<'b>(&'b self) -> Option<Vec<(&'a Asked, &'b Command)>> {
        let command = |(asked, question): &'b (&'a Asked, Question<'a>)| match question {
            Question::Command(command) => Some((*asked, command)),
            Question::CompareAndSet { .. } => None,
        };
        self.asks.iter().map(command).collect()
    }
}

impl Question<'_> {
    /// Whether it changes nothing.
    fn is_read(&self) -> bool {
        match self {
            Self::Command(command) => is_read(command),
            Self::CompareAndSet { .. } => false,
        }
    }
}

/// Whether a command changes nothing.
fn is_read(command: &Command) -> bool {
    matches!(
        command,
        Command::Get { .. }
            | Command::Exists { .. }
            | Command::Ttl { .. }
            | Command::Llen { .. }
            | Command::Lrange { .. }
            | Command::Hget { .. }
            | Command::Hgetall { .. }
    )
}

/// Whether a request was executed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Done {
    /// It was.
    Yes,
    /// It was not, as documented for its error, or it was undone.
    No,
    /// The outcome is unknown.
    Perhaps,
}

fn done(asked: &Asked) -> Done {
    match &asked.answer {
        Some((_, Ok(_))) => Done::Yes,
        Some((_, Err(Error::OutcomeUnknown | Error::NotConfirmed { .. }))) | None => Done::Perhaps,
        Some((_, Err(_))) => Done::No,
    }
}

fn told(asked: &Asked) -> String {
    format!("client {} on n{} (`{}` at {} ms, reply {:?})", asked.client, asked.node, asked.ask, asked.at, asked.answer)
}

/// Checks that no two results are equal where they must differ.
fn all_differ<'a, T: Ord + std::fmt::Debug>(
    must_differ: impl Fn(&Asked, &Asked) -> bool,
    key: &Bytes,
    answers: impl IntoIterator<Item = (T, &'a Asked)>,
    what: &str,
    verdict: &mut Verdict,
) {
    let mut first: BTreeMap<T, Vec<&Asked>> = BTreeMap::new();
    for (answer, asked) in answers {
        let same = first.entry(answer).or_default();
        let twin = same.iter().find(|other| must_differ(other, asked));
        verdict.judge(twin.is_none(), span(asked).1, || {
            format!(
                "{what} of {key:?} was returned twice: to {}, and to {}",
                twin.map_or_else(String::new, |twin| told(twin)),
                told(asked)
            )
        });
        same.push(asked);
    }
}
