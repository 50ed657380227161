//! The JSON values of rosters, channels and hashes. They have no envelope, so that other languages read
//! and write the same values.

mod finite;

use std::any::type_name;
use std::time::Duration;

use crate::{Error, Result};
use parking_lot::Mutex;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::time::Instant;

use self::finite::Checked;

const WARNING_INTERVAL: Duration = Duration::from_mins(1);

/// Refuses NaN and infinity, because no reader could decode the value with a `null` in their place.
pub fn encode<T: Serialize + ?Sized>(value: &T) -> Result<Vec<u8>> {
    serde_json::to_vec(&Checked(value)).map_err(|error| Error::NotSerializable {
        reason: error.to_string(),
    })
}

/// An empty value, which Redis clients and `track` may store, reads as `null`.
pub fn parse<T: DeserializeOwned>(json: &[u8]) -> serde_json::Result<T> {
    serde_json::from_slice(if json.is_empty() { b"null" } else { json })
}

/// A node's decoding, which limits its warnings: during a deploy, every value may be
/// undecodable.
#[derive(Debug, Default)]
pub struct Codec {
    undecodable: RateLimit,
    skipped: RateLimit,
}

#[derive(Debug, Default)]
struct RateLimit(Mutex<Option<Instant>>);

impl Codec {
    pub fn decode<T: DeserializeOwned>(&self, topic: &str, json: &[u8]) -> Option<T> {
        let decoded = parse(json);
        if let Err(error) = &decoded
            && self.undecodable.allows()
        {
            // The error's text may quote a player's data.
            tracing::warn!(
                ?topic,
                expected = type_name::<T>(),
                category = ?error.classify(),
                column = error.column(),
                "a value in a roster or a channel cannot be decoded; if servers run different \
                 versions, give new fields a default"
            );
        }
        decoded.ok()
    }

    pub fn warn_of_skipped_entry<T>(&self, key: &str) {
        if self.skipped.allows() {
            tracing::warn!(
                ?key,
                expected = type_name::<T>(),
                "an entry of a set or a hash cannot be decoded, and is not listed; if servers run \
                 different versions, give new fields a default"
            );
        }
    }
}

impl RateLimit {
    fn allows(&self) -> bool {
        let mut last = self.0.lock();
        let is_allowed = last.is_none_or(|at| at.elapsed() >= WARNING_INTERVAL);
        if is_allowed {
            *last = Some(Instant::now());
        }
        is_allowed
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    #[derive(Serialize)]
    enum Shape {
        Unit,
        Newtype(f32),
        Tuple(u128, f64),
        Struct { at: Option<(char, Vec<f64>)> },
    }

    #[test]
    fn a_number_that_is_not_finite_is_refused_anywhere_and_other_values_are_unchanged() {
        for number in [1.5, f64::NAN, f64::NEG_INFINITY] {
            for shape in [
                Shape::Newtype(number as f32),
                Shape::Tuple(u128::MAX, number),
                Shape::Struct {
                    at: Some(('x', vec![0.0, number])),
                },
            ] {
                let value = BTreeMap::from([(1, Shape::Unit), (2, shape)]);
                let expected = serde_json::to_vec(&value).unwrap();
                assert_eq!(encode(&value).ok(), number.is_finite().then_some(expected));
            }
        }
    }
}
