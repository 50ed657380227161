//! Reads of the hashes of presence topics, in pages that let other commands pass.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use futures::future::try_join_all;
use headcount_presence::types::reserved_keys::RESERVED_PREFIX;
use redis::{Pipeline, Value};

use super::pubsub::escape_glob;
use crate::backend::Backend;
use crate::connections::bulk::checked;
use crate::connections::reply;
use crate::error::RedisFault;

type Result<T> = std::result::Result<T, RedisFault>;

/// The most keys or fields that one pipeline names.
const CHUNK_LEN: usize = 1_000;

/// How many values are read before their size is known.
const FIRST_CHUNK_LEN: usize = 64;

/// The approximate size of a reply. It takes Redis a few milliseconds, and 100 Mbit/s 20 ms.
const PAGE_BYTES: usize = 256 * 1024;

/// The most field names that one batch of hashes has. A larger hash is read in pages.
const BATCH_FIELDS: usize = 5_000;

/// The cursor that begins and ends a scan.
const START: Bytes = Bytes::from_static(b"0");

/// How many keys one `SCAN` visits, which takes Redis a millisecond or two.
const SCAN_COUNT: usize = 2_000;

/// The keys of all hashes with a prefix. This walks the whole database.
pub(super) async fn scan(backend: &Backend, key_prefix: &[u8]) -> Result<BTreeSet<Bytes>> {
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

/// All fields of a hash, with empty values unless `needs_values`. Only a hash that fits into a page
/// is read atomically. Of a larger one, a field that is added or removed meanwhile may be missing.
pub(super) async fn fields(
    backend: &Backend,
    key: &[u8],
    needs_values: bool,
) -> Result<BTreeMap<Bytes, Bytes>> {
    let (mut fields, mut cursor) = (BTreeMap::new(), START);
    let mut generation = backend.link.generation();
    loop {
        let call = backend.key_script(&backend.scripts.page, "", key);
        let call = call.arg(&cursor).arg(PAGE_BYTES.to_string());
        let call = call.arg(if needs_values { "1" } else { "0" });
        let Some((next, page)) = reply::value_pairs(backend.run(&call).await?)?.pop() else {
            return Err(RedisFault::UnexpectedReply("HSCAN has no cursor".into()));
        };
        let previous = std::mem::replace(&mut generation, backend.link.generation());
        if previous != generation && cursor != START {
            // A new connection may lead to another server, where the cursor means nothing.
            (fields, cursor) = (BTreeMap::new(), START);
            continue;
        }
        fields.extend(reply::pairs(page)?);
        cursor = reply::bulk(next)?.unwrap_or(START);
        if cursor == START {
            return Ok(fields);
        }
    }
}

/// Hashes whose field names are read together.
pub(super) struct Batch<'a> {
    pub(super) keys: Vec<&'a Bytes>,
    fields: usize,
}

/// Divides keys by their lengths into batches.
pub(super) fn batches<'a>(lengths: &[(&'a Bytes, usize)]) -> Vec<Batch<'a>> {
    let mut batches = Vec::<Batch<'_>>::new();
    for &(key, fields) in lengths {
        match batches.last_mut() {
            Some(batch)
                if batch.keys.len() < CHUNK_LEN && batch.fields + fields <= BATCH_FIELDS =>
            {
                batch.keys.push(key);
                batch.fields += fields;
            }
            Some(_) | None => batches.push(Batch {
                keys: vec![key],
                fields,
            }),
        }
    }
    batches
}

/// The fields of each key. One of another type has none.
pub(super) async fn field_names(backend: &Backend, batch: &Batch<'_>) -> Result<Vec<Vec<Bytes>>> {
    if batch.fields > BATCH_FIELDS {
        return try_join_all(batch.keys.iter().map(|key| paged_names(backend, key))).await;
    }
    let replies = query_each(backend, "HKEYS", &batch.keys).await?.into_iter();
    (replies.map(|it| it.map_or(Ok(Vec::new()), reply::bulks))).collect()
}

async fn paged_names(backend: &Backend, key: &[u8]) -> Result<Vec<Bytes>> {
    match fields(backend, key, false).await {
        Err(fault) if fault.is_wrong_type() => Ok(Vec::new()),
        result => Ok(result?.into_keys().collect()),
    }
}

/// The values of fields, each given after its key. Fields of the same key should be adjacent.
pub(super) async fn values(
    backend: &Backend,
    mut entries: &[(&Bytes, &Bytes)],
) -> Result<Vec<Option<Bytes>>> {
    let (mut values, mut chunk_len) = (Vec::with_capacity(entries.len()), FIRST_CHUNK_LEN);
    while !entries.is_empty() {
        let chunk;
        (chunk, entries) = entries.split_at(chunk_len.min(entries.len()));
        let read = hmget(backend, chunk).await?;
        let found = read.iter().flatten();
        // Removed fields say nothing about the size of the others.
        chunk_len = match found
            .clone()
            .map(Bytes::len)
            .sum::<usize>()
            .checked_div(found.count())
        {
            Some(average_bytes) => (PAGE_BYTES / average_bytes.max(1)).clamp(1, CHUNK_LEN),
            None => (chunk_len * 2).min(CHUNK_LEN),
        };
        values.extend(read);
    }
    Ok(values)
}

/// Those of a hash's fields that have no ownership record.
pub(super) async fn ownerless<'a>(
    backend: &Backend,
    key: &[u8],
    mut fields: impl Iterator<Item = &'a Bytes>,
) -> Result<BTreeSet<Bytes>> {
    let records = Bytes::from([RESERVED_PREFIX, b"rows:", &backend.prefixed(key)].concat());
    let mut ownerless = BTreeSet::new();
    loop {
        let chunk: Vec<&Bytes> = fields.by_ref().take(16 * CHUNK_LEN).collect();
        if chunk.is_empty() {
            return Ok(ownerless);
        }
        let name = |field: &&Bytes| Bytes::from([b"h", &field[..]].concat());
        let names: Vec<Bytes> = chunk.iter().map(name).collect();
        let entries: Vec<_> = names.iter().map(|name| (&records, name)).collect();
        let found = chunk.into_iter().zip(values(backend, &entries).await?);
        ownerless.extend(found.filter(|it| it.1.is_none()).map(|it| it.0.clone()));
    }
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
