//! `TYPE` of a sorted set in primary mode.
//!
//! Sorted sets and hashes are stored alike, and programs that act on `TYPE` need to tell them apart:
//! `removeOrphanedJobs` of the `bullmq` package deletes every job that it does not find in a list,
//! set or `zset`. So the primary marks the keys that hash commands write, and reports any other hash
//! of numbers as a sorted set. The marks are not replicated. A new primary therefore reports a hash
//! of numbers as a sorted set until its next write, but never a sorted set as a hash.

use headcount_presence::internal::Score;

use super::keys;
use crate::server::resp::context::{Args, ReadContext, WriteContext};
use crate::server::resp::error::RespResult;
use crate::server::resp::replies::SimpleString;

/// How many values are examined, so that the command takes constant time.
const SAMPLED_VALUES: usize = 64;

pub(super) fn type_of(call: ReadContext<'_>, args: Args<'_>) -> RespResult {
    if call.server.is_primary_mode
        && !call.state.is_marked_as_hash(args[0])
        && let Ok(hash) = call.state.hash(args[0], call.now)
        && !hash.is_empty()
        && hash
            .iter()
            .take(SAMPLED_VALUES)
            .all(|(_, value)| Score::parse(&value).is_ok())
    {
        return call.out.put(SimpleString("zset"));
    }
    keys::type_of(call, args)
}

/// Notes that a hash command has written the key.
#[inline]
pub(super) fn mark_as_hash(call: &mut WriteContext<'_>, key: &[u8]) {
    if call.is_primary {
        call.state.replica.mark_as_hash(key);
    }
}
