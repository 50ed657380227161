//! The file `data`, which [`write`] made under the release. Never write it anew.

use std::path::Path;
use std::sync::atomic::Ordering;
use std::time::{Duration, SystemTime};

use headcount::actors::ActorError;
use headcount::{HistoryEvent, Node, NodeBuilder, Presence as _, RespMode};
use tempfile::TempDir;

use super::battle::{Battle, Describe, IsBroken, Score, Win, ranked, sorted, ticket};
#[cfg(feature = "resp")]
use super::client::Client;
use super::{TIMEOUT, builder, standings, start, until};

/// Two runs of a node. The first is in the file's checkpoint and leaves, the second is in its journal and is killed. Each
/// has its own keys and kinds of actor.
const RUNS: [&str; 2] = ["checkpoint", "journal"];

/// The SHA-1 digests of each run's scripts: one from `SCRIPT LOAD`, and one from `EVAL`.
const SCRIPTS: [[&str; 2]; 2] = [
    ["36552b7a0eec54025a287412a7e1dd5343fdf742", "0ce699489be218883828c8b2523cf523fcc1b520"],
    ["2202ee7a2277ece746e7b8e5794c2f4bb96a9cb6", "41253149f2146b6aeec253b210741cae2b25575c"],
];

/// More awards than a player's record holds, so that only receipts remember the first ones.
const AWARDS: i64 = 70;

const CENTURY_SECONDS: i64 = 100 * 365 * 24 * 3600;

/// About the longest `max_age` of a history.
const DECADE: Duration = Duration::from_secs(10 * 365 * 24 * 3600);

#[cfg(feature = "lua")]
pub(super) async fn write(data_dir: &Path) {
    for run in RUNS {
        let key = |name: &str| format!("{run}:{name}");
        let node = start(builder("a").data_dir(data_dir).resp("127.0.0.1:0").resp_mode(RespMode::Primary)).await;
        let presence = node.presence();

        let scores = node.leaderboard(key("scores")).await.unwrap();
        for (for_match, score) in [("m1", 2.5), ("m2", 1.25)] {
            scores.add("summed", for_match, score).await.unwrap();
            scores.set("latest", for_match, score).await.unwrap();
            scores.keep_best("best", for_match, score).await.unwrap();
        }
        scores.set("infinite", "m1", f64::NEG_INFINITY).await.unwrap();
        // Concurrent awards share a write, which keeps the journal too short for a new checkpoint.
        for ids in [0..10, 10..AWARDS] {
            let award = async |id: i64| scores.award("busy", &id.to_string(), 1).await;
            futures::future::try_join_all(ids.map(award)).await.unwrap();
        }
        // Receipts expire after a week, which the file must outlast.
        let receipts = format!("headcount:receipts:1:{}:{}", key("scores").len(), key("scores"));
        for key in [format!("{receipts}:0"), receipts] {
            assert_eq!(presence.expire(key, CENTURY_SECONDS).await, Ok(true));
        }

        let chat = presence.history(key("chat")).max_len(2);
        presence.set(key("trimmed-id"), chat.publish("one").await.unwrap().to_string()).await.unwrap();
        chat.publish("two").await.unwrap();
        presence.set(key("seen-id"), chat.publish("three").await.unwrap().to_string()).await.unwrap();
        chat.publish("four").await.unwrap();
        let news = presence.history(key("news")).max_age(DECADE);
        presence.set(key("news-id"), news.publish("patch").await.unwrap().to_string()).await.unwrap();
        let _session = node.players().login(run, "online").await.unwrap();

        // A match of two teams, which bob has left, and which cat and dan have yet to join.
        let battles = node.actors::<Battle>(run).timeout(TIMEOUT);
        let _hosting = battles.capacity(10).host().await.unwrap();
        let pool = ranked(&battles);
        let tickets = [("ann", 1000, "healer"), ("bob", 1100, "tank"), ("cat", 1200, "tank"), ("dan", 1300, "healer")];
        let found = tickets.map(|(player, rating, role)| pool.submit(ticket(player, rating, role)));
        let id = futures::future::try_join_all(found).await.unwrap().remove(0).id;
        let ann = battles.join(&id, "ann").await.unwrap();
        drop(battles.join(&id, "bob").await.unwrap());
        until("bob has left", async || battles.matches_of("bob").is_empty()).await;
        ann.ask(Win(run.into())).await.unwrap();
        ann.ask(Score(0.1)).await.unwrap();

        // A failed actor. Its snapshot also expires after a week.
        let kind = format!("{run}-broken");
        let (broken, is_broken) = (node.actors::<Battle>(&kind).timeout(TIMEOUT), IsBroken::default());
        let _broken_hosting = broken.host_with(is_broken.clone()).await.unwrap();
        broken.create("one").await.unwrap().ask(Score(3.0)).await.unwrap();
        is_broken.store(true, Ordering::SeqCst);
        until("it has failed", async || broken.failed().len() == 1).await;
        let record = presence.hget("headcount:failed:1", format!("{kind}:one")).await.unwrap().unwrap();
        let record: serde_json::Value = serde_json::from_slice(&record).unwrap();
        let snapshot = format!("headcount:saved:1:{kind}:{}", record["creation_id"].as_str().unwrap());
        assert_eq!(presence.expire(snapshot, CENTURY_SECONDS).await, Ok(true));

        let mut client = Client::of(&node).await;
        client.call(&format!(r#"SCRIPT LOAD "return 'loaded in {run}'""#)).await;
        client.expect(&format!(r#"
            EVAL "redis.call('SET', KEYS[1], '{run}') return redis.call('INCR', KEYS[2])" 2 {run}:by {run}:runs => :1
            XADD {run}:log 1-1 event start => 1-1
            XADD {run}:log 2-0 event goal by bob => 2-0
            XADD {run}:log 3-0 event foul => 3-0
            XADD {run}:log MAXLEN 3 4-0 event end => 4-0
            XDEL {run}:log 4-0 => :1
            XADD {run}:empty MAXLEN 0 7-7 event gone => 7-7
            EXPIRE {run}:empty {CENTURY_SECONDS} => :1
            OWNED HSET {run}:servers s1 7777 => :1
            TRACK {run}:players alice s1 => :1
            MULTI => +OK
            RPUSH {run}:jobs one two three => +QUEUED
            LMOVE {run}:jobs {run}:running LEFT RIGHT => +QUEUED
            SET {run}:old value EX {CENTURY_SECONDS} => +QUEUED
            RENAME {run}:old {run}:new => +QUEUED
            SELECT 15 => +QUEUED
            ZADD {run}:laps 61.25 ann 59.75 cat => +QUEUED
            EXEC => [:3 one +OK +OK +OK :2]
            SELECT 1 => +OK
            SET {run}:new other => +OK
        "#)).await;

        if run == RUNS[0] {
            client.expect("CONFIG SET notify-keyspace-events El => +OK").await;
            // A file that has grown this much is rewritten.
            presence.set("padding", "x".repeat(100_000)).await.unwrap();
            presence.del("padding").await.unwrap();
            node.save(1, TIMEOUT).await.unwrap();
            until("the file is rewritten", async || node.stats().presence.disk_bytes < 50_000).await;
            node.leave().await;
        } else {
            node.save(1, TIMEOUT).await.unwrap();
            node.clone().kill();
            node.stopped().await;
        }
    }
}

async fn open(builder: NodeBuilder) -> (TempDir, Node) {
    let data_dir = tempfile::tempdir().unwrap();
    std::fs::create_dir(data_dir.path().join("a")).unwrap();
    std::fs::write(data_dir.path().join("a/data"), include_bytes!("data")).unwrap();
    let node = start(builder.data_dir(data_dir.path())).await;
    (data_dir, node)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_leaderboards_of_the_release_continue_and_count_no_match_again() {
    let (_data_dir, node) = open(builder("a")).await;
    for run in RUNS {
        let scores = node.leaderboard(format!("{run}:scores")).await.unwrap();
        assert_eq!(standings(&scores), ["1 busy 70", "2 summed 3.75", "3 best 2.5", "4 latest 1.25", "5 infinite -inf"]);
        for id in 0..AWARDS {
            assert_eq!(scores.award("busy", &id.to_string(), 1).await, Ok(AWARDS), "{run} {id}");
        }
        assert_eq!(scores.award("busy", "new", 1).await, Ok(AWARDS + 1));
        assert_eq!(scores.set("latest", "m1", 9.0).await, Ok(1.25));
        assert_eq!(scores.add("summed", "m2", 9.0).await, Ok(3.75));
        assert_eq!(scores.add("summed", "new", 0.5).await, Ok(4.25));
        assert_eq!(scores.keep_best("best", "new", 2.25).await, Ok(2.5));

        // A record notes that its score was copied, so a deleted player starts from zero.
        node.presence().hdel(format!("{run}:scores"), "summed").await.unwrap();
        assert_eq!(scores.add("summed", "m1", 1.0).await, Ok(1.0));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_histories_of_the_release_resume_and_its_players_are_offline() {
    let (_data_dir, node) = open(builder("a")).await;
    let presence = node.presence();
    for run in RUNS {
        let id = async |name: &str| {
            String::from_utf8(presence.get(format!("{run}:{name}-id")).await.unwrap().unwrap().into()).unwrap()
        };
        let chat = presence.history(format!("{run}:chat"));
        chat.publish("five").await.unwrap();
        for (after, expected) in [("seen", &["four", "five"][..]), ("trimmed", &["gap", "three", "four", "five"])] {
            let mut events = chat.subscribe(Some(id(after).await.parse().unwrap())).await.unwrap();
            for expected in expected {
                match events.recv().await {
                    Some(HistoryEvent::Message(message)) => assert_eq!(message.payload, expected),
                    event => assert!(matches!(event, Some(HistoryEvent::Gap)) && *expected == "gap", "{event:?}"),
                }
            }
        }

        // No age limit is longer, so this message is checked only for as long as it must be kept.
        let published = Duration::from_millis(id("news").await.split_once('-').unwrap().0.parse().unwrap());
        if SystemTime::now() + Duration::from_secs(3600) < SystemTime::UNIX_EPOCH + published + DECADE {
            assert_eq!(presence.history(format!("{run}:news")).recent(10).unwrap()[0].payload, "patch");
        }
        assert!(node.players().online(run).unwrap().is_empty());
        assert!(node.players().login(run, "back").await.unwrap().is_current());
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_matches_of_the_release_keep_their_tickets_and_get_backfill() {
    let (_data_dir, node) = open(builder("a")).await;
    for run in RUNS {
        let battles = node.actors::<Battle>(run).timeout(TIMEOUT);
        let id = battles.matches_of("cat")[0].id().to_owned();
        let _hosting = battles.host().await.unwrap();
        let cat = battles.join(&id, "cat").await.unwrap();
        assert_eq!(cat.ask(Score(0.2)).await.unwrap().score, 0.1 + 0.2);
        assert_eq!(cat.ask(Win(run.into())).await, Ok(1));
        let (tickets, teams) = cat.ask(Describe).await.unwrap();
        assert_eq!(sorted(teams), [["ann", "cat"], ["bob", "dan"]]);
        let dan = tickets.iter().find(|ticket| ticket.players == ["dan"]).unwrap();
        assert_eq!((dan.rating, &dan.attributes), (1300, &ticket("dan", 1300, "healer").attributes));

        let found = tokio::time::timeout(TIMEOUT, ranked(&battles).submit(ticket("eve", 1150, "tank"))).await;
        assert_eq!(found.unwrap().unwrap().id, id);
        assert_eq!(sorted(cat.ask(Describe).await.unwrap().1), [["ann", "cat"], ["dan", "eve"]]);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_failed_actors_of_the_release_restart_from_their_snapshots() {
    let (_data_dir, node) = open(builder("a")).await;
    for run in RUNS {
        let broken = node.actors::<Battle>(format!("{run}-broken")).timeout(TIMEOUT);
        let _hosting = broken.host().await.unwrap();
        assert!(matches!(&broken.failed()[..], [failed] if failed.id == "one" && failed.reason.contains("broken")));
        assert!(matches!(broken.create("one").await, Err(ActorError::Failed { .. })));
        assert_eq!(broken.restart("one").await, Ok(true));
        assert_eq!(broken.get("one").ask(Score(1.0)).await.unwrap().score, 4.0);
    }
}

#[cfg(feature = "resp")]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_redis_data_of_the_release_opens_whole_in_both_modes() {
    for mode in [RespMode::Local, RespMode::Primary] {
        let (_data_dir, node) = open(builder("a").resp("127.0.0.1:0").resp_mode(mode)).await;
        let mut listener = Client::of(&node).await;
        listener.expect("
            CONFIG GET notify-keyspace-events => [notify-keyspace-events lE]
            SUBSCRIBE __keyevent@0__:rpush => [subscribe __keyevent@0__:rpush :1]
        ").await;
        for run in RUNS {
            let mut client = Client::of(&node).await;
            let info = client.call(&format!("XINFO STREAM {run}:log")).await;
            for field in ["last-generated-id 4-0", "max-deleted-entry-id 4-0", "entries-added :4"] {
                assert!(info.contains(field), "{info}");
            }
            client.expect(&format!("
                MGET {run}:by {run}:runs {run}:old {run}:new => [{run} 1 nil value]
                PERSIST {run}:new => :1
                XRANGE {run}:log - + => [[2-0 [event goal by bob]] [3-0 [event foul]]]
                XADD {run}:log 4-* event next => 4-1
                TYPE {run}:empty => +stream
                XLEN {run}:empty => :0
                PERSIST {run}:empty => :1
                XADD {run}:empty 7-* event next => 7-8
                LRANGE {run}:jobs 0 -1 => [two three]
                LRANGE {run}:running 0 -1 => [one]
                RPUSH {run}:jobs four => :3
                EXISTS {run}:servers {run}:laps => :0
                PRESENCES {run}:players => []
                SELECT 1 => +OK
                GET {run}:new => other
                DBSIZE => :2
                SELECT 15 => +OK
                ZRANGE {run}:laps 0 -1 WITHSCORES => [cat 59.75 ann 61.25]
            ")).await;
            assert_eq!(listener.reply().await, format!("[message __keyevent@0__:rpush {run}:jobs]"));
        }
    }
}

#[cfg(feature = "lua")]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_scripts_of_the_release_run_by_their_digests() {
    let (_data_dir, node) = open(builder("a").resp("127.0.0.1:0").resp_mode(RespMode::Primary)).await;
    for (run, [loaded, evaluated]) in RUNS.into_iter().zip(SCRIPTS) {
        Client::of(&node).await.expect(&format!("
            EVALSHA {loaded} 0 => loaded in {run}
            EVALSHA {evaluated} 2 {run}:by {run}:runs => :2
        ")).await;
    }
}
