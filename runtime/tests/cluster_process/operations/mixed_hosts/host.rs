//! A host of counters. `./test --long releases` also builds this file against release 0.1.5.
//!
//! For each number on standard input, it adds that number to all counters, and logs their distinct
//! totals. It leaves when the input ends.

use std::collections::BTreeSet;

use actix::prelude::*;
use headcount::actors::{Calls, Here, Hosted};
use headcount::{HomeRequires, Node};
use serde::{Deserialize, Serialize};

/// The node's name, its address and its seeds, separated by spaces.
pub(crate) const HOST_ENV: &str = "HOST_OF_COUNTERS";

/// If it is set, the node requires a majority, and awaits each save.
pub(crate) const MAJORITY_ENV: &str = "COUNTERS_REQUIRE_A_MAJORITY";

const COUNTERS: usize = 30;

struct Counter {
    here: Here<Self>,
    total: u64,
}

#[derive(Message, Serialize, Deserialize)]
#[rtype(result = "u64")]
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
    type Result = ResponseFuture<u64>;

    fn handle(&mut self, Add(amount): Add, _: &mut Context<Self>) -> Self::Result {
        self.total += amount;
        self.here.save();
        let total = self.total;
        let saved = std::env::var_os(MAJORITY_ENV).map(|_| self.here.save_and_wait());
        Box::pin(async move {
            if let Some(saved) = saved {
                saved.await.unwrap();
            }
            total
        })
    }
}

#[tokio::main(flavor = "current_thread")]
pub(crate) async fn main() {
    let settings = std::env::var(HOST_ENV).unwrap();
    let settings: Vec<&str> = settings.split(' ').collect();
    let node = Node::builder(settings[0]).listen(settings[1]);
    let mut node = node.seeds(settings[2..].iter().copied());
    if std::env::var_os(MAJORITY_ENV).is_some() {
        node = node.home_requires(HomeRequires::Majority);
    }
    let node = node.start().await.unwrap();
    let counters = node.actors::<Counter>("counter");
    let _hosting = counters.host().await.unwrap();
    eprintln!("it hosts");
    let read_line = || std::io::stdin().lines().next();
    while let Some(line) = tokio::task::spawn_blocking(read_line).await.unwrap() {
        let (amount, mut totals) = (line.unwrap().parse().unwrap(), BTreeSet::new());
        for id in 0..COUNTERS {
            let counter = counters.create(id.to_string()).await.unwrap();
            totals.insert(counter.ask(Add(amount)).await.unwrap());
        }
        eprintln!("totals: {totals:?}");
    }
    node.leave().await;
}
