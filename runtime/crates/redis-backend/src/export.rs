//! Redis export: writes dumps of keys into a Redis database.
//!
//! Each batch is one transaction, so an interruption leaves no partial key.

use std::sync::Once;

use headcount_presence::Error;
use headcount_presence::internal::{Blob, Contents, KeyDump, Score, StreamDump};
use redis::Pipeline;

use crate::connections::bulk::{BulkConnection, checked};
use crate::connections::reply;
use crate::error::RedisFault;
use crate::options::RedisBuilder;

/// The members, fields or elements in one command.
const MAX_ITEMS: usize = 10_000;

/// A connection to the Redis that receives the keys.
pub struct Export {
    redis: BulkConnection,
    prefix: Vec<u8>,
    replace: bool,
}

impl Export {
    /// With `replace`, keys that Redis already has are overwritten.
    pub async fn connect(options: &RedisBuilder, replace: bool) -> Result<Self, Error> {
        Ok(Self {
            redis: BulkConnection::open(options).await?,
            prefix: options.key_prefix.clone(),
            replace,
        })
    }

    /// Returns the keys that were not written because Redis has them.
    pub async fn write(&self, batch: &[(Blob, KeyDump)]) -> Result<Vec<Blob>, Error> {
        self.try_write(batch)
            .await
            .map_err(|fault| self.redis.error(fault))
    }

    async fn try_write(&self, batch: &[(Blob, KeyDump)]) -> Result<Vec<Blob>, RedisFault> {
        let names: Vec<Vec<u8>> = batch
            .iter()
            .map(|it| [&self.prefix[..], &it.0].concat())
            .collect();
        let mut existing = self.find_existing(&names).await?.into_iter();
        let mut skipped = Vec::new();
        let mut pipeline = Pipeline::new();
        pipeline.cmd("MULTI");
        for (name, (key, dump)) in names.iter().zip(batch) {
            if existing.next() == Some(true) {
                skipped.push(key.clone());
            } else {
                self.add_key(&mut pipeline, name, dump);
            }
        }
        for reply in self.redis.query_all(pipeline.cmd("EXEC")).await? {
            checked(reply)?;
        }
        Ok(skipped)
    }

    /// Says for each key whether it must be kept. The result is empty if none must.
    async fn find_existing(&self, names: &[Vec<u8>]) -> Result<Vec<bool>, RedisFault> {
        let mut pipeline = Pipeline::new();
        if !self.replace && reply::flag(self.redis.query(redis::cmd("EXISTS").arg(names)).await?)? {
            for name in names {
                pipeline.cmd("EXISTS").arg(name);
            }
        }
        let replies = self.redis.query_all(&pipeline).await?;
        replies
            .into_iter()
            .map(|it| reply::flag(checked(it)?))
            .collect()
    }

    fn add_key(&self, pipeline: &mut Pipeline, key: &[u8], dump: &KeyDump) {
        if self.replace && !matches!(dump.contents, Contents::String(_)) {
            pipeline.cmd("UNLINK").arg(key);
        }
        match &dump.contents {
            Contents::String(value) => _ = pipeline.cmd("SET").arg(key).arg(&**value),
            Contents::Set(members) => add_items(pipeline, "SADD", key, members, |it| [it]),
            Contents::Hash(fields) => add_items(pipeline, "HSET", key, fields, |it| [&it.0, &it.1]),
            Contents::SortedSet(members) => {
                warn_of_rounding(key, members);
                add_items(pipeline, "ZADD", key, members, |it| [&it.1, &it.0]);
            }
            Contents::List(elements) => add_items(pipeline, "RPUSH", key, elements, |it| [&it.1]),
            Contents::Stream(stream) => self.add_stream(pipeline, key, stream),
        }
        if let Some(deadline) = dump.deadline {
            pipeline.cmd("PEXPIREAT").arg(key).arg(deadline.0);
        }
    }

    fn add_stream(&self, pipeline: &mut Pipeline, key: &[u8], stream: &StreamDump) {
        let mut length = 0;
        for (id, fields) in stream.entries() {
            pipeline
                .cmd("XADD")
                .arg(key)
                .arg(id.to_string())
                .arg(fields);
            length += 1;
        }
        if length == 0 {
            pipeline
                .cmd("XADD")
                .arg(key)
                .arg(&["MAXLEN", "0", "0-1", "", ""]);
        }
        let totals = stream.totals();
        pipeline
            .cmd("XSETID")
            .arg(key)
            .arg(totals.last_id.to_string());
        if self.redis.is_version_7 {
            pipeline
                .arg("ENTRIESADDED")
                .arg(totals.entries_added.max(length));
            pipeline
                .arg("MAXDELETEDID")
                .arg(totals.max_deleted_id.to_string());
        }
    }
}

fn add_items<T, const N: usize>(
    pipeline: &mut Pipeline,
    command: &str,
    key: &[u8],
    items: &[T],
    args: fn(&T) -> [&Blob; N],
) {
    for chunk in items.chunks(MAX_ITEMS) {
        pipeline.cmd(command).arg(key);
        for arg in chunk.iter().flat_map(args) {
            pipeline.arg(&**arg);
        }
    }
}

fn warn_of_rounding(key: &[u8], members: &[(Blob, Blob)]) {
    static WARNING: Once = Once::new();
    let mut scores = members.iter().filter_map(|it| Score::parse(&it.1).ok());
    if scores.any(|it| Score::from_f64(it.to_f64()) != Ok(it)) {
        WARNING.call_once(|| {
            tracing::warn!(
                "Redis rounds scores beyond 2^53, such as those in {}",
                key.escape_ascii()
            );
        });
    }
}
