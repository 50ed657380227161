//! Cold start: after a full cluster shutdown, actors are *suspended* while a persistent node is
//! missing, because that node's data file may hold newer snapshots.
//!
//! Only the claims that exist when the wait begins are suspended, and only unless their host is
//! running, which proves that no newer snapshot exists.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use headcount_cluster::Origin;
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::lease::NodeServices;
use crate::lease::renewal::parse_origin;

/// How long a new host waits for the data files of absent nodes.
const COLD_START_TIMEOUT: Duration = Duration::from_mins(1);

pub(super) struct ColdStart {
    deadline: Instant,
    /// The text of each suspended claim, with the origin of its host unless it is released.
    suspended: Mutex<BTreeMap<Bytes, Option<Origin>>>,
}

impl ColdStart {
    /// Begins the wait. `claims` returns the text and the term of each existing claim.
    pub(super) fn begin<I: Iterator<Item = (Bytes, Box<str>)>>(
        services: &NodeServices,
        claims: impl FnOnce() -> I,
    ) -> Self {
        let claims = services.is_missing_files().then(claims).into_iter();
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
    pub(super) fn time_left(&self, services: &NodeServices, claim: &[u8]) -> Option<Duration> {
        (self.suspended.lock().contains_key(claim) && self.is_waiting(services))
            .then(|| self.deadline - Instant::now())
    }

    /// Ends the suspensions that are over, and returns whether there were any.
    pub(super) fn update(&self, services: &NodeServices) -> bool {
        let mut suspended = self.suspended.lock();
        let count = suspended.len();
        if count > 0 && self.is_waiting(services) {
            let shared = services.presence.shared();
            let (me, peers) = shared.read(|state, _| (state.origin(), state.linked_peers()));
            suspended.retain(|_, host| host.is_none_or(|it| it != me && !peers.contains(&it)));
        } else {
            if count > 0 && services.is_missing_files() {
                tracing::warn!(node = %services.me, "{count} actors may resume from an older snapshot, because a \
                    persistent node has not returned within {COLD_START_TIMEOUT:?} of this host's start. Start all \
                    nodes together after a full shutdown");
            }
            suspended.clear();
        }
        suspended.len() < count
    }

    fn is_waiting(&self, services: &NodeServices) -> bool {
        Instant::now() < self.deadline && services.is_missing_files()
    }
}
