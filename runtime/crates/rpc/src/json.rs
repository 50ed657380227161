//! JSON encoding of snapshots, messages, replies and events.
//!
//! `serde_json` writes a non-finite float as `null`, which an `Option` would read back as `None`.
//! Such a value is rejected here instead.

use serde::{Serialize, Serializer, ser};

const NON_FINITE: &str = "it contains a float that is infinite or NaN";

/// Appends the JSON of a value.
pub fn append(json: &mut Vec<u8>, value: &impl Serialize) -> Result<(), String> {
    let start = json.len();
    serde_json::to_writer(&mut *json, value).map_err(|error| error.to_string())?;
    if json[start..].windows(4).any(|bytes| bytes == b"null") {
        measure(value)?;
    }
    Ok(())
}

/// Returns the JSON of a value.
pub fn encode(value: &impl Serialize) -> Result<Vec<u8>, String> {
    let mut json = Vec::with_capacity(128);
    append(&mut json, value).map(|()| json)
}

/// Converts a value to a JSON tree.
pub fn to_value(value: &impl Serialize) -> Result<serde_json::Value, String> {
    measure(value)?;
    serde_json::to_value(value).map_err(|error| error.to_string())
}

/// Encodes one of headcount's own records.
pub fn record(value: &impl Serialize) -> String {
    serde_json::to_string(value).expect("a record has only strings as keys")
}

/// Returns the bytes of a value's strings and numbers, without encoding it. Fails only for a
/// non-finite float.
pub fn measure(value: &impl Serialize) -> Result<usize, String> {
    let mut measure = Measure::default();
    // A message to a local actor is not encoded, so it may have parts that refuse serialization.
    drop(value.serialize(&mut measure));
    if measure.has_non_finite {
        return Err(NON_FINITE.to_owned());
    }
    Ok(measure.bytes)
}

#[derive(Default)]
struct Measure {
    bytes: usize,
    has_non_finite: bool,
}

type Measured<T = ()> = Result<T, serde_json::Error>;

/// Defines serializer methods that add the size of their last argument.
macro_rules! scalars {
    ($($method:ident($($ignored:ty,)* => $type:ty);)*) => {$(
        fn $method(self, $(_: $ignored,)* _: $type) -> Measured {
            self.bytes += size_of::<$type>();
            Ok(())
        }
    )*};
}

/// Defines serializer methods that measure their last argument.
macro_rules! wrappers {
    ($($method:ident($($ignored:ty),*);)*) => {$(
        fn $method<T: Serialize + ?Sized>(self, $(_: $ignored,)* value: &T) -> Measured {
            value.serialize(self)
        }
    )*};
}

/// Defines the serializer methods that begin a compound value.
macro_rules! compounds {
    ($($method:ident($($ignored:ty),*) -> $type:ident;)*) => {$(
        type $type = Self;

        fn $method(self, $(_: $ignored),*) -> Measured<Self> {
            Ok(self)
        }
    )*};
}

/// Implements the traits that serialize the parts of a compound value.
macro_rules! parts {
    ($($trait:ident { $($method:ident($($ignored:ty)?))* })*) => {$(
        impl ser::$trait for &mut Measure {
            type Ok = ();
            type Error = serde_json::Error;

            $(fn $method<T: Serialize + ?Sized>(&mut self, $(_: $ignored,)? part: &T) -> Measured {
                self.bytes += 1;
                part.serialize(&mut **self)
            })*

            fn end(self) -> Measured {
                Ok(())
            }
        }
    )*};
}

impl Serializer for &mut Measure {
    type Ok = ();
    type Error = serde_json::Error;

    scalars! {
        serialize_bool(=> bool);
        serialize_char(=> char);
        serialize_i8(=> i8);
        serialize_i16(=> i16);
        serialize_i32(=> i32);
        serialize_i64(=> i64);
        serialize_i128(=> i128);
        serialize_u8(=> u8);
        serialize_u16(=> u16);
        serialize_u32(=> u32);
        serialize_u64(=> u64);
        serialize_u128(=> u128);
        serialize_unit_struct(=> &'static str);
        serialize_unit_variant(&'static str, u32, => &'static str);
    }

    wrappers! {
        serialize_some();
        serialize_newtype_struct(&'static str);
        serialize_newtype_variant(&'static str, u32, &'static str);
    }

    compounds! {
        serialize_seq(Option<usize>) -> SerializeSeq;
        serialize_map(Option<usize>) -> SerializeMap;
        serialize_tuple(usize) -> SerializeTuple;
        serialize_struct(&'static str, usize) -> SerializeStruct;
        serialize_tuple_struct(&'static str, usize) -> SerializeTupleStruct;
        serialize_tuple_variant(&'static str, u32, &'static str, usize) -> SerializeTupleVariant;
        serialize_struct_variant(&'static str, u32, &'static str, usize) -> SerializeStructVariant;
    }

    fn serialize_f32(self, value: f32) -> Measured {
        self.serialize_f64(value.into())
    }

    fn serialize_f64(self, value: f64) -> Measured {
        self.has_non_finite |= !value.is_finite();
        self.serialize_u64(0)
    }

    fn serialize_str(self, value: &str) -> Measured {
        self.serialize_bytes(value.as_bytes())
    }

    fn serialize_bytes(self, value: &[u8]) -> Measured {
        self.bytes += value.len();
        Ok(())
    }

    fn serialize_none(self) -> Measured {
        Ok(())
    }

    fn serialize_unit(self) -> Measured {
        Ok(())
    }
}

parts! {
    SerializeSeq { serialize_element() }
    SerializeMap { serialize_key() serialize_value() }
    SerializeTuple { serialize_element() }
    SerializeStruct { serialize_field(&'static str) }
    SerializeTupleStruct { serialize_field() }
    SerializeTupleVariant { serialize_field() }
    SerializeStructVariant { serialize_field(&'static str) }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    #[test]
    fn floats_come_back_unchanged() {
        for step in 1..10_000 {
            let value = f64::from(step).sqrt() / 7.0;
            let decoded: f64 = serde_json::from_slice(&encode(&value).unwrap()).unwrap();
            assert_eq!(decoded.to_bits(), value.to_bits());
        }
    }

    #[test]
    fn a_non_finite_float_is_an_error_at_any_depth() {
        #[derive(Serialize)]
        enum Nested {
            Fields { speed: Option<f32> },
        }

        let nested = |speed| BTreeMap::from([("ball", vec![(1, Nested::Fields { speed })])]);
        for speed in [f32::NAN, f32::INFINITY, f32::NEG_INFINITY] {
            assert_eq!(encode(&nested(Some(speed))), Err(NON_FINITE.to_owned()));
        }
        assert!(encode(&nested(None)).is_ok() && encode(&nested(Some(1.5))).is_ok());
    }
}
