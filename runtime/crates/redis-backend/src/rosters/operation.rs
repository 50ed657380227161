//! The operations of `write.lua`, and their batches.
//!
//! | action | effect |
//! |---|---|
//! | `login` | Adds a session unless the roster is full, and replaces its player's exclusive ones. |
//! | `resume` | Adds a session in the place of another of its visit. |
//! | `update` | Replaces the metadata. If the session is missing, it is a `restore`. |
//! | `restore` | Writes a session again, unless it was kicked, replaced or resumed, or its seat is taken. |
//! | `depart` | Makes a session away or removes it, and writes its end mark. |
//! | `supersede`, `quit` | End a player's sessions that are away, for a login or for `end`. |
//! | `kick` | Ends all of a player's sessions. |
//! | `info` | Replaces the info of a roster that has a session. |
//! | `sweep`, `expire` | End a session that has lost its server, or whose window is over. |
//! | `forget` | Removes a session that only old data has, with its mark. |
//! | `convert` | Adds a session of release 0.1. |
//! | `mark` | Replaces an offline mark, if it has a given value. |
//! | `check` | Tells whether a session is stored. |

use std::collections::BTreeMap;

use bytes::Bytes;
use headcount_presence::internal::StoredRef;
use redis::Value;

use super::keys::{Keys, Subject};
use crate::connections::reply;
use crate::error::RedisFault;
use crate::scripts::ScriptCall;

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Operation {
    action: &'static str,
    pub(super) subject: Subject,
    reference: Option<StoredRef>,
    args: Vec<Bytes>,
}

/// What an operation has done.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Outcome {
    Done,
    NoSeat,
    /// The rosters have not settled. The reply's number is the wait in microseconds.
    Unsettled,
    Kicked,
    Replaced,
    Missing,
    Resumed,
}

#[derive(Debug, Clone, Copy)]
pub(super) struct Reply {
    pub(super) outcome: Outcome,
    /// Its meaning depends on the action.
    pub(super) number: u64,
    /// Redis' clock, in microseconds.
    pub(super) time: u64,
    /// The notifications of the operation have at least this version.
    pub(super) version: u64,
    pub(super) notified: Notified,
}

/// The copies that get a notification.
#[derive(Debug, Clone, Copy)]
pub(super) struct Notified {
    pub(super) record: bool,
    pub(super) count: bool,
    pub(super) mark: bool,
}

#[derive(Debug)]
pub(super) struct BatchReply {
    pub(super) replies: Vec<Result<Reply, RedisFault>>,
    /// The messages that it has published for this process.
    pub(super) notices: Vec<Bytes>,
    /// Whether the ACL has refused a notification.
    pub(super) is_unannounced: bool,
}

impl Operation {
    pub(super) fn new(
        action: &'static str,
        subject: &Subject,
        reference: Option<StoredRef>,
    ) -> Self {
        Self {
            action,
            subject: subject.clone(),
            reference,
            args: Vec::new(),
        }
    }

    pub(super) fn arg(mut self, arg: impl Into<Bytes>) -> Self {
        self.args.push(arg.into());
        self
    }

    /// `None` is an empty argument.
    pub(super) fn number(self, number: impl Into<Option<u64>>) -> Self {
        self.arg(number.into().map_or_default(|it| it.to_string()))
    }

    pub(super) fn bytes(&self) -> usize {
        self.subject.player.len() + self.args.iter().map(Bytes::len).sum::<usize>()
    }
}

/// Adds operations to a call, and declares the keys of their rosters.
pub(super) fn encode<'a>(
    mut call: ScriptCall,
    keys: &Keys,
    operations: impl ExactSizeIterator<Item = &'a Operation>,
) -> ScriptCall {
    call = call.arg(operations.len().to_string());
    let mut declared = BTreeMap::new();
    for operation in operations {
        let Subject { roster, player } = &operation.subject;
        let index = declared.entry(roster).or_insert_with(|| {
            let index = call.add_key(keys.roster(roster));
            call.add_key(keys.marks(roster));
            index.to_string()
        });
        let reference = operation.reference.map(StoredRef::digits);
        let reference = reference.as_ref().map_or(&[][..], |it| it);
        let head = [
            operation.action.as_bytes(),
            index.as_bytes(),
            roster,
            player,
            reference,
        ];
        call = call.arg((head.len() + operation.args.len()).to_string());
        call = call
            .args(head)
            .args(operation.args.iter().map(|it| &it[..]));
    }
    call
}

impl BatchReply {
    pub(super) fn parse(value: Value) -> Result<Self, RedisFault> {
        let [time, version, results, notices, is_unannounced] = reply::tuple(value)?;
        let (time, version) = (reply::unsigned(time)?, reply::unsigned(version)?);
        let mut results = reply::array(results)?.into_iter();
        let results =
            std::iter::from_fn(|| Some([results.next()?, results.next()?, results.next()?]));
        let parse = |(index, result)| Reply::parse(result, time + index, version + index);
        Ok(Self {
            replies: (0..).zip(results).map(parse).collect(),
            notices: reply::bulks(notices)?,
            is_unannounced: reply::flag(is_unannounced)?,
        })
    }
}

impl Reply {
    fn parse(
        [outcome, number, notified]: [Value; 3],
        time: u64,
        version: u64,
    ) -> Result<Self, RedisFault> {
        let outcome = match outcome {
            Value::Int(0) => Outcome::Done,
            Value::Int(1) => Outcome::NoSeat,
            Value::Int(2) => Outcome::Unsettled,
            Value::Int(3) => Outcome::Kicked,
            Value::Int(4) => Outcome::Replaced,
            Value::Int(5) => Outcome::Missing,
            Value::Int(6) => Outcome::Resumed,
            error => {
                let message = reply::bulk(error)?.unwrap_or_default();
                return Err(RedisFault::from_message(&String::from_utf8_lossy(&message)));
            }
        };
        let notified = reply::unsigned(notified)?;
        Ok(Self {
            outcome,
            number: reply::unsigned(number)?,
            time,
            version,
            notified: Notified {
                record: notified & 1 != 0,
                count: notified & 2 != 0,
                mark: notified & 4 != 0,
            },
        })
    }
}
