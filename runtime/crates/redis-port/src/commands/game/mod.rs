//! Commands that Redis does not have: presence, kicks, awards and matchmaking.

pub(super) mod awards;
pub(super) mod ephemeral;
pub(super) mod kicks;
pub(super) mod matchmaking;
pub(super) mod presence_queries;
