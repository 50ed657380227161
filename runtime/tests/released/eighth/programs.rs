//! Small programs that use what the release added to the library, on both backends.

use std::collections::BTreeMap;
use std::time::Duration;

use headcount::channel::Received;
use headcount::roster::Update;
use headcount::tracking::{CountUpdate, Diff, PresenceCount, PresencePage};
use headcount::{AnyNode, Error, Presence as _};
use serde_json::{from_value, json};

use super::{Player, builder, in_time, start, until};

const HOUR: Duration = Duration::from_hours(1);

#[tokio::test]
async fn the_programs_run_alone() {
    run_all(start(builder("a")).await.into()).await;
}

#[cfg(feature = "redis")]
#[macro_harness::needs_redis]
#[tokio::test]
async fn the_programs_run_on_redis() {
    let server = crate::server::Server::start().await;
    let mut config = super::config();
    config.redis.url = Some(format!("redis://127.0.0.1:{}", server.port));
    config.redis.connect_timeout = super::TIMEOUT;
    config.redis.command_timeout = super::TIMEOUT;
    config.redis.lease = 10 * super::TIMEOUT;
    let node = AnyNode::start(config).await.unwrap();
    assert!(node.cluster().is_none());
    run_all(node).await;
}

async fn run_all(node: AnyNode) {
    in_time(node.ready()).await.unwrap();
    in_time(Box::pin(read_a_roster(&node))).await;
    in_time(Box::pin(watch_a_roster(&node))).await;
    in_time(Box::pin(follow_friends(&node))).await;
    in_time(Box::pin(take_seats(&node))).await;
    in_time(Box::pin(chat(&node))).await;
    in_time(Box::pin(list_rooms(&node))).await;
    node.clone().leave().await.unwrap();
    in_time(node.stopped()).await;
}

async fn read_a_roster(node: &AnyNode) {
    let lobby = node.roster::<Player>("lobby");
    let ann = lobby.track("ann", &Player { level: 7 }).await.unwrap();
    let _tab = lobby.track("bob", &Default::default()).await.unwrap();
    let _other_tab = lobby.track("bob", &Default::default()).await.unwrap();
    let _cat = node
        .roster("lobby")
        .track("cat", &"another type")
        .await
        .unwrap();
    assert_eq!((lobby.name(), lobby.count().await), ("lobby", Ok(3)));
    let list = lobby.list().await.unwrap();
    assert_eq!(list["ann"][0].reference, ann.reference());
    assert_eq!(list["ann"][0].meta, Some(Player { level: 7 }));
    assert_eq!((list["bob"].len(), &list["cat"][0].meta), (2, &None));
    assert!(lobby.get("dan").await.unwrap().is_empty());

    let first = lobby.page(None, 2).await.unwrap();
    let last = lobby.page(first.next.as_deref(), 2).await.unwrap();
    assert!(first.players.keys().eq(["ann", "bob"]), "{first:?}");
    assert!(
        last.players.keys().eq(["cat"]) && last.next.is_none(),
        "{last:?}"
    );
    assert!(matches!(
        lobby.page(None, 0).await,
        Err(Error::InvalidPageSize { .. })
    ));

    ann.set_meta(&Player { level: 8 }).unwrap();
    until("the new level", async || {
        let session = lobby.get("ann").await.unwrap().pop()?;
        session.meta.filter(|it| it.level == 8)
    })
    .await;
    let untyped = node.presence().presences_of("lobby", "ann").await.unwrap();
    assert_eq!(untyped[0].meta, r#"{"level":8}"#);
}

async fn watch_a_roster(node: &AnyNode) {
    let hall = node.roster::<Player>("hall");
    let ann = hall.track("ann", &Player { level: 7 }).await.unwrap();
    let mut updates = hall.watch().await.unwrap();
    let first = json!(updates.recv().await.unwrap());
    let session = &first["players"]["ann"][0];
    assert_eq!(
        json!([
            first["snapshot"],
            first["arrived"],
            first["gone"],
            first["count"],
            session["meta"]
        ]),
        json!([true, ["ann"], [], 1, {"level": 7}])
    );
    assert!(session["reference"].is_string());

    ann.update(&Player { level: 8 }).await.unwrap();
    let update = updates.recv().await.unwrap();
    assert!(!update.snapshot && update.arrived.is_empty(), "{update:?}");
    assert_eq!(update.players["ann"][0].meta, Some(Player { level: 8 }));
    drop(ann);
    let update = updates.recv().await.unwrap();
    assert!(update.gone == ["ann"] && update.count == 0, "{update:?}");
}

async fn follow_friends(node: &AnyNode) {
    let online = node.roster::<()>("online");
    let ann = online.track("ann", &()).await.unwrap();
    let _bob = online.track("bob", &()).await.unwrap();
    let mut friends = online.follow(["ann"]).await.unwrap().delay_leaves(HOUR);
    assert_eq!(friends.recv().await.unwrap().arrived, ["ann"]);
    friends.add("bob").unwrap();
    assert_eq!(friends.recv().await.unwrap().arrived, ["bob"]);
    friends.remove("bob");
    assert_eq!(friends.recv().await.unwrap().gone, ["bob"]);

    ann.end().await.unwrap();
    let _reloaded = online.track("ann", &()).await.unwrap();
    let update = friends.recv().await.unwrap();
    assert_eq!(
        (update.arrived.len(), update.gone.len(), update.count),
        (0, 0, 1)
    );
}

async fn take_seats(node: &AnyNode) {
    let duel = node.roster::<()>("duel");
    let sit = async |player| duel.try_track(player, &(), 2).await.unwrap();
    let _ann = sit("ann").await.unwrap();
    let bob = sit("bob").await.unwrap();
    let _other_tab = sit("ann").await.unwrap();
    assert!(sit("cat").await.is_none());
    bob.end().await.unwrap();
    assert!(sit("cat").await.is_some());
}

async fn chat(node: &AnyNode) {
    let chat = node.channel::<String>("chat");
    let mut messages = chat.subscribe().await.unwrap();
    chat.publish(&"hi".into()).await.unwrap();
    node.presence().publish(chat.name(), "7").await.unwrap();
    node.presence().publish("chat", r#""bye""#).await.unwrap();
    for expected in [
        Received::Message("hi".into()),
        Received::Undecodable("7".into()),
        Received::Message("bye".into()),
    ] {
        assert_eq!(messages.recv().await, Some(expected));
    }

    let board = BTreeMap::from([((1, 2), "rook")]);
    let error = node.channel("moves").publish(&board).await.unwrap_err();
    assert!(matches!(error, Error::NotSerializable { reason: _ }));
    assert!(!error.may_have_been_executed());
    assert!(Error::OutcomeUnknown.may_have_been_executed());
}

async fn list_rooms(node: &AnyNode) {
    let presence = node.presence();
    let ann = presence.track("room:1", "ann", "").await.unwrap();
    let counts = presence.presence_counts("room:").await.unwrap();
    assert!(
        matches!(&counts[..], [it] if it.topic == "room:1" && it.players == 1),
        "{counts:?}"
    );
    let mut diffs = presence.watch_presences("room:1").await.unwrap();
    assert_eq!(&diffs.recv().await.unwrap().topic()[..], b"room:1");

    let mut rooms = presence
        .watch_presence_counts("room:")
        .await
        .unwrap()
        .delay_leaves(HOUR);
    assert_eq!(rooms.recv().await.unwrap().counts, counts);
    ann.end().await.unwrap();
    assert_eq!(presence.presence_count("room:1").await.unwrap().players, 0);
    let _bob = presence.track("room:2", "bob", "").await.unwrap();
    let counts = rooms.recv().await.unwrap().counts;
    assert!(counts.iter().all(|it| it.players == 1), "{counts:?}");
}

/// A program may have stored or sent these, so a field that is added later needs a default.
#[test]
fn the_json_of_the_release_can_be_deserialized() {
    let json: serde_json::Value = super::read_json("results.json");
    let update: Update<Player> = from_value(json["update"].clone()).unwrap();
    assert_eq!(update.players["ann"][0].meta, Some(Player { level: 7 }));
    let page: headcount::roster::Page<Player> = from_value(json["page"].clone()).unwrap();
    assert_eq!(page.players, update.players);
    let diff: Diff = from_value(json["diff"].clone()).unwrap();
    assert_eq!(diff.arrived, ["ann"]);
    assert_eq!(diff.joins["ann".as_bytes()][0].meta, r#"{"level":7}"#);
    let page: PresencePage = from_value(json["presence_page"].clone()).unwrap();
    assert_eq!(page.presences, diff.joins);
    let update: CountUpdate = from_value(json["counts"].clone()).unwrap();
    assert!(matches!(
        update.counts[..],
        [PresenceCount {
            players: 1,
            sessions: 1,
            ..
        }]
    ));
}

/// It made `stored/results.json` under the release. Never write that anew.
pub(super) async fn write() {
    let node = AnyNode::from(start(builder("a")).await);
    let presence = node.presence();
    let lobby = node.roster("lobby");
    let _ann = lobby.track("ann", &Player { level: 7 }).await.unwrap();
    let results = json!({
        "update": lobby.watch().await.unwrap().recv().await,
        "page": lobby.page(None, 1).await.unwrap(),
        "diff": presence.watch_presences("lobby").await.unwrap().recv().await,
        "presence_page": presence.presence_page("lobby", None, 1).await.unwrap(),
        "counts": presence.watch_presence_counts("lobby").await.unwrap().recv().await,
    });
    super::write_json("results.json", &results);
}
