//! What callers saw. All times are the world's.

use std::time::Duration;

/// A node and its machine. A machine that is removed from the cluster never returns.
pub(super) type Machine = &'static str;

#[derive(Default)]
pub(super) struct History {
    pub(super) calls: Vec<Call>,
    pub(super) holds: Vec<Hold>,
}

#[derive(Debug)]
pub(super) struct Call {
    pub(super) machine: Machine,
    pub(super) operation: Operation,
    pub(super) began: Duration,
    /// When it returned, and what. An error is its text.
    pub(super) end: Option<(Duration, Result<Reply, String>)>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Operation {
    Count,
    SetNx,
    Pop,
    TryLock,
    /// The holder of a lock takes a fencing token from a counter.
    TakeToken,
    Sit,
    Save,
    /// A subscriber reads a write that was announced to it, and then decrements it.
    Decrement,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Reply {
    /// Another caller has it, or there is nothing to take.
    Refused,
    /// A counter's value.
    Number(i64),
    /// A key or a job, which only one caller may get.
    Won(String),
    /// A lock or a seat, for which there is a [`Hold`].
    Held,
    Saved(Receipt),
}

/// An actor's reply to a deposit that it has saved.
#[derive(Debug, Clone, Copy, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub(super) struct Receipt {
    pub(super) balance: i64,
    pub(super) epoch: u64,
    /// Numbers the actor's starts in the whole world.
    pub(super) instance: u64,
}

/// A period in which a caller had a lock or a seat.
#[derive(Debug)]
pub(super) struct Hold {
    pub(super) machine: Machine,
    pub(super) resource: Resource,
    pub(super) requested: Duration,
    pub(super) from: Duration,
    /// For a lock, the last time at which `is_held` was true. For a seat, `MAX` until it ends.
    pub(super) until: Duration,
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Resource {
    Lock(&'static str),
    Room(String),
}

#[derive(Debug)]
pub(super) struct Violation {
    pub(super) rule: &'static str,
    pub(super) detail: String,
}

impl Call {
    /// When it succeeded, and its reply.
    pub(super) fn success(&self) -> Option<(Duration, &Reply)> {
        let (ended, result) = self.end.as_ref()?;
        Some((*ended, result.as_ref().ok()?))
    }
}

impl Violation {
    pub(super) fn new(rule: &'static str, detail: impl Into<String>) -> Self {
        let detail = detail.into();
        Self { rule, detail }
    }
}
