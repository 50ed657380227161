//! Guilds, which sleep and have alarms: an awaited save is never lost, each alarm rings, one instance
//! runs at a time, and a call is handled at most once.

use std::time::Duration;

use actix::prelude::*;
use futures::future::{join_all, try_join_all};
use headcount::Node;
use headcount::actors::{ActorError, Actors, Calls, Here, Hosted};
use headcount_simulations::{Client, World};
use serde::{Deserialize, Serialize};

use super::connection::{CallError, call, call_on, repeat, servers, wait_until_empty};
use super::ledger::{Owner, count, ledger};
use super::sides::Side;

/// Each guild, with the longest pause between its deposits in milliseconds. The first never sleeps.
const GUILDS: [(&str, u64); 4] = [("g0", 1000), ("g1", 5000), ("g2", 8000), ("g3", 12_000)];

pub(super) struct Guild {
    here: Here<Self>,
    bank: Bank,
    owner: Owner,
}

#[derive(Clone, Default, Serialize, Deserialize)]
pub(super) struct Bank {
    deposits: Vec<usize>,
    /// The deposits on which the next alarm pays interest.
    unpaid: Vec<usize>,
}

#[derive(Debug, Clone, Default)]
pub(super) struct DepositRecord {
    guild: &'static str,
    times_handled: usize,
    /// Whether the caller was told that no handler has run.
    is_refused: bool,
    saved_by: Option<Side>,
    is_paid: bool,
}

#[derive(Message, Serialize, Deserialize)]
#[rtype(result = "Result<(), String>")]
struct Deposit(usize);

#[derive(Message, Serialize, Deserialize)]
#[rtype(result = "Vec<usize>")]
struct Disband;

pub(super) fn guilds(node: &Node) -> Actors<Guild> {
    node.actors("guild")
}

impl Actor for Guild {
    type Context = Context<Self>;
}

impl Hosted for Guild {
    type Saved = Bank;
    type Event = ();

    const IDLE_TIMEOUT: Option<Duration> = Some(Duration::from_millis(1500));

    fn calls(calls: &mut Calls<Self>) {
        calls.on::<Deposit>("deposit");
        calls.on::<Disband>("disband");
    }

    fn begin(here: Here<Self>, saved: Option<Bank>) -> Self {
        let bank = saved.unwrap_or_default();
        tracing::info!("{} begins with {:?}", here.id(), bank.deposits);
        Self {
            owner: Owner::new(here.id()),
            here,
            bank,
        }
    }

    fn save(&self) -> Bank {
        self.bank.clone()
    }

    fn alarm(&mut self, _: &mut Context<Self>) {
        self.owner.check();
        count("alarms");
        for number in self.bank.unpaid.drain(..) {
            ledger(|it| it.deposits[number].is_paid = true);
        }
    }
}

impl Handler<Deposit> for Guild {
    type Result = ResponseFuture<Result<(), String>>;

    fn handle(&mut self, Deposit(number): Deposit, _: &mut Context<Self>) -> Self::Result {
        self.owner.check();
        ledger(|it| it.deposits[number].times_handled += 1);
        // A later deposit must not make up for a lost alarm.
        if self.bank.unpaid.is_empty() {
            self.here
                .set_alarm(Duration::from_millis(rand::random_range(500..7000)));
        }
        self.bank.deposits.push(number);
        self.bank.unpaid.push(number);
        let saved = self.here.save_and_wait();
        let here = self.here.clone();
        Box::pin(async move {
            saved.await.map_err(|it| it.to_string())?;
            tracing::info!("{} has saved deposit {number}", here.id());
            ledger(|it| it.deposits[number].saved_by = Some(it.sides.of(here.node().as_str())));
            Ok(())
        })
    }
}

impl Handler<Disband> for Guild {
    type Result = Vec<usize>;

    fn handle(&mut self, _: Disband, ctx: &mut Context<Self>) -> Vec<usize> {
        ctx.stop();
        self.bank.deposits.clone()
    }
}

pub(super) async fn play(client: &Client) {
    join_all(GUILDS.map(|(guild, longest_pause_ms)| {
        let mut exists = false;
        repeat(client, "deposits", 300..longest_pause_ms, async move || {
            if !exists {
                call(client, async move |node| {
                    guilds(&node).create(guild).await.map(drop)
                })
                .await?;
                exists = true;
            }
            call(client, move |node| deposit(node, guild))
                .await?
                .map_err(CallError::Failed)
        })
    }))
    .await;
}

async fn deposit(node: Node, guild: &'static str) -> Result<Result<(), String>, ActorError> {
    let number = ledger(|it| {
        it.deposits.push(DepositRecord {
            guild,
            ..DepositRecord::default()
        });
        it.deposits.len() - 1
    });
    let outcome = guilds(&node).get(guild).ask(Deposit(number)).await;
    outcome.inspect_err(|error| {
        ledger(|it| it.deposits[number].is_refused = !error.may_have_been_handled());
    })
}

/// The deposits that were saved, except on a side that may lose a heal.
fn durable_deposits() -> Vec<(usize, DepositRecord)> {
    ledger(|ledger| {
        let is_durable = |it: &DepositRecord| {
            it.saved_by
                .as_ref()
                .is_some_and(|side| !ledger.sides.may_lose(side))
        };
        let all = ledger.deposits.iter().cloned().enumerate();
        all.filter(|(_, it)| is_durable(it)).collect()
    })
}

/// It calls no guild, because that would wake it.
pub(super) fn check_alarms(world: &mut World) {
    wait_until_empty(world, |_| {
        let unpaid = durable_deposits().into_iter().filter(|(_, it)| !it.is_paid);
        unpaid.map(|(number, it)| (it.guild, number)).collect()
    });
}

pub(super) fn check_saves(world: &mut World) {
    let banks = call_on(world, &servers(world)[0], async |node| {
        try_join_all(GUILDS.map(async |(guild, _)| guilds(&node).get(guild).ask(Disband).await))
            .await
    });
    let kept = banks.concat();
    for (number, DepositRecord { guild, .. }) in durable_deposits() {
        assert!(kept.contains(&number), "{guild} has lost deposit {number}");
    }
}

pub(super) fn check_errors() {
    for (number, record) in ledger(|it| it.deposits.clone()).iter().enumerate() {
        assert!(
            record.times_handled <= usize::from(!record.is_refused),
            "deposit {number}: {record:?}"
        );
    }
}
