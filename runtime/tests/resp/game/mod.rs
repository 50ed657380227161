//! Commands that only headcount has.

mod awards;
mod ephemeral;
mod kicks;
mod matchmaking;
mod oversized_arguments;
mod presence_watchers;

use super::*;
