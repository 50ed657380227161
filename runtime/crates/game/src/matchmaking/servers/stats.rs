//! Statistics of free game servers, for the metrics and the dashboard.
//!
//! Finding all kinds would take a scan of all keys, so a node reports only those for which it has
//! offered a server or queued a ticket.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::Serialize;

use super::inbox::{ServerOffer, offers_key};
use crate::actors::placement::kind::{ActorKind, SERVER_POOLS};
use crate::services::NodeServices;

/// Clients choose the names of kinds. From this number, those without an offer are forgotten.
const MAX_IDLE_KINDS: usize = 256;

/// The offers of one kind in the whole cluster.
#[derive(Debug, Serialize)]
pub struct ServerStats {
    /// The servers that have room for a match.
    pub free_servers: usize,
    /// How many more matches they take.
    pub free_matches: usize,
}

impl ServerStats {
    /// Returns the statistics of each kind that this node has used.
    pub fn by_kind(services: &Arc<NodeServices>) -> BTreeMap<String, Self> {
        let mut names = services.offered_kinds.lock().clone();
        for name in services.kind_counters.lock().keys() {
            names.extend(name.strip_suffix(SERVER_POOLS).map(str::to_owned));
        }
        let kinds = names
            .into_iter()
            .map(|name| ActorKind::with_escaped_name(services, name));
        kinds
            .map(|kind| (kind.display_name(), Self::of(&kind)))
            .collect()
    }

    /// Notes that this node offers a server of the kind.
    pub(super) fn register(kind: &ActorKind) {
        let mut names = kind.services.offered_kinds.lock();
        if names.contains(&kind.name) {
            return;
        }
        if names.len() >= MAX_IDLE_KINDS {
            names.retain(|name| {
                let other = ActorKind::with_escaped_name(&kind.services, name.clone());
                Self::of(&other).free_servers > 0
            });
        }
        names.insert(kind.name.clone());
    }

    fn of(kind: &ActorKind) -> Self {
        let fields = kind
            .services
            .store
            .hgetall(offers_key(kind))
            .unwrap_or_default();
        let offers: Vec<ServerOffer> = fields
            .iter()
            .filter_map(|(_, json)| serde_json::from_slice(json).ok())
            .filter(|it: &ServerOffer| it.free > 0 && kind.is_linked(&it.node))
            .collect();
        Self {
            free_servers: offers.len(),
            free_matches: offers
                .iter()
                .map(|it| it.free)
                .fold(0, usize::saturating_add),
        }
    }
}
