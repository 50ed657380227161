//! The registry of persistent nodes: the nodes with a data file, which may hold data that no other
//! node has.
//!
//! Their names are the fields of an ordinary hash. So they are replicated to every node and file,
//! and an old file cannot bring back a removed name. A field's value is empty, or the *stop record* of
//! a node that has left gracefully.

use std::collections::{BTreeMap, BTreeSet};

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

/// The start of a stop record, with its version. The names of the persistent nodes that were still
/// running follow, each after a space.
const STOP_RECORD: &str = "left:1";

impl Replica {
    /// Whether any node stores this cluster's data on disk, or has done so.
    pub fn has_persistence(&self) -> bool {
        self.keyspace.keys.get(PERSISTENT_NODES_KEY).is_some()
    }

    /// Whether the cluster has a persistent node now, present or not.
    pub fn has_persistent_nodes(&self) -> bool {
        self.registered_nodes().next().is_some()
    }

    /// Whether a node has a data file that the cluster has not forgotten.
    pub fn is_registered_as_persistent(&self, node: &NodeId) -> bool {
        self.registry_field(node.as_str()).is_some()
    }

    /// The persistent nodes that are not currently members, sorted by name.
    pub fn absent_persistent_nodes(&self) -> Vec<NodeId> {
        let is_absent = |name: &NodeId| {
            self.node
                .iter()
                .chain(self.others.values())
                .all(|member| member != name)
        };
        let names = self.registered_nodes().map(|(name, _)| name);
        let mut absent: Vec<NodeId> = names.filter(is_absent).collect();
        absent.sort();
        absent
    }

    /// The persistent nodes. Each that has left gracefully has the names in its stop record.
    pub(crate) fn persistent_nodes(&self) -> BTreeMap<NodeId, Option<BTreeSet<NodeId>>> {
        let stop_record = |register: &Register| {
            let value = register.view(&self.origins)?.as_bytes().to_vec();
            let mut words = str::from_utf8(&value).ok()?.split(' ');
            (words.next()? == STOP_RECORD).then(|| words.flat_map(NodeId::new).collect())
        };
        (self.registered_nodes())
            .map(|(name, register)| (name, stop_record(register)))
            .collect()
    }

    /// Records that this node leaves while these persistent nodes are running.
    pub(crate) fn write_stop_record(&mut self, running: &[&NodeId], now: WallMs) {
        let names = running.iter().map(|node| node.as_str());
        let record = [STOP_RECORD]
            .into_iter()
            .chain(names)
            .collect::<Vec<_>>()
            .join(" ");
        if let Some(node) = self.node.clone() {
            self.set_reserved_field(PERSISTENT_NODES_KEY, node.as_str(), &record, now);
        }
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
            self.set_reserved_field(PERSISTENT_NODES_KEY, node.as_str(), "", now);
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
            self.set_reserved_field(PERSISTENT_NODES_KEY, LAST_FORGET_FIELD, "", now);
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

    fn registered_nodes(&self) -> impl Iterator<Item = (NodeId, &Register)> {
        let hash = (self.keyspace.keys.get(PERSISTENT_NODES_KEY)).and_then(|it| it.hash());
        let fields = hash.into_iter().flat_map(|hash| hash.registers.iter());
        fields.filter_map(|(name, register)| {
            Some((NodeId::new(str::from_utf8(name).ok()?).ok()?, register))
        })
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

    /// Writes a field, whatever the limits.
    pub(super) fn set_reserved_field(&mut self, key: &[u8], field: &str, value: &str, now: WallMs) {
        let mut observed = Observed::new(self.me);
        if let Some(register) = self.reserved_field(key, field) {
            observed.add_register(Some(field.as_bytes()), register, &self.origins);
        }
        let (pairs, seen) = (
            RawList([Raw(field.as_bytes()), Raw(value.as_bytes())].into()),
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
