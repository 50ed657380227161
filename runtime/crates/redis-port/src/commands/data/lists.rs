//! List commands that run on the local replica: reads, pushes, and changes of locally visible
//! elements.

use std::ops::Range;

use crate::commands::arguments::{Lowercase, Options, index_range, parse_at_least};
use crate::commands::prelude::*;
use crate::store::{ElementKey, End, ListEdit, Owner, parse_integer};

#[rustfmt::skip]
pub(in crate::commands) const COMMANDS: &[CommandSpec] = &[
    read("llen", 2, Keys::FIRST, &[LIST, FAST], |call, args| call.out.put(call.store.llen(args[0])?)),
    read("lrange", 4, Keys::FIRST, &[LIST], lrange).with(&[UNBATCHED]),
    read("lindex", 3, Keys::FIRST, &[LIST], lindex).with(&[UNBATCHED]),
    read("lpos", -3, Keys::FIRST, &[LIST], lpos).with(&[UNBATCHED]),
    write("lpush", -3, Keys::FIRST, &[LIST, FAST], |call, args| push(call, args, End::Left)).with(&[ONE_WRITE]),
    write("rpush", -3, Keys::FIRST, &[LIST, FAST], |call, args| push(call, args, End::Right)).with(&[ONE_WRITE]),
    write("lpushx", -3, Keys::FIRST, &[LIST, FAST], |call, args| pushx(call, args, End::Left)),
    write("rpushx", -3, Keys::FIRST, &[LIST, FAST], |call, args| pushx(call, args, End::Right)),
    write("ltrim", 4, Keys::FIRST, &[LIST], ltrim).with(&[UNBATCHED]),
    write("lrem", 4, Keys::FIRST, &[LIST], lrem).with(&[UNBATCHED]),
    primary_only("lset", 4, Keys::FIRST, &[LIST], lset).with(&[UNBATCHED]),
    primary_only("linsert", 5, Keys::FIRST, &[LIST], linsert).with(&[UNBATCHED]),
];

pub(super) fn push_event(end: End) -> Events {
    match end {
        End::Left => const { &[Event::new(Class::LIST, "lpush")] },
        End::Right => const { &[Event::new(Class::LIST, "rpush")] },
    }
}

pub(super) fn pop_event(end: End) -> Events {
    match end {
        End::Left => const { &[Event::removal(Class::LIST, "lpop")] },
        End::Right => const { &[Event::removal(Class::LIST, "rpop")] },
    }
}

fn push(mut call: WriteContext<'_>, args: Args<'_>, end: End) -> RespResult {
    let len = call.store.push(Owner::SHARED, end, args[0], &args[1..])?;
    call.notify(push_event(end), args[0]);
    call.out.put(len)
}

fn pushx(call: WriteContext<'_>, args: Args<'_>, end: End) -> RespResult {
    if call.store.llen(args[0])? == 0 {
        call.out.put(0_usize)
    } else {
        push(call, args, end)
    }
}

fn lrange(call: ReadContext<'_>, args: Args<'_>) -> RespResult {
    let (start, stop) = (parse_integer(args[1])?, parse_integer(args[2])?);
    let len = call.store.llen(args[0])?;
    call.out.put(values_in_range(
        call.store.elements(args[0])?,
        index_range(start, stop, len),
        len,
    ))
}

fn lindex(call: ReadContext<'_>, args: Args<'_>) -> RespResult {
    let len = call.store.llen(args[0])?;
    let index = if len == 0 { 0 } else { parse_integer(args[1])? };
    call.out.put(
        values_in_range(
            call.store.elements(args[0])?,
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

fn lpos(call: ReadContext<'_>, args: Args<'_>) -> RespResult {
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
    let len = call.store.llen(args[0])?;
    let elements = directed(call.store.elements(args[0])?, rank < 0)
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

fn ltrim(mut call: WriteContext<'_>, args: Args<'_>) -> RespResult {
    let (key, start, stop) = (args[0], parse_integer(args[1])?, parse_integer(args[2])?);
    let len = call.store.llen(key)?;
    let kept = index_range(start, stop, len);
    if kept.is_empty() {
        call.store.del(&[key])?;
    } else {
        let head = call.store.elements(key)?.take(kept.start);
        let tail = call.store.elements(key)?.rev().take(len - kept.end);
        let to_remove: Vec<ElementKey> = head.chain(tail).map(|(name, _)| name).collect();
        call.store.remove_elements(key, &to_remove);
    }
    if len > 0 {
        call.notify(&[Event::removal(Class::LIST, "ltrim")], key);
    }
    call.out.put(())
}

fn lrem(mut call: WriteContext<'_>, args: Args<'_>) -> RespResult {
    let count = parse_integer(args[1])?;
    let equal =
        directed(call.store.elements(args[0])?, count < 0).filter(|(_, value)| *value == args[2]);
    let to_remove: Vec<ElementKey> = equal
        .map(|(name, _)| name)
        .take(zero_as_unlimited(count.unsigned_abs() as usize))
        .collect();
    if call.is_primary {
        call.store.remove_elements(args[0], &to_remove);
    } else {
        call.store.claim_elements(args[0], &to_remove);
    }
    call.finish_counted(
        to_remove.len(),
        Event::removal(Class::LIST, "lrem"),
        args[0],
    )
}

fn lset(mut call: WriteContext<'_>, args: Args<'_>) -> RespResult {
    let len = call.store.llen(args[0])?;
    if len == 0 {
        return Err("ERR no such key".into());
    }
    let index = parse_integer(args[1])?;
    let nearer_end = |index: usize| (index.min(len - 1 - index), index > (len - 1) / 2);
    let found = index_range(index, index, len).next().map(nearer_end);
    let (distance, is_from_tail) = found.ok_or("ERR index out of range")?;
    let element = directed(call.store.elements(args[0])?, is_from_tail).nth(distance);
    let (name, _) = element.ok_or("ERR index out of range")?;
    call.store
        .edit_list(args[0], name, ListEdit::Replace, args[2])?;
    call.notify(&[Event::new(Class::LIST, "lset")], args[0]);
    call.out.put(())
}

fn linsert(mut call: WriteContext<'_>, args: Args<'_>) -> RespResult {
    let edit = match Lowercase::new(args[1]).as_str() {
        "before" => ListEdit::InsertBefore,
        "after" => ListEdit::InsertAfter,
        _ => return Err(ErrorReply::SYNTAX),
    };
    let len = call.store.llen(args[0])?;
    let pivot = call
        .store
        .elements(args[0])?
        .find(|(_, value)| *value == args[2]);
    let Some((pivot, _)) = pivot else {
        return call.out.put(if len == 0 { 0_i64 } else { -1 });
    };
    call.store.edit_list(args[0], pivot, edit, args[3])?;
    call.finish_counted(len + 1, Event::new(Class::LIST, "linsert"), args[0])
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
