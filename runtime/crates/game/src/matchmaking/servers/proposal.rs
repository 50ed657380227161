//! Proposals: the stored form of an assignment, and the decision about it.
//!
//! Invariant: a ticket has at most one proposal that is pending or accepted.
//!
//! The server accepts and the matchmaker withdraws with `compare_and_set`, so exactly one of them
//! succeeds. Each ticket points to its proposal before the server can see that. A later matchmaker
//! therefore finds the proposal, and does not match the ticket again before that is decided. It
//! *resumes* the wait for a server that still has time to answer.
//!
//! The pointers are committed first. Otherwise a server beside a matchmaker that has
//! just been cut off could accept at the heal what the successor has never seen.

use std::collections::BTreeMap;
use std::time::Duration;

use headcount_cluster::platform::executor::sleep;
use headcount_cluster::primitives::backoff::RETRY_BACKOFF;
use headcount_presence::Error;
use headcount_presence::types::reserved_keys::{
    COUNTED_PREFIX, EXTENDED_PREFIX, PROPOSAL_PREFIX, PROPOSED_PREFIX,
};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use tokio::time::Instant;

use super::MatchRecord;
use super::inbox::Delivery;
use super::record::time_left;
use crate::actors::error::{MAX_NAME_BYTES, check_name, excerpt};
use crate::actors::placement::crash_records::MAX_REASON_BYTES;
use crate::actors::placement::kind::ActorKind;
use crate::actors::seats::seat_assignment::MAX_SEATS;
use crate::actors::{ActorError, json};
use crate::matchmaking::Ticket;
use crate::matchmaking::matchmaker::formation::{Failure, MatchPlan};
use crate::matchmaking::matchmaker::queue::Group;
use crate::matchmaking::protocol::{Offer, check_size};

/// How long a ticket or a server can ask for the decision again.
pub(in crate::matchmaking) const PROPOSAL_TTL: Duration = Duration::from_mins(2);

/// How long a server has to accept, from the delivery or its latest extension.
const ACCEPT_TIMEOUT: Duration = Duration::from_secs(5);

/// How long a server has with extensions. A pending proposal must not expire meanwhile.
const EXTENDED_ACCEPT_TIMEOUT: Duration = Duration::from_secs(90);

/// A ticket's pointer outlasts its proposal, whose expiry starts again with the decision.
const POINTER_TTL: Duration = PROPOSAL_TTL.saturating_add(EXTENDED_ACCEPT_TIMEOUT);

/// How long an unread assignment waits for a server that has stopped offering. A Redis client makes
/// no offer between two commands.
const DELIVERY_TIMEOUT: Duration = Duration::from_secs(1);

const MAX_RESERVATION_BYTES: usize = 4096;

/// How long a ticket waits after its proposal could not be settled.
const SETTLE_BACKOFF: Duration = Duration::from_secs(1);

#[derive(Serialize, Deserialize)]
pub(in crate::matchmaking) struct Proposal {
    pub(super) id: String,
    pub(in crate::matchmaking) plan: MatchPlan,
    decision: Decision,
}

#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
enum Decision {
    Pending,
    /// With each player's reservation.
    Accepted(BTreeMap<String, Value>),
    /// By the server: for a reason, or because it has no room.
    Rejected(Option<String>),
    Withdrawn,
}

impl Proposal {
    /// Assigns a group to its server, and returns the proposal if that has accepted it.
    pub(in crate::matchmaking) async fn propose(
        kind: &ActorKind,
        group: &Group,
        plan: &MatchPlan,
        has_lease: impl Fn() -> bool,
    ) -> Result<Self, Failure> {
        let failure = |error: Error| Failure::Error(error.into());
        let proposal = Self {
            id: kind.services.unique_token(),
            plan: plan.clone(),
            decision: Decision::Pending,
        };
        proposal.store(kind, group).map_err(failure)?;
        let cause = match proposal.commit(kind, group).await {
            // A successor can only start after the commit, so it finds the pointers.
            Ok(true) if has_lease() => proposal.deliver(kind, group).await.map_err(failure)?,
            Ok(_) => Failure::PartyLeft,
            Err(error) => failure(error),
        };
        proposal.conclude(kind, cause).await
    }

    /// Like `propose`, for a proposal that an earlier matchmaker has delivered.
    pub(in crate::matchmaking) async fn resume(
        self,
        kind: &ActorKind,
        group: &Group,
    ) -> Result<Self, Failure> {
        let left = time_left(kind, &kind.key(PROPOSAL_PREFIX, &self.id)).unwrap_or_default();
        let age = PROPOSAL_TTL.saturating_sub(left);
        let cause = self.wait_for_server(kind, group, age, None).await;
        self.conclude(kind, cause).await
    }

    /// Withdraws the proposal for this cause, unless the server has decided.
    async fn conclude(self, kind: &ActorKind, cause: Failure) -> Result<Self, Failure> {
        let decided = loop {
            // The server may have accepted, so the tickets must not be freed without a decision.
            match Self::decide(kind, &self.id, Decision::Withdrawn).await {
                Ok(decided) => break decided.unwrap_or(self),
                Err(_) => sleep(SETTLE_BACKOFF).await,
            }
        };
        match decided.decision {
            Decision::Accepted(_) => Ok(decided),
            Decision::Rejected(reason) => Err(reason.map_or(Failure::NoRoom, Failure::Rejected)),
            Decision::Pending | Decision::Withdrawn => Err(cause),
        }
    }

    fn store(&self, kind: &ActorKind, group: &Group) -> Result<(), Error> {
        kind.write_record(&kind.key(PROPOSAL_PREFIX, &self.id), self, PROPOSAL_TTL)?;
        kind.write_for_tickets(PROPOSED_PREFIX, &group.ids, &self.id, POINTER_TTL)
    }

    /// Replicates what `store` has written. Returns false if another matchmaker has taken over.
    async fn commit(&self, kind: &ActorKind, group: &Group) -> Result<bool, Error> {
        let Some(ticket) = group.ids.last() else {
            return Ok(true);
        };
        let key = kind.key(PROPOSED_PREFIX, ticket);
        kind.commit_record(&key, &self.id, POINTER_TTL).await
    }

    /// Hands the proposal to the server and waits for that.
    async fn deliver(&self, kind: &ActorKind, group: &Group) -> Result<Failure, Error> {
        let delivery = Delivery::start(kind, self.address(), &self.id)?;
        Ok(self
            .wait_for_server(kind, group, Duration::ZERO, Some(&delivery))
            .await)
    }

    /// Returns why the proposal is to be withdrawn if it is still pending. The server has already
    /// had `age` to answer.
    async fn wait_for_server(
        &self,
        kind: &ActorKind,
        group: &Group,
        age: Duration,
        delivery: Option<&Delivery<'_>>,
    ) -> Failure {
        let key = kind.key(PROPOSAL_PREFIX, &self.id);
        // Comparing the bytes saves parsing them in each round.
        let stored = || kind.services.store.get(&key);
        let first = stored();
        let is_pending = Self::read(kind, &self.id).is_some_and(|it| it.is_pending());
        let since = Instant::now();
        let mut backoff = RETRY_BACKOFF;
        while is_pending && stored() == first && !group.dissolved.is_cancelled() {
            let age = age + since.elapsed();
            if self.is_overdue(kind, age) {
                return Failure::TimedOut;
            }
            if age > DELIVERY_TIMEOUT && delivery.is_some_and(Delivery::is_unclaimed) {
                return Failure::NoRoom;
            }
            group.is_counted.set(Self::is_counted(kind, &self.id));
            sleep(backoff.next_span()).await;
        }
        Failure::PartyLeft
    }

    fn is_overdue(&self, kind: &ActorKind, age: Duration) -> bool {
        let is_extended = || kind.read_record(&kind.key(EXTENDED_PREFIX, &self.id)) == Some(true);
        age > EXTENDED_ACCEPT_TIMEOUT || age > ACCEPT_TIMEOUT && !is_extended()
    }

    /// Tells the matchmaker of a pending assignment that the server's offer now counts it.
    pub(super) fn mark_counted(kind: &ActorKind, id: &str) {
        if !MatchRecord::is_running(kind, id)
            && !Self::is_counted(kind, id)
            && Self::read(kind, id).is_some_and(|it| it.is_pending())
        {
            // A node that is full logs that itself.
            drop(kind.write_record(&kind.key(COUNTED_PREFIX, id), &true, PROPOSAL_TTL));
        }
    }

    fn is_counted(kind: &ActorKind, id: &str) -> bool {
        kind.read_record(&kind.key(COUNTED_PREFIX, id)) == Some(true)
    }

    /// Restarts the time that the server has to answer, so that the death of one that is loading a
    /// map is noticed as soon as any other. Returns whether the assignment is still pending.
    pub(in crate::matchmaking) fn extend(kind: &ActorKind, id: &str) -> Result<bool, ActorError> {
        check_name("the assignment id", id)?;
        let is_pending = Self::read(kind, id).is_some_and(|it| it.is_pending());
        if is_pending {
            kind.write_record(&kind.key(EXTENDED_PREFIX, id), &true, ACCEPT_TIMEOUT)?;
        }
        Ok(is_pending)
    }

    /// The ticket's proposal, if that is pending or accepted.
    pub(in crate::matchmaking) fn of_ticket(kind: &ActorKind, ticket: &str) -> Option<Self> {
        let id: String = kind.read_record(&kind.key(PROPOSED_PREFIX, ticket))?;
        Self::read(kind, &id).filter(|it| it.is_pending() || it.is_accepted())
    }

    /// Answers a ticket that no formation is waiting for.
    pub(in crate::matchmaking) async fn settle(&self, kind: &ActorKind, ticket: &Ticket) -> Offer {
        if let Ok(Some(decided)) = Self::decide(kind, &self.id, Decision::Withdrawn).await {
            return decided.offer_for(ticket);
        }
        sleep(SETTLE_BACKOFF).await;
        Offer::NotYet
    }

    pub(in crate::matchmaking) fn offer_for(&self, ticket: &Ticket) -> Offer {
        let Decision::Accepted(reservations) = &self.decision else {
            return Offer::NotYet;
        };
        let mut found = self.plan.found(self.match_id());
        let own = |player: &String| Some((player.clone(), reservations.get(player)?.clone()));
        found.reservations = ticket.players.iter().filter_map(own).collect();
        Offer::Match(found)
    }

    /// Reads an assignment, from the leader if this replica lacks it.
    pub(in crate::matchmaking) async fn find(
        kind: &ActorKind,
        id: &str,
    ) -> Result<Option<Self>, ActorError> {
        check_name("the assignment id", id)?;
        Ok(match Self::read(kind, id) {
            None => Self::decide(kind, id, Decision::Pending).await?,
            stored => stored,
        })
    }

    /// The most JSON that the reservations of all its players can have, with their names.
    pub(in crate::matchmaking) fn max_reservations_bytes(&self) -> usize {
        let players: usize = self
            .plan
            .new_tickets()
            .iter()
            .map(|it| it.players.len())
            .sum();
        // A server may also list the other seats of a match, with null.
        players * (MAX_NAME_BYTES + MAX_RESERVATION_BYTES) + MAX_SEATS * r#""":null,"#.len()
    }

    /// Returns whether the assignment is accepted, by this call or an earlier one.
    pub(in crate::matchmaking) async fn accept(
        kind: &ActorKind,
        id: &str,
        reservations: BTreeMap<String, Value>,
    ) -> Result<bool, ActorError> {
        let Some(proposal) = Self::find(kind, id).await? else {
            return Ok(false);
        };
        for (player, reservation) in &reservations {
            if !proposal
                .plan
                .new_tickets()
                .iter()
                .any(|it| it.players.contains(player))
            {
                return Err(ActorError::invalid(format!(
                    "there is a reservation for \"{:.256}\", who is not among the assignment's players",
                    excerpt(player).escape_debug().to_string()
                )));
            }
            check_size("a reservation", reservation, MAX_RESERVATION_BYTES)
                .map_err(ActorError::invalid)?;
        }
        // The seats are stored first, so that a node that has the decision also has the seats.
        let decision = if proposal.is_pending() && proposal.store_seats(kind)? {
            Decision::Accepted(reservations)
        } else {
            Decision::Rejected(None)
        };
        Ok(Self::decide(kind, id, decision)
            .await?
            .is_some_and(|it| it.is_accepted()))
    }

    /// Returns false if the assignment was accepted or withdrawn before.
    pub(in crate::matchmaking) async fn reject(
        kind: &ActorKind,
        id: &str,
        reason: Option<String>,
    ) -> Result<bool, Error> {
        let reason = reason.map(|it| it[..it.floor_char_boundary(MAX_REASON_BYTES)].to_owned());
        let decided = Self::decide(kind, id, Decision::Rejected(reason)).await?;
        Ok(decided.is_some_and(|it| matches!(it.decision, Decision::Rejected(_))))
    }

    /// Decides a pending proposal, and returns the proposal as the leader then has it. It retries
    /// while the outcome is unknown.
    async fn decide(kind: &ActorKind, id: &str, decision: Decision) -> Result<Option<Self>, Error> {
        let store = &kind.services.store;
        let key = kind.key(PROPOSAL_PREFIX, id);
        let mut backoff = RETRY_BACKOFF;
        loop {
            let stored = store.get(&key)?;
            let stored = stored.as_deref();
            let mut proposal: Option<Self> = stored.and_then(|it| serde_json::from_slice(it).ok());
            let swapped = if let Some(proposal) = &mut proposal {
                if proposal.is_pending() {
                    proposal.decision = decision.clone();
                }
                let seconds = PROPOSAL_TTL.as_secs() as i64;
                store
                    .compare_and_set_ex(&key, stored, json::record(proposal), seconds)
                    .await
            } else {
                store.compare_and_set(&key, stored, stored).await
            };
            match swapped {
                Ok(true) => {
                    proposal
                        .iter()
                        .try_for_each(|it| it.free_unused_seats(kind))?;
                    kind.replicate().await;
                    return Ok(proposal);
                }
                Ok(false)
                | Err(Error::TryAgain(_) | Error::OutcomeUnknown | Error::NotConfirmed { .. }) => {
                    sleep(backoff.next_span()).await;
                }
                Err(error) => return Err(error),
            }
        }
    }

    /// Returns false if a running match has changed since the ticket was chosen.
    fn store_seats(&self, kind: &ActorKind) -> Result<bool, Error> {
        let address = self.address().to_owned();
        let Some((open, ticket)) = self.plan.admission() else {
            return MatchRecord::create(kind, &self.id, address, self.plan.seating())
                .map(|()| true);
        };
        MatchRecord::update(kind, &open.id, |record| {
            record.address = address;
            record.seating.admit(&open.seated, ticket)
        })
    }

    fn free_unused_seats(&self, kind: &ActorKind) -> Result<(), Error> {
        match self.plan.admission() {
            _ if self.is_pending() || self.is_accepted() => {}
            Some((open, ticket)) => {
                _ = MatchRecord::update(kind, &open.id, |it| it.seating.revoke(ticket))?;
            }
            None => _ = MatchRecord::end(kind, &self.id),
        }
        Ok(())
    }

    pub(super) fn read(kind: &ActorKind, id: &str) -> Option<Self> {
        kind.read_record(&kind.key(PROPOSAL_PREFIX, id))
    }

    /// A new match gets the id of its proposal.
    pub(super) fn match_id(&self) -> &str {
        self.plan
            .backfill
            .as_ref()
            .map_or(&self.id, |open| &open.id)
    }

    fn address(&self) -> &str {
        self.plan.server.as_deref().unwrap_or_default()
    }

    pub(in crate::matchmaking) fn is_pending(&self) -> bool {
        self.decision == Decision::Pending
    }

    fn is_accepted(&self) -> bool {
        matches!(self.decision, Decision::Accepted(_))
    }
}
