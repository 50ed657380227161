//! Socket directory: reads and writes the entries that describe the sockets of all nodes. See
//! `keys` for the layout.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use futures::future::{try_join, try_join_all};
use headcount_cluster::NodeId;
use headcount_presence::protocol::State;
use headcount_presence::{ClusterPresence, Error, Presence as _};

use super::SocketInfo;
use super::command::SocketFilter;
use super::keys::{NamespaceKeys, SocketChange};
use super::session::{ExpectReady as _, SocketSession, SocketWrite};
#[cfg(feature = "redis")]
use headcount_redis::RedisPresence;

/// How many sockets or rooms are queried concurrently, and how many keys or members go into one
/// command.
const BATCH_SIZE: usize = 256;

/// Where the entries are stored.
#[derive(Debug)]
pub enum DirectoryStore {
    /// In the replica of each node.
    Cluster(ClusterPresence),
    /// In Redis, under the given key prefix.
    #[cfg(feature = "redis")]
    Redis(RedisPresence, String),
}

/// One node's access to a namespace's entries.
#[derive(Debug)]
pub(super) struct Directory {
    pub(super) me: NodeId,
    pub(super) store: DirectoryStore,
    pub(super) keys: Arc<NamespaceKeys>,
    /// Records the rooms in which this node has sockets. `None` with Redis, where packets go to all
    /// nodes.
    node_rooms: Option<ClusterPresence>,
}

/// The nodes on which a replica lists selected sockets, including nodes that are Down.
pub(super) struct Listing<'a> {
    state: &'a State,
    keys: &'a NamespaceKeys,
    filter: &'a SocketFilter,
    /// The nodes of the sockets that are selected by id.
    named: BTreeSet<String>,
    /// Whether every selected room is a socket's id.
    pub(super) has_only_sockets: bool,
}

impl Listing<'_> {
    pub(super) fn contains(&self, node: &NodeId) -> bool {
        let anywhere = [String::new()];
        let rooms = self.filter.to.as_deref().unwrap_or(&anywhere);
        let key = self.keys.node_rooms.as_bytes();
        let has_member = |room: &String| {
            (self.state).has_stored_member(key, node_room_entry(node, room).as_bytes())
        };
        self.named.contains(node.as_str()) || rooms.iter().any(has_member)
    }
}

/// Runs a query on the directory's store, whichever type it has.
macro_rules! query {
    ($directory:expr, $presence:ident => $query:expr) => {
        match &$directory.store {
            DirectoryStore::Cluster($presence) => $query.await,
            #[cfg(feature = "redis")]
            DirectoryStore::Redis($presence, _) => $query.await,
        }
    };
}

impl Directory {
    #[cfg_attr(not(feature = "redis"), allow(irrefutable_let_patterns))]
    pub(super) fn new(mut store: DirectoryStore, me: NodeId, namespace: &str) -> Self {
        // A socket's own entries do not depend on the cluster's data, and are written at once.
        if let DirectoryStore::Cluster(presence) = &mut store {
            *presence = presence.before_ready();
        }
        let (keys, node_rooms) = match &store {
            DirectoryStore::Cluster(presence) => (
                NamespaceKeys::for_cluster(namespace),
                Some(presence.owned()),
            ),
            #[cfg(feature = "redis")]
            DirectoryStore::Redis(_, key) => (NamespaceKeys::for_redis(key, namespace), None),
        };
        Self {
            me,
            store,
            keys: Arc::new(keys),
            node_rooms,
        }
    }

    // ---- writes

    /// Creates the session that owns a socket's entries.
    #[cfg_attr(not(feature = "redis"), allow(unused_variables))]
    pub(super) fn session(&self, id: &Arc<str>) -> SocketSession {
        match &self.store {
            DirectoryStore::Cluster(presence) => SocketSession::Cluster(presence.session()),
            #[cfg(feature = "redis")]
            DirectoryStore::Redis(presence, _) => {
                SocketSession::for_redis(presence.session(), Arc::clone(&self.keys), Arc::clone(id))
            }
        }
    }

    /// Writes a socket's node and data.
    pub(super) fn write_socket(
        &self,
        session: &SocketSession,
        id: &str,
        data: &[u8],
    ) -> Result<SocketWrite, Error> {
        let value = [self.me.as_str().as_bytes(), b"\0", data].concat();
        session.write(&self.keys, id, SocketChange::Entry(value))
    }

    /// Rejects room names that are too long for a key, before any part of the join becomes visible.
    /// Not needed with Redis, where nothing is visible until all checks have passed.
    #[cfg_attr(not(feature = "redis"), allow(irrefutable_let_patterns))]
    pub(super) fn check_rooms(&self, rooms: &[String]) -> Result<(), Error> {
        let DirectoryStore::Cluster(presence) = &self.store else {
            return Ok(());
        };
        let Some(longest) = rooms.iter().max_by_key(|room| room.len()) else {
            return Ok(());
        };
        let key = self.keys.room(longest);
        (presence.shared()).read(|state, _| state.limits().check_key(key.as_bytes()))
    }

    /// Records that this node has sockets in these rooms.
    pub(super) fn add_node_rooms(&self, rooms: &[Arc<str>]) -> Result<(), Error> {
        self.write_in_batches(rooms, |owned, node_rooms| {
            owned
                .sadd(&self.keys.node_rooms, node_rooms)
                .expect_ready()
                .map(drop)
        })
    }

    /// Records that this node no longer has sockets in these rooms.
    pub(super) fn remove_node_rooms(&self, rooms: &[Arc<str>]) -> Result<(), Error> {
        self.write_in_batches(rooms, |owned, node_rooms| {
            owned
                .srem(&self.keys.node_rooms, node_rooms)
                .expect_ready()
                .map(drop)
        })
    }

    /// Writes the node's room entries in batches, because a command's number of arguments is
    /// limited.
    fn write_in_batches(
        &self,
        rooms: &[Arc<str>],
        write: impl Fn(&ClusterPresence, Vec<String>) -> Result<(), Error>,
    ) -> Result<(), Error> {
        let Some(owned) = &self.node_rooms else {
            return Ok(());
        };
        rooms.chunks(BATCH_SIZE).try_for_each(|rooms| {
            write(
                owned,
                rooms
                    .iter()
                    .map(|room| node_room_entry(&self.me, room))
                    .collect(),
            )
        })
    }

    // ---- queries

    /// Waits until the replica lists the other nodes' sockets, for at most `home_wait`.
    pub(super) async fn wait_for_ready(&self) -> Result<(), Error> {
        match &self.store {
            DirectoryStore::Cluster(presence) => presence.shared().wait_for_ready().await,
            #[cfg(feature = "redis")]
            DirectoryStore::Redis(..) => Ok(()),
        }
    }

    /// The replica that lists the rooms of each node, or `None` with Redis.
    #[cfg_attr(not(feature = "redis"), allow(clippy::unnecessary_wraps))]
    pub(super) fn replica(&self) -> Result<Option<&ClusterPresence>, Error> {
        match &self.store {
            DirectoryStore::Cluster(presence) => Ok(Some(presence)),
            #[cfg(feature = "redis")]
            DirectoryStore::Redis(presence, _) => presence.check_open().map(|()| None),
        }
    }

    pub(super) fn listing<'a>(
        &'a self,
        state: &'a State,
        filter: &'a SocketFilter,
    ) -> Result<Listing<'a>, Error> {
        if state.is_closed() {
            return Err(Error::Closed);
        }
        let mut named = BTreeSet::new();
        let mut has_only_sockets = filter.to.is_some();
        for room in filter.to.iter().flatten() {
            let entries = state.stored_values(self.keys.sockets.as_bytes(), room.as_bytes());
            has_only_sockets &= !entries.is_empty();
            named.extend(entries.iter().map(|entry| split_node(entry).0));
        }
        Ok(Listing {
            state,
            keys: &self.keys,
            filter,
            named,
            has_only_sockets,
        })
    }

    /// Whether a node, even one that is Down, is known to have a selected socket.
    pub(super) async fn is_listed(
        &self,
        node: &NodeId,
        filter: &SocketFilter,
    ) -> Result<bool, Error> {
        if let Some(replica) = self.replica()? {
            return (replica.shared())
                .read(|state, _| Ok(self.listing(state, filter)?.contains(node)));
        }
        let ids = Vec::from_iter(self.ids(filter).await?);
        for ids in ids.chunks(BATCH_SIZE) {
            let owners = try_join_all(ids.iter().map(|id| self.node_of(id))).await?;
            if owners.iter().flatten().any(|owner| owner == node.as_str()) {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Whether a node's sockets may have been removed because it has ended. A replica keeps those of a
    /// node that is Down. Redis does not, and by now may have a successor of a lost node under its name.
    #[cfg_attr(not(feature = "redis"), allow(unused_variables, clippy::unused_async))]
    pub(super) async fn may_have_removed(&self, node: &NodeId, is_lost: bool) -> bool {
        match &self.store {
            DirectoryStore::Cluster(_) => false,
            #[cfg(feature = "redis")]
            DirectoryStore::Redis(..) if is_lost => true,
            #[cfg(feature = "redis")]
            DirectoryStore::Redis(presence, _) => {
                let members = presence.ask_members().await.unwrap_or_default();
                !members.iter().any(|(it, _)| it.name == node.as_str())
            }
        }
    }

    /// The node that a socket is connected to.
    pub(super) async fn node_of(&self, id: &str) -> Result<Option<String>, Error> {
        let entry = query!(self, presence => presence.hget(&self.keys.sockets, id))?;
        Ok(entry.map(|value| split_node(&value).0))
    }

    /// The ids of the selected sockets.
    pub(super) async fn ids(&self, filter: &SocketFilter) -> Result<BTreeSet<String>, Error> {
        let selected = async {
            match &filter.to {
                None => self.all_ids().await,
                Some(rooms) => self.members_of_any(rooms).await,
            }
        };
        let (mut ids, excluded) = try_join(selected, self.members_of_any(&filter.except)).await?;
        for id in &excluded {
            ids.remove(id);
        }
        Ok(ids)
    }

    /// The sockets that are in at least one of these rooms.
    async fn members_of_any(&self, rooms: &[String]) -> Result<BTreeSet<String>, Error> {
        let mut ids = BTreeSet::new();
        for rooms in rooms.chunks(BATCH_SIZE) {
            let members = try_join_all(rooms.iter().map(|room| self.members(room))).await?;
            ids.extend(members.into_iter().flatten());
        }
        Ok(ids)
    }

    async fn all_ids(&self) -> Result<BTreeSet<String>, Error> {
        let entries = query!(self, presence => presence.hgetall(&self.keys.sockets))?;
        Ok(entries.iter().map(|(id, _)| lossy_string(id)).collect())
    }

    /// The sockets in a room, including the socket whose id is the room's name.
    async fn members(&self, room: &str) -> Result<Vec<String>, Error> {
        let is_socket = self.node_of(room).await?.is_some();
        let mut members = Vec::new();
        if !(is_socket && self.keys.has_shared_prefix()) {
            members = self.read_set(self.keys.room(room)).await?;
        }
        if is_socket {
            members.push(room.to_owned());
        }
        Ok(members)
    }

    async fn read_set(&self, key: String) -> Result<Vec<String>, Error> {
        let members = query!(self, presence => presence.smembers(&key))?;
        Ok(members.iter().map(|member| lossy_string(member)).collect())
    }

    /// How many sockets are in a room.
    pub(super) async fn size(&self, room: &str) -> Result<usize, Error> {
        let key = self.keys.room(room);
        let is_socket = self.node_of(room).await?.is_some();
        if is_socket && self.keys.has_shared_prefix() {
            return Ok(1);
        }
        let joined = query!(self, presence => presence.scard(&key))?;
        // A socket is in its own room without an entry, but may also have joined it explicitly.
        let is_implicit = is_socket && !query!(self, presence => presence.sismember(&key, room))?;
        Ok(joined + usize::from(is_implicit))
    }

    /// The rooms that a socket has joined, in byte order.
    pub(super) async fn rooms_of(&self, id: &str) -> Result<Vec<String>, Error> {
        if self.keys.has_shared_prefix() && self.node_of(id).await?.is_none() {
            return Ok(Vec::new());
        }
        let mut rooms = self.read_set(self.keys.rooms_of(id)).await?;
        rooms.sort();
        Ok(rooms)
    }

    pub(super) async fn all_rooms(&self) -> Result<Vec<String>, Error> {
        let mut all = BTreeSet::new();
        match &self.store {
            DirectoryStore::Cluster(presence) => {
                let node_rooms = presence.smembers(&self.keys.node_rooms).await?;
                all.extend(
                    node_rooms
                        .iter()
                        .map(|entry| lossy_string(&split_node(entry).1))
                        .filter(|room| !room.is_empty()),
                );
            }
            #[cfg(feature = "redis")]
            DirectoryStore::Redis(presence, _) => {
                let sets: Vec<String> = self
                    .all_ids()
                    .await?
                    .iter()
                    .map(|id| self.keys.rooms_of(id))
                    .collect();
                for sets in sets.chunks(BATCH_SIZE) {
                    all.extend(
                        presence
                            .union(sets)
                            .await?
                            .iter()
                            .map(|room| lossy_string(room)),
                    );
                }
            }
        }
        Ok(all.into_iter().collect())
    }

    /// The details of these sockets.
    pub(super) async fn infos(&self, ids: &[String]) -> Result<Vec<SocketInfo>, Error> {
        let mut infos = Vec::new();
        for ids in ids.chunks(BATCH_SIZE) {
            infos.extend(
                try_join_all(ids.iter().map(|id| self.info(id)))
                    .await?
                    .into_iter()
                    .flatten(),
            );
        }
        Ok(infos)
    }

    async fn info(&self, id: &str) -> Result<Option<SocketInfo>, Error> {
        let Some(value) = query!(self, presence => presence.hget(&self.keys.sockets, id))? else {
            return Ok(None);
        };
        let (node, data) = split_node(&value);
        Ok(Some(SocketInfo {
            rooms: self.rooms_of(id).await?,
            id: id.to_owned(),
            node,
            data,
        }))
    }
}

/// The entry which records that `node` has a socket in `room`.
fn node_room_entry(node: &NodeId, room: &str) -> String {
    // Use the name as peers know it.
    [node.as_str(), "\0", room].concat()
}

/// Splits a value at its first zero byte into a node name and the rest.
fn split_node(value: &Bytes) -> (String, Bytes) {
    let end = value
        .iter()
        .position(|byte| *byte == 0)
        .unwrap_or(value.len());
    (
        lossy_string(&value[..end]),
        value.slice((end + 1).min(value.len())..),
    )
}

/// Decodes a stored name. This module writes only valid UTF-8.
pub(super) fn lossy_string(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}
