//! Commands on hashes.

use headcount_presence::Owner;
use headcount_presence::internal::{AtomicCommand, AtomicReply, Edit, WriteCondition};

use super::counters::build_increment;
use super::scan::{parse_sample_args, sample};
use super::sorted_set_type::mark_as_hash;
use crate::server::resp::context::{Args, ReadContext, WriteContext};
use crate::server::resp::error::{ErrorReply, RespResult};
use crate::server::resp::replies::ReplyWriter;

pub(super) fn hget(call: ReadContext<'_>, args: Args<'_>) -> RespResult {
    call.out
        .put(call.state.hash(args[0], call.now)?.get(args[1]))
}

pub(super) fn hmget(call: ReadContext<'_>, args: Args<'_>) -> RespResult {
    let (hash, fields) = (call.state.hash(args[0], call.now)?, &args[1..]);
    call.out
        .array(fields.len())
        .put_all(fields.iter().map(|field| hash.get(field)))
}

pub(super) fn hgetall(call: ReadContext<'_>, args: Args<'_>) -> RespResult {
    let hash = call.state.hash(args[0], call.now)?;
    call.out.map(hash.len()).put_flat(hash.iter())
}

pub(super) fn hkeys(call: ReadContext<'_>, args: Args<'_>) -> RespResult {
    let hash = call.state.hash(args[0], call.now)?;
    call.out
        .array(hash.len())
        .put_all(hash.iter().map(|(field, _)| field))
}

pub(super) fn hvals(call: ReadContext<'_>, args: Args<'_>) -> RespResult {
    let hash = call.state.hash(args[0], call.now)?;
    call.out
        .array(hash.len())
        .put_all(hash.iter().map(|(_, value)| value))
}

pub(super) fn hlen(call: ReadContext<'_>, args: Args<'_>) -> RespResult {
    call.out.put(call.state.hlen(args[0], call.now)?)
}

pub(super) fn hexists(call: ReadContext<'_>, args: Args<'_>) -> RespResult {
    call.out
        .put(call.state.hexists(args[0], args[1], call.now)?)
}

pub(super) fn hstrlen(call: ReadContext<'_>, args: Args<'_>) -> RespResult {
    call.out.put(
        call.state
            .hash(args[0], call.now)?
            .get(args[1])
            .map_or(0, |value| value.len()),
    )
}

pub(super) fn hrandfield(call: ReadContext<'_>, args: Args<'_>) -> RespResult {
    let options = (args.len() > 1)
        .then(|| parse_sample_args(&args[1..], "withvalues"))
        .transpose()?;
    let hash = call.state.hash(args[0], call.now)?;
    let Some((count, with_values)) = options else {
        return call.out.put(hash.random(call.rng).map(|(field, _)| field));
    };
    let sampled = sample(hash, count, call.rng).into_iter();
    if with_values {
        call.out.put_pairs(sampled)
    } else {
        call.out
            .array(sampled.len())
            .put_all(sampled.map(|(field, _)| field))
    }
}

pub(super) fn hset(mut call: WriteContext<'_>, args: Args<'_>) -> RespResult {
    let added = set_fields(&mut call, args)?;
    call.out.put(added)
}

pub(super) fn hmset(mut call: WriteContext<'_>, args: Args<'_>) -> RespResult {
    set_fields(&mut call, args)?;
    call.out.put(())
}

#[inline]
fn set_fields(call: &mut WriteContext<'_>, args: Args<'_>) -> RespResult<usize> {
    if args.len().is_multiple_of(2) {
        return Err(ErrorReply::wrong_arity(call.name));
    }
    let added = call
        .state
        .replica
        .hset(Owner::SHARED, args[0], &args[1..], call.now)?;
    mark_as_hash(call, args[0]);
    Ok(added)
}

pub(super) fn hdel(call: WriteContext<'_>, args: Args<'_>) -> RespResult {
    call.out
        .put(call.state.replica.hdel(args[0], &args[1..], call.now)?)
}

pub(super) fn hsetnx(call: WriteContext<'_>, args: Args<'_>) -> RespResult {
    let edit = Edit::SetField {
        field: args[1].into(),
        value: Some(args[2].into()),
        condition: WriteCondition::IF_MISSING,
    };
    let command = AtomicCommand::Edit {
        key: args[0].into(),
        edit,
    };
    execute_on_hash(call, command, |out, previous| {
        out.put(previous == AtomicReply::Nil)
    })
}

pub(super) fn hincrby(call: WriteContext<'_>, args: Args<'_>) -> RespResult {
    let command = build_increment(call.name, args, None)?;
    execute_on_hash(call, command, ReplyWriter::put)
}

/// Executes an atomic command that may create a hash.
#[inline]
fn execute_on_hash(
    mut call: WriteContext<'_>,
    command: AtomicCommand,
    reply: fn(&mut ReplyWriter, AtomicReply) -> RespResult,
) -> RespResult {
    if !call.is_primary {
        return call.execute_atomic(command, reply);
    }
    let result = call.execute_now(&command)?;
    mark_as_hash(&mut call, command.key());
    reply(call.out, result)
}
