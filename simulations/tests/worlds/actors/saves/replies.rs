//! The reply of a handler that has called `save` waits for a copy of the snapshot.

use std::time::Duration;

use futures::future::join_all;
use headcount::actors::ActorError;
use headcount_simulations::{World, seeds};

use crate::actors::guild::{Order, cluster, create, guilds, host_of, order, other_than, try_order};
use crate::actors::tally::{self, TallyCommand, log_count, run_default, run_scenario};
use crate::inspect::secs;

/// Runs `fault` on the host in the instant after the last of several replies.
fn assert_answered_calls_survive(seed: u64, nodes: usize, fault: fn(&mut World, &str)) {
    run_scenario(cluster::<false>(seed, nodes), |world| {
        let host = create(world, "n0", "a");
        let other = other_than(world, &[&host]);
        let caller = if seed.is_multiple_of(2) {
            &host
        } else {
            &other
        };
        let calls = 1 + seed % 5;
        for _ in 0..calls {
            order(world, caller, "a", Order::Add(1));
        }
        fault(world, &host);
        world.run_for(secs(7));
        assert_eq!(order(world, &other, "a", Order::Read).gold, calls);
    });
}

#[test]
fn a_crash_undoes_no_answered_call() {
    for seed in seeds(0..2) {
        assert_answered_calls_survive(seed, 3, |world, host| world.crash(host));
    }
}

#[test]
#[ignore = "slow"]
fn neither_a_crash_nor_a_power_loss_undoes_an_answered_call_with_or_without_backup_nodes() {
    for seed in seeds(0..4) {
        for nodes in [3, 5] {
            assert_answered_calls_survive(seed, nodes, |world, host| world.crash(host));
            assert_answered_calls_survive(seed, nodes, |world, host| world.power_off(host));
        }
    }
}

#[test]
#[ignore = "slow"]
fn a_host_that_is_cut_off_answers_reads_but_no_call_that_saves() {
    for nodes in [3, 5] {
        run_scenario(cluster::<false>(1, nodes), |world| {
            let host = create(world, "n0", "a");
            order(world, &host, "a", Order::Add(1));
            let mut others = world.running();
            others.retain(|it| *it != host);
            let others: Vec<String> = others.into_iter().map(str::to_owned).collect();
            world.partition(
                &[&host],
                &others.iter().map(String::as_str).collect::<Vec<_>>(),
            );
            assert_eq!(order(world, &host, "a", Order::Read).gold, 1);
            let reply = try_order(world, &host, "a", Order::Add(10));
            assert!(
                matches!(reply, Err(ActorError::Unknown { .. })),
                "{reply:?}"
            );
            assert_eq!(order(world, &others[0], "a", Order::Read).gold, 1);
        });
    }
}

#[test]
#[ignore = "slow"]
fn a_paused_node_delays_at_most_the_first_reply() {
    for nodes in [3, 5] {
        for paused in 0..nodes {
            run_scenario(cluster::<false>(1, nodes), |world| {
                let (host, paused) = (create(world, "n0", "a"), format!("n{paused}"));
                if host == paused {
                    return;
                }
                world.pause(&paused);
                order(world, &host, "a", Order::Add(1));
                let start = world.now();
                for _ in 0..5 {
                    order(world, &host, "a", Order::Add(1));
                }
                assert!(world.now() < start + Duration::from_millis(500));
                assert_eq!(host_of(world, &host, "a"), host);
            });
        }
    }
}

#[test]
fn a_single_node_answers_without_a_wait() {
    run_scenario(cluster::<false>(1, 1), |world| {
        create(world, "n0", "a");
        let guild = guilds::<false>(&world.node("n0")).get("a");
        let waited = world.on("n0", async move |_| {
            let start = tokio::time::Instant::now();
            for _ in 0..5 {
                guild.ask(Order::Add(1)).await.unwrap().unwrap();
            }
            start.elapsed()
        });
        assert_eq!(waited, Duration::ZERO);
    });
}

#[test]
fn waiting_calls_share_snapshots_and_one_way_messages_keep_their_pace() {
    run_default(|world| {
        let [_, caller, _] = tally::create(world, "a");
        let before = log_count("save");
        tally::on(world, caller, async |tallies| {
            let tally = tallies.get("a");
            let replies = join_all((0..200).map(|_| tally.ask(TallyCommand::Add(1)))).await;
            assert!(replies.iter().all(Result::is_ok));
        });
        let after_calls = log_count("save");
        assert!((1..=10).contains(&(after_calls - before)));
        tally::on(world, caller, async |tallies| {
            for _ in 0..100 {
                tallies.get("a").tell(TallyCommand::Add(1)).unwrap();
                tokio::time::sleep(secs(1) / 50).await;
            }
        });
        assert!((1..=2).contains(&(log_count("save") - after_calls)));
    });
}
