//! The values that Raft stores and sends. The protocol is in `protocol/consensus/`.
//!
//! These types are part of the wire protocol and of the file `consensus`: only append variants.

mod configuration;
mod log;
mod messages;

pub(crate) use self::configuration::{Configuration, Generation, KnownVoters, Members, VoterId};
pub(crate) use self::log::{Chunk, Entry, LogRecord, Position, RoundEnd, Snapshot};
pub(crate) use self::messages::{Append, Availability, Location, RaftMessage, Role, Status};
