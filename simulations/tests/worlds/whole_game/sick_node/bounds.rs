//! How long a call on a healthy node may take, and whether it may fail. The manual states these
//! bounds, which `manual` checks.

use std::time::Duration;

use super::case::{Case, DISTANCE, Fault};
use super::round_trips;
use super::run::{FAULT, HEAL};

/// The bounds of a call that does not need the sick node.
pub(super) const AT_ONSET: Duration = ms(600);
pub(super) const AFTERWARDS: Duration = ms(150);

/// A healthy peer's confirmation can wait for the commits of a sick leader, until that peer is overdue.
pub(super) const BESIDE_SICK_LEADER: Duration = ms(500);

/// For this long, such a call counts as one at the onset.
pub(super) const ONSET: Duration = ms(2_000);

/// The bounds of an atomic command with a healthy leader, until the failover and afterwards.
pub(super) const UNTIL_FAILOVER: Duration = ms(2_500);
pub(super) const AFTER_FAILOVER: Duration = ms(600);

/// The longest default timeout, that of a call to an actor, and one `subscribe_wait`.
pub(super) const TIMEOUT: Duration = ms(17_000);

pub(super) const fn ms(ms: u64) -> Duration {
    Duration::from_millis(ms)
}

/// What a call has to wait for.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Needs {
    /// Every peer that is not overdue.
    PromptPeers,
    /// Only certain nodes, which are healthy.
    HealthyNodes,
    HealthyLeader,
    /// The leader, which was the sick node.
    SickLeader,
    /// A lock that the sick node may have got first.
    SickWaiter,
    /// The sick node itself, alone or among all nodes.
    SickNode,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Phase {
    Before,
    Onset,
    Afterwards,
    Recovery,
}

/// A call, with times since the first round.
#[derive(Debug, Clone)]
pub(super) struct Call {
    pub(super) name: &'static str,
    pub(super) needs: Needs,
    pub(super) node: usize,
    pub(super) began: Duration,
    pub(super) ended: Option<Duration>,
    pub(super) error: Option<String>,
}

impl Call {
    pub(super) fn delay(&self) -> Duration {
        self.ended
            .unwrap_or(Duration::MAX)
            .saturating_sub(self.began)
    }

    pub(super) fn phase(&self, fault: Fault) -> Phase {
        let onset = match self.needs {
            Needs::PromptPeers | Needs::HealthyNodes => ONSET,
            Needs::HealthyLeader | Needs::SickLeader | Needs::SickWaiter | Needs::SickNode => {
                failover(fault)
            }
        };
        if self.ended.is_some_and(|it| it <= FAULT) {
            Phase::Before
        } else if self.began < HEAL.min(FAULT + onset) {
            Phase::Onset
        } else if self.ended.is_some_and(|it| it <= HEAL) {
            Phase::Afterwards
        } else {
            Phase::Recovery
        }
    }

    /// The rule that it breaks, if any.
    pub(super) fn violation(&self, case: Case, has_sick_leader: bool) -> Option<String> {
        let fault = case.fault;
        let phase = self.phase(fault);
        let (bound, may_fail) = self.allowance(case, has_sick_leader, phase);
        let awaits_distant_peer = fault == Fault::Distant
            && self.needs == Needs::PromptPeers
            && (FAULT + ms(100)..HEAL.saturating_sub(ms(100))).contains(&self.began);
        if self.ended.is_none() {
            Some("never returns".to_owned())
        } else if self.error.is_some() && !may_fail {
            Some(format!("fails ({phase:?})"))
        } else if self.delay() > bound {
            Some(format!("is slow ({phase:?})"))
        } else {
            (awaits_distant_peer && self.delay() < 2 * DISTANCE)
                .then(|| "skips a healthy peer".to_owned())
        }
    }

    /// Its longest delay, and whether it may fail.
    fn allowance(&self, case: Case, has_sick_leader: bool, phase: Phase) -> (Duration, bool) {
        let fault = case.fault;
        if phase == Phase::Before || fault == Fault::None {
            return (AFTERWARDS, false);
        }
        if fault == Fault::Distant {
            let round_trips = round_trips::of(self.name);
            return (AFTERWARDS + 2 * DISTANCE * round_trips, false);
        }
        let until_failover = (FAULT + failover(fault)).saturating_sub(self.began);
        let is_stable = phase == Phase::Afterwards;
        match self.needs {
            Needs::PromptPeers if is_stable && has_sick_leader => (BESIDE_SICK_LEADER, false),
            Needs::PromptPeers | Needs::HealthyNodes if is_stable => (AFTERWARDS, false),
            Needs::PromptPeers | Needs::HealthyNodes => (AT_ONSET, false),
            Needs::SickLeader if !until_failover.is_zero() => {
                (until_failover.max(UNTIL_FAILOVER), true)
            }
            Needs::HealthyLeader | Needs::SickLeader if is_stable => (AFTER_FAILOVER, false),
            Needs::HealthyLeader | Needs::SickLeader => (UNTIL_FAILOVER, false),
            Needs::SickWaiter => {
                let until_onset = FAULT.saturating_sub(self.began);
                (until_onset + lock_failover(fault), false)
            }
            Needs::SickNode => (TIMEOUT, true),
        }
    }
}

/// How long after the onset a sick leader has been replaced.
pub(super) fn failover(fault: Fault) -> Duration {
    match fault {
        Fault::Paused => ms(5_000),
        Fault::Deaf | Fault::BrokenLink | Fault::LargePackets => ms(11_000),
        Fault::Starved => ms(15_000),
        // The handover queues behind the backlog, so it is only certain once that has drained.
        Fault::Saturated => ms(30_000),
        Fault::Distant | Fault::None => ONSET,
    }
}

/// How long a lock can be unavailable because the sick node was waiting for it.
pub(super) fn lock_failover(fault: Fault) -> Duration {
    if fault == Fault::LargePackets {
        // Small packets can still acquire the lock and renew the lease, which then has to expire.
        ms(12_000)
    } else {
        failover(fault)
    }
}
