//! Redis import: an idempotent, one-time copy of a Redis database into any implementation of
//! `Presence` (the *target*).
//!
//! Each key is read in full and compared with the target. The target's content must be a subset of
//! the source's: some of a set's members, some of a hash's fields with the same values, or a prefix
//! of a list. The missing part is then added. An interrupted import can therefore be rerun without
//! creating duplicates, and existing data is overwritten only on request. No checkpoint is needed,
//! so a crash cannot leave a stale one.
//!
//! Connection failures are not retried: Redis may come back empty, and the import would then
//! wrongly report success.
//!
//! - `source`: reads keys; `target`: writes what is missing; `report`: the results

mod report;
mod source;
mod target;

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;
use futures::stream::{self, StreamExt};
use headcount_presence::internal::Database;
use headcount_presence::{Error, Limits, Presence};

pub use self::report::{ImportRefusal, ImportRefusedKeys, ImportReport};

use self::report::KeyOutcome;
use self::source::{ImportSource, SourceKey};
use self::target::ImportTarget;
use super::options::RedisBuilder;

/// The number of keys that are copied concurrently.
const MAX_CONCURRENT_KEYS: usize = 32;

/// The minimum command timeout, because a large key is read in one command. The [`RedisBuilder`]
/// can set a longer one.
const MIN_COMMAND_TIMEOUT: Duration = Duration::from_secs(30);

/// Copies the strings, sets, hashes and lists in Redis, with their TTLs, into a presence.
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
        let timeout = redis.timeouts.command.max(MIN_COMMAND_TIMEOUT);
        Self {
            redis: redis.command_timeout(timeout),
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
    /// Changes made in Redis during the import may be missed. TTLs are rounded up to whole seconds,
    /// so no key expires early.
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
        };
        self.for_each_key(progress, async |key, found| match found {
            SourceKey::Data(data) => {
                let stored = self.target_database.stored_key(key);
                target.copy(&stored, data).await
            }
            SourceKey::Gone => Ok(KeyOutcome::Gone),
            SourceKey::Refused(refusal) => Ok(KeyOutcome::Refused(refusal)),
        })
        .await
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
        self.for_each_key(progress, async |_, found| {
            Ok(match found {
                SourceKey::Data(data) => KeyOutcome::Copied(data.content.key_type()),
                SourceKey::Gone => KeyOutcome::Gone,
                SourceKey::Refused(refusal) => KeyOutcome::Refused(refusal),
            })
        })
        .await
    }

    async fn for_each_key(
        &self,
        mut progress: impl FnMut(&ImportReport),
        process: impl AsyncFn(&[u8], SourceKey) -> Result<KeyOutcome, Error>,
    ) -> Result<ImportReport, ImportError> {
        let mut report = ImportReport::default();
        match self.scan_keys(&mut report, &mut progress, process).await {
            Ok(()) => Ok(report),
            Err(cause) => Err(ImportError { cause, report }),
        }
    }

    async fn scan_keys(
        &self,
        report: &mut ImportReport,
        progress: &mut impl FnMut(&ImportReport),
        process: impl AsyncFn(&[u8], SourceKey) -> Result<KeyOutcome, Error>,
    ) -> Result<(), Error> {
        let mut source =
            ImportSource::connect(&self.redis, self.pattern.as_deref(), &self.limits).await?;
        source.imports_sorted_sets = self.sorted_sets;
        report.total = source.total().await?;
        progress(report);
        let mut cursor = Bytes::from_static(b"0");
        loop {
            let (next, keys) = source.scan(&cursor).await?;
            // `SCAN` may return a key twice, and two concurrent copies of a list would both append
            // it.
            let keys: BTreeSet<Bytes> = keys.into_iter().collect();
            let copies = keys.into_iter().map(|key| async {
                let outcome = match source.read(&key).await? {
                    None => KeyOutcome::Skipped,
                    Some(found) => process(&key, found).await?,
                };
                Ok::<_, Error>((key, outcome))
            });
            let mut copies = stream::iter(copies).buffer_unordered(MAX_CONCURRENT_KEYS);
            while let Some(copied) = copies.next().await {
                let (key, outcome) = copied?;
                report.record(key, outcome);
            }
            progress(report);
            if next == "0" {
                return Ok(());
            }
            cursor = next;
        }
    }
}
