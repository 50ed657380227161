//! Observed-remove metadata: records which entries a command has seen, so that it removes only those.

use headcount_cluster::knobs::Knob;
use headcount_cluster::{Origin, WallMs};
use smallvec::SmallVec;

use super::{ForCall, Replica};
use crate::answers::Answer;
use crate::blob::Blob;
use crate::dot::{OriginIx, Owner, Tag};
use crate::limits::{MAX_SEEN_BYTES, MAX_SEEN_COUNTS};
use crate::op::{Action, Seen, SeenCount};
use crate::raw::{Raw, Several};
use crate::store::authors::{Authors, Standing};
use crate::store::entry::Entry;
use crate::store::register::{Content, Register};

/// An observed contribution, before it is borrowed by an operation.
#[derive(Debug)]
struct Counted {
    field: Option<Blob>,
    origin: Origin,
    owner: Owner,
    epoch: u64,
    seq: u64,
    total: i64,
}

/// The entries observed so far. This node's own writes are implied and not recorded.
#[derive(Debug)]
pub(super) struct Observed {
    me: OriginIx,
    dots: SmallVec<[(OriginIx, u64); 1]>,
    counts: Vec<Counted>,
    /// The total length of the field names in `counts`.
    field_bytes: usize,
}

impl Observed {
    pub(super) fn nothing(me: OriginIx) -> Self {
        Self { me, dots: SmallVec::new(), counts: Vec::new(), field_bytes: 0 }
    }

    pub(super) fn note(&mut self, tag: &Tag) {
        self.note_all(tag.origin, tag.seq);
    }

    /// Observes all of an origin's entries up to `seq`.
    fn note_all(&mut self, origin: OriginIx, seq: u64) {
        if origin == self.me {
            return;
        }
        match self.dots.binary_search_by_key(&origin, |(known, _)| *known) {
            Ok(at) => self.dots[at].1 = seq.max(self.dots[at].1),
            Err(at) => self.dots.insert(at, (origin, seq)),
        }
    }

    pub(super) fn note_register(&mut self, field: Option<&[u8]>, register: &Register, authors: &Authors) {
        for row in register.rows.iter() {
            self.note(&row.tag);
            if let Content::Count(count) = row.content()
                && row.tag.origin != self.me
            {
                self.field_bytes += field.map_or(0, <[u8]>::len);
                self.counts.push(Counted {
                    field: field.map(Blob::from),
                    origin: authors.name(row.tag.origin),
                    owner: row.tag.owner,
                    epoch: count.epoch,
                    seq: row.tag.seq,
                    total: count.total,
                });
            }
        }
    }

    /// Whether the observations have reached the size limit for one operation.
    pub(super) fn is_heavy(&self) -> bool {
        self.counts.len() >= Knob::SeenCounts.cap(MAX_SEEN_COUNTS) || self.field_bytes >= MAX_SEEN_BYTES
    }

    pub(super) fn note_entry(&mut self, entry: &Entry, authors: &Authors) {
        self.note_register(None, entry.string(), authors);
        if matches!(entry, Entry::String(_)) {
            return;
        }
        for (field, register) in entry.hash().into_iter().flat_map(|hash| hash.rows.iter()) {
            self.note_register(Some(field), register, authors);
        }
        for tag in entry.set().into_iter().flat_map(|set| set.rows.values()).flat_map(|tags| tags.iter()) {
            self.note(tag);
        }
        for (key, element) in entry.list().into_iter().flat_map(|list| &list.elements) {
            self.note(&element.tag(key));
        }
        for row in entry.expiry() {
            self.note(&row.tag);
        }
    }

    /// The observations in the form that an operation carries.
    pub(super) fn seen(&self, authors: &Authors) -> Seen<'_> {
        let counts = self.counts.iter().map(|count| SeenCount {
            field: count.field.as_deref().map(Raw),
            origin: count.origin,
            owner: count.owner,
            epoch: count.epoch,
            seq: count.seq,
            total: count.total,
        });
        Seen { dots: self.dots.iter().map(|(ix, seq)| (authors.name(*ix), *seq)).collect(), counts: counts.collect() }
    }
}

impl Replica {
    /// The observations for removing a whole key.
    ///
    /// Contributions are listed individually. If a hash has very many, those fields are removed first, so that no
    /// operation exceeds the frame size.
    pub(super) fn observe_key(&mut self, key: &[u8], now: WallMs) -> Observed {
        let mut observed = Observed::nothing(self.me);
        let Some(entry) = self.keyspace.keys.aim(key) else { return observed };
        observed.note_entry(entry, &self.origins);
        if !observed.is_heavy() {
            return observed;
        }
        let mut fields: Vec<Blob> = observed.counts.into_iter().filter_map(|count| count.field).collect();
        fields.dedup();
        let names: Vec<&[u8]> = fields.iter().map(|field| &**field).collect();
        self.in_bulk(key, names.len(), now, |replica| replica.remove_fields(key, &names, now));
        // What remains are values, which need no list, and contributions to a string, of which each origin has one.
        let mut observed = Observed::nothing(self.me);
        if let Some(entry) = self.keyspace.keys.get(key) {
            observed.note_entry(entry, &self.origins);
        }
        observed
    }

    /// Removes the observed entries of a key, including its expiry.
    pub(crate) fn remove_observed(&mut self, key: &[u8], now: WallMs) {
        self.remove_answering(key, None, now);
    }

    pub(super) fn remove_answering(&mut self, key: &[u8], answers: Option<(ForCall, &Answer)>, now: WallMs) {
        let observed = self.observe_key(key, now);
        let seen = observed.seen(&self.origins);
        self.commit_answering(now, Action::Del { key: Raw(key), seen }, answers);
    }

    /// Removes the deadlines of a key whose data is gone. The operation that removed the data is not recorded, so this
    /// one depends on all applied operations of origins that are not Gone. A node that still has the data therefore
    /// keeps its deadlines until the data is removed.
    pub(crate) fn remove_orphan(&mut self, key: &[u8], now: WallMs) {
        let mut observed = self.observe_key(key, now);
        let is_held = |(ix, _): &(OriginIx, _)| self.origins.standing(*ix) != Standing::Gone;
        for (ix, state) in self.origins.written().filter(is_held) {
            observed.note_all(ix, state.applied);
        }
        let seen = observed.seen(&self.origins);
        self.commit(now, Action::Del { key: Raw(key), seen });
    }

    /// Removes the observed entries of fields, in as many operations as are needed for each to fit into a frame.
    pub(super) fn remove_fields(&mut self, key: &[u8], fields: &[&[u8]], now: WallMs) {
        let mut rest = fields;
        while !rest.is_empty() {
            let mut observed = Observed::nothing(self.me);
            let hash = self.keyspace.keys.get(key).and_then(|entry| entry.hash());
            let mut taken = 0;
            while taken < rest.len() && !observed.is_heavy() {
                if let Some(register) = hash.and_then(|hash| hash.rows.get(rest[taken])) {
                    observed.note_register(Some(rest[taken]), register, &self.origins);
                }
                taken += 1;
            }
            let (now_removed, later) = rest.split_at(taken);
            let seen = observed.seen(&self.origins);
            let fields = Several(now_removed.iter().map(|field| Raw(field)).collect());
            self.commit(now, Action::Hdel { key: Raw(key), fields, seen });
            rest = later;
        }
    }

    /// Removes the expiry of a key that has just lost its last entry, because a key without data has no deadline.
    pub(super) fn settle_empty(&mut self, key: &[u8], now: WallMs) {
        if self.keyspace.keys.get(key).is_some_and(Entry::is_orphan) {
            self.remove_observed(key, now);
        }
    }
}
