//! String commands. A plain `SET` is a local last-writer-wins write. A write that depends on the
//! previous value runs on the key's home node.

use headcount_presence::integer::parse_integer;
use headcount_presence::internal::{
    AtomicCommand, AtomicReply, Blob, Edit, ReplacePolicy, SetExpiry, WriteCondition,
};

use super::arguments::{Lowercase, Options, check_arg_count};
use super::expiry::TimeUnit;
use crate::server::resp::context::{Args, ReadContext, WriteContext};
use crate::server::resp::error::{ErrorReply, RespResult};
use crate::server::resp::replies::ReplyWriter;

pub(super) fn get(call: ReadContext<'_>, args: Args<'_>) -> RespResult {
    call.out.put(call.state.value(args[0], call.now)?)
}

pub(super) fn mget(call: ReadContext<'_>, keys: Args<'_>) -> RespResult {
    call.out.array(keys.len()).put_all(
        keys.iter()
            .map(|key| call.state.value(key, call.now).ok().flatten()),
    )
}

pub(super) fn strlen(call: ReadContext<'_>, args: Args<'_>) -> RespResult {
    call.out.put(
        call.state
            .value(args[0], call.now)?
            .map_or(0, |value| value.len()),
    )
}

pub(super) fn getrange(call: ReadContext<'_>, args: Args<'_>) -> RespResult {
    let (start, stop) = (parse_integer(args[1])?, parse_integer(args[2])?);
    let value = call.state.value(args[0], call.now)?.unwrap_or_default();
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
pub(super) fn is_conditional(args: Args<'_>) -> bool {
    args.iter().skip(2).any(|option| {
        matches!(
            Lowercase::new(option).as_str(),
            "nx" | "xx" | "get" | "ifeq"
        )
    })
}

pub(super) fn set(call: WriteContext<'_>, args: Args<'_>) -> RespResult {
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
        Some((unit, time)) => unit.set_expiry(call.name, time, call.now)?,
        None if keep_ttl => SetExpiry::Keep,
        None => SetExpiry::Never,
    };
    if condition.is_none() && !get {
        return call.out.put(
            call.state
                .replica
                .set_with_expiry(key, value, expiry, call.now)?,
        );
    }
    let command = conditional_set(
        key.into(),
        value.into(),
        condition.unwrap_or(WriteCondition::ALWAYS),
        expiry,
        get,
    );
    call.execute_atomic(command, |out, result| match result {
        AtomicReply::Flag(is_set) => out.put(is_set.then_some(())),
        previous => out.put(previous),
    })
}

/// A conditional `SET`, where possible as a command that home nodes before 0.1.2 understand.
fn conditional_set(
    key: Blob,
    value: Blob,
    condition: WriteCondition,
    expiry: SetExpiry,
    get: bool,
) -> AtomicCommand {
    let seconds = match expiry {
        SetExpiry::Never => Some(None),
        SetExpiry::AfterMs(ms) if ms % 1000 == 0 => Some(Some((ms / 1000) as i64)),
        SetExpiry::AfterMs(_) | SetExpiry::Keep | SetExpiry::At(_) => None,
    };
    match (condition, seconds, get) {
        (
            WriteCondition {
                if_missing: true,
                replace: ReplacePolicy::Never,
            },
            Some(seconds),
            false,
        ) => AtomicCommand::SetNx {
            key,
            value,
            seconds,
        },
        (
            WriteCondition {
                if_missing: true,
                replace: ReplacePolicy::Always,
            },
            Some(None),
            true,
        ) => AtomicCommand::Getset { key, value },
        (
            WriteCondition {
                if_missing: false,
                replace: ReplacePolicy::IfEqual(expected),
            },
            Some(seconds),
            false,
        ) => AtomicCommand::CompareAndSet {
            key,
            expected: Some(expected),
            new: Some(value),
            seconds,
        },
        (condition, ..) => AtomicCommand::Edit {
            key,
            edit: Edit::Set {
                value,
                condition,
                expiry,
                get,
            },
        },
    }
}

pub(super) fn setex(call: WriteContext<'_>, args: Args<'_>, unit: TimeUnit) -> RespResult {
    let expiry = unit.set_expiry(call.name, args[1], call.now)?;
    call.out.put(
        call.state
            .replica
            .set_with_expiry(args[0], args[2], expiry, call.now)?,
    )
}

pub(super) fn mset(call: WriteContext<'_>, args: Args<'_>) -> RespResult {
    let (pairs, []) = args.as_chunks() else {
        return Err(ErrorReply::wrong_arity(call.name));
    };
    check_arg_count(args, call.server.limits.max_arguments)?;
    call.out.put(call.state.replica.set_all(pairs, call.now)?)
}

pub(super) fn getex(call: WriteContext<'_>, args: Args<'_>) -> RespResult {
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
    let Some(value) = call.state.get(key, call.now)? else {
        return call.out.put(None::<()>);
    };
    if let Some((unit, time)) = time {
        call.state.replica.expire_at(
            key,
            unit.positive_deadline(call.name, time, call.now)?,
            call.now,
        )?;
    } else if persists {
        call.state.replica.persist(key, call.now)?;
    }
    call.out.put(value)
}

pub(super) fn setnx(call: WriteContext<'_>, args: Args<'_>) -> RespResult {
    call.execute_atomic(
        AtomicCommand::SetNx {
            key: args[0].into(),
            value: args[1].into(),
            seconds: None,
        },
        ReplyWriter::put,
    )
}

pub(super) fn getset(call: WriteContext<'_>, args: Args<'_>) -> RespResult {
    call.execute_atomic(
        AtomicCommand::Getset {
            key: args[0].into(),
            value: args[1].into(),
        },
        ReplyWriter::put,
    )
}

pub(super) fn getdel(call: WriteContext<'_>, args: Args<'_>) -> RespResult {
    call.edit(args[0], Edit::GetDel)
}

/// `DELEX key IFEQ value`, of Redis 8.4: it releases a lock without Lua.
pub(super) fn delex(call: WriteContext<'_>, args: Args<'_>) -> RespResult {
    if !args[1].eq_ignore_ascii_case(b"ifeq") {
        return Err("ERR syntax error: headcount supports only DELEX key IFEQ value".into());
    }
    let (key, expected) = (args[0].into(), Some(args[2].into()));
    call.execute_atomic(
        AtomicCommand::CompareAndSet {
            key,
            expected,
            new: None,
            seconds: None,
        },
        ReplyWriter::put,
    )
}

pub(super) fn append(call: WriteContext<'_>, args: Args<'_>) -> RespResult {
    call.edit(
        args[0],
        Edit::Splice {
            offset: None,
            bytes: args[1].into(),
        },
    )
}

pub(super) fn setrange(call: WriteContext<'_>, args: Args<'_>) -> RespResult {
    let offset =
        u64::try_from(parse_integer(args[1])?).map_err(|_| "ERR offset is out of range")?;
    call.edit(
        args[0],
        Edit::Splice {
            offset: Some(offset),
            bytes: args[2].into(),
        },
    )
}
