//! Bitmaps and bit fields, which are strings. Bit 0 is the most significant bit of the first byte.
//!
//! A write replaces the whole string, so concurrent ones could not be merged and need the primary.

use std::ops::Range;

use super::strings::warn_if_large;
use crate::commands::arguments::{Lowercase, Options};
use crate::commands::prelude::*;
use crate::store::{Error, SetExpiry, parse_integer};

#[rustfmt::skip]
pub(in crate::commands) const COMMANDS: &[CommandSpec] = &[
    read("getbit", 3, Keys::FIRST, &[BITMAP, FAST], getbit),
    read("bitcount", -2, Keys::FIRST, &[BITMAP], bitcount).with(&[UNBATCHED]),
    read("bitpos", -3, Keys::FIRST, &[BITMAP], bitpos).with(&[UNBATCHED]),
    read("bitfield_ro", -2, Keys::FIRST, &[BITMAP, FAST], bitfield_ro),
    primary_only("setbit", 4, Keys::FIRST, &[BITMAP], setbit),
    primary_only("bitfield", -2, Keys::FIRST, &[BITMAP], bitfield),
    primary_only("bitop", -4, Keys::fixed(2, -1, 1), &[BITMAP], bitop).with(&[UNBATCHED]),
];

const BIT: FieldType = FieldType {
    is_signed: false,
    bits: 1,
};

/// An integer type, such as `u8` or `i5`.
#[derive(Clone, Copy)]
struct FieldType {
    is_signed: bool,
    bits: u64,
}

/// One subcommand of `BITFIELD`.
struct Operation {
    field: FieldType,
    offset: u64,
    action: Action,
}

#[derive(Clone, Copy)]
enum Action {
    Get,
    Set(i64, Overflow),
    Increment(i64, Overflow),
}

#[derive(Clone, Copy)]
enum Overflow {
    Wrap,
    Saturate,
    Fail,
}

fn getbit(call: ReadContext<'_>, args: Args<'_>) -> RespResult {
    let offset = parse_offset(args[1], 1)?;
    let value = call.store.value(args[0])?.unwrap_or_default();
    call.out.put(BIT.get(&value, offset))
}

fn setbit(mut call: WriteContext<'_>, args: Args<'_>) -> RespResult {
    let offset = parse_offset(args[1], 1)?;
    let Ok(bit @ (0 | 1)) = parse_integer(args[2]) else {
        return Err("ERR bit is not an integer or out of range".into());
    };
    let action = Action::Set(bit, Overflow::Wrap);
    let replies = execute(
        &mut call,
        args[0],
        &[Operation {
            field: BIT,
            offset,
            action,
        }],
    )?;
    call.out.put_all(replies)
}

fn bitfield(mut call: WriteContext<'_>, args: Args<'_>) -> RespResult {
    let replies = execute(&mut call, args[0], &parse_operations(&args[1..])?)?;
    call.out.put(replies)
}

fn bitfield_ro(call: ReadContext<'_>, args: Args<'_>) -> RespResult {
    let operations = parse_operations(&args[1..])?;
    if operations.iter().any(Operation::is_write) {
        return Err("ERR BITFIELD_RO only supports the GET subcommand".into());
    }
    let value = call.store.value(args[0])?.unwrap_or_default();
    call.out.put(get_all(&value, &operations))
}

fn get_all(value: &[u8], operations: &[Operation]) -> Vec<Option<i64>> {
    let get = |it: &Operation| Some(it.field.get(value, it.offset));
    operations.iter().map(get).collect()
}

/// Returns the reply of each operation. As in Redis, the string grows even for a write that fails.
fn execute(
    call: &mut WriteContext<'_>,
    key: &[u8],
    operations: &[Operation],
) -> RespResult<Vec<Option<i64>>> {
    let old = call.store.value(key)?.unwrap_or_default();
    let writes = operations.iter().filter(|it| it.is_write());
    let Some(end) = writes.map(|it| it.offset + it.field.bits).max() else {
        return Ok(get_all(&old, operations));
    };
    let len = old.len().max(end.div_ceil(8) as usize);
    call.store
        .limits()
        .check_value_bytes(len)
        .map_err(explain_limit)?;
    call.store.check_value_is_shared(key, None)?;
    let has_grown = len > old.len();
    let mut is_changed = false;
    let mut value = old.into_owned();
    value.resize(len, 0);
    let replies = operations.iter().map(|operation| {
        let Operation {
            field,
            offset,
            action,
        } = *operation;
        let old = field.get(&value, offset);
        let (new, reply) = match action {
            Action::Get => return Some(old),
            Action::Set(new, overflow) if field.is_signed => {
                (field.fit(new.into(), overflow)?, Some(old))
            }
            Action::Set(new, overflow) => {
                (field.fit(new.cast_unsigned().into(), overflow)?, Some(old))
            }
            Action::Increment(by, overflow) => {
                (field.fit(i128::from(old) + i128::from(by), overflow)?, None)
            }
        };
        is_changed |= has_grown || new != old;
        field.set(&mut value, offset, new);
        reply.or(Some(new))
    });
    let replies = replies.collect();
    if has_grown || is_changed {
        call.store.set_with_expiry(key, &value, SetExpiry::Keep)?;
        call.notifier.notify_if_new(&mut call.store, key);
        warn_if_large(call.server, call.name(), len);
    }
    if is_changed {
        call.notify(&[Event::new(Class::STRING, "setbit")], key);
    }
    Ok(replies)
}

/// Adds the highest bit offset to the refusal of a value.
fn explain_limit(error: Error) -> ErrorReply {
    let Error::TooLarge { limit, .. } = error else {
        return error.into();
    };
    let highest = limit * 8 - 1;
    ErrorReply::limit(format!(
        "{error}; the highest bit offset is {highest}, so split the bitmap"
    ))
}

fn bitcount(call: ReadContext<'_>, args: Args<'_>) -> RespResult {
    let Some(value) = call.store.value(args[0])? else {
        return call.out.put(0_usize);
    };
    let range = match &args[1..] {
        [] => bit_range(&value, 0, -1, 8),
        [start, end, unit @ ..] if unit.len() <= 1 => {
            match (parse_integer(start)?, parse_integer(end)?) {
                (start, end) if end < start && start < 0 => 0..0,
                (start, end) => bit_range(&value, start, end, parse_unit(unit)?),
            }
        }
        _ => return Err(ErrorReply::SYNTAX),
    };
    let counts = masked_bytes(&value, range, true).map(|(_, byte)| byte.count_ones() as usize);
    call.out.put(counts.sum::<usize>())
}

fn bitpos(call: ReadContext<'_>, args: Args<'_>) -> RespResult {
    let is_one = match parse_integer(args[1])? {
        bit @ (0 | 1) => bit == 1,
        _ => return Err("ERR The bit argument must be 1 or 0.".into()),
    };
    let Some(value) = call.store.value(args[0])? else {
        return call.out.put(-i64::from(is_one));
    };
    let range = match &args[2..] {
        [] => bit_range(&value, 0, -1, 8),
        [start] => bit_range(&value, parse_integer(start)?, -1, 8),
        [start, end, unit @ ..] if unit.len() <= 1 => {
            let (start, unit) = (parse_integer(start)?, parse_unit(unit)?);
            bit_range(&value, start, parse_integer(end)?, unit)
        }
        _ => return Err(ErrorReply::SYNTAX),
    };
    // Without an end, the string counts as followed by zeros.
    let padding = (!is_one && args.len() < 4 && !range.is_empty()).then_some(range.end);
    let found = masked_bytes(&value, range, is_one).find(|(_, byte)| *byte != 0);
    let position = found.map(|(at, byte)| at + u64::from(byte.leading_zeros()));
    call.out
        .put(position.or(padding).map_or(-1, u64::cast_signed))
}

fn bitop(mut call: WriteContext<'_>, args: Args<'_>) -> RespResult {
    let (target, sources) = (args[1], &args[2..]);
    let operator = Lowercase::new(args[0]);
    let combine: fn(u8, u8) -> u8 = match (operator.as_str(), sources) {
        ("and", _) => |all, byte| all & byte,
        ("or", _) => |all, byte| all | byte,
        ("xor", _) => |all, byte| all ^ byte,
        ("not", [_]) => |_, byte| !byte,
        ("not", _) => return Err("ERR BITOP NOT must be called with a single source key.".into()),
        _ => return Err(ErrorReply::SYNTAX),
    };
    let is_and = operator.as_str() == "and";
    let values = sources
        .iter()
        .map(|key| call.store.value(key).map(Option::unwrap_or_default));
    let values = values.collect::<Result<Vec<_>, _>>()?;
    let len = values.iter().map(|value| value.len()).max().unwrap_or(0);
    // A short source counts as padded with zeros. They change only an AND, which ends with it.
    let mut result = vec![if is_and { u8::MAX } else { 0 }; len];
    for value in values {
        if is_and {
            result.truncate(value.len());
        }
        let pairs = result.iter_mut().zip(&*value);
        pairs.for_each(|(all, byte)| *all = combine(*all, *byte));
    }
    result.resize(len, 0);
    if len > 0 {
        call.store
            .set_with_expiry(target, &result, SetExpiry::Never)?;
        call.notify(&[Event::new(Class::STRING, "set")], target);
    } else if call.store.del(&[target])? > 0 {
        call.notify(&[Event::DEL], target);
    }
    call.out.put(len)
}

/// The bits from `start` to `end` inclusive, which count units of this many bits, from the end if
/// they are negative.
fn bit_range(value: &[u8], start: i64, end: i64, unit: i64) -> Range<u64> {
    let len = value.len() as i64 * 8 / unit;
    let [start, end] = [start, end].map(|it| if it < 0 { (it + len).max(0) } else { it });
    let end = end.min(len - 1) + 1;
    (start.min(end) * unit) as u64..(end * unit) as u64
}

/// The bytes that overlap a range, each with the position of its first bit. A bit is set if it is
/// in the range and has the wanted value.
fn masked_bytes(value: &[u8], bits: Range<u64>, is_one: bool) -> impl Iterator<Item = (u64, u8)> {
    let from = |first: u64, at: u64| (0xff_u16 >> first.saturating_sub(at).min(8)) as u8;
    (bits.start / 8..bits.end.div_ceil(8)).map(move |index| {
        let (at, byte) = (index * 8, value[index as usize]);
        let wanted = if is_one { byte } else { !byte };
        (at, wanted & from(bits.start, at) & !from(bits.end, at))
    })
}

fn parse_unit(unit: Args<'_>) -> RespResult<i64> {
    match unit
        .first()
        .map(|it| Lowercase::new(it))
        .as_ref()
        .map(Lowercase::as_str)
    {
        None | Some("byte") => Ok(8),
        Some("bit") => Ok(1),
        Some(_) => Err(ErrorReply::SYNTAX),
    }
}

/// Parses an offset that counts units of this many bits. Redis' strings have at most 2^32 bits.
fn parse_offset(arg: &[u8], unit: u64) -> RespResult<u64> {
    let offset = parse_integer(arg)
        .ok()
        .and_then(|it| it.checked_mul(unit as i64));
    let offset = offset.and_then(|it| u32::try_from(it).ok()).map(u64::from);
    offset.ok_or_else(|| "ERR bit offset is not an integer or out of range".into())
}

fn parse_operations(args: Args<'_>) -> RespResult<Vec<Operation>> {
    let (mut options, mut overflow, mut operations) = (Options(args), Overflow::Wrap, Vec::new());
    while let Some(name) = options.next() {
        let write: Option<fn(i64, Overflow) -> Action> = match (name.as_str(), options.0.len()) {
            ("get", 2..) => None,
            ("set", 3..) => Some(Action::Set),
            ("incrby", 3..) => Some(Action::Increment),
            ("overflow", 1..) => {
                overflow = match Lowercase::new(options.value()?).as_str() {
                    "wrap" => Overflow::Wrap,
                    "sat" => Overflow::Saturate,
                    "fail" => Overflow::Fail,
                    _ => return Err("ERR Invalid OVERFLOW type specified".into()),
                };
                continue;
            }
            _ => return Err(ErrorReply::SYNTAX),
        };
        let field = FieldType::parse(options.value()?)?;
        let offset = match options.value()? {
            [b'#', index @ ..] => parse_offset(index, field.bits)?,
            offset => parse_offset(offset, 1)?,
        };
        let action = match write {
            Some(write) => write(parse_integer(options.value()?)?, overflow),
            None => Action::Get,
        };
        operations.push(Operation {
            field,
            offset,
            action,
        });
    }
    Ok(operations)
}

impl Operation {
    fn is_write(&self) -> bool {
        !matches!(self.action, Action::Get)
    }
}

impl FieldType {
    fn parse(arg: &[u8]) -> RespResult<Self> {
        let (is_signed, bits) = match arg
            .split_first()
            .map(|(sign, bits)| (sign, parse_integer(bits)))
        {
            Some((b'i', Ok(bits @ 1..=64))) => (true, bits as u64),
            Some((b'u', Ok(bits @ 1..=63))) => (false, bits as u64),
            _ => {
                return Err(
                    "ERR Invalid bitfield type. Use something like i16 u8. Note that u64 is \
                             not supported but i64 is."
                        .into(),
                );
            }
        };
        Ok(Self { is_signed, bits })
    }

    /// Bits beyond the end are zero.
    fn get(self, value: &[u8], offset: u64) -> i64 {
        let bit = |at: u64| {
            value
                .get((at / 8) as usize)
                .map_or(0, |byte| byte >> (7 - at % 8) & 1)
        };
        let raw = (offset..offset + self.bits).fold(0, |raw, at| raw << 1 | i128::from(bit(at)));
        self.wrap(raw)
    }

    fn set(self, value: &mut [u8], offset: u64, number: i64) {
        for (shift, at) in (offset..offset + self.bits).rev().enumerate() {
            let (byte, mask) = (&mut value[(at / 8) as usize], 0x80 >> (at % 8));
            *byte = if number >> shift & 1 == 1 {
                *byte | mask
            } else {
                *byte & !mask
            };
        }
    }

    fn fit(self, number: i128, overflow: Overflow) -> Option<i64> {
        let nearest = number.clamp(self.min(), self.min() + (1 << self.bits) - 1);
        match overflow {
            Overflow::Wrap => Some(self.wrap(number)),
            Overflow::Saturate => Some(nearest as i64),
            Overflow::Fail => (nearest == number).then_some(nearest as i64),
        }
    }

    fn wrap(self, number: i128) -> i64 {
        ((number - self.min()).rem_euclid(1 << self.bits) + self.min()) as i64
    }

    fn min(self) -> i128 {
        if self.is_signed {
            -(1 << (self.bits - 1))
        } else {
            0
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::store::Limits;

    #[test]
    fn the_highest_offset_follows_from_the_exceeded_limit() {
        let mut limits = Limits::default();
        limits.max_value_bytes = 4 << 20;
        let ErrorReply(text, _) = explain_limit(limits.check_value_bytes(5 << 20).unwrap_err());
        assert!(text.contains("offset is 33554431"), "{text}");
    }
}
