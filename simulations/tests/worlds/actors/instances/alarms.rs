//! Alarms that an actor sets whenever it starts, and alarms that panic.

use std::cell::Cell;
use std::time::Duration;

use actix::prelude::*;
use headcount::actors::{Actors, Calls, Here, Hosted};
use headcount_simulations::{Simulation, World};
use serde::{Deserialize, Serialize};

use crate::actors::tally::run_scenario;
use crate::inspect::secs;

const DELAY: Duration = Duration::from_secs(10);

thread_local! {
    static IS_BANK_DOWN: Cell<bool> = const { Cell::new(false) };
    static ATTEMPTS: Cell<u32> = const { Cell::new(0) };
    static PAYOUTS: Cell<u32> = const { Cell::new(0) };
}

/// Its id says where it sets its alarm: `begin` or `started`. The latter pays out in a `ctx.wait`.
struct Auction {
    here: Here<Self>,
    bids: u32,
}

/// Replies with the number of bids, and does not save.
#[derive(Message, Serialize, Deserialize)]
#[rtype(result = "u32")]
struct Bid;

impl Actor for Auction {
    type Context = Context<Self>;

    fn started(&mut self, _: &mut Context<Self>) {
        if self.here.id() == "started" {
            self.here.set_alarm(DELAY);
        }
    }
}

impl Hosted for Auction {
    type Saved = u32;
    type Event = ();

    const IDLE_TIMEOUT: Option<Duration> = Some(Duration::from_secs(1));

    fn calls(calls: &mut Calls<Self>) {
        calls.on::<Bid>("bid");
    }

    fn begin(here: Here<Self>, saved: Option<u32>) -> Self {
        if here.id() == "begin" {
            here.set_alarm(DELAY);
        }
        let bids = saved.unwrap_or(0);
        Self { here, bids }
    }

    fn save(&self) -> u32 {
        self.bids
    }

    fn alarm(&mut self, ctx: &mut Context<Self>) {
        if self.here.id() == "begin" {
            return pay_out();
        }
        let request = tokio::time::sleep(secs(1) / 100).into_actor(self);
        ctx.wait(request.map(|(), _, _| pay_out()));
    }
}

impl Handler<Bid> for Auction {
    type Result = u32;

    fn handle(&mut self, _: Bid, _: &mut Context<Self>) -> u32 {
        self.bids += 1;
        self.bids
    }
}

fn pay_out() {
    ATTEMPTS.set(ATTEMPTS.get() + 1);
    assert!(!IS_BANK_DOWN.get(), "the bank is down");
    PAYOUTS.set(PAYOUTS.get() + 1);
}

fn auctions(world: &World) -> Actors<Auction> {
    world.node("n0").actors("auction")
}

fn bid(world: &mut World, id: &'static str) -> u32 {
    let auctions = auctions(world).timeout(secs(1));
    world.on("n0", async move |_| {
        auctions.create(id).await.unwrap().ask(Bid).await.unwrap()
    })
}

fn run(scenario: impl FnOnce(&mut World) + Send) {
    let simulation = Simulation::new(1).nodes(1).node(async |server| {
        let _hosting = server.node().actors::<Auction>("auction").host().await?;
        std::future::pending().await
    });
    run_scenario(simulation, scenario);
}

#[test]
fn an_alarm_that_is_set_at_each_start_rings_once_and_on_time() {
    for id in ["begin", "started"] {
        run(|world| {
            for _ in 0..2 {
                bid(world, id);
                world.run_for(secs(4));
                assert_eq!(world.node("n0").stats().presence.actors, 0);
            }
            assert_eq!(PAYOUTS.get(), 0);
            world.until("the alarm", secs(3), |_| PAYOUTS.get() == 1);
            world.run_for(2 * DELAY);
            assert_eq!(PAYOUTS.get(), 1);
        });
    }
}

#[test]
fn an_actor_answers_calls_while_its_alarm_is_retried() {
    run(|world| {
        IS_BANK_DOWN.set(true);
        for count in 1..8 {
            assert_eq!(bid(world, "started"), count);
            world.run_for(secs(7));
        }
        assert_eq!(ATTEMPTS.get(), 6);
        IS_BANK_DOWN.set(false);
        world.until("the payout", secs(30), |_| PAYOUTS.get() > 0);
    });
}

#[test]
#[ignore = "slow"]
fn an_actor_fails_when_its_alarm_has_panicked_for_five_minutes() {
    run(|world| {
        IS_BANK_DOWN.set(true);
        bid(world, "begin");
        world.run_for(DELAY + secs(299));
        assert_eq!(auctions(world).failed(), []);
        world.run_for(secs(3));
        assert_eq!((auctions(world).failed().len(), ATTEMPTS.get()), (1, 11));
    });
}
