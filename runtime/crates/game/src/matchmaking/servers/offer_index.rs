//! The offers of a kind, which the matchmakers of a node share.
//!
//! Servers are grouped, so that a pass that forms no match does no work for each of them.

use std::collections::BTreeMap;
use std::sync::Arc;

use headcount_cluster::NodeId;
use parking_lot::Mutex;
use serde_json::Value;

use super::inbox::{ServerOffer, offers_key};
use crate::actors::placement::kind::ActorKind;
use crate::matchmaking::hash_cache::{HashCache, Update};

pub(crate) struct OfferIndex {
    offers: HashCache<ServerOffer>,
    /// By node, and by attributes as JSON.
    groups: BTreeMap<(NodeId, String), Arc<OfferGroup>>,
    /// By address, the offers that ask for players.
    backfill: BTreeMap<String, Arc<ServerOffer>>,
}

/// The servers that have the same node and the same attributes.
#[derive(Clone, Default)]
pub(crate) struct OfferGroup {
    pub(crate) attributes: Value,
    /// The room of each server, by address.
    pub(in crate::matchmaking) servers: BTreeMap<String, usize>,
    /// The sum of their room.
    pub(crate) free: u128,
}

impl OfferIndex {
    pub(crate) fn of(kind: &ActorKind) -> Arc<Mutex<Self>> {
        kind.services.shared_instance(&kind.name, || {
            Mutex::new(Self {
                offers: HashCache::new(&kind.services.store, offers_key(kind)),
                groups: BTreeMap::new(),
                backfill: BTreeMap::new(),
            })
        })
    }

    /// The offer of a server on a reachable node.
    pub(crate) fn get(&self, kind: &ActorKind, address: &str) -> Option<&ServerOffer> {
        self.offers
            .get(address)
            .filter(|it| kind.is_linked(&it.node))
    }

    /// The groups on reachable nodes.
    pub(in crate::matchmaking) fn groups(&self, kind: &ActorKind) -> Vec<Arc<OfferGroup>> {
        let reachable = self
            .groups
            .iter()
            .filter(|((node, _), _)| kind.is_linked(node));
        reachable.map(|(_, group)| Arc::clone(group)).collect()
    }

    /// The offers on reachable nodes that ask for players.
    pub(in crate::matchmaking) fn with_backfill(&self, kind: &ActorKind) -> Vec<Arc<ServerOffer>> {
        self.backfill
            .values()
            .filter(|it| kind.is_linked(&it.node))
            .cloned()
            .collect()
    }

    pub(in crate::matchmaking) fn refresh(&mut self) {
        for update in self.offers.refresh() {
            let (Update::Removed(offer) | Update::Added(offer)) = &update;
            let key = (offer.node.clone(), offer.attributes.to_string());
            let group = Arc::make_mut(self.groups.entry(key.clone()).or_default());
            group.free -= group.servers.remove(&offer.address).unwrap_or(0) as u128;
            self.backfill.remove(&offer.address);
            if let Update::Added(offer) = update {
                group.attributes.clone_from(&offer.attributes);
                group.servers.insert(offer.address.clone(), offer.free);
                group.free += offer.free as u128;
                if !offer.backfill.is_empty() {
                    self.backfill.insert(offer.address.clone(), offer);
                }
            } else if group.servers.is_empty() {
                self.groups.remove(&key);
            }
        }
    }
}
