//! Binary serialization. This is the only module that uses bincode.
//!
//! A message is one version byte followed by the value, encoded with bincode's variable-length
//! integers. Decoding accepts untrusted input: it never panics, and allocations are bounded in
//! advance, in proportion to the input length. Trailing bytes are an error, so that a message is
//! unambiguous. bincode is unmaintained (RUSTSEC-2025-0141); replacing it means replacing this file
//! and raising the version.

use bincode::BorrowDecode as _;
use bincode::config::{Config, Configuration, Limit, LittleEndian, Varint};
use bincode::de::read::{BorrowReader, Reader};
use bincode::de::{Decoder as _, DecoderImpl};
use bincode::error::DecodeError;
use bincode::serde::BorrowCompat;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::primitives::limits::{MAX_DECODED_BYTES, MAX_MESSAGE_BYTES};

/// The version that this build writes and reads.
pub const CODEC_VERSION: u8 = 1;

/// How many bytes of memory one byte of input can stand for: a `u128` of zero takes one byte.
const MAX_EXPANSION: usize = 16;

/// Added to the length of an input, so that a truncated value is reported as such.
const SLACK_BYTES: usize = 4 << 10;

const DECODING: Configuration<LittleEndian, Varint, Limit<MAX_DECODED_BYTES>> =
    bincode::config::standard().with_limit();

/// Encodes a value.
///
/// # Panics
/// When the value's `Serialize` fails, which derived implementations over plain data do not.
pub fn encode<T: Serialize + ?Sized>(value: &T) -> Vec<u8> {
    let mut buffer = Vec::with_capacity(64);
    encode_into(value, &mut buffer);
    buffer
}

/// Encodes a value of a user-defined type, for [`decode_user`].
///
/// Integers have a fixed width. With variable-length integers, a reader that expects a `u64` would
/// decode the literal `4`, an `i32`, as 8. With fixed widths it gets an error.
///
/// # Errors
/// [`CodecError::Unencodable`] if the value's `Serialize` fails or requires a self-describing
/// format.
pub fn encode_user<T: Serialize + ?Sized>(value: &T) -> Result<Vec<u8>, CodecError> {
    let mut buffer = Vec::with_capacity(64);
    buffer.push(CODEC_VERSION);
    let config = bincode::config::standard().with_fixed_int_encoding();
    bincode::serde::encode_into_std_write(value, &mut buffer, config).map_err(|error| {
        CodecError::Unencodable {
            reason: error.to_string(),
        }
    })?;
    Ok(buffer)
}

/// Appends a value's encoding to `buffer`.
///
/// # Panics
/// When the value's `Serialize` fails, which derived implementations over plain data do not.
pub fn encode_into<T: Serialize + ?Sized>(value: &T, buffer: &mut Vec<u8>) {
    buffer.push(CODEC_VERSION);
    append(value, buffer);
}

/// Appends a value's encoding to `buffer` without a version byte, for values inside a message that
/// has one.
///
/// # Panics
/// As [`encode_into`].
pub fn append<T: Serialize + ?Sized>(value: &T, buffer: &mut Vec<u8>) {
    bincode::serde::encode_into_std_write(value, buffer, bincode::config::standard())
        .expect("serialising our wire types into a growable buffer cannot fail");
}

/// Decodes a value written by [`append`] from the front of `input`, and advances `input`. The value
/// may borrow from it. The size limit applies to the value, and any number of others may follow.
///
/// # Errors
/// [`CodecError::Malformed`], also for a value beyond the size limit. `input` is then unchanged.
pub fn decode_next<'a, T: Deserialize<'a>>(input: &mut &'a [u8]) -> Result<T, CodecError> {
    let front = &input[..input.len().min(MAX_MESSAGE_BYTES)];
    let (value, read) = decode_front(front, DECODING)?;
    *input = &input[read..];
    Ok(value)
}

/// Decodes a value written by [`encode`] from the front of `input`, and advances `input`. Other
/// data may follow.
///
/// # Errors
/// As [`decode_next`], and [`CodecError::Version`], [`CodecError::Empty`]; `input` is then
/// unchanged.
pub fn decode_next_versioned<'a, T: Deserialize<'a>>(
    input: &mut &'a [u8],
) -> Result<T, CodecError> {
    let (&version, mut body) = input.split_first().ok_or(CodecError::Empty)?;
    if version != CODEC_VERSION {
        return Err(CodecError::Version { found: version });
    }
    let value = decode_next(&mut body)?;
    *input = body;
    Ok(value)
}

/// Decodes a value that fills `bytes` exactly.
///
/// # Errors
/// [`CodecError`] for anything that [`encode`] of the same version did not write; nothing is kept
/// of it.
pub fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, CodecError> {
    decode_whole(bytes, DECODING)
}

/// Decodes a value of a user-defined type that fills `bytes` exactly.
///
/// # Errors
/// [`CodecError`] for anything that [`encode_user`] of the same version did not write, and for most
/// values of another type.
pub fn decode_user<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, CodecError> {
    decode_whole(bytes, DECODING.with_fixed_int_encoding())
}

fn decode_whole<T: DeserializeOwned>(bytes: &[u8], config: impl Config) -> Result<T, CodecError> {
    if bytes.len() > MAX_MESSAGE_BYTES {
        return Err(CodecError::TooLong { bytes: bytes.len() });
    }
    let (&version, body) = bytes.split_first().ok_or(CodecError::Empty)?;
    if version != CODEC_VERSION {
        return Err(CodecError::Version { found: version });
    }
    let (value, read) = decode_front(body, config)?;
    if read != body.len() {
        return Err(CodecError::Trailing {
            bytes: body.len() - read,
        });
    }
    Ok(value)
}

/// Returns the first value, and its encoded length.
fn decode_front<'a, T: Deserialize<'a>>(
    bytes: &'a [u8],
    config: impl Config,
) -> Result<(T, usize), CodecError> {
    // bincode allocates a string before it reads it, and its limit is a constant. Claiming the
    // excess in advance lowers that limit to what this input can need.
    let allowed = (bytes.len() + SLACK_BYTES) * MAX_EXPANSION;
    let mut decoder = DecoderImpl::new(Unread(bytes), config, ());
    let malformed = |error: DecodeError| CodecError::Malformed {
        reason: error.to_string(),
    };
    decoder
        .claim_bytes_read(MAX_DECODED_BYTES.saturating_sub(allowed))
        .map_err(malformed)?;
    let BorrowCompat(value) = BorrowCompat::borrow_decode(&mut decoder).map_err(malformed)?;
    Ok((value, bytes.len() - decoder.reader().0.len()))
}

/// The rest of an input. bincode's own reader does not reveal how much is left.
struct Unread<'a>(&'a [u8]);

impl<'a> BorrowReader<'a> for Unread<'a> {
    #[inline]
    fn take_bytes(&mut self, length: usize) -> Result<&'a [u8], DecodeError> {
        let Some((taken, rest)) = self.0.split_at_checked(length) else {
            let additional = length - self.0.len();
            return Err(DecodeError::UnexpectedEnd { additional });
        };
        self.0 = rest;
        Ok(taken)
    }
}

impl Reader for Unread<'_> {
    #[inline]
    fn read(&mut self, into: &mut [u8]) -> Result<(), DecodeError> {
        into.copy_from_slice(self.take_bytes(into.len())?);
        Ok(())
    }

    #[inline]
    fn peek_read(&mut self, length: usize) -> Option<&[u8]> {
        self.0.get(..length)
    }

    #[inline]
    fn consume(&mut self, length: usize) {
        self.0 = &self.0[length.min(self.0.len())..];
    }
}

/// An encoding or decoding error.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum CodecError {
    /// The input is empty: it lacks even the version byte.
    #[error("the message is empty")]
    Empty,
    /// Written by a version that this build does not read.
    #[error("the message has codec version {found}; this build reads version {CODEC_VERSION}")]
    Version {
        /// The version byte.
        found: u8,
    },
    /// The message exceeds the size limit.
    #[error("the message has {bytes} bytes; the limit MAX_MESSAGE_BYTES is {MAX_MESSAGE_BYTES}")]
    TooLong {
        /// The message's length in bytes.
        bytes: usize,
    },
    /// The input is not a valid encoding of the expected type.
    #[error("the message is malformed: {reason}")]
    Malformed {
        /// The decoder's error message.
        reason: String,
    },
    /// The value cannot be encoded.
    #[error("the value cannot be encoded: {reason}")]
    Unencodable {
        /// The encoder's error message.
        reason: String,
    },
    /// The value ended before the message did.
    #[error("the message has {bytes} trailing bytes")]
    Trailing {
        /// The number of trailing bytes.
        bytes: usize,
    },
}

impl CodecError {
    /// Creates the error for a value that decodes correctly but is semantically invalid.
    pub fn malformed(reason: &str) -> Self {
        Self::Malformed {
            reason: reason.to_owned(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use cluster_harness::damage::damage;
    use proptest::prelude::*;

    #[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
    enum Sample {
        Numbers(Vec<u64>),
        Text { name: String, body: Vec<u8> },
        Nothing,
    }

    #[test]
    fn values_round_trip() {
        for sample in [
            Sample::Numbers(vec![0, 250, 251, u64::MAX]),
            Sample::Text {
                name: "lobby".into(),
                body: vec![1; 10_000],
            },
            Sample::Nothing,
        ] {
            assert_eq!(decode::<Sample>(&encode(&sample)).unwrap(), sample);
        }
    }

    #[test]
    fn an_integer_of_another_type_is_the_same_number_or_an_error() {
        let four = encode_user(&4).unwrap();
        assert_eq!(decode_user::<i32>(&four), Ok(4));
        assert_eq!(decode_user::<u32>(&four), Ok(4));
        assert!(matches!(
            decode_user::<u64>(&four),
            Err(CodecError::Malformed { .. })
        ));
        assert_eq!(
            decode_user::<u8>(&four),
            Err(CodecError::Trailing { bytes: 3 })
        );
        let many = vec![Sample::Numbers(vec![7; 1_000]); 300];
        assert_eq!(
            decode_user::<Vec<Sample>>(&encode_user(&many).unwrap()),
            Ok(many)
        );
    }

    #[test]
    fn another_version_and_trailing_bytes_have_specific_errors() {
        let mut bytes = encode(&Sample::Nothing);
        bytes.push(9);
        assert_eq!(
            decode::<Sample>(&bytes),
            Err(CodecError::Trailing { bytes: 1 })
        );
        bytes[0] = 7;
        assert_eq!(
            decode::<Sample>(&bytes),
            Err(CodecError::Version { found: 7 })
        );
        assert_eq!(decode::<Sample>(&[]), Err(CodecError::Empty));
    }

    #[test]
    #[ignore = "slow"]
    fn a_message_is_accepted_at_the_limit_and_refused_one_byte_past_it() {
        let fits = encode(&vec![7_u8; MAX_MESSAGE_BYTES - 6]);
        assert_eq!(fits.len(), MAX_MESSAGE_BYTES);
        assert!(decode::<Vec<u8>>(&fits).is_ok());
        let over = encode(&vec![7_u8; MAX_MESSAGE_BYTES - 5]);
        assert!(matches!(
            decode::<Vec<u8>>(&over),
            Err(CodecError::TooLong { .. })
        ));
    }

    #[test]
    fn the_limit_applies_to_each_value_of_a_sequence() {
        let [fits, over] = [5, 4].map(|less| "x".repeat(MAX_MESSAGE_BYTES - less));
        let mut bytes = Vec::new();
        append(&fits, &mut bytes);
        append(&over, &mut bytes);
        let mut input = &bytes[..];
        assert!(decode_next::<&str>(&mut input).is_ok_and(|value| value == fits));
        assert_eq!(input.len(), MAX_MESSAGE_BYTES + 1);
        assert!(decode_next::<&str>(&mut input).is_err());
    }

    #[test]
    fn a_claimed_length_beyond_the_input_is_refused() {
        let mut bytes = vec![CODEC_VERSION, 253];
        bytes.extend(u64::MAX.to_le_bytes());
        assert!(matches!(
            decode::<Vec<u8>>(&bytes),
            Err(CodecError::Malformed { .. })
        ));
        assert!(matches!(
            decode::<String>(&bytes),
            Err(CodecError::Malformed { .. })
        ));
    }

    #[test]
    fn a_short_input_cannot_reserve_memory_for_a_long_string() {
        let mut bytes = Vec::new();
        append(&(128_u32 << 20), &mut bytes);
        let used = allocation_counter::measure(|| {
            assert!(decode_next::<String>(&mut &bytes[..]).is_err());
        });
        assert!(used.bytes_max < 1 << 10, "{used:?}");
    }

    #[test]
    fn the_values_that_grow_most_when_decoded_are_accepted() {
        let zeros = vec![0_u128; 20_000];
        let bytes = encode(&zeros);
        assert_eq!(decode_next_versioned(&mut &bytes[..]).as_ref(), Ok(&zeros));
        assert_eq!(decode(&bytes), Ok(zeros));
    }

    proptest! {
        #[test]
        fn both_decoders_read_a_damaged_message_alike_and_in_bounded_memory(damage in damage()) {
            let text = Sample::Text { name: "a".into(), body: vec![1] };
            let bytes = damage.apply(&encode(&vec![text, Sample::Numbers(vec![300])]));
            let mut rest = &bytes[..];
            let mut results = [None, None];
            let used = allocation_counter::measure(|| {
                results = [decode::<Vec<Sample>>(&bytes).ok(), decode_next_versioned(&mut rest).ok()];
            });
            // Serde reserves up to 1 MiB for each of the two levels of lists.
            prop_assert!(used.bytes_max < 3 << 20, "{used:?}");
            let [whole, front] = results;
            prop_assert_eq!(whole, front.filter(|_| rest.is_empty()));
        }

        #[test]
        fn garbage_is_an_error_or_a_value_but_never_a_panic(mut bytes in proptest::collection::vec(any::<u8>(), 0..300)) {
            if let Some(first) = bytes.first_mut() {
                *first = CODEC_VERSION;
            }
            let _ = decode::<Sample>(&bytes);
            let _ = decode::<Vec<String>>(&bytes);
        }
    }
}
