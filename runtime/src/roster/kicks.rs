//! Kick orders: each node ends its own guards of a player whose logins are not later than the order.
//!
//! An order is stored data, not a message, so it also reaches a server that was paused or cut off. A
//! later login takes a time after the order, and is spared.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use headcount_cluster::platform::executor::{sleep, timeout_at};
use headcount_presence::api::track::{FieldWatch, LocalHash};
use headcount_presence::internal::{LoginTime, join_names, split_names};
use headcount_presence::types::reserved_keys::KICKS_KEY;
use headcount_presence::{DisconnectReason, Error, Result};
use tokio::task::yield_now;
use tokio::time::Instant;

use super::services::RosterServices;

/// How long an order is kept. A server that is cut off for longer misses it.
const ORDER_LIFETIME_MS: u64 = 3_600_000;

/// How often the orders are searched for expired ones.
const SCAN_INTERVAL: Duration = Duration::from_mins(10);

const RETRY_DELAY: Duration = Duration::from_secs(1);

/// So many failures in a row are more than a reconnect.
const FAILURES_BEFORE_WARNING: u32 = 10;

#[derive(Default)]
pub(super) struct KickOrders {
    task: OnceLock<()>,
    /// On Redis, this process's copy, once it has been loaded.
    copy: OnceLock<LocalHash>,
}

impl RosterServices {
    /// Makes sure that this node follows the orders.
    pub(super) fn follow_kicks(self: &Arc<Self>) {
        (self.kicks.task).get_or_init(|| self.spawn(Arc::clone(self).execute_orders()));
    }

    /// The time up to which a player's logins are kicked, as far as this node knows.
    pub(super) fn kick_order(&self, roster: &str, player: &[u8]) -> Option<LoginTime> {
        if let Some(replica) = self.presence.cluster() {
            return replica.kick_order(roster.as_bytes(), player);
        }
        let field = join_names(roster.as_bytes(), player);
        LoginTime::parse(&self.kicks.copy.get()?.get(&field)?)
    }

    /// Ends this node's sessions that an order covers.
    pub(super) fn execute_order(&self, roster: &[u8], player: &[u8], order: LoginTime) {
        for connection in self.logins.of_player(roster, player) {
            if connection.time <= order {
                (self.logins).evict(&connection, DisconnectReason::Requested);
            }
        }
        // On Redis, the script of a drop reads the order itself.
        if let Some(replica) = self.presence.cluster() {
            drop(replica.end_kicked_sessions(roster, player, order));
        }
    }

    async fn execute_orders(self: Arc<Self>) {
        let mut failures = 0;
        loop {
            if let Some(replica) = self.presence.cluster() {
                replica.first_kick_order().await;
            }
            match self.watch_orders().await {
                Ok(()) => {}
                Err(Error::Closed) => return,
                Err(error) => {
                    failures += 1;
                    if failures == FAILURES_BEFORE_WARNING {
                        tracing::warn!(
                            "this server cannot follow kicks, so they do not reach its players yet: {error}"
                        );
                    }
                    sleep(RETRY_DELAY).await;
                }
            }
        }
    }

    /// In a cluster, it returns when no order is left.
    async fn watch_orders(&self) -> Result<()> {
        let key = Bytes::from_static(KICKS_KEY);
        let orders = self.presence.local_hash(key).await?;
        let mut watch = FieldWatch::open(vec![orders.clone()])?;
        let replica = self.presence.cluster();
        if replica.is_none() {
            self.kicks.copy.get_or_init(|| orders.clone());
        }
        let mut scan_at = Instant::now() + SCAN_INTERVAL;
        while replica.is_none_or(headcount_presence::ClusterPresence::has_kick_orders) {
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
        if let Some(((roster, player), order)) = split_names(field).zip(LoginTime::parse(value)) {
            self.execute_order(roster, player, order);
            if self.presence.now().since_ms(order.wall()) < ORDER_LIFETIME_MS {
                return Ok(());
            }
        }
        self.presence.remove_kick_order(field, value)
    }
}
