//! Commands that Redis does not have: presence, awards and matchmaking.

pub(super) mod awards;
pub(super) mod ephemeral;
pub(super) mod matchmaking;
pub(super) mod presence_queries;
