//! Conversion between replies and Lua values, by Redis's rules.

use headcount_presence::internal::Score;
use mlua::{Error, Lua, LuaString, Result, Table, Value};

use super::limits::{MAX_DEPTH, Meter, exceeded};
use crate::server::resp::error::RespResult;
use crate::server::resp::replies::{Protocol, ReplyWriter};

/// Copying this many bytes takes about as long as converting one value.
const BYTES_PER_STEP: usize = 64;

/// Converts the reply of a command, which this node has encoded, into a Lua value.
pub(super) fn reply_to_lua(lua: &Lua, reply: &[u8]) -> Result<Value> {
    ReplyReader {
        lua,
        rest: reply,
        meter: Meter::default(),
    }
    .value()
}

struct ReplyReader<'a> {
    lua: &'a Lua,
    rest: &'a [u8],
    meter: Meter,
}

impl<'a> ReplyReader<'a> {
    fn value(&mut self) -> Result<Value> {
        self.meter.charge(1)?;
        let (kind, line) = self.line().ok_or_else(malformed)?;
        match (kind, line) {
            (b':', _) => parse(line).map(Value::Integer),
            (b'$' | b'*', b"-1") => Ok(Value::Boolean(false)),
            (b'$', _) => {
                let bytes = self.bulk(line)?;
                self.lua.create_string(bytes).map(Value::String)
            }
            (b'+', _) => self.tagged("ok", LuaString::wrap(line)),
            (b'-', _) => self.tagged("err", LuaString::wrap(line)),
            (b'*', _) => {
                let len = parse(line)?;
                let array = self.lua.create_table_with_capacity(len, 0)?;
                for index in 1..=len {
                    array.raw_seti(index, self.value()?)?;
                }
                Ok(Value::Table(array))
            }
            (b'_', _) => Ok(Value::Nil),
            (b',', _) => self.tagged("double", parse::<f64>(line)?),
            (b'%' | b'~', _) => {
                let is_map = kind == b'%';
                let entries = self.lua.create_table()?;
                for _ in 0..parse::<usize>(line)? {
                    let key = self.value()?;
                    let value = if is_map {
                        self.value()?
                    } else {
                        Value::Boolean(true)
                    };
                    entries.raw_set(key, value)?;
                }
                self.tagged(if is_map { "map" } else { "set" }, entries)
            }
            (b'=', _) => {
                let text = self.bulk(line)?;
                let (format, text) = text.split_at_checked(4).ok_or_else(malformed)?;
                let fields = [("format", &format[..3]), ("string", text)];
                let fields = fields.map(|(name, bytes)| (name, LuaString::wrap(bytes)));
                self.tagged("verbatim_string", self.lua.create_table_from(fields)?)
            }
            _ => Err(malformed()),
        }
    }

    /// The type byte and the rest of the next line.
    fn line(&mut self) -> Option<(u8, &'a [u8])> {
        let end = self.rest.iter().position(|byte| *byte == b'\r')?;
        let line = self.rest.split_off(..end + 2)?;
        Some((line[0], line.get(1..end)?))
    }

    fn bulk(&mut self, header: &[u8]) -> Result<&'a [u8]> {
        let len: usize = parse(header)?;
        let bytes = self.rest.split_off(..len + 2).ok_or_else(malformed)?;
        Ok(&bytes[..len])
    }

    fn tagged(&self, tag: &str, value: impl mlua::IntoLua) -> Result<Value> {
        self.lua.create_table_from([(tag, value)]).map(Value::Table)
    }
}

fn parse<T: std::str::FromStr>(text: &[u8]) -> Result<T> {
    let number = str::from_utf8(text).ok().and_then(|text| text.parse().ok());
    number.ok_or_else(malformed)
}

fn malformed() -> Error {
    Error::runtime("the command's reply cannot be converted to a Lua value")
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
