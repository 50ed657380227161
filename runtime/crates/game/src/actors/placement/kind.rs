//! Actor kinds: the names of a kind's keys and topics, its JSON records, and its hosts.
//!
//! The key names are part of the format of stored data, which is at version 1.
//! `docs/internals/actors.md` lists them. The other data of a kind is accessed in `claims`,
//! `stored_snapshots`, `crash_records` and `listings`.

use std::sync::{Arc, Once, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use headcount_cluster::NodeId;
use headcount_cluster::platform::executor::timeout;
use headcount_presence::Error;
use headcount_presence::types::reserved_keys::{
    ACTOR_REQUEST_PREFIX, EVENTS_PREFIX, RESERVED_PREFIX,
};
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::actors::backups::sender::Outbox;
use crate::actors::calls::order::{Routes, routes_of};
use crate::actors::calls::wire::{CallStatus, EventHeader, with_header};
use crate::actors::error::check_name_bytes;
use crate::actors::{ActorError, json};
use crate::services::NodeServices;
use crate::services::counters::KindCounters;
use headcount_rpc::transport::Recipients;
use headcount_rpc::{RequestError, Requests, Responder};

/// The suffix of the kinds of matchmakers for game servers.
pub(crate) const SERVER_POOLS: &str = "%servers%pools";

/// How long matchmaking waits for the other nodes to confirm a record.
const REPLICATION_TIMEOUT: Duration = Duration::from_millis(500);

pub(crate) struct ActorKind {
    pub(crate) services: Arc<NodeServices>,
    /// Escaped so that it contains no colon.
    pub(crate) name: String,
    /// The length of the name that the program gave, which may be more than `name` keeps of it.
    given_bytes: usize,
    /// The request name that its hosts serve.
    pub(in crate::actors) request_name: String,
    /// Used only while this value belongs to a host.
    pub(in crate::actors) outbox: Outbox,
    counters: OnceLock<Arc<KindCounters>>,
    routes: OnceLock<Arc<Routes>>,
    warn_once: Once,
}

impl ActorKind {
    pub(crate) fn new(services: &Arc<NodeServices>, name: &str) -> Arc<Self> {
        // No key could hold even this much of the name, so the rest changes no outcome.
        let limit = services.dispatcher.limits().max_key_bytes;
        let kept = &name[..name.floor_char_boundary(limit)];
        let escaped = kept.replace('%', "%25").replace(':', "%3A");
        Self::from_parts(services, escaped, name.len())
    }

    /// The kind of this kind's matchmakers.
    pub(crate) fn matchmaker_kind(&self) -> Arc<Self> {
        Self::with_escaped_name(&self.services, format!("{}%pools", self.name))
    }

    /// The kind of the matchmakers that assign this kind's matches to game servers.
    pub(crate) fn server_matchmaker_kind(&self) -> Arc<Self> {
        Self::with_escaped_name(&self.services, format!("{}{SERVER_POOLS}", self.name))
    }

    /// The kind for which these matchmakers create matches.
    pub(crate) fn match_kind(&self) -> Arc<Self> {
        Self::with_escaped_name(
            &self.services,
            self.name
                .trim_end_matches(SERVER_POOLS)
                .trim_end_matches("%pools")
                .to_owned(),
        )
    }

    pub(crate) fn with_escaped_name(services: &Arc<NodeServices>, name: String) -> Arc<Self> {
        let given_bytes = unescape(&name).len();
        Self::from_parts(services, name, given_bytes)
    }

    fn from_parts(services: &Arc<NodeServices>, name: String, given_bytes: usize) -> Arc<Self> {
        Arc::new(Self {
            given_bytes,
            services: Arc::clone(services),
            request_name: format!("{ACTOR_REQUEST_PREFIX}{name}"),
            name,
            outbox: Outbox::default(),
            counters: OnceLock::new(),
            routes: OnceLock::new(),
            warn_once: Once::new(),
        })
    }

    /// The name that the program gave the kind.
    pub(crate) fn display_name(&self) -> String {
        unescape(&self.name)
    }

    /// Checks the name of a kind of game server.
    pub(crate) fn check_name(&self) -> Result<(), ActorError> {
        check_name_bytes("the kind", self.given_bytes)
    }

    pub(in crate::actors) fn is_matchmaker(&self) -> bool {
        self.name.ends_with("%pools")
    }

    pub(crate) fn counters(&self) -> &KindCounters {
        self.counters.get_or_init(|| {
            let mut all = self.services.kind_counters.lock();
            Arc::clone(all.entry(self.name.clone()).or_default())
        })
    }

    /// The node's routes, which all kinds share.
    pub(in crate::actors) fn routes(&self) -> &Routes {
        self.routes.get_or_init(|| routes_of(&self.services))
    }

    /// The name of one of this kind's keys or topics, below a prefix of `reserved_keys`.
    pub(crate) fn key(&self, prefix: &str, name: &str) -> String {
        debug_assert!(prefix.as_bytes().starts_with(RESERVED_PREFIX));
        [prefix, &self.name, ":", name].concat()
    }

    /// Reads a JSON record from the local replica.
    pub(crate) fn read_record<T: DeserializeOwned>(&self, key: &str) -> Option<T> {
        serde_json::from_slice(&self.services.store.get(key).ok()??).ok()
    }

    pub(crate) fn write_record(
        &self,
        key: &str,
        record: &impl Serialize,
        ttl: Duration,
    ) -> Result<(), Error> {
        let seconds = ttl.as_secs() as i64;
        self.services
            .store
            .setex(key, json::record(record), seconds)
    }

    /// Writes one record for each of a group's tickets. A successor that had only some of them would
    /// give the others a second match, so that is one transaction.
    pub(crate) fn write_for_tickets(
        &self,
        prefix: &str,
        tickets: &[Arc<str>],
        record: &impl Serialize,
        ttl: Duration,
    ) -> Result<(), Error> {
        let (record, seconds) = (json::record(record), ttl.as_secs() as i64);
        let mut keys = tickets.iter().map(|ticket| self.key(prefix, ticket));
        self.services.store.write(|writer| {
            writer.transaction(|it| {
                keys.try_for_each(|key| it.setex(key.as_bytes(), record.as_bytes(), seconds))
            })
        })
    }

    pub(crate) fn delete_record(&self, key: &str) {
        // This fails only if the node has stopped.
        drop(self.services.store.del(key));
    }

    /// Waits briefly until the other nodes have this node's writes.
    pub(crate) async fn replicate(&self) {
        let store = &self.services.store;
        let _ = timeout(REPLICATION_TIMEOUT, store.confirm_replication()).await;
    }

    /// Like [`replicate`](Self::replicate). It then commits this node's writes up to
    /// the one of this record, so that every later lease holder has them. Returns false if the key
    /// holds something else.
    pub(crate) async fn commit_record(
        &self,
        key: &str,
        record: &impl Serialize,
        ttl: Duration,
    ) -> Result<bool, Error> {
        self.replicate().await;
        // A node applies this after the write that it replaces, and so after all earlier ones.
        let record = json::record(record);
        let seconds = ttl.as_secs() as i64;
        self.services
            .store
            .compare_and_set_ex(key, Some(record.as_bytes()), &record, seconds)
            .await
    }

    pub(crate) fn is_linked(&self, node: &NodeId) -> bool {
        let store = &self.services.store;
        *node == self.services.me || store.read(|view| view.is_linked(node)) == Some(true)
    }

    /// The reachable nodes that host this kind.
    pub(crate) fn hosts(&self) -> Vec<NodeId> {
        Requests::new(&self.services.dispatcher).nodes(&self.request_name)
    }

    /// Sends a request that gets no reply.
    pub(in crate::actors) fn send_one_way(
        &self,
        host: NodeId,
        request: &Bytes,
    ) -> Result<(), RequestError> {
        let dispatcher = &self.services.dispatcher;
        if host == self.services.me {
            dispatcher.send_to_self(&self.request_name, request.clone());
            return Ok(());
        }
        dispatcher.try_send_one_way(
            &Recipients::Nodes(vec![host]),
            &self.request_name,
            &[request],
        )
    }

    pub(in crate::actors) fn has_other_host(&self) -> bool {
        self.hosts().iter().any(|host| *host != self.services.me)
    }

    /// Rejects an invalid message. The first one is logged, because the sender of a `tell` gets no
    /// error.
    pub(in crate::actors) fn reject_invalid(&self, responder: Responder, reason: String) {
        self.warn_once.call_once(|| {
            tracing::warn!(node = %self.services.me, "a message to {:?} was rejected, and further rejections are not \
                logged: {:.300}",
                self.name, reason.escape_debug().to_string());
        });
        CallStatus::Invalid(reason).send(responder, &[]);
    }

    pub(crate) fn publish(
        &self,
        id: &str,
        header: &EventHeader,
        value: &[u8],
    ) -> Result<(), Error> {
        self.services
            .store
            .publish(&self.key(EVENTS_PREFIX, id), &with_header(header, value))
            .map(drop)
    }
}

/// Reverses the escaping of a kind's name.
pub(crate) fn unescape(name: &str) -> String {
    name.replace("%3A", ":").replace("%25", "%")
}
