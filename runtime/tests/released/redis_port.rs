//! The Redis port: primary mode, scripts, ephemeral entries, presences, awards, matchmaking and access control.

use headcount::channel::Received;
use headcount::config::RespMode;
use headcount::{Config, Node, NodeBuilder, Presence as _};
use serde_json::{Value, json};

use runtime_harness::resp_client::Client;
use crate::{Player, builder, config, in_time, start, until};

const POOL: &str = r#"{"name":"co-op","seats":2,"teams":1,"equal":["mode"],"overlapping":["region"],"widening":[50,25],"maxTolerance":400,"readyCheck":60000,"exclusive":true}"#;
const TICKET: &str = r#"{"players":["ann","bob"],"rating":1500,"attributes":{"mode":"raid","region":["eu","us"]},"waited":100}"#;
const SERVER: &str = r#"{"address":"127.0.0.1:7777","capacity":2,"attributes":{"region":"eu"},"matches":[],"backfill":[]}"#;

const MODES: [RespMode; 2] = [RespMode::Local, RespMode::Primary];

fn in_mode(mode: RespMode) -> impl Fn(&str) -> NodeBuilder {
    move |name| builder(name).resp("127.0.0.1:0").resp_mode(mode)
}

/// Two nodes in primary mode, a client of the primary, and a client of the other node.
async fn primary_and_other() -> ((Node, Node), Client, Client) {
    let first = start(in_mode(RespMode::Primary)("a")).await;
    let second = start(in_mode(RespMode::Primary)("b").seeds([first.me().addr.to_string()])).await;
    let nodes = (first, second);
    let (primary, mut other) = (Client::connect(nodes.0.resp_address().unwrap()).await, Client::connect(nodes.1.resp_address().unwrap()).await);
    until("a is the primary", async || other.call("INFO server").await.lines().any(|it| it == "headcount_primary:a")).await;
    (nodes, primary, other)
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

async fn eventually(client: &mut Client, command: &str, reply: &str) {
    until(&format!("{command} => {reply}"), async || client.call(command).await == reply).await;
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
async fn ephemeral_entries_end_with_their_connection() {
    for mode in MODES {
        let node = start_with(mode, |config| config.resp.max_owned_entries = 6).await;
        let (mut server, mut reader) = (Client::connect(node.resp_address().unwrap()).await, Client::connect(node.resp_address().unwrap()).await);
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

        let mut subscriber = Client::connect(node.resp_address().unwrap()).await;
        subscriber.expect("SUBSCRIBE headcount:presence:players => [subscribe headcount:presence:players :1]").await;
        let diff = next_diff(&mut subscriber).await;
        assert!(diff["snapshot"] == true && diff["arrived"][0] == "alice" && diff["joins"]["alice"][0]["meta"] == "s1");
        server.expect("QUIT => +OK").await;
        let diff = next_diff(&mut subscriber).await;
        assert!(diff["snapshot"] == false && diff["gone"][0] == "alice" && diff["leaves"]["alice"][0]["meta"] == "s1");
        eventually(&mut reader, "EXISTS free load map", ":0").await;
        eventually(&mut reader, "HKEYS servers", "[shared]").await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_award_counts_once_in_both_modes() {
    for mode in [RespMode::Local, RespMode::Primary] {
        let node = start(builder("a").resp("127.0.0.1:0").resp_mode(mode)).await;
        let mut client = Client::connect(node.resp_address().unwrap()).await;
        for (id, points, total) in [("m1", 5, ":5"), ("m1", 5, ":5"), ("m2", 2, ":7")] {
            assert_eq!(
                client.call(&format!("AWARD wins bob {id} {points}")).await,
                total
            );
        }
        client.expect("ZSCORE wins bob => 7").await;
    }
}

#[tokio::test]
async fn a_client_takes_part_in_rosters_and_channels() {
    let node = start(builder("a").resp("127.0.0.1:0")).await;
    let levels = node.channel::<Player>("levels");
    let mut messages = levels.subscribe().await.unwrap();
    let mut client = Client::connect(node.resp_address().unwrap()).await;
    let conversation = r#"
        TRACK lobby ann '{"level":7}' => :1
        PUBLISH levels '{"level":8}' => :1
        PUBLISH __headcount__:gap text => -ERR
        PUBLISH headcount:presence:lobby text => -ERR
        SUBSCRIBE levels => [subscribe levels :1]
    "#;
    client.expect(conversation).await;
    assert_eq!(
        in_time(messages.recv()).await,
        Some(Received::Message(Player { level: 8 }))
    );
    let sessions = node.roster("lobby").get("ann").await.unwrap();
    assert_eq!(sessions[0].meta, Some(Player { level: 7 }));
    levels.publish(&Player { level: 9 }).await.unwrap();
    assert_eq!(client.reply().await, r#"[message levels {"level":9}]"#);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn match_takes_a_party_from_its_queue_to_its_result_in_both_modes() {
    for mode in [RespMode::Local, RespMode::Primary] {
        let node = start(builder("a").resp("127.0.0.1:0").resp_mode(mode)).await;
        let (mut backend, mut server) = (Client::connect(node.resp_address().unwrap()).await, Client::connect(node.resp_address().unwrap()).await);
        let queue = format!("MATCH QUEUE arena t1 '{POOL}' '{TICKET}'");
        let offer = format!("MATCH OFFER arena '{SERVER}' 0");
        assert_eq!(backend.call_json("MATCH STATUS arena ann").await["state"], "idle");
        assert_eq!(backend.until_state(&queue, "queued").await["pool"], "co-op");

        let (rejected, ()) = tokio::join!(server.call_json(&offer), async {
            assert!(backend.until_state(&queue, "readyCheck").await["timeLeft"].is_u64());
            eventually(&mut backend, "MATCH ACCEPT arena ann", ":1").await;
            eventually(&mut backend, "MATCH ACCEPT arena bob", ":1").await;
        });
        let (id, status) = tokio::join!(async {
            assert!(!server.call(&format!("MATCH REJECT arena {} busy", rejected["id"])).await.starts_with('-'));
            let assignment = server.call_json(&offer).await;
            let fields = ["pool", "isBackfill", "teams"].map(|field| &assignment[field]);
            assert_eq!(json!(fields), json!(["co-op", false, [["ann", "bob"]]]));
            assert_eq!(assignment["attributes"]["mode"], "raid");
            assert_eq!([&assignment["tickets"][0]["rating"], &assignment["tickets"][0]["team"]], [1500, 0]);
            server.expect(&format!(r#"MATCH START arena {} '{{"ann":"token"}}' => :1"#, assignment["id"])).await;
            assignment["matchId"].clone()
        }, backend.until_state(&queue, "matched"));
        assert_eq!(json!([status["id"], status["address"], status["reservations"]["ann"]]), json!([id, "127.0.0.1:7777", "token"]));

        server.call(&format!("MATCH REMOVE arena {id} bob")).await;
        backend.until_state("MATCH STATUS arena bob", "idle").await;
        backend.expect(&format!("MATCH RESULT arena {id} => nil")).await;
        server.call(&format!(r#"MATCH END arena {id} '{{"score":3}}'"#)).await;
        assert_eq!(backend.until_state("MATCH STATUS arena ann", "finished").await["result"], json!({"score": 3}));
        backend.expect(&format!(r#"MATCH RESULT arena {id} => {{"score":3}}"#)).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_acl_file_restricts_its_users() {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, "user game on >game-secret ~* &* +@all -@dangerous +info +role\nuser site on >site-secret %R~scores:* +@read +@connection\n").unwrap();
    let mut config = config();
    config.resp.acl_file = Some(file.path().to_owned());
    let node = start(Node::builder("a").config(config).resp("127.0.0.1:0")).await;
    Client::connect(node.resp_address().unwrap()).await.expect("
        GET scores:ann => -NOAUTH
        AUTH game game-secret => +OK
        SET scores:ann 3 => +OK
        FLUSHALL => -NOPERM
        AUTH site site-secret => +OK
        GET scores:ann => 3
        GET gold => -NOPERM
        DEL scores:ann => -NOPERM
    ").await;
}
