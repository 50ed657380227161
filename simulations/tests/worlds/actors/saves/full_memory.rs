//! What must work at `max_memory_bytes`, so that a game can free memory.

use headcount::{Error, Presence as _};
use headcount_simulations::World;

use crate::actors::guild::{
    Order, cluster, create, event_count, guilds, host_of, order, other_than, pad, try_order,
};
use crate::actors::instances::sleep::wait_for_sleep;
use crate::actors::tally::run_scenario;
use crate::inspect::secs;

pub(crate) const LIMIT_BYTES: usize = 1 << 20;

fn run(nodes: usize, scenario: impl FnOnce(&mut World) + Send) {
    let simulation = cluster::<true>(1, nodes).configure(move |config| {
        config.limits.max_memory_bytes = LIMIT_BYTES;
    });
    run_scenario(simulation, scenario);
}

pub(crate) fn fill_memory(world: &mut World) {
    world.on("n0", async |presence| {
        presence
            .set("ballast", vec![0_u8; LIMIT_BYTES])
            .await
            .unwrap();
        let refused = presence.set("more", 1).await;
        assert!(matches!(refused, Err(Error::OutOfMemory { .. })));
    });
    world.run_for(secs(1));
}

fn key_count(world: &World) -> usize {
    world.node("n0").stats().presence.keys
}

#[test]
#[ignore = "slow"]
fn sleepers_get_their_alarms_answer_and_end() {
    for nodes in [1, 3, 4] {
        run(nodes, |world| {
            create(world, "n0", "a");
            order(world, "n0", "a", Order::SetAlarm(secs(9), secs(1)));
            wait_for_sleep(world);
            fill_memory(world);
            assert_eq!(event_count("a alarm"), 0);
            world.until("the alarm", secs(6), |_| event_count("a alarm done") == 1);
            wait_for_sleep(world);
            assert_eq!(order(world, "n0", "a", Order::Read).alarms, 1);

            order(world, "n0", "a", Order::SetAlarm(secs(60), secs(1)));
            order(world, "n0", "a", Order::AddAndWait(1));
            assert!(!pad(world, "n0", "a", 1025));
            let grown = try_order(world, "n0", "a", Order::AddAndWait(10)).unwrap();
            assert!(grown.unwrap_err().contains("max_memory_bytes"));

            let keys = key_count(world);
            order(world, "n0", "a", Order::Stop);
            world.run_for(secs(1));
            assert_eq!(key_count(world), keys - 2, "its claim and its snapshot");
        });
    }
}

#[test]
fn an_actor_restarts_moves_and_fails_over_but_none_is_created() {
    run(3, |world| {
        let host = create(world, "n0", "a");
        order(world, "n0", "a", Order::AddAndWait(1));
        fill_memory(world);
        try_order(world, "n0", "a", Order::Panic).unwrap_err();
        order(world, "n0", "a", Order::AddAndWait(1));

        world.leave(&host);
        let caller = other_than(world, &[]);
        order(world, &caller, "a", Order::AddAndWait(1));
        world.crash(&host_of(world, &caller, "a"));
        let caller = other_than(world, &[]);
        assert_eq!(order(world, &caller, "a", Order::Read).gold, 3);

        let guilds = guilds::<true>(&world.node(&caller)).timeout(secs(1));
        let refused = world.on(&caller, async move |_| {
            guilds.create("b").await.unwrap_err()
        });
        assert!(refused.to_string().contains("max_memory_bytes"));
    });
}

#[test]
fn a_state_that_has_grown_a_little_survives_a_crash_but_cannot_keep_growing() {
    for (padding, growth) in [(0, 1024), (40_000, 10_000)] {
        run(3, |world| {
            let host = create(world, "n0", "a");
            let caller = other_than(world, &[&host]);
            let save = |world: &mut World, padding| {
                let is_saved = pad(world, &caller, "a", padding);
                let confirmed = try_order(world, &caller, "a", Order::AddAndWait(1)).unwrap();
                assert_eq!(is_saved, confirmed.is_ok());
                confirmed
            };
            save(world, padding).unwrap();
            fill_memory(world);
            save(world, padding + growth / 2).unwrap();
            let refused = save(world, padding + growth + 30).unwrap_err();
            assert!(refused.contains("max_memory_bytes"));
            save(world, padding + growth).unwrap();
            world.crash(&host);
            assert_eq!(order(world, &caller, "a", Order::Read).gold, 4);
        });
    }
}

#[test]
fn a_job_under_a_lock_deletes_a_leaderboard_with_its_records() {
    const PLAYERS: usize = 30;
    run(2, |world| {
        let node = world.node("n0");
        let wins = world.on("n0", async move |_| {
            let wins = node.leaderboard("wins").await.unwrap();
            for player in 0..PLAYERS {
                wins.award(&player.to_string(), "a", 1).await.unwrap();
            }
            wins
        });
        fill_memory(world);
        let keys = key_count(world);
        let node = world.node("n0");
        world.on("n0", async move |presence| {
            let refused = wins.award("0", "b", 1).await;
            assert!(matches!(refused, Err(Error::OutOfMemory { .. })));
            let _lock = node.lock("cleanup").await.unwrap();
            presence.del("wins").await.unwrap();
        });
        world.until("the records are deleted", secs(6), |world| {
            key_count(world) < keys - PLAYERS
        });
    });
}
