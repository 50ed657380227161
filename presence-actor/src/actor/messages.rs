//! The messages that applications send to the presence actor, or to a `PresenceService`.

use std::time::Duration;

use actix::dev::OneshotSender;
use actix::{Message, Recipient};
use bytes::Bytes;
use futures::{Stream, StreamExt as _};
use headcount_cluster::platform::executor::timeout;
use tokio::task::AbortHandle;

use crate::{
    Arg, Command, CountUpdate, CountUpdates, Diff, Event, Presence, PresenceDiffs, Reply, Result,
    Tracked,
};

/// How often a silent stream checks whether its recipient has stopped.
const RECIPIENT_CHECK_INTERVAL: Duration = Duration::from_secs(10);

impl Message for Command {
    type Result = Result<Reply>;
}

impl Message for Event {
    type Result = ();
}

impl Message for Diff {
    type Result = ();
}

impl Message for CountUpdate {
    type Result = ();
}

/// Executes a command for a caller, if there is one. A blocking pop is cancelled if its caller stops
/// waiting, so that it takes no element.
pub async fn execute_and_reply(
    command: Command,
    presence: impl Presence,
    caller: Option<OneshotSender<Result<Reply>>>,
) {
    let may_block = matches!(command, Command::Blpop { .. } | Command::Brpop { .. });
    let Some(mut caller) = caller else {
        return drop(command.execute(&presence).await);
    };
    tokio::select! {
        biased;
        () = caller.closed(), if may_block => {}
        reply = command.execute(&presence) => drop(caller.send(reply)),
    }
}

/// Marks a key as present in a topic, as [`track`](crate::Tracking::track) does. Use `send`, and keep the
/// result: the session ends when that guard is dropped.
#[derive(Debug, Message)]
#[rtype(result = "Result<Tracked>")]
pub struct Track {
    topic: Bytes,
    key: Bytes,
    meta: Bytes,
}

#[allow(clippy::needless_pass_by_value)] // like the arguments of a command
impl Track {
    /// The arguments are those of [`track`](crate::Tracking::track).
    pub fn new(topic: impl Arg, key: impl Arg, meta: impl Arg) -> Self {
        Self {
            topic: copy(&topic),
            key: copy(&key),
            meta: copy(&meta),
        }
    }

    /// The topic, the key and the metadata.
    #[doc(hidden)] // for `PresenceService`
    pub fn into_args(self) -> [Bytes; 3] {
        [self.topic, self.key, self.meta]
    }
}

/// Sends the messages of a topic or a pattern to a recipient. A slow recipient gets an [`Event::Gap`].
#[derive(Debug, Message)]
#[rtype(result = "Result<Forwarding>")]
pub struct Subscribe {
    name: Bytes,
    is_pattern: bool,
    recipient: Recipient<Event>,
}

#[allow(clippy::needless_pass_by_value)] // like the arguments of a command
impl Subscribe {
    /// Subscribes to one topic.
    pub fn topic(topic: impl Arg, recipient: Recipient<Event>) -> Self {
        Self {
            name: copy(&topic),
            is_pattern: false,
            recipient,
        }
    }

    /// Subscribes to all topics that match a pattern.
    pub fn pattern(pattern: impl Arg, recipient: Recipient<Event>) -> Self {
        Self {
            is_pattern: true,
            ..Self::topic(pattern, recipient)
        }
    }

    /// Subscribes, and forwards on this thread.
    #[doc(hidden)] // for `PresenceService`
    pub async fn execute(self, presence: impl Presence) -> Result<Forwarding> {
        let events = if self.is_pattern {
            presence.psubscribe(self.name).await?
        } else {
            presence.subscribe(self.name).await?
        };
        Ok(Forwarding::start(events, self.recipient))
    }
}

/// Sends a topic's joins and leaves to a recipient, starting with all who are present. A slow
/// recipient gets fewer, larger diffs.
#[derive(Debug, Message)]
#[rtype(result = "Result<Forwarding>")]
pub struct WatchPresences {
    topic: Bytes,
    recipient: Recipient<Diff>,
}

#[allow(clippy::needless_pass_by_value)] // like the arguments of a command
impl WatchPresences {
    /// Watches one topic.
    pub fn new(topic: impl Arg, recipient: Recipient<Diff>) -> Self {
        Self {
            topic: copy(&topic),
            recipient,
        }
    }

    /// Opens the stream with `watch`, and forwards on this thread.
    #[doc(hidden)] // for `PresenceService`
    pub async fn execute(
        self,
        watch: impl AsyncFnOnce(Bytes) -> Result<PresenceDiffs>,
    ) -> Result<Forwarding> {
        Ok(Forwarding::start(watch(self.topic).await?, self.recipient))
    }
}

/// Sends the counts of all topics with a prefix to a recipient.
#[derive(Debug, Message)]
#[rtype(result = "Result<Forwarding>")]
pub struct WatchPresenceCounts {
    prefix: Bytes,
    recipient: Recipient<CountUpdate>,
}

#[allow(clippy::needless_pass_by_value)] // like the arguments of a command
impl WatchPresenceCounts {
    /// Watches the topics that begin with `prefix`.
    pub fn new(prefix: impl Arg, recipient: Recipient<CountUpdate>) -> Self {
        Self {
            prefix: copy(&prefix),
            recipient,
        }
    }

    /// Opens the stream with `watch`, and forwards on this thread.
    #[doc(hidden)] // for `PresenceService`
    pub async fn execute(
        self,
        watch: impl AsyncFnOnce(Bytes) -> Result<CountUpdates>,
    ) -> Result<Forwarding> {
        Ok(Forwarding::start(watch(self.prefix).await?, self.recipient))
    }
}

/// A subscription that delivers to a recipient, one message at a time. It lasts until it is
/// [cancelled](Self::cancel), the recipient stops, or the node does. Dropping this does not end it.
///
/// While it lasts, it holds the recipient's address, so that actor stops only by calling `stop`.
///
/// On a silent topic, it notices within 10 s that the recipient has stopped.
#[derive(Debug, Clone)]
pub struct Forwarding(AbortHandle);

impl Forwarding {
    fn start<M: Message<Result = ()> + Send + 'static>(
        mut items: impl Stream<Item = M> + Unpin + 'static,
        recipient: Recipient<M>,
    ) -> Self {
        let task = actix::spawn(async move {
            while recipient.connected() {
                match timeout(RECIPIENT_CHECK_INTERVAL, items.next()).await {
                    Ok(Some(item)) => drop(recipient.send(item).await),
                    Ok(None) => return,
                    Err(_) => {}
                }
            }
        });
        Self(task.abort_handle())
    }

    /// Ends the subscription. A message that is already in the recipient's mailbox still arrives.
    pub fn cancel(&self) {
        self.0.abort();
    }
}

fn copy(arg: &impl Arg) -> Bytes {
    Bytes::copy_from_slice(&arg.arg_bytes())
}
