//! The guard that keeps a session present.

use std::fmt;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use headcount_cluster::WallMs;
use tokio::sync::SetOnce;
use tokio::time::Instant;

use super::departures::{Ending, Location, Outcome};
use crate::api::handle::{ClusterPresence, PendingWrite};
use crate::format::dot::Owner;
use crate::protocol::State;
use crate::replica::presences::keys::topic_key;
use crate::replica::presences::login::{Login, SessionOptions};
use crate::replica::presences::visit::VisitId;
use crate::replica::presences::{PresenceRef, StoredRef};
use crate::simulation::{RecordKind, record};
use crate::types::args::Arg;
use crate::types::disconnect_reason::Eviction;
use crate::types::error::{Error, Result};

/// A guard that keeps a session present until the guard is dropped or its node stops. Like a clone
/// of its handle, it keeps the handle's [`session`](crate::Presence::session) open.
#[must_use = "the session leaves when this guard is dropped: keep it with `let _seat = ..`, as \
              `let _ = ..` drops it at once"]
pub struct Tracked {
    reference: StoredRef,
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

    /// Like [`Tracked::hand_over`].
    fn hand_over(&mut self, linger: Duration) -> Result<()>;

    /// Like [`Tracked::finish`].
    fn finish(&self, ending: Ending);

    /// Ends the session, and waits until its entry is removed.
    fn end(&self) -> BoxFuture<'_, Result<()>>;
    /// Set when the backend has ended the session.
    fn eviction(&self) -> &SetOnce<Eviction>;
}

struct ReplicaEntry {
    presence: ClusterPresence,
    location: Location,
    /// Whether a leave would make it linger, or write its end mark.
    is_registered: bool,
    /// Whether the core holds it as a seat, which it can lose.
    is_seat: bool,
    /// It changes only under the state lock.
    is_finished: AtomicBool,
    /// Whether a simulator records its changes.
    is_recorded: bool,
}

impl ClusterPresence {
    /// Like [`track`](crate::Tracking::track), for a roster's session.
    #[doc(hidden)] // for rosters
    #[allow(clippy::missing_errors_doc)]
    pub async fn track_login(
        &self,
        topic: &[u8],
        key: &[u8],
        meta: &[u8],
        login: Login,
    ) -> Result<Tracked> {
        let hash_key = topic_key(topic);
        let mut written = self
            .begin_write(|replica, _, now| replica.track_login(login, &hash_key, key, meta, now))?;
        let tracked = Tracked::guard(self, hash_key, &mut written.value);
        self.confirm_with_gate(Ok(written), true).await?;
        Ok(tracked)
    }
}

impl Tracked {
    pub(super) async fn start(
        presence: &ClusterPresence,
        hash_key: Bytes,
        key: &[u8],
        meta: &[u8],
    ) -> Result<Self> {
        let mut written = presence.begin_write(|replica, owner, now| {
            replica.track(ephemeral_owner(owner), &hash_key, key, meta, now)
        })?;
        let tracked = Self::guard(presence, hash_key, &mut written.value);
        presence.confirm(Ok(written)).await?;
        Ok(tracked)
    }

    /// Call it before the write is confirmed, so that the guard removes the entry if the confirmation
    /// fails or the caller drops its future.
    fn guard(
        presence: &ClusterPresence,
        hash_key: Bytes,
        (reference, field): &mut (StoredRef, Bytes),
    ) -> Self {
        let location = Location {
            hash_key: Vec::from(hash_key).into(),
            field: Vec::from(std::mem::take(field)).into(),
        };
        Self {
            reference: *reference,
            entry: Entry::Replica(ReplicaEntry::new(presence, location, false)),
        }
    }

    /// The guard of a seat whose session the core has written.
    pub(super) fn of_seat(
        presence: &ClusterPresence,
        reference: StoredRef,
        location: Location,
    ) -> Self {
        let entry = Entry::Replica(ReplicaEntry::new(presence, location, true));
        Self { reference, entry }
    }

    #[doc(hidden)] // for the Redis backend
    pub fn from_entry(reference: StoredRef, entry: impl TrackedEntry + 'static) -> Self {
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

    /// Declares that a roster's session has reached its caller. From now on, a drop or a graceful leave
    /// keeps it for `linger`. If that is not zero and it `is_login`, its player's sessions that are away end,
    /// and in a cluster the presence index must have been built.
    ///
    /// # Errors
    /// [`Error::Closed`] if the node has left since the session was written, too early to keep it.
    #[doc(hidden)] // for rosters
    pub fn hand_over(&mut self, linger: Duration, is_login: bool) -> Result<()> {
        if linger.is_zero() && !SessionOptions::of(self.reference).is_marked {
            return Ok(());
        }
        match &mut self.entry {
            Entry::Replica(entry) => entry.register(self.reference, linger, is_login)?,
            Entry::Backend(entry) => entry.hand_over(linger)?,
        }
        Ok(())
    }

    /// Gives up the session without waiting, unless that has happened. Later updates fail.
    #[doc(hidden)] // for rosters
    pub fn finish(&self, ending: Ending) {
        match &self.entry {
            // This fails only after the node has left, and its peers then drop its ephemeral entries
            // anyway.
            Entry::Replica(entry) => drop(entry.finish(self.reference, ending)),
            Entry::Backend(entry) => entry.finish(ending),
        }
    }

    /// Where another backend reports that it has ended the session. In a cluster, the roster's own
    /// tasks do that.
    #[doc(hidden)] // for rosters
    pub fn eviction(&self) -> Option<&SetOnce<Eviction>> {
        match &self.entry {
            Entry::Replica(_) => None,
            Entry::Backend(entry) => Some(entry.eviction()),
        }
    }

    /// The identifier of this session in lists and diffs.
    pub fn reference(&self) -> PresenceRef {
        self.reference.into()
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
                (entry.presence.confirm_with_gate(written, true).await).map(drop)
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
        self.end_in_place().await
    }

    /// Like [`end`](Self::end), for a guard that is shared.
    #[doc(hidden)] // for rosters
    #[allow(clippy::missing_errors_doc)]
    pub async fn end_in_place(&self) -> Result<()> {
        match &self.entry {
            Entry::Replica(entry) => {
                entry.finish(self.reference, Ending::Ended)?;
                entry.presence.shared().replicate().await
            }
            Entry::Backend(entry) => entry.end().await,
        }
    }
}

impl ReplicaEntry {
    fn new(presence: &ClusterPresence, location: Location, is_seat: bool) -> Self {
        Self {
            presence: presence.clone(),
            location,
            is_registered: false,
            is_seat,
            is_finished: AtomicBool::new(false),
            is_recorded: false,
        }
    }

    fn write<R>(&self, write: impl FnOnce(&mut State, WallMs) -> R) -> R {
        let shared = self.presence.shared();
        shared.loop_priority.call(|| shared.write(write))
    }

    fn register(&mut self, reference: StoredRef, linger: Duration, is_login: bool) -> Result<()> {
        self.is_registered = true;
        let (location, lingering) = (&self.location, &self.presence.shared().lingering);
        self.write(|state, now| {
            state.check_open()?;
            if is_login && !linger.is_zero() {
                self.remove_abandoned(state, now);
            }
            if lingering.is_leaving() {
                drop(location.depart(state, Ending::NodeLeft, linger, now));
            } else {
                lingering.register(reference, location.clone(), linger);
            }
            Ok(())
        })
    }

    fn remove_abandoned(&self, state: &mut State, now: WallMs) {
        for other in self.location.abandoned_of_player(state, now) {
            other.remove(state, now);
        }
    }

    fn finish(&self, reference: StoredRef, ending: Ending) -> Result<()> {
        let lingering = &self.presence.shared().lingering;
        if self.is_finished.load(Ordering::Relaxed) && ending != Ending::Ended {
            return Ok(());
        }
        let (outcome, linger) = self.write(|state, now| {
            state.check_open()?;
            if self.is_finished.swap(true, Ordering::Relaxed) {
                return Ok((Outcome::Missing, Duration::ZERO));
            }
            let linger = self.is_registered.then(|| lingering.unregister(reference));
            let outcome = match linger {
                // A leave has already made it linger.
                Some(None) => Ok(Outcome::Missing),
                Some(Some(linger)) => self.location.depart(state, ending, linger, now),
                None => self.location.depart(state, ending, Duration::ZERO, now),
            };
            if self.is_seat && outcome != Ok(Outcome::Away) {
                state.release_seat(reference);
            }
            if ending == Ending::Ended && SessionOptions::of(reference).lingers {
                self.remove_abandoned(state, now);
            }
            Ok::<_, Error>((outcome?, linger.flatten().unwrap_or_default()))
        })?;
        let action = match outcome {
            Outcome::Away => {
                lingering.remove_at(Instant::now() + linger, self.location.clone());
                "linger"
            }
            Outcome::Removed => match ending {
                Ending::Dropped | Ending::NodeLeft => "untrack",
                Ending::Ended => "end",
                Ending::Kicked => "kicked",
                Ending::Replaced => "replaced",
            },
            // The node that gave the order has removed it.
            Outcome::Missing if ending == Ending::Kicked => "kicked",
            Outcome::Missing if ending == Ending::Replaced => "replaced",
            Outcome::Missing => return Ok(()),
        };
        if self.is_recorded {
            self.record(action, None);
        }
        Ok(())
    }

    fn write_meta(&self, reference: StoredRef, meta: &impl Arg) -> Result<PendingWrite<usize>> {
        let written = self.presence.begin_state_write(|state, owner, now| {
            // This write would connect the session again.
            if self.is_finished.load(Ordering::Relaxed)
                || self.is_seat && !state.holds_seat(reference)
                || self.is_registered && self.presence.shared().lingering.has_taken(reference)
            {
                return Err(Error::Closed);
            }
            let owner = reference
                .login()
                .map_or(ephemeral_owner(owner), Login::owner);
            let pair: [&[u8]; 2] = [&self.location.field, &meta.arg_bytes()];
            state
                .replica
                .hset(owner, &self.location.hash_key, &pair, now)
        });
        if self.is_recorded && written.is_ok() {
            self.record(
                "update",
                Some(VisitId::split(reference, &meta.arg_bytes()).1),
            );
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
        self.finish(Ending::Dropped);
    }
}

impl fmt::Debug for Tracked {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Tracked")
            .field("reference", &self.reference())
            .finish_non_exhaustive()
    }
}
