//! Conversion between replies and Lua values, by Redis's rules.

use mlua::{Lua, LuaString, Result, Table, Value};

use super::limits::{MAX_DEPTH, Meter, exceeded};
use crate::protocol::error::RespResult;
use crate::protocol::replies::{Kind, Protocol, ReplyWriter};
use crate::store::Score;

/// Copying this many bytes takes about as long as converting one value.
const BYTES_PER_STEP: usize = 64;

/// Converts the captured reply of a command into a Lua value.
pub(super) fn reply_to_lua(lua: &Lua, out: &ReplyWriter) -> Result<Value> {
    ReplyConverter {
        lua,
        values: out.captured(),
        is_resp3: out.is_resp3(),
        meter: Meter::default(),
    }
    .value()
}

struct ReplyConverter<'a, I> {
    lua: &'a Lua,
    values: I,
    is_resp3: bool,
    meter: Meter,
}

impl<'a, I: Iterator<Item = (Kind, &'a [u8])>> ReplyConverter<'a, I> {
    fn value(&mut self) -> Result<Value> {
        self.meter.charge(1)?;
        let (kind, text) = self.values.next().unwrap_or((Kind::Null, b""));
        match kind {
            Kind::Integer(number) => Ok(Value::Integer(number)),
            Kind::Null if self.is_resp3 => Ok(Value::Nil),
            Kind::Null => Ok(Value::Boolean(false)),
            Kind::VerbatimString if self.is_resp3 => {
                let fields = [("format", &b"txt"[..]), ("string", text)];
                let fields = fields.map(|(name, bytes)| (name, LuaString::wrap(bytes)));
                self.tagged("verbatim_string", self.lua.create_table_from(fields)?)
            }
            Kind::BulkString | Kind::VerbatimString => {
                self.lua.create_string(text).map(Value::String)
            }
            Kind::SimpleString => self.tagged("ok", LuaString::wrap(text)),
            Kind::Error => self.tagged("err", LuaString::wrap(text)),
            Kind::Double => {
                self.tagged("double", String::from_utf8_lossy(text).parse::<f64>().ok())
            }
            Kind::Array(len) | Kind::Push(len) => {
                let array = self.lua.create_table_with_capacity(len, 0)?;
                for index in 1..=len {
                    array.raw_seti(index, self.value()?)?;
                }
                Ok(Value::Table(array))
            }
            Kind::Map(len) => self.entries("map", len, Self::value),
            Kind::Set(len) => self.entries("set", len, |_| Ok(Value::Boolean(true))),
        }
    }

    fn entries(
        &mut self,
        tag: &str,
        len: usize,
        value: fn(&mut Self) -> Result<Value>,
    ) -> Result<Value> {
        let entries = self.lua.create_table()?;
        for _ in 0..len {
            entries.raw_set(self.value()?, value(self)?)?;
        }
        self.tagged(tag, entries)
    }

    fn tagged(&self, tag: &str, value: impl mlua::IntoLua) -> Result<Value> {
        self.lua.create_table_from([(tag, value)]).map(Value::Table)
    }
}

/// Formats a number as Redis does for a command's argument or a double reply.
pub(super) fn format_double(number: f64) -> String {
    Score::from_f64(number).map_or_else(|_| "nan".to_owned(), |score| score.to_string())
}

/// Writes a script's result as its reply. `script_protocol` is the one set with `redis.setresp`.
pub(super) fn lua_to_reply(
    value: &Value,
    script_protocol: Protocol,
    out: &mut ReplyWriter,
) -> Result<()> {
    ResultWriter {
        out,
        script_protocol,
        meter: Meter::default(),
    }
    .value(value, 0)
}

struct ResultWriter<'a> {
    out: &'a mut ReplyWriter,
    script_protocol: Protocol,
    meter: Meter,
}

impl ResultWriter<'_> {
    fn value(&mut self, value: &Value, depth: usize) -> Result<()> {
        self.meter.charge(1)?;
        let has_booleans = self.script_protocol == Protocol::Resp3;
        let written = match value {
            Value::Integer(number) => self.out.put(*number),
            Value::Number(number) => self.out.put(*number as i64),
            Value::String(text) => return self.bulk(&text.as_bytes()),
            Value::Boolean(flag) if has_booleans && self.out.is_resp3() => {
                return self.line(b'#', if *flag { b"t" } else { b"f" });
            }
            Value::Boolean(flag) if has_booleans || *flag => self.out.put(*flag),
            Value::Table(table) => return self.table(table, depth + 1),
            _ => self.out.put(None::<()>),
        };
        raise(written)
    }

    fn table(&mut self, table: &Table, depth: usize) -> Result<()> {
        if depth > MAX_DEPTH {
            return Err(exceeded(format!(
                "reached lua stack limit: the script's result is cyclic, or has more than \
                 {MAX_DEPTH} nested tables. Return a flatter table."
            )));
        }
        let items = || table.sequence_values::<Value>();
        // Most results are plain arrays, for which this pass replaces a lookup of each tag.
        let len = match array_shape(table, &mut self.meter)? {
            Some((len, highest)) if len == highest => len,
            None if self.tagged(table, depth)? => return Ok(()),
            _ => items().take_while(Result::is_ok).count(),
        };
        self.out.array(len);
        items()
            .take(len)
            .try_for_each(|item| self.value(&item?, depth))
    }

    /// Writes a table such as `{ok = "OK"}`, and returns whether it is one.
    fn tagged(&mut self, table: &Table, depth: usize) -> Result<bool> {
        for tag in [
            "err",
            "ok",
            "double",
            "big_number",
            "verbatim_string",
            "map",
            "set",
        ] {
            match (tag, table.raw_get(tag)?) {
                ("err", Value::String(text)) => self.line(b'-', &text.as_bytes())?,
                ("ok", Value::String(text)) => self.line(b'+', &text.as_bytes())?,
                ("double", Value::Integer(number)) => self.number(b',', &number.to_string())?,
                ("double", Value::Number(number)) => self.number(b',', &format_double(number))?,
                ("big_number", Value::String(text)) => {
                    self.number(b'(', &text.to_string_lossy().replace(['\r', '\n'], " "))?;
                }
                ("verbatim_string", Value::Table(fields)) => {
                    match (fields.raw_get("format")?, fields.raw_get("string")?) {
                        (Value::String(format), Value::String(text)) => {
                            self.verbatim(&format.as_bytes(), &text.as_bytes())?;
                        }
                        _ => continue,
                    }
                }
                ("map", Value::Table(map)) => {
                    let len = self.count_entries(&map)?;
                    self.out.map(len);
                    map.for_each(|key: Value, value: Value| {
                        self.value(&key, depth)?;
                        self.value(&value, depth)
                    })?;
                }
                ("set", Value::Table(set)) => {
                    let len = self.count_entries(&set)?;
                    self.out.set(len);
                    set.for_each(|key: Value, _: Value| self.value(&key, depth))?;
                }
                _ => continue,
            }
            return Ok(true);
        }
        Ok(false)
    }

    fn count_entries(&mut self, table: &Table) -> Result<usize> {
        let count = count_entries(table)?;
        self.meter.charge(count).map(|()| count)
    }

    fn bulk(&mut self, bytes: &[u8]) -> Result<()> {
        self.meter.charge(bytes.len() / BYTES_PER_STEP)?;
        raise(self.out.put(bytes))
    }

    /// Writes a RESP3 number, which is a bulk string in RESP2.
    fn number(&mut self, kind: u8, text: &str) -> Result<()> {
        self.meter.charge(text.len())?;
        if self.out.is_resp3() {
            self.line(kind, text.as_bytes())
        } else {
            raise(self.out.put(text))
        }
    }

    fn verbatim(&mut self, format: &[u8], text: &[u8]) -> Result<()> {
        if !self.out.is_resp3() {
            return self.bulk(text);
        }
        let mut content = b"   :".to_vec();
        let len = format.len().min(3);
        content[..len].copy_from_slice(&format[..len]);
        content.extend_from_slice(text);
        let mark = self.out.mark();
        self.bulk(&content)?;
        self.out.output.tail[mark] = b'=';
        Ok(())
    }

    /// Writes a one-line reply. Line breaks in the text become spaces.
    fn line(&mut self, kind: u8, text: &[u8]) -> Result<()> {
        self.meter.charge(text.len())?;
        raise(self.out.check_size(text.len()))?;
        let tail = &mut self.out.output.tail;
        tail.push(kind);
        tail.extend(text.iter().map(|byte| match byte {
            b'\r' | b'\n' => b' ',
            other => *other,
        }));
        tail.extend_from_slice(b"\r\n");
        Ok(())
    }
}

/// Writing a reply fails only at its size limit.
fn raise(result: RespResult) -> Result<()> {
    result.map_err(|error| exceeded(error.0.trim_start_matches("ERR ").to_owned()))
}

pub(super) fn count_entries(table: &Table) -> Result<usize> {
    let mut count = 0;
    table.for_each(|_: Value, _: Value| {
        count += 1;
        Ok(())
    })?;
    Ok(count)
}

/// The number of entries and the highest key, if all keys of the table are positive integers.
pub(super) fn array_shape(table: &Table, meter: &mut Meter) -> Result<Option<(usize, usize)>> {
    let mut count = 0;
    let mut highest = Some(0);
    table.for_each(|key: Value, _: Value| {
        count += 1;
        let index = key.as_usize().filter(|index| *index > 0);
        highest = highest.zip(index).map(|(high, index)| index.max(high));
        meter.charge(1)
    })?;
    Ok(highest.map(|highest| (count, highest)))
}
