//! Background comparison of replicas, and repair of the differences.
//!
//! Equal version vectors imply equal entries only while the metadata that merging needs is kept,
//! and that metadata is not kept forever. So the nodes form a ring, and each node scans its entries
//! and sends their digests to its successor to be checked, at most one batch per gossip round. If
//! every node's entries are on its successor, all nodes have the same entries.
//!
//! Writes continue meanwhile, so an entry that the peer lacks is not necessarily a difference:
//!
//! 1. This node sends the digests with its vector.
//! 2. The peer waits until it has applied that vector, and replies with the entries that it lacks
//!    and its own vector.
//! 3. This node waits until it has applied the reply's vector. Any operation that removed or
//!    changed an entry on the peer has then done so here too, so an entry that is still unchanged
//!    is a difference.
//!
//! No clock is involved: expired and hidden entries are compared like any others. A difference is
//! logged and counted, and this node merges a snapshot from the peer.

use std::ops::Bound::{Excluded, Unbounded};

use headcount_cluster::Origin;
use headcount_cluster::primitives::knobs::Knob;

use crate::collections::blob::Blob;
use crate::format::wire::{EntryDigest, Frame, KeyDigests, WireVector};
use crate::protocol::peers::{CompareRequest, Peer};
use crate::protocol::{State, StateEvent};
use crate::replica::store::scan::ScanCursor;
use crate::types::limits::STALL_TIMEOUT_ROUNDS;

/// Minimum gossip rounds between two passes. One minute at the default interval.
pub(crate) const PAUSE_ROUNDS: u64 = 300;

/// The length of a pause for each batch of the preceding pass, unless that pass found a difference.
const PAUSE_ROUNDS_PER_BATCH: u64 = 9;

/// This node's side of the comparison.
#[derive(Debug, Default)]
pub(crate) struct Comparison {
    pass: Option<Pass>,
    /// The gossip round in which the next pass begins.
    next_pass: u64,
    /// Whether the next pass begins without a pause.
    is_urgent: bool,
    /// Whether a difference was reported, and no pass without one has followed.
    has_differed: bool,
    /// The gossip round in which a snapshot was merged. Set while local entries may still be ahead
    /// of the vector.
    merged_round: Option<u64>,
    last_id: u64,
}

/// One scan of all entries.
#[derive(Debug)]
struct Pass {
    /// How many batches have been compared. Time spent waiting does not lengthen the pause.
    batches: u64,
    /// All entries before the cursor have been compared.
    cursor: ScanCursor,
    batch: Option<DigestBatch>,
    has_differences: bool,
}

/// Digests that were sent to a peer.
#[derive(Debug)]
struct DigestBatch {
    id: u64,
    peer: Origin,
    sent_round: u64,
    keys: Vec<KeyDigests>,
    end: ScanCursor,
    reply: Option<CompareReply>,
}

#[derive(Debug)]
struct CompareReply {
    vector: WireVector,
    missing: Vec<u32>,
}

impl Comparison {
    /// Begins the next pass without a pause, because a node may have returned from a long absence.
    pub(crate) fn expedite(&mut self) {
        self.is_urgent = true;
    }

    pub(crate) fn record_snapshot(&mut self, round: u64) {
        self.merged_round = Some(round);
    }
}

impl State {
    /// Does the comparison's work of one gossip round.
    pub(crate) fn compare_round(&mut self) {
        self.check_snapshot_caught_up();
        let requesters = self
            .peers
            .iter()
            .filter(|(_, peer)| peer.link.compare_request.is_some());
        for peer in requesters.map(|(origin, _)| *origin).collect::<Vec<_>>() {
            self.reply_to_comparison(peer);
        }
        if self.is_comparable() {
            self.finish_batch();
        }
        // The batch may have led to a snapshot.
        if self.is_comparable() {
            self.send_batch();
        }
    }

    /// A snapshot's entries are read after its vector is captured, so they may show the effects of
    /// later operations. Those arrive within a few rounds, during which the peers also report their
    /// vectors.
    fn check_snapshot_caught_up(&mut self) {
        let has_caught_up = || {
            self.peers
                .reachable(&self.replica)
                .all(|peer| peer.is_covered_by(&self.replica))
        };
        let is_over =
            |round| self.uptime.round() >= round + STALL_TIMEOUT_ROUNDS && has_caught_up();
        if self.comparison.merged_round.is_some_and(is_over) {
            self.comparison.merged_round = None;
        }
    }

    /// Whether the version vector exactly describes the local entries.
    fn is_comparable(&self) -> bool {
        self.is_advertised_ready()
            && !self.closed
            && !self.snapshot_loader.is_active()
            && self.comparison.merged_round.is_none()
    }

    /// The next node in the ring that can take part.
    fn successor(&self) -> Option<Origin> {
        let mut ring = self
            .peers
            .range((Excluded(self.origin()), Unbounded))
            .chain(self.peers.iter());
        let is_eligible = |peer: &Peer| peer.up && peer.ready && peer.is_established();
        ring.find(|(_, peer)| is_eligible(peer))
            .map(|(origin, _)| *origin)
    }

    fn send_batch(&mut self) {
        let round = self.uptime.round();
        let Some(peer) = self.successor() else { return };
        let comparison = &mut self.comparison;
        if comparison.pass.is_none()
            && (std::mem::take(&mut comparison.is_urgent) || round >= comparison.next_pass)
        {
            comparison.pass = Some(Pass {
                batches: 0,
                cursor: ScanCursor::Start,
                batch: None,
                has_differences: false,
            });
        }
        let Some(pass) = comparison.pass.as_mut().filter(|pass| pass.batch.is_none()) else {
            return;
        };
        let mut end = pass.cursor.clone();
        let keys = self.replica.next_digests(&mut end, self.batch_sizes);
        if keys.is_empty() {
            return self.advance_pass(end);
        }
        comparison.last_id += 1;
        let id = comparison.last_id;
        pass.batch = Some(DigestBatch {
            id,
            peer,
            sent_round: round,
            keys: keys.clone(),
            end,
            reply: None,
        });
        self.peers.send(
            peer,
            &Frame::CompareRequest {
                id,
                vector: self.wire_vector(),
                keys,
            },
        );
    }

    pub(super) fn handle_compare(&mut self, from: Origin, request: CompareRequest) {
        if let Some(peer) = self.peers.get_mut(from) {
            peer.link.compare_request = Some(request);
            self.reply_to_comparison(from);
        }
    }

    fn reply_to_comparison(&mut self, to: Origin) {
        let request = self
            .peers
            .get(&to)
            .and_then(|peer| peer.link.compare_request.as_ref());
        if !(request.is_some_and(|request| self.has_applied(&request.vector))
            && self.is_comparable())
        {
            return;
        }
        let Some(request) = self
            .peers
            .get_mut(to)
            .and_then(|peer| peer.link.compare_request.take())
        else {
            return;
        };
        let missing = enumerate_entries(&request.keys)
            .filter(|(_, key, entry)| self.has_entry(key, entry) == Some(false));
        let missing = missing.map(|(number, ..)| number).collect();
        self.peers.send(
            to,
            &Frame::CompareReply {
                id: request.id,
                vector: self.wire_vector(),
                missing,
            },
        );
    }

    pub(super) fn handle_compared(
        &mut self,
        from: Origin,
        id: u64,
        vector: WireVector,
        missing: Vec<u32>,
    ) {
        let batch = self
            .comparison
            .pass
            .as_mut()
            .and_then(|pass| pass.batch.as_mut());
        if let Some(batch) = batch.filter(|batch| batch.id == id && batch.peer == from) {
            batch.reply = Some(CompareReply { vector, missing });
        }
    }

    /// Evaluates the batch once its reply allows that. A batch that times out is dropped, and its
    /// entries are sent again.
    fn finish_batch(&mut self) {
        let Some(batch) = self
            .comparison
            .pass
            .as_ref()
            .and_then(|pass| pass.batch.as_ref())
        else {
            return;
        };
        let is_decided = batch
            .reply
            .as_ref()
            .is_some_and(|reply| reply.missing.is_empty() || self.has_applied(&reply.vector));
        let is_over = is_decided || self.uptime.round() >= batch.sent_round + STALL_TIMEOUT_ROUNDS;
        let Some(batch) = self
            .comparison
            .pass
            .as_mut()
            .and_then(|pass| pass.batch.take_if(|_| is_over))
        else {
            return;
        };
        let Some(reply) = batch.reply.filter(|_| is_decided) else {
            return;
        };
        let missing = enumerate_entries(&batch.keys)
            .filter(|(number, ..)| reply.missing.binary_search(number).is_ok());
        let differing = missing.filter(|(_, key, entry)| self.has_entry(key, entry) == Some(true));
        let differing: Vec<&Blob> = differing.map(|(_, key, _)| key).collect();
        self.stats.compared_rows += enumerate_entries(&batch.keys).count() as u64;
        self.stats.differing_rows += differing.len() as u64;
        if let Some(key) = differing.first() {
            self.repair_difference(batch.peer, key);
        }
        self.advance_pass(batch.end);
    }

    /// Requests a snapshot at most once per pass, which bounds the cost of a difference that a
    /// snapshot does not fix.
    fn repair_difference(&mut self, peer: Origin, key: &Blob) {
        let Some(pass) = &mut self.comparison.pass else {
            return;
        };
        if std::mem::replace(&mut pass.has_differences, true) {
            return;
        }
        self.comparison.has_differed = true;
        if let Some(node) = self.peers.get(&peer).map(|peer| peer.member.node.clone()) {
            self.events.push_back(StateEvent::ReplicasDiffer {
                peer: node,
                key: key.to_bytes(),
            });
            self.request_snapshot(peer);
            self.peers.wake_shell();
        }
    }

    fn advance_pass(&mut self, cursor: ScanCursor) {
        let round = self.uptime.round();
        let comparison = &mut self.comparison;
        let Some(pass) = &mut comparison.pass else {
            return;
        };
        pass.cursor = cursor;
        pass.batches += 1;
        let Some(pass) = comparison.pass.take_if(|pass| pass.cursor.is_at_end()) else {
            return;
        };
        let pause = if pass.has_differences {
            0
        } else {
            pass.batches * PAUSE_ROUNDS_PER_BATCH
        };
        comparison.next_pass =
            round + pause.max(Knob::ComparisonPauseRounds.cap_rounds(PAUSE_ROUNDS));
        if !pass.has_differences && std::mem::take(&mut comparison.has_differed) {
            self.events.push_back(StateEvent::ReplicasAgree);
        }
    }
}

/// The entries of a batch, with the indexes by which a reply refers to them.
fn enumerate_entries(keys: &[KeyDigests]) -> impl Iterator<Item = (u32, &Blob, &EntryDigest)> {
    let entries = keys
        .iter()
        .flat_map(|of_key| of_key.entries.iter().map(|entry| (&of_key.key, entry)));
    (0..)
        .zip(entries)
        .map(|(number, (key, entry))| (number, key, entry))
}
