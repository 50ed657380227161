//! Where the rows of a namespace stand, and how a socket's are written.
//!
//! | in a cluster, behind `headcount:rooms:<namespace>` and a zero byte | over a Redis | holds |
//! |---|---|---|
//! | `i` | `headcount:sockets:1:<key>` | a hash: the id of each socket, with its node and its data |
//! | `r<room>` | `<key>#<room>` | the set of the sockets that have joined it |
//! | `s<socket>` | `<key>#<socket>` | the set of the rooms that it has joined |
//! | `n` | none | a set: each room that a node has a socket in, behind that node's name; an empty room stands for any socket |
//!
//! Over a Redis the sets are those of socket.io-redis, and `<key>` is its option of that name, with the namespace
//! behind it unless that is `/`. There the sets of rooms and of sockets have names in common, so a room that has a
//! socket's id as a name has no set of its own.
//!
//! All but the last belong to the sockets' sessions, the last to the node. So a disconnected socket's rows go in one
//! step, and a dead node's are hidden or swept. A socket is also in the room that has its id as a name, which needs no
//! row.

use futures::future::{try_join, try_join_all};
use headcount_presence::{Error, Presence};

/// What the keys of all namespaces begin with in a cluster.
const PREFIX: &str = "headcount:rooms:";

/// What stands before `<key>` in the name of the only hash that socket.io-redis does not have. The number is the
/// version of its values.
#[cfg(feature = "redis")]
const SOCKETS: &str = "headcount:sockets:1:";

/// Rooms whose rows are written without waiting for each other. Redis does nothing else while it takes one write.
const AT_A_TIME: usize = 30;

/// The names of a namespace's keys.
#[derive(Debug)]
pub(super) struct Keys {
    pub(super) sockets: String,
    /// What the keys of rooms begin with.
    pub(super) rooms: String,
    rooms_of: String,
    pub(super) places: String,
}

/// What is new about a socket.
#[derive(Debug)]
pub(super) enum Change {
    /// Its row in the hash of all.
    Row(Vec<u8>),
    Joined(Vec<String>),
    Left(Vec<String>),
}

impl Keys {
    pub(super) fn in_cluster(namespace: &str) -> Self {
        let key = |kind| format!("{PREFIX}{namespace}\0{kind}");
        Self { sockets: key("i"), rooms: key("r"), rooms_of: key("s"), places: key("n") }
    }

    #[cfg(feature = "redis")]
    pub(super) fn over_redis(key: &str, namespace: &str) -> Self {
        // A `#` ends the namespace.
        let namespace = if namespace == "/" { "" } else { &namespace.replace('%', "%25").replace('#', "%23") };
        let sets = format!("{key}{namespace}#");
        let sockets = format!("{SOCKETS}{key}{namespace}");
        Self { sockets, rooms: sets.clone(), rooms_of: sets, places: String::new() }
    }

    /// The set of the sockets in a room.
    pub(super) fn room(&self, room: &str) -> String {
        format!("{}{room}", self.rooms)
    }

    /// The set of the rooms of a socket.
    pub(super) fn rooms_of(&self, socket: &str) -> String {
        format!("{}{socket}", self.rooms_of)
    }

    /// Whether a room's set may have the key of a socket's.
    pub(super) fn are_shared(&self) -> bool {
        self.rooms == self.rooms_of
    }

    /// Writes a change of a socket to the rows of its session.
    pub(super) async fn write(&self, session: &impl Presence, id: &str, change: &Change) -> Result<(), Error> {
        match change {
            Change::Row(value) => session.hset(&self.sockets, id, value).await.map(drop),
            Change::Joined(rooms) => {
                for rooms in rooms.chunks(AT_A_TIME) {
                    let joined = rooms.iter().map(|room| session.sadd(self.room(room), id));
                    try_join(session.sadd(self.rooms_of(id), rooms), try_join_all(joined)).await?;
                }
                Ok(())
            }
            Change::Left(rooms) => {
                for rooms in rooms.chunks(AT_A_TIME) {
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
    fn equal_rooms_of_two_namespaces_have_two_keys() {
        let key = |namespace, room| Keys::over_redis("socket.io", namespace).room(room);
        assert_eq!(key("/", "red"), "socket.io#red");
        assert_eq!(key("/chat", "red"), "socket.io/chat#red");
        assert_ne!(key("/a", "b#red"), key("/a#b", "red"));
        assert_ne!(key("/a%23b", "red"), key("/a#b", "red"));
    }
}
