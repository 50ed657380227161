//! Kick orders: each node ends its own guards of a player whose logins are not later than the order.
//!
//! An order is stored data, not a message, so it also reaches a server that was paused or cut off. A
//! later login takes a time after the order, and is spared. The orders of exclusive logins, which each
//! end one session, are in the same hash.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use headcount_cluster::WallMs;
use headcount_cluster::platform::executor::timeout_at;
use headcount_presence::api::track::FieldWatch;
use headcount_presence::internal::{Eviction, KickOrder, ReplacementOrder, StoredRef, split_names};
use headcount_presence::types::reserved_keys::KICKS_KEY;
use headcount_presence::{DisconnectReason, Result};
use tokio::task::yield_now;
use tokio::time::Instant;

use super::ClusterBackend;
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
        let now = self.presence.shared().now();
        for connection in self.guards.of_player(roster, player) {
            if plausible(connection.time, now) <= Some(order.time) {
                (self.guards).evict(&connection, Eviction::kick(&order.reason));
            }
        }
        drop(
            self.presence
                .end_kicked_sessions(roster, player, order.time),
        );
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
        if let Some(reference) = StoredRef::parse(field) {
            let order = ReplacementOrder::parse(value)?;
            if let Some(connection) = self.guards.get(&order.topic, &order.player, reference) {
                self.guards.evict(&connection, DisconnectReason::Replaced);
            }
            self.presence.remove_replaced_session(reference, &order);
            return Some(order.time);
        }
        let ((roster, player), order) = split_names(field).zip(KickOrder::parse(value))?;
        self.execute_order(roster, player, &order);
        Some(order.time.wall())
    }
}
