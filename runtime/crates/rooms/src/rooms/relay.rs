//! Relay: executes room requests on behalf of external clients such as emitters.
//!
//! A client sends a command in the format that nodes use with each other. The relay validates it,
//! finds the nodes that have selected sockets, and forwards the command to each of them. The
//! relay's own node is treated like any other, so it need not have opened the namespace, and a
//! successful reply means that every linked node with a selected socket has executed the command.
//!
//! The relay never waits for a node that is paused or cut off, because a client's later calls would
//! wait too. It holds the command for that node. A packet then succeeds, as a publish does, and any
//! other command is reported as unconfirmed if that node is awaited (see `routing`).

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::{BoxFuture, FutureExt as _, ready};
use headcount_cluster::{NodeId, WallMs};
use headcount_presence::pubsub::Delivery;
use headcount_presence::pubsub::direct::{Reach, Route};
use headcount_presence::{ClusterPresence, Presence as _};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use super::SocketInfo;
use super::command::{CommandResult, RoomCommand, SocketFilter, encode_stamp};
use super::command_replies::CommandReplies;
use super::directory::{Directory, DirectoryStore};
use super::namespace::{check_names, normalize_name, request_name};
use super::routing::Targets;
use headcount_rpc::client::envelope::{ClientFailure, ClientReply};
use headcount_rpc::transport::Recipients;
use headcount_rpc::{Dispatcher, Requests, envelope};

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
    /// The nodes that have failed to answer a forwarded request, the most recent one last.
    stalled: Arc<Mutex<Vec<NodeId>>>,
}

/// How many stalled nodes are remembered.
const MAX_STALLED: usize = 64;

/// What has become of a command before it reaches the relay.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(super) struct Detour {
    /// The nodes that get it by another route.
    pub(super) skipped: BTreeSet<String>,
    /// The time since it was called.
    pub(super) age_ms: u32,
}

/// A command that was sent to the servers of rooms and of Socket.IO.
struct Sent {
    replies: Vec<CommandReplies>,
    /// The nodes for which it is held, unless it is a packet.
    unconfirmed: Vec<NodeId>,
}

impl Relay {
    /// Executes a command. The value is a `Detour`, the namespace, a `RoomCommand` and its packet.
    pub const COMMAND: &str = "rooms.order";

    /// Fetches the details of sockets. The value is the namespace, followed by a `SocketFilter`.
    pub const SOCKETS: &str = "rooms.sockets";

    /// Publishes a message. The value is the topic, followed by the message.
    pub const PUBLISH: &str = "publish";

    /// Forwards a request to any one node that serves a name. The value is the name, followed by
    /// the request. The reply is whether such a node exists, followed by that node's reply.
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
            stalled: Arc::default(),
        }
    }

    /// Sends a command to the affected nodes and returns a future that waits for their
    /// confirmations.
    pub fn execute(&self, value: &Bytes, timeout: Duration) -> BoxFuture<'static, ClientReply> {
        match self.send(value, timeout) {
            Ok(sent) => wait_for_results(sent).boxed(),
            Err(failure) => ready(Err(failure)).boxed(),
        }
    }

    fn send(&self, value: &Bytes, timeout: Duration) -> Result<Sent, ClientFailure> {
        let (detour, value) = envelope::decode::<Detour>(value).map_err(ClientFailure::refused)?;
        let (namespace, command_and_packet) =
            envelope::decode::<String>(&value).map_err(ClientFailure::refused)?;
        let namespace = normalize_name(&namespace).map_err(ClientFailure::refused)?;
        let (command, packet) =
            envelope::decode::<RoomCommand>(&command_and_packet).map_err(ClientFailure::refused)?;
        self.requests
            .check_size(&packet)
            .map_err(ClientFailure::refused)?;
        match &command {
            RoomCommand::Packet { .. }
            | RoomCommand::Leave { .. }
            | RoomCommand::Disconnect { .. } => {}
            RoomCommand::Join { rooms, .. } => {
                check_names("room", rooms).map_err(ClientFailure::refused)?;
            }
            RoomCommand::Ask { .. } => {
                return Err(ClientFailure::refused("only nodes may send this command"));
            }
        }
        let filter = command.filter();
        let rooms = [filter.to.as_deref().unwrap_or_default(), &filter.except].concat();
        check_names("room", &rooms).map_err(ClientFailure::refused)?;
        let dispatcher = &self.requests.dispatcher;
        let is_packet = matches!(command, RoomCommand::Packet { .. });
        let value = if is_packet {
            command_and_packet
        } else {
            let called_at = |now: WallMs| WallMs(now.0.saturating_sub(detour.age_ms.into()));
            let stamp = encode_stamp(dispatcher.cluster_time().map(called_at));
            [&envelope::encode(&command)[..], &stamp].concat().into()
        };
        let names = [
            request_name(&namespace),
            Self::socketio_request_name(&namespace),
        ];
        let route = |name: &str| {
            let mut routes = self.route(name);
            routes.retain(|route| !detour.skipped.contains(route.node.as_str()));
            routes
        };
        let directory = Arc::new(self.directory(&namespace));
        let rooms = Targets::select(&directory, filter, command.kind(), &names[0], route)
            .map_err(ClientFailure::refused)?;
        let mut socketio = Targets::all(self.route(&names[1]));
        // These servers do not list their sockets, so all must confirm an operation.
        if is_packet {
            socketio.optional = Recipients::All;
        }
        let requests = match command.delivery() {
            Delivery::Resumable => self.requests.timeout(timeout).resumable(),
            Delivery::Transient => self.requests.timeout(timeout),
        };
        let (mut replies, mut unconfirmed) = (Vec::new(), Vec::new());
        for (name, targets) in names.iter().zip([rooms, socketio]) {
            let asked = requests.ask_unchecked(targets.linked, name, value.clone());
            let asked = CommandReplies::new(asked.map_err(ClientFailure::refused)?);
            replies.push(asked.skipping(&targets.optional, filter, &directory, dispatcher));
            if !is_packet {
                unconfirmed.extend_from_slice(&targets.held);
            }
            let unawaited = Recipients::Nodes([targets.held, targets.others].concat());
            let _ = dispatcher.send_message(&unawaited, name, &[&value], command.delivery());
        }
        Ok(Sent {
            replies,
            unconfirmed,
        })
    }

    /// The nodes that serve a name, including this one.
    fn route(&self, name: &str) -> Vec<Route> {
        let dispatcher = &self.requests.dispatcher;
        let mut routes = dispatcher.route(name);
        routes.extend(dispatcher.is_served(name).then(|| Route {
            node: self.me.clone(),
            reach: Reach::Current,
        }));
        routes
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

    /// Sends a request to one of the nodes that serve a name, preferring this node. After one has not
    /// answered, later requests go to the next, and stay there so that they keep their order.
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
        let stalled = Arc::clone(&self.stalled);
        let rank = |node: &NodeId| stalled.lock().iter().position(|it| it == node);
        nodes.sort_by_cached_key(|node| (rank(node), *node != self.me));
        let mut nodes = nodes.into_iter();
        let ask =
            move |node| requests.ask_unchecked(Recipients::Nodes(vec![node]), &name, value.clone());
        // Send before returning the future, so that a client's requests stay in order.
        let mut pending = nodes.next().map(&ask);
        async move {
            while let Some(replies) = pending {
                let replied = match replies {
                    Ok(mut replies) => replies.recv().await,
                    Err(_) => None,
                };
                match replied {
                    Some((_, Ok(reply))) => {
                        return Ok([&envelope::encode(&true)[..], &reply].concat().into());
                    }
                    Some((node, Err(error))) if error.may_have_been_executed() => {
                        record_stall(&mut stalled.lock(), node);
                        return Err(ClientFailure::Unconfirmed {
                            reason: error.to_string(),
                        });
                    }
                    Some((_, Err(_))) | None => pending = nodes.next().map(&ask),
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

fn record_stall(stalled: &mut Vec<NodeId>, node: NodeId) {
    stalled.retain(|it| *it != node);
    if stalled.len() == MAX_STALLED {
        stalled.remove(0);
    }
    stalled.push(node);
}

/// Waits until the linked nodes have executed a command, and replies with the number of affected
/// sockets.
async fn wait_for_results(sent: Sent) -> ClientReply {
    let mut result = CommandResult::default();
    for replies in sent.replies {
        result = result.merge_replies(replies).await;
    }
    for node in sent.unconfirmed {
        let reason = format!("{node} is unreachable, and executes the command if it returns soon");
        result.record_failure(&reason, true);
    }
    let CommandResult {
        sockets,
        failures,
        is_uncertain,
        ..
    } = result;
    let reason = failures.join("; ");
    match () {
        () if failures.is_empty() => Ok(envelope::encode(&sockets).into()),
        () if sockets > 0 || is_uncertain => Err(ClientFailure::Unconfirmed { reason }),
        () => Err(ClientFailure::Refused { reason }),
    }
}
