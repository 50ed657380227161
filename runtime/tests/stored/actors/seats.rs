//! `0.1.2/seats`: matches with seats, and players with many awards. Each of [`RUNS`] has left:
//!
//! - a match of the pool `open` with `alice`, `bob` and a free seat, after the move `e4`
//! - a match of the queue `ranked`, which `carol` has joined and `dave` has not, after the move `d4`
//! - [`AWARDS`] awards of one point, for a player who is named after the run

use std::time::Duration;

use actix::prelude::*;
use headcount::actors::{ActorError, Calls, Here, Hosted};
use serde::{Deserialize, Serialize};

use crate::fixtures::data_dir_with;
use crate::nodes::{TIMEOUT, builder, start};

/// Two runs of a node, each with its own kind of actor. The first releases its placements, and the second is killed.
const RUNS: [&str; 2] = ["left", "killed"];

/// More awards than a player's record holds.
const AWARDS: i64 = 70;

struct Table {
    here: Here<Self>,
    moves: Vec<String>,
}

/// Makes a move. Returns all moves, the players and the pool.
#[derive(Message, Serialize, Deserialize)]
#[rtype(result = "(Vec<String>, Vec<String>, Option<String>)")]
struct Play(String);

impl Hosted for Table {
    type Saved = Vec<String>;
    type Event = ();
    const COMEBACK: Duration = Duration::from_hours(1);

    fn calls(calls: &mut Calls<Self>) {
        calls.on::<Play>("play");
    }

    fn save(&self) -> Vec<String> {
        self.moves.clone()
    }

    fn begin(here: Here<Self>, saved: Option<Vec<String>>) -> Self {
        Self {
            here,
            moves: saved.unwrap_or_default(),
        }
    }
}

impl Actor for Table {
    type Context = Context<Self>;
}

impl Handler<Play> for Table {
    type Result = MessageResult<Play>;

    fn handle(&mut self, Play(played): Play, _: &mut Context<Self>) -> Self::Result {
        self.moves.push(played);
        self.here.save();
        MessageResult((self.moves.clone(), self.here.players(), self.here.pool()))
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_seats_and_full_award_records_continue() {
    let data_dir = data_dir_with("0.1.2/seats");
    let node = start(builder("a").data_dir(data_dir.path())).await;
    for run in RUNS {
        let tables = node.actors::<Table>(run).timeout(TIMEOUT);
        let _hosting = tables.host().await.unwrap();

        let open = tables.list("open");
        assert_eq!((open.len(), open[0].free), (1, 1), "{run}");
        let alice = tables.join(&open[0].id, "alice").await.unwrap();
        let erin = tables.pool("open", 3).join("erin").await.unwrap();
        assert_eq!(erin.id(), alice.id());
        let (moves, players, pool) = alice.ask(Play("e5".into())).await.unwrap();
        assert_eq!(moves, ["e4", "e5"]);
        assert_eq!(players, ["alice", "bob", "erin"]);
        assert_eq!(pool.as_deref(), Some("open"));

        let ranked = &tables.list("ranked")[0].id;
        assert!(matches!(
            tables.join(ranked, "frank").await,
            Err(ActorError::NoSeat { .. })
        ));
        let dave = tables.join(ranked, "dave").await.unwrap();
        let (moves, players, _) = dave.ask(Play("d5".into())).await.unwrap();
        assert_eq!(moves, ["d4", "d5"]);
        assert_eq!(players, ["carol", "dave"]);

        // The 64 matches that the record holds do not count again, even after 64 more.
        let wins = node.leaderboard("wins").await.unwrap();
        for id in AWARDS..AWARDS + 64 {
            assert_eq!(wins.award(run, &id.to_string(), 1).await, Ok(id + 1));
        }
        for id in AWARDS - 64..AWARDS {
            assert_eq!(wins.award(run, &id.to_string(), 1).await, Ok(AWARDS + 64));
        }
    }
}
