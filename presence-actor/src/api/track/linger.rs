//! Lingering: a dropped session stays in its topic until its player returns or its time ends.
//!
//! The session's field is written again as a shared entry, so reads, seats and nodes that join later
//! see it without knowing of this module, and it outlives its node. A record in [`DEADLINES_KEY`] is
//! written first and removed last, so no such entry is left without a deadline. Fields are never
//! reused, so any node can remove one at any time without harming a connected session.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use headcount_cluster::platform::executor;
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::task::yield_now;
use tokio::time::Instant;

use super::departures::{Ending, Location};
use crate::api::handle::ClusterPresence;
use crate::api::sorted_index::LiveIndex;
use crate::protocol::State;
use crate::replica::presences::StoredRef;
use crate::replica::store::watching::watches::Isolation;
use crate::types::reserved_keys::DEADLINES_KEY;
use crate::types::score::Score;

/// How long a session is left to its own node, so that usually only one node removes it.
const OVERDUE_AFTER_MS: u64 = 1_000;

const OVERDUE_CHECK_INTERVAL: Duration = Duration::from_millis(500);

/// How many sessions are written or removed in one lock acquisition.
const SESSIONS_PER_SLICE: usize = 256;

/// A node's own sessions that linger, or will.
#[derive(Debug, Default)]
pub(crate) struct Lingering {
    /// The sessions for which a leave must write something, with their windows. This and
    /// `is_leaving` change only under the state lock, so a guard and a leave cannot both miss a session.
    connected: Mutex<BTreeMap<StoredRef, (Location, Duration)>>,
    is_leaving: AtomicBool,
    dropped: Mutex<BTreeSet<(Instant, Location)>>,
    is_first_deadline_earlier: Notify,
}

impl Lingering {
    pub(super) fn register(&self, reference: StoredRef, location: Location, linger: Duration) {
        self.connected.lock().insert(reference, (location, linger));
    }

    /// Returns its reconnect window, unless a leave has taken the session.
    pub(super) fn unregister(&self, reference: StoredRef) -> Option<Duration> {
        let removed = self.connected.lock().remove(&reference);
        removed.map(|(_, linger)| linger)
    }

    pub(super) fn is_leaving(&self) -> bool {
        self.is_leaving.load(Ordering::Relaxed)
    }

    /// Whether a leave has taken a session that was registered.
    pub(super) fn has_taken(&self, reference: StoredRef) -> bool {
        self.is_leaving() && !self.connected.lock().contains_key(&reference)
    }

    pub(super) fn remove_at(&self, deadline: Instant, location: Location) {
        let mut dropped = self.dropped.lock();
        if dropped.first().is_none_or(|(first, _)| deadline < *first) {
            self.is_first_deadline_earlier.notify_one();
        }
        dropped.insert((deadline, location));
    }

    fn take_due(&self) -> Vec<Location> {
        let (mut dropped, now) = (self.dropped.lock(), Instant::now());
        let next = || {
            dropped.first().filter(|(at, _)| *at <= now)?;
            dropped.pop_first()
        };
        let due = std::iter::from_fn(next).take(SESSIONS_PER_SLICE);
        due.map(|(_, location)| location).collect()
    }
}

#[doc(hidden)] // for the node's thread
impl ClusterPresence {
    /// Makes the connected sessions linger and write their end marks, before the node leaves. The other
    /// nodes keep those that remain at `deadline`, as after a crash.
    pub async fn linger_all_sessions(&self, deadline: Instant) {
        let lingering = &self.shared().lingering;
        loop {
            let is_done = self.shared().write_fair(|state, now| {
                lingering.is_leaving.store(true, Ordering::Relaxed);
                let mut connected = lingering.connected.lock();
                let slice = std::iter::from_fn(|| connected.pop_first()).take(SESSIONS_PER_SLICE);
                for (_, (location, linger)) in slice {
                    drop(location.depart(state, Ending::NodeLeft, linger, now));
                }
                connected.is_empty()
            });
            if is_done || Instant::now() >= deadline {
                break;
            }
            yield_now().await;
        }
    }

    /// Removes lingering sessions when their time has ended, for as long as it is polled.
    pub async fn expire_lingering_sessions(&self) {
        let lingering = &self.shared().lingering;
        let mut index = None;
        let mut check_at = Instant::now();
        loop {
            let due = lingering.take_due();
            if !due.is_empty() {
                (self.shared())
                    .write_fair(|state, now| due.iter().for_each(|it| it.remove(state, now)));
            }
            if Instant::now() >= check_at && !self.remove_overdue(&mut index) {
                check_at = Instant::now() + OVERDUE_CHECK_INTERVAL;
            }
            let first_deadline = lingering.dropped.lock().first().map(|(at, _)| *at);
            let wake_at = first_deadline.map_or(check_at, |at| at.min(check_at));
            if wake_at <= Instant::now() {
                yield_now().await;
            } else {
                let woken = lingering.is_first_deadline_earlier.notified();
                drop(executor::timeout_at(wake_at, woken).await);
            }
        }
    }

    /// Removes a slice of the sessions whose nodes have not, and returns whether more may remain. There
    /// is an index only while sessions linger.
    fn remove_overdue(&self, index: &mut Option<LiveIndex>) -> bool {
        let has_records = self.read(|state, now| {
            state.ready().is_some()
                && state
                    .replica
                    .hlen(DEADLINES_KEY, now)
                    .is_ok_and(|it| it > 0)
        });
        if !has_records {
            *index = None;
        } else if index.is_none() {
            *index = LiveIndex::start(self, DEADLINES_KEY, Isolation::Staged).ok();
        }
        let cutoff_ms = self.shared().now().0.saturating_sub(OVERDUE_AFTER_MS);
        let (Some(index), Ok(cutoff)) = (index, Score::from_f64(cutoff_ms as f64)) else {
            return false;
        };
        let overdue = index.try_read(|scores| {
            let count = scores.count_up_to(cutoff).min(SESSIONS_PER_SLICE);
            scores
                .range(0..count)
                .map(|(_, record)| record.clone())
                .collect()
        });
        let overdue: Vec<_> = overdue.unwrap_or_default();
        let remove = |state: &mut State, now| {
            let mut removed = 0;
            for record in &overdue {
                if let Some(Location { hash_key, field }) = Location::from_record(record) {
                    drop(state.replica.hdel(&hash_key, &[&field], now));
                }
                removed += state
                    .replica
                    .hdel(DEADLINES_KEY, &[record], now)
                    .unwrap_or(0);
            }
            removed
        };
        !overdue.is_empty() && self.shared().write_fair(remove) == SESSIONS_PER_SLICE
    }
}
