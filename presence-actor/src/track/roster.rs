//! The sessions of a topic, as its diff streams last read them from the replica.
//!
//! This state, the *roster*, has no queue of changes: a refresh compares it with the replica.
//! Sessions are counted by key, so the cost of a diff depends on the number of changes, not on the
//! number of sessions.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use headcount_cluster::WallMs;

use crate::core::State;
use crate::presences::{Diff, Presences, Present};

/// A session, and the key it is tracked under.
type Session = Arc<(Bytes, Present)>;

/// Which entries may have changed since the last refresh.
#[derive(Debug)]
pub(crate) enum Changed {
    /// Any of them.
    All,
    /// Those of these fields.
    Fields(BTreeSet<Bytes>),
}

#[derive(Debug, Default)]
pub(crate) struct Roster {
    /// By field.
    sessions: BTreeMap<Bytes, Session>,
    /// How many sessions each key has; at least one.
    counts: BTreeMap<Bytes, usize>,
}

/// The difference between two states of a roster, by field.
#[derive(Debug, Default)]
pub(super) struct Changes(BTreeMap<Bytes, Change>);

#[derive(Debug, Clone)]
struct Change {
    old: Option<Session>,
    new: Option<Session>,
}

impl Roster {
    /// Reads the changed entries from the replica.
    pub(super) fn refresh(
        &mut self,
        state: &State,
        hash_key: &[u8],
        changed: Changed,
        now: WallMs,
    ) -> Changes {
        let mut found = Changes::default();
        let (fields, mut current) = match changed {
            Changed::All => {
                let Ok(current) = state.presences(hash_key, now) else {
                    return found;
                };
                let fields = self.sessions.keys().chain(current.keys());
                (fields.cloned().collect(), current)
            }
            Changed::Fields(fields) => {
                let session =
                    |field: &Bytes| Some((field.clone(), state.presence_at(hash_key, field, now)?));
                let current = fields.iter().filter_map(session).collect();
                (fields, current)
            }
        };
        for field in fields {
            let new = current.remove(&field).map(Arc::new);
            if self.sessions.get(&field) != new.as_ref() {
                let old = self.replace(&field, new.clone());
                found.0.insert(field, Change { old, new });
            }
        }
        found
    }

    fn replace(&mut self, field: &Bytes, new: Option<Session>) -> Option<Session> {
        let old = match new {
            Some(new) => {
                *self.counts.entry(new.0.clone()).or_default() += 1;
                self.sessions.insert(field.clone(), new)
            }
            None => self.sessions.remove(field),
        }?;
        match self.counts.get_mut(&old.0) {
            Some(count) if *count > 1 => *count -= 1,
            Some(_) | None => _ = self.counts.remove(&old.0),
        }
        Some(old)
    }

    /// The diff of changes that lead to the roster's present state.
    pub(super) fn diff_of(&self, changes: &Changes) -> Diff {
        let mut diff = Diff {
            joins: by_key(changes.0.values().filter_map(|it| it.new.as_ref())),
            leaves: by_key(changes.0.values().filter_map(|it| it.old.as_ref())),
            ..Diff::default()
        };
        for (key, joined) in &diff.joins {
            if self.counts.get(key) == Some(&joined.len()) && !diff.leaves.contains_key(key) {
                diff.arrived.push(key.clone());
            }
        }
        let gone = diff
            .leaves
            .keys()
            .filter(|key| !self.counts.contains_key(*key));
        diff.gone = gone.cloned().collect();
        diff
    }

    /// The sessions that were present before the latest changes, as joins.
    pub(super) fn snapshot_before(&self, latest: &Changes) -> Diff {
        let unchanged = self
            .sessions
            .iter()
            .filter(|(field, _)| !latest.0.contains_key(*field));
        let replaced = latest.0.values().filter_map(|it| it.old.as_ref());
        let mut joins = by_key(unchanged.map(|(_, session)| session).chain(replaced));
        for sessions in joins.values_mut() {
            sessions.sort_by_key(|it| it.reference);
        }
        Diff {
            arrived: joins.keys().cloned().collect(),
            joins,
            ..Diff::default()
        }
    }

    /// Refreshes the roster, and returns what has changed.
    #[cfg(test)]
    pub(crate) fn diff(
        &mut self,
        state: &State,
        hash_key: &[u8],
        changed: Changed,
        now: WallMs,
    ) -> Diff {
        let found = self.refresh(state, hash_key, changed, now);
        self.diff_of(&found)
    }
}

impl Changes {
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Adds the changes that follow these. A change and its reversal cancel out.
    pub(super) fn extend(&mut self, later: &Self) {
        for (field, change) in &later.0 {
            match self.0.entry(field.clone()) {
                Entry::Vacant(slot) => _ = slot.insert(change.clone()),
                Entry::Occupied(earlier) if earlier.get().old == change.new => {
                    earlier.remove();
                }
                Entry::Occupied(earlier) => earlier.into_mut().new.clone_from(&change.new),
            }
        }
    }
}

fn by_key<'a>(sessions: impl Iterator<Item = &'a Session>) -> Presences {
    let mut presences = Presences::new();
    for (key, present) in sessions.map(Arc::as_ref) {
        // Most keys have one session.
        let of_key = presences
            .entry(key.clone())
            .or_insert_with(|| Vec::with_capacity(1));
        of_key.push(present.clone());
    }
    presences
}
