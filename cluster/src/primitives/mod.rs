//! Primitives: identities, clocks, limits and other plain values that all other modules use.

pub mod addr;
pub mod backoff;
pub mod clock;
pub mod codec;
pub mod id;
pub mod identity;
pub mod knobs;
pub mod limits;
pub mod member;
pub mod ports;
pub mod probe;
pub mod rendezvous;
pub mod seed_digest;
pub mod timing;
