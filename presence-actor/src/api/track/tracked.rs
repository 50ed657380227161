//! The guard that keeps a session present.

use std::fmt;
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use headcount_cluster::WallMs;
use tokio::time::Instant;

use super::linger::Location;
use super::marks;
use crate::api::handle::{ClusterPresence, PendingWrite};
use crate::format::dot::Owner;
use crate::protocol::State;
use crate::replica::presences::PresenceRef;
use crate::replica::presences::keys::KEY_PREFIX;
use crate::simulation::{RecordKind, record};
use crate::types::args::Arg;
use crate::types::error::{Error, Result};

/// A guard that keeps a session present until the guard is dropped or its node stops. Like a clone
/// of its handle, it keeps the handle's [`session`](crate::Presence::session) open.
#[must_use = "the session leaves when this guard is dropped: keep it with `let _seat = ..`, as \
              `let _ = ..` drops it at once"]
pub struct Tracked {
    reference: PresenceRef,
    entry: Entry,
}

enum Entry {
    Replica(ReplicaEntry),
    Backend(Box<dyn TrackedEntry>),
}

/// The entry of a session in another backend. Dropping it removes the entry.
#[doc(hidden)]
pub trait TrackedEntry: Send + Sync {
    /// Replaces the metadata.
    fn update(&self, meta: Bytes) -> BoxFuture<'_, Result<()>>;

    /// Replaces the metadata in the background.
    fn set_meta(&self, meta: Bytes) -> Result<()>;

    /// Removes the entry ahead of the drop.
    fn remove(&self) -> BoxFuture<'_, Result<()>>;

    /// Like [`Tracked::linger_on_drop`].
    fn linger_on_drop(&mut self, linger: Duration);

    /// Like [`Tracked::cancel_linger`], but a drop or `remove` must follow.
    fn cancel_linger(&self);
}

struct ReplicaEntry {
    presence: ClusterPresence,
    location: Location,
    /// Whether its player has an offline mark.
    is_marked: bool,
    /// Whether it was registered to linger. If it no longer is, it has ended or already lingers.
    may_linger: bool,
    /// Whether a simulator records its changes.
    is_recorded: bool,
}

impl Tracked {
    pub(super) async fn start(
        presence: ClusterPresence,
        hash_key: Bytes,
        key: &[u8],
        meta: &[u8],
        is_marked: bool,
    ) -> Result<Self> {
        let written = presence.begin_write(|replica, owner, now| {
            let topic = &hash_key[KEY_PREFIX.len()..];
            let is_mark_new = is_marked && marks::write(replica, topic, key, now)?;
            let tracked = replica.track(ephemeral_owner(owner), &hash_key, key, meta, now);
            if is_mark_new && tracked.is_err() {
                marks::remove(replica, topic, key, now)?;
            }
            tracked
        })?;
        let (reference, ref field) = written.value;
        // From here on the guard removes the entry, also when the confirmation fails or the caller
        // drops this future.
        let entry = Entry::Replica(ReplicaEntry {
            presence: presence.clone(),
            location: Location {
                hash_key: Vec::from(hash_key).into(),
                field: field[..].into(),
            },
            is_marked,
            may_linger: false,
            is_recorded: false,
        });
        let tracked = Self { reference, entry };
        presence.confirm(Ok(written)).await?;
        Ok(tracked)
    }

    #[doc(hidden)] // for the Redis backend
    pub fn from_entry(reference: PresenceRef, entry: impl TrackedEntry + 'static) -> Self {
        let entry = Entry::Backend(Box::new(entry));
        Self { reference, entry }
    }

    /// Reports the session's updates and its end to the simulator.
    #[doc(hidden)] // for the simulations
    pub fn record_changes(&mut self) {
        if let Entry::Replica(entry) = &mut self.entry {
            entry.is_recorded = true;
        }
    }

    /// Makes a drop or a graceful leave keep the session for this long, and ends the lingering sessions
    /// of its player. In a cluster, the presence index must have been built.
    #[doc(hidden)] // for rosters
    pub fn linger_on_drop(&mut self, linger: Duration) {
        match &mut self.entry {
            Entry::Replica(entry) => {
                entry.may_linger = true;
                let location = entry.location.clone();
                (entry.presence.shared().lingering).register(self.reference, location, linger);
                entry.write(|state, now| entry.location.end_lingering_of_player(state, now));
            }
            Entry::Backend(entry) => entry.linger_on_drop(linger),
        }
    }

    /// Ends a session that would linger, with the lingering sessions of its player.
    #[doc(hidden)] // for rosters
    pub fn cancel_linger(&self) {
        match &self.entry {
            Entry::Replica(entry) if entry.may_linger => {
                entry.presence.shared().lingering.unregister(self.reference);
                entry.write(|state, now| entry.location.end_lingering_of_player(state, now));
                drop(entry.remove());
            }
            Entry::Replica(_) => {}
            Entry::Backend(entry) => entry.cancel_linger(),
        }
    }

    /// The identifier of this session in lists and diffs.
    pub fn reference(&self) -> PresenceRef {
        self.reference
    }

    /// Replaces the session's metadata. Watchers of the topic get one diff with the old metadata in
    /// `leaves` and the new in `joins`. In a cluster, dropping the future after its first poll does not
    /// undo the update.
    ///
    /// # Errors
    /// [`Error::TooLarge`](crate::Error::TooLarge), [`Error::Closed`](crate::Error::Closed), and
    /// with an acknowledging handle [`Error::NotConfirmed`](crate::Error::NotConfirmed), which
    /// keeps the new meta.
    pub async fn update(&self, meta: impl Arg) -> Result<()> {
        match &self.entry {
            Entry::Replica(entry) => {
                let written = entry.write_meta(self.reference, &meta);
                entry.presence.confirm(written).await.map(drop)
            }
            Entry::Backend(entry) => {
                let meta = Bytes::copy_from_slice(&meta.arg_bytes());
                entry.update(meta).await
            }
        }
    }

    /// Like [`update`](Self::update), but never waits for acknowledgements. On Redis, it queues the
    /// write and retries it until it succeeds or is replaced.
    ///
    /// # Errors
    /// As [`update`](Self::update).
    #[allow(clippy::needless_pass_by_value)] // like every other argument of a command
    pub fn set_meta(&self, meta: impl Arg) -> Result<()> {
        match &self.entry {
            Entry::Replica(entry) => {
                let priority = &entry.presence.shared().loop_priority;
                priority
                    .call(|| entry.write_meta(self.reference, &meta))
                    .map(drop)
            }
            Entry::Backend(entry) => entry.set_meta(Bytes::copy_from_slice(&meta.arg_bytes())),
        }
    }

    /// Ends the session as a drop does, and waits until Redis or all reachable nodes have removed it.
    /// A paused or overloaded node is [skipped](crate::Limits::subscribe_wait), and lists the session
    /// until it has caught up.
    ///
    /// # Errors
    /// [`Error::NotConfirmed`](crate::Error::NotConfirmed) if an awaited node has not confirmed that
    /// within `subscribe_wait`, [`Error::Closed`](crate::Error::Closed) if this node has stopped, and
    /// those of Redis. The session still ends, but may be listed elsewhere for a while.
    pub async fn end(self) -> Result<()> {
        self.cancel_linger();
        match &self.entry {
            Entry::Replica(entry) => {
                entry.remove()?;
                entry.presence.shared().replicate().await
            }
            Entry::Backend(entry) => entry.remove().await,
        }
    }
}

impl ReplicaEntry {
    fn write<R>(&self, write: impl FnOnce(&mut State, WallMs) -> R) -> R {
        let shared = self.presence.shared();
        shared.loop_priority.call(|| shared.write(write))
    }

    fn remove(&self) -> Result<usize> {
        let Location { hash_key, field } = &self.location;
        let removed = self.write(|state, now| {
            self.renew_mark(state, now);
            state.replica.hdel(hash_key, &[field], now)
        });
        if self.is_recorded && removed == Ok(1) {
            self.record("untrack", None);
        }
        removed
    }

    fn linger(&self, linger: Duration) {
        let is_lingering = self.write(|state, now| {
            self.renew_mark(state, now);
            self.location.linger(state, linger, now)
        });
        if is_lingering {
            let lingering = &self.presence.shared().lingering;
            lingering.remove_at(Instant::now() + linger, self.location.clone());
        }
        if self.is_recorded {
            self.record(if is_lingering { "linger" } else { "untrack" }, None);
        }
    }

    /// Across a partition, a handler may have reported this player and removed the mark. A new value
    /// survives that. If the memory is full, the earlier mark must do.
    fn renew_mark(&self, state: &mut State, now: WallMs) {
        let location = &self.location;
        if self.is_marked
            && state
                .replica
                .hexists(&location.hash_key, &location.field, now)
                == Ok(true)
        {
            drop(marks::write(
                &mut state.replica,
                location.topic(),
                location.player(),
                now,
            ));
        }
    }

    fn write_meta(&self, reference: PresenceRef, meta: &impl Arg) -> Result<PendingWrite<usize>> {
        let written = self.presence.begin_write(|replica, owner, now| {
            // The node is leaving, and this write would make the session end with it.
            if self.may_linger && !self.presence.shared().lingering.is_connected(reference) {
                return Err(Error::Closed);
            }
            let pair: [&[u8]; 2] = [&self.location.field, &meta.arg_bytes()];
            replica.hset(ephemeral_owner(owner), &self.location.hash_key, &pair, now)
        });
        if self.is_recorded && written.is_ok() {
            self.record("update", Some(&meta.arg_bytes()));
        }
        written
    }

    #[cold]
    fn record(&self, action: &str, meta: Option<&[u8]>) {
        let mut args = vec![self.location.topic(), self.location.player()];
        args.extend(meta);
        record(RecordKind::Call, action, &args, format_args!(""));
    }
}

/// The owner of a tracked entry. It is never shared, because presence must not outlive its node.
fn ephemeral_owner(handle: Owner) -> Owner {
    if handle.is_shared() {
        Owner::NODE
    } else {
        handle
    }
}

impl Drop for Tracked {
    fn drop(&mut self) {
        let Entry::Replica(entry) = &self.entry else {
            return;
        };
        if !entry.may_linger {
            // This fails only after the node has left, and its peers then drop its ephemeral entries
            // anyway.
            drop(entry.remove());
        } else if let Some(linger) = entry.presence.shared().lingering.unregister(self.reference) {
            entry.linger(linger);
        }
    }
}

impl fmt::Debug for Tracked {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Tracked")
            .field("reference", &self.reference)
            .finish_non_exhaustive()
    }
}
