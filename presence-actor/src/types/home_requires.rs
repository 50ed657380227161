//! The `home_requires` setting: the quorum for atomic commands.

use std::fmt;
use std::str::FromStr;

/// The nodes that must agree before a key's home node executes an atomic command.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[doc(alias = "quorum")]
pub enum HomeRequires {
    /// All nodes that can reach each other. During a partition every side serves, so a result is
    /// unique only within its side.
    #[default]
    Any,
    /// More than half of the voters, which elect a leader with Raft. The leader is the home node of
    /// every key, and atomic commands are linearizable. The voters are
    /// [`Limits::voters`](crate::types::limits::Limits::voters), or else up to five of the nodes.
    Majority,
}

impl fmt::Display for HomeRequires {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Any => "any",
            Self::Majority => "majority",
        })
    }
}

impl FromStr for HomeRequires {
    type Err = UnknownRequirement;

    fn from_str(text: &str) -> Result<Self, UnknownRequirement> {
        match text {
            "any" => Ok(Self::Any),
            "majority" => Ok(Self::Majority),
            other => Err(UnknownRequirement(other.chars().take(64).collect())),
        }
    }
}

/// The error for a string that is not a valid [`HomeRequires`].
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("expected \"any\" or \"majority\", not {0:?}")]
pub struct UnknownRequirement(String);
