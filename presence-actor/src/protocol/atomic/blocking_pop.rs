//! Blocking pops. Callers wait at the leader, and the longest-waiting caller gets the next element.
//!
//! When the leader has an element, it *offers* it to the first caller in the queue, which then pops
//! it with an ordinary call. All guarantees of pops therefore apply. When the leader changes, the
//! caller registers with the new one. It keeps its position, because the queue is ordered by the time
//! the wait began.
//!
//! However short its timeout, a blocking pop first learns whether its lists are empty. It returns
//! no element only if it has removed none.

use std::collections::{BTreeMap, BTreeSet};

use futures::channel::oneshot;
use headcount_cluster::{Origin, WallMs};

use super::Executed;
use super::calls::ReplyTo;
use super::chores::Chore;
use crate::collections::blob::Blob;
use crate::format::atomic::{AtomicCommand, AtomicReply};
use crate::format::element::End;
use crate::format::wire::Frame;
use crate::protocol::State;
use crate::types::error::{Error, Result, TryAgain};
use crate::types::limits::MAX_WAITERS_PER_CALLER;

/// A key and the element popped from it, or `None` on timeout.
pub(crate) type BlockingPopReply = Option<(Blob, Blob)>;

/// The leader's latest response to a blocking pop.
#[derive(Debug, Clone, PartialEq, Eq)]
enum OfferState {
    Pending,
    Empty,
    Offered(Blob),
}

/// A blocking pop's registration at a leader.
#[derive(Debug)]
struct Registration {
    leader: Origin,
    offer: OfferState,
}

/// A blocking pop of this node.
#[derive(Debug)]
struct BlockingPop {
    end: End,
    keys: Vec<Blob>,
    since: WallMs,
    registration: Option<Registration>,
    /// The key from which an offered element is being popped.
    claim: Option<Blob>,
    /// Whether the wait has timed out. The result of a claim in progress is still delivered.
    timed_out: bool,
    /// Whether a leader has had no element for it at some time.
    has_found_nothing: bool,
    /// Whether a claim has failed, and so may have removed an element that is yet to be requeued.
    has_failed_claim: bool,
    reply_to: oneshot::Sender<Result<BlockingPopReply>>,
}

/// This node's blocking pops.
#[derive(Debug, Default)]
pub(super) struct BlockingPops {
    by_number: BTreeMap<u64, BlockingPop>,
    last_number: u64,
}

impl BlockingPops {
    pub(super) fn len(&self) -> usize {
        self.by_number.len()
    }
}

impl State {
    /// Begins a blocking pop.
    pub(crate) fn begin_blocking_pop(
        &mut self,
        end: End,
        keys: &[&[u8]],
        now: WallMs,
    ) -> Result<(u64, oneshot::Receiver<Result<BlockingPopReply>>)> {
        self.limits
            .check_values(if end == End::Left { "blpop" } else { "brpop" }, keys)?;
        keys.iter().try_for_each(|key| self.check_key(key))?;
        self.check_not_leaving()?;
        self.check_majority()
            .inspect_err(|error| self.count_failure(error))?;
        self.limits
            .check_blocked_pops(self.atomic.blocking_pops.by_number.len())?;
        let (reply_to, outcome) = oneshot::channel();
        let waits = &mut self.atomic.blocking_pops;
        waits.last_number += 1;
        let number = waits.last_number;
        let keys = keys.iter().map(|key| Blob::from(*key)).collect();
        waits.by_number.insert(
            number,
            BlockingPop {
                end,
                keys,
                since: now,
                registration: None,
                claim: None,
                timed_out: false,
                has_found_nothing: false,
                has_failed_claim: false,
                reply_to,
            },
        );
        self.register_blocking_pop(number);
        Ok((number, outcome))
    }

    #[cfg(test)]
    pub(crate) fn blocking_pop_keys(&self, number: u64) -> Vec<Blob> {
        self.atomic
            .blocking_pops
            .by_number
            .get(&number)
            .map(|wait| wait.keys.clone())
            .unwrap_or_default()
    }

    /// Handles the timeout of a blocking pop.
    pub(crate) fn time_out_blocking_pop(&mut self, number: u64) {
        let Some(wait) = self.atomic.blocking_pops.by_number.get_mut(&number) else {
            return;
        };
        wait.timed_out = true;
        self.finish_if_timed_out(number);
    }

    /// Ends a blocking pop after its timeout, unless its first attempt or a claim is in progress.
    fn finish_if_timed_out(&mut self, number: u64) {
        let wait = self.atomic.blocking_pops.by_number.get(&number);
        let Some(wait) = wait.filter(|wait| wait.timed_out && wait.claim.is_none()) else {
            return;
        };
        let may_requeue = self.atomic.requeue.len() > 0;
        if wait.has_failed_claim && (may_requeue || !wait.has_found_nothing) {
            self.finish_blocking_pop(number, Err(Error::TryAgain(TryAgain::NoAnswer)));
        } else if wait.has_found_nothing {
            self.finish_blocking_pop(number, Ok(None));
        }
    }

    /// Cancels a blocking pop.
    pub(crate) fn cancel_blocking_pop(&mut self, number: u64) {
        self.finish_blocking_pop(number, Ok(None));
    }

    /// Ends all blocking pops and drops all waiters, because this node is leaving.
    pub(super) fn close_blocking_pops(&mut self) {
        for number in self.blocking_pop_numbers() {
            self.finish_blocking_pop(number, Err(Error::Closed));
        }
        self.atomic.waiters = Waiters::default();
    }

    /// Ends a blocking pop. Returns the outcome if it could not be delivered.
    fn finish_blocking_pop(
        &mut self,
        number: u64,
        outcome: Result<BlockingPopReply>,
    ) -> Option<Result<BlockingPopReply>> {
        let wait = self.atomic.blocking_pops.by_number.remove(&number)?;
        self.unregister(number, wait.registration);
        self.wake_atomic();
        wait.reply_to.send(outcome).err()
    }

    fn unregister(&mut self, number: u64, registration: Option<Registration>) {
        if let Some(Registration { leader, .. }) = registration {
            self.send_atomic(leader, Frame::CancelWait { number });
        }
    }

    /// Registers with the leader the blocking pops that it does not have.
    pub(super) fn register_blocking_pops(&mut self) {
        for number in self.blocking_pop_numbers() {
            self.register_blocking_pop(number);
        }
    }

    fn blocking_pop_numbers(&self) -> Vec<u64> {
        let numbers = self.atomic.blocking_pops.by_number.keys();
        numbers.copied().collect()
    }

    fn register_blocking_pop(&mut self, number: u64) {
        let wait = self.atomic.blocking_pops.by_number.get(&number);
        let wait = wait.filter(|wait| wait.registration.is_none());
        let (Some(wait), Some(leader)) = (wait, self.executor()) else {
            return;
        };
        let (keys, since) = (wait.keys.clone(), wait.since);
        // The leader must not report an empty list to the caller that has just filled it.
        let head = self.last_seq();
        if let Some(peer) = self.peers.get_mut(leader) {
            peer.push_first(head);
        }
        if self.send_atomic(
            leader,
            Frame::Wait {
                number,
                keys,
                since,
            },
        ) && let Some(wait) = self.atomic.blocking_pops.by_number.get_mut(&number)
        {
            let offer = OfferState::Pending;
            wait.registration = Some(Registration { leader, offer });
        }
    }

    /// Discards the registrations at a peer, because they may have been lost.
    pub(super) fn forget_registrations_at(&mut self, peer: Origin) {
        for wait in self.atomic.blocking_pops.by_number.values_mut() {
            wait.registration.take_if(|it| it.leader == peer);
        }
    }

    pub(super) fn forget_all_registrations(&mut self) {
        let waits = self.atomic.blocking_pops.by_number.iter_mut();
        let taken: Vec<_> = waits
            .map(|(number, wait)| (*number, wait.registration.take()))
            .collect();
        for (number, registration) in taken {
            self.unregister(number, registration);
        }
    }

    /// Handles the leader's offer of an element, or its report that there is none yet.
    pub(crate) fn handle_offer(&mut self, from: Origin, number: u64, key: Option<Blob>) {
        let Some(wait) = self.atomic.blocking_pops.by_number.get_mut(&number) else {
            self.send_atomic(from, Frame::CancelWait { number });
            return;
        };
        if let Some(registration) = wait.registration.as_mut().filter(|it| it.leader == from) {
            registration.offer = key.map_or(OfferState::Empty, OfferState::Offered);
            self.claim_offer(number);
            self.finish_if_timed_out(number);
        }
    }

    /// Accepts the leader's offer, if there is one and no claim is in progress.
    fn claim_offer(&mut self, number: u64) {
        let wait = self.atomic.blocking_pops.by_number.get_mut(&number);
        let Some(wait) = wait.filter(|wait| wait.claim.is_none()) else {
            return;
        };
        let (end, key) = match wait.registration.as_ref().map(|it| &it.offer) {
            Some(OfferState::Offered(key)) if wait.keys.contains(key) => (wait.end, key.clone()),
            Some(OfferState::Empty) => return wait.has_found_nothing = true,
            Some(OfferState::Offered(_) | OfferState::Pending) | None => return,
        };
        wait.claim = Some(key.clone());
        self.begin_call(
            AtomicCommand::Pop {
                end,
                key,
                wait: Some(number),
            },
            ReplyTo::BlockingPop(number),
        );
    }

    /// Handles the result of a blocking pop's claim. Returns the result if it could not be
    /// delivered.
    pub(super) fn handle_claim_result(
        &mut self,
        number: u64,
        outcome: Result<Executed>,
    ) -> Option<Result<Executed>> {
        let Some(wait) = self.atomic.blocking_pops.by_number.get_mut(&number) else {
            return Some(outcome);
        };
        let Some(key) = wait.claim.take() else {
            return Some(outcome);
        };
        match outcome {
            Ok(Executed {
                reply: AtomicReply::Value(value),
                dot,
            }) => {
                let undelivered = self.finish_blocking_pop(number, Ok(Some((key, value.clone()))));
                return undelivered.map(|_| {
                    Ok(Executed {
                        reply: AtomicReply::Value(value),
                        dot,
                    })
                });
            }
            Err(error) if !matches!(error, Error::TryAgain(_)) => {
                drop(self.finish_blocking_pop(number, Err(error)));
            }
            // A non-blocking pop took the element, or another leader executed the claim.
            // Register again.
            Ok(_) => {
                wait.registration = None;
                self.register_blocking_pop(number);
            }
            // Do not retry immediately, because an overloaded leader still is. Also withdraw
            // from its queue, because it may no longer be the leader at the next attempt.
            Err(_) => {
                wait.has_failed_claim = true;
                let registration = wait.registration.take();
                self.unregister(number, registration);
            }
        }
        self.finish_if_timed_out(number);
        None
    }
}

/// The sort key of a wait queue: when the wait began, the caller, and the number of its wait.
type QueuePosition = (WallMs, Origin, u64);

#[derive(Debug)]
struct Waiter {
    keys: Vec<Blob>,
    since: WallMs,
    /// The key from which an element is offered to this waiter.
    offered: Option<Blob>,
}

/// The blocking pops of all callers that wait at this node, as the leader.
#[derive(Debug, Default)]
pub(super) struct Waiters {
    by_call: BTreeMap<(Origin, u64), Waiter>,
    of_caller: BTreeMap<Origin, usize>,
    queues: BTreeMap<Blob, BTreeSet<QueuePosition>>,
}

impl Waiters {
    fn add(&mut self, caller: Origin, number: u64, keys: &[Blob], since: WallMs) {
        for key in keys {
            self.queues
                .entry(key.clone())
                .or_default()
                .insert((since, caller, number));
        }
        *self.of_caller.entry(caller).or_default() += 1;
        self.by_call.insert(
            (caller, number),
            Waiter {
                keys: keys.to_vec(),
                since,
                offered: None,
            },
        );
    }

    /// Removes a waiter from its queues and returns their keys.
    fn remove(&mut self, caller: Origin, number: u64) -> Vec<Blob> {
        let Some(waiter) = self.by_call.remove(&(caller, number)) else {
            return Vec::new();
        };
        if let Some(count) = self.of_caller.get_mut(&caller) {
            *count -= 1;
            if *count == 0 {
                self.of_caller.remove(&caller);
            }
        }
        for key in &waiter.keys {
            if let Some(queue) = self.queues.get_mut(key) {
                queue.remove(&(waiter.since, caller, number));
                if queue.is_empty() {
                    self.queues.remove(key);
                }
            }
        }
        waiter.keys
    }

    fn has_room_for(&self, caller: Origin) -> bool {
        self.of_caller
            .get(&caller)
            .is_none_or(|count| *count < MAX_WAITERS_PER_CALLER)
    }

    fn of_caller(&self, caller: Origin) -> Vec<u64> {
        self.by_call
            .range((caller, 0)..=(caller, u64::MAX))
            .map(|((_, number), _)| *number)
            .collect()
    }

    fn is_awaited(&self, key: &Blob) -> bool {
        self.queues.contains_key(key)
    }

    pub(super) fn len(&self) -> usize {
        self.by_call.len()
    }
}

impl State {
    /// Registers a caller's blocking pop.
    pub(crate) fn handle_wait(
        &mut self,
        caller: Origin,
        number: u64,
        keys: &[Blob],
        since: WallMs,
        now: WallMs,
    ) {
        self.remove_waiter(caller, number, now);
        if !self.atomic.waiters.has_room_for(caller) {
            return;
        }
        self.replica.keyspace.awaited.extend(keys.iter().cloned());
        self.atomic.waiters.add(caller, number, keys, since);
        for key in keys {
            if self.list(key, now).is_err() {
                // The offer makes the caller attempt the pop, which returns the error.
                self.offer_to(caller, number, key);
                return;
            }
            self.offer_elements(key, now);
        }
        if self.is_without_offer(caller, number) {
            self.add_chore(Chore::ReportEmpty(caller, number), now);
        }
    }

    /// Tells a waiter that its lists are empty, unless it has been offered an element.
    pub(super) fn report_empty(&mut self, caller: Origin, number: u64) {
        if self.is_without_offer(caller, number) {
            self.send_atomic(caller, Frame::Offer { number, key: None });
        }
    }

    fn is_without_offer(&self, caller: Origin, number: u64) -> bool {
        let waiter = self.atomic.waiters.by_call.get(&(caller, number));
        waiter.is_some_and(|waiter| waiter.offered.is_none())
    }

    /// Unregisters a caller's blocking pop.
    pub(crate) fn remove_waiter(&mut self, caller: Origin, number: u64, now: WallMs) {
        for key in self.atomic.waiters.remove(caller, number) {
            if !self.atomic.waiters.is_awaited(&key) {
                self.replica.keyspace.awaited.remove(&key);
            }
            self.offer_elements(&key, now);
        }
    }

    pub(super) fn remove_waiters_of(&mut self, caller: Origin, now: WallMs) {
        for number in self.atomic.waiters.of_caller(caller) {
            self.remove_waiter(caller, number, now);
        }
    }

    pub(crate) fn offer_changed_lists(&mut self, now: WallMs) {
        for key in std::mem::take(&mut self.replica.keyspace.awaited_changed) {
            self.offer_elements(&key, now);
        }
    }

    /// Offers a key's elements to the longest-waiting callers.
    fn offer_elements(&mut self, key: &Blob, now: WallMs) {
        let Some(queue) = self.atomic.waiters.queues.get(key) else {
            return;
        };
        let list = self.list(key, now).ok().flatten();
        let mut free = list.map_or(0, |list| list.len(&self.origins));
        let mut chosen = Vec::new();
        for (_, caller, number) in queue {
            if free == 0 {
                break;
            }
            if !self.is_caller_up(*caller) {
                continue;
            }
            let offered = self
                .atomic
                .waiters
                .by_call
                .get(&(*caller, *number))
                .and_then(|waiter| waiter.offered.as_ref());
            match offered {
                None => chosen.push((*caller, *number)),
                Some(offered) if offered == key => {}
                Some(_) => continue,
            }
            free -= 1;
        }
        for (caller, number) in chosen {
            self.offer_to(caller, number, key);
        }
    }

    fn offer_to(&mut self, caller: Origin, number: u64, key: &Blob) {
        if let Some(waiter) = self.atomic.waiters.by_call.get_mut(&(caller, number)) {
            waiter.offered = Some(key.clone());
            self.send_atomic(
                caller,
                Frame::Offer {
                    number,
                    key: Some(key.clone()),
                },
            );
        }
    }

    /// Handles a waiter's claim of an offer. The waiter keeps its position if the element was gone.
    /// A stale claim that the caller has abandoned does not remove a newer registration that has no
    /// offer.
    pub(crate) fn handle_claim(&mut self, caller: Origin, number: u64, popped: bool, now: WallMs) {
        if popped {
            let waiter = self.atomic.waiters.by_call.get(&(caller, number));
            if waiter.is_some_and(|waiter| waiter.offered.is_some()) {
                self.remove_waiter(caller, number, now);
            }
        } else if let Some(waiter) = self.atomic.waiters.by_call.get_mut(&(caller, number)) {
            waiter.offered = None;
            for key in waiter.keys.clone() {
                self.offer_elements(&key, now);
            }
        }
    }
}
