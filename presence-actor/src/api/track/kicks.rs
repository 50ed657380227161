//! Kick orders in a cluster. An order ends a player's visits up to a login time.
//!
//! The kicking node removes the sessions that it lists. Each node then ends its own guards, so neither a
//! concurrent update nor a pause undoes a kick.

use std::future::poll_fn;
use std::task::Poll;

use bytes::Bytes;

use super::departures::{Location, end_sessions};
use super::visits::{read_session, store_order};
use crate::api::handle::ClusterPresence;
use crate::format::dot::Owner;
use crate::replica::presences::keys::join_names;
use crate::replica::presences::login::{KickOrder, LoginTime, OrderTarget};
use crate::replica::presences::{Present, StoredRef};
use crate::types::disconnect_reason::Eviction;
use crate::types::error::Result;
use crate::types::reserved_keys::KICKS_KEY;

#[doc(hidden)] // for rosters
#[allow(clippy::missing_errors_doc)]
impl ClusterPresence {
    /// Stores an order, removes these sessions, and waits as [`Tracked::end`](crate::Tracked::end) does.
    pub async fn kick(
        &self,
        topic: &[u8],
        player: &[u8],
        order: &KickOrder,
        sessions: &[Present],
    ) -> Result<()> {
        let (field, value) = (join_names(topic, player), order.encode());
        let (names, cause) = ((topic, player), Eviction::kick(&order.reason));
        self.write(|state, _, now| {
            (state.replica).hset(Owner::SHARED, KICKS_KEY, &[&field, &value], now)?;
            for session in sessions {
                if let Some(session) = read_session(state, names, session.reference.stored(), now) {
                    let visit = OrderTarget::Visit(&session.visit.name());
                    store_order(state, visit, names, &cause, now)?;
                }
            }
            let locate = |it: &Present| Location::new(topic, player, it.reference.stored());
            end_sessions(state, sessions.iter().map(locate), now)
        })?;
        self.shared().replicate().await
    }

    /// A player's order.
    pub fn kick_order(&self, topic: &[u8], player: &[u8]) -> Option<KickOrder> {
        self.read(|state, now| {
            state.keyspace.ledger.has_kick_orders().then_some(())?;
            let order = state.hget(KICKS_KEY, &join_names(topic, player), now);
            KickOrder::parse(&order.ok()??)
        })
    }

    /// Whether any order is stored.
    pub fn has_kick_orders(&self) -> bool {
        self.read(|state, _| state.keyspace.ledger.has_kick_orders())
    }

    /// Waits until there is one. Only one task may call this.
    pub async fn first_kick_order(&self) {
        poll_fn(|context| {
            self.read(|state, _| {
                let ledger = &state.keyspace.ledger;
                ledger.first_kick_order.register(context.waker());
                if ledger.has_kick_orders() {
                    Poll::Ready(())
                } else {
                    Poll::Pending
                }
            })
        })
        .await;
    }

    /// Ends the sessions that an order covers, and that were dropped before it arrived. Their own node
    /// has the presence index.
    pub fn end_kicked_sessions(&self, topic: &[u8], player: &[u8], order: LoginTime) -> Result<()> {
        self.write(|state, _, now| {
            let is_covered = |it: &StoredRef| {
                let session = read_session(state, (topic, player), *it, now);
                session
                    .and_then(|it| it.visit.began())
                    .is_some_and(|it| it <= order)
            };
            let queries = state.presence_queries(now)?;
            let sessions = queries.map(|it| it.abandoned_sessions(topic, player));
            let covered = sessions.into_iter().flatten().filter(is_covered);
            let covered: Vec<_> = covered.map(|it| Location::new(topic, player, it)).collect();
            end_sessions(state, covered, now)
        })
    }

    /// Removes an order, unless it has another value by now.
    pub fn remove_kick_order(&self, field: &[u8], value: &Bytes) -> Result<()> {
        self.write(|state, _, now| {
            if state.hget(KICKS_KEY, field, now)?.as_ref() == Some(value) {
                state.replica.hdel(KICKS_KEY, &[field], now)?;
            }
            Ok(())
        })
    }
}
