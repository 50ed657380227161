//! The library `struct`: binary records that a format string describes.

use mlua::{Error, Lua, LuaString, MultiValue, Result, Table, Value};

use super::super::limits::{MAX_RESULTS, Meter, check_size};
use super::{Library, bad_argument};

const MAX_INTEGER_BYTES: usize = 32;

pub(super) fn library(lua: &Lua) -> Result<Table> {
    Ok(Library::new(lua)?
        .function("pack", pack)?
        .function("unpack", unpack)?
        .function("size", |_, format| size(&format))?
        .table)
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Kind {
    Signed,
    Unsigned,
    Float,
    Padding,
    /// A string of fixed length. The length zero means the whole string when packing, and the
    /// preceding number when unpacking.
    Chars,
    /// A string that ends with a zero byte.
    Terminated,
}

struct Field {
    kind: Kind,
    bytes: usize,
    /// The offset at which it begins, after alignment.
    start: usize,
}

struct Format<'a> {
    rest: &'a [u8],
    is_big_endian: bool,
    max_alignment: usize,
    meter: Meter,
}

impl<'a> Format<'a> {
    fn new(text: &'a [u8]) -> Self {
        Self {
            rest: text,
            is_big_endian: cfg!(target_endian = "big"),
            max_alignment: 1,
            meter: Meter::default(),
        }
    }

    /// The next field, given the offset at which the previous one ends.
    fn next(&mut self, offset: usize) -> Result<Option<Field>> {
        while let Some(option) = self.rest.split_off_first() {
            self.meter.charge(1)?;
            let integer = if option.is_ascii_lowercase() {
                Kind::Signed
            } else {
                Kind::Unsigned
            };
            let (kind, bytes) = match option {
                b'b' | b'B' => (integer, 1),
                b'h' | b'H' => (integer, 2),
                b'l' | b'L' | b'T' => (integer, 8),
                b'i' | b'I' => match self.count(4)? {
                    bytes @ 1..=MAX_INTEGER_BYTES => (integer, bytes),
                    bytes => {
                        return Err(Error::runtime(format!(
                            "integral size {bytes} is outside the limits 1 to {MAX_INTEGER_BYTES}"
                        )));
                    }
                },
                b'f' => (Kind::Float, 4),
                b'd' => (Kind::Float, 8),
                b'x' => (Kind::Padding, 1),
                b'c' => (Kind::Chars, self.count(1)?),
                b's' => (Kind::Terminated, 0),
                _ => {
                    self.configure(*option)?;
                    continue;
                }
            };
            let alignment = match kind {
                Kind::Signed | Kind::Unsigned | Kind::Float => bytes.min(self.max_alignment),
                Kind::Padding | Kind::Chars | Kind::Terminated => 1,
            };
            let start = offset.next_multiple_of(alignment);
            return Ok(Some(Field { kind, bytes, start }));
        }
        Ok(None)
    }

    fn configure(&mut self, option: u8) -> Result<()> {
        match option {
            b' ' => {}
            b'>' | b'<' => self.is_big_endian = option == b'>',
            b'!' => {
                self.max_alignment = self.count(8)?;
                if !self.max_alignment.is_power_of_two() {
                    let given = self.max_alignment;
                    return Err(Error::runtime(format!(
                        "alignment {given} is not a power of 2"
                    )));
                }
            }
            _ => {
                let option = char::from(option);
                return Err(Error::runtime(format!("invalid format option '{option}'")));
            }
        }
        Ok(())
    }

    /// The number that follows an option.
    fn count(&mut self, default: usize) -> Result<usize> {
        let len = self
            .rest
            .iter()
            .take_while(|it| it.is_ascii_digit())
            .count();
        let (digits, rest) = self.rest.split_at(len);
        self.rest = rest;
        if digits.is_empty() {
            return Ok(default);
        }
        let count = String::from_utf8_lossy(digits).parse::<i32>();
        Ok(count.map_err(|_| Error::runtime("integral size overflow"))? as usize)
    }

    /// Converts between little-endian order and that of the format.
    fn reorder(&self, bytes: &mut [u8]) {
        if self.is_big_endian {
            bytes.reverse();
        }
    }
}

fn pack(lua: &Lua, (format, mut values): (LuaString, MultiValue)) -> Result<LuaString> {
    let format = format.as_bytes();
    let mut format = Format::new(&format);
    let mut out = Vec::new();
    let mut position = 1;
    while let Some(Field { kind, bytes, start }) = format.next(out.len())? {
        out.resize(start, 0);
        let mut next_value = || {
            position += 1;
            values.pop_front().unwrap_or_default()
        };
        match kind {
            Kind::Padding => out.push(0),
            Kind::Signed | Kind::Unsigned | Kind::Float => {
                let number = lua
                    .coerce_number(next_value())?
                    .ok_or_else(|| bad_argument(position, "pack", "number expected"))?;
                let bits = match (kind, bytes) {
                    (Kind::Float, 4) => (number as f32).to_bits().into(),
                    (Kind::Float, _) => number.to_bits(),
                    _ => number as i128 as u64,
                };
                out.extend(bits.to_le_bytes());
                out.resize(start + bytes, 0);
                format.reorder(&mut out[start..]);
            }
            Kind::Chars | Kind::Terminated => {
                let text = lua
                    .coerce_string(next_value())?
                    .ok_or_else(|| bad_argument(position, "pack", "string expected"))?;
                let text = text.as_bytes();
                let text = text
                    .get(..if bytes == 0 { text.len() } else { bytes })
                    .ok_or_else(|| bad_argument(position, "pack", "string too short"))?;
                out.extend_from_slice(text);
                out.extend((kind == Kind::Terminated).then_some(0));
            }
        }
        check_size(out.len())?;
    }
    lua.create_string(out)
}

/// Returns the values, and then the position after the last one.
fn unpack(
    lua: &Lua,
    (format, data, position): (LuaString, LuaString, Option<i64>),
) -> Result<MultiValue> {
    let format = format.as_bytes();
    let mut format = Format::new(&format);
    let data = data.as_bytes();
    let mut offset = usize::try_from(position.unwrap_or(1).saturating_sub(1))
        .map_err(|_| bad_argument(3, "unpack", "offset must be 1 or greater"))?;
    let too_short = || bad_argument(2, "unpack", "data string too short");
    let mut values = MultiValue::new();
    while let Some(Field { kind, bytes, start }) = format.next(offset)? {
        let rest = data.get(start..).ok_or_else(too_short)?;
        let len = match (kind, bytes) {
            (Kind::Terminated, _) => (rest.iter().position(|byte| *byte == 0))
                .ok_or_else(|| Error::runtime("unfinished string in data"))?,
            (Kind::Chars, 0) => lua
                .coerce_number(values.pop_back().unwrap_or_default())?
                .ok_or_else(|| Error::runtime("format 'c0' needs a previous size"))?
                as usize,
            _ => bytes,
        };
        let field = rest.get(..len).ok_or_else(too_short)?;
        offset = start + len + usize::from(kind == Kind::Terminated);
        values.push_back(match kind {
            Kind::Padding => continue,
            Kind::Chars | Kind::Terminated => Value::String(lua.create_string(field)?),
            Kind::Signed | Kind::Unsigned | Kind::Float => {
                Value::Number(read_number(&format, kind, field))
            }
        });
        if values.len() == MAX_RESULTS {
            return Err(Error::StackError);
        }
    }
    values.push_back(lua.pack(offset + 1)?);
    Ok(values)
}

fn read_number(format: &Format<'_>, kind: Kind, field: &[u8]) -> f64 {
    let mut bytes = [0; MAX_INTEGER_BYTES];
    bytes[..field.len()].copy_from_slice(field);
    format.reorder(&mut bytes[..field.len()]);
    let bits = u64::from_le_bytes(std::array::from_fn(|at| bytes[at]));
    match (kind, field.len()) {
        (Kind::Float, 4) => f32::from_bits(bits as u32).into(),
        (Kind::Float, _) => f64::from_bits(bits),
        (Kind::Signed, len) => {
            let unused_bits = 64 - 8 * len.min(8);
            ((bits as i64) << unused_bits >> unused_bits) as f64
        }
        _ => bits as f64,
    }
}

fn size(format: &LuaString) -> Result<usize> {
    let format = format.as_bytes();
    let mut format = Format::new(&format);
    let mut size = 0;
    while let Some(field) = format.next(size)? {
        if field.bytes == 0 {
            return Err(bad_argument(1, "size", "'s' and 'c0' have no fixed size"));
        }
        size = field.start + field.bytes;
    }
    Ok(size)
}
