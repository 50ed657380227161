//! Counts of the chat messages that a node receives, by sending node.
//!
//! Each message carries its sender's node name. This makes the final check exact: a node must have
//! received each message of the other nodes exactly once, and the messages of the killed node can
//! be left out of the count.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};

use headcount::{Event, Subscription};
use tokio_util::task::AbortOnDropHandle;

/// Counts of received messages.
#[derive(Debug, Clone, Default)]
pub(super) struct MessageCounts {
    by_sender: BTreeMap<String, u64>,
    /// Messages that were dropped because this listener was slow.
    pub(super) missed: u64,
}

impl MessageCounts {
    /// The number of messages received from a node.
    pub(super) fn count_from(&self, node: &str) -> u64 {
        self.by_sender.get(node).copied().unwrap_or(0)
    }

    /// The total number of messages received.
    pub(super) fn total(&self) -> u64 {
        self.by_sender.values().sum()
    }

    fn record(&mut self, event: &Event) {
        match event {
            Event::Message { payload, .. } => {
                *self.by_sender.entry(sender_of(payload)).or_default() += 1;
            }
            Event::Gap { missed } => self.missed += missed.unwrap_or(1),
            other => debug_assert!(false, "unexpected event: {other:?}"),
        }
    }
}

/// Counts a subscription's messages until it is dropped.
#[derive(Debug)]
pub(super) struct MessageCounter {
    counts: Arc<Mutex<MessageCounts>>,
    _task: AbortOnDropHandle<()>,
}

impl MessageCounter {
    /// Starts counting.
    pub(super) fn new(mut subscription: Subscription) -> Self {
        let shared = Arc::new(Mutex::new(MessageCounts::default()));
        let counts = Arc::clone(&shared);
        let task = tokio::spawn(async move {
            while let Some(event) = subscription.recv().await {
                counts
                    .lock()
                    .unwrap_or_else(PoisonError::into_inner)
                    .record(&event);
            }
        });
        Self {
            counts: shared,
            _task: AbortOnDropHandle::new(task),
        }
    }

    /// The counts so far.
    pub(super) fn counts(&self) -> MessageCounts {
        self.counts
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .clone()
    }
}

/// Formats a chat message with its node and player.
pub(super) fn message(node: &str, player: &str, text: &str) -> String {
    format!("{node}/{player}: {text}")
}

fn sender_of(payload: &[u8]) -> String {
    let node = payload
        .split(|byte| *byte == b'/')
        .next()
        .unwrap_or_default();
    String::from_utf8_lossy(node).into_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn messages_are_counted_by_sending_node() {
        let mut counts = MessageCounts::default();
        for (node, player) in [("a", "p-1"), ("b", "p-2"), ("a", "p-3")] {
            let payload = message(node, player, "hello / all").into();
            counts.record(&Event::Message {
                topic: "chat:x".into(),
                pattern: None,
                payload,
            });
        }
        counts.record(&Event::Gap { missed: Some(2) });
        assert_eq!(
            (
                counts.count_from("a"),
                counts.count_from("b"),
                counts.count_from("c")
            ),
            (2, 1, 0)
        );
        assert_eq!((counts.total(), counts.missed), (3, 2));
    }
}
