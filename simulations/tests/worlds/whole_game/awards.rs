//! Awards: each counts once, however often and wherever it is retried.

use std::collections::BTreeSet;

use futures::future::join_all;
use headcount_simulations::{Client, World};

use super::connection::{call, call_on, repeat, servers};
use super::ledger::{ledger, report_anomaly};

pub(super) const LEADERBOARD: &str = "wins";

const PLAYER: &str = "bob";

/// The matches or quests for which one account was awarded a point.
#[derive(Clone, Default)]
pub(super) struct Account {
    attempted: BTreeSet<String>,
    confirmed: BTreeSet<String>,
}

/// Two sources award points to one player. They repeat all failed awards, and some others.
pub(super) async fn play(client: &Client) {
    join_all(["daily", "weekly"].map(|source| {
        let mut number = 0;
        repeat(client, "awards", 100..2000, async move || {
            let quest = format!("{source}-{number}");
            call(client, async move |node| {
                record_attempt(PLAYER, &quest);
                node.leaderboard(LEADERBOARD)
                    .await?
                    .award(PLAYER, &quest, 1)
                    .await?;
                record_confirmation(PLAYER, &quest);
                Ok(())
            })
            .await?;
            number += u32::from(rand::random_bool(0.7));
            Ok(())
        })
    }))
    .await;
}

pub(super) fn record_attempt(name: &str, occasion: &str) {
    ledger(|it| {
        it.awards
            .entry(name.into())
            .or_default()
            .attempted
            .insert(occasion.into())
    });
}

pub(super) fn record_confirmation(name: &str, occasion: &str) {
    tracing::info!("{name} has the award for {occasion}");
    ledger(|it| {
        it.awards
            .entry(name.into())
            .or_default()
            .confirmed
            .insert(occasion.into())
    });
}

pub(super) fn check(world: &mut World) {
    // A battle that its players have left may still end during the check.
    let accounts = ledger(|it| it.awards.clone());
    world.run_for(crate::inspect::secs(1) / 2);
    let entries = call_on(world, &servers(world)[0], async |node| {
        Ok(node.leaderboard(LEADERBOARD).await?.top(10))
    });
    let mut occasions = BTreeSet::new();
    for (name, Account { confirmed, .. }) in accounts {
        let entry = entries.iter().find(|it| it.player == name);
        let points = entry.map_or(0, |it| it.points as usize);
        let attempts = ledger(|it| it.awards[&name].attempted.len());
        assert!(
            points <= attempts,
            "{name} has {points} points from {attempts} awards"
        );
        if points < confirmed.len() {
            report_anomaly(format!(
                "{name} has {points} points from {} awards",
                confirmed.len()
            ));
        }
        for occasion in confirmed {
            if let Some(battle) = occasions.replace(occasion) {
                report_anomaly(format!("the battle {battle} has two winners"));
            }
        }
    }
}
