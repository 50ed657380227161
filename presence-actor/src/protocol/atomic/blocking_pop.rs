//! Blocking pops. Callers [wait](super::waiters) at the leader, and the longest-waiting caller gets the next element.
//!
//! When the leader has an element, it *offers* it to the first caller in the queue, which then pops
//! it with an ordinary call. All guarantees of pops therefore apply. When the leader changes, the
//! caller registers with the new one. It keeps its position, because the queue is ordered by the time
//! the wait began.
//!
//! However short its timeout, a blocking pop first learns whether its lists are empty. It returns
//! no element only if it has removed none.

use std::collections::BTreeMap;

use futures::channel::oneshot;
use headcount_cluster::{Origin, WallMs};

use super::Executed;
use super::calls::ReplyTo;
use super::waiters::Waiters;
use crate::collections::blob::Blob;
use crate::format::atomic::{AtomicCommand, AtomicReply};
use crate::format::element::End;
use crate::format::wire::Frame;
use crate::protocol::State;
use crate::types::error::{Error, Result, TryAgain};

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
            .map_or_default(|wait| wait.keys.clone())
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
        self.unregister(number, wait.registration.as_ref());
        self.wake_atomic();
        wait.reply_to.send(outcome).err()
    }

    fn unregister(&mut self, number: u64, registration: Option<&Registration>) {
        if let Some(Registration { leader, .. }) = registration {
            self.send_atomic(*leader, Frame::CancelWait { number });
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
        let request = Frame::Wait {
            number,
            keys,
            since,
            after: self.last_seq(),
            observed: self.take_observed_writes(leader),
        };
        if self.send_atomic(leader, request)
            && let Some(wait) = self.atomic.blocking_pops.by_number.get_mut(&number)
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
            self.unregister(number, registration.as_ref());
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
                self.unregister(number, registration.as_ref());
            }
        }
        self.finish_if_timed_out(number);
        None
    }
}
