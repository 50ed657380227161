//! Addresses for actix applications: the node's own [`PresenceActor`], and [`PresenceService`], an
//! ordered queue for one connection on any backend. Both take the same messages.
//!
//! | message | result | the recipient gets |
//! |---|---|---|
//! | [`Command`] | its [`Reply`] | |
//! | [`Track`] | a [`Tracked`] guard | |
//! | [`Subscribe`] | [`Forwarding`] | [`Event`](crate::pubsub::Event) |
//! | [`WatchPresences`] | [`Forwarding`] | [`Diff`](crate::tracking::Diff) |
//! | [`WatchPresenceCounts`] | [`Forwarding`] | [`CountUpdate`](crate::tracking::CountUpdate) |
//!
//! ```
//! use actix::prelude::*;
//! use headcount::service::{PresenceService, Subscribe};
//! use headcount::{Command, Event, LocalPresence, Reply};
//!
//! struct Chat;
//!
//! impl Actor for Chat {
//!     type Context = Context<Self>;
//! }
//!
//! impl Handler<Event> for Chat {
//!     type Result = ();
//!
//!     fn handle(&mut self, event: Event, _: &mut Context<Self>) {
//!         println!("{event:?}");
//!     }
//! }
//!
//! # System::new().block_on(async {
//! let service = PresenceService::new(LocalPresence::new()).start(); // or `node.presence()`
//! service.send(Subscribe::topic("chat", Chat.start().recipient())).await??;
//! let publish = Command::Publish { topic: "chat".into(), message: "hello all".into() };
//! assert_eq!(service.send(publish).await??, Reply::Integer(1));
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! # }).unwrap();
//! ```

use std::sync::Arc;
use std::time::Duration;

use actix::dev::MessageResponse;
use actix::fut::wrap_future;
use actix::{
    Actor, ActorFutureExt as _, AsyncContext as _, Context, Handler, ResponseFuture,
    WrapFuture as _,
};
use bytes::Bytes;
use futures::FutureExt as _;
#[doc(inline)]
pub use headcount_presence::actor::{
    Forwarding, PresenceActor, Subscribe, Track, WatchPresenceCounts, WatchPresences,
};
use headcount_presence::actor::{execute_and_reply, start_now};
use headcount_presence::{Command, Error, Presence as _, Reply, Result, Tracked};
use parking_lot::Mutex;
use tokio::sync::oneshot;
use tokio::task::{JoinHandle, yield_now};
use tokio::time::timeout;

use crate::any_presence::AnyPresence;

/// After this many messages, the service lets its thread's other tasks run. actix itself would empty
/// the mailbox first. A batch of publishes ends with the turn.
const MESSAGES_PER_TURN: u32 = 64;

/// A larger message is published on its own, because a whole batch has one command timeout.
const MAX_BATCHED_MESSAGE_BYTES: usize = 16 * 1024;

/// How often a blocking pop checks whether it is blocked, after which later messages may run.
const POP_CHECK_INTERVAL: Duration = Duration::from_millis(2);

/// An actor that executes messages on a presence handle of any backend.
///
/// It runs on the thread that starts it. Start one for each player connection, so that one player's
/// commands do not wait for another's. It holds no data:
/// replication is the job of the node's [`PresenceActor`], which has another mailbox and another thread.
///
/// Messages take effect in the order of their arrival, also with `do_send`. Each [`Command`] and
/// [`Track`] finishes before the next message starts, except for a pop that finds its lists empty and
/// blocks. On Redis, consecutive publishes are pipelined: they keep their order, and share a round
/// trip.
///
/// Such a batch has up to 64 publishes of at most 16 KiB each. A blocked pop is cancelled if the
/// future of its `send` is dropped.
///
/// A burst of messages delays only the service's thread, whose other tasks get a turn after every
/// 64 messages. `do_send` ignores the mailbox's capacity and hides errors, so use `send` where a
/// client sets the pace. The service stops when its last address is dropped. For presence queries,
/// call the handle itself.
#[derive(Debug)]
pub struct PresenceService {
    presence: AnyPresence,
    batch: PublishBatch,
    handled: u32,
}

impl PresenceService {
    /// Creates a service, whose writes have the owner and the acknowledgement level of `presence`.
    pub fn new(presence: impl Into<AnyPresence>) -> Self {
        Self {
            // Its messages start in order, which a simulation must not change.
            presence: presence.into().with_delays(false),
            batch: PublishBatch::default(),
            handled: 0,
        }
    }

    /// Runs `work` before any later message.
    fn in_order<T: 'static>(
        &mut self,
        context: &mut Context<Self>,
        work: impl Future<Output = Result<T>> + 'static,
    ) -> ResponseFuture<Result<T>> {
        let (sender, result) = oneshot::channel();
        let work = self.batch.flush(&self.presence).then(|()| work);
        // The caller may have used `do_send`.
        context.wait(work.map(|it| drop(sender.send(it))).into_actor(self));
        self.yield_if_due(context);
        Box::pin(result.map(|it| it.unwrap_or(Err(Error::Closed))))
    }

    /// Starts `work` now, and lets later messages run while it waits.
    fn in_background<T: 'static>(
        &mut self,
        context: &mut Context<Self>,
        work: impl Future<Output = Result<T>> + 'static,
    ) -> ResponseFuture<Result<T>> {
        if !self.batch.is_empty() {
            return self.in_order(context, work);
        }
        self.yield_if_due(context);
        start_now(work)
    }

    /// Returns whether the thread's other tasks are due.
    fn count_message(&mut self) -> bool {
        self.handled = self.handled.wrapping_add(1);
        self.handled.is_multiple_of(MESSAGES_PER_TURN)
    }

    fn yield_if_due(&mut self, context: &mut Context<Self>) {
        if self.count_message() {
            context.wait(yield_now().into_actor(self));
        }
    }
}

impl Actor for PresenceService {
    type Context = Context<Self>;
}

impl Handler<Command> for PresenceService {
    type Result = CommandResponse;

    fn handle(&mut self, command: Command, _: &mut Context<Self>) -> Self::Result {
        CommandResponse {
            command,
            presence: self.presence.clone(),
            batch: self.batch.clone(),
            ends_turn: self.count_message(),
        }
    }
}

/// A command that has yet to run. Unlike actix's own responses, it notices that its caller has gone.
#[doc(hidden)]
#[derive(Debug)]
pub struct CommandResponse {
    command: Command,
    presence: AnyPresence,
    batch: PublishBatch,
    ends_turn: bool,
}

impl MessageResponse<PresenceService, Command> for CommandResponse {
    fn handle(
        self,
        context: &mut Context<PresenceService>,
        caller: Option<oneshot::Sender<Result<Reply>>>,
    ) {
        if let Command::Publish { topic, message } = &self.command
            && self.presence.cluster().is_none()
            && message.len() <= MAX_BATCHED_MESSAGE_BYTES
        {
            let is_first = self.batch.push(topic.clone(), message.clone(), caller);
            if self.ends_turn {
                let flush = self.batch.flush(&self.presence);
                context.wait(wrap_future(flush.then(|()| yield_now())));
            } else if is_first {
                flush_when_idle(context);
            }
            return;
        }
        let flush = self.batch.flush(&self.presence);
        context.wait(wrap_future(async move {
            flush.await;
            if self.ends_turn {
                yield_now().await;
            }
            if let Command::Blpop { keys, .. } | Command::Brpop { keys, .. } = &self.command {
                let keys = keys.clone();
                let pop = actix::spawn(execute_and_reply(
                    self.command,
                    self.presence.clone(),
                    caller,
                ));
                return wait_until_served_or_blocked(pop, &self.presence, &keys).await;
            }
            let reply = self.command.execute(&self.presence).await;
            drop(caller.map(|caller| caller.send(reply)));
        }));
    }
}

/// Flushes the batch once the mailbox is empty, which is when actix polls an actor's futures.
fn flush_when_idle(context: &mut Context<PresenceService>) {
    let idle = wrap_future::<_, PresenceService>(std::future::ready(()));
    context.spawn(idle.map(|(), service, context| {
        context.wait(wrap_future(service.batch.flush(&service.presence)));
    }));
}

/// Consecutive publishes that have yet to be sent to Redis. Any other message flushes them first.
///
/// Other commands are not pipelined, because Redis rejects a script that it has not cached, and later
/// commands would overtake the retry.
#[derive(Debug, Clone, Default)]
struct PublishBatch(Arc<Mutex<Vec<QueuedPublish>>>);

/// A topic and a message, and the caller unless it used `do_send`.
type QueuedPublish = ((Bytes, Bytes), Option<oneshot::Sender<Result<Reply>>>);

impl PublishBatch {
    /// Returns whether this publish is the first.
    fn push(
        &self,
        topic: Bytes,
        message: Bytes,
        caller: Option<oneshot::Sender<Result<Reply>>>,
    ) -> bool {
        let mut queued = self.0.lock();
        queued.push(((topic, message), caller));
        queued.len() == 1
    }

    fn is_empty(&self) -> bool {
        self.0.lock().is_empty()
    }

    /// Empties the batch now. The future publishes its messages and replies to their callers.
    fn flush(&self, presence: &AnyPresence) -> impl Future<Output = ()> + use<> {
        let queued = std::mem::take(&mut *self.0.lock());
        let presence = (!queued.is_empty()).then(|| presence.clone());
        async move {
            let Some(presence) = presence else { return };
            let (messages, callers): (Vec<_>, Vec<_>) = queued.into_iter().unzip();
            let counts = presence.publish_all(&messages).await;
            for (caller, count) in callers.into_iter().zip(counts) {
                let reply = count.map(|count| Reply::Integer(count as i64));
                drop(caller.map(|caller| caller.send(reply)));
            }
        }
    }
}

/// Returns when a pop has its result, or its lists have no element that it could get.
async fn wait_until_served_or_blocked(
    mut pop: JoinHandle<()>,
    presence: &AnyPresence,
    keys: &[Bytes],
) {
    while timeout(POP_CHECK_INTERVAL, &mut pop).await.is_err()
        && presence.exists(keys).await.is_ok_and(|lists| lists > 0)
    {}
}

impl Handler<Track> for PresenceService {
    type Result = ResponseFuture<Result<Tracked>>;

    fn handle(&mut self, track: Track, context: &mut Context<Self>) -> Self::Result {
        let presence = self.presence.clone();
        let [topic, key, meta] = track.into_args();
        self.in_order(
            context,
            async move { presence.track(topic, key, meta).await },
        )
    }
}

impl Handler<Subscribe> for PresenceService {
    type Result = ResponseFuture<Result<Forwarding>>;

    fn handle(&mut self, subscribe: Subscribe, context: &mut Context<Self>) -> Self::Result {
        let work = subscribe.execute(self.presence.clone());
        // A node subscribes at once, and then only waits for its peers. With Redis, a later message
        // could overtake it on another connection.
        if self.presence.cluster().is_some() {
            self.in_background(context, work)
        } else {
            self.in_order(context, work)
        }
    }
}

impl Handler<WatchPresences> for PresenceService {
    type Result = ResponseFuture<Result<Forwarding>>;

    fn handle(&mut self, watch: WatchPresences, context: &mut Context<Self>) -> Self::Result {
        let presence = self.presence.clone();
        let open = async move |topic| presence.watch_presences(topic).await;
        self.in_background(context, watch.execute(open))
    }
}

impl Handler<WatchPresenceCounts> for PresenceService {
    type Result = ResponseFuture<Result<Forwarding>>;

    fn handle(&mut self, watch: WatchPresenceCounts, context: &mut Context<Self>) -> Self::Result {
        let presence = self.presence.clone();
        let open = async move |prefix| presence.watch_presence_counts(prefix).await;
        self.in_background(context, watch.execute(open))
    }
}
