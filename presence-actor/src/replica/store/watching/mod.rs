//! Watches: who observes a key, and how its changes are detected.

pub(crate) mod before_image;
pub(crate) mod change;
pub(crate) mod follow_table;
pub(crate) mod followers;
pub(crate) mod presence_watches;
pub(crate) mod watches;
