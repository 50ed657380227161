//! Redis import: an idempotent, one-time copy of a Redis database into any implementation of
//! `Presence` (the *target*).
//!
//! Each key is read in full and compared with the target. The target's content must be a subset of
//! the source's: some of a set's members, some of a hash's fields with the same values, or a prefix
//! of a list. The missing part is then added. An interrupted import can therefore be rerun without
//! creating duplicates, and existing data is overwritten only on request. No checkpoint is needed,
//! so a crash cannot leave a stale one.
//!
//! - `source`: reads keys; `target`: writes what is missing; `report`: the results

mod report;
mod source;
mod target;

use bytes::Bytes;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use headcount_cluster::{SystemClock, WallClock as _, WallMs};
use headcount_presence::internal::{Database, KeyDump};
use headcount_presence::{Error, Limits, LocalPresence, Presence};
use parking_lot::Mutex;

pub use self::report::{ImportRefusal, ImportRefusedKeys, ImportReport};

use self::report::KeyOutcome;
use self::source::{ImportSource, SourceKey};
use self::target::ImportTarget;
use super::options::RedisBuilder;
use super::rosters::keys::marks_key_in_cluster;

/// The estimated size at which a batch takes no further key.
const BATCH_BYTES: usize = 2 << 20;

/// The pages of the scan that are in progress, so that Redis, this process and the peers work at once.
const CONCURRENT_PAGES: usize = 6;

/// Copies the strings, sets, hashes and lists in Redis, with their TTLs, into a presence. A node
/// also receives streams.
///
/// Data that already exists in the target is not written again, so an interrupted import can safely
/// be rerun.
///
/// ```no_run
/// use headcount::{Import, LocalPresence};
///
/// # async fn import() -> Result<(), Box<dyn std::error::Error>> {
/// let presence = LocalPresence::new(); // or a node's
/// let report = Import::from("redis://127.0.0.1:6379/0").pattern("room*").run(&presence, |_| {}).await?;
/// println!("{} keys copied, {} could not be taken", report.copied(), report.refused());
/// # Ok(())
/// # }
/// ```
#[derive(Debug, Clone)]
#[must_use]
pub struct Import {
    redis: RedisBuilder,
    pattern: Option<Vec<u8>>,
    limits: Limits,
    replace: bool,
    sorted_sets: bool,
    target_database: Database,
}

/// The reason why an import stopped early.
#[derive(Debug, Clone, thiserror::Error)]
#[error(
    "{cause}; after fixing that, run the same import again: it skips keys that are already copied"
)]
#[non_exhaustive]
pub struct ImportError {
    /// The underlying error.
    pub cause: Error,
    /// The progress up to the failure.
    pub report: ImportReport,
}

impl From<RedisBuilder> for Import {
    fn from(redis: RedisBuilder) -> Self {
        Self {
            redis,
            pattern: None,
            limits: Limits::default(),
            replace: false,
            sorted_sets: false,
            target_database: Database::default(),
        }
    }
}

impl From<&str> for Import {
    /// Creates an import from the Redis at this URL.
    fn from(url: &str) -> Self {
        RedisBuilder::from(url).into()
    }
}

impl Import {
    /// Imports only the keys that match this glob pattern, in the syntax of Redis's `SCAN`.
    pub fn pattern(mut self, pattern: impl Into<Vec<u8>>) -> Self {
        self.pattern = Some(pattern.into());
        self
    }

    /// Sets the limits of the target presence. The default is a node's default limits.
    pub fn limits(mut self, limits: Limits) -> Self {
        self.limits = limits;
        self
    }

    /// Sets whether to replace conflicting keys in the target. By default they are
    /// [refused](ImportRefusal::Occupied).
    pub fn replace(mut self, replace: bool) -> Self {
        self.replace = replace;
        self
    }

    /// Sets whether to import sorted sets. They are stored as hashes, which
    /// `Leaderboard` and the Redis protocol's sorted set commands read. By
    /// default they are [refused](ImportRefusal::ForeignType).
    pub fn sorted_sets(mut self, copy: bool) -> Self {
        self.sorted_sets = copy;
        self
    }

    /// Sets the database that receives the keys, whichever database they come from. The default is
    /// 0, the only one that the presence API sees. Clients of a node's Redis port can select the
    /// others. Returns `None` if `number` is above 15.
    pub fn target_database(mut self, number: u8) -> Option<Self> {
        self.target_database = Database::new(number)?;
        Some(self)
    }

    /// Runs the import, calling `progress` every few hundred keys. A key is counted once its writes
    /// have returned. With an [`acknowledged`](Presence::acknowledged) handle, that means once
    /// peers have received it.
    ///
    /// Changes made in Redis during the import may be missed. On the Redis backend, TTLs are rounded
    /// up to whole seconds.
    ///
    /// # Errors
    /// [`ImportError`]. Keys that were already copied remain in the target.
    pub async fn run(
        &self,
        into: &impl Presence,
        progress: impl FnMut(&ImportReport),
    ) -> Result<ImportReport, ImportError> {
        let target = ImportTarget {
            presence: into,
            limits: &self.limits,
            replace: self.replace,
            database: self.target_database,
            completing: futures::lock::Mutex::default(),
        };
        self.copy(Some(target), progress).await
    }

    /// Counts the keys that would be copied into an empty presence and those that would be refused,
    /// without writing.
    ///
    /// # Errors
    /// [`ImportError`].
    pub async fn dry_run(
        &self,
        progress: impl FnMut(&ImportReport),
    ) -> Result<ImportReport, ImportError> {
        self.copy::<LocalPresence>(None, progress).await
    }

    async fn copy<P: Presence>(
        &self,
        target: Option<ImportTarget<'_, P>>,
        progress: impl FnMut(&ImportReport),
    ) -> Result<ImportReport, ImportError> {
        let mut report = ImportReport::default();
        match Box::pin(self.scan_keys(target.as_ref(), &mut report, progress)).await {
            Ok(()) => Ok(report),
            Err(cause) => Err(ImportError { cause, report }),
        }
    }

    async fn scan_keys<P: Presence>(
        &self,
        target: Option<&ImportTarget<'_, P>>,
        report: &mut ImportReport,
        mut progress: impl FnMut(&ImportReport),
    ) -> Result<(), Error> {
        let now = || target.map_or_else(|| SystemClock.now(), ImportTarget::now);
        let source =
            ImportSource::connect(self, target.is_none_or(|it| it.replica().is_some()), now)
                .await?;
        let describe = |fault| source.redis.error(fault);
        let replication_id = source.redis.check_synchronized().await?;
        report.total = source.total().await.map_err(describe)?;
        progress(report);
        let (source, report) = (&source, &Mutex::new(report));
        let pages = stream::try_unfold(Some(0), |cursor| async move {
            let Some(cursor) = cursor else {
                return Ok(None);
            };
            let (next, keys) = source.scan(cursor).await.map_err(describe)?;
            Ok(Some((keys, (next != 0).then_some(next))))
        });
        let record = &|key, outcome| report.lock().record(key, outcome);
        let copies = pages.map_ok(|keys| copy_page(source, target, keys, record, now));
        let mut copies = copies.try_buffer_unordered(CONCURRENT_PAGES).boxed();
        while copies.try_next().await?.is_some() {
            progress(&report.lock());
        }
        if source.redis.check_synchronized().await? != replication_id {
            return Err(
                (source.redis).incomplete_replica("has changed its primary during the import")
            );
        }
        Ok(())
    }
}

async fn copy_page<P: Presence>(
    source: &ImportSource<'_>,
    target: Option<&ImportTarget<'_, P>>,
    keys: Vec<Bytes>,
    record: &impl Fn(Bytes, KeyOutcome),
    now: impl Fn() -> WallMs + Copy,
) -> Result<(), Error> {
    let describe = |fault| source.redis.error(fault);
    let mut unread = source.measure(keys, record).await.map_err(describe)?;
    while !unread.is_empty() {
        let (mut batch, mut bytes) = (Vec::new(), 0);
        while bytes < BATCH_BYTES
            && let Some(found) = unread.pop()
        {
            bytes = found.bytes.saturating_add(bytes);
            batch.push(found);
        }
        let read = source.read(&batch, now).await.map_err(describe)?;
        let mut dumps = Vec::with_capacity(batch.len());
        for (found, read) in batch.into_iter().zip(read) {
            match read {
                Some(SourceKey::Data(dump)) => {
                    dumps.push((marks_key_in_cluster(&found.key).unwrap_or(found.key), dump));
                }
                Some(SourceKey::Done(outcome)) => record(found.key, outcome),
                None => unread.extend(
                    source
                        .measure(vec![found.key], record)
                        .await
                        .map_err(describe)?,
                ),
            }
        }
        write(target, dumps, record).await?;
    }
    Ok(())
}

async fn write<P: Presence>(
    target: Option<&ImportTarget<'_, P>>,
    dumps: Vec<(Bytes, KeyDump)>,
    record: &impl Fn(Bytes, KeyOutcome),
) -> Result<(), Error> {
    let outcomes = match target {
        Some(target) => target.copy_all(&dumps).await?,
        None => dumps
            .iter()
            .map(|it| KeyOutcome::copied(&it.1.contents))
            .collect(),
    };
    for ((key, _), outcome) in dumps.into_iter().zip(outcomes) {
        record(key, outcome);
    }
    Ok(())
}
