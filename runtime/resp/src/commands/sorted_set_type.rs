//! `TYPE` of a sorted set in primary mode.
//!
//! Sorted sets and hashes are stored alike, and programs that act on `TYPE` need to tell them apart:
//! `removeOrphanedJobs` of the `bullmq` package deletes every job that it does not find in a list,
//! set or `zset`. So the primary marks the keys that hash commands write, and reports any other hash
//! of numbers as a sorted set. The marks are not replicated. A new primary therefore reports a hash
//! of numbers as a sorted set until its next write, but never a sorted set as a hash.

use super::prelude::*;
use crate::replies::SimpleString;
use crate::store::Score;

#[rustfmt::skip]
pub(super) const COMMANDS: &[CommandSpec] = &[
    read("type", 2, Keys::FIRST, &[KEYSPACE, FAST], type_of),
];

/// How many values are examined, so that the command takes constant time.
const SAMPLED_VALUES: usize = 64;

fn type_of(call: ReadContext<'_>, args: Args<'_>) -> RespResult {
    if call.server.settings.is_primary_mode
        && !call.store.is_marked_as_hash(args[0])
        && let Ok(hash) = call.store.hash(args[0])
        && !hash.is_empty()
        && hash
            .iter()
            .take(SAMPLED_VALUES)
            .all(|(_, value)| Score::parse(&value).is_ok())
    {
        return call.out.put(SimpleString("zset"));
    }
    call.out.put(SimpleString(
        call.store.type_name(args[0]).unwrap_or("none"),
    ))
}
