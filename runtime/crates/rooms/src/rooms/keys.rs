//! Key layout of a namespace, and the writes that store a socket's entries.
//!
//! | in a cluster, after `headcount:rooms:<namespace>` and a zero byte | with Redis | content |
//! |---|---|---|
//! | `i` | `headcount:sockets:1:<key>` | a hash: the id of each socket, with its node and its data |
//! | `r<room>` | `<key>#<room>` | the set of the sockets that have joined it |
//! | `s<socket>` | `<key>#<socket>` | the set of the rooms that it has joined |
//! | `n` | none | a set: the (node, room) pairs that have sockets; an empty room name means any socket |
//!
//! With the Redis backend, the sets are those of socket.io-redis. `<key>` is that adapter's `key`
//! option, followed by the namespace unless the namespace is `/`. In that layout, room sets and
//! socket sets share one key space, so a room named after a socket's id has no set of its own.
//!
//! Entries in the `n` key are owned by the node, and all others by the sockets' sessions. A
//! disconnected socket's entries are therefore removed in one step, and a failed node's entries are
//! hidden (in a cluster) or removed by another node (with Redis). A socket is also implicitly in
//! the room named after its id, which needs no entry.

use futures::future::{try_join, try_join_all};
use headcount_presence::types::reserved_keys::ROOMS_PREFIX;
#[cfg(feature = "redis")]
use headcount_presence::types::reserved_keys::SOCKETS_PREFIX;
use headcount_presence::{Error, Presence};

/// How many rooms are written concurrently. Bounded because Redis serves no other client during a
/// write.
const MAX_ROOMS_PER_WRITE: usize = 30;

/// The names of a namespace's keys.
#[derive(Debug)]
pub(super) struct NamespaceKeys {
    pub(super) sockets: String,
    /// The prefix of the rooms' keys.
    pub(super) rooms: String,
    rooms_of: String,
    pub(super) node_rooms: String,
}

/// A change to a socket's entries.
#[derive(Debug)]
pub(super) enum SocketChange {
    /// A new value for the socket's field in the sockets hash.
    Entry(Vec<u8>),
    Joined(Vec<String>),
    Left(Vec<String>),
}

impl NamespaceKeys {
    pub(super) fn for_cluster(namespace: &str) -> Self {
        let key = |kind| format!("{ROOMS_PREFIX}{namespace}\0{kind}");
        Self {
            sockets: key("i"),
            rooms: key("r"),
            rooms_of: key("s"),
            node_rooms: key("n"),
        }
    }

    #[cfg(feature = "redis")]
    pub(super) fn for_redis(key: &str, namespace: &str) -> Self {
        // Escape `#`, which terminates the namespace.
        let namespace = if namespace == "/" {
            ""
        } else {
            &namespace.replace('%', "%25").replace('#', "%23")
        };
        let sets = format!("{key}{namespace}#");
        let sockets = format!("{SOCKETS_PREFIX}{key}{namespace}");
        Self {
            sockets,
            rooms: sets.clone(),
            rooms_of: sets,
            node_rooms: String::new(),
        }
    }

    /// The key of the set of sockets in a room.
    pub(super) fn room(&self, room: &str) -> String {
        [&self.rooms, room].concat()
    }

    /// The key of the set of rooms that a socket has joined.
    pub(super) fn rooms_of(&self, socket: &str) -> String {
        format!("{}{socket}", self.rooms_of)
    }

    /// Whether a room's set and a socket's set can have the same key.
    pub(super) fn has_shared_prefix(&self) -> bool {
        self.rooms == self.rooms_of
    }

    /// Writes a change through the socket's session.
    pub(super) async fn write(
        &self,
        session: &impl Presence,
        id: &str,
        change: &SocketChange,
    ) -> Result<(), Error> {
        match change {
            SocketChange::Entry(value) => session.hset(&self.sockets, id, value).await.map(drop),
            SocketChange::Joined(rooms) => {
                for rooms in rooms.chunks(MAX_ROOMS_PER_WRITE) {
                    let joined = rooms.iter().map(|room| session.sadd(self.room(room), id));
                    try_join(session.sadd(self.rooms_of(id), rooms), try_join_all(joined)).await?;
                }
                Ok(())
            }
            SocketChange::Left(rooms) => {
                for rooms in rooms.chunks(MAX_ROOMS_PER_WRITE) {
                    let left = rooms.iter().map(|room| session.srem(self.room(room), id));
                    try_join(session.srem(self.rooms_of(id), rooms), try_join_all(left)).await?;
                }
                Ok(())
            }
        }
    }
}

#[cfg(all(test, feature = "redis"))]
mod tests {
    use super::*;

    #[test]
    fn rooms_in_different_namespaces_have_different_keys() {
        let key = |namespace, room| NamespaceKeys::for_redis("socket.io", namespace).room(room);
        assert_eq!(key("/", "red"), "socket.io#red");
        assert_eq!(key("/chat", "red"), "socket.io/chat#red");
        assert_ne!(key("/a", "b#red"), key("/a#b", "red"));
        assert_ne!(key("/a%23b", "red"), key("/a#b", "red"));
    }
}
