//! String commands. A plain `SET` is a local last-writer-wins write. A write that depends on the
//! previous value runs on the leader.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use super::expiry::{PERSIST, TimeUnit};
use crate::ServerState;
use crate::commands::arguments::{Lowercase, Options, check_arg_count};
use crate::commands::prelude::*;
use crate::store::{AtomicCommand, AtomicReply, Edit, SetExpiry, WriteCondition, parse_integer};

#[rustfmt::skip]
pub(in crate::commands) const COMMANDS: &[CommandSpec] = &[
    read("get", 2, Keys::FIRST, &[STRING, FAST], |call, args| call.out.put(call.store.value(args[0])?)),
    read("mget", -2, Keys::ALL, &[STRING, FAST], mget),
    read("strlen", 2, Keys::FIRST, &[STRING, FAST], strlen),
    read("getrange", 4, Keys::FIRST, &[STRING], getrange),
    write("set", -3, Keys::FIRST, &[STRING], set).atomic_if(is_conditional).with(&[ONE_WRITE]),
    write("setex", 4, Keys::FIRST, &[STRING], |call, args| setex(call, args, TimeUnit::Seconds)).with(&[ONE_WRITE]),
    write("psetex", 4, Keys::FIRST, &[STRING], |call, args| setex(call, args, TimeUnit::Ms)).with(&[ONE_WRITE]),
    write("mset", -3, Keys::PAIRS, &[STRING], mset),
    primary_only("msetnx", -3, Keys::PAIRS, &[STRING], msetnx),
    write("getex", -2, Keys::FIRST, &[STRING, FAST], getex),
    atomic("setnx", 3, Keys::FIRST, &[STRING, FAST], setnx).with(&[ONE_WRITE]),
    atomic("getset", 3, Keys::FIRST, &[STRING, FAST], getset),
    atomic("getdel", 2, Keys::FIRST, &[STRING, FAST], |call, args| call.execute_atomic(AtomicCommand::Edit { key: args[0].into(), edit: Edit::GetDel }, &[Event::DEL])),
    atomic("delex", 4, Keys::FIRST, &[STRING, FAST], delex),
    atomic("append", 3, Keys::FIRST, &[STRING, FAST], append),
    atomic("setrange", 4, Keys::FIRST, &[STRING], setrange),
];

/// The size beyond which the cost of replicating a whole string for each change is logged.
const LARGE_BYTES: usize = 128 << 10;

const SET_EVENT: Event = Event::new(Class::STRING, "set");

/// As in Redis, a deadline in the past is reported like any other.
const SET_WITH_EXPIRY: Events = &[SET_EVENT, Event::new(Class::GENERIC, "expire")];

fn mget(call: ReadContext<'_>, keys: Args<'_>) -> RespResult {
    call.out
        .array(keys.len())
        .put_all(keys.iter().map(|key| call.store.value(key).ok().flatten()))
}

fn strlen(call: ReadContext<'_>, args: Args<'_>) -> RespResult {
    call.out
        .put(call.store.value(args[0])?.map_or(0, |value| value.len()))
}

fn getrange(call: ReadContext<'_>, args: Args<'_>) -> RespResult {
    let (start, stop) = (parse_integer(args[1])?, parse_integer(args[2])?);
    let value = call.store.value(args[0])?.unwrap_or_default();
    // Unlike in list commands, a stop index before the start of the value selects the first byte.
    let offset = |index: i64| {
        (if index < 0 {
            index.saturating_add(value.len() as i64)
        } else {
            index
        })
        .max(0) as usize
    };
    let end = if stop < start && start < 0 {
        0
    } else {
        offset(stop).saturating_add(1).min(value.len())
    };
    call.out
        .put(value.get(offset(start)..end).unwrap_or_default())
}

/// Whether the options of a `SET` make it depend on the previous value.
fn is_conditional(args: Args<'_>) -> bool {
    args.iter().skip(2).any(|option| {
        matches!(
            Lowercase::new(option).as_str(),
            "nx" | "xx" | "get" | "ifeq"
        )
    })
}

fn set(mut call: WriteContext<'_>, args: Args<'_>) -> RespResult {
    let (key, value, mut options) = (args[0], args[1], Options(&args[2..]));
    let (mut condition, mut get, mut keep_ttl, mut time) = (None, false, false, None);
    while let Some(option) = options.next() {
        match (option.as_str(), TimeUnit::from_option(option.as_str())) {
            ("nx", _)
                if condition
                    .as_ref()
                    .is_none_or(|condition| *condition == WriteCondition::IF_MISSING) =>
            {
                condition = Some(WriteCondition::IF_MISSING);
            }
            ("xx", _)
                if condition
                    .as_ref()
                    .is_none_or(|condition| *condition == WriteCondition::IF_PRESENT) =>
            {
                condition = Some(WriteCondition::IF_PRESENT);
            }
            ("ifeq", _) if condition.is_none() => {
                condition = Some(WriteCondition::if_equal(options.value()?));
            }
            ("get", _) => get = true,
            ("keepttl", _) if time.is_none() => keep_ttl = true,
            (_, Some(unit)) if !keep_ttl && time.is_none_or(|(previous, _)| previous == unit) => {
                time = Some((unit, options.value()?));
            }
            _ => return Err(ErrorReply::SYNTAX),
        }
    }
    let expiry = match time {
        Some((unit, time)) => unit.set_expiry(call.name(), time, call.store.now)?,
        None if keep_ttl => SetExpiry::Keep,
        None => SetExpiry::Never,
    };
    let events = time.map_or(&[SET_EVENT][..], |_| SET_WITH_EXPIRY);
    if condition.is_none() && !get {
        call.store.set_with_expiry(key, value, expiry)?;
        call.notify(events, key);
        return call.out.put(());
    }
    let condition = condition.unwrap_or(WriteCondition::ALWAYS);
    let command = AtomicCommand::Edit {
        key: key.into(),
        edit: Edit::Set {
            value: value.into(),
            condition: condition.clone(),
            expiry,
            get,
        },
    };
    call.execute_atomic_with(command, move |out, result| {
        let is_set = if let AtomicReply::Flag(is_set) = result {
            out.put(is_set.then_some(()))?;
            is_set
        } else {
            let is_set = condition.allows(result.value().map(|previous| &**previous));
            out.put(result)?;
            is_set
        };
        Ok(if is_set { events } else { &[] })
    })
}

fn setex(mut call: WriteContext<'_>, args: Args<'_>, unit: TimeUnit) -> RespResult {
    let expiry = unit.set_expiry(call.name(), args[1], call.store.now)?;
    call.store.set_with_expiry(args[0], args[2], expiry)?;
    call.notify(SET_WITH_EXPIRY, args[0]);
    call.out.put(())
}

fn mset(mut call: WriteContext<'_>, args: Args<'_>) -> RespResult {
    set_pairs(&mut call, args, true)?;
    call.out.put(())
}

fn msetnx(mut call: WriteContext<'_>, args: Args<'_>) -> RespResult {
    let is_set = set_pairs(&mut call, args, false)?;
    call.out.put(is_set)
}

/// Sets all keys or none, and returns which.
fn set_pairs(call: &mut WriteContext<'_>, args: Args<'_>, replaces: bool) -> RespResult<bool> {
    let (pairs, []) = args.as_chunks() else {
        return Err(ErrorReply::wrong_arity(call.name()));
    };
    check_arg_count(args, call.server.settings.limits.max_arguments)?;
    if !replaces && pairs.iter().any(|[key, _]| call.store.contains(key)) {
        return Ok(false);
    }
    call.store.set_all(pairs)?;
    for [key, _] in pairs {
        call.notify(&[SET_EVENT], key);
    }
    Ok(true)
}

fn getex(mut call: WriteContext<'_>, args: Args<'_>) -> RespResult {
    let (key, mut options) = (args[0], Options(&args[1..]));
    let (mut persists, mut time) = (false, None);
    while let Some(option) = options.next() {
        match (option.as_str(), TimeUnit::from_option(option.as_str())) {
            ("persist", _) if time.is_none() => persists = true,
            (_, Some(unit)) if !persists && time.is_none_or(|(previous, _)| previous == unit) => {
                time = Some((unit, options.value()?));
            }
            _ => return Err(ErrorReply::SYNTAX),
        }
    }
    let Some(value) = call.store.get(key)? else {
        return call.out.put(None::<()>);
    };
    if let Some((unit, time)) = time {
        let at = unit.positive_deadline(call.name(), time, call.store.now)?;
        call.store.expire_at(key, at)?;
        call.notify(&[Event::EXPIRE], key);
    } else if persists && call.store.persist(key)? {
        call.notify(&[PERSIST], key);
    }
    call.out.put(value)
}

fn setnx(call: WriteContext<'_>, args: Args<'_>) -> RespResult {
    let command = AtomicCommand::SetNx {
        key: args[0].into(),
        value: args[1].into(),
        seconds: None,
    };
    call.execute_atomic(command, &[SET_EVENT])
}

fn getset(call: WriteContext<'_>, args: Args<'_>) -> RespResult {
    let (key, value) = (args[0].into(), args[1].into());
    call.execute_atomic_with(AtomicCommand::Getset { key, value }, |out, previous| {
        out.put(previous)?;
        Ok(&[SET_EVENT])
    })
}

/// `DELEX key IFEQ value`, of Redis 8.4: it releases a lock without Lua.
fn delex(call: WriteContext<'_>, args: Args<'_>) -> RespResult {
    if !args[1].eq_ignore_ascii_case(b"ifeq") {
        return Err("ERR syntax error: headcount supports only DELEX key IFEQ value".into());
    }
    let (key, expected) = (args[0].into(), Some(args[2].into()));
    let command = AtomicCommand::CompareAndSet {
        key,
        expected,
        new: None,
        seconds: None,
    };
    call.execute_atomic(command, &[Event::DEL])
}

fn append(call: WriteContext<'_>, args: Args<'_>) -> RespResult {
    const APPEND: Events = &[Event::new(Class::STRING, "append")];
    splice(call, args[0], None, args[1], APPEND)
}

fn setrange(call: WriteContext<'_>, args: Args<'_>) -> RespResult {
    const SETRANGE: Events = &[Event::new(Class::STRING, "setrange")];
    let offset =
        u64::try_from(parse_integer(args[1])?).map_err(|_| "ERR offset is out of range")?;
    let events = if args[2].is_empty() { &[] } else { SETRANGE };
    splice(call, args[0], Some(offset), args[2], events)
}

/// Writes at an offset, or at the end, and replies with the string's length.
fn splice(
    call: WriteContext<'_>,
    key: &[u8],
    offset: Option<u64>,
    bytes: &[u8],
    events: Events,
) -> RespResult {
    let (server, name) = (Arc::clone(call.server), call.name());
    let (key, bytes) = (key.into(), bytes.into());
    let edit = Edit::Splice { offset, bytes };
    call.execute_atomic_with(AtomicCommand::Edit { key, edit }, move |out, reply| {
        if let AtomicReply::Number(len) = reply {
            warn_if_large(&server, name, len as usize);
        }
        out.put(reply).map(|()| events)
    })
}

/// Warns once of a string that is slow to change in part.
pub(super) fn warn_if_large(server: &ServerState, command: &str, len: usize) {
    if len > LARGE_BYTES && !server.has_large_rewrite.swap(true, Ordering::Relaxed) {
        tracing::warn!(node = %server.node.me().node, "each {} replicates the whole value, and one has {len} bytes; \
            split a bitmap over several keys, and use a list or stream for a log", command.to_uppercase());
    }
}
