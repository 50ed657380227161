//! Counts of the chat messages that a node receives, by sending node.
//!
//! Each message carries its sender's node name. This makes the final check exact: a node must have received each
//! message from the others once, and the node that was killed can be excluded.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};

use headcount::{Event, Subscription};
use tokio_util::task::AbortOnDropHandle;

/// Counts of received messages.
#[derive(Debug, Clone, Default)]
pub(super) struct Heard {
    by_speaker: BTreeMap<String, u64>,
    /// Messages that were dropped because this listener was slow.
    pub(super) missed: u64,
}

impl Heard {
    /// The number of messages received from a node.
    pub(super) fn from(&self, node: &str) -> u64 {
        self.by_speaker.get(node).copied().unwrap_or(0)
    }

    /// The total number of messages received.
    pub(super) fn total(&self) -> u64 {
        self.by_speaker.values().sum()
    }

    fn take(&mut self, event: &Event) {
        match event {
            Event::Message { payload, .. } => {
                *self.by_speaker.entry(speaker(payload)).or_default() += 1;
            }
            Event::Gap { missed } => self.missed += missed.unwrap_or(1),
            other => debug_assert!(false, "unexpected event: {other:?}"),
        }
    }
}

/// Counts a subscription's messages until it is dropped.
#[derive(Debug)]
pub(super) struct Ear {
    heard: Arc<Mutex<Heard>>,
    _task: AbortOnDropHandle<()>,
}

impl Ear {
    /// Starts counting.
    pub(super) fn new(mut subscription: Subscription) -> Self {
        let heard = Arc::new(Mutex::new(Heard::default()));
        let counts = Arc::clone(&heard);
        let task = tokio::spawn(async move {
            while let Some(event) = subscription.recv().await {
                counts.lock().unwrap_or_else(PoisonError::into_inner).take(&event);
            }
        });
        Self { heard, _task: AbortOnDropHandle::new(task) }
    }

    /// The counts so far.
    pub(super) fn heard(&self) -> Heard {
        self.heard.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }
}

/// Formats a chat message with its node and player.
pub(super) fn message(node: &str, player: &str, text: &str) -> String {
    format!("{node}/{player}: {text}")
}

fn speaker(payload: &[u8]) -> String {
    let node = payload.split(|byte| *byte == b'/').next().unwrap_or_default();
    String::from_utf8_lossy(node).into_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn messages_are_counted_by_sending_node() {
        let mut heard = Heard::default();
        for (node, player) in [("a", "p-1"), ("b", "p-2"), ("a", "p-3")] {
            let payload = message(node, player, "hello / all").into();
            heard.take(&Event::Message { topic: "chat:x".into(), pattern: None, payload });
        }
        heard.take(&Event::Gap { missed: Some(2) });
        assert_eq!((heard.from("a"), heard.from("b"), heard.from("c")), (2, 1, 0));
        assert_eq!((heard.total(), heard.missed), (3, 2));
    }
}
