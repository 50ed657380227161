//! Origins and their streams.
//!
//! Each origin's writes form a stream of operations, numbered from 1 without gaps and applied in
//! that order on every node. One number, [`OriginState::applied`], therefore describes what this
//! node has from an origin, and together these numbers form the version vector. Delivery is causal:
//! an operation that observed another origin's entry is buffered until the operation that wrote the
//! entry has been applied ([`op_buffer`]), so that a removal cannot overtake what it removes.
//!
//! An origin that is Gone and whose operations all nodes have is *forgotten*: its index is reused, and
//! only its sequence number is retained for a while ([`forgotten`]). Shared entries can
//! outlive thousands of origins, so an origin is forgotten even though it still has some. It is
//! then *dormant*: it keeps its index, but appears in no version vector.

mod forgotten;
pub(crate) mod op_buffer;
pub(crate) mod oplog;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Deref;
use std::time::Duration;

use crdts::VClock;
use headcount_cluster::Origin;

use self::forgotten::ForgottenOrigins;
use self::op_buffer::OpBuffer;
use self::oplog::Oplog;
use crate::format::dot::OriginIx;
use crate::format::term_origin;
use crate::replica::store::authors::{Authors, OriginStatus};
use crate::telemetry::uptime::Uptime;

/// One origin.
#[derive(Debug)]
pub(crate) struct OriginState {
    pub(crate) origin: Origin,
    /// Sequence number of the last applied operation.
    pub(crate) applied: u64,
    /// Whether the membership layer has reported it. If not, no other component will ever declare
    /// it Gone.
    pub(crate) is_member: bool,
    pub(crate) log: Oplog,
    pub(crate) buffer: OpBuffer,
}

/// All origins that this node knows and has not forgotten.
#[derive(Debug, Default)]
pub(crate) struct Origins {
    /// By index. Slots listed in `free` are unused.
    list: Vec<OriginState>,
    free: Vec<OriginIx>,
    by_origin: BTreeMap<Origin, OriginIx>,
    /// Origins that are forgotten but still referenced by entries.
    dormant: BTreeMap<Origin, OriginIx>,
    gone: BTreeSet<Origin>,
    /// Those that have written anything.
    written: BTreeSet<Origin>,
    pub(crate) forgotten: ForgottenOrigins,
    /// The same origins under the same indices, with the data needed to read entries.
    authors: Authors,
}

/// The part that is enough for reading entries.
impl Deref for Origins {
    type Target = Authors;

    fn deref(&self) -> &Authors {
        &self.authors
    }
}

impl Origins {
    /// Returns the index of an origin. A process's new origin starts as hidden since `now`.
    pub(crate) fn intern(&mut self, origin: Origin, now: Uptime) -> OriginIx {
        if let Some(ix) = self.by_origin.get(&origin) {
            return *ix;
        }
        let (status, applied) = match self.forgotten.remove(origin) {
            Some(applied) => (OriginStatus::Gone, applied),
            None => (OriginStatus::Hidden { since: now }, 0),
        };
        let (log, buffer) = (Oplog::default(), OpBuffer::default());
        let state = OriginState {
            origin,
            applied,
            is_member: false,
            log,
            buffer,
        };
        let ix = if let Some(ix) = self.dormant.remove(&origin).or_else(|| self.free.pop()) {
            *self.get_mut(ix) = state;
            ix
        } else {
            self.list.push(state);
            OriginIx::new(self.list.len() - 1)
        };
        self.authors.register(ix, origin, status);
        self.by_origin.insert(origin, ix);
        if status == OriginStatus::Gone {
            self.gone.insert(origin);
        }
        if applied > 0 {
            self.written.insert(origin);
            // It was forgotten after its reconnect windows. Those of an origin that was only reported
            // Gone may still be open.
            self.set_lost_for(ix, Duration::MAX, false);
        }
        if status != OriginStatus::Gone && term_origin::is_term(origin) {
            // It owns nothing, so reads need not check whether its entries are hidden.
            self.set_status(ix, OriginStatus::Up);
        }
        ix
    }

    /// The index of an origin under which this node writes from now on.
    pub(crate) fn intern_own(&mut self, origin: Origin, now: Uptime) -> OriginIx {
        let ix = self.intern(origin, now);
        self.set_status(ix, OriginStatus::Up);
        self.get_mut(ix).is_member = true;
        ix
    }

    /// Records that all of a Gone origin's ephemeral entries have been dropped. It can add no more.
    pub(crate) fn mark_purged(&mut self, ix: OriginIx) {
        self.authors.mark_purged(ix);
    }

    /// Takes an origin that is Gone out of the vector. It is dormant until it is
    /// [released](Self::release).
    pub(crate) fn forget(&mut self, ix: OriginIx) {
        self.mark_purged(ix);
        self.set_lost_for(ix, Duration::MAX, false);
        let OriginState {
            origin, applied, ..
        } = *self.get(ix);
        debug_assert_eq!(
            self.status(ix),
            OriginStatus::Gone,
            "{origin} must be Gone before it is forgotten"
        );
        self.by_origin.remove(&origin);
        self.gone.remove(&origin);
        self.written.remove(&origin);
        self.dormant.insert(origin, ix);
        self.forgotten.record(origin, applied);
    }

    /// Frees the indices of dormant origins that are no longer referenced.
    pub(crate) fn release(&mut self, is_referenced: impl Fn(OriginIx) -> bool) {
        let released: BTreeMap<Origin, OriginIx> = self
            .dormant
            .extract_if(.., |_, ix| !is_referenced(*ix))
            .collect();
        if !released.is_empty() {
            self.free.extend(released.values());
            // Their last entries were only just removed.
            self.forgotten
                .refresh(|origin| released.contains_key(&origin));
        }
    }

    /// Drops the oldest records beyond `cap`, except those of origins that are dormant or still
    /// mentioned.
    pub(crate) fn shrink_forgotten(&mut self, cap: usize, is_mentioned: impl Fn(Origin) -> bool) {
        let cap = cap + self.dormant.len();
        self.forgotten.shrink(cap, |origin| {
            self.dormant.contains_key(&origin) || is_mentioned(origin)
        });
    }

    pub(crate) fn is_dormant(&self, ix: OriginIx) -> bool {
        self.dormant.contains_key(&self.name(ix))
    }

    pub(crate) fn has_dormant(&self) -> bool {
        !self.dormant.is_empty()
    }

    /// The index by which entries name an origin, dormant or not.
    pub(crate) fn find_author(&self, origin: Origin) -> Option<OriginIx> {
        self.find(origin)
            .or_else(|| self.dormant.get(&origin).copied())
    }

    /// Drops the logs of all origins but one.
    pub(crate) fn clear_logs_except(&mut self, kept: OriginIx) {
        for ix in self.by_origin.values().filter(|ix| **ix != kept) {
            self.list[ix.index()].log.clear();
        }
    }

    /// How many there are.
    pub(crate) fn len(&self) -> usize {
        self.by_origin.len()
    }

    /// An exclusive upper bound on all indices.
    #[cfg(test)]
    pub(crate) fn slots(&self) -> usize {
        self.list.len()
    }

    /// Whether an origin is known to be Gone, forgotten or not.
    pub(crate) fn is_gone(&self, origin: Origin) -> bool {
        match self.find(origin) {
            Some(ix) => self.status(ix) == OriginStatus::Gone,
            None => self.forgotten.get(origin).is_some(),
        }
    }

    pub(crate) fn find(&self, origin: Origin) -> Option<OriginIx> {
        self.by_origin.get(&origin).copied()
    }

    pub(crate) fn get(&self, ix: OriginIx) -> &OriginState {
        &self.list[ix.index()]
    }

    pub(crate) fn get_mut(&mut self, ix: OriginIx) -> &mut OriginState {
        &mut self.list[ix.index()]
    }

    /// All origins, ordered by their wire identifiers, which are the same on every node.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (OriginIx, &OriginState)> {
        self.by_origin.values().map(|ix| (*ix, self.get(*ix)))
    }

    pub(crate) fn indices(&self) -> Vec<OriginIx> {
        self.by_origin.values().copied().collect()
    }

    /// Those that are Gone and not forgotten.
    pub(crate) fn gone(&self) -> impl Iterator<Item = (Origin, &OriginState)> {
        self.gone
            .iter()
            .map(|origin| (*origin, self.get(self.by_origin[origin])))
    }

    /// The origins with at least one applied operation, ordered by their wire identifiers.
    pub(crate) fn written(&self) -> impl Iterator<Item = (OriginIx, &OriginState)> {
        self.written
            .iter()
            .map(|origin| self.by_origin[origin])
            .map(|ix| (ix, self.get(ix)))
    }

    /// An origin's operations are applied up to `seq`.
    pub(crate) fn advance(&mut self, ix: OriginIx, seq: u64) -> &mut OriginState {
        let state = &mut self.list[ix.index()];
        if state.applied == 0 {
            self.written.insert(state.origin);
        }
        state.applied = seq;
        state
    }

    /// Withdraws this node's operations after `seq`, which no other node has seen.
    pub(crate) fn rewind(&mut self, ix: OriginIx, seq: u64) {
        let state = &mut self.list[ix.index()];
        state.applied = seq;
        state.log.truncate(seq);
        if seq == 0 {
            self.written.remove(&state.origin);
        }
    }

    /// The last applied sequence number of an origin, even a forgotten one. Zero if it is unknown.
    pub(crate) fn applied(&self, origin: Origin) -> u64 {
        match self.find(origin) {
            Some(ix) => self.get(ix).applied,
            None => self.forgotten.get(origin).unwrap_or(0),
        }
    }

    /// The version vector.
    pub(crate) fn vector(&self) -> VClock<Origin> {
        let mut vector = VClock::new();
        for (_, state) in self.written() {
            vector.dots.insert(state.origin, state.applied);
        }
        vector
    }

    pub(crate) fn set_client_grace(&mut self, ix: OriginIx, is_running: bool) {
        self.authors.set_client_grace(ix, is_running);
    }

    pub(crate) fn set_lost_for(&mut self, ix: OriginIx, lost_for: Duration, hides_entries: bool) {
        self.authors.set_lost_for(ix, lost_for, hides_entries);
    }

    pub(crate) fn set_status(&mut self, ix: OriginIx, status: OriginStatus) {
        self.authors.set_status(ix, status);
        if status == OriginStatus::Gone {
            self.gone.insert(self.name(ix));
        }
    }
}
