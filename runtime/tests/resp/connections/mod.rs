//! Clients and their connections: access, buffers and misuse.

mod access;
pub(crate) mod acl;
mod client_memory;
mod direct_writes;
mod large;
mod lifecycle;
mod misuse;
mod refusals;
mod reserved_channels;
mod revoked_subscriptions;

use super::*;
