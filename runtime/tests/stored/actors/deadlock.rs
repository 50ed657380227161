//! `0.1.6/waits.json`: the ephemeral entries of a deadlock, in which `ann` waits for `bob`, `bob` for
//! `cat`, and `cat` for `ann`.

use std::fs;
use std::sync::Arc;
use std::time::Duration;

use actix::prelude::*;
use headcount::Presence as _;
use headcount::actors::{Calls, Here, Hosted};
use headcount_simulations::{Simulation, World};
use serde::{Deserialize, Serialize};
use tempfile::NamedTempFile;
use tracing::Level;

use crate::fixtures::read_json;

const IDS: [&str; 3] = ["ann", "bob", "cat"];
const SECOND: Duration = Duration::from_secs(1);

struct Relay(Here<Self>);

/// Calls the next of these actors, and handles nothing else meanwhile. The last one is slow.
#[derive(Message, Serialize, Deserialize)]
#[rtype(result = "()")]
struct Pass(Vec<String>);

impl Actor for Relay {
    type Context = Context<Self>;
}

impl Hosted for Relay {
    type Saved = ();
    type Event = ();

    fn calls(calls: &mut Calls<Self>) {
        calls.on::<Pass>("pass");
    }

    fn begin(here: Here<Self>, _: Option<()>) -> Self {
        Self(here)
    }

    fn save(&self) {}
}

impl Handler<Pass> for Relay {
    type Result = AtomicResponse<Self, ()>;

    fn handle(&mut self, Pass(route): Pass, _: &mut Context<Self>) -> Self::Result {
        let relays = self.0.actors::<Self>("relay").timeout(20 * SECOND);
        AtomicResponse::new(Box::pin(fut::wrap_future(async move {
            match route.split_first() {
                Some((next, rest)) => drop(relays.get(next).ask(Pass(rest.to_vec())).await),
                None => tokio::time::sleep(15 * SECOND).await,
            }
        })))
    }
}

/// Lets `ann` begin a call along a route, and runs a scenario while that call waits.
fn run(route: &[&str], scenario: impl FnOnce(&mut World) + Send) {
    let route = route.iter().map(|id| (*id).to_owned()).collect();
    let simulation = Simulation::new(1)
        .nodes(1)
        .tick(SECOND / 25)
        .node(async |server| {
            let _hosting = server.node().actors::<Relay>("relay").host().await?;
            std::future::pending().await
        });
    simulation.run(|world| {
        world.start_all();
        let relays = world.node("n0").actors::<Relay>("relay");
        world.on("n0", async move |_| {
            for id in IDS {
                relays.create(id).await.unwrap();
            }
            relays.get("ann").tell(Pass(route)).unwrap();
        });
        scenario(world);
    });
}

#[test]
fn a_deadlock_through_the_stored_waits_is_logged() {
    let log = NamedTempFile::new().unwrap();
    // The text may change. Only the stored entries lead from `bob` to `cat`, and back to `ann`.
    let has_warned = || {
        let log = fs::read_to_string(&log).unwrap();
        log.lines()
            .any(|line| IDS.iter().all(|id| line.contains(&format!("relay:{id}"))))
    };
    run(&["bob"], |world| {
        // A world has a thread of its own.
        let logger = tracing_subscriber::fmt()
            .with_max_level(Level::WARN)
            .with_writer(Arc::new(log.reopen().unwrap()));
        let _logging = tracing::subscriber::set_default(logger.finish());
        world.run_for(3 * SECOND);
        assert!(!has_warned());

        let [_of_ann, others @ ..]: [[String; 2]; 3] = read_json("0.1.6/waits.json");
        world.on("n0", async move |presence| {
            for [key, member] in others {
                presence.owned().sadd(key, member).await.unwrap();
            }
        });
        world.run_for(4 * SECOND);
        assert!(has_warned());
    });
}
