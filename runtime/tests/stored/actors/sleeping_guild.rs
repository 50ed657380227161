//! An actor that sleeps, has an alarm, and reads its epoch.

use std::time::Duration;

use actix::prelude::*;
use headcount::Node;
use headcount::actors::{Actors, Calls, Here, Hosted};
use headcount::presence::ImmediatePresence;
use serde::{Deserialize, Serialize};

use crate::nodes::TIMEOUT;

/// What an alarm adds to the gold.
pub(crate) const INTEREST: u64 = 1000;

pub(crate) struct Guild {
    here: Here<Self>,
    gold: u64,
}

/// Returns the gold and the time to the alarm.
#[derive(Message, Serialize, Deserialize)]
#[rtype(result = "(u64, Option<Duration>)")]
pub(crate) enum Order {
    Describe,
    /// Saves to the backup nodes.
    Deposit(u64),
    /// Saves to all nodes.
    DepositAndWait(u64),
    SetAlarm(Duration),
    CancelAlarm,
    End,
}

/// Returns the actor's fencing token.
#[derive(Message, Serialize, Deserialize)]
#[rtype(result = "u64")]
pub(crate) struct Epoch;

/// The guilds of a cluster in which two other nodes keep a copy of each snapshot.
pub(crate) fn guilds(node: &Node) -> Actors<Guild> {
    node.actors("guild").timeout(TIMEOUT).backup_nodes(2)
}

impl Actor for Guild {
    type Context = Context<Self>;
}

impl Hosted for Guild {
    type Saved = u64;
    type Event = u64;

    const IDLE_TIMEOUT: Option<Duration> = Some(Duration::from_secs(1));

    fn calls(calls: &mut Calls<Self>) {
        calls.on::<Order>("order");
        calls.on::<Epoch>("epoch");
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

    /// Reports to the host's data, so that a test need not wake the actor.
    fn alarm(&mut self, _: &mut Context<Self>) {
        self.gold += INTEREST;
        self.here
            .data::<ImmediatePresence>()
            .unwrap()
            .set("rung", self.gold)
            .unwrap();
    }
}

impl Handler<Order> for Guild {
    type Result = ResponseFuture<(u64, Option<Duration>)>;

    fn handle(&mut self, order: Order, ctx: &mut Context<Self>) -> Self::Result {
        let mut saved = None;
        match order {
            Order::Describe => {}
            Order::Deposit(gold) => {
                self.gold += gold;
                self.here.save();
            }
            Order::DepositAndWait(gold) => {
                self.gold += gold;
                saved = Some(self.here.save_and_wait());
            }
            Order::SetAlarm(delay) => self.here.set_alarm(delay),
            Order::CancelAlarm => self.here.cancel_alarm(),
            Order::End => ctx.stop(),
        }
        let reply = (self.gold, self.here.time_to_alarm());
        Box::pin(async move {
            if let Some(saved) = saved {
                saved.await.unwrap();
            }
            reply
        })
    }
}

impl Handler<Epoch> for Guild {
    type Result = u64;

    fn handle(&mut self, _: Epoch, _: &mut Context<Self>) -> u64 {
        self.here.epoch()
    }
}
