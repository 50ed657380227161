//! Matchmaker: the hosted actor that creates the matches of one pool.
//!
//! Joins are handled one at a time, so two players who join concurrently end up in the same match.
//! A *ticket* is a party's request for a match, and an *offer* is the reply that names the match. A
//! ticket waits as a pending request and therefore receives at most one offer. The matchmaker
//! stores an offer before it replies, so if the reply is lost, the resubmitted ticket gets the same
//! match, even after the matchmaker fails over.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use actix::prelude::*;
use futures::StreamExt as _;
use futures::channel::mpsc;
use headcount_cluster::NodeId;
use headcount_presence::Presence as _;
use serde::{Deserialize, Serialize};
use tokio::sync::{Mutex, oneshot};
use tokio::time::Instant;

use super::Found;
use super::grouping::{Party, find_groups};
use crate::game::actors::router::ActorRouter;
use crate::game::actors::seat_assignment::Seating;
use crate::game::actors::wire::{ActorCall, SeatCall};
use crate::game::actors::{ActorError, Calls, Here, Hosted};
use crate::game::lease::expect_ready;

const TICK_INTERVAL: Duration = Duration::from_millis(100);

/// How long a ticket waits before its node must resubmit it. Also the timeout for creating a match
/// and for a join's turn.
const TICKET_TIMEOUT: Duration = Duration::from_secs(5);

/// The timeout for reserving a seat in a match. Other joins are blocked in the meantime.
const RESERVE_TIMEOUT: Duration = Duration::from_secs(1);

/// How long an idle matchmaker lives, and how long an offer is stored.
const IDLE_TIMEOUT: Duration = Duration::from_mins(1);

/// The maximum number of matches that are created concurrently.
const MAX_CONCURRENT_CREATES: usize = 1000;

pub(in crate::game::actors) struct Matchmaker {
    here: Here<Self>,
    matches: ActorRouter,
    /// Serializes joins without blocking tickets.
    join_lock: Rc<Mutex<()>>,
    waiting: BTreeMap<String, PendingTicket>,
    /// The ticket of each player.
    tickets: BTreeMap<String, String>,
    /// Groups whose match has yet to be created.
    grouped: Option<mpsc::UnboundedSender<Group>>,
    used_at: Instant,
}

/// Requests a seat. The reply is the id of a match that has reserved one for the player.
#[derive(Message, Serialize, Deserialize)]
#[rtype(result = "Option<String>")]
pub(super) struct Reserve {
    pub(super) player: String,
    pub(super) seats: usize,
}

#[derive(Clone, Message, Serialize, Deserialize)]
#[rtype(result = "Offer")]
pub(super) struct Ticket {
    pub(super) id: String,
    pub(super) node: NodeId,
    pub(super) players: Vec<String>,
    pub(super) seats: usize,
    pub(super) rating: i32,
    pub(super) widening: (u32, u32),
    pub(super) waited: Duration,
}

#[derive(Clone, Serialize, Deserialize)]
pub(super) enum Offer {
    Match(Found),
    NotYet,
    Replaced,
}

#[derive(Message, Serialize, Deserialize)]
#[rtype(result = "()")]
pub(super) struct Cancel {
    pub(super) ticket: String,
}

struct PendingTicket {
    ticket: Ticket,
    queued_at: Instant,
    reply: oneshot::Sender<Offer>,
    is_grouped: bool,
}

struct Group {
    tickets: Vec<String>,
    players: Vec<String>,
    /// The id of the group's match, once it has been created.
    id: Option<String>,
}

impl Hosted for Matchmaker {
    type Saved = ();
    type Event = ();

    const REBALANCE: bool = false;

    fn calls(calls: &mut Calls<Self>) {
        calls
            .on::<Reserve>("reserve")
            .on::<Ticket>("ticket")
            .on::<Cancel>("cancel");
    }

    fn begin(here: Here<Self>, _: Option<()>) -> Self {
        let matches = ActorRouter::new(here.0.cell.kind.match_kind()).timeout(TICKET_TIMEOUT);
        let (join_lock, waiting, tickets) = Default::default();
        Self {
            here,
            matches,
            join_lock,
            waiting,
            tickets,
            grouped: None,
            used_at: Instant::now(),
        }
    }

    fn save(&self) {}
}

impl Actor for Matchmaker {
    type Context = Context<Self>;

    fn started(&mut self, ctx: &mut Context<Self>) {
        let ((grouped, groups), matches, here) =
            (mpsc::unbounded(), self.matches.clone(), self.here.clone());
        self.grouped = Some(grouped);
        let create = move |group: Group| {
            let (matches, seating) = (
                matches.clone(),
                Seating::for_match(here.id(), group.players.len(), &group.players, true),
            );
            async move {
                Group {
                    id: create_match(&matches, seating).await,
                    ..group
                }
            }
        };
        ctx.add_stream(groups.map(create).buffer_unordered(MAX_CONCURRENT_CREATES));
        self.tick(ctx);
    }
}

impl Handler<Reserve> for Matchmaker {
    type Result = ResponseFuture<Option<String>>;

    fn handle(
        &mut self,
        Reserve { player, seats }: Reserve,
        _: &mut Context<Self>,
    ) -> Self::Result {
        self.used_at = Instant::now();
        let (join_lock, matches, here, received_at) = (
            Rc::clone(&self.join_lock),
            self.matches.clone(),
            self.here.clone(),
            self.used_at,
        );
        Box::pin(async move {
            let _guard = join_lock.lock().await;
            // A player who is still waiting will retry.
            if received_at.elapsed() > TICKET_TIMEOUT || !here.0.cell.can_act() {
                return None;
            }
            match reserve(&matches, here.id(), &player).await {
                Some(id) => Some(id),
                None => {
                    create_match(
                        &matches,
                        Seating::for_match(here.id(), seats, &[player], false),
                    )
                    .await
                }
            }
        })
    }
}

impl Handler<Ticket> for Matchmaker {
    type Result = ResponseFuture<Offer>;

    fn handle(&mut self, ticket: Ticket, _: &mut Context<Self>) -> Self::Result {
        self.used_at = Instant::now();
        let (reply, offer) = oneshot::channel();
        let is_grouped = self
            .remove(&ticket.id)
            .is_some_and(|earlier| earlier.is_grouped);
        let conflicts: Vec<String> = ticket
            .players
            .iter()
            .filter_map(|player| self.tickets.get(player).cloned())
            .collect();
        if let Some(found) = self.stored_offer(&ticket.id) {
            drop(reply.send(Offer::Match(found)));
        } else if conflicts
            .iter()
            .any(|other| self.waiting[other].waited() < ticket.waited)
        {
            drop(reply.send(Offer::Replaced));
        } else {
            self.send_offer(&conflicts, &Offer::Replaced);
            self.tickets.extend(
                ticket
                    .players
                    .iter()
                    .map(|player| (player.clone(), ticket.id.clone())),
            );
            self.waiting.insert(
                ticket.id.clone(),
                PendingTicket {
                    ticket,
                    queued_at: self.used_at,
                    reply,
                    is_grouped,
                },
            );
        }
        Box::pin(async { offer.await.unwrap_or(Offer::NotYet) })
    }
}

impl Handler<Cancel> for Matchmaker {
    type Result = ();

    fn handle(&mut self, Cancel { ticket }: Cancel, _: &mut Context<Self>) {
        self.remove(&ticket);
    }
}

/// Handles the result of creating a group's match.
impl StreamHandler<Group> for Matchmaker {
    fn handle(
        &mut self,
        Group {
            tickets,
            players,
            id,
        }: Group,
        _: &mut Context<Self>,
    ) {
        // If a party has left in the meantime, nobody is offered the match. It stays empty and ends
        // by itself.
        let Some(id) = id.filter(|_| {
            tickets
                .iter()
                .all(|ticket| self.waiting.contains_key(ticket))
        }) else {
            return self.send_offer(&tickets, &Offer::NotYet);
        };
        let (found, kind) = (Found { id, players }, &self.matches.kind);
        let json = serde_json::to_vec(&found).expect("strings always serialize to JSON");
        for ticket in &tickets {
            drop(expect_ready(kind.services.presence.setex(
                kind.key("offer", ticket),
                &json,
                IDLE_TIMEOUT.as_secs() as i64,
            )));
        }
        self.send_offer(&tickets, &Offer::Match(found));
    }
}

impl Matchmaker {
    fn tick(&mut self, ctx: &mut Context<Self>) {
        if self.waiting.is_empty() && self.used_at.elapsed() > IDLE_TIMEOUT {
            return ctx.stop();
        }
        self.return_stale_tickets();
        let mut free: Vec<&mut PendingTicket> = self
            .waiting
            .values_mut()
            .filter(|waiting| !waiting.is_grouped)
            .collect();
        let parties: Vec<Party> = free.iter().map(|waiting| waiting.party()).collect();
        for members in find_groups(&parties) {
            let mut group = Group {
                tickets: Vec::new(),
                players: Vec::new(),
                id: None,
            };
            for at in members {
                free[at].is_grouped = true;
                group.tickets.push(free[at].ticket.id.clone());
                group.players.extend_from_slice(&free[at].ticket.players);
            }
            drop(
                self.grouped
                    .as_ref()
                    .map(|grouped| grouped.unbounded_send(group)),
            );
        }
        ctx.run_later(TICK_INTERVAL, Self::tick);
    }

    /// Returns the ungrouped tickets that have timed out or come from unreachable nodes, or all of
    /// them if the matchmaker is moving. Their nodes resubmit them.
    fn return_stale_tickets(&mut self) {
        let (services, is_moving, mut linked) = (
            &self.matches.kind.services,
            self.here.0.cell.is_moving(),
            BTreeMap::new(),
        );
        let is_linked = |node: &&NodeId| {
            **node == services.me
                || services
                    .presence
                    .shared()
                    .read(|state, _| state.is_linked(node))
                    == Some(true)
        };
        let mut stale = Vec::new();
        for PendingTicket {
            ticket, queued_at, ..
        } in self.waiting.values().filter(|waiting| !waiting.is_grouped)
        {
            if is_moving
                || queued_at.elapsed() > TICKET_TIMEOUT
                || !*linked.entry(&ticket.node).or_insert_with_key(is_linked)
            {
                stale.push(ticket.id.clone());
            }
        }
        self.send_offer(&stale, &Offer::NotYet);
    }

    fn stored_offer(&self, ticket: &str) -> Option<Found> {
        let kind = &self.matches.kind;
        serde_json::from_slice(
            &expect_ready(kind.services.presence.get(kind.key("offer", ticket))).ok()??,
        )
        .ok()
    }

    fn send_offer(&mut self, tickets: &[String], offer: &Offer) {
        for waiting in tickets.iter().filter_map(|ticket| self.remove(ticket)) {
            drop(waiting.reply.send(offer.clone()));
        }
    }

    fn remove(&mut self, ticket: &str) -> Option<PendingTicket> {
        let waiting = self.waiting.remove(ticket)?;
        waiting
            .ticket
            .players
            .iter()
            .for_each(|player| drop(self.tickets.remove(player)));
        Some(waiting)
    }
}

impl PendingTicket {
    fn waited(&self) -> Duration {
        self.ticket.waited.saturating_add(self.queued_at.elapsed())
    }

    fn party(&self) -> Party {
        let Ticket {
            seats,
            rating,
            widening: (at_first, each_second),
            ..
        } = self.ticket;
        let tolerance = f64::from(at_first) + f64::from(each_second) * self.waited().as_secs_f64();
        Party {
            seats,
            size: self.ticket.players.len(),
            rating,
            tolerance: tolerance as u32,
        }
    }
}

/// Reserves a seat in the fullest open match on a reachable host.
async fn reserve(matches: &ActorRouter, pool: &str, player: &str) -> Option<String> {
    let (kind, matches) = (&matches.kind, matches.timeout(RESERVE_TIMEOUT));
    let (mut open, mut hosts) = (kind.listed_matches("open", pool), kind.hosts());
    open.sort();
    for (_, id) in open {
        let host = kind.claim(&id).ok()?.map(|claim| claim.node);
        if host.as_ref().is_none_or(|host| hosts.contains(host)) {
            match matches
                .call(&id, ActorCall::Seat(SeatCall::Reserve, player), &[])
                .await
            {
                Ok(_) => return Some(id),
                Err(ActorError::NoSuchActor { .. }) => kind.update_listing(pool, &id, None),
                Err(ActorError::NoSeat { .. }) => {}
                Err(_) => hosts.retain(|other| Some(other) != host.as_ref()),
            }
        }
    }
    None
}

async fn create_match(matches: &ActorRouter, seating: Seating) -> Option<String> {
    let id = matches.kind.services.unique_token();
    matches
        .call(&id, ActorCall::Create, &seating.encode())
        .await
        .ok()
        .map(|_| id)
}
