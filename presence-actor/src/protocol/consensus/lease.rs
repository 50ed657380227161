//! The leader's lease, with which it decides seats without a round trip to its followers.
//!
//! A lease begins with a read that a quorum then confirms, so every later leader is elected after that
//! moment. Followers promise nothing, because a closed link must start an election at once. Instead, a
//! new leader waits for longer than a lease lasts, unless every other node has exited or follows it,
//! or it has only broken a tie.
//!
//! Time is measured both by the wall clock and by the uptime, which counts gossip rounds. The holder
//! needs a lease that is valid by both, and a successor waits by both. A clock adjustment or a paused
//! process distorts only one of them.

use std::collections::BTreeMap;
use std::time::Duration;

use headcount_cluster::{Origin, WallMs};

use crate::format::consensus::Generation;
use crate::protocol::State;
use crate::protocol::peers::Peer;
use crate::telemetry::uptime::Uptime;

const LEASE_PERIOD: Duration = Duration::from_millis(600);

/// How long a new leader waits for the lease of another to end.
const TAKEOVER_DELAY: Duration = Duration::from_millis(800);

/// A node that has been Down for so long, and is no voter, delays no new leader.
const LONG_DOWN: Duration = Duration::from_secs(5);

/// The age at which a lease in demand is renewed. It is below the default gossip interval.
const RENEWAL_AGE: Duration = Duration::from_millis(150);

/// For how long a lease is renewed after its last use.
const DEMAND_PERIOD: Duration = Duration::from_secs(5);

/// The lease of one term.
#[derive(Debug)]
pub(crate) struct LeaderLease {
    /// When the term began, until no other node can have a lease.
    elected_at: Option<LeaseTime>,
    /// The last read that a quorum has confirmed.
    confirmed: Option<Read>,
    /// The read in flight, and its number in Raft.
    pending: Option<(Read, u64)>,
    last_ticket: Ticket,
    demanded_at: Option<LeaseTime>,
}

/// Names the first read that begins after a request has arrived.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Ticket(u64);

#[derive(Debug, Clone, Copy)]
struct Read {
    ticket: Ticket,
    began_at: LeaseTime,
}

/// The nodes that were removed so recently that they may still have a lease.
#[derive(Debug, Default)]
pub(crate) struct RemovedNodes(BTreeMap<Origin, LeaseTime>);

/// A point in time, by both measures.
#[derive(Debug, Clone, Copy)]
pub(crate) struct LeaseTime {
    uptime: Uptime,
    at: WallMs,
}

impl LeaderLease {
    pub(crate) fn new(now: LeaseTime) -> Self {
        Self {
            elected_at: Some(now),
            confirmed: None,
            pending: None,
            last_ticket: Ticket::default(),
            demanded_at: None,
        }
    }

    /// Records the arrival of a request.
    pub(crate) fn demand(&mut self, now: LeaseTime) -> Ticket {
        self.demanded_at = Some(now);
        Ticket(self.last_ticket.0 + 1)
    }

    /// Whether a request may be decided. A read that began after its arrival is enough, so followers
    /// that take longer than a lease to answer only slow it down.
    pub(crate) fn covers(&self, ticket: Ticket, now: LeaseTime) -> bool {
        let covers = |it: Read| it.began_at.is_within(LEASE_PERIOD, now) || it.ticket >= ticket;
        self.elected_at.is_none() && self.confirmed.is_some_and(covers)
    }
}

impl RemovedNodes {
    pub(crate) fn insert(&mut self, origin: Origin, now: LeaseTime) {
        (self.0).retain(|_, at| !at.is_older_than(TAKEOVER_DELAY, now));
        self.0.insert(origin, now);
    }
}

impl LeaseTime {
    /// Whether it is certainly less than `period` ago.
    fn is_within(self, period: Duration, now: Self) -> bool {
        now.uptime.since(self.uptime) < period
            && now.at >= self.at
            && Duration::from_millis(now.at.since_ms(self.at)) < period
    }

    /// Whether it is certainly at least `period` ago. If the clock was set back, only the uptime counts.
    pub(crate) fn is_older_than(self, period: Duration, now: Self) -> bool {
        now.uptime.since(self.uptime) >= period
            && (now.at < self.at || Duration::from_millis(now.at.since_ms(self.at)) >= period)
    }
}

impl State {
    pub(crate) fn lease_time(&self, now: WallMs) -> LeaseTime {
        let uptime = self.uptime.uptime();
        LeaseTime { uptime, at: now }
    }

    /// The generation and the term of the last known leader.
    pub(crate) fn known_term(&self) -> (Generation, u64) {
        (self.consensus.known.generation, self.consensus.known.term)
    }

    /// Ends a new leader's wait once no other node can have a lease. A node that `follows` it has
    /// given up its own.
    pub(crate) fn await_earlier_leases(
        &self,
        lease: &mut LeaderLease,
        removed: &RemovedNodes,
        follows: impl Fn(Origin) -> bool,
        now: LeaseTime,
    ) {
        lease.elected_at.take_if(|elected_at| {
            let members = self.peers.iter().filter(|(_, it)| self.may_have_led(it));
            let recent = removed.0.iter();
            let recent = recent.filter(|(_, at)| !at.is_older_than(TAKEOVER_DELAY, now));
            let mut others = (members.map(|(it, _)| *it)).chain(recent.map(|(it, _)| *it));
            elected_at.is_older_than(TAKEOVER_DELAY, now)
                || self.consensus.sole_lease_in == Some(self.known_term())
                || others.all(|it| follows(it) || self.has_exited(it))
        });
    }

    /// Whether a peer may have been the leader a moment ago.
    fn may_have_led(&self, peer: &Peer) -> bool {
        let is_long_down = !peer.up && self.uptime.uptime().since(peer.down_since) >= LONG_DOWN;
        !peer.is_tool() && (!is_long_down || self.is_voter(peer.member.origin()))
    }

    /// Acquires or renews the lease while it is in demand. `is_awaited` says whether a request waits.
    pub(crate) fn renew_leader_lease(
        &mut self,
        lease: &mut LeaderLease,
        is_awaited: bool,
        now: LeaseTime,
    ) {
        if lease.elected_at.is_none() {
            self.consensus.sole_lease_in = Some(self.known_term());
        }
        self.confirm_lease(lease);
        (lease.demanded_at).take_if(|at| at.is_older_than(DEMAND_PERIOD, now));
        let is_fresh = (lease.confirmed).is_some_and(|it| it.began_at.is_within(RENEWAL_AGE, now));
        if (is_awaited || lease.demanded_at.is_some()) && !is_fresh && lease.pending.is_none() {
            lease.last_ticket.0 += 1;
            let read = Read {
                ticket: lease.last_ticket,
                began_at: now,
            };
            lease.pending = Some((read, self.consensus.raft.begin_read()));
            self.send_raft_messages();
            // A single voter needs no answer.
            self.confirm_lease(lease);
        }
    }

    fn confirm_lease(&self, lease: &mut LeaderLease) {
        let raft = &self.consensus.raft;
        let is_confirmed = |(_, it): &mut _| raft.is_leader() && raft.is_read_confirmed(*it);
        if let Some((read, _)) = lease.pending.take_if(is_confirmed) {
            lease.confirmed = Some(read);
        }
    }
}
