//! Stored replies: the deduplication of atomic commands across leaders.
//!
//! Replies arrive in operations and in snapshots. One to a local call ends that call. Every node
//! stores the others, because it may become the leader to which their calls are resent. A reply is
//! dropped once its caller has acknowledged and applied it, or is Gone.

use headcount_cluster::Origin;

use super::requeue::RequeueAt;
use crate::format::atomic::{CallReply, Dot, ReplyRecord};
use crate::protocol::State;
use crate::replica::AtomicWrite;

impl State {
    /// Processes an applied operation that may carry a reply, either to a local call or to another
    /// node's call, for which it is stored.
    pub(crate) fn process_atomic_write(&mut self) {
        if self.is_staging() {
            // A round's operations are processed when they are applied.
            let write = self.replica.atomic_write.take();
            return self
                .held_pops
                .extend(write.filter(|_| !self.replica.is_in_round()));
        }
        let Some(AtomicWrite {
            dot,
            key,
            popped,
            reply: call_reply,
            is_absent,
        }) = self.replica.atomic_write.take()
        else {
            return;
        };
        let call = call_reply
            .as_ref()
            .map(|call_reply| (call_reply.caller, call_reply.number));
        if let Some(popped) = popped.as_ref().filter(|_| is_absent) {
            self.check_claimed(popped);
        }
        let requeue_at = popped.as_ref().map_or(RequeueAt::Nowhere, |popped| {
            self.record_pop(popped.element, dot, call)
        });
        let Some(CallReply {
            caller,
            number,
            reply,
        }) = call_reply
        else {
            return;
        };
        if let Some(key) = key {
            self.atomic.latest_writes.record(caller, key, number);
        }
        let record = ReplyRecord { dot, reply, popped };
        if !self.is_own_origin(caller) {
            return self.store_reply(caller, number, record);
        }
        self.wake_atomic();
        // A snapshot that is being loaded may have included this reply.
        self.atomic.replies.remove(caller, number, dot);
        self.handle_own_reply(number, record, requeue_at);
    }

    /// Processes any replies to local calls that a loaded snapshot contained.
    pub(crate) fn process_snapshot_replies(&mut self) {
        let own = self.own_origins().into_iter();
        let records = own.flat_map(|caller| {
            self.atomic
                .replies
                .take_caller(caller)
                .into_iter()
                .map(move |it| (caller, it))
        });
        for (caller, (number, record)) in records.collect::<Vec<_>>() {
            let (dot, call) = (record.dot, Some((caller, number)));
            // Replies beyond the snapshot's vector will arrive as operations.
            if self.origins.applied(dot.origin) >= dot.seq {
                let requeue_at = record
                    .popped
                    .as_ref()
                    .map(|popped| self.record_pop(popped.element, dot, call));
                self.handle_own_reply(number, record, requeue_at.unwrap_or(RequeueAt::Nowhere));
            }
        }
        self.reset_history();
        self.resume_dependents();
        self.wake_atomic();
    }

    /// Stores a reply from a snapshot. A reply to a local call is stored only if its operation has
    /// not been applied.
    pub(crate) fn merge_reply_record(&mut self, caller: Origin, number: u64, record: ReplyRecord) {
        if self.is_own_origin(caller) {
            if self.origins.applied(record.dot.origin) < record.dot.seq {
                self.atomic.replies.insert(caller, number, record);
            }
            return;
        }
        if let Some(popped) = &record.popped {
            self.record_pop(popped.element, record.dot, Some((caller, number)));
        }
        self.store_reply(caller, number, record);
    }

    /// Stores a reply for another node, which may resend its call.
    fn store_reply(&mut self, caller: Origin, number: u64, record: ReplyRecord) {
        if !self.origins.is_gone(caller)
            || record.popped.is_some() && self.may_caller_return(caller)
        {
            self.atomic.replies.insert(caller, number, record);
        }
    }

    /// Drops the replies for a Gone caller. Its pops are kept while it may return under another
    /// origin.
    pub(crate) fn drop_replies(&mut self, caller: Origin) {
        if self.may_caller_return(caller) {
            self.atomic.replies.retain_pops(caller);
        } else {
            self.atomic.replies.take_caller(caller);
        }
    }

    fn may_caller_return(&self, caller: Origin) -> bool {
        self.is_gc_held() && self.is_recent_origin(caller)
    }

    pub(crate) fn handle_replies_acked(&mut self, caller: Origin, through: u64) {
        if !self.is_own_origin(caller) && !self.origins.is_gone(caller) {
            self.atomic.replies.acknowledge(caller, through);
            self.prune_replies(caller);
        }
    }

    /// Drops the acknowledged replies that a caller is now known to have applied.
    pub(crate) fn prune_replies(&mut self, caller: Origin) {
        let (origins, peer) = (&self.replica.origins, self.peers.get(&caller));
        let has_applied = |dot: Dot| {
            // All nodes have the operations of a forgotten origin.
            dot.origin == caller
                || origins.find(dot.origin).is_none()
                || peer.is_some_and(|peer| peer.has(dot))
        };
        self.atomic.replies.prune(caller, has_applied);
    }

    /// Registers callers that were never contacted, so that they time out if they never appear.
    /// Drops the replies for callers that a snapshot reported as Gone.
    pub(super) fn track_unknown_callers(&mut self) {
        for caller in self.atomic.replies.callers() {
            if self.is_own_origin(caller) {
                // This comes from a snapshot that is still being loaded.
            } else if self.origins.is_gone(caller) {
                self.drop_replies(caller);
            } else {
                self.replica.intern(caller);
            }
        }
    }
}
