//! Records of atomic commands: the results of calls, and the elements that were popped.
//!
//! This module only stores records. The core decides which node may reply and how duplicate replies
//! are resolved.

mod command;
mod dedup;
mod edit;
mod pops;
mod stream_edit;

pub(crate) use self::command::Rejection;
pub use self::command::{AtomicCommand, AtomicReply};
pub(crate) use self::dedup::{
    CallReply, Dot, KeyHash, PoppedElement, ReplyCache, ReplyKey, ReplyRecord,
};
pub use self::edit::{Edit, ReplacePolicy, SetExpiry, WriteCondition};
pub(crate) use self::pops::{PopRecord, RecentPops};
pub use self::stream_edit::{NewEntry, NewEntryId, StreamTrim, TrimThreshold};
