//! G6, atomic commands: each result is returned once.
//!
//! - Atomic increments of one sign return distinct results, and those of one process take effect in
//!   the order in which it began them.
//! - A counter grows by at least the completed increments and, without partitions, by at most the
//!   requested ones.
//! - An element that was pushed once is popped at most once, and only pushed elements are popped or
//!   remain. No more elements are lost than there are pops with an unknown outcome.
//! - An element goes to the longest waiter, and in a stable cluster no pop blocks while one is
//!   available.
//! - Only one of two `SET NX` commands on a key succeeds, unless another command may have removed
//!   the first value. The key holds the winner's value until it expires.
//! - No two `GETSET` or compare-and-set commands replace the same value, if it was written once.
//! - After an atomic command completes, reads on the same process see its effect.
//!
//! [`anomalies`] defines when these guarantees apply. A request with an unknown outcome or no reply
//! may or may not have taken effect. One that failed with `TRYAGAIN`, or another error that means
//! it was not executed, had no effect.

mod anomalies;
mod counters;
mod handoffs;
mod locks;
mod majority_loss;
pub(super) mod pops_in_doubt;
mod queues;
mod swaps;

use std::collections::BTreeMap;

use bytes::Bytes;
use headcount::{Command, Error};

use self::anomalies::{Anomalies, span};
pub(super) use self::handoffs::check as check_visibility;
use super::Verdict;
use crate::shared::plan::ClientRequest;
use crate::shared::plan::commands;
use crate::verification::history::{History, RequestRecord};

/// The requests for one key, in order.
struct KeyRequests<'a> {
    name: &'a Bytes,
    requests: Vec<(&'a RequestRecord, ParsedRequest<'a>)>,
}

/// A parsed request.
#[derive(Debug, Clone)]
enum ParsedRequest<'a> {
    Command(Command),
    /// Replaces `expected`, where `None` means the value that the node reads. If `new` is `None`,
    /// the key is deleted.
    CompareAndSet {
        expected: Option<&'a str>,
        new: Option<&'a str>,
        seconds: Option<i64>,
    },
}

/// Checks a history.
pub(super) fn check(history: &History) -> Verdict {
    let mut verdict = Verdict::new(
        "G6",
        "the result of an atomic command is returned only once",
    );
    let anomalies = Anomalies::new(history);
    for (name, requests) in &by_key(history) {
        let key = KeyRequests {
            name,
            requests: requests.clone(),
        };
        counters::check(&anomalies, &key, &mut verdict);
        queues::check(&anomalies, &key, &mut verdict);
        locks::check(&anomalies, &key, &mut verdict);
        swaps::check(&anomalies, &key, &mut verdict);
    }
    verdict
}

/// The requests that reached a process, by key.
fn by_key(history: &History) -> BTreeMap<Bytes, Vec<(&RequestRecord, ParsedRequest<'_>)>> {
    let mut keys: BTreeMap<Bytes, Vec<(&RequestRecord, ParsedRequest)>> = BTreeMap::new();
    for request in history
        .requests
        .iter()
        .filter(|request| request.process.is_some())
    {
        for (key, parsed) in parse_request(request) {
            keys.entry(key).or_default().push((request, parsed));
        }
    }
    keys
}

/// Parses a request, once for each key that it names.
fn parse_request(request: &RequestRecord) -> Vec<(Bytes, ParsedRequest<'_>)> {
    if let ClientRequest::CompareAndSet {
        key,
        expected,
        new,
        seconds,
    } = &request.ask
    {
        let (expected, new, seconds) = (expected.as_deref(), new.as_deref(), *seconds);
        return vec![(
            Bytes::from(key.clone()),
            ParsedRequest::CompareAndSet {
                expected,
                new,
                seconds,
            },
        )];
    }
    let Some(command) = commands::parse(&request.ask) else {
        return Vec::new();
    };
    let keys = commands::keys(&command).into_iter();
    keys.map(|key| (key, ParsedRequest::Command(command.clone())))
        .collect()
}

impl<'a> KeyRequests<'a> {
    /// The key's requests as commands, or `None` if any of them is a compare-and-set.
    fn commands<'b>(&'b self) -> Option<Vec<(&'a RequestRecord, &'b Command)>> {
        let command = |(request, parsed): &'b (&'a RequestRecord, ParsedRequest<'a>)| match parsed {
            ParsedRequest::Command(command) => Some((*request, command)),
            ParsedRequest::CompareAndSet { .. } => None,
        };
        self.requests.iter().map(command).collect()
    }
}

impl ParsedRequest<'_> {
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
enum Executed {
    /// It was.
    Yes,
    /// It was not, as documented for its error, or it was undone.
    No,
    /// The outcome is unknown.
    Unknown,
}

fn executed(request: &RequestRecord) -> Executed {
    match &request.answer {
        Some((_, Ok(_))) => Executed::Yes,
        Some((_, Err(Error::OutcomeUnknown | Error::NotConfirmed { .. }))) | None => {
            Executed::Unknown
        }
        Some((_, Err(_))) => Executed::No,
    }
}

fn describe(request: &RequestRecord) -> String {
    format!(
        "client {} on n{} (`{}` at {} ms, reply {:?})",
        request.client, request.node, request.ask, request.at, request.answer
    )
}

/// Checks that no two results are equal where they must differ.
fn check_distinct<'a, T: Ord + std::fmt::Debug>(
    must_differ: impl Fn(&RequestRecord, &RequestRecord) -> bool,
    key: &Bytes,
    results: impl IntoIterator<Item = (T, &'a RequestRecord)>,
    what: &str,
    verdict: &mut Verdict,
) {
    let mut by_result: BTreeMap<T, Vec<&RequestRecord>> = BTreeMap::new();
    for (result, request) in results {
        let same = by_result.entry(result).or_default();
        let duplicate = same.iter().find(|other| must_differ(other, request));
        verdict.check(duplicate.is_none(), span(request).1, || {
            format!(
                "{what} of {key:?} was returned twice: to {}, and to {}",
                duplicate.map_or_else(String::new, |duplicate| describe(duplicate)),
                describe(request)
            )
        });
        same.push(request);
    }
}
