//! The last node has a bandwidth, of which continuous writes need a large share, and must catch up
//! after an outage or a join.
//!
//! The node before it never writes, so that its traffic shows what replication costs without
//! repairs. The writes must outlast the time that catching up may take, so these scenarios choose
//! the length of their fault phase themselves.

use crate::shared::bandwidth::{CATCHING_UP, THIN_JOIN};
use crate::shared::generator::PlanBuilder;
use crate::shared::plan::HandleKind;
use crate::verification::checkers::{MARKER_PREFIX, catch_up_limit_ms};
use crate::verification::scenarios::Scenario;

pub(crate) const OUTAGE: Scenario = Scenario {
    name: CATCHING_UP,
    about: "a node with little bandwidth catches up after an outage, while writes continue",
    nodes: 5,
    generate: generate_outage,
};

pub(crate) const JOIN: Scenario = Scenario {
    name: THIN_JOIN,
    about: "a node with little bandwidth joins, while writes continue and locks are held",
    nodes: 3,
    generate: generate_join,
};

/// When the writes begin, and when they have filled every key.
const WRITES_FROM_MS: u64 = 5_000;
const FILLED_AT_MS: u64 = 16_000;
const WRITE_EVERY_MS: u64 = 100;
const LOCK_EVERY_MS: u64 = 50;

/// The size of the values that only a joining node has to load.
const PLAYER_BYTES: u64 = 8_000;

/// How long after its holder the joining node tries to take a lock.
const CONTEND_AFTER_MS: u64 = 400;

/// An upper estimate of the bandwidth that gossip and framing need.
const OVERHEAD_PERCENT: u64 = 10;

/// The first clients of each role. Each attempt to lock has its own, because it may block.
const FIRST_LOADER: u32 = 100_000;
const FIRST_WRITER: u32 = 10_000;
const FIRST_READER: u32 = 20_000;
const FIRST_LOCKER: u32 = 30_000;

fn generate_outage(builder: &mut PlanBuilder) {
    let load = Load::random(builder, 70);
    // Long enough to close the links, so that nothing arrives by retransmission.
    let outage_ms = builder.rng.between(6_000, 9_000);
    let backlog_ms = if builder.rng.percent(50) {
        let log_ms = builder.rng.between(500, 1_500);
        builder.settings.oplog_bytes = load.bytes_in(log_ms) as usize;
        load.data_ms
    } else {
        outage_ms
    };
    let (node, back_at) = (builder.nodes - 1, FILLED_AT_MS + outage_ms);
    let others: Vec<usize> = (0..node).collect();
    builder.partition(FILLED_AT_MS, back_at, &[node], &others);
    load.add(builder, back_at, load.bytes_in(backlog_ms), 500);
}

fn generate_join(builder: &mut PlanBuilder) {
    let load = Load::random(builder, 50);
    let node = builder.nodes - 1;
    // Every node of a plan starts at once. If this one ends before the others learn of it, it later
    // needs a snapshot. Otherwise they may keep their logs for it.
    let (ends_at, backlog_ms) = builder.rng.one(&[
        (0, load.data_ms),
        (WRITES_FROM_MS - 500, FILLED_AT_MS - WRITES_FROM_MS),
    ]);
    builder.restart(ends_at, FILLED_AT_MS, node);
    // Loading takes several seconds, so the node is far behind once it has finished.
    let players = load.bandwidth * builder.rng.between(3, 6) / PLAYER_BYTES;
    let value = "x".repeat(PLAYER_BYTES as usize);
    for player in 0..players {
        let at = WRITES_FROM_MS + player * 2_000 / players;
        let write = format!("SET player:{player} {value}");
        builder.command(
            at,
            FIRST_LOADER + player as u32,
            0,
            HandleKind::Shared,
            write,
        );
    }
    let backlog = players * PLAYER_BYTES + load.bytes_in(backlog_ms);
    load.add(builder, FILLED_AT_MS, backlog, WRITE_EVERY_MS);
    let times = (FILLED_AT_MS - 2_000..builder.storm_ms).step_by(LOCK_EVERY_MS as usize);
    for (lock, at) in (0..).zip(times) {
        let client = FIRST_LOCKER + 2 * lock;
        let take = |holder| format!("SET lock:{lock} {holder} NX");
        builder.command(at, client, 0, HandleKind::Shared, take("old"));
        let at = at + CONTEND_AFTER_MS;
        builder.command(at, client + 1, node, HandleKind::Shared, take("new"));
    }
}

/// Continuous writes, which overwrite a fixed set of keys.
struct Load {
    bandwidth: u64,
    percent: u64,
    writers: usize,
    /// How long it takes to overwrite every key.
    data_ms: u64,
}

impl Load {
    fn random(builder: &mut PlanBuilder, max_percent: u64) -> Self {
        Self {
            bandwidth: builder.bandwidth(),
            percent: builder.rng.between(30, max_percent),
            writers: 1 + builder.rng.index(builder.nodes.clamp(3, 5) - 2),
            data_ms: builder.rng.between(5_000, 10_000),
        }
    }

    fn bytes_in(&self, ms: u64) -> u64 {
        self.bandwidth * self.percent * ms / 100_000
    }

    /// Adds the writes, and the last node's reads from `back_at` on. The fault phase ends once that
    /// node must have caught up on `backlog` bytes.
    fn add(&self, builder: &mut PlanBuilder, back_at: u64, backlog: u64, read_every_ms: u64) {
        let spare = self.bandwidth * (100 - self.percent - OVERHEAD_PERCENT) / 100;
        let end = back_at + catch_up_limit_ms(backlog, spare) + 2_000;
        builder.storm_ms = end;
        let value = "x".repeat(self.bytes_in(WRITE_EVERY_MS) as usize / self.writers);
        let (last, via) = (builder.nodes - 1, HandleKind::Shared);
        for writer in 0..self.writers {
            let marker = format!("{MARKER_PREFIX}{writer}");
            let client = FIRST_WRITER + 2 * writer as u32;
            for at in (WRITES_FROM_MS..end).step_by(WRITE_EVERY_MS as usize) {
                let room = at / WRITE_EVERY_MS % (self.data_ms / WRITE_EVERY_MS);
                let write = format!("SET room:{writer}:{room} {at}{value}");
                builder.command(at, client, writer, via, write);
                builder.command(at, client + 1, writer, via, format!("SET {marker} {at}"));
            }
            let client = FIRST_READER + writer as u32;
            for at in (back_at..end).step_by(read_every_ms as usize) {
                builder.command(at, client, last, via, format!("GET {marker}"));
            }
        }
    }
}
