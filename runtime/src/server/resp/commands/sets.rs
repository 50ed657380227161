//! Commands on sets.

use std::collections::{BTreeSet, HashSet};

use bytes::Bytes;
use headcount_cluster::WallMs;
use headcount_presence::Owner;
use headcount_presence::core::State;
use headcount_presence::door::Table;
use headcount_presence::integer::integer;

use super::arguments::{Options, at_least, check_count};
use super::scan::{draw, draw_options};
use crate::server::resp::context::{Args, Read, Write};
use crate::server::resp::error::{Outcome, Refusal};
use crate::server::resp::replies::Replies;

/// Redis returns a set of up to this many integers in sorted order, and programs rely on that.
const SORTED_NUMBERS: usize = 512;

#[derive(Debug, Clone, Copy)]
pub(super) enum Combination {
    Intersection,
    Union,
    Difference,
}

pub(super) fn sadd(call: Write<'_>, args: Args<'_>) -> Outcome {
    call.out.put(call.state.replica.sadd(Owner::SHARED, args[0], &args[1..], call.now)?)
}

pub(super) fn srem(call: Write<'_>, args: Args<'_>) -> Outcome {
    call.out.put(call.state.replica.srem(args[0], &args[1..], call.now)?)
}

pub(super) fn smembers(call: Read<'_>, args: Args<'_>) -> Outcome {
    put_set(call.out, names(call.state.members_of(args[0], call.now)?).collect())
}

pub(super) fn sismember(call: Read<'_>, args: Args<'_>) -> Outcome {
    call.out.put(call.state.sismember(args[0], args[1], call.now)?)
}

pub(super) fn smismember(call: Read<'_>, args: Args<'_>) -> Outcome {
    let (set, members) = (call.state.members_of(args[0], call.now)?, &args[1..]);
    call.out.array(members.len()).each(members.iter().map(|member| set.get(member).is_some()))
}

pub(super) fn scard(call: Read<'_>, args: Args<'_>) -> Outcome {
    call.out.put(call.state.scard(args[0], call.now)?)
}

pub(super) fn srandmember(call: Read<'_>, args: Args<'_>) -> Outcome {
    let options = (args.len() > 1).then(|| draw_options(&args[1..], "")).transpose()?;
    let set = call.state.members_of(args[0], call.now)?;
    let Some((count, _)) = options else { return call.out.put(set.draw(call.rng).map(|(member, _)| member)) };
    call.out.put(draw(set, count, call.rng).into_iter().map(|(member, _)| member).collect::<Vec<_>>())
}

pub(super) fn combine(call: Read<'_>, keys: Args<'_>, how: Combination) -> Outcome {
    put_set(call.out, combined(call.state, keys, how, call.now)?.collect())
}

pub(super) fn store(call: Write<'_>, args: Args<'_>, how: Combination) -> Outcome {
    let members: Vec<Bytes> = combined(call.state, &args[1..], how, call.now)?.map(Bytes::copy_from_slice).collect();
    call.state.replica.store_set(args[0], &members.iter().map(|member| &**member).collect::<Vec<_>>(), call.now)?;
    call.out.put(members.len())
}

pub(super) fn sintercard(call: Read<'_>, args: Args<'_>) -> Outcome {
    let count = at_least(1, args[0], "ERR numkeys should be greater than 0")?;
    let (keys, rest) =
        args[1..].split_at_checked(count).ok_or("ERR Number of keys can't be greater than number of args")?;
    let (mut options, mut limit) = (Options(rest), 0);
    while let Some(option) = options.next() {
        if option.as_str() != "limit" {
            return Err(Refusal::SYNTAX);
        }
        limit = at_least(0, options.value()?, "ERR LIMIT can't be negative")?;
    }
    let members = combined(call.state, keys, Combination::Intersection, call.now)?;
    call.out.put(members.take(if limit == 0 { usize::MAX } else { limit }).count())
}

fn combined<'a>(
    state: &'a State,
    keys: Args<'_>,
    how: Combination,
    now: WallMs,
) -> Outcome<Box<dyn Iterator<Item = &'a [u8]> + 'a>> {
    check_count(keys, state.limits().max_arguments)?;
    let first = state.members_of(keys[0], now)?;
    // A key that is named many times costs no more than once.
    let others = keys[1..].iter().collect::<BTreeSet<_>>().into_iter().map(|key| state.members_of(key, now));
    let mut others = others.collect::<Result<Vec<_>, _>>()?;
    Ok(match how {
        Combination::Intersection => {
            others.push(first);
            others.sort_by_cached_key(|set| set.len());
            let smallest = others.remove(0);
            Box::new(names(smallest).filter(move |member| others.iter().all(|set| set.get(member).is_some())))
        }
        Combination::Union => {
            // The largest set is neither sorted nor hashed again: that would hold the lock for seconds.
            others.push(first);
            others.sort_by_cached_key(|set| set.len());
            let largest = others.pop().unwrap_or(first);
            let mut met = HashSet::new();
            let rest = others.into_iter().flat_map(names);
            Box::new(names(largest).chain(rest.filter(move |name| largest.get(name).is_none() && met.insert(*name))))
        }
        Combination::Difference => {
            others.retain(|set| !set.is_empty());
            Box::new(names(first).filter(move |member| others.iter().all(|set| set.get(member).is_none())))
        }
    })
}

fn names(set: Table<'_>) -> impl Iterator<Item = &[u8]> {
    set.iter().map(|(member, _)| member)
}

fn put_set(out: &mut Replies, mut members: Vec<&[u8]>) -> Outcome {
    if members.len() <= SORTED_NUMBERS && members.iter().all(|member| integer(member).is_ok()) {
        members.sort_by_cached_key(|member| integer(member).ok());
    }
    out.set(members.len()).each(members)
}
