//! What stands before the value of a client's request, and before that of its reply.
//!
//! Numbers of variants are their positions: append, never reorder. The value follows without a length, so that it is
//! neither copied nor looked at.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// What stands before the value of a request.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Question {
    /// What the client calls it.
    pub(crate) number: u64,
    /// How long the reply is waited for, in milliseconds.
    pub(crate) within_ms: u64,
    /// What is asked for.
    pub(crate) name: String,
}

/// What stands before the value of a reply.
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

/// Why a request has no value, in words for the client's user.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Failure {
    /// Nothing was done.
    Refused { reason: String },
    /// A part may have been carried out, or all of it.
    Unconfirmed { reason: String },
}

impl Failure {
    /// Nothing was done.
    #[allow(clippy::needless_pass_by_value)] // so that it can stand in `map_err`
    pub(crate) fn refused(reason: impl ToString) -> Self {
        Self::Refused { reason: reason.to_string() }
    }
}

/// What a request gives.
pub(crate) type Reply = Result<Bytes, Failure>;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::requests::envelope::{open, seal};

    #[test]
    fn the_numbers_on_the_wire_stay() {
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
