//! Parties and ready checks: each ticket ends, in at most one match, and never in one after a
//! confirmed cancel. The leader and each member use servers of their own.

use std::collections::BTreeSet;
use std::time::Duration;

use futures::future::{join_all, try_join_all};
use headcount::Node;
use headcount::actors::{ActorError, Found, MatchStatus, Ticket};
use headcount_simulations::Client;

use super::connection::{CallError, call, call_within, pause, repeat};
use super::ledger::{count, ledger, report_anomaly};
use super::matches::{self, BATTLE, RAID};
use crate::inspect::secs;

#[derive(Clone, Default)]
pub(super) struct TicketRecord {
    /// Those that a player was told of, or that a dedicated server has accepted.
    matches: BTreeSet<String>,
    is_cancelled: bool,
}

/// Each ticket has new players, so that no status or cancel can refer to an earlier one.
#[derive(Clone, Copy)]
struct Party {
    kind: &'static str,
    size: usize,
    ticket: usize,
}

pub(super) async fn play(client: &Client) {
    let parties = [
        (BATTLE, 1),
        (BATTLE, 1),
        (BATTLE, 2),
        (RAID, 1),
        (RAID, 1),
        (RAID, 2),
    ];
    join_all(parties.map(|(kind, size)| {
        repeat(client, "tickets", 100..1000, async move || {
            Party::new(kind, size).play(client).await
        })
    }))
    .await;
}

impl Party {
    fn new(kind: &'static str, size: usize) -> Self {
        let ticket = ledger(|it| {
            it.tickets.push(TicketRecord::default());
            it.tickets.len() - 1
        });
        Self { kind, size, ticket }
    }

    fn player(self, member: usize) -> String {
        format!("p{}.{member}", self.ticket)
    }

    async fn play(self, client: &Client) -> Result<(), CallError> {
        let cancels = client.is_running() && rand::random_bool(0.3);
        let cancel = async {
            if cancels {
                pause(100..1800).await;
                call(client, move |node| self.cancel(node)).await?;
            }
            Ok(())
        };
        let (found, cancelled) = tokio::join!(self.search(client), cancel);
        cancelled?;
        match found? {
            Ok(found) if self.kind == BATTLE => {
                let fight = |member| matches::fight(client, found.id.clone(), self.player(member));
                try_join_all((0..self.size).map(fight)).await.map(drop)
            }
            Ok(_) => Ok(()),
            Err(ActorError::Cancelled { .. } | ActorError::Declined { .. }) if cancels => Ok(()),
            Err(error) => Err(CallError::Failed(format!(
                "ticket {}: {error}",
                self.ticket
            ))),
        }
    }

    /// It has no timeout, so a ticket that never ends fails the run.
    async fn search(self, client: &Client) -> Result<Result<Found, ActorError>, CallError> {
        let leader = call_within(client, Duration::MAX, async move |node| {
            Ok(self.queue(node).await)
        });
        let members = (0..self.size).map(async |member| {
            loop {
                let outcome =
                    call_within(client, Duration::MAX, move |node| self.follow(node, member));
                if let Err(error) = outcome.await {
                    error.check("ready checks");
                }
            }
        });
        tokio::select! {
            outcome = leader => outcome,
            _ = join_all(members) => unreachable!("members always reconnect"),
        }
    }

    async fn queue(self, node: Node) -> Result<Found, ActorError> {
        tracing::info!("ticket {} queues for a {}", self.ticket, self.kind);
        let mut pool = node
            .matchmaking(self.kind)
            .pool("ranked", 3)
            .min_players(1, secs(1))
            .ready_check(secs(10));
        if self.ticket.is_multiple_of(2) {
            pool = pool.exclusive();
        }
        let players: Vec<_> = (0..self.size).map(|it| self.player(it)).collect();
        let found = pool
            .submit(Ticket::new(players, 1500).attribute("number", self.ticket))
            .await?;
        record_match(self.ticket, &found.id);
        Ok(found)
    }

    async fn follow(self, node: Node, member: usize) -> Result<(), ActorError> {
        let matchmaking = node.matchmaking(self.kind);
        let mut statuses = matchmaking.follow(self.player(member))?;
        while let Some(status) = statuses.recv().await {
            match status {
                MatchStatus::ReadyCheck { .. } => {
                    let is_accepted = matchmaking.accept(self.player(member)).await?;
                    tracing::info!(
                        "ticket {}: member {member} accepts: {is_accepted}",
                        self.ticket
                    );
                }
                MatchStatus::Matched(found) => record_match(self.ticket, &found.id),
                _ => {}
            }
        }
        Ok(())
    }

    async fn cancel(self, node: Node) -> Result<(), ActorError> {
        if node
            .matchmaking(self.kind)
            .cancel(self.player(self.size - 1))
            .await?
        {
            tracing::info!("ticket {} is cancelled", self.ticket);
            count("confirmed cancels");
            ledger(|it| it.tickets[self.ticket].is_cancelled = true);
        }
        Ok(())
    }
}

pub(super) fn record_match(ticket: usize, id: &str) {
    if ledger(|it| it.tickets[ticket].matches.insert(id.to_owned())) {
        tracing::info!("ticket {ticket} is in the match {id}");
    }
}

pub(super) fn check() {
    let tickets = ledger(|it| it.tickets.clone());
    for (
        number,
        TicketRecord {
            matches,
            is_cancelled,
        },
    ) in tickets.into_iter().enumerate()
    {
        if is_cancelled && !matches.is_empty() {
            report_anomaly(format!(
                "ticket {number} was cancelled, but is in {matches:?}"
            ));
        } else if matches.len() > 1 {
            report_anomaly(format!("ticket {number} is in {matches:?}"));
        }
    }
}
