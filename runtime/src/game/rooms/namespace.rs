//! Per-node namespace state: the local sockets, and the execution of commands from other nodes.
//!
//! Each namespace has its own [queue](super::queue) for incoming commands. If it overflows, all local sockets of the
//! namespace receive a gap event.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use bytes::Bytes;
use headcount_cluster::NodeId;
use headcount_presence::Error;
use headcount_presence::pubsub::Mailbox;
use parking_lot::Mutex;

use super::ack_collector::Rounds;
use super::acks::{self, Acks, Replying};
use super::command::{Choice, Done, Order};
use super::directory::{Directory, Store};
use super::keys::Change;
use super::local_sockets::{Seat, Sockets};
use super::queue::Queue;
use super::session::{Session, Written};
use super::socket::{Packet, SocketEvent};
use super::{Rooms, RoomsError};
use crate::rpc::transport::To;
use crate::rpc::{Exchange, Heard, Incoming, Requests, Serving, envelope};

/// A node's namespaces, by name.
#[derive(Debug, Default)]
pub(crate) struct Namespaces(tokio::sync::Mutex<BTreeMap<String, Weak<Namespace>>>);

impl Namespaces {
    /// Returns a handle to a namespace, opening the namespace unless an earlier handle still exists.
    pub(crate) async fn open(
        &self,
        name: &str,
        me: NodeId,
        store: Store,
        exchange: &Arc<Exchange>,
    ) -> Result<Rooms, RoomsError> {
        let name = &*whole_name(name)?;
        let mut open = self.0.lock().await;
        open.retain(|_, namespace| namespace.strong_count() > 0);
        if let Some(namespace) = open.get(name).and_then(Weak::upgrade) {
            return Ok(Rooms::new(namespace));
        }
        let namespace = Namespace::open(name, me, store, exchange).await?;
        open.insert(name.to_owned(), Arc::downgrade(&namespace));
        Ok(Rooms::new(namespace))
    }
}

pub(crate) struct Namespace {
    pub(super) name: Box<str>,
    /// The request name under which commands from other nodes arrive.
    pub(super) topic: String,
    pub(super) exchange: Arc<Exchange>,
    pub(super) directory: Directory,
    pub(super) rounds: Arc<Rounds>,
    sockets: Mutex<Sockets>,
    /// Keeps the request handlers registered while the namespace exists. Set once both are registered.
    serving: OnceLock<[Serving; 2]>,
}

impl Namespace {
    async fn open(name: &str, me: NodeId, store: Store, exchange: &Arc<Exchange>) -> Result<Arc<Self>, RoomsError> {
        let namespace = Arc::new(Self {
            name: name.into(),
            topic: topic_of(name),
            exchange: Arc::clone(exchange),
            directory: Directory::new(store, me, name),
            rounds: Arc::default(),
            sockets: Mutex::default(),
            serving: OnceLock::new(),
        });
        let (queue, put) = Queue::open(name.to_owned());
        tokio::spawn(work(Arc::downgrade(&namespace), queue));
        // Serve replies first, so that any node that can receive a command can also route its sockets' replies.
        let acks = exchange.serve(&acks::topic_of(name), Arc::clone(&namespace.rounds).receiver()).await?;
        let serving = [acks, exchange.serve(&namespace.topic, Arc::new(put)).await?];
        // Cannot fail: the namespace was just created and nothing else sets this.
        let _ = namespace.serving.set(serving);
        Ok(namespace)
    }

    pub(super) fn requests(&self) -> Requests {
        Requests::new(&self.exchange)
    }

    /// The request name for server-to-server messages.
    pub(super) fn server_side(&self) -> String {
        format!("servers:{}", self.name)
    }

    // ---- local sockets

    /// Connects a socket, whose id must be unused. After an error it may still be registered, so the caller must drop
    /// its `Socket`.
    pub(super) async fn connect(&self, seat: Seat, data: &[u8]) -> Result<(), RoomsError> {
        check_name("socket", &seat.id)?;
        // An entry that names this node may be left over from a socket that has just disconnected.
        if let Some(node) = self.directory.node_of(&seat.id).await?.filter(|node| node != self.directory.me.as_str()) {
            return Err(RoomsError::SocketExists { id: seat.id.to_string(), node });
        }
        Ok(self.take_seat(seat, data)?.done().await?)
    }

    fn take_seat(&self, seat: Seat, data: &[u8]) -> Result<Written, RoomsError> {
        let (id, session) = (Arc::clone(&seat.id), seat.session.clone());
        let mut sockets = self.sockets.lock();
        let Some(is_first) = sockets.add(seat) else {
            let node = self.directory.me.to_string();
            return Err(RoomsError::SocketExists { id: id.to_string(), node });
        };
        if is_first {
            self.directory.open_here(&["".into()])?;
        }
        Ok(self.directory.enter(&session, &id, data)?)
    }

    pub(super) fn join(&self, id: &str, mut rooms: Vec<String>) -> Result<Written, RoomsError> {
        check_names("room", &rooms)?;
        self.directory.check_rooms(&rooms)?;
        let mut sockets = self.sockets.lock();
        let session = session_of(&sockets, id)?;
        rooms.retain(|room| !sockets.is_in(id, room));
        let new = sockets.join(id, &rooms).unwrap_or_default();
        let opened = self.directory.open_here(&new);
        let joined = opened.and_then(|()| session.write(&self.directory.keys, id, Change::Joined(rooms.clone())));
        if joined.is_err() {
            // Roll back the whole join. Use one write for each room, because a rejected name would be rejected again.
            sockets.leave(id, &rooms);
            for room in rooms {
                let _ = session.write(&self.directory.keys, id, Change::Left(vec![room]));
            }
            let _ = self.directory.close_here(&new);
        }
        Ok(joined?)
    }

    pub(super) fn leave(&self, id: &str, rooms: Vec<String>) -> Result<Written, RoomsError> {
        let mut sockets = self.sockets.lock();
        let session = session_of(&sockets, id)?;
        let empty = sockets.leave(id, &rooms).unwrap_or_default();
        let written = session.write(&self.directory.keys, id, Change::Left(rooms))?;
        self.directory.close_here(&empty)?;
        Ok(written)
    }

    pub(super) fn set_data(&self, id: &str, data: &[u8]) -> Result<Written, RoomsError> {
        let sockets = self.sockets.lock();
        Ok(self.directory.enter(&session_of(&sockets, id)?, id, data)?)
    }

    pub(super) fn rooms_of(&self, id: &str) -> Vec<String> {
        self.sockets.lock().rooms_of(id)
    }

    pub(super) fn ids_here(&self, choice: &Choice) -> Vec<String> {
        let mut ids = Vec::new();
        self.sockets.lock().for_each(choice, |seat| ids.push(seat.id.to_string()));
        ids.sort();
        ids
    }

    /// Disconnects a socket. This drops the last handle to its session, which removes its entries.
    pub(super) fn disconnect(&self, id: &str, mailbox: &Arc<Mailbox<SocketEvent>>) {
        let mut sockets = self.sockets.lock();
        let Some((seat, mut empty)) = sockets.remove(id, mailbox) else { return };
        if sockets.is_empty() {
            empty.push("".into());
        }
        // This fails if the node has left, in which case its peers already remove its ephemeral entries.
        let _ = self.directory.close_here(&empty);
        drop(sockets);
        seat.mailbox.close();
    }

    // ---- packets and commands

    pub(super) fn check_packet(&self, packet: &Bytes) -> Result<(), Error> {
        self.exchange.limits().check_message(packet)
    }

    /// Sends a command to other nodes without waiting for a reply.
    pub(super) fn tell(&self, to: &To, order: &Order, packet: &Bytes) {
        self.exchange.tell(to, &self.topic, &[&envelope::seal(order), packet]);
    }

    /// Sends a packet that expects replies to the selected local and remote sockets.
    pub(super) async fn ask(
        self: &Arc<Self>,
        choice: Choice,
        from: Option<String>,
        mut to: To,
        packet: &Bytes,
        within: Duration,
    ) -> Result<Acks, RoomsError> {
        self.check_packet(packet)?;
        let is_local = matches!(&to, To::Nodes(nodes) if nodes.is_empty());
        if let To::Nodes(nodes) = &mut to {
            // Local sockets are reached through a request too.
            nodes.push(self.directory.me.clone());
        }
        let round = self.rounds.begin(|round| {
            let order = envelope::seal(&Order::Ask { choice: choice.clone(), from, round });
            self.requests().timeout(within).ask_bytes_of(to, &self.topic, [&order[..], packet].concat().into())
        })?;
        let mut acks = Acks { _namespace: Arc::clone(self), expected: self.ids_here(&choice).len(), round };
        if !is_local {
            // If the lookup fails, count only the local sockets.
            acks.expected = self.directory.ids(&choice).await.map_or(acks.expected, |ids| ids.len());
        }
        Ok(acks)
    }

    /// Executes a command on the local sockets.
    pub(super) fn carry_out(&self, order: Order, packet: &Bytes) -> Done {
        match order {
            Order::Packet { choice, from, volatile } => {
                let from: Option<Arc<str>> = from.map(Into::into);
                let event = || SocketEvent::Packet(Packet { payload: packet.clone(), from: from.clone(), round: None });
                let mut done = Done::default();
                self.sockets.lock().for_each(&choice, |seat| {
                    done.sockets += 1;
                    if volatile {
                        seat.mailbox.push_if_idle(event());
                    } else {
                        seat.mailbox.push(event());
                    }
                });
                done
            }
            Order::Join { choice, rooms } => {
                self.each(&choice, |seat| self.join(&seat.id, rooms.clone()).map(|_| seat.tell_moved(true, &rooms)))
            }
            Order::Leave { choice, rooms } => {
                self.each(&choice, |seat| self.leave(&seat.id, rooms.clone()).map(|_| seat.tell_moved(false, &rooms)))
            }
            Order::Disconnect { choice } => self.each(&choice, |seat| {
                self.disconnect(&seat.id, &seat.mailbox);
                Ok(())
            }),
            Order::Ask { .. } => Done::default(),
        }
    }

    /// Applies `change` to each selected socket.
    fn each(&self, choice: &Choice, change: impl Fn(&Seat) -> Result<(), RoomsError>) -> Done {
        let mut seats = Vec::new();
        self.sockets.lock().for_each(choice, |seat| seats.push(seat.clone()));
        let mut done = Done::default();
        for seat in seats {
            match change(&seat) {
                Ok(()) => done.sockets += 1,
                // The socket disconnected after it was selected.
                Err(RoomsError::Disconnected { .. }) => {}
                // Report only the first failure: the others usually have the same cause.
                Err(error) if done.failures.is_empty() => done.failures.push(format!("{}: {error}", seat.id)),
                Err(_) => {}
            }
        }
        done
    }

    /// Executes a command on the selected sockets of all nodes and waits for completion.
    pub(super) async fn change(&self, to: To, order: Order) -> Result<(), RoomsError> {
        let (value, is_join) = (envelope::seal(&order), matches!(order, Order::Join { .. }));
        // Local sockets do not wait for the network.
        let here = self.carry_out(order, &Bytes::new());
        let is_local = matches!(&to, To::Nodes(nodes) if nodes.is_empty());
        let has_joined = is_join && here.sockets > 0;
        let done =
            if is_local { here } else { here.and(self.requests().ask_bytes_of(to, &self.topic, value.into())?).await };
        if has_joined {
            self.directory.spread().await;
        }
        if done.failures.is_empty() {
            return Ok(());
        }
        Err(RoomsError::NotAll { changed: done.sockets, reason: done.failures.join("; ") })
    }

    /// Executes a command received from another node or from this one.
    fn receive(self: &Arc<Self>, incoming: Incoming) {
        let Incoming { from: asker, value, owed, .. } = incoming;
        let (order, packet) = match envelope::open::<Order>(&value) {
            Ok(opened) => opened,
            Err(error) => {
                tracing::warn!(namespace = %self.name, peer = %asker, "a command from {asker} was ignored: {error}");
                return;
            }
        };
        match order {
            Order::Ask { choice, from, round } => {
                let from: Option<Arc<str>> = from.map(Into::into);
                let asker = Some(asker).filter(|asker| asker != &self.directory.me);
                let round = Arc::new(Replying { namespace: Arc::clone(self), asker, number: round, end: Some(owed) });
                self.sockets.lock().for_each(&choice, |seat| {
                    let round = Some((Arc::clone(&seat.id), Arc::clone(&round)));
                    let packet = Packet { payload: packet.clone(), from: from.clone(), round };
                    seat.mailbox.push(SocketEvent::Packet(packet));
                });
            }
            order @ Order::Join { .. } => {
                let (done, namespace) = (self.carry_out(order, &packet), Arc::clone(self));
                tokio::spawn(async move {
                    namespace.directory.spread().await;
                    owed.give(envelope::seal(&done).into());
                });
            }
            order => {
                let done = self.carry_out(order, &packet);
                owed.give(envelope::seal(&done).into());
            }
        }
    }

    /// Notifies all local sockets that `missed` packets may have been lost. Zero means that the number is unknown.
    fn tell_gap(&self, missed: u64) {
        self.sockets.lock().for_each(&Choice::default(), |seat| {
            seat.mailbox.push(SocketEvent::Gap { missed });
        });
    }
}

/// Executes queued commands until the namespace is closed.
async fn work(namespace: Weak<Namespace>, mut queue: Queue<Heard>) {
    while let Some((heard, missed)) = queue.next().await {
        let Some(namespace) = namespace.upgrade() else { return };
        if missed > 0 {
            namespace.tell_gap(missed);
        }
        match heard {
            Heard::Request(incoming) => namespace.receive(incoming),
            Heard::Gap => namespace.tell_gap(0),
        }
    }
    // The node has left or stopped, so end the sockets' streams.
    if let Some(namespace) = namespace.upgrade() {
        namespace.sockets.lock().for_each(&Choice::default(), |seat| seat.mailbox.close());
    }
}

fn session_of(sockets: &Sockets, id: &str) -> Result<Session, RoomsError> {
    let seat = sockets.get(id).ok_or_else(|| RoomsError::Disconnected { id: id.to_owned() })?;
    Ok(seat.session.clone())
}

/// The request name for a namespace's commands.
pub(super) fn topic_of(namespace: &str) -> String {
    format!("rooms:{namespace}")
}

/// Normalizes a namespace name to start with one slash, as in Socket.IO.
pub(super) fn whole_name(namespace: &str) -> Result<String, RoomsError> {
    check_name("namespace", namespace)?;
    Ok(format!("/{}", namespace.trim_start_matches('/')))
}

pub(super) fn check_names(what: &'static str, names: &[String]) -> Result<(), RoomsError> {
    names.iter().try_for_each(|name| check_name(what, name))
}

/// Rejects empty names, and names with a zero byte, which is the separator in keys.
pub(super) fn check_name(what: &'static str, name: &str) -> Result<(), RoomsError> {
    if name.is_empty() || name.contains('\0') {
        return Err(RoomsError::BadName { what, name: name.chars().take(64).collect() });
    }
    Ok(())
}

impl fmt::Debug for Namespace {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Namespace").field("name", &self.name).finish_non_exhaustive()
    }
}
