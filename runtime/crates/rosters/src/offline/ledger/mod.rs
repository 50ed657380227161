//! The handler's list of the players who need action: an event, or a mark that agrees with their sessions.
//!
//! It performs no IO and reads no clock. A connected player whose login mark is current is not in it.
//! Invariant: a player's timer is in `due` if they are `Absent` and have no outstanding event, and
//! otherwise in `repairs`.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use headcount_cluster::WallMs;
use headcount_presence::api::track::MarkedPlayer;
use headcount_presence::internal::{Departure, Mark, StoredRef};
use tokio::time::Instant;

use super::remaining_sessions::RemainingSessions;

/// How many events can be neither acknowledged nor dropped.
const MAX_OUTSTANDING: usize = 256;

/// When a dropped event returns.
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// When an unanswered event returns, or one whose mark is still there after its acknowledgement.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(30);

/// How long a player's state must last before the handler acts on it. A mark and its session arrive at
/// different times.
const SETTLE_TIME: Duration = Duration::from_secs(1);

/// When an end mark is written again, if the first write has had no effect.
const REPAIR_TIMEOUT: Duration = Duration::from_secs(5);

pub(super) struct Ledger {
    after: Duration,
    /// The handler has seen all changes up to this time. Only timers up to it fire.
    current_at: Instant,
    players: BTreeMap<Bytes, Player>,
    due: BTreeSet<(Instant, Bytes)>,
    repairs: BTreeSet<(Instant, Bytes)>,
    outstanding: BTreeMap<Bytes, Outstanding>,
    /// Since when there are events, and none has been acknowledged.
    unanswered_since: Option<Instant>,
    pub(super) remaining: RemainingSessions,
}

struct Player {
    state: State,
    timer: Option<Instant>,
}

enum State {
    /// The player is away, or is connected without a current login mark.
    Listed { has_mark: bool },
    /// The player is absent, and needs an end mark in place of this one.
    Vanished {
        mark: Option<Bytes>,
        noticed: Noticed,
    },
    /// The player is absent, with this end mark. By the `ticket` of their latest event, an answer is told
    /// from one to an earlier absence.
    Absent { mark: Bytes, ticket: Option<u64> },
}

/// When the handler first saw an absence.
#[derive(Clone, Copy)]
struct Noticed {
    at: Instant,
    /// Whether it saw the player listed until then. If so, the absence began then, whatever its mark says.
    is_witnessed: bool,
}

struct Outstanding {
    ticket: u64,
    until: Instant,
}

/// One event.
pub(super) struct Delivery {
    pub(super) player: Bytes,
    pub(super) mark: Bytes,
    pub(super) departure: Departure,
    ticket: u64,
}

/// The mark that a player needs.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Repair {
    Login,
    /// `session` is that of their login mark, if they have one.
    End {
        session: Option<StoredRef>,
        seen_at: Instant,
    },
}

impl Ledger {
    pub(super) fn new(after: Duration, now: Instant) -> Self {
        Self {
            after,
            current_at: now,
            players: BTreeMap::new(),
            due: BTreeSet::new(),
            repairs: BTreeSet::new(),
            outstanding: BTreeMap::new(),
            unanswered_since: None,
            remaining: RemainingSessions::default(),
        }
    }

    pub(super) fn current_at(&self) -> Instant {
        self.current_at
    }

    pub(super) fn set_current_at(&mut self, at: Instant) {
        self.current_at = at;
    }

    /// When `current_at` should next advance: for the next timer, and at the latest after `interval`.
    pub(super) fn next_check(&self, interval: Duration) -> Instant {
        let unreached = (self.current_at + Duration::from_nanos(1), Bytes::new())..;
        let timers = self.repairs.first().into_iter();
        let timers = timers
            .chain(self.due.range(unreached).next())
            .map(|it| it.0);
        timers.fold(self.current_at + interval, Instant::min)
    }

    /// Records what is stored of a player at a moment, which is given by both clocks.
    pub(super) fn observe(&mut self, key: Bytes, stored: MarkedPlayer, now: (Instant, WallMs)) {
        let before = self.remove(&key);
        if let Some(player) = self.next_state(before, stored, now) {
            self.insert(key, player);
        }
    }

    fn next_state(
        &self,
        before: Option<Player>,
        stored: MarkedPlayer,
        (now, wall): (Instant, WallMs),
    ) -> Option<Player> {
        let (was, timer) = before.map_or((None, None), |it| (Some(it.state), it.timer));
        let player = |state, timer| Some(Player { state, timer });
        if stored.is_mark_current {
            return None;
        }
        if stored.is_listed {
            let timer = timer.filter(|_| matches!(was, Some(State::Listed { .. })));
            let has_mark = stored.mark.is_some();
            return player(
                State::Listed { has_mark },
                timer.or(Some(now + SETTLE_TIME)),
            );
        }
        let noticed_now = |is_witnessed| Noticed {
            at: now,
            is_witnessed,
        };
        let (noticed, was_unmarked) = match &was {
            Some(State::Absent { mark, .. }) if Some(mark) == stored.mark.as_ref() => {
                return player(was?, timer);
            }
            Some(State::Vanished { mark, .. }) if *mark == stored.mark => {
                return player(was?, timer);
            }
            Some(State::Vanished { noticed, .. }) => (*noticed, false),
            Some(State::Listed { has_mark }) => (noticed_now(true), !has_mark),
            Some(State::Absent { .. }) | None => (noticed_now(false), false),
        };
        match stored.mark.map(|it| (Mark::parse(&it), it)) {
            Some((Mark::End(departure), mark)) => {
                let absent_for = Duration::from_millis(wall.since_ms(departure.end));
                let due_at = if noticed.is_witnessed {
                    noticed.at + self.after
                } else {
                    (now + self.after.saturating_sub(absent_for)).max(noticed.at + SETTLE_TIME)
                };
                player(State::Absent { mark, ticket: None }, Some(due_at))
            }
            None if !was_unmarked => None,
            other => {
                // Another login mark means another visit, whose session may be about to arrive.
                let is_new_visit = matches!(was, Some(State::Vanished { .. }));
                let noticed = if is_new_visit {
                    noticed_now(false)
                } else {
                    noticed
                };
                let mark = other.map(|(_, mark)| mark);
                player(State::Vanished { mark, noticed }, Some(now + SETTLE_TIME))
            }
        }
    }

    fn insert(&mut self, key: Bytes, player: Player) {
        match (&player.state, player.timer) {
            (State::Absent { .. }, _) if self.outstanding.contains_key(&key) => {}
            (State::Absent { .. }, Some(at)) => _ = self.due.insert((at, key.clone())),
            (State::Listed { .. } | State::Vanished { .. }, Some(at)) => {
                self.repairs.insert((at, key.clone()));
            }
            (_, None) => {}
        }
        self.players.insert(key, player);
    }

    fn remove(&mut self, key: &Bytes) -> Option<Player> {
        let player = self.players.remove(key)?;
        if let Some(timer) = player.timer.map(|at| (at, key.clone())) {
            self.due.remove(&timer);
            self.repairs.remove(&timer);
        }
        Some(player)
    }

    /// The player whose mark has needed a repair for longest.
    pub(super) fn first_repair(&self) -> Option<Bytes> {
        let first = self.repairs.first().filter(|it| it.0 <= self.current_at);
        first.map(|(_, key)| key.clone())
    }

    /// Takes that repair, if the player still needs it.
    pub(super) fn take_repair(&mut self, key: &Bytes, now: Instant) -> Option<Repair> {
        self.first_repair().filter(|first| first == key)?;
        let mut player = self.remove(key)?;
        let repair = if let State::Vanished { mark, noticed } = &player.state {
            player.timer = Some(now + REPAIR_TIMEOUT);
            let session = match mark.as_ref().map(Mark::parse) {
                Some(Mark::Login(session)) => Some(session),
                Some(Mark::End(_)) | None => None,
            };
            let seen_at = noticed.at;
            Repair::End { session, seen_at }
        } else {
            player.timer = None;
            Repair::Login
        };
        self.insert(key.clone(), player);
        Some(repair)
    }

    /// The player whose event has been due longest, unless too many are outstanding.
    pub(super) fn first_due(&mut self, now: Instant) -> Option<Bytes> {
        let expired = self.outstanding.iter().filter(|(_, it)| it.until <= now);
        let expired: Vec<_> = expired.map(|(key, it)| (key.clone(), it.ticket)).collect();
        for (key, ticket) in expired {
            self.settle(&key, ticket, now);
        }
        let (due_at, key) = self.due.first()?;
        (*due_at <= self.current_at && self.outstanding.len() < MAX_OUTSTANDING)
            .then(|| key.clone())
    }

    /// Whether that event was already due at a time.
    pub(super) fn was_first_due_at(&self, time: Instant) -> bool {
        self.due.first().is_some_and(|(due_at, _)| *due_at <= time)
    }

    /// Takes that event, if it is still due. `ticket` must be new.
    pub(super) fn take(&mut self, key: &Bytes, ticket: u64, now: Instant) -> Option<Delivery> {
        let first = self.due.first();
        first.filter(|(at, first)| first == key && *at <= self.current_at)?;
        self.due.pop_first();
        let State::Absent {
            mark,
            ticket: latest,
        } = &mut self.players.get_mut(key)?.state
        else {
            return None;
        };
        let Mark::End(departure) = Mark::parse(mark) else {
            return None;
        };
        *latest = Some(ticket);
        let until = now + ANSWER_TIMEOUT;
        (self.outstanding).insert(key.clone(), Outstanding { ticket, until });
        self.unanswered_since.get_or_insert(now);
        Some(Delivery {
            player: key.clone(),
            mark: mark.clone(),
            departure,
            ticket,
        })
    }

    pub(super) fn has_outstanding(&self) -> bool {
        !self.outstanding.is_empty()
    }

    /// Returns whether the mark may be removed. It may not if the player has returned since the event,
    /// because not every session writes a new mark.
    pub(super) fn acknowledge(&mut self, delivery: &Delivery, now: Instant) -> bool {
        self.unanswered_since = None;
        self.settle(&delivery.player, delivery.ticket, now + ANSWER_TIMEOUT);
        self.was_delivered(&delivery.player)
    }

    pub(super) fn retry(&mut self, delivery: &Delivery, now: Instant) {
        self.settle(&delivery.player, delivery.ticket, now + RETRY_DELAY);
    }

    /// Whether a player's present absence has had an event.
    fn was_delivered(&self, key: &Bytes) -> bool {
        let state = self.players.get(key).map(|it| &it.state);
        matches!(
            state,
            Some(State::Absent {
                ticket: Some(_),
                ..
            })
        )
    }

    /// Ends an outstanding event. It returns at `again_at`, unless a later absence has its own time.
    fn settle(&mut self, key: &Bytes, ticket: u64, again_at: Instant) {
        if (self.outstanding.get(key)).is_none_or(|it| it.ticket != ticket) {
            return;
        }
        self.outstanding.remove(key);
        if let Some(mut player) = self.remove(key) {
            if matches!(player.state, State::Absent { ticket: Some(it), .. } if it == ticket) {
                player.timer = Some(again_at);
            }
            self.insert(key.clone(), player);
        }
    }

    /// Whether events have waited for 30 s without any acknowledgement.
    pub(super) fn is_stalled(&mut self, now: Instant) -> bool {
        let is_waiting =
            |(at, key): &(Instant, Bytes)| *at <= self.current_at || self.was_delivered(key);
        let has_events = self.has_outstanding() || self.due.first().is_some_and(is_waiting);
        self.unanswered_since = has_events.then(|| self.unanswered_since.unwrap_or(now));
        self.unanswered_since
            .is_some_and(|since| now >= since + ANSWER_TIMEOUT)
    }
}

#[cfg(test)]
mod tests;
