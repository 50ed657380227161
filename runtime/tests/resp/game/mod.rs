//! Commands that only headcount has.

mod awards;
mod ephemeral;
mod matchmaking;
mod presence_watchers;

use super::*;
