//! Conversion of Redis replies to the API's types.
//!
//! The URL or the caller's client selects the protocol version, so replies in both RESP2 and RESP3
//! are accepted. RESP2 uses an array where RESP3 uses a set or a map.

use bytes::Bytes;
use redis::Value;

use crate::error::RedisFault;
use crate::ownership::owned_cache::KeyExpiry;

type Result<T> = std::result::Result<T, RedisFault>;

fn unexpected<T>(value: &Value) -> Result<T> {
    let mut text = format!("{value:?}");
    text.truncate(text.floor_char_boundary(100));
    Err(RedisFault::UnexpectedReply(text))
}

pub(crate) fn integer(value: Value) -> Result<i64> {
    match value {
        Value::Int(number) => Ok(number),
        Value::Boolean(flag) => Ok(flag.into()),
        Value::BulkString(text) => {
            let number = std::str::from_utf8(&text)
                .ok()
                .and_then(|text| text.parse().ok());
            number.ok_or_else(|| {
                RedisFault::UnexpectedReply(String::from_utf8_lossy(&text).into_owned())
            })
        }
        other => unexpected(&other),
    }
}

/// Parses a key's expiry time, as observed at sequence number `seq`.
pub(crate) fn expiry(value: Value, seq: i64) -> Result<KeyExpiry> {
    let at = integer(value)?;
    Ok(KeyExpiry {
        at: (at >= 0).then_some(at),
        seq,
    })
}

pub(crate) fn count(value: Value) -> Result<usize> {
    Ok(usize::try_from(integer(value)?).unwrap_or_default())
}

pub(crate) fn unsigned(value: Value) -> Result<u64> {
    Ok(u64::try_from(integer(value)?).unwrap_or_default())
}

/// Parses an array of a known length.
pub(crate) fn tuple<const N: usize>(value: Value) -> Result<[Value; N]> {
    (array(value)?.try_into()).or_else(|values| unexpected(&Value::Array(values)))
}

pub(crate) fn flag(value: Value) -> Result<bool> {
    Ok(integer(value)? > 0)
}

pub(crate) fn bulk(value: Value) -> Result<Option<Bytes>> {
    match value {
        Value::Nil => Ok(None),
        Value::BulkString(bytes) => Ok(Some(bytes.into())),
        Value::SimpleString(text) | Value::VerbatimString { text, .. } => Ok(Some(text.into())),
        other => unexpected(&other),
    }
}

pub(crate) fn text(value: Value) -> Result<String> {
    Ok(String::from_utf8_lossy(&bulk(value)?.unwrap_or_default()).into_owned())
}

pub(crate) fn array(value: Value) -> Result<Vec<Value>> {
    match value {
        Value::Array(values) | Value::Set(values) => Ok(values),
        Value::Map(pairs) => Ok(pairs.into_iter().flat_map(<[Value; 2]>::from).collect()),
        other => unexpected(&other),
    }
}

pub(crate) fn bulks(value: Value) -> Result<Vec<Bytes>> {
    array(value)?
        .into_iter()
        .filter_map(|value| bulk(value).transpose())
        .collect()
}

pub(crate) fn pairs(value: Value) -> Result<Vec<(Bytes, Bytes)>> {
    Ok(pair_up(bulks(value)?))
}

/// Parses a reply as pairs of values.
pub(crate) fn value_pairs(value: Value) -> Result<Vec<(Value, Value)>> {
    Ok(pair_up(array(value)?))
}

fn pair_up<T>(values: Vec<T>) -> Vec<(T, T)> {
    let mut values = values.into_iter();
    std::iter::from_fn(|| Some((values.next()?, values.next()?))).collect()
}

/// Parses the key and element of a blocking pop. `None` if the pop timed out.
pub(crate) fn popped(value: Value) -> Result<Option<(Bytes, Bytes)>> {
    if value == Value::Nil {
        return Ok(None);
    }
    Ok(pairs(value)?.pop())
}
