//! Actors that all nodes call, while one node at a time is killed, paused, partitioned or
//! restarted.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::rc::Rc;

use futures::future::join_all;
use headcount::HomeRequires::{Any, Majority};
use headcount::actors::ActorError;
use headcount_simulations::{World, seeds};
use rand::rngs::SmallRng;
use rand::seq::SliceRandom as _;
use rand::{RngExt as _, SeedableRng as _};
use tokio::time::sleep;

use super::tally::{
    LOG, NODES, TallyCommand, active_hosts, ask, assert_single_instance, cluster, create,
    run_scenario, spawn, tallies,
};
use crate::inspect::secs;

const IDS: [&str; 5] = ["a", "b", "c", "d", "e"];

type Outcomes = Rc<RefCell<Vec<(String, Result<u64, ActorError>)>>>;

fn keep_asking(world: &mut World, node: &str, outcomes: &Outcomes) {
    let outcomes = Rc::clone(outcomes);
    spawn(world, node, async move |node| {
        let ask = async |id| {
            for _ in 0..1000 {
                let token = rand::random::<u64>().to_string();
                let outcome = tallies(&node)
                    .timeout(secs(3))
                    .get(id)
                    .ask(TallyCommand::Mark(token.clone()))
                    .await;
                outcomes
                    .borrow_mut()
                    .push((format!("mark {token}"), outcome));
                sleep(secs(1) / 3).await;
            }
        };
        join_all(IDS.map(ask)).await;
    });
}

#[test]
fn one_instance_runs_at_a_time_and_each_error_is_accurate() {
    for seed in seeds(0..3) {
        // Without `majority`, a partition allows two instances.
        let (requires, has_partitions) =
            [(Majority, true), (Any, false), (Any, true)][seed as usize % 3];
        run_scenario(cluster(seed, requires), |world| {
            let (mut rng, mut nodes, outcomes) =
                (SmallRng::seed_from_u64(seed), NODES, Outcomes::default());
            for id in IDS {
                create(world, id);
            }
            for node in NODES {
                keep_asking(world, node, &outcomes);
            }
            for _ in 0..5 {
                world.run_for(rng.random_range(secs(1)..secs(6)));
                nodes.shuffle(&mut rng);
                let (node, fault) = (
                    nodes[0],
                    rng.random_range(0..if has_partitions { 6 } else { 4 }),
                );
                match fault {
                    0 => world.crash(node),
                    1 => world.power_off(node),
                    2 => drop(world.leave(node)),
                    3 => world.pause(node),
                    _ => world.partition(&[node], &nodes[1..]),
                }
                world.run_for(rng.random_range(secs(0)..secs(12)));
                match fault {
                    0..3 => {
                        world.start(node);
                        keep_asking(world, node, &outcomes);
                    }
                    3 => world.resume(node),
                    _ => world.heal(),
                }
            }
            world.run_for(secs(12));
            for id in IDS {
                assert_eq!(active_hosts(world, id).len(), 1, "{id}");
                ask(world, "n0", id, TallyCommand::Read).unwrap();
            }
            if requires == Majority || !has_partitions {
                assert_single_instance();
            }
            let mut handled = BTreeSet::new();
            for entry in LOG
                .take()
                .into_iter()
                .filter(|entry| entry.event.starts_with("mark"))
            {
                assert!(handled.insert(entry.event.clone()), "twice: {entry:?}");
            }
            for (token, outcome) in outcomes.take() {
                assert!(
                    !matches!(outcome, Err(ActorError::NoSuchActor { .. })),
                    "{outcome:?}"
                );
                let is_unknown = outcome
                    .as_ref()
                    .is_err_and(ActorError::may_have_been_handled);
                assert!(
                    is_unknown || handled.contains(&token) == outcome.is_ok(),
                    "{outcome:?}"
                );
            }
        });
    }
}
