//! Accounting: the memory that entries take, and their counts by origin and owner.

pub(crate) mod index_memory;
pub(crate) mod ledger;
pub(crate) mod memory_cost;
pub(super) mod owner_counts;
pub(crate) mod owner_index;
pub(crate) mod session_counts;
