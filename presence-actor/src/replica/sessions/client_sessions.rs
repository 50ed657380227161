//! Client sessions: owners of ephemeral entries whose process is not a cluster member.
//!
//! A client can outlive its connection and its node, so its entries stay visible for
//! `client_grace` after it has lost either:
//!
//! - When the connection breaks, its node delays the operation that ends the session.
//! - When a node stops being Up, every other node delays hiding or dropping the entries of its
//!   clients. They are recognized by the range of their [`Owner`], so nothing is sent or stored.
//!
//! A client that reconnects gets a new session and writes its entries again. A session is never
//! resumed, so no two nodes have to agree on where a client is connected.

use std::collections::{BTreeMap, VecDeque};

use headcount_cluster::{Origin, WallMs};

use crate::format::dot::{OriginIx, Owner};
use crate::replica::Replica;
use crate::replica::sessions::session_numbers::SessionNumbers;
use crate::replica::store::authors::OriginStatus;
use crate::telemetry::uptime::Uptime;

/// The entries of disconnected clients that a node removes in one [`REMOVAL_WINDOW_MS`]. Its peers
/// must apply each removal too, and their atomic commands would queue behind a larger burst.
pub(crate) const REMOVALS_PER_WINDOW: usize = 4_000;

/// It matches the interval at which background work resumes.
pub(crate) const REMOVAL_WINDOW_MS: u64 = 50;

/// The session of one client connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ClientSession {
    origin: Origin,
    owner: Owner,
}

impl ClientSession {
    /// The owner of its entries.
    pub fn owner(self) -> Owner {
        self.owner
    }
}

/// The numbers of this node's client sessions, and the grace periods that are running.
#[derive(Debug)]
pub(crate) struct ClientSessions {
    pub(crate) numbers: SessionNumbers,
    /// Local sessions whose connection broke, in the order in which their grace ends.
    disconnected: VecDeque<(Uptime, Owner)>,
    /// Origins that are not Up, and until when their clients' entries are shown.
    origins_in_grace: BTreeMap<OriginIx, Uptime>,
    /// The latest window in which sessions expired, and the number of their entries.
    removal_window: u64,
    removed: usize,
}

impl Default for ClientSessions {
    fn default() -> Self {
        Self {
            numbers: SessionNumbers::new(Owner::CLIENTS),
            disconnected: VecDeque::new(),
            origins_in_grace: BTreeMap::new(),
            removal_window: 0,
            removed: 0,
        }
    }
}

impl ClientSessions {
    fn removed_in_window(&self, now: WallMs) -> usize {
        if self.removal_window == now.0 / REMOVAL_WINDOW_MS {
            self.removed
        } else {
            0
        }
    }
}

impl Replica {
    /// Opens a session for a client. The caller must end it, or report that it has disconnected.
    pub fn open_client_session(&mut self) -> ClientSession {
        ClientSession {
            origin: self.origin(),
            owner: Owner(self.clients.numbers.allocate()),
        }
    }

    /// Whether a session has lost its entries, because this node was declared Gone after it was
    /// opened.
    pub fn is_session_lost(&self, session: ClientSession) -> bool {
        session.origin != self.origin()
    }

    /// Ends a session after the grace period.
    pub fn disconnect_client(&mut self, session: ClientSession) {
        let until = self.client_grace_end();
        self.clients.disconnected.push_back((until, session.owner));
    }

    /// Whether the grace period of a disconnected session has ended, and it can be removed now.
    pub(crate) fn has_expired_client(&self, now: WallMs) -> bool {
        let first = self.clients.disconnected.front();
        first.is_some_and(|(until, _)| *until <= self.uptime.uptime())
            && self.clients.removed_in_window(now) < REMOVALS_PER_WINDOW
    }

    /// Takes such a session.
    pub(crate) fn pop_expired_client(&mut self, now: WallMs) -> Option<Owner> {
        if !self.has_expired_client(now) {
            return None;
        }
        let (_, owner) = self.clients.disconnected.pop_front()?;
        self.clients.removed = self.clients.removed_in_window(now) + self.count_owned(owner);
        self.clients.removal_window = now.0 / REMOVAL_WINDOW_MS;
        Some(owner)
    }

    /// Starts or cancels the grace period of an origin's clients. Call it right before the origin's
    /// status changes.
    pub(in crate::replica) fn update_client_grace(&mut self, ix: OriginIx, next: OriginStatus) {
        let has_clients = || {
            let mut owners = self.keyspace.ledger.owned().owners(ix);
            owners.next_back().is_some_and(Owner::is_client)
        };
        if next == OriginStatus::Up {
            self.clients.origins_in_grace.remove(&ix);
            self.origins.set_client_grace(ix, false);
        } else if self.origins.status(ix) == OriginStatus::Up && has_clients() {
            let until = self.client_grace_end();
            self.clients.origins_in_grace.insert(ix, until);
            self.origins.set_client_grace(ix, true);
        }
    }

    /// Restarts the grace period of an origin's clients, if it is running.
    pub(crate) fn renew_client_grace(&mut self, ix: OriginIx) {
        let end = self.client_grace_end();
        if let Some(until) = self.clients.origins_in_grace.get_mut(&ix) {
            *until = end;
        }
    }

    /// Hides the client entries of origins whose grace period has ended, and schedules those of Gone
    /// origins to be dropped.
    pub(crate) fn expire_client_graces(&mut self, now: WallMs) {
        let uptime = self.uptime.uptime();
        let graces = &mut self.clients.origins_in_grace;
        let ended: Vec<_> = graces.extract_if(.., |_, until| *until <= uptime).collect();
        for (origin, _) in ended {
            self.touch_owned_entries(origin, Owner::is_client, now);
            self.origins.set_client_grace(origin, false);
            self.notify_watchers(None, now);
            if self.origins.status(origin) == OriginStatus::Gone {
                self.pending_purge.push_back(origin);
            }
        }
    }

    /// The end of a grace period that starts now. Uptime advances only with gossip rounds, so it is
    /// up to one interval behind.
    fn client_grace_end(&self) -> Uptime {
        let now = self.uptime.uptime().plus(self.limits.gossip_interval);
        now.plus(self.limits.client_grace)
    }
}
