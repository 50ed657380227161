//! Atomic commands: pops, `SET NX`, compare-and-set, and increments where requested.
//!
//! Each key has a *home node*, chosen by rendezvous hashing among the nodes that are Up and ready
//! ([`view`]). The caller sends its command to the home node ([`calls`]), which executes commands
//! one at a time on its replica ([`home`]). While there is a [`primary`], it is the home node of
//! every key.
//!
//! The home node writes an ordinary operation that also carries the reply. Every node that has
//! applied the operation therefore has the reply: a caller reads its own write, and a new home node
//! knows its predecessor's replies ([`stored_replies`]). Calls are numbered, and a call that already
//! has a reply is not executed again. The caller also sees what the key's previous users wrote
//! ([`causality`]), and its own calls on a key stay in order ([`call_order`]).
//!
//! A home node serves only while all nodes in its view share that view and have granted it a
//! one-second lease, during which they support no other view. The resulting guarantees are
//! documented on [`Presence`](crate::Presence#commands-at-a-keys-home).
//!
//! With `majority` there are no leases: a [leader](leadership) is the home node of every key, and
//! executes the calls and [`chores`] in rounds, whose results are [held](held_results) until they
//! are confirmed. Raft is built on this module, which does not use it.

mod blocking_pop;
mod call_order;
mod calls;
mod causality;
mod chores;
mod held_results;
mod home;
mod leadership;
mod lease;
mod leave;
mod list_removal;
pub(crate) mod primary;
mod queue;
mod requeue;
mod stored_replies;
mod timestamps;
mod view;

use std::collections::{BTreeSet, VecDeque};
use std::sync::OnceLock;

use headcount_cluster::{Origin, WallMs};

pub(crate) use self::blocking_pop::BlockingPopReply;
use self::blocking_pop::{BlockingPops, Waiters};
use self::call_order::LatestWrites;
pub(crate) use self::calls::{CallStart, Executed, PendingCalls};
use self::causality::Causality;
pub(crate) use self::chores::Chore;
pub(crate) use self::held_results::HeldResults;
pub(crate) use self::home::CallRequest;
pub(crate) use self::leadership::Leader;
use self::leadership::Leadership;
pub(crate) use self::lease::ViewLease;
use self::leave::LeaveStage;
use self::list_removal::ClaimedElements;
use self::primary::PrimaryState;
use self::queue::CallQueue;
use self::requeue::Requeue;
use self::view::View;
use crate::format::atomic::ReplyCache;
use crate::format::wire::Frame;
use crate::protocol::State;

/// A node's state for atomic commands.
#[derive(Debug, Default)]
pub(crate) struct AtomicState {
    pub(crate) lease: ViewLease,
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
    view: OnceLock<View>,
    view_changes: u64,
    leave_stage: LeaveStage,
    blocking_pops: BlockingPops,
    waiters: Waiters,
    queue: CallQueue,
    /// Calls on keys that have another home node in this node's view.
    misrouted: CallQueue,
    latest_writes: LatestWrites,
    /// Frames that this node sends to itself when it is the home node.
    loopback: VecDeque<Frame>,
    /// Whether anything has happened since pending work was last processed.
    pub(super) needs_poll: bool,
    /// Whether the view may have changed since then.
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

    /// Invalidates the view, because the set of nodes that are Up and ready may have changed.
    pub(crate) fn invalidate_view(&mut self) {
        self.atomic.view.take();
        self.atomic.view_changes += 1;
        self.atomic.is_view_dirty = true;
        self.atomic.has_unreviewed_change = true;
        // The home node removes an expired key if the node that set the deadline is not in the
        // view, so that task may have passed to this node.
        self.replica.keyspace.deadlines.recheck_overdue();
        self.wake_atomic();
    }

    /// While this number is unchanged, so are the primary and the Redis addresses in the view.
    pub fn view_changes(&self) -> u64 {
        self.atomic.view_changes
    }

    #[cfg(test)]
    pub(crate) fn is_view_current(&self) -> bool {
        let is_untouched = self.peers.is_empty() && !self.readiness.is_ready();
        is_untouched
            || self.requires_majority()
            || self.atomic.is_view_dirty
            || self.atomic.lease.is_for_view(self.view_id())
    }

    /// Does all that the last inputs have made possible, except to execute the queued calls.
    pub(super) fn advance_calls(&mut self, now: WallMs) {
        if self.can_step_down() {
            self.step_down();
        }
        if std::mem::take(&mut self.atomic.is_view_dirty) {
            self.handle_primary_change();
            self.handle_view_change(now);
            self.review_misrouted_calls(now);
        }
        self.retry_denied_grants(now);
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

    /// Whether a queued call can be executed under a lease.
    #[inline]
    pub(super) fn can_execute_with_lease(&mut self, now: WallMs) -> bool {
        !self.atomic.queue.is_empty() && self.next_queued().is_some() && self.check_lease(now)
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
        if !self.requires_majority() {
            self.reset_history();
        }
        self.invalidate_view();
    }

    /// Periodic work of a gossip round: retries what could not be sent.
    pub(super) fn calls_round(&mut self, now: WallMs) {
        self.peers.forget_lost_nodes(self.uptime.uptime());
        self.route_all();
        self.announce_ended_calls(now);
        self.review_misrouted_calls(now);
        self.prune_latest_writes();
        self.track_unknown_callers();
        self.wake_atomic();
    }

    /// Handles a new or closed link. The peer's pending requests are discarded, and it resends
    /// those it still needs.
    pub(super) fn calls_link_changed(&mut self, peer: Origin, now: WallMs) {
        self.atomic.lease.forget_request_of(peer);
        self.drop_calls_of(peer);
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
            + atomic.misrouted.len()
            + atomic.latest_writes.len()
            + atomic.replies.count(|caller| !self.origins.is_gone(caller))
    }
}
