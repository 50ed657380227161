//! Ephemeral entries, which are removed with their node or session.

use std::time::Duration;

use headcount::{Presence, RedisPresence, Values};

use crate::clock::skip;
use crate::proxy::Proxy;
use crate::redis_server::{DEADLINE, SHORT_LEASE, Server, next, until};
use crate::stored_rosters::PREFIX;

pub(crate) async fn sorted_members(presence: &RedisPresence, key: &str) -> Vec<bytes::Bytes> {
    let mut members: Vec<_> = presence.smembers(key).await.unwrap().to_vec();
    members.sort();
    members
}

/// Waits until the nodes that were dropped without leaving have been swept.
pub(crate) async fn wait_for_sweep(server: &Server, live_nodes: usize) {
    until("dead nodes are swept", || async {
        let leases: i64 =
            redis::from_redis_value(server.other(&["ZCARD", "headcount:leases"]).await).unwrap();
        let dead: i64 =
            redis::from_redis_value(server.other(&["SCARD", "headcount:dead"]).await).unwrap();
        (leases, dead) == (live_nodes as i64, 0)
    })
    .await;
}

/// Sweeps a crashed node that had the short lease, once that has expired in real time.
async fn sweep_with_new_node(server: &Server, live_nodes: usize) {
    let sweeper = server.with_short_lease("sweeper").await;
    wait_for_sweep(server, live_nodes + 1).await;
    sweeper.leave().await.unwrap();
}

/// Lets all nodes send two heartbeats in virtual time. Their leases must last for [`DEADLINE`].
pub(crate) async fn skip_two_heartbeats(server: &Server, nodes: u64) {
    // Only heartbeats use this command.
    let heartbeats = || server.call_count("zrevrangebyscore");
    for _ in 0..2 {
        let before = heartbeats().await;
        skip(DEADLINE / 3).await;
        until("each node sends a heartbeat", || async {
            heartbeats().await >= before + nodes
        })
        .await;
    }
}

/// Makes each node in turn restore its entries after a loss of data, unless it already has.
pub(crate) async fn restore<const N: usize>(nodes: [&RedisPresence; N]) {
    for node in nodes {
        // An owned write finds the lease lost, and waits for the restore.
        node.owned().sadd("restored", node.name()).await.unwrap();
    }
}

#[macro_harness::needs_redis]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_dead_nodes_entries_are_removed_and_other_entries_stay() {
    let server = Server::start().await;
    let (a, b) = (
        server.with_short_lease("a").await,
        server.presence("b").await,
    );
    let owner = a.owned();
    owner
        .sadd("lobby", ["only-a", "both", "shared", "shared-later"])
        .await
        .unwrap();
    b.owned().sadd("lobby", ["both", "only-b"]).await.unwrap();
    b.sadd("lobby", "shared-later").await.unwrap();
    owner.hset("at", "alice", "1").await.unwrap();
    owner.hset("at", "taken-over", "1").await.unwrap();
    b.hset("at", "taken-over", "2").await.unwrap();
    b.owned().hset("at", "bob", "3").await.unwrap();
    owner.set("leader", "a").await.unwrap();
    owner.set("overwritten", "a").await.unwrap();
    b.set("overwritten", "b").await.unwrap();
    owner.incrby("players", 5).await.unwrap();
    b.owned().incrby("players", 3).await.unwrap();
    owner.hincrby("rooms", "r1", 7).await.unwrap();
    b.incr("games").await.unwrap();
    owner.incrby("games", 9).await.unwrap();
    owner.hset("clients", "r1", "4").await.unwrap();
    b.hincrby("clients", "r1", 2).await.unwrap();
    a.sadd("lobby", "shared").await.unwrap();
    drop((a, owner)); // without leaving, as in a crash
    sweep_with_new_node(&server, 1).await;
    assert_eq!(
        sorted_members(&b, "lobby").await,
        ["both", "only-b", "shared", "shared-later"]
    );
    let mut at = b.hgetall("at").await.unwrap();
    at.sort();
    assert_eq!(
        at,
        [
            ("bob".into(), "3".into()),
            ("taken-over".into(), "2".into())
        ]
    );
    assert_eq!(
        b.exists(["leader", "rooms"]).await,
        Ok(0),
        "a counter with no other contributor is removed"
    );
    assert_eq!(b.get("overwritten").await.unwrap().unwrap(), "b");
    assert_eq!(
        b.get("players").await.unwrap().unwrap(),
        "3",
        "only its own contribution goes"
    );
    assert_eq!(b.get("games").await.unwrap().unwrap(), "1");
    assert_eq!(
        b.hget("clients", "r1").await.unwrap().unwrap(),
        "2",
        "an owned value is subtracted like an increment"
    );
    b.leave().await.unwrap();
    let other = server.presence("c").await;
    assert_eq!(
        sorted_members(&other, "lobby").await,
        ["shared", "shared-later"]
    );
    assert_eq!(other.exists(["players"]).await, Ok(0));
    other.leave().await.unwrap();
    let mut left = server.ownership_keys().await;
    left.retain(|key| !key.starts_with("headcount:lost:") && !key.starts_with(PREFIX));
    left.sort();
    assert_eq!(
        left,
        ["headcount:nodes", "headcount:run", "headcount:seq"],
        "nothing is left of owners but the format and the clock"
    );
}

#[macro_harness::needs_redis]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn leave_removes_owned_entries_before_returning_and_closes_the_handle() {
    let server = Server::start().await;
    let (a, b) = (server.presence("a").await, server.presence("b").await);
    let members: Vec<String> = (0..5_000).map(|n| n.to_string()).collect();
    a.owned().sadd("lobby", &members).await.unwrap();
    let mut subscription = a.subscribe("t").await.unwrap();
    let rest = a.clone();
    a.leave().await.unwrap();
    assert_eq!(b.scard("lobby").await, Ok(0));
    assert_eq!(next(&mut subscription).await, None);
    assert_eq!(rest.get("k").await, Err(headcount::Error::Closed));
    assert_eq!(
        rest.owned().set("k", "v").await,
        Err(headcount::Error::Closed)
    );
    let again = server.presence("a").await;
    assert_eq!(again.name(), "a", "its name is free at once");
}

#[macro_harness::needs_redis]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn dropping_a_sessions_last_handle_removes_only_its_entries() {
    let server = Server::start().await;
    let a = server.presence("a").await;
    let (first, second) = (a.session(), a.session());
    first.sadd("lobby", ["alice", "both"]).await.unwrap();
    second.sadd("lobby", ["both", "bob"]).await.unwrap();
    a.owned().sadd("lobby", "node's").await.unwrap();
    let clone = first.clone();
    drop(first);
    clone.hset("at", "alice", "1").await.unwrap();
    drop(clone);
    until("alice has left", || async {
        a.exists("at").await == Ok(0) && a.scard("lobby").await == Ok(3)
    })
    .await;
    assert_eq!(sorted_members(&a, "lobby").await, ["bob", "both", "node's"]);
}

#[macro_harness::needs_redis]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn sessions_end_at_once_and_without_a_heartbeat_for_each() {
    let server = Server::start().await;
    let a = server.presence("a").await;
    // Only three things write the lease table, once each: acquiring the lease, identifying the
    // Redis process, and the first heartbeat. The registration for rosters adds a deadline.
    until("the first heartbeat", || async {
        server.call_count("zadd").await == 4
    })
    .await;
    for _ in 0..10 {
        let session = a.session();
        session.sadd("lobby", "alice").await.unwrap();
        drop(session);
        until("alice has left", || async {
            a.exists("lobby").await == Ok(0)
        })
        .await;
    }
    assert_eq!(server.call_count("zadd").await, 4);
}

#[macro_harness::needs_redis]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_owned_value_overwritten_by_another_client_is_not_removed() {
    let server = Server::start().await;
    let (a, b) = (
        server.presence("a").await,
        server.with_short_lease("b").await,
    );
    a.owned().hset("roomcaches", "r1", "ours").await.unwrap();
    a.owned().set("k", "ours").await.unwrap();
    a.owned().setex("short", "ours", 1).await.unwrap();
    server.other(&["HSET", "roomcaches", "r1", "theirs"]).await;
    server.other(&["SET", "k", "theirs"]).await;
    until("it has expired", || async {
        b.exists("short").await == Ok(0)
    })
    .await;
    server.other(&["SET", "short", "theirs"]).await;
    drop(a);
    server.expire_lease("a").await;
    wait_for_sweep(&server, 1).await;
    assert_eq!(b.hget("roomcaches", "r1").await.unwrap().unwrap(), "theirs");
    assert_eq!(b.get("k").await.unwrap().unwrap(), "theirs");
    assert_eq!(b.get("short").await.unwrap().unwrap(), "theirs");
}

#[macro_harness::needs_redis]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn removed_entries_leave_no_records_and_are_not_restored() {
    let server = Server::start().await;
    let (a, b) = (
        server.with_short_lease("a").await,
        server.presence("b").await,
    );
    let owner = a.owned();
    owner
        .sadd("lobby", ["by-me", "by-other", "stays"])
        .await
        .unwrap();
    owner.hset("h", "f", "v").await.unwrap();
    owner.setex("e", "v", 1).await.unwrap();
    owner.srem("lobby", "by-me").await.unwrap();
    b.srem("lobby", "by-other").await.unwrap();
    b.del("h").await.unwrap();
    server.wait_for_heartbeats("a").await;
    until("only one entry is owned", || async {
        let record = server
            .ownership_keys()
            .await
            .into_iter()
            .find(|key| key.starts_with("headcount:owned:"));
        server
            .other(&["HLEN", &record.expect("a owns something")])
            .await
            == redis::Value::Int(1)
    })
    .await;
    server.other(&["FLUSHALL"]).await;
    until("a's entries are restored", || async {
        b.scard("lobby").await != Ok(0)
    })
    .await;
    assert_eq!(b.smembers("lobby").await.unwrap(), ["stays"]);
    assert_eq!(b.exists(["h", "e"]).await, Ok(0));
}

#[macro_harness::needs_redis]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_presumed_dead_restores_the_entries_that_were_not_taken_over() {
    let server = Server::start().await;
    let (a, b) = (
        server.with_short_lease("a").await,
        server.presence("b").await,
    );
    let owner = a.owned();
    owner.sadd("lobby", ["alice", "bob"]).await.unwrap();
    owner.hset("at", "alice", "1").await.unwrap();
    owner.hset("at", "taken", "1").await.unwrap();
    owner.incrby("players", 2).await.unwrap();
    b.incrby("players", 40).await.unwrap();
    let session = a.session();
    session.sadd("lobby", "in-session").await.unwrap();
    // Simulate that a's lease has expired and that b has swept some of its entries.
    let origin: String =
        redis::from_redis_value(server.other(&["HGET", "headcount:names", "a"]).await).unwrap();
    server.revoke_lease("a").await;
    b.hset("at", "taken", "2").await.unwrap();
    until("a has another lease", || async {
        let now: Option<String> =
            redis::from_redis_value(server.other(&["HGET", "headcount:names", "a"]).await).unwrap();
        now.is_some_and(|now| now != origin)
    })
    .await;
    owner.sadd("lobby", "carol").await.unwrap();
    until("all is as before", || async {
        sorted_members(&b, "lobby").await == ["alice", "bob", "carol", "in-session"]
            && b.get("players")
                .await
                .unwrap()
                .is_some_and(|players| players == "42")
            && b.hget("at", "alice").await.unwrap().is_some()
    })
    .await;
    wait_for_sweep(&server, 2).await;
    assert_eq!(b.hget("at", "taken").await.unwrap().unwrap(), "2");
    assert_eq!(
        sorted_members(&b, "lobby").await,
        ["alice", "bob", "carol", "in-session"],
        "sweeping the former origin takes none of it"
    );
    drop(session);
    until("its session can still end", || async {
        b.scard("lobby").await == Ok(3)
    })
    .await;
    drop((a, owner));
    sweep_with_new_node(&server, 1).await;
    assert_eq!(b.smembers("lobby").await.unwrap(), Values::default());
    assert_eq!(b.get("players").await.unwrap().unwrap(), "40");
}

#[macro_harness::needs_redis]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_key_with_many_owned_entries_is_deleted_in_few_steps() {
    let server = Server::start().await;
    let (a, b) = (server.presence("a").await, server.presence("b").await);
    let many: Vec<String> = (0..5_000).map(|n| n.to_string()).collect();
    a.owned().sadd("lobby", &many).await.unwrap();
    let session = b.session();
    session.sadd("lobby", &many[1..]).await.unwrap();
    let before = server.call_count("hdel").await;
    assert_eq!(a.del("lobby").await, Ok(1));
    let steps = server.call_count("hdel").await - before;
    assert!(
        steps < 100,
        "{steps} HDEL calls on ownership records block Redis"
    );
    let mut left = server.ownership_keys().await;
    left.retain(|key| key.starts_with("headcount:owned:") || key.starts_with("headcount:rows:"));
    assert_eq!(left, [""; 0]);
}

#[macro_harness::needs_redis]
#[tokio::test]
async fn all_owners_are_notified_of_a_deletion_and_keep_their_later_writes() {
    let server = Server::start().await;
    // Skipping to the next heartbeat must not time a command out.
    let connect = |name| server.options().name(name).lease(DEADLINE).connect();
    let (a, b) = (connect("a").await.unwrap(), connect("b").await.unwrap());
    let (owner, session) = (b.owned(), b.session());
    owner.sadd("lobby", ["alice", "carol"]).await.unwrap();
    session.sadd("lobby", ["bob", "dave"]).await.unwrap();
    a.owned().sadd("lobby", "bob").await.unwrap();
    a.del("lobby").await.unwrap();
    session.sadd("lobby", "bob").await.unwrap();
    // The first reports the deletion, and the second confirms the report.
    skip_two_heartbeats(&server, 2).await;
    until("b is notified", || async {
        !server
            .ownership_keys()
            .await
            .iter()
            .any(|key| key.starts_with("headcount:lost:"))
    })
    .await;
    server.other(&["FLUSHALL"]).await;
    restore([&a, &b]).await;
    until("b's entries are restored", || async {
        b.scard("lobby").await != Ok(0)
    })
    .await;
    assert_eq!(sorted_members(&b, "lobby").await, ["bob"]);
}

/// Makes a node that owns `lobby: alice` lose its lease and all data, and then the reply to its
/// request for a new lease. Returns the node and the origin in that request.
async fn lose_lease_reply(server: &Server, proxy: &Proxy) -> (RedisPresence, String) {
    let a = server
        .options()
        .lease(SHORT_LEASE)
        .host("127.0.0.1", proxy.port)
        .name("a")
        .connect()
        .await
        .unwrap();
    a.owned().sadd("lobby", "alice").await.unwrap();
    // Only the script that acquires a lease has the node's name.
    proxy.cut_at("\r\n$1\r\na\r\n");
    server.other(&["FLUSHALL"]).await;
    proxy.wait_for_cut().await;
    (a, origin_of_a(server).await)
}

async fn origin_of_a(server: &Server) -> String {
    redis::from_redis_value(server.other(&["HGET", "headcount:names", "a"]).await).unwrap()
}

#[macro_harness::needs_redis]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_lease_whose_reply_was_lost_is_reused_on_retry() {
    let server = Server::start().await;
    let proxy = Proxy::start(&server).await;
    let (a, origin) = lose_lease_reply(&server, &proxy).await;
    until("a's entries are restored", || async {
        a.scard("lobby").await == Ok(1)
    })
    .await;
    assert_eq!(
        origin_of_a(&server).await,
        origin,
        "under another it would have had to wait for the end of this one"
    );
}

#[macro_harness::needs_redis]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_lease_that_expired_before_its_reply_is_reacquired_without_loss() {
    let server = Server::start().await;
    let proxy = Proxy::start(&server).await;
    let (a, origin) = lose_lease_reply(&server, &proxy).await;
    server
        .other(&[
            "EVAL",
            "redis.call('ZREM', KEYS[1], ARGV[1]) redis.call('SADD', KEYS[2], ARGV[1])",
            "2",
            "headcount:leases",
            "headcount:dead",
            &origin,
        ])
        .await;
    until("a's entries are restored", || async {
        a.scard("lobby").await == Ok(1)
    })
    .await;
    wait_for_sweep(&server, 1).await;
    assert_eq!(
        a.scard("lobby").await,
        Ok(1),
        "a live node's entries were swept"
    );
}

#[macro_harness::needs_redis]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn connecting_survives_a_disconnect_during_the_lease_request() {
    let server = Server::start().await;
    let proxy = Proxy::start(&server).await;
    proxy.cut_at("call('HSET', NAMES, name, origin)");
    let a = server
        .options()
        .host("127.0.0.1", proxy.port)
        .name("a")
        .connect()
        .await
        .unwrap();
    assert_eq!(a.owned().sadd("lobby", "alice").await, Ok(1));
}

/// Data can be lost between two steps of a heartbeat. An audit right after that once mistook the
/// lost entries for removed ones.
#[macro_harness::needs_redis]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn owned_entries_are_restored_after_repeated_data_loss() {
    let server = Server::start().await;
    let (a, b) = (
        server.with_short_lease("a").await,
        server.presence("b").await,
    );
    a.owned().sadd("lobby", ["alice", "bob"]).await.unwrap();
    let mut connection = server.connection().await;

    for round in 0..12 {
        let flushed = async {
            // Flush as soon as the key is restored, which is in the middle of a heartbeat. An
            // earlier flush would lose nothing that was restored.
            while redis::cmd("EXISTS")
                .arg("lobby")
                .query_async::<u8>(&mut connection)
                .await
                .unwrap()
                == 0
            {}
            redis::cmd("FLUSHALL")
                .exec_async(&mut connection)
                .await
                .unwrap();
        };
        let flushed = tokio::time::timeout(DEADLINE, flushed).await;
        flushed.unwrap_or_else(|_| panic!("round {round}: a owns nothing any more"));
    }
    until("a's entries are restored", || async {
        b.scard("lobby").await == Ok(2)
    })
    .await;
    assert_eq!(sorted_members(&b, "lobby").await, ["alice", "bob"]);
}

#[macro_harness::needs_redis]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn sweeping_an_expired_counter_leaves_its_key_unchanged() {
    let server = Server::start().await;
    let (a, b) = (
        server.presence("a").await,
        server.with_short_lease("b").await,
    );
    b.incr("hits").await.unwrap();
    b.hincrby("rooms", "r1", 1).await.unwrap();
    a.owned().incrby("hits", 3).await.unwrap();
    a.owned().hincrby("rooms", "r1", 3).await.unwrap();
    a.owned().incr("games").await.unwrap();
    drop(a);
    for key in ["hits", "rooms", "games"] {
        server.other(&["PEXPIRE", key, "1"]).await;
    }
    until("they have expired", || async {
        b.exists(["hits", "rooms", "games"]).await == Ok(0)
    })
    .await;
    b.sadd("games", "chess").await.unwrap();
    server.expire_lease("a").await;
    wait_for_sweep(&server, 1).await;
    assert_eq!(b.exists(["hits", "rooms"]).await, Ok(0));
    assert_eq!(b.smembers("games").await.unwrap(), ["chess"]);
}

#[macro_harness::needs_redis]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn writes_by_others_after_data_loss_survive_the_owners_restore() {
    let server = Server::start().await;
    let (a, b) = (
        server.with_short_lease("a").await,
        server.presence("b").await,
    );
    let owner = a.owned();
    owner.sadd("lobby", ["alice", "bob"]).await.unwrap();
    owner.hset("at", "alice", "old").await.unwrap();
    owner.set("leader", "a").await.unwrap();
    let script = "redis.call('FLUSHALL') redis.call('SADD', 'lobby', 'alice') redis.call('HSET', \
                  'at', 'alice', 'new')
        redis.call('SET', 'leader', 'b')";
    server.other(&["EVAL", script, "0"]).await;
    until("a restores the entries that nobody else wrote", || async {
        b.scard("lobby").await == Ok(2)
    })
    .await;
    restore([&b]).await;
    wait_for_sweep(&server, 2).await;
    drop((a, owner));
    sweep_with_new_node(&server, 1).await;
    assert_eq!(sorted_members(&b, "lobby").await, ["alice"]);
    assert_eq!(b.hget("at", "alice").await.unwrap().unwrap(), "new");
    assert_eq!(b.get("leader").await.unwrap().unwrap(), "b");
}

#[macro_harness::needs_redis]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_removal_is_reported_by_heartbeat_however_many_entries_are_owned() {
    let server = Server::start().await;
    let (a, b) = (
        server.with_short_lease("a").await,
        server.presence("b").await,
    );
    let many: Vec<String> = (0..10_000).map(|n| n.to_string()).collect();
    for key in ["lobby:1", "lobby:2"] {
        a.owned().sadd(key, &many).await.unwrap();
    }
    a.owned().sadd("z", ["removed", "stays"]).await.unwrap();
    b.srem("z", "removed").await.unwrap();
    until("a is notified", || async {
        !server
            .ownership_keys()
            .await
            .iter()
            .any(|key| key.starts_with("headcount:lost:"))
    })
    .await;
    server.other(&["FLUSHALL"]).await;
    until("a's entries are restored", || async {
        b.exists("z").await == Ok(1)
    })
    .await;
    assert_eq!(b.smembers("z").await.unwrap(), ["stays"]);
}

#[macro_harness::needs_redis]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_name_is_exclusive_until_its_lease_expires() {
    let server = Server::start().await;
    // The second process is refused when it sees a heartbeat, which takes a third of this lease.
    let connect = |lease| server.options().name("a").lease(lease).connect();
    let a = connect(Duration::from_secs(9)).await.unwrap();
    let error = connect(SHORT_LEASE).await.unwrap_err();
    assert!(
        error
            .to_string()
            .contains("another live process has the name a"),
        "{error}"
    );
    a.owned().sadd("lobby", "old").await.unwrap();
    drop(a);
    // About a second of its lease remains.
    let origin = origin_of_a(&server).await;
    server
        .other(&["ZINCRBY", "headcount:leases", "-8000", &origin])
        .await;
    let again = server.with_short_lease("a").await;
    until("what the first owned is gone", || async {
        again.exists("lobby").await == Ok(0)
    })
    .await;
    let wrong = server
        .options()
        .name("no name\n")
        .connect()
        .await
        .unwrap_err();
    assert!(matches!(wrong, headcount::Error::Backend { .. }), "{wrong}");
}
