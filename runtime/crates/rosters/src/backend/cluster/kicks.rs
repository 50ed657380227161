//! Kick orders: each node ends its own guards of a player whose visits began no later than the order.
//!
//! An order is stored data, not a message, so it also reaches a server that was paused or cut off. A
//! later login takes a time after the order, and is spared. The orders that end one session or one visit
//! are in the same hash.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use headcount_cluster::WallMs;
use headcount_cluster::platform::executor::timeout_at;
use headcount_presence::api::track::FieldWatch;
use headcount_presence::internal::{
    EndOrder, Eviction, KickOrder, OrderTarget, VisitId, split_names,
};
use headcount_presence::types::reserved_keys::KICKS_KEY;
use headcount_presence::{DisconnectReason, Result};
use tokio::task::yield_now;
use tokio::time::Instant;

use super::ClusterBackend;
use crate::guard::Connection;
use crate::login_clock::plausible;

/// How long an order is kept. A server that is cut off for longer misses it.
const ORDER_LIFETIME_MS: u64 = 3_600_000;

/// How often the orders are searched for expired ones.
const SCAN_INTERVAL: Duration = Duration::from_mins(10);

impl ClusterBackend {
    /// Makes sure that this node follows the orders.
    pub(super) fn follow_kicks(self: &Arc<Self>) {
        (self.kicks_task).get_or_init(|| self.tasks.spawn(Arc::clone(self).execute_orders()));
    }

    /// Ends this node's sessions that an order covers.
    pub(super) fn execute_order(&self, roster: &[u8], player: &[u8], order: &KickOrder) {
        for connection in self.guards.of_player(roster, player) {
            if self.covers(order, connection.visit()) {
                self.evict(&connection, Eviction::kick(&order.reason));
            }
        }
        drop(
            self.presence
                .end_kicked_sessions(roster, player, order.time),
        );
    }

    fn covers(&self, order: &KickOrder, visit: VisitId) -> bool {
        let now = self.presence.shared().now();
        visit.began().and_then(|it| plausible(it, now)) <= Some(order.time)
    }

    /// The order that has ended a visit. Unless it `can_be_replaced`, that is a kick, which saves a hash.
    pub(super) fn ordered_end(
        &self,
        (roster, player): (&[u8], &[u8]),
        visit: VisitId,
        can_be_replaced: bool,
    ) -> Option<Eviction> {
        let kick = self.presence.kick_order(roster, player);
        if let Some(kick) = kick.filter(|it| self.covers(it, visit)) {
            return Some(Eviction::kick(&kick.reason));
        }
        (can_be_replaced && self.presence.has_kick_orders()).then_some(())?;
        Some((self.presence.end_order(OrderTarget::Visit(&visit.name())))?.cause)
    }

    /// Ends a guard. If its visit ends with it, a client that tries to resume that learns why.
    pub(super) fn evict(&self, connection: &Connection, eviction: Eviction) {
        if eviction.reason != DisconnectReason::Resumed {
            // It fails only if the node has stopped.
            drop((self.presence).end_visit(connection.names(), connection.visit(), &eviction));
        }
        self.guards.evict(connection, eviction);
    }

    /// Returns when the node has stopped.
    async fn execute_orders(self: Arc<Self>) {
        loop {
            self.presence.first_kick_order().await;
            if self.watch_orders().await.is_err() {
                return;
            }
        }
    }

    /// Returns when no order is left.
    async fn watch_orders(&self) -> Result<()> {
        let orders = self.hash(Bytes::from_static(KICKS_KEY));
        let mut watch = FieldWatch::open(vec![orders.clone()])?;
        let mut scan_at = Instant::now() + SCAN_INTERVAL;
        while self.presence.has_kick_orders() {
            if Instant::now() >= scan_at {
                scan_at = Instant::now() + SCAN_INTERVAL;
                watch.scan_again();
            }
            if let Ok(fields) = timeout_at(scan_at, watch.next_fields()).await {
                for field in fields? {
                    if let Some(value) = orders.get(&field) {
                        self.handle_order(&field, &value)?;
                    }
                }
            }
            yield_now().await;
        }
        Ok(())
    }

    fn handle_order(&self, field: &[u8], value: &Bytes) -> Result<()> {
        let given_at = self.execute_stored(field, value);
        if given_at.is_some_and(|it| self.presence.shared().now().since_ms(it) < ORDER_LIFETIME_MS)
        {
            return Ok(());
        }
        self.presence.remove_kick_order(field, value)
    }

    /// Returns when the order was given, or `None` if it is malformed.
    fn execute_stored(&self, field: &[u8], value: &Bytes) -> Option<WallMs> {
        if let Some(target) = OrderTarget::parse(field) {
            let order = EndOrder::parse(value)?;
            self.execute_end_order(target, &order);
            return Some(order.time);
        }
        let ((roster, player), order) = split_names(field).zip(KickOrder::parse(value))?;
        self.execute_order(roster, player, &order);
        Some(order.time.wall())
    }

    fn execute_end_order(&self, target: OrderTarget<'_>, order: &EndOrder) {
        let evict = |connection: &Connection| self.guards.evict(connection, order.cause.clone());
        match target {
            OrderTarget::Session(reference) => {
                if let Some(connection) = self.guards.get(&order.topic, &order.player, reference) {
                    evict(&connection);
                }
                self.presence.remove_replaced_session(reference, order);
            }
            OrderTarget::Visit(name) => {
                // Other orders end a visit's first session.
                let is_covered =
                    |visit: VisitId, reference| visit.0 != reference && visit.name() == name;
                for connection in self.guards.of_player(&order.topic, &order.player) {
                    if is_covered(connection.visit(), connection.reference()) {
                        evict(&connection);
                    }
                }
                // A kick's own order ends those that are away, and writes their marks.
                if order.cause.reason == DisconnectReason::Replaced {
                    for session in self.presence.visit_sessions(&order.topic, &order.player) {
                        if is_covered(session.visit, session.reference) {
                            self.presence
                                .remove_replaced_session(session.reference, order);
                        }
                    }
                }
            }
        }
    }
}
