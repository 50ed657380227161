//! Leaderboard ranks, and idempotent awards.

use std::collections::{BTreeSet, VecDeque};
use std::ops::Range;

use futures::future::join_all;
use headcount::players::LeaderboardEntry;
use headcount::{Error, Node, Presence as _, Watching as _};
use headcount_simulations::{Simulation, World};
use rand::RngExt as _;
use tokio::time::{sleep, timeout};

use super::tally::{NODES, TallyCommand, ask, cluster, create, run_default, run_scenario};
use crate::actors::split_brain::{PROCEED_TIME, proceeding};
use crate::inspect::{field, secs};
use crate::membership::log::{capture_warnings, warnings_with};
use crate::tasks::{spawn, wait_for_task};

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
                assert!(top.iter().all(|entry| entry.place == better(entry) + 1));
                let at = top.iter().position(|entry| entry.player == player);
                let mut lowest_first = top.clone();
                lowest_first.sort_by_key(|entry| entry.points);
                for entry in &mut lowest_first {
                    entry.place = 1 + top.iter().filter(|it| it.points < entry.points).count();
                }
                let reversed = wins.clone().lowest_first();
                assert_eq!(reversed.top(usize::MAX), lowest_first);
                let neighbours = reversed.around(&player, 1);
                assert_eq!(neighbours.is_empty(), at.is_none());
                assert!(neighbours.iter().all(|entry| lowest_first.contains(entry)));
                assert_eq!(wins.among(top.iter().map(|entry| &entry.player)), top);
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

#[test]
fn a_retry_adds_nothing_after_more_awards_than_the_record_holds() {
    run_default(|world| {
        for node in NODES {
            let task = spawn(world, node, async |node| {
                let wins = node.leaderboard("wins").await.unwrap();
                for id in 0..=64 {
                    wins.award("ann", &id.to_string(), 1).await.unwrap();
                }
            });
            wait_for_task(world, task);
            assert_eq!(field(world, node, "wins", "ann").unwrap(), "65");
        }
    });
}

/// Awards ann one point for each match at once, retrying after errors as an actor does.
async fn award_all(node: Node, matches: Range<u32>) {
    let wins = node.leaderboard("wins").await.unwrap();
    let award = async |id: u32| {
        while let Err(error) = wins.award("ann", &id.to_string(), 1).await {
            assert!(matches!(error, Error::TryAgain(_) | Error::OutcomeUnknown));
        }
    };
    join_all(matches.map(award)).await;
}

fn run_awards(world: &mut World, node: &str, matches: Range<u32>) {
    let task = spawn(world, node, async |node| award_all(node, matches).await);
    wait_for_task(world, task);
}

#[track_caller]
fn assert_points(world: &mut World, expected: u32) {
    world.run_for(secs(1));
    for node in world.running() {
        let points = field(world, node, "wins", "ann");
        assert_eq!(points, Some(expected.to_string()), "on {node}");
    }
}

fn keys(world: &World, prefix: &str) -> BTreeSet<Vec<u8>> {
    let entries = world.read("n0", async |presence| {
        let mut watch = presence.watch_prefix(prefix).await.unwrap();
        watch.current().unwrap()
    });
    entries.iter().map(|entry| entry.key.to_vec()).collect()
}

#[test]
fn more_concurrent_awards_than_a_batch_holds_count_once_each() {
    run_default(|world| {
        let award = async |node| award_all(node, 0..1024).await;
        for task in NODES.map(|node| spawn(world, node, award)) {
            wait_for_task(world, task);
        }
        assert_points(world, 1024);
        run_awards(world, "n1", 0..3000);
        assert_points(world, 3000);
    });
}

#[test]
fn at_a_thousand_awards_a_second_no_node_starves() {
    run_scenario(cluster(1), |world| {
        let mut tasks = VecDeque::new();
        let start = world.now();
        for round in 0..100 {
            for (at, node) in (0..).zip(NODES) {
                let first = (round * 3 + at) * 10;
                let award = async move |node| award_all(node, first..first + 10).await;
                tasks.push_back((world.now(), spawn(world, node, award)));
            }
            let next_round = start + secs(3) / 100 * (round + 1);
            world.run_for(next_round.saturating_sub(world.now()));
            tasks.retain(|(_, task)| !task.is_finished());
            let waited = tasks.front().map(|(at, _)| world.now().abs_diff(*at));
            assert!(waited < Some(secs(2)), "round {round}");
        }
        assert_eq!(world.now(), start + secs(3), "3,000 awards in 3 s");
        for (_, task) in tasks {
            wait_for_task(world, task);
        }
        assert_points(world, 3000);
        assert!(keys(world, "headcount:turns:").is_empty());
    });
}

/// One of the victims is the leader. The slow link keeps the victim's receipts from the
/// node that retries.
#[test]
#[ignore = "slow"]
fn awards_that_a_crash_interrupts_at_any_step_count_once_when_retried() {
    for (at, victim) in NODES.into_iter().enumerate() {
        let retrier = NODES[(at + 1) % 3];
        run_scenario(cluster(1), |world| {
            let mut total = 0;
            for delay_ms in (0..300).step_by(60) {
                world.slow_link(victim, retrier, secs(1) / 10..secs(1) / 5);
                for first in [total, total + 100] {
                    let award = async move |node| award_all(node, first..first + 100).await;
                    drop(spawn(world, victim, award));
                    world.run_for(secs(delay_ms) / 1000);
                }
                world.crash(victim);
                run_awards(world, retrier, total + 200..total + 300);
                run_awards(world, retrier, total..total + 200);
                total += 300;
                assert_points(world, total);
                world.heal();
                world.start(victim);
                world.settle();
            }
        });
    }
}

#[test]
fn a_node_that_lacks_the_receipts_of_an_evicted_match_waits_for_them() {
    for (first, second) in [("n0", "n1"), ("n1", "n2"), ("n2", "n0")] {
        run_default(|world| {
            world.slow_link(first, second, secs(2) / 5..secs(2) / 5);
            run_awards(world, first, 0..64);
            run_awards(world, first, 64..128);
            run_awards(world, second, 0..64);
            world.heal();
            assert_points(world, 128);
        });
    }
}

#[test]
fn a_cancelled_award_leaves_the_hash_equal_to_the_record() {
    run_default(|world| {
        for node in NODES {
            let task = spawn(world, node, async |node| {
                let wins = node.leaderboard("wins").await.unwrap();
                for ms in (0..60).step_by(5) {
                    let id = format!("{} {ms}", node.me().node);
                    drop(timeout(secs(ms) / 1000, wins.award("ann", &id, 1)).await);
                    sleep(secs(1) / 4).await;
                    let visible = wins.place("ann").map_or(0, |ann| ann.points);
                    assert_eq!(wins.award("ann", "none", 0).await, Ok(visible));
                }
            });
            wait_for_task(world, task);
        }
    });
}

/// Awards a point with the record that release 0.1.2 stores, which has no trailer and no receipts.
async fn award_with_old_record(node: &Node, id: u32) {
    let presence = node.presence();
    let key = "headcount:awarded:1:4:wins:ann";
    let hash = xxhash_rust::xxh3::xxh3_64(id.to_string().as_bytes()).to_le_bytes();
    let mut is_counted = false;
    loop {
        let record = presence.get(key).await.unwrap();
        let old = record.as_deref();
        let (sum, recent) = old.unwrap_or(&[0; 8]).as_chunks().0.split_first().unwrap();
        let sum = i64::from_le_bytes(*sum);
        if is_counted || recent.contains(&hash) {
            let sum = sum.to_string();
            presence.shared().batch(|writer| {
                let pair = [b"ann", sum.as_bytes()];
                writer.copy_award_total(b"wins", pair).unwrap();
            });
            if presence.compare_and_set(key, old, old).await.unwrap() {
                return;
            }
        } else {
            let head = [(sum + 1).to_le_bytes(), hash];
            let new = [&head, &recent[..recent.len().min(63)]].concat().concat();
            let swap = presence.compare_and_set(key, old, Some(&new));
            is_counted = swap.await.unwrap();
        }
        sleep(secs(1) / 1000).await;
    }
}

#[test]
fn an_old_record_continues_and_its_matches_count_once() {
    run_default(|world| {
        let stored = spawn(world, "n0", async |node| {
            for id in 1000..1070 {
                award_with_old_record(&node, id).await;
            }
        });
        wait_for_task(world, stored);
        for first in [0, 100, 200] {
            run_awards(world, "n1", first..first + 100);
        }
        run_awards(world, "n2", 0..300);
        assert_points(world, 370);
        // Evicting the matches of the old record has written their receipts.
        run_awards(world, "n2", 300..400);
        run_awards(world, "n1", 1050..1070);
        assert_points(world, 470);
    });
}

fn run_alone(scenario: impl FnOnce(&mut World) + Send) {
    run_scenario(Simulation::new(1).nodes(1).tick(secs(1) / 5), scenario);
}

#[test]
fn receipts_are_kept_for_fifteen_minutes_and_then_deleted() {
    run_alone(|world| {
        run_awards(world, "n0", 0..100);
        run_awards(world, "n0", 100..200);
        for minute in 1..=16 {
            run_awards(world, "n0", 0..1);
            assert_points(world, 199 + minute);
            world.run_for(secs(60));
            run_awards(world, "n0", 199 + minute..200 + minute);
        }
        assert_eq!(keys(world, "headcount:receipts:").len(), 1 + 16);
        // The record still lists the player's latest matches.
        run_awards(world, "n0", 199..216);
        assert_points(world, 216);
        run_awards(world, "n0", 0..1);
        assert_points(world, 217);
    });
}

#[test]
fn receipts_outlast_a_shutdown_of_a_day_and_expire_after_a_week() {
    const DAY_MS: i64 = 24 * 3600 * 1000;
    let simulation = Simulation::new(1).nodes(1).tick(secs(1) / 5);
    let simulation = simulation.configure(|config| config.data_dir = Some("data".into()));
    run_scenario(simulation, |world| {
        let restart_on_day = |world: &mut World, day: i64| {
            world.run_for(secs(3));
            world.crash("n0");
            world.set_clock("n0", day * DAY_MS);
            world.start("n0");
        };
        run_awards(world, "n0", 0..100);
        restart_on_day(world, 1);
        run_awards(world, "n0", 100..200);
        run_awards(world, "n0", 0..100);
        assert_points(world, 200);
        restart_on_day(world, 9);
        assert!(keys(world, "headcount:receipts:").is_empty());
    });
}

#[test]
fn removing_a_player_forgets_only_that_player_s_matches() {
    for count in [63, 200] {
        run_alone(|world| {
            let node = world.node("n0");
            world.on("n0", async move |_| {
                let wins = node.leaderboard("wins").await.unwrap();
                for id in 0..count {
                    wins.award("ann", &id.to_string(), 1).await.unwrap();
                    wins.award("bob", &id.to_string(), 1).await.unwrap();
                }
                wins.remove("ann").await.unwrap();
                assert_eq!(wins.award("bob", "0", 1).await, Ok(count.into()));
            });
            run_awards(world, "n0", 1000..1064);
            run_awards(world, "n0", 0..count);
            assert_points(world, 64 + count);
        });
    }
}

#[test]
fn an_award_that_overflows_fails_alone() {
    run_alone(|world| {
        let node = world.node("n0");
        world.on("n0", async move |_| {
            let wins = node.leaderboard("wins").await.unwrap();
            let awards = [("a", i64::MAX - 1), ("b", 2), ("c", 1)];
            let totals = join_all(awards.map(|(id, points)| wins.award("ann", id, points))).await;
            assert_eq!(totals, [Ok(i64::MAX), Err(Error::Overflow), Ok(i64::MAX)]);
        });
    });
}

#[test]
fn batches_fit_into_small_limits() {
    let simulation = Simulation::new(1).nodes(1).configure(|config| {
        config.limits.max_value_bytes = 1024;
        config.limits.max_arguments = 50;
    });
    run_scenario(simulation, |world| {
        run_awards(world, "n0", 0..128);
        run_awards(world, "n0", 0..300);
        assert_points(world, 300);
    });
}

#[test]
fn an_award_on_a_node_that_has_left_fails() {
    run_default(|world| {
        let task = spawn(world, "n0", async |node| node.leaderboard("wins").await);
        let wins = wait_for_task(world, task).unwrap();
        world.leave("n0");
        let total = world.on("n1", async move |_| wins.award("ann", "a", 1).await);
        assert_eq!(total, Err(Error::Closed));
    });
}

#[test]
fn the_best_latest_or_summed_score_is_kept_once_for_each_match() {
    run_default(|world| {
        for node in NODES {
            let task = spawn(world, node, async |node| {
                let high = node.leaderboard("scores").await.unwrap();
                let low = high.clone().lowest_first();
                for (id, score) in [("a", 61.25), ("b", 59.5), ("c", 70.0), ("d", 60.75)] {
                    high.keep_best("highest", id, -score).await.unwrap();
                    low.keep_best("lowest", id, score).await.unwrap();
                    high.add("sum", id, score).await.unwrap();
                    high.set("latest", id, score).await.unwrap();
                }
                assert_eq!(high.set("latest", "a", 61.25).await, Ok(60.75));
                assert_eq!(high.award("sum", "e", 1).await, Ok(253));
                low.among(["sum", "nobody", "highest", "latest", "lowest", "sum"])
            });
            let entries = wait_for_task(world, task);
            let ranks: Vec<_> = entries
                .iter()
                .map(|it| (it.place, &*it.player, it.score))
                .collect();
            let expected = [
                (1, "highest", -59.5),
                (2, "lowest", 59.5),
                (3, "latest", 60.75),
                (4, "sum", 252.5),
            ];
            assert_eq!(ranks, expected, "on {node}");
        }
    });
}

#[test]
fn nan_is_refused_as_a_score_and_as_a_sum() {
    run_alone(|world| {
        let node = world.node("n0");
        world.on("n0", async move |presence| {
            let wins = node.leaderboard("wins").await.unwrap();
            assert_eq!(wins.add("ann", "a", f64::NAN).await, Err(Error::NotANumber));
            assert_eq!(wins.set("ann", "a", f64::NAN).await, Err(Error::NotANumber));
            assert_eq!(
                wins.keep_best("ann", "a", f64::NAN).await,
                Err(Error::NotANumber)
            );
            presence.hset("wins", "bob", "nan").await.unwrap();
            assert_eq!(wins.players(), 0);
            assert_eq!(wins.add("ann", "a", f64::INFINITY).await, Ok(f64::INFINITY));
            assert_eq!(
                wins.add("ann", "b", f64::NEG_INFINITY).await,
                Err(Error::NotANumber)
            );
            assert_eq!(wins.set("ann", "b", 1.0).await, Ok(1.0));
        });
    });
}

#[test]
fn a_deleted_leaderboard_or_player_starts_from_zero() {
    run_default(|world| {
        for (at, node) in NODES.into_iter().enumerate() {
            run_awards(world, node, 0..100);
            assert_points(world, 100);
            let task = spawn(world, NODES[(at + 1) % 3], async move |node| {
                let presence = node.presence();
                let deleted = if at == 0 {
                    presence.hdel("wins", "ann").await
                } else {
                    presence.del("wins").await
                };
                assert_eq!(deleted, Ok(1));
                // The same matches count again, also after the record is full.
                award_all(node.clone(), 100..164).await;
                award_all(node, 0..10).await;
                assert_eq!(presence.hget("wins", "ann").await.unwrap().unwrap(), "74");
                presence.del("wins").await.unwrap();
            });
            wait_for_task(world, task);
            world.run_for(secs(1) / 10);
        }
    });
}

#[test]
fn an_ended_season_leaves_no_keys_and_a_running_one_keeps_its_own() {
    run_default(|world| {
        let task = spawn(world, "n1", async |node| {
            for key in ["daily", "weekly", "trimmed"] {
                let board = node.leaderboard(key).await.unwrap();
                let award = async |id: u32| board.award(&format!("p:{id}"), "a", 1).await.unwrap();
                join_all((0..200).map(award)).await;
            }
            award_with_old_record(&node, 0).await;
            let presence = node.presence();
            presence.expire("daily", 1).await.unwrap();
            presence.del(["weekly", "wins"]).await.unwrap();
            let players: Vec<_> = (1..200).map(|id| format!("p:{id}")).collect();
            presence.hdel("trimmed", &players[..]).await.unwrap();
        });
        wait_for_task(world, task);
        world.crash("n1");
        world.run_for(secs(6));
        let mut left = keys(world, "headcount:awarded:");
        left.extend(keys(world, "headcount:receipts:"));
        let left: Vec<_> = left
            .iter()
            .map(|key| String::from_utf8_lossy(key))
            .collect();
        let expected = [
            "headcount:awarded:1:7:trimmed:p:0",
            "headcount:receipts:1:7:trimmed",
            "headcount:receipts:1:7:trimmed:0",
        ];
        assert_eq!(left, expected);
    });
}

/// A record whose field has not arrived yet looks like that of a deleted player.
#[test]
fn a_field_that_replicates_slowly_is_not_mistaken_for_a_deletion() {
    for (first, second) in [("n0", "n1"), ("n1", "n2"), ("n2", "n0")] {
        run_default(|world| {
            world.slow_link(first, second, secs(3) / 5..secs(3) / 5);
            for node in [first, second] {
                let task = spawn(world, node, async move |it| {
                    let wins = it.leaderboard("wins").await.unwrap();
                    let award = async |id: u32| wins.award(&id.to_string(), node, 1).await;
                    join_all((0..20).map(award)).await
                });
                let total = if node == first { 1 } else { 2 };
                assert_eq!(wait_for_task(world, task), vec![Ok(total); 20]);
            }
        });
    }
}

#[test]
fn first_awards_that_a_crash_interrupts_count_once_when_retried() {
    run_scenario(cluster(1), |world| {
        let players = || (0..40).map(|id: u64| (id, id.to_string()));
        drop(spawn(world, "n0", async move |node| {
            let wins = node.leaderboard("wins").await.unwrap();
            let award = async |(id, player): (u64, String)| {
                sleep(secs(id) / 100).await;
                wins.award(&player, "a", 1).await
            };
            join_all(players().map(award)).await;
        }));
        for peer in ["n1", "n2"] {
            world.slow_link("n0", peer, secs(1) / 20..secs(1) / 20);
        }
        world.run_for(secs(2) / 5);
        world.crash("n0");
        world.run_for(secs(5));
        let task = spawn(world, "n1", async move |node| {
            let wins = node.leaderboard("wins").await.unwrap();
            for (_, player) in players() {
                wins.award(&player, "b", 2).await.unwrap();
                assert_eq!(wins.award(&player, "a", 1).await, Ok(3), "{player}");
            }
        });
        wait_for_task(world, task);
    });
}

#[test]
fn the_sum_of_an_old_record_continues_with_fractions() {
    run_default(|world| {
        let task = spawn(world, "n0", async |node| {
            for id in 0..3 {
                award_with_old_record(&node, id).await;
            }
            sleep(secs(3)).await;
            let wins = node.leaderboard("wins").await.unwrap();
            assert_eq!(wins.award("ann", "2", 1).await, Ok(3));
            assert_eq!(wins.add("ann", "3", 0.75).await, Ok(3.75));
            assert_eq!(wins.add("ann", "3", 0.75).await, Ok(3.75));
        });
        wait_for_task(world, task);
    });
}

#[test]
fn a_deleted_score_stays_deleted_while_a_member_has_no_link() {
    run_default(|world| {
        run_awards(world, "n1", 0..3);
        world.crash("n2");
        // The restarted node joins through n0, and n1 learns of it only by gossip.
        world.reject_tcp("n1", "n2");
        world.reject_tcp("n2", "n1");
        world.boot("n2");
        for round in 0..20 {
            let task = spawn(world, "n1", async move |node| {
                node.presence().del("wins").await.unwrap();
                let wins = node.leaderboard("wins").await.unwrap();
                wins.award("ann", &format!("r{round}"), 1).await
            });
            assert_eq!(wait_for_task(world, task), Ok(1));
        }
    });
}

#[test]
fn a_score_that_is_written_after_a_deletion_does_not_regain_the_old_sum() {
    run_default(|world| {
        for (at, node) in NODES.into_iter().enumerate() {
            run_awards(world, "n0", 100..150);
            world.run_for(secs(1) / 10);
            let task = spawn(world, node, async move |node| {
                let presence = node.presence();
                presence.del("wins").await.unwrap();
                match at {
                    0 => drop(presence.hset("wins", "ann", 7).await.unwrap()),
                    1 => drop(presence.hincrby("wins", "ann", 7).await.unwrap()),
                    _ => drop(presence.atomic().hincrby("wins", "ann", 7).await.unwrap()),
                }
                award_all(node, 0..1).await;
            });
            wait_for_task(world, task);
            assert_points(world, 8);
        }
    });
}

#[test]
fn an_award_continues_from_a_score_that_was_written_directly_and_still_counts_once() {
    run_default(|world| {
        run_awards(world, "n0", 0..3);
        for (at, node) in (0..).zip(NODES) {
            world.on(node, async move |presence| match at {
                0 => drop(presence.hset("wins", "ann", 100).await.unwrap()),
                1 => assert_eq!(presence.hincrby("wins", "ann", 99).await, Ok(200)),
                _ => assert_eq!(presence.atomic().hincrby("wins", "ann", 99).await, Ok(300)),
            });
            let corrected = 100 * (at + 1);
            world.run_for(secs(1));
            run_awards(world, "n1", 0..3 + at);
            assert_points(world, corrected);
            run_awards(world, "n2", 0..4 + at);
            assert_points(world, corrected + 1);
        }
    });
}

#[test]
#[ignore = "slow"]
fn awards_on_both_sides_of_a_partition_are_reported_once() {
    capture_warnings();
    run_scenario(proceeding(cluster(1)), |world| {
        let warnings = || warnings_with(r#"for "ann" on the leaderboard "wins""#).len();
        for (id, node) in (0..).zip(NODES) {
            run_awards(world, node, id..id + 1);
        }
        world.partition(&["n0"], &["n1", "n2"]);
        world.run_for(PROCEED_TIME);
        run_awards(world, "n0", 3..4);
        run_awards(world, "n1", 4..5);
        assert_eq!(warnings(), 0);
        world.heal();
        world.run_for(secs(30));
        assert_eq!(warnings(), NODES.len());
    });
}

#[test]
fn without_a_leader_an_award_fails_at_once_and_counts_when_it_is_repeated_after_the_heal() {
    run_default(|world| {
        run_awards(world, "n2", 0..1);
        world.partition(&["n2"], &["n0", "n1"]);
        world.run_for(secs(5));
        let award = async |node: Node| {
            node.leaderboard("wins")
                .await?
                .award("ann", "late", 1)
                .await
        };
        let refused = spawn(world, "n2", award);
        world.until("the refusal", secs(1) / 10, |_| refused.is_finished());
        let refused = wait_for_task(world, refused);
        assert!(matches!(refused, Err(Error::TryAgain(_))), "{refused:?}");
        crate::actors::guild::heal(world);
        let repeated = spawn(world, "n2", award);
        assert_eq!(wait_for_task(world, repeated), Ok(2));
    });
}

#[test]
fn empty_players_and_match_ids_are_refused() {
    run_alone(|world| {
        let task = spawn(world, "n0", async |node| {
            let wins = node.leaderboard("wins").await.unwrap();
            [
                wins.award("", "m", 1).await.err(),
                wins.keep_best("ann", "", 1.0).await.err(),
            ]
        });
        let expected = ["player name", "match id"].map(|what| Some(Error::EmptyName { what }));
        assert_eq!(wait_for_task(world, task), expected);
    });
}
