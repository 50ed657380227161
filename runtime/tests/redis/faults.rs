//! Failures of Redis and of the connection to it.

use std::io::{Read, Write};
use std::net::{Ipv4Addr, TcpListener};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use headcount::backend::redis::RedisClients;
use headcount::config::Layers;
use headcount::{Error, Event, Presence};
use tokio::time::Instant;

use crate::clock::{fast_forward, fast_forward_until};
use crate::failover::gaps_before;
use crate::ports::free_port;
use crate::proxy::Proxy;
use crate::redis_server::{DEADLINE, SHORT_LEASE, Server, builder, next, until, with_long_timers};

/// The message of a backend error.
fn message(error: Error) -> String {
    let Error::Backend {
        backend: "redis",
        message,
        ..
    } = error
    else {
        panic!("{error:?}")
    };
    message
}

#[macro_harness::needs_redis]
#[tokio::test]
async fn connecting_without_redis_fails_at_once_and_names_the_address() {
    let port = free_port();
    let error = builder()
        .host("127.0.0.1", port)
        .connect()
        .await
        .unwrap_err();
    let message = message(error);
    assert!(
        message.contains(&format!("127.0.0.1:{port} cannot be reached"))
            && message.contains("wait_for_redis"),
        "{message}"
    );
    let error = builder().url("http://nowhere").connect().await.unwrap_err();
    assert!(
        error.to_string().contains("its address cannot be used"),
        "{error}"
    );
}

#[macro_harness::needs_redis]
#[tokio::test]
async fn wait_for_redis_connects_when_redis_starts() {
    let port = free_port();
    let waiting = builder()
        .host("127.0.0.1", port)
        .wait_for_redis(DEADLINE)
        .connect();
    let waiting = tokio::spawn(waiting);
    tokio::task::yield_now().await;
    let _server = Server::start_without_waiting(port, &[]);
    let presence = waiting.await.unwrap().unwrap();
    assert_eq!(presence.incr("n").await, Ok(1));
}

#[macro_harness::needs_redis]
#[tokio::test]
async fn a_wrong_password_fails_at_once_despite_wait_for_redis() {
    let server = Server::start_with(&["--requirepass", "secret"]).await;
    for options in [server.options(), server.options().password("wrong")] {
        let options = options.wait_for_redis(DEADLINE * 10);
        assert!(!format!("{options:?}").contains("wrong"));
        let connected = tokio::time::timeout(DEADLINE, options.connect())
            .await
            .expect("it does not wait");
        let message = message(connected.unwrap_err());
        assert!(message.contains("password"), "{message}");
    }
    let presence = server
        .options()
        .user("default")
        .password("secret")
        .connect()
        .await
        .unwrap();
    assert_eq!(presence.incr("n").await, Ok(1));
}

#[macro_harness::needs_redis]
#[tokio::test]
async fn a_missing_database_fails_at_once_despite_wait_for_redis() {
    let server = Server::start().await;
    let options = server.options().database(16).wait_for_redis(DEADLINE * 10);
    let connected = tokio::time::timeout(DEADLINE, options.connect())
        .await
        .expect("it does not wait");
    let message = message(connected.unwrap_err());
    assert!(
        message.contains("DB index is out of range; it has fewer databases"),
        "{message}"
    );
}

#[macro_harness::needs_redis]
#[tokio::test]
async fn owned_entries_and_subscriptions_are_restored_after_an_empty_restart() {
    let mut server = Server::start().await;
    let options = server.options().name("a").command_timeout(DEADLINE / 4);
    let a = options.connect().await.unwrap();
    let b = server.presence("b").await;
    let session = b.session();
    a.owned().sadd("lobby", ["alice", "bob"]).await.unwrap();
    a.owned().incrby("players", 2).await.unwrap();
    session.hset("at", "carol", "b").await.unwrap();
    a.sadd("lobby", "shared").await.unwrap();
    for by in [1, -1].repeat(100) {
        a.owned().incrby("players", by).await.unwrap(); // the empty Redis will count its moments from far below
    }
    let mut received = b.subscribe("t").await.unwrap();
    let mut by_pattern = b.psubscribe("t*").await.unwrap();
    let has_failed = Arc::new(AtomicBool::new(false));
    let load = tokio::spawn({
        let (a, has_failed) = (a.clone(), Arc::clone(&has_failed));
        async move {
            loop {
                let started_at = Instant::now();
                let result = match a.get("stop").await {
                    Ok(Some(value)) if value == "now" => break,
                    Ok(_) => a.hset("load", "f", "v").await.map(drop),
                    Err(error) => Err(error),
                };
                if let Err(error) = result {
                    has_failed.store(true, Ordering::Relaxed);
                    let (waited, message) = (started_at.elapsed(), message(error));
                    assert!(
                        message.contains("lost") || message.contains("no connection"),
                        "{message}"
                    );
                    assert!(waited < DEADLINE, "long after its deadline: {waited:?}");
                }
            }
        }
    });
    until("there is load", || async {
        b.exists("load").await == Ok(1)
    })
    .await;
    server.kill();
    let gone = fast_forward("the call fails", a.set("k", "v")).await;
    assert!(matches!(gone, Err(Error::Backend { .. })), "{gone:?}");
    fast_forward_until("the load meets the outage", || async {
        has_failed.load(Ordering::Relaxed)
    })
    .await;
    server.restart().await;
    until("owned entries are restored", || async {
        let mut lobby = b
            .smembers("lobby")
            .await
            .map_or_default(|members| members.to_vec());
        lobby.sort();
        lobby == ["alice", "bob"]
            && b.get("players")
                .await
                .is_ok_and(|players| players.is_some_and(|players| players == "2"))
            && b.hget("at", "carol").await.is_ok_and(|at| at.is_some())
    })
    .await;
    assert_eq!(next(&mut received).await, Some(Event::Gap { missed: None }));
    assert_eq!(
        next(&mut by_pattern).await,
        Some(Event::Gap { missed: None })
    );
    a.publish("t", "after").await.unwrap();
    // Each node that has restored its entries causes another gap.
    for subscription in [&mut received, &mut by_pattern] {
        gaps_before(subscription, "after").await;
    }
    a.owned().incrby("players", 40).await.unwrap();
    session.hset("at", "carol", "elsewhere").await.unwrap();
    server.kill();
    server.restart().await;
    until(
        "later writes are restored after a second restart",
        || async {
            b.get("players")
                .await
                .is_ok_and(|players| players.is_some_and(|players| players == "42"))
                && b.hget("at", "carol")
                    .await
                    .is_ok_and(|at| at.is_some_and(|at| at == "elsewhere"))
        },
    )
    .await;
    let set = || async { a.set("stop", "now").await.is_ok() };
    until("it stops", set).await;
    load.await.unwrap();
    drop(session);
    until("a session from before the outage can end", || async {
        a.exists("at").await == Ok(0)
    })
    .await;
}

#[macro_harness::needs_redis]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_slow_redis_times_calls_out_and_loses_no_owned_entries() {
    let server = Server::start().await;
    // The pause outlasts both leases.
    let a = server
        .options()
        .lease(SHORT_LEASE)
        .name("a")
        .command_timeout(Duration::from_millis(500))
        .connect()
        .await
        .unwrap();
    let b = server
        .options()
        .lease(SHORT_LEASE)
        .name("b")
        .connect()
        .await
        .unwrap();
    a.owned().sadd("lobby", "alice").await.unwrap();
    b.owned().sadd("lobby", "bob").await.unwrap();
    server.other(&["CLIENT", "PAUSE", "2000", "ALL"]).await;
    let error = a.get("k").await.unwrap_err();
    assert!(error.may_have_been_executed());
    let message = message(error);
    assert!(
        message.contains("did not reply within 500ms (command_timeout)"),
        "{message}"
    );
    until("it serves again", || async { a.get("k").await.is_ok() }).await;
    until("both nodes' owned entries are present", || async {
        a.scard("lobby").await == Ok(2)
    })
    .await;
    b.owned().sadd("lobby", "carol").await.unwrap();
    assert_eq!(a.scard("lobby").await, Ok(3));
}

/// A mock server that accepts the connection setup, and then rejects every command with the given
/// error.
fn start_rejecting_server(error_reply: &'static str) -> u16 {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
    let port = listener.local_addr().unwrap().port();
    std::thread::spawn(move || {
        for stream in listener.incoming() {
            let mut stream = stream.unwrap();
            std::thread::spawn(move || {
                let mut bytes = [0; 16 * 1024];
                while let Ok(1..) = stream.read(&mut bytes) {
                    let received = String::from_utf8_lossy(&bytes).to_lowercase();
                    let reply = match received.matches("client\r\n").count() {
                        0 => format!("-{error_reply}\r\n"),
                        setup_commands => "+OK\r\n".repeat(setup_commands),
                    };
                    stream.write_all(reply.as_bytes()).unwrap();
                    bytes.fill(0);
                }
            });
        }
    });
    port
}

#[macro_harness::needs_redis]
#[tokio::test]
async fn an_unusable_redis_is_reported_with_the_cause_and_the_remedy() {
    let cluster = "Redis Cluster, which headcount does not support; use the address of a primary";
    let table = [
        ("MOVED 3999 127.0.0.1:6381", cluster),
        ("ASK 3999 127.0.0.1:6381", cluster),
        ("CLUSTERDOWN The cluster is down", cluster),
        (
            "CROSSSLOT Keys in request don't hash to the same slot",
            cluster,
        ),
        (
            "LOADING Redis is loading the dataset in memory",
            "it is temporarily unavailable; try again later",
        ),
        (
            "READONLY You can't write against a read only replica.",
            "it is a replica; use the address of the primary",
        ),
        (
            "NOPERM this user has no permissions to run the 'eval' command",
            "the user's ACL permissions",
        ),
        (
            "OOM command not allowed when used memory > 'maxmemory'.",
            "it has reached its maxmemory",
        ),
        ("NOIDEA what to do", "the command was not executed"),
        // How Redis 6.2 reports a failed command in a script.
        (
            "ERR Error running script (call to f_1): @user_script:1: @user_script: 1: -OOM \
             command not allowed",
            "it has reached its maxmemory",
        ),
    ];
    for (error_reply, expected) in table {
        let error = builder()
            .host("127.0.0.1", start_rejecting_server(error_reply))
            .connect()
            .await
            .unwrap_err();
        let (message, code) = (
            message(error),
            error_reply
                .split(" -")
                .last()
                .unwrap()
                .split(' ')
                .next()
                .unwrap(),
        );
        assert!(
            message.contains(code) && message.contains(expected),
            "{error_reply}: {message}"
        );
    }
}

#[macro_harness::needs_redis]
#[tokio::test]
async fn connecting_to_a_silent_server_times_out() {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
    let port = listener.local_addr().unwrap().port();
    let options = builder()
        .host("127.0.0.1", port)
        .connect_timeout(Duration::from_millis(100));
    let connected = tokio::time::timeout(DEADLINE, options.connect())
        .await
        .expect("it times out");
    let message = message(connected.unwrap_err());
    assert!(
        message.contains("cannot be reached") && message.contains("timed out"),
        "{message}"
    );
}

#[macro_harness::needs_redis]
#[tokio::test]
async fn real_acl_maxmemory_and_replica_errors_are_explained() {
    let server = Server::start().await;
    server
        .other(&[
            "ACL",
            "SETUSER",
            "reader",
            "on",
            ">pw",
            "~*",
            "&*",
            "+@all",
            "-@scripting",
        ])
        .await;
    let error = server
        .options()
        .user("reader")
        .password("pw")
        .connect()
        .await
        .unwrap_err();
    let text = message(error);
    assert!(text.contains("NOPERM") && text.contains("ACL"), "{text}");

    let a = server.presence("a").await;
    a.sadd("lobby", "alice").await.unwrap();
    server.other(&["CONFIG", "SET", "maxmemory", "1"]).await;
    let text = message(a.sadd("lobby", "bob").await.unwrap_err());
    assert!(
        text.contains("it has reached its maxmemory; deletions and reads still work"),
        "{text}"
    );
    assert_eq!(a.smembers("lobby").await.unwrap(), ["alice"]);
    assert_eq!(a.srem("lobby", "alice").await, Ok(1));
    server.other(&["CONFIG", "SET", "maxmemory", "0"]).await;
    assert_eq!(a.sadd("lobby", "bob").await, Ok(1));

    let replica = Server::start_with(&["--replicaof", "127.0.0.1", &server.port.to_string()]).await;
    let text = message(replica.options().connect().await.unwrap_err());
    assert!(
        text.contains("READONLY") && text.contains("use the address of the primary"),
        "{text}"
    );
}

#[macro_harness::needs_redis]
#[tokio::test]
async fn flushed_scripts_are_reloaded_and_a_changed_password_is_reported() {
    let server = Server::start().await;
    let a = server.presence("a").await;
    a.owned().sadd("lobby", "alice").await.unwrap();
    server.other(&["SCRIPT", "FLUSH"]).await;
    assert_eq!(a.owned().sadd("lobby", "bob").await, Ok(1));
    // Set a password and close the connections, so that reconnects are rejected.
    let mut admin = server.connection().await;
    server.other(&["CONFIG", "SET", "requirepass", "new"]).await;
    redis::cmd("AUTH")
        .arg("new")
        .exec_async(&mut admin)
        .await
        .unwrap();
    redis::cmd("CLIENT")
        .arg("KILL")
        .arg("TYPE")
        .arg("normal")
        .exec_async(&mut admin)
        .await
        .unwrap();
    fast_forward_until("the error names the cause", || async {
        let text = a.get("k").await.map_err(message);
        text.is_err_and(|text| {
            text.contains("NOAUTH") && text.contains("check the user and password")
        })
    })
    .await;
    redis::cmd("CONFIG")
        .arg("SET")
        .arg("requirepass")
        .arg("")
        .exec_async(&mut admin)
        .await
        .unwrap();
    until("it comes back", || async {
        a.scard("lobby").await == Ok(2)
    })
    .await;
}

#[macro_harness::needs_redis]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_demoted_primary_is_left_for_the_new_one_at_the_same_address() {
    let (old, new) = (Server::start().await, Server::start().await);
    let proxy = Proxy::start(&old).await;
    let client = redis::Client::open(("127.0.0.1", proxy.port)).unwrap();
    let clients = RedisClients {
        publish: client.clone(),
        subscribe: client.clone(),
        data: client,
    };
    let a = builder()
        .name("a")
        .clients(clients)
        .connect()
        .await
        .unwrap();
    let b = new.presence("b").await;
    let mut received = b.subscribe("t").await.unwrap();
    a.owned().sadd("lobby", "alice").await.unwrap();
    a.rpush("jobs", ["one", "two"]).await.unwrap();
    for _ in 0..2 {
        a.blpop("jobs", Duration::ZERO).await.unwrap(); // leaves a connection for the next
    }
    old.other(&["REPLICAOF", "127.0.0.1", &new.port.to_string()])
        .await;
    let text = message(a.sadd("k", "v").await.unwrap_err());
    assert!(
        text.contains("READONLY")
            && text.contains("keeps reconnecting until the address points to a primary"),
        "{text}"
    );
    assert!(a.get("k").await.is_ok(), "a replica can be read");
    proxy.redirect_to(&new);
    until("it writes to the new primary", || async {
        a.sadd("k", "v").await.is_ok()
    })
    .await;
    until("its owned entries are restored", || async {
        b.scard("lobby").await == Ok(1)
    })
    .await;
    b.rpush("jobs", "three").await.unwrap();
    assert_eq!(
        a.blpop("jobs", DEADLINE).await,
        Ok(Some(("jobs".into(), "three".into())))
    );
    until("it publishes there too", || async {
        a.publish("t", "m").await == Ok(1)
    })
    .await;
    // What it has published meanwhile went to the replica.
    assert_eq!(next(&mut received).await, Some(Event::Gap { missed: None }));
    while !matches!(next(&mut received).await.unwrap(), Event::Message { .. }) {}
}

/// What one writer knows about its own field.
struct WriterState {
    acknowledged: i64,
    attempted: i64,
}

#[macro_harness::needs_redis]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn acknowledged_owned_writes_survive_redis_data_loss_under_load() {
    const WRITERS: usize = 16;
    let mut server = Server::start().await;
    // The test waits for this timeout only if no write is in flight at a crash.
    let options = server
        .options()
        .name("a")
        .command_timeout(Duration::from_secs(10));
    let a = options.connect().await.unwrap();
    let b = server.presence("b").await;
    let mut received = b.subscribe("news").await.unwrap();
    let (stop, stopped) = tokio::sync::watch::channel(false);
    let failures = tokio::sync::watch::Sender::new(0);
    let writers: Vec<_> = (0..WRITERS)
        .map(|writer| {
            let (owned, stopped, failures) = (a.owned(), stopped.clone(), failures.clone());
            tokio::spawn(async move {
                let mut state = WriterState {
                    acknowledged: 0,
                    attempted: 0,
                };
                while !*stopped.borrow() || state.acknowledged == 0 {
                    state.attempted += 1;
                    match owned
                        .hset("scores", format!("w{writer}"), state.attempted.to_string())
                        .await
                    {
                        Ok(_) => state.acknowledged = state.attempted,
                        Err(_) => failures.send_modify(|count| *count += 1),
                    }
                }
                state
            })
        })
        .collect();
    let publishing = tokio::spawn({
        let (a, stopped) = (a.clone(), stopped.clone());
        async move {
            while !*stopped.borrow() {
                // This fails while Redis is down.
                let _ = a.publish("news", "n").await;
            }
        }
    });
    let popping = tokio::spawn({
        let a = a.clone();
        async move {
            loop {
                if let Ok(Some((_, job))) = a.blpop("jobs", Duration::ZERO).await {
                    return job;
                }
            }
        }
    });
    for _ in 0..2 {
        until("there is load", || async {
            b.hlen("scores").await == Ok(WRITERS)
        })
        .await;
        let before = *failures.borrow();
        server.kill();
        until("a write meets the outage", || async {
            *failures.borrow() > before
        })
        .await;
        server.restart().await;
    }
    until("all entries are restored", || async {
        b.hlen("scores").await == Ok(WRITERS)
    })
    .await;
    stop.send(true).unwrap();
    let mut states = Vec::new();
    for writer in writers {
        states.push(writer.await.unwrap());
    }
    publishing.await.unwrap();
    for (
        writer,
        WriterState {
            acknowledged,
            attempted,
        },
    ) in states.into_iter().enumerate()
    {
        let field = format!("w{writer}");
        until(
            "the stored value is the acknowledged one or a later attempt",
            || async {
                let stored = b
                    .hget("scores", &field)
                    .await
                    .unwrap()
                    .map(|stored| String::from_utf8(stored.to_vec()).unwrap());
                stored.is_some_and(|stored| {
                    (acknowledged..=attempted).contains(&stored.parse().unwrap())
                })
            },
        )
        .await;
    }
    until("b is subscribed again", || async {
        a.publish("news", "last")
            .await
            .is_ok_and(|received| received > 0)
    })
    .await;
    // Gaps from the outages and from queue overflow may have been merged into one.
    let mut gaps = 0;
    loop {
        match next(&mut received)
            .await
            .expect("the subscription continues")
        {
            Event::Message { payload, .. } if payload == "last" => break,
            Event::Gap { .. } => gaps += 1,
            _ => {}
        }
    }
    assert!(gaps > 0, "messages were lost without a gap event");
    b.rpush("jobs", "after").await.unwrap();
    assert_eq!(
        popping.await.unwrap(),
        "after",
        "a blocked pop that is tried again waits on the new Redis"
    );
}

#[macro_harness::needs_redis]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn who_is_told_to_wait_waits_while_a_redis_is_loading_its_data() {
    let mut server = Server::start_with(&[
        "--key-load-delay",
        "2000",
        "--loading-process-events-interval-bytes",
        "1024",
    ])
    .await;
    let fill = "for n = 1, 1000 do redis.call('SET', n, string.rep('v', 100)) end";
    server.other(&["EVAL", fill, "0"]).await;
    server.other(&["SAVE"]).await;
    server.kill();
    server.restart().await;
    let presence = server
        .options()
        .wait_for_redis(DEADLINE)
        .connect()
        .await
        .unwrap();
    assert_eq!(presence.incr("n").await, Ok(1));
}

/// Redis closes idle connections (`timeout`), and so do firewalls.
#[macro_harness::needs_redis]
#[tokio::test]
async fn idle_connections_that_are_closed_are_reopened_before_use() {
    let server = Server::start().await;
    let [data, publish] = [Proxy::start(&server).await, Proxy::start(&server).await];
    let client = |proxy: &Proxy| redis::Client::open(("127.0.0.1", proxy.port)).unwrap();
    let clients = RedisClients {
        publish: client(&publish),
        subscribe: redis::Client::open(("127.0.0.1", server.port)).unwrap(),
        data: client(&data),
    };
    let redis = builder().clients(clients).connect().await.unwrap();
    let mut received = redis.subscribe("t").await.unwrap();
    for n in 1..=5 {
        for proxy in [&data, &publish] {
            let before = proxy.accepted();
            // Long enough for the probe after a reconnect, whose failure would cause a gap.
            proxy.close_idle_after(Duration::from_millis(250));
            until("there is another connection", || async {
                proxy.accepted() > before
            })
            .await;
            proxy.close_idle_after(Duration::MAX);
        }
        assert_eq!(redis.incr("n").await, Ok(n));
        assert_eq!(redis.publish("t", "m").await, Ok(1));
        assert!(matches!(
            next(&mut received).await,
            Some(Event::Message { .. })
        ));
    }
}

#[macro_harness::needs_redis]
#[tokio::test]
async fn a_node_of_a_redis_cluster_is_refused_even_when_it_has_all_slots() {
    let server = Server::start_with(&["--cluster-enabled", "yes"]).await;
    let slots: Vec<String> = (0..16_384).map(|slot| slot.to_string()).collect();
    let args: Vec<&str> = ["CLUSTER", "ADDSLOTS"]
        .into_iter()
        .chain(slots.iter().map(String::as_str))
        .collect();
    server.other(&args).await;
    until("it serves", || async {
        let text: String =
            redis::from_redis_value(server.other(&["CLUSTER", "INFO"]).await).unwrap();
        text.contains("cluster_state:ok")
    })
    .await;
    let text = message(server.options().connect().await.unwrap_err());
    assert!(
        text.contains("Redis Cluster, which headcount does not support; use the address"),
        "{text}"
    );
    server.other(&["ACL", "SETUSER", "default", "-info"]).await;
    for options in [server.options(), server.options().database(3)] {
        let text = message(options.connect().await.unwrap_err());
        assert!(
            text.contains("Redis Cluster, which headcount does not support"),
            "{text}"
        );
    }
}

#[cfg(feature = "resp")]
#[tokio::test]
async fn the_redis_port_of_a_node_is_refused_even_if_it_denies_info() {
    let acl = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(
        &acl,
        "user all on >p ~* &* +@all\nuser few on >p ~* &* +ping\n",
    )
    .unwrap();
    let mut config = headcount::Config::default();
    config.listen = "127.0.0.1:0".to_owned();
    config.resp.listen = Some("127.0.0.1:0".to_owned());
    config.resp.acl_file = Some(acl.path().into());
    let node = headcount::NodeBuilder::from(config).start().await.unwrap();
    node.ready().await.unwrap();
    let options = builder().host("127.0.0.1", node.resp_address().unwrap().port());
    for user in ["all", "few"] {
        let text = message(
            options
                .clone()
                .user(user)
                .password("p")
                .connect()
                .await
                .unwrap_err(),
        );
        assert!(text.contains("join that cluster as a node"), "{text}");
    }
}

#[macro_harness::needs_redis]
#[tokio::test]
async fn any_password_works_and_an_unescaped_one_in_a_url_is_explained() {
    let password = "p#a/s?s%41w@rd";
    let server = Server::start_with(&["--requirepass", password]).await;
    let presence = server.options().password(password).connect().await.unwrap();
    assert_eq!(presence.incr("n").await, Ok(1));
    let address = |password: &str| format!("redis://:{password}@127.0.0.1:{}/0", server.port);
    let escaped = builder()
        .url(address("p%23a%2Fs%3Fs%2541w%40rd"))
        .connect()
        .await
        .unwrap();
    assert_eq!(escaped.incr("n").await, Ok(2));
    let text = message(
        builder()
            .url(address(password))
            .connect()
            .await
            .unwrap_err(),
    );
    assert!(
        text.contains("`#` is %23") && !text.contains("p#a"),
        "{text}"
    );

    let settings = format!(
        "backend = \"redis\"\n[redis]\nport = {}\npassword = {password:?}\nuser = \"default\"\n",
        server.port
    );
    let config = Layers::new()
        .text("h.toml", &settings)
        .unwrap()
        .finish()
        .unwrap();
    let presence = with_long_timers(config.redis_options().unwrap().unwrap())
        .connect()
        .await
        .unwrap();
    assert_eq!(presence.incr("n").await, Ok(3));
    for host in [
        format!(":{password}@127.0.0.1"),
        "127.0.0.1:6379".to_owned(),
    ] {
        let text = message(server.options().host(host, 1).connect().await.unwrap_err());
        assert!(
            text.contains("its `host` is not a valid host name or IP address")
                && !text.contains("p#a"),
            "{text}"
        );
    }
    let text = message(
        builder()
            .url("redis://localhost:26991?ab@127.0.0.1:1/0")
            .connect()
            .await
            .unwrap_err(),
    );
    assert!(
        text.contains("its address cannot be used") && !text.contains("26991"),
        "{text}"
    );
    let text = Layers::new()
        .text("h.toml", "[redis]\npassword = 1234")
        .unwrap_err()
        .to_string();
    assert!(
        text.contains("redis.password") && !text.contains("1234"),
        "{text}"
    );
}

#[macro_harness::needs_redis]
#[tokio::test]
async fn settings_select_the_redis_to_connect_to() {
    let server = Server::start().await;
    server.other(&["SET", "here", "0"]).await;
    let settings = format!(
        "backend = \"redis\"\n[redis]\nunix_socket = {:?}\ndatabase = 3\nkey_prefix = \"mine:\"\n",
        server.socket()
    );
    let config = Layers::new()
        .text("h.toml", &settings)
        .unwrap()
        .finish()
        .unwrap();
    let presence = with_long_timers(config.redis_options().unwrap().unwrap())
        .connect()
        .await
        .unwrap();
    assert_eq!(presence.exists("here").await, Ok(0), "another database");
    presence.set("k", "v").await.unwrap();
    assert!(server.info("keyspace").await.contains("db3:"));

    let address = format!("redis://127.0.0.1:{}/0", server.port);
    let layers = Layers::new().text("h.toml", &settings).unwrap();
    let config = layers
        .environment([("HEADCOUNT_BACKEND".into(), address.into())])
        .unwrap()
        .finish()
        .unwrap();
    let error = config.redis_options().unwrap_err().to_string();
    assert!(error.contains("`redis.unix_socket`"), "{error}");
    assert_eq!(config.idle_of_redis(), ["redis.unix_socket"]);
}
