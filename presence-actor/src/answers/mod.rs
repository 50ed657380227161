//! Records of atomic commands: the results of calls, and the elements that were popped.
//!
//! This module only stores records. The core decides which node may reply and how duplicate replies are resolved.

mod answered;
mod command;
mod edit;
mod taken;

pub(crate) use self::answered::{AnswerKey, Answered, AnsweredCalls, Dot, Record, Taken};
pub(crate) use self::command::Refusal;
pub use self::command::{Answer, HomedCommand};
pub use self::edit::{Edit, Lifetime, Only, Replaces};
pub(crate) use self::taken::{Fate, Take, TakenElements};
