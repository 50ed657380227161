//! Generates the workload for G12 (locks guard data): one client writes data and hands it over by a
//! lock, a job, a swap or a message, and a client on another node reads it.
//!
//! A plan cannot wait for a reply, so the reads are repeated at growing intervals. The checker
//! finds out which of them came after the handoff. Each turn writes its own key, so that a stale
//! read is unambiguous.

use super::PlanBuilder;
use crate::shared::plan::{ClientRequest, HandleKind};

/// The first client of each role. There is one of each on every node.
const FIRST_WRITER: u32 = 10_000;
const FIRST_RECEIVER: u32 = 20_000;
const FIRST_READER: u32 = 30_000;

/// When reads are issued, in milliseconds after the handoff begins.
const READ_DELAYS_MS: [u64; 10] = [4, 8, 14, 24, 40, 70, 120, 200, 350, 600];

/// How long a turn waits for its first command, and for its last.
const PAUSE_MS: u64 = 900;

/// Turns that use the same lock. A turn that fails may leave it locked.
const TURNS_PER_LOCK: usize = 4;

/// One handoff.
struct Turn {
    number: usize,
    writer: usize,
    receiver: usize,
}

impl PlanBuilder {
    /// Adds handoffs throughout the plan, between 3 seconds and `longest_gap_ms` apart.
    pub(crate) fn add_handoffs(&mut self, longest_gap_ms: u64) {
        for (number, at) in self
            .moments(6_000, 3_000, longest_gap_ms)
            .into_iter()
            .enumerate()
        {
            let nodes = self.rng.shuffled(self.nodes);
            let turn = Turn {
                number,
                writer: nodes[0],
                receiver: nodes[1],
            };
            let written_at = turn.write(self, at + PAUSE_MS);
            match self.rng.below(5) {
                0 | 1 => turn.pass_lock(self, at, written_at),
                2 => turn.pass_job(self, at, written_at),
                3 => turn.pass_swap(self, written_at),
                _ => turn.pass_message(self, at, written_at),
            }
            for after in READ_DELAYS_MS {
                let args = format!("GET guarded:{number}");
                self.command(
                    written_at + after,
                    FIRST_READER + turn.receiver as u32,
                    turn.receiver,
                    HandleKind::Shared,
                    args,
                );
            }
        }
    }
}

impl Turn {
    /// Writes the data, directly or through the leader. Returns a time by which that has
    /// probably completed.
    fn write(&self, builder: &mut PlanBuilder, at: u64) -> u64 {
        let key = format!("guarded:{}", self.number);
        let (via, args, takes_ms) = match builder.rng.below(4) {
            0 | 1 => (HandleKind::Shared, format!("SET {key} 1"), 1),
            2 => (
                HandleKind::Shared,
                format!("GETSET {key} 1"),
                builder.rng.spread(5, 100),
            ),
            _ => (
                HandleKind::Atomic,
                format!("INCRBY {key} 1"),
                builder.rng.spread(5, 100),
            ),
        };
        self.as_writer(builder, at, command(via, args));
        at + takes_ms
    }

    fn pass_lock(&self, builder: &mut PlanBuilder, at: u64, written_at: u64) {
        let key = format!("guard:lock:{}", self.number / TURNS_PER_LOCK);
        let first = format!("first.{}", self.number);
        let second = format!("second.{}", self.number);
        let release = |holder: &str| ClientRequest::CompareAndSet {
            key: key.clone(),
            expected: Some(holder.to_owned()),
            new: None,
            seconds: None,
        };
        self.as_writer(builder, at, shared(format!("SET {key} {first} NX")));
        let request = if builder.rng.percent(50) {
            shared(format!("DEL {key}"))
        } else {
            release(&first)
        };
        self.as_writer(builder, written_at, request);
        for after in [1, 12, 50, 250] {
            self.as_receiver(
                builder,
                written_at + after,
                shared(format!("SET {key} {second} NX")),
            );
        }
        self.as_receiver(builder, written_at + PAUSE_MS, release(&second));
    }

    fn pass_job(&self, builder: &mut PlanBuilder, at: u64, written_at: u64) {
        let key = format!("guard:jobs:{}", self.number % 3);
        self.as_writer(
            builder,
            written_at,
            shared(format!("RPUSH {key} job.{}", self.number)),
        );
        if builder.rng.percent(50) {
            self.as_receiver(builder, at, shared(format!("BLPOP {key} 2")));
        } else {
            for after in [3, 15, 250] {
                self.as_receiver(builder, written_at + after, shared(format!("LPOP {key}")));
            }
        }
    }

    fn pass_swap(&self, builder: &mut PlanBuilder, written_at: u64) {
        let key = format!("guard:swap:{}", self.number % 3);
        self.as_writer(
            builder,
            written_at,
            shared(format!("GETSET {key} first.{}", self.number)),
        );
        let at = written_at + builder.rng.spread(2, 50);
        self.as_receiver(
            builder,
            at,
            shared(format!("GETSET {key} second.{}", self.number)),
        );
    }

    fn pass_message(&self, builder: &mut PlanBuilder, at: u64, written_at: u64) {
        let topic = "guard:news".to_owned();
        self.as_receiver(
            builder,
            at,
            ClientRequest::Subscribe {
                topic: topic.clone(),
            },
        );
        self.as_writer(
            builder,
            written_at,
            shared(format!(
                "PUBLISH {topic} {}.{}",
                FIRST_WRITER + self.writer as u32,
                self.number
            )),
        );
        self.as_receiver(
            builder,
            written_at + PAUSE_MS,
            ClientRequest::Unsubscribe { topic },
        );
    }

    fn as_writer(&self, builder: &mut PlanBuilder, at: u64, request: ClientRequest) {
        builder.ask(at, FIRST_WRITER + self.writer as u32, self.writer, request);
    }

    fn as_receiver(&self, builder: &mut PlanBuilder, at: u64, request: ClientRequest) {
        builder.ask(
            at,
            FIRST_RECEIVER + self.receiver as u32,
            self.receiver,
            request,
        );
    }
}

fn command(via: HandleKind, args: String) -> ClientRequest {
    ClientRequest::Command { via, words: args }
}

fn shared(args: String) -> ClientRequest {
    command(HandleKind::Shared, args)
}
