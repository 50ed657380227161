//! Pipelined reads of the hashes of presence topics, in chunks that let other commands pass.
//!
//! An ACL may lack the cheapest command for a read. The read then uses a more expensive one.

use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use redis::{Pipeline, Value};

use crate::backend::Backend;
use crate::connections::bulk::checked;
use crate::connections::reply;
use crate::error::RedisFault;

type Result<T> = std::result::Result<T, RedisFault>;

/// The most keys or fields that one pipeline names.
const CHUNK_LEN: usize = 1_000;

/// The optional commands that the ACL has refused.
#[derive(Debug, Default)]
pub(super) struct DeniedCommands {
    hmget: AtomicBool,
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
