//! A matchmaker's waiting tickets.
//!
//! A ticket waits as a pending request. To tell its node something, or to learn whether that node
//! is still there, the queue *returns* the ticket: it replies, and the node submits it again at
//! once. A returned ticket keeps its place for [`RETURN_TIMEOUT`].
//!
//! Invariant: a ticket is in at most one [`Group`], and a group is dissolved when it loses one.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use crate::matchmaking::grouping::{Criteria, Entry};
use headcount_presence::types::reserved_keys::OFFER_PREFIX;
use tokio::sync::{Notify, oneshot};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::actors::placement::kind::ActorKind;
use crate::matchmaking::Found;
use crate::matchmaking::callers::{cancellation, exclusive};
use crate::matchmaking::protocol::{Enqueue, OFFER_TTL, Offer, disagreement};

/// How long a ticket waits before it is returned. Also the timeout for creating a match and for a
/// join's turn.
pub(super) const TICKET_TIMEOUT: Duration = Duration::from_secs(5);

const RETURN_TIMEOUT: Duration = Duration::from_secs(2);

/// How long players are not asked again if all had accepted a match that then failed to start.
const ACCEPTANCE_TTL: Duration = Duration::from_secs(30);

/// How long a ticket lets others go first once servers have rejected it twice. It may be the cause.
const REJECTED_TICKET_BACKOFF: Duration = Duration::from_secs(2);

pub(in crate::matchmaking) struct Queue {
    kind: Arc<ActorKind>,
    /// By ticket id. All have the same criteria.
    waiting: BTreeMap<Arc<str>, PendingTicket>,
    /// The ticket of each player.
    by_player: BTreeMap<String, Arc<str>>,
    /// The tickets that must not enter the queue again, each with its offer and when it ended.
    ended: BTreeMap<String, (Offer, Instant)>,
}

struct PendingTicket {
    request: Enqueue,
    submitted_at: Instant,
    caller: Caller,
    group: Option<Rc<Group>>,
    /// The id and the deadline of its ready check.
    check: Option<(String, Instant)>,
    accepted_until: Instant,
    was_rejected: bool,
    eligible_from: Instant,
    /// Its offer if the placement fails during which a player has cancelled it.
    cancellation: Option<Box<Offer>>,
}

enum Caller {
    Waiting(oneshot::Sender<Offer>),
    ReturnedAt(Instant),
}

/// Tickets that a pass has chosen for one match.
#[derive(Default)]
pub(in crate::matchmaking) struct Group {
    pub(in crate::matchmaking) ids: Vec<Arc<str>>,
    /// The players who have yet to accept.
    pub(super) unready: RefCell<BTreeSet<String>>,
    /// Whether an actor or a server may already have seats for it.
    pub(super) is_placing: Cell<bool>,
    /// Whether its server has subtracted the assignment from the room that it offers.
    pub(in crate::matchmaking) is_counted: Cell<bool>,
    /// Notified when a player accepts or a ticket comes back.
    pub(super) changed: Notify,
    pub(in crate::matchmaking) dissolved: CancellationToken,
}

impl Queue {
    pub(in crate::matchmaking) fn new(kind: &Arc<ActorKind>) -> Self {
        Self {
            kind: Arc::clone(kind),
            waiting: BTreeMap::new(),
            by_player: BTreeMap::new(),
            ended: BTreeMap::new(),
        }
    }

    pub(in crate::matchmaking) fn is_empty(&self) -> bool {
        self.waiting.is_empty()
    }

    pub(in crate::matchmaking) fn contains(&self, id: &str) -> bool {
        self.waiting.contains_key(id)
    }

    /// The criteria of the waiting tickets, other than the ignored ones.
    pub(in crate::matchmaking) fn criteria(&self, ignored: &[Arc<str>]) -> Option<&Criteria> {
        let (_, ticket) = self.waiting.iter().find(|(id, _)| !ignored.contains(id))?;
        Some(&ticket.request.criteria)
    }

    /// The size and the waiting time of each party.
    pub(in crate::matchmaking) fn parties(
        &self,
        now: Instant,
    ) -> impl Iterator<Item = (usize, Duration)> {
        self.waiting
            .values()
            .map(move |it| (it.request.ticket.players.len(), it.waited(now)))
    }

    /// The tickets that a pass may choose.
    pub(in crate::matchmaking) fn entries(
        &self,
        now: Instant,
    ) -> impl Iterator<Item = (Arc<str>, Entry)> {
        let free = self.waiting.iter().filter(move |(_, it)| {
            it.group.is_none() && it.eligible_from <= now && !it.request.is_tentative
        });
        free.map(move |(id, ticket)| {
            let entry = Entry {
                ticket: Arc::clone(&ticket.request.ticket),
                waited: ticket.waited(now),
                widening: ticket.request.widening,
                max_tolerance: ticket.request.max_tolerance,
            };
            (Arc::clone(id), entry)
        })
    }

    /// Adds a valid ticket, or takes back a returned one.
    pub(in crate::matchmaking) fn submit(
        &mut self,
        pool: &str,
        request: Enqueue,
    ) -> oneshot::Receiver<Offer> {
        let (reply, offer) = oneshot::channel();
        let now = Instant::now();
        // An earlier matchmaker's record can arrive after the ticket.
        let waiting = self.waiting.get(request.id.as_str());
        if waiting.is_some_and(|it| !it.is_placing())
            && let Some(offer) = cancellation::read(&self.kind, &request.id)
        {
            self.end(&request.id, offer);
        }
        if let Some(ticket) = self.waiting.get_mut(request.id.as_str()) {
            ticket.request.node = request.node;
            ticket.request.timestamp = request.timestamp;
            ticket.request.is_tentative = request.is_tentative;
            ticket.request.known_check = request.known_check;
            Arc::make_mut(&mut ticket.request.ticket).waited = ticket.waited(now);
            ticket.submitted_at = now;
            ticket.caller = Caller::Waiting(reply);
            ticket.report_arrival();
            ticket.group.iter().for_each(|it| it.changed.notify_one());
            return offer;
        }
        let mut ticket = PendingTicket {
            request,
            submitted_at: now,
            caller: Caller::Waiting(reply),
            group: None,
            check: None,
            accepted_until: now,
            was_rejected: false,
            eligible_from: now,
            cancellation: None,
        };
        let players = ticket.request.ticket.players.iter();
        let conflicts: Vec<_> = players
            .clone()
            .filter_map(|it| self.by_player.get(it).cloned())
            .collect();
        if let Some(refusal) = self.immediate_offer(pool, &ticket, &conflicts) {
            ticket.reply(refusal);
            return offer;
        }
        for id in &conflicts {
            let offer = match self.waiting.get(id).filter(|it| it.check.is_some()) {
                Some(old) => Offer::Declined {
                    players: players
                        .clone()
                        .filter(|it| old.request.ticket.players.contains(it))
                        .cloned()
                        .collect(),
                },
                None => Offer::Replaced,
            };
            self.end(id, offer);
        }
        let id: Arc<str> = ticket.request.id.as_str().into();
        self.by_player
            .extend(players.map(|player| (player.clone(), Arc::clone(&id))));
        ticket.report_arrival();
        self.waiting.insert(id, ticket);
        offer
    }

    /// The reply to a ticket that does not enter the queue. `conflicts` are its players' tickets.
    fn immediate_offer(
        &self,
        pool: &str,
        ticket: &PendingTicket,
        conflicts: &[Arc<str>],
    ) -> Option<Offer> {
        let Enqueue { id, criteria, .. } = &ticket.request;
        if let Some(offer) = self.final_offer(id) {
            return Some(offer);
        }
        if ticket.request.is_tentative && exclusive::is_replaced(&self.kind, &ticket.request)
            || (conflicts.iter()).any(|other| !Self::replaces(ticket, &self.waiting[other]))
        {
            return Some(Offer::Replaced);
        }
        let in_use = self.criteria(conflicts).filter(|it| *it != criteria)?;
        Some(Offer::Refused(disagreement(pool, in_use, criteria)))
    }

    /// This matchmaker's own decision comes first, because an offer that its predecessor could not
    /// commit arrives when a partition heals.
    fn final_offer(&self, id: &str) -> Option<Offer> {
        let stored = || {
            self.kind
                .read_record(&self.kind.key(OFFER_PREFIX, id))
                .flatten()
        };
        self.ended
            .get(id)
            .map(|(offer, _)| offer.clone())
            .or_else(|| stored().map(Offer::Match))
            .or_else(|| cancellation::read(&self.kind, id))
    }

    /// Whether `ticket` replaces `other`. A ticket's age lacks the time that it spent on its way, so
    /// the timestamps decide between two exclusive tickets.
    fn replaces(ticket: &PendingTicket, other: &PendingTicket) -> bool {
        let Enqueue { id, timestamp, .. } = &ticket.request;
        exclusive::is_later(id, *timestamp, &other.request)
            .unwrap_or_else(|| ticket.age() <= other.age())
    }

    /// Returns whether the ticket is in a ready check.
    pub(in crate::matchmaking) fn accept(&self, id: &str, player: &str) -> bool {
        let ticket = self.waiting.get(id).filter(|it| it.check.is_some());
        ticket
            .and_then(|it| it.group.as_ref())
            .is_some_and(|group| {
                group.unready.borrow_mut().remove(player);
                group.changed.notify_one();
                !group.dissolved.is_cancelled()
            })
    }

    /// Returns the ticket's final offer, which may be a match, or `None` while that is undecided.
    pub(in crate::matchmaking) fn cancel(&mut self, id: &str, player: String) -> Option<Offer> {
        // A ticket that is still in the queue has been told of no stored offer.
        if let Some(offer) = self.final_offer(id).filter(|_| !self.contains(id)) {
            return Some(offer);
        }
        let ticket = self.waiting.get_mut(id);
        let offer = if ticket.as_ref().is_some_and(|it| it.check.is_some()) {
            Offer::Declined {
                players: vec![player],
            }
        } else {
            Offer::Cancelled { player }
        };
        if let Some(ticket) = ticket.filter(|it| it.is_placing()) {
            ticket.cancellation = Some(Box::new(offer));
            ticket.group.iter().for_each(|it| it.dissolved.cancel());
            return None;
        }
        self.end(id, offer.clone());
        Some(offer)
    }

    /// Returns the tickets that have waited long enough, and removes those of unreachable nodes,
    /// which resubmit them if they are alive.
    pub(super) fn check_callers(&mut self, now: Instant) {
        self.ended.retain(|_, (_, at)| now - *at < OFFER_TTL);
        let mut reachable = BTreeMap::new();
        let is_overdue = |it: &PendingTicket| matches!(it.caller, Caller::ReturnedAt(at) if now - at > RETURN_TIMEOUT);
        for ticket in self.waiting.values_mut().filter(|it| !it.is_placing()) {
            let node = reachable.entry(ticket.request.node.clone());
            *node.or_insert_with_key(|node| self.kind.is_linked(node)) &= !is_overdue(ticket);
            if now - ticket.submitted_at > TICKET_TIMEOUT {
                ticket.return_to_caller();
            }
        }
        if reachable.values().any(|is_reachable| !is_reachable) {
            let kind = Arc::clone(&self.kind);
            // One late ticket is no reason to fail the ready checks of its node's other tickets.
            self.end_where(&Offer::NotYet, |it| {
                let node = &it.request.node;
                !it.is_placing()
                    && !reachable[node]
                    && (it.group.is_none() || is_overdue(it) || !kind.is_linked(node))
            });
        }
    }

    /// Takes tickets out of later passes, unless one of them has left.
    pub(in crate::matchmaking) fn group(&mut self, ids: Vec<Arc<str>>) -> Option<Rc<Group>> {
        let is_free = |id| self.waiting.get(id).is_some_and(|it| it.group.is_none());
        if !ids.iter().all(is_free) || self.remove_replaced(&ids) {
            return None;
        }
        let group = Rc::new(Group {
            ids,
            ..Group::default()
        });
        for id in &group.ids {
            self.waiting.get_mut(id)?.group = Some(Rc::clone(&group));
        }
        Some(group)
    }

    /// Removes the first ticket that seems to be replaced in another pool, and returns whether there
    /// was one. Its node decides, because this replica may lack the ticket's own registration.
    pub(super) fn remove_replaced(&mut self, ids: &[Arc<str>]) -> bool {
        let is_replaced = |it: &PendingTicket| exclusive::is_replaced(&self.kind, &it.request);
        let replaced = ids
            .iter()
            .find(|id| self.waiting.get(*id).is_some_and(is_replaced));
        replaced.inspect(|id| self.end(id, Offer::NotYet)).is_some()
    }

    pub(super) fn begin_check(&mut self, group: &Group, deadline: Instant) {
        let id = self.kind.services.unique_token();
        self.update(group, |ticket| {
            if ticket.accepted_until <= Instant::now() {
                group
                    .unready
                    .borrow_mut()
                    .extend(ticket.request.ticket.players.clone());
                ticket.check = Some((id.clone(), deadline));
                ticket.report_check();
            }
        });
    }

    /// Ends the tickets whose players were asked and have not all accepted.
    pub(super) fn end_unready(&mut self, group: &Group) {
        let mut declined = Vec::new();
        self.update(group, |ticket| {
            let mut players = ticket.request.ticket.players.clone();
            players.retain(|player| group.unready.borrow().contains(player));
            if !players.is_empty() && ticket.is_check_known() {
                declined.push((ticket.request.id.clone(), Offer::Declined { players }));
            }
        });
        for (id, offer) in declined {
            self.end(&id, offer);
        }
    }

    pub(super) fn return_to_callers(&mut self, group: &Group) {
        self.update(group, PendingTicket::return_to_caller);
    }

    pub(super) fn has_all_callers(&self, group: &Group) -> bool {
        let is_waiting = |it: &PendingTicket| matches!(it.caller, Caller::Waiting(_));
        group
            .ids
            .iter()
            .all(|id| self.waiting.get(id).is_some_and(is_waiting))
    }

    /// Gives a group's remaining tickets back to the passes.
    pub(in crate::matchmaking) fn release(&mut self, group: &Group, is_rejected: bool) {
        let now = Instant::now();
        let was_accepted = group.is_placing.get() && !group.dissolved.is_cancelled();
        let mut cancelled = Vec::new();
        self.update(group, |ticket| {
            if ticket.check.take().is_some() && was_accepted {
                ticket.accepted_until = now + ACCEPTANCE_TTL;
            }
            if is_rejected && std::mem::replace(&mut ticket.was_rejected, true) {
                ticket.eligible_from = now + REJECTED_TICKET_BACKOFF;
            }
            ticket.group = None;
            match ticket.cancellation.take() {
                Some(offer) => cancelled.push((ticket.request.id.clone(), *offer)),
                None => ticket.report_check(),
            }
        });
        for (id, offer) in cancelled {
            self.end(&id, offer);
        }
    }

    /// Makes a hosted match the final offer of a group's tickets, also for the next matchmaker.
    pub(super) fn store_offer(&self, group: &Group, found: &Found) {
        // Errors are ignored here: a node that is full logs that itself.
        drop((self.kind).write_for_tickets(OFFER_PREFIX, &group.ids, found, OFFER_TTL));
    }

    fn update(&mut self, group: &Group, mut change: impl FnMut(&mut PendingTicket)) {
        for id in &group.ids {
            // A ticket that has left the group may be back under the same id.
            if let Some(ticket) = self.waiting.get_mut(id)
                && ticket
                    .group
                    .as_deref()
                    .is_some_and(|own| std::ptr::eq(own, group))
            {
                change(ticket);
            }
        }
    }

    pub(super) fn end_unplaced(&mut self, offer: &Offer) {
        self.end_where(offer, |ticket| !ticket.is_placing());
    }

    fn end_where(&mut self, offer: &Offer, select: impl Fn(&PendingTicket) -> bool) {
        let selected = self.waiting.iter().filter(|(_, it)| select(it));
        for id in selected.map(|(id, _)| Arc::clone(id)).collect::<Vec<_>>() {
            self.end(&id, offer.clone());
        }
    }

    /// Removes a ticket, and replies to it.
    pub(in crate::matchmaking) fn end(&mut self, id: &str, offer: Offer) {
        if matches!(
            offer,
            Offer::Replaced | Offer::Cancelled { .. } | Offer::Declined { .. }
        ) {
            self.ended
                .insert(id.to_owned(), (offer.clone(), Instant::now()));
        }
        if let Some(mut ticket) = self.waiting.remove(id) {
            for player in &ticket.request.ticket.players {
                self.by_player.remove(player);
            }
            ticket.group.iter().for_each(|it| it.dissolved.cancel());
            ticket.reply(offer);
        }
    }
}

impl PendingTicket {
    /// The time since its call began, which decides which of a player's tickets is the later one.
    fn age(&self) -> Duration {
        self.waited(Instant::now())
            .saturating_sub(self.request.credit)
    }

    fn waited(&self, now: Instant) -> Duration {
        self.request
            .ticket
            .waited
            .saturating_add(now - self.submitted_at)
    }

    fn is_placing(&self) -> bool {
        self.group.as_ref().is_some_and(|it| it.is_placing.get())
    }

    fn is_check_known(&self) -> bool {
        self.request.known_check.as_ref() == self.check.as_ref().map(|(id, _)| id)
    }

    /// Replies to a submission at once if its node has something to learn.
    fn report_arrival(&mut self) {
        if self.request.is_tentative {
            self.reply(Offer::Admitted);
        } else {
            self.report_check();
        }
    }

    /// Tells its node if a ready check has begun or ended.
    fn report_check(&mut self) {
        if !self.is_check_known() {
            self.return_to_caller();
        }
    }

    fn return_to_caller(&mut self) {
        if let Caller::Waiting(_) = self.caller {
            self.reply(match self.check.clone() {
                Some((id, deadline)) => Offer::ReadyCheck {
                    id,
                    time_left: deadline - Instant::now(),
                },
                None => Offer::NotYet,
            });
        }
    }

    fn reply(&mut self, offer: Offer) {
        let returned = Caller::ReturnedAt(Instant::now());
        if let Caller::Waiting(reply) = std::mem::replace(&mut self.caller, returned) {
            drop(reply.send(offer));
        }
    }
}
