//! The game rules. Court coordinates range from 0 to 1 on both axes.

use serde::{Deserialize, Serialize};

const POINTS_TO_WIN: u32 = 5;

/// Half the length of a paddle.
const PADDLE_REACH: f64 = 0.12;

/// The distance that the ball travels in one step: after a serve, and at most.
const SERVE_SPEED: f64 = 0.012;
const MAX_SPEED: f64 = 0.05;

/// Steps for which the ball rests before a serve.
const SERVE_DELAY_STEPS: u32 = 30;

#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Court {
    /// The left player, and then the right.
    pub(crate) sides: Vec<Side>,
    pub(crate) winner: Option<String>,
    pub(crate) rest: u32,
    ball: [f64; 2],
    speed: [f64; 2],
}

#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Side {
    pub(crate) player: String,
    pub(crate) paddle: f64,
    points: u32,
}

impl Court {
    pub(crate) fn new() -> Self {
        Self {
            sides: Vec::new(),
            winner: None,
            rest: SERVE_DELAY_STEPS,
            ball: [0.5; 2],
            speed: [SERVE_SPEED, SERVE_SPEED / 2.0],
        }
    }

    /// Assigns a side to a player, unless the player is reconnecting.
    pub(crate) fn add_player(&mut self, player: &str) {
        if self.sides.iter().all(|side| side.player != player) {
            self.sides.push(Side {
                player: player.to_owned(),
                paddle: 0.5,
                points: 0,
            });
        }
    }

    pub(crate) fn forfeit(&mut self, player: &str) {
        let other = self.sides.iter().find(|side| side.player != player);
        self.winner = self.winner.take().or(other.map(|side| side.player.clone()));
    }

    pub(crate) fn step(&mut self) {
        if self.sides.len() < 2 || self.winner.is_some() {
            return;
        }
        if self.rest > 0 {
            self.rest -= 1;
            return;
        }
        let [x, y] = [0, 1].map(|axis| self.ball[axis] + self.speed[axis]);
        self.ball = [x, y].map(|coordinate| coordinate.clamp(0.0, 1.0));
        if !(0.0..=1.0).contains(&y) {
            self.speed[1] = -self.speed[1];
        }
        if !(0.0..=1.0).contains(&x) {
            self.bounce_or_score(usize::from(x > 1.0));
        }
    }

    fn bounce_or_score(&mut self, side: usize) {
        let off_centre = self.ball[1] - self.sides[side].paddle;
        if off_centre.abs() <= PADDLE_REACH {
            self.speed = [
                (self.speed[0] * -1.08).clamp(-MAX_SPEED, MAX_SPEED),
                self.speed[1] / 2.0 + off_centre / 5.0,
            ];
            return;
        }
        let other = &mut self.sides[1 - side];
        other.points += 1;
        self.winner = (other.points == POINTS_TO_WIN).then(|| other.player.clone());
        (self.ball, self.rest) = ([0.5; 2], SERVE_DELAY_STEPS);
        self.speed = [
            SERVE_SPEED.copysign(-self.speed[0]),
            SERVE_SPEED.copysign(-self.speed[1]) / 2.0,
        ];
    }
}
