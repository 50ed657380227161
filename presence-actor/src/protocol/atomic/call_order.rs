//! The order of one node's atomic commands on one key: none takes effect after a later one.
//!
//! A caller pipelines its calls, and sends them again when the home node or the link changes. Three
//! rules keep their order:
//!
//! 1. A node that is not the key's home node in its own view keeps the call until its view changes or
//!    the caller withdraws it. If it rejected the call, it could accept the next one a moment later.
//! 2. A caller withdraws its calls newest first, so a former home node executes a prefix of them.
//! 3. A home node refuses a call if a later call on the key has written. That remains possible if the
//!    call wrote nothing and its reply was lost, or if a leader lost it in an election.

use std::collections::BTreeMap;

use headcount_cluster::{Origin, WallMs};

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
    /// Queues the misrouted calls of which this node has become the home node, and drops those that
    /// a former home node has answered, which their caller does not withdraw.
    pub(super) fn review_misrouted_calls(&mut self, now: WallMs) {
        for (caller, request) in std::mem::take(&mut self.atomic.misrouted).into_calls() {
            self.handle_call(caller, request, now);
        }
    }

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
