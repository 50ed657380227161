//! The library `cmsgpack`: `MessagePack`, with the interface of the library in Redis.

use mlua::{Error, Lua, LuaString, MultiValue, Result, Table, Value};

use super::super::convert::{array_shape, count_entries};
use super::super::limits::{MAX_DEPTH, MAX_RESULTS, Meter, check_size, exceeded};
use super::{Library, bad_argument};

pub(super) fn library(lua: &Lua) -> Result<Table> {
    Ok(Library::new(lua)?
        .function("pack", pack)?
        .function("unpack", |lua, input| {
            unpack(lua, &input, usize::MAX, 0).map(|(_, values)| values)
        })?
        .function("unpack_one", |lua, (input, offset): (_, Option<i64>)| {
            unpack(lua, &input, 1, offset.unwrap_or(0))
        })?
        .function(
            "unpack_limit",
            |lua, (input, limit, offset): (_, _, Option<i64>)| {
                unpack(lua, &input, limit, offset.unwrap_or(0))
            },
        )?
        .table)
}

fn pack(lua: &Lua, values: MultiValue) -> Result<LuaString> {
    if values.is_empty() {
        return Err(bad_argument(0, "pack", "MessagePack pack needs input."));
    }
    let mut encoder = Encoder::default();
    for value in values {
        encoder.value(&value, 0)?;
    }
    lua.create_string(encoder.out)
}

#[derive(Default)]
struct Encoder {
    out: Vec<u8>,
    meter: Meter,
}

impl Encoder {
    fn value(&mut self, value: &Value, depth: usize) -> Result<()> {
        self.meter.charge(1)?;
        match value {
            Value::Boolean(flag) => self.out.push(0xc2 + u8::from(*flag)),
            Value::Integer(number) => self.integer(*number),
            Value::Number(number) => self.float(*number),
            Value::String(text) => self.string(&text.as_bytes()),
            Value::Table(table) => self.table(table, depth + 1)?,
            _ => self.out.push(0xc0),
        }
        check_size(self.out.len())
    }

    fn table(&mut self, table: &Table, depth: usize) -> Result<()> {
        check_depth(depth)?;
        match array_shape(table, &mut self.meter)? {
            Some((len, highest)) if len == highest => {
                self.collection(0x90, 0xdc, len);
                (1..=len).try_for_each(|index| self.value(&table.raw_get(index)?, depth))
            }
            _ => {
                self.collection(0x80, 0xde, count_entries(table)?);
                table.for_each(|key: Value, value: Value| {
                    self.value(&key, depth)?;
                    self.value(&value, depth)
                })
            }
        }
    }

    /// Writes the header of an array or a map, given its markers for 4-bit and 16-bit lengths.
    fn collection(&mut self, short: u8, long: u8, len: usize) {
        match len {
            ..16 => self.out.push(short | len as u8),
            16..0x1_0000 => self.marked(long, len as u64, 2),
            _ => self.marked(long + 1, len as u64, 4),
        }
    }

    fn string(&mut self, text: &[u8]) {
        match text.len() as u64 {
            len @ ..32 => self.out.push(0xa0 | len as u8),
            len @ 32..0x100 => self.marked(0xd9, len, 1),
            len @ 0x100..0x1_0000 => self.marked(0xda, len, 2),
            len => self.marked(0xdb, len, 4),
        }
        self.out.extend_from_slice(text);
    }

    fn integer(&mut self, number: i64) {
        let (marker, bytes) = match number {
            -32..0x80 => return self.out.push(number as u8),
            0x80..0x100 => (0xcc, 1),
            0x100..0x1_0000 => (0xcd, 2),
            0x1_0000..0x1_0000_0000 => (0xce, 4),
            0x1_0000_0000.. => (0xcf, 8),
            -0x80..-32 => (0xd0, 1),
            -0x8000..-0x80 => (0xd1, 2),
            -0x8000_0000..-0x8000 => (0xd2, 4),
            _ => (0xd3, 8),
        };
        self.marked(marker, number as u64, bytes);
    }

    #[allow(clippy::float_cmp)] // the short form must be exact
    fn float(&mut self, number: f64) {
        let short = number as f32;
        if f64::from(short) == number {
            self.marked(0xca, short.to_bits().into(), 4);
        } else {
            self.marked(0xcb, number.to_bits(), 8);
        }
    }

    /// Writes a marker, and the lowest `bytes` bytes of a number.
    fn marked(&mut self, marker: u8, number: u64, bytes: usize) {
        self.out.push(marker);
        self.out.extend(&number.to_be_bytes()[8 - bytes..]);
    }
}

fn check_depth(depth: usize) -> Result<()> {
    if depth > MAX_DEPTH {
        return Err(exceeded(format!(
            "cmsgpack: the value is cyclic, or has more than {MAX_DEPTH} nested tables"
        )));
    }
    Ok(())
}

/// Decodes up to `limit` values. Returns the offset of the next one, or -1 at the end, and the
/// values.
fn unpack(lua: &Lua, input: &LuaString, limit: usize, offset: i64) -> Result<(i64, MultiValue)> {
    let input = input.as_bytes();
    let len = input.len();
    let rest = usize::try_from(offset).ok().and_then(|at| input.get(at..));
    let mut decoder = Decoder {
        lua,
        rest: rest.ok_or_else(|| {
            Error::runtime(format!(
                "Start offset {offset} is outside input length {len}."
            ))
        })?,
        meter: Meter::default(),
    };
    let mut values = MultiValue::new();
    while values.len() < limit && !decoder.rest.is_empty() {
        if values.len() == MAX_RESULTS {
            return Err(Error::StackError);
        }
        values.push_back(decoder.value(0)?);
    }
    let next = match decoder.rest.len() {
        0 => -1,
        left => (len - left) as i64,
    };
    Ok((next, values))
}

struct Decoder<'a> {
    lua: &'a Lua,
    rest: &'a [u8],
    meter: Meter,
}

impl<'a> Decoder<'a> {
    fn value(&mut self, depth: usize) -> Result<Value> {
        self.meter.charge(1)?;
        let marker = self.take(1)?[0];
        let len = match marker {
            0x80..=0x9f => u64::from(marker & 15),
            0xdc | 0xde => self.unsigned(2)?,
            0xdd | 0xdf => self.unsigned(4)?,
            _ => return self.scalar(marker),
        };
        check_depth(depth + 1)?;
        let is_array = matches!(marker, 0x90..=0x9f | 0xdc | 0xdd);
        let table = self.lua.create_table()?;
        for index in 1..=len {
            let key = if is_array {
                Value::Number(index as f64)
            } else {
                self.value(depth + 1)?
            };
            table.raw_set(key, self.value(depth + 1)?)?;
        }
        Ok(Value::Table(table))
    }

    fn scalar(&mut self, marker: u8) -> Result<Value> {
        let number = match marker {
            0xc0 => return Ok(Value::Nil),
            0xc2 | 0xc3 => return Ok(Value::Boolean(marker == 0xc3)),
            0xa0..=0xbf => return self.string(u64::from(marker & 31)),
            0xd9..=0xdb => {
                let len = self.unsigned(1 << (marker - 0xd9))?;
                return self.string(len);
            }
            0..=0x7f | 0xe0.. => f64::from(marker as i8),
            0xca => f32::from_bits(self.unsigned(4)? as u32).into(),
            0xcb => f64::from_bits(self.unsigned(8)?),
            0xcc..=0xcf => self.unsigned(1 << (marker - 0xcc))? as f64,
            0xd0..=0xd3 => {
                let bytes = 1 << (marker - 0xd0);
                let unused_bits = 64 - 8 * bytes;
                ((self.unsigned(bytes)? as i64) << unused_bits >> unused_bits) as f64
            }
            _ => return Err(Error::runtime("Bad data format in input.")),
        };
        Ok(Value::Number(number))
    }

    fn string(&mut self, len: u64) -> Result<Value> {
        let bytes = self.take(len as usize)?;
        self.lua.create_string(bytes).map(Value::String)
    }

    fn unsigned(&mut self, bytes: usize) -> Result<u64> {
        let bytes = self.take(bytes)?.iter();
        Ok(bytes.fold(0, |number, byte| number << 8 | u64::from(*byte)))
    }

    fn take(&mut self, len: usize) -> Result<&'a [u8]> {
        let taken = self.rest.split_off(..len);
        taken.ok_or_else(|| Error::runtime("Missing bytes in input."))
    }
}
