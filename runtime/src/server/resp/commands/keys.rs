//! Commands on keys of any type. Those without a key argument exclude headcount's internal keys.

use bytes::Bytes;
use headcount_presence::Type;
use headcount_presence::limits::SLICE_ROWS;

use super::arguments::Lower;
use super::scan::fits;
use crate::server::resp::context::{Args, Read, Write};
use crate::server::resp::error::{Outcome, Refusal};
use crate::server::resp::replies::Status;
use crate::server::resp::session::Session;

pub(super) fn exists(call: Read<'_>, keys: Args<'_>) -> Outcome {
    call.out.put(call.state.exists(keys, call.now)?)
}

/// Deletes each key in its own operation, so any number of keys fits. Caches clear themselves with a single `DEL`.
pub(super) fn del(call: Write<'_>, keys: Args<'_>) -> Outcome {
    keys.iter().try_for_each(|key| call.door.limits.check_value(key))?;
    let deleted: Result<usize, _> = keys.iter().map(|key| call.state.replica.del(&[key], call.now)).sum();
    call.out.put(deleted?)
}

pub(super) fn type_of(call: Read<'_>, args: Args<'_>) -> Outcome {
    call.out.put(Status(call.state.type_of(args[0], call.now).map_or("none", Type::name)))
}

pub(super) fn keys(call: Read<'_>, args: Args<'_>) -> Outcome {
    call.door.limits.check_key(args[0])?;
    let keys = call.state.keys(call.now).iter().map(|(key, _)| key);
    call.out.put(keys.filter(|key| fits(args[0], key)).collect::<Vec<_>>())
}

pub(super) fn randomkey(call: Read<'_>, _: Args<'_>) -> Outcome {
    call.out.put(call.state.keys(call.now).draw(call.rng).map(|(key, _)| key))
}

pub(super) fn dbsize(call: Read<'_>, _: Args<'_>) -> Outcome {
    call.out.put(call.state.keys(call.now).len())
}

/// Removes the keys in batches, because a node that stalled to remove them all would be declared Down.
pub(super) fn flush(session: &mut Session, args: Args<'_>) -> Outcome {
    if args.len() > 1 || args.iter().any(|mode| !matches!(Lower::of(mode).as_str(), "sync" | "async")) {
        return Err(Refusal::SYNTAX);
    }
    session.wait_for(async |door, out| {
        let mut cursor = 0;
        loop {
            cursor = door.node.shared.write_in_turn(|state, now| {
                let (found, next) = state.keys(now).scan(cursor, SLICE_ROWS);
                let keys: Vec<Bytes> = found.into_iter().map(|(key, _)| Bytes::copy_from_slice(key)).collect();
                keys.iter().try_for_each(|key| state.replica.del(&[key], now).map(drop)).map(|()| next)
            })?;
            if cursor == 0 {
                return out.put(());
            }
            tokio::task::yield_now().await;
        }
    });
    Ok(())
}
