//! Restoring owned entries after Redis loses its data or restarts from an older snapshot.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use headcount::presence::Ttl;
use headcount::{Error, Node, Presence};

use crate::clock::skip;
use crate::ownership::{restore, skip_two_heartbeats, sorted_members, wait_for_sweep};
use crate::redis_server::{DEADLINE, LEASE, SHORT_LEASE, Server, until};

#[macro_harness::needs_redis]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn acknowledged_writes_are_restored_after_a_rollback() {
    let mut server = Server::start().await;
    let (a, b) = (
        server.presence("a").await,
        server.with_short_lease("b").await,
    );
    let (owned, other_owned) = (a.owned(), b.owned());
    owned.sadd("lobby", ["alice", "gone"]).await.unwrap();
    owned.hset("at", "alice", "1").await.unwrap();
    owned.hset("at", "moved", "a").await.unwrap();
    b.hset("at", "was-shared", "old").await.unwrap();
    owned.incrby("players", 2).await.unwrap();
    other_owned.incrby("players", 10).await.unwrap();
    owned.hset("clients", "r1", "4").await.unwrap();
    owned.set("leader", "a1").await.unwrap();
    server.other(&["SAVE"]).await;
    owned.sadd("lobby", "bob").await.unwrap();
    owned.srem("lobby", "gone").await.unwrap();
    owned.hset("at", "alice", "2").await.unwrap();
    other_owned.hset("at", "moved", "b").await.unwrap();
    owned.hset("at", "was-shared", "new").await.unwrap();
    owned.incrby("players", 3).await.unwrap();
    other_owned.incrby("players", 20).await.unwrap();
    other_owned.hincrby("clients", "r1", 2).await.unwrap();
    owned.set("leader", "a2").await.unwrap();
    a.expire("lobby", 1000).await.unwrap();
    server.kill();
    server.restart().await;
    until("all acknowledged writes are restored", || async {
        let text = |value: Option<bytes::Bytes>| {
            value.map(|value| String::from_utf8(value.to_vec()).unwrap())
        };
        let field = async |key: &str, field: &str| {
            text(b.hget(key, field).await.unwrap_or_default()).unwrap_or_default()
        };
        let value =
            async |key: &str| text(b.get(key).await.unwrap_or_default()).unwrap_or_default();
        let fields = [
            field("at", "alice").await,
            field("at", "moved").await,
            field("at", "was-shared").await,
        ];
        fields == ["2", "b", "old"]
            && [
                value("players").await,
                value("leader").await,
                field("clients", "r1").await,
            ] == ["35", "a2", "6"]
            && b.smembers("lobby")
                .await
                .is_ok_and(|lobby| lobby.len() == 2)
            && matches!(b.ttl("lobby").await, Ok(Ttl::Remaining(_)))
    })
    .await;
    wait_for_sweep(&server, 2).await;
    assert_eq!(sorted_members(&b, "lobby").await, ["alice", "bob"]);
    drop((a, owned));
    server.expire_lease("a").await;
    wait_for_sweep(&server, 1).await;
    assert_eq!(b.exists(["lobby", "leader"]).await, Ok(0));
    assert_eq!(b.get("players").await.unwrap().unwrap(), "30");
    let mut at = b.hgetall("at").await.unwrap();
    at.sort();
    let left = [
        ("moved".into(), "b".into()),
        ("was-shared".into(), "old".into()),
    ];
    assert_eq!(at, left, "a shared value is kept");
    assert_eq!(b.hget("clients", "r1").await.unwrap().unwrap(), "2");
}

#[macro_harness::needs_redis]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn writes_after_a_rollback_are_newer_than_all_earlier_ones() {
    let mut server = Server::start().await;
    let a = server.with_short_lease("a").await;
    let owned = a.owned();
    server.other(&["SAVE"]).await;
    for n in 0..50 {
        owned.hset("at", "alice", n.to_string()).await.unwrap();
    }
    server.kill();
    server.restart().await;
    until("the last is there", || async {
        a.hget("at", "alice")
            .await
            .is_ok_and(|at| at.is_some_and(|at| at == "49"))
    })
    .await;
    owned.hset("at", "alice", "after").await.unwrap();
    server.other(&["FLUSHALL"]).await;
    until("it is there again", || async {
        a.exists("at").await == Ok(1)
    })
    .await;
    assert_eq!(a.hget("at", "alice").await.unwrap().unwrap(), "after");
}

#[macro_harness::needs_redis]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_rollback_under_load_loses_no_acknowledged_write() {
    let mut server = Server::start().await;
    let (a, b) = (server.presence("a").await, server.presence("b").await);
    for round in 0..4 {
        server.other(&["SAVE"]).await;
        // The outage may fall between two writes, which then both succeed.
        let is_over = Arc::new(AtomicBool::new(false));
        let writing = tokio::spawn({
            let (owned, is_over) = (a.owned(), Arc::clone(&is_over));
            async move {
                let mut acknowledged = Vec::new();
                while !is_over.load(Ordering::Relaxed) {
                    let member = format!("{round}-{}", acknowledged.len());
                    match owned.sadd("lobby", &member).await {
                        Ok(_) => acknowledged.push(member),
                        Err(_) => break,
                    }
                }
                acknowledged
            }
        });
        until("some are there", || async {
            b.sismember("lobby", format!("{round}-50")).await == Ok(true)
        })
        .await;
        server.kill();
        server.restart().await;
        is_over.store(true, Ordering::Relaxed);
        let acknowledged = writing.await.unwrap();
        until("all acknowledged writes are restored", || async {
            let Ok(stored) = b.smembers("lobby").await else {
                return false;
            };
            let stored: std::collections::BTreeSet<_> = stored.into_iter().collect();
            acknowledged
                .iter()
                .all(|member| stored.contains(member.as_bytes()))
        })
        .await;
    }
}

#[macro_harness::needs_redis]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_takeover_holds_even_if_the_former_owner_was_not_notified() {
    let server = Server::start().await;
    let a = Node::builder("a")
        .redis(server.options().lease(SHORT_LEASE))
        .start()
        .await
        .unwrap();
    let b = server.presence("b").await;
    a.presence().owned().hset("at", "alice", "a").await.unwrap();
    b.owned().hset("at", "alice", "b").await.unwrap();
    // Simulate an audit by a that runs before the heartbeat that reports the takeover.
    let lost = format!("headcount:lost:{}", server.origin("a").await.unwrap());
    server.other(&["DEL", &lost]).await;
    until("a has run its audit", || async {
        a.stats().owned_rows == 0
    })
    .await;
    drop(b);
    server.expire_lease("b").await;
    wait_for_sweep(&server, 1).await;
    assert_eq!(
        a.presence().exists("at").await,
        Ok(0),
        "it had no owner left"
    );
}

#[macro_harness::needs_redis]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn expired_entries_are_not_restored_but_later_writes_are() {
    let server = Server::start().await;
    let (a, b) = (
        server.with_short_lease("a").await,
        server.presence("b").await,
    );
    let owned = a.owned();
    owned.hincrby("rooms", "expired", 3).await.unwrap();
    owned.sadd("lobby", "expired").await.unwrap();
    owned.incrby("players", 3).await.unwrap();
    for key in ["rooms", "lobby", "players"] {
        a.expire(key, 1).await.unwrap();
    }
    until("all has expired", || async {
        a.exists(["rooms", "lobby", "players"]).await == Ok(0)
    })
    .await;
    b.hincrby("rooms", "other", 1).await.unwrap();
    owned.sadd("lobby", "anew").await.unwrap();
    owned.incrby("players", 2).await.unwrap();
    assert_eq!(
        server.other(&["HLEN", "headcount:rows:rooms"]).await,
        redis::Value::Int(0),
        "a dead record was kept"
    );
    server.other(&["FLUSHALL"]).await;
    until("a's entries are restored", || async {
        b.exists(["lobby", "players"]).await == Ok(2)
    })
    .await;
    assert_eq!(b.get("players").await.unwrap().unwrap(), "2");
    assert_eq!(b.smembers("lobby").await.unwrap(), ["anew"]);
    assert_eq!(b.exists("rooms").await, Ok(0));
    assert_eq!(b.ttl("lobby").await, Ok(Ttl::Never));
}

#[macro_harness::needs_redis]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_value_and_other_nodes_increments_are_restored_in_either_order() {
    let server = Server::start().await;
    for (first, second) in [("a", "b"), ("d", "c")] {
        let (a, b) = (
            server.presence(first).await,
            server.with_short_lease(second).await,
        );
        a.owned().hset("clients", "r1", "4").await.unwrap();
        b.owned().hincrby("clients", "r1", 2).await.unwrap();
        for _ in 0..3 {
            server.other(&["FLUSHALL"]).await;
            restore(if first < second { [&a, &b] } else { [&b, &a] }).await;
            until("both are there", || async {
                a.hget("clients", "r1")
                    .await
                    .unwrap()
                    .is_some_and(|value| value == "6")
            })
            .await;
            wait_for_sweep(&server, 2).await;
            assert_eq!(a.hget("clients", "r1").await.unwrap().unwrap(), "6");
        }
        drop(a);
        server.expire_lease(first).await;
        wait_for_sweep(&server, 1).await;
        assert_eq!(b.hget("clients", "r1").await.unwrap().unwrap(), "2");
        b.leave().await.unwrap();
    }
}

#[macro_harness::needs_redis]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn the_later_writer_of_a_field_wins_even_if_the_earlier_was_not_notified() {
    let server = Server::start().await;
    let (a, b) = (
        server.with_short_lease("a").await,
        server.presence("b").await,
    );
    for round in 0..6 {
        let (first, second) = if round % 2 == 0 { (&a, &b) } else { (&b, &a) };
        first
            .owned()
            .hset("at", "alice", format!("{round} first"))
            .await
            .unwrap();
        second
            .owned()
            .hset("at", "alice", format!("{round} second"))
            .await
            .unwrap();
        server.other(&["FLUSHALL"]).await;
        restore(if round < 3 { [&a, &b] } else { [&b, &a] }).await;
        wait_for_sweep(&server, 2).await;
        until("it is there", || async { a.exists("at").await == Ok(1) }).await;
        server.wait_for_heartbeats("a").await;
        assert_eq!(
            a.hget("at", "alice").await.unwrap().unwrap(),
            format!("{round} second")
        );
    }
}

#[macro_harness::needs_redis]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_foreign_key_type_blocks_only_the_restore_of_that_key() {
    let server = Server::start().await;
    let a = Node::builder("a")
        .redis(server.options().lease(SHORT_LEASE))
        .start()
        .await
        .unwrap();
    let owned = a.presence().owned();
    owned.sadd("lobby", "alice").await.unwrap();
    owned.incrby("players", 2).await.unwrap();
    owned.hset("at", "alice", "1").await.unwrap();
    let script = "redis.call('FLUSHALL') redis.call('SET', 'lobby', 'x') redis.call('SET', \
                  'players', 'many')";
    server.other(&["EVAL", script, "0"]).await;
    until("the rest is there", || async {
        owned.hlen("at").await == Ok(1)
    })
    .await;
    until("the lost entries are no longer tracked", || async {
        a.stats().owned_rows == 1
    })
    .await;
    assert_eq!(owned.get("lobby").await.unwrap().unwrap(), "x");
    assert_eq!(owned.get("players").await.unwrap().unwrap(), "many");
    assert_eq!(
        owned.sadd("another", "bob").await,
        Ok(1),
        "its lease is not lost over it"
    );
}

#[macro_harness::needs_redis]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_removal_during_a_restore_is_not_undone() {
    let server = Server::start().await;
    let a = server.with_short_lease("a").await;
    // b's lease is so long that it does not sweep before its removal.
    let b = server.presence("b").await;
    let many: Vec<String> = (0..10_000).map(|n| n.to_string()).collect();
    for key in ["lobby:1", "lobby:2", "lobby:3"] {
        a.owned().sadd(key, &many).await.unwrap();
    }
    a.owned().sadd("z", ["removed", "stays"]).await.unwrap();
    let origin = server.origin("a").await.unwrap();
    server.revoke_lease("a").await;
    until("a has another lease", || async {
        server.origin("a").await.is_some_and(|now| now != origin)
    })
    .await;
    assert_eq!(b.srem("z", "removed").await, Ok(1));
    // This waits until all entries are restored.
    a.owned().sadd("after", "all").await.unwrap();
    wait_for_sweep(&server, 2).await;
    server.wait_for_heartbeats("a").await;
    assert_eq!(b.smembers("z").await.unwrap(), ["stays"]);
}

#[macro_harness::needs_redis]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_key_is_restored_with_its_ttl_whoever_set_it() {
    let server = Server::start().await;
    let (a, b) = (
        server.with_short_lease("a").await,
        server.presence("b").await,
    );
    let owned = a.owned();
    let keys = ["by-other", "by-program", "by-itself", "twice", "persisted"];
    for key in keys {
        owned.sadd(key, ["alice", "bob"]).await.unwrap();
    }
    b.expire("by-other", 1000).await.unwrap();
    server.other(&["EXPIRE", "by-program", "1000"]).await;
    owned.expire("by-itself", 1000).await.unwrap();
    owned.expire("twice", 9000).await.unwrap();
    b.expire("twice", 1000).await.unwrap();
    owned.expire("persisted", 1000).await.unwrap();
    b.persist("persisted").await.unwrap();
    server.wait_for_heartbeats("a").await;
    server.other(&["FLUSHALL"]).await;
    until("a's entries are restored", || async {
        b.exists(keys).await == Ok(5)
    })
    .await;
    restore([&b]).await;
    wait_for_sweep(&server, 2).await;
    for key in &keys[..4] {
        let ttl = b.ttl(*key).await.unwrap();
        assert!(
            matches!(ttl, Ttl::Remaining(left) if left <= Duration::from_secs(1000)),
            "{key}: {ttl:?}"
        );
    }
    assert_eq!(b.ttl("persisted").await, Ok(Ttl::Never));
}

#[macro_harness::needs_redis]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_key_with_several_owners_is_restored_with_its_latest_ttl() {
    let server = Server::start().await;
    let (a, b) = (
        server.presence("a").await,
        server.with_short_lease("b").await,
    );
    for round in 0..6 {
        let expiring = if round % 2 == 0 { &a } else { &b };
        a.owned().sadd("lobby", "alice").await.unwrap();
        b.owned().sadd("lobby", "bob").await.unwrap();
        expiring.expire("lobby", 1000).await.unwrap();
        server.other(&["FLUSHALL"]).await;
        restore(if round < 3 { [&a, &b] } else { [&b, &a] }).await;
        until("both are there", || async {
            a.scard("lobby").await == Ok(2)
        })
        .await;
        assert_ne!(a.ttl("lobby").await, Ok(Ttl::Never), "round {round}");
        a.persist("lobby").await.unwrap();
        server.wait_for_heartbeats("b").await;
    }
}

#[macro_harness::needs_redis]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn entries_stay_owned_after_a_rejected_command() {
    let server = Server::start().await;
    let a = server.with_short_lease("a").await;
    let owned = a.owned();
    owned.sadd("lobby", "alice").await.unwrap();
    owned.hset("at", "alice", "1").await.unwrap();
    owned.set("leader", "a").await.unwrap();
    let refused = ["-srem", "-hset", "-set", "-del"];
    let allowed = ["+srem", "+hset", "+set", "+del"];
    let acl_command = |acl: [&'static str; 4]| [&["ACL", "SETUSER", "default"][..], &acl].concat();
    server.other(&acl_command(refused)).await;
    let failures = [
        a.srem("lobby", "alice").await.map(drop),
        a.hset("at", "alice", "2").await.map(drop),
        a.set("leader", "b").await,
        a.del(["lobby", "at", "leader"]).await.map(drop),
        a.getset("leader", "b").await.map(drop),
    ];
    server.other(&acl_command(allowed)).await;
    assert!(
        failures
            .iter()
            .all(|failed| matches!(failed, Err(Error::Backend { .. }))),
        "{failures:?}"
    );
    server.other(&["FLUSHALL"]).await;
    until("all entries are restored", || async {
        a.exists(["lobby", "at", "leader"]).await == Ok(3)
    })
    .await;
    assert_eq!(a.hget("at", "alice").await.unwrap().unwrap(), "1");
}

#[macro_harness::needs_redis]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn data_loss_is_detected_without_permission_for_info() {
    let mut server = Server::start().await;
    let acl = ["ACL", "SETUSER", "default", "-info"];
    server.other(&acl).await;
    let a = server.with_short_lease("a").await;
    a.owned().sadd("lobby", "before").await.unwrap();
    server.other(&["SAVE"]).await;
    a.owned().sadd("lobby", "after").await.unwrap();
    server.wait_for_heartbeats("a").await;
    server.kill();
    server.restart().await;
    server.other(&acl).await;
    until("the rollback is detected", || async {
        a.scard("lobby").await == Ok(2)
    })
    .await;
    server.other(&["FLUSHALL"]).await;
    until("a's entries are restored", || async {
        a.scard("lobby").await == Ok(2)
    })
    .await;
}

#[macro_harness::needs_redis]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_rollback_is_detected_when_the_same_process_is_primary_again() {
    const NO_SYNC_DELAY: [&str; 2] = ["--repl-diskless-sync-delay", "0"];
    for has_led in [false, true] {
        let (first, second) = (
            Server::start_with(&NO_SYNC_DELAY).await,
            Server::start_with(&NO_SYNC_DELAY).await,
        );
        // No heartbeat contacts Redis meanwhile.
        let a = first.presence("a").await;
        let owned = a.owned();
        owned.sadd("lobby", "old").await.unwrap();
        second.replicate_from(&first).await;
        second.promote().await;
        owned.sadd("lobby", "acknowledged").await.unwrap();
        owned.hset("at", "alice", "1").await.unwrap();
        let other = if has_led {
            Some(second.presence("b").await)
        } else {
            None
        };
        first.replicate_from(&second).await;
        first.promote().await;
        first.other(&["CLIENT", "KILL", "TYPE", "normal"]).await;
        until("all acknowledged writes are restored", || async {
            a.scard("lobby").await == Ok(2) && a.hexists("at", "alice").await == Ok(true)
        })
        .await;
        drop(other);
    }
}

#[macro_harness::needs_redis]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn two_nodes_detect_data_loss_without_permission_for_info() {
    let mut server = Server::start().await;
    let acl = ["ACL", "SETUSER", "default", "-info"];
    server.other(&acl).await;
    let (a, b) = (
        server.with_short_lease("a").await,
        server.presence("b").await,
    );
    a.owned().sadd("lobby", "a before").await.unwrap();
    server.other(&["SAVE"]).await;
    a.owned().sadd("lobby", "a after").await.unwrap();
    b.owned().sadd("lobby", "b after").await.unwrap();
    server.wait_for_heartbeats("a").await;
    server.kill();
    server.restart().await;
    server.other(&acl).await;
    until("all entries are restored", || async {
        a.scard("lobby").await == Ok(3)
    })
    .await;
    wait_for_sweep(&server, 2).await;
    assert_eq!(
        sorted_members(&b, "lobby").await,
        ["a after", "a before", "b after"]
    );
}

#[macro_harness::needs_redis]
#[tokio::test]
async fn nodes_keep_their_leases_when_only_one_may_call_info() {
    let server = Server::start().await;
    server
        .other(&[
            "ACL", "SETUSER", "blind", "on", ">p", "~*", "&*", "+@all", "-info",
        ])
        .await;
    // Skipping to the next heartbeat must not time a command out.
    let options = server.options().lease(DEADLINE);
    let a = options.clone().name("a").connect().await.unwrap();
    let blind = options
        .name("b")
        .user("blind")
        .password("p")
        .connect()
        .await
        .unwrap();
    let _both = (a, blind);
    skip_two_heartbeats(&server, 2).await;
    let before = (server.origin("a").await, server.origin("b").await);
    skip_two_heartbeats(&server, 2).await;
    assert_eq!((server.origin("a").await, server.origin("b").await), before);
}

#[macro_harness::needs_redis]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn writes_after_a_rollback_survive_the_former_owners_return() {
    let mut server = Server::start().await;
    let user = ["ACL", "SETUSER", "a", "on", ">p", "~*", "&*", "+@all"];
    server.other(&user).await;
    let a = server
        .options()
        .lease(SHORT_LEASE)
        .name("a")
        .user("a")
        .password("p")
        .connect()
        .await
        .unwrap();
    let b = server.presence("b").await;
    let owned = a.owned();
    owned.hset("at", "counted", "5").await.unwrap();
    server.other(&["SAVE"]).await;
    owned.set("lock", "a").await.unwrap();
    owned.hset("at", "alice", "a").await.unwrap();
    owned.hset("at", "counted", "not a number").await.unwrap();
    owned.sadd("lobby", "alice").await.unwrap();
    server.kill();
    server.restart().await;
    until("b is there again", || async {
        b.exists("lock").await == Ok(0)
    })
    .await;
    assert_eq!(b.set_nx("lock", "b").await, Ok(true), "nobody has it");
    b.hset("at", "alice", "b").await.unwrap();
    b.owned().hincrby("at", "counted", 2).await.unwrap();
    // Until now, a could not log in because its user did not exist.
    server.other(&user).await;
    until("a's entries are restored", || async {
        b.sismember("lobby", "alice").await == Ok(true)
    })
    .await;
    wait_for_sweep(&server, 2).await;
    server.wait_for_heartbeats("a").await;
    assert_eq!(b.get("lock").await.unwrap().unwrap(), "b");
    assert_eq!(b.hget("at", "alice").await.unwrap().unwrap(), "b");
    assert_eq!(
        b.hget("at", "counted").await.unwrap().unwrap(),
        "2",
        "b's increment is kept, because a's write is older"
    );
    a.leave().await.unwrap();
    assert_eq!(
        b.get("lock").await.unwrap().unwrap(),
        "b",
        "it was not a's any more"
    );
}

#[macro_harness::needs_redis]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_is_not_locked_out_by_its_own_lease_from_a_snapshot() {
    let mut server = Server::start().await;
    let a = server.presence("a").await;
    a.owned().sadd("lobby", "alice").await.unwrap();
    server.other(&["SAVE"]).await;
    for round in 0..2 {
        server.kill();
        server.restart().await;
        until("it owns again", || async {
            a.owned().sadd("lobby", round.to_string()).await.is_ok()
        })
        .await;
    }
    assert_eq!(sorted_members(&a, "lobby").await, ["0", "1", "alice"]);
}

#[macro_harness::needs_redis]
#[tokio::test]
async fn an_expired_lease_is_not_reported_as_held() {
    let mut server = Server::start().await;
    let a = Node::builder("a")
        .redis(server.options())
        .start()
        .await
        .unwrap();
    assert!(a.stats().lease_held);
    server.kill();
    skip(LEASE).await;
    until("the lease expires", || async { !a.stats().lease_held }).await;
    server.restart().await;
    until("it is taken again", || async { a.stats().lease_held }).await;
}
