//! The minimal ACL of the manual allows all that a node does, also in scripts and in the background.

use std::collections::{BTreeSet, HashMap};
use std::time::Duration;

use futures::future::try_join_all;
use headcount::backend::redis::RedisNode;
use headcount::{Asked, Bytes, Command, Event, Node, Presence as _, RedisPresence};
use redis::Value;

use crate::redis_server::{LEASE, SHORT_LEASE, Server, next, until};
use crate::tracking::Room;

#[macro_harness::needs_redis]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_call_needs_a_further_permission() {
    let (server, options) = Server::with_minimal_acl().await;
    let start = async |name, lease| {
        let node = Node::builder(name).redis(options.clone().lease(lease));
        node.start().await.unwrap()
    };
    let (a, b) = (start("a", SHORT_LEASE).await, start("b", LEASE).await);
    let presence = a.presence();
    use_keys(&server, &presence).await;
    use_topics(&server, &presence).await;
    use_rooms_and_requests(&a, &b).await;
    use_seats(&a).await;
    use_tracking_through_failures(&server, &presence, b).await;
    a.leave().await.unwrap();

    // Scripts and background tasks can hide a refusal. The client library sends its version to
    // Redis 7.2, and ignores a rejection.
    let mut log: Vec<HashMap<String, Value>> =
        redis::from_redis_value(server.other(&["ACL", "LOG", "128"]).await).unwrap();
    log.retain(|refusal| !format!("{:?}", refusal["object"]).contains("client"));
    assert!(log.is_empty(), "{log:?}");
}

async fn run(presence: &RedisPresence, lines: &str) {
    for line in lines.split(',') {
        let words = line.split_whitespace().map(|word| word.to_owned().into());
        let command = Command::parse(&words.collect::<Vec<Bytes>>()).unwrap();
        let reply = command.execute(presence).await;
        assert!(reply.is_ok(), "{line}: {reply:?}");
    }
}

async fn use_seats(node: &RedisNode) {
    let table = node.roster::<()>("table");
    let calls = ["ann", "ann", "bob", "cy"].map(|player| table.try_track(player, &(), 2));
    let seats = try_join_all(calls).await.unwrap();
    assert_eq!(seats.iter().position(Option::is_none), Some(3));
    for seat in seats.into_iter().flatten() {
        seat.end().await.unwrap();
    }
}

async fn use_keys(server: &Server, presence: &RedisPresence) {
    for owner in [presence.clone(), presence.owned(), presence.session()] {
        let lines = "SET v 1, SETEX v 600 2, GET v, INCR v, DECR v, INCRBY v 5, EXISTS v, TTL v,
            PERSIST v, EXPIRE v 600, SADD s a b, SMEMBERS s, SISMEMBER s a, SCARD s, SINTER s s,
            SREM s a, HSET h a 1 b 2, HGET h a, HGETALL h, HEXISTS h a, HLEN h, HINCRBY h a 1,
            HINCRBYEX h a 1 600, HDEL h b, DEL v";
        run(&owner, lines).await;
    }
    let lines = "RPUSH l a b c, LPUSH l d, LLEN l, LRANGE l 0 -1, LPOP l, RPOP l, BLPOP l 1,
        BRPOP l 1, SETNX lock a, GETSET lock b";
    run(presence, lines).await;
    assert_eq!(presence.set_nx_ex("lock", "c", 600).await, Ok(false));
    let replaced = presence.compare_and_set_ex("lock", Some(b"b"), "c", 600);
    assert_eq!(replaced.await, Ok(true));
    let removed = presence.compare_and_set("lock", Some(b"c"), None);
    assert_eq!(removed.await, Ok(true));
    presence.set("string", "").await.unwrap();
    assert!(presence.scard("string").await.is_err());

    let has_blocked = async |count: u8| {
        let line = format!("blocked_clients:{count}");
        server.info("clients").await.contains(&line)
    };
    tokio::select! {
        popped = presence.brpop("l", Duration::ZERO) => panic!("{popped:?}"),
        () = until("the pop blocks", || has_blocked(1)) => {}
    }
    until("the pop is cancelled", || has_blocked(0)).await;
}

async fn use_topics(server: &Server, presence: &RedisPresence) {
    let mut topic = presence.subscribe("chat").await.unwrap();
    let mut pattern = presence.psubscribe("ch*").await.unwrap();
    assert_eq!(presence.publish("chat", "hi").await, Ok(2));
    assert_eq!(presence.channels(None).await, Ok(vec!["chat".into()]));
    server.other(&["CLIENT", "KILL", "TYPE", "pubsub"]).await;
    for subscription in [&mut topic, &mut pattern] {
        while !matches!(next(subscription).await.unwrap(), Event::Gap { .. }) {}
    }
    assert_eq!(presence.unsubscribe("chat").await, Ok(1));
    drop(pattern);
    until("both have ended", || async {
        presence.publish("chat", "hi").await == Ok(0)
    })
    .await;
}

async fn use_rooms_and_requests(a: &RedisNode, b: &RedisNode) {
    let (here, there) = (a.rooms("/").await.unwrap(), b.rooms("/").await.unwrap());
    let mut bob = there.connect("bob", "").await.unwrap();
    bob.join(["red", "blue"]).await.unwrap();
    bob.leave("blue").await.unwrap();
    assert_eq!(here.all_rooms().await.unwrap(), ["red"]);
    assert_eq!(here.rooms_of("bob").await.unwrap(), ["red"]);
    assert_eq!(here.size("red").await, Ok(1));
    assert_eq!(here.to("red").except("blue").ids().await.unwrap(), ["bob"]);
    assert_eq!(here.all().fetch_sockets().await.unwrap().len(), 1);
    until("a packet arrives", async || {
        here.to("red").broadcast("hi").await.unwrap();
        bob.try_recv().is_ok()
    })
    .await;

    let double = async |request: Asked<u64>| request.value * 2;
    let _serving = b.requests().serve("double", double).await.unwrap();
    until("a request is answered", || async {
        a.requests().ask::<u64>("b", "double", &4_u64).await == Ok(8)
    })
    .await;
    a.ask_members().await.unwrap();
}

async fn use_tracking_through_failures(server: &Server, presence: &RedisPresence, b: RedisNode) {
    let alice = presence.track("lobby", "alice", "").await.unwrap();
    let diffs = presence.watch_presences("lobby").await.unwrap();
    let mut room = Room(diffs, BTreeSet::new());
    alice.update("level 2").await.unwrap();
    // Enough for a watcher to read them in bulk.
    let mut names: Vec<String> = (0..1_200).map(|player| player.to_string()).collect();
    let crashing = b.presence();
    let players = try_join_all(names.iter().map(|name| crashing.track("lobby", name, "")));
    let _players = players.await.unwrap();
    names.push("alice".into());
    room.until_it_shows(&names).await;
    presence.presences("lobby").await.unwrap();
    presence.presence_count("lobby").await.unwrap();
    presence.presences_of("lobby", "alice").await.unwrap();
    presence.presence_page("lobby", None, 10).await.unwrap();

    b.kill();
    server.expire_lease("b").await;
    room.until_it_shows(&["alice"]).await;
    server.other(&["FLUSHALL"]).await;
    until("alice is restored", || async {
        presence.presences("lobby").await.unwrap().len() == 1
    })
    .await;
    drop(alice);
    room.until_it_shows(&names[..0]).await;
}
