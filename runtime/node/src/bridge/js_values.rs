//! Conversion of values to and from JavaScript: strings, numbers, bytes and lists.

use std::borrow::Cow;
use std::ops::Deref;
use std::time::Duration;

use bytes::Bytes;
use encoding_rs::UTF_8;
use headcount::Error;
use napi::bindgen_prelude::{
    Buffer, FromNapiValue, Null, ToNapiValue, TypeName, Uint8Array, ValidateNapiValue,
};
use napi::{Status, ValueType, sys};

/// The size of the inline string buffer, in bytes. Most keys and values fit, and so need no
/// allocation.
pub(crate) const INLINE_BYTES: usize = 128;

/// A JavaScript string, number or byte array, converted to the bytes that are stored.
pub(crate) struct Data(Storage);

enum Storage {
    Inline([u8; INLINE_BYTES], usize),
    Heap(Vec<u8>),
}

impl Deref for Data {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        match &self.0 {
            Storage::Inline(bytes, length) => &bytes[..*length],
            Storage::Heap(bytes) => bytes,
        }
    }
}

impl From<Data> for Bytes {
    fn from(data: Data) -> Self {
        match data.0 {
            Storage::Inline(bytes, length) => Self::copy_from_slice(&bytes[..length]),
            Storage::Heap(bytes) => bytes.into(),
        }
    }
}

impl TypeName for Data {
    fn type_name() -> &'static str {
        "string | number | Uint8Array"
    }

    fn value_type() -> ValueType {
        ValueType::Unknown
    }
}

impl ValidateNapiValue for Data {}

impl FromNapiValue for Data {
    #[inline]
    unsafe fn from_napi_value(env: sys::napi_env, value: sys::napi_value) -> napi::Result<Self> {
        let mut buffer = [0; INLINE_BYTES];
        // SAFETY: Node passes a valid `env` and `value`.
        if let Some(length) = unsafe { read_inline(env, value, &mut buffer) } {
            return Ok(Self(Storage::Inline(buffer, length)));
        }
        // SAFETY: as above.
        unsafe { Self::convert_slow(env, value) }
    }
}

/// Copies a short string into `buffer` and returns its length. Returns `None` for a longer string
/// or another type. `env` and `value` must belong to a call that has not returned.
#[inline]
pub(crate) unsafe fn read_inline(
    env: sys::napi_env,
    value: sys::napi_value,
    buffer: &mut [u8; INLINE_BYTES],
) -> Option<usize> {
    let mut length = 0;
    // SAFETY: Node writes at most `INLINE_BYTES` bytes, including the terminating zero.
    let status = unsafe {
        sys::napi_get_value_string_utf8(
            env,
            value,
            buffer.as_mut_ptr().cast(),
            INLINE_BYTES,
            &raw mut length,
        )
    };
    // Node truncates at a character boundary, so a truncated string may leave up to three bytes
    // unused.
    (status == sys::Status::napi_ok && length < INLINE_BYTES - 4).then_some(length)
}

impl Data {
    #[cold]
    unsafe fn convert_slow(env: sys::napi_env, value: sys::napi_value) -> napi::Result<Self> {
        let mut kind = 0;
        // SAFETY: Node passes a valid `env` and `value`, and each conversion checks the type again.
        unsafe {
            sys::napi_typeof(env, value, &raw mut kind);
            let bytes = match ValueType::from(kind) {
                ValueType::String => String::from_napi_value(env, value)?.into_bytes(),
                ValueType::Number => {
                    let mut text = std::ptr::null_mut();
                    sys::napi_coerce_to_string(env, value, &raw mut text);
                    String::from_napi_value(env, text)?.into_bytes()
                }
                kind => match Uint8Array::from_napi_value(env, value) {
                    Ok(bytes) => bytes.to_vec(),
                    Err(_) => return Err(invalid_type_error(kind)),
                },
            };
            Ok(Self(Storage::Heap(bytes)))
        }
    }
}

fn invalid_type_error(kind: ValueType) -> napi::Error {
    let given = format!("{kind:?}").to_lowercase();
    let message = format!(
        "a key or value must be a string, a number or a Uint8Array, but got {given}; use \
         JSON.stringify to store other values"
    );
    napi::Error::new(Status::InvalidArg, message)
}

/// A value returned to JavaScript.
#[derive(Debug, Clone)]
pub(crate) enum ReturnValue {
    Null,
    /// `undefined`: the result is delivered later, or there is none.
    Undefined,
    Bool(bool),
    Number(f64),
    Text(String),
    /// A string in which invalid UTF-8 is replaced.
    LossyText(Bytes),
    Buffer(Bytes),
    List(Vec<ReturnValue>),
}

impl ReturnValue {
    /// Converts stored bytes to a buffer if `is_raw`, otherwise lossily to a string.
    pub(crate) fn from_bytes(bytes: &[u8], is_raw: bool) -> Self {
        if is_raw {
            Self::Buffer(Bytes::copy_from_slice(bytes))
        } else {
            Self::Text(decode_lossily(bytes).into_owned())
        }
    }

    /// The approximate size in memory.
    pub(crate) fn memory_size(&self) -> usize {
        size_of::<Self>()
            + match self {
                Self::Null | Self::Undefined | Self::Bool(_) | Self::Number(_) => 0,
                Self::Text(text) => text.len(),
                Self::LossyText(bytes) | Self::Buffer(bytes) => bytes.len(),
                Self::List(values) => values.iter().map(Self::memory_size).sum(),
            }
    }
}

impl TypeName for ReturnValue {
    fn type_name() -> &'static str {
        "unknown"
    }

    fn value_type() -> ValueType {
        ValueType::Unknown
    }
}

impl ToNapiValue for ReturnValue {
    unsafe fn to_napi_value(env: sys::napi_env, value: Self) -> napi::Result<sys::napi_value> {
        // SAFETY: `env` is the caller's.
        unsafe {
            match value {
                Self::Null => Null::to_napi_value(env, Null),
                Self::Undefined => <()>::to_napi_value(env, ()),
                Self::Bool(flag) => bool::to_napi_value(env, flag),
                Self::Number(number) => f64::to_napi_value(env, number),
                Self::Text(text) => String::to_napi_value(env, text),
                Self::LossyText(bytes) => <&str>::to_napi_value(env, &decode_lossily(&bytes)),
                Self::Buffer(bytes) => Buffer::to_napi_value(env, Vec::from(bytes).into()),
                Self::List(values) => Vec::to_napi_value(env, values),
            }
        }
    }
}

/// Like `String::from_utf8_lossy`, which takes several times as long for a kilobyte of valid text.
fn decode_lossily(bytes: &[u8]) -> Cow<'_, str> {
    UTF_8.decode_without_bom_handling(bytes).0
}

/// Serializes a result. That cannot fail, because all its maps have strings as keys.
pub(crate) fn to_json(value: &impl serde::Serialize) -> String {
    serde_json::to_string(value).unwrap_or_default()
}

/// Bytes within a JSON result: a string if they are valid UTF-8, and otherwise a list of numbers.
pub(crate) struct BytesJson<'a>(pub(crate) &'a [u8]);

impl serde::Serialize for BytesJson<'_> {
    fn serialize<S: serde::Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        match str::from_utf8(self.0) {
            Ok(text) => to.serialize_str(text),
            Err(_) => to.collect_seq(self.0),
        }
    }
}

/// An error for JavaScript. Its code is the prefix of the corresponding Redis error.
pub(crate) type CodedError = napi::Error<String>;

pub(crate) fn command_error(error: &Error) -> CodedError {
    if *error == Error::Closed {
        return closed_error(error);
    }
    if let Error::Backend { message, .. } = error {
        return CodedError::new("BACKEND".to_owned(), message.clone());
    }
    let text = error.to_string();
    let word = text.split(' ').next().unwrap_or_default();
    let is_code = word.len() > 2 && word.bytes().all(|byte| byte.is_ascii_uppercase());
    CodedError::new(if is_code { word } else { "ERR" }.to_owned(), text)
}

/// The error for a node that has left or does not exist.
pub(crate) fn closed_error(message: impl ToString) -> CodedError {
    CodedError::new("CLOSED".to_owned(), message.to_string())
}

/// The error for a call that needs a cluster. JavaScript refuses most of them first, with the alternative.
pub(crate) fn unsupported_error() -> CodedError {
    let message = "this call needs a cluster, but the node's backend is Redis";
    CodedError::new("UNSUPPORTED".to_owned(), message.to_owned())
}

/// Converts a timeout. Negative values and `NaN` become zero.
pub(crate) fn timeout_from_millis(milliseconds: f64) -> Duration {
    Duration::try_from_secs_f64((milliseconds / 1000.0).clamp(0.0, 1e9)).unwrap_or_default()
}
