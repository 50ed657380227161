//! Idle actors that sleep, durable alarms, and the epochs of an id that is created again.

use std::time::Duration;

use headcount::Presence as _;
use headcount::actors::Update;
use headcount_simulations::{World, seeds};

use crate::actors::guild::{
    IDLE_TIMEOUT, Order, cluster, create, event_count, guilds, host_of, order, other_than,
    persistent, running_nodes,
};
use crate::actors::split_brain::{PROCEED_TIME, proceeding};
use crate::actors::tally::run_scenario;
use crate::inspect::secs;

const NO_WORK: Duration = Duration::ZERO;

fn actor_count(world: &World) -> usize {
    let count = |node: &&str| world.node(node).stats().presence.actors;
    world.running().iter().map(count).sum()
}

#[track_caller]
pub(crate) fn wait_for_sleep(world: &mut World) {
    world.until("the actor sleeps", IDLE_TIMEOUT + secs(3), |world| {
        actor_count(world) == 0
    });
    world.run_for(secs(1) / 2);
}

#[test]
fn an_idle_actor_sleeps_and_each_kind_of_call_wakes_it_on_any_host() {
    run_scenario(cluster::<true>(1, 4), |world| {
        create(world, "n0", "a");
        let guild = guilds::<true>(&world.node("n0")).get("a");
        let followed = guild.clone();
        let mut updates = world.on("n0", async move |_| followed.follow().await.unwrap());
        for _ in 0..3 {
            order(world, "n1", "a", Order::Add(1));
            world.run_for(IDLE_TIMEOUT / 2);
        }
        assert_eq!(event_count("a started"), 1);
        wait_for_sleep(world);
        create(world, "n2", "a");
        assert_eq!(actor_count(world), 0, "`create` does not wake it");

        world.on("n0", async move |_| {
            guild.tell(Order::Add(10)).unwrap();
            guild.tell(Order::Add(100)).unwrap();
        });
        world.run_for(secs(1));
        let received = world.on("n0", async move |_| {
            std::iter::from_fn(|| updates.try_recv().ok()).collect::<Vec<_>>()
        });
        assert_eq!(received, [1, 2, 3, 13, 113].map(Update::Event));
        wait_for_sleep(world);

        let host = host_of(world, "n0", "a");
        world.crash(&host);
        world.run_for(secs(2));
        assert_eq!(actor_count(world), 0, "a failover does not wake it");
        let caller = other_than(world, &[]);
        assert_eq!(order(world, &caller, "a", Order::Read).gold, 113);
        assert_eq!(event_count("a started"), 3);
    });
}

#[test]
#[ignore = "slow"]
fn calls_that_meet_an_actor_as_it_falls_asleep_are_handled_once() {
    run_scenario(cluster::<true>(1, 3), |world| {
        let ids: Vec<String> = (0..100).map(|id| id.to_string()).collect();
        let guilds = guilds::<true>(&world.node("n0"));
        let totals = world.on("n0", async move |_| {
            let play = async |(index, id): (usize, &String)| {
                let guild = guilds.create(id).await.unwrap();
                for _ in 0..2 {
                    let spread = Duration::from_millis(index as u64 * 13);
                    tokio::time::sleep(IDLE_TIMEOUT + spread).await;
                    guild.tell(Order::Add(1)).unwrap();
                    guild.ask(Order::Add(10)).await.unwrap().unwrap();
                }
                tokio::time::sleep(secs(1)).await;
                guild.ask(Order::Read).await.unwrap().unwrap().gold
            };
            futures::future::join_all(ids.iter().enumerate().map(play)).await
        });
        assert_eq!(totals, [22; 100]);
        assert!((0..100).any(|id| event_count(&format!("{id} started")) > 1));
    });
}

#[test]
fn a_tell_through_another_type_than_the_host_s_wakes_an_actor_on_the_same_node() {
    run_scenario(cluster::<true>(1, 1), |world| {
        create(world, "n0", "a");
        wait_for_sleep(world);
        let guild = guilds::<false>(&world.node("n0")).timeout(secs(1)).get("a");
        let state = world.on("n0", async move |_| {
            guild.tell(Order::Add(1)).unwrap();
            guild.ask(Order::Read).await.unwrap()
        });
        assert_eq!(state.unwrap().gold, 1);
    });
}

#[test]
#[ignore = "slow"]
fn no_call_overtakes_a_tell_to_an_actor_that_sleeps_or_is_falling_asleep() {
    run_scenario(cluster::<true>(1, 3), |world| {
        // After the rebalancing, many actors are not on their preferred host.
        world.leave("n2");
        let guilds = guilds::<true>(&world.node("n0"));
        let all = world.on("n0", async move |_| {
            let create = async |id: u32| guilds.create(id.to_string()).await.unwrap();
            futures::future::join_all((0..250).map(create)).await
        });
        world.start("n2");
        let awake = all.clone();
        world.on("n0", async move |_| {
            for _ in 0..4 {
                tokio::time::sleep(IDLE_TIMEOUT / 2).await;
                futures::future::join_all(awake.iter().map(|it| it.ask(Order::Read))).await;
            }
        });
        let starts = || (0..250).map(|id| event_count(&format!("{id} started")));
        let before: Vec<_> = starts().collect();
        world.run_for(IDLE_TIMEOUT * 7 / 8);
        world.slow_link("n0", "n1", secs(1) / 10..secs(1) / 10);
        world.on("n0", async move |_| {
            let plays = (0..).zip(all).map(async |(index, guild)| {
                tokio::time::sleep(index * secs(1) / 80).await;
                let starts = || event_count(&format!("{index} started"));
                let before = starts();
                guild.tell(Order::Add(1)).unwrap();
                tokio::time::sleep(index % 3 * secs(1) / 20).await;
                guild.tell(Order::Add(10)).unwrap();
                let state = guild.ask(Order::Read).await.unwrap().unwrap();
                let starts = starts() - before;
                assert_eq!(state.gold, 11, "{starts} starts of the actor {index}");
            });
            futures::future::join_all(plays).await;
        });
        let woken = starts()
            .zip(before)
            .filter(|(now, then)| now > then)
            .count();
        assert!(
            (1..250).contains(&woken),
            "the calls must span the moment of falling asleep: {woken}"
        );
    });
}

#[test]
#[ignore = "slow"]
fn an_actor_stays_awake_with_a_seat_and_keeps_its_state_if_it_sleeps_during_a_partition() {
    run_scenario(proceeding(cluster::<true>(1, 3)), |world| {
        let host = create(world, "n0", "a");
        let handle = guilds::<true>(&world.node(&host));
        let seat = world.on(&host, async move |_| handle.join("a", "ann").await.unwrap());
        world.run_for(3 * IDLE_TIMEOUT);
        assert_eq!((actor_count(world), event_count("a started")), (1, 1));

        let lone = other_than(world, &[&host]);
        let other = other_than(world, &[&host, &lone]);
        world.partition(&[&lone], &[&host, &other]);
        world.run_for(secs(4));
        world.on(&host, async move |_| drop(seat));
        order(world, &host, "a", Order::AddAndWait(5));
        world.run_for(PROCEED_TIME);
        world.heal();
        world.until("the actor sleeps", secs(45), |world| {
            actor_count(world) == 0
        });
        assert_eq!(order(world, &lone, "a", Order::Read).gold, 5);
    });
}

#[test]
fn an_alarm_is_replaced_cancelled_and_delivered_on_time_to_a_sleeper_whose_host_is_gone() {
    run_scenario(cluster::<true>(1, 3), |world| {
        for id in ["a", "cancelled", "distant"] {
            create(world, "n0", id);
            order(world, "n0", id, Order::SetAlarm(secs(2), NO_WORK));
        }
        order(world, "n0", "cancelled", Order::CancelAlarm);
        order(
            world,
            "n0",
            "distant",
            Order::SetAlarm(Duration::MAX, NO_WORK),
        );
        order(world, "n0", "a", Order::SetAlarm(secs(15), NO_WORK));
        let due_at = world.now() + secs(15);
        wait_for_sleep(world);
        let host = host_of(world, "n0", "a");
        world.crash(&host);
        world.until("the alarm", secs(15), |_| event_count("a alarm") == 1);
        assert!(world.now().abs_diff(due_at) < secs(1) / 2);
        wait_for_sleep(world);
        let caller = other_than(world, &[]);
        let alarms =
            ["a", "cancelled", "distant"].map(|id| order(world, &caller, id, Order::Read).alarms);
        assert_eq!(alarms, [1, 0, 0]);
    });
}

#[test]
#[ignore = "slow"]
fn an_alarm_survives_a_move_and_is_repeated_if_its_host_crashes_in_the_handler() {
    for seed in seeds(0..2) {
        run_scenario(
            cluster::<false>(seed, 3 + 3 * (seed as usize % 2)),
            |world| {
                let host = create(world, "n0", "a");
                order(world, "n0", "a", Order::SetAlarm(secs(5), secs(3)));
                world.leave(&host);
                world.until("the alarm", secs(6), |_| event_count("a alarm") == 1);
                world.run_for(secs(2));
                let host = host_of(world, &other_than(world, &[]), "a");
                world.crash(&host);
                world.until("the repeat", secs(15), |_| event_count("a alarm done") == 1);
                world.run_for(secs(1));
                let caller = other_than(world, &[]);
                let host = host_of(world, &caller, "a");
                if world.running().len() > 1 {
                    world.crash(&host);
                }
                let caller = other_than(world, &[]);
                assert_eq!(order(world, &caller, "a", Order::Read).alarms, 1);
                assert_eq!(event_count("a alarm"), 2);
            },
        );
    }
}

#[test]
#[ignore = "slow"]
fn alarms_that_came_due_during_a_full_shutdown_are_delivered() {
    run_scenario(persistent(cluster::<true>(1, 4)), |world| {
        for (id, delay) in [("asleep", 20), ("awake", 10)] {
            wait_for_sleep(world);
            create(world, "n0", id);
            order(world, "n0", id, Order::SetAlarm(secs(delay), NO_WORK));
        }
        world.run_for(secs(1));
        for node in running_nodes(world) {
            world.power_off(&node);
        }
        world.run_for(secs(30));
        world.start_all();
        world.run_for(secs(12));
        assert_eq!(
            ["asleep alarm done", "awake alarm done"].map(event_count),
            [1, 1]
        );
    });
}

#[test]
fn an_id_that_is_created_again_continues_above_its_epochs_and_a_new_id_starts_at_1() {
    run_scenario(cluster::<false>(1, 3), |world| {
        let mut epochs = Vec::new();
        for caller in ["n0", "n1", "n2"] {
            let host = create(world, caller, "a");
            epochs.push(order(world, caller, "a", Order::ReadEpoch).gold);
            world.leave(&host);
            world.start(&host);
            epochs.push(order(world, caller, "a", Order::ReadEpoch).gold);
            order(world, caller, "a", Order::Stop);
        }
        assert!(
            epochs[0] == 1 && epochs.is_sorted_by(|a, b| a < b),
            "{epochs:?}"
        );
        create(world, "n0", "b");
        assert_eq!(order(world, "n0", "b", Order::ReadEpoch).gold, 1);
    });
}

#[test]
fn beyond_the_limit_of_epoch_records_ids_share_a_floor() {
    run_scenario(cluster::<false>(1, 1), |world| {
        let key = "headcount:epochs:1:guild";
        world.on("n0", async move |presence| {
            for id in 0..100_000 {
                presence.hset(key, id, 1).await.unwrap();
            }
        });
        let epochs = ["a", "a", "b"].map(|id| {
            create(world, "n0", id);
            let epoch = order(world, "n0", id, Order::ReadEpoch).gold;
            order(world, "n0", id, Order::Stop);
            epoch
        });
        assert_eq!(epochs, [1, 3, 5]);
        let sizes = world.read("n0", async |presence| {
            let floors = presence.scard("headcount:epoch_floor:1:guild").await;
            (presence.hlen(key).await, floors)
        });
        assert_eq!(sizes, (Ok(100_000), Ok(1)));
    });
}
