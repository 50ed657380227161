//! Execution of [`Emitter`](crate::Emitter) commands on Socket.IO clients. These are the same
//! commands that [`Rooms`](crate::Rooms) nodes receive.

use std::sync::Arc;

use bytes::Bytes;
use socketioxide_core::adapter::errors::SocketError;
use socketioxide_core::adapter::{BroadcastFlags, BroadcastOptions, Room, SocketEmitter};
use socketioxide_core::packet::Packet;
use socketioxide_core::parser::Parse as _;

use super::HeadcountAdapter;
use super::command::Operation;
use super::event::EmitterEvent;
use crate::rooms::{CommandResult, RoomCommand, SocketFilter, decode_stamp};
use headcount_rpc::{IncomingRequest, envelope};

impl<E: SocketEmitter> HeadcountAdapter<E> {
    /// Executes an emitter's command on the local clients.
    pub(super) fn handle_emitter_command(
        self: Arc<Self>,
        incoming: IncomingRequest,
    ) -> Vec<SocketError> {
        let (mut result, mut errors) = (CommandResult::default(), Vec::new());
        match self.execute_emitter_command(&incoming.value) {
            // A slow or disconnected client is not an error for the emitter.
            Ok((clients, unreached)) => (result.sockets, errors) = (clients as u64, unreached),
            Err(reason) => result.failures.push(reason),
        }
        (incoming.responder.resumable()).reply(envelope::encode(&result).into());
        errors
    }

    /// Returns the number of selected clients, and the errors of those that it did not reach.
    fn execute_emitter_command(
        &self,
        command: &Bytes,
    ) -> Result<(usize, Vec<SocketError>), String> {
        let (command, tail) =
            envelope::decode::<RoomCommand>(command).map_err(|error| error.to_string())?;
        let Some(mut options) = broadcast_options(command.filter()) else {
            return Ok((0, Vec::new()));
        };
        let clients = self.local.sockets(options.clone()).len();
        let apply = |operation| self.apply(&options, &operation, decode_stamp(&tail));
        let sent = match command {
            RoomCommand::Packet { .. } if clients == 0 => Ok(()),
            RoomCommand::Packet { volatile, .. } => {
                if volatile {
                    options.add_flag(BroadcastFlags::Volatile);
                }
                self.local.broadcast(self.event_packet(&tail)?, options)
            }
            RoomCommand::Join { rooms, .. } => apply(Operation::Join(to_rooms(rooms))),
            RoomCommand::Leave { rooms, .. } => apply(Operation::Leave(to_rooms(rooms))),
            RoomCommand::Disconnect { .. } => apply(Operation::Disconnect),
            RoomCommand::Ask { .. } => {
                return Err(
                    "Socket.IO clients cannot send acknowledgements to an emitter".to_owned(),
                );
            }
        };
        Ok((clients, sent.err().unwrap_or_default()))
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
        return (!rooms.is_empty()).then_some(options);
    }
    Some(options)
}

fn to_rooms(rooms: Vec<String>) -> Vec<Room> {
    rooms.into_iter().map(Room::from).collect()
}
