//! Which rooms come and go, and which sockets join and leave them.
//!
//! The stream keeps what it has told, so that a reader which was too slow for the watch below gets the difference and
//! never a gap.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::fmt;

use headcount_presence::{ChangeKind, Error, Watch, WatchEvent, Watching as _};

use super::directory::{Directory, Store, text};

/// A change of a room, on whichever node.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum RoomChange {
    /// The room has its first socket, which joins it next.
    Created {
        /// Its name.
        room: String,
    },
    /// A socket has joined.
    Joined {
        /// The room.
        room: String,
        /// The socket's id.
        socket: String,
    },
    /// A socket has left, was disconnected, or its node has died.
    Left {
        /// The room.
        room: String,
        /// The socket's id.
        socket: String,
    },
    /// The last socket has left.
    Deleted {
        /// Its name.
        room: String,
    },
}

/// How rooms change, on all nodes: a stream that begins with the rooms that are there. It ends with the node.
pub struct RoomChanges {
    watch: Watch,
    prefix: usize,
    rooms: BTreeMap<String, BTreeSet<String>>,
    ready: VecDeque<RoomChange>,
}

impl RoomChanges {
    pub(super) async fn follow(directory: &Directory) -> Result<Self, Error> {
        let prefix = &directory.keys.rooms;
        let watch = match &directory.store {
            Store::Cluster(presence) => presence.watch_prefix(prefix).await?,
            #[cfg(feature = "redis")]
            Store::Redis(presence, _) => return Err(presence.cannot_be_watched()),
        };
        let mut changes = Self { watch, prefix: prefix.len(), rooms: BTreeMap::new(), ready: VecDeque::new() };
        changes.catch_up()?;
        Ok(changes)
    }

    /// The next change; `None` when the node has ended. Safe to cancel: no change is lost.
    pub async fn recv(&mut self) -> Option<RoomChange> {
        loop {
            if let Some(change) = self.ready.pop_front() {
                return Some(change);
            }
            match self.watch.recv().await? {
                WatchEvent::Change(change) => {
                    let Some(socket) = change.field.as_deref().map(text) else { continue };
                    let room = text(&change.key[self.prefix..]);
                    match change.kind {
                        ChangeKind::Added => self.joined(room, socket),
                        ChangeKind::Removed | ChangeKind::Expired => self.left(&room, socket),
                        _ => {}
                    }
                }
                // Changes were dropped: what is there now tells them too.
                _ => self.catch_up().ok()?,
            }
        }
    }

    /// Tells the difference between what is there and what was told.
    fn catch_up(&mut self) -> Result<(), Error> {
        let mut there: BTreeMap<String, BTreeSet<String>> = BTreeMap::new();
        for change in self.watch.current()? {
            if let Some(socket) = change.field.as_deref().map(text) {
                there.entry(text(&change.key[self.prefix..])).or_default().insert(socket);
            }
        }
        let told = self.rooms.clone();
        for (room, sockets) in &told {
            let now = there.get(room);
            for socket in sockets.iter().filter(|socket| now.is_none_or(|now| !now.contains(*socket))) {
                self.left(room, socket.clone());
            }
        }
        for (room, sockets) in there {
            for socket in sockets {
                self.joined(room.clone(), socket);
            }
        }
        Ok(())
    }

    fn joined(&mut self, room: String, socket: String) {
        let sockets = self.rooms.entry(room.clone()).or_default();
        if sockets.is_empty() {
            self.ready.push_back(RoomChange::Created { room: room.clone() });
        }
        if sockets.insert(socket.clone()) {
            self.ready.push_back(RoomChange::Joined { room, socket });
        }
    }

    fn left(&mut self, room: &str, socket: String) {
        let Some(sockets) = self.rooms.get_mut(room) else { return };
        if sockets.remove(&socket) {
            self.ready.push_back(RoomChange::Left { room: room.to_owned(), socket });
        }
        if sockets.is_empty() {
            self.rooms.remove(room);
            self.ready.push_back(RoomChange::Deleted { room: room.to_owned() });
        }
    }
}

impl fmt::Debug for RoomChanges {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("RoomChanges").field("rooms", &self.rooms.len()).finish_non_exhaustive()
    }
}
