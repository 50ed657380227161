//! Calls on data before a node is ready.

use std::time::Duration;

use futures::FutureExt as _;
use futures::future::{LocalBoxFuture, join_all};
use headcount::actors::ActorError;
use headcount::presence::TryAgain;
use headcount::{
    Bytes, Command, Error, Event, Node, Presence as _, Reply, Tracking as _, Watching as _,
};
use headcount_simulations::World;

use super::early_calls::{Log, begin, publish, simulation, subscribe, with_job};
use crate::inspect::{TIMEOUT, drain_messages, secs, value};

/// A call and its result, as text.
type Outcome = LocalBoxFuture<'static, Result<String, Error>>;

/// Begins calls on the job, each of which must wait, and pairs them with their expected results.
macro_rules! waiting {
    ($world:ident, |$node:ident, $presence:ident| $($call:expr => $expected:expr;)*) => {
        vec![$({
            #[allow(unused_variables)]
            let $node = $world.node("job");
            #[allow(unused_variables)]
            let call: Outcome = begin($world, async move |$presence| Ok(format!("{:?}", $call)));
            (stringify!($call), call, $expected)
        }),*]
    };
}

type Calls = Vec<(&'static str, Outcome, &'static str)>;

fn join_cluster(world: &mut World) {
    world.heal();
    world.until("the job is ready", TIMEOUT, |it| it.is_ready("job"));
}

/// Awaits the calls in reverse, because their order must not depend on their later polls.
fn check(world: &mut World, calls: Calls) {
    for (name, call, expected) in calls.into_iter().rev() {
        let result = world.on("a", async |_| call.await);
        assert_eq!(result.as_deref(), Ok(expected), "{name}");
    }
}

fn is_not_ready<T>(result: &Result<T, Error>) -> bool {
    matches!(result, Err(Error::TryAgain(TryAgain::NotReady { .. })))
}

/// Stores the cluster's data, and returns what keeps its player and its socket.
fn populate(world: &mut World) -> impl Sized + use<> {
    let node = world.node("a");
    world.on("a", async move |it| {
        it.setex("code", "1234", 3_600).await.unwrap();
        it.set("token", "valid").await.unwrap();
        it.incrby("id", 41).await.unwrap();
        it.sadd("banned", "mallory").await.unwrap();
        it.hset("coins", "alice", 500).await.unwrap();
        it.rpush("jobs", ["one", "two"]).await.unwrap();
        it.history("chat").publish("hello").await.unwrap();
        let rooms = node.rooms("/").await.unwrap();
        let socket = rooms.connect("ann", "").await.unwrap();
        socket.join("hall").await.unwrap();
        let alice = node.roster::<()>("lobby").track("alice", &()).await;
        (alice.unwrap(), socket, rooms, it.subscribe("news").await)
    })
}

fn all_calls(world: &mut World) -> Calls {
    let lobby = |node: &Node| node.roster::<()>("lobby");
    let job = world.node("job");
    let rooms = world.on("job", async move |_| job.rooms("/").await.unwrap());
    let mut calls = waiting! { world, |node, it|
        it.channels(Some("new*")).await? => r#"[b"news"]"#;
        it.exists(["code", "token"]).await? => "2";
        it.ttl("token").await? => "Never";
        it.get("code").await? => r#"Some(b"1234")"#;
        it.smembers("banned").await?.len() => "1";
        it.sismember("banned", "mallory").await? => "true";
        it.scard("banned").await? => "1";
        it.sinter("banned").await?.len() => "1";
        it.hget("coins", "alice").await? => r#"Some(b"500")"#;
        it.hgetall("coins").await?.len() => "1";
        it.hexists("coins", "alice").await? => "true";
        it.hlen("coins").await? => "1";
        it.llen("jobs").await? => "2";
        it.lrange("jobs", 0, 0).await? => r#"[b"one"]"#;
        it.presences("lobby").await?.len() => "1";
        it.shared_presences("lobby").await?.len() => "1";
        it.presence_count("lobby").await?.players => "1";
        it.presences_of("lobby", "alice").await?.len() => "1";
        it.presence_page("lobby", Some(b"a"), 5).await?.presences.len() => "1";
        it.topics_of("alice").await? => r#"[b"lobby"]"#;
        it.presence_counts("lob").await?.len() => "1";
        it.watch_presences("lobby").await?.try_recv().unwrap().arrived => r#"[b"alice"]"#;
        it.watch_presence_counts("lob").await?.try_recv().unwrap().counts.len() => "1";
        it.watch("banned").await?.current()?.is_empty() => "false";
        it.watch_prefix("ban").await?.current()?.is_empty() => "false";
        it.history("chat").subscribe(None).await?.recv().await.is_some() => "true";
        node.counter("id").get().await? => "41";
        lobby(&node).count().await? => "1";
        lobby(&node).watch().await?.try_recv().unwrap().arrived => r#"["alice"]"#;
        lobby(&node).follow(["alice"]).await?.try_recv().unwrap().arrived => r#"["alice"]"#;
        lobby(&node).try_track("bob", &(), 1).await?.is_some() => "false";
        lobby(&node).track("carol", &()).await.map(drop)? => "()";
        it.track("hall", "dave", "").await.map(drop)? => "()";
        node.leaderboard("coins").await?.top(1)[0].player => r#""alice""#;
        node.try_lock("boss").await?.is_some() => "true";
        it.persist("code").await? => "true";
        it.expire("code", 60).await? => "true";
        it.set_nx("code", "0000").await? => "false";
        it.del("token").await? => "1";
        it.set("motd", "hello").await? => "()";
        it.setex("motd", "again", 60).await? => "()";
        it.incr("id").await? => "42";
        it.incrby_expire_nx("id", 1, 60).await? => "43";
        it.atomic().incr("id").await? => "44";
        it.sadd("banned", ["mallory", "eve"]).await? => "1";
        it.srem("banned", "mallory").await? => "1";
        it.hincrby("coins", "alice", 1).await? => "501";
        it.hincrbyex("coins", "alice", 1, 600).await? => "502";
        it.hset("coins", "bob", 1).await? => "true";
        it.hset_multiple("coins", &[("bob", 2), ("eve", 3)]).await? => "1";
        it.hdel("coins", ["bob", "eve"]).await? => "2";
        it.rpush("jobs", "three").await? => "3";
        it.lpush("jobs", "zero").await? => "4";
        it.blpop("jobs", secs(5)).await?.map(|it| it.1) => r#"Some(b"zero")"#;
        it.brpop("jobs", secs(5)).await?.map(|it| it.1) => r#"Some(b"three")"#;
    };
    let [first, second] = [rooms.clone(), rooms];
    calls.extend(waiting! { world, |node, it|
        first.size("hall").await? => "1";
        second.sockets("hall").await? => r#"["ann"]"#;
    });
    calls
}

#[test]
fn every_call_waits_and_then_sees_the_clusters_data_and_the_calls_before_it() {
    with_job(simulation(0), |world| {
        let _kept = populate(world);
        let calls = all_calls(world);
        join_cluster(world);
        check(world, calls);
    });
}

#[test]
fn every_call_fails_after_home_wait_says_why_and_has_no_effect() {
    let simulation = simulation(0).configure(|config| config.cluster_size = 3);
    with_job(simulation, |world| {
        world.on("a", async |it| {
            it.set("token", "valid").await.unwrap();
            it.incrby("id", 41).await.unwrap();
        });
        let (calls, began_at) = (all_calls(world), world.now());
        let results = world.on("job", async |_| {
            join_all(calls.into_iter().map(|it| it.1)).await
        });
        assert!((secs(9)..secs(11)).contains(&world.now().abs_diff(began_at)));
        for result in results {
            assert!(is_not_ready(&result), "{result:?}");
            let message = result.unwrap_err().to_string();
            assert!(message.contains("1 of 3 nodes"), "{message}");
        }
        join_cluster(world);
        world.settle();
        assert_eq!(value(world, "job", "token").unwrap(), "valid");
        assert_eq!(value(world, "job", "id").unwrap(), "41");
    });
}

#[test]
fn a_call_just_after_ready_follows_the_waiting_ones_although_nobody_polls_them() {
    with_job(simulation(0), |world| {
        let _kept = populate(world);
        let node = world.node("job");
        let calls = waiting! { world, |node, it|
            it.rpush("order", 1).await? => "1";
            it.rpush("order", 2).await? => "2";
            node.roster::<()>("lobby").kick("alice").await? => "1";
        };
        drop(begin(world, async |it| it.rpush("order", "dropped").await));
        let later = begin(world, async move |it| {
            node.ready().await.unwrap();
            (it.rpush("order", 3).await, it.presences("lobby").await)
        });
        world.heal();
        let (length, lobby) = world.on("job", async |_| later.await);
        assert_eq!((length, lobby.unwrap().len()), (Ok(3), 0));
        check(world, calls);
    });
}

#[test]
fn a_message_stays_behind_a_waiting_write_but_not_behind_a_read() {
    with_job(simulation(0), |world| {
        let [mut there, mut here] = ["a", "job"].map(|node| subscribe(world, node));
        let _read = begin(world, async |it| it.get("motd").await);
        publish(world, "job", "first");
        let _written = begin(world, async |it| it.set("motd", "hello").await);
        publish(world, "job", "second");
        world.on("job", async |it| it.publish("news", "third").await.unwrap());
        assert_eq!(drain_messages(&mut here), ["first"]);
        world.heal();
        let seen = world.on("a", async move |it| {
            let mut seen = Vec::new();
            while seen.len() < 3 {
                if let Some(Event::Message { payload, .. }) = there.recv().await {
                    seen.push((payload, it.get("motd").await.unwrap()));
                }
            }
            seen
        });
        let motd = Some(Bytes::from("hello"));
        assert_eq!(seen[0].0, "first");
        assert_eq!(
            seen[1..],
            [("second".into(), motd.clone()), ("third".into(), motd)]
        );
        assert_eq!(drain_messages(&mut here), ["second", "third"]);
    });
}

#[test]
fn a_message_is_released_when_the_writes_before_it_are_withdrawn() {
    let limited = simulation(0).configure(|config| config.limits.peer_queue_bytes = 1 << 20);
    with_job(limited, |world| {
        let mut news = subscribe(world, "job");
        let first = begin(world, async |it| it.set("motd", 1).await);
        publish(world, "job", "first");
        let second = begin(world, async |it| it.set("motd", 2).await);
        let large = "x".repeat(600 << 10);
        publish(world, "job", &large);
        let beyond_limit = world.node("job").immediate().publish("news", &large);
        assert!(is_not_ready(&beyond_limit));
        drop(first);
        assert_eq!(drain_messages(&mut news), ["first"]);
        assert!(is_not_ready(&world.on("job", async |_| second.await)));
        assert_eq!(drain_messages(&mut news), [large]);
    });
}

#[test]
fn waiting_calls_fail_at_once_when_the_node_leaves_or_is_killed() {
    for leaves in [true, false] {
        with_job(simulation(0), |world| {
            let calls = waiting! { world, |node, it|
                it.get("motd").await? => "";
                it.blpop("jobs", Duration::ZERO).await? => "";
                node.roster::<()>("lobby").count().await? => "";
            };
            let (began_at, node) = (world.now(), world.node("job"));
            let results = world.on("a", async move |_| {
                if leaves {
                    node.leave().await;
                } else {
                    node.kill();
                }
                join_all(calls.into_iter().map(|it| it.1)).await
            });
            assert_eq!(results, [const { Err(Error::Closed) }; 3]);
            assert!(world.now().abs_diff(began_at) < secs(3));
        });
    }
}

#[test]
fn the_mailbox_keeps_its_order_and_a_leave_executes_it() {
    with_job(simulation(0), |world| {
        let _kept = populate(world);
        let node = world.node("job");
        world.heal();
        let reply = world.on("job", async move |_| {
            let actor = node.presence_actor();
            let command = |args: &[&'static str]| {
                let args: Vec<Bytes> = args.iter().map(|it| Bytes::from(*it)).collect();
                Command::parse(&args).unwrap()
            };
            actor.do_send(command(&["INCRBY", "id", "9"]));
            let reply = actor.send(command(&["GET", "id"]));
            assert!(node.ready().now_or_never().is_none());
            tokio::spawn(node.leave());
            reply.await.unwrap()
        });
        assert_eq!(reply, Ok(Reply::Bulk("50".into())));
        world.until("the write arrives", TIMEOUT, |it| {
            it.node("a").immediate().get("id") == Ok(Some("50".into()))
        });
    });
}

#[test]
fn synchronous_calls_on_data_fail_until_the_node_is_ready_but_sessions_and_watches_work() {
    with_job(simulation(0), |world| {
        let _kept = populate(world);
        let node = world.node("job");
        let presence = node.immediate();
        let mut watch = presence.watch("banned").unwrap();
        let mut lobby = presence.watch_presences("lobby").unwrap();
        let _bob = presence.track("lobby", "bob", "").unwrap();
        let mut calls = || {
            let status = node.matchmaking("duel").status("alice");
            [
                presence.sismember("banned", "mallory").map(usize::from),
                presence.del("token"),
                presence.owned().set("motd", "hello").map(|()| 1),
                presence.presence_count("lobby").map(|it| it.players - 1),
                watch.current().map(|it| it.len()),
                node.presence().history("chat").recent(5).map(|it| it.len()),
                status.map(|_| 1).map_err(|error| match error {
                    ActorError::Node(error) => error,
                    other => panic!("{other}"),
                }),
            ]
        };
        assert!(calls().iter().all(is_not_ready));
        join_cluster(world);
        world.settle();
        assert_eq!(calls(), [const { Ok(1) }; 7]);
        assert_eq!(lobby.try_recv().unwrap().arrived, ["alice", "bob"]);
    });
}

#[test]
fn only_a_read_that_can_neither_wait_nor_fail_is_logged() {
    const EARLY_READ: &str = "has read data before this node is ready";
    with_job(simulation(0), |world| {
        let log = Log::start();
        let _calls = all_calls(world);
        assert_eq!(world.node("a").matchmaking("duel").result("7"), None);
        assert_eq!(log.count(EARLY_READ), 0);
        for _ in 0..2 {
            assert_eq!(world.node("job").matchmaking("duel").result("7"), None);
        }
        assert_eq!(log.count(EARLY_READ), 1);
    });
}
