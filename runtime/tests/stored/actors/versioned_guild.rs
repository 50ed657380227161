//! An actor that holds gold, with a snapshot version.

use std::error::Error;

use actix::prelude::*;
use headcount::Node;
use headcount::actors::{Actors, Calls, Here, Hosted};
use serde::{Deserialize, Serialize};

pub(super) struct Guild<const VERSION: u32 = 0> {
    here: Here<Self>,
    state: State,
}

#[derive(Clone, Default, Serialize, Deserialize)]
pub(super) struct State {
    gold: u64,
    migrated_from: Option<u32>,
}

/// Returns the gold, once its snapshot is confirmed.
#[derive(Message, Serialize, Deserialize)]
#[rtype(result = "Option<u64>")]
pub(super) struct Deposit(pub(super) u64);

/// Returns the gold, and the version that `migrate` was given.
#[derive(Message, Serialize, Deserialize)]
#[rtype(result = "(u64, Option<u32>)")]
pub(super) struct Describe;

impl<const VERSION: u32> Guild<VERSION> {
    pub(super) fn all(node: &Node) -> Actors<Self> {
        node.actors("guild").timeout(crate::nodes::TIMEOUT)
    }
}

impl<const VERSION: u32> Actor for Guild<VERSION> {
    type Context = Context<Self>;
}

impl<const VERSION: u32> Hosted for Guild<VERSION> {
    type Saved = State;
    type Event = ();

    const SNAPSHOT_VERSION: u32 = VERSION;

    fn migrate(version: u32, json: &str) -> Result<State, Box<dyn Error>> {
        Ok(State {
            migrated_from: Some(version),
            ..serde_json::from_str(json)?
        })
    }

    fn calls(calls: &mut Calls<Self>) {
        calls.on::<Deposit>("deposit");
        calls.on::<Describe>("describe");
    }

    fn begin(here: Here<Self>, saved: Option<State>) -> Self {
        Self {
            here,
            state: saved.unwrap_or_default(),
        }
    }

    fn save(&self) -> State {
        self.state.clone()
    }
}

impl<const VERSION: u32> Handler<Deposit> for Guild<VERSION> {
    type Result = ResponseFuture<Option<u64>>;

    fn handle(&mut self, Deposit(amount): Deposit, _: &mut Context<Self>) -> Self::Result {
        self.state.gold += amount;
        let gold = self.state.gold;
        let saved = self.here.save_and_wait();
        Box::pin(async move { saved.await.ok().map(|()| gold) })
    }
}

impl<const VERSION: u32> Handler<Describe> for Guild<VERSION> {
    type Result = MessageResult<Describe>;

    fn handle(&mut self, _: Describe, _: &mut Context<Self>) -> Self::Result {
        MessageResult((self.state.gold, self.state.migrated_from))
    }
}
