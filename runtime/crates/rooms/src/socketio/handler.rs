//! Execution of other servers' commands on the local Socket.IO clients.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::pin::pin;
use std::sync::{Arc, Weak};
use std::time::Duration;

use futures::future::{join, join_all};
use futures::{FutureExt as _, StreamExt as _};
use headcount_cluster::platform::executor;
use headcount_cluster::primitives::codec;
use headcount_presence::pubsub::Delivery;
use serde::Serialize;
use socketioxide_core::adapter::errors::SocketError;
use socketioxide_core::adapter::{BroadcastOptions, SocketEmitter};
use tokio::sync::oneshot;
use tokio::time::Instant;

use super::command::{AdapterCommand, encode};
use super::{GapCallback, HeadcountAdapter};
use crate::rooms::Relay;
use crate::rooms::command_queue::CommandQueue;
use headcount_rpc::transport::Recipients;
use headcount_rpc::{
    Dispatcher, IncomingRequest, ReceiverEvent, RequestReceiver, Responder, ServeError, Serving,
    envelope,
};

/// The retry interval while an earlier namespace with the same path is still closing.
const REOPEN_INTERVAL: Duration = Duration::from_millis(20);

/// The longest time for which the first calls in a namespace wait for the other servers.
const ANNOUNCE_TIMEOUT: Duration = Duration::from_secs(1);

/// How often connections are polled, and a delayed gap is reported.
const TICK: Duration = Duration::from_millis(200);

/// The least time between two gaps.
const GAP_INTERVAL: Duration = Duration::from_secs(1);

/// The clients' writers must run during a burst of held packets, because each buffers only 128 by
/// default.
const COMMANDS_PER_YIELD: u64 = 16;

/// Executes a command. Returns the errors of the clients that did not get its packet.
type Execute<E> = fn(Arc<HeadcountAdapter<E>>, IncomingRequest) -> Vec<SocketError>;

impl<E: SocketEmitter> HeadcountAdapter<E> {
    /// Serves this namespace for other servers and for emitters, until it is closed.
    pub(super) fn serve(self: &Arc<Self>) -> impl Future<Output = ()> + use<E> {
        let (queue, enqueue) = CommandQueue::open(self.local.path().to_string());
        let queued = |execute: Execute<E>| -> RequestReceiver {
            let enqueue = enqueue.clone();
            Arc::new(move |event| enqueue((execute, event)))
        };
        // Serve acknowledgements first, so that any server that can receive a command can also
        // route them.
        let receivers = [
            (self.acks_name(), Arc::clone(&self.rounds).receiver()),
            (self.name.clone(), queued(Self::receive)),
            (
                Relay::socketio_request_name(&self.namespace),
                queued(Self::handle_emitter_command),
            ),
        ];
        let (adapter, dispatcher) = (Arc::downgrade(self), Arc::clone(&self.dispatcher));
        let (announcing, announced) = oneshot::channel();
        let _ = self.announced.set(announced.shared());
        async move {
            let serving =
                receivers.map(|(name, receiver)| serve_with_retry(&dispatcher, name, receiver));
            let serving = async {
                let mut serving = pin!(join_all(serving));
                let early = executor::timeout(ANNOUNCE_TIMEOUT, &mut serving).await;
                drop(announcing);
                match early {
                    Ok(handles) => handles,
                    Err(_) => serving.await,
                }
            };
            // The commands of healthy servers do not wait until all have confirmed the names.
            join(serving, Self::run_commands(adapter, queue)).await;
        }
    }

    /// Waits until the prompt servers know of this namespace, unless `options` are local. Of two
    /// servers that open it at once, at least one then knows the other.
    pub(super) async fn wait_until_announced(&self, options: &BroadcastOptions) {
        if let Some(announced) = self.announced.get()
            && announced.peek().is_none()
            && !options.is_local(self.local.server_id())
        {
            let _ = announced.clone().await;
        }
    }

    /// Executes the queued commands, and reports gaps.
    async fn run_commands(
        adapter: Weak<Self>,
        mut queue: CommandQueue<(Execute<E>, ReceiverEvent)>,
    ) {
        let mut tick = Box::pin(executor::sleep(TICK));
        let (mut has_gap, mut next_report, mut executed) = (false, Instant::now(), 0_u64);
        loop {
            let next = tokio::select! {
                biased;
                () = &mut tick => None,
                next = queue.next() => match next {
                    Some(next) => Some(next),
                    None => return,
                },
            };
            let Some(adapter) = adapter.upgrade() else {
                return;
            };
            match next {
                Some(((execute, ReceiverEvent::Request(incoming)), missed)) => {
                    has_gap |= missed > 0;
                    has_gap |= is_any_full(&execute(Arc::clone(&adapter), incoming));
                    executed += 1;
                }
                Some(((_, ReceiverEvent::Gap), _)) => has_gap = true,
                None => {
                    adapter.poll_connections(tick.deadline().elapsed() > TICK);
                    tick = Box::pin(executor::sleep(TICK));
                }
            }
            if has_gap && Instant::now() >= next_report {
                (has_gap, next_report) = (false, Instant::now() + GAP_INTERVAL);
                adapter.report_gap();
            }
            if executed.is_multiple_of(COMMANDS_PER_YIELD) {
                drop(adapter);
                tokio::task::yield_now().await;
            }
        }
    }

    fn report_gap(&self) {
        let namespace = self.local.path();
        match &self.on_gap {
            // A panic must not end this namespace's delivery.
            Some(GapCallback(callback)) => {
                drop(catch_unwind(AssertUnwindSafe(|| callback(namespace))));
            }
            None => {
                tracing::warn!(%namespace, "the Socket.IO clients of this server may have missed packets of another \
                server; handle that with `on_gap`");
            }
        }
    }

    fn acks_name(&self) -> String {
        format!("{}:acks", self.name)
    }

    /// Executes another server's command on the local clients.
    fn receive(self: Arc<Self>, incoming: IncomingRequest) -> Vec<SocketError> {
        let IncomingRequest {
            from,
            value,
            responder,
            ..
        } = incoming;
        let command = match codec::decode_user(&value) {
            Ok(command) => command,
            Err(error) => {
                tracing::warn!(peer = %from, namespace = %self.local.path(), "a command from {from} was ignored: \
                    {error}");
                return Vec::new();
            }
        };
        let sent = match command {
            AdapterCommand::Broadcast(options, packet) => self.local.broadcast(packet, options),
            AdapterCommand::Operate(options, operation, stamp) => {
                self.apply(&options, &operation, stamp)
            }
            AdapterCommand::Rooms(options) => {
                send_reply(responder, &self.local.rooms(options));
                Ok(())
            }
            AdapterCommand::Sockets(options) => {
                send_reply(responder, &self.local.fetch_sockets(options));
                Ok(())
            }
            AdapterCommand::BroadcastWithAck {
                options,
                packet,
                round,
                timeout_ms,
            } => {
                let acks = self.local.broadcast_with_ack(
                    packet,
                    options,
                    timeout_ms.map(Duration::from_millis),
                );
                let to = Recipients::Nodes(vec![from]);
                executor::spawn(self.forward_acks(acks, to, round, responder.resumable()));
                Ok(())
            }
        };
        sent.err().unwrap_or_default()
    }

    /// Forwards the acknowledgements of `clients` clients, then sends the final response.
    async fn forward_acks(
        self: Arc<Self>,
        (acks, mut clients): (E::AckStream, u32),
        to: Recipients,
        round: u64,
        responder: Responder,
    ) {
        let (mut acks, name) = (std::pin::pin!(acks), self.acks_name());
        while let Some(ack) = acks.next().await {
            clients -= 1;
            match encode(&ack, self.dispatcher.limits()) {
                Ok(ack) if clients == 0 => {
                    return responder.reply(ack.into());
                }
                Ok(ack) => {
                    let reply = [&envelope::encode(&round)[..], &ack];
                    let _ = (self.dispatcher).send_message(&to, &name, &reply, Delivery::Resumable);
                }
                Err(error) => tracing::warn!(name, "an acknowledgement was dropped: {error}"),
            }
        }
        send_reply(responder, &());
    }
}

/// Whether a client that is still connected has missed a packet.
fn is_any_full(errors: &[SocketError]) -> bool {
    (errors.iter()).any(|error| matches!(error, SocketError::InternalChannelFull))
}

/// Serves a name for other servers, retrying while an earlier namespace with the same path still
/// holds it.
async fn serve_with_retry(
    dispatcher: &Arc<Dispatcher>,
    name: String,
    receiver: RequestReceiver,
) -> Option<Serving> {
    loop {
        match dispatcher.serve(&name, Arc::clone(&receiver)).await {
            Ok(serving) => return Some(serving),
            Err(ServeError::AlreadyServed { .. }) => executor::sleep(REOPEN_INTERVAL).await,
            Err(error) => {
                tracing::error!(
                    name,
                    "clients cannot be reached from other servers: {error}"
                );
                return None;
            }
        }
    }
}

/// Sends a reply. If it cannot be encoded, the requesting server receives an error.
fn send_reply(responder: Responder, reply: &impl Serialize) {
    if let Ok(reply) = codec::encode_user(reply) {
        responder.reply(reply.into());
    }
}
