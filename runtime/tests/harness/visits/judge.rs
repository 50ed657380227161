//! The rules. Each compares what a player or a handler saw with the timeline of the calls and faults.

use std::fmt::Debug;

use headcount::DisconnectReason;
use headcount::roster::Cause;

use super::history::{Event, History, IncidentKind, Session, Stop, View};
use super::plan::{PLAYERS, Plan};
use super::timeline::{Bounds, Timeline};

/// For the lease of a handler to expire, and another to deliver its events.
const FAILOVER: f64 = 14.0;

/// The same after a graceful leave.
const HANDOVER: f64 = 3.0;

/// A handler waits for a second before it acts on an absence.
const SETTLING: f64 = 1.5;

/// The name of the violated rule, and the evidence.
pub(super) type Verdict = Result<(), String>;

/// Checks a run that has lasted until `end`.
///
/// # Errors
/// The first violated rule, with the history of its player.
pub fn judge(plan: &Plan, history: &History, bounds: Bounds, end: f64) -> Verdict {
    let timeline = Timeline::new(plan, history, bounds);
    history
        .views
        .iter()
        .try_for_each(|it| timeline.check_view(it))?;
    for session in history.sessions.values() {
        timeline.check_admission(session)?;
        timeline.check_notification(session)?;
    }
    history
        .events
        .iter()
        .try_for_each(|it| timeline.check_event(it))?;
    (0..PLAYERS).try_for_each(|player| timeline.check_absences(player, end))?;
    (history.gaps.iter()).try_for_each(|it| timeline.check_gap(it))?;
    timeline.check_reconnects()?;
    let has_played =
        history.sessions.values().any(|it| it.stop.is_some()) && !history.events.is_empty();
    has_played
        .then_some(())
        .ok_or_else(|| "nothing has happened".to_owned())
}

impl Timeline<'_> {
    fn require(&self, holds: bool, rule: &str, player: usize, evidence: &dyn Debug) -> Verdict {
        if holds {
            return Ok(());
        }
        let Plan {
            window,
            is_exclusive,
            after,
            ..
        } = self.plan;
        let options = format!("window {window:?}, exclusive: {is_exclusive}, after {after:?}");
        let History {
            sessions,
            kicks,
            events,
            incidents,
            losses,
            ..
        } = self.history;
        let mut lines = vec![format!(
            "{rule}: player {player} ({options})\n{evidence:.2?}"
        )];
        for (id, it) in sessions.iter().filter(|(_, it)| it.player == player) {
            let Session {
                server,
                login,
                is_refused,
                stop,
                ..
            } = it;
            lines.push(format!(
                "tab {id} on {server}: {login:.2?}, refused: {is_refused}, {stop:.2?}"
            ));
        }
        lines.extend(
            kicks
                .values()
                .filter(|it| it.player == player)
                .map(|it| format!("{it:.2?}")),
        );
        lines.extend(
            events
                .iter()
                .filter(|it| it.player == player)
                .map(|it| format!("{it:.2?}")),
        );
        lines.extend(incidents.iter().map(|it| format!("{it:.2?}")));
        lines.extend(losses.iter().map(|it| format!("{it:.2?}")));
        Err(lines.join("\n"))
    }

    /// A server that is paused, or cut off from Redis, has an old view until it has caught up.
    pub(super) fn is_behind(&self, server: usize, (from, to): (f64, f64)) -> bool {
        let pauses = self.incidents(IncidentKind::Pause);
        let mut own = pauses.filter(|it| it.servers.contains(&server));
        own.any(|it| it.from <= to && from <= it.to + self.bounds.recovery)
    }

    fn must_list_player(&self, player: usize, observer: usize, times: (f64, f64)) -> bool {
        (self.sessions_of(player)).any(|it| self.must_list(it, observer, times, true))
    }

    fn check_view(&self, view: &View) -> Verdict {
        let (observer, times) = (view.server, (view.from, view.to));
        if self.is_behind(observer, times) || self.is_misled_by_eviction(times) {
            return Ok(());
        }
        for player in 0..PLAYERS {
            let listed = view.players.get(&player).map_or(&[][..], |it| it);
            let require = |holds, rule| self.require(holds, rule, player, view);
            require(
                !listed.is_empty() || !self.must_list_player(player, observer, times),
                "a player with a session is not listed",
            )?;
            require(
                listed.is_sorted_by_key(|it| it.1),
                "a session that is away is listed first",
            )?;
            let own = self
                .history
                .sessions
                .iter()
                .filter(|(_, it)| it.player == player);
            for (id, session) in own {
                let Some(&(_, is_away)) = listed.iter().find(|it| it.0 == *id) else {
                    require(
                        !self.must_list(session, observer, times, false),
                        "a session is not listed",
                    )?;
                    continue;
                };
                require(
                    self.may_list(session, times),
                    "a session is listed after its end",
                )?;
                let disconnect = self.disconnect(session);
                let is_disturbed = self
                    .outages_for([session.server, observer])
                    .any(|it| it.from <= view.to && view.from <= it.to + self.bounds.recovery);
                let is_revived = self.may_be_revived(session, times);
                let is_connected = disconnect.is_none_or(|it| view.to < it.earliest)
                    && !is_disturbed
                    && !is_revived;
                require(!is_away || !is_connected, "a connected session is away")?;
                let is_gone = disconnect.is_some_and(|it| {
                    let crash = self.crash_of(session.server, it.earliest);
                    let lost = crash.filter(|at| *at <= self.known_by(it.latest));
                    self.known_by(lost.map_or(it.latest, |at| at + self.bounds.detection))
                        < view.from
                });
                require(
                    is_away || !is_gone || is_revived,
                    "a session without a connection is not away",
                )?;
            }
        }
        Ok(())
    }

    fn check_admission(&self, session: &Session) -> Verdict {
        let Some((seats, returned)) = self.plan.seats.zip(session.login.confirmed()) else {
            return Ok(());
        };
        let (player, server, times) = (
            session.player,
            session.server,
            (session.login.called, returned),
        );
        let others = || (0..PLAYERS).filter(|it| *it != player);
        let require = |holds, rule| self.require(holds, rule, player, &session.login);
        if session.is_refused {
            let may_sit = |it: &usize| self.sessions_of(*it).any(|it| self.may_list(it, times));
            require(
                others().filter(may_sit).count() >= seats,
                "a free seat is refused",
            )?;
            // Only an outage overfills a roster, which then refuses its own players too.
            let has_seat =
                self.must_list_player(player, server, times) && !self.is_disturbed(0.0, returned);
            return require(!has_seat, "a player has lost their seat");
        }
        let has_session = self.others(session).any(|it| self.may_list(it, times));
        let seated = others().filter(|it| self.must_list_player(*it, server, times));
        require(
            has_session || seated.count() < seats,
            "a player overfills the roster",
        )
    }

    fn check_notification(&self, session: &Session) -> Verdict {
        let require = |holds, rule| self.require(holds, rule, session.player, session);
        let Some(logged_in) = session.login.confirmed().filter(|_| !session.is_refused) else {
            return Ok(());
        };
        match session.stop {
            Some(Stop::Notified(at, DisconnectReason::Requested)) => {
                let is_kicked = self.possible_kicks(session).any(|it| it.call.called <= at);
                require(is_kicked, "a kick has ended a later login")?;
            }
            Some(Stop::Notified(at, DisconnectReason::Replaced)) => {
                let mut successors = self
                    .possible_successors(session)
                    .filter(|it| it.login.called <= at);
                require(
                    successors.any(|it| !self.is_replaced_only_by(it, session)),
                    "no exclusive login remains",
                )?;
            }
            Some(Stop::Notified(at, DisconnectReason::SeatLost)) => {
                let is_possible = self.earliest_seat_loss(session).is_some_and(|it| it <= at)
                    || self.is_misled_by_eviction((at, at));
                require(is_possible, "a seat is lost without an outage")?;
                let others = (0..PLAYERS).filter(|it| *it != session.player);
                let times = (at - self.bounds.recovery, at);
                let may_sit = |it: &usize| self.sessions_of(*it).any(|it| self.may_list(it, times));
                require(
                    Some(others.filter(may_sit).count()) >= self.plan.seats,
                    "a seat is lost although the roster has room",
                )?;
            }
            Some(Stop::Notified(at, _)) => {
                let mut stops = self
                    .incidents(IncidentKind::Leave)
                    .chain(self.incidents(IncidentKind::Crash));
                let has_stopped = stops.any(|it| {
                    it.servers.contains(&session.server)
                        && it.from <= at
                        && at <= it.to + self.bounds.delay
                });
                require(has_stopped, "a guard reports the stop of a running node")?;
            }
            Some(Stop::Dropped(_) | Stop::Quit(_)) | None => {}
        }
        let lives_until = |it: &Session| self.disconnect(it).map_or(f64::MAX, |it| it.earliest);
        for kick in self
            .possible_kicks(session)
            .filter(|it| logged_in < it.call.called)
        {
            let known = self.effective_by(kick.server, kick.call);
            require(
                known.is_none_or(|it| lives_until(session) <= it),
                "a kicked guard has not ended",
            )?;
        }
        for other in self.possible_successors(session) {
            let known = other
                .login
                .confirmed()
                .map(|it| self.known_by(it.max(logged_in)));
            let both_live_until = lives_until(session).min(lives_until(other));
            require(
                known.is_none_or(|it| both_live_until <= it),
                "a player has two exclusive logins",
            )?;
        }
        Ok(())
    }

    fn is_replaced_only_by(&self, session: &Session, other: &Session) -> bool {
        let Some(Stop::Notified(at, DisconnectReason::Replaced)) = session.stop else {
            return false;
        };
        let mut successors = self
            .possible_successors(session)
            .filter(|it| it.login.called <= at);
        successors.all(|it| std::ptr::eq(it, other))
    }

    fn check_event(&self, event: &Event) -> Verdict {
        let require = |holds, rule| self.require(holds, rule, event.player, event);
        let Bounds { delay, cleanup, .. } = self.bounds;
        let absent_since = event.at - self.plan.after.as_secs_f64();
        // An end that the handler's server learns of late has happened all the same.
        let times = (0..).map(|step| absent_since + delay + f64::from(step) * 0.2);
        let is_early = (times.take_while(|it| *it <= event.at))
            .any(|it| self.must_list_player(event.player, event.server, (it, it)));
        let is_sure = !self.is_disturbed(absent_since - self.window() - cleanup, event.at);
        require(!is_early || !is_sure, "an event is early")?;
        let now = (event.at, event.at);
        require(
            self.is_behind(event.server, now)
                || !self.must_list_player(event.player, event.server, now),
            "an event is about a player with a session",
        )?;
        let own = self.history.sessions.iter();
        let mut own = own.filter(|(_, it)| it.player == event.player && !it.is_refused);
        require(
            own.any(|(id, it)| self.explains(*id, it, event)),
            "an event has the wrong time, cause or metadata",
        )?;
        // The event is about the player's last session, unless an outage has hidden that.
        let is_later = |it: &Session| {
            let connected_until = self.disconnect(it).map_or(f64::MAX, |it| it.earliest);
            let kicks = self.possible_kicks(it).map(|kick| kick.call.called);
            let connected_until = kicks.fold(connected_until, f64::min);
            self.effective_by(it.server, it.login)
                .is_some_and(|at| at < absent_since)
                && event.since + SETTLING + delay < connected_until
                && !self.is_disturbed(event.since, event.at)
                && !self.may_overlook(event, it)
        };
        require(
            !self.sessions_of(event.player).any(is_later),
            "an event is about an earlier session",
        )
    }

    /// Whether the end of this session gives an event its time, its cause and its metadata.
    fn explains(&self, id: usize, session: &Session, event: &Event) -> bool {
        let Bounds {
            delay,
            detection,
            recovery,
            ..
        } = self.bounds;
        let is_within =
            |from: f64, to: f64| from - delay <= event.since && event.since <= to + delay;
        let disconnect = self.disconnect(session);
        let is_at_disconnect = disconnect.is_some_and(|it| is_within(it.earliest, it.latest));
        // Only a handler that runs at that time knows when a session without a window has vanished.
        let is_at_crash = self
            .crash_of(session.server, session.login.called)
            .is_some_and(|at| {
                let noticed = self.known_by(at + detection);
                is_within(
                    at,
                    if self.plan.window.is_zero() {
                        self.handled_by(noticed)
                    } else {
                        noticed
                    },
                )
            });
        let is_in_outage = self.outages_for([session.server, event.server]).any(|it| {
            let is_open = self.may_list(session, (it.from, it.to + recovery));
            is_open && is_within(it.from, self.handled_by(it.to + recovery))
        }) || self.is_end_lost(session, event);
        let is_kicked = self.possible_kicks(session).any(|kick| {
            let known = self.known_by(kick.call.last_moment());
            kick.call.called <= event.at
                && (is_within(kick.call.called, known)
                    || is_at_disconnect
                    || is_at_crash
                    || is_in_outage)
        });
        let is_explained = match (event.cause, session.stop) {
            (Cause::Dropped, Some(Stop::Dropped(_))) | (Cause::Ended, Some(Stop::Quit(_)))
                if is_at_disconnect =>
            {
                true
            }
            (Cause::Dropped, None) => {
                !session.login.has_succeeded
                    && is_within(session.login.called, session.login.last_moment())
            }
            (Cause::Ended, _) => is_kicked,
            (Cause::ServerGone, _) => {
                is_at_crash || is_in_outage || self.is_at_leave(session, event)
            }
            // An outage can lose the mark, and the handler then only knows that the player was listed.
            (Cause::Unknown, _) => is_in_outage,
            (_, _) => false,
        };
        let Some((tab, version)) = event.meta else {
            let is_lost = event.cause != Cause::Dropped
                && (is_in_outage || is_at_crash && self.plan.window.is_zero());
            let mut full = self.incidents(IncidentKind::FullMemory);
            return is_explained
                && (is_lost || full.any(|it| it.from <= event.at && event.since <= it.to + delay));
        };
        let is_known = |it: f64| self.known_by(it) < event.since - detection;
        let is_own_end = matches!(session.stop, Some(Stop::Dropped(_) | Stop::Quit(_)))
            && event.cause != Cause::ServerGone
            && !is_kicked;
        let is_stored = |it: f64| is_own_end || is_known(it) && !is_in_outage;
        let stored = session
            .updates
            .iter()
            .rposition(|it| it.confirmed().is_some_and(is_stored));
        is_explained && tab == id && version >= stored.map_or(0, |it| it + 1)
    }

    /// Whether a loss of data leaves the handler to guess at a session's end, because its server is late or
    /// has stopped.
    fn is_end_lost(&self, session: &Session, event: &Event) -> bool {
        let mut losses = self.history.losses.iter().filter(|it| it.from <= event.at);
        losses.any(|loss| {
            // The event of an earlier end had been handled.
            let from = loss.undone_from() - self.plan.after.as_secs_f64() - SETTLING;
            let to = self.handled_by(self.latest_end(session).max(loss.settled()));
            self.unrepaired_until(session, loss).is_some()
                && self.may_list(session, (from, loss.settled()))
                && (from - self.bounds.delay..=to).contains(&event.since)
        })
    }

    fn is_at_leave(&self, session: &Session, event: &Event) -> bool {
        self.incidents(IncidentKind::Leave).any(|it| {
            it.servers.contains(&session.server)
                && self.disconnect(session).is_some_and(|stop| {
                    it.from <= stop.latest + self.bounds.delay && session.login.called <= it.to
                })
                && (it.from - self.bounds.delay..=it.to + self.bounds.delay).contains(&event.since)
        })
    }

    /// When a handler has acted on something that is due at this time. Only a fault at that time delays it.
    fn handled_by(&self, due: f64) -> f64 {
        let incidents = self.history.incidents.iter().filter_map(|incident| {
            let aftermath = match incident.kind {
                IncidentKind::FullMemory => return None,
                IncidentKind::Leave => HANDOVER,
                IncidentKind::Crash => FAILOVER,
                IncidentKind::Partition | IncidentKind::Pause | IncidentKind::Restore => {
                    self.bounds.recovery + FAILOVER
                }
            };
            Some((incident.from, incident.to + aftermath))
        });
        let losses = (self.history.losses.iter()).map(|it| (it.from, it.settled() + FAILOVER));
        let mut faults: Vec<_> = incidents.chain(losses).collect();
        faults.sort_by(|a, b| a.0.total_cmp(&b.0));
        let undisturbed = due + SETTLING + self.bounds.delay;
        faults
            .iter()
            .fold(undisturbed, |handled, &(from, resumed)| {
                if from <= handled {
                    handled.max(resumed)
                } else {
                    handled
                }
            })
    }

    /// Each absence that is long enough has an event in time, and without crashes or outages only one.
    fn check_absences(&self, player: usize, end: f64) -> Verdict {
        let mut sessions: Vec<_> = self.sessions_of(player).collect();
        sessions.sort_by(|a, b| a.login.called.total_cmp(&b.login.called));
        let events = || self.history.events.iter().filter(|it| it.player == player);
        let mut absent_at = f64::MIN;
        for (index, session) in sessions.iter().enumerate() {
            absent_at = absent_at.max(self.latest_end(session));
            let returns_at = sessions.get(index + 1).map_or(end, |it| it.login.called);
            let deadline = self.handled_by(absent_at + self.plan.after.as_secs_f64());
            let is_stored = self.effective_by(session.server, session.login).is_some();
            let is_reported = events().any(|it| (session.login.called..=deadline).contains(&it.at));
            // Only the server of the session that ends last knows of the absence.
            let is_forgotten = sessions[..=index].iter().any(|it| {
                let disconnected = self.disconnect(session).map_or(end, |it| it.earliest);
                (std::ptr::eq(*it, *session) || disconnected <= self.latest_end(it))
                    && self.may_be_forgotten(it, deadline)
            });
            self.require(
                is_reported || !is_stored || is_forgotten || returns_at <= deadline,
                "an absence has no event in time",
                player,
                &(absent_at, deadline),
            )?;
        }
        for (first, second) in events().zip(events().skip(1)) {
            let has_returned = (sessions.iter()).any(|it| {
                it.login.called <= second.at
                    && first.at <= it.login.last_moment() + self.bounds.delay
            });
            let mut crashes = self.incidents(IncidentKind::Crash);
            let has_fault = self.is_disturbed(first.since, second.at)
                || self.may_be_unacknowledged(first, second.at)
                || crashes.any(|it| (first.at..=second.at).contains(&it.from));
            self.require(
                has_returned || has_fault,
                "an event repeats without a fault",
                player,
                second,
            )?;
        }
        Ok(())
    }
}
