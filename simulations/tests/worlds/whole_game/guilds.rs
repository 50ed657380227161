//! Guilds, which sleep and have alarms: an awaited save is never lost, each alarm rings, one instance
//! runs at a time, and a call is handled at most once, also if another guild makes it.

use std::time::Duration;

use actix::prelude::*;
use futures::future::{join_all, try_join_all};
use headcount::Node;
use headcount::actors::{ActorError, Actors, Calls, Here, Hosted};
use headcount_simulations::{Client, World};
use serde::{Deserialize, Serialize};

use super::connection::{CallError, call, call_on, repeat, servers, wait_until_empty};
use super::ledger::{Owner, count, ledger};
use super::setup::Setup;
use super::sides::Side;

/// Each guild, with the longest pause between its deposits in milliseconds. The first never sleeps.
const GUILDS: [(&str, u64); 4] = [("g0", 1000), ("g1", 5000), ("g2", 8000), ("g3", 12_000)];

/// The saves that were confirmed during a partition or a pause, and found at the end.
pub(super) const SAVES_DURING_FAULTS: &str = "saves checked during faults";

pub(super) struct Guild<const VERSION: u32> {
    here: Here<Self>,
    bank: Bank,
    owner: Owner,
}

#[derive(Clone, Default, Serialize, Deserialize)]
pub(super) struct Bank {
    deposits: Vec<usize>,
    /// Those that version 1 has taken. Version 0 drops them, as it would a field that it lacks.
    new_deposits: Vec<usize>,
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
    saved_at: Duration,
    is_saved_during_fault: bool,
    is_paid: bool,
}

#[derive(Message, Serialize, Deserialize)]
#[rtype(result = "Result<(), String>")]
struct Deposit(usize);

/// Makes a deposit in the guild with this index.
#[derive(Message, Serialize, Deserialize)]
#[rtype(result = "Result<(), String>")]
struct Donate(usize);

#[derive(Message, Serialize, Deserialize)]
#[rtype(result = "Vec<usize>")]
struct Disband;

pub(super) fn guilds<const VERSION: u32>(node: &Node) -> Actors<Guild<VERSION>> {
    node.actors("guild")
}

/// Creates the guilds that this node does not know of, as a server may at its start.
pub(super) async fn create_all(node: &Node) {
    join_all(GUILDS.map(async |(guild, _)| drop(guilds::<0>(node).create(guild).await))).await;
}

impl<const VERSION: u32> Actor for Guild<VERSION> {
    type Context = Context<Self>;
}

impl<const VERSION: u32> Hosted for Guild<VERSION> {
    type Saved = Bank;
    type Event = ();

    const SNAPSHOT_VERSION: u32 = VERSION;
    const IDLE_TIMEOUT: Option<Duration> = Some(Duration::from_millis(1500));

    fn calls(calls: &mut Calls<Self>) {
        calls.on::<Deposit>("deposit");
        calls.on::<Donate>("donate");
        calls.on::<Disband>("disband");
    }

    fn begin(here: Here<Self>, saved: Option<Bank>) -> Self {
        let mut bank = saved.unwrap_or_default();
        if VERSION == 0 {
            bank.new_deposits.clear();
        }
        tracing::info!("{} begins with {:?}", here.id(), bank.all_deposits());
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

impl Bank {
    fn all_deposits(&self) -> Vec<usize> {
        [&self.deposits[..], &self.new_deposits].concat()
    }
}

impl<const VERSION: u32> Handler<Deposit> for Guild<VERSION> {
    type Result = ResponseFuture<Result<(), String>>;

    fn handle(&mut self, Deposit(number): Deposit, _: &mut Context<Self>) -> Self::Result {
        self.owner.check();
        ledger(|it| it.deposits[number].times_handled += 1);
        // A later deposit must not make up for a lost alarm.
        if self.bank.unpaid.is_empty() {
            self.here
                .set_alarm(Duration::from_millis(rand::random_range(500..7000)));
        }
        if VERSION == 0 {
            self.bank.deposits.push(number);
        } else {
            self.bank.new_deposits.push(number);
        }
        self.bank.unpaid.push(number);
        let saved = self.here.save_and_wait();
        let here = self.here.clone();
        Box::pin(async move {
            saved.await.map_err(|it| it.to_string())?;
            tracing::info!("{} has saved deposit {number}", here.id());
            ledger(|it| {
                let record = &mut it.deposits[number];
                record.saved_by = Some(it.sides.of(here.node().as_str()));
                record.saved_at = it.sides.now();
                record.is_saved_during_fault = it.sides.is_faulty();
            });
            Ok(())
        })
    }
}

impl<const VERSION: u32> Handler<Donate> for Guild<VERSION> {
    type Result = ResponseFuture<Result<(), String>>;

    fn handle(&mut self, Donate(index): Donate, _: &mut Context<Self>) -> Self::Result {
        let guilds = self.here.actors::<Self>("guild");
        Box::pin(async move {
            let outcome = deposit(guilds, GUILDS[index].0).await;
            count("donations");
            outcome.map_err(|it| it.to_string())?
        })
    }
}

impl<const VERSION: u32> Handler<Disband> for Guild<VERSION> {
    type Result = Vec<usize>;

    fn handle(&mut self, _: Disband, ctx: &mut Context<Self>) -> Vec<usize> {
        ctx.stop();
        self.bank.all_deposits()
    }
}

pub(super) async fn play(client: &Client) {
    join_all((0..).zip(GUILDS).map(|(index, (guild, longest_pause_ms))| {
        let mut exists = false;
        repeat(client, "deposits", 300..longest_pause_ms, async move || {
            if !exists {
                call(client, async move |node| {
                    guilds::<0>(&node).create(guild).await.map(drop)
                })
                .await?;
                exists = true;
            }
            // The first guild exists by then.
            let is_donation = ledger(|it| it.deposits.iter().any(|it| it.guild == GUILDS[0].0))
                && rand::random_bool(0.3);
            let outcome = call(client, async move |node| {
                let guilds = guilds::<0>(&node);
                if is_donation {
                    guilds.get(GUILDS[0].0).ask(Donate(index)).await
                } else {
                    deposit(guilds, guild).await
                }
            });
            outcome.await?.map_err(CallError::Failed)
        })
    }))
    .await;
}

async fn deposit<const VERSION: u32>(
    guilds: Actors<Guild<VERSION>>,
    guild: &'static str,
) -> Result<Result<(), String>, ActorError> {
    let number = ledger(|it| {
        it.deposits.push(DepositRecord {
            guild,
            ..DepositRecord::default()
        });
        it.deposits.len() - 1
    });
    let outcome = guilds.get(guild).ask(Deposit(number)).await;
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
                .is_some_and(|side| ledger.promises.no_split_brain || !ledger.sides.may_lose(side))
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
        try_join_all(
            GUILDS.map(async |(guild, _)| guilds::<0>(&node).get(guild).ask(Disband).await),
        )
        .await
    });
    let kept = banks.concat();
    for (number, record) in durable_deposits() {
        assert!(
            kept.contains(&number),
            "{} has lost deposit {number}",
            record.guild
        );
        if record.is_saved_during_fault {
            count(SAVES_DURING_FAULTS);
        }
    }
}

pub(super) fn check_availability(setup: Setup) {
    if let Some(period) = setup.serving_period() {
        let mut deposits = durable_deposits().into_iter();
        let is_serving = deposits.any(|(_, it)| period.contains(&it.saved_at));
        assert!(is_serving, "no save was confirmed in {period:?}");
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
