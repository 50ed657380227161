//! Awards that are concurrent with the deletion of their leaderboard.

use futures::future::join_all;
use headcount::Presence as _;
use headcount_simulations::World;
use tokio::time::sleep;

use super::tally::{NODES, cluster, run_default, run_scenario};
use crate::inspect::secs;
use crate::tasks::{spawn, wait_for_task};

const PLAYERS: u32 = 60;

/// Awards points to one player after another, within 0.6 s. Returns their totals.
fn award_all(world: &mut World, node: &str, for_match: &'static str, points: i64) -> Vec<i64> {
    let task = spawn(world, node, async move |node| {
        let wins = node.leaderboard("wins").await.unwrap();
        let award = async |player: u32| {
            sleep(player * secs(1) / 100).await;
            wins.award(&player.to_string(), for_match, points)
                .await
                .unwrap()
        };
        join_all((0..PLAYERS).map(award)).await
    });
    wait_for_task(world, task)
}

fn points(world: &mut World, node: &str) -> Vec<i64> {
    let task = spawn(world, node, async |node| {
        node.leaderboard("wins").await.unwrap().top(usize::MAX)
    });
    wait_for_task(world, task)
        .iter()
        .map(|it| it.points)
        .collect()
}

#[test]
#[ignore = "slow"]
fn no_old_score_survives_a_deletion_and_no_new_one_is_lost() {
    for awards_again in [false, true] {
        run_scenario(cluster(1), |world| {
            award_all(world, "n0", "old", 900);
            world.slow_link("n0", "n1", secs(1) / 20..secs(1) / 20);
            let deletion = spawn(world, "n1", async |node| {
                sleep(secs(3) / 10).await;
                node.presence().del("wins").await.unwrap();
            });
            let mut totals = award_all(world, "n0", "concurrent", 1);
            wait_for_task(world, deletion);
            assert!(totals.contains(&901) && totals.contains(&1));
            if awards_again {
                let expected: Vec<_> = totals.iter().map(|it| 10 + i64::from(*it == 1)).collect();
                totals = award_all(world, "n2", "new", 10);
                assert_eq!(totals, expected);
            }
            totals.retain(|total| (1..900).contains(total));
            totals.sort_by_key(|total| -total);
            world.run_for(secs(5) / 2);
            for node in NODES {
                assert_eq!(points(world, node), totals, "on {node}");
            }
        });
    }
}

#[test]
fn a_deletion_on_each_side_of_a_partition_spares_the_new_season() {
    run_default(|world| {
        award_all(world, "n0", "old", 900);
        world.partition(&["n0", "n1"], &["n2"]);
        for node in ["n0", "n2"] {
            world.on(node, async |presence| presence.del("wins").await.unwrap());
            world.run_for(secs(3));
        }
        award_all(world, "n0", "new", 1);
        world.heal();
        world.run_for(secs(15));
        assert_eq!(points(world, "n2"), [1; PLAYERS as usize]);
    });
}

#[test]
fn a_deleted_season_can_be_restored_with_its_records() {
    run_default(|world| {
        award_all(world, "n0", "old", 900);
        world.node("n0").presence().shared().batch(|writer| {
            let keys = ["wins", "headcount:awarded:1:4:wins:0"].map(str::as_bytes);
            let backup = keys.map(|key| (key, writer.dump(key).unwrap()));
            writer.del(&keys[..1]).unwrap();
            for (key, dump) in backup {
                writer.load(key, &dump, true).unwrap();
            }
        });
        world.run_for(secs(5));
        assert_eq!(points(world, "n1"), [900; PLAYERS as usize]);
    });
}

#[test]
#[ignore = "slow"]
fn scores_that_are_written_back_after_a_deletion_stay() {
    run_default(|world| {
        for command in ["RENAME", "COPY", "ZUNIONSTORE", "HSET"] {
            award_all(world, "n0", "old", 900);
            world.run_for(secs(1) / 10);
            // The other nodes see each step alone.
            let presence = world.node("n1").presence();
            presence
                .shared()
                .batch(|writer| writer.rename_key(b"wins", b"old"))
                .unwrap();
            world.run_for(secs(1) / 10);
            let players = (0..PLAYERS).map(|it| it.to_string());
            let scores: Vec<_> = players
                .map(|it| (it.as_bytes().into(), b"900"[..].into()))
                .collect();
            let written = presence.batch(|writer, owner| match command {
                "RENAME" => writer.rename_key(b"old", b"wins"),
                "COPY" => writer.copy_key(b"old", b"wins"),
                "ZUNIONSTORE" => writer.store_sorted_set(b"wins", &scores),
                _ => scores.iter().try_for_each(|(player, score)| {
                    writer.hset(owner, b"wins", &[player, score]).map(drop)
                }),
            });
            written.unwrap();
            world.run_for(secs(4));
            assert_eq!(
                award_all(world, "n2", "new", 1),
                [901; PLAYERS as usize],
                "{command}"
            );
            world.run_for(secs(3));
            assert_eq!(points(world, "n0"), [901; PLAYERS as usize], "{command}");
            world.on("n0", async |presence| presence.del("wins").await.unwrap());
        }
    });
}

#[test]
fn scores_that_are_written_while_the_old_records_are_deleted_stay() {
    run_scenario(cluster(1), |world| {
        award_all(world, "n0", "old", 900);
        for (from, to) in [("n0", "n1"), ("n1", "n2"), ("n2", "n0")] {
            world.slow_link(from, to, secs(1) / 20..secs(1) / 20);
        }
        world.on("n0", async |presence| {
            presence.del("wins").await.unwrap();
            sleep(secs(2)).await;
            for player in 0..PLAYERS {
                presence.hset("wins", player, 450).await.unwrap();
                sleep(secs(1) / 40).await;
            }
        });
        world.run_for(secs(4));
        assert_eq!(points(world, "n1"), [450; PLAYERS as usize]);
    });
}
