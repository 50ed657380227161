//! Matches: battles run in hosted actors, and raids on dedicated servers.

use std::collections::BTreeMap;

use actix::prelude::*;
use futures::future::join;
use headcount::Node;
use headcount::actors::{
    ActorError, Actors, Assignment, Calls, GameServer, Here, Hosted, MatchStatus, ServerOptions,
};
use headcount_simulations::{Client, Server, World};

use super::connection::{CallError, call, call_on, pause, servers};
use super::ledger::{count, ledger, report_anomaly};
use super::{awards, parties};
use crate::inspect::secs;

pub(super) const BATTLE: &str = "battle";
pub(super) const RAID: &str = "raid";

/// A leaderboard with an entry `BATTLE WINNER` for each award, whether or not its battle saw it succeed.
pub(super) const WINNERS: &str = "winners";

/// It ends a second after its last player has joined, and awards a point to a random clan.
pub(super) struct Battle {
    here: Here<Self>,
    state: BattleState,
}

#[derive(Clone, Default, serde::Serialize, serde::Deserialize)]
pub(super) struct BattleState {
    joined: Vec<String>,
    winner: Option<String>,
}

pub(super) fn battles(node: &Node) -> Actors<Battle> {
    node.actors(BATTLE)
}

impl Actor for Battle {
    type Context = Context<Self>;
}

impl Hosted for Battle {
    type Saved = BattleState;
    type Event = ();

    fn calls(_: &mut Calls<Self>) {}

    fn begin(here: Here<Self>, saved: Option<BattleState>) -> Self {
        Self {
            here,
            state: saved.unwrap_or_default(),
        }
    }

    fn save(&self) -> BattleState {
        self.state.clone()
    }

    fn joined(&mut self, player: &str, _: &mut Context<Self>) {
        self.state.joined.push(player.to_owned());
        self.start_if_complete();
    }

    fn left(&mut self, _: &str, _: &mut Context<Self>) {
        self.start_if_complete();
    }

    fn alarm(&mut self, ctx: &mut Context<Self>) {
        let winner = self
            .state
            .winner
            .get_or_insert_with(|| format!("clan{}", rand::random_range(0..3)))
            .clone();
        awards::record_attempt(&winner, self.here.id());
        let entry = format!("{} {winner}", self.here.id());
        let both = join(
            self.here.award(awards::LEADERBOARD, &winner, 1),
            self.here.award(WINNERS, &entry, 1),
        );
        let finish = both
            .into_actor(self)
            .map(move |(outcome, entry), battle, ctx| {
                if outcome.is_ok() {
                    awards::record_confirmation(&winner, battle.here.id());
                }
                if outcome.and(entry).is_ok() && battle.here.set_result(&winner).is_ok() {
                    count("battles");
                    ctx.stop();
                } else {
                    battle.here.set_alarm(secs(1));
                }
            });
        ctx.wait(finish);
    }
}

impl Battle {
    fn start_if_complete(&self) {
        if self
            .here
            .players()
            .iter()
            .all(|it| self.state.joined.contains(it))
        {
            self.here.set_alarm(secs(1));
        }
    }
}

/// Takes a seat, and waits for the result.
pub(super) async fn fight(client: &Client, id: String, player: String) -> Result<(), CallError> {
    call(client, async move |node| {
        let mut seat = battles(&node).join(&id, &player).await?;
        tracing::info!("{player} has joined {id}");
        while seat.recv().await.is_some() {}
        tracing::info!("{player} waits for the result of {id}");
        let mut statuses = node.matchmaking(BATTLE).follow(&player)?;
        loop {
            let status = statuses.recv().await.expect("the node runs");
            if let MatchStatus::Finished { id, result, .. } = status {
                let winner = result.as_str().unwrap().to_owned();
                ledger(|it| it.results.push((id, winner)));
                return Ok(());
            }
        }
    })
    .await
}

/// Compares the leaderboard with the results that the players have seen.
pub(super) fn check_winners(world: &mut World) {
    let entries = call_on(world, &servers(world)[0], async |node| {
        Ok(node.leaderboard(WINNERS).await?.top(10_000))
    });
    let mut winners = BTreeMap::new();
    for entry in &entries {
        let (battle, winner) = entry.player.split_once(' ').unwrap();
        assert_eq!(entry.points, 1, "the award of {battle} has counted twice");
        if winners.insert(battle, winner).is_some() {
            report_anomaly(format!("the battle {battle} has two winners"));
        }
    }
    for (battle, winner) in ledger(|it| it.results.clone()) {
        if winners.get(&*battle) != Some(&&*winner) {
            report_anomaly(format!("{winner} has won {battle}, but lacks its award"));
        }
    }
}

pub(super) fn offer(server: &Server) -> Result<GameServer, ActorError> {
    let options = ServerOptions::new(format!("{}:7777", server.name()));
    server.node().matchmaking(RAID).serve(options)
}

pub(super) async fn run_raid(assignment: Assignment) {
    let tickets = assignment.tickets().to_vec();
    let Ok(raid) = assignment.accept().await else {
        return;
    };
    for ticket in tickets {
        parties::record_match(
            ticket.attributes["number"].as_u64().unwrap() as usize,
            raid.id(),
        );
    }
    pause(500..2000).await;
    match raid.finish(&"victory") {
        Ok(()) => count("raids"),
        Err(error) => CallError::Failed(error.to_string()).check("raids"),
    }
}
