//! Visits in a cluster: the orders that end a session or a visit, and the search for one to resume.
//!
//! An exclusive login or a resume ends the earlier sessions that it lists. Their nodes may be lost, so it removes
//! them itself. An order names each of them, because its guard may live: that guard ends when its node gets the
//! order, and no reader sees what it writes until then. An order that names a visit tells its client why it
//! cannot resume, and ends a session that a node has resumed before it knew.

use std::time::Duration;

use bytes::Bytes;
use headcount_cluster::WallMs;

use super::departures::Location;
use crate::api::handle::{ClusterPresence, PeerWait};
use crate::format::dot::Owner;
use crate::protocol::State;
use crate::replica::presences::StoredRef;
use crate::replica::presences::keys::{session_field, topic_key};
use crate::replica::presences::login::{EndOrder, OrderTarget};
use crate::replica::presences::visit::{VisitId, VisitSession};
use crate::types::disconnect_reason::Eviction;
use crate::types::error::{Error, Result, TryAgain};
use crate::types::reserved_keys::KICKS_KEY;

#[doc(hidden)] // for rosters
#[allow(clippy::missing_errors_doc)]
impl ClusterPresence {
    /// A player's sessions. There are none until the presence index has been built.
    pub fn visit_sessions(&self, topic: &[u8], player: &[u8]) -> Vec<VisitSession> {
        self.read(|state, now| {
            let queries = state.presence_queries(now).ok().flatten();
            let listed = queries.map_or_default(|it| it.sessions_of(topic, player));
            let read = |reference| read_session(state, (topic, player), reference, now);
            (listed.iter().filter_map(|it| read(it.reference.stored()))).collect()
        })
    }

    /// Removes a session, with an order unless it was dropped.
    pub fn replace_session(
        &self,
        (topic, player): (&[u8], &[u8]),
        reference: StoredRef,
        cause: &Eviction,
    ) -> Result<()> {
        let session = Location::new(topic, player, reference);
        self.write(|state, _, now| {
            state.check_open()?;
            let Some(entry) = state.visible_entry(&session.hash_key, &session.field, now) else {
                return Ok(());
            };
            if !entry.owner.is_shared() {
                store_order(
                    state,
                    OrderTarget::Session(reference),
                    (topic, player),
                    cause,
                    now,
                )?;
            }
            session.remove(state, now);
            Ok(())
        })
    }

    /// Stores why a visit has ended, unless that is known.
    pub fn end_visit(&self, names: (&[u8], &[u8]), visit: VisitId, cause: &Eviction) -> Result<()> {
        let name = visit.name();
        self.write(|state, _, now| {
            state.check_open()?;
            store_order(state, OrderTarget::Visit(&name), names, cause, now)
        })
    }

    /// The order that has ended a session or a visit.
    pub fn end_order(&self, target: OrderTarget<'_>) -> Option<EndOrder> {
        self.read(|state, now| {
            state.keyspace.ledger.has_kick_orders().then_some(())?;
            EndOrder::parse(&state.hget(KICKS_KEY, &target.field(), now).ok()??)
        })
    }

    /// Removes what the node of a replaced session has written before it had the order.
    pub fn remove_replaced_session(&self, reference: StoredRef, order: &EndOrder) {
        let session = Location::new(&order.topic, &order.player, reference);
        self.write(|state, _, now| {
            let meta = state.hget(&session.hash_key, &session.field, now);
            if meta.is_ok_and(|it| it.is_some()) {
                // No node may see the removal before the login that has replaced the session.
                state.replica.fence_on_applied();
                session.remove(state, now);
            }
        });
    }

    /// Waits until this node has what the prompt peers have written so far.
    ///
    /// It then fails if another node may have a session that this one lacks. Those of a node that has been lost
    /// for their reconnect `window` have expired.
    pub async fn fetch_sessions(&self, window: Duration) -> Result<()> {
        let version = self.shared().announce_writes();
        (self.shared().wait_for_interest(version, PeerWait::Prompt)).await;
        let is_complete = self.read(|state, _| {
            let (peers, now) = (&state.peers, state.uptime.uptime());
            peers.have_all_confirmed(version)
                && !peers.is_outnumbered()
                && (peers.unreachable_origins()).all(|(_, since)| now.since(since) >= window)
        });
        is_complete
            .then_some(())
            .ok_or(Error::TryAgain(TryAgain::SessionNotLocated))
    }
}

pub(super) fn read_session(
    state: &State,
    (topic, player): (&[u8], &[u8]),
    reference: StoredRef,
    now: WallMs,
) -> Option<VisitSession> {
    let value = state.hget(&topic_key(topic), &session_field(reference, player), now);
    Some(VisitSession::new(reference, &value.ok()??))
}

/// The first order for a target stands.
pub(super) fn store_order(
    state: &mut State,
    target: OrderTarget<'_>,
    (topic, player): (&[u8], &[u8]),
    cause: &Eviction,
    now: WallMs,
) -> Result<()> {
    let field = target.field();
    if state.hget(KICKS_KEY, &field, now)?.is_none() {
        let order = EndOrder {
            time: now,
            topic: Bytes::copy_from_slice(topic),
            player: Bytes::copy_from_slice(player),
            cause: cause.clone(),
        };
        (state.replica).write_fields(Owner::SHARED, KICKS_KEY, &[&field, &order.encode()], now)?;
    }
    Ok(())
}
