//! Coverage ("sometimes") assertions: events that must occur in at least one run of a *swarm*, a
//! batch of runs with different seeds.
//!
//! Checkers pass trivially on a history in which nothing happens. The events in each history are
//! therefore counted, and a large enough swarm fails if one never occurs, for example if a kind of
//! fault never took effect or no snapshot was loaded.

mod partitions;
mod starts;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use headcount::membership::{MemberState, Origin};
use headcount::presence::TryAgain;
use headcount::{Error, Event, Reply};

use self::partitions::Partition;
use crate::shared::knobs;
use crate::shared::plan::{ClientRequest, Fault, FaultKind, HandleKind};
use crate::verification::history::{
    History, KeyContents, NodeSample, Process, ProcessEnd, ReceivedEvent, RequestRecord,
};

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
    /// An atomic command took so long that it must have been retried or failed over to another
    /// leader.
    AtomicCallRetried,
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
    /// An internal limit was shrunk.
    ShrunkLimit,
    /// A process restarted on a machine whose clock was wrong.
    WrongClockRestart,
    /// All nodes had left gracefully at the same time.
    FullShutdown,
    /// Messages passed while a link was always slower than the usual latency.
    UnequalLinks,
    /// An atomic command was refused because restarted nodes did not vote yet.
    NotCaughtUp,
}

/// The events that every swarm must cover, in addition to all kinds of fault.
const REQUIRED_EVENTS: [Occurrence; 33] = [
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
    Occurrence::AtomicCallRetried,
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

/// The events that only a swarm of all scenarios must cover, because `storm` alone generates none.
pub const OF_OTHER_SCENARIOS: [Occurrence; 5] = [
    Occurrence::ShrunkLimit,
    Occurrence::WrongClockRestart,
    Occurrence::FullShutdown,
    Occurrence::UnequalLinks,
    Occurrence::NotCaughtUp,
];

/// The events that every swarm must cover.
pub fn required() -> BTreeSet<Occurrence> {
    FaultKind::ALL
        .into_iter()
        .map(Occurrence::Fault)
        .chain(REQUIRED_EVENTS)
        .collect()
}

/// Counts the events in a history. Events that did not occur are omitted.
pub fn in_history(history: &History) -> BTreeMap<Occurrence, u64> {
    let mut counts: BTreeMap<Occurrence, u64> = BTreeMap::new();
    for (kind, count) in &history.occurred {
        counts.insert(Occurrence::Fault(*kind), *count);
    }
    let seen = || {
        history
            .samples
            .iter()
            .flat_map(|sample| sample.nodes.iter().flatten())
    };
    let mut record = |occurrence, count| {
        if count > 0 {
            counts.insert(occurrence, count);
        }
    };
    let max_of = |of: fn(&NodeSample) -> u64| seen().map(of).max().unwrap_or_default();
    record(
        Occurrence::Hidden,
        max_of(|seen| {
            seen.members
                .values()
                .filter(|state| is_down(**state))
                .count() as u64
        }),
    );
    record(Occurrence::Repaired, max_of(|seen| seen.stats.repaired_ops));
    record(
        Occurrence::SnapshotLoaded,
        max_of(|seen| seen.stats.snapshots_loaded),
    );
    record(
        Occurrence::MessagesDropped,
        max_of(|seen| seen.stats.messages_dropped),
    );
    record(
        Occurrence::TypeConflict,
        max_of(|seen| seen.stats.type_conflicts as u64),
    );
    record(
        Occurrence::ClockAhead,
        max_of(|seen| seen.stats.clocks_ahead),
    );
    let reincarnated = history
        .processes
        .iter()
        .filter(|process| matches!(process.until, Some((_, ProcessEnd::Reincarnated))));
    record(Occurrence::Reincarnated, reincarnated.count() as u64);
    let gaps = history
        .events
        .iter()
        .filter(|received| matches!(received.event, Event::Gap { .. }));
    record(Occurrence::GapHeard, gaps.count() as u64);
    let by_pattern = |received: &&ReceivedEvent| {
        matches!(
            received.event,
            Event::Message {
                pattern: Some(_),
                ..
            }
        )
    };
    record(
        Occurrence::PatternHeard,
        history.events.iter().filter(by_pattern).count() as u64,
    );
    let watched = history
        .copies
        .iter()
        .filter(|copy| copy.known != KeyContents::Missing);
    record(Occurrence::Watched, watched.count() as u64);
    record(
        Occurrence::WatchGap,
        history.copies.iter().map(|copy| copy.gaps).sum(),
    );
    record(
        Occurrence::DiedWhileAsked,
        requests_lost_to_crashes(history),
    );
    let partitions = partitions::of(&history.plan);
    let count_partitions = |wanted: &dyn Fn(&Partition) -> bool| {
        partitions
            .iter()
            .filter(|partition| wanted(partition))
            .count() as u64
    };
    record(
        Occurrence::OneCutOff,
        count_partitions(&|partition| !partition.is_one_way && partition.smaller == 1),
    );
    record(
        Occurrence::Halved,
        count_partitions(&|partition| {
            !partition.is_one_way && partition.smaller == history.plan.nodes / 2
        }),
    );
    record(
        Occurrence::OneWay,
        count_partitions(&|partition| partition.is_one_way),
    );
    for (occurrence, count) in starts::count(history, &partitions) {
        record(occurrence, count as u64);
    }
    let shrunk_limits = knobs::for_plan(&history.plan).len();
    record(Occurrence::ShrunkLimit, shrunk_limits as u64);
    record(Occurrence::UnequalLinks, slow_links(history));
    for occurrence in history.requests.iter().flat_map(in_request) {
        *counts.entry(occurrence).or_default() += 1;
    }
    count_expirations(history, &mut counts);
    counts
}

/// Counts the delays that made a link slower than the usual latency, if a message met one.
fn slow_links(history: &History) -> u64 {
    let usual_ms = history.plan.settings.latency_ms.1;
    let is_slow =
        |fault: &Fault| matches!(fault, Fault::Delay { min_ms, .. } if *min_ms > usual_ms);
    let has_delayed = history.occurred.contains_key(&FaultKind::Delay);
    let faults = history.plan.faults();
    faults.filter(|(_, it)| has_delayed && is_slow(it)).count() as u64
}

fn is_down(state: MemberState) -> bool {
    matches!(state, MemberState::Down)
}

/// Counts the requests whose process died before replying.
fn requests_lost_to_crashes(history: &History) -> u64 {
    let died = |process: &Process| {
        process
            .until
            .filter(|(_, end)| *end == ProcessEnd::Died)
            .map(|(at, _)| (process.origin, at))
    };
    let died: BTreeMap<Origin, u64> = history.processes.iter().filter_map(died).collect();
    let was_pending = |request: &&RequestRecord| {
        let death = request.process.and_then(|process| died.get(&process));
        request.answer.is_none()
            && death.is_some_and(|at| request.given_up.is_none_or(|given_up| given_up >= *at))
    };
    history.requests.iter().filter(was_pending).count() as u64
}

/// An atomic command that succeeds after more than this time is assumed to have been retried.
const RETRY_THRESHOLD_MS: u64 = 1_000;

fn in_request(request: &RequestRecord) -> Vec<Occurrence> {
    let mut occurred = Vec::new();
    if request.given_up.is_some() {
        occurred.push(Occurrence::GivenUp);
    }
    if let Some((_, Err(Error::TryAgain(TryAgain::NotCaughtUp { .. })))) = request.answer {
        occurred.push(Occurrence::NotCaughtUp);
    }
    let ClientRequest::Command { via, words } = &request.ask else {
        if matches!(request.ask, ClientRequest::EndSession) && request.wrote.is_some() {
            occurred.push(Occurrence::SessionEnded);
        }
        let result = request
            .answer
            .as_ref()
            .and_then(|(_, result)| result.as_ref().ok());
        match (&request.ask, result) {
            (ClientRequest::CompareAndSet { .. }, Some(Reply::Integer(0))) => {
                occurred.push(Occurrence::ExchangeRefused);
            }
            (ClientRequest::CompareAndSet { .. }, Some(_)) => occurred.push(Occurrence::Exchanged),
            (ClientRequest::Track { .. }, Some(_)) => occurred.push(Occurrence::Tracked),
            _ => {}
        }
        if matches!(request.ask, ClientRequest::Dawdle) && request.answer.is_some() {
            occurred.push(Occurrence::Dawdled);
        }
        return occurred;
    };
    let Some((at, result)) = &request.answer else {
        return occurred;
    };
    let elapsed_ms = at - request.at;
    let name = words.split(' ').next().unwrap_or_default();
    let blocks = matches!(name, "BLPOP" | "BRPOP");
    let is_atomic = matches!(name, "LPOP" | "RPOP" | "GETSET")
        || words.ends_with(" NX")
        || *via == HandleKind::Atomic;
    match result {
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
    if is_atomic && result.is_ok() && elapsed_ms > RETRY_THRESHOLD_MS {
        occurred.push(Occurrence::AtomicCallRetried);
    }
    occurred
}

/// Counts expired keys. Keys under `once:` are only ever set with a TTL, so one that disappears
/// from a node has expired.
fn count_expirations(history: &History, counts: &mut BTreeMap<Occurrence, u64>) {
    let mut held: BTreeSet<(Origin, &str)> = BTreeSet::new();
    for request in &history.requests {
        let (ClientRequest::Command { words, .. }, Some(process), Some((_, Ok(reply)))) =
            (&request.ask, request.process, &request.answer)
        else {
            continue;
        };
        let mut parts = words.split(' ');
        let (Some(name), Some(key)) = (parts.next(), parts.next()) else {
            continue;
        };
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
        f.write_str(match *self {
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
            Self::AtomicCallRetried => "an atomic command completed after more than a second",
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
            Self::CapMet => {
                "a subscription, atomic command or blocked pop was refused at its limit"
            }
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
            Self::ShrunkLimit => "an internal limit was shrunk",
            Self::WrongClockRestart => "a node restarted with a wrong clock",
            Self::FullShutdown => "all nodes had stopped cleanly",
            Self::UnequalLinks => "a link was slower than the others",
            Self::NotCaughtUp => {
                "an atomic command was refused because restarted nodes had not caught up"
            }
        })
    }
}
