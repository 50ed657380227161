//! An actor whose snapshot is a number.

use actix::prelude::*;
use headcount::actors::{Calls, Here, Hosted};
use serde::{Deserialize, Serialize};

pub(super) struct Guild {
    here: Here<Self>,
    gold: u64,
}

/// Returns the gold.
#[derive(Message, Serialize, Deserialize)]
#[rtype(result = "u64")]
pub(super) struct Deposit(pub(super) u64);

impl Actor for Guild {
    type Context = Context<Self>;
}

impl Hosted for Guild {
    type Saved = u64;
    type Event = ();

    fn calls(calls: &mut Calls<Self>) {
        calls.on::<Deposit>("deposit");
    }

    fn begin(here: Here<Self>, saved: Option<u64>) -> Self {
        Self {
            here,
            gold: saved.unwrap_or(0),
        }
    }

    fn save(&self) -> u64 {
        self.gold
    }
}

impl Handler<Deposit> for Guild {
    type Result = u64;

    fn handle(&mut self, Deposit(gold): Deposit, _: &mut Context<Self>) -> u64 {
        self.gold += gold;
        self.here.save();
        self.gold
    }
}
