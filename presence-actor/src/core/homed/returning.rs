//! Requeueing of list elements that were popped for a local call whose caller is no longer waiting.
//!
//! When a majority is required, another home node may have popped the same element, or may still do so. So this node
//! asks all other nodes for their pops of it, including Down nodes once they return. A node replies after applying the
//! pop in question, when it can no longer pop the element itself.
//!
//! If the element was popped for several callers, the one with the lowest call identifier requeues it once all others
//! have reported that they declined it. A caller that is Gone may have received the element.
//! [`answers`](crate::answers) records the pops.

use std::collections::BTreeSet;

use headcount_cluster::{Origin, WallMs};

use crate::answers::TakenElements;
use crate::answers::{Dot, Fate, Take};
use crate::blob::Blob;
use crate::core::State;
use crate::core::peer::Peer;
use crate::dot::Owner;
use crate::element::{ElementKey, End};
use crate::limits::MAX_TAKERS;
use crate::op::Action;
use crate::raw::{Raw, Several};
use crate::store::list::List;
use crate::wire::Frame;

/// Where a popped element is requeued if its caller does not accept it.
#[derive(Debug, Clone, Copy)]
pub(super) enum Back {
    /// Nowhere: nothing was popped, or another call popped the same element.
    Nowhere,
    /// At the end from which it was popped.
    End,
    /// At its original position.
    Place(ElementKey),
}

impl Back {
    pub(super) fn place(self) -> Option<ElementKey> {
        if let Self::Place(element) = self { Some(element) } else { None }
    }
}

/// A popped element that no caller accepted.
#[derive(Debug)]
struct Returned {
    key: Blob,
    position: i64,
    value: Blob,
    /// Set if another caller may have received the element, or may still receive it.
    doubt: Option<Doubt>,
}

/// A pop that may not be unique: its element, call and operation.
#[derive(Debug)]
struct Doubt {
    element: ElementKey,
    number: u64,
    dot: Dot,
    /// The nodes that have reported the other pops of the element that they know of.
    heard: BTreeSet<Origin>,
}

/// Which caller requeues an element.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum PutBackBy {
    Me,
    Others,
    /// Not known yet.
    Unknown,
}

/// Elements waiting to be requeued, and the record of recent pops.
#[derive(Debug, Default)]
pub(crate) struct Returning {
    elements: Vec<Returned>,
    taken: TakenElements,
}

impl Returning {
    pub(super) fn len(&self) -> usize {
        self.elements.len()
    }

    fn doubts(&self) -> impl Iterator<Item = &Doubt> {
        self.elements.iter().filter_map(|returned| returned.doubt.as_ref())
    }

    fn doubts_mut(&mut self) -> impl Iterator<Item = &mut Doubt> {
        self.elements.iter_mut().filter_map(|returned| returned.doubt.as_mut())
    }

    fn awaits(&self, element: ElementKey, number: u64) -> bool {
        self.doubts().any(|doubt| doubt.element == element && doubt.number == number)
    }

    /// Records a pop or its outcome. Returns whether there was room. Elements of uncertain pops are never evicted.
    fn note(&mut self, element: ElementKey, take: Take) -> bool {
        let Self { elements, taken } = self;
        let doubts = || elements.iter().filter_map(|returned| returned.doubt.as_ref());
        taken.note(element, take, |oldest| doubts().any(|doubt| doubt.element == oldest))
    }
}

impl State {
    /// Records that an operation popped an element for a call. Returns where to requeue it if the caller is this node
    /// and does not accept it.
    pub(super) fn note_taken(&mut self, element: ElementKey, dot: Dot, call: Option<(Origin, u64)>) -> Back {
        if self.node.is_none() {
            return Back::Place(element); // a standalone node is the only home node
        }
        if call.is_none() && element.origin == dot.origin && !self.keyspace.keep_spent {
            return Back::Place(element); // this node never had a peer, so no other node had the element
        }
        let (call, is_had) = (call.unwrap_or((dot.origin, 0)), call.is_none());
        let known = self.homed.returning.taken.of(element).iter().filter(|known| known.dot != dot);
        let (same, others): (Vec<&Take>, Vec<&Take>) = known.partition(|known| self.is_same_call(known.call, call));
        let has_ended = !same.is_empty() && !self.is_waiting(call.1);
        let is_theirs = !others.is_empty() && !self.needs_confirmation();
        let back = if has_ended || is_theirs { Back::Nowhere } else { Back::Place(element) };
        // A node that pops for itself without a call receives the element immediately.
        let fate = if is_had { Some(Fate::Had) } else { same.iter().find_map(|take| take.fate) };
        self.homed.returning.note(element, Take { dot, call, fate });
        back
    }

    /// Handles a pop of an element that something else has already removed here. If the record of that removal may have
    /// been evicted, a caller is assumed to have received the element, so that it is not delivered twice.
    pub(super) fn note_evicted_pop(&mut self, element: ElementKey) {
        let was_stored = self.origins.applied(element.origin) >= element.seq;
        if was_stored && self.needs_confirmation() && self.homed.returning.taken.may_have_evicted(element) {
            let origin = self.origin();
            let take = Take { dot: Dot { origin, seq: 0 }, call: (origin, 0), fate: Some(Fate::Had) };
            self.homed.returning.note(element, take);
        }
    }

    /// Schedules an element that was popped for a local call to be requeued at its original position.
    pub(super) fn put_back(&mut self, number: u64, key: Blob, value: Blob, back: Back, in_doubt: Option<Dot>) {
        let Back::Place(element) = back else { return };
        let doubt = in_doubt.filter(|_| self.needs_confirmation()).map(|dot| Doubt {
            element,
            number,
            dot,
            heard: BTreeSet::new(),
        });
        self.homed.returning.elements.push(Returned { key, position: element.position, value, doubt });
    }

    /// Schedules an element that its caller did not accept to be requeued at one end of its list.
    pub(crate) fn give_back(&mut self, end: End, key: Blob, value: Blob) {
        let list = self.keyspace.keys.get(&key).and_then(|entry| entry.list());
        let position = list.map_or_else(|| List::default().position_beyond(end), |list| list.position_beyond(end));
        self.homed.returning.elements.push(Returned { key, position, value, doubt: None });
        self.unsettle();
    }

    /// Handles a home node's confirmation of a pop for a cancelled call, which proves that no other caller received the
    /// element.
    pub(super) fn end_doubt(&mut self, home: Origin, number: u64) {
        let own = self.own_origins();
        let Returning { elements, taken } = &mut self.homed.returning;
        let is_by_home = |take: &Take| take.call.1 == number && own.contains(&take.call.0) && take.dot.origin == home;
        for returned in elements {
            returned.doubt.take_if(|doubt| doubt.number == number && taken.of(doubt.element).iter().any(is_by_home));
        }
    }

    /// Requeues or releases the elements for which the responsible caller is now known.
    pub(super) fn put_back_returned(&mut self, now: WallMs) {
        let elements = &self.homed.returning.elements;
        if elements.is_empty() {
            return;
        }
        let by: Vec<PutBackBy> = elements.iter().map(|it| self.put_back_by(it.doubt.as_ref())).collect();
        let decided = std::mem::take(&mut self.homed.returning.elements).into_iter().zip(by);
        let (unknown, decided) = decided.partition::<Vec<_>, _>(|(_, by)| *by == PutBackBy::Unknown);
        self.homed.returning.elements = unknown.into_iter().map(|(returned, _)| returned).collect();
        let (mine, theirs) = decided.into_iter().partition::<Vec<_>, _>(|(_, by)| *by == PutBackBy::Me);
        self.leave_to_others(theirs.iter().filter_map(|(returned, _)| returned.doubt.as_ref()));
        for (Returned { key, position, value, .. }, _) in mine {
            let values = Several([Raw(&value)].into_iter().collect());
            self.replica.commit(now, Action::Push { key: Raw(&key), position, values, owner: Owner::SHARED });
        }
    }

    /// Declines elements and notifies the other callers, because this node may leave before they ask. A notification
    /// covers all local calls, so all of them are marked first.
    fn leave_to_others<'a>(&mut self, doubts: impl Iterator<Item = &'a Doubt>) {
        let mut told = BTreeSet::new();
        for Doubt { element, number, .. } in doubts {
            let (mine, others) = self.takes_of(*element, *number);
            self.homed.returning.taken.leave(*element, &mine);
            let callers = others.iter().map(|take| take.call.0).filter(|caller| !self.is_own(*caller));
            told.extend(callers.map(|caller| (caller, *element)));
            self.unsettle(); // another call of this node may wait for that
        }
        for (caller, element) in told {
            self.tell_taken(caller, element);
        }
    }

    /// Whether two identifiers denote the same call, allowing for this node's previous origins.
    fn is_same_call(&self, one: (Origin, u64), other: (Origin, u64)) -> bool {
        one == other || one.1 == other.1 && self.is_own(one.0) && self.is_own(other.0)
    }

    /// The pops of an element, split into those for the given local call and all others.
    fn takes_of(&self, element: ElementKey, number: u64) -> (Vec<Take>, Vec<Take>) {
        let (takes, call) = (self.homed.returning.taken.of(element), (self.origin(), number));
        takes.iter().partition(|take| self.is_same_call(take.call, call))
    }

    fn put_back_by(&self, doubt: Option<&Doubt>) -> PutBackBy {
        let Some(Doubt { element, number, heard, .. }) = doubt else { return PutBackBy::Me };
        let (mine, others) = self.takes_of(*element, *number);
        let homes: Vec<Origin> = mine.iter().chain(&others).map(|take| take.dot.origin).collect();
        let mine = mine.iter().map(|take| take.call).min();
        let fates = others.iter().map(|take| (Some(take.call) < mine, self.fate(*element, take)));
        let fates: Vec<(bool, Option<Fate>)> = fates.collect();
        let is_theirs = |(is_before_mine, fate): &(bool, Option<Fate>)| match fate {
            Some(Fate::Had) => true,
            Some(Fate::Left) => false,
            None => *is_before_mine,
        };
        if fates.iter().any(is_theirs) || homes.len() >= MAX_TAKERS {
            PutBackBy::Others
        } else if self.have_all_said(heard, &homes) && fates.iter().all(|(_, fate)| fate.is_some()) {
            PutBackBy::Me
        } else {
            PutBackBy::Unknown
        }
    }

    /// Whether all Up and Down nodes have reported their pops and, with this node, form a majority. A Down home node
    /// that popped the element itself is not awaited: it knew of no other pop, cannot pop it again, and its failure is
    /// the most common reason for requeueing.
    fn have_all_said(&self, heard: &BTreeSet<Origin>, homes: &[Origin]) -> bool {
        let has_said = |(origin, peer): (&Origin, &Peer)| heard.contains(origin) || !peer.up && homes.contains(origin);
        self.quorum(|origin, _| heard.contains(&origin)).is_met() && self.peers.iter().all(has_said)
    }

    /// Asks all nodes again after one is Gone, because others may have received what only that node would have
    /// reported.
    pub(crate) fn ask_again_who_took(&mut self) {
        self.homed.returning.doubts_mut().for_each(|doubt| doubt.heard.clear());
    }

    /// The outcome of a pop, as far as it is known here.
    fn fate(&self, element: ElementKey, take: &Take) -> Option<Fate> {
        let (caller, number) = take.call;
        if take.fate.is_some() {
            take.fate
        } else if self.is_own(caller) {
            let is_open = self.is_waiting(number) || self.homed.returning.awaits(element, number);
            (!is_open).then_some(Fate::Had)
        } else {
            self.origins.is_gone(caller).then_some(Fate::Had)
        }
    }

    /// Asks peers for other pops of uncertain elements, until all have replied and the outcome of each pop is known.
    pub(super) fn ask_who_took(&mut self) {
        let mut questions = Vec::new();
        for Doubt { element, dot, heard, .. } in self.homed.returning.doubts() {
            let takes = self.homed.returning.taken.of(*element).iter();
            let undecided = takes.filter(|take| self.fate(*element, take).is_none()).map(|take| take.call.0);
            let undecided: BTreeSet<Origin> = undecided.collect();
            let to_ask = self.peers.keys().filter(|peer| !heard.contains(peer) || undecided.contains(peer));
            questions.extend(to_ask.map(|peer| (*peer, Frame::AskTaken { element: *element, by: *dot })));
        }
        for (peer, question) in questions {
            self.send_homed(peer, question);
        }
    }

    /// Handles a query for the pops of an element. A node that has not applied the pop in question could still pop the
    /// element itself, so it does not reply and will be asked again.
    pub(crate) fn handle_ask_taken(&mut self, from: Origin, element: ElementKey, by: Dot) {
        if self.origins.applied(by.origin) >= by.seq {
            self.tell_taken(from, element);
        }
    }

    fn tell_taken(&mut self, to: Origin, element: ElementKey) {
        let takes = self.homed.returning.taken.of(element).iter();
        let known = |take: &Take| if self.is_own(take.call.0) { self.fate(element, take) } else { take.fate };
        let takes = takes.map(|take| Take { fate: known(take), ..*take }).collect();
        self.send_homed(to, Frame::Taken { element, takes });
    }

    /// Handles a peer's report of the pops of an element.
    pub(crate) fn handle_taken(&mut self, from: Origin, element: ElementKey, takes: Vec<Take>) {
        if self.homed.returning.taken.of(element).is_empty() {
            return; // this node tracks no pop of the element
        }
        for take in takes {
            let (caller, _) = take.call;
            if self.is_own(caller) {
                continue;
            }
            if self.homed.returning.note(element, take) && !self.origins.is_gone(caller) {
                self.replica.intern(caller); // so that it times out if it never appears
            }
        }
        let doubts = self.homed.returning.doubts_mut();
        doubts.filter(|doubt| doubt.element == element).for_each(|doubt| doubt.heard.extend([from]));
    }

    #[cfg(test)]
    pub(crate) fn elements_in_doubt(&self) -> Vec<ElementKey> {
        self.homed.returning.doubts().map(|doubt| doubt.element).collect()
    }

    /// Records as many pops of other elements as are remembered, either all for calls or all without.
    #[cfg(test)]
    pub(crate) fn note_many_pops(&mut self, is_for_calls: bool) {
        let origin = Origin(u64::MAX);
        for seq in 1..=crate::limits::MAX_TAKEN_ELEMENTS as u64 {
            let element = ElementKey { position: 0, stamp: headcount_cluster::Hlc::default(), origin, seq, index: 0 };
            self.note_taken(element, Dot { origin, seq }, is_for_calls.then_some((origin, seq)));
        }
    }

    #[cfg(test)]
    pub(crate) fn takers_of(&self, element: ElementKey) -> usize {
        self.homed.returning.taken.of(element).len()
    }
}
