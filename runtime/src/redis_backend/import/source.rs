//! Import source: reads keys from Redis.
//!
//! For each key, it reads the type, and then the TTL and the content concurrently. A string's length is checked first,
//! so that an oversized string is not transferred.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use headcount_presence::{Error, Limits, Type};
use redis::{Cmd, Value};
use tokio::time::timeout;

use super::super::connect::Connection;
use super::super::error::Fault;
use super::super::options::{RedisBuilder, not_connected};
use super::super::pubsub::escape_glob;
use super::super::server_checks::refuse_cluster;
use super::super::{connection, reply};
use super::report::ImportRefusal;

/// The `COUNT` hint for `SCAN`.
const PAGE_KEYS: &str = "500";

/// How many hash fields are checked for a TTL in one command.
const FIELDS_AT_ONCE: usize = 5_000;

/// The names of the ownership records of a `RedisPresence`, after the key prefix and `headcount:`.
const RECORDS: [&str; 7] = ["leases", "names", "nodes", "dead", "deadlines", "run", "seq"];
const RECORDS_OF_EACH: [&str; 4] = ["owners:", "owned:", "rows:", "lost:"];

/// A key's content.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Content {
    String(Bytes),
    Set(BTreeSet<Bytes>),
    Hash(BTreeMap<Bytes, Bytes>),
    List(Vec<Bytes>),
}

impl Content {
    pub(super) fn kind(&self) -> Type {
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
            Self::Hash(fields) => {
                fields.iter().try_for_each(|(field, value)| limits.check_values("import", &[field, value]))
            }
            Self::String(_) | Self::Set(_) | Self::List(_) => Ok(()),
        }
    }
}

/// A key's content and remaining TTL.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Entry {
    pub(super) content: Content,
    pub(super) life: Option<Duration>,
}

/// The result of reading a key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Found {
    Entry(Entry),
    Gone,
    Refused(ImportRefusal),
}

/// The Redis to import from.
#[derive(Debug)]
pub(super) struct Source<'a> {
    connection: Connection,
    /// The description of the server in error messages.
    address: String,
    command_timeout: Duration,
    /// Set once the server is known not to support TTLs on hash fields.
    has_lasting_fields: AtomicBool,
    prefix: &'a [u8],
    /// The `MATCH` pattern, including the prefix. `None` matches all keys.
    pattern: Option<Vec<u8>>,
    limits: &'a Limits,
    pub(super) takes_sorted_sets: bool,
}

impl<'a> Source<'a> {
    pub(super) async fn connect(
        options: &'a RedisBuilder,
        pattern: Option<&[u8]>,
        limits: &'a Limits,
    ) -> Result<Self, Error> {
        let dialer = options.dialers()?.data;
        let address = format!("Redis at {}", dialer.place());
        let opened = connection::first_connection(&dialer, options.timeouts.wait).await;
        let connection = opened.map_err(|error| not_connected(&address, &error))?;
        let prefix = &options.key_prefix[..];
        let all = if prefix.is_empty() { None } else { Some(&b"*"[..]) };
        let pattern = pattern.or(all).map(|pattern| [&escape_glob(prefix), pattern].concat());
        let command_timeout = options.timeouts.command;
        let has_lasting_fields = AtomicBool::new(false);
        let source = Self {
            connection,
            address,
            command_timeout,
            has_lasting_fields,
            prefix,
            pattern,
            limits,
            takes_sorted_sets: false,
        };
        source.refuse_cluster().await?;
        Ok(source)
    }

    /// Rejects a Redis Cluster node, which would report its share of the keys as if it were all of them.
    async fn refuse_cluster(&self) -> Result<(), Error> {
        // The import also works for a user who may not run `INFO`.
        let told = self.ask(redis::cmd("INFO").arg("cluster")).await.and_then(reply::text);
        let info = told.ok().flatten().unwrap_or_default();
        refuse_cluster(&String::from_utf8_lossy(&info)).map_err(|fault| self.error(fault))
    }

    /// The number of keys, or `None` if a pattern or prefix is set.
    pub(super) async fn total(&self) -> Result<Option<u64>, Error> {
        if self.pattern.is_some() {
            return Ok(None);
        }
        let count = self.ask(&redis::cmd("DBSIZE")).await.and_then(reply::count);
        Ok(Some(count.map_err(|fault| self.error(fault))? as u64))
    }

    /// Returns the next cursor, which is `0` after the last page, and a page of keys.
    pub(super) async fn page(&self, cursor: &[u8]) -> Result<(Bytes, Vec<Bytes>), Error> {
        let mut scan = redis::cmd("SCAN");
        scan.arg(cursor).arg("COUNT").arg(PAGE_KEYS);
        if let Some(pattern) = &self.pattern {
            scan.arg("MATCH").arg(pattern);
        }
        let page = self.ask(&scan).await.and_then(reply::array).and_then(|page| match <[Value; 2]>::try_from(page) {
            Ok([cursor, keys]) => Ok((reply::text(cursor)?.unwrap_or_default(), reply::texts(keys)?)),
            Err(_) => Err(Fault::Strange("in response to SCAN".into())),
        });
        let (cursor, keys) = page.map_err(|fault| self.error(fault))?;
        let logical = |key: Bytes| key.slice(self.prefix.len().min(key.len())..);
        Ok((cursor, keys.into_iter().map(logical).collect()))
    }

    /// Reads a key. Returns `None` for the ownership records of a `RedisPresence`.
    pub(super) async fn read(&self, key: &[u8]) -> Result<Option<Found>, Error> {
        if is_record(key) {
            return Ok(None);
        }
        if let Err(error) = self.limits.check_key(key) {
            return refusal(error).map(|refusal| Some(Found::Refused(refusal)));
        }
        loop {
            match self.read_once(key).await {
                Ok(found) => return Ok(Some(found)),
                // The key's type has just changed, so read it again.
                Err(Fault::Refused { code, .. }) if code == "WRONGTYPE" => {}
                Err(fault) => return Err(self.error(fault)),
            }
        }
    }

    async fn read_once(&self, key: &[u8]) -> Result<Found, Fault> {
        let kind = reply::text(self.about("TYPE", key, &[]).await?)?.unwrap_or_default();
        let content = async {
            Ok(match &kind[..] {
                b"string" => {
                    let bytes = reply::count(self.about("STRLEN", key, &[]).await?)?;
                    if bytes > self.limits.max_value_bytes {
                        return Ok(Err(Found::Refused(ImportRefusal::Limit("max_value_bytes"))));
                    }
                    match reply::text(self.about("GET", key, &[]).await?)? {
                        Some(value) => Ok(Content::String(value)),
                        None => Err(Found::Gone),
                    }
                }
                b"set" => {
                    Ok(Content::Set(reply::texts(self.about("SMEMBERS", key, &[]).await?)?.into_iter().collect()))
                }
                b"hash" => {
                    let fields = reply::pairs(self.about("HGETALL", key, &[]).await?)?.into_iter().collect();
                    if self.has_expiring_fields(key, &fields).await? {
                        return Ok(Err(Found::Refused(ImportRefusal::ExpiringFields)));
                    }
                    Ok(Content::Hash(fields))
                }
                b"list" => Ok(Content::List(reply::texts(self.about("LRANGE", key, &["0", "-1"]).await?)?)),
                b"zset" if self.takes_sorted_sets => {
                    let scores = redis::from_redis_value(self.about("ZRANGE", key, &["0", "-1", "WITHSCORES"]).await?);
                    let scores = scores.map_err(|_| Fault::Strange("in response to ZRANGE".into()))?;
                    as_hash(scores).map(Content::Hash).ok_or(Found::Refused(ImportRefusal::Fractions))
                }
                b"none" => Err(Found::Gone),
                other => Err(Found::Refused(ImportRefusal::ForeignType(String::from_utf8_lossy(other).into_owned()))),
            })
        };
        let (life, content) = tokio::join!(self.about("PTTL", key, &[]), content);
        let content = match content? {
            Ok(content) if content.is_empty() => return Ok(Found::Gone),
            Ok(content) => content,
            Err(found) => return Ok(found),
        };
        let life = match reply::integer(life?)? {
            -1 => None,
            // The key has expired in the meantime.
            i64::MIN..=0 => return Ok(Found::Gone),
            life_ms => Some(Duration::from_millis(life_ms.unsigned_abs())),
        };
        match content.check(self.limits).map_err(refusal) {
            Ok(()) => Ok(Found::Entry(Entry { content, life })),
            Err(Ok(refusal)) => Ok(Found::Refused(refusal)),
            Err(Err(error)) => Err(Fault::Strange(error.to_string())),
        }
    }

    /// Whether any field has its own TTL, which Redis supports from version 7.4.
    async fn has_expiring_fields(&self, key: &[u8], fields: &BTreeMap<Bytes, Bytes>) -> Result<bool, Fault> {
        let names: Vec<&[u8]> = fields.keys().map(AsRef::as_ref).collect();
        for names in names.chunks(FIELDS_AT_ONCE) {
            if self.has_lasting_fields.load(Ordering::Relaxed) {
                return Ok(false);
            }
            let mut command = redis::cmd("HTTL");
            command.arg([self.prefix, key].concat()).arg("FIELDS").arg(names.len()).arg(names);
            match self.ask(&command).await.and_then(reply::array) {
                Ok(lives) if lives.iter().any(|life| matches!(life, Value::Int(0..))) => return Ok(true),
                Ok(_) => {}
                Err(Fault::Refused { detail, .. }) if detail.contains("unknown command") => {
                    self.has_lasting_fields.store(true, Ordering::Relaxed);
                }
                Err(fault) => return Err(fault),
            }
        }
        Ok(false)
    }

    async fn about(&self, name: &str, key: &[u8], args: &[&str]) -> Result<Value, Fault> {
        let mut command = redis::cmd(name);
        command.arg([self.prefix, key].concat()).arg(args);
        self.ask(&command).await
    }

    async fn ask(&self, command: &Cmd) -> Result<Value, Fault> {
        let mut connection = self.connection.clone();
        match timeout(self.command_timeout, command.query_async(&mut connection)).await {
            Ok(answer) => answer.map_err(|error| Fault::of(&error)),
            Err(_) => Err(Fault::Silent { waited: self.command_timeout }),
        }
    }

    fn error(&self, fault: Fault) -> Error {
        fault.into_error(&self.address)
    }
}

/// Converts a sorted set to a hash, if all its scores are integers.
fn as_hash(scores: Vec<(Vec<u8>, f64)>) -> Option<BTreeMap<Bytes, Bytes>> {
    let whole = |score: f64| (score.fract() == 0.0 && score.abs() < i64::MAX as f64).then_some(score as i64);
    scores.into_iter().map(|(member, score)| Some((member.into(), whole(score)?.to_string().into()))).collect()
}

/// Converts an error that concerns only one key into a `ImportRefusal`. Other errors are returned unchanged.
pub(super) fn refusal(error: Error) -> Result<ImportRefusal, Error> {
    match error {
        Error::TooLarge { name, .. } | Error::TooMany { name, .. } => Ok(ImportRefusal::Limit(name)),
        Error::WrongType { .. } | Error::ForeignType { .. } => Ok(ImportRefusal::Occupied),
        other => Err(other),
    }
}

/// Whether a key is an ownership record of a `RedisPresence`.
fn is_record(key: &[u8]) -> bool {
    let Some(record) = key.strip_prefix(b"headcount:") else { return false };
    RECORDS.iter().any(|name| record == name.as_bytes())
        || RECORDS_OF_EACH.iter().any(|name| record.starts_with(name.as_bytes()))
}
