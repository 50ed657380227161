//! Room change stream: creation and deletion of rooms, and joins and leaves of sockets.
//!
//! The stream remembers the state that it has reported. If a slow reader overflows the underlying
//! watch, the reader receives the difference between the reported state and the current state,
//! instead of a gap.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::fmt;
use std::pin::Pin;
use std::sync::mpsc::TryRecvError;
use std::task::{Context, Poll, ready};

use futures::{Stream, StreamExt as _};
use headcount_cluster::platform::executor;
use headcount_presence::{ChangeKind, Error, Watch, WatchEvent, Watching as _};

use super::directory::{Directory, DirectoryStore, lossy_string};

/// A change to a room, on any node.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum RoomChange {
    /// The room was created. A `Joined` event for its first socket follows.
    Created {
        /// The room's name.
        room: String,
    },
    /// A socket has joined.
    Joined {
        /// The room.
        room: String,
        /// The socket's id.
        socket: String,
    },
    /// A socket left the room or disconnected, or its node failed.
    Left {
        /// The room.
        room: String,
        /// The socket's id.
        socket: String,
    },
    /// The last socket has left.
    Deleted {
        /// The room's name.
        room: String,
    },
}

/// A stream of room changes on all nodes. It starts with the existing rooms and ends when the node
/// stops.
pub struct RoomChanges {
    watch: Watch,
    prefix_len: usize,
    rooms: BTreeMap<String, BTreeSet<String>>,
    pending: VecDeque<RoomChange>,
}

impl RoomChanges {
    pub(super) async fn open(directory: &Directory) -> Result<Self, Error> {
        let prefix = &directory.keys.rooms;
        let watch = match &directory.store {
            DirectoryStore::Cluster(presence) => presence.watch_prefix(prefix).await?,
            #[cfg(feature = "redis")]
            DirectoryStore::Redis(presence, _) => return Err(presence.watch_unsupported()),
        };
        let mut changes = Self {
            watch,
            prefix_len: prefix.len(),
            rooms: BTreeMap::new(),
            pending: VecDeque::new(),
        };
        changes.catch_up()?;
        Ok(changes)
    }

    /// Returns the next change, or `None` once the node has stopped. Cancel safe: no change is
    /// lost.
    pub async fn recv(&mut self) -> Option<RoomChange> {
        self.next().await
    }

    /// Like [`recv`](Self::recv), but never waits.
    ///
    /// # Errors
    /// `Empty` if nothing has arrived yet, and `Disconnected` once the stream has ended.
    pub fn try_recv(&mut self) -> Result<RoomChange, TryRecvError> {
        executor::try_recv(self)
    }

    /// Queues the difference between the current state and the state reported so far.
    fn catch_up(&mut self) -> Result<(), Error> {
        let mut current: BTreeMap<String, BTreeSet<String>> = BTreeMap::new();
        for change in self.watch.current()? {
            if let Some(socket) = change.field.as_deref().map(lossy_string) {
                current
                    .entry(lossy_string(&change.key[self.prefix_len..]))
                    .or_default()
                    .insert(socket);
            }
        }
        let reported = self.rooms.clone();
        for (room, sockets) in &reported {
            let now = current.get(room);
            for socket in sockets
                .iter()
                .filter(|socket| now.is_none_or(|now| !now.contains(*socket)))
            {
                self.left(room, socket.clone());
            }
        }
        for (room, sockets) in current {
            for socket in sockets {
                self.joined(room.clone(), socket);
            }
        }
        Ok(())
    }

    fn joined(&mut self, room: String, socket: String) {
        let sockets = self.rooms.entry(room.clone()).or_default();
        if sockets.is_empty() {
            self.pending
                .push_back(RoomChange::Created { room: room.clone() });
        }
        if sockets.insert(socket.clone()) {
            self.pending.push_back(RoomChange::Joined { room, socket });
        }
    }

    fn left(&mut self, room: &str, socket: String) {
        let Some(sockets) = self.rooms.get_mut(room) else {
            return;
        };
        if sockets.remove(&socket) {
            self.pending.push_back(RoomChange::Left {
                room: room.to_owned(),
                socket,
            });
        }
        if sockets.is_empty() {
            self.rooms.remove(room);
            self.pending.push_back(RoomChange::Deleted {
                room: room.to_owned(),
            });
        }
    }
}

impl Stream for RoomChanges {
    type Item = RoomChange;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        loop {
            if let Some(change) = self.pending.pop_front() {
                return Poll::Ready(Some(change));
            }
            match ready!(self.watch.poll_next_unpin(context)) {
                Some(WatchEvent::Change(change)) => {
                    let Some(socket) = change.field.as_deref().map(lossy_string) else {
                        continue;
                    };
                    let room = lossy_string(&change.key[self.prefix_len..]);
                    match change.kind {
                        ChangeKind::Added => self.joined(room, socket),
                        ChangeKind::Removed | ChangeKind::Expired => self.left(&room, socket),
                        _ => {}
                    }
                }
                // Changes were dropped, so derive them from the current state.
                Some(_) if self.catch_up().is_ok() => {}
                _ => return Poll::Ready(None),
            }
        }
    }
}

impl fmt::Debug for RoomChanges {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("RoomChanges")
            .field("rooms", &self.rooms.len())
            .finish_non_exhaustive()
    }
}
