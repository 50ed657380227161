//! Rosters after Redis has lost data, or a process has crashed. The checker of visits combines these faults.

use std::time::Duration;

use headcount::backend::redis::{RedisBuilder, RedisNode};
use headcount::roster::Cause;
use headcount::{DisconnectReason, Node, Presence as _, Roster};
use tokio::time::{Instant, sleep, timeout};

use crate::clock::fast_forward_until;
use crate::proxy::Proxy;
use crate::redis_server::{DEADLINE, LEASE, SHORT_LEASE, Server, until};
use crate::stored_rosters::{PREFIX, epoch, roster_key, stored_players};

const SECOND: Duration = Duration::from_secs(1);

async fn start(name: &str, options: RedisBuilder) -> RedisNode {
    Box::pin(Node::builder(name).redis(options).start())
        .await
        .unwrap()
}

fn table(node: &RedisNode) -> Roster<u32> {
    node.roster("table")
        .reconnect_window(LEASE)
        .report_offline()
}

/// Waits until these are the players, each with whether they are away.
async fn until_listed(roster: &Roster<u32>, expected: &[(&str, bool)]) {
    until("the list is as expected", async || {
        roster.list().await.is_ok_and(|list| {
            let listed = list.iter().map(|(key, it)| (key.as_str(), it[0].away));
            listed.eq(expected.iter().copied())
        })
    })
    .await;
}

#[macro_harness::needs_redis]
#[tokio::test]
async fn a_flush_loses_no_seat_and_no_offline_event() {
    let server = Server::start().await;
    let node = start("a", server.options().lease(SHORT_LEASE)).await;
    let table = table(&node);
    let _ann = table.try_track("ann", &1, 2).await.unwrap().unwrap();
    let cat = table.track("cat", &3).await.unwrap();
    cat.end().await.unwrap();
    drop(table.try_track("bob", &2, 2).await.unwrap().unwrap());
    until_listed(&table, &[("ann", false), ("bob", true)]).await;

    server.other(&["FLUSHALL"]).await;
    assert!(table.try_track("dan", &4, 2).await.unwrap().is_none());
    until_listed(&table, &[("ann", false), ("bob", true)]).await;
    let mut events = table.offline(SECOND).await.unwrap();
    let event = timeout(DEADLINE, events.recv()).await.unwrap().unwrap();
    let reported = (event.key(), event.cause(), event.meta());
    assert_eq!(reported, ("cat", Cause::Ended, Some(3)));
}

#[macro_harness::needs_redis]
#[tokio::test]
async fn an_old_snapshot_brings_back_nobody_who_has_quit_or_was_kicked() {
    let mut server = Server::start().await;
    let node = start("a", server.options()).await;
    let table = table(&node);
    let track = async |player| table.track(player, &1).await.unwrap();
    let (_ann, bob) = (track("ann").await, track("bob").await);
    drop(track("cat").await);
    until_listed(&table, &[("ann", false), ("bob", false), ("cat", true)]).await;
    server.other(&["SAVE"]).await;
    bob.end().await.unwrap();
    assert_eq!(table.kick("cat").await, Ok(1));
    let _dan = track("dan").await;

    server.kill();
    server.restart().await;
    until("dan is restored", async || {
        let has_dan = ["HEXISTS", &roster_key("table"), "dan"];
        server.other(&has_dan).await == redis::Value::Int(1)
    })
    .await;
    until_listed(&table, &[("ann", false), ("dan", false)]).await;
}

#[macro_harness::needs_redis]
#[tokio::test]
async fn a_server_that_returns_after_its_seat_was_given_away_tells_the_guard() {
    let server = Server::start().await;
    let proxy = Proxy::start(&server).await;
    let late = start("late", proxy.options()).await;
    let early = start("early", server.options()).await;
    let ann = table(&late).try_track("ann", &1, 1).await.unwrap().unwrap();
    proxy.set_down(true);
    server.other(&["FLUSHALL"]).await;
    let _bob = table(&early).try_track("bob", &2, 1).await.unwrap();
    proxy.set_down(false);
    assert_eq!(ann.ended().await, DisconnectReason::SeatLost);
    until_listed(&table(&late), &[("bob", false)]).await;
}

#[macro_harness::needs_redis]
#[tokio::test]
async fn the_eviction_of_any_key_is_repaired() {
    let server = Server::start().await;
    let options = server.options().lease(SHORT_LEASE);
    let node = start("a", options.settling_time(SHORT_LEASE)).await;
    let (table, presence) = (table(&node), node.presence());
    let _ann = table.track("ann", &1).await.unwrap();
    drop(table.track("bob", &2).await.unwrap());
    presence.owned().hset("hosts", "a", "up").await.unwrap();
    let keys = async || {
        let keys = server.other(&["KEYS", &format!("{PREFIX}*")]).await;
        let mut keys: Vec<String> = redis::from_redis_value(keys).unwrap();
        keys.sort();
        keys
    };
    let all = keys().await;
    assert_eq!(all.len(), 8, "{all:?}");
    for key in &all {
        server.other(&["DEL", key]).await;
        until(&format!("{key} is back"), async || keys().await == all).await;
        until_listed(&table, &[("ann", false), ("bob", true)]).await;
    }

    let mut contributions = server.ownership_keys().await;
    contributions.retain(|key| key.starts_with("headcount:owned:"));
    let former = server.origin("a").await;
    let evict = ["DEL", "headcount:leases", &contributions[0]];
    server.other(&evict).await;
    until("it has a lease again", async || {
        server.origin("a").await != former
    })
    .await;
    presence.owned().sadd("lobby", "ann").await.unwrap();
    assert_eq!(presence.hget("hosts", "a").await, Ok(Some("up".into())));
}

#[macro_harness::needs_redis]
#[tokio::test]
async fn the_players_of_a_killed_server_are_away_long_before_its_lease_ends() {
    let server = Server::start().await;
    let survivor = start("survivor", server.options()).await;
    // Redis does not skip time, so the lease is alive during the whole test.
    let killed = start("killed", server.options()).await;
    let _ann = table(&killed).track("ann", &1).await.unwrap();
    let (before, lookups) = (epoch(&server).await, server.call_count("pubsub|numsub"));
    let lookups = lookups.await + server.call_count("pubsub").await;
    fast_forward_until("both have seen the other's subscription", async || {
        server.call_count("pubsub|numsub").await + server.call_count("pubsub").await >= lookups + 4
    })
    .await;

    killed.kill();
    fast_forward_until("she is away", async || {
        let sessions = table(&survivor).get("ann").await;
        sessions.is_ok_and(|it| it[0].away)
    })
    .await;
    assert_eq!(stored_players(&server, "table").await, 1);
    assert_eq!(epoch(&server).await, before);
}

#[macro_harness::needs_redis]
#[tokio::test]
async fn a_node_refuses_to_start_beside_one_of_release_0_1_and_then_keeps_those_out() {
    let server = Server::start().await;
    let far = u64::from(u32::MAX) * 1_000;
    server
        .other(&["HSET", "headcount:nodes", "0f", "old-one"])
        .await;
    let lease = async |ends: u64| {
        let renew = ["ZADD", "headcount:leases", &ends.to_string(), "0f"];
        server.other(&renew).await;
    };
    lease(far).await;
    let error = server.options().connect().await.unwrap_err().to_string();
    assert!(
        error.contains("old-one") && error.contains("0.1"),
        "{error}"
    );

    lease(0).await;
    server.options().connect().await.unwrap();
    let kind = server.other(&["TYPE", "headcount:nodes"]).await;
    assert_eq!(redis::from_redis_value(kind), Ok("string".to_owned()));
}

#[macro_harness::needs_redis]
#[tokio::test]
async fn a_server_that_restarts_alone_makes_its_predecessor_s_players_away() {
    let server = Server::start().await;
    let crashed = start("a", server.options()).await;
    let _ann = table(&crashed).track("ann", &1).await.unwrap();
    let origin = server.origin("a").await.unwrap();
    crashed.kill();
    let expire = ["ZADD", "headcount:leases", "0", &origin];
    server.other(&expire).await;
    let successor = start("a", server.options()).await;
    until_listed(&table(&successor), &[("ann", true)]).await;
}

#[macro_harness::needs_redis]
#[tokio::test]
async fn a_leave_that_begins_in_an_outage_writes_its_sessions_afterwards() {
    let server = Server::start().await;
    let proxy = Proxy::start(&server).await;
    let node = start("a", proxy.options()).await;
    let _ann = table(&node).track("ann", &1).await.unwrap();
    proxy.set_down(true);
    let began = Instant::now();
    fast_forward_until("a heartbeat has failed", async || {
        began.elapsed() > LEASE / 3 + 2 * DEADLINE
    })
    .await;
    let (left, ()) = tokio::join!(timeout(DEADLINE, node.leave()), async {
        sleep(SECOND / 10).await;
        proxy.set_down(false);
    });
    left.unwrap().unwrap();
    let other = start("b", server.options()).await;
    assert!(table(&other).get("ann").await.unwrap()[0].away);
}

#[macro_harness::needs_redis]
#[tokio::test]
async fn an_end_that_is_written_late_spares_the_seat_of_a_later_visit() {
    let server = Server::start().await;
    let proxy = Proxy::start(&server).await;
    let late = start("late", proxy.options()).await;
    let other = start("other", server.options()).await;
    let first = table(&late).track("ann", &1).await.unwrap();
    proxy.set_down(true);
    // It fails if it is sent before the node has noticed the outage, and is written later all the same.
    drop(tokio::join!(first.end(), async {
        sleep(SECOND * 3 / 2).await;
        drop(table(&other).track("ann", &2).await.unwrap());
        assert_eq!(table(&other).get("ann").await.unwrap().len(), 2);
        proxy.set_down(false);
    }));
    table(&late).count().await.unwrap();
    let sessions = table(&other).get("ann").await.unwrap();
    assert_eq!(Vec::from_iter(sessions.iter().map(|it| it.meta)), [Some(2)]);
}

#[macro_harness::needs_redis]
#[tokio::test]
async fn a_restored_mark_keeps_the_end_of_its_window() {
    let server = Server::start().await;
    let node = start("a", server.options()).await;
    let table = table(&node).reconnect_window(SECOND / 5);
    drop(table.track("ann", &1).await.unwrap());
    until_listed(&table, &[]).await;
    server.other(&["FLUSHALL"]).await;
    table.count().await.unwrap();
    let marks = async || node.presence().hgetall("headcount:2:{0}:m:table").await;
    until("it is back", async || marks().await.unwrap().len() == 1).await;
    let mark = marks().await.unwrap().remove(0).1;
    let times = str::from_utf8(&mark).unwrap().split(' ').skip(2).take(2);
    let times: Vec<u64> = times.map(|it| it.parse().unwrap()).collect();
    assert_eq!(times[1] - times[0], 200);
}

/// A node registers again only after a heartbeat.
#[macro_harness::needs_redis]
#[tokio::test]
async fn a_node_starts_although_a_write_fails_during_its_conversion() {
    let server = Server::start().await;
    server
        .other(&["SET", "headcount:nodes", "converting"])
        .await;
    let order = ["HSET", "headcount:kicks:1", "5:tableann", "7000000"];
    server.other(&order).await;
    let proxy = Proxy::start(&server).await;
    proxy.hold_at("headcount:kicks:1");
    let evict = async {
        until("it reads the orders", async || {
            server.call_count("hscan").await > 0
        })
        .await;
        server.other(&["DEL", &format!("{PREFIX}state")]).await;
        proxy.release();
    };
    let (_node, ()) = tokio::join!(start("a", proxy.options()), evict);
    let converted = ["ZSCORE", &format!("{PREFIX}orders"), "k5:tableann"];
    assert_ne!(server.other(&converted).await, redis::Value::Nil);
}
