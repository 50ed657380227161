//! The stored cluster identity, by which a node that starts from its file recognises its cluster.
//!
//! It is an ordinary hash, which only nodes with a data file write. Its fields are `id:` and
//! `seeds:`, each followed by 16 hexadecimal digits: a cluster id, or the hash of a seed list.

use headcount_cluster::{StoredIdentity, WallMs};

use super::Replica;
use crate::types::reserved_keys::IDENTITY_KEY;

const ID_PREFIX: &str = "id:";
const SEEDS_PREFIX: &str = "seeds:";

impl Replica {
    /// The identity of the cluster that has written this data.
    pub fn stored_identity(&self) -> StoredIdentity {
        let hash = self
            .keyspace
            .keys
            .get(IDENTITY_KEY)
            .and_then(|it| it.hash());
        let values = |prefix: &'static str| {
            let fields = hash.into_iter().flat_map(|it| it.registers.iter());
            fields.filter_map(move |(field, _)| str::from_utf8(field).ok()?.strip_prefix(prefix))
        };
        StoredIdentity {
            identity: values(ID_PREFIX).filter_map(|it| it.parse().ok()).collect(),
            seed_lists: values(SEEDS_PREFIX)
                .filter_map(|it| u64::from_str_radix(it, 16).ok())
                .collect(),
        }
    }

    /// Adds what the stored identity lacks.
    pub(crate) fn store_identity(&mut self, identity: &StoredIdentity, now: WallMs) {
        let ids = identity.identity.ids().map(|id| format!("{ID_PREFIX}{id}"));
        let seed_lists = identity.seed_lists.iter();
        for field in ids.chain(seed_lists.map(|hash| format!("{SEEDS_PREFIX}{hash:016x}"))) {
            if self.reserved_field(IDENTITY_KEY, &field).is_none() {
                self.set_reserved_field(IDENTITY_KEY, &field, "", now);
            }
        }
    }
}
