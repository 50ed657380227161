//! Import source: reads keys from Redis.
//!
//! For each key, it reads the type, and then the TTL and the content concurrently. A string's
//! length is checked first, so that an oversized string is not transferred.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use headcount_cluster::executor::timeout;
use headcount_presence::internal::Score;
use headcount_presence::{Error, Limits, Type};
use redis::{Cmd, Value};

use super::super::connect::Connection;
use super::super::error::RedisFault;
use super::super::options::{RedisBuilder, connect_error};
use super::super::pubsub::escape_glob;
use super::super::server_checks::reject_redis_cluster;
use super::super::{command_connection, reply};
use super::report::ImportRefusal;

/// The `COUNT` hint for `SCAN`.
const SCAN_COUNT: &str = "500";

/// How many hash fields are checked for a TTL in one command.
const HTTL_BATCH: usize = 5_000;

/// The names of the ownership records of a `RedisPresence`, after the key prefix and `headcount:`.
const RECORD_NAMES: [&str; 7] = [
    "leases",
    "names",
    "nodes",
    "dead",
    "deadlines",
    "run",
    "seq",
];
const RECORD_PREFIXES: [&str; 4] = ["owners:", "owned:", "rows:", "lost:"];

/// A key's content.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum KeyContent {
    String(Bytes),
    Set(BTreeSet<Bytes>),
    Hash(BTreeMap<Bytes, Bytes>),
    List(Vec<Bytes>),
}

impl KeyContent {
    pub(super) fn key_type(&self) -> Type {
        match self {
            Self::String(_) => Type::String,
            Self::Set(_) => Type::Set,
            Self::Hash(_) => Type::Hash,
            Self::List(_) => Type::List,
        }
    }

    /// Whether the content is empty, which is how Redis reports a missing collection.
    fn is_empty(&self) -> bool {
        match self {
            Self::String(_) => false,
            Self::Set(members) => members.is_empty(),
            Self::Hash(fields) => fields.is_empty(),
            Self::List(elements) => elements.is_empty(),
        }
    }

    /// Checks the values against the size limits.
    fn check(&self, limits: &Limits) -> Result<(), Error> {
        let mut values: Box<dyn Iterator<Item = &Bytes>> = match self {
            Self::String(value) => Box::new(std::iter::once(value)),
            Self::Set(members) => Box::new(members.iter()),
            Self::Hash(fields) => Box::new(fields.iter().flat_map(<[&Bytes; 2]>::from)),
            Self::List(elements) => Box::new(elements.iter()),
        };
        values.try_for_each(|value| limits.check_values("import", &[value]))?;
        match self {
            Self::Hash(fields) => fields
                .iter()
                .try_for_each(|(field, value)| limits.check_values("import", &[field, value])),
            Self::String(_) | Self::Set(_) | Self::List(_) => Ok(()),
        }
    }
}

/// A key's content and remaining TTL.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct KeyData {
    pub(super) content: KeyContent,
    pub(super) ttl: Option<Duration>,
}

/// The result of reading a key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum SourceKey {
    Data(KeyData),
    Gone,
    Refused(ImportRefusal),
}

/// The Redis to import from.
#[derive(Debug)]
pub(super) struct ImportSource<'a> {
    connection: Connection,
    /// The description of the server in error messages.
    description: String,
    command_timeout: Duration,
    /// Set once the server is known not to support TTLs on hash fields.
    lacks_field_ttl: AtomicBool,
    prefix: &'a [u8],
    /// The `MATCH` pattern, including the prefix. `None` matches all keys.
    pattern: Option<Vec<u8>>,
    limits: &'a Limits,
    pub(super) imports_sorted_sets: bool,
}

impl<'a> ImportSource<'a> {
    pub(super) async fn connect(
        options: &'a RedisBuilder,
        pattern: Option<&[u8]>,
        limits: &'a Limits,
    ) -> Result<Self, Error> {
        let dialer = options.dialers()?.data;
        let description = format!("Redis at {}", dialer.endpoint());
        let opened = command_connection::first_connection(&dialer, options.timeouts.startup).await;
        let connection = opened.map_err(|error| connect_error(&description, &error))?;
        let prefix = &options.key_prefix[..];
        let all = if prefix.is_empty() {
            None
        } else {
            Some(&b"*"[..])
        };
        let pattern = pattern
            .or(all)
            .map(|pattern| [&escape_glob(prefix), pattern].concat());
        let command_timeout = options.timeouts.command;
        let lacks_field_ttl = AtomicBool::new(false);
        let source = Self {
            connection,
            description,
            command_timeout,
            lacks_field_ttl,
            prefix,
            pattern,
            limits,
            imports_sorted_sets: false,
        };
        source.reject_redis_cluster().await?;
        Ok(source)
    }

    /// Rejects a Redis Cluster node, which would report its share of the keys as if it were all of
    /// them.
    async fn reject_redis_cluster(&self) -> Result<(), Error> {
        // The import also works for a user who may not run `INFO`.
        let response = self
            .query(redis::cmd("INFO").arg("cluster"))
            .await
            .and_then(reply::bulk);
        let info = response.ok().flatten().unwrap_or_default();
        reject_redis_cluster(&String::from_utf8_lossy(&info)).map_err(|fault| self.error(fault))
    }

    /// The number of keys, or `None` if a pattern or prefix is set.
    pub(super) async fn total(&self) -> Result<Option<u64>, Error> {
        if self.pattern.is_some() {
            return Ok(None);
        }
        let count = self
            .query(&redis::cmd("DBSIZE"))
            .await
            .and_then(reply::count);
        Ok(Some(count.map_err(|fault| self.error(fault))? as u64))
    }

    /// Returns the next cursor, which is `0` after the last page, and a page of keys.
    pub(super) async fn scan(&self, cursor: &[u8]) -> Result<(Bytes, Vec<Bytes>), Error> {
        let mut scan = redis::cmd("SCAN");
        scan.arg(cursor).arg("COUNT").arg(SCAN_COUNT);
        if let Some(pattern) = &self.pattern {
            scan.arg("MATCH").arg(pattern);
        }
        let page = self
            .query(&scan)
            .await
            .and_then(reply::array)
            .and_then(|page| match <[Value; 2]>::try_from(page) {
                Ok([cursor, keys]) => Ok((
                    reply::bulk(cursor)?.unwrap_or_default(),
                    reply::bulks(keys)?,
                )),
                Err(_) => Err(RedisFault::UnexpectedReply("in response to SCAN".into())),
            });
        let (cursor, keys) = page.map_err(|fault| self.error(fault))?;
        let unprefixed = |key: Bytes| key.slice(self.prefix.len().min(key.len())..);
        Ok((cursor, keys.into_iter().map(unprefixed).collect()))
    }

    /// Reads a key. Returns `None` for the ownership records of a `RedisPresence`.
    pub(super) async fn read(&self, key: &[u8]) -> Result<Option<SourceKey>, Error> {
        if is_ownership_record(key) {
            return Ok(None);
        }
        if let Err(error) = self.limits.check_key(key) {
            return classify_error(error).map(|refusal| Some(SourceKey::Refused(refusal)));
        }
        loop {
            match self.read_once(key).await {
                Ok(found) => return Ok(Some(found)),
                // The key's type has just changed, so read it again.
                Err(RedisFault::Rejected { code, .. }) if code == "WRONGTYPE" => {}
                Err(fault) => return Err(self.error(fault)),
            }
        }
    }

    async fn read_once(&self, key: &[u8]) -> Result<SourceKey, RedisFault> {
        let kind = reply::bulk(self.query_key("TYPE", key, &[]).await?)?.unwrap_or_default();
        let content = async {
            Ok(match &kind[..] {
                b"string" => {
                    let bytes = reply::count(self.query_key("STRLEN", key, &[]).await?)?;
                    if bytes > self.limits.max_value_bytes {
                        return Ok(Err(SourceKey::Refused(ImportRefusal::Limit(
                            "max_value_bytes",
                        ))));
                    }
                    match reply::bulk(self.query_key("GET", key, &[]).await?)? {
                        Some(value) => Ok(KeyContent::String(value)),
                        None => Err(SourceKey::Gone),
                    }
                }
                b"set" => Ok(KeyContent::Set(
                    reply::bulks(self.query_key("SMEMBERS", key, &[]).await?)?
                        .into_iter()
                        .collect(),
                )),
                b"hash" => {
                    let fields = reply::pairs(self.query_key("HGETALL", key, &[]).await?)?
                        .into_iter()
                        .collect();
                    if self.has_expiring_fields(key, &fields).await? {
                        return Ok(Err(SourceKey::Refused(ImportRefusal::ExpiringFields)));
                    }
                    Ok(KeyContent::Hash(fields))
                }
                b"list" => Ok(KeyContent::List(reply::bulks(
                    self.query_key("LRANGE", key, &["0", "-1"]).await?,
                )?)),
                b"zset" if self.imports_sorted_sets => {
                    let scores = redis::from_redis_value(
                        self.query_key("ZRANGE", key, &["0", "-1", "WITHSCORES"])
                            .await?,
                    );
                    let scores = scores
                        .map_err(|_| RedisFault::UnexpectedReply("in response to ZRANGE".into()))?;
                    scores_to_hash(scores)
                        .map(KeyContent::Hash)
                        .ok_or(SourceKey::Refused(ImportRefusal::Fractions))
                }
                b"none" => Err(SourceKey::Gone),
                other => Err(SourceKey::Refused(ImportRefusal::ForeignType(
                    String::from_utf8_lossy(other).into_owned(),
                ))),
            })
        };
        let (ttl, content) = tokio::join!(self.query_key("PTTL", key, &[]), content);
        let content = match content? {
            Ok(content) if content.is_empty() => return Ok(SourceKey::Gone),
            Ok(content) => content,
            Err(found) => return Ok(found),
        };
        let ttl = match reply::integer(ttl?)? {
            -1 => None,
            // The key has expired in the meantime.
            i64::MIN..=0 => return Ok(SourceKey::Gone),
            ttl_ms => Some(Duration::from_millis(ttl_ms.unsigned_abs())),
        };
        match content.check(self.limits).map_err(classify_error) {
            Ok(()) => Ok(SourceKey::Data(KeyData { content, ttl })),
            Err(Ok(refusal)) => Ok(SourceKey::Refused(refusal)),
            Err(Err(error)) => Err(RedisFault::UnexpectedReply(error.to_string())),
        }
    }

    /// Whether any field has its own TTL, which Redis supports from version 7.4.
    async fn has_expiring_fields(
        &self,
        key: &[u8],
        fields: &BTreeMap<Bytes, Bytes>,
    ) -> Result<bool, RedisFault> {
        let names: Vec<&[u8]> = fields.keys().map(AsRef::as_ref).collect();
        for names in names.chunks(HTTL_BATCH) {
            if self.lacks_field_ttl.load(Ordering::Relaxed) {
                return Ok(false);
            }
            let mut command = redis::cmd("HTTL");
            command
                .arg([self.prefix, key].concat())
                .arg("FIELDS")
                .arg(names.len())
                .arg(names);
            match self.query(&command).await.and_then(reply::array) {
                Ok(ttls) if ttls.iter().any(|ttl| matches!(ttl, Value::Int(0..))) => {
                    return Ok(true);
                }
                Ok(_) => {}
                Err(RedisFault::Rejected { detail, .. }) if detail.contains("unknown command") => {
                    self.lacks_field_ttl.store(true, Ordering::Relaxed);
                }
                Err(fault) => return Err(fault),
            }
        }
        Ok(false)
    }

    async fn query_key(&self, name: &str, key: &[u8], args: &[&str]) -> Result<Value, RedisFault> {
        let mut command = redis::cmd(name);
        command.arg([self.prefix, key].concat()).arg(args);
        self.query(&command).await
    }

    async fn query(&self, command: &Cmd) -> Result<Value, RedisFault> {
        let mut connection = self.connection.clone();
        match timeout(self.command_timeout, command.query_async(&mut connection)).await {
            Ok(response) => response.map_err(|error| RedisFault::classify(&error)),
            Err(_) => Err(RedisFault::TimedOut {
                waited: self.command_timeout,
            }),
        }
    }

    fn error(&self, fault: RedisFault) -> Error {
        fault.into_error(&self.description)
    }
}

/// Converts a sorted set to a hash. Redis stores no NaN.
fn scores_to_hash(scores: Vec<(Vec<u8>, f64)>) -> Option<BTreeMap<Bytes, Bytes>> {
    let to_text = |score| Some(Score::from_f64(score).ok()?.to_string());
    scores
        .into_iter()
        .map(|(member, score)| Some((member.into(), to_text(score)?.into())))
        .collect()
}

/// Converts an error that concerns only one key into a `ImportRefusal`. Other errors are returned
/// unchanged.
pub(super) fn classify_error(error: Error) -> Result<ImportRefusal, Error> {
    match error {
        Error::TooLarge { name, .. } | Error::TooMany { name, .. } => {
            Ok(ImportRefusal::Limit(name))
        }
        Error::WrongType { .. } | Error::ForeignType { .. } => Ok(ImportRefusal::Occupied),
        other => Err(other),
    }
}

/// Whether a key is an ownership record of a `RedisPresence`.
fn is_ownership_record(key: &[u8]) -> bool {
    let Some(record) = key.strip_prefix(b"headcount:") else {
        return false;
    };
    RECORD_NAMES.iter().any(|name| record == name.as_bytes())
        || RECORD_PREFIXES
            .iter()
            .any(|name| record.starts_with(name.as_bytes()))
}
