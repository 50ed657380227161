//! Import source: reads keys from Redis.
//!
//! Each page of a scan takes three pipelines: for the types, for the lengths, and for the contents
//! with their deadlines. The lengths bound the size of a reply, and keep an oversized string from
//! being transferred.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::{Buf as _, Bytes};
use headcount_cluster::WallMs;
use headcount_presence::Error;
use headcount_presence::internal::{
    Blob, Contents, KeyDump, Score, StreamDump, StreamId, StreamTotals,
};
use headcount_presence::types::reserved_keys::RESERVED_PREFIX;
use redis::{FromRedisValue, Pipeline, Value};

use super::Import;
use super::report::{ImportRefusal, KeyOutcome};
use crate::connections::bulk::{BulkConnection, checked};
use crate::connections::reply;
use crate::error::RedisFault;
use crate::rosters::keys::marks_key_in_cluster;
use crate::topics::pubsub::escape_glob;

type Result<T, E = RedisFault> = std::result::Result<T, E>;

/// A key's contents, or why there is nothing to write.
type Decoded = Result<Contents, KeyOutcome>;

/// The `COUNT` hint for `SCAN`.
const SCAN_COUNT: &str = "500";

/// The assumed size of a member, field or element.
const ITEM_BYTES: usize = 128;

/// How many hash fields are checked for a TTL in one command.
const HTTL_BATCH: usize = 5_000;

/// The names of the ownership records of a `RedisPresence`, after the key prefix and `headcount:`.
const RECORD_NAMES: [&str; 8] = [
    "leases",
    "names",
    "nodes",
    "nodes:2",
    "dead",
    "deadlines",
    "run",
    "seq",
];

/// Tracked sessions belong to them, because nothing would end an imported one.
const RECORD_PREFIXES: [&str; 10] = [
    "owners:",
    "owned:",
    "rows:",
    "lost:",
    "connection:1:",
    "2:",
    "lingering:1",
    "presence:",
    "kicks:1",
    "offline-handler:1:",
];

/// The result of reading a key.
#[derive(Debug)]
pub(super) enum SourceKey {
    Data(KeyDump),
    /// There is nothing to write.
    Done(KeyOutcome),
}

/// A key that a scan has found.
#[derive(Debug)]
pub(super) struct Found {
    pub(super) key: Bytes,
    kind: Kind,
    /// An estimate of its size.
    pub(super) bytes: usize,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Kind {
    String,
    Set,
    Hash,
    SortedSet,
    List,
    Stream,
}

/// The Redis to import from.
#[derive(Debug)]
pub(super) struct ImportSource<'a> {
    pub(super) redis: BulkConnection,
    import: &'a Import,
    imports_streams: bool,
    /// Set once the server is known not to support TTLs on hash fields.
    lacks_field_ttl: AtomicBool,
    /// Whether the server's deadlines can be copied as they are. Otherwise its TTLs are.
    has_same_clock: bool,
    /// The `MATCH` pattern, including the prefix. `None` matches all keys.
    pattern: Option<Vec<u8>>,
}

impl Kind {
    /// The command that returns the length, and the one that returns the content with its options.
    fn commands(self) -> (&'static str, &'static str, &'static [&'static str]) {
        match self {
            Self::String => ("STRLEN", "GET", &[]),
            Self::Set => ("SCARD", "SMEMBERS", &[]),
            Self::Hash => ("HLEN", "HGETALL", &[]),
            Self::SortedSet => ("ZCARD", "ZRANGE", &["0", "-1", "WITHSCORES"]),
            Self::List => ("LLEN", "LRANGE", &["0", "-1"]),
            Self::Stream => ("XLEN", "XRANGE", &["-", "+"]),
        }
    }
}

impl<'a> ImportSource<'a> {
    pub(super) async fn connect(
        import: &'a Import,
        imports_streams: bool,
        now: impl Fn() -> WallMs,
    ) -> Result<Self, Error> {
        let redis = BulkConnection::open(&import.redis).await?;
        let prefix = &import.redis.key_prefix[..];
        let pattern = import
            .pattern
            .as_deref()
            .or((!prefix.is_empty()).then_some(b"*"));
        let time = redis
            .query(&redis::cmd("TIME"))
            .await
            .and_then(parse::<(u64, u64)>);
        // Redis 6 lacks this command, and an ACL may deny it.
        let probe = redis
            .query(redis::cmd("PEXPIRETIME").arg([prefix, b"key"].concat()))
            .await;
        Ok(Self {
            has_same_clock: probe.is_ok()
                && time.is_ok_and(|(seconds, _)| seconds.abs_diff(now().0 / 1000) <= 1),
            redis,
            import,
            imports_streams,
            lacks_field_ttl: AtomicBool::new(false),
            pattern: pattern.map(|pattern| [&escape_glob(prefix), pattern].concat()),
        })
    }

    /// The number of keys, or `None` if a pattern or prefix is set.
    pub(super) async fn total(&self) -> Result<Option<u64>> {
        if self.pattern.is_some() {
            return Ok(None);
        }
        parse(self.redis.query(&redis::cmd("DBSIZE")).await?)
    }

    /// Returns the next cursor, which is 0 after the last page, and a page of distinct keys.
    pub(super) async fn scan(&self, cursor: u64) -> Result<(u64, Vec<Bytes>)> {
        let mut scan = redis::cmd("SCAN");
        scan.arg(cursor).arg("COUNT").arg(SCAN_COUNT);
        if let Some(pattern) = &self.pattern {
            scan.arg("MATCH").arg(pattern);
        }
        let (cursor, keys) = parse(self.redis.query(&scan).await?)?;
        let mut keys = reply::bulks(keys)?;
        keys.sort_unstable();
        keys.dedup();
        for key in &mut keys {
            key.advance(self.import.redis.key_prefix.len().min(key.len()));
        }
        Ok((cursor, keys))
    }

    /// Finds the types and sizes of keys. Those that cannot be imported are recorded.
    pub(super) async fn measure(
        &self,
        keys: Vec<Bytes>,
        record: &impl Fn(Bytes, KeyOutcome),
    ) -> Result<Vec<Found>> {
        let (mut types, mut lengths, mut supported) = (
            Pipeline::with_capacity(keys.len()),
            Pipeline::with_capacity(keys.len()),
            Vec::with_capacity(keys.len()),
        );
        for key in &keys {
            types.add_command(self.command("TYPE", key, &[]));
        }
        for (key, name) in keys.into_iter().zip(self.redis.query_all(&types).await?) {
            match self.classify(&key, &parse::<String>(name)?) {
                Ok(kind) => {
                    lengths.add_command(self.command(kind.commands().0, &key, &[]));
                    supported.push((key, kind));
                }
                Err(outcome) => record(key, outcome),
            }
        }
        let mut found = Vec::new();
        for ((key, kind), length) in supported
            .into_iter()
            .zip(self.redis.query_all(&lengths).await?)
        {
            // Reading the content meets the same error.
            let length = reply::count(length).unwrap_or_default();
            if kind != Kind::String {
                found.push(Found {
                    key,
                    kind,
                    bytes: length.saturating_mul(ITEM_BYTES),
                });
            } else if length <= self.import.limits.max_value_bytes {
                found.push(Found {
                    key,
                    kind,
                    bytes: length,
                });
            } else {
                record(
                    key,
                    KeyOutcome::Refused(ImportRefusal::Limit("max_value_bytes")),
                );
            }
        }
        Ok(found)
    }

    fn classify(&self, key: &[u8], type_name: &str) -> Result<Kind, KeyOutcome> {
        match type_name {
            _ if is_ownership_record(key) => Err(KeyOutcome::Skipped),
            _ if self.import.limits.check_key(key).is_err() => {
                Err(KeyOutcome::Refused(ImportRefusal::Limit("max_key_bytes")))
            }
            "string" => Ok(Kind::String),
            "set" => Ok(Kind::Set),
            "hash" => Ok(Kind::Hash),
            "list" => Ok(Kind::List),
            "zset" if self.import.sorted_sets => Ok(Kind::SortedSet),
            "stream" if self.imports_streams => Ok(Kind::Stream),
            "none" => Err(KeyOutcome::Gone),
            other => Err(KeyOutcome::Refused(ImportRefusal::ForeignType(
                other.to_owned(),
            ))),
        }
    }

    /// Reads keys. The result is `None` for one whose type has changed.
    pub(super) async fn read(
        &self,
        keys: &[Found],
        now: impl Fn() -> WallMs,
    ) -> Result<Vec<Option<SourceKey>>> {
        let mut pipeline = Pipeline::with_capacity(2 * keys.len());
        let expiry_command = if self.has_same_clock {
            "PEXPIRETIME"
        } else {
            "PTTL"
        };
        for Found { key, kind, .. } in keys {
            let (_, command, options) = kind.commands();
            pipeline.add_command(self.command(command, key, options));
            pipeline.add_command(self.command(expiry_command, key, &[]));
        }
        let replies = reply::value_pairs(Value::Array(self.redis.query_all(&pipeline).await?))?;
        // Counted from after the reply, so that no key expires early.
        let epoch = if self.has_same_clock { 0 } else { now().0 };
        let decoding = keys
            .iter()
            .zip(replies)
            .map(|(found, (content, expiry))| async move {
                let deadline = match parse(expiry)? {
                    -1 => None,
                    i64::MIN..=0 => return Ok(Some(SourceKey::Done(KeyOutcome::Gone))),
                    ms => Some(WallMs(epoch + ms.unsigned_abs())),
                };
                match self.decode(found, content).await {
                    Ok(Ok(contents)) => Ok(Some(SourceKey::Data(KeyDump { contents, deadline }))),
                    Ok(Err(outcome)) => Ok(Some(SourceKey::Done(outcome))),
                    Err(fault) if fault.has_code("WRONGTYPE") => Ok(None),
                    Err(fault) => Err(fault),
                }
            });
        let has_field_ttl = !self.lacks_field_ttl.load(Ordering::Relaxed);
        if keys
            .iter()
            .any(|it| it.kind == Kind::Stream || it.kind == Kind::Hash && has_field_ttl)
        {
            // These need another round trip.
            return futures::future::try_join_all(decoding).await;
        }
        let mut decoded = Vec::with_capacity(keys.len());
        for key in decoding {
            decoded.push(key.await?);
        }
        Ok(decoded)
    }

    fn command(&self, name: &str, key: &[u8], options: &[&str]) -> redis::Cmd {
        let key = self.name(key);
        let mut command = redis::Cmd::with_capacity(2 + options.len(), key.len() + 24);
        command.arg(name).arg(&*key).arg(options);
        command
    }

    async fn decode(&self, found: &Found, content: Value) -> Result<Decoded> {
        let blob = |bytes: Bytes| Blob::from(&bytes[..]);
        let content = checked(content)?;
        let contents = match found.kind {
            Kind::String => reply::bulk(content)?.map(|it| Contents::String(blob(it))),
            Kind::Set => non_empty(reply::bulks(content)?.into_iter().map(blob)).map(Contents::Set),
            Kind::List => non_empty(reply::bulks(content)?.into_iter().map(|it| (0, blob(it))))
                .map(Contents::List),
            Kind::Hash => {
                let fields = reply::pairs(content)?;
                if !self.lacks_field_ttl.load(Ordering::Relaxed)
                    && Box::pin(self.has_expiring_fields(&found.key, &fields)).await?
                {
                    return Ok(refuse(ImportRefusal::ExpiringFields));
                }
                non_empty(
                    fields
                        .into_iter()
                        .map(|(field, value)| (blob(field), blob(value))),
                )
                .map(Contents::Hash)
            }
            Kind::SortedSet => {
                let scores = parse::<Vec<(Vec<u8>, f64)>>(content)?.into_iter();
                let to_text =
                    |score| Some(Score::from_f64(score).ok()?.to_string().as_bytes().into());
                let scores: Option<Vec<_>> = scores
                    .map(|it| Some((it.0[..].into(), to_text(it.1)?)))
                    .collect();
                let Some(scores) = scores else {
                    return Ok(refuse(ImportRefusal::Fractions));
                };
                non_empty(scores.into_iter()).map(Contents::SortedSet)
            }
            Kind::Stream => return Box::pin(self.decode_stream(&found.key, content)).await,
        };
        Ok(contents
            .ok_or(KeyOutcome::Gone)
            .and_then(|it| self.check_sizes(it)))
    }

    fn check_sizes(&self, contents: Contents) -> Decoded {
        let check = |values: &[&[u8]]| self.import.limits.check_values("import", values);
        let checked = match &contents {
            Contents::String(value) => check(&[value]),
            Contents::Set(members) => members.iter().try_for_each(|it| check(&[it])),
            Contents::Hash(fields) | Contents::SortedSet(fields) => {
                fields.iter().try_for_each(|it| check(&[&it.0, &it.1]))
            }
            Contents::List(elements) => elements.iter().try_for_each(|it| check(&[&it.1])),
            Contents::Stream(stream) => stream.entries().try_for_each(|it| check(&it.1)),
        };
        checked
            .err()
            .and_then(|error| classify_error(error).ok())
            .map_or(Ok(contents), refuse)
    }

    async fn decode_stream(&self, key: &[u8], entries: Value) -> Result<Decoded> {
        let info = self
            .redis
            .query(redis::cmd("XINFO").arg("STREAM").arg(&*self.name(key)))
            .await;
        let mut info: BTreeMap<String, Value> = match info {
            Err(RedisFault::Rejected { detail, .. }) if detail.contains("no such key") => {
                return Ok(Err(KeyOutcome::Gone));
            }
            info => parse(info?)?,
        };
        let mut take = |name: &str| info.remove(name).unwrap_or(Value::Nil);
        if parse::<Option<u64>>(take("groups"))? > Some(0) {
            return Ok(refuse(ImportRefusal::ConsumerGroups));
        }
        let entries = reply::array(entries)?.into_iter().map(|entry| {
            let (id, fields) = parse(entry)?;
            Ok((parse_id(id)?, reply::bulks(fields)?))
        });
        let entries = entries.collect::<Result<Vec<_>>>()?;
        // Redis 6 reports only the last id.
        let totals = StreamTotals {
            last_id: parse_id(take("last-generated-id"))?,
            max_deleted_id: parse_id(take("max-deleted-entry-id")).unwrap_or_default(),
            entries_added: parse(take("entries-added")).unwrap_or(entries.len() as u64),
        };
        let entries: Vec<_> = entries
            .iter()
            .map(|(id, fields)| (*id, fields.iter().map(AsRef::as_ref).collect()))
            .collect();
        Ok(match StreamDump::new(&entries, totals) {
            Some(stream) => self.check_sizes(Contents::Stream(stream)),
            None => refuse(ImportRefusal::Limit("range of stream IDs")),
        })
    }

    /// Whether any field has its own TTL, which Redis supports from version 7.4.
    async fn has_expiring_fields(&self, key: &[u8], fields: &[(Bytes, Bytes)]) -> Result<bool> {
        let names: Vec<&[u8]> = fields.iter().map(|it| &it.0[..]).collect();
        for names in names.chunks(HTTL_BATCH) {
            let mut command = redis::cmd("HTTL");
            command
                .arg(&*self.name(key))
                .arg("FIELDS")
                .arg(names.len())
                .arg(names);
            match self.redis.query(&command).await.and_then(reply::array) {
                Ok(ttls) if ttls.iter().any(|ttl| matches!(ttl, Value::Int(0..))) => {
                    return Ok(true);
                }
                Ok(_) => {}
                Err(RedisFault::Rejected { detail, .. }) if detail.contains("unknown command") => {
                    self.lacks_field_ttl.store(true, Ordering::Relaxed);
                    break;
                }
                Err(fault) => return Err(fault),
            }
        }
        Ok(false)
    }

    /// A key's name in Redis.
    fn name<'k>(&self, key: &'k [u8]) -> Cow<'k, [u8]> {
        match &self.import.redis.key_prefix[..] {
            [] => key.into(),
            prefix => [prefix, key].concat().into(),
        }
    }
}

fn refuse(refusal: ImportRefusal) -> Decoded {
    Err(KeyOutcome::Refused(refusal))
}

/// Redis reports a missing collection as an empty one.
fn non_empty<T>(items: impl Iterator<Item = T>) -> Option<Vec<T>> {
    Some(items.collect::<Vec<T>>()).filter(|it| !it.is_empty())
}

fn parse<T: FromRedisValue>(reply: Value) -> Result<T> {
    redis::from_redis_value(checked(reply)?)
        .map_err(|error| RedisFault::UnexpectedReply(format!("{:.200}", error.to_string())))
}

fn parse_id(reply: Value) -> Result<StreamId> {
    let text: String = parse(reply)?;
    let id = text.split_once('-').and_then(|(ms, sequence)| {
        Some(StreamId {
            ms: ms.parse().ok()?,
            sequence: sequence.parse().ok()?,
        })
    });
    id.ok_or(RedisFault::UnexpectedReply(text))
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
    let Some(record) = key.strip_prefix(RESERVED_PREFIX) else {
        return false;
    };
    if marks_key_in_cluster(key).is_some() {
        return false;
    }
    RECORD_NAMES.iter().any(|name| record == name.as_bytes())
        || RECORD_PREFIXES
            .iter()
            .any(|name| record.starts_with(name.as_bytes()))
}
