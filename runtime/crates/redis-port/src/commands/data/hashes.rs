//! Commands on hashes.

use super::scan::{parse_sample_args, sample};

use crate::commands::prelude::*;
use crate::store::{AtomicCommand, AtomicReply, Edit, Owner, WriteCondition};

#[rustfmt::skip]
pub(in crate::commands) const COMMANDS: &[CommandSpec] = &[
    read("hget", 3, Keys::FIRST, &[HASH, FAST], |call, args| call.out.put(call.store.hash(args[0])?.get(args[1]))),
    read("hmget", -3, Keys::FIRST, &[HASH, FAST], hmget),
    read("hgetall", 2, Keys::FIRST, &[HASH], hgetall).with(&[UNBATCHED]),
    read("hkeys", 2, Keys::FIRST, &[HASH], hkeys).with(&[UNBATCHED]),
    read("hvals", 2, Keys::FIRST, &[HASH], hvals).with(&[UNBATCHED]),
    read("hlen", 2, Keys::FIRST, &[HASH, FAST], |call, args| call.out.put(call.store.hlen(args[0])?)),
    read("hexists", 3, Keys::FIRST, &[HASH, FAST], |call, args| call.out.put(call.store.hexists(args[0], args[1])?)),
    read("hstrlen", 3, Keys::FIRST, &[HASH, FAST], hstrlen),
    read("hrandfield", -2, Keys::FIRST, &[HASH], hrandfield).with(&[UNBATCHED]),
    write("hset", -4, Keys::FIRST, &[HASH, FAST], hset).with(&[ONE_WRITE]),
    write("hmset", -4, Keys::FIRST, &[HASH, FAST], hmset).with(&[ONE_WRITE]),
    write("hdel", -3, Keys::FIRST, &[HASH, FAST], |call, args| remove_fields(call, args, Class::HASH)),
    atomic("hsetnx", 4, Keys::FIRST, &[HASH, FAST], hsetnx).with(&[ONE_WRITE]),
];

const HSET: Events = &[Event::new(Class::HASH, "hset")];

fn hmget(call: ReadContext<'_>, args: Args<'_>) -> RespResult {
    let (hash, fields) = (call.store.hash(args[0])?, &args[1..]);
    call.out
        .array(fields.len())
        .put_all(fields.iter().map(|field| hash.get(field)))
}

fn hgetall(call: ReadContext<'_>, args: Args<'_>) -> RespResult {
    let hash = call.store.hash(args[0])?;
    call.out.map(hash.len()).put_flat(hash.iter())
}

fn hkeys(call: ReadContext<'_>, args: Args<'_>) -> RespResult {
    let hash = call.store.hash(args[0])?;
    call.out
        .array(hash.len())
        .put_all(hash.iter().map(|(field, _)| field))
}

fn hvals(call: ReadContext<'_>, args: Args<'_>) -> RespResult {
    let hash = call.store.hash(args[0])?;
    call.out
        .array(hash.len())
        .put_all(hash.iter().map(|(_, value)| value))
}

fn hstrlen(call: ReadContext<'_>, args: Args<'_>) -> RespResult {
    call.out.put(
        call.store
            .hash(args[0])?
            .get(args[1])
            .map_or(0, |value| value.len()),
    )
}

pub(in crate::commands) fn hrandfield(call: ReadContext<'_>, args: Args<'_>) -> RespResult {
    let options = (args.len() > 1)
        .then(|| parse_sample_args(&args[1..], "withvalues"))
        .transpose()?;
    let hash = call.store.hash(args[0])?;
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

fn hset(mut call: WriteContext<'_>, args: Args<'_>) -> RespResult {
    let added = set_fields(&mut call, args)?;
    call.out.put(added)
}

fn hmset(mut call: WriteContext<'_>, args: Args<'_>) -> RespResult {
    set_fields(&mut call, args)?;
    call.out.put(())
}

#[inline]
fn set_fields(call: &mut WriteContext<'_>, args: Args<'_>) -> RespResult<usize> {
    if args.len().is_multiple_of(2) {
        return Err(ErrorReply::wrong_arity(call.name()));
    }
    let added = call.store.hset(Owner::SHARED, args[0], &args[1..])?;
    call.notify(HSET, args[0]);
    Ok(added)
}

/// `HDEL` and `ZREM`.
pub(in crate::commands) fn remove_fields(
    mut call: WriteContext<'_>,
    args: Args<'_>,
    class: Class,
) -> RespResult {
    let (removed, name) = (call.store.hdel(args[0], &args[1..])?, call.name());
    call.finish_counted(removed, Event::removal(class, name), args[0])
}

fn hsetnx(call: WriteContext<'_>, args: Args<'_>) -> RespResult {
    let edit = Edit::SetField {
        field: args[1].into(),
        value: Some(args[2].into()),
        condition: WriteCondition::IF_MISSING,
    };
    let command = AtomicCommand::Edit {
        key: args[0].into(),
        edit,
    };
    call.execute_atomic_with(command, |out, previous| {
        let is_set = previous == AtomicReply::Nil;
        out.put(is_set)?;
        Ok(if is_set { HSET } else { &[] })
    })
}
