//! Relay: executes room requests on behalf of external clients such as emitters.
//!
//! A client sends a command in the format that nodes use with each other. The relay validates it, finds the nodes that
//! have selected sockets, and forwards it to each, including this node. This node therefore need not have opened the
//! namespace, and a successful reply means that every selected node has executed the command.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::{BoxFuture, FutureExt as _, ready};
use headcount_cluster::NodeId;
use headcount_presence::{ClusterPresence, Presence as _};

use super::SocketInfo;
use super::command::{Choice, Done, Order};
use super::directory::{Directory, Store};
use super::namespace::{check_names, topic_of, whole_name};
use crate::rpc::client::envelope::{Failure, Reply};
use crate::rpc::transport::To;
use crate::rpc::{Exchange, Replies, RequestError, Requests, envelope};

/// How many sockets are read before yielding, so that the node's links can make progress.
const SOCKETS_IN_TURN: usize = 64;

/// A socket in a reply: its id, node, data and rooms.
pub(super) type SocketRow = (String, String, Bytes, Vec<String>);

/// Executes the requests of a node's external clients.
#[derive(Debug, Clone)]
pub(crate) struct Relay {
    me: NodeId,
    presence: ClusterPresence,
    requests: Requests,
}

impl Relay {
    /// Executes a command. The value is the namespace, followed by an [`Order`].
    pub(crate) const ORDER: &str = "rooms.order";

    /// Fetches the details of sockets. The value is the namespace, followed by a [`Choice`].
    pub(crate) const SOCKETS: &str = "rooms.sockets";

    /// Publishes a message. The value is the topic, followed by the message.
    pub(crate) const PUBLISH: &str = "publish";

    /// Forwards a request to any one node that serves a name. The value is the name, followed by the request. The reply
    /// is whether such a node exists.
    pub(crate) const ASK: &str = "ask";

    /// Counts sockets. The value is the namespace, followed by a [`Choice`].
    pub(crate) const COUNT: &str = "rooms.count";

    /// The request name under which Socket.IO servers receive emitter commands for a namespace.
    pub(crate) fn for_socketio(namespace: &str) -> String {
        format!("emitted:{namespace}")
    }

    pub(crate) fn new(me: NodeId, presence: ClusterPresence, exchange: &Arc<Exchange>) -> Self {
        Self { me, presence, requests: Requests::new(exchange) }
    }

    /// Sends a command to the affected nodes and returns a future that waits for their confirmations.
    pub(crate) fn order(&self, value: &Bytes, within: Duration) -> BoxFuture<'static, Reply> {
        match self.send(value, within) {
            Ok(replies) => confirmed(replies).boxed(),
            Err(failure) => ready(Err(failure)).boxed(),
        }
    }

    fn send(&self, value: &Bytes, within: Duration) -> Result<[Replies<Bytes>; 2], Failure> {
        let (namespace, order_and_packet) = envelope::open::<String>(value).map_err(Failure::refused)?;
        let namespace = whole_name(&namespace).map_err(Failure::refused)?;
        let (order, packet) = envelope::open::<Order>(&order_and_packet).map_err(Failure::refused)?;
        self.requests.check(&packet).map_err(Failure::refused)?;
        let choice = match &order {
            Order::Packet { choice, .. } | Order::Leave { choice, .. } | Order::Disconnect { choice } => choice,
            Order::Join { choice, rooms } => {
                check_names("room", rooms).map_err(Failure::refused)?;
                choice
            }
            Order::Ask { .. } => return Err(Failure::refused("only nodes may send this command")),
        };
        let rooms = [choice.to.as_deref().unwrap_or_default(), &choice.except].concat();
        check_names("room", &rooms).map_err(Failure::refused)?;
        let topic = topic_of(&namespace);
        let directory = self.directory(&namespace);
        let to = directory.recipients(choice, self.requests.nodes(&topic)).map_err(Failure::refused)?;
        let requests = self.requests.timeout(within);
        let of_rooms = requests.ask_bytes_of(to, &topic, order_and_packet.clone()).map_err(Failure::refused)?;
        let topic = Self::for_socketio(&namespace);
        let to = To::Nodes(self.requests.nodes(&topic));
        let of_socketio = requests.ask_bytes_of(to, &topic, order_and_packet).map_err(Failure::refused)?;
        Ok([of_rooms, of_socketio])
    }

    /// Publishes a message.
    pub(crate) fn publish(&self, value: &Bytes) -> BoxFuture<'static, Reply> {
        let (presence, opened) = (self.presence.clone(), envelope::open::<String>(value));
        async move {
            let (topic, message) = opened.map_err(Failure::refused)?;
            let subscribers = presence.publish(topic, message).await.map_err(Failure::refused)?;
            Ok(envelope::seal(&(subscribers as u64)).into())
        }
        .boxed()
    }

    /// Sends a request to one of the nodes that serve a name, preferring this node.
    pub(crate) fn ask(&self, value: &Bytes, within: Duration) -> BoxFuture<'static, Reply> {
        let (name, value) = match envelope::open::<String>(value) {
            Ok(opened) => opened,
            Err(error) => return ready(Err(Failure::refused(error))).boxed(),
        };
        let requests = self.requests.timeout(within);
        let mut nodes = requests.nodes(&name);
        nodes.sort_by_key(|node| *node != self.me);
        let mut nodes = nodes.into_iter();
        let ask = move |node| requests.ask_bytes_of(To::Nodes(vec![node]), &name, value.clone());
        // Send before returning the future, so that a client's requests stay in order.
        let mut asked = nodes.next().map(&ask);
        async move {
            while let Some(replies) = asked {
                let replied = match replies {
                    Ok(mut replies) => replies.recv().await.map_or(Err(RequestError::Closed), |(_, reply)| reply),
                    Err(error) => Err(error),
                };
                match replied {
                    Ok(_) => return Ok(envelope::seal(&true).into()),
                    Err(error) if error.may_have_been_executed() => {
                        return Err(Failure::Unconfirmed { reason: error.to_string() });
                    }
                    Err(_) => asked = nodes.next().map(&ask),
                }
            }
            Ok(envelope::seal(&false).into())
        }
        .boxed()
    }

    /// Counts the selected sockets.
    pub(crate) fn count(&self, value: &Bytes) -> BoxFuture<'static, Reply> {
        let chosen = self.chosen(value);
        async move {
            let (directory, choice) = chosen?;
            let ids = directory.ids(&choice).await.map_err(Failure::refused)?;
            Ok(envelope::seal(&(ids.len() as u64)).into())
        }
        .boxed()
    }

    fn chosen(&self, value: &Bytes) -> Result<(Directory, Choice), Failure> {
        let (namespace, choice) = envelope::open::<String>(value).map_err(Failure::refused)?;
        let (choice, _) = envelope::open::<Choice>(&choice).map_err(Failure::refused)?;
        Ok((self.directory(&whole_name(&namespace).map_err(Failure::refused)?), choice))
    }

    /// Fetches the details of the selected sockets.
    pub(crate) fn sockets(&self, value: &Bytes) -> BoxFuture<'static, Reply> {
        let chosen = self.chosen(value);
        async move {
            let (directory, choice) = chosen?;
            let ids: Vec<String> = directory.ids(&choice).await.map_err(Failure::refused)?.into_iter().collect();
            let mut sockets: Vec<SocketRow> = Vec::new();
            for ids in ids.chunks(SOCKETS_IN_TURN) {
                let infos = directory.infos(ids).await.map_err(Failure::refused)?;
                sockets.extend(infos.into_iter().map(|SocketInfo { id, node, data, rooms }| (id, node, data, rooms)));
                tokio::task::yield_now().await;
            }
            Ok(envelope::seal(&sockets).into())
        }
        .boxed()
    }

    fn directory(&self, namespace: &str) -> Directory {
        Directory::new(Store::Cluster(self.presence.clone()), self.me.clone(), namespace)
    }
}

/// Waits until every node has executed a command, and replies with the number of affected sockets.
async fn confirmed([of_rooms, of_socketio]: [Replies<Bytes>; 2]) -> Reply {
    let Done { sockets, failures, is_unsure } = Done::default().and(of_rooms).await.and(of_socketio).await;
    let reason = failures.join("; ");
    match () {
        () if failures.is_empty() => Ok(envelope::seal(&sockets).into()),
        () if sockets > 0 || is_unsure => Err(Failure::Unconfirmed { reason }),
        () => Err(Failure::Refused { reason }),
    }
}
