//! Matchmaker: the hosted actor that creates the matches of one pool.
//!
//! Joins are handled one at a time, so two players who join concurrently end up in the same match.
//! A *ticket* is a party's request for a match, and an *offer* is the reply that names the match. A
//! ticket waits as a pending request and therefore receives at most one offer. The matchmaker
//! replicates an offer before it replies, so if the reply is lost, the resubmitted ticket gets the
//! same match, even after the matchmaker fails over.
//!
//! The matchmakers of a node share one thread. A pass that is large or calls the game's rule
//! therefore runs on a thread of its own, and a pool runs one pass at a time.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use actix::prelude::*;
use futures::StreamExt as _;
use futures::channel::mpsc;
use headcount_cluster::NodeId;
use headcount_cluster::executor::timeout;
use headcount_presence::Presence as _;
use tokio::sync::{Mutex, oneshot};
use tokio::time::Instant;

use super::backfill::{OpenMatch, vacancies};
use super::grouping::{Criteria, Entry, Outcome, Pass, Placed, Rule, Ticket};
use super::protocol::{
    Cancel, Enqueue, EnqueueExtended, Offer, Reservation, Reserve, disagreement,
};
use super::seating::{Group, reserve};
use super::{Found, Rules, exclusive};
use crate::actors::router::ActorRouter;
use crate::actors::wire::{ActorCall, SeatCall};
use crate::actors::{ActorError, Calls, Here, Hosted};
use crate::lease::expect_ready;

const TICK_INTERVAL: Duration = Duration::from_millis(100);

/// How long a ticket waits before its node must resubmit it. Also the timeout for creating a match
/// and for a join's turn.
const TICKET_TIMEOUT: Duration = Duration::from_secs(5);

/// How long an idle matchmaker lives, and how long an offer is stored.
const IDLE_TIMEOUT: Duration = Duration::from_mins(1);

/// How long an offer waits for the other nodes to confirm it.
const REPLICATION_TIMEOUT: Duration = Duration::from_millis(500);

/// How long a match gets no backfill after it has failed to answer.
const BACKFILL_BACKOFF: Duration = Duration::from_secs(10);

/// The maximum number of matches that are created concurrently.
const MAX_CONCURRENT_CREATES: usize = 1000;

/// A pass over more tickets than this runs on a thread of its own.
const MAX_INLINE_TICKETS: usize = 100;

/// After a pass, the pool pauses this many times as long as the pass took, within the bounds. The
/// minimum gives returned tickets the time to come back.
const PAUSE_FACTOR: u32 = 4;
const MIN_PAUSE: Duration = Duration::from_millis(50);
const MAX_PAUSE: Duration = Duration::from_secs(1);

/// The ticks after which a pass is asked to stop, and after which its rule counts as stuck. Ticks
/// are counted instead of time, so that a pause of the process is not blamed on the rule.
const STOP_TICKS: u32 = 30;
const STUCK_TICKS: u32 = 50;

pub(in crate::actors) struct Matchmaker {
    here: Here<Self>,
    matches: ActorRouter,
    /// Serializes joins without blocking tickets.
    join_lock: Rc<Mutex<()>>,
    /// By ticket id. All have the same criteria.
    waiting: BTreeMap<Arc<str>, PendingTicket>,
    /// The criteria of the last tickets, and when they were returned for resubmission.
    returned: Option<(Criteria, Instant)>,
    /// The ticket of each player.
    tickets: BTreeMap<String, Arc<str>>,
    /// Groups whose seats have yet to be reserved.
    grouped: Option<mpsc::UnboundedSender<Group>>,
    /// The matches that get no backfill for now, and until when.
    busy_matches: BTreeMap<String, Instant>,
    running: Option<RunningPass>,
    next_pass_at: Instant,
    /// Where the wide searches of the next pass begin, and of the one after it.
    wide_from: [usize; 2],
    has_warned_of_panic: bool,
    has_warned_of_slow_pass: bool,
    used_at: Instant,
}

struct PendingTicket {
    request: Enqueue,
    queued_at: Instant,
    reply: oneshot::Sender<Offer>,
    is_grouped: bool,
}

struct RunningPass {
    pass: Arc<Pass>,
    /// The id of each of its entries.
    ids: Vec<Arc<str>>,
    /// The match of each of its vacancies.
    open: Vec<Option<OpenMatch>>,
    started_at: Instant,
    ticks: u32,
}

impl Hosted for Matchmaker {
    type Saved = ();
    type Event = ();

    const REBALANCE: bool = false;

    fn calls(calls: &mut Calls<Self>) {
        calls
            .on::<Reserve>("reserve")
            .on::<Enqueue>("ticket")
            .on::<EnqueueExtended>("ticket-with-criteria")
            .on::<Cancel>("cancel");
    }

    fn begin(here: Here<Self>, _: Option<()>) -> Self {
        let matches = ActorRouter::new(here.0.cell.kind.match_kind()).timeout(TICKET_TIMEOUT);
        Self {
            here,
            matches,
            join_lock: Rc::default(),
            waiting: BTreeMap::new(),
            returned: None,
            tickets: BTreeMap::new(),
            grouped: None,
            busy_matches: BTreeMap::new(),
            running: None,
            next_pass_at: Instant::now(),
            wide_from: [0; 2],
            has_warned_of_panic: false,
            has_warned_of_slow_pass: false,
            used_at: Instant::now(),
        }
    }

    fn save(&self) {}
}

impl Actor for Matchmaker {
    type Context = Context<Self>;

    fn started(&mut self, ctx: &mut Context<Self>) {
        let (grouped, groups) = mpsc::unbounded();
        self.grouped = Some(grouped);
        let matches = self.matches.clone();
        let here = self.here.clone();
        let seat = move |group: Group| {
            let matches = matches.clone();
            let here = here.clone();
            async move {
                let found = group.seat(&matches, here.id()).await;
                (group, found)
            }
        };
        ctx.add_stream(groups.map(seat).buffer_unordered(MAX_CONCURRENT_CREATES));
        self.tick(ctx);
    }
}

impl Handler<Reserve> for Matchmaker {
    type Result = ResponseFuture<Option<Reservation>>;

    fn handle(&mut self, request: Reserve, _: &mut Context<Self>) -> Self::Result {
        let Reserve { player, seats } = request;
        let received_at = Instant::now();
        self.used_at = received_at;
        if let Some(in_use) = self.criteria(&[]).filter(|it| it.seats != seats) {
            let reason = disagreement(self.here.id(), in_use, &Criteria::new(seats));
            return Box::pin(async { Some(Reservation::Refused { reason }) });
        }
        let join_lock = Rc::clone(&self.join_lock);
        let matches = self.matches.clone();
        let here = self.here.clone();
        Box::pin(async move {
            let _guard = join_lock.lock().await;
            // A player who is still waiting will retry.
            if received_at.elapsed() > TICKET_TIMEOUT || !here.0.cell.can_act() {
                return None;
            }
            reserve(&matches, here.id(), player, seats).await
        })
    }
}

impl Handler<Enqueue> for Matchmaker {
    type Result = ResponseFuture<Offer>;

    fn handle(&mut self, request: Enqueue, _: &mut Context<Self>) -> Self::Result {
        self.used_at = Instant::now();
        let (reply, offer) = oneshot::channel();
        let earlier = self.remove(&request.id);
        let ticket = PendingTicket {
            request,
            queued_at: self.used_at,
            reply,
            is_grouped: earlier.is_some_and(|earlier| earlier.is_grouped),
        };
        let players = &ticket.request.ticket.players;
        let conflicts: Vec<Arc<str>> = (players.iter())
            .filter_map(|player| self.tickets.get(player).cloned())
            .collect();
        if let Some(offer) = self.immediate_offer(&ticket, &conflicts) {
            drop(ticket.reply.send(offer));
        } else {
            self.send_offer(&conflicts, &Offer::Replaced);
            let id: Arc<str> = ticket.request.id.as_str().into();
            let entries = (players.iter()).map(|player| (player.clone(), Arc::clone(&id)));
            self.tickets.extend(entries);
            self.waiting.insert(id, ticket);
        }
        Box::pin(async { offer.await.unwrap_or(Offer::NotYet) })
    }
}

impl Handler<EnqueueExtended> for Matchmaker {
    type Result = ResponseFuture<Offer>;

    fn handle(&mut self, request: EnqueueExtended, ctx: &mut Context<Self>) -> Self::Result {
        Handler::handle(self, request.0, ctx)
    }
}

impl Handler<Cancel> for Matchmaker {
    type Result = ();

    fn handle(&mut self, Cancel { ticket }: Cancel, _: &mut Context<Self>) {
        self.remove(&ticket);
    }
}

/// Handles the result of reserving a group's seats.
impl StreamHandler<(Group, Result<Found, ActorError>)> for Matchmaker {
    fn handle(
        &mut self,
        (group, found): (Group, Result<Found, ActorError>),
        _: &mut Context<Self>,
    ) {
        if let Some(OpenMatch { id, .. }) = group.backfill {
            match found {
                Ok(_) | Err(ActorError::NoSeat { .. }) => self.busy_matches.remove(&id),
                Err(_) => (self.busy_matches).insert(id, Instant::now() + BACKFILL_BACKOFF),
            };
        }
        let kind = Arc::clone(&self.matches.kind);
        let is_waiting = |id: &String| {
            let ticket = self.waiting.get(id.as_str());
            ticket.is_some_and(|it| it.is_grouped && !exclusive::is_replaced(&kind, &it.request))
        };
        let Ok(found) = found else {
            return self.send_offer(&group.waiting, &Offer::NotYet);
        };
        // If a party has left in the meantime, nobody is offered the match.
        if !group.waiting.iter().all(is_waiting) {
            let added = group.tickets.iter().rev().take(group.waiting.len());
            self.free_seats(found.id, added.flat_map(|it| it.players.clone()).collect());
            return self.send_offer(&group.waiting, &Offer::NotYet);
        }
        let json = serde_json::to_vec(&found).expect("strings always serialize to JSON");
        let mut replies = Vec::new();
        for id in &group.waiting {
            let key = kind.key("offer", id);
            let seconds = IDLE_TIMEOUT.as_secs() as i64;
            let presence = &kind.services.presence;
            drop(expect_ready(presence.setex(key, &json, seconds)));
            replies.extend(self.remove(id).map(|ticket| ticket.reply));
        }
        tokio::task::spawn_local(async move {
            let shared = kind.services.presence.shared();
            let _ = timeout(REPLICATION_TIMEOUT, shared.confirm_replication()).await;
            for reply in replies {
                drop(reply.send(Offer::Match(found.clone())));
            }
        });
    }
}

impl Matchmaker {
    /// Frees seats that nobody was offered. If that fails, their reservations expire.
    fn free_seats(&self, id: String, players: Vec<String>) {
        let matches = self.matches.clone();
        tokio::task::spawn_local(async move {
            for player in players {
                let leave = ActorCall::Seat(SeatCall::Leave, &player);
                drop(matches.call(&id, leave, &[]).await);
            }
        });
    }

    /// Whether `ticket` replaces `other`. A ticket's age lacks the time that it spent on its way, so
    /// the register of exclusive tickets decides where it can.
    fn replaces(&self, ticket: &PendingTicket, other: &PendingTicket) -> bool {
        let is_stale = |it: &PendingTicket| exclusive::is_replaced(&self.matches.kind, &it.request);
        match (is_stale(ticket), is_stale(other)) {
            (true, false) if other.request.is_exclusive => false,
            (false, true) if ticket.request.is_exclusive => true,
            _ => ticket.age() <= other.age(),
        }
    }

    /// The reply to a ticket that does not enter the queue. `conflicts` are its players' tickets.
    fn immediate_offer(&self, ticket: &PendingTicket, conflicts: &[Arc<str>]) -> Option<Offer> {
        let Enqueue { id, criteria, .. } = &ticket.request;
        if let Some(found) = self.stored_offer(id) {
            return Some(Offer::Match(found));
        }
        if let Err(error) = ticket.request.check() {
            return Some(Offer::Refused(error.to_string()));
        }
        if (conflicts.iter()).any(|other| !self.replaces(ticket, &self.waiting[other])) {
            return Some(Offer::Replaced);
        }
        if let Some(in_use) = self.criteria(conflicts).filter(|it| *it != criteria) {
            let reason = disagreement(self.here.id(), in_use, criteria);
            return Some(Offer::Refused(reason));
        }
        let name = criteria.rule.as_ref()?;
        self.rule(name).is_none().then(|| {
            Offer::Refused(format!(
                "the node {} has no matchmaking rule {name:?}; add it in `Hosted::rules`, and \
                 deploy the hosts before the callers",
                self.here.node()
            ))
        })
    }

    /// The criteria of the waiting tickets, other than the ignored ones.
    fn criteria(&self, ignored: &[Arc<str>]) -> Option<&Criteria> {
        if self.waiting.is_empty() {
            let (criteria, at) = self.returned.as_ref()?;
            return (at.elapsed() < MAX_PAUSE).then_some(criteria);
        }
        let (_, ticket) = self.waiting.iter().find(|(id, _)| !ignored.contains(id))?;
        Some(&ticket.request.criteria)
    }

    fn rule(&self, name: &str) -> Option<Arc<Rule>> {
        self.here.data::<Rules>()?.get(name)
    }

    fn tick(&mut self, ctx: &mut Context<Self>) {
        if self.here.0.cell.is_moving() {
            self.answer_ungrouped(&Offer::NotYet, |_| true);
        } else if self.running.is_some() {
            // The matchmaker must not end now: each successor would add a stuck thread.
            self.supervise_pass();
        } else if self.waiting.is_empty() && self.used_at.elapsed() > IDLE_TIMEOUT {
            return ctx.stop();
        } else if Instant::now() >= self.next_pass_at {
            self.return_unreachable_tickets();
            self.start_pass(ctx);
        }
        ctx.run_later(TICK_INTERVAL, Self::tick);
    }

    fn start_pass(&mut self, ctx: &mut Context<Self>) {
        let now = Instant::now();
        let ungrouped = self.waiting.iter().filter(|(_, ticket)| !ticket.is_grouped);
        let (ids, entries): (Vec<_>, Vec<_>) = ungrouped
            .map(|(id, ticket)| (Arc::clone(id), ticket.entry(now)))
            .unzip();
        self.busy_matches.retain(|_, until| *until > now);
        let Some(criteria) = self.criteria(&[]).filter(|_| !ids.is_empty()).cloned() else {
            return;
        };
        let kind = &self.matches.kind;
        let is_busy = |id: &str| self.busy_matches.contains_key(id);
        let (open, vacancies) = vacancies(kind, self.here.id(), &criteria, is_busy);
        let pass = Arc::new(Pass {
            rule: criteria.rule.as_ref().and_then(|name| self.rule(name)),
            criteria,
            entries,
            vacancies,
            wide_from: self.wide_from[0],
            stop: Arc::new(AtomicBool::new(false)),
        });
        let is_inline = kind.services.threads.is_simulated()
            || pass.rule.is_none() && ids.len() <= MAX_INLINE_TICKETS;
        self.running = Some(RunningPass {
            pass: Arc::clone(&pass),
            ids,
            open: open.into_iter().map(Some).collect(),
            started_at: now,
            ticks: 0,
        });
        if is_inline {
            return self.finish_pass(pass.run());
        }
        let (sender, outcome) = oneshot::channel();
        let thread = std::thread::Builder::new().name("headcount-pass".to_owned());
        if let Err(error) = thread.spawn(move || drop(sender.send(pass.run()))) {
            let reason = format!("the matchmaker cannot start a thread: {error}");
            self.answer_ungrouped(&Offer::Refused(reason), |_| true);
        }
        ctx.spawn(outcome.into_actor(self).map(|outcome, matchmaker, _| {
            matchmaker.finish_pass(outcome.unwrap_or_default());
        }));
    }

    /// Stops a slow pass, and refuses the tickets while the rule is stuck.
    fn supervise_pass(&mut self) {
        let Some(running) = &mut self.running else {
            return;
        };
        running.ticks = running.ticks.saturating_add(1);
        let node = self.here.node();
        let pool = self.here.id();
        if running.ticks == STOP_TICKS {
            running.pass.stop.store(true, Ordering::Relaxed);
            if !std::mem::replace(&mut self.has_warned_of_slow_pass, true) {
                tracing::warn!(%node, "a matchmaking pass was cut short after {:?} in the pool {pool:?}, so its \
                    newest tickets wait longer; this warning is logged once", TICK_INTERVAL * STOP_TICKS);
            }
        }
        if let (STUCK_TICKS.., Some(rule)) = (running.ticks, &running.pass.criteria.rule) {
            let reason = format!(
                "the rule {rule:?} has not returned, so the pool {pool:?} refuses tickets until it \
                 does or the node {node} is restarted"
            );
            if running.ticks == STUCK_TICKS {
                tracing::error!(%node, "{reason}");
            }
            self.answer_ungrouped(&Offer::Refused(reason), |_| true);
        }
    }

    fn finish_pass(&mut self, outcome: Outcome) {
        let Some(mut running) = self.running.take() else {
            return;
        };
        for (entry, message) in outcome.panics {
            let rule = running.pass.criteria.rule.as_deref().unwrap_or_default();
            let reason = format!(
                "the rule {rule:?} panicked on a ticket in the pool {:?}: {}",
                self.here.id(),
                message.escape_debug()
            );
            if !std::mem::replace(&mut self.has_warned_of_panic, true) {
                tracing::error!(node = %self.here.node(), "{reason}; further panics are only returned to callers");
            }
            self.send_offer(&[&*running.ids[entry]], &Offer::Refused(reason));
        }
        for (at, placed) in outcome.backfills {
            let open = running.open[at].take();
            let seated = running.pass.vacancies[at].tickets.clone();
            self.commit(&running, &[placed], seated, open);
        }
        for members in &outcome.matches {
            self.commit(&running, members, Vec::new(), None);
        }
        // Passes alternate between the oldest tickets and the others in turn.
        let until = outcome.wide_until.unwrap_or(0);
        self.wide_from = match self.wide_from {
            [0, _] if until == 0 => [0, 0],
            [0, next] => [next.max(until), 0],
            _ => [0, until],
        };
        let had_tickets = !self.waiting.is_empty();
        self.answer_ungrouped(&Offer::NotYet, |ticket| {
            ticket.queued_at.elapsed() > TICKET_TIMEOUT
        });
        if had_tickets && self.waiting.is_empty() {
            self.returned = Some((running.pass.criteria.clone(), Instant::now()));
        }
        let pause = running.started_at.elapsed() * PAUSE_FACTOR;
        self.next_pass_at = Instant::now() + pause.clamp(MIN_PAUSE, MAX_PAUSE);
    }

    /// Begins to reserve the seats of a group, unless one of its tickets has left during the pass.
    fn commit(
        &mut self,
        running: &RunningPass,
        members: &[Placed],
        seated: Vec<Ticket>,
        backfill: Option<OpenMatch>,
    ) {
        let mut group = Group {
            waiting: Vec::new(),
            tickets: seated,
            criteria: running.pass.criteria.clone(),
            is_extended: false,
            backfill,
        };
        for (entry, team) in members {
            let id = &running.ids[*entry];
            let Some(ticket) = self.waiting.get(id).filter(|ticket| !ticket.is_grouped) else {
                return;
            };
            // Its node decides, because this replica may lack the ticket's own registration.
            if exclusive::is_replaced(&self.matches.kind, &ticket.request) {
                return self.send_offer(&[&**id], &Offer::NotYet);
            }
            group.is_extended |= ticket.request.is_extended();
            group.waiting.push(id.to_string());
            group.tickets.push(Ticket {
                team: *team,
                waited: running.pass.entries[*entry].waited,
                ..Ticket::clone(&ticket.request.ticket)
            });
        }
        for id in &group.waiting {
            if let Some(ticket) = self.waiting.get_mut(id.as_str()) {
                ticket.is_grouped = true;
            }
        }
        if let Some(OpenMatch { id, .. }) = &group.backfill {
            let until = Instant::now() + BACKFILL_BACKOFF;
            self.busy_matches.insert(id.clone(), until);
        }
        if let Some(grouped) = &self.grouped {
            drop(grouped.unbounded_send(group));
        }
    }

    /// Returns the tickets of unreachable nodes, which resubmit them if they are alive.
    fn return_unreachable_tickets(&mut self) {
        let services = Arc::clone(&self.matches.kind.services);
        let is_linked = |node: &NodeId| {
            let shared = services.presence.shared();
            *node == services.me || shared.read(|state, _| state.is_linked(node)) == Some(true)
        };
        let mut linked = BTreeMap::new();
        self.answer_ungrouped(&Offer::NotYet, |ticket| {
            let node = ticket.request.node.clone();
            !*linked.entry(node).or_insert_with_key(is_linked)
        });
    }

    fn answer_ungrouped(&mut self, offer: &Offer, mut select: impl FnMut(&PendingTicket) -> bool) {
        let selected = (self.waiting.iter()).filter(|(_, it)| !it.is_grouped && select(it));
        let ids: Vec<Arc<str>> = selected.map(|(id, _)| Arc::clone(id)).collect();
        self.send_offer(&ids, offer);
    }

    fn stored_offer(&self, ticket: &str) -> Option<Found> {
        let kind = &self.matches.kind;
        let json = expect_ready(kind.services.presence.get(kind.key("offer", ticket)));
        serde_json::from_slice(&json.ok()??).ok()
    }

    fn send_offer(&mut self, ids: &[impl AsRef<str>], offer: &Offer) {
        for ticket in ids.iter().filter_map(|id| self.remove(id.as_ref())) {
            drop(ticket.reply.send(offer.clone()));
        }
    }

    fn remove(&mut self, id: &str) -> Option<PendingTicket> {
        let ticket = self.waiting.remove(id)?;
        for player in &ticket.request.ticket.players {
            self.tickets.remove(player);
        }
        Some(ticket)
    }
}

impl PendingTicket {
    /// The time since its call began, which decides which of a player's tickets is the later one.
    fn age(&self) -> Duration {
        let Enqueue { ticket, credit, .. } = &self.request;
        let before = ticket.waited.saturating_sub(*credit);
        before.saturating_add(self.queued_at.elapsed())
    }

    fn entry(&self, now: Instant) -> Entry {
        let ticket = Arc::clone(&self.request.ticket);
        Entry {
            waited: ticket.waited.saturating_add(now - self.queued_at),
            widening: self.request.widening,
            ticket,
        }
    }
}

impl Drop for RunningPass {
    fn drop(&mut self) {
        self.pass.stop.store(true, Ordering::Relaxed);
    }
}
