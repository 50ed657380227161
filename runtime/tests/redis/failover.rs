//! Failovers: every connection follows the primary, and no message is lost without a gap.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::SeqCst};
use std::time::Duration;

use headcount::backend::redis::{RedisBuilder, RedisClients};
use headcount::config::Layers;
use headcount::pubsub::Subscription;
use headcount::{Event, Presence as _};

use crate::proxy::Proxy;
use crate::redis_server::{SHORT_LEASE, Server, builder, next, until, with_long_timers};
use crate::stored_rosters::stored_players;
use crate::tracking::Room;

const FAST_SYNC: [&str; 2] = ["--repl-diskless-sync-delay", "0"];

/// Sentinel closes a server's connections when it changes its role, so a command may fail.
fn try_command(server: &Server, args: &[&str]) -> redis::RedisResult<()> {
    let mut client = redis::Client::open(("127.0.0.1", server.port))?;
    redis::cmd(args[0]).arg(&args[1..]).exec(&mut client)
}

/// Counts the gaps before a message. A replica also delivers what is published on its primary.
pub(crate) async fn gaps_before(chat: &mut Subscription, message: &str) -> usize {
    let mut gaps = 0;
    loop {
        match next(chat).await.unwrap() {
            Event::Message { payload, .. } if payload == message => return gaps,
            event => gaps += usize::from(matches!(event, Event::Gap { .. })),
        }
    }
}

#[macro_harness::needs_redis]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn subscribers_leave_a_demoted_primary_and_get_a_gap_for_a_late_publisher() {
    let (old, new) = (Server::start().await, Server::start_with(&FAST_SYNC).await);
    let (first, second) = (Proxy::start(&old).await, Proxy::start(&old).await);
    // It does not write, so only a heartbeat can find that its server is a replica.
    let subscriber = first.options().lease(SHORT_LEASE).connect().await.unwrap();
    let publisher = second.options().connect().await.unwrap();
    let mut chat = subscriber.subscribe("chat").await.unwrap();

    first.redirect_to(&new);
    old.replicate_from(&new).await;
    until("the subscriber follows", || async {
        new.other(&["PUBLISH", "chat", "moved"]).await == redis::Value::Int(1)
    })
    .await;
    new.other(&["PUBLISH", "chat", "arrived"]).await;
    assert!(gaps_before(&mut chat, "arrived").await > 0);

    // It goes to the old primary.
    publisher.publish("chat", "lost").await.unwrap();
    second.redirect_to(&new);
    until("the publisher follows", || async {
        let is_on_new = publisher.set("probe", 1).await.is_ok();
        is_on_new && publisher.publish("chat", "after").await == Ok(1)
    })
    .await;
    assert!(gaps_before(&mut chat, "after").await > 0);
}

#[macro_harness::needs_redis]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_client_for_publishing_follows_a_failover_although_its_first_attempt_fails() {
    let (old, new) = (Server::start().await, Server::start_with(&FAST_SYNC).await);
    let (publishing, other) = (Proxy::start(&old).await, Proxy::start(&old).await);
    let client = |proxy: &Proxy| redis::Client::open(("127.0.0.1", proxy.port)).unwrap();
    let publisher = builder().clients(RedisClients {
        publish: client(&publishing),
        subscribe: client(&other),
        data: client(&other),
    });
    let publisher = publisher.connect().await.unwrap();
    let subscriber = new.options().connect().await.unwrap();
    let mut chat = subscriber.subscribe("chat").await.unwrap();

    publishing.refuse_next();
    publishing.redirect_to(&new);
    other.redirect_to(&new);
    old.replicate_from(&new).await;
    until("the publisher follows", || async {
        let is_on_new = publisher.set("probe", 1).await.is_ok();
        is_on_new && publisher.publish("chat", "after").await == Ok(1)
    })
    .await;
    assert!(gaps_before(&mut chat, "after").await > 0);
}

#[macro_harness::needs_redis]
#[tokio::test]
async fn a_node_leaves_a_demoted_primary_that_has_no_link_to_the_new_one() {
    let old = Server::start_with(&["--replica-serve-stale-data", "no"]).await;
    let new = Server::start_with(&["--rename-command", "PSYNC", ""]).await;
    new.other(&["ACL", "SETUSER", "default", "-sync"]).await;
    let proxy = Proxy::start(&old).await;
    let presence = proxy.options().connect().await.unwrap();

    proxy.redirect_to(&new);
    let port = new.port.to_string();
    old.other(&["REPLICAOF", "127.0.0.1", &port]).await;
    let refused = presence.get("level").await.unwrap_err();
    assert!(refused.to_string().contains("MASTERDOWN"), "{refused}");
    until("it follows", async || presence.get("level").await.is_ok()).await;
}

#[macro_harness::needs_redis]
#[tokio::test]
async fn a_reconnection_does_not_search_all_channels() {
    let server = Server::start().await;
    let _presence = server.presence("a").await;
    server.other(&["CONFIG", "RESETSTAT"]).await;
    server.other(&["CLIENT", "KILL", "TYPE", "normal"]).await;
    until("it compares its connections", async || {
        server.info("commandstats").await.contains("cmdstat_pubsub")
    })
    .await;
    assert_eq!(server.call_count("pubsub|channels").await, 0);
}

/// A primary, its replica and three Sentinels that all know each other.
async fn start_sentinels() -> (Server, Server, Vec<Server>, RedisBuilder) {
    let primary = Server::start_with(&FAST_SYNC).await;
    let replica = Server::start_with(&FAST_SYNC).await;
    replica.replicate_from(&primary).await;
    let mut sentinels = Vec::new();
    for _ in 0..3 {
        sentinels.push(Server::start_sentinel(&primary).await);
    }
    for sentinel in &sentinels {
        until("a Sentinel knows the others", || async {
            sentinel
                .info("sentinel")
                .await
                .contains("slaves=1,sentinels=3")
        })
        .await;
    }
    // The first never answers.
    let ports = [crate::ports::free_port()]
        .into_iter()
        .chain(sentinels.iter().map(|it| it.port));
    let addresses: Vec<String> = ports.map(|port| format!("127.0.0.1:{port}")).collect();
    let settings =
        format!("backend = 'redis'\n[redis]\nsentinels = {addresses:?}\nprimary_name = 'game'");
    let config = Layers::new()
        .text("h.toml", &settings)
        .unwrap()
        .finish()
        .unwrap();
    (
        primary,
        replica,
        sentinels,
        with_long_timers(config.redis_options().unwrap().unwrap()),
    )
}

/// Two nodes publish, write and pop during a failover, after which `new` must have all of it.
async fn fail_over_under_load(
    options: RedisBuilder,
    new: &Server,
    fail_over: impl Future<Output = ()>,
) {
    let a = options.clone().name("a").connect().await.unwrap();
    let b = options.name("b").connect().await.unwrap();
    let mut chat = b.subscribe("chat").await.unwrap();
    let mut room = Room(b.watch_presences("room").await.unwrap(), BTreeSet::new());
    let _alice = a.track("room", "alice", "").await.unwrap();
    let (is_over, received) = (AtomicBool::new(false), AtomicU64::new(0));
    let publishing = async {
        let mut accepted = Vec::new();
        for number in 1..=100_000_u64 {
            if a.publish("chat", number).await.is_ok() {
                accepted.push(number);
            }
            let _ = a.owned().hset("latest", "a", number).await;
            if is_over.load(SeqCst) && received.load(SeqCst) == number {
                break;
            }
            tokio::time::sleep(Duration::from_millis(2)).await;
        }
        a.publish("chat", 0).await.unwrap();
        accepted
    };
    // Each message, and whether a gap has been reported after it.
    let subscribing = async {
        let mut messages: Vec<(u64, bool)> = vec![(0, false)];
        loop {
            match next(&mut chat).await.unwrap() {
                Event::Message { payload, .. } if payload == "0" => return messages,
                Event::Message { payload, .. } => {
                    let number = std::str::from_utf8(&payload).unwrap().parse().unwrap();
                    received.store(number, SeqCst);
                    messages.push((number, false));
                }
                _ => messages.last_mut().unwrap().1 = true,
            }
        }
    };
    let popping = async {
        until("the pop gets its job", || async {
            b.blpop("jobs", Duration::ZERO).await.is_ok()
        })
        .await;
    };
    let operating = async {
        until("messages flow", || async { received.load(SeqCst) > 50 }).await;
        fail_over.await;
        until("Sentinel has promoted the replica", || async {
            try_command(new, &["SET", "promoted", "1"]).is_ok()
        })
        .await;
        for node in [&a, &b] {
            until("a node uses the new primary", || async {
                node.exists("promoted").await == Ok(1)
            })
            .await;
        }
        until("the subscriber is on the new primary", || async {
            let counts = new.other(&["PUBSUB", "NUMSUB", "chat"]).await;
            redis::from_redis_value(counts) == Ok(("chat".to_owned(), 1))
        })
        .await;
        new.other(&["RPUSH", "jobs", "one"]).await;
        is_over.store(true, SeqCst);
    };
    let (accepted, messages, (), ()) = tokio::join!(publishing, subscribing, popping, operating);
    for pair in messages.windows(2) {
        let ((earlier, has_gap), (later, _)) = (pair[0], pair[1]);
        let is_lost = accepted
            .iter()
            .any(|number| (earlier + 1..later).contains(number));
        assert!(
            earlier < later && (has_gap || !is_lost),
            "between {earlier} and {later}"
        );
    }
    until("tracking works again", || async {
        b.track("other", "bob", "").await.is_ok()
    })
    .await;
    let _bob = b.track("room", "bob", "").await.unwrap();
    room.until_it_shows(&["alice", "bob"]).await;
    until("the new primary has both", || async {
        stored_players(new, "room").await == 2
    })
    .await;
}

#[macro_harness::needs_redis]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nodes_follow_sentinel_after_a_crash_of_the_primary() {
    let (mut primary, replica, sentinels, options) = start_sentinels().await;
    Box::pin(fail_over_under_load(options, &replica, async {
        primary.kill();
        // The second timer determines how soon an election without a winner is repeated.
        let timers = "SENTINEL SET game down-after-milliseconds 2000 failover-timeout 4000";
        for sentinel in &sentinels {
            sentinel.other(&timers.split(' ').collect::<Vec<_>>()).await;
        }
    }))
    .await;
}

#[macro_harness::needs_redis]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nodes_follow_sentinel_while_the_old_primary_still_accepts_writes() {
    let (primary, replica, sentinels, options) = start_sentinels().await;
    let fail_over = async {
        // Sentinel cannot demote it, as if they were partitioned.
        primary
            .other(&["ACL", "SETUSER", "default", "-slaveof", "-replicaof"])
            .await;
        until("Sentinel has a replica to promote", || async {
            try_command(&sentinels[0], &["SENTINEL", "FAILOVER", "game"]).is_ok()
        })
        .await;
    };
    Box::pin(fail_over_under_load(options, &replica, fail_over)).await;
    assert!(primary.info("replication").await.contains("role:master"));
}

#[macro_harness::needs_redis]
#[tokio::test]
async fn mistakes_in_the_settings_of_sentinel_are_explained() {
    let primary = Server::start().await;
    let sentinel = Server::start_sentinel(&primary).await;
    let address = format!("127.0.0.1:{}", sentinel.port);
    let through = |name: &str, address: &str| builder().sentinel(name, [address]);
    through("game", &format!("redis://{address}"))
        .connect()
        .await
        .unwrap();
    for (options, advice) in [
        (sentinel.options(), "list it in `sentinels`"),
        (through("typo", &address), "No such master with that name"),
        (
            through("game", "redis://:se#cret@host"),
            "Sentinel number 1 cannot be used",
        ),
        (
            primary.options().sentinel("game", [""; 0]),
            "at least one address",
        ),
    ] {
        let error = options.connect().await.unwrap_err().to_string();
        assert!(error.contains(advice) && !error.contains("cret"), "{error}");
    }
}
