//! Holds back the leave of a player's last sessions, in case the player returns.
//!
//! Invariant: applying the diffs that it returns yields the topic's sessions plus those that it
//! holds, and a key that it holds has no other session.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use tokio::time::Instant;

use crate::replica::presences::{Diff, Present};

/// Longer delays are shortened to this, so that deadlines cannot overflow.
const MAX_DELAY: Duration = Duration::from_hours(365 * 24);

#[derive(Debug, Default)]
pub(super) struct LeaveDelay {
    delay: Duration,
    held: BTreeMap<Bytes, (Instant, Vec<Present>)>,
    deadlines: BTreeSet<(Instant, Bytes)>,
}

impl LeaveDelay {
    pub(super) fn set_delay(&mut self, delay: Duration) {
        self.delay = delay.min(MAX_DELAY);
    }

    pub(super) fn next_deadline(&self) -> Option<Instant> {
        self.deadlines.first().map(|(deadline, _)| *deadline)
    }

    /// Takes the players who have gone out of a diff, and joins those who return with their leaves.
    pub(super) fn hold(&mut self, diff: &mut Diff, now: Instant) {
        for key in std::mem::take(&mut diff.arrived) {
            match self.held.remove(&key) {
                Some((deadline, sessions)) => {
                    self.deadlines.remove(&(deadline, key.clone()));
                    record_return(diff, &key, &sessions);
                }
                None => diff.arrived.push(key),
            }
        }
        let deadline = now + self.delay;
        for key in std::mem::take(&mut diff.gone) {
            let sessions = diff.leaves.remove(&key).unwrap_or_default();
            self.deadlines.insert((deadline, key.clone()));
            self.held.insert(key, (deadline, sessions));
        }
    }

    /// Adds the leaves that are due to a diff, or all of them for `None`.
    pub(super) fn release(&mut self, diff: &mut Diff, now: Option<Instant>) {
        let is_due = |deadline: Instant| now.is_none_or(|now| deadline <= now);
        while self.next_deadline().is_some_and(is_due)
            && let Some((_, key)) = self.deadlines.pop_first()
            && let Some((_, sessions)) = self.held.remove(&key)
        {
            diff.leaves.insert(key.clone(), sessions);
            diff.gone.push(key);
        }
        diff.gone.sort();
    }
}

/// Reports a player's old sessions as replaced by the new ones. A session that has come back
/// unchanged, as with a node that was Down, is not reported at all.
fn record_return(diff: &mut Diff, key: &Bytes, old: &[Present]) {
    let new = diff.joins.remove(key).unwrap_or_default();
    let missing_from = |other: &[Present], sessions: &[Present]| -> Vec<Present> {
        let is_in_other = |session: &Present| {
            let found = other.binary_search_by_key(&session.reference, |it| it.reference);
            found.is_ok_and(|index| other[index] == *session)
        };
        (sessions.iter().filter(|it| !is_in_other(it)).cloned()).collect()
    };
    for (side, sessions) in [
        (&mut diff.joins, missing_from(old, &new)),
        (&mut diff.leaves, missing_from(&new, old)),
    ] {
        if !sessions.is_empty() {
            side.insert(key.clone(), sessions);
        }
    }
}
