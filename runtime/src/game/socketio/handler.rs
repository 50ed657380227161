//! Execution of other servers' commands on the local Socket.IO clients.

use std::sync::{Arc, Weak};
use std::time::Duration;

use futures::StreamExt as _;
use headcount_cluster::codec;
use serde::Serialize;
use socketioxide_core::adapter::{BroadcastOptions, Room, SocketEmitter};

use super::HeadcountAdapter;
use super::command::{Order, encode};
use crate::game::rooms::Relay;
use crate::game::rooms::ack_collector::TAKES_LAST_WORDS;
use crate::game::rooms::queue::Queue;
use crate::rpc::transport::To;
use crate::rpc::{Exchange, Heard, Incoming, Owed, Receiver, ServeError, Serving, envelope};

/// The retry interval while an earlier namespace with the same path is still closing.
const REOPEN_INTERVAL: Duration = Duration::from_millis(20);

impl<E: SocketEmitter> HeadcountAdapter<E> {
    /// Serves this namespace for other servers and for emitters, until it is closed.
    pub(super) fn serve(self: &Arc<Self>) -> impl Future<Output = ()> + use<E> {
        let (mut queue, put) = Queue::open(self.local.path().to_string());
        let queued = |carry_out: fn(Arc<Self>, Incoming)| -> Receiver {
            let put = put.clone();
            Arc::new(move |heard| put((carry_out, heard)))
        };
        // Serve acknowledgements first, so that any server that can receive a command can also route them.
        let receivers = [
            (self.name_of_acks(), Arc::clone(&self.rounds).receiver()),
            (self.name.clone(), queued(Self::receive)),
            (Relay::for_socketio(self.local.path()), queued(Self::obey)),
        ];
        let (adapter, exchange) = (Arc::downgrade(self), Arc::clone(&self.exchange));
        async move {
            let mut serving = Vec::new();
            for (name, receiver) in receivers {
                serving.push(reach(&exchange, &name, receiver).await);
            }
            while let Some(((carry_out, heard), _)) = queue.next().await {
                // Socket.IO has no way to report a gap to clients.
                if let (Some(adapter), Heard::Request(incoming)) = (Weak::upgrade(&adapter), heard) {
                    carry_out(adapter, incoming);
                }
            }
        }
    }

    fn name_of_acks(&self) -> String {
        format!("{}:acks", self.name)
    }

    /// Executes another server's command on the local clients.
    fn receive(self: Arc<Self>, incoming: Incoming) {
        let Incoming { from, value, owed, .. } = incoming;
        let order = match codec::decode_foreign(&value) {
            Ok(order) => order,
            Err(error) => {
                tracing::warn!(peer = %from, namespace = %self.local.path(), "a command from {from} was ignored: \
                    {error}");
                return;
            }
        };
        let sent = match order {
            Order::Broadcast(options, packet) => self.local.broadcast(packet, options),
            Order::Disconnect(options) => self.local.disconnect_socket(options),
            Order::Join(options, rooms) => return self.join_here(options, rooms),
            Order::Leave(options, rooms) => return self.local.del_sockets(options, rooms),
            Order::Rooms(options) => return give(owed, &self.local.rooms(options)),
            Order::Sockets(options) => return give(owed, &self.local.fetch_sockets(options)),
            Order::Ask { options, packet, round, within_ms } => {
                let acks = self.local.broadcast_with_ack(packet, options, within_ms.map(Duration::from_millis));
                return drop(tokio::spawn(self.send_on(acks, To::Nodes(vec![from]), round, owed)));
            }
        };
        if let Err(errors) = sent {
            tracing::debug!(namespace = %self.local.path(), ?errors, "some clients did not receive a packet from \
                another server");
        }
    }

    /// Adds local sockets to rooms. `socketioxide` would add any socket that is selected by id, even a remote one, so
    /// this first checks that a selected socket is local.
    pub(super) fn join_here(&self, options: BroadcastOptions, rooms: Vec<Room>) {
        if !self.local.fetch_sockets(options.clone()).is_empty() {
            self.local.add_sockets(options, rooms);
        }
    }

    /// Forwards the acknowledgements of `clients` clients, then sends the final response.
    async fn send_on(self: Arc<Self>, (acks, mut clients): (E::AckStream, u32), to: To, round: u64, end: Owed) {
        let (mut acks, name) = (std::pin::pin!(acks), self.name_of_acks());
        while let Some(ack) = acks.next().await {
            clients -= 1;
            match encode(&ack, self.exchange.limits()) {
                Ok(ack) if clients == 0 && round >= TAKES_LAST_WORDS => return end.give(ack.into()),
                Ok(ack) => self.exchange.tell(&to, &name, &[&envelope::seal(&round), &ack]),
                Err(error) => tracing::warn!(name, "an acknowledgement was dropped: {error}"),
            }
        }
        give(end, &());
    }
}

/// Serves a name for other servers, retrying while an earlier namespace with the same path still holds it.
async fn reach(exchange: &Arc<Exchange>, name: &str, receiver: Receiver) -> Option<Serving> {
    loop {
        match exchange.serve(name, Arc::clone(&receiver)).await {
            Ok(serving) => return Some(serving),
            Err(ServeError::AlreadyServed { .. }) => tokio::time::sleep(REOPEN_INTERVAL).await,
            Err(error) => {
                tracing::error!(name, "clients cannot be reached from other servers: {error}");
                return None;
            }
        }
    }
}

/// Sends a reply. If it cannot be encoded, the requesting server receives an error.
fn give(owed: Owed, reply: &impl Serialize) {
    if let Ok(reply) = codec::encode_foreign(reply) {
        owed.give(reply.into());
    }
}
