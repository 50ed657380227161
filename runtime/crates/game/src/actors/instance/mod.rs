//! A running instance of an actor on its host: mailbox, task, supervision and alarms.

pub(super) mod actix_check;
mod actor_future;
pub(super) mod alarm;
pub(super) mod cell;
mod driver;
#[doc(hidden)] // for the console
pub mod failed;
pub(super) mod supervision;
pub(super) mod task;
