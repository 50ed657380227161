//! `INCR`, `DECR`, `INCRBY`, `DECRBY` and `HINCRBY`. They run atomically on the key's home node, so concurrent
//! increments return distinct results.

use headcount_presence::door::HomedCommand;
use headcount_presence::integer::integer;

use crate::server::resp::context::{Args, Write};
use crate::server::resp::error::{Outcome, Refusal};
use crate::server::resp::replies::Replies;

pub(super) fn count(call: Write<'_>, args: Args<'_>) -> Outcome {
    let command = command(call.name, args, None)?;
    call.at_home(command, Replies::put)
}

/// Builds the atomic command for one of these, optionally also setting the key's time to live to `seconds`.
#[inline]
pub(in crate::server::resp) fn command(name: &str, args: Args<'_>, seconds: Option<i64>) -> Outcome<HomedCommand> {
    let (field, by) = match name {
        "incr" => (None, 1),
        "decr" => (None, -1),
        "incrby" => (None, integer(args[1])?),
        "decrby" => (None, integer(args[1])?.checked_neg().ok_or("ERR decrement would overflow")?),
        "hincrby" => (Some(args[1].into()), integer(args[2])?),
        _ => return Err(Refusal::SYNTAX),
    };
    Ok(HomedCommand::Count { key: args[0].into(), field, by, seconds })
}
