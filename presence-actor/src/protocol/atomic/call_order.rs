//! The order of one node's atomic commands on one key: none takes effect after a later one.
//!
//! A caller pipelines its calls, and sends them again when the leader or the link changes. An earlier
//! call can then be missing, if it wrote nothing and its reply was lost, or if a leader lost it in an
//! election. So the leader refuses a call if a later call on the key has written.

use std::collections::BTreeMap;

use headcount_cluster::Origin;

use crate::format::atomic::KeyHash;
use crate::protocol::State;

/// For each caller and key, the number of the latest call that has written.
#[derive(Debug, Default)]
pub(super) struct LatestWrites(BTreeMap<(Origin, KeyHash), u64>);

impl LatestWrites {
    pub(super) fn record(&mut self, caller: Origin, key: KeyHash, number: u64) {
        let latest = self.0.entry((caller, key)).or_default();
        *latest = number.max(*latest);
    }

    /// Whether a later call of this caller has written to the key.
    pub(super) fn has_overtaken(&self, caller: Origin, key: &[u8], number: u64) -> bool {
        let latest = self.0.get(&(caller, KeyHash::of(key)));
        latest.is_some_and(|latest| *latest > number)
    }

    pub(super) fn len(&self) -> usize {
        self.0.len()
    }
}

impl State {
    /// Forgets the writes before which all calls of their caller have ended.
    pub(super) fn prune_latest_writes(&mut self) {
        let (me, origins, atomic) = (self.origin(), &self.replica.origins, &mut self.atomic);
        atomic.latest_writes.0.retain(|(caller, _), number| {
            if *caller == me {
                atomic.calls.has_open_call_before(*number)
            } else {
                atomic.replies.contains(*caller, *number) && !origins.is_gone(*caller)
            }
        });
    }
}
