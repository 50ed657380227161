//! The JSON arguments of commands, as game engines write them.
//!
//! Their serializers write every field of a class, have only one type of number, or cannot tell an
//! empty list from an empty map. Misspelled fields are still refused, and results and reservations
//! are passed on unchanged.

use std::collections::BTreeMap;
use std::fmt::Display;

use super::grouping::normalize_numbers;
use serde::de::{DeserializeOwned, Error as _};
use serde::{Deserialize as _, Deserializer};
use serde_json::{Map, Value};

use crate::actors::ActorError;

/// Longer JSON is refused before it is parsed.
const MAX_JSON_BYTES: usize = 2 << 20;

/// Parses any value. It may have a byte order mark, and the terminator of a C string.
pub(super) fn parse(what: &str, json: &str) -> Result<Value, ActorError> {
    if json.len() > MAX_JSON_BYTES {
        return Err(ActorError::invalid(format!(
            "the JSON of {what} has {} bytes, but the limit is {MAX_JSON_BYTES}",
            json.len()
        )));
    }
    let json = json.trim_start_matches('\u{feff}').trim_end_matches('\0');
    serde_json::from_str(json).map_err(|error| invalid(what, &error))
}

/// Parses a struct. Empty fields are unset, whole floats are integers, and a field's name may begin
/// with a capital.
pub(super) fn parse_fields<T: DeserializeOwned>(what: &str, json: &str) -> Result<T, ActorError> {
    let mut value = parse(what, json)?;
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
pub(super) fn parse_reservations(json: &str) -> Result<BTreeMap<String, Value>, ActorError> {
    let what = "the reservations";
    match parse(what, json)? {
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
