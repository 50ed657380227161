//! The snapshots of one actor on its host: where each goes, and which backup nodes have it.
//!
//! Whether the actor has a pointer is always read from the replica, because the other side of a
//! partition may have deleted it.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use headcount_cluster::Origin;
use headcount_presence::Error;
use headcount_presence::types::reserved_keys::SAVED_PREFIX;
use tokio::time::Instant;

use super::pointer::{Pointer, encode_full};
use super::selection::BackupNode;
use crate::actors::instance::cell::ActorCell;
use crate::actors::placement::kind::ActorKind;
use crate::actors::placement::placement_record::PlacementClaim;
use crate::copies::record::{self, CopyId, Record};

/// How long an actor has copies before its latest snapshot is replicated to all nodes. This bounds
/// what three failures can lose, and puts the state of an idle actor on every node.
const MAX_COPY_AGE: Duration = Duration::from_mins(10);

/// How long an actor's first copy waits for the other backup nodes before it is confirmed alone.
const CONFIRMATION_DELAY: Duration = Duration::from_millis(500);

/// Where a snapshot goes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Reach {
    /// To the backup nodes, if the host has any.
    Backups,
    /// To all nodes, for an awaited save or an award.
    All,
    /// To all nodes, as the last one from this host. That also works at the memory limit.
    Final,
}

pub(crate) struct Outgoing {
    /// The epoch and the sequence number of the last snapshot.
    epoch: u64,
    sequence: u64,
    /// The number of this node's last operation when the pointer or a replicated snapshot was written.
    written_at: u64,
    copy: Option<Box<OutgoingCopy>>,
}

struct OutgoingCopy {
    /// The last snapshot.
    snapshot: Bytes,
    /// The sequence number of the last snapshot that went to all nodes.
    replicated: u64,
    started_at: Instant,
    /// The nodes that the pointer names, each with the sequence number that it has acknowledged.
    nodes: Vec<(BackupNode, Option<u64>)>,
}

impl Outgoing {
    pub(crate) fn new(epoch: u64) -> Self {
        Self {
            epoch,
            sequence: 0,
            written_at: 0,
            copy: None,
        }
    }

    /// Records a write to the replica of this size, unless that is zero. Returns the size.
    fn record_write(&mut self, kind: &ActorKind, bytes: usize) -> usize {
        if bytes > 0 {
            self.written_at = last_operation(kind);
        }
        bytes
    }

    /// Whether the backup nodes must not store the next snapshot, because that could lose or hide
    /// an earlier one.
    fn needs_all_nodes(&self, kind: &ActorKind, claim: &PlacementClaim) -> bool {
        self.epoch != claim.epoch
            || match kind.own_snapshot(claim) {
                Some(stored) => Pointer::parse(&stored).is_some() != self.copy.is_some(),
                None => self.copy.is_some() || kind.nearest_snapshot(claim).is_some(),
            }
    }

    /// Replaces the pointer with the last snapshot. Returns its size.
    fn replace_pointer(&mut self, kind: &ActorKind, claim: &PlacementClaim) -> usize {
        // This fails only if the node has stopped. The pointer and its copies then remain.
        let stored =
            (self.copy).take_if(|it| kind.store_snapshot(claim, &it.snapshot, true).is_ok());
        self.record_write(kind, stored.map_or(0, |copy| copy.snapshot.len()))
    }
}

impl OutgoingCopy {
    /// Adds the planned nodes. The others stay named until these have all acknowledged a copy.
    fn follow(&mut self, plan: &[BackupNode]) {
        for node in plan {
            if self.nodes.iter().all(|(named, _)| named != node) {
                self.nodes.push((node.clone(), None));
            }
        }
        if self.is_acknowledged(plan, 0) {
            self.nodes.retain(|(node, _)| plan.contains(node));
        }
    }

    fn is_acknowledged(&self, plan: &[BackupNode], sequence: u64) -> bool {
        plan.iter().all(|planned| {
            (self.nodes.iter()).any(|(node, acked)| node == planned && *acked >= Some(sequence))
        })
    }

    /// Whether no node is confirmed yet. A restore needs a confirmed node if there is one, so the
    /// actor would not survive the failure of its host and of a node that was confirmed alone.
    fn delays_confirmation(&self) -> bool {
        self.started_at.elapsed() < CONFIRMATION_DELAY
            && self.nodes.iter().any(|(_, acked)| acked.is_none())
    }

    /// Returns the size of the pointer, or zero if it has not changed.
    fn write_pointer(&self, kind: &ActorKind, claim: &PlacementClaim) -> Result<usize, Error> {
        let may_confirm = !self.delays_confirmation();
        let nodes = (self.nodes.iter())
            .map(|(node, acked)| (node.name.clone(), may_confirm && acked.is_some()));
        let pointer = Pointer {
            epoch: claim.epoch,
            nodes: nodes.collect(),
        };
        let pointer = pointer.encode(&self.snapshot);
        if kind.own_snapshot(claim).is_some_and(|it| it == pointer) {
            return Ok(0);
        }
        kind.store_snapshot(claim, &pointer, true)?;
        Ok(pointer.len())
    }
}

impl ActorCell {
    /// Stores the actor's current state.
    pub(crate) fn save(&self, snapshot: Vec<u8>, reach: Reach) -> Result<(), Error> {
        let kind = &self.kind;
        if kind.services.store.has_room() {
            self.allowance.reset(&snapshot);
        }
        let ignores_memory_limit = reach == Reach::Final || self.allowance.covers(&snapshot);
        let claim = self.claim();
        let plan = kind.outbox.plan();
        let mut outgoing = self.outgoing.lock();
        let sequence = outgoing.sequence + 1;
        let uses_pointer = match reach {
            Reach::Backups => true,
            Reach::All => outgoing.copy.is_some(),
            Reach::Final => false,
        };
        if !uses_pointer
            || plan.is_empty()
            || !fits_in_a_copy(kind, &claim, &snapshot)
            || outgoing.needs_all_nodes(kind, &claim)
        {
            kind.store_snapshot(&claim, &snapshot, ignores_memory_limit)?;
            *outgoing = Outgoing {
                epoch: claim.epoch,
                sequence,
                written_at: last_operation(kind),
                copy: None,
            };
            return kind.mark_current(&claim);
        }
        let replicated = match (&outgoing.copy, reach) {
            (Some(copy), Reach::Backups) => copy.replicated,
            (Some(_), Reach::All | Reach::Final) => {
                let full = encode_full(sequence, &snapshot);
                kind.store_full(&claim, &full, ignores_memory_limit)?;
                sequence
            }
            (None, _) => {
                if let Some(earlier) = kind.own_snapshot(&claim) {
                    kind.store_full(&claim, &encode_full(outgoing.sequence, &earlier), true)?;
                }
                outgoing.sequence
            }
        };
        outgoing.sequence = sequence;
        let copy = outgoing.copy.get_or_insert_with(|| {
            Box::new(OutgoingCopy {
                snapshot: Bytes::new(),
                replicated,
                started_at: Instant::now(),
                nodes: Vec::new(),
            })
        });
        copy.snapshot = snapshot.into_boxed_slice().into();
        copy.replicated = replicated;
        copy.follow(&plan);
        let pointer_bytes = copy.write_pointer(kind, &claim)?;
        let full_bytes = usize::from(replicated == sequence) * copy.snapshot.len();
        outgoing.record_write(kind, pointer_bytes + full_bytes);
        drop(outgoing);
        if reach == Reach::Backups {
            kind.outbox.notify_saved(Arc::clone(&self.id));
        }
        kind.mark_current(&claim)
    }

    /// Replicates the last snapshot to all nodes, if only the backup nodes have it.
    pub(in crate::actors) fn replicate_last_snapshot(&self) -> Result<(), Error> {
        let claim = self.claim();
        let mut outgoing = self.outgoing.lock();
        let sequence = outgoing.sequence;
        if outgoing.copy.is_some() && outgoing.needs_all_nodes(&self.kind, &claim) {
            outgoing.replace_pointer(&self.kind, &claim);
        } else if let Some(copy) = outgoing.copy.as_mut().filter(|it| it.replicated < sequence) {
            let full = encode_full(sequence, &copy.snapshot);
            let ignores_memory_limit = self.allowance.covers(&copy.snapshot);
            self.kind.store_full(&claim, &full, ignores_memory_limit)?;
            copy.replicated = sequence;
            outgoing.written_at = last_operation(&self.kind);
        }
        Ok(())
    }

    /// Ends the use of copies after the actor has exited, so that its next run needs none.
    pub(in crate::actors) fn replace_pointer(&self) {
        let claim = self.claim();
        let mut outgoing = self.outgoing.lock();
        // Without a pointer, another host has taken over, and its snapshot must stay.
        if outgoing.copy.is_some() && !outgoing.needs_all_nodes(&self.kind, &claim) {
            outgoing.replace_pointer(&self.kind, &claim);
        }
    }

    /// Brings the pointer up to date, or replaces it. Returns how many bytes were replicated.
    pub(super) fn update_pointer(&self, plan: &[BackupNode]) -> usize {
        let claim = self.claim();
        let mut outgoing = self.outgoing.lock();
        let needs_all_nodes = plan.is_empty() || outgoing.needs_all_nodes(&self.kind, &claim);
        match &mut outgoing.copy {
            None => 0,
            Some(copy) if needs_all_nodes || copy.started_at.elapsed() >= MAX_COPY_AGE => {
                outgoing.replace_pointer(&self.kind, &claim)
            }
            Some(copy) => {
                copy.follow(plan);
                let bytes = copy.write_pointer(&self.kind, &claim).unwrap_or(0);
                outgoing.record_write(&self.kind, bytes)
            }
        }
    }

    /// The last snapshot of this instance.
    pub(in crate::actors) fn last_snapshot(&self) -> Bytes {
        let copy = self
            .outgoing
            .lock()
            .copy
            .as_ref()
            .map(|it| it.snapshot.clone());
        copy.or_else(|| self.kind.own_snapshot(&self.claim()))
            .unwrap_or_default()
    }

    pub(super) fn has_copies(&self) -> bool {
        self.outgoing.lock().copy.is_some()
    }

    /// Whether the pointer must be updated again, even without another acknowledgement.
    pub(super) fn delays_confirmation(&self) -> bool {
        let outgoing = self.outgoing.lock();
        (outgoing.copy.as_deref()).is_some_and(OutgoingCopy::delays_confirmation)
    }

    pub(super) fn has_old_copies(&self) -> bool {
        let outgoing = self.outgoing.lock();
        (outgoing.copy.as_ref()).is_some_and(|copy| copy.started_at.elapsed() >= MAX_COPY_AGE)
    }

    pub(in crate::actors) fn last_sequence(&self) -> u64 {
        self.outgoing.lock().sequence
    }

    /// Whether a snapshot, or a later one, is on the backup nodes or on its way to all nodes.
    pub(in crate::actors) fn is_backed_up(&self, sequence: u64) -> bool {
        let plan = self.kind.outbox.plan();
        self.outgoing.lock().copy.as_ref().is_none_or(|copy| {
            copy.replicated >= sequence || !plan.is_empty() && copy.is_acknowledged(&plan, sequence)
        })
    }

    /// If a snapshot, or a later one, is on one backup node or on its way to all nodes, the last
    /// operation of this node that a restore needs to find it.
    pub(in crate::actors) fn restorable_after(&self, sequence: u64) -> Option<u64> {
        let outgoing = self.outgoing.lock();
        let has_left = outgoing.copy.as_ref().is_none_or(|copy| {
            copy.replicated >= sequence || copy.nodes.iter().any(|it| it.1 >= Some(sequence))
        });
        has_left.then_some(outgoing.written_at)
    }

    /// The copy that a backup node lacks, and whether it would be the node's first.
    pub(super) fn copy_for(&self, origin: Origin) -> Option<(Record, bool)> {
        let key = self.kind.key(SAVED_PREFIX, &self.claim().creation_id);
        let outgoing = self.outgoing.lock();
        let copy = outgoing.copy.as_ref()?;
        let (_, acked) = copy.nodes.iter().find(|(node, _)| node.origin == origin)?;
        let epoch = outgoing.epoch;
        let record = Record {
            id: CopyId { key, epoch },
            sequence: outgoing.sequence,
            snapshot: copy.snapshot.clone(),
        };
        (*acked < Some(outgoing.sequence)).then_some((record, acked.is_none()))
    }

    /// Records an acknowledgement. Returns whether the pointer must be updated.
    pub(super) fn acknowledge(&self, origin: Origin, epoch: u64, sequence: u64) -> bool {
        let mut outgoing = self.outgoing.lock();
        // The waiting task reads the result under this lock.
        self.copy_acknowledged.notify_one();
        let is_current = outgoing.epoch == epoch;
        let named = (outgoing.copy.as_mut().filter(|_| is_current))
            .and_then(|copy| copy.nodes.iter_mut().find(|(it, _)| it.origin == origin));
        named.is_some_and(|(_, acked)| {
            std::mem::replace(acked, Some(sequence).max(*acked)).is_none()
        })
    }
}

fn last_operation(kind: &ActorKind) -> u64 {
    kind.services.store.last_seq()
}

/// Whether a snapshot can be sent as a copy, and later be stored in the field `full`.
fn fits_in_a_copy(kind: &ActorKind, claim: &PlacementClaim, snapshot: &[u8]) -> bool {
    let limits = kind.services.dispatcher.limits();
    let overhead = 2 * record::HEADER_BYTES + kind.key(SAVED_PREFIX, &claim.creation_id).len();
    snapshot.len() + overhead <= limits.max_value_bytes.min(limits.max_message_bytes)
}
