//! The replicated store: keys, their entries, and their visibility.
//!
//! All types are CRDTs with one mechanism: operations add entries, and remove the entries that they
//! observed. Nothing else affects what is stored. Conflicts between the remaining entries (the last
//! writer, a counter's sum, the winning type) are resolved at read time, from the entries alone.
//! Two nodes that have applied the same operations therefore store the same entries and return the
//! same results, regardless of arrival order.

pub(crate) mod accounting;
pub(crate) mod authors;
pub(crate) mod crdts;
pub(crate) mod digest;
pub(crate) mod erase;
pub(crate) mod expiry;
pub(crate) mod key_state;
pub(crate) mod keyspace;
pub(crate) mod scan;
pub(crate) mod undo;
pub(crate) mod watching;
