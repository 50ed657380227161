//! What the benchmark and its servers exchange: one JSON command a line, and one answer for each.

use std::collections::BTreeMap;

use clap::ValueEnum;
use serde::{Deserialize, Serialize};

/// A bucket of a histogram is 4 % wider than the previous one.
pub(super) const BUCKETS_PER_DOUBLING: f64 = 16.0;

#[derive(Debug, Clone, Copy, PartialEq, ValueEnum, Serialize, Deserialize)]
pub(super) enum StoreKind {
    /// headcount, as a cluster.
    Cluster,
    /// headcount, with Valkey as its backend.
    Backend,
    /// The crate `redis`.
    Valkey,
}

#[derive(Serialize, Deserialize)]
pub(super) struct Settings {
    pub(super) store: StoreKind,
    pub(super) index: usize,
    pub(super) servers: usize,
    pub(super) valkey_port: Option<u16>,
    pub(super) players_per_server: usize,
    pub(super) keeps_notices: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, ValueEnum, Serialize, Deserialize)]
pub(super) enum Operation {
    /// A logout, and a login that follows its friends.
    Session,
    Status,
    /// A move to another room.
    Seat,
    Chat,
    /// A read of 20 rooms' counts.
    Rooms,
    /// A read of a room's players.
    Players,
}

pub(super) type Weights = Vec<(Operation, usize)>;

/// The workload's mix.
pub(super) fn weights() -> Weights {
    use Operation::{Chat, Players, Rooms, Seat, Session, Status};
    vec![
        (Session, 2),
        (Status, 10),
        (Seat, 4),
        (Chat, 30),
        (Rooms, 7),
        (Players, 7),
    ]
}

/// Each operation as often as its weight says.
pub(super) fn cycle(weights: &Weights) -> Vec<Operation> {
    let repeat = |&(operation, weight)| std::iter::repeat_n(operation, weight);
    weights.iter().flat_map(repeat).collect()
}

#[derive(Serialize, Deserialize)]
pub(super) enum Command {
    /// Logs in the server's players.
    Fill {
        concurrency: usize,
    },
    Step(Operation),
    Play {
        weights: Weights,
        rate: f64,
        seconds: f64,
    },
    Saturate {
        weights: Weights,
        concurrency: usize,
        seconds: f64,
    },
    /// Answers with the number of notices since the last report.
    Progress,
    /// Returns the store's count of online players.
    Online,
    /// Answers with a [`Report`], and begins a new one.
    Report,
}

/// What a server has counted.
#[derive(Default, Serialize, Deserialize)]
pub(super) struct Report {
    pub(super) operations: u64,
    /// Gaps in a stream, and operations that have failed or for which all players were waiting for the store.
    pub(super) failures: u64,
    pub(super) last_failure: Option<String>,
    pub(super) notices: u64,
    /// The recipient and the text of each notice, if the settings ask for them.
    pub(super) kept_notices: Vec<(String, String)>,
    /// For each operation, a histogram of the microseconds since it was due.
    pub(super) latencies: BTreeMap<Operation, Vec<u32>>,
}
