//! Emitter: sends packets and commands to sockets from a process that is not a node.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use headcount_cluster::ClusterKey;
use serde::de::DeserializeOwned;

use super::command::{RoomCommand, SocketFilter};
use super::relay::{Detour, Relay, SocketRecord};
use super::{Names, Selection, SocketInfo};
use crate::application::Application;
use headcount_rpc::client::{ClientError, FailoverPolicy, RpcClient};
use headcount_rpc::envelope;

/// The default timeout of a call. See [`Emitter::timeout`].
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(5);

/// Sends packets to sockets from a process that is not a node, such as a web backend, a job or a
/// script. It has one connection to one node and holds no replica.
///
/// ```
/// use headcount::{Emitter, Node, SocketEvent};
///
/// # #[tokio::main]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// # let node = Node::builder("game-1").listen("127.0.0.1:0").start().await?;
/// # node.ready().await?;
/// # let mut alice = node.rooms("/").await?.connect("alice", "").await?;
/// # alice.join("game-1").await?;
/// # let address = node.me().addr.to_string();
/// // Addresses of some nodes, such as "127.0.0.1:7946". The emitter fails over between them.
/// let emitter = Emitter::connect([address]).await?;
/// emitter.to("game-1").except("afk").broadcast("hello").await?;
/// # let Some(SocketEvent::Packet(packet)) = alice.recv().await else { panic!("the node runs") };
/// # assert_eq!(packet.payload, "hello");
/// # Ok(())
/// # }
/// ```
///
/// A call returns when every node with a selected socket has executed it. For a node that is paused
/// or cut off, the call is held: a broadcast then succeeds, and a join, leave or disconnect returns
/// an error if it [needs that node's confirmation](Selection). Calls from one emitter are executed in
/// order. If a call's future is dropped, the call may or may not be executed.
/// Clones share the connection, which closes when the last clone is dropped.
///
/// If the node fails, calls wait until the emitter has connected to another node or they time out.
/// A call that the failed node may have received returns an error, because its outcome is unknown.
/// Use [`ClientError::may_have_been_executed`] to distinguish it from a call that is safe to retry.
///
/// A node's graceful leave fails only the calls that it cannot answer within a second. If a node
/// with selected sockets crashes, calls reach the other sockets but return an error, until the crash
/// is detected. Once a node is Down or has no link, calls no longer wait for it.
#[derive(Clone)]
pub struct Emitter {
    client: Arc<RpcClient>,
    application: Application,
    namespace: Arc<str>,
    timeout: Duration,
    detour: Detour,
}

impl Emitter {
    /// Event names that Socket.IO reserves. Its clients treat such an event as a malformed packet
    /// and disconnect.
    #[doc(hidden)] // for the CLI and the npm package
    pub const RESERVED_EVENTS: [&str; 6] = [
        "connect",
        "connect_error",
        "disconnect",
        "disconnecting",
        "newListener",
        "removeListener",
    ];

    /// Connects to the first of these nodes that responds. Addresses are `host:port`. The cluster
    /// name is `headcount` and the namespace is `"/"`.
    ///
    /// # Errors
    /// [`ClientError::NoNode`], which lists the failure at each address.
    pub async fn connect(nodes: impl Names) -> Result<Self, ClientError> {
        Self::connect_to("headcount", nodes).await
    }

    /// Like [`connect`](Self::connect), for the cluster with the given name.
    ///
    /// # Errors
    /// [`ClientError::NoNode`], which lists the failure at each address.
    pub async fn connect_to(cluster: &str, nodes: impl Names) -> Result<Self, ClientError> {
        Self::connect_inner(cluster, None, nodes).await
    }

    /// Like [`connect_to`](Self::connect_to), for a cluster that requires a cluster key.
    ///
    /// # Errors
    /// [`ClientError::NoNode`], which lists the failure at each address.
    pub async fn connect_with_key(
        cluster: &str,
        key: ClusterKey,
        nodes: impl Names,
    ) -> Result<Self, ClientError> {
        Self::connect_inner(cluster, Some(key), nodes).await
    }

    async fn connect_inner(
        cluster: &str,
        key: Option<ClusterKey>,
        nodes: impl Names,
    ) -> Result<Self, ClientError> {
        let client =
            RpcClient::connect(cluster, key, nodes.names(), FailoverPolicy::Always).await?;
        Ok(Self {
            client: Arc::new(client),
            application: Application::default(),
            namespace: "/".into(),
            timeout: DEFAULT_TIMEOUT,
            detour: Detour::default(),
        })
    }

    /// Returns an emitter for another application that shares this connection. Applications have
    /// separate sockets and rooms. The default one is `"socket.io"`, and a Socket.IO server in
    /// Node.js belongs to the one that its adapter's option `key` names.
    #[must_use]
    pub fn application(&self, name: impl AsRef<str>) -> Self {
        Self {
            application: Application::new(name.as_ref()),
            ..self.clone()
        }
    }

    /// Returns an emitter for another namespace that shares this connection.
    #[must_use]
    pub fn namespace(&self, name: impl AsRef<str>) -> Self {
        Self {
            namespace: name.as_ref().into(),
            ..self.clone()
        }
    }

    /// Returns an emitter with a different timeout for each call. The default is 5 seconds.
    #[must_use]
    pub fn timeout(&self, timeout: Duration) -> Self {
        Self {
            timeout,
            ..self.clone()
        }
    }

    /// Returns an emitter whose commands omit the nodes with these short names, and count as made
    /// `age_ms` ago.
    #[doc(hidden)] // for the npm package, whose operations first take the route of its events
    #[must_use]
    pub fn with_detour(self, skipped: Vec<String>, age_ms: u32) -> Self {
        let skipped = skipped.into_iter().collect();
        let detour = Detour { skipped, age_ms };
        Self { detour, ..self }
    }

    /// Selects all sockets in the namespace.
    pub fn all(&self) -> Selection<Self> {
        Selection::new(self.clone())
    }

    /// Selects the sockets in any of these rooms, each once.
    pub fn to(&self, rooms: impl Names) -> Selection<Self> {
        self.all().to(rooms)
    }

    /// Selects all sockets except those in these rooms.
    pub fn except(&self, rooms: impl Names) -> Selection<Self> {
        self.all().except(rooms)
    }

    /// Returns the name of the connected node, or `None` while reconnecting.
    pub fn node(&self) -> Option<String> {
        self.client.status().node
    }

    /// Returns the addresses that failed during the last connection attempt, each with an error
    /// message.
    pub fn failed(&self) -> Vec<(String, String)> {
        self.client.status().failed
    }

    /// Publishes a message to a pub/sub topic. Returns the number of subscribers that it was sent
    /// to.
    #[doc(hidden)] // for the npm package, whose servers communicate over topics
    pub async fn publish(&self, topic: &str, message: &[u8]) -> Result<u64, ClientError> {
        let value = [&envelope::encode(&topic)[..], message].concat();
        decode_reply(&self.call(Relay::PUBLISH, value).await?)
    }

    /// Sends a request to one of the nodes that serve `name`. Returns its reply, or `None` if there is
    /// no such node.
    #[doc(hidden)] // for the npm package, whose servers store emitted packets for clients that reconnect
    pub async fn ask(&self, name: &str, value: &[u8]) -> Result<Option<Bytes>, ClientError> {
        let value = [&envelope::encode(&name)[..], value].concat();
        let reply = self.call(Relay::ASK, value).await?;
        let (is_served, reply): (bool, Bytes) = split_reply(&reply)?;
        Ok(is_served.then_some(reply))
    }

    async fn call(&self, name: &'static str, value: Vec<u8>) -> Result<Bytes, ClientError> {
        self.client.call(name, value.into(), self.timeout).await
    }

    fn encoded_namespace(&self) -> Vec<u8> {
        envelope::encode(&self.application.qualify(&self.namespace))
    }

    /// Sends a query about the selected sockets.
    async fn query(&self, name: &'static str, filter: &SocketFilter) -> Result<Bytes, ClientError> {
        let value = [self.encoded_namespace(), envelope::encode(filter)].concat();
        self.call(name, value).await
    }

    /// Sends a command and returns the number of selected sockets.
    async fn send(&self, command: &RoomCommand, packet: &[u8]) -> Result<u64, ClientError> {
        let value = [
            &envelope::encode(&self.detour)[..],
            &self.encoded_namespace(),
            &envelope::encode(command),
            packet,
        ]
        .concat();
        decode_reply(&self.call(Relay::COMMAND, value).await?)
    }
}

impl fmt::Debug for Emitter {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Emitter")
            .field("node", &self.node())
            .field("application", &self.application)
            .field("namespace", &self.namespace)
            .finish_non_exhaustive()
    }
}

/// Operations on the sockets selected through an [`Emitter`].
///
/// # Errors
/// Each method returns a [`ClientError`] on failure, which indicates whether the call may have been
/// executed.
impl Selection<Emitter> {
    /// Sends a packet to the selected sockets and returns their number.
    pub async fn broadcast(self, packet: impl Into<Bytes>) -> Result<u64, ClientError> {
        let command = RoomCommand::Packet {
            filter: self.filter,
            from: None,
            volatile: self.volatile,
        };
        self.source.send(&command, &packet.into()).await
    }

    /// Adds the selected sockets to rooms.
    pub async fn join(self, rooms: impl Names) -> Result<(), ClientError> {
        let command = RoomCommand::Join {
            filter: self.filter,
            rooms: rooms.names(),
        };
        self.source.send(&command, b"").await.map(drop)
    }

    /// Removes the selected sockets from rooms.
    pub async fn leave(self, rooms: impl Names) -> Result<(), ClientError> {
        let command = RoomCommand::Leave {
            filter: self.filter,
            rooms: rooms.names(),
        };
        self.source.send(&command, b"").await.map(drop)
    }

    /// Disconnects the selected sockets. Their streams end after the events that are already
    /// queued.
    pub async fn disconnect(self) -> Result<(), ClientError> {
        self.source
            .send(
                &RoomCommand::Disconnect {
                    filter: self.filter,
                },
                b"",
            )
            .await
            .map(drop)
    }

    /// Returns the number of selected sockets.
    #[doc(hidden)] // for the npm package
    pub async fn count(self) -> Result<u64, ClientError> {
        decode_reply(&self.source.query(Relay::COUNT, &self.filter).await?)
    }

    /// Returns the details of the selected sockets, sorted by id, from the connected node's
    /// replica.
    pub async fn fetch_sockets(self) -> Result<Vec<SocketInfo>, ClientError> {
        let reply = self.source.query(Relay::SOCKETS, &self.filter).await?;
        let sockets: Vec<SocketRecord> = decode_reply(&reply)?;
        Ok(sockets
            .into_iter()
            .map(|(id, node, data, rooms)| SocketInfo {
                id,
                node,
                data,
                rooms,
            })
            .collect())
    }
}

fn decode_reply<T: DeserializeOwned>(reply: &Bytes) -> Result<T, ClientError> {
    split_reply(reply).map(|(value, _)| value)
}

/// Decodes the start of a reply, and also returns the rest.
fn split_reply<T: DeserializeOwned>(reply: &Bytes) -> Result<(T, Bytes), ClientError> {
    envelope::decode(reply).map_err(|error| ClientError::NotUnderstood {
        reason: error.to_string(),
    })
}
