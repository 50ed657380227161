//! Commands on keys of any type. Those without a key argument see only the selected database, and
//! never headcount's internal keys.

use super::scan::glob_matches;
use crate::commands::arguments::{Lowercase, parse_at_least};
use crate::commands::prelude::*;
use crate::protocol::replies::SimpleString;

#[rustfmt::skip]
pub(in crate::commands) const COMMANDS: &[CommandSpec] = &[
    read("exists", -2, Keys::ALL, &[KEYSPACE, FAST], exists),
    read("touch", -2, Keys::ALL, &[KEYSPACE, FAST], exists),
    read("keys", 2, Keys::NONE, &[KEYSPACE, DANGEROUS], keys).with(&[UNBATCHED]),
    read("randomkey", 1, Keys::NONE, &[KEYSPACE], randomkey).with(&[UNBATCHED]),
    read("dbsize", 1, Keys::NONE, &[KEYSPACE, FAST], dbsize).with(&[UNBATCHED]),
    write("del", -2, Keys::ALL, &[KEYSPACE], del).with(&[UNBATCHED]),
    write("unlink", -2, Keys::ALL, &[KEYSPACE, FAST], del).with(&[UNBATCHED]),
    read("type", 2, Keys::FIRST, &[KEYSPACE, FAST], type_of),
    read("memory", -2, Keys::fixed(2, 2, 1), &[READ], memory).with(&[UNBATCHED]).subcommands("usage", ""),
];

/// How many members, fields or elements `MEMORY USAGE` examines unless it is given a number.
const DEFAULT_SAMPLES: usize = 64;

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

fn type_of(call: ReadContext<'_>, args: Args<'_>) -> RespResult {
    call.out.put(SimpleString(
        call.store.type_name(args[0]).unwrap_or("none"),
    ))
}

fn memory(call: ReadContext<'_>, args: Args<'_>) -> RespResult {
    let samples = match (Lowercase::new(args[0]).as_str(), &args[1..]) {
        ("usage", [_]) => DEFAULT_SAMPLES,
        ("usage", [_, option, count]) if option.eq_ignore_ascii_case(b"samples") => {
            parse_at_least(0, count, "ERR syntax error")?
        }
        ("usage", [_, ..]) => return Err(ErrorReply::SYNTAX),
        _ => return Err(ErrorReply::unknown_subcommand("MEMORY", args[0], "USAGE")),
    };
    let samples = if samples == 0 { usize::MAX } else { samples };
    call.out.put(call.store.memory_usage(args[1], samples))
}
