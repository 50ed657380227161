//! The actor of `0.1.2/data`.

use actix::prelude::*;
use headcount::actors::{Calls, Here, Hosted};
use serde::{Deserialize, Serialize};

/// A match that adds up goals, and at its end awards them to a player.
pub(super) struct Match {
    here: Here<Self>,
    goals: i64,
}

/// Adds goals, and returns the sum.
#[derive(Message, Serialize, Deserialize)]
#[rtype(result = "i64")]
pub(super) struct Score(pub(super) i64);

/// Awards the goals on the leaderboard `wins`, and returns the player's points.
#[derive(Message, Serialize, Deserialize)]
#[rtype(result = "i64")]
pub(super) struct Award(pub(super) String);

impl Hosted for Match {
    type Saved = i64;
    type Event = i64;

    fn calls(calls: &mut Calls<Self>) {
        calls.on::<Score>("score");
        calls.on::<Award>("award");
    }

    fn save(&self) -> i64 {
        self.goals
    }

    fn begin(here: Here<Self>, saved: Option<i64>) -> Self {
        Self {
            here,
            goals: saved.unwrap_or(0),
        }
    }
}

impl Actor for Match {
    type Context = Context<Self>;
}

impl Handler<Score> for Match {
    type Result = i64;

    fn handle(&mut self, Score(goals): Score, _: &mut Context<Self>) -> i64 {
        self.goals += goals;
        self.here.emit(&self.goals);
        self.here.save();
        self.goals
    }
}

impl Handler<Award> for Match {
    type Result = ResponseFuture<i64>;

    fn handle(&mut self, Award(player): Award, _: &mut Context<Self>) -> Self::Result {
        let award = self.here.award("wins", &player, self.goals);
        Box::pin(async { award.await.unwrap() })
    }
}
