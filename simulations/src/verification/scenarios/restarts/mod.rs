//! Scenarios of nodes that join, leave, crash and restart.

pub(super) mod cold_restart;
pub(super) mod crashes;
pub(super) mod dead_seed;
pub(super) mod first_read;
pub(super) mod full_shutdown;
pub(super) mod parting;
pub(super) mod rolling_deploy;
pub(super) mod thundering_join;
