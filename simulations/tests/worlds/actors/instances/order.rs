//! A caller's one-way messages are handled in order, and before its later calls, while actors move.

use std::collections::BTreeMap;
use std::time::Duration;

use futures::future::join_all;
use headcount_simulations::{World, seeds};

use crate::actors::tally::{LOG, NODES, TallyCommand, cluster, on, run_scenario, tallies};
use crate::inspect::secs;

const ACTORS: usize = 12;

/// The numbers that each actor has handled, by the actor and the caller.
fn marks() -> BTreeMap<(String, String), Vec<u64>> {
    let mut marks: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for entry in LOG.take() {
        if let ["mark", caller, number] = entry.event.split(' ').collect::<Vec<_>>()[..] {
            let key = (entry.id, caller.to_owned());
            marks.entry(key).or_default().push(number.parse().unwrap());
        }
    }
    marks
}

/// Sends numbered messages to each actor, every tenth of them as an `ask`. Each has a new handle.
fn send_numbers(world: &mut World, caller: &'static str, count: u64) {
    let node = world.node(caller);
    let sending = async move {
        let send = async |id: usize| {
            for number in 0..count {
                let tally = tallies(&node).get(id.to_string());
                let mark = TallyCommand::Mark(format!("{caller} {number}"));
                if number % 10 == 9 {
                    tally.ask(mark).await.unwrap();
                } else {
                    tally.tell(mark).unwrap();
                }
                tokio::time::sleep(Duration::from_millis(20)).await;
            }
        };
        join_all((0..ACTORS).map(send)).await;
    };
    world.on(caller, async |_| drop(tokio::task::spawn_local(sending)));
}

#[test]
#[ignore = "slow"]
fn no_message_is_overtaken_or_lost_while_a_host_leaves_and_gets_its_share_back() {
    const COUNT: u64 = 200;
    for seed in seeds(0..3) {
        run_scenario(cluster(seed), |world| {
            on(world, "n0", async |tallies| {
                let create = async |id: usize| tallies.create(id.to_string()).await.unwrap();
                join_all((0..ACTORS).map(create)).await;
            });
            let [first, second, leaver] = [0, 1, 2].map(|it| NODES[(seed as usize + it) % 3]);
            world.run_for(secs(1));
            // Messages reach the old host long after the new one has started their actor.
            world.slow_link(first, leaver, secs(1) / 10..secs(1) / 8);
            send_numbers(world, first, COUNT);
            send_numbers(world, second, COUNT);
            world.run_for(secs(1));
            world.leave(leaver);
            world.start(leaver);
            world.run_for(secs(20));
            let marks = marks();
            assert_eq!(marks.len(), 2 * ACTORS);
            for (key, numbers) in marks {
                assert_eq!(numbers, Vec::from_iter(0..COUNT), "{key:?}");
            }
        });
    }
}
