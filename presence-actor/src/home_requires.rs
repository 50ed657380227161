//! How many nodes must agree before a key's home carries a command out: the setting.

use std::fmt;
use std::str::FromStr;

/// The nodes that must agree before a key's home carries a command out.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum HomeRequires {
    /// All nodes that can talk to each other. In a partition every side serves, so an answer is unique on its side
    /// only.
    #[default]
    Any,
    /// More than half of the nodes that are Up or Down, or of [`Limits::voters`](crate::limits::Limits::voters) where
    /// there are any. More than half must also have a write before the home answers.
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

/// A text that names no [`HomeRequires`].
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("a key's home requires \"any\" or \"majority\", not {0:?}")]
pub struct UnknownRequirement(String);
