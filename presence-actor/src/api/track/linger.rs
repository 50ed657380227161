//! Lingering: a dropped session stays in its topic until its player returns or its time ends.
//!
//! The session's field is written again as a shared entry, so reads, seats and nodes that join later
//! see it without knowing of this module, and it outlives its node. A record in [`DEADLINES_KEY`] is
//! written first and removed last, so no such entry is left without a deadline. Fields are never
//! reused, so any node can remove one at any time without harming a connected session.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use headcount_cluster::WallMs;
use headcount_cluster::platform::executor;
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::task::yield_now;
use tokio::time::Instant;

use crate::api::handle::ClusterPresence;
use crate::api::sorted_index::LiveIndex;
use crate::format::dot::Owner;
use crate::protocol::State;
use crate::replica::presences::PresenceRef;
use crate::replica::presences::keys::{KEY_PREFIX, parse_field, session_field};
use crate::replica::store::watching::watches::Isolation;
use crate::types::error::Result;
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
    connected: Mutex<BTreeMap<PresenceRef, (Location, Duration)>>,
    dropped: Mutex<BTreeSet<(Instant, Location)>>,
    is_first_deadline_earlier: Notify,
}

/// Where a session is stored.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Location {
    pub(super) hash_key: Box<[u8]>,
    pub(super) field: Box<[u8]>,
}

impl Lingering {
    pub(super) fn register(&self, reference: PresenceRef, location: Location, linger: Duration) {
        self.connected.lock().insert(reference, (location, linger));
    }

    /// Returns its linger time, unless the session has ended or already lingers.
    pub(super) fn unregister(&self, reference: PresenceRef) -> Option<Duration> {
        let removed = self.connected.lock().remove(&reference);
        removed.map(|(_, linger)| linger)
    }

    pub(super) fn is_connected(&self, reference: PresenceRef) -> bool {
        self.connected.lock().contains_key(&reference)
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

impl Location {
    /// The key under which the session is tracked.
    pub(super) fn player(&self) -> &[u8] {
        parse_field(&self.field).map_or(&[], |(_, player)| player)
    }

    pub(super) fn topic(&self) -> &[u8] {
        self.hash_key.strip_prefix(KEY_PREFIX).unwrap_or_default()
    }

    /// Makes the session a shared entry with a deadline. Returns whether it lingers.
    ///
    /// An outnumbered node ends it instead. The others have hidden it, and would show it again at the
    /// heal.
    pub(super) fn linger(&self, state: &mut State, linger: Duration, now: WallMs) -> bool {
        let is_lingering =
            !state.peers.is_outnumbered() && self.share(state, linger, now) == Ok(true);
        if !is_lingering {
            self.remove(state, now);
        }
        is_lingering
    }

    fn share(&self, state: &mut State, linger: Duration, now: WallMs) -> Result<bool> {
        let replica = &mut state.replica;
        let Some(meta) = replica.hget(&self.hash_key, &self.field, now)? else {
            return Ok(false);
        };
        let deadline = (now.0 + linger.as_millis() as u64).to_string();
        replica.hset(
            Owner::SHARED,
            DEADLINES_KEY,
            &[&self.record(), deadline.as_bytes()],
            now,
        )?;
        replica.hset(Owner::SHARED, &self.hash_key, &[&self.field, &meta], now)?;
        Ok(true)
    }

    /// Removes the lingering sessions of this session's player. The presence index must be built.
    pub(super) fn end_lingering_of_player(&self, state: &mut State, now: WallMs) {
        let queries = state.presence_queries(now).ok().flatten();
        let sessions = queries.map(|it| it.sessions_of(self.topic(), self.player()));
        for session in sessions.into_iter().flatten() {
            let other = Self {
                hash_key: self.hash_key.clone(),
                field: session_field(session.reference, self.player())[..].into(),
            };
            if state.replica.hexists(DEADLINES_KEY, &other.record(), now) == Ok(true) {
                other.remove(state, now);
            }
        }
    }

    /// It fails only if the node has stopped, or if the key no longer is a topic.
    fn remove(&self, state: &mut State, now: WallMs) {
        drop(state.replica.hdel(&self.hash_key, &[&self.field], now));
        drop(state.replica.hdel(DEADLINES_KEY, &[&self.record()], now));
    }

    fn record(&self) -> Vec<u8> {
        let length = format!("{}:", self.hash_key.len());
        [length.as_bytes(), &self.hash_key, &self.field].concat()
    }

    /// A client may have written the record, so it can name only a session.
    fn from_record(record: &[u8]) -> Option<Self> {
        let (length, rest) = record.split_at(record.iter().position(|it| *it == b':')?);
        let length = str::from_utf8(length).ok()?.parse().ok()?;
        let (hash_key, field) = rest[1..].split_at_checked(length)?;
        hash_key.starts_with(KEY_PREFIX).then(|| Self {
            hash_key: hash_key.into(),
            field: field.into(),
        })
    }
}

#[doc(hidden)] // for the node's thread
impl ClusterPresence {
    /// Makes the connected sessions linger, before the node leaves. Those that are left at `deadline`
    /// end with the node.
    pub async fn linger_all_sessions(&self, deadline: Instant) {
        let connected = &self.shared().lingering.connected;
        while Instant::now() < deadline {
            // Under the state lock, so that a guard cannot update its session in between.
            let is_done = self.shared().write_fair(|state, now| {
                let mut connected = connected.lock();
                let slice = std::iter::from_fn(|| connected.pop_first()).take(SESSIONS_PER_SLICE);
                for (_, (location, linger)) in slice {
                    location.linger(state, linger, now);
                }
                connected.is_empty()
            });
            if is_done {
                return;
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
