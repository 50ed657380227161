//! Cold start: after a full cluster shutdown, actors are *suspended* while a persistent node is
//! missing, because that node's data file may hold newer snapshots.
//!
//! Only the claims that exist when the wait begins are suspended, and only unless their host is
//! running, which proves that no newer snapshot exists.
//!
//! Hosts record the persistent nodes that they have *outlived*: actors have run without them, so
//! their files are not newer. No later start waits for those.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use headcount_cluster::{NodeId, Origin};
use headcount_locks::lease::parse_origin;
use headcount_presence::types::reserved_keys::OUTLIVED_KEY;
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::services::NodeServices;

/// How long a new host waits for the data files of absent nodes.
const COLD_START_TIMEOUT: Duration = Duration::from_mins(1);

pub(crate) struct ColdStart {
    deadline: Instant,
    /// The text of each suspended claim, with the origin of its host unless it is released.
    suspended: Mutex<BTreeMap<Bytes, Option<Origin>>>,
}

impl ColdStart {
    /// Begins the wait. `claims` returns the text and the term of each existing claim.
    pub(crate) fn begin<I: Iterator<Item = (Bytes, Box<str>)>>(
        services: &NodeServices,
        claims: impl FnOnce() -> I,
    ) -> Self {
        let claims = may_lack_snapshots(services).then(claims).into_iter();
        let suspended = claims
            .flatten()
            .map(|(text, term)| (text, parse_origin(&term)));
        let cold_start = Self {
            deadline: Instant::now() + COLD_START_TIMEOUT,
            suspended: Mutex::new(suspended.collect()),
        };
        cold_start.update(services);
        cold_start
    }

    /// Returns how much longer a claim is suspended at most, if it is.
    pub(crate) fn time_left(&self, services: &NodeServices, claim: &[u8]) -> Option<Duration> {
        (self.suspended.lock().contains_key(claim) && self.is_waiting(services))
            .then(|| self.deadline - Instant::now())
    }

    /// Ends the suspensions that are over, and returns whether there were any.
    pub(crate) fn update(&self, services: &NodeServices) -> bool {
        let mut suspended = self.suspended.lock();
        let count = suspended.len();
        if count > 0 && self.is_waiting(services) {
            let store = &services.store;
            let (me, peers) = store.read(|view| (view.origin(), view.linked_peers()));
            suspended.retain(|_, host| host.is_none_or(|it| it != me && !peers.contains(&it)));
        } else {
            if count > 0 && may_lack_snapshots(services) {
                tracing::warn!(node = %services.me, "{count} actors may resume from an older snapshot, because a \
                    persistent node has not returned within {COLD_START_TIMEOUT:?} of this host's start. Start all \
                    nodes together after a full shutdown");
            }
            suspended.clear();
        }
        suspended.len() < count
    }

    /// Updates the set of the outlived nodes. Only a host that has a lease may call it.
    pub(in crate::actors) fn record_outlived(&self, services: &NodeServices) {
        let (recorded, topology) = (outlived(services), services.topology());
        let has_waited = Instant::now() >= self.deadline;
        let current: BTreeSet<NodeId> = services.store.read(|view| {
            let awaited = view.awaited_files();
            let down = topology
                .peers
                .iter()
                .filter(|(_, peer)| !peer.is_up)
                .map(|(node, _)| node);
            let missing = down
                .filter(|node| view.is_registered_as_persistent(node))
                .chain(awaited);
            let is_outlived = |node: &&NodeId| {
                recorded.contains(*node)
                    || !view.lacks_majority() && (has_waited || !awaited.contains(*node))
            };
            missing.filter(is_outlived).cloned().collect()
        });
        // After an error, the next call tries again.
        for node in current.difference(&recorded) {
            drop(services.store.sadd(OUTLIVED_KEY, node.whole()));
        }
        for node in recorded.difference(&current) {
            drop(services.store.srem(OUTLIVED_KEY, node.whole()));
        }
    }

    fn is_waiting(&self, services: &NodeServices) -> bool {
        Instant::now() < self.deadline && may_lack_snapshots(services)
    }
}

/// Whether a data file that this node has not merged may have newer snapshots.
fn may_lack_snapshots(services: &NodeServices) -> bool {
    let outlived = outlived(services);
    services
        .store
        .read(|view| !view.awaited_files().is_subset(&outlived))
}

fn outlived(services: &NodeServices) -> BTreeSet<NodeId> {
    let names = services.store.smembers(OUTLIVED_KEY).unwrap_or_default();
    names
        .iter()
        .filter_map(|name| str::from_utf8(name).ok()?.parse().ok())
        .collect()
}
