//! Reading and replacing the claims of a kind's actors.

use bytes::Bytes;
use headcount_presence::Error;
use headcount_presence::types::reserved_keys::CLAIM_PREFIX;

use super::conflicts::own_claim;
use super::kind::ActorKind;
use super::placement_record::PlacementClaim;

impl ActorKind {
    /// Reads an actor's claim from the local replica.
    pub(crate) fn claim(&self, id: &str) -> Result<Option<PlacementClaim>, Error> {
        own_claim(&self.services, self.key(CLAIM_PREFIX, id).as_bytes())
    }

    /// Reads all claims from the local replica, each with its actor's id.
    pub(in crate::actors) fn claims(
        &self,
    ) -> impl Iterator<Item = (String, PlacementClaim)> + use<> {
        let prefix = self.key(CLAIM_PREFIX, "");
        let entries = self.services.entries_with_prefix(&prefix);
        entries.into_iter().flatten().filter_map(move |entry| {
            let id = String::from_utf8_lossy(&entry.key[prefix.len()..]).into_owned();
            Some((id, PlacementClaim::parse(&entry.new?)?))
        })
    }

    /// Returns the text and the term of each claim.
    pub(in crate::actors) fn claim_terms(&self) -> impl Iterator<Item = (Bytes, Box<str>)> + use<> {
        (self.claims()).map(|(_, claim)| (claim.to_string().into(), claim.term))
    }

    /// Atomically replaces a claim if the leader has `old`.
    pub(in crate::actors) async fn swap_claim(
        &self,
        id: &str,
        old: Option<&PlacementClaim>,
        new: Option<&PlacementClaim>,
    ) -> Result<bool, Error> {
        let [old, new] = [old, new].map(|claim| claim.map(|claim| claim.to_string().into_bytes()));
        self.services
            .store
            .compare_and_set(self.key(CLAIM_PREFIX, id), old.as_deref(), new.as_deref())
            .await
    }
}
