//! `INCRBYFLOAT` and `HINCRBYFLOAT`. The sum replaces the value, so they need the primary.
//!
//! Redis adds 80-bit floats and prints 17 decimal places, so that 0.1 + 0.2 is 0.3. Doubles would
//! show a rounding error there. Sums are therefore exact to 17 decimal places, and only numbers that
//! are too large for that are added as doubles.

use crate::commands::prelude::*;
use crate::store::{Owner, Score, SetExpiry};

#[rustfmt::skip]
pub(in crate::commands) const COMMANDS: &[CommandSpec] = &[
    primary_only("incrbyfloat", 3, Keys::FIRST, &[STRING, FAST], incrbyfloat),
    primary_only("hincrbyfloat", 4, Keys::FIRST, &[HASH, FAST], hincrbyfloat),
];

const DECIMAL_PLACES: usize = 17;

const NOT_A_FLOAT: &str = "ERR value is not a valid float";

fn incrbyfloat(mut call: WriteContext<'_>, args: Args<'_>) -> RespResult {
    let stored = call.store.value(args[0])?;
    call.store.check_value_is_shared(args[0], None)?;
    let value = Number::parse(stored.as_deref().unwrap_or(b"0")).ok_or(NOT_A_FLOAT)?;
    let sum = value.plus(Number::parse(args[1]).ok_or(NOT_A_FLOAT)?)?;
    call.store
        .set_with_expiry(args[0], sum.as_bytes(), SetExpiry::Keep)?;
    call.notify(&[Event::new(Class::STRING, call.name())], args[0]);
    call.out.put(sum)
}

fn hincrbyfloat(mut call: WriteContext<'_>, args: Args<'_>) -> RespResult {
    let increment = Number::parse(args[2]).ok_or(NOT_A_FLOAT)?;
    if increment.nearest.is_infinite() {
        return Err("ERR value is NaN or Infinity".into());
    }
    let stored = call.store.hash(args[0])?.get(args[1]);
    call.store.check_value_is_shared(args[0], Some(args[1]))?;
    let value = Number::parse(stored.as_deref().unwrap_or(b"0"));
    let sum = value
        .ok_or("ERR hash value is not a float")?
        .plus(increment)?;
    call.store
        .hset(Owner::SHARED, args[0], &[args[1], sum.as_bytes()])?;
    call.notify(&[Event::new(Class::HASH, call.name())], args[0]);
    call.out.put(sum)
}

#[derive(Clone, Copy)]
struct Number {
    nearest: f64,
    /// The number in units of the last decimal place, unless it is too large.
    units: Option<i128>,
}

impl Number {
    fn parse(text: &[u8]) -> Option<Self> {
        let nearest = Score::parse(text).ok()?.to_f64();
        let units = parse_units(str::from_utf8(text).ok()?)
            .or_else(|| parse_units(&nearest.to_string()))
            .or_else(|| parse_units(&format!("{nearest:.DECIMAL_PLACES$}")));
        Some(Self { nearest, units })
    }

    /// The sum, without an exponent or trailing zeros.
    fn plus(self, other: Self) -> RespResult<String> {
        let both = self.units.zip(other.units);
        if let Some(sum) = both.and_then(|(left, right)| left.checked_add(right)) {
            return Ok(format_units(sum));
        }
        let sum = self.nearest + other.nearest;
        if !sum.is_finite() {
            return Err("ERR increment would produce NaN or Infinity".into());
        }
        Ok(sum.to_string())
    }
}

/// Parses a number that has no exponent and at most [`DECIMAL_PLACES`].
fn parse_units(text: &str) -> Option<i128> {
    let (whole, fraction) = text.split_once('.').unwrap_or((text, ""));
    if fraction.len() > DECIMAL_PLACES {
        return None;
    }
    format!("{whole}{fraction:0<DECIMAL_PLACES$}").parse().ok()
}

fn format_units(units: i128) -> String {
    let digits = format!("{:01$}", units.unsigned_abs(), DECIMAL_PLACES + 1);
    let (whole, fraction) = digits.split_at(digits.len() - DECIMAL_PLACES);
    let sign = if units < 0 { "-" } else { "" };
    match fraction.trim_end_matches('0') {
        "" => format!("{sign}{whole}"),
        fraction => format!("{sign}{whole}.{fraction}"),
    }
}
