//! Commands on keys of any type. Those without a key argument see only the selected database, and
//! never headcount's internal keys.

use bytes::Bytes;
use headcount_cluster::WallMs;
use headcount_presence::core::State;
use headcount_presence::internal::{Database, Table};
use headcount_presence::limits::SLICE_ENTRIES;

use super::arguments::Lowercase;
use super::scan::glob_matches;
use crate::server::resp::context::{Args, ReadContext, WriteContext};
use crate::server::resp::error::{ErrorReply, RespResult};
use crate::server::resp::replies::SimpleString;
use crate::server::resp::session::Session;

pub(super) fn exists(call: ReadContext<'_>, keys: Args<'_>) -> RespResult {
    call.out.put(call.state.exists(keys, call.now)?)
}

/// Deletes each key in its own operation, so any number of keys fits. Caches clear themselves with
/// a single `DEL`.
pub(super) fn del(call: WriteContext<'_>, keys: Args<'_>) -> RespResult {
    keys.iter()
        .try_for_each(|key| call.server.limits.check_value(key))?;
    let deleted: Result<usize, _> = keys
        .iter()
        .map(|key| call.state.replica.del(&[key], call.now))
        .sum();
    call.out.put(deleted?)
}

pub(super) fn type_of(call: ReadContext<'_>, args: Args<'_>) -> RespResult {
    call.out.put(SimpleString(
        call.state.type_name(args[0], call.now).unwrap_or("none"),
    ))
}

pub(super) fn keys(call: ReadContext<'_>, args: Args<'_>) -> RespResult {
    call.server.limits.check_key(args[0])?;
    let stored = selected_keys(&call).iter();
    let keys = stored.map(|(key, _)| call.database.client_key(key));
    call.out.put(
        keys.filter(|key| glob_matches(args[0], key))
            .collect::<Vec<_>>(),
    )
}

pub(super) fn randomkey(call: ReadContext<'_>, _: Args<'_>) -> RespResult {
    let found = selected_keys(&call).random(call.rng);
    call.out
        .put(found.map(|(key, _)| call.database.client_key(key)))
}

pub(super) fn dbsize(call: ReadContext<'_>, _: Args<'_>) -> RespResult {
    let keys = selected_keys(&call);
    call.out.put(keys.len())
}

/// The keys of the selected database, under their stored names.
pub(super) fn selected_keys<'a>(call: &ReadContext<'a>) -> Table<'a> {
    call.state.keys_in(call.database, call.now)
}

pub(super) fn flushdb(session: &mut Session, args: Args<'_>) -> RespResult {
    flush(session, args, vec![session.database])
}

pub(super) fn flushall(session: &mut Session, args: Args<'_>) -> RespResult {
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
                    .write_slice(as_primary, |state, now| {
                        flush_slice(state, database, cursor, now)
                    })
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
fn flush_slice(state: &mut State, database: Database, cursor: u32, now: WallMs) -> RespResult<u32> {
    let (found, next) = state.keys_in(database, now).scan(cursor, SLICE_ENTRIES);
    let keys: Vec<Bytes> = found
        .into_iter()
        .map(|(key, _)| Bytes::copy_from_slice(key))
        .collect();
    for key in keys {
        state.replica.del(&[&key], now)?;
    }
    Ok(next)
}
