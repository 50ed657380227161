//! What the players and the handlers saw, and which faults were injected. Times are seconds since the
//! start of the plan.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use headcount::DisconnectReason;
use headcount::roster::Cause;
use parking_lot::Mutex;

use super::reconnects::Reconnects;

/// A history that all servers and the driver write.
pub type Log = Arc<Mutex<History>>;

/// The record of one run.
#[derive(Debug, Default)]
pub struct History {
    /// By the index of their tab.
    pub(super) sessions: BTreeMap<usize, Session>,
    /// By their index in the plan.
    pub(super) kicks: BTreeMap<usize, KickCall>,
    pub(super) views: Vec<View>,
    pub(super) events: Vec<Event>,
    pub(super) gaps: Vec<Gap>,
    /// `None` if the servers do not play the reconnects.
    pub(super) reconnects: Option<Reconnects>,
    /// The faults, as they have happened.
    pub incidents: Vec<Incident>,
    /// The losses of data in Redis, in order.
    pub losses: Vec<DataLoss>,
}

/// A call, which has no result if it has failed or its server has crashed.
#[derive(Debug, Clone, Copy)]
pub(super) struct Call {
    pub(super) called: f64,
    pub(super) returned: Option<f64>,
    pub(super) has_succeeded: bool,
}

#[derive(Debug)]
pub(super) struct Session {
    pub(super) player: usize,
    pub(super) server: usize,
    pub(super) login: Call,
    pub(super) is_refused: bool,
    /// The version of its metadata is its number of updates.
    pub(super) updates: Vec<Call>,
    pub(super) stop: Option<Stop>,
}

#[derive(Debug, Clone, Copy)]
pub(super) enum Stop {
    Dropped(f64),
    Quit(Call),
    /// Its guard has reported its end, and was dropped.
    Notified(f64, DisconnectReason),
}

#[derive(Debug)]
pub(super) struct KickCall {
    pub(super) player: usize,
    pub(super) server: usize,
    pub(super) call: Call,
}

/// A list, or the sum of a stream's updates.
#[derive(Debug)]
pub(super) struct View {
    pub(super) server: usize,
    pub(super) from: f64,
    pub(super) to: f64,
    /// By player, each session's tab and whether it is away.
    pub(super) players: BTreeMap<usize, Vec<(usize, bool)>>,
}

#[derive(Debug)]
pub(super) struct Event {
    pub(super) server: usize,
    pub(super) at: f64,
    pub(super) player: usize,
    pub(super) since: f64,
    pub(super) cause: Cause,
    /// The tab, and the version of its metadata.
    pub(super) meta: Option<(usize, usize)>,
}

/// A gap in a channel that has nothing to do with the roster.
#[derive(Debug)]
pub(super) struct Gap {
    pub(super) server: usize,
    pub(super) at: f64,
}

/// A loss of data, from its start until Redis can be reached again.
#[derive(Debug, Clone, Copy)]
#[allow(missing_docs)]
pub struct DataLoss {
    pub remains: Remains,
    pub from: f64,
    pub to: f64,
}

/// What Redis has after a loss.
#[derive(Debug, Clone, Copy)]
pub enum Remains {
    /// It is empty.
    Nothing,
    /// What it had at this time, or a moment later.
    DataOf(f64),
    /// The keys that were not evicted.
    SomeKeys,
}

/// A fault, from its start to its end.
#[derive(Debug, Clone)]
#[allow(missing_docs)]
pub struct Incident {
    pub kind: IncidentKind,
    pub servers: Vec<usize>,
    pub from: f64,
    pub to: f64,
}

/// What has happened to the servers of an incident.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum IncidentKind {
    /// A graceful leave.
    Leave,
    /// It has no length.
    Crash,
    /// They are cut off from the other servers, and still reach each other.
    Partition,
    /// They are paused, or cut off from Redis.
    Pause,
    /// Their writes are refused.
    FullMemory,
    /// All sessions are lost, and a backup is restored.
    Restore,
}

impl History {
    /// Keeps the incidents in the order of their starts.
    pub fn record_incident(
        &mut self,
        kind: IncidentKind,
        servers: Range<usize>,
        from: f64,
        to: f64,
    ) {
        self.incidents.push(Incident {
            kind,
            servers: servers.collect(),
            from,
            to,
        });
        self.incidents.sort_by(|a, b| a.from.total_cmp(&b.from));
    }
}

impl Call {
    pub(super) fn new(called: f64) -> Self {
        Self {
            called,
            returned: None,
            has_succeeded: false,
        }
    }

    pub(super) fn finish(&mut self, now: f64, has_succeeded: bool) {
        (self.returned, self.has_succeeded) = (Some(now), has_succeeded);
    }

    /// When it has returned, if it has succeeded.
    pub(super) fn confirmed(self) -> Option<f64> {
        self.returned.filter(|_| self.has_succeeded)
    }

    /// It takes no effect later than this, unless an outage delays it.
    pub(super) fn last_moment(self) -> f64 {
        self.confirmed().unwrap_or(self.called + 15.0)
    }
}
