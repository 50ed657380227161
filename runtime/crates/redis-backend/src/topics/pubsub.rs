//! Pub/sub connection, shared by all subscriptions of this process.
//!
//! Each topic or pattern has one subscription in Redis, and messages are fanned out locally. After
//! a connection failure, the task reconnects, resubscribes, and sends every subscriber a
//! [`Gap`](Event::Gap) of unknown size, because messages published in the meantime are lost.
//! Subscribers also get a gap when the [`pubsub_queue`](super::pubsub_queue) overflows. A
//! subscription is confirmed only after Redis has confirmed it.
//!
//! Commands are pipelined, and messages are delivered while they are in flight. Each command names
//! one channel, because an ACL refuses a command as a whole.
//!
//! A demoted primary keeps serving subscribers, so this connection cannot notice a failover. It
//! follows those of the publishing connection, and whenever either is new for another reason, the
//! task checks that both lead to the same server.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use bytes::Bytes;
use futures::future::{BoxFuture, Fuse, FusedFuture as _, try_join_all};
use futures::stream::FuturesUnordered;
use futures::{FutureExt as _, StreamExt as _};
use headcount_cluster::platform::executor::{self, timeout};
use headcount_presence::pubsub::SubscriptionKind;
use headcount_presence::types::reserved_keys::{
    ANNOUNCEMENTS_TOPIC, DIRECT_PREFIX, FAILOVER_TOPIC, HISTORY_STREAM_PREFIX, PROBE_TOPIC_PREFIX,
    ROSTERS_TOPIC_PREFIX,
};
use headcount_presence::{Error, Event, Limits, Subscribers};
use parking_lot::Mutex;
use redis::aio::{PubSubSink, PubSubStream};
use redis::{Msg, RedisError};
use tokio::sync::{mpsc, oneshot};
use tokio::task::unconstrained;
use tokio_util::task::AbortOnDropHandle;

use super::pubsub_queue::{IncomingItem, IncomingQueue};
use super::subscription_table::{ConfirmSender, Reply, Request, SubscriptionTable, TopicKey};
use crate::backend::Backend;
use crate::connections::command_connection::{ReconnectBackoff, RedisLink, Timeouts};
use crate::connections::connect::Dialer;
use crate::connections::reply;
use crate::error::RedisFault;

/// How often in a row the task reconnects to reach the publishing connection's server. It then stays,
/// because the two may be meant to differ, as with a subscriber on a replica.
const MAX_FOLLOW_ATTEMPTS: u32 = 5;

/// The most commands that are in flight at once. Messages queue behind their replies.
const MAX_COMMANDS_IN_FLIGHT: usize = 1_000;

/// A connection counts as dead if a reply takes this many command timeouts.
const REPLY_TIMEOUT_FACTOR: u32 = 3;

/// How often the subscriptions that Redis has refused are tried again, and what each adds to that.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);
const RETRY_INTERVAL_PER_NAME: Duration = Duration::from_micros(100);

/// A command in flight. An error is a failure of the connection.
type PendingReply = BoxFuture<'static, Result<(TopicKey, Reply), RedisError>>;

/// Internal node-to-node topics, which users do not subscribe to.
struct DirectListener {
    topics: Vec<Vec<u8>>,
    /// Called with each message in order, or with `None` for a gap. It must return quickly.
    on_message: Box<dyn Fn(Option<Bytes>) + Send + Sync>,
}

/// Called with each announcement of a node, or with `None` for a gap. It must return quickly.
type AnnouncementListener = Box<dyn Fn(Option<&[u8]>) + Send + Sync>;

/// Called with a channel of rosters and its message, or with `None` for a gap. It must return quickly.
type RosterListener = Box<dyn Fn(&Bytes, Option<Bytes>) + Send + Sync>;

/// A command for the connection task.
enum PubSubCommand {
    Listen(DirectListener),
    ListenToAnnouncements(AnnouncementListener),
    Subscribe(TopicKey, ConfirmSender),
    Unsubscribe(TopicKey),
    Flush(oneshot::Sender<()>),
}

/// This process's subscriptions in Redis.
#[derive(Debug)]
pub(crate) struct RedisPubSub {
    pub(crate) subscribers: Arc<Subscribers>,
    commands: mpsc::UnboundedSender<PubSubCommand>,
    task: Mutex<Option<AbortOnDropHandle<()>>>,
    shared: Arc<SharedState>,
}

/// What the connection task shares.
#[derive(Default)]
struct SharedState {
    disconnects: AtomicU64,
    after_message: OnceLock<Box<dyn Fn() + Send + Sync>>,
    rosters: OnceLock<RosterListener>,
}

impl SharedState {
    fn notify_rosters(&self, channel: &Bytes, message: Option<Bytes>) {
        self.rosters.get().inspect(|it| it(channel, message));
    }
}

impl std::fmt::Debug for SharedState {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("SharedState").finish_non_exhaustive()
    }
}

impl RedisPubSub {
    pub(crate) fn start(
        dialer: Dialer,
        publishing: Arc<RedisLink>,
        prefix: &[u8],
        limits: Limits,
        timeouts: Timeouts,
    ) -> Self {
        let queue_bytes = limits.peer_queue_bytes;
        let (commands, receiver) = mpsc::unbounded_channel();
        let unsubscribe_sender = commands.clone();
        let subscribers = Subscribers::new(limits, crate::random(), move |kind, name| {
            // If the task is gone, there is nothing to unsubscribe from.
            let _ = unsubscribe_sender.send(PubSubCommand::Unsubscribe((
                kind,
                Bytes::copy_from_slice(name),
            )));
        });
        let shared = Arc::<SharedState>::default();
        let mut table = SubscriptionTable::default();
        table.want((SubscriptionKind::Topic, Bytes::from_static(FAILOVER_TOPIC)));
        let worker = PubSubTask {
            shared: Arc::clone(&shared),
            dialer,
            checked_generation: publishing.generation(),
            publishing,
            follow_attempts_left: 0,
            queue_bytes,
            timeouts,
            prefix: prefix.to_vec(),
            escaped_prefix: escape_glob(prefix),
            subscribers: Arc::downgrade(&subscribers),
            table,
            direct: None,
            announcements: None,
        };
        Self {
            subscribers,
            commands,
            task: Mutex::new(Some(AbortOnDropHandle::new(executor::spawn(
                worker.run(receiver),
            )))),
            shared,
        }
    }

    /// It starts at one, and grows when the connection is lost.
    pub(crate) fn connection_number(&self) -> u64 {
        1 + self.shared.disconnects.load(Ordering::SeqCst)
    }

    /// Calls `hook` after each of the application's messages, before any later notification is delivered.
    pub(crate) fn call_after_messages(&self, hook: impl Fn() + Send + Sync + 'static) {
        self.shared.after_message.get_or_init(|| Box::new(hook));
    }

    /// Sets the listener of the channels of rosters, without subscribing to any.
    pub(crate) fn call_on_rosters(&self, listener: RosterListener) {
        self.shared.rosters.get_or_init(|| listener);
    }

    /// Sets the listener of [`ANNOUNCEMENTS_TOPIC`], without subscribing to it.
    pub(crate) fn call_on_announcements(
        &self,
        listener: impl Fn(Option<&[u8]>) + Send + Sync + 'static,
    ) {
        // If the task is gone, the backend has stopped.
        let _ = self
            .commands
            .send(PubSubCommand::ListenToAnnouncements(Box::new(listener)));
    }

    /// Ends all subscriptions and the connection.
    pub(crate) fn close(&self) {
        drop(self.task.lock().take());
        self.subscribers.close();
    }

    /// Subscribes to a topic or pattern. The receiver resolves when Redis has confirmed or rejected
    /// it. Must be called for every subscriber, in order.
    pub(crate) fn subscribe(
        &self,
        kind: SubscriptionKind,
        name: &[u8],
    ) -> oneshot::Receiver<Result<(), RedisFault>> {
        let (confirm, confirmed) = oneshot::channel();
        // If the task is gone, the receiver reports the error.
        let _ = self.commands.send(PubSubCommand::Subscribe(
            (kind, Bytes::copy_from_slice(name)),
            confirm,
        ));
        confirmed
    }

    /// Unsubscribes from an internal topic.
    pub(crate) fn unsubscribe(&self, topic: &[u8]) {
        let name = (SubscriptionKind::Topic, Bytes::copy_from_slice(topic));
        // If the task is gone, there is nothing to unsubscribe from.
        let _ = self.commands.send(PubSubCommand::Unsubscribe(name));
    }

    /// Waits until the subscribers have the messages that Redis has published so far. This takes a
    /// `PING`, which concurrent callers share. Returns false if the connection fails.
    pub(crate) async fn flush(&self) -> bool {
        let (caller, flushed) = oneshot::channel();
        let _ = self.commands.send(PubSubCommand::Flush(caller));
        flushed.await.is_ok()
    }

    /// Subscribes to internal topics. Returns when Redis has confirmed them.
    pub(super) async fn listen(
        &self,
        topics: Vec<Vec<u8>>,
        on_message: impl Fn(Option<Bytes>) + Send + Sync + 'static,
        backend: &Backend,
    ) -> Result<(), Error> {
        // If the task is gone, the receivers below report the error.
        let _ = self.commands.send(PubSubCommand::Listen(DirectListener {
            topics: topics.clone(),
            on_message: Box::new(on_message),
        }));
        for topic in &topics {
            backend
                .await_subscribed(self.subscribe(SubscriptionKind::Topic, topic))
                .await?;
        }
        Ok(())
    }
}

/// The state of the connection task.
struct PubSubTask {
    shared: Arc<SharedState>,
    dialer: Dialer,
    publishing: Arc<RedisLink>,
    /// The number of the latest publishing connection whose server has been compared with this one's.
    checked_generation: u64,
    follow_attempts_left: u32,
    /// The size limit of the incoming queue.
    queue_bytes: usize,
    timeouts: Timeouts,
    prefix: Vec<u8>,
    /// The prefix, escaped for use in a pattern.
    escaped_prefix: Vec<u8>,
    subscribers: Weak<Subscribers>,
    table: SubscriptionTable,
    direct: Option<DirectListener>,
    announcements: Option<AnnouncementListener>,
}

enum ConnectionEnd {
    /// The backend has stopped.
    Closed,
    /// The publishing connection leads to another server.
    WrongServer,
}

/// The work of an open connection.
enum Input {
    Command(Option<PubSubCommand>),
    Reply(Result<(TopicKey, Reply), RedisError>),
    Incoming(IncomingItem),
    RetryRefused,
}

impl PubSubTask {
    async fn run(mut self, mut commands: mpsc::UnboundedReceiver<PubSubCommand>) {
        let mut backoff = ReconnectBackoff::new();
        loop {
            match self.connect().await {
                Ok(connection) => match self.run_connection(&connection, &mut commands).await {
                    Ok(ConnectionEnd::Closed) => return,
                    Ok(ConnectionEnd::WrongServer) => {
                        if self.follow_attempts_left == MAX_FOLLOW_ATTEMPTS {
                            backoff = ReconnectBackoff::new();
                        }
                        self.follow_attempts_left -= 1;
                    }
                    Err(error) => {
                        backoff = ReconnectBackoff::new();
                        self.follow_attempts_left = MAX_FOLLOW_ATTEMPTS;
                        tracing::warn!(%error, "the pub/sub connection was lost; this node is reconnecting and \
                                notifies its subscribers of a gap");
                    }
                },
                Err(error) => {
                    tracing::debug!(%error, "the pub/sub connection is not established yet");
                }
            }
            self.shared.disconnects.fetch_add(1, Ordering::SeqCst);
            self.table.handle_disconnect();
            let delay = executor::sleep(backoff.next_delay());
            tokio::pin!(delay);
            loop {
                tokio::select! {
                    biased;
                    () = &mut delay => break,
                    command = commands.recv() => match command {
                        None => return,
                        Some(command) => self.handle_command(command),
                    }
                }
            }
        }
    }

    /// Connects, and subscribes to the channels of the nodes. These come first and together, because
    /// a node reacts to a gap with a request whose replies arrive on another of them.
    async fn connect(&mut self) -> Result<PubSubConnection, RedisError> {
        let (sink, stream) = self.dialer.open_pubsub().await?.split();
        let connection = PubSubConnection::new(sink, stream, self.queue_bytes);
        let direct = self.direct.iter().flat_map(|direct| &direct.topics);
        let requests = (direct.map(Vec::as_slice).chain([FAILOVER_TOPIC])).map(|topic| {
            let name = (SubscriptionKind::Topic, Bytes::copy_from_slice(topic));
            self.send(&connection.sink, name, Request::Subscribe)
        });
        let replies = try_join_all(requests.collect::<Vec<_>>()).await?;
        self.handle_replies(replies);
        Ok(connection)
    }

    /// Processes commands and messages until the connection fails or the command channel closes.
    async fn run_connection(
        &mut self,
        connection: &PubSubConnection,
        commands: &mut mpsc::UnboundedReceiver<PubSubCommand>,
    ) -> Result<ConnectionEnd, RedisError> {
        let PubSubConnection { sink, incoming, .. } = connection;
        let mut in_flight = FuturesUnordered::new();
        let mut pinging = std::pin::pin!(ping_until_failure(sink.clone(), self.timeouts.command));
        let mut failover = std::pin::pin!(self.publishing.wait_for_failover());
        let mut reconnected = Box::pin(self.publishing.wait_for_reconnect(self.checked_generation));
        let mut must_move = Fuse::terminated();
        let mut retry = Box::pin(executor::sleep(RETRY_INTERVAL));
        if self.follow_attempts_left > 0 {
            must_move = self.is_on_other_server(sink, false).fuse();
        }
        loop {
            while in_flight.len() < MAX_COMMANDS_IN_FLIGHT
                && let Some((name, request)) = self.table.poll_request()
            {
                in_flight.push(self.send(sink, name, request));
            }
            // New subscribers wait while this connection may lead to the wrong server.
            let is_settled = must_move.is_terminated();
            let must_retry = self.table.has_refused() && in_flight.is_empty();
            // Not biased, so that no flood of one kind can starve the others.
            let next_input = async {
                tokio::select! {
                    command = commands.recv(), if is_settled => Input::Command(command),
                    Some(reply) = in_flight.next() => Input::Reply(reply),
                    item = incoming.recv() => Input::Incoming(item),
                    () = &mut retry, if must_retry => Input::RetryRefused,
                }
            };
            let input = tokio::select! {
                biased;
                () = &mut failover => {
                    self.follow_attempts_left = MAX_FOLLOW_ATTEMPTS;
                    return Ok(ConnectionEnd::WrongServer);
                }
                error = &mut pinging => return Err(error),
                () = &mut reconnected, if is_settled => {
                    self.checked_generation = self.publishing.generation();
                    self.follow_attempts_left = MAX_FOLLOW_ATTEMPTS;
                    reconnected.set(self.publishing.wait_for_reconnect(self.checked_generation));
                    must_move = self.is_on_other_server(sink, true).fuse();
                    continue;
                }
                is_elsewhere = &mut must_move => {
                    if is_elsewhere? {
                        return Ok(ConnectionEnd::WrongServer);
                    }
                    continue;
                }
                input = next_input => input,
            };
            match input {
                Input::Command(None) => return Ok(ConnectionEnd::Closed),
                Input::Command(Some(PubSubCommand::Flush(caller))) => {
                    drop(connection.flushes.unbounded_send(caller));
                }
                Input::Command(Some(command)) => self.handle_command(command),
                Input::Reply(reply) => self.handle_replies([reply?]),
                Input::RetryRefused => {
                    let names = self.table.retry_refused() as u32;
                    retry.set(executor::sleep(
                        RETRY_INTERVAL + RETRY_INTERVAL_PER_NAME * names,
                    ));
                }
                Input::Incoming(IncomingItem::Message(message)) => {
                    self.deliver(&message, !in_flight.is_empty());
                }
                Input::Incoming(IncomingItem::Flush(callers)) => {
                    for caller in callers {
                        // The caller may have stopped waiting.
                        let _ = caller.send(());
                    }
                }
                Input::Incoming(IncomingItem::Gap) => self.notify_gap(self.table.receiving()),
                Input::Incoming(IncomingItem::End) => {
                    return Err(std::io::Error::from(std::io::ErrorKind::ConnectionReset).into());
                }
            }
        }
    }

    /// Subscribes to a random channel, and looks for it on the publishing connection. If that fails,
    /// the answer is `if_unknown`.
    fn is_on_other_server(
        &self,
        sink: &PubSubSink,
        if_unknown: bool,
    ) -> BoxFuture<'static, Result<bool, RedisError>> {
        let probe = format!("{PROBE_TOPIC_PREFIX}{:016x}", crate::random::<u64>());
        let probe = (SubscriptionKind::Topic, Bytes::from(probe));
        let mut lookup = redis::cmd("PUBSUB");
        lookup.arg("NUMSUB").arg(self.prefixed(&probe));
        let subscribe = self.send(sink, probe.clone(), Request::Subscribe);
        let unsubscribe = self.send(sink, probe, Request::Unsubscribe);
        let publishing = Arc::clone(&self.publishing);
        async move {
            if let (_, Reply::Refused(fault)) = subscribe.await? {
                // On a new connection, a full Redis would refuse all subscriptions.
                return Ok(if_unknown && !fault.has_code("OOM"));
            }
            let counts = publishing.query(&lookup).await.and_then(reply::value_pairs);
            unsubscribe.await?;
            Ok(counts.map_or(if_unknown, |counts| {
                counts.iter().all(|(_, it)| *it == redis::Value::Int(0))
            }))
        }
        .boxed()
    }

    /// Notifies the subscribers of these names that messages may have been lost.
    fn notify_gap<'a>(&self, names: impl IntoIterator<Item = &'a TopicKey>) {
        let Some(subscribers) = self.subscribers.upgrade() else {
            return;
        };
        let mut direct = self.direct.as_ref();
        for (kind, name) in names {
            if let Some(direct) = direct.take_if(|it| it.topics.iter().any(|it| it == name)) {
                (direct.on_message)(None);
            }
            if name == ANNOUNCEMENTS_TOPIC
                && let Some(listener) = &self.announcements
            {
                listener(None);
            }
            if name.starts_with(ROSTERS_TOPIC_PREFIX) {
                self.shared.notify_rosters(name, None);
            }
            subscribers.deliver(*kind, name, &Event::Gap { missed: None });
        }
    }

    fn handle_command(&mut self, command: PubSubCommand) {
        match command {
            PubSubCommand::Listen(direct) => self.direct = Some(direct),
            PubSubCommand::ListenToAnnouncements(listener) => self.announcements = Some(listener),
            PubSubCommand::Subscribe(name, confirm) => self.table.subscribe(name, confirm),
            PubSubCommand::Unsubscribe(name) => self.table.unsubscribe(name),
            // It fails without a connection.
            PubSubCommand::Flush(caller) => drop(caller),
        }
    }

    /// Gaps come before confirmations, so that a confirmed caller knows of all earlier losses.
    fn handle_replies(&mut self, replies: impl IntoIterator<Item = (TopicKey, Reply)>) {
        let (mut gaps, mut answers) = (Vec::new(), Vec::new());
        for (name, reply) in replies {
            let is_logged = self.table.has_refused();
            let outcome = self.table.handle_reply(&name, &reply);
            let result = match reply {
                Reply::Subscribed | Reply::Unsubscribed => Ok(()),
                Reply::Refused(fault) => Err(fault),
            };
            if outcome.has_gap {
                if let Err(fault) = &result
                    && !is_logged
                {
                    tracing::warn!(topic = ?name.1, ?fault, "Redis refuses to renew subscriptions, because of its ACL \
                        or its maxmemory; their subscribers receive no messages until it accepts them (the first is shown)");
                }
                gaps.push(name);
            }
            answers.extend(outcome.callers.into_iter().map(|it| (it, result.clone())));
        }
        self.notify_gap(&gaps);
        for (caller, result) in answers {
            // The caller may have stopped waiting.
            let _ = caller.send(result);
        }
    }

    /// The command is sent when the future is first polled.
    fn send(&self, sink: &PubSubSink, name: TopicKey, request: Request) -> PendingReply {
        use SubscriptionKind::{Pattern, Topic};
        let (mut sink, channel, kind) = (sink.clone(), self.prefixed(&name), name.0);
        let command = async move {
            match (request, kind) {
                (Request::Subscribe, Topic) => sink.subscribe(channel).await,
                (Request::Subscribe, Pattern) => sink.psubscribe(channel).await,
                (Request::Unsubscribe, Topic) => sink.unsubscribe(channel).await,
                (Request::Unsubscribe, Pattern) => sink.punsubscribe(channel).await,
            }
        };
        let limit = self.timeouts.command * REPLY_TIMEOUT_FACTOR;
        // Without a cooperative budget, which would have each turn poll all commands in vain.
        unconstrained(async move {
            let reply = match (with_timeout(limit, command).await, request) {
                (Ok(()), Request::Subscribe) => Reply::Subscribed,
                (Ok(()), Request::Unsubscribe) => Reply::Unsubscribed,
                (Err(error), Request::Subscribe) if is_refusal(&error) => {
                    Reply::Refused(RedisFault::classify(&error))
                }
                (Err(error), Request::Subscribe | Request::Unsubscribe) => return Err(error),
            };
            Ok((name, reply))
        })
        .boxed()
    }

    /// The name with the prefix, as used in Redis.
    fn prefixed(&self, (kind, name): &TopicKey) -> Vec<u8> {
        match kind {
            SubscriptionKind::Topic => [&self.prefix[..], name].concat(),
            SubscriptionKind::Pattern => [&self.escaped_prefix[..], name].concat(),
        }
    }

    /// `may_be_early` is whether any confirmation is outstanding.
    fn deliver(&mut self, message: &Msg, may_be_early: bool) {
        let Some(subscribers) = self.subscribers.upgrade() else {
            return;
        };
        let bytes = |value: redis::RedisResult<Vec<u8>>, skip: usize| {
            let bytes = Bytes::from(value.unwrap_or_default());
            bytes.slice(skip.min(bytes.len())..)
        };
        let topic = bytes(message.get_channel(), self.prefix.len());
        let pattern = (message.from_pattern())
            .then(|| bytes(message.get_pattern(), self.escaped_prefix.len()));
        let name = match &pattern {
            Some(pattern) => (SubscriptionKind::Pattern, pattern.clone()),
            None => (SubscriptionKind::Topic, topic.clone()),
        };
        if may_be_early && self.table.handle_message(&name) {
            self.notify_gap([&name]);
        }
        let payload = Bytes::copy_from_slice(message.get_payload_bytes());
        if let Some(pattern) = &pattern {
            if is_internal(&topic) || is_spurious_match(pattern, &topic) {
                return;
            }
        } else if topic == FAILOVER_TOPIC {
            let is_affected =
                |it: &&TopicKey| payload.is_empty() || !it.1.starts_with(ROSTERS_TOPIC_PREFIX);
            return self.notify_gap(self.table.receiving().filter(is_affected));
        } else if topic.starts_with(ROSTERS_TOPIC_PREFIX) {
            return self.shared.notify_rosters(&topic, Some(payload));
        } else if topic == ANNOUNCEMENTS_TOPIC
            && let Some(listener) = &self.announcements
        {
            return listener(Some(&payload));
        } else if let Some(direct) = &self.direct
            && topic.starts_with(DIRECT_PREFIX)
        {
            return (direct.on_message)(Some(payload));
        }
        let hook = (self.shared.after_message.get()).filter(|_| !topic.starts_with(DIRECT_PREFIX));
        let event = Event::Message {
            topic,
            pattern,
            payload,
        };
        subscribers.deliver(name.0, &name.1, &event);
        hook.inspect(|hook| hook());
    }
}

/// An open connection. Dropping it closes it.
struct PubSubConnection {
    sink: PubSubSink,
    incoming: Arc<IncomingQueue>,
    flushes: futures::channel::mpsc::UnboundedSender<oneshot::Sender<()>>,
    _filling: AbortOnDropHandle<()>,
}

impl PubSubConnection {
    fn new(sink: PubSubSink, stream: PubSubStream, queue_bytes: usize) -> Self {
        let incoming = Arc::new(IncomingQueue::new(queue_bytes));
        let queue = Arc::clone(&incoming);
        let ((flushes, callers), ping_sink) = (futures::channel::mpsc::unbounded(), sink.clone());
        // Redis answers a `PING` after the messages that it has published before.
        let answered = (callers.ready_chunks(MAX_COMMANDS_IN_FLIGHT)).then(move |callers| {
            let mut sink = ping_sink.clone();
            async move {
                let pong = sink.ping::<redis::Value>().await;
                pong.map_or_default(|_| callers)
            }
        });
        let filling = executor::spawn(async move { queue.fill(stream, answered).await });
        Self {
            sink,
            incoming,
            flushes,
            _filling: AbortOnDropHandle::new(filling),
        }
    }
}

/// The server may disappear without closing the connection.
async fn ping_until_failure(mut sink: PubSubSink, command_timeout: Duration) -> RedisError {
    loop {
        let pong = sink.ping::<redis::Value>();
        if let Err(error) = with_timeout(command_timeout * REPLY_TIMEOUT_FACTOR, pong).await {
            return error;
        }
        executor::sleep(command_timeout * 2).await;
    }
}

/// Whether Redis has refused a subscription, and would do so on a new connection too.
fn is_refusal(error: &RedisError) -> bool {
    matches!(error.code(), Some("NOPERM" | "OOM"))
        || (error.detail()).is_some_and(|detail| detail.starts_with("unknown command"))
}

async fn with_timeout<T>(
    limit: Duration,
    work: impl Future<Output = Result<T, RedisError>>,
) -> Result<T, RedisError> {
    timeout(limit, work)
        .await
        .unwrap_or_else(|_| Err(std::io::Error::from(std::io::ErrorKind::TimedOut).into()))
}

/// Whether a topic is hidden from the application's patterns and lists.
pub(crate) fn is_internal(topic: &[u8]) -> bool {
    topic.starts_with(DIRECT_PREFIX) || topic.starts_with(HISTORY_STREAM_PREFIX)
}

/// Whether a pattern can match a topic only because of the prefix. Without a prefix, an empty topic
/// matches only the empty pattern.
pub(crate) fn is_spurious_match(pattern: &[u8], topic: &[u8]) -> bool {
    topic.is_empty() && !pattern.is_empty()
}

/// A pattern for all names with this prefix. An ACL rule cannot contain zero bytes or spaces, so `?`
/// replaces them.
pub(crate) fn acl_prefix_pattern(prefix: &[u8]) -> String {
    let printable = |byte: u8| char::from(if byte.is_ascii_graphic() { byte } else { b'?' });
    let pattern = escape_glob(prefix).into_iter().map(printable);
    pattern.chain(['*']).collect()
}

/// Escapes text so that it matches only itself in a glob pattern.
pub(crate) fn escape_glob(text: &[u8]) -> Vec<u8> {
    text.iter()
        .flat_map(|byte| {
            [b'\\', *byte]
                .into_iter()
                .skip(usize::from(!b"*?[]^\\-".contains(byte)))
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn glob_characters_in_a_prefix_are_escaped() {
        assert_eq!(escape_glob(b"game:1"), b"game:1");
        assert_eq!(escape_glob(b"a*[b]?\\"), br"a\*\[b\]\?\\");
    }
}
