//! Host status: the load that each host publishes, and the choice of a host from it.
//!
//! A status is an ephemeral entry, so it disappears with its host. A host whose status has not
//! arrived yet is given new actors, and there is no rebalancing meanwhile.

use std::sync::Arc;

use headcount_cluster::NodeId;
use headcount_cluster::primitives::rendezvous;
use headcount_locks::store::Store;
use headcount_locks::topology::Topology;
use headcount_presence::types::reserved_keys::{CLAIM_PREFIX, HOSTS_KEY};
use serde::{Deserialize, Serialize};

use super::kind::{ActorKind, unescape};
use super::placement_record::PlacementClaim;
use crate::actors::snapshots::snapshot::Header;
use crate::services::NodeServices;

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct HostStatus {
    pub actors: usize,
    pub capacity: Option<usize>,
    pub is_draining: bool,
    /// The number of actors whose snapshot the host could not read.
    pub unreadable: usize,
    /// Whether an actor has recently kept panicking on the host.
    pub(crate) is_failing: bool,
    /// Whether the event loop that runs the host's durable rooms is not responding.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_stalled: bool,
    /// The version of its snapshots.
    pub version: u32,
}

/// The reachable hosts of a kind.
pub(crate) struct Hosts {
    pub(crate) statuses: Vec<(NodeId, Option<HostStatus>)>,
    pub(in crate::actors) topology: Arc<Topology>,
}

impl HostStatus {
    /// How many more actors the host accepts.
    pub(crate) fn room(&self) -> usize {
        match self.capacity {
            _ if self.is_draining => 0,
            Some(capacity) => capacity.saturating_sub(self.actors),
            None => usize::MAX,
        }
    }

    pub(in crate::actors) fn can_restore(&self, version: u32) -> bool {
        self.version >= version
    }

    /// Whether nothing suggests that the host runs a faulty version.
    pub(in crate::actors) fn is_healthy(&self) -> bool {
        self.unreadable == 0 && !self.is_failing && !self.is_stalled
    }

    pub(in crate::actors) fn accepts_moves(&self) -> bool {
        self.room() > 0 && self.is_healthy()
    }

    pub(crate) fn read(kind: &ActorKind, node: &NodeId) -> Option<Self> {
        let json = kind.services.store.hget(HOSTS_KEY, field(kind, node));
        serde_json::from_slice(&json.ok()??).ok()
    }

    /// Publishes this node's status for as long as `session` lives.
    pub(crate) fn publish(&self, kind: &ActorKind, session: &Store) {
        let json = serde_json::to_vec(self).expect("numbers always serialize to JSON");
        // After an error, the host tries again and enforces its capacity by itself.
        let field = field(kind, &kind.services.me);
        drop(session.hset_beyond_memory_limit(HOSTS_KEY, &field, &json));
    }

    /// Returns the kind, node and status of all hosts, sorted.
    pub fn all(services: &NodeServices) -> Vec<(String, String, Self)> {
        let fields = services.store.hgetall(HOSTS_KEY).unwrap_or_default();
        let parse = |field: &[u8], json: &[u8]| {
            let (kind, node) = str::from_utf8(field).ok()?.split_once(':')?;
            let status = serde_json::from_slice(json).ok()?;
            Some((unescape(kind), node.to_owned(), status))
        };
        let mut all: Vec<_> = fields
            .into_iter()
            .filter_map(|(field, json)| parse(&field, &json))
            .collect();
        all.sort_by(|a, b| (&a.0, &a.1).cmp(&(&b.0, &b.1)));
        all
    }
}

impl Hosts {
    pub(crate) fn read(kind: &ActorKind) -> Self {
        let with_status = |node: NodeId| {
            let status = HostStatus::read(kind, &node);
            (node, status)
        };
        Self {
            statuses: kind.hosts().into_iter().map(with_status).collect(),
            topology: kind.services.topology(),
        }
    }

    /// The host that should create an actor for this node, if any has room.
    pub(crate) fn for_new(&self, key: &str) -> Option<&NodeId> {
        let region = self.topology.zone.region();
        self.choose(key, |node, it| it.room() > 0 && self.is_in(region, node))
            .or_else(|| self.choose(key, |_, status| status.room() > 0))
    }

    /// The host that should take over an actor, other than `excluded`. A host that is in another
    /// region, full or draining is better than one that is too old for the snapshot, and that is
    /// better than none.
    pub(crate) fn for_actor(
        &self,
        kind: &ActorKind,
        id: &str,
        claim: &PlacementClaim,
        excluded: Option<&NodeId>,
    ) -> Option<&NodeId> {
        let versions = self
            .statuses
            .iter()
            .map(|(_, it)| it.unwrap_or_default().version);
        let snapshot =
            (versions.clone().min() != versions.max()).then(|| kind.nearest_snapshot(claim));
        let header = snapshot.flatten().and_then(|it| Header::parse(&it).ok());
        let version = header.map_or(0, |it| it.version);
        self.for_existing(
            &kind.key(CLAIM_PREFIX, id),
            claim.region(),
            version,
            excluded,
        )
    }

    pub(in crate::actors) fn for_existing(
        &self,
        key: &str,
        region: Option<&str>,
        version: u32,
        excluded: Option<&NodeId>,
    ) -> Option<&NodeId> {
        let among = |region, is_suitable: fn(&HostStatus) -> bool| {
            self.choose(key, |node, status| {
                Some(node) != excluded
                    && status.can_restore(version)
                    && is_suitable(status)
                    && self.is_in(region, node)
            })
        };
        among(region, HostStatus::accepts_moves)
            .or_else(|| among(None, HostStatus::accepts_moves))
            .or_else(|| among(None, |status| status.room() > 0))
            .or_else(|| among(None, |_| true))
            .or_else(|| self.choose(key, |node, _| Some(node) != excluded))
    }

    /// Without a region, every node is in it.
    fn is_in(&self, region: Option<&str>, node: &NodeId) -> bool {
        region.is_none() || self.topology.region_of(node) == region
    }

    /// The hosts whose matches may get new players: the draining ones only if no other has room.
    pub(crate) fn for_new_players(&self) -> Vec<NodeId> {
        let has_room = self.has_room(|_| true);
        let hosts = self
            .statuses
            .iter()
            .filter(|(_, status)| !(has_room && status.unwrap_or_default().is_draining));
        hosts.map(|(node, _)| node.clone()).collect()
    }

    /// How many more actors all hosts accept together.
    pub(crate) fn room(&self) -> usize {
        let each = self
            .statuses
            .iter()
            .map(|(_, status)| status.unwrap_or_default().room());
        each.fold(0, usize::saturating_add)
    }

    pub(in crate::actors) fn all_have_status(&self) -> bool {
        self.statuses.iter().all(|(_, status)| status.is_some())
    }

    pub(crate) fn contains(&self, node: &NodeId) -> bool {
        self.statuses.iter().any(|(host, _)| host == node)
    }

    pub(crate) fn has_room(&self, is_wanted: impl Fn(&NodeId) -> bool) -> bool {
        self.statuses
            .iter()
            .any(|(node, status)| is_wanted(node) && status.unwrap_or_default().room() > 0)
    }

    fn choose(
        &self,
        key: &str,
        is_suitable: impl Fn(&NodeId, &HostStatus) -> bool,
    ) -> Option<&NodeId> {
        let suitable = self
            .statuses
            .iter()
            .filter(|(_, status)| !status.unwrap_or_default().is_stalled)
            .filter(|(node, status)| is_suitable(node, &status.unwrap_or_default()));
        rendezvous::home(key.as_bytes(), suitable.map(|(node, _)| node))
    }
}

fn field(kind: &ActorKind, node: &NodeId) -> String {
    [&kind.name, ":", node.as_str()].concat()
}
