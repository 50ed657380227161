//! Command behaviour that is specific to Redis: other clients, ways to connect, and blocked
//! connections. `tests/conformance` covers what all backends share.

use std::time::Duration;

use headcount::backend::redis::RedisClients;
use headcount::presence::Type;
use headcount::{Ack, Error, Event, Import, LocalPresence, Presence};

use crate::redis_server::{DEADLINE, Server, builder, next};

#[macro_harness::needs_redis]
#[tokio::test]
async fn a_foreign_key_type_is_named_in_the_error() {
    let server = Server::start().await;
    let redis = server.presence("a").await;
    server.other(&["ZADD", "ranks", "1", "alice"]).await;
    let error = redis.sadd("ranks", "bob").await.unwrap_err();
    assert_eq!(
        error,
        Error::ForeignType {
            key: "ranks".into(),
            found: "zset".into(),
            needed: Type::Set
        }
    );
    assert!(
        error.to_string().starts_with("WRONGTYPE ") && error.to_string().contains("zset"),
        "{error}"
    );
    assert_eq!(
        (redis.exists("ranks").await, redis.set("ranks", "v").await),
        (Ok(1), Ok(())),
        "SET replaces any type"
    );
}

#[macro_harness::needs_redis]
#[tokio::test]
async fn other_clients_see_plain_keys_and_a_prefix_isolates_deployments() {
    let server = Server::start().await;
    let plain = server.presence("a").await;
    let prefixed = server
        .options()
        .key_prefix("eu[1]:")
        .connect()
        .await
        .unwrap();
    plain.hset("roomcaches", "r1", "{}").await.unwrap();
    server.other(&["SADD", "lobby", "alice"]).await;
    assert_eq!(plain.smembers("lobby").await.unwrap(), ["alice"]);
    assert_eq!(
        server.other(&["HGET", "roomcaches", "r1"]).await,
        redis::Value::BulkString(b"{}".to_vec())
    );
    assert_eq!(prefixed.exists(["lobby", "roomcaches"]).await, Ok(0));
    let mut all = prefixed.psubscribe("c*").await.unwrap();
    let mut unprefixed = plain.subscribe("chat").await.unwrap();
    prefixed.publish("chat", "hello").await.unwrap();
    plain.publish("chat", "elsewhere").await.unwrap();
    let event = |pattern: Option<&'static str>, payload: &'static str| Event::Message {
        topic: "chat".into(),
        pattern: pattern.map(Into::into),
        payload: payload.into(),
    };
    assert_eq!(next(&mut all).await, Some(event(Some("c*"), "hello")));
    assert_eq!(next(&mut unprefixed).await, Some(event(None, "elsewhere")));
    let _own = prefixed.subscribe("chat").await.unwrap();
    assert_eq!(prefixed.channels(None).await.unwrap(), ["chat"]);
    prefixed.rpush("jobs", "one").await.unwrap();
    assert_eq!(
        prefixed.blpop("jobs", DEADLINE).await,
        Ok(Some(("jobs".into(), "one".into())))
    );
    assert_eq!(
        server.other(&["EXISTS", "eu[1]:jobs"]).await,
        redis::Value::Int(0)
    );
}

#[macro_harness::needs_redis]
#[tokio::test]
async fn connects_by_unix_socket_database_number_and_supplied_clients() {
    let server = Server::start().await;
    // Redis opens its port before its socket, but replies only once it has both.
    server.other(&["PING"]).await;
    let by_socket = builder()
        .unix_socket(server.socket())
        .database(3)
        .connect()
        .await
        .unwrap();
    by_socket.set("k", "in 3").await.unwrap();
    let client = redis::Client::open(format!("redis://127.0.0.1:{}/3", server.port)).unwrap();
    let clients = RedisClients {
        publish: client.clone(),
        subscribe: client.clone(),
        data: client,
    };
    let supplied = builder().clients(clients).connect().await.unwrap();
    assert_eq!(supplied.get("k").await.unwrap().unwrap(), "in 3");
    let mut subscription = by_socket.subscribe("t").await.unwrap();
    assert_eq!(supplied.publish("t", "m").await, Ok(1));
    assert!(next(&mut subscription).await.is_some());
    assert_eq!(
        server.other(&["GET", "k"]).await,
        redis::Value::Nil,
        "another database"
    );
}

#[macro_harness::needs_redis]
#[tokio::test]
async fn an_unsupported_guarantee_is_a_backend_error_and_writes_nothing() {
    let server = Server::start().await;
    let redis = server.presence("a").await;
    for ack in [Ack::Peers(1), Ack::Majority, Ack::All] {
        let error = redis
            .acknowledged(ack, DEADLINE)
            .incr("n")
            .await
            .unwrap_err();
        assert!(
            matches!(
                error,
                Error::Backend {
                    backend: "redis",
                    ..
                }
            ),
            "{error}"
        );
    }
    assert_eq!(
        redis.acknowledged(Ack::Local, DEADLINE).incr("n").await,
        Ok(1)
    );
    let error = redis.owned().rpush("l", "v").await.unwrap_err();
    assert!(
        error
            .to_string()
            .starts_with("ERR redis: list elements cannot be owned"),
        "{error}"
    );
    assert_eq!(redis.exists("l").await, Ok(0));
    assert_eq!(redis.atomic().incr("n").await, Ok(2));
}

#[macro_harness::needs_redis]
#[tokio::test]
async fn a_blocked_pop_gets_a_later_push_and_a_cancelled_pop_takes_nothing() {
    let server = Server::start().await;
    let redis = server.presence("a").await;
    let waiting = tokio::spawn({
        let redis = redis.clone();
        async move { redis.brpop(["x", "jobs"], Duration::ZERO).await }
    });
    crate::redis_server::until("it waits", || async {
        server.clients().await.contains("cmd=brpop")
    })
    .await;
    redis.rpush("jobs", "one").await.unwrap();
    assert_eq!(
        waiting.await.unwrap(),
        Ok(Some(("jobs".into(), "one".into())))
    );
    for _ in 0..20 {
        let dropped = tokio::time::timeout(
            Duration::from_millis(3),
            redis.blpop("jobs", Duration::ZERO),
        )
        .await;
        assert!(dropped.is_err());
        redis.rpush("jobs", "two").await.unwrap();
        let popped = redis.blpop("jobs", DEADLINE).await.unwrap();
        assert_eq!(
            popped,
            Some(("jobs".into(), "two".into())),
            "a cancelled pop loses nothing"
        );
    }
    assert_eq!(redis.llen("jobs").await, Ok(0));
}

#[macro_harness::needs_redis]
#[tokio::test]
#[ignore = "slow"]
async fn commands_with_as_many_values_as_the_cap_allows_work() {
    let server = Server::start().await;
    let redis = server.presence("a").await;
    let many: Vec<String> = (0..10_000).map(|n| n.to_string()).collect();
    assert_eq!(redis.owned().sadd("s", &many).await, Ok(10_000));
    assert_eq!(redis.srem("s", &many).await, Ok(10_000));
    let pairs: Vec<(&String, &String)> = many[..5_000].iter().map(|n| (n, n)).collect();
    assert_eq!(redis.owned().hset_multiple("h", &pairs).await, Ok(5_000));
    assert_eq!(redis.hdel("h", &many).await, Ok(5_000));
    assert_eq!(redis.rpush("l", &many).await, Ok(10_000));
    assert_eq!(redis.del(&many).await, Ok(0));
}

/// RESP3 replies with sets and maps where RESP2 has arrays.
#[macro_harness::needs_redis]
#[tokio::test]
async fn every_reply_type_is_parsed_in_resp2_and_resp3() {
    let server = Server::start().await;
    for protocol in ["resp2", "resp3"] {
        let url = format!("redis://127.0.0.1:{}/0?protocol={protocol}", server.port);
        let redis = builder()
            .url(url.as_str())
            .name(protocol)
            .key_prefix(protocol)
            .connect()
            .await
            .unwrap();
        redis.owned().sadd("set", ["a", "b"]).await.unwrap();
        redis.sadd("other", "b").await.unwrap();
        redis.hset("hash", "field", "value").await.unwrap();
        let mut members = redis.smembers("set").await.unwrap().to_vec();
        members.sort();
        assert_eq!(members, ["a", "b"]);
        assert_eq!(redis.sinter(["set", "other"]).await.unwrap(), ["b"]);
        assert_eq!(
            redis.hgetall("hash").await.unwrap(),
            [("field".into(), "value".into())]
        );
        assert_eq!(redis.get("nothing").await, Ok(None));
        assert_eq!(redis.sismember("set", "a").await, Ok(true));
        let mut subscription = redis.psubscribe("t*").await.unwrap();
        redis.publish("topic", "m").await.unwrap();
        assert!(
            matches!(next(&mut subscription).await, Some(Event::Message { payload, .. }) if payload == "m")
        );
        redis.rpush("jobs", "one").await.unwrap();
        assert_eq!(
            redis.blpop("jobs", DEADLINE).await,
            Ok(Some(("jobs".into(), "one".into())))
        );
        let copy = LocalPresence::new();
        let import = Import::from(builder().url(url).key_prefix(protocol));
        assert_eq!(import.run(&copy, |_| {}).await.unwrap().copied(), 3);
        assert_eq!(copy.scard("set").await, Ok(2));
        redis.leave().await.unwrap();
        assert_eq!(
            server.other(&["SCARD", &format!("{protocol}set")]).await,
            redis::Value::Int(0)
        );
    }
}

#[macro_harness::needs_redis]
#[tokio::test]
async fn the_concurrent_calls_of_a_task_keep_their_order() {
    let server = Server::start().await;
    let presence = server.options().connect().await.unwrap();
    for handle in [presence.clone(), presence.owned()] {
        // Loads the script.
        handle.hset("hash", "field", "first").await.unwrap();
        let writes = (0..200).map(|number| handle.hset("hash", "field", number));
        futures::future::try_join_all(writes).await.unwrap();
        assert_eq!(handle.hget("hash", "field").await.unwrap().unwrap(), "199");
    }
    let pushes = (0..200).map(|number| presence.rpush("list", number));
    let lengths = futures::future::try_join_all(pushes).await.unwrap();
    assert!(lengths.into_iter().eq(1..=200));
}
