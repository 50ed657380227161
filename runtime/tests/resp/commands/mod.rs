//! Commands that Redis has too.

mod counter_pipeline;
mod databases;
mod durability;
mod key_types;
mod notifications;
mod rollback;
#[cfg(feature = "lua")]
mod scripting;
mod statistics;
mod streams;
mod transactions;

use super::*;
