//! Relay: executes room requests on behalf of external clients such as emitters.
//!
//! A client sends a command in the format that nodes use with each other. The relay validates it,
//! finds the nodes that have selected sockets, and forwards the command to each of them. The
//! relay's own node is treated like any other, so it need not have opened the namespace, and a
//! successful reply means that every selected node has executed the command.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::{BoxFuture, FutureExt as _, ready};
use headcount_cluster::NodeId;
use headcount_presence::{ClusterPresence, Presence as _};

use super::SocketInfo;
use super::command::{CommandResult, RoomCommand, SocketFilter};
use super::directory::{Directory, DirectoryStore};
use super::namespace::{check_names, normalize_name, request_name};
use headcount_rpc::client::envelope::{ClientFailure, ClientReply};
use headcount_rpc::transport::Recipients;
use headcount_rpc::{Dispatcher, Replies, RequestError, Requests, envelope};

/// How many sockets are read before yielding, so that the node's links can make progress.
const SOCKETS_PER_YIELD: usize = 64;

/// A socket in a reply: its id, node, data and rooms.
pub(super) type SocketRecord = (String, String, Bytes, Vec<String>);

/// Executes the requests of a node's external clients.
#[derive(Debug, Clone)]
pub struct Relay {
    me: NodeId,
    presence: ClusterPresence,
    requests: Requests,
}

impl Relay {
    /// Executes a command. The value is the namespace, followed by an `RoomCommand`.
    pub const COMMAND: &str = "rooms.order";

    /// Fetches the details of sockets. The value is the namespace, followed by a `SocketFilter`.
    pub const SOCKETS: &str = "rooms.sockets";

    /// Publishes a message. The value is the topic, followed by the message.
    pub const PUBLISH: &str = "publish";

    /// Forwards a request to any one node that serves a name. The value is the name, followed by
    /// the request. The reply is whether such a node exists.
    pub const ASK: &str = "ask";

    /// Counts sockets. The value is the namespace, followed by a `SocketFilter`.
    pub const COUNT: &str = "rooms.count";

    /// The request name under which Socket.IO servers receive emitter commands for a namespace.
    pub(crate) fn socketio_request_name(namespace: &str) -> String {
        format!("emitted:{namespace}")
    }

    /// Creates the relay of a node.
    pub fn new(me: NodeId, presence: ClusterPresence, dispatcher: &Arc<Dispatcher>) -> Self {
        Self {
            me,
            presence,
            requests: Requests::new(dispatcher),
        }
    }

    /// Sends a command to the affected nodes and returns a future that waits for their
    /// confirmations.
    pub fn execute(&self, value: &Bytes, timeout: Duration) -> BoxFuture<'static, ClientReply> {
        match self.send(value, timeout) {
            Ok(replies) => wait_for_results(replies).boxed(),
            Err(failure) => ready(Err(failure)).boxed(),
        }
    }

    fn send(&self, value: &Bytes, timeout: Duration) -> Result<[Replies<Bytes>; 2], ClientFailure> {
        let (namespace, command_and_packet) =
            envelope::decode::<String>(value).map_err(ClientFailure::refused)?;
        let namespace = normalize_name(&namespace).map_err(ClientFailure::refused)?;
        let (command, packet) =
            envelope::decode::<RoomCommand>(&command_and_packet).map_err(ClientFailure::refused)?;
        self.requests
            .check_size(&packet)
            .map_err(ClientFailure::refused)?;
        let filter = match &command {
            RoomCommand::Packet { filter, .. }
            | RoomCommand::Leave { filter, .. }
            | RoomCommand::Disconnect { filter } => filter,
            RoomCommand::Join { filter, rooms } => {
                check_names("room", rooms).map_err(ClientFailure::refused)?;
                filter
            }
            RoomCommand::Ask { .. } => {
                return Err(ClientFailure::refused("only nodes may send this command"));
            }
        };
        let rooms = [filter.to.as_deref().unwrap_or_default(), &filter.except].concat();
        check_names("room", &rooms).map_err(ClientFailure::refused)?;
        let topic = request_name(&namespace);
        let directory = self.directory(&namespace);
        let to = directory
            .recipients(filter, self.requests.nodes(&topic))
            .map_err(ClientFailure::refused)?;
        let requests = self.requests.timeout(timeout);
        let room_replies = requests
            .ask_unchecked(to, &topic, command_and_packet.clone())
            .map_err(ClientFailure::refused)?;
        let topic = Self::socketio_request_name(&namespace);
        let to = Recipients::Nodes(self.requests.nodes(&topic));
        let socketio_replies = requests
            .ask_unchecked(to, &topic, command_and_packet)
            .map_err(ClientFailure::refused)?;
        Ok([room_replies, socketio_replies])
    }

    /// Publishes a message.
    pub fn publish(&self, value: &Bytes) -> BoxFuture<'static, ClientReply> {
        let (presence, opened) = (self.presence.clone(), envelope::decode::<String>(value));
        async move {
            let (topic, message) = opened.map_err(ClientFailure::refused)?;
            let subscribers = presence
                .publish(topic, message)
                .await
                .map_err(ClientFailure::refused)?;
            Ok(envelope::encode(&(subscribers as u64)).into())
        }
        .boxed()
    }

    /// Sends a request to one of the nodes that serve a name, preferring this node.
    pub fn forward_request(
        &self,
        value: &Bytes,
        timeout: Duration,
    ) -> BoxFuture<'static, ClientReply> {
        let (name, value) = match envelope::decode::<String>(value) {
            Ok(opened) => opened,
            Err(error) => return ready(Err(ClientFailure::refused(error))).boxed(),
        };
        let requests = self.requests.timeout(timeout);
        let mut nodes = requests.nodes(&name);
        nodes.sort_by_key(|node| *node != self.me);
        let mut nodes = nodes.into_iter();
        let ask =
            move |node| requests.ask_unchecked(Recipients::Nodes(vec![node]), &name, value.clone());
        // Send before returning the future, so that a client's requests stay in order.
        let mut pending = nodes.next().map(&ask);
        async move {
            while let Some(replies) = pending {
                let replied = match replies {
                    Ok(mut replies) => replies
                        .recv()
                        .await
                        .map_or(Err(RequestError::Closed), |(_, reply)| reply),
                    Err(error) => Err(error),
                };
                match replied {
                    Ok(_) => return Ok(envelope::encode(&true).into()),
                    Err(error) if error.may_have_been_executed() => {
                        return Err(ClientFailure::Unconfirmed {
                            reason: error.to_string(),
                        });
                    }
                    Err(_) => pending = nodes.next().map(&ask),
                }
            }
            Ok(envelope::encode(&false).into())
        }
        .boxed()
    }

    /// Counts the selected sockets.
    pub fn count(&self, value: &Bytes) -> BoxFuture<'static, ClientReply> {
        let selection = self.decode_selection(value);
        async move {
            let (directory, filter) = selection?;
            let ids = directory
                .ids(&filter)
                .await
                .map_err(ClientFailure::refused)?;
            Ok(envelope::encode(&(ids.len() as u64)).into())
        }
        .boxed()
    }

    fn decode_selection(&self, value: &Bytes) -> Result<(Directory, SocketFilter), ClientFailure> {
        let (namespace, filter) =
            envelope::decode::<String>(value).map_err(ClientFailure::refused)?;
        let (filter, _) =
            envelope::decode::<SocketFilter>(&filter).map_err(ClientFailure::refused)?;
        Ok((
            self.directory(&normalize_name(&namespace).map_err(ClientFailure::refused)?),
            filter,
        ))
    }

    /// Fetches the details of the selected sockets.
    pub fn sockets(&self, value: &Bytes) -> BoxFuture<'static, ClientReply> {
        let selection = self.decode_selection(value);
        async move {
            let (directory, filter) = selection?;
            let ids: Vec<String> = directory
                .ids(&filter)
                .await
                .map_err(ClientFailure::refused)?
                .into_iter()
                .collect();
            let mut sockets: Vec<SocketRecord> = Vec::new();
            for ids in ids.chunks(SOCKETS_PER_YIELD) {
                let infos = directory.infos(ids).await.map_err(ClientFailure::refused)?;
                sockets.extend(infos.into_iter().map(
                    |SocketInfo {
                         id,
                         node,
                         data,
                         rooms,
                     }| (id, node, data, rooms),
                ));
                tokio::task::yield_now().await;
            }
            Ok(envelope::encode(&sockets).into())
        }
        .boxed()
    }

    fn directory(&self, namespace: &str) -> Directory {
        Directory::new(
            DirectoryStore::Cluster(self.presence.clone()),
            self.me.clone(),
            namespace,
        )
    }
}

/// Waits until every node has executed a command, and replies with the number of affected sockets.
async fn wait_for_results([room_replies, socketio_replies]: [Replies<Bytes>; 2]) -> ClientReply {
    let CommandResult {
        sockets,
        failures,
        is_uncertain,
    } = CommandResult::default()
        .merge_replies(room_replies)
        .await
        .merge_replies(socketio_replies)
        .await;
    let reason = failures.join("; ");
    match () {
        () if failures.is_empty() => Ok(envelope::encode(&sockets).into()),
        () if sockets > 0 || is_uncertain => Err(ClientFailure::Unconfirmed { reason }),
        () => Err(ClientFailure::Refused { reason }),
    }
}
