//! Presence tracking through crashes and outages.

use std::collections::BTreeSet;

use headcount::config::Layers;
use headcount::tracking::PresenceDiffs;
use headcount::{AnyNode, Bytes, Presence as _};

use crate::redis_server::{DEADLINE, Server, until, with_long_timers};

/// The players that a stream has reported.
pub(crate) struct Room(pub(crate) PresenceDiffs, pub(crate) BTreeSet<Bytes>);

impl Room {
    pub(crate) async fn until_it_shows(&mut self, players: &[impl AsRef<[u8]>]) {
        let expected: BTreeSet<&[u8]> = players.iter().map(AsRef::as_ref).collect();
        while !self.1.iter().eq(&expected) {
            let diff = tokio::time::timeout(DEADLINE, self.0.recv()).await;
            let diff = diff
                .unwrap_or_else(|_| panic!("it shows {:?}", self.1))
                .unwrap();
            assert!(diff.gone.iter().all(|key| self.1.remove(key)));
            assert!(diff.arrived.into_iter().all(|key| self.1.insert(key)));
        }
    }
}

#[macro_harness::needs_redis]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_watcher_follows_a_crash_and_a_restart_of_redis() {
    let mut server = Server::start().await;
    let settings = format!(
        "backend = 'valkey://127.0.0.1:{}'\n[redis]\nlease = '900ms'\nkey_prefix = 'g*:'\ncommand_timeout = '1m'\nconnect_timeout = '1m'",
        server.port
    );
    let config = Layers::new()
        .text("h.toml", &settings)
        .unwrap()
        .finish()
        .unwrap();
    let node = AnyNode::start(config.clone()).await.unwrap();
    assert!(node.cluster().is_none() && node.rooms("/").await.is_ok());
    let crashing = headcount::Node::builder("b")
        .redis(with_long_timers(config.redis_options().unwrap().unwrap()));
    let crashing = crashing.start().await.unwrap();
    let presence = node.presence();
    let mut room = Room(
        presence.watch_presences("room").await.unwrap(),
        BTreeSet::new(),
    );
    let alice = presence.track("room", "alice", "before").await.unwrap();
    let _bob = crashing.presence().track("room", "bob", "").await.unwrap();
    let carol = presence.track("room", "carol", "").await.unwrap();
    room.until_it_shows(&["alice", "bob", "carol"]).await;
    assert_eq!(presence.channels(Some("*headcount*")).await, Ok(Vec::new()));

    crashing.kill();
    server.expire_prefixed_lease("g*:", "b").await;
    room.until_it_shows(&["alice", "carol"]).await;

    drop(carol);
    room.until_it_shows(&["alice"]).await;

    server.kill();
    alice.set_meta("during the outage").unwrap();
    server.restart().await;
    until("the metadata is written", || async {
        let sessions = presence
            .presences_of("room", "alice")
            .await
            .unwrap_or_default();
        sessions.iter().any(|it| it.meta == "during the outage")
    })
    .await;
    let _dan = presence.track("room", "dan", "").await.unwrap();
    room.until_it_shows(&["alice", "dan"]).await;
}

#[macro_harness::needs_redis]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_burst_reaches_a_watcher_and_leaves_nothing_behind() {
    let server = Server::start().await;
    let connect = || server.options().connect();
    let (a, b) = (connect().await.unwrap(), connect().await.unwrap());
    let mut room = Room(b.watch_presences("room").await.unwrap(), BTreeSet::new());
    let players: Vec<String> = (0..3_000).map(|number| number.to_string()).collect();
    let seats = futures::future::try_join_all(players.iter().map(|key| a.track("room", key, "")));
    let mut seats = seats.await.unwrap();
    room.until_it_shows(&players).await;
    seats.truncate(10);
    room.until_it_shows(&players[..10]).await;
    drop(seats);
    room.until_it_shows(&players[..0]).await;
    drop(room);
    until("the channel is unsubscribed", || async {
        server.other(&["PUBSUB", "CHANNELS", "*}:r:*"]).await == redis::Value::Array(Vec::new())
    })
    .await;
}
