//! The library `cjson`, with the interface and the output of Lua CJSON 2.1.
//!
//! Lua strings are bytes, and the format of numbers and escapes is visible to programs, so this
//! does not use `serde_json`.

use std::cell::Cell;
use std::io::Write as _;

use mlua::{Error, Lua, LuaString, MultiValue, Result, Table, Value};

use super::super::convert::array_shape;
use super::super::limits::{MAX_DEPTH, Meter, check_size, exceeded};
use super::{Library, bad_argument};

thread_local! {
    static SETTINGS: Cell<Settings> = const { Cell::new(Settings::DEFAULT) };
}

/// What the running script has configured.
#[derive(Clone, Copy)]
struct Settings {
    encode_max_depth: usize,
    decode_max_depth: usize,
    precision: usize,
    /// Whether an excessively sparse array is encoded as an object instead of refused.
    converts_sparse: bool,
    /// An array is excessively sparse if its highest index exceeds both `sparse_safe` and
    /// `sparse_ratio` times its number of elements. A ratio of zero allows any array.
    sparse_ratio: usize,
    sparse_safe: usize,
    encode_invalid_numbers: InvalidNumbers,
    decodes_invalid_numbers: bool,
}

/// How infinity and NaN are encoded.
#[derive(Clone, Copy, PartialEq, Eq)]
enum InvalidNumbers {
    Refused,
    Literal,
    Null,
}

impl Settings {
    const DEFAULT: Self = Self {
        encode_max_depth: MAX_DEPTH,
        decode_max_depth: MAX_DEPTH,
        precision: 14,
        converts_sparse: false,
        sparse_ratio: 2,
        sparse_safe: 10,
        encode_invalid_numbers: InvalidNumbers::Refused,
        decodes_invalid_numbers: true,
    };
}

pub(super) fn library(lua: &Lua) -> Result<Table> {
    let table = Library::new(lua)?
        .function("encode", encode)?
        .function("decode", |lua, text| decode(lua, &text))?
        .function("encode_max_depth", |_, depth| {
            configure(|all| set_count(&mut all.encode_max_depth, depth, MAX_DEPTH))
        })?
        .function("decode_max_depth", |_, depth| {
            configure(|all| set_count(&mut all.decode_max_depth, depth, MAX_DEPTH))
        })?
        .function("encode_number_precision", |_, digits| {
            configure(|all| set_count(&mut all.precision, digits, 14))
        })?
        .function("encode_sparse_array", |_, args| encode_sparse_array(args))?
        .function("encode_invalid_numbers", |lua, mode| {
            encode_invalid_numbers(lua, &mode)
        })?
        .function("decode_invalid_numbers", |_, flag| {
            configure(|all| set_flag(&mut all.decodes_invalid_numbers, &flag))
        })?
        .function("encode_keep_buffer", |_, flag| set_flag(&mut true, &flag))?
        .table;
    table.raw_set("null", Value::NULL)?;
    table.raw_set("_NAME", "cjson")?;
    table.raw_set("_VERSION", "2.1.0")?;
    Ok(table)
}

pub(super) fn reset() {
    SETTINGS.set(Settings::DEFAULT);
}

fn configure<T>(change: impl FnOnce(&mut Settings) -> Result<T>) -> Result<T> {
    let mut settings = SETTINGS.get();
    let result = change(&mut settings)?;
    SETTINGS.set(settings);
    Ok(result)
}

/// Sets a number if one is given, to at most `max`, and returns the current one.
fn set_count(setting: &mut usize, given: Option<usize>, max: usize) -> Result<usize> {
    if given == Some(0) {
        return Err(Error::runtime("expected a positive integer"));
    }
    *setting = given.unwrap_or(*setting).min(max);
    Ok(*setting)
}

fn set_flag(setting: &mut bool, given: &Value) -> Result<bool> {
    match given {
        Value::Nil => {}
        Value::Boolean(flag) => *setting = *flag,
        Value::String(word) if word == "on" || word == "off" => *setting = word == "on",
        _ => return Err(Error::runtime("expected a boolean, 'on' or 'off'")),
    }
    Ok(*setting)
}

fn encode_sparse_array(
    (converts, ratio, safe): (Value, Option<usize>, Option<usize>),
) -> Result<(bool, usize, usize)> {
    configure(|all| {
        set_flag(&mut all.converts_sparse, &converts)?;
        all.sparse_ratio = ratio.unwrap_or(all.sparse_ratio);
        all.sparse_safe = safe.unwrap_or(all.sparse_safe);
        Ok((all.converts_sparse, all.sparse_ratio, all.sparse_safe))
    })
}

fn encode_invalid_numbers(lua: &Lua, given: &Value) -> Result<Value> {
    configure(|all| {
        let mode = &mut all.encode_invalid_numbers;
        match given {
            Value::Nil => {}
            Value::String(word) if word == "null" => *mode = InvalidNumbers::Null,
            _ if set_flag(&mut false, given)? => *mode = InvalidNumbers::Literal,
            _ => *mode = InvalidNumbers::Refused,
        }
        match mode {
            InvalidNumbers::Refused => lua.pack(false),
            InvalidNumbers::Literal => lua.pack(true),
            InvalidNumbers::Null => lua.pack("null"),
        }
    })
}

fn encode(lua: &Lua, args: MultiValue) -> Result<LuaString> {
    let [value] = &args.into_vec()[..] else {
        return Err(bad_argument(1, "encode", "expected 1 argument"));
    };
    let mut encoder = Encoder {
        out: Vec::new(),
        settings: SETTINGS.get(),
        meter: Meter::default(),
    };
    encoder.value(value, 0)?;
    lua.create_string(encoder.out)
}

struct Encoder {
    out: Vec<u8>,
    settings: Settings,
    meter: Meter,
}

impl Encoder {
    fn value(&mut self, value: &Value, depth: usize) -> Result<()> {
        self.meter.charge(1)?;
        match value {
            Value::Nil | Value::LightUserData(_) => self.out.extend(b"null"),
            Value::Boolean(flag) => write!(self.out, "{flag}")?,
            Value::Integer(number) => self.number(*number as f64)?,
            Value::Number(number) => self.number(*number)?,
            Value::String(text) => self.string(&text.as_bytes())?,
            Value::Table(table) => self.table(table, depth + 1)?,
            other => return Err(cannot_serialise(other.type_name(), "type not supported")),
        }
        check_size(self.out.len())
    }

    fn table(&mut self, table: &Table, depth: usize) -> Result<()> {
        if depth > self.settings.encode_max_depth {
            return Err(exceeded(format!(
                "Cannot serialise, excessive nesting ({depth})"
            )));
        }
        let close = if let Some(len) = self.array_len(table)? {
            self.out.push(b'[');
            for index in 1..=len {
                self.value(&table.raw_get(index)?, depth)?;
                self.out.push(b',');
            }
            b']'
        } else {
            self.out.push(b'{');
            table.for_each(|key: Value, value: Value| {
                self.key(&key)?;
                self.value(&value, depth)?;
                self.out.push(b',');
                Ok(())
            })?;
            b'}'
        };
        self.out.pop_if(|last| *last == b',');
        self.out.push(close);
        Ok(())
    }

    /// The length, if the table is encoded as an array. An empty table is an object.
    fn array_len(&mut self, table: &Table) -> Result<Option<usize>> {
        let Some((count @ 1.., highest)) = array_shape(table, &mut self.meter)? else {
            return Ok(None);
        };
        let ratio = self.settings.sparse_ratio;
        if ratio == 0 || highest <= count.saturating_mul(ratio).max(self.settings.sparse_safe) {
            Ok(Some(highest))
        } else if self.settings.converts_sparse {
            Ok(None)
        } else {
            Err(cannot_serialise("table", "excessively sparse array"))
        }
    }

    fn key(&mut self, key: &Value) -> Result<()> {
        match key {
            Value::String(text) => self.string(&text.as_bytes())?,
            Value::Integer(_) | Value::Number(_) => {
                self.out.push(b'"');
                self.value(key, 0)?;
                self.out.push(b'"');
            }
            other => {
                let reason = "table key must be a number or string";
                return Err(cannot_serialise(other.type_name(), reason));
            }
        }
        self.out.push(b':');
        Ok(())
    }

    fn string(&mut self, text: &[u8]) -> Result<()> {
        self.out.push(b'"');
        for piece in text.chunks(1024) {
            self.meter.charge(piece.len())?;
            check_size(self.out.len())?;
            for byte in piece {
                match byte {
                    b'"' | b'\\' | b'/' => self.out.extend([b'\\', *byte]),
                    8 => self.out.extend(b"\\b"),
                    b'\t' => self.out.extend(b"\\t"),
                    b'\n' => self.out.extend(b"\\n"),
                    12 => self.out.extend(b"\\f"),
                    b'\r' => self.out.extend(b"\\r"),
                    ..32 | 127 => write!(self.out, "\\u{byte:04x}")?,
                    _ => self.out.push(*byte),
                }
            }
        }
        self.out.push(b'"');
        Ok(())
    }

    fn number(&mut self, number: f64) -> Result<()> {
        let text = match self.settings.encode_invalid_numbers {
            _ if number.is_finite() => format_general(number, self.settings.precision),
            InvalidNumbers::Literal => number.to_string().to_ascii_lowercase(),
            InvalidNumbers::Null => "null".to_owned(),
            InvalidNumbers::Refused => {
                return Err(cannot_serialise("number", "must not be NaN or Inf"));
            }
        };
        self.out.extend(text.bytes());
        Ok(())
    }
}

fn cannot_serialise(type_name: &str, reason: &str) -> Error {
    Error::runtime(format!("Cannot serialise {type_name}: {reason}"))
}

/// Formats a finite number like C's `%.{precision}g`.
fn format_general(number: f64, precision: usize) -> String {
    fn trim_zeros(digits: &str) -> &str {
        if digits.contains('.') {
            digits.trim_end_matches('0').trim_end_matches('.')
        } else {
            digits
        }
    }
    let decimals = precision - 1;
    let scientific = format!("{number:.decimals$e}");
    let (mantissa, exponent) = scientific.split_once('e').unwrap_or_default();
    let exponent: isize = exponent.parse().unwrap_or_default();
    match decimals.checked_add_signed(-exponent) {
        Some(decimals) if exponent >= -4 => trim_zeros(&format!("{number:.decimals$}")).to_owned(),
        _ => format!("{}e{exponent:+03}", trim_zeros(mantissa)),
    }
}

fn decode(lua: &Lua, text: &LuaString) -> Result<Value> {
    let text = text.as_bytes();
    let mut decoder = Decoder {
        lua,
        text: &text,
        at: 0,
        settings: SETTINGS.get(),
        meter: Meter::default(),
    };
    let value = decoder.value(0)?;
    match decoder.peek() {
        None => Ok(value),
        Some(_) => Err(decoder.expected("the end")),
    }
}

struct Decoder<'a> {
    lua: &'a Lua,
    text: &'a [u8],
    at: usize,
    settings: Settings,
    meter: Meter,
}

impl Decoder<'_> {
    fn value(&mut self, depth: usize) -> Result<Value> {
        self.meter.charge(1)?;
        match self.peek() {
            Some(b'"') => self.string().map(Value::String),
            Some(b'[' | b'{') if depth == self.settings.decode_max_depth => Err(exceeded(format!(
                "Found too many nested data structures ({}) at character {}",
                depth + 1,
                self.at + 1
            ))),
            Some(b'[') => self.array(depth + 1).map(Value::Table),
            Some(b'{') => self.object(depth + 1).map(Value::Table),
            _ => self.scalar().ok_or_else(|| self.expected("value")),
        }
    }

    fn array(&mut self, depth: usize) -> Result<Table> {
        let array = self.lua.create_table()?;
        self.at += 1;
        let mut len = 0;
        while !self.skip(b']') {
            if len > 0 && !self.skip(b',') {
                return Err(self.expected("comma or array end"));
            }
            len += 1;
            array.raw_seti(len, self.value(depth)?)?;
        }
        Ok(array)
    }

    fn object(&mut self, depth: usize) -> Result<Table> {
        let object = self.lua.create_table()?;
        self.at += 1;
        let mut is_first = true;
        while !self.skip(b'}') {
            if !std::mem::take(&mut is_first) && !self.skip(b',') {
                return Err(self.expected("comma or object end"));
            }
            if self.peek() != Some(b'"') {
                return Err(self.expected("object key string"));
            }
            let key = self.string()?;
            if !self.skip(b':') {
                return Err(self.expected("colon"));
            }
            object.raw_set(key, self.value(depth)?)?;
        }
        Ok(object)
    }

    /// A number, a boolean or null.
    fn scalar(&mut self) -> Option<Value> {
        let rest = &self.text[self.at..];
        let is_part = |byte: &&u8| byte.is_ascii_alphanumeric() || b"+-.".contains(byte);
        let word = str::from_utf8(&rest[..rest.iter().take_while(is_part).count()]).ok()?;
        let value = match word {
            "true" => Value::Boolean(true),
            "false" => Value::Boolean(false),
            "null" => Value::NULL,
            _ => Value::Number(self.number(word)?),
        };
        self.at += word.len();
        Some(value)
    }

    fn number(&self, word: &str) -> Option<f64> {
        let unsigned = word.strip_prefix('-').unwrap_or(word);
        let is_valid = match unsigned.as_bytes() {
            [b'0', b'0'..=b'9' | b'x' | b'X', ..] => false,
            [b'0'..=b'9', ..] => true,
            [b'.', ..] => return None,
            _ => false,
        };
        if !is_valid && !self.settings.decodes_invalid_numbers {
            return None;
        }
        let Some(("0", hex)) = unsigned.split_once(['x', 'X']) else {
            return word.parse().ok();
        };
        let sign = if word.starts_with('-') { -1.0 } else { 1.0 };
        Some(sign * u64::from_str_radix(hex, 16).ok()? as f64)
    }

    fn string(&mut self) -> Result<LuaString> {
        let mut bytes = Vec::new();
        self.at += 1;
        loop {
            let rest = &self.text[self.at..];
            let Some(plain) = rest.iter().position(|byte| matches!(byte, b'"' | b'\\')) else {
                self.at = self.text.len();
                return Err(self.found("value", "unexpected end of string"));
            };
            self.meter.charge(plain + 1)?;
            bytes.extend_from_slice(&rest[..plain]);
            self.at += plain;
            if rest[plain] == b'"' {
                self.at += 1;
                return self.lua.create_string(bytes);
            }
            let (character, len) = match &rest[plain..] {
                escape @ [_, b'u', ..] => unescape_unicode(escape)
                    .ok_or_else(|| self.found("value", "invalid unicode escape code"))?,
                [_, byte @ (b'"' | b'\\' | b'/'), ..] => (char::from(*byte), 2),
                [_, b'b', ..] => ('\u{8}', 2),
                [_, b't', ..] => ('\t', 2),
                [_, b'n', ..] => ('\n', 2),
                [_, b'f', ..] => ('\u{c}', 2),
                [_, b'r', ..] => ('\r', 2),
                _ => return Err(self.found("value", "invalid escape code")),
            };
            bytes.extend(character.encode_utf8(&mut [0; 4]).bytes());
            self.at += len;
        }
    }

    /// Skips white space, and returns the next byte.
    fn peek(&mut self) -> Option<u8> {
        while let Some(b' ' | b'\t' | b'\n' | b'\r') = self.text.get(self.at) {
            self.at += 1;
        }
        self.text.get(self.at).copied()
    }

    fn skip(&mut self, byte: u8) -> bool {
        let is_next = self.peek() == Some(byte);
        self.at += usize::from(is_next);
        is_next
    }

    fn expected(&self, what: &str) -> Error {
        let token = match self.text.get(self.at) {
            None => "T_END",
            Some(b'{') => "T_OBJ_BEGIN",
            Some(b'}') => "T_OBJ_END",
            Some(b'[') => "T_ARR_BEGIN",
            Some(b']') => "T_ARR_END",
            Some(b'"') => "T_STRING",
            Some(b'0'..=b'9') => "T_NUMBER",
            Some(b':') => "T_COLON",
            Some(b',') => "T_COMMA",
            Some(_) => "invalid token",
        };
        self.found(what, token)
    }

    fn found(&self, expected: &str, found: &str) -> Error {
        let position = self.at + 1;
        Error::runtime(format!(
            "Expected {expected} but found {found} at character {position}"
        ))
    }
}

/// Decodes `\uXXXX`, or two of them that form a surrogate pair. Returns the length of the input too.
fn unescape_unicode(text: &[u8]) -> Option<(char, usize)> {
    let units = text.as_chunks::<6>().0.iter().map_while(|escape| {
        let mut digits = escape.strip_prefix(b"\\u")?.iter();
        digits.try_fold(0, |unit: u16, digit| {
            Some(unit << 4 | char::from(*digit).to_digit(16)? as u16)
        })
    });
    let character = char::decode_utf16(units).next()?.ok()?;
    Some((character, 6 * character.len_utf16()))
}
