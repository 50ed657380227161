//! The replicated store: keys, their entries, and their visibility.
//!
//! The store keeps entries in tables, indexes them and accounts for their memory. Which entries an
//! operation or a merge adds and removes, and what readers see of several, is decided by
//! [`crate::crdts`].

pub(crate) mod accounting;
pub(crate) mod authors;
pub(crate) mod containers;
pub(crate) mod digest;
pub(crate) mod expiry;
pub(crate) mod key_state;
pub(crate) mod keyspace;
pub(crate) mod scan;
pub(crate) mod undo;
pub(crate) mod watching;
