//! Blocking pops that are cancelled or lose their connection.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Wake, Waker};
use std::time::Duration;

use futures::FutureExt;
use headcount::config::Limits;
use headcount::{Presence, RedisPresence};
use tokio::sync::Notify;

use crate::clock::skip;
use crate::proxy::Proxy;
use crate::redis_server::{DEADLINE, Server, until};

/// Signals when a future is woken.
struct WakeSignal(Notify);

impl Wake for WakeSignal {
    fn wake(self: Arc<Self>) {
        self.0.notify_one();
    }
}

/// Polls a pop until it blocks, pushes one element, and waits for the reply to arrive without
/// polling again.
async fn poll_until_reply<F: Future>(mut popping: Pin<&mut F>, server: &Server, command: &str) {
    let woken = Arc::new(WakeSignal(Notify::new()));
    let mut poll = || {
        popping
            .as_mut()
            .poll(&mut Context::from_waker(&Waker::from(Arc::clone(&woken))))
    };
    while !server.clients().await.contains(command) {
        assert!(matches!(poll(), Poll::Pending));
    }
    while woken.0.notified().now_or_never().is_some() {}
    server.other(&["RPUSH", "jobs", "one"]).await;
    woken.0.notified().await;
}

async fn jobs(server: &Server) -> Vec<String> {
    redis::from_redis_value(server.other(&["LRANGE", "jobs", "0", "-1"]).await).unwrap()
}

/// Waits until a pop blocks, and returns the ID of its connection.
async fn blocked_client(server: &Server) -> String {
    let mut id = None;
    until("a pop blocks", async || {
        let clients = server.clients().await;
        let blocked = clients.lines().find(|line| line.contains(" flags=b "));
        id = blocked
            .and_then(|line| line.split(['=', ' ']).nth(1))
            .map(str::to_owned);
        id.is_some()
    })
    .await;
    id.unwrap()
}

#[macro_harness::needs_redis]
#[tokio::test]
async fn a_cancelled_pop_returns_its_element_to_the_same_end() {
    let server = Server::start().await;
    let redis = server.presence("a").await;
    let mut popping = Box::pin(redis.blpop("jobs", Duration::ZERO));
    poll_until_reply(popping.as_mut(), &server, "cmd=blpop").await;
    redis.rpush("jobs", "two").await.unwrap();
    drop(popping);
    until("it is the first again", || async {
        jobs(&server).await == ["one", "two"]
    })
    .await;

    redis.del("jobs").await.unwrap();
    let mut popping = Box::pin(redis.brpop("jobs", Duration::ZERO));
    poll_until_reply(popping.as_mut(), &server, "cmd=brpop").await;
    redis.rpush("jobs", "zero").await.unwrap();
    drop(popping);
    until("it is the last again", || async {
        jobs(&server).await == ["zero", "one"]
    })
    .await;
}

#[macro_harness::needs_redis]
#[tokio::test]
async fn an_element_is_returned_even_after_the_last_handle_is_dropped() {
    let server = Server::start().await;
    let redis = server.presence("a").await;
    let mut popping = Box::pin(redis.blpop("jobs", Duration::ZERO));
    poll_until_reply(popping.as_mut(), &server, "cmd=blpop").await;
    drop(popping);
    drop(redis);
    until("it is there again", || async {
        jobs(&server).await == ["one"]
    })
    .await;
}

#[macro_harness::needs_redis]
#[tokio::test]
async fn returning_an_element_to_a_full_redis_is_retried() {
    let server = Server::start().await;
    let redis = server.presence("a").await;
    let mut popping = Box::pin(redis.blpop("jobs", Duration::ZERO));
    poll_until_reply(popping.as_mut(), &server, "cmd=blpop").await;
    server.other(&["CONFIG", "SET", "maxmemory", "1"]).await;
    drop(popping);
    until("it has been refused", || async {
        server
            .info("commandstats")
            .await
            .contains("cmdstat_lpush:calls=0")
    })
    .await;
    server.other(&["CONFIG", "SET", "maxmemory", "0"]).await;
    until("it is there again", || async {
        jobs(&server).await == ["one"]
    })
    .await;
}

/// A pop on a stalled connection may have taken an element, which closing the connection would
/// lose.
#[macro_harness::needs_redis]
#[tokio::test]
async fn an_element_on_a_connection_that_answers_late_is_put_back_however_late_it_is() {
    let server = Server::start().await;
    let proxy = Proxy::start(&server).await;
    let options = server
        .options()
        .host("127.0.0.1", proxy.port)
        .command_timeout(DEADLINE / 4);
    let redis = options.name("a").connect().await.unwrap();
    proxy.hold_at("BLPOP");
    let waiting = tokio::spawn({
        let redis = redis.clone();
        async move { redis.blpop("jobs", Duration::ZERO).await }
    });
    until("it waits", || async {
        server.clients().await.contains("cmd=blpop")
    })
    .await;
    server.other(&["RPUSH", "jobs", "one"]).await;
    waiting.abort();
    until("CLIENT UNBLOCK is retried", || async {
        server.call_count("client|unblock").await >= 3
    })
    .await;
    // Longer than the command timeout.
    skip(DEADLINE / 3).await;
    assert_eq!(jobs(&server).await, [""; 0]);
    proxy.release();
    until("it is there again", || async {
        jobs(&server).await == ["one"]
    })
    .await;
}

/// Pops from `lists` lists concurrently, which leaves that many idle connections.
async fn pop_concurrently(redis: &RedisPresence, lists: usize) {
    let pops: Vec<_> = (0..lists)
        .map(|list| redis.blpop(format!("list:{list}"), Duration::ZERO))
        .collect();
    let pushes = async {
        for list in 0..lists {
            redis
                .rpush(format!("list:{list}"), "element")
                .await
                .unwrap();
        }
    };
    for popped in futures::future::join(futures::future::join_all(pops), pushes)
        .await
        .0
    {
        assert!(popped.unwrap().is_some());
    }
}

#[macro_harness::needs_redis]
#[tokio::test]
async fn the_first_pops_after_a_restart_of_the_redis_work() {
    let mut server = Server::start().await;
    let redis = server.presence("a").await;
    pop_concurrently(&redis, 8).await;
    server.kill();
    server.restart().await;
    server
        .other(&["RPUSH", "jobs", "0", "1", "2", "3", "4", "5", "6", "7"])
        .await;
    for n in 0..8 {
        assert_eq!(
            redis.blpop("jobs", DEADLINE).await,
            Ok(Some(("jobs".into(), n.to_string().into())))
        );
    }
}

#[macro_harness::needs_redis]
#[tokio::test]
async fn demotion_fails_a_pop_and_the_next_pop_uses_the_new_primary() {
    let (old, new) = (Server::start().await, Server::start().await);
    let proxy = Proxy::start(&old).await;
    let options = old.options().host("127.0.0.1", proxy.port);
    let redis = options.name("a").connect().await.unwrap();
    pop_concurrently(&redis, 2).await;
    let waiting = tokio::spawn({
        let redis = redis.clone();
        async move { redis.blpop("jobs", Duration::ZERO).await }
    });
    blocked_client(&old).await;
    old.other(&["REPLICAOF", "127.0.0.1", &new.port.to_string()])
        .await;
    let error = waiting.await.unwrap().unwrap_err().to_string();
    assert!(error.contains("instance state changed"), "{error}");
    let error = redis.blpop("jobs", DEADLINE).await.unwrap_err().to_string();
    assert!(
        error.contains("READONLY"),
        "on the connection that was kept: {error}"
    );
    proxy.redirect_to(&new);
    new.other(&["RPUSH", "jobs", "one"]).await;
    assert_eq!(
        redis.blpop("jobs", DEADLINE).await,
        Ok(Some(("jobs".into(), "one".into())))
    );
}

/// Such a connection reports no error, so the pop could otherwise wait forever.
#[macro_harness::needs_redis]
#[tokio::test]
async fn a_pop_on_a_silent_connection_times_out_and_frees_its_slot() {
    let server = Server::start().await;
    let proxy = Proxy::start(&server).await;
    let mut limits = Limits::default();
    limits.max_blocked_pops = 1;
    let options = server.options().host("127.0.0.1", proxy.port);
    let redis = options.name("a").limits(limits).connect().await.unwrap();
    proxy.hold_at("BLPOP");
    let mut popping = Box::pin(redis.blpop("jobs", Duration::ZERO));
    tokio::select! {
        popped = &mut popping => panic!("{popped:?}"),
        _ = blocked_client(&server) => {}
    }
    // A call blocks for ten command timeouts, and its reply may take another.
    skip(12 * DEADLINE).await;
    let error = tokio::time::timeout(DEADLINE, popping)
        .await
        .expect("it times out");
    assert!(error.unwrap_err().to_string().contains("did not reply"));
    until("the call has ended in Redis too", || async {
        server.info("clients").await.contains("blocked_clients:0")
    })
    .await;
    redis.rpush("jobs", "one").await.unwrap();
    assert_eq!(
        redis.blpop("jobs", DEADLINE).await,
        Ok(Some(("jobs".into(), "one".into())))
    );
}

/// The pop is reissued periodically, which the caller does not notice.
#[macro_harness::needs_redis]
#[tokio::test]
async fn a_pop_can_block_for_longer_than_one_redis_call() {
    let server = Server::start().await;
    let redis = server.options().connect().await.unwrap();
    let waiting = tokio::spawn({
        let redis = redis.clone();
        async move { redis.blpop("jobs", Duration::ZERO).await }
    });
    for _ in 0..2 {
        let id = blocked_client(&server).await;
        server.other(&["CLIENT", "UNBLOCK", &id, "TIMEOUT"]).await;
    }
    // Later releases of Redis count a blocking command only when it ends.
    blocked_client(&server).await;
    server.other(&["RPUSH", "jobs", "one"]).await;
    assert_eq!(
        waiting.await.unwrap(),
        Ok(Some(("jobs".into(), "one".into())))
    );
    assert_eq!(
        redis.blpop("jobs", Duration::from_millis(1_100)).await,
        Ok(None),
        "its own timeout still applies"
    );
}

#[macro_harness::needs_redis]
#[tokio::test]
async fn a_blocked_pop_ends_with_its_node_and_takes_no_element() {
    let server = Server::start().await;
    let presence = server.presence("worker").await;
    let popping = presence.blpop("jobs", Duration::ZERO);
    let leave = async {
        until("it blocks", async || {
            server.clients().await.contains("cmd=blpop")
        })
        .await;
        presence.clone().leave().await.unwrap();
        server.other(&["RPUSH", "jobs", "one"]).await;
    };
    assert_eq!(
        tokio::join!(popping, leave).0,
        Err(headcount::Error::Closed)
    );
    until("the job is in its list", async || {
        jobs(&server).await == ["one"]
    })
    .await;
}
