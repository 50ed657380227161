//! Term origins: the range of origins that is reserved for the operations in the Raft log.
//!
//! Each term writes under its own origin, so that no sequence number is ever reused, not even by a
//! new generation. Such an origin belongs to no process and owns no ephemeral entry. A node may
//! first meet it in a snapshot or a file, so the origin itself shows that it is a term's.
//!
//! The origins of processes are hashes, of which one in 16 million falls into the range. Membership
//! takes precedence, and at worst that process is declared Gone and takes a new incarnation.

use headcount_cluster::Origin;

const NUMBER_BITS: u32 = 40;

/// The 24 high bits of every term origin.
const PREFIX: u64 = 0x7e_4a_f7;

/// The term origin with the low bits of `number`.
pub(crate) fn numbered(number: u64) -> Origin {
    Origin(PREFIX << NUMBER_BITS | number & ((1 << NUMBER_BITS) - 1))
}

#[inline]
pub(crate) fn is_term(origin: Origin) -> bool {
    origin.0 >> NUMBER_BITS == PREFIX
}
