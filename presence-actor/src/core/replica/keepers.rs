//! The registry of persistent nodes, whose files may hold data that no other node has.
//!
//! Their names are the fields of an ordinary hash. So they are replicated to every node and file, and an old file
//! cannot bring back a removed name.

use headcount_cluster::{Hlc, NodeId, WallMs};

use super::Replica;
use super::observe::Observed;
use crate::dot::Owner;
use crate::op::Action;
use crate::raw::{Raw, Several};
use crate::store::register::Register;

/// The key of the hash that lists the nodes with a `data_dir`.
pub const KEEPERS_KEY: &[u8] = b"headcount:disks";

/// A field of that hash that records the last `FORGET` of a persistent node. It is not a valid node name.
const WRITTEN_OFF: &str = "written off";

impl Replica {
    /// Whether any node stores this cluster's data on disk, or has done so.
    pub fn is_lasting(&self) -> bool {
        self.origins.any_dormant() || self.keyspace.keys.get(KEEPERS_KEY).is_some()
    }

    /// The persistent nodes that are not currently members, sorted by name.
    pub fn absent_keepers(&self) -> Vec<NodeId> {
        let Some(hash) = self.keyspace.keys.get(KEEPERS_KEY).and_then(|entry| entry.hash()) else { return Vec::new() };
        let names = hash.rows.iter().filter_map(|(name, _)| NodeId::new(str::from_utf8(name).ok()?).ok());
        let is_absent = |name: &NodeId| self.node.iter().chain(self.others.values()).all(|member| member != name);
        let mut absent: Vec<NodeId> = names.filter(is_absent).collect();
        absent.sort();
        absent
    }

    /// Registers this node as persistent, unless this origin already has. No limit applies to this write.
    pub(crate) fn enlist(&mut self, now: WallMs) {
        let Some(node) = self.node.clone() else { return };
        let is_mine = |register: &Register| register.rows.iter().any(|row| row.tag.origin == self.me);
        if !self.keepers_field(node.as_str()).is_some_and(is_mine) {
            self.set_keepers_field(node.as_str(), now);
        }
    }

    /// Unregisters a persistent node that has handed over its data.
    pub(crate) fn strike_out(&mut self, node: &NodeId, now: WallMs) {
        if self.keepers_field(node.as_str()).is_some() {
            self.remove_fields(KEEPERS_KEY, &[node.as_str().as_bytes()], now);
        }
    }

    /// Unregisters a persistent node that has not handed over its data. Returns whether it was registered.
    pub(crate) fn write_off(&mut self, node: &NodeId, now: WallMs) -> bool {
        let is_keeper = !self.closed && self.keepers_field(node.as_str()).is_some();
        if is_keeper {
            self.set_keepers_field(WRITTEN_OFF, now);
            self.strike_out(node, now);
        }
        is_keeper
    }

    /// When a persistent node was last removed with `FORGET`.
    pub(super) fn written_off_at(&self) -> Option<Hlc> {
        self.keepers_field(WRITTEN_OFF)?.rows.iter().map(|row| row.tag.stamp).max()
    }

    fn keepers_field(&self, field: &str) -> Option<&Register> {
        self.keyspace.keys.get(KEEPERS_KEY)?.register(Some(field.as_bytes()))
    }

    fn set_keepers_field(&mut self, field: &str, now: WallMs) {
        let mut observed = Observed::nothing(self.me);
        if let Some(register) = self.keepers_field(field) {
            observed.note_register(Some(field.as_bytes()), register, &self.origins);
        }
        let (pairs, seen) = (Several([Raw(field.as_bytes()), Raw(b"")].into()), observed.seen(&self.origins));
        self.commit(now, Action::Hset { key: Raw(KEEPERS_KEY), pairs, owner: Owner::SHARED, seen });
    }
}
