//! Wire format of the client protocol's request and reply headers.
//!
//! Variants are encoded by position: append, never reorder. The value follows the header without a
//! length prefix and is neither copied nor inspected.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// The header of a request.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClientRequestHeader {
    /// The client's request number.
    pub number: u64,
    /// The timeout, in milliseconds.
    pub timeout_ms: u64,
    /// The name of the operation.
    pub name: String,
}

/// The header of a reply.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClientReplyHeader {
    /// The number of the request.
    pub number: u64,
    pub outcome: ClientOutcome,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum ClientOutcome {
    /// The value follows.
    Value,
    Failed(ClientFailure),
}

/// The reason why a request failed, with a message for the client's user.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum ClientFailure {
    /// Nothing was executed.
    Refused { reason: String },
    /// The request may have been executed in part or in full.
    Unconfirmed { reason: String },
}

impl ClientFailure {
    /// Creates a failure for a request of which nothing was executed.
    #[allow(clippy::needless_pass_by_value)] // so that it can be passed to `map_err`
    pub fn refused(reason: impl ToString) -> Self {
        Self::Refused {
            reason: reason.to_string(),
        }
    }
}

/// The result of a request.
pub type ClientReply = Result<Bytes, ClientFailure>;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::envelope::{decode, encode};

    #[test]
    fn wire_numbers_are_stable() {
        let failed = |failure| ClientOutcome::Failed(failure);
        let outcomes: [(ClientOutcome, &[u8]); 3] = [
            (ClientOutcome::Value, &[7, 0]),
            (failed(ClientFailure::refused("")), &[7, 1, 0, 0]),
            (
                failed(ClientFailure::Unconfirmed {
                    reason: String::new(),
                }),
                &[7, 1, 1, 0],
            ),
        ];
        for (outcome, bytes) in outcomes {
            let header = ClientReplyHeader { number: 7, outcome };
            assert_eq!(encode(&header), bytes, "{header:?}");
            assert_eq!(
                decode(&Bytes::from([bytes, b"value"].concat())),
                Ok((header, Bytes::from("value")))
            );
        }
        assert_eq!(
            encode(&ClientRequestHeader {
                number: 7,
                timeout_ms: 250,
                name: "a".into()
            }),
            [7, 250, 1, b'a']
        );
    }
}
