//! Commands on sets.

use std::collections::{BTreeSet, HashSet};

use bytes::Bytes;
use headcount_cluster::WallMs;
use headcount_presence::Owner;
use headcount_presence::core::State;
use headcount_presence::integer::parse_integer;
use headcount_presence::internal::Table;

use super::arguments::{Options, check_arg_count, parse_at_least};
use super::scan::{parse_sample_args, sample};
use crate::server::resp::context::{Args, ReadContext, WriteContext};
use crate::server::resp::error::{ErrorReply, RespResult};
use crate::server::resp::replies::ReplyWriter;

/// Redis returns a set of up to this many integers in sorted order, and programs rely on that.
const MAX_INTSET_ENTRIES: usize = 512;

#[derive(Debug, Clone, Copy)]
pub(super) enum SetOp {
    Intersection,
    Union,
    Difference,
}

pub(super) fn sadd(call: WriteContext<'_>, args: Args<'_>) -> RespResult {
    call.out.put(
        call.state
            .replica
            .sadd(Owner::SHARED, args[0], &args[1..], call.now)?,
    )
}

pub(super) fn srem(call: WriteContext<'_>, args: Args<'_>) -> RespResult {
    call.out
        .put(call.state.replica.srem(args[0], &args[1..], call.now)?)
}

pub(super) fn smembers(call: ReadContext<'_>, args: Args<'_>) -> RespResult {
    put_set(
        call.out,
        member_names(call.state.members_of(args[0], call.now)?).collect(),
    )
}

pub(super) fn sismember(call: ReadContext<'_>, args: Args<'_>) -> RespResult {
    call.out
        .put(call.state.sismember(args[0], args[1], call.now)?)
}

pub(super) fn smismember(call: ReadContext<'_>, args: Args<'_>) -> RespResult {
    let (set, members) = (call.state.members_of(args[0], call.now)?, &args[1..]);
    call.out
        .array(members.len())
        .put_all(members.iter().map(|member| set.get(member).is_some()))
}

pub(super) fn scard(call: ReadContext<'_>, args: Args<'_>) -> RespResult {
    call.out.put(call.state.scard(args[0], call.now)?)
}

pub(super) fn srandmember(call: ReadContext<'_>, args: Args<'_>) -> RespResult {
    let options = (args.len() > 1)
        .then(|| parse_sample_args(&args[1..], ""))
        .transpose()?;
    let set = call.state.members_of(args[0], call.now)?;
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

pub(super) fn set_op(call: ReadContext<'_>, keys: Args<'_>, op: SetOp) -> RespResult {
    put_set(
        call.out,
        apply_set_op(call.state, keys, op, call.now)?.collect(),
    )
}

pub(super) fn set_op_store(call: WriteContext<'_>, args: Args<'_>, op: SetOp) -> RespResult {
    let members: Vec<Bytes> = apply_set_op(call.state, &args[1..], op, call.now)?
        .map(Bytes::copy_from_slice)
        .collect();
    call.state.replica.store_set(
        args[0],
        &members.iter().map(|member| &**member).collect::<Vec<_>>(),
        call.now,
    )?;
    call.out.put(members.len())
}

pub(super) fn sintercard(call: ReadContext<'_>, args: Args<'_>) -> RespResult {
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
    let members = apply_set_op(call.state, keys, SetOp::Intersection, call.now)?;
    call.out.put(
        members
            .take(if limit == 0 { usize::MAX } else { limit })
            .count(),
    )
}

fn apply_set_op<'a>(
    state: &'a State,
    keys: Args<'_>,
    op: SetOp,
    now: WallMs,
) -> RespResult<Box<dyn Iterator<Item = &'a [u8]> + 'a>> {
    check_arg_count(keys, state.limits().max_arguments)?;
    let first = state.members_of(keys[0], now)?;
    // A key that is named many times costs no more than once.
    let others = keys[1..]
        .iter()
        .collect::<BTreeSet<_>>()
        .into_iter()
        .map(|key| state.members_of(key, now));
    let mut others = others.collect::<Result<Vec<_>, _>>()?;
    Ok(match op {
        SetOp::Intersection => {
            others.push(first);
            others.sort_by_cached_key(|set| set.len());
            let smallest = others.remove(0);
            Box::new(
                member_names(smallest)
                    .filter(move |member| others.iter().all(|set| set.get(member).is_some())),
            )
        }
        SetOp::Union => {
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
        SetOp::Difference => {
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
