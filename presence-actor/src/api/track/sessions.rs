//! The sessions of a topic, as its streams last read them from the replica.
//!
//! This copy has no queue of changes: a refresh compares it with the replica.
//! Sessions are also listed by key, so the cost of a diff depends on the number of changes, not on the
//! number of sessions.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;

use super::changes::{Changes, Outdated};
use super::feed::View;
use crate::api::handle::Shared;
use crate::collections::blob::Blob;
use crate::replica::presences::{Diff, Presences, Present, StoredRef};
use crate::replica::store::watching::presence_watches::PresenceSelector;

/// A session, and the key it is tracked under.
type Session = Arc<(Bytes, Present)>;

#[derive(Debug, Default)]
pub(crate) struct TopicSessions {
    /// By field.
    sessions: BTreeMap<Bytes, Session>,
    /// The same sessions, by key.
    by_key: BTreeMap<(Bytes, StoredRef), Session>,
}

impl View for TopicSessions {
    type Value = Session;
    type Item = Diff;

    fn selector(hash_key: Blob) -> PresenceSelector {
        PresenceSelector::Sessions(hash_key)
    }

    fn refresh(
        &mut self,
        shared: &Shared,
        hash_key: &[u8],
        outdated: Outdated,
    ) -> Changes<Session> {
        let current = match &outdated {
            Outdated::All => {
                let copy = shared.read(|state, now| state.copy_presences(hash_key, now));
                copy.map(|copy| copy.by_field())
            }
            Outdated::Names(fields) => shared.read(|state, now| {
                let session =
                    |field: &Bytes| Some((field.clone(), state.presence_at(hash_key, field, now)?));
                Ok(fields.iter().filter_map(session).collect())
            }),
        };
        // A node that has stopped reports no more changes.
        current.map_or_else(|_| Changes::default(), |it| self.apply(outdated, it))
    }

    fn item_of(&self, changes: &Changes<Session>) -> Diff {
        let mut diff = Diff {
            joins: by_key(changes.0.values().filter_map(|it| it.new.as_ref())),
            leaves: by_key(changes.0.values().filter_map(|it| it.old.as_ref())),
            ..Diff::default()
        };
        for (key, joined) in &diff.joins {
            if self.sessions_of(key).nth(joined.len()).is_none() && !diff.leaves.contains_key(key) {
                diff.arrived.push(key.clone());
            }
        }
        let gone = diff
            .leaves
            .keys()
            .filter(|key| self.sessions_of(key).next().is_none());
        diff.gone = gone.cloned().collect();
        diff
    }

    fn snapshot_before(&self, latest: &Changes<Session>) -> Diff {
        let sessions = latest.undo(&self.sessions).map(|(_, session)| session);
        Diff::from(by_key(sessions))
    }
}

impl TopicSessions {
    fn sessions_of(&self, key: &Bytes) -> impl Iterator<Item = &Session> + use<'_> {
        let range = (key.clone(), StoredRef::MIN)..=(key.clone(), StoredRef::MAX);
        self.by_key.range(range).map(|(_, session)| session)
    }

    fn apply(
        &mut self,
        outdated: Outdated,
        current: BTreeMap<Bytes, (Bytes, Present)>,
    ) -> Changes<Session> {
        let current = current.into_iter().map(|(field, it)| (field, Arc::new(it)));
        let changes = Changes::apply(&mut self.sessions, outdated, current.collect());
        for change in changes.0.values() {
            if let Some(old) = &change.old {
                self.by_key
                    .remove(&(old.0.clone(), old.1.reference.stored()));
            }
            if let Some(new) = &change.new {
                (self.by_key).insert((new.0.clone(), new.1.reference.stored()), Arc::clone(new));
            }
        }
        changes
    }

    /// Reads the whole topic, and returns what has changed.
    #[cfg(test)]
    pub(crate) fn diff(
        &mut self,
        state: &crate::protocol::State,
        hash_key: &[u8],
        now: headcount_cluster::WallMs,
    ) -> Diff {
        let current = state.copy_presences(hash_key, now).unwrap().by_field();
        let changes = self.apply(Outdated::All, current);
        self.item_of(&changes)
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
    for sessions in presences.values_mut() {
        sessions.sort_by_key(Present::rank);
    }
    presences
}
