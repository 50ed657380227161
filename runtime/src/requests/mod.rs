//! Requests between nodes: a question to one node or to all that serve a name, and a reply from each.
//!
//! [`Requests`], from [`Node::requests`](crate::Node::requests), asks and serves. Requests travel as the messages of
//! topics do: in order for each sender, bounded, and after everything that the sender wrote before. So a handler reads
//! what the asking node wrote, and the asking node reads what the handler wrote. This module decides which replies are
//! awaited and when a node is given up. The presence decides how bytes reach a node.
//!
//! Invariant: each node that is asked has one result: a reply, or an error that says whether the request may have been
//! carried out.
//!
//! # Layout
//! - `exchange`: one node's side of all requests; `carrier`: all that it needs of the other nodes, and `links`, how a
//!   cluster gives it
//! - `open`: the requests that wait for replies, a plain value; `asking`: one of them; `replies`: its replies, as a
//!   stream
//! - `serving`: a name that is served; `handler`: runs a user's handler; `incoming`: a request that has arrived
//! - `envelope`: what travels before a value; `error`: why there is no reply

mod asking;
pub(crate) mod carrier;
pub(crate) mod envelope;
mod error;
mod exchange;
mod handler;
mod incoming;
mod links;
mod open;
mod replies;
mod serving;
#[cfg(test)]
mod tests;

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use headcount_cluster::NodeId;
use headcount_cluster::codec::{self, CodecError};
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::time::Instant;

use self::carrier::To;
use self::envelope::Outcome;
pub use self::error::{RequestError, ServeError};
pub(crate) use self::exchange::{Exchange, Heard, Receiver};
pub(crate) use self::incoming::{Incoming, Owed};
pub(crate) use self::links::Links;
pub use self::replies::Replies;
pub use self::serving::Serving;

/// How long a reply is waited for unless [`Requests::within`] says otherwise.
const WITHIN: Duration = Duration::from_secs(5);

/// A handle to a node's requests. Clones are cheap, and any thread may use them.
///
/// ```
/// use headcount::{Asked, Node};
///
/// # #[tokio::main]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// let first = Node::builder("game-1").listen("127.0.0.1:0").start().await?;
/// let second = Node::builder("game-2").listen("127.0.0.1:0").seeds([first.me().addr.to_string()]).start().await?;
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
/// Both sides have to mean the same type, which a value does not say: so no `serde_json::Value`, no `flatten` and no
/// `untagged`, and `&4_u64` where a `u64` is expected, since `&4` is an `i32`. Most mistakes are a
/// [`RequestError::NotUnderstood`]. A handler whose work can fail replies with a `Result`.
#[derive(Debug, Clone)]
pub struct Requests {
    exchange: Arc<Exchange>,
    within: Duration,
}

/// A request, as its handler gets it.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Asked<T> {
    /// What was sent.
    pub value: T,
    /// The asking node.
    pub from: NodeId,
    /// When it stops waiting for the reply.
    pub deadline: Instant,
}

impl Requests {
    pub(crate) fn new(exchange: &Arc<Exchange>) -> Self {
        Self { exchange: Arc::clone(exchange), within: WITHIN }
    }

    /// The same with another deadline for replies. Default 5 s.
    #[must_use]
    pub fn within(&self, deadline: Duration) -> Self {
        Self { within: deadline, ..self.clone() }
    }

    /// The nodes that serve a name, by name, this one too when it does.
    pub fn nodes(&self, name: &str) -> Vec<NodeId> {
        self.exchange.nodes(name)
    }

    /// Serves a name on this node until the [`Serving`] is dropped. Returns when every live node knows (a wait of at
    /// most [`subscribe_wait`](crate::Limits::subscribe_wait)), so that a request from anywhere after that finds the
    /// handler.
    ///
    /// The handler is called in the order in which the requests of a node arrived. The future that it returns runs in a
    /// task of its own, on the runtime on which this was called. At most
    /// [`max_handled_requests`](crate::Limits::max_handled_requests) of the name are handled at a time; beyond that the
    /// asking node gets [`RequestError::Busy`]. A handler that panics costs only its own request. It goes on when the
    /// asking node gives the request up. A request that waits for its turn past its deadline is not started.
    ///
    /// # Errors
    /// [`ServeError`]; the name is not served by this call.
    ///
    /// # Panics
    /// Outside of a tokio runtime.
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
        let handler = move |asked: Asked<Bytes>| {
            let Asked { value, from, deadline } = asked;
            let value =
                codec::decode_foreign(&value).map_err(|error| Outcome::NotUnderstood { reason: error.to_string() })?;
            let reply = handler(Asked { value, from, deadline });
            Ok(async move {
                let encoded = codec::encode_foreign(&reply.await);
                encoded.map(Bytes::from).map_err(|error| Outcome::Unencodable { reason: error.to_string() })
            })
        };
        self.serve_with(name, handler).await
    }

    /// As [`serve`](Self::serve), with bytes that are passed as they are. The methods that end in `_bytes` ask it.
    ///
    /// # Errors
    /// [`ServeError`]; the name is not served by this call.
    ///
    /// # Panics
    /// Outside of a tokio runtime.
    pub async fn serve_bytes<R, F>(
        &self,
        name: &str,
        mut handler: impl FnMut(Asked<Bytes>) -> F + Send + 'static,
    ) -> Result<Serving, ServeError>
    where
        R: Into<Bytes>,
        F: Future<Output = R> + Send + 'static,
    {
        let handler = move |asked| {
            let reply = handler(asked);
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
        let limit = self.exchange.limits().max_handled_requests;
        self.exchange.serve(name, handler::receiver(limit, handler)).await
    }

    /// Asks one node, and waits for its reply. Dropping the future gives the request up; its handler goes on.
    ///
    /// # Errors
    /// [`RequestError`], which says whether the request may have been carried out.
    pub async fn ask<R: DeserializeOwned>(
        &self,
        node: impl AsRef<str>,
        name: &str,
        value: &(impl Serialize + ?Sized),
    ) -> Result<R, RequestError> {
        let replies = self.ask_node(node.as_ref(), name, encode(value)?, decode)?;
        only(replies).await
    }

    /// As [`ask`](Self::ask), with bytes that are passed as they are.
    ///
    /// # Errors
    /// [`RequestError`], which says whether the request may have been carried out.
    pub async fn ask_bytes(
        &self,
        node: impl AsRef<str>,
        name: &str,
        value: impl Into<Bytes>,
    ) -> Result<Bytes, RequestError> {
        let replies = self.ask_node(node.as_ref(), name, value.into(), as_it_is)?;
        only(replies).await
    }

    /// Asks every node that serves the name, this one too when it does. The request is sent when this returns.
    ///
    /// # Errors
    /// [`RequestError`] when it was sent to no node at all. That of a single node is its result in the stream.
    pub fn ask_all<R: DeserializeOwned>(
        &self,
        name: &str,
        value: &(impl Serialize + ?Sized),
    ) -> Result<Replies<R>, RequestError> {
        self.send(To::All, name, encode(value)?, decode)
    }

    /// As [`ask_all`](Self::ask_all), with bytes that are passed as they are.
    ///
    /// # Errors
    /// [`RequestError`] when it was sent to no node at all.
    pub fn ask_all_bytes(&self, name: &str, value: impl Into<Bytes>) -> Result<Replies<Bytes>, RequestError> {
        self.send(To::All, name, value.into(), as_it_is)
    }

    /// Asks these nodes, whether they serve the name or not: one that does not has an error as its result. The request
    /// is sent when this returns.
    ///
    /// # Errors
    /// [`RequestError`] when it was sent to no node at all. That of a single node is its result in the stream.
    pub fn ask_each<R: DeserializeOwned>(
        &self,
        nodes: impl IntoIterator<Item = NodeId>,
        name: &str,
        value: &(impl Serialize + ?Sized),
    ) -> Result<Replies<R>, RequestError> {
        self.send(To::Nodes(nodes.into_iter().collect()), name, encode(value)?, decode)
    }

    /// As [`ask_each`](Self::ask_each), with bytes that are passed as they are.
    ///
    /// # Errors
    /// [`RequestError`] when it was sent to no node at all.
    pub fn ask_each_bytes(
        &self,
        nodes: impl IntoIterator<Item = NodeId>,
        name: &str,
        value: impl Into<Bytes>,
    ) -> Result<Replies<Bytes>, RequestError> {
        self.send(To::Nodes(nodes.into_iter().collect()), name, value.into(), as_it_is)
    }

    /// As [`ask_all_bytes`](Self::ask_all_bytes) or [`ask_each_bytes`](Self::ask_each_bytes), with a value that
    /// begins with words of this crate. The caller has [measured](Self::check) what its user gave.
    pub(crate) fn ask_bytes_of(&self, to: To, name: &str, value: Bytes) -> Result<Replies<Bytes>, RequestError> {
        Ok(Replies::new(self.exchange.ask(to, name, value, self.within)?, as_it_is))
    }

    /// Measures a value.
    ///
    /// # Errors
    /// [`RequestError::TooLarge`].
    pub(crate) fn check(&self, value: &[u8]) -> Result<(), RequestError> {
        let (bytes, limit) = (value.len(), self.exchange.limits().max_message_bytes);
        if bytes > limit { Err(RequestError::TooLarge { bytes, limit }) } else { Ok(()) }
    }

    fn ask_node<R>(
        &self,
        node: &str,
        name: &str,
        value: Bytes,
        decode: fn(&Bytes) -> Result<R, CodecError>,
    ) -> Result<Replies<R>, RequestError> {
        let node = NodeId::new(node).map_err(|_| RequestError::UnknownNode { node: node.to_owned() })?;
        self.send(To::Nodes(vec![node]), name, value, decode)
    }

    fn send<R>(
        &self,
        to: To,
        name: &str,
        value: Bytes,
        decode: fn(&Bytes) -> Result<R, CodecError>,
    ) -> Result<Replies<R>, RequestError> {
        self.check(&value)?;
        Ok(Replies::new(self.exchange.ask(to, name, value, self.within)?, decode))
    }
}

/// The result of the only node that was asked.
async fn only<R>(mut replies: Replies<R>) -> Result<R, RequestError> {
    let (_, reply) = replies.recv().await.expect("each node that is asked has one result");
    reply
}

fn encode(value: &(impl Serialize + ?Sized)) -> Result<Bytes, RequestError> {
    let encoded = codec::encode_foreign(value);
    encoded.map(Bytes::from).map_err(|error| RequestError::Unencodable { reason: error.to_string() })
}

fn decode<R: DeserializeOwned>(value: &Bytes) -> Result<R, CodecError> {
    codec::decode_foreign(value)
}

#[allow(clippy::unnecessary_wraps)] // it stands where `decode` does
fn as_it_is(value: &Bytes) -> Result<Bytes, CodecError> {
    Ok(value.clone())
}
