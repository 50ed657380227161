//! Request/reply calls between nodes, to one node or to all nodes that serve a name.
//!
//! [`Requests`], obtained from `Node::requests`, sends and serves
//! requests. They are delivered like pub/sub messages: in order for each sender, through bounded
//! queues, and after the sender's earlier writes. A handler therefore sees the caller's writes, and
//! the caller sees the handler's. This module tracks pending replies and timeouts; the presence
//! layer transports the bytes.
//!
//! Invariant: each target node yields exactly one result, either a reply or an error that indicates
//! whether the request may have been executed.

// Some types are public only for the other crates of headcount.
#![allow(missing_debug_implementations)]

pub mod client;
mod cluster_transport;
mod dispatcher;
pub mod envelope;
mod error;
mod handler;
mod incoming;
#[doc(hidden)] // for hosted actors
pub mod json;
mod pending;
mod replies;
pub mod transport;

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use headcount_cluster::NodeId;
use headcount_cluster::primitives::codec::{self, CodecError};
use headcount_presence::api::handle::PeerWait;
use headcount_presence::pubsub::Delivery;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::time::Instant;

pub use self::cluster_transport::ClusterTransport;
pub use self::dispatcher::Serving;
pub use self::dispatcher::{Dispatcher, ReceiverEvent, RequestReceiver};
use self::envelope::Outcome;
pub use self::error::{RequestError, ServeError};
pub use self::incoming::{IncomingRequest, Responder};
pub use self::replies::Replies;
use self::transport::Recipients;

/// The default reply timeout. See [`Requests::timeout`].
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(5);

/// A handle for sending and serving requests between nodes. Clones are cheap and can be used from
/// any thread.
///
/// ```
/// use headcount::{Asked, Node};
///
/// # #[tokio::main]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// let seeds = ["127.0.0.1:7807", "127.0.0.1:7808"]; // the same on every node
/// let first = Node::builder("game-1").listen(seeds[0]).seeds(seeds).start().await?;
/// let second = Node::builder("game-2").listen(seeds[1]).seeds(seeds).start().await?;
/// second.ready().await?;
///
/// // On each node that has matches: until `_serving` is dropped.
/// let size = async |asked: Asked<String>| -> usize { asked.value.len() };
/// let _serving = second.requests().serve("match.size", size).await?;
///
/// let requests = first.requests();
/// let size: usize = requests.ask("game-2", "match.size", &"arena").await?;
/// assert_eq!(size, 5);
///
/// let mut replies = requests.ask_all::<usize>("match.size", &"arena")?;
/// while let Some((node, size)) = replies.recv().await {
///     println!("{node}: {}", size?);
/// }
/// assert_eq!(replies.missing().count(), 0);
/// # Ok(())
/// # }
/// ```
///
/// The encoding is not self-describing, so both sides must use the same type. `serde_json::Value`,
/// `flatten` and `untagged` are not supported. Write `&4_u64` where a `u64` is expected, because
/// `&4` is an `i32`. Most mismatches result in [`RequestError::NotUnderstood`]. A handler that can
/// fail should reply with a `Result`.
///
/// A request to a node without a handler fails immediately. So does one whose node is marked Down
/// or loses its link, with [`RequestError::Lost`]. A node that leaves gracefully finishes its
/// requests first.
#[derive(Debug, Clone)]
#[doc(alias = "rpc")]
pub struct Requests {
    #[doc(hidden)]
    pub dispatcher: Arc<Dispatcher>,
    within: Duration,
    peer_wait: PeerWait,
    delivery: Delivery,
}

/// A request, as passed to its handler.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
#[doc(alias = "Request")]
pub struct Asked<T> {
    /// The request's value.
    pub value: T,
    /// The requesting node.
    pub from: NodeId,
    /// When the requesting node stops waiting for the reply.
    pub deadline: Instant,
}

impl Requests {
    #[doc(hidden)]
    pub fn new(dispatcher: &Arc<Dispatcher>) -> Self {
        Self {
            dispatcher: Arc::clone(dispatcher),
            within: DEFAULT_TIMEOUT,
            peer_wait: PeerWait::Prompt,
            delivery: Delivery::Transient,
        }
    }

    /// Returns a handle whose requests are held for a node that has no link. They wait for it until
    /// their timeout, unless it crashes, and may be executed after that.
    #[doc(hidden)] // for rooms
    #[must_use]
    pub fn resumable(self) -> Self {
        Self {
            delivery: Delivery::Resumable,
            ..self
        }
    }

    /// Returns a handle whose `serve` waits only for responsive peers.
    #[doc(hidden)]
    #[must_use]
    pub fn internal(self) -> Self {
        Self {
            peer_wait: PeerWait::Responsive,
            ..self
        }
    }

    /// Returns a handle with a different reply timeout. The default is 5 seconds.
    #[must_use]
    pub fn timeout(&self, timeout: Duration) -> Self {
        Self {
            within: timeout,
            ..self.clone()
        }
    }

    /// Returns the nodes that serve `name`, sorted by node name. This node is included if it serves
    /// `name`.
    pub fn nodes(&self, name: &str) -> Vec<NodeId> {
        self.dispatcher.nodes(name)
    }

    /// Registers a handler for `name` on this node until the [`Serving`] is dropped. Returns once
    /// all live nodes know of it, so that later requests from any node reach the handler. This wait
    /// is limited to [`subscribe_wait`](headcount_presence::Limits::subscribe_wait).
    ///
    /// The handler is called in the order in which each node's requests arrive. Each future that it
    /// returns runs in its own task, on the tokio runtime that called this method. Without one, the
    /// handler has its own thread, and the futures of all handlers share another. At most
    /// [`max_handled_requests`](headcount_presence::Limits::max_handled_requests) requests for the name are
    /// handled concurrently, and further callers get [`RequestError::Busy`]. A panic in the handler
    /// fails only that request. The handler keeps running if the caller cancels. A request whose
    /// deadline passes while it is queued is not started.
    ///
    /// Outside tokio, the handler may therefore block before it returns
    /// `std::future::ready(reply)`, but its future must not. [`Asked::deadline`] tells it when the
    /// caller will stop waiting.
    ///
    /// # Errors
    /// [`ServeError`]; the handler is not registered.
    pub async fn serve<T, R, F>(
        &self,
        name: &str,
        mut handler: impl FnMut(Asked<T>) -> F + Send + 'static,
    ) -> Result<Serving, ServeError>
    where
        T: DeserializeOwned,
        R: Serialize,
        F: Future<Output = R> + Send + 'static,
    {
        let handler = move |request: Asked<Bytes>| {
            let Asked {
                value,
                from,
                deadline,
            } = request;
            let value = codec::decode_user(&value).map_err(|error| Outcome::NotUnderstood {
                reason: error.to_string(),
            })?;
            let reply = handler(Asked {
                value,
                from,
                deadline,
            });
            Ok(async move {
                let encoded = codec::encode_user(&reply.await);
                encoded
                    .map(Bytes::from)
                    .map_err(|error| Outcome::Unencodable {
                        reason: error.to_string(),
                    })
            })
        };
        self.serve_with(name, handler).await
    }

    /// Like [`serve`](Self::serve), with raw bytes. Call such a handler with the methods that end
    /// in `_bytes`.
    ///
    /// # Errors
    /// [`ServeError`]; the handler is not registered.
    pub async fn serve_bytes<R, F>(
        &self,
        name: &str,
        mut handler: impl FnMut(Asked<Bytes>) -> F + Send + 'static,
    ) -> Result<Serving, ServeError>
    where
        R: Into<Bytes>,
        F: Future<Output = R> + Send + 'static,
    {
        let handler = move |request| {
            let reply = handler(request);
            Ok(async move { Ok(reply.await.into()) })
        };
        self.serve_with(name, handler).await
    }

    async fn serve_with<F>(
        &self,
        name: &str,
        handler: impl FnMut(Asked<Bytes>) -> Result<F, Outcome> + Send + 'static,
    ) -> Result<Serving, ServeError>
    where
        F: Future<Output = Result<Bytes, Outcome>> + Send + 'static,
    {
        let limit = self.dispatcher.limits().max_handled_requests;
        self.dispatcher
            .serve_with_wait(name, handler::receiver(limit, handler), self.peer_wait)
            .await
    }

    /// Sends a request to one node and waits for the reply. Dropping the future does not cancel the
    /// remote handler.
    ///
    /// # Errors
    /// [`RequestError`], which indicates whether the request may have been executed.
    pub async fn ask<R: DeserializeOwned>(
        &self,
        node: impl AsRef<str>,
        name: &str,
        value: &(impl Serialize + ?Sized),
    ) -> Result<R, RequestError> {
        let replies = self.ask_node(node.as_ref(), name, encode(value)?, decode)?;
        single_reply(replies).await
    }

    /// Like [`ask`](Self::ask), with raw bytes.
    ///
    /// # Errors
    /// [`RequestError`], which indicates whether the request may have been executed.
    pub async fn ask_bytes(
        &self,
        node: impl AsRef<str>,
        name: &str,
        value: impl Into<Bytes>,
    ) -> Result<Bytes, RequestError> {
        let replies = self.ask_node(node.as_ref(), name, value.into(), decode_raw)?;
        single_reply(replies).await
    }

    /// Sends a request to every node that serves `name`, including this one. It is sent before this
    /// method returns.
    ///
    /// # Errors
    /// [`RequestError`] if the request was not sent to any node. Errors of individual nodes appear
    /// in the stream.
    pub fn ask_all<R: DeserializeOwned>(
        &self,
        name: &str,
        value: &(impl Serialize + ?Sized),
    ) -> Result<Replies<R>, RequestError> {
        self.send(Recipients::All, name, encode(value)?, decode)
    }

    /// Like [`ask_all`](Self::ask_all), with raw bytes.
    ///
    /// # Errors
    /// [`RequestError`] if the request was not sent to any node.
    pub fn ask_all_bytes(
        &self,
        name: &str,
        value: impl Into<Bytes>,
    ) -> Result<Replies<Bytes>, RequestError> {
        self.send(Recipients::All, name, value.into(), decode_raw)
    }

    /// Sends a request to the given nodes. A node that does not serve `name` yields an error. The
    /// request is sent before this method returns.
    ///
    /// # Errors
    /// [`RequestError`] if the request was not sent to any node. Errors of individual nodes appear
    /// in the stream.
    pub fn ask_each<R: DeserializeOwned>(
        &self,
        nodes: impl IntoIterator<Item = NodeId>,
        name: &str,
        value: &(impl Serialize + ?Sized),
    ) -> Result<Replies<R>, RequestError> {
        self.send(
            Recipients::Nodes(nodes.into_iter().collect()),
            name,
            encode(value)?,
            decode,
        )
    }

    /// Like [`ask_each`](Self::ask_each), with raw bytes.
    ///
    /// # Errors
    /// [`RequestError`] if the request was not sent to any node.
    pub fn ask_each_bytes(
        &self,
        nodes: impl IntoIterator<Item = NodeId>,
        name: &str,
        value: impl Into<Bytes>,
    ) -> Result<Replies<Bytes>, RequestError> {
        self.send(
            Recipients::Nodes(nodes.into_iter().collect()),
            name,
            value.into(),
            decode_raw,
        )
    }

    /// Like [`ask_all_bytes`](Self::ask_all_bytes) or [`ask_each_bytes`](Self::ask_each_bytes),
    /// without the size check, for a value that starts with an internal header. The caller must
    /// have [checked](Self::check_size) the user's payload.
    #[doc(hidden)]
    pub fn ask_unchecked(
        &self,
        to: Recipients,
        name: &str,
        value: Bytes,
    ) -> Result<Replies<Bytes>, RequestError> {
        Ok(Replies::new(
            self.dispatcher
                .send_request(to, name, value, self.within, self.delivery)?,
            decode_raw,
        ))
    }

    /// Checks a value against `max_message_bytes`.
    ///
    /// # Errors
    /// [`RequestError::TooLarge`].
    #[doc(hidden)]
    pub fn check_size(&self, value: &[u8]) -> Result<(), RequestError> {
        let (bytes, limit) = (value.len(), self.dispatcher.limits().max_message_bytes);
        if bytes > limit {
            Err(RequestError::TooLarge { bytes, limit })
        } else {
            Ok(())
        }
    }

    fn ask_node<R>(
        &self,
        node: &str,
        name: &str,
        value: Bytes,
        decode: fn(&Bytes) -> Result<R, CodecError>,
    ) -> Result<Replies<R>, RequestError> {
        let node = NodeId::new(node).map_err(|_| RequestError::UnknownNode {
            node: node.to_owned(),
        })?;
        self.send(Recipients::Nodes(vec![node]), name, value, decode)
    }

    fn send<R>(
        &self,
        to: Recipients,
        name: &str,
        value: Bytes,
        decode: fn(&Bytes) -> Result<R, CodecError>,
    ) -> Result<Replies<R>, RequestError> {
        self.check_size(&value)?;
        Ok(Replies::new(
            self.dispatcher
                .send_request(to, name, value, self.within, self.delivery)?,
            decode,
        ))
    }
}

/// Returns the result of a request to a single node.
async fn single_reply<R>(mut replies: Replies<R>) -> Result<R, RequestError> {
    let (_, reply) = replies
        .recv()
        .await
        .expect("every queried node yields one result");
    reply
}

fn encode(value: &(impl Serialize + ?Sized)) -> Result<Bytes, RequestError> {
    let encoded = codec::encode_user(value);
    encoded
        .map(Bytes::from)
        .map_err(|error| RequestError::Unencodable {
            reason: error.to_string(),
        })
}

fn decode<R: DeserializeOwned>(value: &Bytes) -> Result<R, CodecError> {
    codec::decode_user(value)
}

#[allow(clippy::unnecessary_wraps)] // must have the same signature as `decode`
fn decode_raw(value: &Bytes) -> Result<Bytes, CodecError> {
    Ok(value.clone())
}
