//! Local copies of all presence topics with a prefix, which answer `presence_counts` and its streams.
//!
//! Redis stores no counts and no list of topics, so that a write need not maintain them. A task
//! for each prefix instead subscribes to the topics' notifications by pattern, finds the topics with
//! `SCAN`, and copies their fields, without the metadata, into a `LocalPresence`, whose index has the
//! counts. It scans again after a gap. Like a [`topic_mirror`](super::topic_mirror), it compares the
//! lengths once a lease period.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use headcount_cluster::platform::executor::{self, timeout};
use headcount_presence::api::handle::HasHandle as _;
use headcount_presence::api::presence::Result;
use headcount_presence::internal::topic_key;
use headcount_presence::pubsub::SubscriptionKind;
use headcount_presence::{
    CountUpdates, Error, Event, LocalPresence, Presence as _, PresenceCount, Subscription,
    Tracking as _,
};
use parking_lot::Mutex;
use tokio::sync::{mpsc, oneshot};
use tokio::time::Instant;

use super::hash_reads;
use super::notifications::{self, Freshness, Stored};
use super::pubsub::{escape_glob, presence_pattern};
use super::successors::Successors;
use super::topic_mirror::{Barrier, IDLE_LIFETIME, channel, new_copies};
use crate::backend::Backend;
use crate::connections::command_connection::ReconnectBackoff;
use crate::error::{RedisFault, backend_error};

/// Redis matches each published message against every pattern. Beyond this many mirrors, a new one
/// therefore has a shorter prefix, which later queries can share.
const MAX_EXACT_MIRRORS: usize = 32;

/// The mirror for a longer prefix covers all topics that share this many bytes with it.
const MAX_PREFIX_BYTES: usize = 256;

/// Above this many unread changes, the mirror scans again instead.
const MAX_CHANGES: usize = 100_000;

/// Queries that need not wait for the task still do so at this interval, which keeps it running.
const KEEP_ALIVE_INTERVAL: Duration = Duration::from_secs(1);

/// A backend's mirrors, by the prefix of their topics' keys.
#[derive(Debug, Default)]
pub(super) struct PrefixMirrors(Mutex<BTreeMap<Bytes, PrefixMirror>>);

impl PrefixMirrors {
    /// Ends all streams and tasks.
    pub(super) fn close(&self) {
        self.0.lock().clear();
    }
}

#[derive(Debug)]
pub(crate) struct PrefixMirror {
    /// Each call in progress holds a reference.
    copy: Arc<LocalPresence>,
    pattern: Bytes,
    /// Asks the task to report when it has handled all earlier notifications.
    barriers: mpsc::UnboundedSender<Barrier>,
    last_barrier: Instant,
    freshness: Arc<Freshness>,
}

impl PrefixMirror {
    pub(crate) async fn counts(
        backend: &Arc<Backend>,
        prefix: &[u8],
    ) -> Result<Vec<PresenceCount>> {
        let copy = Self::current_copy(backend, prefix).await?;
        copy.presence_counts(prefix).await
    }

    pub(crate) async fn watch(backend: &Arc<Backend>, prefix: &[u8]) -> Result<CountUpdates> {
        backend.limits.check_key(prefix)?;
        let copy = Self::current_copy(backend, prefix).await?;
        copy.watch_presence_counts(prefix).await
    }

    /// Tells the mirrors that cover a topic that this node has changed a field.
    pub(crate) fn invalidate(backend: &Backend, hash_key: &[u8], field: &Bytes) {
        for (key_prefix, mirror) in backend.mirrors.prefixes.0.lock().iter() {
            if !hash_key.starts_with(key_prefix) {
                continue;
            }
            if backend.subscribes_on_primary() {
                mirror.freshness.note_own_write();
            } else {
                let event = Event::Message {
                    topic: channel(hash_key).into(),
                    pattern: Some(mirror.pattern.clone()),
                    payload: field.clone(),
                };
                let subscribers = &backend.topics.subscribers;
                subscribers.deliver(SubscriptionKind::Pattern, &mirror.pattern, &event);
            }
        }
    }

    /// A copy of at least the topics with this prefix, with all changes notified so far.
    async fn current_copy(backend: &Arc<Backend>, prefix: &[u8]) -> Result<Arc<LocalPresence>> {
        let wanted = topic_key(&prefix[..prefix.len().min(MAX_PREFIX_BYTES)]);
        let (copy, freshness, barriers) = {
            let mut mirrors = backend.mirrors.prefixes.0.lock();
            backend.check_open()?;
            // A task ends early if its runtime shuts down.
            mirrors.retain(|_, mirror| !mirror.barriers.is_closed());
            let key_prefix = choose_prefix(&mirrors, wanted);
            let mirror = match mirrors.entry(key_prefix.clone()) {
                Entry::Occupied(entry) => entry.into_mut(),
                Entry::Vacant(entry) => entry.insert(Self::start(backend, &key_prefix)?),
            };
            let copy = Arc::clone(&mirror.copy);
            if mirror.freshness.is_current(backend)
                && mirror.last_barrier.elapsed() < KEEP_ALIVE_INTERVAL
            {
                return Ok(copy);
            }
            mirror.last_barrier = Instant::now();
            (
                copy,
                Arc::clone(&mirror.freshness),
                mirror.barriers.downgrade(),
            )
        };
        let waiting = async {
            let (barrier, reached) = oneshot::channel();
            // If the task has ended, the receiver reports that.
            let _ = barriers.upgrade().map(|it| it.send(barrier));
            reached.await.unwrap_or(Err(Error::Closed))
        };
        freshness.confirm(backend, waiting).await?;
        Ok(copy)
    }

    fn start(backend: &Arc<Backend>, key_prefix: &Bytes) -> Result<Self> {
        let (copy, pattern) = (new_copies(&backend.limits), presence_pattern(key_prefix));
        let id = backend.next_handle_id.fetch_add(1, Ordering::Relaxed);
        let subscribers = &backend.topics.subscribers;
        let (notifications, ()) =
            subscribers.subscribe_reserved(SubscriptionKind::Pattern, &pattern, id, 0, |_| ())?;
        let freshness = Arc::<Freshness>::default();
        let task = PrefixTask {
            freshness: Arc::clone(&freshness),
            is_ahead: false,
            backend: Arc::downgrade(backend),
            key_prefix: key_prefix.clone(),
            pattern: pattern.clone(),
            notifications,
            copy: copy.clone(),
            copied_keys: BTreeSet::new(),
            changes: None,
            next_check: backend.next_length_check(),
        };
        let (barriers, requests) = mpsc::unbounded_channel();
        executor::spawn(task.run(requests));
        Ok(Self {
            copy: Arc::new(copy),
            pattern,
            barriers,
            last_barrier: Instant::now(),
            freshness,
        })
    }

    fn is_in_use(&self) -> bool {
        let shared = self.copy.handle().shared();
        // In this order, because a call opens its stream before it drops its reference.
        Arc::strong_count(&self.copy) > 1 || shared.read(|state, _| state.stats().watches) > 0
    }
}

impl Drop for PrefixMirror {
    fn drop(&mut self) {
        self.copy.close_state();
    }
}

/// The prefix of the mirror that serves `wanted`, which may not exist yet.
fn choose_prefix(mirrors: &BTreeMap<Bytes, PrefixMirror>, wanted: Bytes) -> Bytes {
    if let Some(covering) = mirrors.keys().find(|it| wanted.starts_with(it)) {
        return covering.clone();
    }
    let common_bytes = |other: &Bytes| {
        other
            .iter()
            .zip(&wanted)
            .take_while(|(a, b)| a == b)
            .count()
    };
    match mirrors.keys().map(common_bytes).max() {
        Some(bytes) if mirrors.len() >= MAX_EXACT_MIRRORS => wanted.slice(..bytes),
        Some(_) | None => wanted,
    }
}

struct PrefixTask {
    backend: Weak<Backend>,
    key_prefix: Bytes,
    pattern: Bytes,
    notifications: Subscription,
    copy: LocalPresence,
    copied_keys: BTreeSet<Bytes>,
    /// `None` if anything may have changed.
    changes: Option<Changes>,
    freshness: Arc<Freshness>,
    /// Whether a read may be ahead of the notifications.
    is_ahead: bool,
    next_check: Instant,
}

/// What has changed in Redis.
#[derive(Default)]
struct Changes {
    keys: BTreeSet<Bytes>,
    /// Each after its key, with whether it exists, if its latest notification has described that.
    fields: BTreeMap<(Bytes, Bytes), Option<bool>>,
}

impl Changes {
    fn is_empty(&self) -> bool {
        self.keys.is_empty() && self.fields.is_empty()
    }

    fn is_described(&self) -> bool {
        self.keys.is_empty() && self.fields.values().all(Option::is_some)
    }
}

impl PrefixTask {
    async fn run(mut self, mut barriers: mpsc::UnboundedReceiver<Barrier>) {
        let (mut waiting, mut backoff) = (Vec::new(), ReconnectBackoff::new());
        let (mut idle_at, mut was_current) = (Instant::now() + IDLE_LIFETIME, false);
        loop {
            waiting.extend(std::iter::from_fn(|| barriers.try_recv().ok()));
            let result = self.refresh(!waiting.is_empty()).await;
            if result.is_err() {
                self.changes = None;
            }
            for barrier in waiting.drain(..) {
                idle_at = Instant::now() + IDLE_LIFETIME;
                // The caller may have stopped waiting.
                let _ = barrier.send(result.clone());
            }
            let wake_at = match &result {
                Ok(()) => {
                    backoff = ReconnectBackoff::new();
                    if !self.changes.as_ref().is_some_and(Changes::is_empty)
                        && !barriers.is_closed()
                    {
                        continue;
                    }
                    self.next_check.min(idle_at)
                }
                Err(Error::Closed) => return,
                Err(error) => {
                    if was_current {
                        tracing::warn!(%error, "presence counts are not being updated; their streams \
                            are silent until this node can read them again");
                    }
                    Instant::now() + backoff.next_delay()
                }
            };
            was_current = result.is_ok();
            tokio::select! {
                biased;
                barrier = barriers.recv() => match barrier {
                    Some(barrier) => waiting.push(barrier),
                    None => return,
                },
                event = self.freshness.idle_until(&mut self.notifications), if was_current => match event {
                    Some(event) => self.record(event),
                    None => return,
                },
                () = executor::sleep_until(wake_at) => {}
            }
            if waiting.is_empty() && (!was_current || Instant::now() >= idle_at) {
                if self.end_if_unused() {
                    return;
                }
                idle_at = Instant::now() + IDLE_LIFETIME;
            }
        }
    }

    fn end_if_unused(&self) -> bool {
        let Some(backend) = self.backend.upgrade() else {
            return true;
        };
        let mut mirrors = backend.mirrors.prefixes.0.lock();
        let is_in_use = (mirrors.get(&self.key_prefix)).is_some_and(PrefixMirror::is_in_use);
        if !is_in_use {
            mirrors.remove(&self.key_prefix);
        }
        !is_in_use
    }

    fn take_notifications(&mut self) {
        while let Ok(event) = self.notifications.try_recv() {
            self.record(event);
        }
    }

    /// A notification names a field, or is empty if the whole topic has changed.
    fn record(&mut self, event: Event) {
        match (&mut self.changes, event) {
            (Some(Changes { keys, fields }), Event::Message { topic, payload, .. })
                if keys.len() + fields.len() < MAX_CHANGES =>
            {
                // The pattern can match other channels too.
                let key = topic.strip_prefix(b"\0");
                let Some(key) = key.filter(|key| key.starts_with(&self.key_prefix)) else {
                    return;
                };
                if payload.is_empty() {
                    keys.insert(topic.slice_ref(key));
                } else {
                    let (field, state) = notifications::parse(payload);
                    let exists = state.map(|it| it != Stored::Missing);
                    fields.insert((topic.slice_ref(key), field), exists);
                }
            }
            _ => self.changes = None,
        }
    }

    /// Brings the copy up to date. After an error, anything may have changed.
    async fn refresh(&mut self, has_queries: bool) -> Result<()> {
        let backend = &self.backend.upgrade().ok_or(Error::Closed)?;
        backend.check_open()?;
        self.take_notifications();
        if has_queries || self.changes.is_none() {
            self.await_subscribed(backend).await?;
            self.take_notifications();
        }
        let has_descriptions = |it: &Changes| backend.subscribes_on_primary() && it.is_described();
        let awaits_flush = |it: &Changes| !it.is_empty() && has_descriptions(it);
        if has_queries && self.freshness.take_own_write()
            || self.is_ahead && self.changes.as_ref().is_some_and(awaits_flush)
        {
            self.flush(backend).await?;
        }
        let mut keys = match self.changes.replace(Changes::default()) {
            Some(changes) if has_descriptions(&changes) => {
                self.apply_described(&changes).await?;
                changes.keys
            }
            Some(Changes { keys, fields }) => {
                self.apply(backend, fields.into_keys().collect()).await?;
                keys
            }
            None => {
                backend.await_settled().await?;
                &self.scan(backend).await? | &self.copied_keys
            }
        };
        if Instant::now() >= self.next_check {
            self.next_check = backend.next_length_check();
            keys.extend(self.keys_with_other_lengths(backend).await?);
        }
        self.load(backend, &keys).await
    }

    async fn flush(&mut self, backend: &Backend) -> Result<()> {
        (backend.flush_notifications().await).map_err(|fault| backend.error(fault))?;
        self.take_notifications();
        self.is_ahead = false;
        Ok(())
    }

    /// Returns at once while the subscription is in place. Otherwise it waits for a new one, whose
    /// gap is then among the notifications. A query thus fails rather than return stale counts.
    async fn await_subscribed(&self, backend: &Backend) -> Result<()> {
        let confirmed = (backend.topics).subscribe(SubscriptionKind::Pattern, &self.pattern);
        let waited = backend.timeouts.command;
        let Ok(confirmed) = timeout(waited, confirmed).await else {
            let reason = "counts of presences need the pub/sub connection".into();
            return Err(backend.error(RedisFault::Unreachable { reason, waited }));
        };
        confirmed.or(Err(Error::Closed))?.map_err(|fault| {
            let pattern = [&escape_glob(&backend.prefix)[..], &self.pattern].concat();
            let pattern = String::from_utf8_lossy(&pattern);
            let rules = format!("`+psubscribe` and exactly `&{pattern}`, or else `&*`");
            missing_permission(backend, fault, &rules)
        })
    }

    async fn scan(&self, backend: &Backend) -> Result<BTreeSet<Bytes>> {
        let keys = hash_reads::scan(backend, &self.key_prefix).await;
        keys.map_err(|fault| missing_permission(backend, fault, "`+scan`"))
    }

    async fn keys_with_other_lengths(&self, backend: &Backend) -> Result<Vec<Bytes>> {
        let lengths = hash_reads::lengths(backend, &self.copied_keys).await;
        let mut keys = Vec::new();
        for (key, length) in lengths.map_err(|fault| backend.error(fault))? {
            if self.copy.hlen(key).await? != length {
                keys.push(key.clone());
            }
        }
        Ok(keys)
    }

    /// Reads whole topics.
    async fn load(&mut self, backend: &Backend, keys: &BTreeSet<Bytes>) -> Result<()> {
        let error = |fault| backend.error(fault);
        if keys.is_empty() {
            return Ok(());
        }
        backend.await_settled().await?;
        self.is_ahead = true;
        let lengths = hash_reads::lengths(backend, keys).await.map_err(error)?;
        for batch in hash_reads::batches(&lengths) {
            let stored = hash_reads::field_names(backend, &batch).await;
            for (key, stored) in batch.keys.into_iter().zip(stored.map_err(error)?) {
                let mut added: BTreeSet<_> = stored.into_iter().collect();
                let mut removed = self.copy.hgetall(key).await?;
                removed.retain(|(field, _)| !added.remove(field));
                for field in &added {
                    self.add(key, field).await?;
                }
                for (field, _) in &removed {
                    self.remove(key, field).await?;
                }
            }
        }
        Ok(())
    }

    /// Joins come first, so that a player who moves between two sessions stays counted.
    async fn apply_described(&mut self, changes: &Changes) -> Result<()> {
        let fields = |exists| (changes.fields.iter()).filter(move |it| *it.1 == Some(exists));
        for ((key, field), _) in fields(true) {
            self.add(key, field).await?;
        }
        for ((key, field), _) in fields(false) {
            self.remove(key, field).await?;
        }
        Ok(())
    }

    /// The same for fields that must be read.
    async fn apply(&mut self, backend: &Backend, fields: BTreeSet<(Bytes, Bytes)>) -> Result<()> {
        let mut missing = self.add_existing(backend, fields).await?;
        let (mut successors, mut checked) = (Successors::default(), 0);
        while successors.expect_for(missing[checked..].iter().map(|(key, field)| (key, field))) {
            self.flush(backend).await?;
            let changed = self.changes.iter_mut().map(|it| &mut it.fields);
            let fields = changed
                .flat_map(|it| {
                    it.extract_if(.., |(key, field), _| successors.may_include(key, field))
                })
                .map(|(entry, _)| entry)
                .collect();
            checked = missing.len();
            missing.extend(self.add_existing(backend, fields).await?);
        }
        for (key, field) in &missing {
            self.remove(key, field).await?;
        }
        Ok(())
    }

    /// Copies the fields that exist, and returns the others.
    async fn add_existing(
        &mut self,
        backend: &Backend,
        fields: BTreeSet<(Bytes, Bytes)>,
    ) -> Result<Vec<(Bytes, Bytes)>> {
        self.is_ahead |= !fields.is_empty();
        let entries: Vec<_> = fields.iter().map(|(key, field)| (key, field)).collect();
        let metas = hash_reads::values(backend, &entries).await;
        let metas = metas.map_err(|fault| backend.error(fault))?;
        let mut missing = Vec::new();
        for ((key, field), meta) in fields.into_iter().zip(metas) {
            match meta {
                Some(_) => self.add(&key, &field).await?,
                None => missing.push((key, field)),
            }
        }
        Ok(missing)
    }

    async fn add(&mut self, key: &Bytes, field: &Bytes) -> Result<()> {
        self.copy.hset(key, field, "").await?;
        self.copied_keys.insert(key.clone());
        Ok(())
    }

    async fn remove(&mut self, key: &Bytes, field: &Bytes) -> Result<()> {
        self.copy.hdel(key, field).await?;
        if self.copy.hlen(key).await? == 0 {
            self.copied_keys.remove(key);
        }
        Ok(())
    }
}

/// Converts a fault, and names the ACL rules that prevent it if it is a refusal.
fn missing_permission(backend: &Backend, fault: RedisFault, rules: &str) -> Error {
    match fault {
        RedisFault::Rejected { code, detail } if code == "NOPERM" => backend_error(format!(
            "{} does not let this user count presences by prefix ({code} {detail}); the user's ACL \
             needs {rules}",
            backend.description
        )),
        fault => backend.error(fault),
    }
}
