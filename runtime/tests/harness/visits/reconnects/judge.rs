//! The rules: a reconnect keeps its visit's metadata and seat, and neither starts a visit nor ends another.

use std::fmt::Debug;

use headcount::DisconnectReason;

use super::{Connection, Reconnects};
use crate::visits::history::{Call, IncidentKind, KickCall, Stop};
use crate::visits::judge::Verdict;
use crate::visits::timeline::Timeline;

/// One visit, with all that its player has done.
struct Visit<'a> {
    timeline: &'a Timeline<'a>,
    seen: &'a Reconnects,
    login: &'a Connection,
}

/// A kick or a later login that has surely ended a visit.
#[derive(Clone, Copy)]
struct End {
    call: Call,
    /// When every server knows of it.
    known: f64,
    /// Whether its server has listed the visit, and so has stored the cause.
    has_cause: bool,
}

impl Timeline<'_> {
    pub(in crate::visits) fn check_reconnects(&self) -> Verdict {
        let Some(seen) = &self.history.reconnects else {
            return Ok(());
        };
        let logins = seen.connections.values().filter(|it| it.is_login());
        for login in logins {
            let visit = Visit {
                timeline: self,
                seen,
                login,
            };
            for connection in visit.connections() {
                visit.check_resume(connection)?;
                visit.check_guard(connection)?;
            }
            visit.check_ends()?;
            visit.check_duplicates()?;
        }
        let has_resumed = seen.connections.values().any(|it| it.outcome.is_some());
        has_resumed
            .then_some(())
            .ok_or_else(|| "no client has reconnected".to_owned())
    }

    /// Whether data can have been lost, or old data can have returned, between these times.
    fn has_loss(&self, from: f64, to: f64) -> bool {
        (self.history.losses.iter()).any(|it| it.from <= to && from <= it.settled())
            || (self.incidents(IncidentKind::Restore)).any(|it| it.from <= to && from <= it.to)
    }

    fn is_calm(&self, from: f64, to: f64) -> bool {
        !self.is_disturbed(from, to) && !self.has_loss(from, to)
    }

    fn lives_until(&self, connection: &Connection) -> f64 {
        (self.disconnect(&connection.session)).map_or(f64::MAX, |it| it.earliest)
    }

    /// Whether a connection's own guard and server have kept its session throughout a call.
    fn is_kept_during(&self, connection: &Connection, call: Call) -> bool {
        let end = self
            .disconnect(&connection.session)
            .map_or(f64::MAX, |it| it.earliest + it.away_for);
        self.precedes(connection, call) && call.last_moment() + self.bounds.delay < end
    }

    /// Whether a connection has kept its session into a call, and only a kick or a login has then ended it.
    fn is_kept_until_ended(&self, connection: &Connection, call: Call) -> bool {
        use DisconnectReason::{Replaced, Requested};
        self.precedes(connection, call)
            && matches!(
                connection.session.stop,
                Some(Stop::Notified(_, Replaced | Requested))
            )
            && call.called <= self.lives_until(connection)
    }

    /// Whether every server has known of a connection's session before a call.
    fn precedes(&self, connection: &Connection, call: Call) -> bool {
        let session = &connection.session;
        let began = self.effective_by(session.server, session.login);
        !session.is_refused && began.is_some_and(|it| it <= call.called)
    }
}

impl Visit<'_> {
    fn require(&self, holds: bool, rule: &str, evidence: &dyn Debug) -> Verdict {
        if holds {
            return Ok(());
        }
        let (plan, history) = (self.timeline.plan, self.timeline.history);
        let mut lines = vec![format!(
            "{rule}: visit {} (window {:?}, exclusive: {}, seats: {:?})\n{evidence:.2?}",
            self.login.id, plan.window, plan.reconnects.is_exclusive, plan.reconnects.seats
        )];
        lines.extend(self.of_player().map(|it| format!("{it:.2?}")));
        lines.extend(self.kicks().map(|it| format!("{it:.2?}")));
        lines.extend(history.incidents.iter().map(|it| format!("{it:.2?}")));
        lines.extend(history.losses.iter().map(|it| format!("{it:.2?}")));
        Err(lines.join("\n"))
    }

    fn is_exclusive(&self) -> bool {
        self.timeline.plan.reconnects.is_exclusive
    }

    fn of_player(&self) -> impl Iterator<Item = &Connection> {
        let all = self.seen.connections.values();
        all.filter(|it| it.session.player == self.login.session.player)
    }

    fn connections(&self) -> impl Iterator<Item = &Connection> {
        self.of_player().filter(|it| it.visit == self.login.id)
    }

    fn others<'s>(&'s self, than: &'s Connection) -> impl Iterator<Item = &'s Connection> {
        self.connections().filter(|it| it.id != than.id)
    }

    /// The kicks that may follow its login.
    fn kicks(&self) -> impl Iterator<Item = &KickCall> {
        let login = &self.login.session;
        (self.seen.kicks.values())
            .filter(|it| it.player == login.player && login.login.called <= it.call.last_moment())
    }

    /// The logins that may follow its own.
    fn later_logins(&self) -> impl Iterator<Item = &Connection> {
        self.of_player().filter(|it| {
            it.is_login()
                && it.id != self.login.id
                && !it.session.is_refused
                && self.login.session.login.called <= it.session.login.last_moment()
        })
    }

    /// Whether a kick or a later login can explain a reason at this time.
    fn explains(&self, reason: DisconnectReason, at: f64) -> bool {
        match reason {
            DisconnectReason::Requested => self.kicks().any(|it| it.call.called <= at),
            DisconnectReason::Replaced => {
                self.is_exclusive() && self.later_logins().any(|it| it.session.login.called <= at)
            }
            DisconnectReason::SeatLost => self.timeline.plan.reconnects.seats.is_some(),
            _ => true,
        }
    }

    /// Whether its player's `end`, or a login with a window, may have removed a session by the end of a call.
    fn may_be_removed(&self, connection: &Connection, call: Call) -> bool {
        let since = connection.session.login.called;
        let is_between = |it: Call| {
            it.called <= call.last_moment() && since <= self.timeline.known_by(it.last_moment())
        };
        self.of_player().any(|it| {
            let is_other_login = it.is_login() && it.id != self.login.id && !it.session.is_refused;
            matches!(it.session.stop, Some(Stop::Quit(quit)) if is_between(quit))
                || !self.is_exclusive() && is_other_login && is_between(it.session.login)
        })
    }

    fn check_resume(&self, connection: &Connection) -> Verdict {
        let (timeline, call) = (self.timeline, connection.session.login);
        let Some((outcome, returned)) = connection.outcome.zip(call.confirmed()) else {
            return Ok(());
        };
        let require = |holds, rule| self.require(holds, rule, connection);
        let is_calm_since = |it: &Connection| timeline.is_calm(it.session.login.called, returned);
        let meta = match outcome {
            Ok(meta) => meta,
            Err(reason) => {
                // After an outage, an exclusive roster can list an earlier visit in the place of one that has ended.
                let is_guess = reason == DisconnectReason::Replaced && !is_calm_since(self.login);
                require(
                    self.explains(reason, returned) || is_guess,
                    "a refusal has the wrong reason",
                )?;
                let is_ended = [DisconnectReason::Requested, DisconnectReason::Replaced]
                    .into_iter()
                    .any(|it| self.explains(it, returned));
                let is_there = self.others(connection).any(|it| {
                    timeline.is_kept_during(it, call)
                        && is_calm_since(it)
                        && !self.may_be_removed(it, call)
                });
                return require(is_ended || !is_there, "a session is not resumed");
            }
        };
        require(
            connection.token == self.login.token,
            "a resume has changed the token",
        )?;
        let may_be_there = |it: &Connection| {
            let session = &it.session;
            let end = timeline.disconnect(session).map_or(f64::MAX, |end| {
                let window = if session.login.has_succeeded {
                    end.away_for
                } else {
                    timeline.window()
                };
                end.latest.max(session.login.last_moment()) + window
            });
            let has_crashed = timeline
                .crash_of(session.server, session.login.called)
                .is_some_and(|at| {
                    at <= timeline.known_by(end)
                        && call.called
                            <= at
                                + timeline.bounds.detection
                                + timeline.window()
                                + timeline.bounds.cleanup
                });
            session.login.called <= returned
                && (call.called <= end + timeline.bounds.cleanup + timeline.bounds.delay
                    || has_crashed
                    || !is_calm_since(it))
        };
        require(
            self.others(connection).any(may_be_there),
            "a reconnect has started a visit",
        )?;
        let is_predecessor = |it: &&Connection| {
            let update = it
                .session
                .updates
                .first()
                .and_then(|update| timeline.effective_by(it.session.server, *update));
            let is_apart = |other: &Connection| {
                let login = other.session.login;
                other.id == it.id
                    || returned < login.called
                    || timeline.known_by(login.last_moment()) < it.session.login.called
            };
            update.is_some_and(|at| at <= call.called)
                && is_calm_since(self.login)
                && self.others(connection).all(is_apart)
        };
        let writer = self.others(connection).find(is_predecessor).map(|it| it.id);
        require(
            meta.is_some_and(|it| {
                it.0 == self.login.id && writer.is_none_or(|writer| it.1 == writer)
            }),
            "a resume has lost the metadata",
        )
    }

    /// The resumes that may have ended a guard by this time.
    fn successors<'s>(
        &'s self,
        of: &'s Connection,
        at: f64,
    ) -> impl Iterator<Item = &'s Connection> {
        self.others(of).filter(move |it| {
            let call = it.session.login;
            !it.is_login() && call.called <= at && of.session.login.called <= call.last_moment()
        })
    }

    fn check_guard(&self, connection: &Connection) -> Verdict {
        let (timeline, require) = (self.timeline, |holds, rule| {
            self.require(holds, rule, connection)
        });
        let Some(admitted) = connection.admitted() else {
            return Ok(());
        };
        match connection.session.stop {
            Some(Stop::Notified(at, DisconnectReason::Resumed)) => {
                let is_ended_only_by_it = |other: &Connection| {
                    matches!(other.session.stop, Some(Stop::Notified(at, DisconnectReason::Resumed))
                        if self.successors(other, at).all(|it| it.id == connection.id))
                };
                require(
                    self.successors(connection, at)
                        .any(|it| !is_ended_only_by_it(it)),
                    "no session of a visit remains",
                )?;
            }
            Some(Stop::Notified(at, reason)) => {
                require(
                    self.explains(reason, at),
                    "a reconnect or a kick has ended a later login",
                )?;
            }
            Some(Stop::Dropped(_) | Stop::Quit(_)) | None => {}
        }
        let rivals = self.of_player().filter(|it| {
            it.id != connection.id && (self.is_exclusive() || it.visit == connection.visit)
        });
        for rival in rivals {
            let known = rival
                .admitted()
                .map(|it| timeline.known_by(it.max(admitted)));
            let both_live_until = timeline
                .lives_until(connection)
                .min(timeline.lives_until(rival));
            require(
                known.is_none_or(|it| both_live_until <= it),
                "two guards remain",
            )?;
        }
        Ok(())
    }

    /// Whether a server has surely listed the visit during a call.
    fn is_listed_on(&self, server: usize, call: Call) -> bool {
        let timeline = self.timeline;
        self.connections().any(|it| {
            let (from, to) = (it.session.login.called, call.last_moment());
            let is_cut_off = timeline.outages().any(|outage| {
                outage.from <= to
                    && from <= outage.to + timeline.bounds.recovery
                    && [server, it.session.server]
                        .iter()
                        .any(|it| outage.servers.contains(it))
            });
            (timeline.is_kept_during(it, call) || timeline.is_kept_until_ended(it, call))
                && !is_cut_off
                && !timeline.has_loss(from, to)
                && !self.may_be_removed(it, call)
        })
    }

    fn ends(&self) -> impl Iterator<Item = End> {
        let end = |server, call| {
            let known = self.timeline.effective_by(server, call)?;
            Some(End {
                call,
                known,
                has_cause: self.is_listed_on(server, call),
            })
        };
        let follows_login = |it: &End| self.login.admitted().is_some_and(|at| at < it.call.called);
        let kicks = self.kicks().filter_map(move |it| end(it.server, it.call));
        let logins = self.later_logins().filter(|_| self.is_exclusive());
        let logins = logins.filter_map(move |it| end(it.session.server, it.session.login));
        kicks
            .filter(follows_login)
            .chain(logins.filter(|it| it.has_cause))
    }

    /// A kick or a later login ends a visit for good. Only a loss of its order excuses anything.
    fn check_ends(&self) -> Verdict {
        let timeline = self.timeline;
        for End {
            call,
            known,
            has_cause,
        } in self.ends()
        {
            let mut hidden_by = known;
            for connection in self.connections() {
                let session = &connection.session;
                let returned = session.login.last_moment();
                if session.login.called <= known {
                    // Only its own server removes a session that the order's server has not seen.
                    let learned = timeline.known_by(returned.max(known));
                    let has_stopped = [IncidentKind::Crash, IncidentKind::Leave]
                        .into_iter()
                        .flat_map(|it| timeline.incidents(it))
                        .any(|it| {
                            it.servers.contains(&session.server)
                                && session.login.called <= it.to
                                && it.from <= learned
                        });
                    let is_unseen = !has_cause || timeline.known_by(returned) > call.called;
                    hidden_by = hidden_by.max(if has_stopped && is_unseen {
                        f64::MAX
                    } else {
                        learned
                    });
                }
                if timeline.has_loss(call.called, timeline.known_by(returned.max(known))) {
                    continue;
                }
                let require = |holds, rule| self.require(holds, rule, connection);
                if let Some(admitted) = connection.admitted() {
                    let has_ended = timeline.lives_until(connection)
                        <= timeline.known_by(admitted.max(call.last_moment()));
                    require(
                        session.login.called <= known && has_ended,
                        "a reconnect has undone a kick or a later login",
                    )?;
                }
                let is_told = connection.outcome != Some(Err(DisconnectReason::Expired));
                require(
                    is_told || !has_cause || session.login.called <= known,
                    "a refusal does not tell why",
                )?;
            }
            for view in self
                .seen
                .views
                .iter()
                .filter(|it| hidden_by < it.from && it.visits.contains(&self.login.id))
            {
                let is_excused = timeline.is_behind(view.server, (view.from, view.to))
                    || timeline.has_loss(call.called, view.to);
                self.require(is_excused, "a visit is shown after its end", view)?;
            }
        }
        Ok(())
    }

    fn check_duplicates(&self) -> Verdict {
        let timeline = self.timeline;
        for view in &self.seen.views {
            if view
                .visits
                .iter()
                .filter(|it| **it == self.login.id)
                .count()
                > 1
            {
                // Of two simultaneous resumes, the second round trip ends one.
                let is_settling = self.connections().any(|it| {
                    let known = timeline.effective_by(it.session.server, it.session.login);
                    it.session.login.called <= view.to
                        && known.is_none_or(|it| view.from <= timeline.known_by(it))
                });
                let is_excused =
                    is_settling || !timeline.is_calm(self.login.session.login.called, view.to);
                self.require(is_excused, "a visit is listed twice", view)?;
            }
        }
        Ok(())
    }
}
