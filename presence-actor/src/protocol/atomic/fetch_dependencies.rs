//! Fetching the operations that an atomic command or a fence waits for.
//!
//! These operations are usually in flight from their author. But the link to the author may be slow
//! or silently broken, or the author may have crashed, and anti-entropy takes two gossip rounds.
//! The peer whose command or fence depends on the operations already has them, so this node asks
//! that peer immediately, which limits the wait to one round trip. Only one fetch per author is
//! outstanding, so no operation is fetched twice in a round.

use std::collections::BTreeMap;

use headcount_cluster::Origin;

use crate::format::atomic::Dot;
use crate::format::wire::Frame;
use crate::protocol::State;

/// Missing operations, by author. Cleared every gossip round, which leaves the remainder to
/// anti-entropy.
#[derive(Debug, Default)]
pub(super) struct Fetches(BTreeMap<Origin, Fetch>);

#[derive(Debug)]
struct Fetch {
    /// The last operation that is needed.
    needed: u64,
    /// A peer that has it.
    source: Origin,
    /// The last operation that was requested.
    requested: u64,
}

impl State {
    /// Notes operations that a peer has applied and that something here waits for.
    pub(crate) fn record_needed(&mut self, dots: &[(Origin, u64)], source: Origin) {
        for &(author, needed) in dots {
            if author == source || author == self.origin() || self.last_received(author) >= needed {
                continue;
            }
            self.pulls
                .record_lag(author, needed, source, self.uptime.round());
            if self.node_behind(author) == source {
                continue; // the leader has sent them, or their commit
            }
            let fetch = self.atomic.fetches.0.entry(author).or_insert(Fetch {
                needed,
                source,
                requested: 0,
            });
            if fetch.needed < needed {
                *fetch = Fetch {
                    needed,
                    source,
                    ..*fetch
                };
            }
        }
    }

    /// Requests what is needed, unless an earlier request for the same author is open.
    pub(crate) fn fetch_missing(&mut self) {
        // A node that is catching up may need a snapshot before any operation.
        if self.atomic.fetches.0.is_empty() || !self.readiness.is_ready() || self.is_loading() {
            return;
        }
        let mut fetches = std::mem::take(&mut self.atomic.fetches.0);
        fetches.retain(|author, fetch| {
            let received = self.last_received(*author);
            let serves_fetches = self
                .peers
                .get(&fetch.source)
                .is_some_and(|peer| peer.link.supports_causality());
            if serves_fetches && (fetch.requested..fetch.needed).contains(&received) {
                fetch.requested = fetch.needed;
                let last = Dot {
                    origin: *author,
                    seq: fetch.needed,
                };
                self.send_atomic(
                    fetch.source,
                    Frame::Fetch {
                        first: received + 1,
                        last,
                    },
                );
            }
            received < fetch.needed
        });
        self.atomic.fetches.0 = fetches;
    }
}
