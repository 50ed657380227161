//! `0.1.3/data`: the keys of the game features and of the Redis port. Each of [`RUNS`] has left:
//!
//! - a leaderboard with summed, latest, best and infinite scores, and a player with [`AWARDS`] awards
//! - two topic histories, one limited to two messages and one to a decade, and their message ids
//! - the login of an account that is named after the run, in the format of `headcount:player:1:`
//! - a match of two teams, which `bob` has left, and which `cat` and `dan` have yet to join
//! - a failed actor with its snapshot
//! - scripts, streams, lists, a renamed key and ephemeral entries of a Redis client, and keys in the
//!   databases 1 and 15
//!
//! The first run has also enabled keyspace notifications.

use std::time::{Duration, SystemTime};

use headcount::actors::ActorError;
#[cfg(feature = "resp")]
use headcount::config::RespMode;
use headcount::node::NodeBuilder;
use headcount::pubsub::HistoryEvent;
use headcount::{Node, Presence as _};
use tempfile::TempDir;

use super::battle::{Battle, Describe, Score, Win, ranked, sorted, ticket};
use crate::fixtures::data_dir_with;
use crate::nodes::{TIMEOUT, builder, start};
#[cfg(feature = "resp")]
use runtime_harness::resp_client::Client;

/// Two runs of a node. The first is in the file's checkpoint and leaves, the second is in its journal and is killed. Each
/// has its own keys and kinds of actor.
const RUNS: [&str; 2] = ["checkpoint", "journal"];

/// The SHA-1 digests of each run's scripts: one from `SCRIPT LOAD`, and one from `EVAL`.
#[cfg(feature = "lua")]
const SCRIPTS: [[&str; 2]; 2] = [
    [
        "36552b7a0eec54025a287412a7e1dd5343fdf742",
        "0ce699489be218883828c8b2523cf523fcc1b520",
    ],
    [
        "2202ee7a2277ece746e7b8e5794c2f4bb96a9cb6",
        "41253149f2146b6aeec253b210741cae2b25575c",
    ],
];

/// More awards than a player's record holds, so that only receipts remember the first ones.
const AWARDS: i64 = 70;

/// About the longest `max_age` of a history.
const DECADE: Duration = Duration::from_hours(10 * 365 * 24);

async fn open(builder: NodeBuilder) -> (TempDir, Node) {
    let data_dir = data_dir_with("0.1.3/data");
    let node = start(builder.data_dir(data_dir.path())).await;
    (data_dir, node)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_leaderboards_continue_and_count_no_match_again() {
    let (_data_dir, node) = open(builder("a")).await;
    for run in RUNS {
        let scores = node.leaderboard(format!("{run}:scores")).await.unwrap();
        let standings = scores
            .top(100)
            .into_iter()
            .map(|it| format!("{} {} {}", it.place, it.player, it.score));
        assert_eq!(
            standings.collect::<Vec<_>>(),
            [
                "1 busy 70",
                "2 summed 3.75",
                "3 best 2.5",
                "4 latest 1.25",
                "5 infinite -inf"
            ]
        );
        for id in 0..AWARDS {
            assert_eq!(
                scores.award("busy", &id.to_string(), 1).await,
                Ok(AWARDS),
                "{run} {id}"
            );
        }
        assert_eq!(scores.award("busy", "new", 1).await, Ok(AWARDS + 1));
        assert_eq!(scores.set("latest", "m1", 9.0).await, Ok(1.25));
        assert_eq!(scores.add("summed", "m2", 9.0).await, Ok(3.75));
        assert_eq!(scores.add("summed", "new", 0.5).await, Ok(4.25));
        assert_eq!(scores.keep_best("best", "new", 2.25).await, Ok(2.5));

        // A record notes that its score was copied, so a deleted player starts from zero.
        node.presence()
            .hdel(format!("{run}:scores"), "summed")
            .await
            .unwrap();
        assert_eq!(scores.add("summed", "m1", 1.0).await, Ok(1.0));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_histories_resume_and_the_players_are_offline() {
    let (_data_dir, node) = open(builder("a")).await;
    let presence = node.presence();
    for run in RUNS {
        let id = async |name: &str| {
            String::from_utf8(
                presence
                    .get(format!("{run}:{name}-id"))
                    .await
                    .unwrap()
                    .unwrap()
                    .into(),
            )
            .unwrap()
        };
        let chat = presence.history(format!("{run}:chat"));
        chat.publish("five").await.unwrap();
        for (after, expected) in [
            ("seen", &["four", "five"][..]),
            ("trimmed", &["gap", "three", "four", "five"]),
        ] {
            let mut events = chat
                .subscribe(Some(id(after).await.parse().unwrap()))
                .await
                .unwrap();
            for expected in expected {
                match events.recv().await {
                    Some(HistoryEvent::Message(message)) => assert_eq!(message.payload, expected),
                    event => assert!(
                        matches!(event, Some(HistoryEvent::Gap)) && *expected == "gap",
                        "{event:?}"
                    ),
                }
            }
        }

        // No age limit is longer, so this message is checked only for as long as it must be kept.
        let published =
            Duration::from_millis(id("news").await.split_once('-').unwrap().0.parse().unwrap());
        if SystemTime::UNIX_EPOCH.elapsed().unwrap() + Duration::from_hours(1) < published + DECADE
        {
            assert_eq!(
                presence.history(format!("{run}:news")).recent(10).unwrap()[0].payload,
                "patch"
            );
        }
        assert_eq!(
            presence.exists(format!("headcount:player:1:{run}")).await,
            Ok(0)
        );
        let online = node.roster::<()>("online").exclusive();
        let _back = online.track(run, &()).await.unwrap();
        assert_eq!(online.get(run).await.unwrap().len(), 1);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_matches_keep_their_tickets_and_get_backfill() {
    let (_data_dir, node) = open(builder("a")).await;
    for run in RUNS {
        let battles = node.actors::<Battle>(run).timeout(TIMEOUT);
        let id = battles.matches_of("cat")[0].id().to_owned();
        let _hosting = battles.host().await.unwrap();
        let cat = battles.join(&id, "cat").await.unwrap();
        assert_eq!(cat.ask(Score(0.2)).await.map(|it| it.score), Ok(0.1 + 0.2));
        assert_eq!(cat.ask(Win(run.into())).await, Ok(1));
        let (tickets, teams) = cat.ask(Describe).await.unwrap();
        assert_eq!(sorted(teams), [["ann", "cat"], ["bob", "dan"]]);
        let dan = tickets
            .iter()
            .find(|ticket| ticket.players == ["dan"])
            .unwrap();
        assert_eq!(
            (dan.rating, &dan.attributes),
            (1300, &ticket("dan", 1300, "healer").attributes)
        );

        let found = tokio::time::timeout(
            TIMEOUT,
            ranked(&battles).submit(ticket("eve", 1150, "tank")),
        )
        .await;
        assert_eq!(found.unwrap().unwrap().id, id);
        assert_eq!(
            sorted(cat.ask(Describe).await.unwrap().1),
            [["ann", "cat"], ["dan", "eve"]]
        );
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_failed_actors_restart_from_their_snapshots() {
    let (_data_dir, node) = open(builder("a")).await;
    for run in RUNS {
        let broken = node
            .actors::<Battle>(format!("{run}-broken"))
            .timeout(TIMEOUT);
        let _hosting = broken.host().await.unwrap();
        assert!(
            matches!(&broken.failed()[..], [failed] if failed.id == "one" && failed.reason.contains("broken"))
        );
        assert!(matches!(
            broken.create("one").await,
            Err(ActorError::Failed { .. })
        ));
        assert_eq!(broken.restart("one").await, Ok(true));
        assert_eq!(
            broken.get("one").ask(Score(1.0)).await.map(|it| it.score),
            Ok(4.0)
        );
    }
}

#[cfg(feature = "resp")]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_redis_data_opens_whole_in_both_modes() {
    for mode in [RespMode::Local, RespMode::Primary] {
        let (_data_dir, node) = open(builder("a").resp("127.0.0.1:0").resp_mode(mode)).await;
        let mut listener = Client::connect(node.resp_address().unwrap()).await;
        listener
            .expect(
                "
            CONFIG GET notify-keyspace-events => [notify-keyspace-events lE]
            SUBSCRIBE __keyevent@0__:rpush => [subscribe __keyevent@0__:rpush :1]
        ",
            )
            .await;
        for run in RUNS {
            let mut client = Client::connect(node.resp_address().unwrap()).await;
            let info = client.call(&format!("XINFO STREAM {run}:log")).await;
            for field in [
                "last-generated-id 4-0",
                "max-deleted-entry-id 4-0",
                "entries-added :4",
            ] {
                assert!(info.contains(field), "{info}");
            }
            client
                .expect(&format!(
                    "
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
            "
                ))
                .await;
            assert_eq!(
                listener.reply().await,
                format!("[message __keyevent@0__:rpush {run}:jobs]")
            );
        }
    }
}

#[cfg(feature = "lua")]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_scripts_run_by_their_digests() {
    let (_data_dir, node) = open(
        builder("a")
            .resp("127.0.0.1:0")
            .resp_mode(RespMode::Primary),
    )
    .await;
    for (run, [loaded, evaluated]) in RUNS.into_iter().zip(SCRIPTS) {
        Client::connect(node.resp_address().unwrap())
            .await
            .expect(&format!(
                "
            EVALSHA {loaded} 0 => loaded in {run}
            EVALSHA {evaluated} 2 {run}:by {run}:runs => :2
        "
            ))
            .await;
    }
}
