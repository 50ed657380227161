//! Which side must continue after a fault, and how soon.
//!
//! | event | result |
//! |---|---|
//! | nodes leave or restart | calls continue |
//! | nodes are killed | the survivors continue within a second, unless they are fewer than half of the voters and there are disks |
//! | a partition, a pause, a power loss, or a kill behind a proxy | the side with most voters, or the leader's half, continues within five seconds |
//! | some links break, but a voter still reaches all nodes | all nodes continue, except in calling actors |
//!
//! Any other side fails at once. The checker does not ask which nodes vote: it requires only what holds
//! for every choice that the cluster may have made.

use std::collections::BTreeSet;
use std::ops::Range;
use std::time::Duration;

use super::callers::{PROBED, QUEUED_LOCK};
use super::history::{Call, History, Machine, Operation, Resource};

/// How soon calls resume after a kill.
pub(super) const AFTER_EXIT: Duration = Duration::from_secs(1);

/// How soon calls resume after a silent loss, or after `FORGET`.
pub(super) const AFTER_SILENCE: Duration = Duration::from_secs(5);

/// How soon calls resume after a repair, or while some links work and others do not.
pub(super) const EVENTUALLY: Duration = Duration::from_secs(20);

/// How long the calls of a probe may take, which is several round trips and syncs.
pub(super) const PROBE_TIME: Duration = Duration::from_millis(400);

/// How much earlier a probe begins if there are disks. Their latency is injected, and with it a
/// healthy cluster can need more than [`PROBE_TIME`] to save an actor. The deadline stays the same.
pub(super) const DISK_HEAD_START: Duration = Duration::from_millis(400);

const MAX_VOTERS: usize = 5;

/// Each node with the zone that it knows, if any.
pub(super) type Placement = Vec<(Machine, Option<usize>)>;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Expectation {
    Continues,
    Fails,
    /// It depends on which nodes vote.
    Either,
}

/// A healthy cluster, just before a fault.
pub(super) struct Electorate {
    leader: Option<Machine>,
    /// Every set of voters that it may have.
    choices: Vec<Vec<Machine>>,
}

/// The calls that all servers made at one moment.
pub(super) struct Probe<'a> {
    pub(super) history: &'a History,
    pub(super) period: Range<Duration>,
}

impl Electorate {
    pub(super) fn new(nodes: &Placement, leader: Option<Machine>) -> Self {
        let choices = voter_choices(nodes);
        Self { leader, choices }
    }

    /// For a side that no longer receives anything from the other nodes.
    pub(super) fn after_silence(&self, side: &[Machine]) -> Expectation {
        let has_leader = self.leader.is_some_and(|it| side.contains(&it));
        self.expect(side, |present, all| {
            2 * present > all || 2 * present == all && has_leader
        })
    }

    /// For the survivors of simultaneous kills of nodes with disks.
    pub(super) fn after_exits_with_disks(&self, survivors: &[Machine]) -> Expectation {
        self.expect(survivors, |present, all| 2 * present >= all)
    }

    /// Whether one of these nodes is certain to vote.
    pub(super) fn has_voter_in(&self, nodes: &[Machine]) -> bool {
        let has_one = |voters: &Vec<Machine>| voters.iter().any(|it| nodes.contains(it));
        self.choices.iter().all(has_one)
    }

    fn expect(&self, side: &[Machine], suffice: impl Fn(usize, usize) -> bool) -> Expectation {
        let continues = |voters: &Vec<Machine>| {
            let present = voters.iter().filter(|it| side.contains(it));
            suffice(present.count(), voters.len())
        };
        if self.choices.iter().all(continues) {
            Expectation::Continues
        } else if self.choices.iter().any(continues) {
            Expectation::Either
        } else {
            Expectation::Fails
        }
    }
}

/// The largest sets of up to five nodes in which, with three zones, none has half.
fn voter_choices(nodes: &Placement) -> Vec<Vec<Machine>> {
    let zones: BTreeSet<_> = nodes.iter().filter_map(|it| it.1).collect();
    let subsets = (0..1_u32 << nodes.len()).filter(|it| it.count_ones() as usize <= MAX_VOTERS);
    let subsets = subsets.map(|bits| {
        let chosen = (0..nodes.len()).filter(|index| bits >> index & 1 == 1);
        chosen.map(|index| nodes[index]).collect::<Placement>()
    });
    let is_spread = |voters: &Placement| {
        let count = |zone| voters.iter().filter(|it| it.1 == Some(zone)).count();
        zones.len() < 3 || zones.iter().all(|zone| 2 * count(*zone) < voters.len())
    };
    let choices: Vec<_> = subsets.filter(is_spread).collect();
    let size = choices.iter().map(Vec::len).max();
    let largest = choices.iter().filter(|it| Some(it.len()) == size);
    largest
        .map(|voters| voters.iter().map(|it| it.0).collect())
        .collect()
}

/// How many nodes have each result at least, while these are connected to the leader.
pub(super) fn quorum(nodes: &Placement) -> usize {
    voter_choices(nodes)[0].len() / 2 + 1
}

impl Probe<'_> {
    /// Why a side does not count as serving: a call has not succeeded, or the lock has no holder there.
    /// The `others` may hold it too, such as nodes that are joining.
    pub(super) fn failure(&self, side: &[Machine], others: &[Machine]) -> Option<String> {
        self.failure_of(&PROBED, side, &[side, others].concat())
    }

    /// The same without the actor, whose callers need a link to its host.
    pub(super) fn failure_of_leader(&self, side: &[Machine]) -> Option<String> {
        self.failure_of(&[Operation::Count, Operation::Sit], side, side)
    }

    fn failure_of(
        &self,
        operations: &[Operation],
        side: &[Machine],
        holders: &[Machine],
    ) -> Option<String> {
        let mut holds = self.history.holds.iter();
        let last_hold = holds.rfind(|it| {
            it.resource == Resource::Lock(QUEUED_LOCK) && holders.contains(&it.machine)
        });
        let has_lock = last_hold.is_some_and(|it| it.until >= self.period.start);
        let mut calls = (side.iter()).flat_map(|it| operations.iter().map(|call| (*it, *call)));
        let failed = calls.find_map(|(machine, operation)| match self.call(machine, operation) {
            Some(call) => call.success().is_none().then(|| format!("{call:?}")),
            None => Some(format!("{machine} is not ready")),
        });
        failed
            .or_else(|| (!has_lock).then(|| format!("the lock has no holder since {last_hold:?}")))
    }

    /// Whether a command has succeeded on any of these nodes.
    pub(super) fn has_success(&self, side: &[Machine]) -> bool {
        let mut calls = side.iter().filter_map(|it| self.call(it, Operation::Count));
        calls.any(|it| it.success().is_some())
    }

    /// A call of this side that has not failed at once, with `TRYAGAIN` and a remedy.
    pub(super) fn unrefused_call(&self, side: &[Machine]) -> Option<&Call> {
        let is_refused = |call: &Call| matches!(&call.end, Some((_, Err(error))) if error.starts_with("TRYAGAIN") && error.contains("FORGET"));
        let calls = side.iter().flat_map(|machine| {
            [Operation::Count, Operation::Sit].map(|operation| self.call(machine, operation))
        });
        calls.flatten().find(|it| !is_refused(it))
    }

    fn call(&self, machine: Machine, operation: Operation) -> Option<&Call> {
        self.history.calls.iter().find(|it| {
            self.period.contains(&it.began) && it.machine == machine && it.operation == operation
        })
    }
}
