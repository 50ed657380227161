//! This process's sessions, as they should be stored. It performs no IO.
//!
//! Redis has only a copy of them: an operation is built from a session's state when it is sent, so it can
//! be repeated after any fault. A session stays here while Redis has anything of it, which includes its
//! time away, and its end mark until that is handled.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound::{Excluded, Unbounded};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use headcount_presence::api::track::Ending;
use headcount_presence::internal::{Cause, Eviction, SessionOptions, StoredRef};
use headcount_presence::{DisconnectReason, Error, Result};
use tokio::sync::SetOnce;
use tokio::time::Instant;

use super::keys::{Subject, split_reference};
use super::operation::{Operation, Outcome, Reply};
use super::record;

/// Another node may end a window this much earlier, by Redis' clock.
const DEADLINE_TOLERANCE: Duration = Duration::from_secs(1);

/// The notice of a roster's info, which follows with its time.
const INFO: &[u8] = b"info";

#[derive(Debug, Default)]
pub(super) struct OwnSessions {
    /// References are in the order of their logins, which is also that of a restore.
    sessions: BTreeMap<StoredRef, Session>,
    deadlines: BTreeSet<(Instant, StoredRef)>,
}

/// What a login asks for.
#[derive(Debug)]
pub(crate) struct SessionRequest {
    pub(crate) subject: Subject,
    pub(crate) meta: Bytes,
    /// The number of players above which it gets no seat.
    pub(crate) limit: Option<usize>,
    /// The session that it resumes.
    pub(crate) predecessor: Option<StoredRef>,
}

/// A moment by this process's clock, and an upper bound of it by Redis', in microseconds.
#[derive(Debug, Clone, Copy)]
pub(super) struct Moment {
    pub(super) instant: Instant,
    pub(super) time: u64,
}

#[derive(Debug)]
struct Session {
    request: SessionRequest,
    login: LoginState,
    /// Its reconnect window, once it has reached its caller with options that need this.
    window: Option<Duration>,
    is_meta_queued: bool,
    /// Whether Redis may have lost it since it was last written.
    is_lost: bool,
    eviction: Arc<SetOnce<Eviction>>,
    departure: Option<Departure>,
    /// The latest info of its roster that it has received, or nothing.
    info: Bytes,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum LoginState {
    Unsent,
    Sent,
    Confirmed { time: u64, has_away_siblings: bool },
}

#[derive(Debug)]
struct Departure {
    since: Moment,
    /// `None` once it is not away.
    away_until: Option<Instant>,
    /// For how long it was away, once that is over.
    was_away_for: Duration,
    /// `None` if it has no end mark to write or to restore.
    cause: Option<Cause>,
    /// Whether Redis may still have the session, or its entry in the index.
    is_listed: bool,
    /// Whether its login had not reached its caller, who then knows of no visit.
    is_abandoned: bool,
    progress: Progress,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Progress {
    Unsent,
    /// It is in flight, so Redis executes it before any later write.
    Sent,
    /// Its batch has failed, or Redis has refused it.
    Failed,
    /// Redis has had it. Without a loss, whatever is missing there has been ended or handled.
    Stored,
}

/// What must follow a session's end.
#[derive(Debug)]
pub(super) struct Ended {
    /// The player, if their sessions that are away end too.
    pub(super) quits: Option<Subject>,
}

impl OwnSessions {
    pub(super) fn add(
        &mut self,
        reference: StoredRef,
        request: SessionRequest,
    ) -> Arc<SetOnce<Eviction>> {
        let eviction = Arc::new(SetOnce::new());
        let session = Session {
            // A resume whose caller is gone must not end the visit.
            window: (request.predecessor).and(SessionOptions::of(reference).window()),
            request,
            login: LoginState::Unsent,
            info: Bytes::new(),
            is_meta_queued: false,
            is_lost: false,
            eviction: Arc::clone(&eviction),
            departure: None,
        };
        self.sessions.insert(reference, session);
        eviction
    }

    pub(super) fn contains(&self, reference: StoredRef) -> bool {
        self.sessions.contains_key(&reference)
    }

    pub(super) fn references(&self) -> impl Iterator<Item = StoredRef> {
        self.sessions.keys().copied()
    }

    pub(super) fn connected_count(&self) -> usize {
        self.sessions
            .values()
            .filter(|it| it.departure.is_none())
            .count()
    }

    pub(super) fn is_connected(&self, reference: StoredRef) -> bool {
        self.sessions
            .get(&reference)
            .is_some_and(|it| it.departure.is_none())
    }

    /// Whether Redis has recorded the end of every session.
    pub(super) fn have_all_departed(&self) -> bool {
        let is_stored = |it: &Departure| it.progress == Progress::Stored;
        (self.sessions.values()).all(|it| it.departure.as_ref().is_some_and(is_stored))
    }

    fn connected(&mut self, reference: StoredRef) -> Result<&mut Session> {
        let session = self.sessions.get_mut(&reference);
        session
            .filter(|it| it.departure.is_none())
            .ok_or(Error::Closed)
    }

    /// Returns the operation that ends its player's sessions that are away, if there are any.
    pub(super) fn hand_over(
        &mut self,
        reference: StoredRef,
        window: Duration,
    ) -> Option<Operation> {
        let session = self.connected(reference).ok()?;
        session.window = Some(window);
        let has_siblings = matches!(
            session.login,
            LoginState::Confirmed {
                has_away_siblings: true,
                ..
            }
        );
        (has_siblings && !window.is_zero())
            .then(|| Operation::new("supersede", &session.request.subject, None))
    }

    /// Returns the previous metadata.
    pub(super) fn replace_meta(&mut self, reference: StoredRef, meta: Bytes) -> Result<Bytes> {
        Ok(std::mem::replace(
            &mut self.connected(reference)?.request.meta,
            meta,
        ))
    }

    /// Undoes an update that has failed, unless a later one has replaced it.
    pub(super) fn revert_meta(&mut self, reference: StoredRef, failed: &Bytes, previous: Bytes) {
        if let Some(session) = self
            .sessions
            .get_mut(&reference)
            .filter(|it| it.request.meta == failed)
        {
            session.request.meta = previous;
        }
    }

    /// Returns whether no update that will send the latest metadata was queued yet.
    pub(super) fn queue_meta(&mut self, reference: StoredRef) -> bool {
        (self.connected(reference)).is_ok_and(|it| !std::mem::replace(&mut it.is_meta_queued, true))
    }

    /// Gives up a session. `None` if nothing must be written, because it has ended or was never sent.
    pub(super) fn finish(
        &mut self,
        reference: StoredRef,
        ending: Ending,
        since: Moment,
    ) -> Option<Ended> {
        let session = self.connected(reference).ok()?;
        if session.login == LoginState::Unsent {
            self.sessions.remove(&reference);
            return None;
        }
        let window = session.window.filter(|it| !it.is_zero());
        let away_until = window
            .filter(|_| ending.lingers())
            .map(|it| since.instant + it);
        session.departure = Some(Departure {
            since,
            away_until,
            was_away_for: Duration::ZERO,
            cause: ending.cause(),
            is_listed: true,
            is_abandoned: session.window.is_none(),
            progress: Progress::Unsent,
        });
        let quits =
            (ending == Ending::Ended && window.is_some()).then(|| session.request.subject.clone());
        self.deadlines.extend(away_until.map(|at| (at, reference)));
        Some(Ended { quits })
    }

    pub(super) fn next_deadline(&self) -> Option<Instant> {
        self.deadlines.first().map(|(at, _)| *at)
    }

    /// Ends a window that is over. That session must then be written.
    pub(super) fn pop_expired(&mut self, now: Instant) -> Option<StoredRef> {
        let (_, reference) = *self.deadlines.first().filter(|(at, _)| *at <= now)?;
        self.end_window(reference);
        Some(reference)
    }

    fn end_window(&mut self, reference: StoredRef) {
        let departure = self
            .sessions
            .get_mut(&reference)
            .and_then(|it| it.departure.as_mut());
        if let Some(departure) = departure
            && let Some(at) = departure.away_until.take()
        {
            departure.was_away_for = at.min(Instant::now()) - departure.since.instant;
            self.deadlines.remove(&(at, reference));
        }
    }

    /// Redis has lost data, so what it lacks must be written again.
    pub(super) fn mark_all_lost(&mut self) {
        for session in self.sessions.values_mut() {
            session.is_lost = matches!(session.login, LoginState::Confirmed { .. });
        }
    }
}

/// The operations. Each is `None` if the session no longer needs it.
impl OwnSessions {
    pub(super) fn login(&mut self, reference: StoredRef) -> Option<Operation> {
        let session = self.connected(reference).ok()?;
        session.login = LoginState::Sent;
        Some(match session.request.predecessor {
            Some(it) => (session.operation("resume", reference)).arg(it.digits().to_vec()),
            None => session.operation("login", reference),
        })
    }

    /// It is also sent after the session's end, if that is still behind it in the queue.
    pub(super) fn update(&mut self, reference: StoredRef) -> Option<Operation> {
        let session = self.sessions.get_mut(&reference)?;
        session.is_meta_queued = false;
        let is_current =
            (session.departure.as_ref()).is_none_or(|it| it.progress == Progress::Unsent);
        let time = session.login_time().filter(|_| is_current)?;
        Some(session.operation("update", reference).number(time))
    }

    /// The operation that makes Redis agree with a session's state.
    pub(super) fn synchronize(&mut self, reference: StoredRef, now: Instant) -> Option<Operation> {
        let session = self.sessions.get_mut(&reference)?;
        let time = session.login_time();
        let Some(departure) = &mut session.departure else {
            let operation = session.operation("restore", reference).number(time?);
            return Some(operation.arg(session.info.clone()));
        };
        let mode = match departure.progress {
            _ if session.is_lost && !departure.is_abandoned => "restore",
            Progress::Stored if !session.is_lost => "verify",
            _ if departure.is_abandoned => "unconfirmed",
            Progress::Sent => "repeat",
            Progress::Unsent | Progress::Failed | Progress::Stored => "write",
        };
        if matches!(departure.progress, Progress::Unsent | Progress::Failed) {
            departure.progress = Progress::Sent;
        }
        let Moment {
            instant,
            time: since,
        } = departure.since;
        let window = (departure.away_until).map_or(departure.was_away_for, |it| it - instant);
        let cause = departure.cause.map_or("", Cause::stored_name);
        let operation = session
            .operation("depart", reference)
            .number(time.unwrap_or(0))
            .arg(mode);
        Some(
            operation
                .number(since)
                .number(micros(now - instant))
                .number(micros(window))
                .arg(cause)
                .arg(if mode == "restore" {
                    session.info.clone()
                } else {
                    Bytes::new()
                }),
        )
    }

    /// Compares a session with Redis, unless a write of it is pending.
    pub(super) fn check(&self, reference: StoredRef, now: Instant) -> Option<Operation> {
        let session = self.sessions.get(&reference).filter(|it| !it.is_lost)?;
        session.login_time()?;
        let (state, has_mark) = match &session.departure {
            None => ("connected", false),
            Some(departure) if departure.progress == Progress::Stored => {
                let is_away = departure.away_until > Some(now + DEADLINE_TOLERANCE);
                let has_mark = departure.cause.is_some() && SessionOptions::of(reference).is_marked;
                (if is_away { "away" } else { "" }, has_mark)
            }
            Some(_) => return None,
        };
        let operation = Operation::new("check", &session.request.subject, Some(reference));
        Some(operation.arg(state).number(has_mark.then_some(1)))
    }

    /// The sessions that follow a reference.
    pub(super) fn after(&self, cursor: Option<StoredRef>) -> impl Iterator<Item = StoredRef> {
        let range = (cursor.map_or(Unbounded, Excluded), Unbounded);
        self.sessions.range(range).map(|(reference, _)| *reference)
    }
}

/// What Redis reports.
impl OwnSessions {
    pub(super) fn handle_login(&mut self, reference: StoredRef, reply: &Reply) {
        let Some(session) = self.sessions.get_mut(&reference) else {
            return;
        };
        match reply.outcome {
            Outcome::Done if session.request.predecessor.is_some() => {
                session.login = LoginState::Confirmed {
                    time: reply.number,
                    has_away_siblings: false,
                };
            }
            Outcome::Done => {
                session.login = LoginState::Confirmed {
                    time: reply.time,
                    has_away_siblings: reply.number > 0,
                };
            }
            Outcome::Unsettled if session.departure.is_none() => session.login = LoginState::Unsent,
            Outcome::Unsettled
            | Outcome::NoSeat
            | Outcome::Kicked
            | Outcome::Replaced
            | Outcome::Resumed
            | Outcome::Missing => {
                self.sessions.remove(&reference);
            }
        }
    }

    /// Handles the reply to an `update` or a `restore`. Returns whether the session has been evicted, and so
    /// must be synchronized.
    pub(super) fn handle_restore(
        &mut self,
        reference: StoredRef,
        outcome: Outcome,
        now: Moment,
    ) -> bool {
        let reason = match outcome {
            Outcome::Kicked => DisconnectReason::Requested,
            Outcome::Replaced => DisconnectReason::Replaced,
            Outcome::Resumed => DisconnectReason::Resumed,
            Outcome::NoSeat => DisconnectReason::SeatLost,
            Outcome::Done | Outcome::Unsettled | Outcome::Missing => {
                if let Ok(session) = self.connected(reference) {
                    session.is_lost = false;
                }
                return false;
            }
        };
        self.evict(reference, reason.into(), now)
    }

    /// The number of the reply tells whether the session is away, and whether it has the mark.
    pub(super) fn handle_departure(&mut self, reference: StoredRef, reply: &Reply) {
        let (is_away, has_mark) = (reply.number & 1 != 0, reply.number & 2 != 0);
        if !is_away {
            self.end_window(reference);
        }
        if !is_away && !has_mark {
            self.sessions.remove(&reference);
        } else if let Some(session) = self.sessions.get_mut(&reference)
            && let Some(departure) = &mut session.departure
        {
            session.is_lost = false;
            (departure.progress, departure.is_listed) = (Progress::Stored, is_away);
            departure.cause.take_if(|_| !has_mark);
        }
    }

    /// The departure that was in flight may have had no effect.
    pub(super) fn handle_failure(&mut self, reference: StoredRef) {
        let session = self.sessions.get_mut(&reference);
        let departure = session.and_then(|it| it.departure.as_mut());
        if let Some(departure) = departure.filter(|it| it.progress == Progress::Sent) {
            departure.progress = Progress::Failed;
        }
    }

    /// Handles a message about what another operation has done to a session. Returns that session if it
    /// must be synchronized.
    pub(super) fn handle_notice(&mut self, notice: &Bytes, now: Moment) -> Option<StoredRef> {
        let (reference, what) = split_reference(notice)?;
        let session = self.sessions.get_mut(&reference)?;
        if let Some(info) = what.strip_prefix(INFO) {
            // A reply can overtake a message.
            if record::info_time(info) > record::info_time(&session.info) {
                session.info = Bytes::copy_from_slice(info);
            }
            return None;
        }
        let Some(departure) = &mut session.departure else {
            // The other notices are about the time for which its server was taken for lost.
            let eviction = Eviction::parse(&what)?;
            return self.evict(reference, eviction, now).then_some(reference);
        };
        match &what[..] {
            b"handled" if departure.progress == Progress::Stored => {
                departure.cause = None;
                if !departure.is_listed && !session.is_lost {
                    self.sessions.remove(&reference);
                }
                return None;
            }
            b"handled" => {}
            _ if is_kick_notice(notice) => {
                departure.cause = departure.cause.map(|_| Cause::Ended);
                self.end_window(reference);
            }
            _ => self.end_window(reference),
        }
        Some(reference)
    }

    /// Whoever has ended the session has written its mark, unless Redis has lost that since.
    fn evict(&mut self, reference: StoredRef, eviction: Eviction, since: Moment) -> bool {
        let Ok(session) = self.connected(reference) else {
            return false;
        };
        let reason = eviction.reason;
        _ = session.eviction.set(eviction);
        session.departure = Some(Departure {
            since,
            away_until: None,
            was_away_for: Duration::ZERO,
            cause: match reason {
                DisconnectReason::Requested => Some(Cause::Ended),
                DisconnectReason::SeatLost => Some(Cause::ServerGone),
                _ => None,
            },
            is_listed: true,
            is_abandoned: false,
            progress: Progress::Stored,
        });
        true
    }
}

impl Session {
    fn login_time(&self) -> Option<u64> {
        match self.login {
            LoginState::Confirmed { time, .. } => Some(time),
            LoginState::Unsent | LoginState::Sent => None,
        }
    }

    /// An operation with the arguments that describe the session.
    fn operation(&self, action: &'static str, reference: StoredRef) -> Operation {
        let SessionRequest {
            subject,
            meta,
            limit,
            predecessor,
        } = &self.request;
        let flags = flags(reference) + predecessor.map_or("", |_| "R");
        let operation = Operation::new(action, subject, Some(reference));
        let operation = operation.arg(flags).arg(meta.clone());
        operation.number(limit.map(|it| it as u64))
    }
}

/// A session's flags, as `write.lua` explains them.
pub(super) fn flags(reference: StoredRef) -> String {
    let options = SessionOptions::of(reference);
    let all = [
        (options.is_exclusive, 'X'),
        (options.lingers, 'W'),
        (options.is_marked, 'M'),
    ];
    all.iter().filter(|it| it.0).map(|it| it.1).collect()
}

pub(super) fn is_kick_notice(notice: &Bytes) -> bool {
    let eviction = split_reference(notice).and_then(|(_, what)| Eviction::parse(&what));
    eviction.is_some_and(|it| it.reason == DisconnectReason::Requested)
}

pub(super) fn micros(time: Duration) -> u64 {
    time.as_micros() as u64
}
