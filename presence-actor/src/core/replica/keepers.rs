//! The names of the *keepers*: nodes with a file that may hold what no other node has.
//!
//! They are the fields of a hash like any other. So they reach every node and every file, and an old file cannot bring
//! back a name that was struck out.

use headcount_cluster::{NodeId, WallMs};

use super::Replica;
use super::observe::Observed;
use crate::dot::Owner;
use crate::op::Action;
use crate::raw::{Raw, Several};
use crate::store::register::Register;

/// The hash that names the nodes with a `data_dir`.
pub const KEEPERS_KEY: &[u8] = b"headcount:disks";

impl Replica {
    /// Whether some node keeps this fleet's data on disk, or has done so.
    pub fn is_lasting(&self) -> bool {
        self.origins.any_dormant() || self.keyspace.keys.get(KEEPERS_KEY).is_some()
    }

    /// The keepers that are no members, sorted.
    pub fn absent_keepers(&self) -> Vec<NodeId> {
        let Some(hash) = self.keyspace.keys.get(KEEPERS_KEY).and_then(|entry| entry.hash()) else { return Vec::new() };
        let names = hash.rows.iter().filter_map(|(name, _)| NodeId::new(str::from_utf8(name).ok()?).ok());
        let is_absent = |name: &NodeId| self.node.iter().chain(self.others.values()).all(|member| member != name);
        let mut absent: Vec<NodeId> = names.filter(is_absent).collect();
        absent.sort();
        absent
    }

    /// Names this node as a keeper, unless this origin has done so. No limit refuses that.
    pub(crate) fn enlist(&mut self, now: WallMs) {
        let Some(node) = self.node.clone() else { return };
        let (name, mut observed) = (node.as_str().as_bytes(), Observed::nothing(self.me));
        if let Some(register) = self.keeper(&node) {
            if register.rows.iter().any(|row| row.tag.origin == self.me) {
                return;
            }
            observed.note_register(Some(name), register, &self.origins);
        }
        let (pairs, seen) = (Several([Raw(name), Raw(b"")].into()), observed.seen(&self.origins));
        self.commit(now, Action::Hset { key: Raw(KEEPERS_KEY), pairs, owner: Owner::SHARED, seen });
    }

    /// Strikes a keeper out. Returns whether it did. A node that leaves does not: no keeper may count on it.
    pub(crate) fn strike_out(&mut self, node: &NodeId, now: WallMs) -> bool {
        let strikes = !self.closed && self.keeper(node).is_some();
        if strikes {
            self.remove_fields(KEEPERS_KEY, &[node.as_str().as_bytes()], now);
        }
        strikes
    }

    fn keeper(&self, node: &NodeId) -> Option<&Register> {
        self.keyspace.keys.get(KEEPERS_KEY)?.register(Some(node.as_str().as_bytes()))
    }
}
