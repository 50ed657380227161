//! Final sequence numbers of forgotten origins.
//!
//! An origin is *forgotten* when it is Gone and has been dropped from the version vector. Its final
//! sequence number filters late arrivals: an entry, operation or version vector that names the
//! origin is compared with that number, so that it is not mistaken for new data. This costs no
//! traffic, because a node mentions a forgotten origin only to peers that mention it first.
//!
//! The table is bounded: beyond the limit, the oldest record that no peer mentions is dropped. A
//! peer can mention the dropped origin later only if the peer was absent while enough other origins
//! ended to fill the table. A record that a peer mentions is kept regardless of the limit, because
//! the peer is waiting to learn that this node has forgotten the origin.

use foldhash::fast::RandomState;
use headcount_cluster::Origin;
use indexmap::IndexMap;

/// The numbers of forgotten origins, the oldest first.
#[derive(Debug, Default)]
pub(crate) struct ForgottenOrigins {
    applied: IndexMap<Origin, u64, RandomState>,
}

impl ForgottenOrigins {
    /// Records that an origin was applied at least up to `applied`.
    pub(crate) fn record(&mut self, origin: Origin, applied: u64) {
        let known = self.applied.entry(origin).or_default();
        *known = applied.max(*known);
    }

    /// Makes these numbers the last to be dropped.
    pub(crate) fn refresh(&mut self, is_selected: impl Fn(Origin) -> bool) {
        self.applied.sort_by_key(|origin, _| is_selected(*origin));
    }

    /// Drops the oldest records beyond `cap`, except those that are still mentioned.
    pub(crate) fn shrink(&mut self, cap: usize, is_mentioned: impl Fn(Origin) -> bool) {
        let mut excess = self.applied.len().saturating_sub(cap);
        if excess > 0 {
            self.applied.retain(|origin, _| {
                let keep = excess == 0 || is_mentioned(*origin);
                excess -= usize::from(!keep);
                keep
            });
        }
    }

    /// Removes an origin's record, because the origin is in use again.
    pub(crate) fn remove(&mut self, origin: Origin) -> Option<u64> {
        self.applied.shift_remove(&origin)
    }

    /// The sequence number at which an origin was forgotten.
    pub(crate) fn get(&self, origin: Origin) -> Option<u64> {
        self.applied.get(&origin).copied()
    }

    /// The origins with at least one applied operation, oldest first.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (Origin, u64)> {
        self.applied
            .iter()
            .map(|(origin, applied)| (*origin, *applied))
            .filter(|(_, applied)| *applied > 0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::limits::MAX_FORGOTTEN_ORIGINS;

    #[test]
    fn the_limit_evicts_the_oldest_origin_that_no_peer_mentions() {
        let mut forgotten = ForgottenOrigins::default();
        let many = MAX_FORGOTTEN_ORIGINS as u64;
        (0..many).for_each(|n| forgotten.record(Origin(n), n + 1));
        forgotten.record(Origin(0), 0);
        assert_eq!(
            forgotten.get(Origin(0)),
            Some(1),
            "a recorded number never decreases"
        );
        forgotten.shrink(MAX_FORGOTTEN_ORIGINS, |_| false);
        assert_eq!(
            forgotten.iter().count(),
            MAX_FORGOTTEN_ORIGINS,
            "nothing is evicted at the limit"
        );
        forgotten.record(Origin(many), 7);
        forgotten.shrink(MAX_FORGOTTEN_ORIGINS, |origin| origin <= Origin(1));
        assert_eq!(
            forgotten.get(Origin(0)),
            Some(1),
            "a mentioned origin is kept"
        );
        assert_eq!(
            (forgotten.get(Origin(1)), forgotten.get(Origin(2))),
            (Some(2), None)
        );
        assert_eq!(forgotten.iter().count(), MAX_FORGOTTEN_ORIGINS);
        assert_eq!(forgotten.remove(Origin(many)), Some(7));
    }
}
