//! Requeueing of list elements that were popped for a local call whose caller is no longer waiting.
//!
//! When a majority is required, another home node may have popped the same element, or may still do
//! so. So this node asks all other nodes which pops of that element they know of, and asks Down
//! nodes once they return. A node replies only after it has applied the pop that was made for the
//! local call, because from then on it cannot pop the element itself.
//!
//! Down nodes are not awaited while this node holds a lease, which it requests for the purpose. The
//! quorum that has granted it confirms no earlier pop of a node outside the view, and its replies
//! since then list all that it has confirmed.
//!
//! If the element was popped for several callers, the one with the lowest call identifier requeues
//! it once all others have reported that they declined it. A caller that is Gone cannot report, and
//! may have received the element. [`atomic`](crate::atomic) records the pops.

use std::collections::BTreeSet;

use headcount_cluster::{Origin, WallMs};

use crate::atomic::RecentPops;
use crate::atomic::{Dot, PopOutcome, PopRecord};
use crate::blob::Blob;
use crate::borrowed_bytes::{Raw, RawList};
use crate::core::State;
use crate::core::peer::Peer;
use crate::dot::Owner;
use crate::element::{ElementKey, End};
use crate::limits::MAX_POPS_PER_ELEMENT;
use crate::op::Action;
use crate::store::list::List;
use crate::wire::Frame;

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

impl RequeueAt {
    pub(super) fn position(self) -> Option<ElementKey> {
        if let Self::Position(element) = self {
            Some(element)
        } else {
            None
        }
    }
}

/// A popped element that no caller accepted.
#[derive(Debug)]
struct UnclaimedElement {
    key: Blob,
    position: i64,
    value: Blob,
    /// Set if another caller may have received the element, or may still receive it.
    uncertain: Option<UncertainPop>,
}

/// A pop that may not be unique: its element, call and operation.
#[derive(Debug)]
struct UncertainPop {
    element: ElementKey,
    number: u64,
    dot: Dot,
    /// The nodes that have reported the other pops of the element that they know of.
    reported_by: BTreeSet<Origin>,
}

/// Which caller requeues an element.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Requeuer {
    Me,
    Others,
    /// Not known yet.
    Unknown,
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

    pub(super) fn has_uncertain_pops(&self) -> bool {
        self.uncertain_pops().next().is_some()
    }

    fn uncertain_pops(&self) -> impl Iterator<Item = &UncertainPop> {
        self.elements
            .iter()
            .filter_map(|unclaimed| unclaimed.uncertain.as_ref())
    }

    fn uncertain_pops_mut(&mut self) -> impl Iterator<Item = &mut UncertainPop> {
        self.elements
            .iter_mut()
            .filter_map(|unclaimed| unclaimed.uncertain.as_mut())
    }

    fn is_uncertain(&self, element: ElementKey, number: u64) -> bool {
        self.uncertain_pops()
            .any(|uncertain| uncertain.element == element && uncertain.number == number)
    }

    /// Records a pop or its outcome. Returns whether there was room. Elements of uncertain pops are
    /// never evicted.
    fn record(&mut self, element: ElementKey, pop: PopRecord) -> bool {
        let Self {
            elements,
            pops: recent,
        } = self;
        let uncertain_pops = || {
            elements
                .iter()
                .filter_map(|unclaimed| unclaimed.uncertain.as_ref())
        };
        recent.record(element, pop, |oldest| {
            uncertain_pops().any(|uncertain| uncertain.element == oldest)
        })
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
        if self.node.is_none() {
            return RequeueAt::Position(element); // a standalone node is the only home node
        }
        if call.is_none() && element.origin == dot.origin && !self.keyspace.keep_tombstones {
            return RequeueAt::Position(element); // this node never had a peer, so no other node had the element
        }
        let mut pop = call.map_or(PopRecord::without_call(dot), |call| PopRecord {
            dot,
            call,
            outcome: None,
        });
        let known = self
            .atomic
            .requeue
            .pops
            .get(element)
            .iter()
            .filter(|known| known.dot != dot);
        let (same, others): (Vec<&PopRecord>, Vec<&PopRecord>) =
            known.partition(|known| self.is_same_call(known.call, pop.call));
        let has_ended = !same.is_empty() && !self.is_call_pending(pop.call.1);
        let is_theirs = !others.is_empty() && !self.needs_confirmation();
        let requeue_at = if has_ended || is_theirs {
            RequeueAt::Nowhere
        } else {
            RequeueAt::Position(element)
        };
        pop.outcome = pop
            .outcome
            .or_else(|| same.iter().find_map(|same| same.outcome));
        self.atomic.requeue.record(element, pop);
        requeue_at
    }

    /// Handles a pop of an element that something else has already removed here. If the record of
    /// that removal may have been evicted, a caller is assumed to have received the element, so
    /// that it is not delivered twice.
    pub(super) fn note_evicted_pop(&mut self, element: ElementKey) {
        let was_stored = self.origins.applied(element.origin) >= element.seq;
        if was_stored
            && self.needs_confirmation()
            && self.atomic.requeue.pops.may_have_evicted(element)
        {
            let pop = PopRecord::evicted(self.origin());
            self.atomic.requeue.record(element, pop);
        }
    }

    /// Schedules an element that was popped for a local call to be requeued at its original
    /// position.
    pub(super) fn requeue_in_place(
        &mut self,
        number: u64,
        key: Blob,
        value: Blob,
        requeue_at: RequeueAt,
        in_doubt: Option<Dot>,
    ) {
        let RequeueAt::Position(element) = requeue_at else {
            return;
        };
        let uncertain = in_doubt
            .filter(|_| self.needs_confirmation())
            .map(|dot| UncertainPop {
                element,
                number,
                dot,
                reported_by: BTreeSet::new(),
            });
        self.atomic.requeue.elements.push(UnclaimedElement {
            key,
            position: element.position,
            value,
            uncertain,
        });
    }

    /// Schedules an element that its caller did not accept to be requeued at one end of its list.
    pub(crate) fn requeue_at_end(&mut self, end: End, key: Blob, value: Blob) {
        let list = self
            .keyspace
            .keys
            .get(&key)
            .and_then(|key_state| key_state.list());
        let position = list.map_or_else(
            || List::default().push_position(end),
            |list| list.push_position(end),
        );
        self.atomic.requeue.elements.push(UnclaimedElement {
            key,
            position,
            value,
            uncertain: None,
        });
        self.wake_atomic();
    }

    /// Handles a home node's confirmation of a pop for a cancelled call, which proves that no other
    /// caller received the element.
    pub(super) fn confirm_pop(&mut self, home: Origin, number: u64) {
        let own = self.own_origins();
        let Requeue {
            elements,
            pops: recent,
        } = &mut self.atomic.requeue;
        let is_by_home = |pop: &PopRecord| {
            pop.call.1 == number && own.contains(&pop.call.0) && pop.dot.origin == home
        };
        for unclaimed in elements {
            unclaimed.uncertain.take_if(|uncertain| {
                uncertain.number == number && recent.get(uncertain.element).iter().any(is_by_home)
            });
        }
    }

    /// Requeues or releases the elements for which the responsible caller is now known.
    pub(super) fn process_requeues(&mut self, now: WallMs) {
        let elements = &self.atomic.requeue.elements;
        if elements.is_empty() {
            return;
        }
        let requeuer: Vec<Requeuer> = elements
            .iter()
            .map(|it| self.choose_requeuer(it.uncertain.as_ref(), now))
            .collect();
        let decided = std::mem::take(&mut self.atomic.requeue.elements)
            .into_iter()
            .zip(requeuer);
        let (unknown, decided) =
            decided.partition::<Vec<_>, _>(|(_, requeuer)| *requeuer == Requeuer::Unknown);
        self.atomic.requeue.elements = unknown
            .into_iter()
            .map(|(unclaimed, _)| unclaimed)
            .collect();
        let (mine, theirs) = decided
            .into_iter()
            .partition::<Vec<_>, _>(|(_, requeuer)| *requeuer == Requeuer::Me);
        self.decline_elements(
            theirs
                .iter()
                .filter_map(|(unclaimed, _)| unclaimed.uncertain.as_ref()),
        );
        for (
            UnclaimedElement {
                key,
                position,
                value,
                ..
            },
            _,
        ) in mine
        {
            let values = RawList([Raw(&value)].into_iter().collect());
            self.replica.commit(
                now,
                Action::Push {
                    key: Raw(&key),
                    position,
                    values,
                    owner: Owner::SHARED,
                },
            );
        }
    }

    /// Declines elements and notifies the other callers, because this node may leave before they
    /// ask. A notification covers all local calls, so all of them are marked first.
    fn decline_elements<'a>(&mut self, uncertain_pops: impl Iterator<Item = &'a UncertainPop>) {
        let mut to_notify = BTreeSet::new();
        for UncertainPop {
            element, number, ..
        } in uncertain_pops
        {
            let (mine, others) = self.partition_pops(*element, *number);
            self.atomic.requeue.pops.decline(*element, &mine);
            let callers = others
                .iter()
                .map(|pop| pop.call.0)
                .filter(|caller| !self.is_own_origin(*caller));
            to_notify.extend(callers.map(|caller| (caller, *element)));
            self.wake_atomic(); // another call of this node may wait for that
        }
        for (caller, element) in to_notify {
            self.send_pop_report(caller, element);
        }
    }

    /// Whether two identifiers denote the same call, allowing for this node's previous origins.
    fn is_same_call(&self, one: (Origin, u64), other: (Origin, u64)) -> bool {
        one == other || one.1 == other.1 && self.is_own_origin(one.0) && self.is_own_origin(other.0)
    }

    /// The pops of an element, split into those for the given local call and all others.
    fn partition_pops(&self, element: ElementKey, number: u64) -> (Vec<PopRecord>, Vec<PopRecord>) {
        let (pops, call) = (
            self.atomic.requeue.pops.get(element),
            (self.origin(), number),
        );
        pops.iter()
            .partition(|pop| self.is_same_call(pop.call, call))
    }

    fn choose_requeuer(&self, uncertain: Option<&UncertainPop>, now: WallMs) -> Requeuer {
        let Some(UncertainPop {
            element,
            number,
            reported_by,
            ..
        }) = uncertain
        else {
            return Requeuer::Me;
        };
        let (mine, others) = self.partition_pops(*element, *number);
        let homes: Vec<Origin> = mine
            .iter()
            .chain(&others)
            .map(|pop| pop.dot.origin)
            .collect();
        let mine = mine.iter().map(|pop| pop.call).min();
        let outcomes = others
            .iter()
            .map(|pop| (Some(pop.call) < mine, self.pop_outcome(*element, pop)));
        let outcomes: Vec<(bool, Option<PopOutcome>)> = outcomes.collect();
        let is_theirs = |(is_before_mine, outcome): &(bool, Option<PopOutcome>)| match outcome {
            Some(PopOutcome::Accepted) => true,
            Some(PopOutcome::Declined) => false,
            None => *is_before_mine,
        };
        if outcomes.iter().any(is_theirs) || homes.len() >= MAX_POPS_PER_ELEMENT {
            Requeuer::Others
        } else if self.has_all_pop_reports(reported_by, &homes, now)
            && outcomes.iter().all(|(_, outcome)| outcome.is_some())
        {
            Requeuer::Me
        } else {
            Requeuer::Unknown
        }
    }

    /// Whether all Up and Down nodes have reported their pops and, with this node, form a majority.
    /// A Down home node that popped the element itself is not awaited: it knew of no other pop,
    /// cannot pop it again, and its failure is the most common reason for requeueing.
    fn has_all_pop_reports(
        &self,
        reported_by: &BTreeSet<Origin>,
        homes: &[Origin],
        now: WallMs,
    ) -> bool {
        let has_lease = self.is_serving(now);
        let has_reported = |(origin, peer): (&Origin, &Peer)| {
            reported_by.contains(origin) || !peer.up && (has_lease || homes.contains(origin))
        };
        self.quorum(|origin, _| reported_by.contains(&origin))
            .is_met()
            && self.peers.iter().all(has_reported)
    }

    /// Asks all nodes again once some are no longer awaited, because others may have received what
    /// only those would have reported.
    pub(crate) fn reset_pop_reports(&mut self) {
        self.atomic
            .requeue
            .uncertain_pops_mut()
            .for_each(|uncertain| uncertain.reported_by.clear());
    }

    /// The outcome of a pop, as far as it is known here.
    fn pop_outcome(&self, element: ElementKey, pop: &PopRecord) -> Option<PopOutcome> {
        let (caller, number) = pop.call;
        if pop.outcome.is_some() {
            pop.outcome
        } else if self.is_own_origin(caller) {
            let is_open =
                self.is_call_pending(number) || self.atomic.requeue.is_uncertain(element, number);
            (!is_open).then_some(PopOutcome::Accepted)
        } else {
            self.origins.is_gone(caller).then_some(PopOutcome::Accepted)
        }
    }

    /// Asks peers for other pops of uncertain elements, until all have replied and the outcome of
    /// each pop is known.
    pub(super) fn query_pops(&mut self) {
        let mut queries = Vec::new();
        for UncertainPop {
            element,
            dot,
            reported_by,
            ..
        } in self.atomic.requeue.uncertain_pops()
        {
            let pops = self.atomic.requeue.pops.get(*element).iter();
            let undecided = pops
                .filter(|pop| self.pop_outcome(*element, pop).is_none())
                .map(|pop| pop.call.0);
            let undecided: BTreeSet<Origin> = undecided.collect();
            let to_ask = self
                .peers
                .keys()
                .filter(|peer| !reported_by.contains(peer) || undecided.contains(peer));
            queries.extend(to_ask.map(|peer| {
                (
                    *peer,
                    Frame::PopsRequest {
                        element: *element,
                        by: *dot,
                    },
                )
            }));
        }
        for (peer, query) in queries {
            self.send_atomic(peer, query);
        }
    }

    /// Handles a query for the pops of an element. A node that has not applied the pop in question
    /// could still pop the element itself, so it does not reply and will be asked again.
    pub(crate) fn handle_pop_query(&mut self, from: Origin, element: ElementKey, by: Dot) {
        if self.origins.applied(by.origin) >= by.seq {
            self.send_pop_report(from, element);
        }
    }

    fn send_pop_report(&mut self, to: Origin, element: ElementKey) {
        let pops = self.atomic.requeue.pops.get(element).iter();
        let known = |pop: &PopRecord| {
            if self.is_own_origin(pop.call.0) {
                self.pop_outcome(element, pop)
            } else {
                pop.outcome
            }
        };
        let pops = pops
            .map(|pop| PopRecord {
                outcome: known(pop),
                ..*pop
            })
            .collect();
        self.send_atomic(to, Frame::PopsReply { element, pops });
    }

    /// Handles a peer's report of the pops of an element.
    pub(crate) fn handle_pop_report(
        &mut self,
        from: Origin,
        element: ElementKey,
        pops: Vec<PopRecord>,
    ) {
        if self.atomic.requeue.pops.get(element).is_empty() {
            return; // this node tracks no pop of the element
        }
        for pop in pops {
            let (caller, _) = pop.call;
            if self.is_own_origin(caller) {
                continue;
            }
            if self.atomic.requeue.record(element, pop) && !self.origins.is_gone(caller) {
                self.replica.intern(caller); // so that it times out if it never appears
            }
        }
        let uncertain_pops = self.atomic.requeue.uncertain_pops_mut();
        uncertain_pops
            .filter(|uncertain| uncertain.element == element)
            .for_each(|uncertain| uncertain.reported_by.extend([from]));
    }

    #[cfg(test)]
    pub(crate) fn uncertain_elements(&self) -> Vec<ElementKey> {
        self.atomic
            .requeue
            .uncertain_pops()
            .map(|uncertain| uncertain.element)
            .collect()
    }

    /// Records as many pops of other elements as are remembered, either all for calls or all
    /// without.
    #[cfg(test)]
    pub(crate) fn note_many_pops(&mut self, is_for_calls: bool) {
        let origin = Origin(u64::MAX);
        for seq in 1..=crate::limits::MAX_POPPED_ELEMENTS as u64 {
            let element = ElementKey {
                position: 0,
                stamp: headcount_cluster::Hlc::default(),
                origin,
                seq,
                index: 0,
            };
            self.record_pop(
                element,
                Dot { origin, seq },
                is_for_calls.then_some((origin, seq)),
            );
        }
    }

    #[cfg(test)]
    pub(crate) fn pop_count(&self, element: ElementKey) -> usize {
        self.atomic.requeue.pops.get(element).len()
    }
}
