//! Capacity: where a matchmaker can put new matches and further players.
//!
//! Hosts and servers publish their room. The matchmaker subtracts the groups that it is still
//! placing, so it forms no more than can start, and the rest of the queue stays in order. Other
//! pools may take the same room first, in which case the placement fails.

use std::collections::{BTreeMap, BinaryHeap};
use std::sync::Arc;
use std::time::Duration;

use headcount_grouping::{Criteria, Pass, Site, Ticket, Vacancy};
use serde_json::Value;
use tokio::time::Instant;
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use super::formation::{Failure, MatchPlan, OpenMatch};
use super::servers::{MatchRecord, ServerOffer};
use crate::actors::host_status::Hosts;
use crate::actors::kind::ActorKind;
use crate::actors::seat_assignment::Seating;

/// How long a server or a running match is passed over after it has rejected a group, and after it
/// has failed to answer.
const REJECTION_BACKOFF: Duration = Duration::from_secs(1);
const SILENCE_BACKOFF: Duration = Duration::from_secs(10);

pub(super) struct Capacity {
    kind: Arc<ActorKind>,
    pool: String,
    pub(super) uses_servers: bool,
    /// The number of groups on their way to each destination.
    reserved: BTreeMap<Destination, usize>,
    avoided_until: BTreeMap<Destination, Instant>,
    has_warned_of_attribute: bool,
}

#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Destination {
    AnyHost,
    Server(String),
    Match(String),
}

/// The servers and matches behind the sites and vacancies of a pass.
pub(super) struct Survey {
    pool: String,
    /// By site.
    servers: Vec<BinaryHeap<FreeServer>>,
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
    pub(super) fn new(kind: &Arc<ActorKind>, pool: &str, uses_servers: bool) -> Self {
        Self {
            kind: Arc::clone(kind),
            pool: pool.to_owned(),
            uses_servers,
            reserved: BTreeMap::new(),
            avoided_until: BTreeMap::new(),
            has_warned_of_attribute: false,
        }
    }

    /// Reads the room that a pass can use. The fullest vacancy is first.
    pub(super) fn survey(&mut self, criteria: &Criteria) -> (Survey, Vec<Site>, Vec<Vacancy>) {
        self.avoided_until
            .retain(|_, until| *until > Instant::now());
        let (sites, servers, mut running) = if self.uses_servers {
            let offers = ServerOffer::all(&self.kind);
            self.check_attribute_names(&offers, criteria);
            let (sites, servers) = self.server_sites(&offers, criteria).unzip();
            (sites, servers, self.matches_on_servers(offers))
        } else {
            let hosts = Hosts::read(&self.kind);
            let site = Site {
                attributes: Value::Null,
                free: self.unreserved(&Destination::AnyHost, hosts.room()),
            };
            (
                vec![site],
                vec![BinaryHeap::new()],
                self.hosted_matches(&hosts),
            )
        };
        running.retain(|(id, ..)| self.unreserved(&Destination::Match(id.clone()), 1) > 0);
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
                servers,
                open,
            },
            sites,
            vacancies,
        )
    }

    fn unreserved(&self, destination: &Destination, free: usize) -> usize {
        if self.avoided_until.contains_key(destination) {
            return 0;
        }
        free.saturating_sub(self.reserved.get(destination).copied().unwrap_or(0))
    }

    /// Groups the servers that have room by their compared attributes.
    fn server_sites(
        &self,
        offers: &[ServerOffer],
        criteria: &Criteria,
    ) -> impl Iterator<Item = (Site, BinaryHeap<FreeServer>)> {
        let mut sites = BTreeMap::new();
        let seed = xxh3_64(self.pool.as_bytes());
        for ServerOffer {
            address,
            attributes,
            free,
            ..
        } in offers
        {
            let free = self.unreserved(&Destination::Server(address.clone()), *free);
            if free > 0 {
                let key: Vec<_> = criteria
                    .compared()
                    .map(|name| attributes[name].to_string())
                    .collect();
                let (site, servers) = sites.entry(key).or_insert_with(|| {
                    (
                        Site {
                            attributes: attributes.clone(),
                            free: 0,
                        },
                        BinaryHeap::new(),
                    )
                });
                site.free = site.free.saturating_add(free);
                let tie_breaker = xxh3_64_with_seed(address.as_bytes(), seed);
                servers.push(FreeServer {
                    free,
                    tie_breaker,
                    address: address.clone(),
                });
            }
        }
        sites.into_values()
    }

    /// Warns of what looks like a misspelling, such as `region` for `regions`.
    fn check_attribute_names(&mut self, offers: &[ServerOffer], criteria: &Criteria) {
        for ServerOffer {
            address,
            attributes,
            ..
        } in offers
        {
            if !self.has_warned_of_attribute
                && let Some(missing) = criteria.compared().find(|name| attributes[name].is_null())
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

    fn matches_on_servers(&self, mut offers: Vec<ServerOffer>) -> Vec<Running> {
        if offers.iter().any(|it| it.free > 0) {
            offers.retain(|it| !it.is_draining);
        }
        let mut running = Vec::new();
        for ServerOffer {
            address, backfill, ..
        } in offers
        {
            running.extend(backfill.into_iter().filter_map(|id| {
                let seating = MatchRecord::read(&self.kind, &id)?.seating;
                (seating.pool.as_ref() == Some(&self.pool))
                    .then(|| (id, seating, Some(address.clone())))
            }));
        }
        running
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
        let listed = self.kind.listed_matches("backfill", &self.pool);
        listed.into_iter().filter_map(running).collect()
    }

    pub(super) fn reserve(&mut self, plan: &MatchPlan) {
        *self.reserved.entry(Destination::of(plan)).or_default() += 1;
    }

    pub(super) fn release(&mut self, plan: &MatchPlan, failure: Option<&Failure>) {
        let destination = Destination::of(plan);
        match self.reserved.get_mut(&destination) {
            Some(count @ 2..) => *count -= 1,
            _ => drop(self.reserved.remove(&destination)),
        }
        let backoff = match failure {
            None | Some(Failure::PartyLeft | Failure::NoRoom) => return,
            Some(Failure::Rejected(_)) => REJECTION_BACKOFF,
            Some(Failure::TimedOut | Failure::Error(_)) => SILENCE_BACKOFF,
        };
        if destination != Destination::AnyHost {
            self.avoided_until
                .insert(destination, Instant::now() + backoff);
        }
    }
}

impl Destination {
    fn of(plan: &MatchPlan) -> Self {
        match (&plan.backfill, &plan.server) {
            (Some(open), _) => Self::Match(open.id.clone()),
            (None, Some(address)) => Self::Server(address.clone()),
            (None, None) => Self::AnyHost,
        }
    }
}

impl Survey {
    pub(super) fn plan_match(
        &mut self,
        pass: &Pass,
        site: usize,
        tickets: Vec<Ticket>,
    ) -> MatchPlan {
        let server = self.servers[site].peek_mut().map(|mut server| {
            server.free -= 1;
            server.address.clone()
        });
        MatchPlan {
            pool: self.pool.clone(),
            criteria: pass.criteria.clone(),
            attributes: pass
                .criteria
                .choose_attributes(&tickets, &pass.sites[site].attributes),
            tickets,
            backfill: None,
            server,
        }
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
