//! The properties of a history, apart from the exceptions that the [faults](super::faults) justify.
//!
//! - No counter value, fencing token, key, job or balance goes to two callers, and none goes back.
//! - Each instance of an actor has a higher epoch than those before it.
//! - A lock has one holder, and a room no more players than seats.
//! - An atomic command sees the write that its caller has read.
//! - At most one side of a partition grants anything.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use super::callers::SEATS;
use super::cluster::TICK;
use super::faults::Faults;
use super::history::{Call, History, Hold, Operation, Reply, Resource, Violation};

/// A successful call.
struct Grant<'a> {
    call: &'a Call,
    period: Range<Duration>,
    reply: &'a Reply,
}

/// Returns the first violation of each property.
pub(super) fn check(history: &History, faults: &Faults) -> Vec<Violation> {
    let mut grants: Vec<_> = history.calls.iter().filter_map(Grant::new).collect();
    grants.sort_by_key(|it| it.period.end);
    let conflicts = [
        (Operation::Count, "a counter repeats"),
        (Operation::TakeToken, "a fencing token repeats"),
        (Operation::SetNx, "two callers set one key"),
        (Operation::Pop, "two callers pop one job"),
        (
            Operation::Save,
            "a confirmed save is lost, or an epoch repeats",
        ),
    ];
    let conflicts = conflicts.map(|(operation, rule)| (rule, conflict(&grants, operation, faults)));
    let others = [
        ("a command misses a write", missed_write(&grants)),
        ("a lock has two holders", shared_lock(history, faults)),
        ("a seat is granted twice", excess_seat(history, faults)),
        ("both sides grant", two_sides(&grants, faults)),
    ];
    let findings = conflicts.into_iter().chain(others);
    findings
        .filter_map(|(rule, detail)| Some(Violation::new(rule, detail?)))
        .collect()
}

fn conflict(grants: &[Grant<'_>], operation: Operation, faults: &Faults) -> Option<String> {
    let grants: Vec<_> = grants
        .iter()
        .filter(|it| it.call.operation == operation)
        .collect();
    grants.iter().enumerate().find_map(|(index, later)| {
        let earlier = grants[..index].iter().find(|it| {
            later.contradicts(it)
                && !faults.may_be_lost(it.call.machine, &it.period, later.period.end)
        })?;
        Some(format!("{:?}, and then {:?}", earlier.call, later.call))
    })
}

fn missed_write(grants: &[Grant<'_>]) -> Option<String> {
    let missed = grants.iter().find(|it| {
        it.call.operation == Operation::Decrement && matches!(it.reply, Reply::Number(..0))
    })?;
    Some(format!("{:?}", missed.call))
}

fn shared_lock(history: &History, faults: &Faults) -> Option<String> {
    let is_lock = |it: &&Hold| matches!(it.resource, Resource::Lock(_));
    history.holds.iter().filter(is_lock).find_map(|hold| {
        let rival = rivals(history, hold)
            .find(|it| !faults.may_be_lost(it.machine, &(it.requested..it.from), hold.from))?;
        Some(format!("{rival:?}, and {hold:?}"))
    })
}

fn excess_seat(history: &History, faults: &Faults) -> Option<String> {
    // A reply may reach its caller when the seat is already free again.
    let is_certain = |it: &Hold, at| !faults.may_have_lost_seat(it.machine, it.requested, at);
    let is_seat = |it: &&Hold| matches!(it.resource, Resource::Room(_)) && is_certain(it, it.from);
    history.holds.iter().filter(is_seat).find_map(|hold| {
        let rivals: Vec<_> = rivals(history, hold)
            .filter(|it| is_certain(it, hold.from))
            .collect();
        (rivals.len() >= SEATS).then(|| format!("{rivals:?}, and {hold:?}"))
    })
}

/// The earlier holders that still had the resource when `hold` began.
fn rivals<'a>(history: &'a History, hold: &'a Hold) -> impl Iterator<Item = &'a Hold> {
    let earlier = history
        .holds
        .iter()
        .take_while(|it| !std::ptr::eq(*it, hold));
    earlier.filter(|it| it.until > hold.from + TICK && it.resource == hold.resource)
}

/// A leader that is cut off may grant seats until its lease ends, which is before the other side
/// grants anything.
fn two_sides(grants: &[Grant<'_>], faults: &Faults) -> Option<String> {
    let splits = faults.splits.iter();
    let mut splits = splits.filter(|(_, period)| !faults.may_have_two_clusters(period));
    splits.find_map(|(side, period)| {
        let mut last_by_side = BTreeMap::new();
        let is_within = |it: &&Grant<'_>| {
            *it.reply != Reply::Refused
                && it.period.start > period.start + TICK
                && it.period.end < period.end
        };
        grants.iter().filter(is_within).find_map(|grant| {
            let is_inside = side.contains(&grant.call.machine);
            if grant.call.operation != Operation::Sit {
                last_by_side.insert(is_inside, grant.call);
            }
            let other = last_by_side.get(&!is_inside)?;
            Some(format!("{other:?}, and then {:?}", grant.call))
        })
    })
}

impl<'a> Grant<'a> {
    fn new(call: &'a Call) -> Option<Self> {
        let (ended, reply) = call.success()?;
        Some(Self {
            call,
            period: call.began..ended,
            reply,
        })
    }

    /// Whether no order of the two calls explains their replies.
    fn contradicts(&self, earlier: &Self) -> bool {
        // Within a tick, the machines run in any order.
        let follows = || earlier.period.end + TICK < self.period.start;
        let repeats = |old: i64, new: i64| new == old || new < old && follows();
        match (earlier.reply, self.reply) {
            (Reply::Number(old), Reply::Number(new)) => repeats(*old, *new),
            (Reply::Won(old), Reply::Won(new)) => old == new,
            (Reply::Saved(old), Reply::Saved(new)) => {
                repeats(old.balance, new.balance)
                    || old.instance != new.instance
                        && old.instance.cmp(&new.instance) != old.epoch.cmp(&new.epoch)
            }
            (
                Reply::Refused | Reply::Number(_) | Reply::Won(_) | Reply::Held | Reply::Saved(_),
                _,
            ) => false,
        }
    }
}
