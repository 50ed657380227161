//! What follows from the calls and the faults: when each session must be listed, and when it may be.

use headcount::DisconnectReason;

use super::history::{Call, History, Incident, IncidentKind, KickCall, Session, Stop};
use super::plan::{PLAYERS, Plan};

/// Deadlines are whole milliseconds of a wall clock, which a simulation advances once in each tick.
const CLOCK_RESOLUTION: f64 = 0.025;

/// What a backend promises, in seconds.
#[derive(Debug, Clone, Copy)]
pub struct Bounds {
    /// For a change to reach every server.
    pub delay: f64,
    /// To notice that a server has crashed or is silent.
    pub detection: f64,
    /// To remove a session whose time has ended, if its server has not.
    pub cleanup: f64,
    /// For all servers to agree again after an outage.
    pub recovery: f64,
}

pub(super) struct Timeline<'a> {
    pub(super) plan: &'a Plan,
    pub(super) history: &'a History,
    pub(super) bounds: Bounds,
    /// By player, the sessions that were not refused.
    sessions: [Vec<&'a Session>; PLAYERS],
    /// The start of each outage or loss of data, in order, and when all servers agree again.
    delays: Vec<(f64, f64)>,
}

/// When a session stopped being connected, at the earliest and at the latest.
#[derive(Debug, Clone, Copy)]
pub(super) struct Disconnect {
    pub(super) earliest: f64,
    pub(super) latest: f64,
    /// For how long it is away afterwards.
    pub(super) away_for: f64,
}

impl<'a> Timeline<'a> {
    pub(super) fn new(plan: &'a Plan, history: &'a History, bounds: Bounds) -> Self {
        let sessions = std::array::from_fn(|player| {
            let all = history.sessions.values();
            all.filter(|it| it.player == player && !it.is_refused)
                .collect()
        });
        let mut timeline = Self {
            plan,
            history,
            bounds,
            sessions,
            delays: Vec::new(),
        };
        let outages = (timeline.outages()).map(|it| (it.from, it.to + bounds.recovery));
        let losses = history.losses.iter().map(|it| (it.from, it.settled()));
        let mut delays: Vec<_> = outages.chain(losses).collect();
        delays.sort_by(|a, b| a.0.total_cmp(&b.0));
        timeline.delays = delays;
        timeline
    }

    pub(super) fn window(&self) -> f64 {
        self.plan.window.as_secs_f64()
    }

    pub(super) fn sessions_of(&self, player: usize) -> impl Iterator<Item = &Session> {
        self.sessions[player].iter().copied()
    }

    pub(super) fn others<'s>(&'s self, session: &'s Session) -> impl Iterator<Item = &'s Session> {
        (self.sessions_of(session.player)).filter(move |it| !std::ptr::eq(*it, session))
    }

    pub(super) fn incidents(&self, kind: IncidentKind) -> impl Iterator<Item = &Incident> {
        self.history
            .incidents
            .iter()
            .filter(move |it| it.kind == kind)
    }

    pub(super) fn outages(&self) -> impl Iterator<Item = &Incident> {
        use IncidentKind::{Partition, Pause, Restore};
        let all = self.history.incidents.iter();
        all.filter(|it| matches!(it.kind, Partition | Pause | Restore))
    }

    /// Whether an outage can have delayed something between these times.
    pub(super) fn is_disturbed(&self, from: f64, to: f64) -> bool {
        (self.outages()).any(|it| it.from <= to && from <= it.to + self.bounds.recovery)
    }

    /// When something that happens at this time is known on every server.
    pub(super) fn known_by(&self, time: f64) -> f64 {
        let delays = self.delays.iter();
        delays.fold(time + self.bounds.delay, |known, &(from, recovered)| {
            if from <= known && time <= recovered {
                known.max(recovered)
            } else {
                known
            }
        })
    }

    /// The first crash of a server at or after a time.
    pub(super) fn crash_of(&self, server: usize, after: f64) -> Option<f64> {
        let crashes = self.incidents(IncidentKind::Crash);
        let mut own = crashes.filter(|it| it.servers.contains(&server) && it.from >= after);
        own.next().map(|it| it.from)
    }

    /// When a call's effect is known everywhere. `None` if it may have been lost with its server.
    pub(super) fn effective_by(&self, server: usize, call: Call) -> Option<f64> {
        let known = self.known_by(call.confirmed()?);
        let is_lost = self
            .crash_of(server, call.called)
            .is_some_and(|at| at <= known);
        (!is_lost).then_some(known)
    }

    /// The kicks that may have ended a session.
    pub(super) fn possible_kicks<'s>(
        &'s self,
        session: &'s Session,
    ) -> impl Iterator<Item = &'s KickCall> {
        let kicks = self.history.kicks.values();
        kicks.filter(|it| {
            it.player == session.player && session.login.called <= it.call.last_moment()
        })
    }

    /// The logins that may have replaced an exclusive session.
    pub(super) fn possible_successors<'s>(
        &'s self,
        session: &'s Session,
    ) -> impl Iterator<Item = &'s Session> {
        (self.others(session))
            .filter(|it| self.plan.is_exclusive && session.login.called <= it.login.last_moment())
    }

    /// How a session's own guard or server has disconnected it. `None` while neither has.
    pub(super) fn disconnect(&self, session: &Session) -> Option<Disconnect> {
        let at = |time: f64, away_for| Disconnect {
            earliest: time,
            latest: time,
            away_for,
        };
        let leaves = self.incidents(IncidentKind::Leave);
        let mut leaves = leaves.filter(|it| it.servers.contains(&session.server));
        let leave = leaves.find(|it| it.to >= session.login.called);
        let crash = self.crash_of(session.server, session.login.called);
        let by_crash = |time: f64| Disconnect {
            latest: time + self.bounds.detection,
            ..at(time, self.window())
        };
        let stopped = match session.stop {
            Some(Stop::Quit(call)) => at(call.called, 0.0),
            Some(Stop::Dropped(time) | Stop::Notified(time, DisconnectReason::NodeStopped)) => {
                at(time, self.window())
            }
            Some(Stop::Notified(time, _)) => at(time, 0.0),
            None => match (session.login.returned, leave) {
                (Some(time), _) if !session.login.has_succeeded => at(time, 0.0),
                (_, Some(leave)) if crash.is_none_or(|it| leave.from < it) => {
                    at(leave.from, self.window())
                }
                (_, _) => return crash.map(by_crash),
            },
        };
        Some(match crash {
            Some(time) if time <= stopped.earliest => by_crash(time),
            Some(_) | None => stopped,
        })
    }

    /// When a session can first lose its seat, which takes an outage during its life.
    pub(super) fn earliest_seat_loss(&self, session: &Session) -> Option<f64> {
        self.plan.seats?;
        let mut outages = self.outages().filter(|it| match it.kind {
            IncidentKind::Partition => true,
            _ => it.servers.contains(&session.server),
        });
        let outage = outages.find(|it| session.login.called <= it.to)?;
        Some(outage.to)
    }

    /// The time until which a session is surely listed, unless a later login replaces it.
    fn own_end(&self, session: &Session) -> f64 {
        let kicks = self.possible_kicks(session).map(|it| it.call.called);
        let restores = self
            .incidents(IncidentKind::Restore)
            .filter(|it| it.to >= session.login.called);
        let mut end = kicks
            .chain(restores.map(|it| it.from))
            .fold(f64::MAX, f64::min);
        if let Some(Disconnect {
            earliest, away_for, ..
        }) = self.disconnect(session)
        {
            end = end.min(earliest + away_for);
            // No guard reports that a seat which is away is lost.
            let loss = self.earliest_seat_loss(session);
            end = loss.map_or(end, |it| end.min(it.max(earliest)));
            let quits = self.others(session).filter_map(|it| match it.stop {
                Some(Stop::Quit(call)) => Some(call),
                _ => None,
            });
            for quit in quits.filter(|it| self.known_by(it.last_moment()) >= earliest) {
                end = end.min(quit.called.max(earliest));
            }
        }
        end
    }

    /// The later logins that may have ended a session, each with the earliest time at which it has.
    fn replacements<'s>(
        &'s self,
        session: &'s Session,
    ) -> impl Iterator<Item = (&'s Session, f64)> {
        let disconnected = self.disconnect(session).map(|it| it.earliest);
        self.others(session).filter_map(move |other| {
            let last_moment = other.login.last_moment();
            if self.plan.is_exclusive && session.login.called <= last_moment {
                return Some((other, other.login.called));
            }
            let since = disconnected.filter(|it| *it <= self.known_by(last_moment))?;
            Some((other, other.login.called.max(since)))
        })
    }

    /// Whether a server must list a session throughout these times. With `or_successor`, it must only
    /// list its player, who may be moving to another session.
    pub(super) fn must_list(
        &self,
        session: &Session,
        observer: usize,
        (from, to): (f64, f64),
        or_successor: bool,
    ) -> bool {
        let start = self.effective_by(session.server, session.login);
        let has_begun = !session.is_refused && start.is_some_and(|it| it <= from);
        let has_ended = (self.disconnect(session)).is_some_and(|it| it.earliest + it.away_for < to);
        if !has_begun || has_ended {
            return false;
        }
        let replaced = self.replacements(session).map(|(other, at)| {
            let handed_over = self
                .effective_by(other.server, other.login)
                .filter(|_| or_successor);
            let other_end = self
                .own_end(other)
                .min(self.first_replacement(other, session));
            handed_over.map_or(at, |it| it.min(other_end).max(at))
        });
        let end = replaced.fold(self.own_end(session), f64::min);
        to + CLOCK_RESOLUTION < end
            && !self.may_be_hidden(session, observer, (from, to))
            && !self.may_be_lost(session, (from, to))
    }

    fn first_replacement(&self, session: &Session, except: &Session) -> f64 {
        let others = self
            .replacements(session)
            .filter(|it| !std::ptr::eq(it.0, except));
        others.map(|it| it.1).fold(f64::MAX, f64::min)
    }

    /// Whether an outage between a session's server and an observer has outlasted the window.
    fn may_be_hidden(&self, session: &Session, observer: usize, (from, to): (f64, f64)) -> bool {
        let (mut lost_at, mut recovered) = (f64::MAX, f64::MIN);
        self.outages().any(|outage| {
            let [has_server, has_observer] =
                [session.server, observer].map(|it| outage.servers.contains(&it));
            let is_between = match outage.kind {
                IncidentKind::Partition => has_server != has_observer,
                _ => has_server || has_observer,
            };
            if !is_between {
                return false;
            }
            // Outages that follow each other closely count as one.
            lost_at = if outage.from <= recovered {
                lost_at
            } else {
                outage.from
            };
            recovered = outage.to + self.bounds.recovery;
            let ends_unseen = self
                .disconnect(session)
                .is_some_and(|it| it.earliest <= recovered)
                || self
                    .crash_of(session.server, outage.from)
                    .is_some_and(|it| it <= recovered);
            lost_at + self.window() <= to && (from <= recovered || ends_unseen)
        })
    }

    /// The time after which no server lists a session.
    pub(super) fn latest_end(&self, session: &Session) -> f64 {
        let losses = self.history.losses.iter();
        losses.fold(self.latest_end_without_losses(session), |end, loss| {
            let revived = self.revived_until(session, loss, end);
            revived.map_or(end, |it| it.max(end))
        })
    }

    fn latest_end_without_losses(&self, session: &Session) -> f64 {
        let Bounds {
            cleanup, detection, ..
        } = self.bounds;
        let mut end = f64::MAX;
        let disconnect = self.disconnect(session);
        if let Some(Disconnect {
            earliest,
            latest,
            away_for,
        }) = disconnect
        {
            let known = self.known_by(latest);
            // A server that has missed the session's end may take it for that of a lost server.
            let is_unsure = self.is_disturbed(earliest, known + away_for + cleanup)
                || !session.login.has_succeeded;
            let away_for = if is_unsure { self.window() } else { away_for };
            end = if away_for > 0.0 {
                self.known_by(known + away_for + cleanup)
            } else {
                known
            };
            if let Some(crash) = self
                .crash_of(session.server, earliest)
                .filter(|it| *it <= known)
            {
                end = end
                    .max(self.known_by(self.known_by(crash + detection) + self.window() + cleanup));
            }
        }
        let Some(logged_in) = self.effective_by(session.server, session.login) else {
            return end;
        };
        let kicks = self
            .possible_kicks(session)
            .filter(|it| logged_in <= it.call.called);
        let is_alive = |time: f64| {
            self.crash_of(session.server, session.login.called)
                .is_none_or(|it| time < it)
        };
        for kick in kicks {
            let known = self.effective_by(kick.server, kick.call);
            let is_sure = |it: &f64| is_alive(*it) || !self.is_disturbed(kick.call.called, *it);
            end = known.filter(is_sure).map_or(end, |it| it.min(end));
        }
        for other in self.possible_successors(session) {
            let known = self.effective_by(other.server, other.login);
            let is_sure = |it: &f64| self.is_surely_replaced(session, other, (logged_in, *it));
            end = known.filter(is_sure).map_or(end, |it| it.min(end));
        }
        let has_left =
            disconnect.filter(|_| session.stop.is_some() && is_alive(end) && self.window() > 0.0);
        for other in self.others(session) {
            let is_later =
                has_left.is_some_and(|it| self.known_by(it.latest) <= other.login.called);
            let known = self
                .effective_by(other.server, other.login)
                .filter(|_| is_later);
            end = known
                .filter(|it| !self.is_disturbed(other.login.called, *it))
                .map_or(end, |it| it.min(end));
        }
        end
    }

    /// Whether an exclusive login, which is `known` everywhere at some time, has ended a session for good. That
    /// holds wherever the session's server is, and however soon the login itself ends.
    fn is_surely_replaced(
        &self,
        session: &Session,
        by: &Session,
        (logged_in, known): (f64, f64),
    ) -> bool {
        let during_login = (by.login.called, by.login.last_moment());
        let is_listed = logged_in <= by.login.called
            && !self.may_be_hidden(session, by.server, during_login)
            && !self.may_be_lost(session, during_login);
        // Only its own server's memory outlasts a loss of the order.
        let may_lose_order = self.is_disturbed(by.login.called, known)
            && (self
                .incidents(IncidentKind::Restore)
                .any(|it| by.login.called <= it.to)
                || self
                    .history
                    .losses
                    .iter()
                    .any(|it| by.login.called <= it.settled()));
        !by.is_refused && is_listed && !may_lose_order
    }

    pub(super) fn may_list(&self, session: &Session, (from, to): (f64, f64)) -> bool {
        !session.is_refused && session.login.called <= to && from <= self.latest_end(session)
    }
}
