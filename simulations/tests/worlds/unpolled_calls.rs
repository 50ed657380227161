//! A call that is no longer polled holds nothing that others wait for.

use std::pin::Pin;

use futures::FutureExt as _;
use headcount::requests::RequestError;
use headcount::{Bytes, Presence as _};
use headcount_simulations::Simulation;
use tokio::task::unconstrained;
use tokio::time::sleep;

use crate::actors::tally::{TallyCommand, run_scenario, tallies};
use crate::inspect::secs;

/// Polls a call once, which must leave it waiting.
pub(crate) fn begin<F: Future>(call: F) -> Pin<Box<F>> {
    let mut call = Box::pin(call);
    assert!(unconstrained(&mut call).now_or_never().is_none());
    call
}

#[test]
fn a_host_serves_its_actors_and_pools_although_its_start_is_not_polled() {
    run_scenario(Simulation::new(1), |world| {
        let tallies = tallies(&world.node("n0"));
        world.on("n0", async move |_| {
            let unpolled = begin(tallies.host());
            sleep(secs(1)).await;
            let tally = tallies.create("a").await.unwrap();
            assert_eq!(tally.ask(TallyCommand::Add(1)).await, Ok(1));
            tallies.pool("solo", 1).queue("ann", 0).await.unwrap();
            let _hosting = unpolled.await.unwrap();
        });
    });
}

#[test]
fn an_unpolled_pop_takes_no_element_after_its_timeout() {
    run_scenario(Simulation::new(1), |world| {
        world.on("n0", async |presence| {
            let unpolled = begin(presence.blpop("jobs", secs(1)));
            sleep(secs(2)).await;
            let waiting = begin(presence.blpop("jobs", secs(1)));
            presence.rpush("jobs", "one").await.unwrap();
            assert_eq!(waiting.await, Ok(Some(("jobs".into(), "one".into()))));
            assert_eq!(unpolled.await, Ok(None));
        });
    });
}

#[test]
fn unpolled_requests_count_towards_the_limit_only_until_their_timeout() {
    let simulation = Simulation::new(1).configure(|config| config.limits.max_open_requests = 2);
    run_scenario(simulation, |world| {
        let requests = world.node("n0").requests().timeout(secs(2));
        world.on("n0", async move |_| {
            let silent = requests.serve_bytes("silent", |_| std::future::pending::<Bytes>());
            let _silent = silent.await.unwrap();
            let _prompt = requests
                .serve_bytes("prompt", async |_| "hi")
                .await
                .unwrap();
            let ask = |name| requests.ask_bytes("n0", name, "");
            let unpolled = [begin(ask("silent")), begin(ask("silent"))];
            sleep(secs(1)).await;
            assert!(matches!(
                ask("prompt").await,
                Err(RequestError::TooManyOpen { .. })
            ));
            sleep(secs(1)).await;
            assert_eq!(ask("prompt").await.unwrap(), "hi");
            for call in unpolled {
                assert!(matches!(call.await, Err(RequestError::DeadlineOver { .. })));
            }
        });
    });
}

#[test]
fn unpolled_saves_do_not_fill_the_queue_of_the_disk() {
    const QUEUE_LENGTH: usize = 16_384;
    let simulation = Simulation::new(1).configure(|config| config.data_dir = Some("data".into()));
    run_scenario(simulation, |world| {
        let node = world.node("n0");
        world.on("n0", async move |_| {
            let save = || node.save(1, secs(5));
            let _unpolled: Vec<_> = (0..2 * QUEUE_LENGTH).map(|_| begin(save())).collect();
            save().await.unwrap();
        });
    });
}
