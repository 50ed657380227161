//! `INCR`, `DECR`, `INCRBY`, `DECRBY` and `HINCRBY`. They run atomically on the leader, so
//! concurrent increments return distinct results.

use crate::commands::prelude::*;
use crate::commands::spec::ParseIncrement;
use crate::store::{AtomicCommand, parse_integer};

#[rustfmt::skip]
pub(in crate::commands) const COMMANDS: &[CommandSpec] = &[
    counter("incr", 2, STRING, |_| Ok((None, 1))),
    counter("decr", 2, STRING, |_| Ok((None, -1))),
    counter("incrby", 3, STRING, |args| Ok((None, parse_integer(args[1])?))),
    counter("decrby", 3, STRING, |args| Ok((None, parse_decrement(args[1])?))),
    counter("hincrby", 4, HASH, |args| Ok((Some(args[1].into()), parse_integer(args[2])?))),
];

const fn counter(
    name: &'static str,
    arity: i8,
    category: Categories,
    parse: ParseIncrement,
) -> CommandSpec {
    atomic(name, arity, Keys::FIRST, &[category, FAST], increment)
        .with(&[ONE_WRITE])
        .role(Role::Increment(parse))
}

fn increment(call: WriteContext<'_>, args: Args<'_>) -> RespResult {
    let (command, events) = parse_counter(call.command, args)?;
    call.execute_atomic(command, events)
}

/// The atomic command for a request, and the events that it causes.
#[inline]
pub(crate) fn parse_counter(
    spec: &CommandSpec,
    args: Args<'_>,
) -> RespResult<(AtomicCommand, &'static [Event])> {
    let Role::Increment(parse) = spec.role else {
        unreachable!("the caller checked that this is a counter command")
    };
    let (field, by) = parse(args)?;
    let is_hash = field.is_some();
    let command = AtomicCommand::Increment {
        key: args[0].into(),
        field,
        by,
        seconds: None,
    };
    Ok((command, events(is_hash)))
}

pub(crate) const fn events(is_hash: bool) -> &'static [Event] {
    if is_hash {
        const { &[Event::new(Class::HASH, "hincrby")] }
    } else {
        const { &[Event::new(Class::STRING, "incrby")] }
    }
}

fn parse_decrement(arg: &[u8]) -> RespResult<i64> {
    let negated = parse_integer(arg)?.checked_neg();
    negated.ok_or_else(|| "ERR decrement would overflow".into())
}
