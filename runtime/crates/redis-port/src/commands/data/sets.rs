//! Commands on sets.

use std::collections::{BTreeSet, HashSet};

use bytes::Bytes;

use self::SetOp::{Difference, Intersection, Union};
use super::scan::{parse_sample_args, sample};
use crate::commands::arguments::{Options, check_arg_count, parse_at_least};
use crate::commands::prelude::*;
use crate::protocol::replies::ReplyWriter;
use crate::store::{Owner, Reader, Table, parse_integer};

#[rustfmt::skip]
pub(in crate::commands) const COMMANDS: &[CommandSpec] = &[
    read("smembers", 2, Keys::FIRST, &[SET], smembers).with(&[UNBATCHED]),
    read("sismember", 3, Keys::FIRST, &[SET, FAST], |call, args| call.out.put(call.store.sismember(args[0], args[1])?)),
    read("smismember", -3, Keys::FIRST, &[SET, FAST], smismember),
    read("scard", 2, Keys::FIRST, &[SET, FAST], |call, args| call.out.put(call.store.scard(args[0])?)),
    read("srandmember", -2, Keys::FIRST, &[SET], srandmember).with(&[UNBATCHED]),
    read("sinter", -2, Keys::ALL, &[SET], |call, args| combine(call, args, Intersection)).with(&[UNBATCHED]),
    read("sunion", -2, Keys::ALL, &[SET], |call, args| combine(call, args, Union)).with(&[UNBATCHED]),
    read("sdiff", -2, Keys::ALL, &[SET], |call, args| combine(call, args, Difference)).with(&[UNBATCHED]),
    read("sintercard", -3, Keys::counted(1), &[SET], sintercard).with(&[UNBATCHED]),
    write("sadd", -3, Keys::FIRST, &[SET, FAST], sadd).with(&[ONE_WRITE]),
    write("srem", -3, Keys::FIRST, &[SET, FAST], srem),
    write("sinterstore", -3, Keys::ALL, &[SET], |call, args| store(call, args, Intersection)).with(&[UNBATCHED]),
    write("sunionstore", -3, Keys::ALL, &[SET], |call, args| store(call, args, Union)).with(&[UNBATCHED]),
    write("sdiffstore", -3, Keys::ALL, &[SET], |call, args| store(call, args, Difference)).with(&[UNBATCHED]),
];

pub(super) const SADD: Event = Event::new(Class::SET, "sadd");
pub(super) const SREM: Event = Event::removal(Class::SET, "srem");

/// Redis returns a set of up to this many integers in sorted order, and programs rely on that.
const MAX_INTSET_ENTRIES: usize = 512;

#[derive(Debug, Clone, Copy)]
pub(in crate::commands) enum SetOp {
    Intersection,
    Union,
    Difference,
}

fn sadd(mut call: WriteContext<'_>, args: Args<'_>) -> RespResult {
    let added = call.store.sadd(Owner::SHARED, args[0], &args[1..])?;
    call.finish_counted(added, SADD, args[0])
}

fn srem(mut call: WriteContext<'_>, args: Args<'_>) -> RespResult {
    let removed = call.store.srem(args[0], &args[1..])?;
    call.finish_counted(removed, SREM, args[0])
}

fn smembers(call: ReadContext<'_>, args: Args<'_>) -> RespResult {
    put_set(
        call.out,
        member_names(call.store.members_of(args[0])?).collect(),
    )
}

fn smismember(call: ReadContext<'_>, args: Args<'_>) -> RespResult {
    let (set, members) = (call.store.members_of(args[0])?, &args[1..]);
    call.out
        .array(members.len())
        .put_all(members.iter().map(|member| set.get(member).is_some()))
}

fn srandmember(call: ReadContext<'_>, args: Args<'_>) -> RespResult {
    let options = (args.len() > 1)
        .then(|| parse_sample_args(&args[1..], ""))
        .transpose()?;
    let set = call.store.members_of(args[0])?;
    let Some((count, _)) = options else {
        return call.out.put(set.random(call.rng).map(|(member, _)| member));
    };
    call.out.put(
        sample(set, count, call.rng)
            .into_iter()
            .map(|(member, _)| member)
            .collect::<Vec<_>>(),
    )
}

fn combine(call: ReadContext<'_>, keys: Args<'_>, op: SetOp) -> RespResult {
    put_set(call.out, apply_set_op(&call.store, keys, op)?.collect())
}

fn store(call: WriteContext<'_>, args: Args<'_>, op: SetOp) -> RespResult {
    let members: Vec<Bytes> = apply_set_op(&call.store.reader(), &args[1..], op)?
        .map(Bytes::copy_from_slice)
        .collect();
    let members: Vec<&[u8]> = members.iter().map(|member| &**member).collect();
    call.store_result(Class::SET, args[0], members.len(), |store| {
        store.store_set(args[0], &members)
    })
}

fn sintercard(call: ReadContext<'_>, args: Args<'_>) -> RespResult {
    let count = parse_at_least(1, args[0], "ERR numkeys should be greater than 0")?;
    let (keys, rest) = args[1..]
        .split_at_checked(count)
        .ok_or("ERR Number of keys can't be greater than number of args")?;
    let (mut options, mut limit) = (Options(rest), 0);
    while let Some(option) = options.next() {
        if option.as_str() != "limit" {
            return Err(ErrorReply::SYNTAX);
        }
        limit = parse_at_least(0, options.value()?, "ERR LIMIT can't be negative")?;
    }
    let members = apply_set_op(&call.store, keys, Intersection)?;
    call.out.put(
        members
            .take(if limit == 0 { usize::MAX } else { limit })
            .count(),
    )
}

fn apply_set_op<'a>(
    store: &'a Reader<'_>,
    keys: Args<'_>,
    op: SetOp,
) -> RespResult<Box<dyn Iterator<Item = &'a [u8]> + 'a>> {
    check_arg_count(keys, store.limits().max_arguments)?;
    let first = store.members_of(keys[0])?;
    // A key that is named many times costs no more than once.
    let others = keys[1..]
        .iter()
        .collect::<BTreeSet<_>>()
        .into_iter()
        .map(|key| store.members_of(key));
    let mut others = others.collect::<Result<Vec<_>, _>>()?;
    Ok(match op {
        Intersection => {
            others.push(first);
            others.sort_by_cached_key(|set| set.len());
            let smallest = others.remove(0);
            Box::new(
                member_names(smallest)
                    .filter(move |member| others.iter().all(|set| set.get(member).is_some())),
            )
        }
        Union => {
            // The largest set is neither sorted nor hashed again: that would hold the lock for
            // seconds.
            others.push(first);
            others.sort_by_cached_key(|set| set.len());
            let largest = others.pop().unwrap_or(first);
            let mut seen = HashSet::new();
            let rest = others.into_iter().flat_map(member_names);
            Box::new(
                member_names(largest).chain(
                    rest.filter(move |name| largest.get(name).is_none() && seen.insert(*name)),
                ),
            )
        }
        Difference => {
            others.retain(|set| !set.is_empty());
            Box::new(
                member_names(first)
                    .filter(move |member| others.iter().all(|set| set.get(member).is_none())),
            )
        }
    })
}

fn member_names(set: Table<'_>) -> impl Iterator<Item = &[u8]> {
    set.iter().map(|(member, _)| member)
}

fn put_set(out: &mut ReplyWriter, mut members: Vec<&[u8]>) -> RespResult {
    if members.len() <= MAX_INTSET_ENTRIES
        && members.iter().all(|member| parse_integer(member).is_ok())
    {
        members.sort_by_cached_key(|member| parse_integer(member).ok());
    }
    out.set(members.len()).put_all(members)
}
