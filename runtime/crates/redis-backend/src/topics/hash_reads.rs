//! Pipelined reads of the hashes of presence topics, in chunks that let other commands pass.
//!
//! An ACL may lack the cheapest command for a read. The read then uses a more expensive one.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use redis::{Pipeline, Value};

use super::pubsub::escape_glob;
use crate::backend::Backend;
use crate::connections::bulk::checked;
use crate::connections::reply;
use crate::error::RedisFault;

type Result<T> = std::result::Result<T, RedisFault>;

/// The most keys or fields that one pipeline names.
const CHUNK_LEN: usize = 1_000;

/// A batch of hashes ends when it has this many fields.
const BATCH_FIELDS: usize = 10_000;

/// How many keys one `SCAN` visits, which takes Redis a millisecond or two.
const SCAN_COUNT: usize = 2_000;

/// The optional commands that the ACL has refused.
#[derive(Debug, Default)]
pub(super) struct DeniedCommands {
    hkeys: AtomicBool,
    hmget: AtomicBool,
}

/// The keys of all hashes with a prefix. This walks the whole database.
pub(super) async fn scan(backend: &Backend, key_prefix: &[u8]) -> Result<BTreeSet<Bytes>> {
    const START: Bytes = Bytes::from_static(b"0");
    let pattern = [&escape_glob(&backend.prefixed(key_prefix))[..], b"*"].concat();
    let (mut keys, mut cursor) = (BTreeSet::new(), START);
    let mut generation = backend.link.generation();
    loop {
        let mut scan = redis::cmd("SCAN");
        scan.arg(&cursor[..]).arg("MATCH").arg(&pattern);
        scan.arg("COUNT").arg(SCAN_COUNT).arg("TYPE").arg("hash");
        let Some((next, found)) = reply::value_pairs(backend.link.query(&scan).await?)?.pop()
        else {
            return Err(RedisFault::UnexpectedReply("SCAN has no cursor".into()));
        };
        for key in reply::bulks(found)? {
            keys.extend((key.strip_prefix(&backend.prefix[..])).map(Bytes::copy_from_slice));
        }
        cursor = reply::bulk(next)?.unwrap_or(START);
        if generation != backend.link.generation() {
            // A new connection may lead to another server, where the cursor means nothing.
            (generation, cursor) = (backend.link.generation(), START);
        } else if cursor == START {
            return Ok(keys);
        }
    }
}

/// Each key with its number of fields.
pub(super) async fn lengths<'a>(
    backend: &Backend,
    keys: &'a BTreeSet<Bytes>,
) -> Result<Vec<(&'a Bytes, usize)>> {
    let keys: Vec<_> = keys.iter().collect();
    let mut lengths = Vec::with_capacity(keys.len());
    for chunk in keys.chunks(CHUNK_LEN) {
        let replies = query_each(backend, "HLEN", chunk).await?;
        for (key, reply) in chunk.iter().zip(replies) {
            lengths.push((*key, reply.map_or(Ok(0), reply::count)?));
        }
    }
    Ok(lengths)
}

/// Divides keys by their lengths into batches for [`field_names`].
pub(super) fn batches<'a>(lengths: &[(&'a Bytes, usize)]) -> Vec<Vec<&'a Bytes>> {
    let (mut batches, mut fields) = (Vec::<Vec<_>>::new(), 0_usize);
    for &(key, length) in lengths {
        match batches.last_mut() {
            Some(batch) if batch.len() < CHUNK_LEN && fields < BATCH_FIELDS => {
                batch.push(key);
                fields = fields.saturating_add(length);
            }
            Some(_) | None => {
                batches.push(vec![key]);
                fields = length;
            }
        }
    }
    batches
}

/// The fields of each key, or `None` if it has another type.
pub(super) async fn field_names(
    backend: &Backend,
    keys: &[&Bytes],
) -> Result<Vec<Option<Vec<Bytes>>>> {
    let read = |command, step| async move {
        let names = |reply| Ok(reply::bulks(reply)?.into_iter().step_by(step).collect());
        let replies = query_each(backend, command, keys).await?.into_iter();
        replies.map(|it| it.map(names).transpose()).collect()
    };
    let is_denied = &backend.mirrors.denied.hkeys;
    with_fallback(is_denied, read("HKEYS", 1), read("HGETALL", 2)).await
}

/// The values of fields, each given after its key. Fields of the same key should be adjacent.
pub(super) async fn values(
    backend: &Backend,
    entries: &[(&Bytes, &Bytes)],
) -> Result<Vec<Option<Bytes>>> {
    let mut values = Vec::with_capacity(entries.len());
    for chunk in entries.chunks(CHUNK_LEN) {
        let is_denied = &backend.mirrors.denied.hmget;
        let read = with_fallback(is_denied, hmget(backend, chunk), hget(backend, chunk));
        values.extend(read.await?);
    }
    Ok(values)
}

async fn hmget(backend: &Backend, entries: &[(&Bytes, &Bytes)]) -> Result<Vec<Option<Bytes>>> {
    let by_key: Vec<_> = entries.chunk_by(|one, next| one.0 == next.0).collect();
    let mut reads = redis::pipe();
    for of_key in &by_key {
        reads.cmd("HMGET").arg(backend.prefixed(of_key[0].0));
        for (_, field) in *of_key {
            reads.arg(&field[..]);
        }
    }
    let mut values = Vec::with_capacity(entries.len());
    for (of_key, reply) in by_key.iter().zip(query(backend, reads).await?) {
        let mut found = reply.map_or(Ok(Vec::new()), reply::array)?.into_iter();
        for _ in *of_key {
            values.push(found.next().map_or(Ok(None), reply::bulk)?);
        }
    }
    Ok(values)
}

async fn hget(backend: &Backend, entries: &[(&Bytes, &Bytes)]) -> Result<Vec<Option<Bytes>>> {
    let mut reads = redis::pipe();
    for (key, field) in entries {
        reads.cmd("HGET").arg(backend.prefixed(key)).arg(&field[..]);
    }
    let replies = query(backend, reads).await?.into_iter();
    replies.map(|it| it.map_or(Ok(None), reply::bulk)).collect()
}

async fn with_fallback<T>(
    is_denied: &AtomicBool,
    preferred: impl Future<Output = Result<T>>,
    fallback: impl Future<Output = Result<T>>,
) -> Result<T> {
    if !is_denied.load(Ordering::Relaxed) {
        match preferred.await {
            Err(fault) if fault.has_code("NOPERM") => {}
            result => return result,
        }
    }
    let value = fallback.await?;
    // Only now, because the ACL might have refused a key.
    is_denied.store(true, Ordering::Relaxed);
    Ok(value)
}

async fn query_each(backend: &Backend, name: &str, keys: &[&Bytes]) -> Result<Vec<Option<Value>>> {
    let mut reads = redis::pipe();
    for key in keys {
        reads.cmd(name).arg(backend.prefixed(key));
    }
    query(backend, reads).await
}

/// Returns a reply for each command, or `None` if its key is not a hash.
async fn query(backend: &Backend, mut reads: Pipeline) -> Result<Vec<Option<Value>>> {
    let replies = backend.link.query_pipeline(reads.ignore_errors()).await?;
    let parse = |reply| match reply {
        Value::ServerError(_) => match checked(reply) {
            Err(fault) if !fault.has_code("WRONGTYPE") => Err(fault),
            Ok(_) | Err(_) => Ok(None),
        },
        reply => Ok(Some(reply)),
    };
    replies.into_iter().map(parse).collect()
}
