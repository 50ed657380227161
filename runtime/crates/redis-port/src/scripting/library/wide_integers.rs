//! 64-bit integers for `string.format` and `tonumber`.
//!
//! Lua converts them through C's `long`, which has only 32 bits on Windows. The sandbox uses these
//! functions there. Lua's own option for this is a compiler flag, which a crate cannot set for its
//! dependency. Invalid arguments are left to the standard functions, which report them.

use mlua::{Lua, LuaString, MultiValue, Result, Value};

use super::super::limits::Meter;

const FLAGS: &[u8] = b"-+ #0";

/// The most digits that Lua accepts in a width or a precision.
const MAX_DIGITS: usize = 2;

/// Rewrites the arguments of `string.format`: each integer becomes its text, and its conversion
/// becomes `%s`.
pub(super) fn format_integers(lua: &Lua, mut arguments: MultiValue) -> Result<MultiValue> {
    let Some(Value::String(template)) = arguments.front().cloned() else {
        return Ok(arguments);
    };
    let template = template.as_bytes();
    let mut rest = &template[..];
    let mut rewritten = Vec::new();
    let mut values = arguments.iter_mut().skip(1);
    let mut meter = Meter::default();
    while let Some(percent) = rest.iter().position(|byte| *byte == b'%') {
        meter.charge(percent + 1)?;
        let (literal, specifier) = rest.split_at(percent + 1);
        let Some((conversion, after)) = Conversion::parse(specifier) else {
            break;
        };
        rewritten.extend(literal);
        if conversion.kind != b'%'
            && let Some(value) = values.next()
            && b"diouxX".contains(&conversion.kind)
            && let Some(number) = lua.coerce_number(value.clone())?
        {
            *value = lua.pack(conversion.format(number))?;
            rewritten.push(b's');
        } else {
            rewritten.extend(&specifier[..specifier.len() - after.len()]);
        }
        rest = after;
    }
    rewritten.extend(rest);
    arguments[0] = Value::String(lua.create_string(rewritten)?);
    Ok(arguments)
}

/// Returns what a 64-bit `strtoul` would, for a text and a base that `tonumber` has accepted.
#[allow(clippy::unnecessary_wraps)] // the signature of a Lua function
pub(super) fn parse_integer(_: &Lua, (text, base): (LuaString, f64)) -> Result<f64> {
    let base = (base as u32).clamp(2, 36);
    let text = text.as_bytes();
    let text = text.split(|byte| *byte == 0).next().unwrap_or_default();
    // Anything but a digit is white space, the sign, or the `x` of `0x`.
    let magnitude = text
        .iter()
        .filter_map(|byte| char::from(*byte).to_digit(base))
        .try_fold(0_u64, |sum, digit| {
            sum.checked_mul(base.into())?.checked_add(digit.into())
        });
    Ok(match magnitude {
        Some(magnitude) if text.contains(&b'-') => magnitude.wrapping_neg(),
        Some(magnitude) => magnitude,
        None => u64::MAX,
    } as f64)
}

/// A conversion of `printf`, such as `%08x`.
struct Conversion<'a> {
    flags: &'a [u8],
    width: usize,
    precision: Option<usize>,
    kind: u8,
}

impl<'a> Conversion<'a> {
    /// Parses the text after a `%`, and returns the rest too.
    fn parse(text: &'a [u8]) -> Option<(Self, &'a [u8])> {
        let flags = text.iter().take_while(|byte| FLAGS.contains(byte));
        let (flags, mut rest) = text.split_at(flags.take(FLAGS.len()).count());
        if FLAGS.contains(rest.first()?) {
            return None;
        }
        let width = take_number(&mut rest);
        let precision = rest.strip_prefix(b".").map(|digits| {
            rest = digits;
            take_number(&mut rest)
        });
        let (&kind, rest) = rest.split_first()?;
        let conversion = Self {
            flags,
            width,
            precision,
            kind,
        };
        Some((conversion, rest))
    }

    fn format(&self, number: f64) -> String {
        let has = |flag| self.flags.contains(&flag);
        let signed = number as i64;
        let magnitude = match self.kind {
            b'd' | b'i' => signed.unsigned_abs(),
            _ if signed < 0 => signed as u64,
            _ => number as u64,
        };
        let precision = self.precision.unwrap_or(1);
        let digits = match self.kind {
            _ if magnitude == 0 && precision == 0 => String::new(),
            b'o' => format!("{magnitude:0precision$o}"),
            b'x' => format!("{magnitude:0precision$x}"),
            b'X' => format!("{magnitude:0precision$X}"),
            _ => format!("{magnitude:0precision$}"),
        };
        let prefix = match self.kind {
            b'd' | b'i' if signed < 0 => "-",
            b'd' | b'i' if has(b'+') => "+",
            b'd' | b'i' if has(b' ') => " ",
            b'o' if has(b'#') && !digits.starts_with('0') => "0",
            b'x' if has(b'#') && magnitude != 0 => "0x",
            b'X' if has(b'#') && magnitude != 0 => "0X",
            _ => "",
        };
        let padding = self.width.saturating_sub(prefix.len() + digits.len());
        if has(b'-') {
            [prefix, &digits, &" ".repeat(padding)].concat()
        } else if has(b'0') && self.precision.is_none() {
            [prefix, &"0".repeat(padding), &digits].concat()
        } else {
            [&" ".repeat(padding), prefix, &digits].concat()
        }
    }
}

fn take_number(text: &mut &[u8]) -> usize {
    let digits = text.iter().take_while(|byte| byte.is_ascii_digit());
    let (digits, rest) = text.split_at(digits.take(MAX_DIGITS).count());
    *text = rest;
    digits
        .iter()
        .fold(0, |sum, digit| 10 * sum + usize::from(digit - b'0'))
}
