//! The match: an `actix` actor with a fixed-step game loop, which the cluster runs on one server at
//! a time.

use std::time::Duration;

use actix::prelude::*;
use headcount::actors::{Calls, Here, Hosted};
use serde::{Deserialize, Serialize};

use crate::court::{Court, Side};

const STEP: Duration = Duration::from_millis(33);

pub(crate) struct Pong {
    here: Here<Self>,
    court: Court,
}

/// Each frame holds the whole court, so a client can miss frames safely.
#[derive(Serialize, Deserialize)]
pub(crate) struct Frame {
    #[serde(flatten)]
    court: Court,
    server: String,
    process: u32,
}

/// Moves a paddle. The reply is its new position.
#[derive(Message, Serialize, Deserialize)]
#[rtype(result = "Option<f64>")]
pub(crate) struct Steer {
    pub(crate) player: String,
    pub(crate) to: f64,
}

impl Hosted for Pong {
    type Saved = Court;
    type Event = Frame;

    fn calls(calls: &mut Calls<Self>) {
        calls.on::<Steer>("steer");
    }

    fn begin(here: Here<Self>, saved: Option<Court>) -> Self {
        let court = saved.unwrap_or_else(Court::new);
        Self { here, court }
    }

    fn save(&self) -> Court {
        self.court.clone()
    }

    fn joined(&mut self, player: &str, _: &mut Context<Self>) {
        self.court.add_player(player);
        // The matchmaker's first team plays on the left, regardless of the order of joining.
        let order = self.here.teams().concat();
        let position = |side: &Side| order.iter().position(|name| *name == side.player);
        self.court.sides.sort_by_key(position);
        self.emit_frame();
    }

    fn left(&mut self, player: &str, _: &mut Context<Self>) {
        self.court.forfeit(player);
    }
}

impl Actor for Pong {
    type Context = Context<Self>;

    fn started(&mut self, ctx: &mut Context<Self>) {
        self.step(ctx);
    }
}

impl Handler<Steer> for Pong {
    type Result = Option<f64>;

    fn handle(&mut self, Steer { player, to }: Steer, _: &mut Context<Self>) -> Option<f64> {
        let side = self
            .court
            .sides
            .iter_mut()
            .find(|side| side.player == player)?;
        side.paddle = to.clamp(0.0, 1.0);
        Some(side.paddle)
    }
}

impl Pong {
    fn step(&mut self, ctx: &mut Context<Self>) {
        self.court.step();
        self.emit_frame();
        self.here.save();
        match &self.court.winner {
            None => _ = ctx.run_later(STEP, Self::step),
            Some(winner) => {
                // The host saves the court and counts the award before the match ends.
                drop(self.here.award("wins", winner, 1));
                ctx.stop();
            }
        }
    }

    fn emit_frame(&self) {
        let (server, process) = (self.here.node().to_string(), std::process::id());
        if !self.court.sides.is_empty() {
            self.here.emit(&Frame {
                court: self.court.clone(),
                server,
                process,
            });
        }
    }
}
