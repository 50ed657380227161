//! One whole game under random faults and operations. Its properties are the manual's promises, and
//! have only the exceptions that the manual states.
//!
//! - `setup`: the cluster and the faults of a seed; `promises`: what holds under those faults
//! - `server`: the game server; `connection`: a player's calls to it
//! - `ledger`: what the players have seen; `sides`: who was on the smaller side of a partition
//! - the features, each with its properties: `logins`, `chat`, `parties`, `matches`, `awards`,
//!   `locks`, `guilds`, `scoreboards`, and `uploads`, which fills the memory
//! - `sick_node`: the calls beside a node that is sick but not dead, also in runs of their own
//! - `baseline`: the keys that may remain; `sweep`: runs the seeds, and reports

#![allow(clippy::disallowed_methods)] // in a world, `rand` follows the seed

mod awards;
mod baseline;
mod chat;
mod connection;
mod guilds;
mod ledger;
mod locks;
mod logins;
mod matches;
mod parties;
mod promises;
mod scoreboards;
mod server;
mod setup;
mod sick_node;
mod sides;
mod sweep;
mod uploads;

use std::sync::Arc;

use headcount_cluster::platform::text;
use headcount_simulations::plan::FaultPlan;
use headcount_simulations::{Client, Failure, ServerResult, seeds};
use parking_lot::Mutex;

use self::ledger::{Counts, ledger};
use self::promises::Promises;
use self::setup::Setup;

#[test]
fn the_game_keeps_its_promises() {
    if let Some(path) = std::env::var_os("HEADCOUNT_SIMULATION_PLAN") {
        let json = text::read(path).unwrap();
        let plan = FaultPlan::from_json(&json).unwrap();
        play(Setup::new(plan.seed), &plan).unwrap();
    } else {
        sweep::run(seeds(0..3));
    }
}

/// In this seed, a side with most nodes but few voters is asked to cancel a ticket just after it has
/// marked the others Down, and before it knows that it has no majority.
#[test]
#[ignore = "slow"]
fn a_cancellation_just_after_a_partition_holds() {
    sweep::run(130_129..130_130);
}

#[test]
#[ignore = "slow"]
fn a_starved_leader_or_a_flapping_node_does_not_stall_the_others() {
    for seed in [7, 127] {
        sweep::run(seed..seed + 1);
    }
}

fn play(setup: Setup, plan: &FaultPlan) -> Result<Counts, Failure> {
    let promises = Promises::new(setup);
    let counts = Arc::<Mutex<Counts>>::default();
    let final_counts = Arc::clone(&counts);
    setup
        .simulation()
        .node(move |server| server::serve(server, setup))
        .clients(1, move |client| run_players(client, setup, promises))
        .explore()
        .always("the sides of partitions are known", sides::observe)
        .at_end("each alarm rings", guilds::check_alarms)
        .at_end("no awaited save is lost", guilds::check_saves)
        .at_end("healthy nodes confirm saves", move |_| {
            guilds::check_availability(setup);
        })
        .at_end("each error is accurate", |_| guilds::check_errors())
        .at_end("no answered call is undone", scoreboards::check)
        .at_end("every server can take the lock", locks::check)
        .at_end("a ticket has at most one match", |_| parties::check())
        .at_end("an award counts once", awards::check)
        .at_end("a battle has one winner", matches::check_winners)
        .at_end("chat arrives once or with a gap", chat::check)
        .at_end("the keys return to their baseline", baseline::check)
        .at_end("the counts are reported", move |_| {
            *final_counts.lock() = ledger(|it| it.counts.clone());
        })
        .try_replay(&plan.to_json())?;
    Ok(counts.lock().clone())
}

/// All players share a machine, because each machine costs time in every tick.
async fn run_players(client: Client, setup: Setup, promises: Promises) -> ServerResult {
    ledger(|it| it.promises = promises);
    tracing::info!("{setup:?}, {promises:?}");
    tokio::join!(
        Box::pin(logins::play(&client)),
        Box::pin(chat::play(&client)),
        parties::play(&client),
        awards::play(&client),
        locks::play(&client),
        guilds::play(&client),
        scoreboards::play(&client),
        Box::pin(uploads::play(&client, setup)),
    );
    Ok(())
}
