//! Execution of [`Emitter`](crate::Emitter) commands on Socket.IO clients. These are the same commands that
//! [`Rooms`](crate::Rooms) nodes receive.

use std::sync::Arc;

use bytes::Bytes;
use socketioxide_core::adapter::{BroadcastFlags, BroadcastOptions, Room, SocketEmitter};
use socketioxide_core::packet::Packet;
use socketioxide_core::parser::Parse as _;

use super::HeadcountAdapter;
use super::event::Event;
use crate::game::rooms::{Choice, Done, Order};
use crate::rpc::{Incoming, envelope};

impl<E: SocketEmitter> HeadcountAdapter<E> {
    /// Executes an emitter's command on the local clients.
    pub(super) fn obey(self: Arc<Self>, order: Incoming) {
        let done = match self.try_to_obey(&order.value) {
            Ok(clients) => Done { sockets: clients as u64, ..Done::default() },
            Err(reason) => Done { failures: vec![reason], ..Done::default() },
        };
        order.owed.give(envelope::seal(&done).into());
    }

    fn try_to_obey(&self, order: &Bytes) -> Result<usize, String> {
        let (order, payload) = envelope::open::<Order>(order).map_err(|error| error.to_string())?;
        let (Order::Packet { choice, .. }
        | Order::Ask { choice, .. }
        | Order::Join { choice, .. }
        | Order::Leave { choice, .. }
        | Order::Disconnect { choice }) = &order;
        let Some(mut options) = options(choice) else { return Ok(0) };
        let clients = self.local.sockets(options.clone()).len();
        if clients == 0 {
            return Ok(0);
        }
        match order {
            Order::Packet { volatile, .. } => {
                if volatile {
                    options.add_flag(BroadcastFlags::Volatile);
                }
                // A slow or disconnected client is not an error for the emitter.
                let _ = self.local.broadcast(self.event(&payload)?, options);
            }
            Order::Join { rooms, .. } => self.join_here(options, names(rooms)),
            Order::Leave { rooms, .. } => self.local.del_sockets(options, names(rooms)),
            Order::Disconnect { .. } => drop(self.local.disconnect_socket(options)),
            Order::Ask { .. } => return Err("Socket.IO clients cannot send acknowledgements to an emitter".to_owned()),
        }
        Ok(clients)
    }

    fn event(&self, payload: &Bytes) -> Result<Packet, String> {
        let Event { name, arguments } = Event::read(payload)?;
        let value = self.local.parser().encode_value(&arguments, Some(&name));
        Ok(Packet::event(self.local.path().clone(), value.map_err(|error| error.to_string())?))
    }
}

/// Converts a selection for `socketioxide`. Returns `None` for an empty room list, which it would treat as all clients.
fn options(choice: &Choice) -> Option<BroadcastOptions> {
    let mut options = BroadcastOptions::default();
    options.add_flag(BroadcastFlags::Broadcast);
    options.except = names(choice.except.clone()).into();
    if let Some(rooms) = &choice.to {
        options.rooms = names(rooms.clone()).into();
        return Some(options).filter(|_| !rooms.is_empty());
    }
    Some(options)
}

fn names(rooms: Vec<String>) -> Vec<Room> {
    rooms.into_iter().map(Room::from).collect()
}
