//! A command's reply, normalised so that headcount's and Redis' can be compared.

use std::fmt;

use headcount::{Error, Reply};
use redis::Value;

use crate::sequence::Step;

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum NormalisedReply {
    Okay,
    Integer(i64),
    Value(Vec<u8>),
    Nil,
    Values(Vec<Vec<u8>>),
    /// The kind of an error.
    Error(String),
}

impl fmt::Display for NormalisedReply {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Okay => f.write_str("OK"),
            Self::Integer(number) => write!(f, "{number}"),
            Self::Value(value) => write!(f, "\"{}\"", value.escape_ascii()),
            Self::Nil => f.write_str("nil"),
            Self::Values(values) => {
                let values: Vec<String> = values
                    .iter()
                    .map(|value| format!("\"{}\"", value.escape_ascii()))
                    .collect();
                write!(f, "[{}]", values.join(", "))
            }
            Self::Error(kind) => f.write_str(kind),
        }
    }
}

impl NormalisedReply {
    pub(crate) fn from_headcount(step: &Step, outcome: Result<Reply, Error>) -> Self {
        match outcome {
            Ok(Reply::Ok) => Self::Okay,
            Ok(Reply::Integer(number)) => Self::Integer(number),
            Ok(Reply::Bulk(value)) => Self::Value(value.to_vec()),
            Ok(Reply::Nil) => Self::Nil,
            Ok(Reply::Array(values)) => {
                Self::values(step, values.iter().map(|value| value.to_vec()).collect())
            }
            Ok(Reply::Map(pairs)) => {
                let items = pairs
                    .into_iter()
                    .flat_map(|(field, value)| [field.to_vec(), value.to_vec()]);
                Self::values(step, items.collect())
            }
            Err(error) => Self::from_error(&error.to_string()),
        }
    }

    pub(crate) fn from_redis(step: &Step, reply: Value) -> Self {
        match reply {
            Value::Okay => Self::Okay,
            Value::Int(number) => Self::Integer(number),
            Value::BulkString(value) => Self::Value(value),
            Value::Nil => Self::Nil,
            Value::Array(values) => {
                let text = |value| {
                    if let Value::BulkString(text) = value {
                        text
                    } else {
                        panic!("{value:?}")
                    }
                };
                Self::values(step, values.into_iter().map(text).collect())
            }
            Value::ServerError(error) => Self::from_error(&format!(
                "{} {}",
                error.code(),
                error.details().unwrap_or_default()
            )),
            unexpected => panic!("{unexpected:?} to {step}"),
        }
    }

    /// Sorts replies whose order is unspecified.
    fn values(step: &Step, mut values: Vec<Vec<u8>>) -> Self {
        match step.name().as_str() {
            "SMEMBERS" | "SINTER" | "PUBSUB" => values.sort(),
            "HGETALL" => {
                let mut pairs: Vec<Vec<Vec<u8>>> =
                    values.chunks(2).map(<[Vec<u8>]>::to_vec).collect();
                pairs.sort();
                values = pairs.concat();
            }
            _ => {}
        }
        Self::Values(values)
    }

    /// Reduces an error to its kind by dropping the explanatory text.
    pub(crate) fn from_error(text: &str) -> Self {
        const EXPLAINED: [&str; 4] = [
            "WRONGTYPE",
            "ERR invalid expire time",
            "ERR timeout is",
            "ERR unknown command",
        ];
        let kind = match text {
            "ERR decrement would overflow" => "ERR increment or decrement would overflow",
            _ => EXPLAINED
                .into_iter()
                .find(|kind| text.starts_with(kind))
                .unwrap_or(text),
        };
        Self::Error(kind.to_owned())
    }
}
