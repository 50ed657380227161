//! The JSON values of rosters and channels. They have no envelope, so that other languages read and
//! write the same values.

use std::time::Duration;

use parking_lot::Mutex;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::time::Instant;

use headcount_presence::{Error, Result};

const WARNING_INTERVAL: Duration = Duration::from_mins(1);

pub(crate) fn encode<T: Serialize + ?Sized>(value: &T) -> Result<Vec<u8>> {
    serde_json::to_vec(value).map_err(|error| Error::NotSerializable {
        reason: error.to_string(),
    })
}

/// A node's decoder, which limits its warnings: during a deploy, every value may be undecodable.
#[derive(Debug, Default)]
pub(crate) struct Decoder {
    warned_at: Mutex<Option<Instant>>,
}

impl Decoder {
    /// An empty value, which Redis clients and `track` may store, reads as `null`.
    pub(crate) fn decode<T: DeserializeOwned>(&self, topic: &str, json: &[u8]) -> Option<T> {
        let json = if json.is_empty() { b"null" } else { json };
        let decoded = serde_json::from_slice(json);
        decoded
            .inspect_err(|error| self.warn::<T>(topic, error))
            .ok()
    }

    fn warn<T>(&self, topic: &str, error: &serde_json::Error) {
        let mut warned_at = self.warned_at.lock();
        if warned_at.is_some_and(|at| at.elapsed() < WARNING_INTERVAL) {
            return;
        }
        *warned_at = Some(Instant::now());
        drop(warned_at);
        // The error's text may quote a player's data.
        tracing::warn!(
            ?topic,
            expected = std::any::type_name::<T>(),
            category = ?error.classify(),
            column = error.column(),
            "a value in a roster or a channel cannot be decoded; if servers run different \
             versions, give new fields a default"
        );
    }
}
