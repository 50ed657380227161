//! Execution of [`Emitter`](crate::Emitter) commands on Socket.IO clients. These are the same
//! commands that [`Rooms`](crate::Rooms) nodes receive.

use std::sync::Arc;

use bytes::Bytes;
use socketioxide_core::adapter::{BroadcastFlags, BroadcastOptions, Room, SocketEmitter};
use socketioxide_core::packet::Packet;
use socketioxide_core::parser::Parse as _;

use super::HeadcountAdapter;
use super::event::EmitterEvent;
use crate::rooms::{CommandResult, RoomCommand, SocketFilter};
use headcount_rpc::{IncomingRequest, envelope};

impl<E: SocketEmitter> HeadcountAdapter<E> {
    /// Executes an emitter's command on the local clients.
    pub(super) fn handle_emitter_command(self: Arc<Self>, incoming: IncomingRequest) {
        let result = match self.execute_emitter_command(&incoming.value) {
            Ok(clients) => CommandResult {
                sockets: clients as u64,
                ..CommandResult::default()
            },
            Err(reason) => CommandResult {
                failures: vec![reason],
                ..CommandResult::default()
            },
        };
        incoming.responder.reply(envelope::encode(&result).into());
    }

    fn execute_emitter_command(&self, command: &Bytes) -> Result<usize, String> {
        let (command, payload) =
            envelope::decode::<RoomCommand>(command).map_err(|error| error.to_string())?;
        let (RoomCommand::Packet { filter, .. }
        | RoomCommand::Ask { filter, .. }
        | RoomCommand::Join { filter, .. }
        | RoomCommand::Leave { filter, .. }
        | RoomCommand::Disconnect { filter }) = &command;
        let Some(mut options) = broadcast_options(filter) else {
            return Ok(0);
        };
        let clients = self.local.sockets(options.clone()).len();
        if clients == 0 {
            return Ok(0);
        }
        match command {
            RoomCommand::Packet { volatile, .. } => {
                if volatile {
                    options.add_flag(BroadcastFlags::Volatile);
                }
                // A slow or disconnected client is not an error for the emitter.
                let _ = self.local.broadcast(self.event_packet(&payload)?, options);
            }
            RoomCommand::Join { rooms, .. } => self.join_local(options, to_rooms(rooms)),
            RoomCommand::Leave { rooms, .. } => self.local.del_sockets(options, to_rooms(rooms)),
            RoomCommand::Disconnect { .. } => drop(self.local.disconnect_socket(options)),
            RoomCommand::Ask { .. } => {
                return Err(
                    "Socket.IO clients cannot send acknowledgements to an emitter".to_owned(),
                );
            }
        }
        Ok(clients)
    }

    fn event_packet(&self, payload: &Bytes) -> Result<Packet, String> {
        let EmitterEvent { name, arguments } = EmitterEvent::parse(payload)?;
        let value = self.local.parser().encode_value(&arguments, Some(&name));
        Ok(Packet::event(
            self.local.path().clone(),
            value.map_err(|error| error.to_string())?,
        ))
    }
}

/// Converts a selection for `socketioxide`. Returns `None` for an empty room list, which it would
/// treat as all clients.
fn broadcast_options(filter: &SocketFilter) -> Option<BroadcastOptions> {
    let mut options = BroadcastOptions::default();
    options.add_flag(BroadcastFlags::Broadcast);
    options.except = to_rooms(filter.except.clone()).into();
    if let Some(rooms) = &filter.to {
        options.rooms = to_rooms(rooms.clone()).into();
        return Some(options).filter(|_| !rooms.is_empty());
    }
    Some(options)
}

fn to_rooms(rooms: Vec<String>) -> Vec<Room> {
    rooms.into_iter().map(Room::from).collect()
}
