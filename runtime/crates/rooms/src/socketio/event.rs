//! Event format of emitters: a JSON array whose first element is the event name.
//!
//! An event with binary data is framed as a zero byte, the length of the JSON, the JSON, and the
//! binary parts. The JSON refers to the parts through placeholder objects.

use bytes::{Buf as _, Bytes};
use serde::Deserialize;
use serde::ser::{
    Serialize, SerializeMap as _, SerializeSeq as _, SerializeTuple as _, Serializer,
};
use serde_json::Value;

use crate::Emitter;

/// The JSON header of an event with binary data.
#[derive(Deserialize)]
struct BinaryHeader {
    mark: String,
    lengths: Vec<usize>,
    value: Vec<Value>,
}

/// A decoded event from an emitter.
pub(super) struct EmitterEvent {
    pub(super) name: String,
    pub(super) arguments: EventArguments,
}

/// An event's arguments. Serialized as a tuple, because only then does the parser accept several
/// arguments.
pub(super) struct EventArguments {
    values: Vec<Value>,
    /// An object with this key is a placeholder for one of the binary parts.
    placeholder_key: String,
    parts: Vec<Bytes>,
}

impl EmitterEvent {
    /// Parses an event.
    ///
    /// # Errors
    /// A description of why the payload is not a valid event.
    pub(super) fn parse(payload: &Bytes) -> Result<Self, String> {
        let not_an_event = |reason: &dyn std::fmt::Display| {
            format!(
                "the packet is not a Socket.IO event (a JSON array that begins with the event \
                 name): {reason}"
            )
        };
        let (mut values, placeholder_key, parts) = if payload.starts_with(b"\0") {
            parse_binary(payload.slice(1..))
                .ok_or_else(|| not_an_event(&"its binary attachments are malformed"))?
        } else {
            let values = serde_json::from_slice(payload).map_err(|error| not_an_event(&error))?;
            (values, String::new(), Vec::new())
        };
        let Some(Value::String(name)) = values.first().cloned() else {
            return Err(not_an_event(&"it has no name"));
        };
        if Emitter::RESERVED_EVENTS.contains(&&*name) {
            return Err(not_an_event(&format_args!(
                "the name {name:?} is reserved by Socket.IO"
            )));
        }
        values.remove(0);
        Ok(Self {
            name,
            arguments: EventArguments {
                values,
                placeholder_key,
                parts,
            },
        })
    }
}

fn parse_binary(mut payload: Bytes) -> Option<(Vec<Value>, String, Vec<Bytes>)> {
    let length = payload.try_get_u32().ok()? as usize;
    let header = (length <= payload.len()).then(|| payload.split_to(length))?;
    let BinaryHeader {
        mark,
        lengths,
        value,
    } = serde_json::from_slice(&header).ok()?;
    let part = |length| (length <= payload.len()).then(|| payload.split_to(length));
    Some((
        value,
        mark,
        lengths.into_iter().map(part).collect::<Option<_>>()?,
    ))
}

impl Serialize for EventArguments {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut tuple = serializer.serialize_tuple(self.values.len())?;
        self.values
            .iter()
            .try_for_each(|value| tuple.serialize_element(&Argument { value, all: self }))?;
        tuple.end()
    }
}

/// An argument, or a value nested in one.
struct Argument<'a> {
    value: &'a Value,
    all: &'a EventArguments,
}

impl Serialize for Argument<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let Self { value, all } = *self;
        match value {
            Value::Array(values) => {
                let mut list = serializer.serialize_seq(Some(values.len()))?;
                values
                    .iter()
                    .try_for_each(|value| list.serialize_element(&Argument { value, all }))?;
                list.end()
            }
            Value::Object(fields) => {
                let part = fields.get(&all.placeholder_key).and_then(Value::as_u64);
                if let Some(part) = part.and_then(|part| all.parts.get(part as usize)) {
                    return serializer.serialize_bytes(part);
                }
                let mut map = serializer.serialize_map(Some(fields.len()))?;
                fields.iter().try_for_each(|(name, value)| {
                    map.serialize_entry(name, &Argument { value, all })
                })?;
                map.end()
            }
            plain => plain.serialize(serializer),
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn read(payload: &[u8]) -> Result<(String, Value), String> {
        let EmitterEvent { name, arguments } =
            EmitterEvent::parse(&Bytes::copy_from_slice(payload))?;
        // JSON represents bytes as arrays of numbers.
        Ok((name, serde_json::to_value(arguments).unwrap()))
    }

    #[test]
    fn binary_parts_replace_their_placeholders() {
        let header =
            br#"{"mark":"m","lengths":[2,0],"value":["score",{"deep":[{"m":0}],"m ":1},{"m":1}]}"#;
        let framed = [
            &[0],
            &(header.len() as u32).to_be_bytes()[..],
            header,
            &[7, 255],
        ]
        .concat();
        let arguments = json!([{ "deep": [[7, 255]], "m ": 1 }, []]);
        assert_eq!(read(&framed), Ok(("score".to_owned(), arguments)));
        assert_eq!(
            read(br#"["score",{"m":0}]"#),
            Ok(("score".to_owned(), json!([{ "m": 0 }])))
        );
        for cut in [1, 4, 20, framed.len() - 1] {
            assert!(
                read(&framed[..cut])
                    .unwrap_err()
                    .contains("attachments are malformed"),
                "{cut}"
            );
        }
    }

    #[test]
    fn malformed_and_reserved_events_are_rejected() {
        for payload in ["", "7", "[]", "[7]", r#"["disconnect"]"#] {
            assert!(
                read(payload.as_bytes())
                    .unwrap_err()
                    .contains("is not a Socket.IO event"),
                "{payload}"
            );
        }
    }
}
