//! A call that is no longer polled holds nothing that others wait for.

use std::pin::Pin;

use futures::FutureExt as _;
use headcount_simulations::Simulation;
use tokio::task::unconstrained;

use crate::actors::tally::run_scenario;
use crate::inspect::secs;

/// Polls a call once, which must leave it waiting.
pub(crate) fn begin<F: Future>(call: F) -> Pin<Box<F>> {
    let mut call = Box::pin(call);
    assert!(unconstrained(&mut call).now_or_never().is_none());
    call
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
