//! In-memory index of the local sockets, by id and by room.
//!
//! It performs no I/O and only moves handles, because callers access it under a lock.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, OnceLock};

use headcount_cluster::WallMs;
use headcount_presence::DisconnectReason;
use headcount_presence::pubsub::Mailbox;

use super::command::SocketFilter;
use super::session::SocketSession;
use super::socket::SocketEvent;

/// A socket of this node.
#[derive(Debug, Clone)]
pub(super) struct LocalSocket {
    pub(super) id: Arc<str>,
    pub(super) mailbox: Arc<Mailbox<SocketEvent>>,
    /// The session that owns the socket's entries.
    pub(super) session: SocketSession,
    /// Whether the socket receives `Moved` events.
    pub(super) wants_moves: bool,
    /// The cluster time at which the client began to connect, if that is known.
    pub(super) connected_at: Option<WallMs>,
    /// Set before the mailbox is closed.
    pub(super) disconnect_reason: Arc<OnceLock<DisconnectReason>>,
}

impl LocalSocket {
    /// Notifies the socket that it was added to or removed from rooms.
    pub(super) fn notify_moved(&self, joined: bool, rooms: &[String]) {
        if self.wants_moves {
            self.mailbox.push(SocketEvent::Moved {
                joined,
                rooms: rooms.to_vec(),
            });
        }
    }
}

#[derive(Debug)]
struct SocketEntry {
    socket: LocalSocket,
    rooms: BTreeSet<Arc<str>>,
}

#[derive(Debug, Default)]
struct Room {
    sockets: BTreeSet<u64>,
    /// The interest version with which peers confirm that they send its packets here. Only an awaited
    /// join asks for that.
    version: Option<u64>,
}

/// The local sockets of one namespace, numbered in connection order.
#[derive(Debug, Default)]
pub(super) struct LocalSockets {
    entries: BTreeMap<u64, SocketEntry>,
    by_id: BTreeMap<Arc<str>, u64>,
    rooms: BTreeMap<Arc<str>, Room>,
    last_number: u64,
}

impl LocalSockets {
    /// Adds a socket. Returns whether it is the first, or `None` if its id is in use.
    pub(super) fn add(&mut self, socket: LocalSocket) -> Option<bool> {
        if self.by_id.contains_key(&socket.id) {
            return None;
        }
        self.last_number += 1;
        self.by_id.insert(Arc::clone(&socket.id), self.last_number);
        self.entries.insert(
            self.last_number,
            SocketEntry {
                socket,
                rooms: BTreeSet::new(),
            },
        );
        Some(self.entries.len() == 1)
    }

    /// Removes a socket if it has this mailbox; another socket may have reused the id. Returns the
    /// socket and the rooms that no longer have a local socket.
    pub(super) fn remove(
        &mut self,
        id: &str,
        mailbox: &Arc<Mailbox<SocketEvent>>,
    ) -> Option<(LocalSocket, Vec<Arc<str>>)> {
        let number = *self.by_id.get(id)?;
        if !Arc::ptr_eq(&self.entries.get(&number)?.socket.mailbox, mailbox) {
            return None;
        }
        self.by_id.remove(id);
        let SocketEntry { socket, rooms } = self.entries.remove(&number)?;
        Some((
            socket,
            rooms
                .into_iter()
                .filter(|room| self.leave_room(number, room))
                .collect(),
        ))
    }

    pub(super) fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    /// Adds a socket to rooms. Returns the rooms that had no local socket before, or `None` if the
    /// socket does not exist.
    pub(super) fn join(&mut self, id: &str, rooms: &[String]) -> Option<Vec<Arc<str>>> {
        let number = *self.by_id.get(id)?;
        let entry = self.entries.get_mut(&number)?;
        let mut new = Vec::new();
        for room in rooms {
            let slot = self.rooms.entry(room.as_str().into());
            // The sockets of a room share its name.
            let room = Arc::clone(slot.key());
            let sockets = &mut slot.or_default().sockets;
            if sockets.is_empty() {
                new.push(Arc::clone(&room));
            }
            sockets.insert(number);
            entry.rooms.insert(room);
        }
        Some(new)
    }

    /// Removes a socket from rooms. Returns the rooms that no longer have a local socket, or `None`
    /// if the socket does not exist.
    pub(super) fn leave(&mut self, id: &str, rooms: &[String]) -> Option<Vec<Arc<str>>> {
        let number = *self.by_id.get(id)?;
        let entry = self.entries.get_mut(&number)?;
        let left: Vec<Arc<str>> = rooms
            .iter()
            .filter_map(|room| entry.rooms.take(&**room))
            .collect();
        Some(
            left.into_iter()
                .filter(|room| self.leave_room(number, room))
                .collect(),
        )
    }

    /// The interest version that confirms all of these rooms. Those without one share the result of
    /// `announce`.
    pub(super) fn version_of(&mut self, rooms: &[String], announce: impl Fn() -> u64) -> u64 {
        let (mut announced, mut latest) = (None, 0);
        for name in rooms {
            if let Some(room) = self.rooms.get_mut(name.as_str()) {
                let announce = || *announced.get_or_insert_with(&announce);
                latest = latest.max(*room.version.get_or_insert_with(announce));
            }
        }
        latest
    }

    pub(super) fn get(&self, id: &str) -> Option<&LocalSocket> {
        let number = self.by_id.get(id)?;
        self.entries.get(number).map(|entry| &entry.socket)
    }

    /// Whether a socket has joined a room.
    pub(super) fn is_in(&self, id: &str, room: &str) -> bool {
        let entry = self
            .by_id
            .get(id)
            .and_then(|number| self.entries.get(number));
        entry.is_some_and(|entry| entry.rooms.contains(room))
    }

    /// The rooms that a socket has joined.
    pub(super) fn rooms_of(&self, id: &str) -> Vec<String> {
        let entry = self
            .by_id
            .get(id)
            .and_then(|number| self.entries.get(number));
        entry
            .into_iter()
            .flat_map(|entry| &entry.rooms)
            .map(ToString::to_string)
            .collect()
    }

    fn leave_room(&mut self, number: u64, room: &str) -> bool {
        let Some(Room { sockets, .. }) = self.rooms.get_mut(room) else {
            return false;
        };
        sockets.remove(&number);
        let is_empty = sockets.is_empty();
        if is_empty {
            self.rooms.remove(room);
        }
        is_empty
    }

    /// Calls `visit` once for each selected socket.
    pub(super) fn for_each<'a>(
        &'a self,
        filter: &SocketFilter,
        mut visit: impl FnMut(&'a LocalSocket),
    ) {
        let excepted: BTreeSet<u64> = filter
            .except
            .iter()
            .flat_map(|room| self.in_room(room))
            .collect();
        let mut visit = |number: u64| {
            if !excepted.contains(&number) {
                visit(&self.entries[&number].socket);
            }
        };
        match filter.to.as_deref() {
            None => self.entries.keys().copied().for_each(visit),
            Some([room]) => self.in_room(room).for_each(visit),
            Some(rooms) => rooms
                .iter()
                .flat_map(|room| self.in_room(room))
                .collect::<BTreeSet<_>>()
                .into_iter()
                .for_each(&mut visit),
        }
    }

    /// The sockets in a room, including the socket whose id is the room's name.
    fn in_room(&self, room: &str) -> impl Iterator<Item = u64> {
        let named = self.by_id.get(room).copied();
        let joined = self.rooms.get(room).into_iter();
        let joined = joined.flat_map(|room| &room.sockets).copied();
        named
            .into_iter()
            .chain(joined.filter(move |number| Some(*number) != named))
    }
}
