//! Socket.IO servers in Rust on all nodes of a cluster: an adapter for the crate `socketioxide` (feature
//! `socketioxide`).
//!
//! That crate's own map knows the sockets of this process and their rooms; joins and leaves never reach an adapter. So
//! an adapter sends what is meant for other servers to each that has the namespace, and asks them for rooms and
//! sockets. Membership says which servers those are, and a server that dies is not waited for. Each namespace is served
//! under names of its own, so a full or closed one disturbs no other.
//!
//! Only this folder knows `socketioxide-core`, whose traits may change with each of its releases. `emitted` serves
//! processes that are no nodes.

mod emitted;
mod event;

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::fmt;
use std::pin::Pin;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use futures::channel::mpsc::{UnboundedReceiver, UnboundedSender, unbounded};
use futures::stream::FusedStream;
use futures::{Stream, StreamExt as _};
use headcount_cluster::NodeId;
use headcount_cluster::codec::{self, CodecError};
use headcount_presence::Limits;
use parking_lot::Mutex;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use socketioxide_core::adapter::errors::{AdapterError, BroadcastError};
use socketioxide_core::adapter::{
    AckStreamItem, BroadcastOptions, CoreAdapter, CoreLocalAdapter, DefinedAdapter, RemoteSocketData, Room, RoomParam,
    SocketEmitter,
};
use socketioxide_core::packet::Packet;
use tokio::sync::{mpsc, oneshot};

use crate::requests::carrier::To;
use crate::requests::{
    Exchange, Heard, Incoming, Owed, Receiver, Replies, RequestError, Requests, ServeError, Serving, envelope,
};
use crate::rooms::Relay;

/// Orders of other servers that may wait for a namespace.
const MAX_QUEUED_ORDERS: usize = 16 * 1024;

/// How much longer than its clients a server may take to say that no more acknowledgements come.
const LAST_WORD: Duration = Duration::from_secs(1);

/// How long a namespace waits for an earlier one of the same path to close, before it tries again.
const REOPEN_INTERVAL: Duration = Duration::from_millis(20);

/// What the adapters of all namespaces of a server share: [`Node::socketio`](crate::Node::socketio).
#[derive(Debug, Clone)]
pub struct SocketIoState {
    exchange: Arc<Exchange>,
}

impl SocketIoState {
    pub(crate) fn new(exchange: &Arc<Exchange>) -> Self {
        Self { exchange: Arc::clone(exchange) }
    }
}

/// Lets a Socket.IO server reach the clients of all servers whose nodes are in the cluster. Namespaces have to be added
/// on a tokio runtime.
///
/// ```no_run
/// use headcount::{HeadcountAdapter, Node};
/// use socketioxide::SocketIo;
///
/// # async fn serve() -> Result<(), Box<dyn std::error::Error>> {
/// let node = Node::builder("chat-1").seeds(["127.0.0.1:7946"]).start().await?;
/// let (layer, io) = SocketIo::builder().with_adapter::<HeadcountAdapter<_>>(node.socketio()).build_layer();
/// io.ns("/", async || ());
/// # drop(layer);
/// # Ok(())
/// # }
/// ```
pub struct HeadcountAdapter<E: SocketEmitter> {
    local: CoreLocalAdapter<E>,
    exchange: Arc<Exchange>,
    /// What other servers' orders arrive under.
    name: String,
    rounds: Arc<Rounds>,
    /// Other servers reach this namespace until this is dropped.
    open: Mutex<Option<oneshot::Sender<Infallible>>>,
}

impl<E: SocketEmitter> DefinedAdapter for HeadcountAdapter<E> {}

/// What servers tell and ask each other. Numbers of variants are their positions: append, never reorder.
#[derive(Debug, Serialize, Deserialize)]
enum Order {
    Broadcast(BroadcastOptions, Packet),
    /// As a broadcast. What clients acknowledge goes to the asking server's round, and a reply says that this was all.
    Ask {
        options: BroadcastOptions,
        packet: Packet,
        round: u64,
        within_ms: Option<u64>,
    },
    Join(BroadcastOptions, Vec<Room>),
    Leave(BroadcastOptions, Vec<Room>),
    Disconnect(BroadcastOptions),
    Rooms(BroadcastOptions),
    Sockets(BroadcastOptions),
}

/// Why other servers were not told or asked.
#[derive(Debug, thiserror::Error)]
#[error(transparent)]
pub struct SocketIoError(#[from] RequestError);

impl From<SocketIoError> for AdapterError {
    fn from(error: SocketIoError) -> Self {
        Self(Box::new(error))
    }
}

impl<E: SocketEmitter> HeadcountAdapter<E> {
    // ---- to other servers

    /// Tells all other servers of the namespace. It does not wait for the network.
    fn tell(&self, order: &Order) -> Result<(), SocketIoError> {
        let order = encode(order, self.exchange.limits())?;
        self.exchange.tell(&To::All, &self.name, &[&order]);
        Ok(())
    }

    /// Asks all other servers of the namespace.
    fn ask<R: DeserializeOwned>(&self, order: &Order, within: Duration) -> Result<Replies<R>, SocketIoError> {
        let servers = self.exchange.others(&self.name);
        Ok(Requests::new(&self.exchange).within(within).ask_each(servers, &self.name, order)?)
    }

    /// Asks all other servers of the namespace for lists, and adds them to what is known here. A server without a reply
    /// is left out.
    async fn collect<T: DeserializeOwned>(
        &self,
        order: &Order,
        known: &mut impl Extend<T>,
    ) -> Result<(), SocketIoError> {
        let mut replies = self.ask::<Vec<T>>(order, self.local.ack_timeout())?;
        while let Some((server, reply)) = replies.recv().await {
            match reply {
                Ok(list) => known.extend(list),
                Err(error) => {
                    tracing::warn!(peer = %server, namespace = %self.local.path(), "left out of a list: {error}");
                }
            }
        }
        Ok(())
    }

    /// Sends a packet to the clients of all other servers, and gives what they acknowledge.
    fn ask_clients(
        &self,
        packet: Packet,
        options: BroadcastOptions,
        timeout: Option<Duration>,
    ) -> Result<Elsewhere, SocketIoError> {
        let (round, acks) = Round::begin(&self.rounds);
        let within_ms = timeout.map(|timeout| timeout.as_millis() as u64);
        let order = Order::Ask { options, packet, round: round.number, within_ms };
        // Servers wait for their clients that long themselves, and then say which did not acknowledge.
        let within = timeout.unwrap_or_else(|| self.local.ack_timeout()).saturating_add(LAST_WORD);
        Ok(Elsewhere { servers: Some(self.ask(&order, within)?), acks, _round: round })
    }

    // ---- from other servers

    /// Serves this namespace for other servers, until it is closed.
    async fn serve(adapter: Weak<Self>, emitted: String, exchange: Arc<Exchange>, name: String, rounds: Arc<Rounds>) {
        let (queue, mut queued) = mpsc::channel(MAX_QUEUED_ORDERS);
        let dropped = Arc::new(AtomicU64::new(0));
        let receiver = |by: By| {
            let (queue, overflow) = (queue.clone(), Arc::clone(&dropped));
            move |incoming| {
                if queue.try_send((by, incoming)).is_err() {
                    overflow.fetch_add(1, Ordering::Relaxed);
                }
            }
        };
        // Acknowledgements do not wait in that queue, because the reply that ends a round does not either. They are
        // served first: a server that gets an order knows where its clients' acknowledgements go.
        let take = move |incoming: Incoming| rounds.take(&incoming.value);
        let _acks = reach(&exchange, &acks_of(&name), take).await;
        let _orders = reach(&exchange, &name, receiver(By::Server)).await;
        let _emitted = reach(&exchange, &emitted, receiver(By::Emitter)).await;
        while let Some((by, incoming)) = queued.recv().await {
            let Some(adapter) = adapter.upgrade() else { return };
            match by {
                By::Server => adapter.receive(incoming),
                By::Emitter => incoming.owed.give(envelope::seal(&adapter.obey(&incoming.value)).into()),
            }
            let dropped = dropped.swap(0, Ordering::Relaxed);
            if dropped > 0 {
                tracing::warn!(dropped, name, "orders of other servers came faster than they could be carried out");
            }
        }
    }

    /// Carries out what another server wants of the clients here.
    fn receive(self: &Arc<Self>, incoming: Incoming) {
        let Incoming { from, value, owed, .. } = incoming;
        let order = match codec::decode_foreign(&value) {
            Ok(order) => order,
            Err(error) => {
                tracing::warn!(peer = %from, namespace = %self.local.path(), "an order of {from} was ignored: {error}");
                return;
            }
        };
        let sent = match order {
            Order::Broadcast(options, packet) => self.local.broadcast(packet, options),
            Order::Disconnect(options) => self.local.disconnect_socket(options),
            Order::Join(options, rooms) => {
                self.join_here(options, rooms);
                Ok(())
            }
            Order::Leave(options, rooms) => {
                self.local.del_sockets(options, rooms);
                Ok(())
            }
            Order::Rooms(options) => {
                give(owed, &self.local.rooms(options));
                Ok(())
            }
            Order::Sockets(options) => {
                give(owed, &self.local.fetch_sockets(options));
                Ok(())
            }
            Order::Ask { options, packet, round, within_ms } => {
                let (acks, _) = self.local.broadcast_with_ack(packet, options, within_ms.map(Duration::from_millis));
                tokio::spawn(send_on::<E>(acks, Arc::clone(&self.exchange), acks_of(&self.name), from, round, owed));
                Ok(())
            }
        };
        if let Err(errors) = sent {
            tracing::debug!(namespace = %self.local.path(), ?errors, "some clients did not get what another server sent");
        }
    }

    /// The crate's map takes any socket that is named by its id, so it is asked first whether one of the chosen is
    /// here.
    fn join_here(&self, options: BroadcastOptions, rooms: Vec<Room>) {
        if !self.local.fetch_sockets(options.clone()).is_empty() {
            self.local.add_sockets(options, rooms);
        }
    }
}

/// Who sent an order.
#[derive(Debug, Clone, Copy)]
enum By {
    Server,
    Emitter,
}

/// What acknowledgements for a namespace arrive under.
fn acks_of(name: &str) -> String {
    format!("{name}:acks")
}

/// Serves a name for other servers. An earlier namespace of the same path may still have it.
async fn reach(
    exchange: &Arc<Exchange>,
    name: &str,
    receiver: impl Fn(Incoming) + Send + Sync + 'static,
) -> Option<Serving> {
    let receiver: Receiver = Arc::new(move |heard| match heard {
        Heard::Request(incoming) => receiver(incoming),
        Heard::Gap => {} // its clients have no word for it
    });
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

/// Encodes what is told without a reply, which [`Exchange::tell`] does not measure.
fn encode(value: &impl Serialize, limits: &Limits) -> Result<Vec<u8>, RequestError> {
    let unencodable = |error: CodecError| RequestError::Unencodable { reason: error.to_string() };
    let value = codec::encode_foreign(value).map_err(unencodable)?;
    let (bytes, limit) = (value.len(), limits.max_message_bytes);
    if bytes > limit { Err(RequestError::TooLarge { bytes, limit }) } else { Ok(value) }
}

/// Gives a reply. The asking server hears that there is none when it cannot be encoded.
fn give(owed: Owed, reply: &impl Serialize) {
    if let Ok(reply) = codec::encode_foreign(reply) {
        owed.give(reply.into());
    }
}

/// Sends on what clients acknowledge, and says at the end that this was all.
async fn send_on<E: SocketEmitter>(
    acks: E::AckStream,
    exchange: Arc<Exchange>,
    name: String,
    asker: NodeId,
    round: u64,
    end: Owed,
) {
    let to = To::Nodes(vec![asker]);
    let mut acks = std::pin::pin!(acks);
    while let Some(ack) = acks.next().await {
        match encode(&ack, exchange.limits()) {
            Ok(ack) => exchange.tell(&to, &name, &[&envelope::seal(&round), &ack]),
            Err(error) => tracing::warn!(name, "an acknowledgement was dropped: {error}"),
        }
    }
    give(end, &());
}

impl<E: SocketEmitter> CoreAdapter<E> for HeadcountAdapter<E> {
    type Error = SocketIoError;
    type State = SocketIoState;
    type AckStream = Acknowledgements<E>;
    type InitRes = ();

    fn new(state: &SocketIoState, local: CoreLocalAdapter<E>) -> Self {
        let name = format!("socketio:{}", local.path());
        Self { local, exchange: Arc::clone(&state.exchange), name, rounds: Arc::default(), open: Mutex::default() }
    }

    /// Clients are served at once; other servers reach them as soon as they know of the namespace.
    fn init(self: Arc<Self>, on_success: impl FnOnce() + Send + 'static) {
        let (open, closed) = oneshot::channel();
        *self.open.lock() = Some(open);
        let (exchange, rounds) = (Arc::clone(&self.exchange), Arc::clone(&self.rounds));
        let emitted = Relay::for_socketio(self.local.path());
        let serve = Self::serve(Arc::downgrade(&self), emitted, exchange, self.name.clone(), rounds);
        tokio::spawn(async {
            tokio::select! {
                _ = closed => {}
                () = serve => {}
            }
        });
        on_success();
    }

    /// It never waits: `delete_ns` polls it once.
    async fn close(&self) -> Result<(), SocketIoError> {
        self.open.lock().take();
        self.local.close();
        Ok(())
    }

    async fn server_count(&self) -> Result<u16, SocketIoError> {
        Ok(u16::try_from(self.exchange.others(&self.name).len() + 1).unwrap_or(u16::MAX))
    }

    async fn broadcast(&self, packet: Packet, options: BroadcastOptions) -> Result<(), BroadcastError> {
        let told = if options.is_local(self.local.server_id()) {
            Ok(())
        } else {
            self.tell(&Order::Broadcast(options.clone(), packet.clone()))
        };
        self.local.broadcast(packet, options)?;
        Ok(told.map_err(AdapterError::from)?)
    }

    async fn broadcast_with_ack(
        &self,
        packet: Packet,
        options: BroadcastOptions,
        timeout: Option<Duration>,
    ) -> Result<Self::AckStream, SocketIoError> {
        let elsewhere = if options.is_local(self.local.server_id()) {
            None
        } else {
            Some(self.ask_clients(packet.clone(), options.clone(), timeout)?)
        };
        let (here, _) = self.local.broadcast_with_ack(packet, options, timeout);
        Ok(Acknowledgements { here: Box::pin(here), elsewhere })
    }

    async fn add_sockets(&self, options: BroadcastOptions, rooms: impl RoomParam) -> Result<(), SocketIoError> {
        let rooms: Vec<Room> = rooms.into_room_iter().collect();
        if !options.is_local(self.local.server_id()) {
            self.tell(&Order::Join(options.clone(), rooms.clone()))?;
        }
        self.join_here(options, rooms);
        Ok(())
    }

    async fn del_sockets(&self, options: BroadcastOptions, rooms: impl RoomParam) -> Result<(), SocketIoError> {
        let rooms: Vec<Room> = rooms.into_room_iter().collect();
        if !options.is_local(self.local.server_id()) {
            self.tell(&Order::Leave(options.clone(), rooms.clone()))?;
        }
        self.local.del_sockets(options, rooms);
        Ok(())
    }

    async fn disconnect_socket(&self, options: BroadcastOptions) -> Result<(), BroadcastError> {
        if !options.is_local(self.local.server_id()) {
            self.tell(&Order::Disconnect(options.clone())).map_err(AdapterError::from)?;
        }
        Ok(self.local.disconnect_socket(options)?)
    }

    async fn rooms(&self, options: BroadcastOptions) -> Result<Vec<Room>, SocketIoError> {
        let mut rooms: BTreeSet<Room> = self.local.rooms(options.clone()).into_iter().collect();
        if !options.is_local(self.local.server_id()) {
            self.collect(&Order::Rooms(options), &mut rooms).await?;
        }
        Ok(rooms.into_iter().collect())
    }

    async fn fetch_sockets(&self, options: BroadcastOptions) -> Result<Vec<RemoteSocketData>, SocketIoError> {
        let mut sockets = self.local.fetch_sockets(options.clone());
        if !options.is_local(self.local.server_id()) {
            self.collect(&Order::Sockets(options), &mut sockets).await?;
        }
        Ok(sockets)
    }

    fn get_local(&self) -> &CoreLocalAdapter<E> {
        &self.local
    }
}

impl<E: SocketEmitter> fmt::Debug for HeadcountAdapter<E> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("HeadcountAdapter").field("name", &self.name).finish_non_exhaustive()
    }
}

/// What clients of all servers acknowledge. It ends when every client has, at the timeout, and early for a server that
/// dies.
pub struct Acknowledgements<E: SocketEmitter> {
    here: Pin<Box<E::AckStream>>,
    elsewhere: Option<Elsewhere>,
}

impl<E: SocketEmitter> Stream for Acknowledgements<E> {
    type Item = AckStreamItem<E::AckError>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        if !self.here.is_terminated()
            && let Poll::Ready(Some(ack)) = self.here.as_mut().poll_next(context)
        {
            return Poll::Ready(Some(ack));
        }
        while let Some(elsewhere) = &mut self.elsewhere {
            match ready!(elsewhere.poll_next(context)).map(|ack| codec::decode_foreign(&ack)) {
                Some(Ok(ack)) => return Poll::Ready(Some(ack)),
                Some(Err(error)) => tracing::warn!("an acknowledgement of another server was ignored: {error}"),
                None => self.elsewhere = None,
            }
        }
        if self.here.is_terminated() { Poll::Ready(None) } else { Poll::Pending }
    }
}

impl<E: SocketEmitter> FusedStream for Acknowledgements<E> {
    fn is_terminated(&self) -> bool {
        self.elsewhere.is_none() && self.here.is_terminated()
    }
}

impl<E: SocketEmitter> fmt::Debug for Acknowledgements<E> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Acknowledgements").finish_non_exhaustive()
    }
}

/// What clients of other servers acknowledge, encoded.
struct Elsewhere {
    /// One reply of each server, after the last acknowledgement of its clients.
    servers: Option<Replies<()>>,
    acks: UnboundedReceiver<Bytes>,
    _round: Round,
}

impl Elsewhere {
    fn poll_next(&mut self, context: &mut Context<'_>) -> Poll<Option<Bytes>> {
        while let Some(servers) = &mut self.servers {
            if let Poll::Ready(ack) = self.acks.poll_next_unpin(context) {
                return Poll::Ready(ack);
            }
            if ready!(servers.poll_next_unpin(context)).is_none() {
                self.servers = None;
            }
        }
        Poll::Ready(self.acks.try_recv().ok())
    }
}

/// Broadcasts of this server that wait for acknowledgements of other servers' clients, by number.
#[derive(Debug, Default)]
struct Rounds {
    open: Mutex<BTreeMap<u64, UnboundedSender<Bytes>>>,
    last: AtomicU64,
}

impl Rounds {
    /// Hands an acknowledgement to its round, which may have ended.
    fn take(&self, value: &Bytes) {
        match envelope::open::<u64>(value) {
            Ok((round, ack)) => {
                if let Some(acks) = self.open.lock().get(&round) {
                    let _ = acks.unbounded_send(ack);
                }
            }
            Err(error) => tracing::warn!("an acknowledgement of another server was ignored: {error}"),
        }
    }
}

/// A broadcast's place among the rounds. Dropped, it is free.
struct Round {
    rounds: Arc<Rounds>,
    number: u64,
}

impl Round {
    fn begin(rounds: &Arc<Rounds>) -> (Self, UnboundedReceiver<Bytes>) {
        let number = rounds.last.fetch_add(1, Ordering::Relaxed);
        let (sender, acks) = unbounded();
        rounds.open.lock().insert(number, sender);
        (Self { rounds: Arc::clone(rounds), number }, acks)
    }
}

impl Drop for Round {
    fn drop(&mut self) {
        self.rounds.open.lock().remove(&self.number);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_numbers_on_the_wire_stay() {
        let all = BroadcastOptions::default;
        let packet = || Packet::disconnect("/");
        let orders = [
            (Order::Broadcast(all(), packet()), 0),
            (Order::Ask { options: all(), packet: packet(), round: 1, within_ms: None }, 1),
            (Order::Join(all(), vec!["red".into()]), 2),
            (Order::Leave(all(), vec!["red".into()]), 3),
            (Order::Disconnect(all()), 4),
            (Order::Rooms(all()), 5),
            (Order::Sockets(all()), 6),
        ];
        for (order, number) in orders {
            let encoded = codec::encode_foreign(&order).expect("an order can be encoded");
            assert_eq!(encoded[1..5], u32::to_le_bytes(number), "{order:?}");
            let decoded: Order = codec::decode_foreign(&encoded).expect("and decoded");
            assert_eq!(format!("{decoded:?}"), format!("{order:?}"));
        }
    }
}
