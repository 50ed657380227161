//! The `home_requires` setting: whether a minority may continue by itself.

use std::fmt;
use std::str::FromStr;

/// What a side of a partition needs in order to execute atomic commands, and to grant locks, seats
/// and actors.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[doc(alias = "quorum")]
pub enum HomeRequires {
    /// Like `Majority`, except that a side that has had no leader for 30 s continues by itself. A
    /// result is then unique only within its side.
    Any,
    /// More than half of the voters, which elect a leader with Raft, so that atomic commands are
    /// linearizable. The voters are [`Limits::voters`](crate::types::limits::Limits::voters), or
    /// else up to five of the nodes.
    #[default]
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
