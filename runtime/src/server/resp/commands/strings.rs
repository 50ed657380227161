//! String commands. A plain `SET` is a local last-writer-wins write. A write that depends on the previous value runs on
//! the key's home node.

use headcount_presence::door::{Answer, Blob, Edit, HomedCommand, Lifetime, Only, Replaces};
use headcount_presence::integer::integer;

use super::arguments::{Lower, Options, check_count};
use super::expiry::Unit;
use crate::server::resp::context::{Args, Read, Write};
use crate::server::resp::error::{Outcome, Refusal};
use crate::server::resp::replies::Replies;

pub(super) fn get(call: Read<'_>, args: Args<'_>) -> Outcome {
    call.out.put(call.state.value(args[0], call.now)?)
}

pub(super) fn mget(call: Read<'_>, keys: Args<'_>) -> Outcome {
    call.out.array(keys.len()).each(keys.iter().map(|key| call.state.value(key, call.now).ok().flatten()))
}

pub(super) fn strlen(call: Read<'_>, args: Args<'_>) -> Outcome {
    call.out.put(call.state.value(args[0], call.now)?.map_or(0, |value| value.len()))
}

pub(super) fn getrange(call: Read<'_>, args: Args<'_>) -> Outcome {
    let (start, stop) = (integer(args[1])?, integer(args[2])?);
    let value = call.state.value(args[0], call.now)?.unwrap_or_default();
    // Unlike in list commands, a stop index before the start of the value selects the first byte.
    let place = |index: i64| (if index < 0 { index.saturating_add(value.len() as i64) } else { index }).max(0) as usize;
    let end = if stop < start && start < 0 { 0 } else { place(stop).saturating_add(1).min(value.len()) };
    call.out.put(value.get(place(start)..end).unwrap_or_default())
}

/// Whether the options of a `SET` make it depend on the previous value.
pub(super) fn is_conditional(args: Args<'_>) -> bool {
    args.iter().skip(2).any(|option| matches!(Lower::of(option).as_str(), "nx" | "xx" | "get" | "ifeq"))
}

pub(super) fn set(call: Write<'_>, args: Args<'_>) -> Outcome {
    let (key, value, mut options) = (args[0], args[1], Options(&args[2..]));
    let (mut only, mut get, mut keeps, mut time) = (None, false, false, None);
    while let Some(option) = options.next() {
        match (option.as_str(), Unit::of_option(option.as_str())) {
            ("nx", _) if only.as_ref().is_none_or(|only| *only == Only::IF_MISSING) => only = Some(Only::IF_MISSING),
            ("xx", _) if only.as_ref().is_none_or(|only| *only == Only::IF_PRESENT) => only = Some(Only::IF_PRESENT),
            ("ifeq", _) if only.is_none() => only = Some(Only::if_equal(options.value()?)),
            ("get", _) => get = true,
            ("keepttl", _) if time.is_none() => keeps = true,
            (_, Some(unit)) if !keeps && time.is_none_or(|(former, _)| former == unit) => {
                time = Some((unit, options.value()?));
            }
            _ => return Err(Refusal::SYNTAX),
        }
    }
    let lifetime = match time {
        Some((unit, time)) => unit.lifetime(call.name, time, call.now)?,
        None if keeps => Lifetime::Kept,
        None => Lifetime::Endless,
    };
    if only.is_none() && !get {
        return call.out.put(call.state.replica.set_for(key, value, lifetime, call.now)?);
    }
    let command = conditional(key.into(), value.into(), only.unwrap_or(Only::ALWAYS), lifetime, get);
    call.at_home(command, |out, answer| match answer {
        Answer::Flag(is_set) => out.put(is_set.then_some(())),
        former => out.put(former),
    })
}

/// A conditional `SET`, where possible as a command that home nodes before 0.1.2 understand.
fn conditional(key: Blob, value: Blob, only: Only, lifetime: Lifetime, get: bool) -> HomedCommand {
    let seconds = match lifetime {
        Lifetime::Endless => Some(None),
        Lifetime::ForMs(ms) if ms % 1000 == 0 => Some(Some((ms / 1000) as i64)),
        Lifetime::ForMs(_) | Lifetime::Kept | Lifetime::Until(_) => None,
    };
    match (only, seconds, get) {
        (Only { adds: true, replaces: Replaces::Nothing }, Some(seconds), false) => {
            HomedCommand::SetNx { key, value, seconds }
        }
        (Only { adds: true, replaces: Replaces::Anything }, Some(None), true) => HomedCommand::Getset { key, value },
        (Only { adds: false, replaces: Replaces::Just(expected) }, Some(seconds), false) => {
            HomedCommand::CompareAndSet { key, expected: Some(expected), new: Some(value), seconds }
        }
        (only, ..) => HomedCommand::Edit { key, edit: Edit::Set { value, only, lifetime, get } },
    }
}

pub(super) fn setex(call: Write<'_>, args: Args<'_>, unit: Unit) -> Outcome {
    let lifetime = unit.lifetime(call.name, args[1], call.now)?;
    call.out.put(call.state.replica.set_for(args[0], args[2], lifetime, call.now)?)
}

pub(super) fn mset(call: Write<'_>, args: Args<'_>) -> Outcome {
    let (pairs, []) = args.as_chunks() else { return Err(Refusal::arity(call.name)) };
    check_count(args, call.door.limits.max_arguments)?;
    call.out.put(call.state.replica.set_all(pairs, call.now)?)
}

pub(super) fn getex(call: Write<'_>, args: Args<'_>) -> Outcome {
    let (key, mut options) = (args[0], Options(&args[1..]));
    let (mut persists, mut time) = (false, None);
    while let Some(option) = options.next() {
        match (option.as_str(), Unit::of_option(option.as_str())) {
            ("persist", _) if time.is_none() => persists = true,
            (_, Some(unit)) if !persists && time.is_none_or(|(former, _)| former == unit) => {
                time = Some((unit, options.value()?));
            }
            _ => return Err(Refusal::SYNTAX),
        }
    }
    let Some(value) = call.state.get(key, call.now)? else { return call.out.put(None::<()>) };
    if let Some((unit, time)) = time {
        call.state.replica.expire_at(key, unit.positive(call.name, time, call.now)?, call.now)?;
    } else if persists {
        call.state.replica.persist(key, call.now)?;
    }
    call.out.put(value)
}

pub(super) fn setnx(call: Write<'_>, args: Args<'_>) -> Outcome {
    call.at_home(HomedCommand::SetNx { key: args[0].into(), value: args[1].into(), seconds: None }, Replies::put)
}

pub(super) fn getset(call: Write<'_>, args: Args<'_>) -> Outcome {
    call.at_home(HomedCommand::Getset { key: args[0].into(), value: args[1].into() }, Replies::put)
}

pub(super) fn getdel(call: Write<'_>, args: Args<'_>) -> Outcome {
    call.edit(args[0], Edit::Take)
}

/// `DELEX key IFEQ value`, of Redis 8.4: it releases a lock without Lua.
pub(super) fn delex(call: Write<'_>, args: Args<'_>) -> Outcome {
    if !args[1].eq_ignore_ascii_case(b"ifeq") {
        return Err("ERR syntax error: headcount supports only DELEX key IFEQ value".into());
    }
    let (key, expected) = (args[0].into(), Some(args[2].into()));
    call.at_home(HomedCommand::CompareAndSet { key, expected, new: None, seconds: None }, Replies::put)
}

pub(super) fn append(call: Write<'_>, args: Args<'_>) -> Outcome {
    call.edit(args[0], Edit::Splice { at: None, bytes: args[1].into() })
}

pub(super) fn setrange(call: Write<'_>, args: Args<'_>) -> Outcome {
    let at = u64::try_from(integer(args[1])?).map_err(|_| "ERR offset is out of range")?;
    call.edit(args[0], Edit::Splice { at: Some(at), bytes: args[2].into() })
}
