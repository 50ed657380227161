//! The registry of persistent nodes: the nodes with a data file, which may hold data that no other
//! node has.
//!
//! Their names are the fields of an ordinary hash. So they are replicated to every node and file,
//! and an old file cannot bring back a removed name.

use headcount_cluster::{Hlc, NodeId, WallMs};

use super::Replica;
use super::writes::observe::Observed;
use crate::collections::borrowed_bytes::{Raw, RawList};
use crate::format::dot::Owner;
use crate::format::op::Action;
use crate::replica::store::containers::register::Register;
use crate::types::reserved_keys::PERSISTENT_NODES_KEY;

/// A field of that hash that records the last `FORGET` of a persistent node. It is not a valid node
/// name. Its text is stored in data files, so it cannot change.
const LAST_FORGET_FIELD: &str = "written off";

impl Replica {
    /// Whether any node stores this cluster's data on disk, or has done so.
    pub fn has_persistence(&self) -> bool {
        self.origins.has_dormant() || self.keyspace.keys.get(PERSISTENT_NODES_KEY).is_some()
    }

    /// Whether a node has a data file that the cluster has not forgotten.
    pub fn is_registered_as_persistent(&self, node: &NodeId) -> bool {
        let registry = self.keyspace.keys.get(PERSISTENT_NODES_KEY);
        registry.is_some_and(|state| state.register(Some(node.whole().as_bytes())).is_some())
    }

    /// The persistent nodes that are not currently members, sorted by name.
    pub fn absent_persistent_nodes(&self) -> Vec<NodeId> {
        let Some(hash) = self
            .keyspace
            .keys
            .get(PERSISTENT_NODES_KEY)
            .and_then(|key_state| key_state.hash())
        else {
            return Vec::new();
        };
        let names = hash
            .registers
            .iter()
            .filter_map(|(name, _)| NodeId::new(str::from_utf8(name).ok()?).ok());
        let is_absent = |name: &NodeId| {
            self.node
                .iter()
                .chain(self.others.values())
                .all(|member| member != name)
        };
        let mut absent: Vec<NodeId> = names.filter(is_absent).collect();
        absent.sort();
        absent
    }

    /// Registers this node as persistent, unless this origin already has. No limit applies to this
    /// write.
    pub(crate) fn register_persistent(&mut self, now: WallMs) {
        let Some(node) = self.node.clone() else {
            return;
        };
        let is_mine = |register: &Register| {
            register
                .entries
                .iter()
                .any(|entry| entry.tag.origin == self.me)
        };
        if !self.registry_field(node.as_str()).is_some_and(is_mine) {
            self.set_reserved_field(PERSISTENT_NODES_KEY, node.as_str(), now);
        }
    }

    /// Unregisters a persistent node that has handed over its data.
    pub(crate) fn unregister_persistent(&mut self, node: &NodeId, now: WallMs) {
        if self.registry_field(node.as_str()).is_some() {
            self.remove_fields(PERSISTENT_NODES_KEY, &[node.as_str().as_bytes()], now);
        }
    }

    /// Unregisters a persistent node that has not handed over its data. Returns whether it was
    /// registered.
    pub(crate) fn forget_persistent(&mut self, node: &NodeId, now: WallMs) -> bool {
        let is_registered = !self.closed && self.registry_field(node.as_str()).is_some();
        if is_registered {
            self.set_reserved_field(PERSISTENT_NODES_KEY, LAST_FORGET_FIELD, now);
            self.unregister_persistent(node, now);
        }
        is_registered
    }

    /// When a persistent node was last removed with `FORGET`.
    pub(super) fn last_forget_stamp(&self) -> Option<Hlc> {
        self.registry_field(LAST_FORGET_FIELD)?
            .entries
            .iter()
            .map(|entry| entry.tag.stamp)
            .max()
    }

    fn registry_field(&self, field: &str) -> Option<&Register> {
        self.reserved_field(PERSISTENT_NODES_KEY, field)
    }

    pub(super) fn reserved_field(&self, key: &[u8], field: &str) -> Option<&Register> {
        self.keyspace
            .keys
            .get(key)?
            .register(Some(field.as_bytes()))
    }

    /// Writes a field without a value, whatever the limits.
    pub(super) fn set_reserved_field(&mut self, key: &[u8], field: &str, now: WallMs) {
        let mut observed = Observed::new(self.me);
        if let Some(register) = self.reserved_field(key, field) {
            observed.add_register(Some(field.as_bytes()), register, &self.origins);
        }
        let (pairs, seen) = (
            RawList([Raw(field.as_bytes()), Raw(b"")].into()),
            observed.seen(&self.origins),
        );
        self.commit(
            now,
            Action::Hset {
                key: Raw(key),
                pairs,
                owner: Owner::SHARED,
                observed: seen,
            },
        );
    }
}
