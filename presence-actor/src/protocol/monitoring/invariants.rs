//! Invariants of the core. Tests check them after every input.
//!
//! 1. The ledger equals one rebuilt from the stored entries: entry count, bytes, the index of
//!    ephemeral entries, and the counts of tracked sessions.
//! 2. No key, field or member is stored without an entry.
//! 3. An origin's log is empty or ends at the origin's last applied sequence number.
//! 4. No fully erased counter contribution is still stored.
//! 5. A list element's identifier and its entry name the same origin.
//! 6. A set's cached member list contains exactly its visible members.
//! 7. Every origin index in use refers to an origin that is either not forgotten, or dormant
//!    (forgotten, but its entries remain).
//! 8. The indexes of Gone origins, origins that have written, and ready peers are exact.
//! 9. A register's cached value and expiry match its entries.
//! 10. The length of a set, hash or list is the number of its visible entries, and likewise for the
//!     keyspace.

#![cfg(test)]

use headcount_cluster::{Origin, WallMs};

use crate::collections::blob::Blob;
use crate::crdts::register::Content;
use crate::crdts::register::Context as _;
use crate::format::dot::OriginIx;
use crate::protocol::{Replica, State};
use crate::replica::origin::{OriginState, Origins};
use crate::replica::store::accounting::ledger::{Ledger, Slot};
use crate::replica::store::accounting::memory_cost;
use crate::replica::store::authors::OriginStatus;
use crate::replica::store::containers::register::{Register, RegisterContext};
use crate::replica::store::key_state::KeyState;

impl State {
    pub(crate) fn check_invariants(&self) {
        let mut expected = Ledger::default();
        for (key, key_state) in self.keyspace.keys.iter() {
            self.check_key_state(key, key_state);
            add_to_ledger(&mut expected, key, key_state);
        }
        self.check_ledger(&expected);
        self.check_indices(&expected);
        self.check_cached_indexes();
        let keys = self.replica.keys(WallMs(0));
        assert_eq!(keys.len(), keys.iter().count(), "(10) keys");
        for (_, state) in self.origins.iter() {
            if let Some(first) = state.log.first() {
                assert!(first <= state.applied, "(3) {:?}", state.origin);
                assert!(
                    state.log.run(state.applied, state.applied, 1).is_some(),
                    "(3) {:?}",
                    state.origin
                );
            }
        }
    }

    fn check_cached_indexes(&self) {
        let is_gone =
            |(ix, _): &(OriginIx, &OriginState)| self.origins.status(*ix) == OriginStatus::Gone;
        let gone: Vec<Origin> = self
            .origins
            .iter()
            .filter(is_gone)
            .map(|(_, state)| state.origin)
            .collect();
        assert_eq!(
            self.origins
                .gone()
                .map(|(origin, _)| origin)
                .collect::<Vec<_>>(),
            gone,
            "(8) Gone"
        );
        let has_written = |(_, state): &(OriginIx, &OriginState)| state.applied > 0;
        let written: Vec<OriginIx> = self
            .origins
            .iter()
            .filter(has_written)
            .map(|(ix, _)| ix)
            .collect();
        assert_eq!(
            self.origins.written().map(|(ix, _)| ix).collect::<Vec<_>>(),
            written,
            "(8) written"
        );
        let ready = self
            .peers
            .iter()
            .filter(|(_, peer)| peer.ready)
            .map(|(origin, _)| *origin)
            .collect();
        assert_eq!(self.readiness.ready_peers, ready, "(8) ready");
    }

    fn check_indices(&self, expected: &Ledger) {
        for ix in indices(&self.origins) {
            let is_referenced = expected.entries_of(ix) > 0
                || self.keyspace.tombstones.references(ix)
                || self.pending_purge.contains(&ix)
                || self.incoming.is_blocked(ix)
                || self
                    .early_erasures
                    .iter()
                    .any(|erasure| erasure.author == ix)
                || self
                    .peers
                    .values()
                    .any(|peer| peer.link.repairs.iter().any(|repair| repair.origin == ix))
                || self.me == ix;
            assert!(
                !is_referenced || self.origins.find_author(self.origins.name(ix)) == Some(ix),
                "(7) {ix:?}"
            );
        }
    }
}

impl Replica {
    fn check_key_state(&self, key: &Blob, key_state: &KeyState) {
        assert!(
            !key_state.is_empty(),
            "(2) {key:?} is stored without an entry"
        );
        for (member, tags) in key_state
            .set()
            .into_iter()
            .flat_map(|set| set.entries.iter())
        {
            assert!(!tags.is_empty(), "(2) member {member:?}");
        }
        if let Some(set) = key_state.set() {
            // Reading fills the cache, so the next check detects a missing invalidation.
            let members: Vec<_> = set.iter(&self.origins).map(Blob::to_bytes).collect();
            assert_eq!(set.list(&self.origins), members, "(6) {key:?}");
        }
        self.check_lengths(key, key_state);
        self.check_summary(key, key_state.string());
        for (field, register) in key_state
            .hash()
            .into_iter()
            .flat_map(|hash| hash.registers.iter())
        {
            assert!(!register.is_empty(), "(2) field {field:?}");
            self.check_summary(key, register);
            for entry in register.entries.iter() {
                if let Content::Count(count) = entry.content() {
                    assert!(
                        count.erased_through < entry.tag.seq,
                        "(4) {key:?} {field:?} {entry:?}"
                    );
                }
            }
        }
        assert!(
            key_state.list().is_none_or(|list| !list.is_empty()),
            "(2) the list of {key:?}"
        );
        for (name, element) in key_state.list().into_iter().flat_map(|list| &list.elements) {
            assert_eq!(
                self.origins.name(element.origin),
                name.origin,
                "(5) {name:?}"
            );
        }
    }

    fn check_lengths(&self, key: &Blob, key_state: &KeyState) {
        let authors = &self.origins;
        if let Some(set) = key_state.set() {
            assert_eq!(set.len(authors), set.iter(authors).count(), "(10) {key:?}");
        }
        if let Some(hash) = key_state.hash() {
            let visible = hash
                .registers
                .values()
                .filter_map(|register| register.view(authors));
            assert_eq!(hash.len(authors), visible.count(), "(10) {key:?}");
        }
        if let Some(list) = key_state.list() {
            assert_eq!(
                list.len(authors),
                list.iter(authors).count(),
                "(10) {key:?}"
            );
        }
    }

    /// Reading fills the summary cache, so the next check detects a missing invalidation.
    fn check_summary(&self, key: &Blob, register: &Register) {
        assert_eq!(
            register.view(&self.origins),
            register.compute_view(&self.origins),
            "(9) {key:?}"
        );
        let expiry = register
            .winner(&self.origins, |_| true)
            .map(|(tag, _, expiry)| (tag.origin, expiry));
        assert_eq!(register.expiry(&self.origins), expiry, "(9) {key:?}");
    }

    fn check_ledger(&self, expected: &Ledger) {
        let ledger = &self.keyspace.ledger;
        assert_eq!(ledger.entries(), expected.entries(), "(1) entries");
        assert_eq!(ledger.bytes(), expected.bytes(), "(1) bytes");
        assert_eq!(ledger.owned(), expected.owned(), "(1) owned entries");
        assert_eq!(ledger.sessions(), expected.sessions(), "(1) sessions");
        for ix in indices(&self.origins) {
            assert_eq!(
                ledger.entries_of(ix),
                expected.entries_of(ix),
                "(1) entries of {ix:?}"
            );
        }
    }
}

fn indices(origins: &Origins) -> impl Iterator<Item = OriginIx> {
    (0..origins.slots()).map(OriginIx::new)
}

/// Adds all entries of a key to a ledger.
fn add_to_ledger(expected: &mut Ledger, key: &Blob, key_state: &KeyState) {
    expected.key_added(key);
    expected.cost_changed(0, memory_cost::of_containers(key_state));
    add_register_to_ledger(expected, key, None, key_state.string());
    for (member, tags) in key_state
        .set()
        .into_iter()
        .flat_map(|set| set.entries.iter())
    {
        tags.iter()
            .for_each(|tag| expected.entry_added(key, Slot::Member(member), tag, 0));
    }
    for (field, register) in key_state
        .hash()
        .into_iter()
        .flat_map(|hash| hash.registers.iter())
    {
        add_register_to_ledger(expected, key, Some(field), register);
    }
    for (name, element) in key_state.list().into_iter().flat_map(|list| &list.elements) {
        expected.entry_added(
            key,
            Slot::Element(name),
            &element.tag(name),
            element.value.len(),
        );
    }
    key_state
        .expiry()
        .iter()
        .for_each(|entry| expected.entry_added(key, Slot::Expiry, &entry.tag, 0));
}

fn add_register_to_ledger(
    expected: &mut Ledger,
    key: &Blob,
    field: Option<&Blob>,
    register: &Register,
) {
    let mut context = RegisterContext {
        key,
        field,
        ledger: expected,
        tombstones: None,
    };
    for (index, entry) in register.entries.iter().enumerate() {
        context.entry_added(entry, index == 0);
    }
}
