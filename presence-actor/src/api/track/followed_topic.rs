//! Where a follower, or a group of them, reads its players: in the presence index, which on another backend
//! holds only what its source has been asked for.

use std::sync::{Arc, Weak};
use std::task::{Poll, Waker, ready};

use headcount_cluster::primitives::knobs::Knob;

use super::copies::Source;
use super::player_stream::LocalTopic;
use super::queries::query_built;
use crate::api::handle::Shared;
use crate::collections::blob::Blob;
use crate::replica::presences::keys::KEY_PREFIX;
use crate::replica::reads::presence_queries::concat;
use crate::replica::store::watching::follow_table::{FollowTable, SlotId};
use crate::types::error::{Error, Result};

/// How many players are added, read or removed in one lock acquisition.
const PLAYERS_PER_SLICE: usize = 1024;

pub(super) struct FollowedTopic {
    pub(super) shared: Weak<Shared>,
    pub(super) hash_key: Blob,
    source: Source,
    /// The added players that the source may still be reading. The next update must have them.
    unread: Vec<Blob>,
}

impl FollowedTopic {
    pub(super) fn new(local: &LocalTopic) -> Self {
        Self {
            shared: Arc::downgrade(local.presence.shared()),
            hash_key: concat(KEY_PREFIX, &local.topic)[..].into(),
            source: local.source.clone(),
            unread: Vec::new(),
        }
    }

    /// Whether these keys may be followed.
    pub(super) fn check(&self, keys: &[Blob]) -> Result<()> {
        let shared = self.shared.upgrade().ok_or(Error::Closed)?;
        shared.read(|state, _| state.check_follows(keys))
    }

    /// Reads the stale ones of a slice of slots. The index must have been built.
    pub(super) fn refresh<Id: Copy + Ord>(
        &self,
        table: &mut FollowTable<Id>,
        slots: &[SlotId],
    ) -> Result<()> {
        if slots.iter().any(|it| table.slot(*it).is_stale) {
            let shared = self.shared.upgrade().ok_or(Error::Closed)?;
            query_built(&shared, |queries| {
                let read = queries.player_reader(&self.hash_key[KEY_PREFIX.len()..]);
                for slot in slots {
                    table.refresh(*slot, &read);
                }
            })?;
            table.account();
        }
        Ok(())
    }

    /// Without a source, [`add`](Self::add) and [`remove`](Self::remove) need no keys.
    pub(super) fn has_source(&self) -> bool {
        self.source.is_some()
    }

    /// Reports newly followed players to the source. It may write to the state, so no lock may be held.
    pub(super) fn add(&mut self, mut keys: Vec<Blob>) {
        if let Some(source) = &self.source {
            source.follow(&keys);
            self.unread.append(&mut keys);
        }
    }

    /// The opposite of [`add`](Self::add).
    pub(super) fn remove(&self, keys: &[Blob]) {
        self.source.as_ref().inspect(|it| it.unfollow(keys));
    }

    /// Ready once the source has read the added players.
    pub(super) fn poll_added(&mut self, waker: &Waker) -> Poll<()> {
        while let Some((source, player)) = self.source.as_ref().zip(self.unread.last()) {
            ready!(source.poll_read(player, waker));
            self.unread.pop();
        }
        self.unread.shrink_to_fit();
        Poll::Ready(())
    }
}

/// Divides players into those of each lock acquisition.
pub(super) fn slices<T>(players: &[T]) -> impl Iterator<Item = &[T]> {
    players.chunks(Knob::SliceEntries.cap(PLAYERS_PER_SLICE))
}
