//! The watchers of a presence topic share its roster, and each still gets its own diffs.

use std::collections::BTreeMap;

use headcount::tracking::{PresenceDiffs, Presences};
use headcount::{Diff, LocalPresence, Tracking as _};
use proptest::prelude::*;
use serde_json::json;

use super::ephemeral::{next_diff, subscribe};
use super::*;

#[test]
fn each_subscriber_gets_a_snapshot_and_then_the_later_changes() {
    let node = start_with("a", |config| config.limits.max_watches = 10);
    let mut player = connect(&node);
    let mut subscribers = Vec::new();
    let mut names = Vec::new();
    for name in 'a'..='m' {
        player.call(&format!("TRACK room {name} here"));
        names.push(name);
        let new = [(); 2].map(|()| subscribe(&node));
        for subscriber in &mut subscribers {
            let diff = next_diff(subscriber);
            assert_eq!(diff["snapshot"], false);
            assert_eq!(diff["arrived"], json!([name]));
        }
        for (subscriber, snapshot) in new {
            assert_eq!(snapshot["snapshot"], true);
            assert_eq!(snapshot["arrived"], json!(names));
            subscribers.push(subscriber);
        }
        // The channel outlives the client that opened it.
        subscribers.remove(0);
    }
}

#[tokio::test]
async fn a_change_wakes_every_stream() {
    let presence = LocalPresence::new();
    let mut waiting = tokio::task::JoinSet::new();
    for _ in 0..3 {
        let mut diffs = presence.watch_presences("room").await.unwrap();
        diffs.recv().await.unwrap();
        waiting.spawn(async move { diffs.recv().await.unwrap().arrived });
    }
    tokio::task::yield_now().await;
    // The last to poll is gone before the change.
    presence
        .watch_presences("room")
        .await
        .unwrap()
        .try_recv()
        .unwrap();
    let _alice = presence.track("room", "alice", "").await.unwrap();
    let arrived = tokio::time::timeout(DEADLINE, waiting.join_all()).await;
    assert_eq!(arrived.unwrap(), [["alice"]; 3]);
}

fn diff_between(old: &Presences, new: &Presences) -> Diff {
    let only_in = |one: &Presences, other: &Presences| {
        let mut sessions = one.clone();
        sessions.retain(|key, of_key| {
            of_key.retain(|it| other.get(key).is_none_or(|others| !others.contains(it)));
            !of_key.is_empty()
        });
        let keys = one.keys().filter(|key| !other.contains_key(*key));
        (sessions, keys.cloned().collect())
    };
    let mut diff = Diff::default();
    (diff.joins, diff.arrived) = only_in(new, old);
    (diff.leaves, diff.gone) = only_in(old, new);
    diff
}

proptest! {
    #[test]
    fn a_diff_is_the_change_since_that_streams_last_one(
        steps in prop::collection::vec((0..9, 0..5, 0..2), 0..200),
    ) {
        let presence = LocalPresence::new();
        let mut sessions = BTreeMap::new();
        let mut streams: BTreeMap<i32, (PresenceDiffs, Presences)> = BTreeMap::new();
        for (action, slot, value) in steps {
            match action {
                0 => drop(sessions.insert(slot, block_on(presence.track("room", value, 0)).unwrap())),
                1 => drop(sessions.remove(&slot)),
                2 | 3 => sessions.range(slot..).for_each(|(_, it)| it.set_meta(value).unwrap()),
                4 => drop(streams.remove(&slot)),
                _ => {
                    let (diffs, seen) = streams.entry(slot).or_insert_with(|| {
                        (block_on(presence.watch_presences("room")).unwrap(), Presences::new())
                    });
                    let present = block_on(presence.presences("room")).unwrap();
                    prop_assert_eq!(diffs.snapshot(), diff_between(&Presences::new(), seen));
                    prop_assert_eq!(diffs.try_recv().unwrap_or_default(), diff_between(seen, &present));
                    *seen = present;
                }
            }
        }
    }
}

#[test]
fn queries_count_page_and_look_up_players() {
    let node = single_node();
    assert_replies(
        &mut connect(&node),
        r#"TRACK room:1 bob phone -> :1
        TRACK room:1 bob desk ID 2 -> :1
        TRACK room:1 ann here -> :1
        TRACK room:2 ann here -> :1
        PRESENCECOUNT room:1 -> *[:2 :3]
        PRESENCECOUNT room -> *[:0 :0]
        PRESENCEOF room:1 ann -> *[*["ann" "here" ..
        PRESENCEOF room:1 an -> *[]
        PRESENCEPAGE room:1 1 -> *["ann" *[*["ann" "here" ..
        PRESENCEPAGE room:1 1 AFTER ann -> *[$-1 *[*["bob" ..
        PRESENCEPAGE room:1 0 -> -ERR the size of a page must be from 1 to 10000..
        PRESENCEPAGE room:1 -1 -> -ERR the size of a page..
        PRESENCEPAGE room:1 1 BEFORE ann -> -ERR syntax error
        PRESENCETOPICS ann -> *["room:1" "room:2"]
        UNTRACK room:1 bob -> :1
        PRESENCECOUNTS room: -> *[*["room:1" :2 :2] *["room:2" :1 :1]]"#,
    );
}

#[test]
fn a_channel_of_counts_shows_rooms_filling_and_emptying() {
    let node = single_node();
    let mut player = connect(&node);
    player.call("TRACK room:1 ann here");
    let update = |topic: &str, count: usize, is_snapshot: bool| json!({ "counts": [{ "topic": topic, "players": count, "sessions": count }], "snapshot": is_snapshot });
    let mut subscribers = [(); 2].map(|()| {
        let mut subscriber = connect(&node);
        subscriber.call("SUBSCRIBE headcount:presence-counts:room:");
        assert_eq!(next_diff(&mut subscriber), update("room:1", 1, true));
        subscriber
    });
    player.call("TRACK shop ann here");
    for (command, topic, count) in [
        ("TRACK room:2 ann here", "room:2", 1),
        ("UNTRACK room:1 ann", "room:1", 0),
    ] {
        player.call(command);
        for subscriber in &mut subscribers {
            assert_eq!(next_diff(subscriber), update(topic, count, false));
        }
    }
}
