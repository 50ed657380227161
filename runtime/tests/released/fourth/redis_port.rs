//! What the release added to the Redis port.

use std::time::Duration;

use headcount::{Config, Node, NodeBuilder, Presence as _, RespMode};
use serde_json::Value;

use super::client::Client;
use super::{builder, config, start, two_nodes, until};

const MODES: [RespMode; 2] = [RespMode::Local, RespMode::Primary];

fn in_mode(mode: RespMode) -> impl Fn(&str) -> NodeBuilder {
    move |name| builder(name).resp("127.0.0.1:0").resp_mode(mode)
}

/// Two nodes in primary mode, a client of the primary, and a client of the other node.
async fn primary_and_other() -> ((Node, Node), Client, Client) {
    let nodes = two_nodes(in_mode(RespMode::Primary)).await;
    let (primary, mut other) = (Client::of(&nodes.0).await, Client::of(&nodes.1).await);
    until("a is the primary", async || other.call("INFO server").await.lines().any(|it| it == "headcount_primary:a")).await;
    (nodes, primary, other)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn clients_of_two_nodes_see_one_redis_with_transactions() {
    let (_nodes, mut primary, mut other) = primary_and_other().await;
    primary.expect("SET gold 10 => +OK").await;
    other.expect("WATCH gold => +OK\nGET gold => 10").await;
    primary.expect("INCR gold => :11").await;
    other.expect("
        MULTI => +OK
        SET gold 0 => +QUEUED
        EXEC => nil
        WATCH gold => +OK
        MULTI => +OK
        DECRBY gold 4 => +QUEUED
        RPUSH bag sword shield => +QUEUED
        SADD gold wrong => +QUEUED
        LPOP bag => +QUEUED
        EXEC => [:7 :2 -WRONGTYPE sword]
        MULTI => +OK
        DEL gold => +QUEUED
        GET => -ERR
        EXEC => -EXECABORT
        READONLY => +OK
        GET gold => 7
        READWRITE => +OK
        WAIT 1 0 => :1
    ").await;
    primary.expect("LRANGE bag 0 -1 => [shield]").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn primary_mode_has_the_commands_on_two_keys() {
    let (_nodes, mut primary, mut other) = primary_and_other().await;
    other.send("BLMOVE jobs running LEFT RIGHT 0").await;
    primary.expect("RPUSH jobs one two three => :3").await;
    assert_eq!(other.reply().await, "one");
    other.expect("
        RPOPLPUSH jobs running => three
        LINSERT running AFTER three four => :3
        LSET running 0 five => +OK
        LRANGE running 0 -1 => [five four one]
        MSETNX a 1 b 2 => :1
        INCRBYFLOAT a 0.5 => 1.5
        RENAMENX a b => :0
        RENAME a c => +OK
        COPY c d => :1
        MOVE d 2 => :1
        MGET a c d => [nil 1.5 nil]
        HINCRBYFLOAT stats speed 2.25 => 2.25
        SADD red ann => :1
        SMOVE red blue ann => :1
        ZADD x 1 ann 2.5 bob => :2
        ZUNIONSTORE y 2 x x => :2
        TYPE y => +zset
        ZRANGESTORE z y 0 0 => :1
        BZPOPMAX y 0 => [y bob 5]
        ZMPOP 1 z MIN => [z [[ann 2]]]
    ").await;
}

#[cfg(feature = "lua")]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn scripts_run_and_stay_loaded_when_the_primary_leaves() {
    let ((first, _second), mut primary, mut other) = primary_and_other().await;
    let sha = primary.call(r#"SCRIPT LOAD "return redis.call('INCRBY', KEYS[1], ARGV[1])""#).await;
    other.expect(&format!("EVALSHA {sha} 1 gold 5 => :5")).await;
    other.expect(r#"
        EVAL "return {1, 2.9, 'text', true, false, redis.status_reply('FINE')}" 0 => [:1 :2 text :1 nil +FINE]
        EVAL "return redis.error_reply('MINE not enough gold')" 0 => -MINE
        EVAL "return redis.call('SADD', KEYS[1], 'x')" 1 gold => -WRONGTYPE
        EVAL "return type(redis.pcall('SADD', KEYS[1], 'x').err)" 1 gold => string
        EVAL "return cjson.encode({sum = cjson.decode(ARGV[1])[2] + 1})" 0 [1,2] => {"sum":3}
        EVAL "return cmsgpack.unpack(cmsgpack.pack({7, 'x'}))" 0 => [:7 x]
        EVAL "return {bit.bxor(5, 1), (struct.unpack('>H', struct.pack('>H', 513)))}" 0 => [:4 :513]
        EVAL "return redis.sha1hex('')" 0 => da39a3ee5e6b4b0d3255bfef95601890afd80709
        EVAL_RO "return redis.call('GET', KEYS[1])" 1 gold => 5
        EVAL_RO "return redis.call('DEL', KEYS[1])" 1 gold => -ERR
        EVAL "not lua" 0 => -ERR
    "#).await;
    first.leave().await;
    other.expect(&format!("
        EVALSHA {sha} 1 gold 5 => :10
        SCRIPT EXISTS {sha} da39a3ee5e6b4b0d3255bfef95601890afd80709 => [:1 :0]
        SCRIPT FLUSH => +OK
        EVALSHA {sha} 1 gold 5 => -NOSCRIPT
    ")).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn databases_are_separate_and_programs_use_the_first() {
    for mode in MODES {
        let node = start(in_mode(mode)("a")).await;
        node.presence().set("map", "desert").await.unwrap();
        Client::of(&node).await.expect("
            SELECT 15 => +OK
            GET map => nil
            MSET map forest mode duel => +OK
            DBSIZE => :2
            SELECT 0 => +OK
            KEYS * => [map]
            GET map => desert
            FLUSHDB => +OK
            SELECT 15 => +OK
            GET map => forest
            FLUSHALL => +OK
            DBSIZE => :0
            SELECT 16 => -ERR
        ").await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn sorted_sets_have_fractions_unions_and_lexical_ranges() {
    for mode in MODES {
        let node = start(in_mode(mode)("a")).await;
        Client::of(&node).await.expect("
            ZADD x 1.5 ann -inf bob => :2
            ZINCRBY x 0.25 ann => 1.75
            ZADD x GT INCR -1 ann => nil
            ZADD y 0 ann 0 cat 0 dan => :3
            ZUNION 2 x y WITHSCORES => [bob -inf cat 0 dan 0 ann 1.75]
            ZINTER 2 x y => [ann]
            ZDIFF 2 x y => [bob]
            ZRANGE y (ann [dan BYLEX => [cat dan]
            ZLEXCOUNT y - + => :3
            CONFIG SET slowlog-log-slower-than -1 => +OK
            SLOWLOG RESET => +OK
            SLOWLOG GET => []
        ").await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_stream_is_appended_read_and_trimmed() {
    for mode in MODES {
        let (first, second) = two_nodes(in_mode(mode)).await;
        let (mut writer, mut reader) = (Client::of(&first).await, Client::of(&second).await);
        reader.send("XREAD COUNT 1 BLOCK 0 STREAMS log 0").await;
        writer.expect("XADD log 1-1 event start => 1-1").await;
        assert_eq!(reader.reply().await, "[[log [[1-1 [event start]]]]]");
        writer.expect("
            XADD log 1-* event goal by bob => 1-2
            XADD log 1-2 event again => -ERR
            XADD log MAXLEN 3 2-0 event foul => 2-0
            XADD log MAXLEN 3 3-0 event end => 3-0
            XADD none NOMKSTREAM * event start => nil
            XRANGE log - (2-0 => [[1-2 [event goal by bob]]]
            XREVRANGE log + - COUNT 1 => [[3-0 [event end]]]
            XDEL log 2-0 => :1
            XTRIM log MINID 4 => :2
            XLEN log => :0
            TYPE log => +stream
            LLEN log => -WRONGTYPE
        ").await;
        let id = writer.call("XADD log * event next").await;
        reader.expect(&format!("XREAD BLOCK 0 STREAMS log 3-0 => [[log [[{id} [event next]]]]]")).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn keyspace_notifications_reach_another_node() {
    for mode in MODES {
        let (first, second) = two_nodes(in_mode(mode)).await;
        let (mut writer, mut listener) = (Client::of(&first).await, Client::of(&second).await);
        writer.expect("CONFIG SET notify-keyspace-events KEg$x => +OK\nSELECT 2 => +OK").await;
        listener.eventually("CONFIG GET notify-keyspace-events", "[notify-keyspace-events g$xKE]").await;
        listener.expect("
            SUBSCRIBE __keyspace@2__:map => [subscribe __keyspace@2__:map :1]
            SUBSCRIBE __keyevent@2__:expired => [subscribe __keyevent@2__:expired :2]
        ").await;
        writer.expect("SET map desert => +OK\nEXPIRE map 3600 => :1\nDEL map => :1").await;
        for event in ["set", "expire", "del"] {
            assert_eq!(listener.reply().await, format!("[message __keyspace@2__:map {event}]"));
        }
        writer.expect("SET heartbeat 1 PX 50 => +OK").await;
        assert_eq!(listener.reply().await, "[message __keyevent@2__:expired heartbeat]");
    }
}

async fn start_with(mode: RespMode, change: impl FnOnce(&mut Config)) -> Node {
    let mut config = config();
    change(&mut config);
    start(Node::builder("a").config(config).resp("127.0.0.1:0").resp_mode(mode)).await
}

async fn next_diff(subscriber: &mut Client) -> Value {
    let message = subscriber.reply().await;
    let json = message.strip_prefix("[message headcount:presence:players ").unwrap();
    serde_json::from_str(json.strip_suffix(']').unwrap()).unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn ephemeral_entries_end_with_their_connection() {
    for mode in MODES {
        let node = start_with(mode, |config| config.resp.max_owned_entries = 6).await;
        let (mut server, mut reader) = (Client::of(&node).await, Client::of(&node).await);
        reader.expect("HSET servers shared 1 => :1").await;
        server.expect("
            OWNED HSET servers s1 7777 => :1
            OWNED HDEL servers shared => :0
            OWNED SADD free s1 s2 => :2
            OWNED SREM free s2 => :1
            OWNED ZADD load 0.5 s1 => :1
            OWNED SET map desert => +OK
            OWNED DEL map => :1
            OWNED SET map forest => +OK
            TRACK players alice lobby => :1
            TRACK players alice s1 => :0
            TRACK players alice phone ID 2 => :1
            OWNED SADD free beyond-the-limit => -ERR
            UNTRACK players alice ID 2 => :1
        ").await;
        reader.expect("
            UNTRACK players alice => :0
            HMGET servers s1 shared => [7777 1]
            SMEMBERS free => [s1]
            ZSCORE load s1 => 0.5
            GET map => forest
        ").await;
        assert!(reader.call("PRESENCES players").await.starts_with("[[alice s1 "));

        let mut subscriber = Client::of(&node).await;
        subscriber.expect("SUBSCRIBE headcount:presence:players => [subscribe headcount:presence:players :1]").await;
        let diff = next_diff(&mut subscriber).await;
        assert!(diff["snapshot"] == true && diff["arrived"][0] == "alice" && diff["joins"]["alice"][0]["meta"] == "s1");
        server.expect("QUIT => +OK").await;
        let diff = next_diff(&mut subscriber).await;
        assert!(diff["snapshot"] == false && diff["gone"][0] == "alice" && diff["leaves"]["alice"][0]["meta"] == "s1");
        reader.eventually("EXISTS free load map", ":0").await;
        reader.eventually("HKEYS servers", "[shared]").await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_client_reclaims_its_entries_within_the_grace_period() {
    let node = start_with(RespMode::Local, |config| config.client_grace = Duration::from_secs(600)).await;
    Client::of(&node).await.expect("
        OWNED HSET servers s1 7777 => :1
        TRACK players alice s1 => :1
        TRACK players bob s1 => :1
    ").await;
    let (mut other, mut reconnected) = (Client::of(&node).await, Client::of(&node).await);
    other.call("TRACK players alice s2").await;
    reconnected.expect("
        HGET servers s1 => 7777
        RECLAIM HSET servers s1 7777 => :1
        RECLAIM TRACK players alice s1 => :0
        RECLAIM TRACK players bob s1 => :1
        UNTRACK players bob => :1
        RESET => +RESET
    ").await;
    other.eventually("EXISTS servers", ":0").await;
    assert!(other.call("PRESENCES players").await.starts_with("[[alice s2 "));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_silent_client_loses_its_entries() {
    let node = start_with(RespMode::Local, |config| {
        config.resp.liveness_timeout = Duration::from_millis(100);
        config.client_grace = Duration::from_millis(100);
    })
    .await;
    let mut silent = Client::of(&node).await;
    silent.expect("OWNED SADD free s1 => :1").await;
    Client::of(&node).await.eventually("SCARD free", ":0").await;
}
