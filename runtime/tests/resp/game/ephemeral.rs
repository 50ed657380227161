//! Ephemeral entries and presence tracking of Redis clients. The exact timing of the grace period
//! is tested on the core, with manual time.

use std::sync::mpsc;

use futures::FutureExt as _;
use headcount::service::PresenceActor;
use headcount::{Tracking as _, Watching as _};
use headcount_cluster::ClusterEvent;
use serde_json::{Value, json};

use super::*;

/// What a game server writes, without the prefix `OWNED` or `RECLAIM`.
const WRITES: [&str; 4] = [
    "SADD free s1",
    "HSET servers s1 eu",
    "SET address:s1 here",
    "ZADD load 3 s1",
];
const COUNT_KEYS: &str = "EXISTS free servers address:s1 load headcount:presence:room";

fn start(name: &str, seed: Option<&Node>, change: impl FnOnce(&mut Config)) -> Node {
    start_with(name, |config| {
        config.seeds.extend(seed.map(|it| it.me().addr.to_string()));
        change(config);
    })
}

fn cluster<const N: usize>(change: impl Fn(&mut Config)) -> [Node; N] {
    let mut nodes: Vec<Node> = Vec::new();
    for name in &["a", "b", "c"][..N] {
        nodes.push(start(name, nodes.first(), &change));
    }
    until("all are linked", || {
        nodes.iter().all(|node| node.linked().len() == N - 1)
    });
    nodes.try_into().unwrap()
}

fn register(node: &Node) -> Client {
    let mut client = connect(node);
    for write in WRITES {
        let reply = client.call(&format!("OWNED {write}"));
        assert!(reply == ":1" || reply == "+OK", "{write}: {reply}");
    }
    assert_eq!(client.call("TRACK room alice s1"), ":1");
    client
}

fn reclaim(node: &Node) -> Client {
    let mut client = connect(node);
    for write in WRITES.into_iter().chain(["TRACK room alice s1"]) {
        assert_eq!(client.call(&format!("RECLAIM {write}")), ":1", "{write}");
    }
    client
}

#[track_caller]
fn until_reply(node: &Node, command: &str, reply: &str) {
    let mut client = connect(node);
    until(&format!("{command} returns {reply}"), || {
        client.call(command) == reply
    });
}

fn until_disconnected(node: &Node) {
    until("no client is left", || {
        node.stats().presence.resp_connections == 0
    });
}

/// Subscribes to the topic `room`, and returns the first message too.
pub(super) fn subscribe(node: &Node) -> (Client, Value) {
    let mut subscriber = connect(node);
    assert_eq!(
        subscriber.call("SUBSCRIBE headcount:presence:room"),
        r#"*["subscribe" "headcount:presence:room" :1]"#
    );
    let snapshot = next_diff(&mut subscriber);
    (subscriber, snapshot)
}

pub(super) fn next_diff(subscriber: &mut Client) -> Value {
    let payload = subscriber.read_frame().unwrap().items().pop().unwrap();
    serde_json::from_str(&payload.text()).unwrap()
}

#[test]
fn owned_writes_reply_like_plain_ones_and_refuse_what_cannot_be_owned() {
    let [node] = cluster(|_| {});
    assert_replies(
        &mut connect(&node),
        r#"OWNED SADD set a b a -> :2
        OWNED HSET hash f 1 g 2 -> :2
        OWNED hset hash f 3 -> :0
        OWNED SET text x -> +OK
        OWNED ZADD scores 2.50 a 1 b -> :2
        ZRANGE scores 0 -1 WITHSCORES -> *["b" "1" "a" "2.5"]
        SADD set shared -> :1
        OWNED SREM set a shared -> :1
        OWNED HDEL hash f nothing -> :1
        OWNED ZREM scores a -> :1
        OWNED DEL text -> :1
        OWNED DEL set -> :0
        OWNED SADD hash a -> -WRONGTYPE ..
        RECLAIM SET hash a -> -WRONGTYPE ..
        OWNED INCR n -> -ERR OWNED cannot be used with 'INCR': a connection cannot own counters..
        RECLAIM RPUSH list a -> -ERR RECLAIM cannot be used with 'RPUSH': a connection cannot own..
        OWNED GET text -> -ERR OWNED cannot be used with 'GET': it applies only to SADD..
        OWNED SET text x NX -> -ERR 'set' takes no options..
        OWNED ZADD scores GT 1 a -> -ERR 'zadd' takes no options..
        OWNED ZADD scores many a -> -ERR value is not a valid float
        OWNED HSET hash f -> -ERR wrong number of arguments for 'hset' command
        OWNED SADD -> -ERR wrong number of arguments for 'sadd' command
        OWNED DEL a b -> -ERR wrong number of arguments for 'del' command
        RECLAIM TRACK room alice -> -ERR wrong number of arguments for 'track' command
        TRACK room alice here ID -> -ERR syntax error
        MULTI -> +OK
        OWNED SADD set c -> -ERR headcount does not support 'owned' inside MULTI..
        EXEC -> -EXECABORT ..
        RESET -> +RESET
        DBSIZE -> :1
        SMEMBERS set -> *["shared"]"#,
    );
}

#[test]
fn in_primary_mode_a_client_of_any_node_reads_its_own_writes() {
    let nodes: [Node; 2] =
        cluster(|config| config.resp.mode = headcount::config::RespMode::Primary);
    for node in &nodes {
        until_reply(node, COUNT_KEYS, ":0");
        assert_replies(
            &mut register(node),
            &format!(
                r#"{COUNT_KEYS} -> :5
                ZRANGE load 0 -1 -> *["s1"]
                SPOP free -> "s1"
                OWNED SADD free s1 -> :1
                OWNED HDEL servers s1 -> :1
                HLEN servers -> :0
                QUIT -> +OK"#
            ),
        );
    }
}

#[test]
fn quit_removes_the_entries_at_once_and_a_broken_connection_does_not() {
    let [a, b] = cluster(|_| {});
    let mut server = register(&a);
    until_reply(&b, COUNT_KEYS, ":5");
    assert_eq!(server.call("QUIT"), "+OK");
    assert_eq!(connect(&a).call(COUNT_KEYS), ":0");
    until_reply(&b, COUNT_KEYS, ":0");

    drop(register(&a));
    until_disconnected(&a);
    assert_eq!(connect(&a).call(COUNT_KEYS), ":5");
}

#[test]
fn entries_end_after_the_grace_period_of_their_connection_or_node() {
    let [a, b] = cluster(|config| config.client_grace = Duration::from_millis(200));
    drop(register(&a));
    until_reply(&a, COUNT_KEYS, ":0");
    let _server = register(&a);
    until_reply(&b, COUNT_KEYS, ":5");
    a.kill();
    until_reply(&b, COUNT_KEYS, ":0");
}

#[test]
fn a_silent_owner_is_disconnected_and_loses_its_entries() {
    let [node] = cluster(|config| {
        config.client_grace = Duration::ZERO;
        config.resp.liveness_timeout = Duration::from_millis(500);
    });
    let [mut reader, mut silent] = [(); 2].map(|()| connect(&node));
    assert_eq!(silent.call("OWNED SADD free s1"), ":1");
    assert_eq!(silent.read_reply(), "closed");
    until_reply(&node, "SCARD free", ":0");
    assert_eq!(reader.call("PING"), "+PONG");
}

#[test]
fn rust_programs_and_redis_clients_see_each_others_presences() {
    let [a, b] = cluster(|_| {});
    let bob = block_on(b.presence().track("room", "bob", "in Rust")).unwrap();
    let reference = bob.reference().to_string();
    let listed = format!(r#"*[*["bob" "in Rust" "{reference}"]]"#);
    until_reply(&a, "PRESENCES room", &listed);
    let (mut subscriber, snapshot) = subscribe(&a);
    let bobs = json!({"bob": [{"reference": reference, "meta": "in Rust"}]});
    assert_eq!(
        snapshot,
        json!({"snapshot": true, "arrived": ["bob"], "gone": [], "joins": bobs, "leaves": {}})
    );
    drop(bob);
    assert_eq!(
        next_diff(&mut subscriber),
        json!({"snapshot": false, "arrived": [], "gone": ["bob"], "joins": {}, "leaves": bobs})
    );

    assert_replies(
        &mut connect(&a),
        "TRACK room alice phone -> :1
        TRACK room alice away -> :0
        TRACK room alice desk ID 2 -> :1
        TRACK room alice tablet ID 3 -> :1
        UNTRACK room alice ID 3 -> :1
        UNTRACK room alice ID 3 -> :0",
    );
    until("Rust sees both presences", || {
        let room = block_on(b.presence().presences("room")).unwrap();
        let mut metas: Vec<_> = room.values().flatten().map(|it| &it.meta).collect();
        metas.sort();
        metas == ["away", "desk"]
    });
    subscriber.send_command("UNSUBSCRIBE");
    until("the watch has ended", || a.stats().presence.watches == 0);
}

#[test]
fn reconnects_after_a_break_a_leave_and_a_quick_restart_cause_no_leave_and_no_join() {
    let [a, b, c] = cluster(|_| {});
    let server = register(&a);
    until_reply(&c, COUNT_KEYS, ":5");
    let (mut subscriber, _) = subscribe(&c);
    let mut diffs = block_on(c.presence().watch_presences("room")).unwrap();
    assert_eq!(block_on(diffs.recv()).unwrap().arrived, ["alice"]);
    let mut watches = ["free", "servers", "address:s1", "load"]
        .map(|key| block_on(c.presence().watch(key)).unwrap());

    drop(server);
    let _server = reclaim(&a);
    block_on(a.leave());
    let mut server = reclaim(&b);
    assert_eq!(server.call("WAIT 1 0"), ":1");
    b.kill();
    let restarted = start("b", Some(&c), |_| {});
    let mut server = reclaim(&restarted);

    // Everything that the earlier steps caused is reported before this join.
    server.call("TRACK room last s1");
    let diff = next_diff(&mut subscriber);
    assert_eq!(diff["arrived"], json!(["last"]), "{diff}");
    assert_eq!(diff["leaves"], json!({}), "{diff}");
    let diff = block_on(diffs.recv()).unwrap();
    assert!(diff.leaves.is_empty() && diff.joins.len() == 1, "{diff:?}");
    for watch in &mut watches {
        assert_eq!(watch.recv().now_or_never(), None);
    }
}

#[test]
fn a_reconnecting_server_does_not_take_back_a_player_who_has_moved() {
    let [node] = cluster(|_| {});
    assert_replies(
        &mut connect(&node),
        "OWNED HSET players alice s1 bob s1 -> :2
        OWNED SET alice s1 -> +OK
        TRACK room alice s1 -> :1",
    );
    let mut next = connect(&node);
    assert_replies(
        &mut next,
        "OWNED HSET players alice s2 -> :0
        OWNED SET alice s2 -> +OK
        TRACK room alice s2 -> :0",
    );
    assert_replies(
        &mut connect(&node),
        "RECLAIM HSET players alice s1 bob s1 -> :1
        RECLAIM SET alice s1 -> :0
        RECLAIM TRACK room alice s1 -> :0
        OWNED HDEL players alice -> :0
        OWNED DEL alice -> :0
        UNTRACK room alice -> :0
        QUIT -> +OK",
    );
    assert_replies(
        &mut next,
        r#"HGETALL players -> *["alice" "s2"]
        GET alice -> "s2"
        PRESENCES room -> *[*["alice" "s2" .."#,
    );
}

#[test]
fn a_paused_node_does_not_execute_the_writes_of_a_client_that_gave_up() {
    let [node] = cluster(|_| {});
    let mut old = connect(&node);
    assert_eq!(old.call("OWNED HSET servers s1 starting"), ":1");
    let mut new = connect(&node);
    let (resume, resumed) = mpsc::channel();
    let (pause, paused) = mpsc::channel();
    let presence = node.presence();
    let lock_holder = std::thread::spawn(move || {
        presence.shared().batch(|_| {
            pause.send(()).unwrap();
            resumed.recv().unwrap();
        });
    });
    paused.recv().unwrap();
    old.send("OWNED HSET servers s1 free\r\nOWNED SADD free s1\r\n");
    new.send("RECLAIM SADD free s2\r\nTRACK room alice s2\r\n");
    drop((old, new));
    resume.send(()).unwrap();
    lock_holder.join().unwrap();
    until("all four are refused", || {
        node.stats().presence.resp_refused == 4
    });
    assert_replies(
        &mut connect(&node),
        "HGET servers s1 -> \"starting\"\nSCARD free -> :0\nPRESENCES room -> *[]",
    );
}

/// Gives the presence actor the cluster's event for this member's next incarnation.
#[derive(actix::Message)]
#[rtype(result = "()")]
struct Reincarnate(headcount::membership::Member);

impl actix::Handler<Reincarnate> for PresenceActor {
    type Result = ();

    fn handle(&mut self, Reincarnate(old): Reincarnate, context: &mut Self::Context) {
        let mut new = old.clone();
        new.incarnation.0 += 1;
        let event = ClusterEvent::Reincarnated { old, new };
        actix::StreamHandler::handle(self, vec![event], context);
    }
}

#[test]
fn a_node_that_was_declared_gone_disconnects_the_owners_of_entries() {
    let [node] = cluster(|config| config.client_grace = Duration::ZERO);
    let mut server = register(&node);
    let mut reader = connect(&node);
    headcount::block_on(node.presence_actor().send(Reincarnate(node.me()))).unwrap();
    assert_eq!(server.call("PING"), "closed");
    until("the entries are gone", || reader.call(COUNT_KEYS) == ":0");
    let _server = reclaim(&node);
    assert_eq!(reader.call(COUNT_KEYS), ":5");
}

#[test]
#[ignore = "slow"]
fn two_thousand_clients_reconnect_at_once_and_no_node_is_marked_down() {
    const CLIENTS: usize = 2000;
    let _exclusive = MANY_SOCKETS.lock();
    let [a, b] = cluster(|config| config.detection_time = Config::default().detection_time);
    let write_all = |node: &Node, prefix: &str| {
        let mut clients: Vec<Client> = (0..CLIENTS).map(|_| connect(node)).collect();
        for (number, client) in clients.iter_mut().enumerate() {
            let track = |player| format!("{prefix}TRACK match:{number} p{player} here\r\n");
            client.send((0..5).map(track).collect::<Vec<_>>().concat());
        }
        for client in &mut clients {
            assert_eq!([(); 5].map(|()| client.read_reply()), [":1"; 5]);
        }
        assert_eq!(clients[0].call("WAIT 1 0"), ":1");
    };
    write_all(&a, "");
    let mut watch = block_on(a.presence().watch_prefix("headcount:presence:")).unwrap();
    write_all(&b, "RECLAIM ");
    assert_eq!(watch.recv().now_or_never(), None);
    for node in [a, b] {
        let shared = node.presence().shared().clone();
        assert_eq!(shared.read(|state, _| state.suspicions()), 0);
    }
}

#[test]
fn a_connection_has_limits_of_entries_and_presence_subscriptions() {
    let [node] = cluster(|config| {
        config.resp.max_owned_entries = 3;
        config.resp.max_presence_subscriptions = 1;
    });
    let error = "-ERR 4 ephemeral entries of one connection are over the limit of 3 \
                 (resp.max_owned_entries)";
    let long_topic = "t".repeat(Config::default().limits.max_key_bytes);
    assert_replies(
        &mut connect(&node),
        &format!(
            "OWNED SADD set a b c d -> {error}
            EXISTS set -> :0
            OWNED SADD set a b b -> :2
            TRACK room alice here -> :1
            TRACK room alice away -> :0
            TRACK room bob here -> {error}
            RECLAIM SET text x -> {error}
            OWNED SREM set a -> :1
            OWNED SET text x -> +OK
            TRACK {long_topic} alice here -> -ERR topic.."
        ),
    );
    assert_eq!(connect(&node).call("OWNED SADD set a b c"), ":2");

    let (mut subscriber, _) = subscribe(&node);
    assert_replies(
        &mut subscriber,
        r#"SUBSCRIBE news headcount:presence:other -> -ERR 2 presence subscriptions of one connection are over the limit of 1 (resp.max_presence_subscriptions)
        UNSUBSCRIBE -> *["unsubscribe" "headcount:presence:room" :0]
        SUBSCRIBE headcount:presence:other -> *["subscribe" "headcount:presence:other" :1]"#,
    );
}
