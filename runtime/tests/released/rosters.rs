//! Rosters, channels and typed data, in a cluster and on Redis.

use std::collections::BTreeMap;
use std::time::{Duration, SystemTime};

use futures::StreamExt as _;
use headcount::channel::Received;
use headcount::data::{Counter, Hash, Set};
use headcount::roster::{Cause, OfflineEvent, OfflineEvents};
use headcount::{AnyNode, DisconnectReason, Error, Presence as _, Roster};
use serde_json::json;

use crate::{Player, builder, in_time, poll, start};

const SECOND: Duration = Duration::from_secs(1);
const TEN_MINUTES: Duration = Duration::from_mins(10);

#[tokio::test]
async fn the_programs_run_alone() {
    run_all(start(builder("a")).await.into()).await;
}

#[cfg(feature = "redis")]
#[macro_harness::needs_redis]
#[tokio::test]
async fn the_programs_run_on_redis() {
    let server = crate::server::Server::start().await;
    let mut config = crate::config();
    config.redis.url = Some(format!("redis://127.0.0.1:{}", server.port));
    config.redis.connect_timeout = crate::TIMEOUT;
    config.redis.command_timeout = crate::TIMEOUT;
    config.redis.lease = 10 * crate::TIMEOUT;
    let node = AnyNode::start(config).await.unwrap();
    assert!(node.cluster().is_none());
    run_all(node).await;
}

/// Each is spawned, which shows that its futures are `Send`.
async fn run_all(node: AnyNode) {
    macro_rules! run {
        ($($program:ident),*) => {$(
            let node_of_task = node.clone();
            in_time(tokio::spawn(async move { $program(&node_of_task).await })).await.unwrap().unwrap();
        )*};
    }
    in_time(node.ready()).await.unwrap();
    in_time(Box::pin(read_a_roster(&node))).await;
    in_time(Box::pin(watch_a_roster(&node))).await;
    in_time(Box::pin(follow_friends(&node))).await;
    in_time(Box::pin(chat(&node))).await;
    run!(reload_a_page, visit, kick, log_in_twice, record_logouts, share_typed_data);
    node.clone().leave().await.unwrap();
    in_time(node.stopped()).await;
}

/// The level in each session of a player.
async fn levels(roster: &Roster<Player>, player: &str) -> Vec<u32> {
    let sessions = roster.get(player).await.unwrap().into_iter();
    sessions.map(|it| it.meta.unwrap().level).collect()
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
    poll("the new level", async || {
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
    let online = node.roster::<()>("online").reconnect_window(TEN_MINUTES);
    let ann = online.track("ann", &()).await.unwrap();
    let _bob = online.track("bob", &()).await.unwrap();
    let mut friends = online.follow(["ann"]).await.unwrap();
    assert_eq!(friends.recv().await.unwrap().arrived, ["ann"]);
    friends.add("bob").unwrap();
    assert_eq!(friends.recv().await.unwrap().arrived, ["bob"]);
    friends.remove("bob");
    assert_eq!(friends.recv().await.unwrap().gone, ["bob"]);

    drop(ann);
    let _reloaded = online.track("ann", &()).await.unwrap();
    let update = friends.recv().await.unwrap();
    assert_eq!(
        (update.arrived.len(), update.gone.len(), update.count),
        (0, 0, 1)
    );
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

async fn reload_a_page(node: &AnyNode) -> Result<(), Error> {
    let table = node.roster::<Player>("room:poker").reconnect_window(TEN_MINUTES);
    let [novice, expert] = [1, 9].map(|level| Player { level });
    let seat = table.try_track("ann", &novice, 1).await?.unwrap();
    let mut friends = table.follow(["ann"]).await?;
    while friends.recv().await.unwrap().count == 0 {}
    drop(seat);
    assert_eq!(levels(&table, "ann").await, [1]);
    assert!(table.try_track("bob", &novice, 1).await?.is_none());

    let seat = table.try_track("ann", &expert, 1).await?.unwrap();
    assert_eq!(levels(&table, "ann").await, [9]);
    loop {
        let update = friends.recv().await.unwrap();
        assert!(update.arrived.is_empty() && update.gone.is_empty());
        let mut sessions = update.players.values().flatten();
        if sessions.any(|it| it.meta.as_ref() == Some(&expert)) {
            break;
        }
    }
    seat.end().await?;
    assert!(table.try_track("bob", &novice, 1).await?.is_some());
    Ok(())
}

async fn visit(node: &AnyNode) -> Result<(), Error> {
    let table = node.roster::<()>("room:chess").reconnect_window(TEN_MINUTES);
    let seat = table.try_track("ann", &(), 1).await?.unwrap();
    assert!(!table.get("ann").await?[0].away);
    let mut updates = table.watch().await?;
    drop(seat);
    while json!(updates.recv().await.unwrap())["players"]["ann"][0]["away"] != true {}
    assert!(table.try_track("bob", &(), 1).await?.is_none());

    let seat = table.try_track("ann", &(), 1).await?.unwrap();
    assert!(!table.get("ann").await?[0].away);
    seat.end().await?;
    assert!(table.try_track("bob", &(), 1).await?.is_some());
    Ok(())
}

async fn kick(node: &AnyNode) -> Result<(), Error> {
    let players = node.roster::<()>("players");
    let tabs = [players.track("ann", &()).await?, players.track("ann", &()).await?];
    assert_eq!(players.kick("ann").await?, 2);
    for tab in &tabs {
        assert_eq!(tab.ended().await, DisconnectReason::Requested);
        assert_eq!(tab.update(&()).await, Err(Error::Closed));
    }
    let _later = players.track("ann", &()).await?;
    assert_eq!(players.get("ann").await?.len(), 1);
    Ok(())
}

async fn log_in_twice(node: &AnyNode) -> Result<(), Error> {
    let accounts = node.roster::<Player>("accounts").exclusive();
    let phone = accounts.track("ann", &Player { level: 1 }).await?;
    let _desktop = accounts.track("ann", &Player { level: 2 }).await?;
    assert_eq!(phone.ended().await, DisconnectReason::Replaced);
    while levels(&accounts, "ann").await != [2] {
        tokio::time::sleep(SECOND / 100).await;
    }
    Ok(())
}

async fn record_logouts(node: &AnyNode) -> Result<(), Error> {
    let online = node.roster::<Player>("logouts").report_offline();
    assert!(matches!(online.offline(SECOND / 2).await, Err(Error::InvalidDuration { .. })));
    let mut events: OfflineEvents = online.offline(SECOND).await?;
    let began = SystemTime::now();
    let bob = online.track("bob", &Player { level: 3 }).await?;
    drop(online.track("ann", &Player { level: 7 }).await?);

    let unhandled: OfflineEvent = events.recv().await.unwrap();
    assert_eq!((unhandled.key(), unhandled.cause()), ("ann", Cause::Dropped));
    assert_eq!(unhandled.meta(), Some(Player { level: 7 }));
    assert!(unhandled.since() > began - TEN_MINUTES);
    drop(unhandled);
    let repeated = events.next().await.unwrap();
    assert_eq!(repeated.key(), "ann");
    repeated.ack().await?;

    bob.end().await?;
    let event = events.recv().await.unwrap();
    assert_eq!((event.key(), event.cause()), ("bob", Cause::Ended));
    event.ack().await
}

async fn share_typed_data(node: &AnyNode) -> Result<(), Error> {
    let presence = node.presence();
    let friends: Set<String> = node.set("friends:ann");
    assert!(friends.add("bob").await? && !friends.add("bob").await?);
    assert!(friends.contains("bob").await? && presence.sismember(friends.name(), "bob").await?);
    assert_eq!(friends.members().await?, ["bob".to_owned()].into());
    assert!(friends.remove("bob").await?);
    friends.clear().await?;
    assert_eq!(friends.len().await?, 0);

    let scores: Hash<String, i64> = node.hash("scores");
    assert!(scores.insert("ann", &5).await?);
    assert_eq!(scores.increment("ann", 10).await?, 15);
    assert_eq!(scores.get("ann").await?, Some(15));
    presence.hset(scores.name(), "bob", "{").await?;
    let undecodable = scores.get("bob").await;
    assert!(matches!(undecodable, Err(Error::Undecodable { key, .. }) if key == "scores"));
    assert_eq!(scores.entries().await?, [("ann".to_owned(), 15)].into());
    assert!(scores.remove("ann").await? && scores.contains("bob").await?);
    scores.clear().await?;
    assert_eq!(scores.len().await?, 0);

    let games: Counter = node.counter("games");
    assert_eq!([games.add(2).await?, games.add(-1).await?], [2, 1]);
    assert_eq!(presence.get(games.name()).await?.unwrap(), "1");
    games.clear().await?;
    assert_eq!(games.get().await?, 0);
    Ok(())
}
