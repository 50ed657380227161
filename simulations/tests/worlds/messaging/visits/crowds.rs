//! The work that many sessions cause, counted instead of timed.

use std::time::Duration;

use futures::future::{join_all, try_join_all};
use headcount::roster::Guard;
use headcount::{DisconnectReason, Node};
use headcount_simulations::{Simulation, World, with_state};

use crate::inspect::secs;
use crate::tasks::{spawn, wait_for_task};

const WINDOW: Duration = Duration::from_secs(5);

#[cfg(debug_assertions)]
#[test]
fn logins_and_drops_under_one_key_take_linear_work_beside_a_handler() {
    use headcount_presence::internal::visited_entries;

    let work = |logins: usize| {
        Simulation::new(0).nodes(1).run(|world| {
            world.start_all();
            let visiting = spawn(world, "n0", async move |node| {
                let lobby = node
                    .roster::<()>("lobby")
                    .reconnect_window(WINDOW)
                    .report_offline();
                let _events = lobby.offline(secs(1)).await.unwrap();
                tokio::time::sleep(secs(1)).await;
                let (before, mut guards) = (visited_entries(), Vec::new());
                for _ in 0..logins {
                    guards.push(lobby.track("guest", &()).await.unwrap());
                    tokio::task::yield_now().await;
                }
                while guards.pop().is_some() {
                    tokio::task::yield_now().await;
                }
                visited_entries() - before
            });
            wait_for_task(world, visiting)
        })
    };
    let (few, many) = (work(400), work(4_000));
    assert!(few > 0 && many < 15 * few, "{few} and {many}");
}

#[test]
fn the_loss_of_a_server_takes_two_writes_for_each_session_however_many_nodes_remain() {
    const PLAYERS: usize = 2_000;
    let survivors = ["n1", "n2", "n3", "n4"];
    let simulation = Simulation::new(0).nodes(5).tick(Duration::from_millis(20));
    let simulation = simulation.node(async |server| {
        server.node().ready().await?;
        let mut events = server
            .node()
            .roster::<u32>("lobby")
            .offline(secs(1))
            .await?;
        while let Some(event) = events.recv().await {
            assert_eq!(event.meta(), Some(7));
            with_state(|reported: &mut usize| *reported += 1);
            event.ack().await?;
        }
        Ok(())
    });
    simulation.run(|world| {
        world.start_all();
        let crowd = spawn(world, "n0", async |node| {
            let lobby = node
                .roster::<u32>("lobby")
                .reconnect_window(WINDOW)
                .report_offline();
            try_join_all((0..PLAYERS).map(|it| lobby.track(it.to_string(), &7))).await
        });
        let _crowd = wait_for_task(world, crowd).unwrap();
        world.settle();
        let writes = |world: &World| {
            survivors
                .map(|it| world.node(it).stats().presence.local_ops)
                .iter()
                .sum::<u64>()
        };
        let before = writes(world);
        world.crash("n0");
        world.run_for(WINDOW + secs(15));
        assert_eq!(with_state(|reported: &mut usize| *reported), PLAYERS);
        let writes = writes(world) - before;
        assert!(writes < 2 * PLAYERS as u64 + 200, "{writes}");
    });
}

/// Prints how long the calls take in virtual time, with 2 ms of latency and 100 Mbit/s.
#[test]
#[ignore = "it tracks 20,000 players"]
fn twenty_thousand_players_log_in_again_and_are_kicked_beside_a_paused_server() {
    const PLAYERS: usize = 20_000;
    let (latency, names) = (Duration::from_millis(2), ["n0", "n1", "n2", "n3"]);
    let simulation = Simulation::of(names)
        .tick(latency)
        .latency(latency..latency);
    let simulation =
        (names.into_iter()).fold(simulation, |it, node| it.bandwidth(node, 12_500_000));
    let online = |node: &Node| {
        node.roster::<()>("online")
            .reconnect_window(WINDOW)
            .exclusive()
    };
    simulation.run(|world| {
        world.start_all();
        world.pause("n3");
        let log_in = |world: &mut World, node| {
            let began_at = world.now();
            let crowd = spawn(world, node, async move |node| {
                let online = online(&node);
                try_join_all((0..PLAYERS).map(|it| online.track(it.to_string(), &()))).await
            });
            let guards = wait_for_task(world, crowd).unwrap();
            println!(
                "the logins on {node} took {:?}",
                world.now().saturating_sub(began_at)
            );
            guards
        };
        let all_end = |world: &mut World, node, guards: Vec<Guard<()>>, reason| {
            let ending = spawn(world, node, async move |_| {
                join_all(guards.iter().map(Guard::ended)).await
            });
            assert!(wait_for_task(world, ending).iter().all(|it| *it == reason));
        };
        let (first, second) = (log_in(world, "n0"), log_in(world, "n1"));
        all_end(world, "n0", first, DisconnectReason::Replaced);
        let began_at = world.now();
        let kicking = spawn(world, "n2", async move |node| {
            let online = online(&node);
            try_join_all((0..PLAYERS).map(|it| online.kick(it.to_string()))).await
        });
        wait_for_task(world, kicking).unwrap();
        all_end(world, "n1", second, DisconnectReason::Requested);
        println!("the kicks took {:?}", world.now().saturating_sub(began_at));
    });
}
