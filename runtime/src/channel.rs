//! Channels: typed messages from any server to the subscribers on all servers.
//!
//! A [`Channel`] is a pub/sub topic whose messages are plain JSON, so Node.js, C# and Redis clients
//! can take part. It has the [delivery guarantees of topics](crate::pubsub).
//!
//! ```
//! use headcount::Node;
//! use headcount::channel::Received;
//!
//! # #[tokio::main(flavor = "current_thread")]
//! # async fn main() -> Result<(), Box<dyn std::error::Error>> {
//! let node = Node::builder("game-1").listen("127.0.0.1:0").start().await?;
//! let chat = node.channel::<String>("chat");
//! let mut messages = chat.subscribe().await?;
//! chat.publish(&"hello all".into()).await?;
//! assert_eq!(messages.recv().await, Some(Received::Message("hello all".into())));
//! # node.leave().await;
//! # Ok(())
//! # }
//! ```

use std::fmt;
use std::marker::PhantomData;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::mpsc::TryRecvError;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use futures::{Stream, StreamExt as _};
use headcount_cluster::platform::executor;
use headcount_presence::api::json::{self, Codec};
use headcount_presence::{Event, Presence as _, Result, Subscription};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::value::RawValue;

use crate::any_presence::AnyPresence;

/// A topic with messages of type `T`, from [`AnyNode::channel`](crate::AnyNode::channel). It is
/// cheap to create and to clone, and does not keep its node running.
pub struct Channel<T> {
    presence: AnyPresence,
    codec: Arc<Codec>,
    name: Arc<str>,
    message: PhantomData<fn(T) -> T>,
}

impl<T> Channel<T> {
    pub(crate) fn new(presence: AnyPresence, codec: &Arc<Codec>, name: &str) -> Self {
        Self {
            presence,
            codec: Arc::clone(codec),
            name: name.into(),
            message: PhantomData,
        }
    }

    /// The topic's name.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Sends a message to all subscribers, including this node's. It never waits for them.
    ///
    /// # Errors
    /// [`Error::NotSerializable`](crate::Error::NotSerializable), and those of
    /// [`Presence::publish`](crate::Presence::publish).
    pub async fn publish(&self, message: &T) -> Result<()>
    where
        T: Serialize,
    {
        let message = json::encode(message)?;
        self.presence.publish(&*self.name, message).await.map(drop)
    }

    /// Receives the messages that are published from now on, until the stream is dropped.
    ///
    /// # Errors
    /// Those of [`Presence::subscribe`](crate::Presence::subscribe).
    pub async fn subscribe(&self) -> Result<Messages<T>> {
        Ok(Messages {
            subscription: self.presence.subscribe(&*self.name).await?,
            channel: self.clone(),
        })
    }
}

impl<T> Clone for Channel<T> {
    fn clone(&self) -> Self {
        Self {
            presence: self.presence.clone(),
            codec: Arc::clone(&self.codec),
            name: Arc::clone(&self.name),
            message: PhantomData,
        }
    }
}

impl<T> fmt::Debug for Channel<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Channel").field(&self.name).finish()
    }
}

/// What a subscriber receives. The stream continues after each of these.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum Received<T> {
    /// A message.
    Message(T),
    /// Messages may have been missed at this point, for example because a server has crashed.
    Gap {
        /// Their number, if it is known.
        missed: Option<u64>,
    },
    /// A message that is not the JSON of a `T`, for example from a newer server during a deploy.
    Undecodable(Bytes),
}

/// A subscription to a [`Channel`]: a stream of [`Received`], which ends with the node.
pub struct Messages<T> {
    subscription: Subscription,
    channel: Channel<T>,
}

impl<T> Messages<T> {
    /// Like [`recv`](Self::recv), for a server that only forwards the message. It is the publisher's JSON text,
    /// with any fields that `T` lacks, and is `Undecodable` only if it is not valid JSON.
    pub async fn recv_json(&mut self) -> Option<Received<Box<RawValue>>> {
        let event = self.subscription.next().await?;
        Some(self.decode(event))
    }

    fn decode<U: DeserializeOwned>(&self, event: Event) -> Received<U> {
        let Channel { codec, name, .. } = &self.channel;
        match event {
            Event::Message { payload, .. } => match codec.decode(name, &payload) {
                Some(message) => Received::Message(message),
                None => Received::Undecodable(payload),
            },
            Event::Gap { missed } => Received::Gap { missed },
            // `Event` is not exhaustive.
            _ => Received::Gap { missed: None },
        }
    }
}

impl<T: DeserializeOwned> Messages<T> {
    /// Receives the next item, or `None` once the node has stopped. Cancel safe: dropping the future
    /// loses no message.
    pub async fn recv(&mut self) -> Option<Received<T>> {
        self.next().await
    }

    /// Like [`recv`](Self::recv), but never waits.
    ///
    /// # Errors
    /// `Empty` if nothing has arrived yet, and `Disconnected` once the stream has ended.
    pub fn try_recv(&mut self) -> Result<Received<T>, TryRecvError> {
        executor::try_recv(self)
    }
}

impl<T: DeserializeOwned> Stream for Messages<T> {
    type Item = Received<T>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Received<T>>> {
        let event = ready!(self.subscription.poll_next_unpin(context));
        Poll::Ready(event.map(|it| self.decode(it)))
    }
}

impl<T> fmt::Debug for Messages<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Messages").field(&self.channel.name).finish()
    }
}
