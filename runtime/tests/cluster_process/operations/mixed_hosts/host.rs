//! A host of counters. `./test --long releases` also builds this file against other releases.
//!
//! For each number on standard input, it takes a lock and adds that number to all counters. Then it
//! logs their distinct totals, and the range of their epochs. It leaves when the input ends.

use std::collections::BTreeSet;

use actix::prelude::*;
use headcount::NodeBuilder;
use headcount::actors::{Calls, Here, Hosted};
use headcount::config::Layers;
use serde::{Deserialize, Serialize};

/// The node's settings, as TOML.
pub(crate) const HOST_ENV: &str = "HOST_OF_COUNTERS";

/// The variable that makes a counter wait for each save before it replies.
pub(crate) const AWAITS_SAVES_ENV: &str = "HOST_AWAITS_SAVES";

const COUNTERS: usize = 30;

struct Counter {
    here: Here<Self>,
    total: u64,
}

/// Returns the total and the epoch.
#[derive(Message, Serialize, Deserialize)]
#[rtype(result = "(u64, u64)")]
struct Add(u64);

impl Actor for Counter {
    type Context = Context<Self>;
}

impl Hosted for Counter {
    type Saved = u64;
    type Event = ();

    fn calls(calls: &mut Calls<Self>) {
        calls.on::<Add>("add");
    }

    fn begin(here: Here<Self>, saved: Option<u64>) -> Self {
        let total = saved.unwrap_or(0);
        Self { here, total }
    }

    fn save(&self) -> u64 {
        self.total
    }
}

impl Handler<Add> for Counter {
    type Result = ResponseFuture<(u64, u64)>;

    fn handle(&mut self, Add(amount): Add, _: &mut Context<Self>) -> Self::Result {
        self.total += amount;
        self.here.save();
        let reply = (self.total, self.here.epoch());
        let saved = std::env::var_os(AWAITS_SAVES_ENV).map(|_| self.here.save_and_wait());
        Box::pin(async move {
            if let Some(saved) = saved {
                saved.await.unwrap();
            }
            reply
        })
    }
}

#[tokio::main(flavor = "current_thread")]
pub(crate) async fn main() {
    let settings = std::env::var(HOST_ENV).unwrap();
    let config = Layers::new()
        .text(HOST_ENV, &settings)
        .unwrap()
        .finish()
        .unwrap();
    let node = NodeBuilder::from(config).start().await.unwrap();
    let counters = node.actors::<Counter>("counter");
    let _hosting = counters.host().await.unwrap();
    eprintln!("it hosts");
    let read_line = || std::io::stdin().lines().next();
    while let Some(line) = tokio::task::spawn_blocking(read_line).await.unwrap() {
        let _lock = node.lock("counters").await.unwrap();
        let (mut totals, mut epochs) = (BTreeSet::new(), BTreeSet::new());
        let amount = line.unwrap().parse().unwrap();
        for id in 0..COUNTERS {
            let counter = counters.create(id.to_string()).await.unwrap();
            let (total, epoch) = counter.ask(Add(amount)).await.unwrap();
            totals.insert(total);
            epochs.insert(epoch);
        }
        let (lowest, highest) = (epochs.first().unwrap(), epochs.last().unwrap());
        eprintln!("epochs: {lowest} {highest}");
        eprintln!("totals: {totals:?}");
    }
    node.leave().await;
}
