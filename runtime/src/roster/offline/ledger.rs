//! The handler's view of a roster: who is listed, who is marked, and whose event is due.
//!
//! It performs no IO and reads no clock. Invariant: a player who is marked and not listed has an
//! absence, which is in `due` unless its event is outstanding.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use tokio::time::Instant;

/// How many events can be neither acknowledged nor dropped.
const MAX_OUTSTANDING: usize = 256;

/// When a dropped event returns.
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// When an unanswered event returns, or one whose mark is still there after its acknowledgement.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(30);

/// How long a listed player may have no mark. The marks and the roster are read at different times.
const RESTORE_DELAY: Duration = Duration::from_secs(1);

pub(super) struct Ledger {
    after: Duration,
    players: BTreeMap<Bytes, Player>,
    due: BTreeSet<(Instant, Bytes)>,
    outstanding: BTreeMap<Bytes, Outstanding>,
    unmarked: BTreeSet<(Instant, Bytes)>,
    /// Since when there are events, and none has been acknowledged.
    unanswered_since: Option<Instant>,
}

#[derive(Default)]
struct Player {
    is_listed: bool,
    mark: Option<Bytes>,
    absence: Option<Absence>,
    restore_at: Option<Instant>,
}

#[derive(Clone, Copy)]
struct Absence {
    due_at: Instant,
    /// The ticket of its latest event, by which an answer is told from one to an earlier absence.
    ticket: Option<u64>,
}

struct Outstanding {
    ticket: u64,
    until: Instant,
}

/// One event.
pub(super) struct Delivery {
    pub(super) player: Bytes,
    pub(super) mark: Bytes,
    ticket: u64,
}

impl Ledger {
    pub(super) fn new(after: Duration) -> Self {
        Self {
            after,
            players: BTreeMap::new(),
            due: BTreeSet::new(),
            outstanding: BTreeMap::new(),
            unmarked: BTreeSet::new(),
            unanswered_since: None,
        }
    }

    pub(super) fn set_listed(&mut self, key: Bytes, is_listed: bool, now: Instant) {
        self.players.entry(key.clone()).or_default().is_listed = is_listed;
        self.review(key, now);
    }

    pub(super) fn set_mark(&mut self, key: Bytes, mark: Option<Bytes>, now: Instant) {
        self.players.entry(key.clone()).or_default().mark = mark;
        self.review(key, now);
    }

    /// Begins a player's timers anew, after a change.
    fn review(&mut self, key: Bytes, now: Instant) {
        let Some(player) = self.players.get_mut(&key) else {
            return;
        };
        if let Some(Absence { due_at, .. }) = player.absence.take() {
            self.due.remove(&(due_at, key.clone()));
        }
        if player.mark.is_some() {
            if let Some(restore_at) = player.restore_at.take() {
                self.unmarked.remove(&(restore_at, key.clone()));
            }
            if !player.is_listed {
                let due_at = now + self.after;
                player.absence = Some(Absence {
                    due_at,
                    ticket: None,
                });
                self.schedule(key, due_at);
            }
        } else if player.is_listed && player.restore_at.is_none() {
            self.unmarked
                .insert((*player.restore_at.insert(now + RESTORE_DELAY), key));
        } else if player.restore_at.is_none() {
            self.players.remove(&key);
        }
    }

    fn schedule(&mut self, key: Bytes, due_at: Instant) {
        if !self.outstanding.contains_key(&key) {
            self.due.insert((due_at, key));
        }
    }

    /// Takes the event that has been due longest. `ticket` must be new.
    pub(super) fn take(&mut self, ticket: u64, now: Instant) -> Option<Delivery> {
        let expired = self.outstanding.iter().filter(|(_, it)| it.until <= now);
        for (key, ticket) in expired
            .map(|(key, it)| (key.clone(), it.ticket))
            .collect::<Vec<_>>()
        {
            self.settle(&key, ticket, now);
        }
        if self.outstanding.len() >= MAX_OUTSTANDING || self.due.first()?.0 > now {
            return None;
        }
        let (_, key) = self.due.pop_first()?;
        let player = self.players.get_mut(&key)?;
        player.absence.as_mut()?.ticket = Some(ticket);
        let until = now + ANSWER_TIMEOUT;
        self.outstanding
            .insert(key.clone(), Outstanding { ticket, until });
        self.unanswered_since.get_or_insert(now);
        Some(Delivery {
            mark: player.mark.clone()?,
            player: key,
            ticket,
        })
    }

    /// When [`take`](Self::take) may next return an event, if nothing changes.
    pub(super) fn next_due(&self) -> Option<Instant> {
        let first = self
            .due
            .first()
            .filter(|_| self.outstanding.len() < MAX_OUTSTANDING);
        let timeouts = self.outstanding.values().map(|it| it.until);
        timeouts.chain(first.map(|(at, _)| *at)).min()
    }

    /// Returns whether the mark may be removed. It may not if the player has returned since the event,
    /// because not every session writes a new mark.
    pub(super) fn acknowledge(&mut self, delivery: &Delivery, now: Instant) -> bool {
        self.unanswered_since = None;
        self.settle(&delivery.player, delivery.ticket, now + ANSWER_TIMEOUT);
        let absence = self.players.get(&delivery.player).and_then(|it| it.absence);
        absence.is_some_and(|it| it.ticket.is_some())
    }

    pub(super) fn retry(&mut self, delivery: &Delivery, now: Instant) {
        self.settle(&delivery.player, delivery.ticket, now + RETRY_DELAY);
    }

    /// Ends an outstanding event. It returns at `again_at`, unless a later absence has its own time.
    fn settle(&mut self, key: &Bytes, ticket: u64, again_at: Instant) {
        if self
            .outstanding
            .get(key)
            .is_none_or(|it| it.ticket != ticket)
        {
            return;
        }
        self.outstanding.remove(key);
        if let Some(absence) = self.players.get_mut(key).and_then(|it| it.absence.as_mut()) {
            if absence.ticket == Some(ticket) {
                absence.due_at = again_at;
            }
            self.due.insert((absence.due_at, key.clone()));
        }
    }

    /// Takes the players who have been listed without a mark. One who stays so is returned again later.
    pub(super) fn take_unmarked(&mut self, now: Instant) -> Vec<Bytes> {
        let mut keys = Vec::new();
        while self.unmarked.first().is_some_and(|(at, _)| *at <= now) {
            keys.extend(self.unmarked.pop_first().map(|(_, key)| key));
        }
        for key in &keys {
            if let Some(player) = self.players.get_mut(key) {
                player.restore_at = None;
            }
            self.review(key.clone(), now + ANSWER_TIMEOUT);
        }
        keys
    }

    /// Whether events have waited for 30 s without any acknowledgement.
    pub(super) fn is_stalled(&mut self, now: Instant) -> bool {
        let has_events = !self.outstanding.is_empty()
            || self.due.first().is_some_and(|(at, key)| {
                let absence = self.players.get(key).and_then(|it| it.absence);
                *at <= now || absence.is_some_and(|it| it.ticket.is_some())
            });
        self.unanswered_since = has_events.then(|| self.unanswered_since.unwrap_or(now));
        self.unanswered_since
            .is_some_and(|since| now >= since + ANSWER_TIMEOUT)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const AFTER: Duration = Duration::from_secs(5);

    /// A ledger in which these players have been absent since the returned time.
    fn absent(players: impl IntoIterator<Item = String>) -> (Ledger, impl Fn(u64) -> Instant) {
        let (mut ledger, start) = (Ledger::new(AFTER), Instant::now());
        for player in players {
            ledger.set_mark(player.into(), Some("1".into()), start);
        }
        (ledger, move |seconds| start + Duration::from_secs(seconds))
    }

    #[test]
    fn an_event_is_due_after_the_delay_and_returns_until_its_mark_is_gone() {
        let (mut ledger, at) = absent(["ann".into()]);
        assert!(ledger.take(1, at(4)).is_none());
        let dropped = ledger.take(2, at(5)).unwrap();
        ledger.retry(&dropped, at(5));
        assert_eq!(ledger.next_due(), Some(at(6)));
        let _unanswered = ledger.take(3, at(6)).unwrap();
        assert!(ledger.take(4, at(35)).is_none());
        let event = ledger.take(5, at(36)).unwrap();
        assert!(ledger.acknowledge(&event, at(36)));
        ledger.retry(&event, at(36));
        assert_eq!(ledger.next_due(), Some(at(66)));
        ledger.set_mark("ann".into(), None, at(37));
        assert!(ledger.next_due().is_none() && ledger.players.is_empty());
    }

    #[test]
    fn a_visit_during_an_outstanding_event_gets_an_event_of_its_own() {
        let (mut ledger, at) = absent(["ann".into()]);
        let first = ledger.take(1, at(5)).unwrap();
        ledger.set_listed("ann".into(), true, at(6));
        ledger.set_listed("ann".into(), false, at(7));
        assert!(ledger.take(2, at(20)).is_none());
        assert!(!ledger.acknowledge(&first, at(20)));
        assert!(ledger.take(3, at(20)).is_some());
    }

    #[test]
    fn only_so_many_events_are_outstanding() {
        let (mut ledger, at) = absent((0..=MAX_OUTSTANDING).map(|it| it.to_string()));
        let events: Vec<_> = (0..)
            .map_while(|ticket| ledger.take(ticket, at(5)))
            .collect();
        assert_eq!(
            (events.len(), ledger.next_due()),
            (MAX_OUTSTANDING, Some(at(35)))
        );
        ledger.acknowledge(&events[0], at(6));
        assert!(ledger.take(999, at(6)).is_some());
    }

    #[test]
    fn a_player_who_was_listed_without_a_mark_gets_one_even_after_leaving() {
        let (mut ledger, at) = absent([]);
        for player in ["late mark", "gone", "stays"] {
            ledger.set_listed(player.into(), true, at(0));
        }
        ledger.set_mark("late mark".into(), Some("1".into()), at(0));
        ledger.set_listed("gone".into(), false, at(0));
        assert_eq!(ledger.take_unmarked(at(1)), ["gone", "stays"]);
        assert_eq!(ledger.take_unmarked(at(40)), ["stays"]);
    }

    #[test]
    fn a_handler_that_only_drops_its_events_is_stalled_and_an_idle_one_is_not() {
        let (mut ledger, at) = absent(["ann".into()]);
        for second in 5..=35 {
            let event = ledger.take(second, at(second)).unwrap();
            ledger.retry(&event, at(second));
            assert_eq!(ledger.is_stalled(at(second)), second == 35);
        }
        ledger.set_listed("ann".into(), true, at(36));
        assert!(!ledger.is_stalled(at(36)) && !ledger.is_stalled(at(99)));
    }
}
