//! Commands on keys of any type. Those without a key argument see only the selected database, and
//! never headcount's internal keys.

use bytes::Bytes;

use super::arguments::Lowercase;
use super::prelude::*;
use super::scan::glob_matches;
use crate::session::Session;
use crate::store::{Database, SLICE_ENTRIES, Writer};

#[rustfmt::skip]
pub(super) const COMMANDS: &[CommandSpec] = &[
    read("exists", -2, Keys::ALL, &[KEYSPACE, FAST], exists),
    read("touch", -2, Keys::ALL, &[KEYSPACE, FAST], exists),
    read("keys", 2, Keys::NONE, &[KEYSPACE, DANGEROUS], keys).with(&[UNBATCHED]),
    read("randomkey", 1, Keys::NONE, &[KEYSPACE], randomkey).with(&[UNBATCHED]),
    read("dbsize", 1, Keys::NONE, &[KEYSPACE, FAST], dbsize).with(&[UNBATCHED]),
    write("del", -2, Keys::ALL, &[KEYSPACE], del).with(&[UNBATCHED]),
    write("unlink", -2, Keys::ALL, &[KEYSPACE, FAST], del).with(&[UNBATCHED]),
    standalone("flushdb", -1, Keys::NONE, &[KEYSPACE, DANGEROUS], flushdb).with(&[ON_PRIMARY]).in_console(no_flush),
    standalone("flushall", -1, Keys::NONE, &[KEYSPACE, DANGEROUS], flushall).with(&[ON_PRIMARY]).in_console(no_flush),
];

fn exists(call: ReadContext<'_>, keys: Args<'_>) -> RespResult {
    call.out.put(call.store.exists(keys)?)
}

/// Deletes each key in its own operation, so any number of keys fits. Caches clear themselves with
/// a single `DEL`.
fn del(mut call: WriteContext<'_>, keys: Args<'_>) -> RespResult {
    keys.iter()
        .try_for_each(|key| call.server.settings.limits.check_value(key))?;
    let mut deleted = 0_usize;
    for key in keys {
        if call.store.del(&[key])? > 0 {
            deleted += 1;
            call.notify(&[Event::DEL], key);
        }
    }
    call.out.put(deleted)
}

fn keys(call: ReadContext<'_>, args: Args<'_>) -> RespResult {
    call.server.settings.limits.check_key(args[0])?;
    let stored = call.store.keys_in(call.database).iter();
    let keys = stored.map(|(key, _)| call.database.client_key(key));
    call.out.put(
        keys.filter(|key| glob_matches(args[0], key))
            .collect::<Vec<_>>(),
    )
}

fn randomkey(call: ReadContext<'_>, _: Args<'_>) -> RespResult {
    let found = call.store.keys_in(call.database).random(call.rng);
    call.out
        .put(found.map(|(key, _)| call.database.client_key(key)))
}

fn dbsize(call: ReadContext<'_>, _: Args<'_>) -> RespResult {
    call.out.put(call.store.keys_in(call.database).len())
}

/// The console keeps no state between commands, so it could not stop a script that ignores a refused
/// `SELECT` from flushing database 0.
fn no_flush(_: Args<'_>) -> Option<&'static str> {
    Some("is not available in the console, so nothing was deleted; use the Redis port")
}

fn flushdb(session: &mut Session, args: Args<'_>) -> RespResult {
    flush(session, args, vec![session.database])
}

fn flushall(session: &mut Session, args: Args<'_>) -> RespResult {
    flush(session, args, Database::all().collect())
}

/// Removes the keys in batches, because a node that stalled to remove them all would be declared
/// Down.
fn flush(session: &mut Session, args: Args<'_>, databases: Vec<Database>) -> RespResult {
    if args.len() > 1
        || args
            .iter()
            .any(|mode| !matches!(Lowercase::new(mode).as_str(), "sync" | "async"))
    {
        return Err(ErrorReply::SYNTAX);
    }
    let as_primary = session.is_primary;
    session.defer(async move |server, out| {
        for database in databases {
            let mut cursor = 0;
            loop {
                cursor = server
                    .write_slice(as_primary, |store| flush_slice(store, database, cursor))
                    .await??;
                if cursor == 0 {
                    break;
                }
                tokio::task::yield_now().await;
            }
        }
        out.put(())
    });
    Ok(())
}

/// Deletes the keys that one step of a scan finds. Returns the next cursor.
fn flush_slice(store: &mut Writer<'_>, database: Database, cursor: u32) -> RespResult<u32> {
    let (found, next) = store.keys_in(database).scan(cursor, SLICE_ENTRIES);
    let keys: Vec<Bytes> = found
        .into_iter()
        .map(|(key, _)| Bytes::copy_from_slice(key))
        .collect();
    for key in keys {
        store.del(&[&key])?;
    }
    Ok(next)
}
