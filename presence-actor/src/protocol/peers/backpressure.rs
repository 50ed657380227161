//! Backpressure: writers wait while most peers fall behind.
//!
//! A write returns before any peer has it, and each node applies the writes of all others. Without this,
//! nodes that write in loops would build a backlog behind which every change of a roster waits.
//!
//! From time to time a node takes a *sample*: it asks its peers to acknowledge its latest write. If most of
//! them are slow to, its writers wait until all peers but one have caught up. Invariant: no single peer, and no
//! peer that sends nothing, makes a writer wait. Such a peer falls behind by up to `oplog_bytes`.
//!
//! A peer behind a saturated link acknowledges rarely, but its end of the link answers data with heartbeats.

use std::time::Duration;

use headcount_cluster::primitives::knobs::Knob;
use headcount_cluster::{Origin, WallMs};

use super::{PATIENCE, Peer, Peers};
use crate::protocol::Replica;

/// A sample follows the previous one after this many operations, or after [`BYTES_PER_SAMPLE`].
const OPS_PER_SAMPLE: usize = 256;

const BYTES_PER_SAMPLE: usize = 1 << 20;

/// The shortest time between two samples.
const SAMPLE_INTERVAL: Duration = Duration::from_millis(10);

/// How long most peers may take for a sample, beyond their shortest round trip.
const MAX_DELAY: Duration = Duration::from_millis(50);

/// A peer that has sent nothing for this long, beyond its shortest round trip, is paused or cut off.
const MAX_SILENCE: Duration = Duration::from_millis(250);

/// A peer may also be silent for as long as it has been heard since the sample, up to this. That shows a
/// saturated link, on which each retransmission would otherwise let the writers add to the backlog.
const MAX_EARNED_SILENCE: Duration = Duration::from_secs(1);

#[derive(Debug, Default)]
pub(super) struct Backpressure {
    sample: Sample,
    stage: Stage,
    /// The last update at which no frames were waiting. Silence is measured up to this, because an
    /// overloaded node has yet to read the later frames.
    read_until: WallMs,
}

#[derive(Debug, Default)]
struct Sample {
    seq: u64,
    logged_bytes: usize,
    at: WallMs,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
enum Stage {
    #[default]
    Idle,
    /// Most peers have yet to acknowledge the sample.
    Measuring,
    /// Writers wait until the sample is acknowledged, but for a minority of the peers at most [`PATIENCE`].
    Draining,
}

impl Backpressure {
    fn is_silent(&self, peer: &Peer) -> bool {
        let heard_at = peer.link.last_frame_at.max(peer.link.last_bytes_at);
        let earned = Duration::from_millis(heard_at.since_ms(self.sample.at));
        Duration::from_millis(self.read_until.since_ms(heard_at))
            >= MAX_SILENCE + peer.response_times.distance() + earned.min(MAX_EARNED_SILENCE)
    }
}

impl Peers {
    pub(crate) fn must_writers_wait(&self) -> bool {
        self.backpressure.stage == Stage::Draining
    }

    /// Records that bytes have arrived on a peer's link.
    pub(crate) fn record_bytes(&mut self, from: Origin, now: WallMs) {
        if let Some(peer) = self.by_origin.get_mut(&from) {
            peer.link.last_bytes_at = now;
        }
    }

    pub(crate) fn update_backpressure(
        &mut self,
        replica: &Replica,
        has_unread_frames: bool,
        now: WallMs,
    ) {
        let next = self.next_stage(replica, now);
        if !has_unread_frames {
            self.backpressure.read_until = now;
        }
        if std::mem::replace(&mut self.backpressure.stage, next) != next && next != Stage::Idle {
            let seq = replica.last_seq();
            self.backpressure.sample = Sample {
                seq,
                logged_bytes: replica.logged_bytes(),
                at: now,
            };
            self.request_acks_of(seq);
        }
    }

    fn next_stage(&self, replica: &Replica, now: WallMs) -> Stage {
        let Backpressure { sample, stage, .. } = &self.backpressure;
        let since = |then: WallMs| Duration::from_millis(now.0.abs_diff(then.0));
        // A peer without a cursor gets no pushes, so it does not gain from a wait.
        let ready = || {
            self.counted()
                .filter(|it| it.ready && it.link.cursor.is_some())
        };
        let behind =
            || ready().filter(|it| it.applied < sample.seq && !self.backpressure.is_silent(it));
        let are_most = |count: usize| count > 1 && 2 * count > ready().count();
        match stage {
            Stage::Idle => {
                // A new incarnation numbers its writes from the start.
                let ops = replica.last_seq().abs_diff(sample.seq) as usize;
                let is_due = ops >= Knob::OpsPerSample.cap(OPS_PER_SAMPLE)
                    || replica.logged_bytes().wrapping_sub(sample.logged_bytes) >= BYTES_PER_SAMPLE;
                if is_due && since(sample.at) >= SAMPLE_INTERVAL && ready().count() > 1 {
                    Stage::Measuring
                } else {
                    Stage::Idle
                }
            }
            _ if sample.seq > replica.last_seq() => Stage::Idle,
            Stage::Measuring => {
                let is_late =
                    |it: &&Peer| since(sample.at) >= MAX_DELAY + it.response_times.distance();
                if are_most(behind().filter(is_late).count()) {
                    Stage::Draining
                } else if are_most(behind().count()) {
                    Stage::Measuring
                } else {
                    Stage::Idle
                }
            }
            Stage::Draining => {
                let count = behind().count();
                if are_most(count) || count > 1 && since(sample.at) < PATIENCE {
                    Stage::Draining
                } else {
                    Stage::Idle
                }
            }
        }
    }
}
