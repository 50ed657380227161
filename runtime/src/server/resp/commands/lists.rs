//! List commands that run on the local replica: reads, pushes, and removals of locally visible elements.

use std::ops::Range;

use headcount_presence::Owner;
use headcount_presence::door::{ElementKey, End};
use headcount_presence::integer::integer;

use super::arguments::{Options, at_least, span};
use crate::server::resp::context::{Args, Read, Write};
use crate::server::resp::error::{Outcome, Refusal};

pub(super) fn push(call: Write<'_>, args: Args<'_>, end: End) -> Outcome {
    call.out.put(call.state.replica.push(Owner::SHARED, end, args[0], &args[1..], call.now)?)
}

pub(super) fn pushx(call: Write<'_>, args: Args<'_>, end: End) -> Outcome {
    if call.state.llen(args[0], call.now)? == 0 { call.out.put(0_usize) } else { push(call, args, end) }
}

pub(super) fn llen(call: Read<'_>, args: Args<'_>) -> Outcome {
    call.out.put(call.state.llen(args[0], call.now)?)
}

pub(super) fn lrange(call: Read<'_>, args: Args<'_>) -> Outcome {
    let (start, stop) = (integer(args[1])?, integer(args[2])?);
    let len = call.state.llen(args[0], call.now)?;
    call.out.put(stretch(call.state.elements(args[0], call.now)?, span(start, stop, len), len))
}

pub(super) fn lindex(call: Read<'_>, args: Args<'_>) -> Outcome {
    let len = call.state.llen(args[0], call.now)?;
    let index = if len == 0 { 0 } else { integer(args[1])? };
    call.out.put(stretch(call.state.elements(args[0], call.now)?, span(index, index, len), len).pop())
}

/// The values in an index range of a list of length `len`, traversed from the nearer end.
fn stretch<'a>(
    elements: impl DoubleEndedIterator<Item = (ElementKey, &'a [u8])>,
    places: Range<usize>,
    len: usize,
) -> Vec<&'a [u8]> {
    let values = elements.map(|(_, value)| value);
    if places.start <= len - places.end {
        return values.skip(places.start).take(places.len()).collect();
    }
    let mut found: Vec<_> = values.rev().skip(len - places.end).take(places.len()).collect();
    found.reverse();
    found
}

pub(super) fn lpos(call: Read<'_>, args: Args<'_>) -> Outcome {
    let (mut options, mut rank, mut count, mut depth) = (Options(&args[2..]), 1, None, 0);
    while let Some(option) = options.next() {
        match option.as_str() {
            "rank" => rank = integer(options.value()?)?,
            "count" => count = Some(at_least(0, options.value()?, "ERR COUNT can't be negative")?),
            "maxlen" => depth = at_least(0, options.value()?, "ERR MAXLEN can't be negative")?,
            _ => return Err(Refusal::SYNTAX),
        }
        if rank == i64::MIN {
            return Err("ERR value is out of range for RANK".into());
        }
        if rank == 0 {
            return Err("ERR RANK can't be zero: use 1 to start from the first match, 2 from the second ... or use \
                        negative to start from the end of the list"
                .into());
        }
    }
    let len = call.state.llen(args[0], call.now)?;
    let elements = from_end(call.state.elements(args[0], call.now)?, rank < 0).enumerate().take(or_all(depth));
    let places =
        elements.filter(|(_, (_, value))| *value == args[1]).map(|(at, _)| if rank < 0 { len - 1 - at } else { at });
    let mut places = places.skip(rank.unsigned_abs() as usize - 1);
    match count {
        None => call.out.put(places.next()),
        Some(count) => call.out.put(places.take(or_all(count)).collect::<Vec<_>>()),
    }
}

pub(super) fn ltrim(call: Write<'_>, args: Args<'_>) -> Outcome {
    let (key, start, stop) = (args[0], integer(args[1])?, integer(args[2])?);
    let len = call.state.llen(key, call.now)?;
    let kept = span(start, stop, len);
    if kept.is_empty() {
        call.state.replica.del(&[key], call.now)?;
        return call.out.put(());
    }
    let head = call.state.elements(key, call.now)?.take(kept.start);
    let tail = call.state.elements(key, call.now)?.rev().take(len - kept.end);
    let doomed: Vec<ElementKey> = head.chain(tail).map(|(name, _)| name).collect();
    call.out.put(call.state.discard(key, &doomed, call.now))
}

pub(super) fn lrem(call: Write<'_>, args: Args<'_>) -> Outcome {
    let count = integer(args[1])?;
    let equal = from_end(call.state.elements(args[0], call.now)?, count < 0).filter(|(_, value)| *value == args[2]);
    let doomed: Vec<ElementKey> = equal.map(|(name, _)| name).take(or_all(count.unsigned_abs() as usize)).collect();
    call.state.discard(args[0], &doomed, call.now);
    call.out.put(doomed.len())
}

fn from_end<T>(mut all: impl DoubleEndedIterator<Item = T>, is_from_tail: bool) -> impl Iterator<Item = T> {
    std::iter::from_fn(move || if is_from_tail { all.next_back() } else { all.next() })
}

/// A count of zero means all.
fn or_all(count: usize) -> usize {
    if count == 0 { usize::MAX } else { count }
}
