//! Outages: a node that cannot serve sends its Redis clients to other nodes.
//!
//! Closing the connection is the only signal that all clients understand. New connections are still
//! accepted, so that they get an error with the reason, and so that an operator can use `INFO`.
//!
//! Ephemeral entries, presence queries and pub/sub need no leader, so their connections stay open.

use std::sync::atomic::Ordering;
use std::time::Duration;

use tokio::time::{Instant, sleep};

use crate::ServerState;
use crate::channels::failover_events;
use crate::connection::clients::{Client, DisconnectReason};
use crate::connection::session::Session;
use crate::protocol::error::ErrorReply;
use crate::store::Condition;

const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// A shorter outage, such as that of a node that wakes from a pause, closes no connection.
const DISCONNECT_AFTER: Duration = Duration::from_secs(1);

/// A connection that was made during an outage lasts this long, so that its client does not spin.
const MIN_CONNECTION_AGE: Duration = Duration::from_secs(5);

/// Follows the node's health and the primary until the server stops.
pub(crate) async fn monitor(server: &ServerState) {
    let (mut served_at, mut known) = (None, None);
    loop {
        sleep(POLL_INTERVAL).await;
        let view_changes = server.store.read(|store| store.view_changes());
        let mut outage = server.node.health().outage();
        // Building the topology takes a tenth of an idle node's time in a large cluster.
        if known != Some((view_changes, outage)) || *server.outage.lock() != outage {
            outage = failover_events::refresh(server).outage;
            known = Some((view_changes, outage));
        }
        let Some(condition) = outage else {
            served_at = Some(Instant::now());
            continue;
        };
        if served_at
            .take_if(|at| at.elapsed() >= DISCONNECT_AFTER)
            .is_some()
        {
            disconnect_all(server, condition);
        }
    }
}

fn disconnect_all(server: &ServerState, condition: Condition) {
    let mut clients = server.clients.all();
    if needs_only_a_leader(condition) {
        clients.retain(|it| it.uses_primary.load(Ordering::Relaxed) && !it.has_local_state());
    } else {
        clients.retain(|it| !it.follows_failovers.load(Ordering::Relaxed));
    }
    for client in &clients {
        client.close(DisconnectReason::Reconnect);
    }
    if condition != Condition::Leaving {
        tracing::warn!(node = %server.node.me().node, "this node cannot serve, and is disconnecting {} Redis clients so that \
            they use another: {}", clients.len(), condition.description());
    }
}

fn needs_only_a_leader(condition: Condition) -> bool {
    !matches!(condition, Condition::Joining | Condition::Leaving)
}

impl Client {
    /// Whether closing the connection would end ephemeral entries or subscriptions.
    fn has_local_state(&self) -> bool {
        self.owner.lock().is_some() || self.info.lock().subscriptions != [0; 3]
    }
}

impl ServerState {
    /// Why this node has lost its cluster, as of the last poll. It never takes the state lock.
    pub(crate) fn outage(&self) -> Option<Condition> {
        self.outage.lock().filter(|it| needs_only_a_leader(*it))
    }
}

impl Session {
    /// Ends the connection after the current replies, if the node cannot serve.
    pub(crate) fn redirect_during_outage(&self) {
        if self.server.outage().is_some()
            && !self.client.has_local_state()
            && self.client.connected_at.elapsed() >= MIN_CONNECTION_AGE
        {
            self.client.close(DisconnectReason::Reconnect);
        }
    }
}

impl From<Condition> for ErrorReply {
    fn from(condition: Condition) -> Self {
        format!(
            "TRYAGAIN this node cannot serve, so use another: {}",
            condition.description()
        )
        .into()
    }
}
