//! Console subscriptions. Each is a task that formats messages as lines.
//!
//! A task waits while the output is full. Its subscription then drops messages according to its own
//! policy and reports the gap, so an unread console slows neither the node nor other subscribers.
//! Subscribing to a topic is idempotent.

use std::collections::BTreeMap;

use bytes::Bytes;
use futures::StreamExt as _;
use futures::stream::BoxStream;
use headcount_presence::internal::{COUNTS_CHANNEL_PREFIX, DIFFS_CHANNEL_PREFIX};
#[cfg(feature = "resp")]
use headcount_presence::types::reserved_keys::STATUS_CHANNEL_PREFIX;
use serde::Serialize;
use tokio_util::task::AbortOnDropHandle;

use super::reply;
use crate::{ClusterPresence, Error, Event, Presence, Tracking as _};

/// The destination of a console's output.
pub trait LineSink: Clone + Send + 'static {
    /// Writes lines, waiting while the reader is too far behind.
    fn write_lines(&self, text: String) -> impl Future<Output = ()> + Send;
}

/// Whether a subscription is to a topic or a pattern.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum SubscriptionType {
    Topic,
    Pattern,
}

impl SubscriptionType {
    /// Redis's name for the subscribe confirmation.
    fn subscribe_name(self) -> &'static str {
        match self {
            Self::Topic => "subscribe",
            Self::Pattern => "psubscribe",
        }
    }

    /// Redis's name for the unsubscribe confirmation.
    fn unsubscribe_name(self) -> &'static str {
        match self {
            Self::Topic => "unsubscribe",
            Self::Pattern => "punsubscribe",
        }
    }
}

/// All subscriptions of a console.
#[derive(Debug)]
pub struct ConsoleSubscriptions<P, O> {
    presence: P,
    output: O,
    tasks: BTreeMap<(SubscriptionType, Bytes), AbortOnDropHandle<()>>,
}

impl<P: Presence, O: LineSink> ConsoleSubscriptions<P, O> {
    /// Creates an empty set of subscriptions.
    pub fn new(presence: P, output: O) -> Self {
        Self {
            presence,
            output,
            tasks: BTreeMap::new(),
        }
    }

    /// Subscribes to each topic or pattern, and returns the formatted confirmations.
    ///
    /// # Errors
    /// The errors of [`Presence::subscribe`]. Subscriptions made before the error remain active.
    pub async fn add(
        &mut self,
        kind: SubscriptionType,
        topics: Vec<Bytes>,
    ) -> Result<String, Error> {
        let mut text = String::new();
        for topic in topics {
            if !self.tasks.contains_key(&(kind, topic.clone())) {
                let events = match kind {
                    SubscriptionType::Topic => subscribe(&self.presence, topic.clone()).await?,
                    SubscriptionType::Pattern => self.presence.psubscribe(&topic).await?.boxed(),
                };
                let task = tokio::spawn(forward(events, topic.clone(), self.output.clone()));
                self.tasks
                    .insert((kind, topic.clone()), AbortOnDropHandle::new(task));
            }
            text += &reply::subscription(kind.subscribe_name(), Some(&topic), self.tasks.len());
        }
        Ok(text)
    }

    /// Unsubscribes from `topics`, or from everything of this kind if it is empty. Returns the
    /// formatted confirmations.
    pub async fn remove(&mut self, kind: SubscriptionType, topics: Vec<Bytes>) -> String {
        let topics = if topics.is_empty() {
            self.topics(kind)
        } else {
            topics
        };
        if topics.is_empty() {
            return reply::subscription(kind.unsubscribe_name(), None, self.tasks.len());
        }
        let mut text = String::new();
        for topic in topics {
            if let Some(task) = self.tasks.remove(&(kind, topic.clone())) {
                task.abort();
                // Wait until the subscription is dropped, so that no message follows the
                // confirmation.
                let _ = task.await;
            }
            text += &reply::subscription(kind.unsubscribe_name(), Some(&topic), self.tasks.len());
        }
        text
    }

    /// Whether there are no subscriptions.
    pub fn is_empty(&self) -> bool {
        self.tasks.is_empty()
    }

    /// Detaches the tasks, so that they keep running after the console is dropped.
    pub fn detach(&mut self) {
        for task in std::mem::take(&mut self.tasks).into_values() {
            drop(task.detach());
        }
    }

    fn topics(&self, kind: SubscriptionType) -> Vec<Bytes> {
        self.tasks
            .keys()
            .filter(|(k, _)| *k == kind)
            .map(|(_, topic)| topic.clone())
            .collect()
    }
}

type Events = BoxStream<'static, Event>;

/// Subscribes to a topic or, as at the Redis port, to a presence channel.
async fn subscribe(presence: &impl Presence, name: Bytes) -> Result<Events, Error> {
    let replica: Option<&ClusterPresence> = presence.as_replica().and_then(|it| it.downcast_ref());
    if let Some((replica, topic)) = replica.zip(name.strip_prefix(DIFFS_CHANNEL_PREFIX)) {
        let diffs = replica.watch_presences(topic).await?;
        return Ok(diffs.map(move |it| json_message(&name, &it)).boxed());
    }
    if let Some((replica, prefix)) = replica.zip(name.strip_prefix(COUNTS_CHANNEL_PREFIX)) {
        let updates = replica.watch_presence_counts(prefix).await?;
        return Ok(updates.map(move |it| json_message(&name, &it)).boxed());
    }
    if name.starts_with(DIFFS_CHANNEL_PREFIX) || name.starts_with(COUNTS_CHANNEL_PREFIX) {
        return Err(Error::backend(
            "redis",
            "only a cluster node has presence channels; use `watch_presences`",
        ));
    }
    #[cfg(feature = "resp")]
    if name.starts_with(STATUS_CHANNEL_PREFIX) {
        return Err(Error::backend(
            "console",
            "only the Redis port has status channels; use MATCH STATUS",
        ));
    }
    Ok(presence.subscribe(name).await?.boxed())
}

fn json_message(topic: &Bytes, item: &impl Serialize) -> Event {
    let payload = serde_json::to_vec(item).expect("all keys are strings");
    Event::Message {
        topic: topic.clone(),
        pattern: None,
        payload: payload.into(),
    }
}

/// Writes a subscription's events to the output until the subscription ends.
async fn forward(mut events: Events, subscribed: Bytes, output: impl LineSink) {
    while let Some(event) = events.next().await {
        output.write_lines(format_event(&event, &subscribed)).await;
    }
}

fn format_event(event: &Event, subscribed: &[u8]) -> String {
    match event {
        Event::Message {
            topic,
            pattern: None,
            payload,
        } => {
            format!(
                "message {} {}\n",
                reply::quote_if_needed(topic),
                reply::quote(payload)
            )
        }
        Event::Message {
            topic,
            pattern: Some(pattern),
            payload,
        } => {
            format!(
                "pmessage {} {} {}\n",
                reply::quote_if_needed(pattern),
                reply::quote_if_needed(topic),
                reply::quote(payload)
            )
        }
        Event::Gap {
            missed: Some(missed),
        } => format!("gap {} {missed}\n", reply::quote_if_needed(subscribed)),
        Event::Gap { missed: None } => {
            format!("gap {} unknown\n", reply::quote_if_needed(subscribed))
        }
        other => format!("event {} {other:?}\n", reply::quote_if_needed(subscribed)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn messages_and_gaps_are_one_line_each() {
        let message = |pattern: Option<&'static str>| Event::Message {
            topic: "chat".into(),
            pattern: pattern.map(Bytes::from),
            payload: "hello\nall".into(),
        };
        assert_eq!(
            format_event(&message(None), b"chat"),
            "message chat \"hello\\nall\"\n"
        );
        assert_eq!(
            format_event(&message(Some("ch*")), b"ch*"),
            "pmessage ch* chat \"hello\\nall\"\n"
        );
        assert_eq!(
            format_event(&Event::Gap { missed: Some(12) }, b"chat"),
            "gap chat 12\n"
        );
        assert_eq!(
            format_event(&Event::Gap { missed: None }, b"chat"),
            "gap chat unknown\n"
        );
    }
}
