//! List commands that run on the local replica: reads, pushes, and changes of locally visible
//! elements.

use std::ops::Range;

use headcount_presence::Owner;
use headcount_presence::integer::parse_integer;
use headcount_presence::internal::{ElementKey, End, ListEdit};

use super::arguments::{Lowercase, Options, index_range, parse_at_least};
use crate::server::resp::context::{Args, ReadContext, WriteContext};
use crate::server::resp::error::{ErrorReply, RespResult};

pub(super) fn push(call: WriteContext<'_>, args: Args<'_>, end: End) -> RespResult {
    call.out.put(
        call.state
            .replica
            .push(Owner::SHARED, end, args[0], &args[1..], call.now)?,
    )
}

pub(super) fn pushx(call: WriteContext<'_>, args: Args<'_>, end: End) -> RespResult {
    if call.state.llen(args[0], call.now)? == 0 {
        call.out.put(0_usize)
    } else {
        push(call, args, end)
    }
}

pub(super) fn llen(call: ReadContext<'_>, args: Args<'_>) -> RespResult {
    call.out.put(call.state.llen(args[0], call.now)?)
}

pub(super) fn lrange(call: ReadContext<'_>, args: Args<'_>) -> RespResult {
    let (start, stop) = (parse_integer(args[1])?, parse_integer(args[2])?);
    let len = call.state.llen(args[0], call.now)?;
    call.out.put(values_in_range(
        call.state.elements(args[0], call.now)?,
        index_range(start, stop, len),
        len,
    ))
}

pub(super) fn lindex(call: ReadContext<'_>, args: Args<'_>) -> RespResult {
    let len = call.state.llen(args[0], call.now)?;
    let index = if len == 0 { 0 } else { parse_integer(args[1])? };
    call.out.put(
        values_in_range(
            call.state.elements(args[0], call.now)?,
            index_range(index, index, len),
            len,
        )
        .pop(),
    )
}

/// The values in an index range of a list of length `len`, traversed from the nearer end.
fn values_in_range<'a>(
    elements: impl DoubleEndedIterator<Item = (ElementKey, &'a [u8])>,
    range: Range<usize>,
    len: usize,
) -> Vec<&'a [u8]> {
    let values = elements.map(|(_, value)| value);
    if range.start <= len - range.end {
        return values.skip(range.start).take(range.len()).collect();
    }
    let mut found: Vec<_> = values
        .rev()
        .skip(len - range.end)
        .take(range.len())
        .collect();
    found.reverse();
    found
}

pub(super) fn lpos(call: ReadContext<'_>, args: Args<'_>) -> RespResult {
    let (mut options, mut rank, mut count, mut max_len) = (Options(&args[2..]), 1, None, 0);
    while let Some(option) = options.next() {
        match option.as_str() {
            "rank" => rank = parse_integer(options.value()?)?,
            "count" => {
                count = Some(parse_at_least(
                    0,
                    options.value()?,
                    "ERR COUNT can't be negative",
                )?);
            }
            "maxlen" => {
                max_len = parse_at_least(0, options.value()?, "ERR MAXLEN can't be negative")?;
            }
            _ => return Err(ErrorReply::SYNTAX),
        }
        if rank == i64::MIN {
            return Err("ERR value is out of range for RANK".into());
        }
        if rank == 0 {
            return Err(
                "ERR RANK can't be zero: use 1 to start from the first match, 2 from the second \
                 ... or use negative to start from the end of the list"
                    .into(),
            );
        }
    }
    let len = call.state.llen(args[0], call.now)?;
    let elements = directed(call.state.elements(args[0], call.now)?, rank < 0)
        .enumerate()
        .take(zero_as_unlimited(max_len));
    let positions = elements
        .filter(|(_, (_, value))| *value == args[1])
        .map(|(at, _)| if rank < 0 { len - 1 - at } else { at });
    let mut positions = positions.skip(rank.unsigned_abs() as usize - 1);
    match count {
        None => call.out.put(positions.next()),
        Some(count) => call
            .out
            .put(positions.take(zero_as_unlimited(count)).collect::<Vec<_>>()),
    }
}

pub(super) fn ltrim(call: WriteContext<'_>, args: Args<'_>) -> RespResult {
    let (key, start, stop) = (args[0], parse_integer(args[1])?, parse_integer(args[2])?);
    let len = call.state.llen(key, call.now)?;
    let kept = index_range(start, stop, len);
    if kept.is_empty() {
        call.state.replica.del(&[key], call.now)?;
        return call.out.put(());
    }
    let head = call.state.elements(key, call.now)?.take(kept.start);
    let tail = call
        .state
        .elements(key, call.now)?
        .rev()
        .take(len - kept.end);
    let to_remove: Vec<ElementKey> = head.chain(tail).map(|(name, _)| name).collect();
    call.out
        .put(call.state.remove_elements(key, &to_remove, call.now))
}

pub(super) fn lrem(call: WriteContext<'_>, args: Args<'_>) -> RespResult {
    let count = parse_integer(args[1])?;
    let equal = directed(call.state.elements(args[0], call.now)?, count < 0)
        .filter(|(_, value)| *value == args[2]);
    let to_remove: Vec<ElementKey> = equal
        .map(|(name, _)| name)
        .take(zero_as_unlimited(count.unsigned_abs() as usize))
        .collect();
    call.state.remove_elements(args[0], &to_remove, call.now);
    call.out.put(to_remove.len())
}

pub(super) fn lset(call: WriteContext<'_>, args: Args<'_>) -> RespResult {
    let len = call.state.llen(args[0], call.now)?;
    if len == 0 {
        return Err("ERR no such key".into());
    }
    let index = parse_integer(args[1])?;
    let nearer_end = |index: usize| (index.min(len - 1 - index), index > (len - 1) / 2);
    let found = index_range(index, index, len).next().map(nearer_end);
    let (distance, is_from_tail) = found.ok_or("ERR index out of range")?;
    let element = directed(call.state.elements(args[0], call.now)?, is_from_tail).nth(distance);
    let (name, _) = element.ok_or("ERR index out of range")?;
    call.state
        .edit_list(args[0], name, ListEdit::Replace, args[2], call.now)?;
    call.out.put(())
}

pub(super) fn linsert(call: WriteContext<'_>, args: Args<'_>) -> RespResult {
    let edit = match Lowercase::new(args[1]).as_str() {
        "before" => ListEdit::InsertBefore,
        "after" => ListEdit::InsertAfter,
        _ => return Err(ErrorReply::SYNTAX),
    };
    let len = call.state.llen(args[0], call.now)?;
    let pivot = call
        .state
        .elements(args[0], call.now)?
        .find(|(_, value)| *value == args[2]);
    let Some((pivot, _)) = pivot else {
        return call.out.put(if len == 0 { 0_i64 } else { -1 });
    };
    call.state
        .edit_list(args[0], pivot, edit, args[3], call.now)?;
    call.out.put(len + 1)
}

pub(super) fn directed<T>(
    mut all: impl DoubleEndedIterator<Item = T>,
    is_from_tail: bool,
) -> impl Iterator<Item = T> {
    std::iter::from_fn(move || {
        if is_from_tail {
            all.next_back()
        } else {
            all.next()
        }
    })
}

/// A count of zero means all.
fn zero_as_unlimited(count: usize) -> usize {
    if count == 0 { usize::MAX } else { count }
}
