//! Fairness between pools: scarce room goes to the oldest groups of the whole kind.
//!
//! Each matchmaker publishes the room that it has reserved, and whether its pool is short of room.
//! While another pool (a *rival*) is short, the groups of a pass do not start at once. They are
//! published as *bids* until the rival has had time for a pass, and a bid is dropped if older ones
//! need its room. Only a complete group bids, so a ticket that cannot play holds nothing.
//!
//! Safety does not depend on this: a host or server refuses a match for which it has no room.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use headcount_cluster::NodeId;
use headcount_locks::store::Store;
use headcount_presence::types::reserved_keys::{DEMANDS_PREFIX, SHORTAGES_PREFIX};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use super::destination::{Destination, Tally};
use super::formation::MatchPlan;
use crate::actors::json;
use crate::actors::placement::kind::ActorKind;
use crate::matchmaking::hash_cache::HashCache;

/// How long a rival's bids may take to arrive after its pass.
const REPLICATION_MARGIN: Duration = Duration::from_millis(100);

/// The longest wait for the next pass of a slow rival.
const MAX_PASS_INTERVAL: Duration = Duration::from_secs(1);

/// How long a pool lets its rivals go first after one of its matches has failed to start.
const FAILURE_BACKOFF: Duration = Duration::from_secs(1);

/// One pool's part in the contest for its kind's room.
pub(in crate::matchmaking) struct Contest {
    kind: Arc<ActorKind>,
    pool: String,
    /// Those of all pools.
    demands: Arc<Mutex<HashCache<Demand>>>,
    bids: Vec<Bid>,
    closes_at: Instant,
    yields_until: Instant,
    is_short: bool,
    pass_interval: Duration,
    /// Owns what is published.
    session: Store,
    published_demands: BTreeMap<Destination, Demand>,
    published_shortage: Option<Duration>,
}

/// A group that asks for room for a new match.
pub(in crate::matchmaking) struct Bid {
    pub(in crate::matchmaking) ids: Vec<Arc<str>>,
    pub(in crate::matchmaking) plan: MatchPlan,
    /// The Unix time since which its oldest ticket has waited.
    pub(super) since_ms: u64,
    /// How many groups of rivals its destination can take as well.
    pub(super) spare_room: usize,
}

/// What one pool wants of one destination.
#[derive(PartialEq, Eq, Serialize, Deserialize)]
struct Demand {
    node: NodeId,
    pool: String,
    destination: Destination,
    reserved: usize,
    /// The `since_ms` of each bid, sorted.
    bids: Vec<u64>,
}

fn demands_key(kind: &ActorKind) -> String {
    [DEMANDS_PREFIX, &kind.name].concat()
}

/// A hash with the milliseconds between two passes of each pool that is short of room.
fn shortages_key(kind: &ActorKind) -> String {
    [SHORTAGES_PREFIX, &kind.name].concat()
}

impl Contest {
    pub(in crate::matchmaking) fn new(kind: &Arc<ActorKind>, pool: &str) -> Self {
        let services = &kind.services;
        let cache = || Mutex::new(HashCache::new(&services.store, demands_key(kind)));
        Self {
            kind: Arc::clone(kind),
            pool: pool.to_owned(),
            demands: services.shared_instance(&kind.name, cache),
            bids: Vec::new(),
            closes_at: Instant::now(),
            yields_until: Instant::now(),
            is_short: false,
            pass_interval: Duration::ZERO,
            session: services.store.session(),
            published_demands: BTreeMap::new(),
            published_shortage: None,
        }
    }

    pub(super) fn has_bids(&self) -> bool {
        !self.bids.is_empty()
    }

    pub(super) fn reserved_by_rivals(&self) -> Tally {
        let mut reserved = Tally::default();
        for demand in self.demands.lock().records().filter(|it| self.is_rival(it)) {
            reserved.add(demand.destination.clone(), demand.reserved);
        }
        reserved
    }

    /// Sets whether the pool has tickets for which there is no room.
    pub(super) fn set_short(&mut self, is_short: bool) {
        self.is_short = is_short;
    }

    /// Keeps a pool whose matches cannot start from winning the same room again and again.
    pub(super) fn record_failure(&mut self) {
        self.yields_until = Instant::now() + FAILURE_BACKOFF;
    }

    /// Enters the groups of a pass.
    pub(super) fn enter(&mut self, bids: Vec<Bid>, pass_interval: Duration) {
        self.pass_interval = pass_interval.min(MAX_PASS_INTERVAL);
        self.bids = bids;
        if self.bids.is_empty() {
            return;
        }
        let now = Instant::now();
        if now < self.yields_until {
            for bid in &mut self.bids {
                bid.since_ms = u64::MAX;
            }
        }
        self.demands.lock().refresh();
        // A rival whose groups are all bidding is no longer short.
        let is_contested = self.have_room(|_, rival| rival.bids.len()).contains(&false);
        let wait = self
            .slowest_short_rival()
            .or(is_contested.then_some(self.pass_interval));
        self.closes_at = wait.map_or(now, |wait| now + wait + REPLICATION_MARGIN);
    }

    /// Drops the bids that have lost, and returns the others once their wait is over.
    pub(super) fn poll_winners(&mut self) -> Vec<Bid> {
        self.demands.lock().refresh();
        if self.bids.is_empty() {
            return Vec::new();
        }
        let have_room = self.have_room(|bid, rival| {
            let is_older = |since: &u64| (*since, &rival.pool) < (bid.since_ms, &self.pool);
            rival.bids.partition_point(is_older)
        });
        self.is_short |= have_room.contains(&false);
        let mut have_room = have_room.into_iter();
        self.bids.retain(|_| have_room.next() == Some(true));
        if Instant::now() < self.closes_at {
            return Vec::new();
        }
        std::mem::take(&mut self.bids)
    }

    /// Whether each bid has room after the rivals' reservations, and after this many of their bids.
    fn have_room(&self, bids_ahead: impl Fn(&Bid, &Demand) -> usize) -> Vec<bool> {
        let demands = self.demands.lock();
        let mut rivals: BTreeMap<&Destination, Vec<&Demand>> = BTreeMap::new();
        for demand in demands.records().filter(|it| self.is_rival(it)) {
            rivals.entry(&demand.destination).or_default().push(demand);
        }
        let has_room = |bid: &Bid| {
            let destination = Destination::of(&bid.plan);
            let rivals = rivals.get(&destination).into_iter().flatten();
            let ahead = rivals.map(|it| it.reserved.saturating_add(bids_ahead(bid, it)));
            ahead.fold(0, usize::saturating_add) <= bid.spare_room
        };
        self.bids.iter().map(has_room).collect()
    }

    fn is_rival(&self, demand: &Demand) -> bool {
        demand.pool != self.pool && self.kind.is_linked(&demand.node)
    }

    /// The longest time between two passes of a rival that is short of room.
    fn slowest_short_rival(&self) -> Option<Duration> {
        let shortages = self.session.hgetall(shortages_key(&self.kind)).ok()?;
        let rivals = shortages.iter().filter(|(pool, _)| *pool != self.pool);
        let intervals = rivals.filter_map(|(_, ms)| serde_json::from_slice(ms).ok());
        Some(Duration::from_millis(intervals.max()?).min(MAX_PASS_INTERVAL))
    }

    /// Writes what has changed. The next call repeats a write that has failed.
    pub(in crate::matchmaking) fn publish<'a>(
        &mut self,
        reserved: impl Iterator<Item = (&'a Destination, usize)>,
    ) {
        let demands = self.own_demands(reserved);
        let key = demands_key(&self.kind);
        let field = |destination: &Destination| json::record(&(&self.pool, destination));
        self.published_demands.retain(|destination, _| {
            demands.contains_key(destination)
                || self.session.hdel(&key, field(destination)).is_err()
        });
        for (destination, demand) in demands {
            if self.published_demands.get(&destination) != Some(&demand) {
                let written = self
                    .session
                    .hset(&key, field(&destination), json::record(&demand));
                self.published_demands
                    .extend(written.map(|_| (destination, demand)));
            }
        }
        self.publish_shortage();
    }

    fn own_demands<'a>(
        &self,
        reserved: impl Iterator<Item = (&'a Destination, usize)>,
    ) -> BTreeMap<Destination, Demand> {
        let demand = |destination: &Destination, reserved| Demand {
            node: self.kind.services.me.clone(),
            pool: self.pool.clone(),
            destination: destination.clone(),
            reserved,
            bids: Vec::new(),
        };
        let mut demands: BTreeMap<_, _> = reserved
            .map(|(it, count)| (it.clone(), demand(it, count)))
            .collect();
        for bid in &self.bids {
            let entry = demands.entry(Destination::of(&bid.plan));
            let bids = &mut entry.or_insert_with_key(|it| demand(it, 0)).bids;
            bids.insert(bids.partition_point(|it| *it <= bid.since_ms), bid.since_ms);
        }
        demands
    }

    fn publish_shortage(&mut self) {
        let shortage = self.is_short.then_some(self.pass_interval);
        if shortage == self.published_shortage {
            return;
        }
        let key = shortages_key(&self.kind);
        let is_written = match shortage.map(|it| it.as_millis().to_string()) {
            Some(ms) => self.session.hset(key, &self.pool, ms).is_ok(),
            None => self.session.hdel(key, &self.pool).is_ok(),
        };
        if is_written {
            self.published_shortage = shortage;
        }
    }
}
