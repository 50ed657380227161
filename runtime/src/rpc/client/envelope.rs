//! Wire format of the client protocol's request and reply headers.
//!
//! Variants are encoded by position: append, never reorder. The value follows the header without a length prefix and is
//! neither copied nor inspected.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// The header of a request.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Question {
    /// The client's request number.
    pub(crate) number: u64,
    /// The timeout, in milliseconds.
    pub(crate) within_ms: u64,
    /// The name of the operation.
    pub(crate) name: String,
}

/// The header of a reply.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Answer {
    /// The number of the request.
    pub(crate) number: u64,
    pub(crate) outcome: Outcome,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Outcome {
    /// The value follows.
    Value,
    Failed(Failure),
}

/// The reason why a request failed, with a message for the client's user.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Failure {
    /// Nothing was executed.
    Refused { reason: String },
    /// The request may have been executed in part or in full.
    Unconfirmed { reason: String },
}

impl Failure {
    /// Creates a failure for a request of which nothing was executed.
    #[allow(clippy::needless_pass_by_value)] // so that it can be passed to `map_err`
    pub(crate) fn refused(reason: impl ToString) -> Self {
        Self::Refused { reason: reason.to_string() }
    }
}

/// The result of a request.
pub(crate) type Reply = Result<Bytes, Failure>;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::rpc::envelope::{open, seal};

    #[test]
    fn wire_numbers_are_stable() {
        let failed = |failure| Outcome::Failed(failure);
        let outcomes: [(Outcome, &[u8]); 3] = [
            (Outcome::Value, &[7, 0]),
            (failed(Failure::refused("")), &[7, 1, 0, 0]),
            (failed(Failure::Unconfirmed { reason: String::new() }), &[7, 1, 1, 0]),
        ];
        for (outcome, bytes) in outcomes {
            let answer = Answer { number: 7, outcome };
            assert_eq!(seal(&answer), bytes, "{answer:?}");
            assert_eq!(open(&Bytes::from([bytes, b"value"].concat())), Ok((answer, Bytes::from("value"))));
        }
        assert_eq!(seal(&Question { number: 7, within_ms: 250, name: "a".into() }), [7, 250, 1, b'a']);
    }
}
