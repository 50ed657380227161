//! What is kept of answers that are given once: the calls that have one, and the elements that were taken.
//!
//! These are records and nothing else. Who may answer, and what follows from two answers, is decided in `core/homed/`.

mod answered;
mod command;
mod edit;
mod taken;

pub(crate) use self::answered::{AnswerKey, Answered, AnsweredCalls, Dot, Record, Taken};
pub(crate) use self::command::Refusal;
pub use self::command::{Answer, HomedCommand};
pub use self::edit::{Edit, Lifetime, Only, Replaces};
pub(crate) use self::taken::{Fate, Take, TakenElements};
