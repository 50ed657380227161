//! Leaderboard ranks, and idempotent awards.

use futures::future::join_all;
use headcount::{Error, LeaderboardEntry, Node, Presence as _};
use rand::RngExt as _;

use super::tally::{NODES, TallyCommand, ask, create, run_default, spawn, wait_for_task};
use crate::inspect::{field, secs};

#[test]
fn a_leaderboard_agrees_with_a_sorted_hash_after_each_write() {
    run_default(|world| {
        let node = world.node("n0");
        world.on("n0", async move |presence| {
            presence.hset("wins", "early", 2).await.unwrap();
            let (wins, mut rng) = (node.leaderboard("wins").await.unwrap(), rand::rng());
            for _ in 0..1000 {
                let player = rng.random_range(0..30).to_string();
                match rng.random_range(0..200) {
                    0 => drop(presence.del("wins").await),
                    1..10 => drop(presence.hset("wins", &player, "no number").await),
                    10..30 => wins.remove(&player).await.unwrap(),
                    _ => drop(
                        presence
                            .hincrby("wins", &player, rng.random_range(-3..4))
                            .await,
                    ),
                }
                let text = |bytes: &[u8]| String::from_utf8(bytes.to_vec()).unwrap();
                let fields = presence.hgetall("wins").await.unwrap().into_iter();
                let mut sorted: Vec<(i64, String)> = fields
                    .filter_map(|(name, points)| {
                        Some((-text(&points).parse::<i64>().ok()?, text(&name)))
                    })
                    .collect();
                sorted.sort();
                let top = wins.top(usize::MAX);
                assert_eq!(
                    top.iter()
                        .map(|it| (-it.points, it.player.clone()))
                        .collect::<Vec<_>>(),
                    sorted
                );
                let better = |than: &LeaderboardEntry| {
                    top.iter()
                        .filter(|other| other.points > than.points)
                        .count()
                };
                assert!(top.iter().all(|ranked| ranked.place == better(ranked) + 1));
                let at = top.iter().position(|ranked| ranked.player == player);
                assert_eq!(wins.place(&player), at.map(|at| top[at].clone()));
                assert_eq!(
                    wins.around(&player, 2),
                    top[at.map_or(0..0, |at| at.saturating_sub(2)..wins.players().min(at + 3))]
                );
            }
            presence.set("string", 1).await.unwrap();
            assert!(matches!(
                node.leaderboard("string").await,
                Err(Error::WrongType { .. })
            ));
        });
    });
}

#[test]
fn all_nodes_award_the_same_matches_at_once_and_each_counts_once() {
    run_default(|world| {
        let award = async |node: Node| {
            let wins = node.leaderboard("wins").await.unwrap();
            join_all(
                (0..10).map(async |id| wins.award("ann", &id.to_string(), 1 << id).await.unwrap()),
            )
            .await;
            wins
        };
        let leaderboards = NODES
            .map(|node| spawn(world, node, award))
            .map(|task| wait_for_task(world, task));
        world.run_for(secs(1));
        assert_eq!(leaderboards.map(|wins| wins.top(1)[0].points), [1023; 3]);
    });
}

#[test]
fn a_match_that_moves_between_its_award_and_its_snapshot_counts_once() {
    run_default(|world| {
        let [host, other, _] = create(world, "a");
        ask(world, other, "a", TallyCommand::Award).unwrap();
        world.crash(host);
        world.run_for(secs(1));
        ask(world, other, "a", TallyCommand::Award).unwrap();
        assert_eq!(field(world, other, "wins", "ann").unwrap(), "3");
    });
}
