//! What the copies of a roster cost Redis, and what they receive.

use std::time::Duration;

use futures::future::try_join_all;
use headcount::backend::redis::{RedisBuilder, RedisNode};
use headcount::{Node, Presence as _, Roster, Tracked};
use tokio::time::sleep;

use crate::proxy::Proxy;
use crate::redis_server::{Server, until};
use crate::stored_rosters::add_unannounced;

async fn start(name: &str, options: RedisBuilder) -> RedisNode {
    Box::pin(Node::builder(name).redis(options).start())
        .await
        .unwrap()
}

async fn channels(server: &Server, kind: &str) -> usize {
    let list = ["PUBSUB", "CHANNELS", &format!("*}}:{kind}:*")];
    let channels: Vec<String> = redis::from_redis_value(server.other(&list).await).unwrap();
    channels.len()
}

async fn fill(server: &Server, players: usize) -> (RedisNode, Vec<Tracked>) {
    let node = start("writer", server.options()).await;
    let presence = node.presence();
    let logins = (0..players).map(|it| presence.track("online", it.to_string(), "0"));
    (node, try_join_all(logins).await.unwrap())
}

async fn until_meta(roster: &Roster<u32>, player: &str, meta: u32) {
    until("the change has arrived", async || {
        roster.get(player).await.unwrap()[0].meta == Some(meta)
    })
    .await;
}

#[macro_harness::needs_redis]
#[tokio::test]
async fn a_follower_of_few_players_neither_loads_nor_subscribes_to_the_roster() {
    let server = Server::start().await;
    let (_writer, players) = fill(&server, 1_000).await;
    let reader = start("reader", server.options()).await;
    let online = reader.roster::<u32>("online");
    let loads = server.call_count("hscan").await;

    let friends = (0..50).map(|it| it.to_string());
    let mut friends = online.follow(friends).await.unwrap();
    assert_eq!(friends.recv().await.unwrap().count, 50);
    players[7].update("7").await.unwrap();
    assert_eq!(friends.recv().await.unwrap().players["7"][0].meta, Some(7));
    players[700].update("8").await.unwrap();
    until_meta(&online, "700", 8).await;
    assert_eq!(online.count().await, Ok(1_000));

    assert_eq!(server.call_count("hscan").await, loads);
    assert_eq!(channels(&server, "r").await, 0);
    until("each is subscribed", async || {
        channels(&server, "p").await == 50
    })
    .await;
    drop(friends);
    until("none is", async || channels(&server, "p").await == 0).await;
}

#[macro_harness::needs_redis]
#[tokio::test]
async fn followers_of_a_large_part_share_one_subscription_until_they_follow_few() {
    let server = Server::start().await;
    let (_writer, players) = fill(&server, 1_000).await;
    let reader = start("reader", server.options()).await;
    let online = reader.roster::<u32>("online");
    let has_channels = async |of_roster, of_players| {
        until("the subscriptions have changed", async || {
            (channels(&server, "r").await, channels(&server, "p").await) == (of_roster, of_players)
        })
        .await;
    };
    let mut friend = online.follow(["0"]).await.unwrap();
    friend.recv().await.unwrap();
    let mut sees = async |meta: u32| {
        players[0].update(meta).await.unwrap();
        let update = friend.recv().await.unwrap();
        assert_eq!(update.players["0"][0].meta, Some(meta));
    };

    let guild = online.follow((0..500).map(|it| it.to_string())).await;
    sees(1).await;
    has_channels(1, 0).await;
    sees(2).await;
    drop(guild.unwrap());
    sees(3).await;
    has_channels(0, 1).await;
    sees(4).await;
}

#[macro_harness::needs_redis]
#[tokio::test]
async fn a_follower_reads_its_players_again_after_a_gap() {
    let server = Server::start().await;
    let node = start("a", server.options()).await;
    let mut friends = node.roster::<()>("online").follow(["ann"]).await.unwrap();
    assert_eq!(friends.recv().await.unwrap().count, 0);
    until("it has subscribed", async || {
        channels(&server, "p").await == 1
    })
    .await;
    add_unannounced(&server, "online", "ann").await;
    server.other(&["CLIENT", "KILL", "TYPE", "pubsub"]).await;
    assert_eq!(friends.recv().await.unwrap().arrived, ["ann"]);
}

#[macro_harness::needs_redis]
#[tokio::test]
async fn the_repair_of_one_node_makes_no_other_reload() {
    let server = Server::start().await;
    let swept = server.with_short_lease("swept").await;
    let _ann = swept.track("online", "ann", "1").await.unwrap();
    let reader = start("reader", server.options()).await;
    let online = reader.roster::<u32>("online");
    let _updates = online.watch().await.unwrap();
    // The second list is served by a copy that is live, so its load has ended.
    online.list().await.unwrap();
    let loads = server.call_count("hscan").await;

    let former = server.origin("swept").await;
    server.revoke_lease("swept").await;
    until("it has a new lease", async || {
        server.origin("swept").await != former
    })
    .await;
    let _bob = swept.track("online", "bob", "2").await.unwrap();
    until("both are listed", async || {
        online.list().await.unwrap().len() == 2
    })
    .await;
    assert_eq!(server.call_count("hscan").await, loads);
}

#[macro_harness::needs_redis]
#[tokio::test]
async fn a_batch_stores_a_player_with_many_sessions_once() {
    let server = Server::start().await;
    let node = start("a", server.options()).await;
    let online = node.roster::<u32>("online");
    let guests = try_join_all((0..20).map(|_| online.track("guest", &0)));
    let _guests = guests.await.unwrap();
    online.list().await.unwrap();
    let reads = server.call_count("hget").await;

    let names = (0..100).map(|it| {
        if it % 2 == 0 {
            "guest".into()
        } else {
            it.to_string()
        }
    });
    let logins = try_join_all(names.map(|it| online.track(it, &1)));
    let _players = tokio::task::unconstrained(logins).await.unwrap();
    assert!(server.call_count("hget").await - reads < 70);
    let list = online.list().await.unwrap();
    assert_eq!((list.len(), list["guest"].len()), (51, 70));
}

#[macro_harness::needs_redis]
#[tokio::test]
async fn a_handler_whose_notifications_lag_does_not_report_a_player_who_is_back() {
    let server = Server::start().await;
    let proxy = Proxy::start(&server).await;
    let slow = start("slow", proxy.options()).await;
    let home = start("home", server.options()).await;
    let [here, there] = [&slow, &home].map(|it| it.roster::<u32>("online").report_offline());
    let after = Duration::from_secs(2);
    let mut events = here.offline(after).await.unwrap();
    let visit = async |player| drop(there.track(player, &1).await.unwrap());
    visit("first").await;
    events.recv().await.unwrap().ack().await.unwrap();

    visit("ann").await;
    there.count().await.unwrap();
    let (subscriptions, presence) = (server.call_count("subscribe").await, slow.presence());
    proxy.hold_at("SUBSCRIBE");
    let is_held = async || server.call_count("subscribe").await > subscriptions;
    tokio::select! {
        _ = presence.subscribe("held") => panic!("its reply is held"),
        () = until("Redis has the command", is_held) => {}
    }
    let _ann = there.track("ann", &2).await.unwrap();
    visit("bob").await;
    let (event, ()) = tokio::join!(events.recv(), async {
        sleep(after * 3 / 2).await;
        proxy.release();
    });
    assert_eq!(event.unwrap().key(), "bob");
}
