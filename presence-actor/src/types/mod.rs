//! Plain types: arguments, replies, errors, limits and settings.

pub(crate) mod ack;
pub mod args;
pub(crate) mod batch_sizes;
pub(crate) mod database;
pub(crate) mod disconnect_reason;
pub mod error;
pub(crate) mod home_requires;
pub mod integer;
pub mod limits;
pub(crate) mod message_id;
pub(crate) mod name_lists;
pub(crate) mod notification_flags;
pub mod reply;
#[doc(hidden)] // for the other crates
pub mod reserved_keys;
pub(crate) mod score;
pub mod values;
