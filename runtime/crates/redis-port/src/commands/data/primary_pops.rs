//! Pops at the primary. No other node removes elements, so a command selects them in the local
//! replica and removes them in one step.

use super::lists::{directed, pop_event};
use super::pops::{MAX_POPPED_BYTES, SPOP, parse_end, parse_mpop_args, parse_timeout, zpop_event};
use super::scan::sample;
use crate::commands::arguments::Lowercase;
use crate::commands::prelude::*;
use crate::execution::blocking::Blocked;
use crate::protocol::replies::NullArray;
use crate::store::{Blob, ElementKey, End, Score, SortedScores};

#[rustfmt::skip]
pub(in crate::commands) const COMMANDS: &[CommandSpec] = &[
    primary_only("zmpop", -4, Keys::counted(1), &[SORTEDSET], zmpop).with(&[UNBATCHED]),
    primary_only("bzmpop", -5, Keys::counted(2), &[SORTEDSET, BLOCKING], bzmpop).with(&[UNBATCHED]),
    primary_only("bzpopmin", -3, Keys::ALL_BUT_LAST, &[SORTEDSET, FAST, BLOCKING], |it, args| bzpop(it, args, false))
        .with(&[UNBATCHED]),
    primary_only("bzpopmax", -3, Keys::ALL_BUT_LAST, &[SORTEDSET, FAST, BLOCKING], |it, args| bzpop(it, args, true))
        .with(&[UNBATCHED]),
];

/// `LPOP` and `RPOP` with a count.
pub(super) fn pop_count(
    mut call: WriteContext<'_>,
    key: &[u8],
    end: End,
    count: usize,
) -> RespResult {
    if call.store.llen(key)? == 0 {
        return call.out.put(NullArray);
    }
    let popped = pop_elements(&mut call, key, end, count)?;
    call.out.put(popped)
}

pub(super) fn lmpop(
    mut call: WriteContext<'_>,
    keys: Args<'_>,
    end: End,
    count: usize,
) -> RespResult {
    for key in keys {
        let popped = pop_elements(&mut call, key, end, count)?;
        if !popped.is_empty() {
            return call.out.put((call.database.client_key(key), popped));
        }
    }
    call.out.put(NullArray)
}

/// `BLPOP` and `BRPOP` inside a transaction or script, where they do not block.
pub(super) fn pop_first(mut call: WriteContext<'_>, args: Args<'_>, end: End) -> RespResult {
    let (keys, timeout) = args.split_at(args.len() - 1);
    parse_timeout(timeout[0])?;
    for key in keys {
        if let Some(value) = pop_elements(&mut call, key, end, 1)?.pop() {
            return call.out.put((call.database.client_key(key), value));
        }
    }
    call.out.put(NullArray)
}

pub(super) fn blmpop_in_transaction(call: WriteContext<'_>, args: Args<'_>) -> RespResult {
    let (keys, end, count) = parse_mpop_args(&args[1..], parse_end)?;
    parse_timeout(args[0])?;
    lmpop(call, keys, end, count)
}

fn pop_elements(
    call: &mut WriteContext<'_>,
    key: &[u8],
    end: End,
    count: usize,
) -> RespResult<Vec<Blob>> {
    let mut fits = reply_budget(call.max_reply_bytes);
    let (names, values): (Vec<ElementKey>, Vec<Blob>) =
        directed(call.store.elements(key)?, end == End::Right)
            .take(count)
            .take_while(|(_, value)| fits(value))
            .map(|(name, value)| (name, Blob::from(value)))
            .unzip();
    call.store.remove_elements(key, &names);
    if !names.is_empty() {
        call.notify(pop_event(end), key);
    }
    Ok(values)
}

/// `SPOP` with a count.
pub(super) fn spop_count(mut call: WriteContext<'_>, key: &[u8], count: usize) -> RespResult {
    let set = call.store.members_of(key)?;
    let mut fits = reply_budget(call.max_reply_bytes);
    let popped: Vec<Blob> = sample(set, i64::try_from(count).unwrap_or(i64::MAX), call.rng)
        .into_iter()
        .take_while(|(member, _)| fits(member))
        .map(|(member, _)| member.into())
        .collect();
    let members: Vec<&[u8]> = popped.iter().map(|member| &**member).collect();
    if call.store.drop_members(key, &members)? > 0 {
        call.notify(SPOP, key);
    }
    call.out.set(popped.len()).put_all(popped)
}

/// `ZPOPMIN` and `ZPOPMAX`.
pub(super) fn zpop(
    mut call: WriteContext<'_>,
    key: &[u8],
    is_highest: bool,
    count: Option<usize>,
) -> RespResult {
    let popped = pop_scored(&mut call, key, is_highest, count.unwrap_or(1))?;
    if count.is_some() {
        call.out.put_pairs(popped.into_iter())
    } else {
        call.out.array(2 * popped.len()).put_flat(popped)
    }
}

/// `BZPOPMIN` and `BZPOPMAX`.
fn bzpop(mut call: WriteContext<'_>, args: Args<'_>, is_highest: bool) -> RespResult {
    let (keys, timeout) = args.split_at(args.len() - 1);
    let timeout = parse_timeout(timeout[0])?;
    for key in keys {
        if let Some(entry) = pop_scored(&mut call, key, is_highest, 1)?.pop() {
            call.out.array(3).put(call.database.client_key(key))?;
            return call.out.put_flat([entry]);
        }
    }
    call.block_or(Blocked::new(keys, timeout), NullArray)
}

fn zmpop(mut call: WriteContext<'_>, args: Args<'_>) -> RespResult {
    let (keys, is_highest, count) = parse_mpop_args(args, parse_is_highest)?;
    if reply_from_first_nonempty(&mut call, keys, is_highest, count)? {
        return Ok(());
    }
    call.out.put(NullArray)
}

fn bzmpop(mut call: WriteContext<'_>, args: Args<'_>) -> RespResult {
    let (keys, is_highest, count) = parse_mpop_args(&args[1..], parse_is_highest)?;
    let timeout = parse_timeout(args[0])?;
    if reply_from_first_nonempty(&mut call, keys, is_highest, count)? {
        return Ok(());
    }
    call.block_or(Blocked::new(keys, timeout), NullArray)
}

/// Pops from the first sorted set that exists and writes the reply. Returns whether one exists.
fn reply_from_first_nonempty(
    call: &mut WriteContext<'_>,
    keys: Args<'_>,
    is_highest: bool,
    count: usize,
) -> RespResult<bool> {
    for key in keys {
        let popped = pop_scored(call, key, is_highest, count)?;
        if !popped.is_empty() {
            call.out.put((call.database.client_key(key), popped))?;
            return Ok(true);
        }
    }
    Ok(false)
}

fn pop_scored(
    call: &mut WriteContext<'_>,
    key: &[u8],
    is_highest: bool,
    count: usize,
) -> RespResult<Vec<(Blob, Score)>> {
    let select = |index: &SortedScores| {
        let mut fits = reply_budget(call.max_reply_bytes);
        directed(index.range(0..index.len()), is_highest)
            .take(count)
            .take_while(|(_, member)| fits(member))
            .map(|(score, member)| (member.clone(), *score))
            .collect::<Vec<_>>()
    };
    let popped = call.server.indexes.read(call.store.reader(), key, select)?;
    let members: Vec<&[u8]> = popped.iter().map(|(member, _)| &**member).collect();
    if call.store.drop_fields(key, &members)? > 0 {
        call.notify(zpop_event(is_highest), key);
    }
    Ok(popped)
}

/// Returns a predicate that accepts values for as long as the reply is sure to be delivered.
fn reply_budget(max_reply_bytes: usize) -> impl FnMut(&[u8]) -> bool {
    /// Covers the RESP header of a value, and a score.
    const OVERHEAD_BYTES: usize = 64;
    // The rest is left for the earlier replies of the batch.
    let max_bytes = MAX_POPPED_BYTES.min(max_reply_bytes / 2);
    let mut bytes = 0;
    move |value| {
        let fits = bytes == 0 || bytes + value.len() <= max_bytes;
        bytes += OVERHEAD_BYTES;
        bytes += value.len();
        fits
    }
}

fn parse_is_highest(arg: &[u8]) -> RespResult<bool> {
    match Lowercase::new(arg).as_str() {
        "min" => Ok(false),
        "max" => Ok(true),
        _ => Err(ErrorReply::SYNTAX),
    }
}
