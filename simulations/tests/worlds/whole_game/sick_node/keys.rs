//! Calls that run on the leader. Healthy nodes keep their locks and get free ones, and each
//! holder reads what its predecessor wrote.

use headcount::Presence as _;
use tokio::time::{sleep, timeout};

use super::bounds::{Needs, ms};
use super::case::{Case, name};
use super::host::{Host, ledger, on, spawn_on};
use super::run::{FAULT, Round};
use crate::inspect::secs;

const HELD_LOCKS_PER_NODE: usize = 4;

pub(super) fn hold_locks(case: Case) {
    for number in 0..HELD_LOCKS_PER_NODE * (case.nodes - 1) {
        spawn_on(case.healthy(number), async move |host| {
            let name = format!("held-{number}");
            host.node.lock(&name).await.unwrap().lost().await;
            host.check(
                may_lose_leases(case),
                "a healthy holder loses its lock",
                &name,
            );
        });
    }
}

/// The leader renews every lease.
fn may_lose_leases(case: Case) -> bool {
    ledger(|it| it.report.has_sick_leader) && !case.fault.is_control()
}

pub(super) fn start(round: Round) {
    let caller = round.caller();
    spawn_on(caller, async move |host| set_nx(host, round).await);
    spawn_on(caller, async move |host| pass_lock(host, round).await);
    spawn_on(caller, async move |host| take_seats(host, round).await);
    spawn_on(caller, async move |host| award(host, round).await);
    if round.time() <= FAULT || round.calls_sick_node() {
        spawn_on(caller, async move |host| {
            queue_behind_sick_node(host, round).await
        });
    }
}

async fn set_nx(host: &Host, round: Round) -> Option<()> {
    let (presence, key) = (host.node.presence(), round.name("cooldown"));
    let is_set = host
        .call("set_nx", leader(), presence.set_nx(&key, ""))
        .await?;
    host.check(is_set, "set_nx refuses a new key", &key);
    Some(())
}

async fn pass_lock(host: &Host, round: Round) -> Option<()> {
    let name = round.name("job");
    let lock = host
        .call("try_lock", leader(), host.node.try_lock(&name))
        .await?;
    host.check(
        lock.is_some() || may_lose_leases(round.case),
        "try_lock refuses a free lock",
        &name,
    );
    let lock = lock?;
    host.node.presence().set(&name, "done").await.unwrap();
    drop(lock);
    succeed_holder(round, name, "lock after a release", leader()).await
}

async fn queue_behind_sick_node(host: &Host, round: Round) -> Option<()> {
    let name = round.name("auction");
    let lock = host.call("lock", leader(), host.node.lock(&name)).await?;
    spawn_on(round.case.sick, async move |host| {
        timeout(secs(2), host.node.lock(round.name("auction"))).await
    });
    sleep(ms(300)).await;
    host.node.presence().set(&name, "done").await.unwrap();
    drop(lock);
    succeed_holder(round, name, "lock behind a waiter", Needs::SickWaiter).await
}

async fn succeed_holder(
    round: Round,
    name: String,
    call: &'static str,
    needs: Needs,
) -> Option<()> {
    on(round.neighbour(), async move |host| {
        let _lock = host.call(call, needs, host.node.lock(&name)).await?;
        let written = host.node.presence().get(&name).await.unwrap();
        host.check(
            written.is_some(),
            "lock misses its predecessor's write",
            &name,
        );
        Some(())
    })
    .await
}

/// Three players come to a table for two, through alternating nodes.
async fn take_seats(host: &Host, round: Round) -> Option<()> {
    let table = round.name("duel");
    let mut seats = Vec::new();
    for turn in 0..3 {
        let seat = on(round.case.healthy(round.number + turn), async move |host| {
            let roster = host.node.roster::<()>(round.name("duel"));
            host.call(
                "try_track",
                leader(),
                roster.try_track(turn.to_string(), &(), 2),
            )
            .await
        });
        seats.push(seat.await?);
    }
    host.check(
        matches!(seats[..], [Some(_), Some(_), None]),
        "try_track miscounts",
        &table,
    );
    Some(())
}

/// Two nodes award a point to one player at once, so that one of them has to queue.
async fn award(host: &Host, round: Round) -> Option<()> {
    let player = round.name("winner");
    let award = async move |host: &Host| {
        let (player, quest) = (round.name("winner"), name(host.index));
        host.call("award", leader(), host.wins.award(&player, &quest, 1))
            .await
    };
    let (one, other) = tokio::join!(on(round.caller(), award), on(round.neighbour(), award));
    host.check(one?.max(other?) == 2, "award miscounts", &player);
    Some(())
}

fn leader() -> Needs {
    if ledger(|it| it.report.has_sick_leader) {
        Needs::SickLeader
    } else {
        Needs::HealthyLeader
    }
}
