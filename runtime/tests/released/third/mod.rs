//! Users of the release `813fd2a` (0.1.2), frozen: what it added to the second.
//!
//! - `programs`: hosted actors, locks, rankings, the Redis port and `data_dir`
//! - `data`: a file that this release wrote; `data_file`: how it was written, and what it must hold
//! - `seats`, `seats_file`: the same for matches with seats, and for players with many awards

mod data_file;
mod programs;
mod seats_file;

use std::time::Duration;

use actix::prelude::*;
use headcount::actors::{Calls, Here, Hosted};
use headcount::{Node, NodeBuilder};
use serde::{Deserialize, Serialize};

const TIMEOUT: Duration = Duration::from_secs(60);

async fn start(builder: NodeBuilder) -> Node {
    let node = builder.listen("127.0.0.1:0").start().await.unwrap();
    node.ready().await.unwrap();
    node
}

/// A match that adds up goals, and at its end awards them to a player.
struct Match {
    here: Here<Self>,
    goals: i64,
}

/// Adds goals, and returns the sum.
#[derive(Message, Serialize, Deserialize)]
#[rtype(result = "i64")]
struct Score(i64);

/// Awards the goals in the ranking `wins`, and returns the player's points.
#[derive(Message, Serialize, Deserialize)]
#[rtype(result = "i64")]
struct Award(String);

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
        Self { here, goals: saved.unwrap_or(0) }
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
