//! Atomic commands: pops, `SET NX`, compare-and-set, and increments where requested.
//!
//! The caller sends its command to the [leader](leadership) ([`calls`]), which executes commands one
//! at a time on its replica ([`execution`]). It does so in rounds, together with its [`chores`], and
//! [holds](held_results) their results until they are confirmed. Raft is built on this module, which
//! does not use it. A standalone node has no leader and no rounds, and executes commands at once.
//!
//! The leader writes an ordinary operation that also carries the reply. Every node that has applied
//! the operation therefore has the reply: a caller reads its own write, and a new leader knows its
//! predecessor's replies ([`stored_replies`]). Calls are numbered, and a call that already has a
//! reply is not executed again. A command sees what its caller has read ([`observed_writes`]), the
//! caller then sees what the key's previous users wrote ([`causality`]), and its own calls on a key
//! stay in order ([`call_order`]).
//!
//! The resulting guarantees are documented on [`Presence`](crate::Presence#atomic-commands).

mod blocking_pop;
mod call_order;
mod calls;
mod causality;
mod chores;
mod execution;
mod held_results;
mod leadership;
mod leave;
mod list_removal;
mod observed_writes;
mod primary;
mod queue;
mod requeue;
mod stored_replies;
mod view;
mod waiters;

use std::collections::{BTreeSet, VecDeque};

use headcount_cluster::{Origin, WallMs};

pub(crate) use self::blocking_pop::BlockingPopReply;
use self::blocking_pop::BlockingPops;
use self::call_order::LatestWrites;
pub(crate) use self::calls::{CallStart, Executed, PendingCalls};
use self::causality::Causality;
pub(crate) use self::chores::Chore;
pub(crate) use self::execution::CallRequest;
pub(crate) use self::held_results::HeldResults;
pub(crate) use self::leadership::Leader;
use self::leadership::Leadership;
use self::leave::LeaveStage;
use self::list_removal::ClaimedElements;
use self::primary::PrimaryState;
use self::queue::CallQueue;
use self::requeue::Requeue;
pub(crate) use self::waiters::WaitRequest;
use self::waiters::Waiters;
use crate::format::atomic::ReplyCache;
use crate::format::wire::Frame;
use crate::protocol::State;

/// A node's state for atomic commands.
#[derive(Debug, Default)]
pub(crate) struct AtomicState {
    pub(crate) replies: ReplyCache,
    pub(crate) calls: PendingCalls,
    pub(crate) requeue: Requeue,
    pub(crate) primary: PrimaryState,
    leadership: Leadership,
    /// What the leader does in its next round.
    chores: BTreeSet<Chore>,
    /// The results of the round that is being executed.
    held: HeldResults,
    causality: Causality,
    claimed: ClaimedElements,
    view_changes: u64,
    leave_stage: LeaveStage,
    blocking_pops: BlockingPops,
    waiters: Waiters,
    queue: CallQueue,
    latest_writes: LatestWrites,
    /// Frames that this node sends to itself when it is the leader.
    loopback: VecDeque<Frame>,
    /// Whether anything has happened since pending work was last processed.
    pub(super) needs_poll: bool,
    /// Whether the view or the leader may have changed since then.
    is_view_dirty: bool,
    /// Whether the view or the stage of a leave may have changed. The election of a leader depends on
    /// both, and clears this.
    pub(super) has_unreviewed_change: bool,
}

impl State {
    /// Flags that pending calls or commands may be able to proceed.
    pub(crate) fn wake_atomic(&mut self) {
        self.atomic.needs_poll = true;
    }

    /// Records that the [`view`] or the leader may have changed.
    pub(crate) fn invalidate_view(&mut self) {
        self.atomic.view_changes += 1;
        self.atomic.is_view_dirty = true;
        self.atomic.has_unreviewed_change = true;
        // The removal of expired keys may have passed to this node.
        self.replica.keyspace.deadlines.recheck_overdue();
        self.wake_atomic();
    }

    /// While this number is unchanged, so are the primary and the Redis addresses in the view.
    pub fn view_changes(&self) -> u64 {
        self.atomic.view_changes
    }

    /// Does all that the last inputs have made possible, except to execute the queued calls.
    pub(super) fn advance_calls(&mut self, now: WallMs) {
        if self.can_step_down() {
            self.step_down();
        }
        if std::mem::take(&mut self.atomic.is_view_dirty) {
            self.handle_primary_change();
        }
        self.admit_delayed_waiters(now);
        self.offer_changed_lists(now);
        self.process_requeues(now);
        while let Some(frame) = self.atomic.loopback.pop_front() {
            self.dispatch_frame(self.origin(), frame, now);
        }
    }

    /// Whether [`advance_calls`](Self::advance_calls) has something to do without a new input.
    #[inline]
    pub(super) fn can_advance_calls(&self) -> bool {
        !self.keyspace.awaited_changed.is_empty() || self.can_step_down()
    }

    /// Sends a frame to a node, which may be this one. Returns whether it was queued.
    pub(crate) fn send_atomic(&mut self, to: Origin, frame: Frame) -> bool {
        if to == self.origin() {
            self.atomic.loopback.push_back(frame);
            self.atomic.needs_poll = true;
            return true;
        }
        self.peers.send_direct(to, &frame)
    }

    /// Handles a member going Up or Down. Waiters on nodes that are Up get offers, and the others
    /// keep their positions.
    pub(crate) fn atomic_member_changed(&mut self) {
        self.replica
            .keyspace
            .awaited_changed
            .extend(self.replica.keyspace.awaited.iter().cloned());
        self.invalidate_view();
    }

    /// Periodic work of a gossip round: retries what could not be sent.
    pub(super) fn calls_round(&mut self, now: WallMs) {
        self.peers.forget_lost_nodes(self.uptime.uptime());
        self.route_all();
        self.announce_ended_calls(now);
        self.prune_latest_writes();
        self.track_unknown_callers();
        self.wake_atomic();
    }

    /// Handles a new or closed link. The peer's pending requests are discarded, and it resends
    /// those it still needs.
    pub(super) fn calls_link_changed(&mut self, peer: Origin, now: WallMs) {
        self.atomic.queue.drop_caller(peer);
        self.remove_waiters_of(peer, now);
        self.drop_held_replies(peer);
        self.reroute(peer);
        self.wake_atomic();
    }

    /// The number of pending calls, blocking pops, waiters and stored replies, which is zero when
    /// idle. Replies kept for Gone origins are not counted.
    pub(crate) fn open_calls(&self) -> usize {
        let atomic = &self.atomic;
        atomic.calls.len()
            + atomic.requeue.len()
            + atomic.blocking_pops.len()
            + atomic.waiters.len()
            + atomic.queue.len()
            + atomic.latest_writes.len()
            + atomic.replies.count(|caller| !self.origins.is_gone(caller))
    }
}
