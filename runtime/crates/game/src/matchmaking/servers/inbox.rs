//! A game server's offer and inbox.
//!
//! The offer is an ephemeral field, named by the server's address. The inbox is a set of proposal
//! ids under that address: a matchmaker adds one, and the server removes it as it reads it.

use std::collections::BTreeSet;
use std::sync::{Arc, Weak};

use crate::matchmaking::grouping::normalize_numbers;
use headcount_cluster::NodeId;
use headcount_cluster::platform::executor::sleep;
use headcount_locks::store::Store;
use headcount_presence::Error;
use headcount_presence::types::reserved_keys::{INBOX_PREFIX, SERVERS_PREFIX};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::record::HEARTBEAT_TTL;
use super::{MatchRecord, Proposal};
use crate::actors::error::check_name;
use crate::actors::placement::kind::ActorKind;
use crate::actors::{ActorError, Matchmaking, Ticket, json};
use crate::key_listener::Listener;
use crate::matchmaking::client_json::{JsonLimits, parse_fields};
use crate::matchmaking::protocol::check_object;

/// What matchmakers know of a server.
#[derive(Serialize, Deserialize)]
pub(crate) struct ServerOffer {
    pub(crate) address: String,
    pub(crate) attributes: Value,
    /// How many more matches it takes.
    pub(crate) free: usize,
    /// The ids of its matches that want players.
    pub(crate) backfill: BTreeSet<String>,
    /// Whether its capacity is zero.
    pub(crate) is_draining: bool,
    pub(crate) node: NodeId,
}

/// What a server says of itself.
#[derive(Debug, Clone, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct ServerState {
    pub(super) address: String,
    pub(super) attributes: Value,
    pub(super) capacity: usize,
    /// The ids of the matches that it runs or has been assigned.
    pub(super) matches: BTreeSet<String>,
    pub(super) backfill: BTreeSet<String>,
}

/// Offers a server until it is dropped, and receives its assignments.
pub struct ServerInbox {
    pub(super) kind: Arc<ActorKind>,
    state: Mutex<ServerState>,
    /// The matches that may be pending assignments which their matchmakers still count too.
    unreported: Mutex<Vec<String>>,
    /// Owns the offer.
    session: Store,
    key: String,
    listener: Listener,
}

/// An assignment in an inbox, until this is dropped.
pub(super) struct Delivery<'a> {
    kind: &'a ActorKind,
    address: &'a str,
    id: &'a str,
    session: Store,
}

pub(super) fn offers_key(kind: &ActorKind) -> String {
    [SERVERS_PREFIX, &kind.name].concat()
}

fn inbox_key(kind: &ActorKind, address: &str) -> String {
    [INBOX_PREFIX, &kind.name, ":", address].concat()
}

impl Default for ServerState {
    fn default() -> Self {
        Self {
            address: String::new(),
            attributes: Value::Null,
            capacity: 1,
            matches: BTreeSet::new(),
            backfill: BTreeSet::new(),
        }
    }
}

impl ServerInbox {
    pub(super) fn open(
        kind: &Arc<ActorKind>,
        mut state: ServerState,
    ) -> Result<Arc<Self>, ActorError> {
        kind.check_name()?;
        check_name("the server's address", &state.address)?;
        check_object("a server's attributes", &state.attributes, 1).map_err(ActorError::invalid)?;
        normalize_numbers(&mut state.attributes);
        let mut ids = state.matches.iter().chain(&state.backfill);
        ids.try_for_each(|id| check_name("the match id", id))?;
        state.matches.extend(state.backfill.clone());
        if let Some(host) = kind.hosts().first() {
            return Err(ActorError::invalid(format!(
                "the node {host} hosts the actors of {:?}, which get all its matches; use another \
                 kind for game servers",
                kind.display_name()
            )));
        }
        let services = &kind.services;
        let key = inbox_key(kind, &state.address);
        let inbox = Arc::new(Self {
            listener: Listener::open(
                services,
                INBOX_PREFIX,
                &[key[INBOX_PREFIX.len()..].to_owned()],
            )?,
            kind: Arc::clone(kind),
            unreported: Mutex::new(state.matches.iter().cloned().collect()),
            state: Mutex::new(state),
            session: services.store.session(),
            key,
        });
        inbox.heartbeat()?;
        let weak = Arc::downgrade(&inbox);
        services.threads.node.spawn(move || Self::keep_alive(weak));
        Ok(inbox)
    }

    /// Like `open`, for the JSON that `MATCH OFFER` takes.
    pub fn from_json(matchmaking: &Matchmaking, server: &str) -> Result<Arc<Self>, ActorError> {
        let state = parse_fields("the server", server, JsonLimits::SERVER)?;
        Self::open(matchmaking.kind(), state)
    }

    async fn keep_alive(inbox: Weak<Self>) {
        loop {
            sleep(HEARTBEAT_TTL / 3).await;
            let Some(inbox) = inbox.upgrade() else { return };
            // A node that is full logs that itself.
            drop(inbox.heartbeat());
        }
    }

    fn heartbeat(&self) -> Result<(), Error> {
        let state = self.state.lock();
        state
            .matches
            .iter()
            .try_for_each(|id| MatchRecord::renew(&self.kind, id))?;
        self.publish(&state)
    }

    fn publish(&self, state: &ServerState) -> Result<(), Error> {
        super::ServerStats::register(&self.kind);
        let offer = ServerOffer {
            address: state.address.clone(),
            attributes: state.attributes.clone(),
            free: state.capacity.saturating_sub(state.matches.len()),
            backfill: state.backfill.clone(),
            is_draining: state.capacity == 0,
            node: self.kind.services.me.clone(),
        };
        let key = offers_key(&self.kind);
        if offer.free == 0 && offer.backfill.is_empty() {
            return self.session.hdel(key, &offer.address).map(drop);
        }
        self.session
            .hset(key, &offer.address, json::record(&offer))
            .map(drop)
    }

    pub(super) fn update<T>(&self, change: impl FnOnce(&mut ServerState) -> T) -> T {
        let mut state = self.state.lock();
        let result = change(&mut state);
        // If this fails, the next heartbeat tries again.
        drop(self.publish(&state));
        result
    }

    /// Sets how many matches the server runs at once.
    pub fn set_capacity(&self, capacity: usize) {
        self.update(|state| state.capacity = capacity);
    }

    /// Sets whether a running match wants players.
    pub fn set_backfill(&self, id: &str, is_wanted: bool) {
        self.update(|state| {
            if !state.matches.contains(id) {
                return;
            }
            MatchRecord::store_backfill(&self.kind, id, is_wanted);
            if is_wanted {
                state.backfill.insert(id.to_owned());
            } else {
                state.backfill.remove(id);
            }
        });
    }

    /// The last value that any server has given to `set_backfill`, for a match that has moved.
    pub fn stored_backfill(&self, id: &str) -> Option<bool> {
        MatchRecord::stored_backfill(&self.kind, id)
    }

    /// Counts a match that has moved here, and returns its players.
    pub fn adopt(&self, id: &str) -> Vec<String> {
        self.update(|state| state.matches.insert(id.to_owned()));
        drop(MatchRecord::renew(&self.kind, id));
        MatchRecord::read(&self.kind, id).map_or_else(Vec::new, |it| it.seating.players())
    }

    /// Frees the room of a match or of its assignment.
    pub fn release(&self, id: &str) {
        self.update(|state| {
            state.matches.remove(id);
            state.backfill.remove(id);
        });
    }

    /// Waits for an assignment. That of a new match takes up room until it is released.
    pub(super) async fn next(&self) -> Result<Proposal, Error> {
        let store = &self.kind.services.store;
        // Only now is it known that the server counts them: a Redis client need not list them.
        for id in std::mem::take(&mut *self.unreported.lock()) {
            Proposal::mark_counted(&self.kind, &id);
        }
        while !self.kind.services.leaving.is_cancelled() {
            let change = self.listener.next_change();
            // Ids end in a counter, so this is the oldest of one matchmaker.
            let ids = store.smembers(&self.key)?.into_iter();
            let Some(id) = ids.min_by_key(|id| (id.len(), id.clone())) else {
                change.await;
                continue;
            };
            if store.srem(&self.key, &id)? > 0
                && let Some(proposal) = Proposal::read(&self.kind, &String::from_utf8_lossy(&id))
                && proposal.is_pending()
            {
                if self.update(|state| state.admit(&proposal)) {
                    if proposal.plan.backfill.is_none() {
                        self.unreported.lock().push(proposal.id.clone());
                    }
                    return Ok(proposal);
                }
                self.reject(proposal.id, None);
            }
        }
        Err(Error::Closed)
    }

    /// Like `next`, with the reply of `MATCH OFFER`.
    pub async fn next_json(&self) -> Result<String, ActorError> {
        let proposal = self.next().await?;
        let plan = &proposal.plan;
        let found = plan.found(proposal.match_id());
        let object = |it: &Value| it.as_object().cloned().unwrap_or_default();
        let ticket = |it: &Ticket| {
            json!({
                "players": it.players,
                "rating": it.rating,
                "attributes": object(&it.attributes),
                "team": it.team,
                "waited": it.waited.as_millis() as u64,
            })
        };
        let assignment = json!({
            "id": proposal.id,
            "matchId": found.id,
            "pool": plan.pool,
            "isBackfill": plan.backfill.is_some(),
            "tickets": plan.new_tickets().iter().map(ticket).collect::<Value>(),
            "teams": found.teams,
            "attributes": object(&plan.attributes),
        });
        Ok(assignment.to_string())
    }

    /// If this fails, the assignment times out.
    pub(super) fn reject(&self, id: String, reason: Option<String>) {
        let kind = Arc::clone(&self.kind);
        let node = &self.kind.services.threads.node;
        node.spawn(async move || drop(Proposal::reject(&kind, &id, reason).await));
    }
}

impl ServerState {
    fn admit(&mut self, proposal: &Proposal) -> bool {
        match &proposal.plan.backfill {
            Some(open) => self.backfill.contains(&open.id),
            None => self.matches.len() < self.capacity && self.matches.insert(proposal.id.clone()),
        }
    }
}

impl<'a> Delivery<'a> {
    pub(super) fn start(kind: &'a ActorKind, address: &'a str, id: &'a str) -> Result<Self, Error> {
        let session = kind.services.store.session();
        session.sadd(inbox_key(kind, address), id)?;
        Ok(Self {
            kind,
            address,
            id,
            session,
        })
    }

    /// Whether the assignment is unread, and its server makes no offer.
    pub(super) fn is_unclaimed(&self) -> bool {
        let Self {
            kind,
            address,
            id,
            session,
        } = self;
        session.sismember(inbox_key(kind, address), *id) == Ok(true)
            && session.hget(offers_key(kind), *address) == Ok(None)
    }
}
