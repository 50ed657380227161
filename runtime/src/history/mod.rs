//! Histories: typed messages that are kept, so that a client who reconnects misses none.
//!
//! Each message of a [`History`] has an increasing id. A subscriber that passes the last id that it has seen, on
//! any server, gets each later message once and in order, or a gap. Messages are plain JSON.
//!
//! ```
//! use headcount::Node;
//! use headcount::history::Received;
//!
//! # #[tokio::main(flavor = "current_thread")]
//! # async fn main() -> Result<(), Box<dyn std::error::Error>> {
//! let node = Node::builder("game-1").listen("127.0.0.1:0").start().await?;
//! let chat = node.history::<String>("guild:7").max_len(200);
//! let seen = chat.publish(&"raid at eight".into()).await?;
//! chat.publish(&"I'm in".into()).await?;
//!
//! let mut lines = chat.subscribe(Some(seen)).await?;
//! let Some(Received::Message(line)) = lines.recv().await else { panic!("nothing was trimmed") };
//! assert_eq!(line.value.as_deref(), Some("I'm in"));
//! # node.leave().await;
//! # Ok(())
//! # }
//! ```

mod any_history;

use std::fmt;
use std::marker::PhantomData;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::mpsc::TryRecvError;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use futures::{Stream, StreamExt as _};
use headcount_cluster::platform::executor;
use headcount_cluster::platform::sync_stream::SyncStream;
use headcount_presence::api::json::{self, Codec};
use headcount_presence::simulation::{RecordKind, record};
use headcount_presence::{HistoryEvent, HistoryMessage, MessageId, Result};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

#[doc(hidden)] // for the npm package
pub use self::any_history::AnyHistory;
use crate::any_presence::AnyPresence;

/// A topic that keeps its last messages of type `T`, from [`AnyNode::history`](crate::AnyNode::history). It is
/// cheap to create and to clone, and is unrelated to the channel of the same name.
///
/// The limits belong to the handle, and each [`publish`](Self::publish) applies them. In a cluster, calls
/// [wait until the node is ready](crate::Presence#before-the-node-is-ready).
///
/// Every call can fail with [`Error::Closed`](crate::Error::Closed), with
/// [`Error::EmptyName`](crate::Error::EmptyName) or [`Error::TooLarge`](crate::Error::TooLarge) for the name, and
/// on Redis with [`Error::Backend`](crate::Error::Backend).
#[must_use]
pub struct History<T> {
    bytes: AnyHistory,
    codec: Arc<Codec>,
    name: Arc<str>,
    message: PhantomData<fn(T) -> T>,
}

/// A message of a [`History`]. It can be sent to a browser as it is: `{"id":"1798267644000-0","value":"hi"}`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Message<T> {
    /// The id from which a subscriber resumes after this message.
    pub id: MessageId,
    /// `None` if it is not the JSON of a `T`, for example from a newer server during a deploy.
    pub value: Option<T>,
}

/// What a subscriber receives. The stream continues after each of these.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum Received<T> {
    /// The next message.
    Message(Message<T>),
    /// Messages may be missing at this point, usually because they were trimmed before they were read.
    /// [`HistoryEvent::Gap`] lists the other causes. On Redis, a loss of data is one too.
    Gap,
}

/// A subscription to a [`History`]: a stream of [`Received`], which ends with the node.
#[must_use = "the subscription ends when this is dropped"]
pub struct Messages<T> {
    events: SyncStream<HistoryEvent>,
    history: History<T>,
}

#[allow(clippy::missing_errors_doc)] // the type lists the common ones
impl<T> History<T> {
    pub(crate) fn new(presence: AnyPresence, codec: &Arc<Codec>, name: &str) -> Self {
        Self {
            bytes: AnyHistory::new(presence, name.as_bytes()),
            codec: Arc::clone(codec),
            name: name.into(),
            message: PhantomData,
        }
    }

    /// The topic's name.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Sets how many messages are kept, from 1 to 100,000. The default is 1,000.
    pub fn max_len(mut self, messages: usize) -> Self {
        self.bytes = self.bytes.max_len(messages);
        self
    }

    /// Sets how long a message is kept, from one millisecond to ten years. By default there is no age limit.
    /// A topic is freed within ten minutes after its newest message has aged out.
    pub fn max_age(mut self, age: Duration) -> Self {
        self.bytes = self.bytes.max_age(age);
        self
    }

    /// Appends a message. Returns its id once most voters have it, or Redis.
    ///
    /// # Errors
    /// [`Error::NotSerializable`](crate::Error::NotSerializable),
    /// [`Error::InvalidHistory`](crate::Error::InvalidHistory) for a limit that is out of range, and those of
    /// [`set_nx`](crate::Presence::set_nx). If the outcome is unknown, publishing again can repeat the message.
    pub async fn publish(&self, message: &T) -> Result<MessageId>
    where
        T: Serialize,
    {
        let message = json::encode(message)?;
        self.bytes.publish(&message).await
    }

    /// The last `count` messages, oldest first. In a cluster, it reads the local replica.
    pub async fn recent(&self, count: usize) -> Result<Vec<Message<T>>>
    where
        T: DeserializeOwned,
    {
        let messages = self.bytes.recent(count).await?;
        Ok(messages.iter().map(|it| self.decode(it)).collect())
    }

    /// Receives the messages after an id, both stored and future ones. `None` starts at the oldest stored
    /// message.
    ///
    /// # Errors
    /// [`Error::TooMany`](crate::Error::TooMany) beyond `max_watches`, or on Redis beyond `max_subscriptions`.
    pub async fn subscribe(&self, after: Option<MessageId>) -> Result<Messages<T>> {
        Ok(Messages {
            events: self.bytes.subscribe(after).await?,
            history: self.clone(),
        })
    }

    /// Removes all messages, and frees the topic within ten minutes. Later messages still get greater ids.
    pub async fn clear(&self) -> Result<()> {
        self.bytes.clear().await
    }

    fn decode(&self, message: &HistoryMessage) -> Message<T>
    where
        T: DeserializeOwned,
    {
        Message {
            id: message.id,
            value: self.codec.decode(&self.name, &message.payload),
        }
    }

    fn record(&self, event: &HistoryEvent) {
        let name = self.name.as_bytes();
        if let HistoryEvent::Message(HistoryMessage { id, payload, .. }) = event {
            record(
                RecordKind::Delivery,
                "history.message",
                &[name, payload],
                format_args!("{id}"),
            );
        } else {
            record(RecordKind::Gap, "history.gap", &[name], format_args!(""));
        }
    }
}

impl<T> Clone for History<T> {
    fn clone(&self) -> Self {
        Self {
            bytes: self.bytes.clone(),
            codec: Arc::clone(&self.codec),
            name: Arc::clone(&self.name),
            message: PhantomData,
        }
    }
}

impl<T> fmt::Debug for History<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("History").field(&self.name).finish()
    }
}

impl<T: DeserializeOwned> Messages<T> {
    /// Receives the next item, or `None` once the node has stopped. Cancel safe: dropping the future loses no
    /// message.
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
        let (event, history) = (ready!(self.events.poll_next_unpin(context)), &self.history);
        Poll::Ready(event.map(|event| {
            if history.bytes.is_simulated() {
                history.record(&event);
            }
            match event {
                HistoryEvent::Message(message) => Received::Message(history.decode(&message)),
                // `HistoryEvent` is not exhaustive.
                _ => Received::Gap,
            }
        }))
    }
}

impl<T> fmt::Debug for Messages<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Messages").field(&self.history.name).finish()
    }
}
