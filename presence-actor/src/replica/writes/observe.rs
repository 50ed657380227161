//! Observed-remove metadata: records which entries a command has seen, so that it removes only
//! those.

use headcount_cluster::primitives::knobs::Knob;
use headcount_cluster::{Origin, WallMs};

use crate::collections::blob::Blob;
use crate::collections::borrowed_bytes::{Raw, RawList};
use crate::crdts::counter::ErasedContribution;
use crate::crdts::{Dots, register, set};
use crate::format::atomic::AtomicReply;
use crate::format::dot::{OriginIx, Owner, Tag};
use crate::format::op::{Action, ObservedContribution, ObservedEntries};
use crate::replica::store::authors::{Authors, OriginStatus};
use crate::replica::store::containers::register::Register;
use crate::replica::store::key_state::KeyState;
use crate::replica::{CallContext, Replica};
use crate::types::limits::{MAX_OBSERVED_BYTES, MAX_OBSERVED_COUNTS};

/// An observed contribution, before it is borrowed by an operation.
#[derive(Debug)]
struct ObservedCount {
    field: Option<Blob>,
    origin: Origin,
    owner: Owner,
    part: ErasedContribution,
}

/// The entries observed so far. This node's own writes are implied and not recorded.
#[derive(Debug)]
pub(in crate::replica) struct Observed {
    me: OriginIx,
    dots: Dots,
    counts: Vec<ObservedCount>,
    /// The total length of the field names in `counts`.
    field_bytes: usize,
}

impl Observed {
    pub(in crate::replica) fn new(me: OriginIx) -> Self {
        Self {
            me,
            dots: Dots::new(),
            counts: Vec::new(),
            field_bytes: 0,
        }
    }

    pub(in crate::replica) fn add(&mut self, tag: &Tag) {
        self.add_all(std::slice::from_ref(tag));
    }

    pub(in crate::replica) fn add_all(&mut self, tags: &[Tag]) {
        set::observe(&mut self.dots, self.me, tags);
    }

    pub(in crate::replica) fn add_register(
        &mut self,
        field: Option<&[u8]>,
        register: &Register,
        authors: &Authors,
    ) {
        self.add_entries(field, &register.entries, authors);
    }

    fn add_entries(
        &mut self,
        field: Option<&[u8]>,
        entries: &[register::Entry],
        authors: &Authors,
    ) {
        register::observe(&mut self.dots, self.me, entries, |tag, part| {
            self.field_bytes += field.map_or(0, <[u8]>::len);
            self.counts.push(ObservedCount {
                field: field.map(Blob::from),
                origin: authors.name(tag.origin),
                owner: tag.owner,
                part,
            });
        });
    }

    /// Whether the observations have reached the size limit for one operation.
    pub(in crate::replica) fn is_full(&self) -> bool {
        self.counts.len() >= Knob::ObservedCounts.cap(MAX_OBSERVED_COUNTS)
            || self.field_bytes >= MAX_OBSERVED_BYTES
    }

    pub(super) fn add_key(&mut self, key_state: &KeyState, authors: &Authors) {
        self.add_register(None, key_state.string(), authors);
        if matches!(key_state, KeyState::String(_)) {
            return;
        }
        for (field, register) in key_state
            .hash()
            .into_iter()
            .flat_map(|hash| hash.registers.iter())
        {
            self.add_register(Some(field), register, authors);
        }
        for tags in key_state
            .set()
            .into_iter()
            .flat_map(|set| set.entries.values())
        {
            self.add_all(tags);
        }
        for (key, element) in key_state.list().into_iter().flat_map(|list| &list.elements) {
            self.add(&element.tag(key));
        }
        for entry in key_state.expiry() {
            self.add(&entry.tag);
        }
    }

    /// Observes all that the selected origins have written to a key.
    pub(in crate::replica) fn add_entries_of(
        &mut self,
        key_state: &KeyState,
        is_selected: impl Fn(OriginIx) -> bool,
        authors: &Authors,
    ) {
        let fields = key_state
            .hash()
            .into_iter()
            .flat_map(|it| it.registers.iter());
        let registers = fields.map(|(field, register)| (Some(&**field), register));
        for (field, register) in registers.chain([(None, key_state.string())]) {
            for entry in register
                .entries
                .iter()
                .filter(|it| is_selected(it.tag.origin))
            {
                self.add_entries(field, std::slice::from_ref(entry), authors);
            }
        }
        for tag in key_state.tags().filter(|tag| is_selected(tag.origin)) {
            self.add(&tag);
        }
    }

    /// The observations in the form that an operation carries.
    pub(in crate::replica) fn seen(&self, authors: &Authors) -> ObservedEntries<'_> {
        let counts = self.counts.iter().map(|count| ObservedContribution {
            field: count.field.as_deref().map(Raw),
            origin: count.origin,
            owner: count.owner,
            epoch: count.part.epoch,
            seq: count.part.seq,
            total: count.part.total,
        });
        ObservedEntries {
            dots: self
                .dots
                .iter()
                .map(|(ix, seq)| (authors.name(*ix), *seq))
                .collect(),
            counts: counts.collect(),
        }
    }
}

impl Replica {
    /// The observations for removing a whole key.
    ///
    /// Contributions are listed individually. If a hash has very many, those fields are removed
    /// first, so that no operation exceeds the frame size.
    pub(in crate::replica) fn observe_key(&mut self, key: &[u8], now: WallMs) -> Observed {
        self.record_if_expired(key, now);
        let mut observed = Observed::new(self.me);
        let Some(key_state) = self.keyspace.keys.lookup_for_write(key) else {
            return observed;
        };
        observed.add_key(key_state, &self.origins);
        if !observed.is_full() {
            return observed;
        }
        let mut fields: Vec<Blob> = observed
            .counts
            .into_iter()
            .filter_map(|count| count.field)
            .collect();
        fields.dedup();
        let names: Vec<&[u8]> = fields.iter().map(|field| &**field).collect();
        self.in_bulk(key, names.len(), now, |replica| {
            replica.remove_fields(key, &names, now);
        });
        // What remains are values, which need no list, and contributions to a string, of which each
        // origin has one.
        let mut observed = Observed::new(self.me);
        if let Some(key_state) = self.keyspace.keys.get(key) {
            observed.add_key(key_state, &self.origins);
        }
        observed
    }

    /// Removes the observed entries of a key, including its expiry.
    pub(crate) fn remove_observed(&mut self, key: &[u8], now: WallMs) {
        self.remove_with_reply(key, None, now);
    }

    pub(in crate::replica) fn remove_with_reply(
        &mut self,
        key: &[u8],
        reply_to: Option<(CallContext, &AtomicReply)>,
        now: WallMs,
    ) {
        let observed = self.observe_key(key, now);
        let seen = observed.seen(&self.origins);
        self.commit_with_reply(
            now,
            Action::Del {
                key: Raw(key),
                observed: seen,
            },
            reply_to,
        );
    }

    /// Removes the deadlines of a key whose data is gone. The operation that removed the data is
    /// not recorded, so this one depends on all applied operations of origins that are not Gone. A
    /// node that still has the data therefore keeps its deadlines until the data is removed.
    pub(crate) fn remove_orphan(&mut self, key: &[u8], now: WallMs) {
        let mut observed = self.observe_key(key, now);
        let is_held = |(ix, _): &(OriginIx, _)| self.origins.status(*ix) != OriginStatus::Gone;
        for (ix, state) in self.origins.written().filter(is_held) {
            set::observe_through(&mut observed.dots, self.me, ix, state.applied);
        }
        let seen = observed.seen(&self.origins);
        self.commit(
            now,
            Action::Del {
                key: Raw(key),
                observed: seen,
            },
        );
    }

    /// Removes the observed entries of fields, in as many operations as are needed for each to fit
    /// into a frame.
    pub(in crate::replica) fn remove_fields(&mut self, key: &[u8], fields: &[&[u8]], now: WallMs) {
        let mut rest = fields;
        while !rest.is_empty() {
            let mut observed = Observed::new(self.me);
            let hash = self
                .keyspace
                .keys
                .get(key)
                .and_then(|key_state| key_state.hash());
            let mut taken = 0;
            while taken < rest.len() && !observed.is_full() {
                if let Some(register) = hash.and_then(|hash| hash.registers.get(rest[taken])) {
                    observed.add_register(Some(rest[taken]), register, &self.origins);
                }
                taken += 1;
            }
            let (now_removed, later) = rest.split_at(taken);
            let seen = observed.seen(&self.origins);
            let fields = RawList(now_removed.iter().map(|field| Raw(field)).collect());
            self.commit(
                now,
                Action::Hdel {
                    key: Raw(key),
                    fields,
                    observed: seen,
                },
            );
            rest = later;
        }
    }

    /// Removes the expiry of a key that has just lost its last entry, because a key without data
    /// has no deadline.
    pub(in crate::replica) fn clear_expiry_if_empty(&mut self, key: &[u8], now: WallMs) {
        if self.keyspace.keys.get(key).is_some_and(KeyState::is_orphan) {
            self.remove_observed(key, now);
        }
    }
}
