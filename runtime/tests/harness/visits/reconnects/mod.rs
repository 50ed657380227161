//! Clients that resume their visits: early, late, twice at once, and through servers that are paused or cut off.
//!
//! A *connection* is a login or a resume, and a *visit* is known by the index of its login in the plan. A
//! session's metadata is its visit, and the last connection that has written it.

mod judge;
mod plan;
mod server;

use std::collections::BTreeMap;

use headcount::DisconnectReason;

pub(super) use self::plan::ReconnectPlan;
pub(super) use self::server::serve;
use super::history::{KickCall, Session};

type Meta = (usize, usize);

/// What the clients saw.
#[derive(Debug, Default)]
pub(super) struct Reconnects {
    /// By their index in the plan.
    connections: BTreeMap<usize, Connection>,
    kicks: BTreeMap<usize, KickCall>,
    views: Vec<View>,
}

#[derive(Debug)]
struct Connection {
    id: usize,
    visit: usize,
    session: Session,
    token: Option<String>,
    /// What a resume has returned.
    outcome: Option<Result<Option<Meta>, DisconnectReason>>,
}

#[derive(Debug)]
struct View {
    server: usize,
    from: f64,
    to: f64,
    /// That of each session.
    visits: Vec<usize>,
}

impl Connection {
    fn is_login(&self) -> bool {
        self.id == self.visit
    }

    /// When it has got its guard.
    fn admitted(&self) -> Option<f64> {
        (self.session.login.confirmed()).filter(|_| !self.session.is_refused)
    }
}
