//! Small programs that use what the release added to the Rust API, the settings and the metrics.

use std::sync::Arc;

use actix::Addr;
use futures::StreamExt as _;
use headcount::channel::Received;
use headcount::config::Layers;
use headcount::data::{Counter, Hash, Set};
use headcount::roster::{OfflineEvent, OfflineEvents};
use headcount::service::{PresenceActor, Track};
use headcount::{
    AnyNode, Bytes, Command, Error, Presence as _, PresenceRef, Reply, SocketEvent, TryAgain,
};
use serde::{Deserialize, Serialize};

use super::{MAX_LINGER, Player, SECOND, builder, in_time, levels, start, until};

#[tokio::test]
async fn the_programs_run_alone() {
    run_all(start(builder("a")).await.into()).await;
}

#[cfg(feature = "redis")]
#[macro_harness::needs_redis]
#[tokio::test]
async fn the_programs_run_on_redis() {
    let server = crate::server::Server::start().await;
    run_all(super::start_on_redis("a", server.port, 10 * super::TIMEOUT).await).await;
}

/// Each is spawned, because the listing of the API does not show that a future is `Send`.
async fn run_all(node: AnyNode) {
    let programs = [
        tokio::spawn(reload_a_page(node.clone())),
        tokio::spawn(record_logouts(node.clone())),
        tokio::spawn(share_typed_data(node.clone())),
        tokio::spawn(kick_a_session(node.clone())),
    ];
    for program in programs {
        in_time(program).await.unwrap().unwrap();
    }
    in_time(Box::pin(reply_to_a_packet(&node))).await;
    let brief = node.roster::<()>("brief").linger(SECOND / 10);
    drop(brief.track("ann", &()).await.unwrap());
    until("it has ended", async || brief.count().await == Ok(0)).await;

    let mut events = brief.offline(SECOND).await.unwrap();
    node.leave().await.unwrap();
    assert!(in_time(events.recv()).await.is_none());
}

async fn reload_a_page(node: AnyNode) -> Result<(), Error> {
    let table = node.roster::<Player>("room:poker").linger(MAX_LINGER);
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
    match table.try_track("bob", &novice, 1).await {
        Err(Error::TryAgain(TryAgain::SeatNotDecided)) => panic!("nobody else asks for a seat"),
        seat => assert!(seat?.is_some()),
    }
    Ok(())
}

async fn record_logouts(node: AnyNode) -> Result<(), Error> {
    let online = node.roster::<()>("online").report_offline();
    let refused = online.offline(SECOND / 2).await;
    assert!(matches!(refused, Err(Error::InvalidDuration { .. })));
    let mut events: OfflineEvents = online.offline(SECOND).await?;
    let _stays = online.track("bob", &()).await?;
    drop(online.track("ann", &()).await?);

    let unhandled: OfflineEvent = events.recv().await.unwrap();
    assert_eq!(unhandled.key(), "ann");
    drop(unhandled);
    let repeated = events.next().await.unwrap();
    assert_eq!(repeated.key(), "ann");
    repeated.ack().await
}

async fn share_typed_data(node: AnyNode) -> Result<(), Error> {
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

#[derive(Serialize, Deserialize)]
struct Kick(Vec<PresenceRef>);

async fn kick_a_session(node: AnyNode) -> Result<(), Error> {
    let (players, channel) = (node.roster::<()>("players"), node.channel("player:ann"));
    let mut inbox = channel.subscribe().await?;
    let me = players.track("ann", &()).await?;
    let sessions = players.get("ann").await?;
    let kick = Kick(sessions.iter().map(|it| it.reference).collect());
    channel.publish(&kick).await?;
    loop {
        if let Received::Message(Kick(sessions)) = inbox.recv().await.unwrap() {
            assert_eq!(sessions, [me.reference()]);
            return me.end().await;
        }
    }
}

async fn reply_to_a_packet(node: &AnyNode) {
    let rooms = node.rooms("/").await.unwrap();
    let mut ann = rooms.connect("ann", "").await.unwrap();
    let sender: Arc<str> = "ann".into();
    rooms.to(sender).broadcast("pong").await.unwrap();
    while !matches!(ann.recv().await.unwrap(), SocketEvent::Packet(it) if it.payload == "pong") {}
}

#[tokio::test]
async fn the_presence_actor_executes_commands_and_tracks() {
    let node = start(builder("a")).await;
    let actor: Addr<PresenceActor> = node.presence_actor();
    let command = Command::parse(&["SADD", "friends", "bob"].map(Bytes::from)).unwrap();
    assert_eq!(actor.send(command).await.unwrap(), Ok(Reply::Integer(1)));
    assert_eq!(node.set::<String>("friends").contains("bob").await, Ok(true));
    let track = Track::new("lobby", "ann", r#"{"level":7}"#);
    let _session = actor.send(track).await.unwrap().unwrap();
    assert_eq!(levels(&node.roster("lobby"), "ann").await, [7]);
}

#[test]
fn spaces_around_the_backend_are_ignored() {
    let read = |text| Layers::new().text("settings.toml", text)?.finish();
    assert_eq!(
        read("name = 'a'\nbackend = ' cluster '").unwrap(),
        read("name = 'a'\nbackend = 'cluster'").unwrap()
    );
}

#[cfg(feature = "http")]
#[tokio::test]
async fn a_node_that_has_marked_a_player_reports_unhandled_marks() {
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

    let address = crate::process::free_address();
    let node = start(builder("a").http(&address)).await;
    let online = node.roster::<()>("online").report_offline();
    let _session = online.track("ann", &()).await.unwrap();
    let request = format!("GET /metrics HTTP/1.1\r\nHost: {address}\r\nConnection: close\r\n\r\n");
    until("the metric appears", async || {
        let mut stream = tokio::net::TcpStream::connect(&address).await.unwrap();
        let mut response = String::new();
        // The node closes a slow connection.
        drop(stream.write_all(request.as_bytes()).await);
        drop(stream.read_to_string(&mut response).await);
        response.contains("\nheadcount_unhandled_offline_marks ")
    })
    .await;
}
