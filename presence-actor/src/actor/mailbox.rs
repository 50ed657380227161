//! The applications' mailbox, and the handlers of its messages.
//!
//! The actor reads this mailbox as one of its streams, which actix serves in turns of 16 items. A
//! flood in the built-in mailbox would delay lifecycle messages, and before actix 0.13.6 also frames
//! and timers.
//!
//! No handler may use `context.wait`. That suspends all streams, so a pop would await a frame that
//! nobody reads.

use actix::dev::{Envelope, EnvelopeProxy as _, MessageResponse, OneshotSender};
use actix::{Context, Handler, ResponseFuture, StreamHandler};
use headcount_cluster::platform::executor;

use super::PresenceActor;
use super::messages::{
    Forwarding, Subscribe, Track, WatchPresenceCounts, WatchPresences, execute_and_reply,
};
use crate::{ClusterPresence, Command, Reply, Result, Tracked, Tracking as _};

/// The number of queued messages at which `try_send` begins to fail.
pub(super) const CAPACITY: usize = 1024;

#[doc(hidden)]
impl StreamHandler<Envelope<Self>> for PresenceActor {
    fn handle(&mut self, mut message: Envelope<Self>, context: &mut Context<Self>) {
        message.handle(self, context);
    }

    /// The actor stops with its cluster, not with its addresses.
    fn finished(&mut self, _: &mut Context<Self>) {}
}

impl Handler<Command> for PresenceActor {
    type Result = Execution;

    fn handle(&mut self, command: Command, _: &mut Context<Self>) -> Execution {
        Execution(command, self.presence())
    }
}

/// A command that has yet to run. Unlike actix's own responses, it notices that its caller has gone.
#[doc(hidden)]
#[derive(Debug)]
pub struct Execution(Command, ClusterPresence);

impl MessageResponse<PresenceActor, Command> for Execution {
    fn handle(self, _: &mut Context<PresenceActor>, caller: Option<OneshotSender<Result<Reply>>>) {
        let mut call = Box::pin(execute_and_reply(self.0, self.1, caller));
        if executor::poll_once(&mut call).is_none() {
            actix::spawn(call);
        }
    }
}

impl Handler<Track> for PresenceActor {
    type Result = ResponseFuture<Result<Tracked>>;

    fn handle(&mut self, track: Track, _: &mut Context<Self>) -> Self::Result {
        let presence = self.presence();
        let [topic, key, meta] = track.into_args();
        start_now(async move { presence.track(topic, key, meta).await })
    }
}

impl Handler<Subscribe> for PresenceActor {
    type Result = ResponseFuture<Result<Forwarding>>;

    fn handle(&mut self, subscribe: Subscribe, _: &mut Context<Self>) -> Self::Result {
        start_now(subscribe.execute(self.presence()))
    }
}

impl Handler<WatchPresences> for PresenceActor {
    type Result = ResponseFuture<Result<Forwarding>>;

    fn handle(&mut self, watch: WatchPresences, _: &mut Context<Self>) -> Self::Result {
        let presence = self.presence();
        start_now(watch.execute(async move |topic| presence.watch_presences(topic).await))
    }
}

impl Handler<WatchPresenceCounts> for PresenceActor {
    type Result = ResponseFuture<Result<Forwarding>>;

    fn handle(&mut self, watch: WatchPresenceCounts, _: &mut Context<Self>) -> Self::Result {
        let presence = self.presence();
        start_now(watch.execute(async move |prefix| presence.watch_presence_counts(prefix).await))
    }
}

/// Starts a call before any later message. If it has to wait, actix finishes it in a task.
pub fn start_now<T: 'static>(call: impl Future<Output = T> + 'static) -> ResponseFuture<T> {
    let mut call = Box::pin(call);
    match executor::poll_once(&mut call) {
        Some(result) => Box::pin(std::future::ready(result)),
        None => call,
    }
}
