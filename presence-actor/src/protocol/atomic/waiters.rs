//! The leader's side of [blocking pops](super::blocking_pop): a queue of waiters for each list.
//!
//! A waiter joins the queues only once the leader has the writes that its caller had. Otherwise it
//! could be told that a list is empty although it has just read an element of it.

use std::collections::{BTreeMap, BTreeSet};

use headcount_cluster::{Origin, WallMs};

use super::chores::Chore;
use crate::collections::blob::Blob;
use crate::format::wire::{Frame, WireVector};
use crate::protocol::State;
use crate::types::limits::MAX_WAITERS_PER_CALLER;

/// A caller's request to wait for an element.
#[derive(Debug)]
pub(crate) struct WaitRequest {
    pub(crate) keys: Vec<Blob>,
    pub(crate) since: WallMs,
    /// The caller's last operation before the request.
    pub(crate) after: u64,
    /// The [writes of third nodes](super::observed_writes) that this node lacked at its arrival.
    pub(crate) observed: WireVector,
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
    /// The requests that wait for writes, by caller and number.
    delayed: BTreeMap<Origin, BTreeMap<u64, WaitRequest>>,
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
        if let Some(delayed) = self.delayed.get_mut(&caller) {
            delayed.remove(&number);
        }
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
        let queued = self.of_caller.get(&caller).copied().unwrap_or(0);
        queued + self.delayed.get(&caller).map_or(0, BTreeMap::len) < MAX_WAITERS_PER_CALLER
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
        self.by_call.len() + self.delayed.values().map(BTreeMap::len).sum::<usize>()
    }
}

impl State {
    /// Registers a caller's blocking pop.
    pub(crate) fn handle_wait(
        &mut self,
        caller: Origin,
        number: u64,
        request: WaitRequest,
        now: WallMs,
    ) {
        self.remove_waiter(caller, number, now);
        if self.atomic.waiters.has_room_for(caller) {
            let delayed = self.atomic.waiters.delayed.entry(caller).or_default();
            delayed.insert(number, request);
            self.admit_delayed_waiters(now);
        }
    }

    /// Queues the waiters whose writes have arrived, those of each caller in order.
    pub(super) fn admit_delayed_waiters(&mut self, now: WallMs) {
        for (caller, mut delayed) in std::mem::take(&mut self.atomic.waiters.delayed) {
            while let Some(first) = delayed.first_entry()
                && self.origins.applied(caller) >= first.get().after
                && self.has_applied(&first.get().observed)
            {
                let (number, WaitRequest { keys, since, .. }) = first.remove_entry();
                self.admit_waiter(caller, number, &keys, since, now);
            }
            if !delayed.is_empty() {
                self.atomic.waiters.delayed.insert(caller, delayed);
            }
        }
    }

    fn admit_waiter(
        &mut self,
        caller: Origin,
        number: u64,
        keys: &[Blob],
        since: WallMs,
        now: WallMs,
    ) {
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
        self.atomic.waiters.delayed.remove(&caller);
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
