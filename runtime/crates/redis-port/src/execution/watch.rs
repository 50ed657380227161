//! `WATCH`: optimistic transactions in primary mode.
//!
//! The primary keeps the watched keys under a random token, and the client's session keeps a ticket
//! with that token. `EXEC` succeeds only if the node that executes it has seen every `WATCH` of the
//! ticket. So after a failover, or whenever else the primary has lost the keys, the transaction
//! fails as if a key had changed, and the client retries.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::task::{Context, Waker};
use std::time::Duration;

use futures::StreamExt as _;
use headcount_cluster::NodeId;
use parking_lot::Mutex;
use rand::RngExt as _;
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep};

use crate::ServerState;
use crate::commands::SETUP;
use crate::commands::prelude::*;
use crate::connection::session::Session;
use crate::primary::forward;
use crate::store::{Isolation, Watch};

#[rustfmt::skip]
pub(crate) const COMMANDS: &[CommandSpec] = &[
    standalone("watch", -2, Keys::ALL, &[TRANSACTION, FAST], watch)
        .with(&[UNQUEUED, PRIMARY_ONLY, ON_PRIMARY, NEEDS_CONNECTION])
        .role(Role::Watch),
    unlocked("unwatch", 1, &[TRANSACTION, FAST], unwatch).with(SETUP).with(&[FORWARDABLE]),
];

/// How long the primary watches keys for a client of another node. It would otherwise keep them
/// forever if the message that releases them were lost.
const MAX_FORWARDED_AGE: Duration = Duration::from_hours(1);

const SWEEP_INTERVAL: Duration = Duration::from_secs(5);

/// Identifies a client's watched keys.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(crate) struct WatchTicket {
    pub(crate) token: u64,
    /// The number of `WATCH` commands that the client has sent.
    pub(crate) commands: u64,
}

/// A session's ticket. Dropping it releases the keys.
pub(crate) struct WatchGuard {
    server: Arc<ServerState>,
    pub(crate) ticket: WatchTicket,
    pub(crate) holder: WatchHolder,
}

/// Who must be told when a client stops watching.
pub(crate) enum WatchHolder {
    ThisNode,
    Peer(NodeId),
    /// Nobody: the session executes another node's commands, and that node has the client's guard.
    None,
}

impl WatchGuard {
    pub(crate) fn new(server: &Arc<ServerState>, ticket: WatchTicket, holder: WatchHolder) -> Self {
        Self {
            server: Arc::clone(server),
            ticket,
            holder,
        }
    }
}

impl Drop for WatchGuard {
    fn drop(&mut self) {
        if let WatchHolder::Peer(node) = &self.holder {
            forward::send_unwatch(&self.server, node, self.ticket.token);
        }
        // This node may have been the primary for an earlier `WATCH` of the ticket.
        if !matches!(self.holder, WatchHolder::None) {
            self.server.watched.release(self.ticket.token);
        }
    }
}

/// The keys that this node watches as the primary, by token.
///
/// Creating or dropping a watch takes the state lock, so neither may happen while the table is
/// locked.
#[derive(Default)]
pub(crate) struct WatchedKeys(Mutex<BTreeMap<u64, WatchSet>>);

struct WatchSet {
    watches: BTreeMap<Box<[u8]>, Watch>,
    commands: u64,
    /// The client's node, unless it is this one.
    forwarded_by: Option<NodeId>,
    since: Instant,
}

impl WatchedKeys {
    /// Whether all keys of a ticket are watched here and unchanged. The state lock may be held.
    pub(crate) fn is_unchanged(&self, ticket: WatchTicket) -> bool {
        let mut context = Context::from_waker(Waker::noop());
        self.0.lock().get_mut(&ticket.token).is_some_and(|set| {
            let mut watches = set.watches.values_mut();
            set.commands == ticket.commands
                && watches.all(|watch| watch.poll_next_unpin(&mut context).is_pending())
        })
    }

    pub(crate) fn release(&self, token: u64) {
        let released = self.0.lock().remove(&token);
        drop(released);
    }
}

/// Releases the keys of other nodes' clients when those nodes cannot do so.
pub(crate) async fn sweep(server: &ServerState) {
    loop {
        sleep(SWEEP_INTERVAL).await;
        let abandoned: Vec<_> = server.store.read(|store| {
            let is_abandoned = |_: &u64, set: &mut WatchSet| {
                set.forwarded_by.as_ref().is_some_and(|node| {
                    !store.is_primary()
                        || store.is_linked(node) != Some(true)
                        || set.since.elapsed() > MAX_FORWARDED_AGE
                })
            };
            server
                .watched
                .0
                .lock()
                .extract_if(.., is_abandoned)
                .collect()
        });
        drop(abandoned);
    }
}

/// The session's guard, which is created by its first `WATCH`.
pub(crate) fn guard(session: &mut Session) -> &mut WatchGuard {
    session.watch.get_or_insert_with(|| {
        let ticket = WatchTicket {
            token: session.rng.random(),
            commands: 0,
        };
        WatchGuard::new(&session.server, ticket, WatchHolder::ThisNode)
    })
}

pub(crate) fn watch(session: &mut Session, keys: Args<'_>) -> RespResult {
    if session.transaction.is_some() {
        return Err("ERR WATCH inside MULTI is not allowed".into());
    }
    // If this command fails, the counts differ, and `EXEC` executes nothing.
    let ticket = &mut guard(session).ticket;
    ticket.commands += 1;
    let token = ticket.token;
    let table = &session.server.watched.0;
    let known = table.lock().remove(&token);
    let mut set = known.unwrap_or_else(|| WatchSet {
        watches: BTreeMap::new(),
        commands: 0,
        forwarded_by: (session.routing.forwarded_by.clone())
            .filter(|_| !session.routing.is_for_own_node),
        since: Instant::now(),
    });
    for key in keys {
        if !set.watches.contains_key(*key) {
            // `EXEC` must see the writes that precede it in its round.
            let watch = session
                .server
                .presence
                .watch_with_isolation(key, 1, Isolation::Staged)?;
            set.watches.insert((*key).into(), watch);
        }
    }
    set.commands += 1;
    table.lock().insert(token, set);
    session.out.put(())
}

fn unwatch(session: &mut Session, _: Args<'_>) -> RespResult {
    // Inside `EXEC` there is no guard, whose release would need the state lock.
    session.watch = None;
    session.is_watch_refused = false;
    session.out.put(())
}
