//! The players of a topic, as a roster's streams last read them from the replica.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;

use super::changes::{Changes, Outdated};
use super::feed::View;
use super::player_changes::PlayerChanges;
use crate::api::handle::Shared;
use crate::collections::blob::Blob;
use crate::replica::presences::keys::parse_field;
use crate::replica::presences::{Player, Present, StoredRef};
use crate::replica::store::watching::presence_watches::PresenceSelector;
use crate::types::error::Result;

/// By tracking key.
#[derive(Debug, Default)]
pub(super) struct TopicPlayers(BTreeMap<Bytes, Arc<Player>>);

/// The sessions that have been read again. `None` for one that is not present.
type Sessions = BTreeMap<StoredRef, Option<Present>>;

impl View for TopicPlayers {
    type Value = Arc<Player>;
    type Item = PlayerChanges;

    fn selector(hash_key: Blob) -> PresenceSelector {
        PresenceSelector::Players(hash_key)
    }

    fn refresh(
        &mut self,
        shared: &Shared,
        hash_key: &[u8],
        outdated: Outdated,
    ) -> Changes<Arc<Player>> {
        let Outdated::Names(fields) = outdated else {
            // A node that has stopped reports no more changes.
            return self.reload(shared, hash_key).unwrap_or_default();
        };
        let mut read = BTreeMap::<&[u8], Sessions>::new();
        shared.read(|state, now| {
            for field in fields.iter().filter(|_| state.check_open().is_ok()) {
                if let Some((reference, key)) = parse_field(field) {
                    let session = state.presence_at(hash_key, field, now).map(|it| it.1);
                    read.entry(key).or_default().insert(reference, session);
                }
            }
        });
        let mut changes = Changes::default();
        for (key, sessions) in read {
            let player = self.with_sessions(key, sessions);
            changes.set(&mut self.0, Bytes::copy_from_slice(key), player);
        }
        changes
    }

    fn item_of(&self, changes: &Changes<Arc<Player>>) -> PlayerChanges {
        let mut item = PlayerChanges::default();
        for change in changes.0.values() {
            if let Some(either) = change.new.as_ref().or(change.old.as_ref()) {
                item.push(&either.key, change.old.is_some(), change.new.as_ref());
            }
        }
        item
    }

    fn snapshot_before(&self, latest: &Changes<Arc<Player>>) -> PlayerChanges {
        let mut item = PlayerChanges {
            is_snapshot: true,
            ..PlayerChanges::default()
        };
        for (_, player) in latest.undo(&self.0) {
            item.push(&player.key, false, Some(player));
        }
        item
    }
}

impl TopicPlayers {
    fn reload(&mut self, shared: &Shared, hash_key: &[u8]) -> Result<Changes<Arc<Player>>> {
        let copy = shared.read(|state, now| state.copy_presences(hash_key, now))?;
        let players = copy.presences().into_iter().filter_map(|(key, sessions)| {
            let player = Player::new(key[..].into(), sessions)?;
            Some((key, player))
        });
        Ok(Changes::apply(
            &mut self.0,
            Outdated::All,
            players.collect(),
        ))
    }

    /// The player after some of their sessions have been replaced.
    fn with_sessions(&self, key: &[u8], read: Sessions) -> Option<Arc<Player>> {
        let known = self.0.get(key).into_iter().flat_map(|it| &it.sessions);
        let unchanged = known.filter(|it| !read.contains_key(&it.reference.stored()));
        let mut sessions: Vec<Present> = unchanged.cloned().collect();
        sessions.reserve_exact(read.values().flatten().count());
        sessions.extend(read.into_values().flatten());
        sessions.sort_by_key(Present::rank);
        Player::new(key.into(), sessions)
    }
}
