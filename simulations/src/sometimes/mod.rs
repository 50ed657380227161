//! Coverage ("sometimes") assertions: events that must occur in at least one run of a swarm.
//!
//! Checkers pass trivially on a history in which nothing happens. The events in each history are therefore counted, and
//! a large enough swarm fails if one never occurs, for example if a kind of fault never took effect or no snapshot was
//! loaded.

mod partitions;
mod situations;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use headcount::{Error, Event, MemberState, Origin, Reply};

use self::partitions::Partition;
pub use self::situations::Situation;
use crate::history::{Asked, End, Heard, History, Process, Seen, Shown};
use crate::plan::{Ask, FaultKind, Via};

/// An event that is counted for coverage.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Occurrence {
    /// A fault of this kind took effect.
    Fault(FaultKind),
    /// One node was partitioned from all others.
    OneCutOff,
    /// The cluster was partitioned into halves.
    Halved,
    /// There was a one-way partition.
    OneWay,
    /// A node restarted during a partition.
    StartedInParts,
    /// Every node died or left and started again.
    AllRestarted,
    /// A node died and was never restarted.
    DiedForEver,
    /// A subscriber stopped reading.
    Dawdled,
    /// A node was marked Down, so its ephemeral entries were hidden.
    Hidden,
    /// A node served operations that a peer had missed.
    Repaired,
    /// A node loaded a snapshot.
    SnapshotLoaded,
    /// A node that had timed out returned under a new incarnation.
    Reincarnated,
    /// An atomic command took so long that it must have been retried or failed over to another home node.
    HomedCallRetried,
    /// An atomic command was rejected with `TRYAGAIN`.
    TriedAgain,
    /// A `SET NX` failed because the key existed.
    LockRefused,
    /// A blocked pop got an element.
    BlockedPopServed,
    /// A client cancelled a pending request.
    GivenUp,
    /// A subscriber received a gap.
    GapHeard,
    /// Messages were dropped because a subscriber or peer was slow.
    MessagesDropped,
    /// A key had entries of two types.
    TypeConflict,
    /// A command found the wrong type.
    WrongType,
    /// A key expired.
    Expired,
    /// A write was rejected by the memory limit.
    OutOfMemory,
    /// A node's limit on subscriptions, atomic commands or blocked pops was reached.
    CapMet,
    /// A write was not confirmed in time.
    NotConfirmed,
    /// A session ended.
    SessionEnded,
    /// A timestamp was too far in the future.
    ClockAhead,
    /// A process died with requests pending.
    DiedWhileAsked,
    /// A compare-and-set succeeded.
    Exchanged,
    /// A compare-and-set found an unexpected value.
    ExchangeRefused,
    /// A lock with a TTL was acquired.
    LockTaken,
    /// A watcher received changes.
    Watched,
    /// A watcher received a gap. This is too rare to be required of a swarm.
    WatchGap,
    /// A client was tracked in a topic.
    Tracked,
    /// A message was delivered through a pattern subscription.
    PatternHeard,
}

/// The events that every swarm must cover, in addition to all kinds of fault.
const EVENTS: [Occurrence; 33] = [
    Occurrence::OneCutOff,
    Occurrence::Halved,
    Occurrence::OneWay,
    Occurrence::StartedInParts,
    Occurrence::AllRestarted,
    Occurrence::DiedForEver,
    Occurrence::Dawdled,
    Occurrence::Hidden,
    Occurrence::Repaired,
    Occurrence::SnapshotLoaded,
    Occurrence::Reincarnated,
    Occurrence::HomedCallRetried,
    Occurrence::TriedAgain,
    Occurrence::LockRefused,
    Occurrence::BlockedPopServed,
    Occurrence::GivenUp,
    Occurrence::GapHeard,
    Occurrence::MessagesDropped,
    Occurrence::TypeConflict,
    Occurrence::WrongType,
    Occurrence::Expired,
    Occurrence::OutOfMemory,
    Occurrence::CapMet,
    Occurrence::NotConfirmed,
    Occurrence::SessionEnded,
    Occurrence::ClockAhead,
    Occurrence::DiedWhileAsked,
    Occurrence::Exchanged,
    Occurrence::ExchangeRefused,
    Occurrence::LockTaken,
    Occurrence::Watched,
    Occurrence::Tracked,
    Occurrence::PatternHeard,
];

/// All events that a swarm must cover.
pub fn all() -> BTreeSet<Occurrence> {
    FaultKind::ALL.into_iter().map(Occurrence::Fault).chain(EVENTS).collect()
}

/// Counts the events in a history. Events that did not occur are omitted.
pub fn in_history(history: &History) -> BTreeMap<Occurrence, u64> {
    let mut counts: BTreeMap<Occurrence, u64> = BTreeMap::new();
    for (kind, count) in &history.occurred {
        counts.insert(Occurrence::Fault(*kind), *count);
    }
    let seen = || history.samples.iter().flat_map(|sample| sample.nodes.iter().flatten());
    let mut at_some_time = |occurrence, count| {
        if count > 0 {
            counts.insert(occurrence, count);
        }
    };
    let most = |of: fn(&Seen) -> u64| seen().map(of).max().unwrap_or_default();
    at_some_time(
        Occurrence::Hidden,
        most(|seen| seen.members.values().filter(|state| is_down(**state)).count() as u64),
    );
    at_some_time(Occurrence::Repaired, most(|seen| seen.stats.repaired_ops));
    at_some_time(Occurrence::SnapshotLoaded, most(|seen| seen.stats.snapshots_loaded));
    at_some_time(Occurrence::MessagesDropped, most(|seen| seen.stats.messages_dropped));
    at_some_time(Occurrence::TypeConflict, most(|seen| seen.stats.type_conflicts as u64));
    at_some_time(Occurrence::ClockAhead, most(|seen| seen.stats.clocks_ahead));
    let reborn = history.processes.iter().filter(|process| matches!(process.until, Some((_, End::Reincarnated))));
    at_some_time(Occurrence::Reincarnated, reborn.count() as u64);
    let gaps = history.heard.iter().filter(|heard| matches!(heard.event, Event::Gap { .. }));
    at_some_time(Occurrence::GapHeard, gaps.count() as u64);
    let by_pattern = |heard: &&Heard| matches!(heard.event, Event::Message { pattern: Some(_), .. });
    at_some_time(Occurrence::PatternHeard, history.heard.iter().filter(by_pattern).count() as u64);
    let watched = history.copied.iter().filter(|copied| copied.known != Shown::Missing);
    at_some_time(Occurrence::Watched, watched.count() as u64);
    at_some_time(Occurrence::WatchGap, history.copied.iter().map(|copied| copied.gaps).sum());
    at_some_time(Occurrence::DiedWhileAsked, died_while_asked(history));
    let partitions = partitions::of(&history.plan);
    let parted = |wanted: &dyn Fn(&Partition) -> bool| partitions.iter().filter(|one| wanted(one)).count() as u64;
    at_some_time(Occurrence::OneCutOff, parted(&|one| !one.is_one_way && one.smaller == 1));
    at_some_time(Occurrence::Halved, parted(&|one| !one.is_one_way && one.smaller == history.plan.nodes / 2));
    at_some_time(Occurrence::OneWay, parted(&|one| one.is_one_way));
    at_some_time(Occurrence::StartedInParts, started_in_parts(history, &partitions));
    let starts = |node: usize| restarts(history).filter(|process| process.node == node).count() as u64;
    at_some_time(Occurrence::AllRestarted, (0..history.plan.nodes).map(starts).min().unwrap_or_default());
    at_some_time(Occurrence::DiedForEver, died_for_ever(history));
    for occurrence in history.asked.iter().flat_map(of_asked) {
        *counts.entry(occurrence).or_default() += 1;
    }
    at_some_time_expired(history, &mut counts);
    counts
}

/// The processes that started during the fault phase on a node whose previous process had died or left.
fn restarts(history: &History) -> impl Iterator<Item = &Process> {
    let has_ended = |process: &Process, by: u64| {
        process.until.is_some_and(|(at, end)| at <= by && matches!(end, End::Died | End::Left))
    };
    history.processes.iter().filter(move |process| {
        let mut former =
            history.processes.iter().filter(|other| other.node == process.node && other.from < process.from);
        process.from < history.calm_at && former.next_back().is_some_and(|other| has_ended(other, process.from))
    })
}

fn started_in_parts(history: &History, partitions: &[Partition]) -> u64 {
    let is_during = |process: &&Process| {
        partitions.iter().any(|one| !one.is_one_way && (one.from_ms..one.until_ms).contains(&process.from))
    };
    restarts(history).filter(is_during).count() as u64
}

fn died_for_ever(history: &History) -> u64 {
    let last = |node: usize| history.processes.iter().rfind(|process| process.node == node);
    let is_dead = |process: &&Process| matches!(process.until, Some((_, End::Died)));
    (0..history.plan.nodes).filter_map(last).filter(is_dead).count() as u64
}

fn is_down(state: MemberState) -> bool {
    matches!(state, MemberState::Down)
}

/// Counts the requests whose process died before replying.
fn died_while_asked(history: &History) -> u64 {
    let died =
        |process: &Process| process.until.filter(|(_, end)| *end == End::Died).map(|(at, _)| (process.origin, at));
    let died: BTreeMap<Origin, u64> = history.processes.iter().filter_map(died).collect();
    let open = |asked: &&Asked| {
        let death = asked.process.and_then(|process| died.get(&process));
        asked.answer.is_none() && death.is_some_and(|at| asked.given_up.is_none_or(|given_up| given_up >= *at))
    };
    history.asked.iter().filter(open).count() as u64
}

/// An atomic command that succeeds after more than this time is assumed to have been retried.
const LONG_CALL_MS: u64 = 1_000;

fn of_asked(asked: &Asked) -> Vec<Occurrence> {
    let mut occurred = Vec::new();
    if asked.given_up.is_some() {
        occurred.push(Occurrence::GivenUp);
    }
    let Ask::Command { via, words } = &asked.ask else {
        if matches!(asked.ask, Ask::EndSession) && asked.wrote.is_some() {
            occurred.push(Occurrence::SessionEnded);
        }
        let answer = asked.answer.as_ref().and_then(|(_, answer)| answer.as_ref().ok());
        match (&asked.ask, answer) {
            (Ask::CompareAndSet { .. }, Some(Reply::Integer(0))) => occurred.push(Occurrence::ExchangeRefused),
            (Ask::CompareAndSet { .. }, Some(_)) => occurred.push(Occurrence::Exchanged),
            (Ask::Track { .. }, Some(_)) => occurred.push(Occurrence::Tracked),
            _ => {}
        }
        if matches!(asked.ask, Ask::Dawdle) && asked.answer.is_some() {
            occurred.push(Occurrence::Dawdled);
        }
        return occurred;
    };
    let Some((at, answer)) = &asked.answer else { return occurred };
    let took = at - asked.at;
    let name = words.split(' ').next().unwrap_or_default();
    let blocks = matches!(name, "BLPOP" | "BRPOP");
    let homed = matches!(name, "LPOP" | "RPOP" | "GETSET") || words.ends_with(" NX") || *via == Via::Homed;
    match answer {
        Ok(Reply::Ok) if words.contains(" NX EX ") => occurred.push(Occurrence::LockTaken),
        Ok(Reply::Nil) if words.ends_with(" NX") => occurred.push(Occurrence::LockRefused),
        Ok(Reply::Array(_)) if blocks => occurred.push(Occurrence::BlockedPopServed),
        Err(Error::WrongType { .. }) => occurred.push(Occurrence::WrongType),
        Err(Error::OutOfMemory { .. }) => occurred.push(Occurrence::OutOfMemory),
        Err(Error::TooMany { .. }) => occurred.push(Occurrence::CapMet),
        Err(Error::NotConfirmed { .. }) => occurred.push(Occurrence::NotConfirmed),
        Err(Error::TryAgain(_)) => occurred.push(Occurrence::TriedAgain),
        Ok(_) | Err(_) => {}
    }
    if homed && answer.is_ok() && took > LONG_CALL_MS {
        occurred.push(Occurrence::HomedCallRetried);
    }
    occurred
}

/// Counts expired keys. Keys under `once:` are only ever set with a TTL, so one that disappears from a node has
/// expired.
fn at_some_time_expired(history: &History, counts: &mut BTreeMap<Occurrence, u64>) {
    let mut held: BTreeSet<(Origin, &str)> = BTreeSet::new();
    for asked in &history.asked {
        let (Ask::Command { words, .. }, Some(process), Some((_, Ok(reply)))) =
            (&asked.ask, asked.process, &asked.answer)
        else {
            continue;
        };
        let mut parts = words.split(' ');
        let (Some(name), Some(key)) = (parts.next(), parts.next()) else { continue };
        match (name, reply) {
            ("SETEX" | "GET", Reply::Ok | Reply::Bulk(_)) if key.starts_with("once:") => {
                held.insert((process, key));
            }
            ("GET", Reply::Nil) if held.remove(&(process, key)) => {
                *counts.entry(Occurrence::Expired).or_default() += 1;
            }
            _ => {}
        }
    }
}

impl fmt::Display for Occurrence {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Fault(kind) if kind.is_met_by_messages() => {
                return write!(f, "fault: {}, per affected message", kind.name());
            }
            Self::Fault(kind) => return write!(f, "fault: {}", kind.name()),
            Self::OneCutOff => "one node was partitioned from all others",
            Self::Halved => "the cluster was partitioned into two halves",
            Self::OneWay => "a partition was one-way",
            Self::StartedInParts => "a process started during a partition",
            Self::AllRestarted => "every node was restarted",
            Self::DiedForEver => "a process died permanently",
            Self::Dawdled => "a subscriber did not read",
            Self::Hidden => "a node was marked Down",
            Self::Repaired => "missed operations were repaired",
            Self::SnapshotLoaded => "a snapshot was loaded",
            Self::Reincarnated => "a node rejoined with a new incarnation",
            Self::HomedCallRetried => "an atomic command completed after more than a second",
            Self::TriedAgain => "an atomic command was refused with TRYAGAIN",
            Self::LockRefused => "a SET NX was refused",
            Self::BlockedPopServed => "a blocked pop got an element",
            Self::GivenUp => "a wait was cancelled",
            Self::GapHeard => "a subscriber received a Gap",
            Self::MessagesDropped => "messages were dropped and counted",
            Self::TypeConflict => "a key had entries of two types",
            Self::WrongType => "a command was refused with WRONGTYPE",
            Self::Expired => "a key expired",
            Self::OutOfMemory => "a write was refused with OOM",
            Self::CapMet => "a subscription, atomic command or blocked pop was refused at its limit",
            Self::NotConfirmed => "a write was not confirmed in time",
            Self::SessionEnded => "a session with entries ended",
            Self::ClockAhead => "a timestamp was too far in the future",
            Self::DiedWhileAsked => "a process died with a request pending",
            Self::Exchanged => "a compare-and-set replaced the expected value",
            Self::ExchangeRefused => "a compare-and-set found a different value",
            Self::LockTaken => "a SET NX EX acquired a lock",
            Self::Watched => "a watcher was notified of changes to a key or to a topic's presence",
            Self::WatchGap => "a watcher received a Gap",
            Self::Tracked => "a session was tracked in a topic",
            Self::PatternHeard => "a message was received through a pattern",
        })
    }
}
