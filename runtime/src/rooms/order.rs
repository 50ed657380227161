//! What nodes tell each other about the sockets of a namespace.
//!
//! An order is its encoding and, for packets, the payload behind it, which is neither copied nor looked at. Numbers of
//! variants are their positions: append, never reorder.

use serde::{Deserialize, Serialize};

/// Which sockets are meant.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Choice {
    /// Those in any of these rooms; all without a list.
    pub(crate) to: Option<Vec<String>>,
    /// But none that is in one of these.
    pub(crate) except: Vec<String>,
}

/// What to do with the chosen sockets of the receiving node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Order {
    /// Give them the packet that follows.
    Packet { choice: Choice, from: Option<String>, volatile: bool },
    /// Give them the packet that follows, and send on what each replies to it, under this number.
    Ask { choice: Choice, from: Option<String>, round: u64 },
    /// Put them into rooms.
    Join { choice: Choice, rooms: Vec<String> },
    /// Take them out of rooms.
    Leave { choice: Choice, rooms: Vec<String> },
    /// Disconnect them.
    Disconnect { choice: Choice },
}
