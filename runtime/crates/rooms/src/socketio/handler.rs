//! Execution of other servers' commands on the local Socket.IO clients.

use std::sync::{Arc, Weak};
use std::time::Duration;

use futures::StreamExt as _;
use headcount_cluster::platform::executor;
use headcount_cluster::primitives::codec;
use serde::Serialize;
use socketioxide_core::adapter::{BroadcastOptions, Room, SocketEmitter};

use super::HeadcountAdapter;
use super::command::{AdapterCommand, encode};
use crate::rooms::Relay;
use crate::rooms::ack_collector::FIRST_INLINE_REPLY_ROUND;
use crate::rooms::command_queue::CommandQueue;
use headcount_rpc::transport::Recipients;
use headcount_rpc::{
    Dispatcher, IncomingRequest, ReceiverEvent, RequestReceiver, Responder, ServeError, Serving,
    envelope,
};

/// The retry interval while an earlier namespace with the same path is still closing.
const REOPEN_INTERVAL: Duration = Duration::from_millis(20);

impl<E: SocketEmitter> HeadcountAdapter<E> {
    /// Serves this namespace for other servers and for emitters, until it is closed.
    pub(super) fn serve(self: &Arc<Self>) -> impl Future<Output = ()> + use<E> {
        let (mut queue, enqueue) = CommandQueue::open(self.local.path().to_string());
        let queued = |execute: fn(Arc<Self>, IncomingRequest)| -> RequestReceiver {
            let enqueue = enqueue.clone();
            Arc::new(move |event| enqueue((execute, event)))
        };
        // Serve acknowledgements first, so that any server that can receive a command can also
        // route them.
        let receivers = [
            (self.acks_name(), Arc::clone(&self.rounds).receiver()),
            (self.name.clone(), queued(Self::receive)),
            (
                Relay::socketio_request_name(&self.namespace),
                queued(Self::handle_emitter_command),
            ),
        ];
        let (adapter, dispatcher) = (Arc::downgrade(self), Arc::clone(&self.dispatcher));
        async move {
            let mut serving = Vec::new();
            for (name, receiver) in receivers {
                serving.push(serve_with_retry(&dispatcher, &name, receiver).await);
            }
            while let Some(((execute, event), _)) = queue.next().await {
                // Socket.IO has no way to report a gap to clients.
                if let (Some(adapter), ReceiverEvent::Request(incoming)) =
                    (Weak::upgrade(&adapter), event)
                {
                    execute(adapter, incoming);
                }
            }
        }
    }

    fn acks_name(&self) -> String {
        format!("{}:acks", self.name)
    }

    /// Executes another server's command on the local clients.
    fn receive(self: Arc<Self>, incoming: IncomingRequest) {
        let IncomingRequest {
            from,
            value,
            responder,
            ..
        } = incoming;
        let command = match codec::decode_user(&value) {
            Ok(command) => command,
            Err(error) => {
                tracing::warn!(peer = %from, namespace = %self.local.path(), "a command from {from} was ignored: \
                    {error}");
                return;
            }
        };
        let sent = match command {
            AdapterCommand::Broadcast(options, packet) => self.local.broadcast(packet, options),
            AdapterCommand::Disconnect(options) => self.local.disconnect_socket(options),
            AdapterCommand::Join(options, rooms) => return self.join_local(options, rooms),
            AdapterCommand::Leave(options, rooms) => return self.local.del_sockets(options, rooms),
            AdapterCommand::Rooms(options) => {
                return send_reply(responder, &self.local.rooms(options));
            }
            AdapterCommand::Sockets(options) => {
                return send_reply(responder, &self.local.fetch_sockets(options));
            }
            AdapterCommand::BroadcastWithAck {
                options,
                packet,
                round,
                timeout_ms,
            } => {
                let acks = self.local.broadcast_with_ack(
                    packet,
                    options,
                    timeout_ms.map(Duration::from_millis),
                );
                return drop(executor::spawn(self.forward_acks(
                    acks,
                    Recipients::Nodes(vec![from]),
                    round,
                    responder,
                )));
            }
        };
        if let Err(errors) = sent {
            tracing::debug!(namespace = %self.local.path(), ?errors, "some clients did not receive a packet from \
                another server");
        }
    }

    /// Adds local sockets to rooms. `socketioxide` would add any socket that is selected by id,
    /// even a remote one, so this first checks that a selected socket is local.
    pub(super) fn join_local(&self, options: BroadcastOptions, rooms: Vec<Room>) {
        if !self.local.fetch_sockets(options.clone()).is_empty() {
            self.local.add_sockets(options, rooms);
        }
    }

    /// Forwards the acknowledgements of `clients` clients, then sends the final response.
    async fn forward_acks(
        self: Arc<Self>,
        (acks, mut clients): (E::AckStream, u32),
        to: Recipients,
        round: u64,
        responder: Responder,
    ) {
        let (mut acks, name) = (std::pin::pin!(acks), self.acks_name());
        while let Some(ack) = acks.next().await {
            clients -= 1;
            match encode(&ack, self.dispatcher.limits()) {
                Ok(ack) if clients == 0 && round >= FIRST_INLINE_REPLY_ROUND => {
                    return responder.reply(ack.into());
                }
                Ok(ack) => {
                    self.dispatcher
                        .send_one_way(&to, &name, &[&envelope::encode(&round), &ack]);
                }
                Err(error) => tracing::warn!(name, "an acknowledgement was dropped: {error}"),
            }
        }
        send_reply(responder, &());
    }
}

/// Serves a name for other servers, retrying while an earlier namespace with the same path still
/// holds it.
async fn serve_with_retry(
    dispatcher: &Arc<Dispatcher>,
    name: &str,
    receiver: RequestReceiver,
) -> Option<Serving> {
    loop {
        match dispatcher.serve(name, Arc::clone(&receiver)).await {
            Ok(serving) => return Some(serving),
            Err(ServeError::AlreadyServed { .. }) => executor::sleep(REOPEN_INTERVAL).await,
            Err(error) => {
                tracing::error!(
                    name,
                    "clients cannot be reached from other servers: {error}"
                );
                return None;
            }
        }
    }
}

/// Sends a reply. If it cannot be encoded, the requesting server receives an error.
fn send_reply(responder: Responder, reply: &impl Serialize) {
    if let Ok(reply) = codec::encode_user(reply) {
        responder.reply(reply.into());
    }
}
