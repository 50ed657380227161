//! Wire types for atomic commands and their results.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::Edit;
use crate::collections::blob::Blob;
use crate::format::element::End;
use crate::types::error::{Error, TryAgain};
use crate::types::reply::Type;

/// An atomic command for the leader.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[doc(hidden)]
pub enum AtomicCommand {
    /// `wait` is the number of the blocking pop that issued it, if any.
    Pop {
        end: End,
        key: Blob,
        wait: Option<u64>,
    },
    SetNx {
        key: Blob,
        value: Blob,
        seconds: Option<i64>,
    },
    Getset {
        key: Blob,
        value: Blob,
    },
    /// `None` means a missing key, for both the expected and the new value.
    CompareAndSet {
        key: Blob,
        expected: Option<Blob>,
        new: Option<Blob>,
        seconds: Option<i64>,
    },
    Increment {
        key: Blob,
        field: Option<Blob>,
        by: i64,
        seconds: Option<i64>,
    },
    Edit {
        key: Blob,
        edit: Edit,
    },
}

impl AtomicCommand {
    pub fn key(&self) -> &Blob {
        match self {
            Self::Pop { key, .. }
            | Self::SetNx { key, .. }
            | Self::Getset { key, .. }
            | Self::CompareAndSet { key, .. }
            | Self::Increment { key, .. }
            | Self::Edit { key, .. } => key,
        }
    }

    /// The total size of its arguments, in bytes.
    pub(crate) fn byte_len(&self) -> usize {
        let optional = |blob: &Option<Blob>| blob.as_ref().map_or(0, |blob| blob.len());
        self.key().len()
            + match self {
                Self::Pop { .. } => 0,
                Self::SetNx { value, .. } | Self::Getset { value, .. } => value.len(),
                Self::CompareAndSet { expected, new, .. } => optional(expected) + optional(new),
                Self::Increment { field, .. } => optional(field),
                Self::Edit { edit, .. } => edit.byte_len(),
            }
    }

    /// Whether it may add entries. These are always shared, because the leader writes them.
    pub(crate) fn may_add_entries(&self) -> bool {
        match self {
            Self::Pop { .. } => false,
            Self::SetNx { .. }
            | Self::Getset { .. }
            | Self::CompareAndSet { .. }
            | Self::Increment { .. }
            | Self::Edit { .. } => true,
        }
    }
}

/// The result of an atomic command.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[doc(hidden)]
pub enum AtomicReply {
    Nil,
    Value(Blob),
    Flag(bool),
    Number(i64),
}

impl AtomicReply {
    pub(crate) fn from_value(value: Option<&[u8]>) -> Self {
        value.map_or(Self::Nil, |value| Self::Value(value.into()))
    }

    /// The value, if it is one.
    pub fn value(&self) -> Option<&Blob> {
        if let Self::Value(value) = self {
            Some(value)
        } else {
            None
        }
    }

    pub(crate) fn into_value(self) -> Option<Bytes> {
        if let Self::Value(value) = self {
            Some(value.to_bytes())
        } else {
            None
        }
    }

    pub(crate) fn into_flag(self) -> bool {
        self == Self::Flag(true)
    }

    pub(crate) fn into_number(self) -> i64 {
        if let Self::Number(number) = self {
            number
        } else {
            0
        }
    }
}

/// Why a leader did not execute a command.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Rejection {
    /// The receiver is not the leader.
    NotLeader,
    /// The caller cancelled the command before it was executed.
    Cancelled,
    TryAgain(TryAgain),
    WrongType {
        found: Type,
        needed: Type,
    },
    NotAnInteger,
    HashValueNotAnInteger,
    Overflow,
    OutOfMemory {
        used: usize,
        limit: usize,
    },
    /// Any other error, as text. It means that the two nodes have different limits.
    Other(String),
    /// Only sent in reply to [`Edit::AppendEntry`].
    NotAStream {
        found: Type,
    },
    DiskFull {
        node: String,
    },
}

impl From<Error> for Rejection {
    fn from(error: Error) -> Self {
        match error {
            Error::WrongType { found, needed, .. } => Self::WrongType { found, needed },
            // The key holds a stream, which is stored as a list. The caller restores the name.
            Error::ForeignType { needed, .. } => Self::WrongType {
                found: Type::List,
                needed,
            },
            Error::NotAStream { found, .. } => Self::NotAStream { found },
            Error::NotAnInteger => Self::NotAnInteger,
            Error::HashValueNotAnInteger => Self::HashValueNotAnInteger,
            Error::Overflow => Self::Overflow,
            Error::TryAgain(why) => Self::TryAgain(why),
            Error::OutOfMemory { used, limit } => Self::OutOfMemory { used, limit },
            Error::DiskFull { node } => Self::DiskFull { node },
            other => Self::Other(other.to_string()),
        }
    }
}

impl Rejection {
    /// Converts to the error that the caller of a command on `key` receives.
    pub(crate) fn into_error(self, key: &Blob, home: &str) -> Error {
        match self {
            Self::NotLeader | Self::Cancelled => Error::TryAgain(TryAgain::NoAnswer),
            Self::TryAgain(why) => Error::TryAgain(why),
            Self::WrongType { found, needed } => Error::WrongType {
                key: key.to_bytes(),
                found,
                needed,
            },
            Self::NotAStream { found } => Error::NotAStream {
                key: key.to_bytes(),
                found,
            },
            Self::NotAnInteger => Error::NotAnInteger,
            Self::HashValueNotAnInteger => Error::HashValueNotAnInteger,
            Self::Overflow => Error::Overflow,
            Self::OutOfMemory { used, limit } => Error::OutOfMemory { used, limit },
            Self::DiskFull { node } => Error::DiskFull { node },
            Self::Other(reason) => Error::RefusedByHome {
                home: home.to_owned(),
                reason,
            },
        }
    }
}
