//! Requeueing of list elements that were popped for a local call whose caller is no longer waiting.
//!
//! The leaders of two generations may pop the same element, and `LREM` may remove it meanwhile. It is
//! not requeued if another pop of it is known, because that caller may have received it.

use headcount_cluster::{Origin, WallMs};

use crate::collections::blob::Blob;
use crate::collections::borrowed_bytes::{Raw, RawList};
use crate::format::atomic::{Dot, PopRecord, RecentPops};
use crate::format::dot::Owner;
use crate::format::element::{ElementKey, End};
use crate::format::op::Action;
use crate::protocol::State;
use crate::replica::store::containers::list::List;

/// Where a popped element is requeued if its caller does not accept it.
#[derive(Debug, Clone, Copy)]
pub(super) enum RequeueAt {
    /// Nowhere: nothing was popped, or another call popped the same element.
    Nowhere,
    /// At the end from which it was popped.
    End,
    /// At its original position.
    Position(ElementKey),
}

/// A popped element that no caller accepted.
#[derive(Debug)]
struct UnclaimedElement {
    key: Blob,
    position: i64,
    value: Blob,
}

/// Elements waiting to be requeued, and the record of recent pops.
#[derive(Debug, Default)]
pub(crate) struct Requeue {
    elements: Vec<UnclaimedElement>,
    pops: RecentPops,
}

impl Requeue {
    pub(super) fn len(&self) -> usize {
        self.elements.len()
    }
}

impl State {
    /// Records that an operation popped an element for a call. Returns where to requeue it if the
    /// caller is this node and does not accept it.
    pub(super) fn record_pop(
        &mut self,
        element: ElementKey,
        dot: Dot,
        call: Option<(Origin, u64)>,
    ) -> RequeueAt {
        if self.is_standalone() {
            return RequeueAt::Position(element);
        }
        if call.is_none() && element.origin == dot.origin && !self.keyspace.keep_tombstones {
            return RequeueAt::Position(element); // this node never had a peer, so no other node had the element
        }
        self.atomic
            .requeue
            .pops
            .record(element, PopRecord { dot, call });
        if !call.is_some_and(|(caller, _)| self.is_own_origin(caller)) {
            return RequeueAt::Nowhere;
        }
        let known = self.atomic.requeue.pops.find(element);
        // A second pop for a pending call of this node replaces the first.
        let is_replaced = |known: &PopRecord| {
            (known.call.zip(call)).is_some_and(|(known, call)| {
                known.1 == call.1
                    && [known.0, call.0].iter().all(|it| self.is_own_origin(*it))
                    && self.is_call_pending(call.1)
            })
        };
        if known.iter().all(|it| it.dot == dot || is_replaced(it)) {
            RequeueAt::Position(element)
        } else {
            RequeueAt::Nowhere
        }
    }

    /// Schedules an element that was popped for a local call to be requeued at its original
    /// position.
    pub(super) fn requeue_in_place(&mut self, key: Blob, value: Blob, requeue_at: RequeueAt) {
        if let RequeueAt::Position(ElementKey { position, .. }) = requeue_at {
            self.requeue_at(position, key, value);
        }
    }

    /// Schedules an element that its caller did not accept to be requeued at one end of its list.
    pub(crate) fn requeue_at_end(&mut self, end: End, key: Blob, value: Blob) {
        let key_state = self.keyspace.keys.get(&key);
        let position = List::push_position(key_state.and_then(|it| it.list()), end);
        self.requeue_at(position, key, value);
    }

    fn requeue_at(&mut self, position: i64, key: Blob, value: Blob) {
        self.atomic.requeue.elements.push(UnclaimedElement {
            key,
            position,
            value,
        });
        self.wake_atomic();
    }

    /// Writes the scheduled elements. That cannot happen while their pops are being applied.
    pub(super) fn process_requeues(&mut self, now: WallMs) {
        for element in std::mem::take(&mut self.atomic.requeue.elements) {
            let push = Action::Push {
                key: Raw(&element.key),
                position: element.position,
                values: RawList([Raw(&element.value)].into_iter().collect()),
                owner: Owner::SHARED,
            };
            self.replica.commit(now, push);
        }
    }
}
