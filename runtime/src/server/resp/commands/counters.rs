//! `INCR`, `DECR`, `INCRBY`, `DECRBY` and `HINCRBY`. They run atomically on the key's home node, so
//! concurrent increments return distinct results.

use headcount_presence::integer::parse_integer;
use headcount_presence::internal::AtomicCommand;

use crate::server::resp::context::{Args, WriteContext};
use crate::server::resp::error::{ErrorReply, RespResult};
use crate::server::resp::replies::ReplyWriter;

pub(super) fn increment(call: WriteContext<'_>, args: Args<'_>) -> RespResult {
    let command = build_increment(call.name, args, None)?;
    call.execute_atomic(command, ReplyWriter::put)
}

/// Builds the atomic command for one of these, optionally also setting the key's time to live to
/// `seconds`.
#[inline]
pub(in crate::server::resp) fn build_increment(
    name: &str,
    args: Args<'_>,
    seconds: Option<i64>,
) -> RespResult<AtomicCommand> {
    let (field, by) = match name {
        "incr" => (None, 1),
        "decr" => (None, -1),
        "incrby" => (None, parse_integer(args[1])?),
        "decrby" => (
            None,
            parse_integer(args[1])?
                .checked_neg()
                .ok_or("ERR decrement would overflow")?,
        ),
        "hincrby" => (Some(args[1].into()), parse_integer(args[2])?),
        _ => return Err(ErrorReply::SYNTAX),
    };
    Ok(AtomicCommand::Increment {
        key: args[0].into(),
        field,
        by,
        seconds,
    })
}
