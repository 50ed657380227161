//! A burst of writes waits in the process, where it does not delay other calls. The timeouts are
//! tested in virtual time, in `write_queue.rs`.

use std::pin::pin;

use futures::future::{join_all, try_join_all};
use futures::stream::FuturesUnordered;
use futures::{StreamExt as _, poll};
use headcount::{Error, Presence as _, RedisPresence, Tracked};
use redis::Value;
use tokio::task::unconstrained;

use crate::clock::fast_forward;
use crate::proxy::Proxy;
use crate::redis_server::{Server, until};
use crate::stored_rosters;

const BURST: usize = 1_500;

/// A node whose heartbeats are rare, and whose scripts Redis has cached.
async fn start() -> (Server, Proxy, RedisPresence) {
    let server = Server::start().await;
    let proxy = Proxy::start(&server).await;
    let direct = server.options().connect().await.unwrap();
    direct.hset("cached", "field", "").await.unwrap();
    direct.incr("count").await.unwrap();
    drop(direct.track("cached", "ann", "").await.unwrap());
    let presence = proxy.options().connect().await;
    (server, proxy, presence.unwrap())
}

async fn track_all(presence: &RedisPresence) -> Vec<Result<Tracked, Error>> {
    let tracked = (0..BURST).map(|player| presence.track("lobby", player.to_string(), ""));
    unconstrained(join_all(tracked)).await
}

async fn stored_players(server: &Server) -> usize {
    stored_rosters::stored_players(server, "lobby").await
}

#[macro_harness::needs_redis]
#[tokio::test]
async fn reads_and_other_writes_overtake_a_burst_of_joins() {
    let (server, proxy, presence) = start().await;
    proxy.hold_at(":r:lobby");
    let mut burst = pin!(track_all(&presence));
    assert!(poll!(&mut burst).is_pending());
    let (read, written, players, ()) = tokio::join!(
        presence.hlen(stored_rosters::roster_key("lobby")),
        presence.hset("other", "field", ""),
        burst,
        async {
            until("the other write is executed", || async {
                server.other(&["EXISTS", "other"]).await == Value::Int(1)
            })
            .await;
            let ahead = stored_players(&server).await;
            assert!((100..BURST / 2).contains(&ahead), "{ahead} joins");
            proxy.release();
        }
    );
    assert!(read.unwrap() < BURST / 2 && written.unwrap());
    assert!(players.iter().all(Result::is_ok));
    assert_eq!(stored_players(&server).await, BURST);
}

#[macro_harness::needs_redis]
#[tokio::test]
async fn a_burst_of_other_writes_is_queued_in_order() {
    let (_server, _proxy, presence) = start().await;
    let mut burst = pin!(try_join_all((0..BURST).map(|_| presence.incr("burst"))));
    assert!(poll!(&mut burst).is_pending());
    let (ahead, counts) = tokio::join!(presence.get("burst"), burst);
    let ahead: usize = str::from_utf8(&ahead.unwrap().unwrap())
        .unwrap()
        .parse()
        .unwrap();
    assert!(ahead < BURST / 2, "{ahead} writes");
    assert!(counts.unwrap().into_iter().eq(1..=BURST as i64));
}

#[macro_harness::needs_redis]
#[tokio::test]
async fn queued_writes_fail_unsent_if_redis_stops_replying() {
    let (server, proxy, presence) = start().await;
    // The word must not occur in the text of a script, which a heartbeat may send meanwhile.
    proxy.hold_at("unanswered");
    let meta = |player| if player < BURST / 2 { "" } else { "unanswered" };
    let tracked =
        (0..BURST).map(|player| presence.track("lobby", player.to_string(), meta(player)));
    let mut burst = pin!(unconstrained(join_all(tracked)));
    let held = until("the replies are held", || async {
        stored_players(&server).await > BURST / 2
    });
    tokio::select! {
        _ = &mut burst => panic!("the burst has ended early"),
        () = held => {}
    }
    let last = fast_forward("the burst fails", burst).await.pop().unwrap();
    let error = last.unwrap_err().to_string();
    assert!(error.contains("was not sent"), "{error}");
    proxy.release();
    until("all joins are undone", || async {
        stored_players(&server).await == 0
    })
    .await;
}

#[macro_harness::needs_redis]
#[tokio::test]
async fn calls_that_are_not_polled_do_not_block_others() {
    let (_server, _proxy, presence) = start().await;
    let mut writes: FuturesUnordered<_> = (0..BURST).map(|_| presence.incr("burst")).collect();
    assert!(poll!(writes.next()).is_pending());
    assert_eq!(presence.incr("burst").await, Ok(BURST as i64 + 1));
}

#[macro_harness::needs_redis]
#[tokio::test]
async fn joins_that_are_queued_when_the_node_leaves_fail_as_closed() {
    let (server, _proxy, presence) = start().await;
    let mut burst = pin!(track_all(&presence));
    assert!(poll!(&mut burst).is_pending());
    let (left, mut players) = tokio::join!(presence.clone().leave(), burst);
    left.unwrap();
    assert_eq!(players.pop().unwrap().unwrap_err(), Error::Closed);
    assert_eq!(stored_players(&server).await, 0);
}
