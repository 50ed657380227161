//! `0.1.2/data`: a key of each type, a hosted match, a leaderboard and a lock. [`write`] made it.

use std::path::Path;
use std::time::Duration;

use headcount::Presence as _;
use headcount::presence::Ttl;

use super::scored_match::{Award, Match, Score};
use crate::fixtures::data_dir_with;
use crate::nodes::{TIMEOUT, builder, start};

/// Two runs of a node. The first is in the file's checkpoint and leaves, the second is in its journal and is killed.
const RUNS: [&str; 2] = ["checkpoint", "journal"];

const CENTURY_SECONDS: i64 = 100 * 365 * 24 * 3600;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_file_opens_whole() {
    let data_dir = data_dir_with("0.1.2/data");
    check(data_dir.path()).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_same_writes_survive_a_restart() {
    let data_dir = tempfile::tempdir().unwrap();
    write(data_dir.path()).await;
    check(data_dir.path()).await;
}

async fn write(data_dir: &Path) {
    for run in RUNS {
        let key = |name: &str| format!("{run}:{name}");
        let node = start(builder("a").data_dir(data_dir)).await;
        let presence = node.presence();
        presence.set(key("string"), "value").await.unwrap();
        presence
            .setex(key("expiring"), "value", CENTURY_SECONDS)
            .await
            .unwrap();
        presence.atomic().incr("runs").await.unwrap();
        presence.sadd(key("set"), ["stays", "goes"]).await.unwrap();
        presence.srem(key("set"), "goes").await.unwrap();
        presence.hincrby(key("hash"), "gold", 5).await.unwrap();
        presence.rpush(key("list"), ["one", "two"]).await.unwrap();
        presence.lpop(key("list")).await.unwrap();
        presence.owned().set(key("owned"), "value").await.unwrap();

        let matches = node.actors::<Match>("match").timeout(TIMEOUT);
        let _hosting = matches.host().await.unwrap();
        let game = matches.create(run).await.unwrap();
        game.ask(Score(3)).await.unwrap();
        game.ask(Award("alice".into())).await.unwrap();
        node.leaderboard("wins")
            .await
            .unwrap()
            .award("bob", run, 10)
            .await
            .unwrap();
        let _lock = node.lock(run).await.unwrap();

        if run == RUNS[0] {
            // A file that has grown this much is rewritten.
            presence.set("padding", "x".repeat(40_000)).await.unwrap();
            presence.del("padding").await.unwrap();
            node.save(1, TIMEOUT).await.unwrap();
            while node.stats().presence.disk_bytes > 20_000 {
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
            node.leave().await;
        } else {
            // The host takes a snapshot of the actor within a second.
            let saved = node.stats().presence.actor_saved_bytes;
            game.ask(Score(0)).await.unwrap();
            while node.stats().presence.actor_saved_bytes == saved {
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
            node.save(1, TIMEOUT).await.unwrap();
            node.clone().kill();
            node.stopped().await;
        }
    }
}

async fn check(data_dir: &Path) {
    let node = start(builder("a").data_dir(data_dir)).await;
    let presence = node.presence();
    let matches = node.actors::<Match>("match").timeout(TIMEOUT);
    let _hosting = matches.host().await.unwrap();
    let wins = node.leaderboard("wins").await.unwrap();
    let top: Vec<_> = wins
        .top(10)
        .into_iter()
        .map(|entry| (entry.player, entry.points))
        .collect();
    assert_eq!(top, [("bob".to_owned(), 20), ("alice".to_owned(), 6)]);
    assert_eq!(presence.atomic().incr("runs").await, Ok(3));
    assert_eq!(presence.get("padding").await, Ok(None));
    for run in RUNS {
        let key = |name: &str| format!("{run}:{name}");
        assert_eq!(presence.get(key("string")).await.unwrap().unwrap(), "value");
        assert!(matches!(
            presence.ttl(key("expiring")).await.unwrap(),
            Ttl::Remaining(_)
        ));
        assert_eq!(presence.smembers(key("set")).await.unwrap(), ["stays"]);
        assert_eq!(
            presence.hgetall(key("hash")).await.unwrap(),
            [("gold".into(), "5".into())]
        );
        assert_eq!(presence.lrange(key("list"), 0, -1).await.unwrap(), ["two"]);
        assert_eq!(presence.get(key("owned")).await, Ok(None));

        // The actor resumes from its snapshot, and awards that were given do not count again.
        assert_eq!(matches.get(run).ask(Score(1)).await.unwrap(), 4, "{run}");
        assert_eq!(
            matches.get(run).ask(Award("alice".into())).await.unwrap(),
            6
        );
        assert_eq!(wins.award("bob", run, 10).await, Ok(20));
        assert!(node.lock(run).await.unwrap().is_held());
    }
}
