//! Numbered databases.

use serde::{Deserialize, Serialize};

/// The database that a client has selected.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Database(pub(super) u8);

impl Database {
    /// The name under which the client knows a stored key.
    #[allow(dead_code, clippy::unused_self)]
    pub(super) fn client_key(self, stored: &[u8]) -> &[u8] {
        stored
    }
}
