//! What follows from a loss of data in Redis.
//!
//! A loss is not an outage. It delays what the servers learn until Redis has settled, and may repeat an
//! event. Beyond that it excuses only the sessions that nobody restores in time, because their server is
//! late or has stopped.

use super::history::{DataLoss, Event, Incident, IncidentKind, Remains, Session};
use super::timeline::Timeline;

// These are seconds, for the lease of a plan that has losses.

/// For a server to reconnect after a short outage, or to reach its next audit.
const NOTICE: f64 = 1.5;

/// The settling time, the third by which restores prolong it, and a reload.
const SETTLING: f64 = 4.5;

/// For a server to reconnect after an outage of any length.
const RECONNECT: f64 = 2.5;

/// For a healthy lease period, and the next search for processes without a lease.
const SWEEP: f64 = 7.0;

/// For a handler to acknowledge an event, and the session's server to learn of that.
const ACKNOWLEDGEMENT: f64 = 1.0;

impl DataLoss {
    fn noticed(&self) -> f64 {
        self.to + NOTICE
    }

    /// When all servers that are not late agree again.
    pub(super) fn settled(&self) -> f64 {
        self.noticed() + SETTLING
    }

    /// The time of the data that Redis has afterwards, if it has any.
    fn kept_at(&self) -> Option<f64> {
        match self.remains {
            Remains::Nothing => None,
            Remains::DataOf(time) => Some(time),
            Remains::SomeKeys => Some(self.from),
        }
    }

    /// Redis may have lost the removals after this time.
    pub(super) fn undone_from(&self) -> f64 {
        self.kept_at().unwrap_or(self.from)
    }
}

impl Timeline<'_> {
    fn evictions(&self) -> impl Iterator<Item = &DataLoss> {
        let losses = self.history.losses.iter();
        losses.filter(|it| matches!(it.remains, Remains::SomeKeys))
    }

    /// Whether a server may act on what it has read before anyone noticed that keys were evicted.
    pub(super) fn is_misled_by_eviction(&self, (from, to): (f64, f64)) -> bool {
        self.evictions()
            .any(|it| it.from <= to && from <= it.settled())
    }

    /// The outages, except those that only make another server than these late for a loss.
    pub(super) fn outages_for(&self, servers: [usize; 2]) -> impl Iterator<Item = &Incident> {
        self.outages().filter(move |outage| {
            let mut losses = self.history.losses.iter();
            servers.iter().any(|it| outage.servers.contains(it))
                || !losses.any(|it| outage.from <= it.from && it.to <= outage.to)
        })
    }

    /// Until when a session's server may not have repaired it after a loss, which is forever if that has
    /// stopped. `None` if the server is on time.
    pub(super) fn unrepaired_until(&self, session: &Session, loss: &DataLoss) -> Option<f64> {
        if loss.noticed() < session.login.called {
            return None;
        }
        let own = |kind| {
            self.incidents(kind)
                .filter(|it| it.servers.contains(&session.server))
        };
        let returned = own(IncidentKind::Pause)
            .filter(|it| it.from <= loss.noticed() && loss.from <= it.to + RECONNECT)
            .map(|it| loss.settled().max(it.to + self.bounds.recovery))
            .reduce(f64::max);
        let repaired = returned.unwrap_or(loss.settled());
        let has_stopped = own(IncidentKind::Leave)
            .chain(own(IncidentKind::Crash))
            .any(|it| session.login.called <= it.to && it.from <= repaired);
        has_stopped.then_some(f64::INFINITY).or(returned)
    }

    /// Whether a loss until this time may have left no trace of a session, because its server has stopped.
    pub(super) fn may_be_forgotten(&self, session: &Session, time: f64) -> bool {
        self.history.losses.iter().any(|loss| {
            let until = self.unrepaired_until(session, loss);
            loss.from <= time && until.is_some_and(f64::is_infinite)
        })
    }

    /// Whether Redis may answer without a session at one of these times.
    pub(super) fn may_be_lost(&self, session: &Session, (from, to): (f64, f64)) -> bool {
        let mut losses = self.history.losses.iter().filter(|it| it.from <= to);
        losses.any(|loss| (self.unrepaired_until(session, loss)).is_some_and(|it| from <= it))
            || (self.evictions()).any(|it| it.from <= to && from <= it.noticed())
    }

    /// Until when a loss can keep or bring back a session that would have been gone by `end`.
    pub(super) fn revived_until(
        &self,
        session: &Session,
        loss: &DataLoss,
        end: f64,
    ) -> Option<f64> {
        loss.kept_at().filter(|it| *it <= end)?;
        let repaired = self.unrepaired_until(session, loss)?;
        let swept = self.known_by(loss.settled() + SWEEP) + self.window() + self.bounds.cleanup;
        Some(self.known_by(repaired.min(swept)))
    }

    /// Whether Redis may have an older state of a session at one of these times.
    pub(super) fn may_be_revived(&self, session: &Session, (from, to): (f64, f64)) -> bool {
        let end = self.latest_end(session);
        let mut losses = self.history.losses.iter().filter(|it| it.from <= to);
        losses.any(|loss| (self.revived_until(session, loss, end)).is_some_and(|it| from <= it))
    }

    /// Whether a loss may have undone the handling of an event, before a later time.
    pub(super) fn may_be_unacknowledged(&self, event: &Event, time: f64) -> bool {
        self.history.losses.iter().any(|it| {
            it.from <= time
                && it.undone_from() <= event.at + ACKNOWLEDGEMENT
                && event.at <= it.settled()
        })
    }

    /// Whether an event may come from a mark in old data, which knows nothing of a later session. A server
    /// that is on time replaces that mark, unless its own session has been reported, and so is forgotten.
    pub(super) fn may_overlook(&self, event: &Event, later: &Session) -> bool {
        let mut losses = self.history.losses.iter().filter(|it| it.from <= event.at);
        losses.any(|loss| {
            let is_reported = self.history.events.iter().any(|it| {
                it.player == later.player && (later.login.called..=loss.to).contains(&it.at)
            });
            self.unrepaired_until(later, loss).is_some()
                || is_reported && loss.kept_at().is_some_and(|it| event.since <= it)
        })
    }
}
