//! Confirmed saves survive the crash of their host, even if the sick node is its successor.

use actix::prelude::*;
use headcount::actors::{Actors, Calls, Here, Hosted};
use headcount_simulations::World;
use serde::{Deserialize, Serialize};

use super::bounds::{Needs, ms};
use super::case::{Case, name};
use super::host::{Host, ledger, spawn_on};
use super::run::Round;
use crate::inspect::secs;

const ID: &str = "vault";

struct Vault {
    here: Here<Self>,
    deposits: Vec<usize>,
}

/// The reply lists all deposits.
#[derive(Message, Serialize, Deserialize)]
#[rtype(result = "Result<Vec<usize>, String>")]
struct Deposit(usize);

impl Actor for Vault {
    type Context = Context<Self>;
}

impl Hosted for Vault {
    type Saved = Vec<usize>;
    type Event = ();

    fn calls(calls: &mut Calls<Self>) {
        calls.on::<Deposit>("deposit");
    }

    fn begin(here: Here<Self>, saved: Option<Vec<usize>>) -> Self {
        Self {
            here,
            deposits: saved.unwrap_or_default(),
        }
    }

    fn save(&self) -> Vec<usize> {
        self.deposits.clone()
    }
}

impl Handler<Deposit> for Vault {
    type Result = ResponseFuture<Result<Vec<usize>, String>>;

    fn handle(&mut self, Deposit(number): Deposit, _: &mut Context<Self>) -> Self::Result {
        self.deposits.push(number);
        let (saved, deposits) = (self.here.save_and_wait(), self.deposits.clone());
        Box::pin(async move {
            saved.await.map_err(|it| it.to_string())?;
            ledger(|it| it.confirmed_saves.push(number));
            Ok(deposits)
        })
    }
}

pub(super) fn prepare(world: &mut World, case: Case) {
    let first = case.healthy(0);
    host_vaults(world, first);
    world.on(&name(first), async move |_| {
        drop(vaults(first).create(ID).await.unwrap());
    });
}

pub(super) fn start(round: Round) {
    spawn_on(round.caller(), async move |host| {
        host.call(
            "save_and_wait",
            Needs::SickNode,
            deposit(host.index, round.number),
        )
        .await
    });
}

/// Repeats the fault, and cuts the host's power as soon as it has confirmed one more save.
pub(super) fn check(world: &mut World, case: Case) -> Result<(), String> {
    let (first, last_deposit) = (case.healthy(0), Round::all(case).count());
    case.inject(world);
    // By then the sick node is overdue, but still Up.
    spawn_on(first, async move |_| deposit(first, last_deposit).await);
    world.run_for(ms(700));
    world.on(&name(first), async move |_| {
        while deposit(first, last_deposit + 1).await.is_err() {
            tokio::time::sleep(ms(100)).await;
        }
    });
    world.power_off(&name(first));
    case.heal(world);

    let mut lost = ledger(|it| it.confirmed_saves.clone());
    host_vaults(world, case.sick);
    let restored = world.on(&name(case.sick), async move |_| {
        loop {
            match deposit(case.sick, last_deposit + 2).await {
                Ok(deposits) => break deposits,
                Err(_) => tokio::time::sleep(secs(1)).await,
            }
        }
    });
    lost.retain(|it| !restored.contains(it));
    if lost.is_empty() {
        Ok(())
    } else {
        Err(format!("the deposits {lost:?}"))
    }
}

fn host_vaults(world: &mut World, node: usize) {
    world.on(&name(node), async move |_| {
        let hosting = vaults(node).host().await.unwrap();
        tokio::task::spawn_local(async move {
            std::future::pending::<()>().await;
            drop(hosting);
        });
    });
}

async fn deposit(node: usize, number: usize) -> Result<Vec<usize>, String> {
    let reply = vaults(node).get(ID).ask(Deposit(number)).await;
    reply.map_err(|it| it.to_string())?
}

fn vaults(node: usize) -> Actors<Vault> {
    Host::of(node).node.actors("vault")
}
