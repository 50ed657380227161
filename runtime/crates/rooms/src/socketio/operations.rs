//! Joins, leaves and disconnects of Socket.IO clients, in the [order](crate::rooms::operation_order)
//! of their stamps.

use std::collections::BTreeMap;
use std::time::Duration;

use headcount_cluster::WallMs;
use socketioxide_core::Sid;
use socketioxide_core::adapter::errors::SocketError;
use socketioxide_core::adapter::{BroadcastFlags, BroadcastOptions, SocketEmitter};

use super::HeadcountAdapter;
use super::command::Operation;
use crate::rooms::operation_order::{Move, RETENTION, supersedes};

/// When clients connected. `socketioxide` does not report that to an adapter, so the list of clients
/// is polled during an outage, which is when operations can be late.
#[derive(Debug, Default)]
pub(super) struct Connections {
    polled_at: Option<WallMs>,
    /// For each client of the last poll, the last poll at which it was not connected.
    absent_at: BTreeMap<Sid, Option<WallMs>>,
}

impl Connections {
    fn handle_poll(&mut self, clients: Vec<Sid>, now: WallMs) {
        let absent_at = clients.into_iter().map(|id| (id, self.absent_at(id)));
        self.absent_at = absent_at.collect();
        self.polled_at = Some(now);
    }

    /// A time before the client connected, if one is known.
    fn absent_at(&self, client: Sid) -> Option<WallMs> {
        self.absent_at.get(&client).map_or(self.polled_at, |it| *it)
    }
}

impl<E: SocketEmitter> HeadcountAdapter<E> {
    /// Notes the connected clients during an outage, and forgets them some time after it.
    pub(super) fn poll_connections(&self, has_stalled: bool) {
        let Some(now) = self.dispatcher.cluster_time() else {
            return;
        };
        let mut connections = self.connections.lock();
        let is_old = |at| Duration::from_millis(now.since_ms(at)) > RETENTION;
        if has_stalled || self.dispatcher.is_holding() {
            let mut all = BroadcastOptions::default();
            all.add_flag(BroadcastFlags::Broadcast);
            connections.handle_poll(self.local.sockets(all), now);
        } else if connections.polled_at.is_some_and(is_old) {
            *connections = Connections::default();
        }
    }

    /// Applies an operation to the selected local clients, unless a newer one supersedes it.
    pub(super) fn apply(
        &self,
        options: &BroadcastOptions,
        operation: &Operation,
        stamp: Option<WallMs>,
    ) -> Result<(), Vec<SocketError>> {
        // `sockets` would list any client that is selected by id, even a remote one.
        let selected = self.local.fetch_sockets(options.clone());
        let mut clients: Vec<Sid> = selected.iter().map(|it| it.id).collect();
        if let Some((stamp, now)) = stamp.zip(self.dispatcher.cluster_time()) {
            let connections = self.connections.lock();
            clients.retain(|id| !supersedes(connections.absent_at(*id), stamp, now));
        }
        match operation {
            Operation::Join(rooms) => {
                for room in rooms {
                    for client in self.admit(Move::Join, room, &clients, stamp) {
                        self.local.add_all(client, room.clone());
                    }
                }
            }
            Operation::Leave(rooms) => {
                let has_exceptions = !options.except.is_empty() || options.sid.is_some();
                for room in rooms {
                    let kind = Move::leave(room, &options.rooms, has_exceptions);
                    for client in self.admit(kind, room, &clients, stamp) {
                        self.local.del(client, room.clone());
                    }
                }
            }
            Operation::Disconnect => {
                let disconnect = |id| {
                    self.local
                        .disconnect_socket(BroadcastOptions::new(id))
                        .err()
                };
                let errors: Vec<_> = clients
                    .into_iter()
                    .filter_map(disconnect)
                    .flatten()
                    .collect();
                if !errors.is_empty() {
                    return Err(errors);
                }
            }
        }
        Ok(())
    }

    fn admit(&self, kind: Move, room: &str, clients: &[Sid], stamp: Option<WallMs>) -> Vec<Sid> {
        let Some((stamp, now)) = stamp.zip(self.dispatcher.cluster_time()) else {
            return clients.to_vec();
        };
        self.moves.lock().admit(kind, room, clients, stamp, now)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_client_has_connected_after_the_last_poll_that_lacks_it() {
        let [old, new, newest] = [Sid::new(), Sid::new(), Sid::new()];
        let mut connections = Connections::default();
        assert_eq!(connections.absent_at(old), None);
        connections.handle_poll(vec![old], WallMs(1));
        connections.handle_poll(vec![old], WallMs(2));
        connections.handle_poll(vec![old, new], WallMs(3));
        connections.handle_poll(vec![old, new], WallMs(4));
        assert_eq!(
            [old, new, newest].map(|id| connections.absent_at(id)),
            [None, Some(WallMs(2)), Some(WallMs(4))]
        );
    }
}
