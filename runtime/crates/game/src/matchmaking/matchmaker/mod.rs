//! Matchmaker: the hosted actor that creates the matches of one pool.
//!
//! Joins are handled one at a time, so two players who join concurrently end up in the same match.
//! A *ticket* is a party's request for a match, and an *offer* is the reply that names the match.
//! The match is replicated before that reply, so if the reply is lost, the resubmitted ticket gets
//! the same match, even after the matchmaker fails over. It is also committed.
//!
//! The matchmakers of a node share one thread. A pass that is large or calls the game's rule
//! therefore runs on a thread of its own, and a pool runs one pass at a time.

mod backfill;
mod capacity;
mod contest;
mod destination;
pub(super) mod formation;
pub(super) mod queue;
mod seating;

use std::cell::RefCell;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use super::grouping::{Criteria, Outcome, Pass, Placed, Rule, Ticket};
use actix::prelude::*;
use futures::StreamExt as _;
use futures::channel::mpsc;
use tokio::sync::{Mutex, oneshot};
use tokio::time::Instant;

use super::Rules;
use super::callers::cancellation;
use super::protocol::{Answer, Cancel, Enqueue, Offer, Reservation, Reserve, disagreement};
use super::servers::Proposal;
use super::stats::StatsPublisher;
use crate::actors::calls::router::ActorRouter;
use crate::actors::placement::kind::SERVER_POOLS;
use crate::actors::{Calls, Here, Hosted};
use capacity::{Capacity, Survey};
use contest::{Bid, Contest};
use formation::{Failure, Formation, Formations, MatchPlan};
use queue::{Queue, TICKET_TIMEOUT};
use seating::reserve;

const TICK_INTERVAL: Duration = Duration::from_millis(100);

/// How long an idle matchmaker lives.
const IDLE_TIMEOUT: Duration = Duration::from_mins(1);

/// How long a ticket waits for room before that is logged.
const NO_ROOM_WARNING_AFTER: Duration = Duration::from_secs(10);

/// The minimum interval between two warnings that matches cannot start.
const WARNING_INTERVAL: Duration = Duration::from_mins(1);

/// A pass over more tickets than this runs on a thread of its own.
const MAX_INLINE_TICKETS: usize = 100;

/// After a pass, the pool pauses this many times as long as the pass took, within the bounds.
const PAUSE_FACTOR: u32 = 4;
const MIN_PAUSE: Duration = Duration::from_millis(50);
const MAX_PAUSE: Duration = Duration::from_secs(1);

/// The ticks after which a pass is asked to stop, and after which its rule counts as stuck. Ticks
/// are counted instead of time, so that a pause of the process is not blamed on the rule.
const STOP_TICKS: u32 = 30;
const STUCK_TICKS: u32 = 50;

pub(crate) struct Matchmaker {
    here: Here<Self>,
    matches: ActorRouter,
    /// Serializes joins without blocking tickets.
    join_lock: Rc<Mutex<()>>,
    queue: Rc<RefCell<Queue>>,
    capacity: Capacity,
    contest: Contest,
    stats: StatsPublisher,
    formations: Option<mpsc::UnboundedSender<Formation>>,
    running: Option<RunningPass>,
    next_pass_at: Instant,
    /// Where the wide searches of the next pass begin, and of the one after it.
    wide_from: [usize; 2],
    has_warned_of_panic: bool,
    has_warned_of_slow_pass: bool,
    next_warning_at: Instant,
    used_at: Instant,
}

struct RunningPass {
    pass: Arc<Pass>,
    /// The id of each of its entries.
    ids: Vec<Arc<str>>,
    survey: Survey,
    started_at: Instant,
    /// The same in Unix time.
    started_at_ms: u64,
    ticks: u32,
    /// Why tickets are refused, once its rule is stuck.
    refusal: Option<String>,
}

impl Hosted for Matchmaker {
    type Saved = ();
    type Event = ();

    const REBALANCE: bool = false;

    fn calls(calls: &mut Calls<Self>) {
        calls
            .on::<Reserve>("reserve")
            .on::<Cancel>("cancel")
            .on::<Answer>("answer")
            .on::<Enqueue>("ticket");
    }

    fn begin(here: Here<Self>, _: Option<()>) -> Self {
        let kind = here.0.cell.kind.match_kind();
        let uses_servers = here.0.cell.kind.name.ends_with(SERVER_POOLS);
        Self {
            join_lock: Rc::default(),
            queue: Rc::new(RefCell::new(Queue::new(&kind))),
            capacity: Capacity::new(&kind, here.id(), uses_servers),
            contest: Contest::new(&kind, here.id()),
            stats: StatsPublisher::new(&kind, here.id()),
            matches: ActorRouter::new(kind).timeout(TICKET_TIMEOUT),
            here,
            formations: None,
            running: None,
            next_pass_at: Instant::now(),
            wide_from: [0; 2],
            has_warned_of_panic: false,
            has_warned_of_slow_pass: false,
            next_warning_at: Instant::now(),
            used_at: Instant::now(),
        }
    }

    fn save(&self) {}
}

impl Actor for Matchmaker {
    type Context = Context<Self>;

    fn started(&mut self, ctx: &mut Context<Self>) {
        let (sender, receiver) = mpsc::unbounded();
        self.formations = Some(sender);
        let formations = Rc::new(Formations::new(
            self.here.clone(),
            self.matches.clone(),
            Rc::clone(&self.queue),
        ));
        let running = receiver.map(move |formation| Rc::clone(&formations).run(formation));
        ctx.add_stream(running.buffer_unordered(usize::MAX));
        self.tick(ctx);
    }
}

impl Handler<Reserve> for Matchmaker {
    type Result = ResponseFuture<Option<Reservation>>;

    fn handle(&mut self, request: Reserve, _: &mut Context<Self>) -> Self::Result {
        let Reserve { player, seats } = request;
        let received_at = Instant::now();
        self.used_at = received_at;
        if let Some(in_use) = self
            .queue
            .borrow()
            .criteria(&[])
            .filter(|it| it.seats != seats)
        {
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

    fn handle(&mut self, mut request: Enqueue, ctx: &mut Context<Self>) -> Self::Result {
        self.used_at = Instant::now();
        let kind = Arc::clone(&self.matches.kind);
        request.credit_transit(kind.services.store.now());
        if !self.queue.borrow().contains(&request.id) {
            if let Some(proposal) = Proposal::of_ticket(&kind, &request.id) {
                return self.resume(proposal, request, ctx);
            }
            if let Err(reason) = self.check(&request) {
                return Box::pin(async { Offer::Refused(reason) });
            }
        }
        let offer = self.queue.borrow_mut().submit(self.here.id(), request);
        Box::pin(async { offer.await.unwrap_or(Offer::NotYet) })
    }
}

impl Handler<Answer> for Matchmaker {
    type Result = ResponseFuture<Option<bool>>;

    fn handle(&mut self, answer: Answer, _: &mut Context<Self>) -> Self::Result {
        let Answer {
            ticket,
            player,
            is_ready,
        } = answer;
        let mut queue = self.queue.borrow_mut();
        if is_ready {
            return Box::pin(std::future::ready(Some(queue.accept(&ticket, &player))));
        }
        let kind = Arc::clone(&self.matches.kind);
        if !queue.contains(&ticket) && Proposal::of_ticket(&kind, &ticket).is_some() {
            // The ticket's next submission resumes the proposal, or else the caller settles it.
            return Box::pin(async { None });
        }
        let offer = queue.cancel(&ticket, player);
        let here = self.here.clone();
        Box::pin(async move {
            let offer = offer?;
            if let Offer::Match(_) = offer {
                return Some(false);
            }
            let is_committed = cancellation::commit(&kind, &ticket, &offer).await;
            (is_committed && here.0.cell.can_act()).then_some(true)
        })
    }
}

impl Handler<Cancel> for Matchmaker {
    type Result = ();

    fn handle(&mut self, Cancel { ticket }: Cancel, _: &mut Context<Self>) {
        self.queue.borrow_mut().end(&ticket, Offer::NotYet);
    }
}

/// Handles the end of a formation.
impl StreamHandler<(MatchPlan, Result<(), Failure>)> for Matchmaker {
    fn handle(&mut self, (plan, outcome): (MatchPlan, Result<(), Failure>), _: &mut Context<Self>) {
        if let Err(failure) = &outcome {
            self.capacity.record_failure(&plan, failure);
        }
        let server = plan.server.as_deref().unwrap_or_default();
        match outcome {
            Ok(()) => self.stats.record_match(plan.new_tickets()),
            Err(Failure::PartyLeft | Failure::NoRoom) => {}
            Err(Failure::Rejected(reason)) => {
                self.warn(&format!(
                    "the server {server:?} has rejected one: {}",
                    reason.escape_debug()
                ));
            }
            Err(Failure::TimedOut) => self.warn(&format!(
                "the server {server:?} has not accepted one in time"
            )),
            Err(Failure::Error(error)) => {
                self.contest.record_failure();
                self.warn(&error.to_string());
            }
        }
    }
}

impl Matchmaker {
    fn check(&self, request: &Enqueue) -> Result<(), String> {
        request.check().map_err(|error| error.to_string())?;
        if let Some(reason) = self.running.as_ref().and_then(|it| it.refusal.clone()) {
            return Err(reason);
        }
        match &request.criteria.rule {
            Some(name) if self.capacity.uses_servers() => Err(format!(
                "the rule {name:?} needs a node that hosts the actors of this kind; a queue for game \
                 servers cannot have a rule"
            )),
            Some(name) if self.rule(name).is_none() => Err(format!(
                "the node {} has no matchmaking rule {name:?}; add it in `Hosted::rules`, and \
                 deploy the hosts before the callers",
                self.here.node()
            )),
            Some(_) | None => Ok(()),
        }
    }

    /// Takes a ticket that an earlier matchmaker has proposed to a server. While the server decides,
    /// the ticket is a group of its own, so that its cancellation or replacement withdraws the proposal.
    fn resume(
        &mut self,
        proposal: Proposal,
        request: Enqueue,
        ctx: &mut Context<Self>,
    ) -> ResponseFuture<Offer> {
        let kind = Arc::clone(&self.matches.kind);
        let ticket = Arc::clone(&request.ticket);
        if !proposal.is_pending() || self.check(&request).is_err() {
            return Box::pin(async move { proposal.settle(&kind, &ticket).await });
        }
        let id: Arc<str> = request.id.as_str().into();
        let offer = self.queue.borrow_mut().submit(self.here.id(), request);
        let Some(group) = self.queue.borrow_mut().group(vec![Arc::clone(&id)]) else {
            return Box::pin(async move { proposal.settle(&kind, &ticket).await });
        };
        group.is_placing.set(true);
        self.capacity.reserve(&proposal.plan, &group);
        let queue = Rc::clone(&self.queue);
        ctx.spawn(fut::wrap_future(async move {
            if let Ok(accepted) = proposal.resume(&kind, &group).await {
                queue.borrow_mut().end(&id, accepted.offer_for(&ticket));
            }
            queue.borrow_mut().release(&group, false);
        }));
        Box::pin(async { offer.await.unwrap_or(Offer::NotYet) })
    }

    fn rule(&self, name: &str) -> Option<Arc<Rule>> {
        self.here.data::<Rules>()?.get(name)
    }

    fn tick(&mut self, ctx: &mut Context<Self>) {
        self.capacity.refresh();
        if self.queue.borrow().is_empty() {
            self.contest.set_short(false);
        }
        self.advance_contest();
        if self.here.0.cell.is_moving() {
            self.queue.borrow_mut().end_unplaced(&Offer::NotYet);
        } else if self.running.is_some() {
            // The matchmaker must not end now: each successor would add a stuck thread.
            self.supervise_pass();
        } else if self.queue.borrow().is_empty() && self.used_at.elapsed() > IDLE_TIMEOUT {
            return ctx.stop();
        } else if Instant::now() >= self.next_pass_at && !self.contest.has_bids() {
            self.start_pass(ctx);
        }
        ctx.run_later(TICK_INTERVAL, Self::tick);
    }

    fn start_pass(&mut self, ctx: &mut Context<Self>) {
        let now = Instant::now();
        let mut queue = self.queue.borrow_mut();
        queue.check_callers(now);
        self.stats.publish(queue.parties(now));
        let (ids, entries): (Vec<_>, Vec<_>) = queue.entries(now).unzip();
        let Some(criteria) = queue.criteria(&[]).filter(|_| !ids.is_empty()).cloned() else {
            return;
        };
        drop(queue);
        let reserved = self.contest.reserved_by_rivals();
        let (survey, sites, vacancies) = self.capacity.survey(&criteria, reserved);
        let kind = &self.matches.kind;
        let pass = Arc::new(Pass {
            rule: criteria.rule.as_ref().and_then(|name| self.rule(name)),
            criteria,
            entries,
            vacancies,
            sites,
            wide_from: self.wide_from[0],
            stop: Arc::new(AtomicBool::new(false)),
        });
        let is_inline = kind.services.threads.is_simulated()
            || pass.rule.is_none() && ids.len() <= MAX_INLINE_TICKETS;
        self.running = Some(RunningPass {
            pass: Arc::clone(&pass),
            ids,
            survey,
            started_at: now,
            started_at_ms: kind.services.store.now().0,
            ticks: 0,
            refusal: None,
        });
        if is_inline {
            return self.finish_pass(pass.run());
        }
        let (sender, outcome) = oneshot::channel();
        let thread = std::thread::Builder::new().name("headcount-pass".to_owned());
        if let Err(error) = thread.spawn(move || drop(sender.send(pass.run()))) {
            let reason = format!("the matchmaker cannot start a thread: {error}");
            self.queue
                .borrow_mut()
                .end_unplaced(&Offer::Refused(reason));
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
                running.refusal = Some(reason.clone());
            }
            self.queue
                .borrow_mut()
                .end_unplaced(&Offer::Refused(reason));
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
            self.queue
                .borrow_mut()
                .end(&running.ids[entry], Offer::Refused(reason));
        }
        let pass = Arc::clone(&running.pass);
        for (at, placed) in outcome.backfills {
            let plan = running
                .survey
                .plan_backfill(&pass, at, running.ticket(placed));
            self.begin_formation(running.ids_of(&[placed]), plan);
        }
        let matches = outcome.matches.iter().zip(outcome.sites);
        let bids = matches
            .map(|(members, site)| running.bid(members, site))
            .collect();
        if let Some(entry) = outcome.without_site.map(|at| &pass.entries[at])
            && entry.waited >= NO_ROOM_WARNING_AFTER
        {
            let wanted = pass
                .criteria
                .compared()
                .map(|name| format!(" and {name:?} = {}", entry.ticket.attributes[name]));
            self.warn(&format!(
                "no host or server has room{}; add one",
                wanted.collect::<Vec<_>>().concat()
            ));
        }
        // Passes alternate between the oldest tickets and the others in turn.
        let until = outcome.wide_until.unwrap_or(0);
        self.wide_from = match self.wide_from {
            [0, _] if until == 0 => [0, 0],
            [0, next] => [next.max(until), 0],
            _ => [0, until],
        };
        let took = running.started_at.elapsed();
        let pause = (took * PAUSE_FACTOR).clamp(MIN_PAUSE, MAX_PAUSE);
        self.next_pass_at = Instant::now() + pause;
        let ticks = (took + pause).div_duration_f32(TICK_INTERVAL).ceil() as u32;
        self.contest.set_short(outcome.without_site.is_some());
        self.contest.enter(bids, TICK_INTERVAL * ticks);
        self.advance_contest();
    }

    fn advance_contest(&mut self) {
        for Bid { ids, plan, .. } in self.contest.poll_winners() {
            self.begin_formation(ids, plan);
        }
        self.contest
            .publish(self.capacity.shared_reservations().iter());
    }

    /// Does nothing if one of the tickets has left since the pass began.
    fn begin_formation(&mut self, ids: Vec<Arc<str>>, plan: MatchPlan) {
        if let Some(formations) = &self.formations
            && let Some(group) = self.queue.borrow_mut().group(ids)
        {
            self.capacity.reserve(&plan, &group);
            drop(formations.unbounded_send(Formation { group, plan }));
        }
    }

    fn warn(&mut self, cause: &str) {
        if Instant::now() >= self.next_warning_at {
            self.next_warning_at = Instant::now() + WARNING_INTERVAL;
            tracing::warn!(node = %self.here.node(), "players keep waiting for matches in the pool {:?} of kind {:?}, \
                because {cause}", self.here.id(), self.matches.kind.display_name());
        }
    }
}

impl RunningPass {
    fn bid(&mut self, members: &[Placed], site: usize) -> Bid {
        let tickets: Vec<_> = members.iter().map(|it| self.ticket(*it)).collect();
        let waited = tickets.iter().map(|it| it.waited).max().unwrap_or_default();
        let since = Duration::from_millis(self.started_at_ms).saturating_sub(waited);
        let (plan, spare_room) = self.survey.plan_match(&self.pass, site, tickets);
        Bid {
            ids: self.ids_of(members),
            plan,
            since_ms: since.as_millis() as u64,
            spare_room,
        }
    }

    fn ticket(&self, (entry, team): Placed) -> Ticket {
        let entry = &self.pass.entries[entry];
        let mut ticket = Ticket::clone(&entry.ticket).waited(entry.waited);
        ticket.team = team;
        ticket
    }

    fn ids_of(&self, members: &[Placed]) -> Vec<Arc<str>> {
        members
            .iter()
            .map(|(entry, _)| Arc::clone(&self.ids[*entry]))
            .collect()
    }
}

impl Drop for RunningPass {
    fn drop(&mut self) {
        self.pass.stop.store(true, Ordering::Relaxed);
    }
}
