//! Pub/sub connection, shared by all subscriptions of this process.
//!
//! Each topic or pattern has one subscription in Redis, and messages are fanned out locally. After
//! a connection failure, the task reconnects, resubscribes, and sends every subscriber a
//! [`Gap`](Event::Gap) of unknown size, because messages published in the meantime are lost.
//! Subscribers also get a gap when the [`pubsub_queue`](super::pubsub_queue) overflows. A
//! subscription is confirmed only after Redis has confirmed it.
//!
//! A demoted primary keeps serving subscribers, so this connection cannot notice a failover. It
//! follows those of the publishing connection, and whenever either is new for another reason, the
//! task checks that both lead to the same server.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use headcount_cluster::platform::executor::{self, timeout};
use headcount_presence::pubsub::SubscriptionKind;
use headcount_presence::pubsub::direct::DIRECT_PREFIX;
use headcount_presence::{Error, Event, Limits, Subscribers};
use parking_lot::Mutex;
use redis::aio::{PubSubSink, PubSubStream};
use redis::{Msg, RedisError};
use tokio::sync::{mpsc, oneshot};
use tokio_util::task::AbortOnDropHandle;

use super::pubsub_queue::{IncomingItem, IncomingQueue};
use crate::backend::Backend;
use crate::connections::command_connection::{ReconnectBackoff, RedisLink, Timeouts};
use crate::connections::connect::Dialer;
use crate::connections::reply;
use crate::error::RedisFault;

/// A node publishes here when it has followed a failover. What it has published until then went to
/// the old primary, so subscribers get a gap.
pub(crate) const FAILOVER_TOPIC: &[u8] = b"\0headcount:failover:1";

/// The prefix of the channels that notify watchers of presence topics.
const PRESENCE_PREFIX: &[u8] = b"\0headcount:presence:";

/// How often in a row the task reconnects to reach the publishing connection's server. It then stays,
/// because the two may be meant to differ, as with a subscriber on a replica.
const MAX_FOLLOW_ATTEMPTS: u32 = 5;

type TopicKey = (SubscriptionKind, Bytes);
type ConfirmSender = oneshot::Sender<Result<(), RedisFault>>;

/// Internal node-to-node topics, which users do not subscribe to.
struct DirectListener {
    topics: Vec<Vec<u8>>,
    /// Called with each message in order, or with `None` for a gap. It must return quickly.
    on_message: Box<dyn Fn(Option<Bytes>) + Send + Sync>,
}

/// A command for the connection task.
enum PubSubCommand {
    Listen(DirectListener),
    Subscribe(TopicKey, ConfirmSender),
    Unsubscribe(TopicKey),
}

/// This process's subscriptions in Redis.
#[derive(Debug)]
pub(crate) struct RedisPubSub {
    pub(crate) subscribers: Arc<Subscribers>,
    commands: mpsc::UnboundedSender<PubSubCommand>,
    task: Mutex<Option<AbortOnDropHandle<()>>>,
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
        let worker = PubSubTask {
            dialer,
            checked_generation: publishing.generation(),
            publishing,
            follow_attempts_left: 0,
            queue_bytes,
            timeouts,
            prefix: prefix.to_vec(),
            escaped_prefix: escape_glob(prefix),
            subscribers: Arc::downgrade(&subscribers),
            confirmed: BTreeSet::new(),
            pending: Vec::new(),
            direct: None,
        };
        Self {
            subscribers,
            commands,
            task: Mutex::new(Some(AbortOnDropHandle::new(executor::spawn(
                worker.run(receiver),
            )))),
        }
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
    /// The subscriptions that Redis has confirmed, on this or the previous connection.
    confirmed: BTreeSet<TopicKey>,
    pending: Vec<(TopicKey, ConfirmSender)>,
    direct: Option<DirectListener>,
}

enum ConnectionEnd {
    /// The backend has stopped.
    Closed,
    /// The publishing connection leads to another server.
    WrongServer,
}

impl PubSubTask {
    async fn run(mut self, mut commands: mpsc::UnboundedReceiver<PubSubCommand>) {
        let mut backoff = ReconnectBackoff::new();
        loop {
            match self.connect().await {
                Ok((sink, stream)) => {
                    match self.run_connection(sink, stream, &mut commands).await {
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
                    }
                }
                Err(error) => {
                    tracing::debug!(%error, "the pub/sub connection is not established yet");
                }
            }
            let delay = executor::sleep(backoff.next_delay());
            tokio::pin!(delay);
            loop {
                tokio::select! {
                    biased;
                    () = &mut delay => break,
                    command = commands.recv() => match command {
                        None => return,
                        Some(PubSubCommand::Listen(direct)) => self.direct = Some(direct),
                        Some(PubSubCommand::Subscribe(name, confirm)) => self.pending.push((name, confirm)),
                        Some(PubSubCommand::Unsubscribe(name)) => drop(self.confirmed.remove(&name)),
                    }
                }
            }
        }
    }

    /// Connects and resubscribes to everything, then notifies the existing subscribers of a gap.
    async fn connect(&mut self) -> Result<(PubSubSink, PubSubStream), RedisError> {
        let (mut sink, stream) = self.dialer.open_pubsub().await?.split();
        let Some(subscribers) = self.subscribers.upgrade() else {
            return Ok((sink, stream));
        };
        let mut names: BTreeSet<TopicKey> = subscribers.names().into_iter().collect();
        let direct = self.direct.iter().flat_map(|direct| &direct.topics);
        names.extend(direct.map(|topic| (SubscriptionKind::Topic, Bytes::copy_from_slice(topic))));
        // An ACL that refuses this channel only costs the notices.
        let failovers = (SubscriptionKind::Topic, Bytes::from_static(FAILOVER_TOPIC));
        drop(self.subscribe(&mut sink, &failovers).await?);
        let mut rejected = BTreeMap::new();
        for name in &names {
            if let Err(fault) = self.subscribe(&mut sink, name).await? {
                tracing::warn!(topic = ?name.1, ?fault, "subscribers receive no messages on this topic, because the \
                    Redis ACL does not allow it");
                rejected.insert(name.clone(), fault);
            }
        }
        names.retain(|name| !rejected.contains_key(name));
        let before = std::mem::replace(&mut self.confirmed, names);
        self.notify_gap(&before);
        for (name, confirm) in self.pending.drain(..) {
            // The caller may have stopped waiting.
            let _ = confirm.send(rejected.get(&name).cloned().map_or(Ok(()), Err));
        }
        Ok((sink, stream))
    }

    /// Processes commands and messages until the connection fails or the command channel closes.
    async fn run_connection(
        &mut self,
        mut sink: PubSubSink,
        stream: PubSubStream,
        commands: &mut mpsc::UnboundedReceiver<PubSubCommand>,
    ) -> Result<ConnectionEnd, RedisError> {
        let incoming = Arc::new(IncomingQueue::new(self.queue_bytes));
        let queue = Arc::clone(&incoming);
        let _filling =
            AbortOnDropHandle::new(executor::spawn(async move { queue.fill(stream).await }));
        let mut ping_interval = tokio::time::interval(self.timeouts.command * 2);
        if self.follow_attempts_left > 0 && self.is_on_same_server(&mut sink).await? == Some(false)
        {
            return Ok(ConnectionEnd::WrongServer);
        }
        let mut failover = std::pin::pin!(self.publishing.wait_for_failover());
        let mut reconnected = Box::pin(self.publishing.wait_for_reconnect(self.checked_generation));
        loop {
            tokio::select! {
                // Poll messages last, so that a flood of them cannot starve subscribe commands.
                biased;
                () = &mut failover => break,
                // Ping, because the server may have disappeared without closing the connection.
                _ = ping_interval.tick() => tokio::select! {
                    pong = with_timeout(self.timeouts.command * 3, sink.ping::<redis::Value>()) => drop(pong?),
                    () = &mut failover => break,
                },
                () = &mut reconnected => {
                    self.checked_generation = self.publishing.generation();
                    self.follow_attempts_left = MAX_FOLLOW_ATTEMPTS;
                    reconnected.set(self.publishing.wait_for_reconnect(self.checked_generation));
                    if self.is_on_same_server(&mut sink).await? != Some(true) {
                        return Ok(ConnectionEnd::WrongServer);
                    }
                }
                command = commands.recv() => match command {
                    None => return Ok(ConnectionEnd::Closed),
                    Some(command) => self.handle_command(&mut sink, command).await?,
                },
                next = incoming.recv() => match next {
                    IncomingItem::Message(message) => self.deliver(&message),
                    IncomingItem::Gap => self.notify_gap(&self.confirmed),
                    IncomingItem::End => return Err(std::io::Error::from(std::io::ErrorKind::ConnectionReset).into()),
                },
            }
        }
        self.follow_attempts_left = MAX_FOLLOW_ATTEMPTS;
        Ok(ConnectionEnd::WrongServer)
    }

    /// Subscribes to a random channel, and looks for it on the publishing connection. `None` if that
    /// fails.
    async fn is_on_same_server(&self, sink: &mut PubSubSink) -> Result<Option<bool>, RedisError> {
        let probe = format!("\0headcount:probe:{:016x}", crate::random::<u64>());
        let probe = (SubscriptionKind::Topic, Bytes::from(probe));
        if self.subscribe(sink, &probe).await?.is_err() {
            return Ok(None);
        }
        let mut lookup = redis::cmd("PUBSUB");
        lookup
            .arg("CHANNELS")
            .arg(escape_glob(&self.prefixed(&probe)));
        let found = self.publishing.query(&lookup).await.and_then(reply::bulks);
        with_timeout(
            self.timeouts.command * 3,
            sink.unsubscribe(self.prefixed(&probe)),
        )
        .await?;
        Ok(found.ok().map(|channels| !channels.is_empty()))
    }

    /// Notifies the subscribers of these names that messages may have been lost.
    fn notify_gap(&self, names: &BTreeSet<TopicKey>) {
        if let Some(direct) = &self.direct
            && names
                .iter()
                .any(|(_, name)| name.starts_with(DIRECT_PREFIX))
        {
            (direct.on_message)(None);
        }
        let Some(subscribers) = self.subscribers.upgrade() else {
            return;
        };
        for (kind, name) in names {
            subscribers.deliver(*kind, name, &Event::Gap { missed: None });
        }
    }

    async fn handle_command(
        &mut self,
        sink: &mut PubSubSink,
        command: PubSubCommand,
    ) -> Result<(), RedisError> {
        match command {
            PubSubCommand::Listen(direct) => self.direct = Some(direct),
            PubSubCommand::Subscribe(name, confirm) => {
                if !self.confirmed.contains(&name) {
                    match self.subscribe(sink, &name).await {
                        Err(error) => {
                            self.pending.push((name, confirm));
                            return Err(error);
                        }
                        Ok(Err(fault)) => {
                            let _ = confirm.send(Err(fault));
                            return Ok(());
                        }
                        Ok(Ok(())) => self.confirmed.insert(name),
                    };
                }
                // The caller may have stopped waiting.
                let _ = confirm.send(Ok(()));
            }
            PubSubCommand::Unsubscribe(name) => {
                if !self.confirmed.remove(&name) {
                    return Ok(());
                }
                let prefixed = self.prefixed(&name);
                let done = match name.0 {
                    SubscriptionKind::Topic => {
                        with_timeout(self.timeouts.command * 3, sink.unsubscribe(prefixed)).await
                    }
                    SubscriptionKind::Pattern => {
                        with_timeout(self.timeouts.command * 3, sink.punsubscribe(prefixed)).await
                    }
                };
                done?;
            }
        }
        Ok(())
    }

    /// Subscribes to a name. The inner error is an ACL rejection, and the outer one a connection
    /// failure.
    async fn subscribe(
        &self,
        sink: &mut PubSubSink,
        name: &TopicKey,
    ) -> Result<Result<(), RedisFault>, RedisError> {
        let prefixed = self.prefixed(name);
        let result = match name.0 {
            SubscriptionKind::Topic => {
                with_timeout(self.timeouts.command * 3, sink.subscribe(prefixed)).await
            }
            SubscriptionKind::Pattern => {
                with_timeout(self.timeouts.command * 3, sink.psubscribe(prefixed)).await
            }
        };
        match result {
            Ok(()) => Ok(Ok(())),
            Err(error) if error.code() == Some("NOPERM") => Ok(Err(RedisFault::classify(&error))),
            Err(error) => Err(error),
        }
    }

    /// The name with the prefix, as used in Redis.
    fn prefixed(&self, (kind, name): &TopicKey) -> Vec<u8> {
        match kind {
            SubscriptionKind::Topic => [&self.prefix[..], name].concat(),
            SubscriptionKind::Pattern => [&self.escaped_prefix[..], name].concat(),
        }
    }

    fn deliver(&self, message: &Msg) {
        let Some(subscribers) = self.subscribers.upgrade() else {
            return;
        };
        let bytes = |value: redis::RedisResult<Vec<u8>>, skip: usize| {
            let bytes = Bytes::from(value.unwrap_or_default());
            bytes.slice(skip.min(bytes.len())..)
        };
        let topic = bytes(message.get_channel(), self.prefix.len());
        let payload = Bytes::copy_from_slice(message.get_payload_bytes());
        if message.from_pattern() {
            let pattern = bytes(message.get_pattern(), self.escaped_prefix.len());
            if is_spurious_match(&pattern, &topic) || topic.starts_with(DIRECT_PREFIX) {
                return;
            }
            let event = Event::Message {
                topic,
                pattern: Some(pattern.clone()),
                payload,
            };
            subscribers.deliver(SubscriptionKind::Pattern, &pattern, &event);
        } else if topic == FAILOVER_TOPIC {
            self.notify_gap(&self.confirmed);
        } else if let Some(direct) = &self.direct
            && topic.starts_with(DIRECT_PREFIX)
            && !topic.starts_with(PRESENCE_PREFIX)
        {
            (direct.on_message)(Some(payload));
        } else {
            let event = Event::Message {
                topic: topic.clone(),
                pattern: None,
                payload,
            };
            subscribers.deliver(SubscriptionKind::Topic, &topic, &event);
        }
    }
}

async fn with_timeout<T>(
    limit: Duration,
    work: impl Future<Output = Result<T, RedisError>>,
) -> Result<T, RedisError> {
    timeout(limit, work)
        .await
        .unwrap_or_else(|_| Err(std::io::Error::from(std::io::ErrorKind::TimedOut).into()))
}

/// Whether a pattern can match a topic only because of the prefix. Without a prefix, an empty topic
/// matches only the empty pattern.
pub(crate) fn is_spurious_match(pattern: &[u8], topic: &[u8]) -> bool {
    topic.is_empty() && !pattern.is_empty()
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
