//! The actor of `0.1.3/data`.

use std::time::Duration;

use actix::prelude::*;
use headcount::actors::{Actors, Calls, Here, Hosted, Lineup, Pool, Rules, Ticket};
use serde::{Deserialize, Serialize};

pub(super) struct Battle {
    here: Here<Self>,
    state: State,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct State {
    pub(super) score: f64,
    pub(super) moves: u32,
}

/// Adds to the score, and returns the state once it is saved.
#[derive(Message, Serialize, Deserialize)]
#[rtype(result = "State")]
pub(super) struct Score(pub(super) f64);

/// Returns the tickets and the teams.
#[derive(Message, Serialize, Deserialize)]
#[rtype(result = "(Vec<Ticket>, Vec<Vec<String>>)")]
pub(super) struct Describe;

/// Awards a point on the leaderboard `battles`, and returns the player's points.
#[derive(Message, Serialize, Deserialize)]
#[rtype(result = "i64")]
pub(super) struct Win(pub(super) String);

/// Two teams of two, with at most one healer each. Ratings do not restrict who is matched.
pub(super) fn ranked(battles: &Actors<Battle>) -> Pool<Battle> {
    battles
        .pool("ranked", 4)
        .widening(1000, 0)
        .teams(2)
        .equal("mode")
        .overlapping("regions")
        .rule("roles")
        .exclusive()
}

pub(super) fn ticket(player: &str, rating: i32, role: &str) -> Ticket {
    Ticket::new(player, rating)
        .attribute("mode", "capture")
        .attribute("regions", ["eu", player])
        .attribute("role", role)
}

/// Each team as its players' names, in a fixed order.
pub(super) fn sorted(mut teams: Vec<Vec<String>>) -> Vec<Vec<String>> {
    for team in &mut teams {
        team.sort();
    }
    teams.sort();
    teams
}

impl Hosted for Battle {
    type Saved = State;
    type Event = String;

    const COMEBACK: Duration = Duration::from_hours(1);
    const JOIN_TIMEOUT: Duration = Duration::from_hours(2);
    const REBALANCE: bool = false;

    fn calls(calls: &mut Calls<Self>) {
        calls.on::<Score>("score");
        calls.on::<Describe>("describe");
        calls.on::<Win>("win");
    }

    fn rules(rules: &mut Rules) {
        rules.add("roles", |lineup: &Lineup<'_>| {
            assert_eq!(
                lineup.is_full(),
                lineup
                    .tickets()
                    .map(|ticket| ticket.players.len())
                    .sum::<usize>()
                    == 4
            );
            let healers = |team: &Vec<&Ticket>| {
                team.iter()
                    .filter(|ticket| ticket.attributes["role"] == "healer")
                    .count()
            };
            lineup.waited() > Duration::from_hours(1)
                || lineup.teams().iter().all(|team| healers(team) <= 1)
        });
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

    fn left(&mut self, _player: &str, _: &mut Context<Self>) {
        self.here.set_backfill(true);
    }

    fn moving(&mut self, _: &mut Context<Self>) {
        self.state.moves += 1;
    }
}

impl Actor for Battle {
    type Context = Context<Self>;
}

impl Handler<Score> for Battle {
    type Result = ResponseFuture<State>;

    fn handle(&mut self, Score(score): Score, _: &mut Context<Self>) -> Self::Result {
        self.state.score += score;
        let (saved, state) = (self.here.save_and_wait(), self.state.clone());
        Box::pin(async { saved.await.map(|()| state).unwrap() })
    }
}

impl Handler<Describe> for Battle {
    type Result = MessageResult<Describe>;

    fn handle(&mut self, _: Describe, _: &mut Context<Self>) -> Self::Result {
        MessageResult((self.here.tickets(), self.here.teams()))
    }
}

impl Handler<Win> for Battle {
    type Result = ResponseFuture<i64>;

    fn handle(&mut self, Win(player): Win, _: &mut Context<Self>) -> Self::Result {
        let award = self.here.award("battles", &player, 1);
        Box::pin(async { award.await.unwrap() })
    }
}
