//! Pub/sub connection, shared by all subscriptions of this process.
//!
//! Each topic or pattern has one subscription in Redis, and messages are fanned out locally. After a connection
//! failure, the task reconnects, resubscribes, and sends every subscriber a [`Gap`](Event::Gap) of unknown size,
//! because messages published in the meantime are lost. Subscribers also get a gap when the
//! [`incoming`](super::incoming) queue overflows. A subscription is confirmed only after Redis has confirmed it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use headcount_presence::pubsub::Kind;
use headcount_presence::pubsub::direct::DIRECT_PREFIX;
use headcount_presence::{Error, Event, Limits, Subscribers};
use parking_lot::Mutex;
use redis::aio::{PubSubSink, PubSubStream};
use redis::{Msg, RedisError};
use tokio::sync::{mpsc, oneshot};
use tokio::time::timeout;
use tokio_util::task::AbortOnDropHandle;

use super::backend::Backend;
use super::connect::Dialer;
use super::connection::{Pause, Timeouts};
use super::error::Fault;
use super::incoming::{Incoming, Next};

type Name = (Kind, Bytes);
type Confirm = oneshot::Sender<Result<(), Fault>>;

/// Internal node-to-node topics, which users do not subscribe to.
struct Direct {
    topics: Vec<Vec<u8>>,
    /// Called with each message in order, or with `None` for a gap. It must return quickly.
    hear: Box<dyn Fn(Option<Bytes>) + Send + Sync>,
}

/// A command for the connection task.
enum Order {
    Listen(Direct),
    Subscribe(Name, Confirm),
    Abandon(Name),
}

/// This process's subscriptions in Redis.
#[derive(Debug)]
pub(super) struct Topics {
    pub(super) subscribers: Arc<Subscribers>,
    orders: mpsc::UnboundedSender<Order>,
    task: Mutex<Option<AbortOnDropHandle<()>>>,
}

impl Topics {
    pub(super) fn start(dialer: Dialer, prefix: &[u8], limits: Limits, timeouts: Timeouts) -> Self {
        let queue_bytes = limits.peer_queue_bytes;
        let (orders, ordered) = mpsc::unbounded_channel();
        let abandon = orders.clone();
        let subscribers = Subscribers::new(limits, super::random(), move |kind, name| {
            // If the task is gone, there is nothing to unsubscribe from.
            let _ = abandon.send(Order::Abandon((kind, Bytes::copy_from_slice(name))));
        });
        let wire = Wire {
            dialer,
            queue_bytes,
            timeouts,
            prefix: prefix.to_vec(),
            escaped: escape_glob(prefix),
            subscribers: Arc::downgrade(&subscribers),
            confirmed: BTreeSet::new(),
            waiting: Vec::new(),
            direct: None,
        };
        Self { subscribers, orders, task: Mutex::new(Some(AbortOnDropHandle::new(tokio::spawn(wire.run(ordered))))) }
    }

    /// Ends all subscriptions and the connection.
    pub(super) fn close(&self) {
        drop(self.task.lock().take());
        self.subscribers.close();
    }

    /// Subscribes to a topic or pattern. The receiver resolves when Redis has confirmed or rejected it. Must be called
    /// for every subscriber, in order.
    pub(super) fn ask(&self, kind: Kind, name: &[u8]) -> oneshot::Receiver<Result<(), Fault>> {
        let (confirm, confirmed) = oneshot::channel();
        // If the task is gone, the receiver reports the error.
        let _ = self.orders.send(Order::Subscribe((kind, Bytes::copy_from_slice(name)), confirm));
        confirmed
    }

    /// Subscribes to internal topics. Returns when Redis has confirmed them.
    pub(super) async fn listen(
        &self,
        topics: Vec<Vec<u8>>,
        hear: impl Fn(Option<Bytes>) + Send + Sync + 'static,
        backend: &Backend,
    ) -> Result<(), Error> {
        // If the task is gone, the receivers below report the error.
        let _ = self.orders.send(Order::Listen(Direct { topics: topics.clone(), hear: Box::new(hear) }));
        for topic in &topics {
            backend.confirmed(self.ask(Kind::Topic, topic)).await?;
        }
        Ok(())
    }
}

/// The state of the connection task.
struct Wire {
    dialer: Dialer,
    /// The size limit of the incoming queue.
    queue_bytes: usize,
    timeouts: Timeouts,
    prefix: Vec<u8>,
    /// The prefix, escaped for use in a pattern.
    escaped: Vec<u8>,
    subscribers: Weak<Subscribers>,
    /// The subscriptions that Redis has confirmed, on this or the previous connection.
    confirmed: BTreeSet<Name>,
    waiting: Vec<(Name, Confirm)>,
    direct: Option<Direct>,
}

impl Wire {
    async fn run(mut self, mut orders: mpsc::UnboundedReceiver<Order>) {
        let mut pause = Pause::new();
        loop {
            match self.connect().await {
                Ok((sink, stream)) => {
                    pause = Pause::new();
                    let Err(error) = self.carry(sink, stream, &mut orders).await else { return };
                    tracing::warn!(%error, "the pub/sub connection was lost; this node is reconnecting and notifies \
                        its subscribers of a gap");
                }
                Err(error) => tracing::debug!(%error, "the pub/sub connection is not established yet"),
            }
            let rest = tokio::time::sleep(pause.next());
            tokio::pin!(rest);
            loop {
                tokio::select! {
                    biased;
                    () = &mut rest => break,
                    order = orders.recv() => match order {
                        None => return,
                        Some(Order::Listen(direct)) => self.direct = Some(direct),
                        Some(Order::Subscribe(name, confirm)) => self.waiting.push((name, confirm)),
                        Some(Order::Abandon(name)) => drop(self.confirmed.remove(&name)),
                    }
                }
            }
        }
    }

    /// Connects and resubscribes to everything, then notifies the existing subscribers of a gap.
    async fn connect(&mut self) -> Result<(PubSubSink, PubSubStream), RedisError> {
        let (mut sink, stream) = self.dialer.listen().await?.split();
        let Some(subscribers) = self.subscribers.upgrade() else { return Ok((sink, stream)) };
        let mut names: BTreeSet<Name> = subscribers.names().into_iter().collect();
        let direct = self.direct.iter().flat_map(|direct| &direct.topics);
        names.extend(direct.map(|topic| (Kind::Topic, Bytes::copy_from_slice(topic))));
        let mut refused = BTreeMap::new();
        for name in &names {
            if let Err(fault) = self.subscribe(&mut sink, name).await? {
                tracing::warn!(topic = ?name.1, ?fault, "subscribers receive no messages on this topic, because the \
                    Redis ACL does not allow it");
                refused.insert(name.clone(), fault);
            }
        }
        names.retain(|name| !refused.contains_key(name));
        let before = std::mem::replace(&mut self.confirmed, names);
        self.tell_gap(&before);
        for (name, confirm) in self.waiting.drain(..) {
            // The caller may have stopped waiting.
            let _ = confirm.send(refused.get(&name).cloned().map_or(Ok(()), Err));
        }
        Ok((sink, stream))
    }

    /// Processes commands and messages until the connection fails or the command channel closes.
    async fn carry(
        &mut self,
        mut sink: PubSubSink,
        stream: PubSubStream,
        orders: &mut mpsc::UnboundedReceiver<Order>,
    ) -> Result<(), RedisError> {
        let incoming = Arc::new(Incoming::new(self.queue_bytes));
        let filled = Arc::clone(&incoming);
        let _filling = AbortOnDropHandle::new(tokio::spawn(async move { filled.fill(stream).await }));
        let mut beat = tokio::time::interval(self.timeouts.command * 2);
        loop {
            tokio::select! {
                // Poll messages last, so that a flood of them cannot starve subscribe commands.
                biased;
                // Ping, because the server may have disappeared without closing the connection.
                _ = beat.tick() => drop(within(self.timeouts.command * 3, sink.ping::<redis::Value>()).await?),
                order = orders.recv() => match order {
                    None => return Ok(()),
                    Some(order) => self.carry_out(&mut sink, order).await?,
                },
                next = incoming.next() => match next {
                    Next::Message(message) => self.hand_out(&message),
                    Next::Gap => self.tell_gap(&self.confirmed),
                    Next::End => return Err(std::io::Error::from(std::io::ErrorKind::ConnectionReset).into()),
                },
            }
        }
    }

    /// Notifies the subscribers of these names that messages may have been lost.
    fn tell_gap(&self, names: &BTreeSet<Name>) {
        if let Some(direct) = &self.direct
            && names.iter().any(|(_, name)| name.starts_with(DIRECT_PREFIX))
        {
            (direct.hear)(None);
        }
        let Some(subscribers) = self.subscribers.upgrade() else { return };
        for (kind, name) in names {
            subscribers.deliver(*kind, name, &Event::Gap { missed: None });
        }
    }

    async fn carry_out(&mut self, sink: &mut PubSubSink, order: Order) -> Result<(), RedisError> {
        match order {
            Order::Listen(direct) => self.direct = Some(direct),
            Order::Subscribe(name, confirm) => {
                if !self.confirmed.contains(&name) {
                    match self.subscribe(sink, &name).await {
                        Err(error) => {
                            self.waiting.push((name, confirm));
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
            Order::Abandon(name) => {
                if !self.confirmed.remove(&name) {
                    return Ok(());
                }
                let physical = self.physical(&name);
                let done = match name.0 {
                    Kind::Topic => within(self.timeouts.command * 3, sink.unsubscribe(physical)).await,
                    Kind::Pattern => within(self.timeouts.command * 3, sink.punsubscribe(physical)).await,
                };
                done?;
            }
        }
        Ok(())
    }

    /// Subscribes to a name. The inner error is an ACL rejection, and the outer one a connection failure.
    async fn subscribe(&self, sink: &mut PubSubSink, name: &Name) -> Result<Result<(), Fault>, RedisError> {
        let physical = self.physical(name);
        let outcome = match name.0 {
            Kind::Topic => within(self.timeouts.command * 3, sink.subscribe(physical)).await,
            Kind::Pattern => within(self.timeouts.command * 3, sink.psubscribe(physical)).await,
        };
        match outcome {
            Ok(()) => Ok(Ok(())),
            Err(error) if error.code() == Some("NOPERM") => Ok(Err(Fault::of(&error))),
            Err(error) => Err(error),
        }
    }

    /// The name with the prefix, as used in Redis.
    fn physical(&self, (kind, name): &Name) -> Vec<u8> {
        match kind {
            Kind::Topic => [&self.prefix[..], name].concat(),
            Kind::Pattern => [&self.escaped[..], name].concat(),
        }
    }

    fn hand_out(&self, message: &Msg) {
        let Some(subscribers) = self.subscribers.upgrade() else { return };
        let bytes = |value: redis::RedisResult<Vec<u8>>, skip: usize| {
            let bytes = Bytes::from(value.unwrap_or_default());
            bytes.slice(skip.min(bytes.len())..)
        };
        let topic = bytes(message.get_channel(), self.prefix.len());
        let payload = Bytes::copy_from_slice(message.get_payload_bytes());
        if message.from_pattern() {
            let pattern = bytes(message.get_pattern(), self.escaped.len());
            if is_beyond(&pattern, &topic) || topic.starts_with(DIRECT_PREFIX) {
                return;
            }
            let event = Event::Message { topic, pattern: Some(pattern.clone()), payload };
            subscribers.deliver(Kind::Pattern, &pattern, &event);
        } else if let Some(direct) = self.direct.as_ref().filter(|_| topic.starts_with(DIRECT_PREFIX)) {
            (direct.hear)(Some(payload));
        } else {
            let event = Event::Message { topic: topic.clone(), pattern: None, payload };
            subscribers.deliver(Kind::Topic, &topic, &event);
        }
    }
}

async fn within<T>(limit: Duration, work: impl Future<Output = Result<T, RedisError>>) -> Result<T, RedisError> {
    timeout(limit, work).await.unwrap_or_else(|_| Err(std::io::Error::from(std::io::ErrorKind::TimedOut).into()))
}

/// Whether a pattern can match a topic only because of the prefix. Without a prefix, an empty topic matches only the
/// empty pattern.
pub(super) fn is_beyond(pattern: &[u8], topic: &[u8]) -> bool {
    topic.is_empty() && !pattern.is_empty()
}

/// Escapes text so that it matches only itself in a glob pattern.
pub(super) fn escape_glob(text: &[u8]) -> Vec<u8> {
    text.iter().flat_map(|byte| [b'\\', *byte].into_iter().skip(usize::from(!b"*?[]^\\-".contains(byte)))).collect()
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
