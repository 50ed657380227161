//! Topic history: topics that keep their last messages, and subscribers that resume from an id.
//!
//! Publishing is an atomic command, so the leader orders the messages. Subscribers read
//! the local replica, and a watch wakes them. Nothing is delivered through pub/sub, so a broken link
//! or a slow subscriber loses no message that is still stored.

pub(crate) mod checks;
mod cursor;
mod subscription;
#[cfg(test)]
mod tests;

use std::fmt;
use std::time::Duration;

use bytes::Bytes;

use self::checks::{Retention, check_history_topic};
pub use self::cursor::HistoryEvent;
pub use self::subscription::HistorySubscription;
use crate::api::handle::{Access, ClusterPresence, HasHandle as _};
use crate::api::local::LocalPresence;
use crate::collections::blob::Blob;
use crate::format::atomic::{AtomicCommand, AtomicReply, Edit};
use crate::format::encoding::history::StoredMessage;
use crate::types::args::Arg;
use crate::types::error::{Error, Result};
use crate::types::message_id::MessageId;
use crate::types::reserved_keys::HISTORY_PREFIX;

/// A topic that keeps its last messages as bytes, in a cluster. The handle is cheap to create. For typed
/// messages on either backend, use the node's `history`.
///
/// The limits belong to the handle and are applied by each [`publish`](Self::publish), as with
/// Redis's `XADD MAXLEN`. These topics are unrelated to those of
/// [`Presence::publish`](crate::Presence::publish).
///
/// # Examples
/// ```
/// # use headcount_presence as headcount;
/// use headcount::{HistoryEvent, LocalPresence};
/// # tokio::runtime::Builder::new_current_thread().build().unwrap().block_on(async {
/// let presence = LocalPresence::new(); // or `node.presence()`
/// let chat = presence.history("guild:7").max_len(100);
/// let seen = chat.publish("hello").await?;
/// chat.publish("anyone there?").await?;
///
/// let mut resumed = chat.subscribe(Some(seen)).await?;
/// let Some(HistoryEvent::Message(next)) = resumed.recv().await else { panic!("nothing was trimmed") };
/// assert_eq!(next.payload, "anyone there?");
/// # Ok::<(), headcount_presence::Error>(())
/// # }).unwrap();
/// ```
#[derive(Clone)]
#[must_use]
pub struct History {
    presence: ClusterPresence,
    key: Blob,
    retention: Retention,
}

/// A message of a [`History`].
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct HistoryMessage {
    /// The id from which a subscriber resumes after this message.
    pub id: MessageId,
    /// The published bytes.
    pub payload: Bytes,
}

impl HistoryMessage {
    /// A message of another backend.
    #[doc(hidden)]
    pub fn of_backend(id: MessageId, payload: Bytes) -> Self {
        Self { id, payload }
    }
}

impl From<&StoredMessage<'_>> for HistoryMessage {
    fn from(stored: &StoredMessage<'_>) -> Self {
        Self {
            id: stored.id,
            payload: Bytes::copy_from_slice(stored.payload),
        }
    }
}

impl ClusterPresence {
    /// Returns a handle to a topic that keeps its last 1,000 messages. The messages are shared
    /// entries, even if this handle writes ephemeral ones.
    #[allow(clippy::needless_pass_by_value)] // as the arguments of all commands
    pub fn history(&self, topic: impl Arg) -> History {
        History {
            presence: self.with_shared_entries(),
            key: [HISTORY_PREFIX, &topic.arg_bytes()].concat()[..].into(),
            retention: Retention::default(),
        }
    }
}

impl LocalPresence {
    /// As [`ClusterPresence::history`].
    pub fn history(&self, topic: impl Arg) -> History {
        self.handle().history(topic)
    }
}

impl History {
    /// Sets how many messages are kept, from 1 to 100,000. The default is 1,000.
    pub fn max_len(mut self, messages: usize) -> Self {
        self.retention.max_len = messages;
        self
    }

    /// Sets how long a message is kept, from one millisecond to ten years. By default there is no
    /// age limit.
    ///
    /// A topic is freed within ten minutes after its newest message has aged out.
    pub fn max_age(mut self, age: Duration) -> Self {
        self.retention.max_age = Some(age);
        self
    }

    /// Appends a message and returns its id. This is an
    /// [atomic command](crate::Presence#atomic-commands). It returns once a majority of the voters has
    /// the message.
    ///
    /// For more copies, create the history from an [acknowledging](crate::Presence::acknowledged)
    /// handle. After [`Error::OutcomeUnknown`] the message may be stored, and after
    /// [`Error::NotConfirmed`] it is, so publishing again can repeat it.
    ///
    /// Ids have the form `<milliseconds>-<sequence>`, and increase but are not consecutive. A
    /// message has at most `max_value_bytes`. Each call frees up to 1,024 messages that are too old
    /// or too many.
    ///
    /// # Errors
    /// The errors of [`set_nx`](crate::Presence::set_nx); [`Error::InvalidHistory`] for a limit that
    /// is out of range.
    pub async fn publish(&self, payload: impl Arg) -> Result<MessageId> {
        self.retention.check()?;
        let edit = Edit::AppendMessage {
            payload: payload.arg_bytes().into(),
            max_len: self.retention.max_len as u32,
            max_age_ms: self.retention.max_age.map(|age| age.as_millis() as u64),
        };
        let reply = self.execute(edit).await?;
        Ok(MessageId(reply.into_number() as u64))
    }

    /// Returns the last `count` messages in the local replica, oldest first.
    ///
    /// # Errors
    /// [`Error::EmptyName`] or [`Error::TooLarge`] for the topic, [`Error::Closed`], and
    /// [`NotReady`](crate::TryAgain::NotReady) until the node is ready.
    pub fn recent(&self, count: usize) -> Result<Vec<HistoryMessage>> {
        self.check_topic()?;
        self.presence.shared().check_ready()?;
        let now = self.presence.shared().now();
        let mut messages: Vec<HistoryMessage> = self.presence.read(|state, _| {
            let stored = state.messages_newest_first(&self.key, now)?;
            let live = stored
                .map(|(_, message)| message)
                .filter(|message| message.lifetime.is_live(now));
            Ok::<_, Error>(live.take(count).map(|message| (&message).into()).collect())
        })?;
        messages.reverse();
        Ok(messages)
    }

    /// Subscribes to the messages after an id, both stored and future ones. `None` starts at the
    /// oldest stored message. It [waits until the node is ready](crate::Presence#before-the-node-is-ready).
    ///
    /// # Errors
    /// As [`watch`](crate::Watching::watch). Each subscription counts as one watch.
    pub async fn subscribe(&self, after: Option<MessageId>) -> Result<HistorySubscription> {
        self.check_topic()?;
        let key = self.key.clone();
        let start = move |presence| HistorySubscription::start(presence, key, after);
        if self.presence.is_early() {
            return self.presence.when_ready(Access::Read, start).await;
        }
        start(self.presence.clone()).await
    }

    /// Removes all messages, and frees the topic within ten minutes. Later messages still get
    /// greater ids.
    ///
    /// # Errors
    /// As [`publish`](Self::publish).
    pub async fn clear(&self) -> Result<()> {
        self.execute(Edit::ClearHistory).await.map(drop)
    }

    async fn execute(&self, edit: Edit) -> Result<AtomicReply> {
        self.check_topic()?;
        let key = self.key.clone();
        self.presence
            .execute_replicated(AtomicCommand::Edit { key, edit })
            .await
    }

    fn check_topic(&self) -> Result<()> {
        let limit = self.presence.read(|state, _| state.limits().max_key_bytes);
        check_history_topic(&self.key[HISTORY_PREFIX.len()..], limit)
    }
}

impl fmt::Debug for History {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("History")
            .field("key", &self.key)
            .finish_non_exhaustive()
    }
}
