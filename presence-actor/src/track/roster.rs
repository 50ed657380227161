//! The state of a topic as last reported to a diff stream.
//!
//! This state, the *roster*, has no queue of changes: a diff always compares the current state with
//! the last reported one. Sessions are counted by key, so the cost of a diff depends on the number
//! of changes, not on the number of sessions.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use headcount_cluster::WallMs;

use crate::core::State;
use crate::presences::{Diff, Presences, Present};

/// Which entries may have changed since the last diff.
#[derive(Debug)]
pub(crate) enum Changed {
    /// Any of them.
    All,
    /// Those of these fields.
    Fields(BTreeSet<Bytes>),
}

/// The sessions that have been reported to a diff stream.
#[derive(Debug, Default)]
pub(crate) struct Roster {
    /// Sessions and the keys they are tracked under, by field.
    reported: BTreeMap<Bytes, (Bytes, Present)>,
    /// How many of these sessions each key has; at least one.
    sessions: BTreeMap<Bytes, usize>,
}

impl Roster {
    /// Computes the changes since the last diff. Empty once the node has stopped.
    pub(crate) fn diff(
        &mut self,
        state: &State,
        hash_key: &[u8],
        changed: Changed,
        now: WallMs,
    ) -> Diff {
        let mut diff = Diff::default();
        let (fields, mut current) = match changed {
            Changed::All => {
                let Ok(current) = state.presences(hash_key, now) else {
                    return diff;
                };
                (
                    self.reported
                        .keys()
                        .chain(current.keys())
                        .cloned()
                        .collect(),
                    current,
                )
            }
            Changed::Fields(fields) => {
                let session =
                    |field: &Bytes| Some((field.clone(), state.presence_at(hash_key, field, now)?));
                let current = fields.iter().filter_map(session).collect();
                (fields, current)
            }
        };
        for field in fields {
            let new = current.remove(&field);
            let old = match &new {
                Some(session) => self.reported.insert(field, session.clone()),
                None => self.reported.remove(&field),
            };
            if old == new {
                continue;
            }
            for (part, session) in [(&mut diff.leaves, old), (&mut diff.joins, new)] {
                if let Some((key, session)) = session {
                    part.entry(key).or_default().push(session);
                }
            }
        }
        self.update_counts(&mut diff);
        diff
    }

    /// Counts the sessions that a diff adds and removes, and notes in it which keys got their first
    /// and which lost their last.
    fn update_counts(&mut self, diff: &mut Diff) {
        let changed = |part: &Presences, key: &Bytes| part.get(key).map_or(0, Vec::len);
        let keys: BTreeSet<&Bytes> = diff.joins.keys().chain(diff.leaves.keys()).collect();
        for key in keys {
            let before = self.sessions.get(key).copied().unwrap_or(0);
            let now = before + changed(&diff.joins, key) - changed(&diff.leaves, key);
            if before == 0 {
                diff.arrived.push(key.clone());
            }
            if now == 0 {
                self.sessions.remove(key);
                diff.gone.push(key.clone());
            } else {
                self.sessions.insert(key.clone(), now);
            }
        }
    }
}
