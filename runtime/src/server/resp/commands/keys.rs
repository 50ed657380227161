//! Commands on keys of any type. Those without a key argument exclude headcount's internal keys.

use bytes::Bytes;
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
    let keys = call.state.keys(call.now).iter().map(|(key, _)| key);
    call.out.put(
        keys.filter(|key| glob_matches(args[0], key))
            .collect::<Vec<_>>(),
    )
}

pub(super) fn randomkey(call: ReadContext<'_>, _: Args<'_>) -> RespResult {
    call.out.put(
        call.state
            .keys(call.now)
            .random(call.rng)
            .map(|(key, _)| key),
    )
}

pub(super) fn dbsize(call: ReadContext<'_>, _: Args<'_>) -> RespResult {
    call.out.put(call.state.keys(call.now).len())
}

/// Removes the keys in batches, because a node that stalled to remove them all would be declared
/// Down.
pub(super) fn flush(session: &mut Session, args: Args<'_>) -> RespResult {
    if args.len() > 1
        || args
            .iter()
            .any(|mode| !matches!(Lowercase::new(mode).as_str(), "sync" | "async"))
    {
        return Err(ErrorReply::SYNTAX);
    }
    let as_primary = session.is_primary;
    session.defer(async move |server, out| {
        let mut cursor = 0;
        loop {
            cursor = server
                .write_slice(as_primary, |state, now| {
                    let (found, next) = state.keys(now).scan(cursor, SLICE_ENTRIES);
                    let keys: Vec<Bytes> = found
                        .into_iter()
                        .map(|(key, _)| Bytes::copy_from_slice(key))
                        .collect();
                    keys.iter()
                        .try_for_each(|key| state.replica.del(&[key], now).map(drop))
                        .map(|()| next)
                })
                .await??;
            if cursor == 0 {
                return out.put(());
            }
            tokio::task::yield_now().await;
        }
    });
    Ok(())
}
