//! Scoreboards, which call plain `save()` and have no snapshot version: a caller's messages are
//! handled in order, and an answered call survives a crash and a deploy that adds a field.

use std::time::Duration;

use actix::prelude::*;
use futures::future::{join_all, try_join_all};
use headcount::Node;
use headcount::actors::{Actors, Calls, Here, Hosted};
use headcount_simulations::{Client, World};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tokio::time::sleep;

use super::connection::{call, call_on, repeat, servers};
use super::ledger::{ledger, promises};

const BOARDS: [&str; 3] = ["s0", "s1", "s2"];

/// The one-way messages of a round, which ends with an `ask`, and the pause after each.
const SHOTS: usize = 8;
const SHOT_INTERVAL: Duration = Duration::from_millis(25);

#[derive(Debug, Clone, Default)]
pub(super) struct Round {
    /// The last of its messages that was handled.
    handled: Option<usize>,
    is_answered: bool,
}

/// The rounds that a scoreboard has finished, as one build stores them.
pub(super) trait Sheet:
    Clone + Default + Unpin + Serialize + DeserializeOwned + Send + 'static
{
    fn add(&mut self, round: usize);
    fn rounds(&self) -> Vec<usize>;
}

#[derive(Clone, Default, Serialize, Deserialize)]
pub(super) struct OldSheet {
    rounds: Vec<usize>,
}

#[derive(Clone, Default, Serialize, Deserialize)]
pub(super) struct NewSheet {
    rounds: Vec<usize>,
    #[serde(default)]
    new_rounds: Vec<usize>,
}

impl Sheet for OldSheet {
    fn add(&mut self, round: usize) {
        self.rounds.push(round);
    }

    fn rounds(&self) -> Vec<usize> {
        self.rounds.clone()
    }
}

impl Sheet for NewSheet {
    fn add(&mut self, round: usize) {
        self.new_rounds.push(round);
    }

    fn rounds(&self) -> Vec<usize> {
        [&self.rounds[..], &self.new_rounds].concat()
    }
}

pub(super) struct Scoreboard<S: Sheet> {
    here: Here<Self>,
    sheet: S,
}

/// The shot with the number [`SHOTS`] finishes its round.
#[derive(Message, Serialize, Deserialize)]
#[rtype(result = "()")]
struct Shot {
    round: usize,
    number: usize,
}

#[derive(Message, Serialize, Deserialize)]
#[rtype(result = "Vec<usize>")]
struct Close;

pub(super) fn scoreboards<S: Sheet>(node: &Node) -> Actors<Scoreboard<S>> {
    node.actors("scoreboard")
}

impl<S: Sheet> Actor for Scoreboard<S> {
    type Context = Context<Self>;
}

impl<S: Sheet> Hosted for Scoreboard<S> {
    type Saved = S;
    type Event = ();

    fn calls(calls: &mut Calls<Self>) {
        calls.on::<Shot>("shot");
        calls.on::<Close>("close");
    }

    fn begin(here: Here<Self>, saved: Option<S>) -> Self {
        let sheet = saved.unwrap_or_default();
        Self { here, sheet }
    }

    fn save(&self) -> S {
        self.sheet.clone()
    }
}

impl<S: Sheet> Handler<Shot> for Scoreboard<S> {
    type Result = ();

    fn handle(&mut self, Shot { round, number }: Shot, _: &mut Context<Self>) {
        let previous = ledger(|it| it.rounds[round].handled.replace(number));
        assert!(
            previous < Some(number) || !promises().links_work,
            "{} handles shot {number} of round {round} after {previous:?}",
            self.here.id()
        );
        if number == SHOTS {
            self.sheet.add(round);
            self.here.save();
        }
    }
}

impl<S: Sheet> Handler<Close> for Scoreboard<S> {
    type Result = Vec<usize>;

    fn handle(&mut self, _: Close, ctx: &mut Context<Self>) -> Vec<usize> {
        ctx.stop();
        self.sheet.rounds()
    }
}

pub(super) async fn play(client: &Client) {
    join_all(BOARDS.map(|id| {
        repeat(client, "rounds of shots", 50..900, async move || {
            let round = ledger(|it| {
                it.rounds.push(Round::default());
                it.rounds.len() - 1
            });
            call(client, async move |node| {
                let board = scoreboards::<OldSheet>(&node).create(id).await?;
                for number in 0..SHOTS {
                    board.tell(Shot { round, number })?;
                    sleep(SHOT_INTERVAL).await;
                }
                let number = SHOTS;
                board.ask(Shot { round, number }).await?;
                ledger(|it| it.rounds[round].is_answered = true);
                Ok(())
            })
            .await
        })
    }))
    .await;
}

pub(super) fn check(world: &mut World) {
    let sheets = call_on(world, &servers(world)[0], async |node| {
        let boards = scoreboards::<OldSheet>(&node);
        try_join_all(BOARDS.map(async |id| boards.get(id).ask(Close).await)).await
    });
    let kept = sheets.concat();
    for (number, round) in ledger(|it| it.rounds.clone()).iter().enumerate() {
        assert!(
            !round.is_answered || kept.contains(&number) || !promises().answers_survive,
            "round {number} was answered, and is lost"
        );
    }
}
