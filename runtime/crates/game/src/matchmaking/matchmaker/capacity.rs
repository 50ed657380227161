//! Capacity: where a matchmaker can put new matches and further players.
//!
//! Hosts and servers publish their room. The matchmaker subtracts the groups that all pools are still
//! placing, so it forms no more than can start, and the rest of the queue stays in order. It stops
//! subtracting a group once its server counts the assignment itself.

use std::collections::{BTreeMap, BinaryHeap};
use std::rc::{Rc, Weak};
use std::sync::Arc;
use std::time::Duration;

use crate::matchmaking::grouping::{Criteria, Pass, Site, Ticket, Vacancy};
use bytes::Bytes;
use headcount_presence::types::reserved_keys::BACKFILL_PREFIX;
use parking_lot::Mutex;
use serde_json::Value;
use tokio::time::Instant;
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use super::destination::{Destination, Tally};
use super::formation::{Failure, MatchPlan, OpenMatch};
use super::queue::Group;
use crate::actors::placement::host_status::Hosts;
use crate::actors::placement::kind::ActorKind;
use crate::actors::seats::seat_assignment::Seating;
use crate::matchmaking::servers::{MatchRecord, OfferGroup, OfferIndex, ServerOffer};

/// How long a server or a running match is passed over after it has rejected a group, and after it
/// has failed to answer.
const REJECTION_BACKOFF: Duration = Duration::from_secs(1);
const SILENCE_BACKOFF: Duration = Duration::from_secs(10);

pub(in crate::matchmaking) struct Capacity {
    kind: Arc<ActorKind>,
    pool: String,
    /// `None` if the matches are hosted actors.
    offers: Option<Arc<Mutex<OfferIndex>>>,
    /// By id, the record of each server's match that asks for players, with its seats if this pool
    /// can fill any.
    match_records: BTreeMap<String, (Bytes, Option<Seating>)>,
    /// The groups that are on their way, with their destinations.
    reservations: Vec<(Destination, Weak<Group>)>,
    avoided_until: BTreeMap<Destination, Instant>,
    /// Whether the last survey has found a host without a capacity.
    is_unlimited: bool,
    has_warned_of_attribute: bool,
}

/// The servers and matches behind the sites and vacancies of a pass.
pub(in crate::matchmaking) struct Survey {
    pool: String,
    unavailable: Tally,
    reserved_by_rivals: Tally,
    /// The number of new matches so far.
    planned: usize,
    /// By site.
    groups: Vec<Vec<Arc<OfferGroup>>>,
    /// By site, once it has got a match.
    servers: BTreeMap<usize, BinaryHeap<FreeServer>>,
    /// By vacancy, with the server's address.
    open: Vec<(OpenMatch, Option<String>)>,
}

/// The one with the most room is the greatest.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct FreeServer {
    free: usize,
    /// It differs between pools, so that they rarely choose the same server at once.
    tie_breaker: u64,
    address: String,
}

/// The id, the seats and the server of a match that asks for players.
type Running = (String, Seating, Option<String>);

impl Capacity {
    pub(in crate::matchmaking) fn new(
        kind: &Arc<ActorKind>,
        pool: &str,
        uses_servers: bool,
    ) -> Self {
        Self {
            kind: Arc::clone(kind),
            pool: pool.to_owned(),
            offers: uses_servers.then(|| OfferIndex::of(kind)),
            match_records: BTreeMap::new(),
            reservations: Vec::new(),
            avoided_until: BTreeMap::new(),
            is_unlimited: false,
            has_warned_of_attribute: false,
        }
    }

    pub(super) fn uses_servers(&self) -> bool {
        self.offers.is_some()
    }

    /// Catches up with the servers' offers, and with the groups that have arrived or failed.
    pub(in crate::matchmaking) fn refresh(&mut self) {
        self.reservations
            .retain(|(_, group)| group.upgrade().is_some_and(|it| !it.is_counted.get()));
        if let Some(offers) = &self.offers {
            offers.lock().refresh();
        }
    }

    /// Reads the room that a pass can use. The fullest vacancy is first.
    pub(super) fn survey(
        &mut self,
        criteria: &Criteria,
        reserved_by_rivals: Tally,
    ) -> (Survey, Vec<Site>, Vec<Vacancy>) {
        let unavailable = self.unavailable(&reserved_by_rivals);
        let (sites, groups, mut running) = if let Some(offers) = self.offers.clone() {
            let offers = offers.lock();
            let groups = offers.groups(&self.kind);
            self.check_attribute_names(&groups, criteria);
            let mut asking = offers.with_backfill(&self.kind);
            if groups.iter().any(|it| it.free > 0) {
                asking.retain(|it| !it.is_draining);
            }
            let (sites, groups) = self.server_sites(&offers, groups, &unavailable, criteria);
            (sites, groups, self.matches_on_servers(&asking))
        } else {
            let hosts = Hosts::read(&self.kind);
            self.is_unlimited = hosts.room() == usize::MAX;
            let site = Site {
                attributes: Value::Null,
                free: hosts
                    .room()
                    .saturating_sub(unavailable.get(&Destination::AnyHost)),
            };
            (vec![site], vec![Vec::new()], self.hosted_matches(&hosts))
        };
        running.retain(|(id, ..)| unavailable.get(&Destination::Match(id.clone())) == 0);
        running.sort_by_cached_key(|(id, seating, _)| (seating.backfill_seats(), id.clone()));
        running.dedup_by(|a, b| a.0 == b.0);
        let vacancy = |(id, seating, server): Running| {
            let seated = seating.players();
            Some((
                (OpenMatch { id, seated }, server),
                seating.vacancy(criteria)?,
            ))
        };
        let (open, vacancies) = running.into_iter().filter_map(vacancy).unzip();
        let pool = self.pool.clone();
        (
            Survey {
                pool,
                unavailable,
                reserved_by_rivals,
                planned: 0,
                groups,
                servers: BTreeMap::new(),
                open,
            },
            sites,
            vacancies,
        )
    }

    /// The room that is offered, but that a pass must not use.
    fn unavailable(&mut self, reserved_by_rivals: &Tally) -> Tally {
        self.avoided_until
            .retain(|_, until| *until > Instant::now());
        let mut unavailable = reserved_by_rivals.clone();
        for (destination, _) in &self.reservations {
            unavailable.add(destination.clone(), 1);
        }
        for destination in self.avoided_until.keys() {
            unavailable.add(destination.clone(), usize::MAX);
        }
        unavailable
    }

    /// Merges the groups of servers whose compared attributes are the same.
    fn server_sites(
        &self,
        offers: &OfferIndex,
        groups: Vec<Arc<OfferGroup>>,
        unavailable: &Tally,
        criteria: &Criteria,
    ) -> (Vec<Site>, Vec<Vec<Arc<OfferGroup>>>) {
        let key = |attributes: &Value| -> Vec<String> {
            criteria
                .compared()
                .map(|name| attributes[name].to_string())
                .collect()
        };
        let mut sites: BTreeMap<_, (u128, Vec<_>)> = BTreeMap::new();
        for group in groups {
            let (free, groups) = sites.entry(key(&group.attributes)).or_default();
            *free += group.free;
            groups.push(group);
        }
        for (destination, count) in unavailable.iter() {
            if let Destination::Server(address) = destination
                && let Some(offer) = offers.get(&self.kind, address)
                && let Some((free, _)) = sites.get_mut(&key(&offer.attributes))
            {
                *free = free.saturating_sub(offer.free.min(count) as u128);
            }
        }
        let sites = sites.into_values().map(|(free, groups)| {
            let site = Site {
                attributes: groups[0].attributes.clone(),
                free: free.try_into().unwrap_or(usize::MAX),
            };
            (site, groups)
        });
        sites.unzip()
    }

    /// Warns of what looks like a misspelling, such as `region` for `regions`.
    fn check_attribute_names(&mut self, groups: &[Arc<OfferGroup>], criteria: &Criteria) {
        for group in groups {
            let attributes = &group.attributes;
            if !self.has_warned_of_attribute
                && let Some(missing) = criteria.compared().find(|name| attributes[name].is_null())
                && let Some(address) = group.servers.keys().next()
                && let Some(fields) = attributes.as_object()
                && let Some(unused) = fields
                    .keys()
                    .find(|it| criteria.compared().all(|name| name != *it))
            {
                self.has_warned_of_attribute = true;
                tracing::warn!(node = %self.kind.services.me, "a server has an attribute that its pool does not compare: \
                    {address:?} has {unused:?}, but gets the matches of {:?} with any {missing:?}; if they mean the \
                    same, use one name", self.pool);
            }
        }
    }

    /// Parses only the records that have changed since the last pass.
    fn matches_on_servers(&mut self, offers: &[Arc<ServerOffer>]) -> Vec<Running> {
        let mut known = std::mem::take(&mut self.match_records);
        let mut running = Vec::new();
        for offer in offers {
            for id in &offer.backfill {
                let Some(json) = MatchRecord::json(&self.kind, id) else {
                    continue;
                };
                let seating = match known.remove(id) {
                    Some((earlier, seating)) if earlier == json => seating,
                    _ => self.fillable_seats(&json),
                };
                if let Some(seating) = seating.clone() {
                    running.push((id.clone(), seating, Some(offer.address.clone())));
                }
                self.match_records.insert(id.clone(), (json, seating));
            }
        }
        running
    }

    fn fillable_seats(&self, record: &[u8]) -> Option<Seating> {
        let MatchRecord { seating, .. } = serde_json::from_slice(record).ok()?;
        (seating.pool.as_ref() == Some(&self.pool) && seating.backfill_seats() > 0)
            .then_some(seating)
    }

    fn hosted_matches(&self, hosts: &Hosts) -> Vec<Running> {
        let hosts = hosts.for_new_players();
        let running = |(_, id): (usize, String)| {
            let claim = self
                .kind
                .claim(&id)
                .ok()?
                .filter(|it| hosts.contains(&it.node))?;
            Some((id, self.kind.stored_seating(&claim)?, None))
        };
        let listed = self.kind.listed_matches(BACKFILL_PREFIX, &self.pool);
        listed.into_iter().filter_map(running).collect()
    }

    /// The reserved room that other pools need to know of.
    pub(super) fn shared_reservations(&self) -> Tally {
        let mut shared = Tally::default();
        for (destination, _) in &self.reservations {
            let is_shared = match destination {
                Destination::AnyHost => !self.is_unlimited,
                Destination::Server(_) => true,
                Destination::Match(_) => false,
            };
            if is_shared {
                shared.add(destination.clone(), 1);
            }
        }
        shared
    }

    /// Reserves room until the group is dropped, or its server counts it.
    pub(super) fn reserve(&mut self, plan: &MatchPlan, group: &Rc<Group>) {
        self.reservations
            .push((Destination::of(plan), Rc::downgrade(group)));
    }

    /// Passes over a destination for a while, if it has caused the failure.
    pub(super) fn record_failure(&mut self, plan: &MatchPlan, failure: &Failure) {
        let destination = Destination::of(plan);
        let backoff = match failure {
            Failure::PartyLeft | Failure::NoRoom => return,
            Failure::Rejected(_) => REJECTION_BACKOFF,
            Failure::TimedOut | Failure::Error(_) => SILENCE_BACKOFF,
        };
        if destination != Destination::AnyHost {
            self.avoided_until
                .insert(destination, Instant::now() + backoff);
        }
    }
}

impl Survey {
    /// Also returns how much room this pool then leaves to the others at the match's destination.
    pub(super) fn plan_match(
        &mut self,
        pass: &Pass,
        site: usize,
        tickets: Vec<Ticket>,
    ) -> (MatchPlan, usize) {
        self.planned += 1;
        let planned = self.planned;
        let (server, free) = match self.servers_of(site).peek_mut() {
            Some(mut server) => {
                server.free = server.free.saturating_sub(1);
                (Some(server.address.clone()), server.free)
            }
            None => (None, pass.sites[site].free.saturating_sub(planned)),
        };
        let plan = MatchPlan {
            pool: self.pool.clone(),
            criteria: pass.criteria.clone(),
            attributes: pass
                .criteria
                .choose_attributes(&tickets, &pass.sites[site].attributes),
            tickets,
            backfill: None,
            server,
        };
        let reserved = self.reserved_by_rivals.get(&Destination::of(&plan));
        (plan, free.saturating_add(reserved))
    }

    fn servers_of(&mut self, site: usize) -> &mut BinaryHeap<FreeServer> {
        self.servers.entry(site).or_insert_with(|| {
            let seed = xxh3_64(self.pool.as_bytes());
            let offered = self.groups[site].iter().flat_map(|it| &it.servers);
            let servers = offered.map(|(address, free)| {
                let destination = Destination::Server(address.clone());
                FreeServer {
                    free: free.saturating_sub(self.unavailable.get(&destination)),
                    tie_breaker: xxh3_64_with_seed(address.as_bytes(), seed),
                    address: address.clone(),
                }
            });
            servers.collect()
        })
    }

    pub(super) fn plan_backfill(&self, pass: &Pass, vacancy: usize, ticket: Ticket) -> MatchPlan {
        let (open, server) = self.open[vacancy].clone();
        let Vacancy {
            tickets,
            attributes,
            ..
        } = &pass.vacancies[vacancy];
        MatchPlan {
            pool: self.pool.clone(),
            criteria: pass.criteria.clone(),
            attributes: attributes.clone(),
            tickets: tickets.iter().cloned().chain([ticket]).collect(),
            backfill: Some(open),
            server,
        }
    }
}
