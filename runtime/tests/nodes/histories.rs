//! Typed histories: the same cases on a node that is alone, in a cluster and on Redis.

use std::time::Duration;

use futures::future::try_join_all;
use headcount::history::{History, Messages, Received};
use headcount::{AnyNode, Error, MessageId, Presence as _};
use runtime_harness::nodes::TIMEOUT;

#[cfg(feature = "redis")]
use crate::rosters::on_redis;
use crate::rosters::{cluster, on_each_backend};
use crate::wait::until;

on_each_backend!(
    a_subscriber_resumes_on_another_server_after_its_last_message,
    concurrent_publishers_have_one_order_for_all_subscribers,
    only_messages_that_were_removed_unread_are_a_gap,
    messages_that_have_aged_out_are_neither_read_nor_delivered,
    an_id_from_the_future_starts_at_the_oldest_message_with_a_gap,
    a_large_or_undecodable_message_ends_nothing,
    bad_names_and_limits_are_refused,
    a_history_is_unrelated_to_channels_and_ends_with_its_node,
);

/// The next items, with `None` for a gap.
async fn take(messages: &mut Messages<u32>, count: usize) -> Vec<Option<u32>> {
    let mut items = Vec::new();
    for _ in 0..count {
        let item = tokio::time::timeout(TIMEOUT, messages.recv()).await;
        items.push(match item.expect("an item arrives").unwrap() {
            Received::Message(message) => Some(message.value.unwrap()),
            _ => None,
        });
    }
    items
}

async fn publish(history: &History<u32>, values: impl IntoIterator<Item = u32>) -> Vec<MessageId> {
    let mut ids = Vec::new();
    for value in values {
        ids.push(history.publish(&value).await.unwrap());
    }
    ids
}

async fn recent(history: &History<u32>, count: usize) -> Vec<u32> {
    let messages = history.recent(count).await.unwrap();
    messages.into_iter().filter_map(|it| it.value).collect()
}

async fn a_subscriber_resumes_on_another_server_after_its_last_message(a: AnyNode, b: AnyNode) {
    let [here, there] = [&a, &b].map(|it| it.history::<u32>("chat"));
    let mut from_start = there.subscribe(None).await.unwrap();
    let ids = publish(&here, 0..250).await;
    assert!(ids.is_sorted_by(|a, b| a < b));
    assert_eq!(recent(&here, 2).await, [248, 249]);
    assert!(recent(&here, 0).await.is_empty());
    assert_eq!(recent(&here, usize::MAX).await.len(), 250);

    let mut resumed = there.subscribe(Some(ids[9])).await.unwrap();
    let mut current = there.subscribe(Some(ids[249])).await.unwrap();
    publish(&there, [250]).await;
    for (messages, first) in [
        (&mut from_start, 0),
        (&mut resumed, 10),
        (&mut current, 250),
    ] {
        let expected = Vec::from_iter((first..=250).map(Some));
        assert_eq!(take(messages, expected.len()).await, expected);
        assert!(messages.try_recv().is_err());
    }
}

async fn concurrent_publishers_have_one_order_for_all_subscribers(a: AnyNode, b: AnyNode) {
    let histories = [&a, &b].map(|it| it.history::<u32>("chat"));
    let publish = async |value: u32| histories[value as usize % 2].publish(&value).await;
    let (ids, live) = tokio::join!(
        try_join_all((0..200).map(publish)),
        histories[0].subscribe(None)
    );
    let mut by_id = Vec::from_iter(ids.unwrap().into_iter().zip(0..));
    by_id.sort();
    let expected = Vec::from_iter(by_id.iter().map(|it| Some(it.1)));
    assert_eq!(take(&mut live.unwrap(), 200).await, expected);
    let mut late = histories[1].subscribe(None).await.unwrap();
    assert_eq!(take(&mut late, 200).await, expected);
}

async fn only_messages_that_were_removed_unread_are_a_gap(a: AnyNode, _: AnyNode) {
    let chat = a.history::<u32>("chat").max_len(2);
    let ids = publish(&chat, 0..4).await;
    assert_eq!(recent(&chat, 10).await, [2, 3]);
    let mut behind = chat.subscribe(Some(ids[0])).await.unwrap();
    assert_eq!(take(&mut behind, 3).await, [None, Some(2), Some(3)]);
    for after in [None, Some(ids[1])] {
        let mut messages = chat.subscribe(after).await.unwrap();
        assert_eq!(take(&mut messages, 2).await, [Some(2), Some(3)]);
    }

    chat.clear().await.unwrap();
    assert!(recent(&chat, 10).await.is_empty());
    let mut current = chat.subscribe(Some(ids[3])).await.unwrap();
    let mut new = chat.subscribe(None).await.unwrap();
    let mut missed_one = chat.subscribe(Some(ids[2])).await.unwrap();
    assert!(publish(&chat, [4]).await[0] > ids[3]);
    for messages in [&mut behind, &mut current, &mut new] {
        assert_eq!(take(messages, 1).await, [Some(4)]);
    }
    assert_eq!(take(&mut missed_one, 2).await, [None, Some(4)]);
    assert_eq!(recent(&chat, 10).await, [4]);
}

async fn messages_that_have_aged_out_are_neither_read_nor_delivered(a: AnyNode, _: AnyNode) {
    let chat = a.history::<u32>("chat");
    let ids = publish(&chat.clone().max_age(Duration::from_millis(50)), 0..2).await;
    until("they have aged out", async || {
        recent(&chat, 10).await.is_empty()
    })
    .await;
    let mut behind = chat.subscribe(Some(ids[0])).await.unwrap();
    let mut new = chat.subscribe(None).await.unwrap();
    publish(&chat, [2]).await;
    assert_eq!(take(&mut behind, 2).await, [None, Some(2)]);
    assert_eq!(take(&mut new, 1).await, [Some(2)]);
}

async fn an_id_from_the_future_starts_at_the_oldest_message_with_a_gap(a: AnyNode, _: AnyNode) {
    let chat = a.history::<u32>("chat");
    publish(&chat, [1]).await;
    let mut messages = chat
        .subscribe("9999999999999-0".parse().ok())
        .await
        .unwrap();
    assert_eq!(take(&mut messages, 2).await, [None, Some(1)]);
}

async fn a_large_or_undecodable_message_ends_nothing(a: AnyNode, b: AnyNode) {
    let mut messages = b.history::<u32>("chat").subscribe(None).await.unwrap();
    let large = "x".repeat(2 << 20);
    let id = a.history("chat").publish(&large).await.unwrap();
    publish(&a.history("chat"), [7]).await;
    let Some(Received::Message(first)) = messages.recv().await else {
        panic!("the message is missing");
    };
    assert_eq!((first.id, first.value), (id, None));
    assert_eq!(take(&mut messages, 1).await, [Some(7)]);
    let stored = b.history::<String>("chat").recent(2).await.unwrap();
    assert!(stored[0].value.as_ref().is_some_and(|it| *it == large));
}

async fn bad_names_and_limits_are_refused(a: AnyNode, _: AnyNode) {
    let chat = a.history::<f64>("chat");
    for limited in [
        chat.clone().max_len(0),
        chat.clone().max_age(Duration::ZERO),
    ] {
        let refused = limited.publish(&1.0).await;
        assert!(matches!(refused, Err(Error::InvalidHistory { .. })));
    }
    let refused = chat.publish(&f64::NAN).await;
    assert!(matches!(refused, Err(Error::NotSerializable { .. })));
    let unnamed = a.history::<u32>("").recent(1).await;
    assert!(matches!(unnamed, Err(Error::EmptyName { .. })));
    let long = a.history::<u32>("x".repeat(4_096)).subscribe(None).await;
    assert!(matches!(long, Err(Error::TooLarge { .. })));
}

async fn a_history_is_unrelated_to_channels_and_ends_with_its_node(a: AnyNode, _: AnyNode) {
    let (chat, presence) = (a.history::<u32>("chat"), a.presence());
    let mut everything = presence.psubscribe("*").await.unwrap();
    let mut messages = chat.subscribe(None).await.unwrap();
    publish(&chat, [1]).await;
    assert_eq!(take(&mut messages, 1).await, [Some(1)]);
    assert!(everything.try_recv().is_err());
    assert_eq!(presence.channels(None).await, Ok(Vec::new()));

    a.leave().await.unwrap();
    assert_eq!(messages.recv().await, None);
    assert_eq!(chat.publish(&2).await, Err(Error::Closed));
}
