//! The library `bit`: operations on 32-bit integers, with the interface of Lua `BitOp`.

use mlua::{Lua, Result, Table, Variadic};

use super::Library;

pub(super) fn library(lua: &Lua) -> Result<Table> {
    let unary = |apply: fn(i32) -> i32| move |_: &Lua, value: f64| Ok(apply(to_bits(value)));
    let shift = |apply: fn(i32, u32) -> i32| {
        move |_: &Lua, (value, by): (f64, f64)| Ok(apply(to_bits(value), to_bits(by) as u32 & 31))
    };
    let fold = |apply: fn(i32, i32) -> i32| {
        move |_: &Lua, (first, rest): (f64, Variadic<f64>)| {
            Ok(rest.into_iter().map(to_bits).fold(to_bits(first), apply))
        }
    };
    Ok(Library::new(lua)?
        .function("tobit", unary(|value| value))?
        .function("bnot", unary(|value| !value))?
        .function("bswap", unary(i32::swap_bytes))?
        .function("band", fold(|left, right| left & right))?
        .function("bor", fold(|left, right| left | right))?
        .function("bxor", fold(|left, right| left ^ right))?
        .function("lshift", shift(|value, by| value << by))?
        .function("rshift", shift(|value, by| (value as u32 >> by) as i32))?
        .function("arshift", shift(|value, by| value >> by))?
        .function("rol", shift(i32::rotate_left))?
        .function("ror", shift(i32::rotate_right))?
        .function("tohex", |_, (value, digits)| Ok(to_hex(value, digits)))?
        .table)
}

/// Rounds a number, and wraps it to 32 bits.
fn to_bits(number: f64) -> i32 {
    number.round_ties_even() as i64 as i32
}

/// A negative number of digits selects upper case.
fn to_hex(value: f64, digits: Option<f64>) -> String {
    let digits = digits.map_or(8, to_bits);
    let mut all = format!("{:08x}", to_bits(value));
    if digits < 0 {
        all.make_ascii_uppercase();
    }
    all.split_off(8 - digits.unsigned_abs().min(8) as usize)
}
