//! Causal consistency of atomic commands: a caller that gets a reply sees what the key's previous
//! users wrote.
//!
//! This relies on the [fence](crate::replica::writes::fence), an operation that every node applies
//! only after the operations that it names. A caller gets its reply only after it has applied the
//! leader's earlier operations. So a fence among those operations delays the reply until the
//! caller has the data that the fence names. This also works through anti-entropy and through
//! snapshots.
//!
//! The leader records for each key what the nodes that used the key had written, and writes the
//! fence only when *another* node sends a command for that key. So an uncontended command costs no
//! extra operation and waits for no third node.

use std::collections::{BTreeMap, VecDeque};

use headcount_cluster::Origin;
use headcount_cluster::primitives::knobs::Knob;
use smallvec::SmallVec;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use crate::format::atomic::{AtomicReply, Dot, Rejection};
use crate::format::encoding::op::OpKind;
use crate::format::op::{Action, Op};
use crate::format::wire::{Frame, WireVector};
use crate::protocol::State;
use crate::replica::writes::fence::advance_vector;

/// Keys share this many records, by hash. A collision costs a needless fence, and never omits one.
const BUCKETS: usize = 4096;

/// The state that orders replies after the data that they depend on.
#[derive(Debug, Default)]
pub(super) struct Causality {
    /// `None` while this node does not know which nodes have used which keys.
    history: Option<History>,
    /// Local calls whose replies wait for their leader's stream, as pairs of sequence number and
    /// call number.
    held_replies: BTreeMap<Origin, VecDeque<(u64, u64)>>,
}

/// The dependencies of all keys that this leader's stream does not cover yet.
#[derive(Debug)]
struct History {
    seed: u64,
    /// At most one dependency for each origin in each bucket.
    buckets: Vec<SmallVec<Dependency, 2>>,
    /// What earlier fences in this leader's stream cover.
    fenced: BTreeMap<Origin, u64>,
}

/// An operation that the next user of a key must see.
#[derive(Debug, Clone, Copy)]
struct Dependency {
    dot: Dot,
    /// A node that has the operation, and so needs no fence for it.
    known_to: Origin,
}

/// The node for which the leader executes a command, and what was written for it before.
#[derive(Debug, Clone, Copy)]
pub(super) struct CallerContext<'a> {
    pub(super) origin: Origin,
    /// Its own last operation.
    pub(super) after: u64,
    /// What leaders wrote for it, if its own stream does not cover that.
    pub(super) dependencies: &'a [(Origin, u64)],
}

impl History {
    fn bucket(&mut self, key: &[u8]) -> &mut SmallVec<Dependency, 2> {
        &mut self.buckets
            [xxh3_64_with_seed(key, self.seed) as usize % Knob::CausalityBuckets.cap(BUCKETS)]
    }

    fn record(&mut self, key: &[u8], known_to: Origin, dots: impl Iterator<Item = Dot>) {
        let bucket = self.bucket(key);
        for dot in dots {
            let dependency = Dependency { dot, known_to };
            match bucket
                .iter_mut()
                .find(|known| known.dot.origin == dot.origin)
            {
                Some(known) if known.dot.seq < dot.seq => *known = dependency,
                Some(_) => {}
                None => bucket.push(dependency),
            }
        }
    }

    /// Removes the dependencies of a key that a caller may lack.
    fn take_unknown_to(&mut self, key: &[u8], caller: Origin) -> SmallVec<Dot, 2> {
        let mut unknown = SmallVec::new();
        self.bucket(key).retain(|dependency| {
            let is_known = dependency.known_to == caller;
            if !is_known {
                unknown.push(dependency.dot);
            }
            is_known
        });
        unknown
    }

    /// Notes that a fence covers an operation. Returns whether none did before.
    fn cover(&mut self, dot: Dot) -> bool {
        let fenced = self.fenced.entry(dot.origin).or_default();
        let is_new = *fenced < dot.seq;
        *fenced = dot.seq.max(*fenced);
        is_new
    }
}

impl State {
    /// Writes the fence that the reply to a command on this key must follow, if it needs one.
    pub(super) fn fence_before_command(&mut self, key: &[u8], caller: CallerContext<'_>) {
        if self.is_standalone() {
            return;
        }
        let mut dots = if self.atomic.causality.history.is_some() {
            SmallVec::new()
        } else {
            self.begin_history()
        };
        // The majority that commits the command then has the caller's writes too, so they survive
        // with it.
        dots.push(Dot {
            origin: caller.origin,
            seq: caller.after,
        });
        // A round is not part of the leader's own stream, where a `DEL` may have released a lock.
        // Fences do not count, or each round would depend on the one that follows the last.
        let origin = self.origin();
        let seq = self.last_change_seq.min(self.origins.applied(origin));
        dots.push(Dot { origin, seq });
        let Some(history) = &mut self.atomic.causality.history else {
            return;
        };
        // These are needed even if all peers have them, because a fence also makes them durable.
        dots.extend(history.take_unknown_to(key, caller.origin));
        let mut fence = WireVector::new();
        for dot in dots.into_iter().filter(|dot| history.cover(*dot)) {
            advance_vector(&mut fence, dot);
        }
        self.replica.write_fence(fence);
    }

    /// Orders a term's stream after the writes of earlier leaders, in its first round.
    pub(crate) fn fence_earlier_leaders(&mut self) {
        if self.atomic.causality.history.is_none() && !self.peers.is_empty() {
            let dots = self.begin_history();
            self.replica
                .write_fence(dots.iter().map(|dot| (dot.origin, dot.seq)).collect());
        }
    }

    /// Starts an empty history. Returns a conservative substitute for the unknown past: all
    /// operations that some peer may lack.
    #[cold]
    fn begin_history(&mut self) -> SmallVec<Dot, 2> {
        let buckets = vec![SmallVec::new(); BUCKETS];
        self.atomic.causality.history = Some(History {
            seed: self.keyspace.seed,
            buckets,
            fenced: BTreeMap::new(),
        });
        let applied = self.origins.written().filter(|(ix, _)| *ix != self.me);
        let applied = applied.map(|(_, state)| Dot {
            origin: state.origin,
            seq: state.applied,
        });
        applied
            .filter(|dot| !self.peers.values().all(|peer| peer.has(*dot)))
            .collect()
    }

    /// Discards the history, because keys may have been used without this node's knowledge: under
    /// another leader, or by operations in a snapshot.
    pub(crate) fn reset_history(&mut self) {
        self.atomic.causality.history = None;
    }

    /// A command has changed a key: its next user must see what was written for this caller.
    pub(super) fn record_caller(&mut self, key: &[u8], caller: CallerContext<'_>) {
        let me = self.writer();
        let Some(history) = &mut self.atomic.causality.history else {
            return;
        };
        let written = caller
            .dependencies
            .iter()
            .copied()
            .chain([(caller.origin, caller.after)]);
        let elsewhere = written.filter(|(origin, seq)| *origin != me && *seq > 0);
        history.record(
            key,
            caller.origin,
            elsewhere.map(|(origin, seq)| Dot { origin, seq }),
        );
    }

    /// A peer's operation was applied. It may be the `DEL` that releases a lock.
    pub(crate) fn record_remote_write(&mut self, dot: Dot, op: &Op<'_>) {
        // A leader's next round follows its committed operations anyway.
        let is_own = self.node_behind(dot.origin) == self.origin();
        let Some(history) = self.atomic.causality.history.as_mut().filter(|_| !is_own) else {
            return;
        };
        // A pop names the addition that it removes, and so waits for that one and not for the
        // latest.
        let is_addition = matches!(op.action, Action::Push { .. } | Action::Sadd { .. });
        if let Some(key) = op.action.key()
            && !is_addition
            && OpKind::of(op) != OpKind::Fence
        {
            history.record(key, dot.origin, std::iter::once(dot));
        }
    }

    /// Replies to a command that wrote nothing, behind this leader's stream.
    pub(crate) fn reply_after_stream(
        &mut self,
        caller: Origin,
        number: u64,
        outcome: Result<AtomicReply, Rejection>,
    ) {
        let after = self.last_seq();
        let may_lag = self
            .peers
            .get(&caller)
            .is_some_and(|peer| peer.applied < after);
        let frame = if may_lag {
            Frame::AtomicReplyAfter {
                number,
                outcome,
                after,
            }
        } else {
            Frame::AtomicReply { number, outcome }
        };
        self.send_atomic(caller, frame);
    }

    /// Handles a reply that is valid once its leader's stream is applied up to `after`.
    pub(crate) fn handle_reply_after(
        &mut self,
        leader: Origin,
        number: u64,
        outcome: Result<AtomicReply, Rejection>,
        after: u64,
    ) {
        if self.origins.applied(leader) >= after
            || !self.atomic.calls.can_hold_reply(number, leader)
        {
            return self.handle_reply(leader, number, outcome);
        }
        self.atomic.calls.hold_reply(number, after, outcome);
        self.atomic
            .causality
            .held_replies
            .entry(leader)
            .or_default()
            .push_back((after, number));
    }

    /// Operations were applied: releases the replies that waited for them, and fetches what is
    /// still missing.
    pub(crate) fn resume_dependents(&mut self) {
        self.fetch_missing();
        self.atomic.needs_poll = true;
        if self.atomic.causality.held_replies.is_empty() {
            return;
        }
        for (leader, mut replies) in std::mem::take(&mut self.atomic.causality.held_replies) {
            let applied = self.origins.applied(leader);
            while let Some((_, number)) = replies.pop_front_if(|(after, _)| *after <= applied) {
                if let Some(outcome) = self.atomic.calls.take_held_reply(number, leader, applied) {
                    self.handle_reply(leader, number, outcome);
                }
            }
            if !replies.is_empty() {
                self.atomic.causality.held_replies.insert(leader, replies);
            }
        }
    }

    /// Drops a leader's held replies when its link is new or closed, because the calls are sent
    /// again.
    pub(super) fn drop_held_replies(&mut self, leader: Origin) {
        self.atomic.causality.held_replies.remove(&leader);
    }
}
