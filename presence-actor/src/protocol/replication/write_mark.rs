//! Write acknowledgements for Redis' `WAIT`: how many peers have all the writes that callers on
//! this node have made.
//!
//! Peers acknowledge this node's own operations immediately, but those of third nodes only with
//! their next version vector. A caller's atomic commands are written by their leaders, which may
//! be such third nodes. So this node first writes a *fence*: an operation that peers apply only
//! after the operations that leaders wrote for this node's callers. An acknowledgement of
//! the fence then covers those too.

use crate::format::atomic::Dot;
use crate::format::term_origin;
use crate::protocol::State;
use crate::protocol::peers::Peer;

/// Identifies the writes that this node's callers had made at one point in time.
#[derive(Debug, Clone)]
pub struct WriteMark(Vec<Dot>);

impl State {
    /// Marks the writes so far, and asks the peers to acknowledge them without delay.
    pub fn mark_writes(&mut self) -> WriteMark {
        self.fence_results();
        self.request_acks();
        // Besides this node's origin, this leaves its former origins and departed leaders, which
        // no fence covers.
        let dots = self.wire_vector().into_iter().filter(|(origin, _)| {
            self.node_behind(*origin) == *origin && !self.peers.contains_key(origin)
        });
        WriteMark(dots.map(|(origin, seq)| Dot { origin, seq }).collect())
    }

    /// Makes this node's last operation cover what leaders have written for its callers.
    pub(super) fn fence_results(&mut self) {
        // Inside a transaction, a needless fence would write its first marker.
        if !self.closed && !self.unfenced.is_empty() {
            self.replica.fence();
        }
    }

    /// Asks the peers to acknowledge an atomic command's write without delay. Returns the operation
    /// that they must have: for a committed one, a fence, because only authors get acknowledgements.
    pub(crate) fn request_acks_of(&mut self, mut dot: Dot) -> Dot {
        if term_origin::is_term(dot.origin) {
            self.replica.fence();
            (dot.origin, dot.seq) = (self.origin(), self.last_seq());
        }
        self.request_acks();
        dot
    }

    /// How many peers are Up, linked, and known to have applied the marked writes.
    pub fn count_replicas(&self, WriteMark(dots): &WriteMark) -> usize {
        // An origin is forgotten only when all peers have its operations.
        let has = |peer: &Peer, dot: Dot| {
            dot.seq == 0 || peer.has(dot) || self.origins.find(dot.origin).is_none()
        };
        self.peers
            .values()
            .filter(|peer| {
                peer.up && peer.is_established() && dots.iter().all(|dot| has(peer, *dot))
            })
            .count()
    }
}
