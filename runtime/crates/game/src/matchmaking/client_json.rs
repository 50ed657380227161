//! The JSON arguments of commands, as game engines write them.
//!
//! Their serializers write every field of a class, have only one type of number, or cannot tell an
//! empty list from an empty map. Misspelled fields are still refused, and results and reservations
//! are passed on unchanged.
//!
//! A parsed value can take over a hundred times the memory of its text, so the text is measured
//! first. Those limits only bound the work: they admit whatever the later, exact checks accept.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::fmt::Display;

use super::grouping::normalize_numbers;
use headcount_cluster::platform::text;
use serde::de::{DeserializeOwned, Error as _, IgnoredAny};
use serde::{Deserialize as _, Deserializer};
use serde_json::{Map, Value};

use crate::actors::ActorError;

/// Longer JSON is refused before it is parsed.
const MAX_JSON_BYTES: usize = 2 << 20;

/// The most that an argument may contain, at all levels of nesting together.
#[derive(Clone, Copy)]
pub(super) struct JsonLimits {
    values: usize,
    fields: usize,
    /// The length of one string, with its escape sequences.
    string_bytes: usize,
}

impl JsonLimits {
    /// Enough for a party of 1,000 players and its attributes.
    pub(super) const TICKET_OR_POOL: Self = Self::for_bytes(8 << 10);

    /// A server also lists its matches, whose ids would fill [`MAX_JSON_BYTES`] first.
    pub(super) const SERVER: Self = Self {
        values: 100_000,
        ..Self::TICKET_OR_POOL
    };

    /// Admits every value whose compact JSON has at most this length.
    pub(super) const fn for_bytes(bytes: usize) -> Self {
        Self {
            values: bytes / "0,".len(),
            fields: bytes / r#""":0,"#.len(),
            string_bytes: bytes * r"\u0041".len(),
        }
    }

    /// Allocates nothing. Invalid syntax is left to the parser.
    fn check(self, what: &str, json: &str) -> Result<(), ActorError> {
        let mut values = 0;
        let mut fields = 0;
        let mut previous = b',';
        let mut rest = json.as_bytes();
        while let Some(&byte) = rest.split_off_first() {
            if byte.is_ascii_whitespace() {
                continue;
            }
            let is_next = matches!(previous, b',' | b'[' | b'{') && !matches!(byte, b']' | b'}');
            values += usize::from(is_next);
            fields += usize::from(byte == b':');
            previous = byte;
            let string_bytes = if byte == b'"' {
                skip_string(&mut rest)
            } else {
                0
            };
            let (limit, unit) = if values > self.values {
                (self.values, "values")
            } else if fields > self.fields {
                (self.fields, "fields")
            } else if string_bytes > self.string_bytes {
                (self.string_bytes, "bytes in one string")
            } else {
                continue;
            };
            return Err(ActorError::invalid(format!(
                "the JSON of {what} is too large: it has more than {limit} {unit}"
            )));
        }
        Ok(())
    }
}

/// Skips the rest of a string after its opening quote, and returns its length.
fn skip_string(rest: &mut &[u8]) -> usize {
    let mut length = 0;
    while length < rest.len() && rest[length] != b'"' {
        length += if rest[length] == b'\\' { 2 } else { 1 };
    }
    *rest = rest.get(length + 1..).unwrap_or_default();
    length
}

/// Parses any value.
pub(super) fn parse(what: &str, json: &str, limits: JsonLimits) -> Result<Value, ActorError> {
    let json = decode(what, json)?;
    limits.check(what, &json)?;
    serde_json::from_str(&json).map_err(|error| invalid(what, &error))
}

/// Checks a value without building it.
pub(super) fn check_syntax(what: &str, json: &str) -> Result<(), ActorError> {
    let checked = serde_json::from_str::<IgnoredAny>(&decode(what, json)?);
    checked.map(drop).map_err(|error| invalid(what, &error))
}

/// Checks the length, and removes a byte order mark and the terminator of a C string.
fn decode<'a>(what: &str, json: &'a str) -> Result<Cow<'a, str>, ActorError> {
    if json.len() > MAX_JSON_BYTES {
        return Err(ActorError::invalid(format!(
            "the JSON of {what} has {} bytes, but the limit is {MAX_JSON_BYTES}",
            json.len()
        )));
    }
    text::decode(json.trim_end_matches('\0').as_bytes()).map_err(|error| invalid(what, &error))
}

/// Parses a struct. Empty fields are unset, whole floats are integers, and a field's name may begin
/// with a capital.
pub(super) fn parse_fields<T: DeserializeOwned>(
    what: &str,
    json: &str,
    limits: JsonLimits,
) -> Result<T, ActorError> {
    let mut value = parse(what, json, limits)?;
    normalize_numbers(&mut value);
    if let Value::Object(written) = value {
        let mut fields = Map::new();
        for (mut name, value) in written.into_iter().filter(|(_, it)| !is_empty(it)) {
            if let Some(first) = name.get_mut(..1) {
                first.make_ascii_lowercase();
            }
            if fields.contains_key(&name) {
                return Err(invalid(what, &format!("duplicate field `{name}`")));
            }
            fields.insert(name, value);
        }
        value = fields.into();
    }
    serde_json::from_value(value).map_err(|error| invalid(what, &error))
}

/// Parses reservations by player. Null means that a player has none.
pub(super) fn parse_reservations(
    json: &str,
    limits: JsonLimits,
) -> Result<BTreeMap<String, Value>, ActorError> {
    let what = "the reservations";
    match parse(what, json, limits)? {
        Value::Object(all) => Ok(all.into_iter().filter(|(_, it)| !it.is_null()).collect()),
        other if is_empty(&other) => Ok(BTreeMap::new()),
        _ => Err(invalid(
            what,
            &"expected an object with a field for each player",
        )),
    }
}

/// Deserializes a measured number as the nearest integer.
pub(super) fn rounded<'de, D: Deserializer<'de>, T: DeserializeOwned>(
    deserializer: D,
) -> Result<T, D::Error> {
    let mut value = Value::deserialize(deserializer)?;
    if value.is_f64() {
        value = value.as_f64().map(f64::round).into();
        normalize_numbers(&mut value);
    }
    serde_json::from_value(value).map_err(D::Error::custom)
}

fn is_empty(value: &Value) -> bool {
    match value {
        Value::Null => true,
        Value::String(text) => text.is_empty(),
        Value::Array(elements) => elements.is_empty(),
        Value::Object(fields) => fields.is_empty(),
        Value::Bool(_) | Value::Number(_) => false,
    }
}

fn invalid(what: &str, error: &impl Display) -> ActorError {
    ActorError::invalid(format!(
        "the JSON of {what} is invalid: {:.400}",
        error.to_string()
    ))
}
