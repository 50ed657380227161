//! Histories without a cluster, on a manual clock.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use futures::FutureExt as _;
use headcount_cluster::{WallClock, WallMs};

use super::*;
use crate::types::limits::{HISTORY_LINGER, MAX_HISTORY_AGE, MAX_TRIMMED_PER_PUBLISH};
use crate::{Limits, Presence as _};

const MINUTE: Duration = Duration::from_mins(1);

#[derive(Debug)]
struct ManualClock(AtomicU64);

impl WallClock for ManualClock {
    fn now(&self) -> WallMs {
        WallMs(self.0.load(Ordering::Relaxed))
    }
}

impl ManualClock {
    fn advance(&self, by: Duration) {
        self.0.fetch_add(by.as_millis() as u64, Ordering::Relaxed);
    }
}

fn setup() -> (LocalPresence, Arc<ManualClock>) {
    let clock = Arc::new(ManualClock(AtomicU64::new(1_800_000_000_000)));
    let presence = LocalPresence::with_limits(Limits::default(), clock.clone());
    (presence, clock)
}

/// The events that are ready: each message's payload, or `gap`.
fn drain(subscription: &mut HistorySubscription) -> Vec<String> {
    let describe = |event| match event {
        HistoryEvent::Message(message) => String::from_utf8_lossy(&message.payload).into_owned(),
        HistoryEvent::Gap => "gap".to_owned(),
    };
    let events = std::iter::from_fn(|| subscription.recv().now_or_never().flatten());
    events.map(describe).collect()
}

async fn resume(history: &History, after: Option<MessageId>) -> Vec<String> {
    drain(&mut history.subscribe(after).await.unwrap())
}

async fn publish_all(history: &History, payloads: &[&str]) -> Vec<MessageId> {
    let mut ids = Vec::new();
    for payload in payloads {
        ids.push(history.publish(*payload).await.unwrap());
    }
    ids
}

#[tokio::test]
async fn a_gap_is_reported_exactly_if_a_later_message_was_trimmed() {
    let (presence, _) = setup();
    let chat = presence.history("chat").max_len(2);
    let ids = publish_all(&chat, &["a", "b", "c", "d"]).await;
    assert_eq!(resume(&chat, None).await, ["c", "d"]);
    assert_eq!(
        resume(&chat, Some(MessageId::ZERO)).await,
        ["gap", "c", "d"]
    );
    assert_eq!(resume(&chat, Some(ids[0])).await, ["gap", "c", "d"]);
    assert_eq!(resume(&chat, Some(ids[1])).await, ["c", "d"]);
    assert_eq!(resume(&chat, Some(ids[3])).await, [""; 0]);
    let recent = chat.recent(usize::MAX).unwrap();
    assert_eq!(recent.iter().map(|it| it.id).collect::<Vec<_>>(), ids[2..]);
    assert_eq!(chat.recent(1).unwrap()[0].payload, "d");
}

#[tokio::test]
async fn a_slow_subscriber_loses_only_what_was_trimmed() {
    let (presence, _) = setup();
    let chat = presence.history("chat").max_len(3000);
    let mut slow = chat.subscribe(None).await.unwrap();
    for (count, gaps) in [(3000, 0), (3001, 1)] {
        let payloads: Vec<String> = (0..count).map(|n: u32| n.to_string()).collect();
        for payload in &payloads {
            chat.publish(payload).await.unwrap();
        }
        let events = drain(&mut slow);
        assert_eq!(events[..gaps], vec!["gap"; gaps]);
        assert_eq!(events[gaps..], payloads[gaps..]);
    }
    let shorter = chat.max_len(1);
    shorter.publish("x").await.unwrap();
    let remaining = 3001 - MAX_TRIMMED_PER_PUBLISH;
    assert_eq!(shorter.recent(usize::MAX).unwrap().len(), remaining);
}

#[tokio::test]
async fn messages_age_out_and_ids_keep_growing() {
    let (presence, clock) = setup();
    let chat = presence.history("chat").max_age(MINUTE);
    let ids = publish_all(&chat, &["a", "b"]).await;
    let mut attentive = chat.subscribe(None).await.unwrap();
    let mut absent = chat.subscribe(Some(ids[0])).await.unwrap();
    assert_eq!(drain(&mut attentive), ["a", "b"]);

    clock.advance(MINUTE);
    assert_eq!(chat.recent(9).unwrap(), []);
    assert_eq!(resume(&chat, None).await, [""; 0]);
    assert_eq!(resume(&chat, Some(ids[0])).await, ["gap"]);
    assert_eq!(resume(&chat, Some(ids[1])).await, [""; 0]);

    clock.advance(2 * HISTORY_LINGER);
    assert_eq!(presence.exists(&*chat.key).await.unwrap(), 0);
    assert_eq!(resume(&chat, Some(ids[0])).await, ["gap"]);
    assert!(chat.publish("c").await.unwrap() > ids[1]);
    assert_eq!(resume(&chat, Some(ids[0])).await, ["gap", "c"]);
    assert_eq!(drain(&mut attentive), ["c"]);
    assert_eq!(drain(&mut absent), ["gap", "c"]);
}

#[tokio::test]
async fn a_publish_without_an_age_limit_cancels_the_expiry() {
    let (presence, clock) = setup();
    let chat = presence.history("chat");
    chat.clone().max_age(MINUTE).publish("a").await.unwrap();
    chat.publish("b").await.unwrap();
    clock.advance(60 * MINUTE);
    assert_eq!(resume(&chat, None).await, ["b"]);
}

#[tokio::test]
async fn ids_grow_when_the_clock_is_set_back_and_the_history_is_cleared() {
    let (presence, clock) = setup();
    let chat = presence.history("chat");
    let ids = publish_all(&chat, &["a", "b"]).await;
    let mut attentive = chat.subscribe(Some(ids[1])).await.unwrap();
    clock.0.fetch_sub(10_000, Ordering::Relaxed);
    chat.clear().await.unwrap();
    assert_eq!(chat.recent(9).unwrap(), []);
    assert!(chat.publish("c").await.unwrap() > ids[1]);
    assert_eq!(resume(&chat, Some(ids[0])).await, ["gap", "c"]);
    assert_eq!(drain(&mut attentive), ["c"]);

    chat.clear().await.unwrap();
    clock.advance(2 * HISTORY_LINGER + MINUTE);
    assert_eq!(presence.exists(&*chat.key).await.unwrap(), 0);
}

#[tokio::test]
async fn an_id_from_the_future_is_a_gap_and_hides_nothing() {
    let (presence, _) = setup();
    let chat = presence.session().history("chat");
    chat.publish("a").await.unwrap();
    let future = "1900000000000-0".parse().ok();
    assert_eq!(resume(&chat, future).await, ["gap", "a"]);
}

#[tokio::test]
async fn each_limit_is_accepted_at_its_bound_and_refused_beyond_it() {
    let (presence, _) = setup();
    let chat = || presence.history("chat");
    let ms = Duration::from_millis(1);
    for (valid, invalid) in [
        (chat().max_len(1), chat().max_len(0)),
        (chat().max_len(100_000), chat().max_len(100_001)),
        (chat().max_age(ms), chat().max_age(ms / 2)),
        (
            chat().max_age(MAX_HISTORY_AGE),
            chat().max_age(MAX_HISTORY_AGE + ms),
        ),
    ] {
        valid.publish("x").await.unwrap();
        let error = invalid.publish("x").await.unwrap_err();
        assert!(matches!(error, Error::InvalidHistory { .. }), "{error}");
    }
    let limits = Limits::default();
    for (excess, is_valid) in [(0, true), (1, false)] {
        let topic = "t".repeat(limits.max_key_bytes - HISTORY_PREFIX.len() + excess);
        let payload = "p".repeat(limits.max_value_bytes + excess);
        for outcome in [
            presence.history(topic).publish("x").await,
            chat().publish(payload).await,
        ] {
            assert_eq!(outcome.is_ok(), is_valid);
            assert!(is_valid || matches!(outcome, Err(Error::TooLarge { .. })));
        }
    }
}

#[tokio::test]
async fn an_empty_topic_is_refused() {
    let chat = setup().0.history("");
    let error = Error::EmptyName { what: "topic" };
    assert_eq!(chat.publish("a").await, Err(error.clone()));
    assert_eq!(chat.subscribe(None).await.unwrap_err(), error);
}

#[tokio::test]
async fn resuming_after_a_restart_without_a_disk_is_a_gap() {
    let ids = publish_all(&setup().0.history("chat"), &["read", "missed"]).await;
    let (restarted, clock) = setup();
    clock.advance(Duration::from_secs(1));
    let chat = restarted.history("chat");
    assert_eq!(resume(&chat, Some(ids[0])).await, ["gap"]);
    chat.publish("new").await.unwrap();
    assert_eq!(resume(&chat, Some(ids[0])).await, ["gap", "new"]);
}
