//! Local copies of the presence topics that this process watches, or reads through a roster.
//!
//! One task for each watched topic applies its [notifications](super::notifications) to a `LocalPresence`,
//! whose ordinary diff streams serve the callers, and reads the fields that they do not describe. It
//! reloads the topic after a gap, in pages. It also compares the lengths once a lease period, because
//! `FLUSHALL` and other programs remove fields without publishing.
//!
//! As in a cluster, a copy's connected sessions are ephemeral entries, and those that are away are shared.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::Ordering;
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt as _;
use headcount_cluster::SystemClock;
use headcount_cluster::platform::executor;
use headcount_presence::api::handle::HasHandle as _;
use headcount_presence::api::presence::Result;
use headcount_presence::api::track::LocalTopic;
use headcount_presence::internal::topic_key;
use headcount_presence::pubsub::SubscriptionKind;
use headcount_presence::types::limits::MAX_CONFIGURABLE_VALUE_BYTES;
use headcount_presence::{
    Error, Event, Limits, LocalPresence, Presence as _, PresenceDiffs, Subscription, Tracking as _,
    Type,
};
use parking_lot::Mutex;
use tokio::sync::{mpsc, oneshot};
use tokio::task::yield_now;
use tokio::time::Instant;
use tokio_util::task::AbortOnDropHandle;

use super::hash_reads;
use super::notifications::{self, Freshness, Stored, can_be_away};
use super::prefix_mirror::PrefixMirrors;
use super::shared_reads::SharedReads;
use super::successors::Successors;
use crate::backend::Backend;
use crate::connections::command_connection::ReconnectBackoff;
use crate::connections::reply;
use crate::error::RedisFault;

/// How long a mirror without streams is kept after a read, so that the next one need not load it.
pub(super) const IDLE_LIFETIME: Duration = Duration::from_secs(30);

/// If the changed fields outnumber the copied ones by this many, the whole topic is read instead.
const MAX_EXCESS_CHANGES: usize = 1_000;

/// The same during a read, when the copy may still be empty.
const MAX_EXCESS_CHANGES_WHILE_READING: usize = 100_000;

/// How long the notifications that explain another length may take.
const NOTIFICATION_DELAY: Duration = Duration::from_secs(1);

/// At how many times in a lease period copies compare their lengths.
const CHECK_SLOTS: u32 = 4;

/// How many fields are copied before other tasks run.
const FIELDS_PER_SLICE: usize = 256;

/// A mark has up to so many bytes before its session's metadata.
const MARK_HEADER_BYTES: usize = 128;

/// A backend's copies of presence topics, and the state of its reads.
#[derive(Debug, Default)]
pub(crate) struct Mirrors {
    copies: OnceLock<LocalPresence>,
    first_check: OnceLock<Instant>,
    by_hash_key: Mutex<BTreeMap<Bytes, Weak<TopicMirror>>>,
    pub(super) prefixes: PrefixMirrors,
    pub(super) reads: SharedReads,
}

impl Backend {
    /// When a copy next compares its length, in about a lease period. Copies share these times, and so their
    /// wake-ups and round trips.
    pub(super) fn next_length_check(&self) -> Instant {
        let first = *self.mirrors.first_check.get_or_init(Instant::now);
        let slot = self.lease / CHECK_SLOTS;
        let slots = first.elapsed().div_duration_f64(slot).floor();
        first + slot.mul_f64(slots) + self.lease
    }
}

impl Mirrors {
    /// Ends all streams.
    pub(crate) fn close(&self) {
        if let Some(copies) = self.copies.get() {
            copies.close_state();
        }
        self.prefixes.close();
    }
}

/// One watched topic, which its streams keep alive.
#[derive(Debug)]
pub(crate) struct TopicMirror {
    backend: Weak<Backend>,
    hash_key: Bytes,
    /// The topic of the local copy. It is unique, so that a mirror cannot delete its successor's.
    copy_topic: String,
    /// Asks the task to report when it has handled all earlier notifications.
    barriers: mpsc::UnboundedSender<Barrier>,
    freshness: Arc<Freshness>,
    /// Until when a task keeps this mirror after a read.
    idle_at: Mutex<Option<Instant>>,
    _task: AbortOnDropHandle<()>,
}

pub(super) type Barrier = oneshot::Sender<Result<()>>;

impl TopicMirror {
    pub(crate) async fn watch(backend: &Arc<Backend>, topic: Bytes) -> Result<PresenceDiffs> {
        let (mirror, copies) = Self::open(backend, topic_key(&topic))?;
        let diffs = copies.watch_presences(&mirror.copy_topic).await?;
        if !mirror.freshness.is_current(backend) {
            mirror.catch_up().await?;
        }
        Ok(diffs.with_source(topic, Some(mirror)))
    }

    /// The copy of a topic, of its marks or of the kick orders, which is then kept for [`IDLE_LIFETIME`]. While notifications cannot
    /// arrive, this fails rather than return stale data.
    pub(crate) async fn current_copy(
        backend: &Arc<Backend>,
        hash_key: Bytes,
    ) -> Result<LocalTopic> {
        let (mirror, copies) = Self::open(backend, hash_key)?;
        if !mirror.freshness.is_current(backend) {
            let waiting = async {
                await_subscribed(backend, &mirror.hash_key).await?;
                mirror.catch_up().await
            };
            mirror.freshness.confirm(backend, waiting).await?;
        }
        let idle_at = Instant::now() + IDLE_LIFETIME;
        if mirror.idle_at.lock().replace(idle_at).is_none() {
            executor::spawn(Arc::clone(&mirror).keep_until_idle());
        }
        Ok(LocalTopic {
            presence: copies.handle().clone(),
            topic: mirror.copy_topic.clone().into(),
            source: Some(mirror),
        })
    }

    /// Waits until the task has handled all earlier notifications.
    async fn catch_up(&self) -> Result<()> {
        let (barrier, reached) = oneshot::channel();
        // If the task has ended, the receiver reports that.
        let _ = self.barriers.send(barrier);
        reached.await.unwrap_or(Err(Error::Closed))
    }

    async fn keep_until_idle(self: Arc<Self>) {
        while let Some(idle_at) = self.remaining_use() {
            executor::sleep_until(idle_at).await;
        }
    }

    fn remaining_use(&self) -> Option<Instant> {
        let mut idle_at = self.idle_at.lock();
        idle_at.take_if(|at| *at <= Instant::now());
        *idle_at
    }

    /// Tells a topic's mirror, if there is one, that this node has changed a field.
    pub(crate) fn invalidate(backend: &Backend, hash_key: &[u8], field: &Bytes) {
        if backend.subscribes_on_primary() {
            let mirror = (backend.mirrors.by_hash_key.lock().get(hash_key)).and_then(Weak::upgrade);
            mirror.inspect(|it| it.freshness.note_own_write());
            return;
        }
        let event = Event::Message {
            topic: Bytes::new(),
            pattern: None,
            payload: field.clone(),
        };
        (backend.topics.subscribers).deliver(SubscriptionKind::Topic, &channel(hash_key), &event);
    }

    /// Returns the topic's mirror, and the store of all copies.
    fn open(backend: &Arc<Backend>, hash_key: Bytes) -> Result<(Arc<Self>, &LocalPresence)> {
        let copies = (backend.mirrors.copies).get_or_init(|| new_copies(&backend.limits));
        backend.check_open()?;
        backend.limits.check_topic_key(&hash_key)?;
        let mut mirrors = backend.mirrors.by_hash_key.lock();
        if let Some(mirror) = mirrors.get(&hash_key).and_then(Weak::upgrade) {
            return Ok((mirror, copies));
        }
        let id = backend.next_handle_id.fetch_add(1, Ordering::Relaxed);
        let (barriers, requests) = mpsc::unbounded_channel();
        let subscribers = &backend.topics.subscribers;
        let kind = SubscriptionKind::Topic;
        let freshness = Arc::<Freshness>::default();
        let task = MirrorTask {
            freshness: Arc::clone(&freshness),
            is_ahead: false,
            notifications: subscribers
                .subscribe_reserved(kind, &channel(&hash_key), id, 0, |_| ())?
                .0,
            backend: Arc::downgrade(backend),
            hash_key: hash_key.clone(),
            copies: copies.clone(),
            copy_key: topic_key(id.to_string().as_bytes()),
            copied_fields: 0,
            unexplained: 0,
            stale: Stale::All,
            next_check: backend.next_length_check(),
        };
        let mirror = Arc::new(Self {
            backend: Arc::downgrade(backend),
            hash_key: hash_key.clone(),
            copy_topic: id.to_string(),
            barriers,
            freshness,
            idle_at: Mutex::default(),
            _task: AbortOnDropHandle::new(executor::spawn(task.run(requests))),
        });
        mirrors.insert(hash_key, Arc::downgrade(&mirror));
        Ok((mirror, copies))
    }
}

impl Drop for TopicMirror {
    fn drop(&mut self) {
        let Some(backend) = self.backend.upgrade() else {
            return;
        };
        let mut mirrors = backend.mirrors.by_hash_key.lock();
        // Another thread may have opened the topic again.
        if (mirrors.get(&self.hash_key)).is_some_and(|it| it.strong_count() == 0) {
            mirrors.remove(&self.hash_key);
        }
    }
}

/// The channel of a topic's notifications, as in `ownership.lua`: its key after a zero byte.
pub(super) fn channel(hash_key: &[u8]) -> Vec<u8> {
    [b"\0", hash_key].concat()
}

/// Returns at once while the topic's subscription is in place. Otherwise it waits for a new one, whose
/// gap is then among the notifications.
async fn await_subscribed(backend: &Backend, hash_key: &[u8]) -> Result<()> {
    let subscribed = (backend.topics).subscribe(SubscriptionKind::Topic, &channel(hash_key));
    backend.await_subscribed(subscribed).await
}

/// The copies must take whatever a node with other limits has written, so the memory limit refuses
/// only followers.
pub(super) fn new_copies(backend_limits: &Limits) -> LocalPresence {
    let mut limits = Limits::default();
    limits.max_watches = backend_limits.max_watches;
    limits.max_key_bytes = usize::MAX;
    limits.max_value_bytes = MAX_CONFIGURABLE_VALUE_BYTES + MARK_HEADER_BYTES;
    limits.max_memory_bytes = backend_limits.max_memory_bytes;
    let copies = LocalPresence::with_limits(limits, Arc::new(SystemClock));
    (copies.handle().shared()).batch(|writer| writer.ignore_memory_limit(true));
    copies
}

struct MirrorTask {
    backend: Weak<Backend>,
    hash_key: Bytes,
    notifications: Subscription,
    copies: LocalPresence,
    copy_key: Bytes,
    copied_fields: usize,
    /// By how much the lengths differed at the last check, less the fields that were read since.
    unexplained: usize,
    stale: Stale,
    freshness: Arc<Freshness>,
    /// Whether a read may be ahead of the notifications.
    is_ahead: bool,
    next_check: Instant,
}

/// What has changed in Redis.
enum Stale {
    All,
    /// Each with its state, if its latest notification has described that.
    Fields(BTreeMap<Bytes, Option<Stored>>),
}

impl MirrorTask {
    async fn run(mut self, mut barriers: mpsc::UnboundedReceiver<Barrier>) {
        let (mut waiting, mut backoff) = (Vec::new(), ReconnectBackoff::new());
        loop {
            waiting.extend(std::iter::from_fn(|| barriers.try_recv().ok()));
            self.take_notifications();
            let result = self.refresh(!waiting.is_empty()).await;
            if result.is_err() {
                self.stale = Stale::All;
            }
            for barrier in waiting.drain(..) {
                // The caller may have stopped waiting.
                let _ = barrier.send(result.clone());
            }
            let wake_at = match result {
                Ok(()) => {
                    backoff = ReconnectBackoff::new();
                    if !self.stale.is_empty() {
                        continue;
                    }
                    self.next_check
                }
                Err(Error::Closed) => return,
                Err(_) => Instant::now() + backoff.next_delay(),
            };
            tokio::select! {
                biased;
                Some(barrier) = barriers.recv() => waiting.push(barrier),
                event = self.freshness.idle_until(&mut self.notifications), if result.is_ok() => match event {
                    Some(event) => self.stale.add(event, self.copied_fields + MAX_EXCESS_CHANGES),
                    None => return,
                },
                () = executor::sleep_until(wake_at) => {}
            }
        }
    }

    fn take_notifications(&mut self) {
        while let Ok(event) = self.notifications.try_recv() {
            (self.stale).add(event, self.copied_fields + MAX_EXCESS_CHANGES);
        }
    }

    /// Applies the changes that are known to be stale.
    async fn refresh(&mut self, has_queries: bool) -> Result<()> {
        let backend = &self.backend.upgrade().ok_or(Error::Closed)?;
        backend.check_open()?;
        let has_descriptions = |it: &Stale| backend.subscribes_on_primary() && it.is_described();
        if has_queries && self.freshness.take_own_write()
            || self.is_ahead && !self.stale.is_empty() && has_descriptions(&self.stale)
        {
            self.flush(backend).await?;
        }
        let is_described = has_descriptions(&self.stale);
        match self.stale.take_fields() {
            None => self.load(backend).await?,
            Some(fields) => {
                self.unexplained = self.unexplained.saturating_sub(fields.len());
                if is_described {
                    let fields = (fields.into_iter()).filter_map(|(it, state)| Some((it, state?)));
                    let missing = self.write(fields.collect()).await?;
                    self.remove(missing).await?;
                } else {
                    let fields = self
                        .read_fields(backend, fields.into_keys().collect())
                        .await?;
                    self.apply(backend, fields).await?;
                }
            }
        }
        if Instant::now() >= self.next_check {
            self.check_length(backend).await?;
        }
        Ok(())
    }

    async fn flush(&mut self, backend: &Backend) -> Result<()> {
        self.read(backend, backend.flush_notifications()).await?;
        self.take_notifications();
        self.is_ahead = false;
        Ok(())
    }

    /// The lengths of a busy topic always differ, by the changes that are on their way. A reload for
    /// those would stall the copy again and again.
    async fn check_length(&mut self, backend: &Backend) -> Result<()> {
        let mut hlen = redis::cmd("HLEN");
        hlen.arg(backend.prefixed(&self.hash_key));
        let length = backend.link.query(&hlen).await.and_then(reply::count);
        let difference = length.map(|it| it.abs_diff(self.copied_fields));
        let was_unexplained = std::mem::take(&mut self.unexplained) > 0;
        match difference {
            Ok(0) => self.next_check = backend.next_length_check(),
            Ok(difference) if !was_unexplained => {
                self.unexplained = difference;
                self.next_check = Instant::now() + NOTIFICATION_DELAY.min(backend.lease);
            }
            Ok(_) | Err(_) => self.load(backend).await?,
        }
        Ok(())
    }

    async fn load(&mut self, backend: &Backend) -> Result<()> {
        // Changes after the start of the load must be notified, and it includes all earlier ones.
        await_subscribed(backend, &self.hash_key).await?;
        backend.await_settled().await?;
        self.take_notifications();
        (self.stale, self.unexplained) = (Stale::Fields(BTreeMap::new()), 0);
        self.is_ahead = true;
        let key = self.hash_key.clone();
        let stored = self.read(backend, hash_reads::fields(backend, &key, true));
        let stored = stored.await?;
        let ownerless = self.read(
            backend,
            hash_reads::ownerless(backend, &key, lingering(stored.keys())),
        );
        let mut unsure = ownerless.await?;
        let copied = self.copies.hgetall(&self.copy_key).await?.into_iter();
        let mut fields: BTreeMap<_, _> = copied.map(|(it, _)| (it, Stored::Missing)).collect();
        for (count, (field, value)) in (1..).zip(stored) {
            fields.insert(field, Stored::Value(value));
            self.end_slice(count).await;
        }
        // The pages may lack both sessions of a player who has reconnected meanwhile.
        unsure.extend(self.stale.take_if(|_| true));
        fields.extend(self.read_fields(backend, unsure).await?);
        self.apply(backend, fields).await?;
        self.next_check = backend.next_length_check();
        Ok(())
    }

    /// Reads the owners first, so that a session that ends in between does not seem away.
    async fn read_fields(
        &mut self,
        backend: &Backend,
        fields: BTreeSet<Bytes>,
    ) -> Result<BTreeMap<Bytes, Stored>> {
        let key = self.hash_key.clone();
        self.is_ahead |= !fields.is_empty();
        let entries: Vec<_> = fields.iter().map(|field| (&key, field)).collect();
        let reads = async {
            let ownerless = hash_reads::ownerless(backend, &key, lingering(&fields)).await?;
            Ok((ownerless, hash_reads::values(backend, &entries).await?))
        };
        let (ownerless, values) = self.read(backend, reads).await?;
        let stored = |(field, value)| match value {
            None => (field, Stored::Missing),
            Some(value) if ownerless.contains(&field) => (field, Stored::AwaySession(value)),
            Some(value) => (field, Stored::Value(value)),
        };
        Ok(fields.into_iter().zip(values).map(stored).collect())
    }

    /// Awaits a read, and meanwhile takes notifications. Their queue would otherwise overflow during
    /// each load of a large and busy topic, and cause the next.
    async fn read<T>(
        &mut self,
        backend: &Backend,
        read: impl Future<Output = std::result::Result<T, RedisFault>>,
    ) -> Result<T> {
        let mut read = std::pin::pin!(read);
        let max_fields = self.copied_fields + MAX_EXCESS_CHANGES_WHILE_READING;
        loop {
            tokio::select! {
                biased;
                result = &mut read => return match result {
                    Ok(value) => Ok(value),
                    Err(fault) => Err(backend.typed_error(fault, &[&self.hash_key], Type::Hash).await),
                },
                Some(event) = self.notifications.recv() => self.stale.add(event, max_fields),
            }
        }
    }

    /// Joins come first, so that a reader never sees a player between two sessions.
    async fn apply(&mut self, backend: &Backend, fields: BTreeMap<Bytes, Stored>) -> Result<()> {
        let (key, mut successors) = (self.hash_key.clone(), Successors::default());
        let mut missing = self.write(fields).await?;
        let mut checked = 0;
        while successors.expect_for(missing[checked..].iter().map(|field| (&key, field))) {
            self.flush(backend).await?;
            let fields = self.stale.take_if(|it| successors.may_include(&key, it));
            let fields = self.read_fields(backend, fields).await?;
            checked = missing.len();
            missing.extend(self.write(fields).await?);
        }
        self.remove(missing).await
    }

    async fn remove(&mut self, missing: Vec<Bytes>) -> Result<()> {
        for (count, field) in (1..).zip(missing) {
            self.copies.hdel(&self.copy_key, field).await?;
            self.end_slice(count).await;
        }
        self.copied_fields = self.copies.hlen(&self.copy_key).await?;
        Ok(())
    }

    /// Copies the fields that exist, and returns the others.
    async fn write(&mut self, fields: BTreeMap<Bytes, Stored>) -> Result<Vec<Bytes>> {
        let (ephemeral, mut missing) = (self.copies.owned(), Vec::new());
        for (count, (field, stored)) in (1..).zip(fields) {
            match stored {
                Stored::Missing => missing.push(field),
                Stored::Value(it) => _ = ephemeral.hset(&self.copy_key, field, it).await?,
                Stored::AwaySession(it) => _ = self.copies.hset(&self.copy_key, field, it).await?,
            }
            self.end_slice(count).await;
        }
        Ok(missing)
    }

    /// Lets other tasks run after each slice of a loop, and keeps the queue of notifications short.
    async fn end_slice(&mut self, count: usize) {
        if count.is_multiple_of(FIELDS_PER_SLICE) {
            yield_now().await;
            let max_fields = self.copied_fields + MAX_EXCESS_CHANGES_WHILE_READING;
            while let Ok(event) = self.notifications.try_recv() {
                self.stale.add(event, max_fields);
            }
        }
    }
}

/// The fields of the sessions that can be away.
fn lingering<'a>(fields: impl IntoIterator<Item = &'a Bytes>) -> impl Iterator<Item = &'a Bytes> {
    fields.into_iter().filter(|it| can_be_away(it))
}

impl Drop for MirrorTask {
    fn drop(&mut self) {
        // A stop ends this task and the copy's streams in any order, and they must not see it empty.
        if (self.backend.upgrade()).is_some_and(|it| it.check_open().is_ok()) {
            let _ = self.copies.del(&self.copy_key).now_or_never();
        }
    }
}

impl Stale {
    fn is_empty(&self) -> bool {
        matches!(self, Self::Fields(fields) if fields.is_empty())
    }

    fn is_described(&self) -> bool {
        matches!(self, Self::Fields(fields) if fields.values().all(Option::is_some))
    }

    /// `None` if the whole topic is stale, which it then stays.
    fn take_fields(&mut self) -> Option<BTreeMap<Bytes, Option<Stored>>> {
        match self {
            Self::All => None,
            Self::Fields(fields) => Some(std::mem::take(fields)),
        }
    }

    fn take_if(&mut self, mut is_taken: impl FnMut(&Bytes) -> bool) -> BTreeSet<Bytes> {
        match self {
            Self::All => BTreeSet::new(),
            Self::Fields(fields) => (fields.extract_if(.., |field, _| is_taken(field)))
                .map(|(field, _)| field)
                .collect(),
        }
    }

    /// A notification names a field, or is empty if the whole topic has changed.
    fn add(&mut self, event: Event, max_fields: usize) {
        match (&mut *self, event) {
            (Self::Fields(fields), Event::Message { payload, .. })
                if !payload.is_empty() && fields.len() < max_fields =>
            {
                fields.extend([notifications::parse(payload)]);
            }
            _ => *self = Self::All,
        }
    }
}
