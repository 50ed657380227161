//! The peers: what this node knows about the other nodes, and what it has queued for them.
//!
//! - `peer`: one peer and its link
//! - `acks`: acknowledgements of operations; `fragments`: frames that exceed what a link accepts
//! - `receipts`: acknowledgements of messages; `response_times`: how long a peer takes to respond
//! - `progress`: which operations the peers have; `overdue`: which peers a call waits for
//! - `pacing`: which output a busy node holds back; `backpressure`: when its writers wait
//! - `expected_nodes`: which nodes should be present, and the rules that count them
//!
//! The shell asks for peers with pending output after every frame, and in a large cluster few have
//! any. So [`Peers`] marks each peer that is modified and checks only those. Invariant: every peer
//! with pending output is marked. This holds because peers can only be modified through that type,
//! and a local write marks all peers.

mod acks;
mod backpressure;
pub(crate) mod expected_nodes;
mod fragments;
pub(super) mod outbox;
mod overdue;
mod pacing;
mod peer;
mod progress;
mod receipts;
mod response_times;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Deref;

use bytes::Bytes;
use headcount_cluster::{Member, NodeId, Origin, WallMs};
use smallvec::SmallVec;

use self::backpressure::Backpressure;
pub(crate) use self::fragments::Fragments;
pub use self::overdue::PATIENCE;
use self::overdue::RequestLog;
pub(crate) use self::overdue::{Audience, Awaited};
use self::pacing::Pacing;
pub(crate) use self::peer::{
    CompareRequest, FIRST_LINK_ROUNDS, Handshake, OutgoingSnapshot, Peer, Repair, SendTurn,
    ServedSnapshot,
};
pub(crate) use self::response_times::MAX_WAIT_MS;
use crate::format::wire::{self, Frame};
use crate::pubsub::Delivery;
use crate::telemetry::uptime::Uptime;
use outbox::{EnqueueOutcome, PeerOutbox};

/// A calling thread writes to at most this many links itself. Each write takes a system call.
const MAX_RECIPIENTS: usize = 4;

/// More operations or frames for a peer come from a pipeline or a burst, which the shell batches.
const MAX_DIRECT_ITEMS: u64 = 4;

/// The peers to which the calling thread must send their frames.
pub(crate) type Recipients = SmallVec<Origin, MAX_RECIPIENTS>;

/// All peers by origin, and the nodes that are missing.
#[derive(Debug, Default)]
pub(crate) struct Peers {
    by_origin: BTreeMap<Origin, Peer>,
    /// Live nodes that some other nodes cannot reach. They are the last choice as the leader.
    excluded: BTreeSet<Origin>,
    /// Both ends of all broken links.
    partly_linked: BTreeSet<Origin>,
    /// Nodes that timed out, and until when they may be on the other side of a partition.
    timed_out: BTreeMap<NodeId, Uptime>,
    /// Origins that have certainly ended, and when.
    exited: BTreeMap<Origin, Uptime>,
    /// Origins whose ports refuse connections, and since when. That is only a hint.
    seemingly_crashed: BTreeMap<Origin, Uptime>,
    /// Nodes that became Gone while they were Up, and when. After a long partition, each side
    /// reports the nodes of the other as Gone, and they return with new incarnations.
    rejoining: BTreeMap<NodeId, Uptime>,
    /// How many times a member has been marked Down.
    suspicions: u64,
    /// The last local operation for which acknowledgements were requested.
    requested_acks: Option<(Origin, u64)>,
    requests: RequestLog,
    pacing: Pacing,
    backpressure: Backpressure,
    dirty: DirtyPeers,
    /// Whether there may be frames to send, besides those for `recipients`.
    has_output: bool,
    /// The peers with a queued call or message. Any beyond the limit set `has_output`.
    recipients: Recipients,
    /// Whether the shell has more to do than to send frames.
    needs_shell: bool,
    has_grown_backlog: bool,
}

/// The peers that may have pending output.
#[derive(Debug)]
enum DirtyPeers {
    Some(BTreeSet<Origin>),
    All,
}

impl Default for DirtyPeers {
    fn default() -> Self {
        Self::Some(BTreeSet::new())
    }
}

impl Deref for Peers {
    type Target = BTreeMap<Origin, Peer>;

    fn deref(&self) -> &Self::Target {
        &self.by_origin
    }
}

impl Peers {
    pub(crate) fn get_mut(&mut self, origin: Origin) -> Option<&mut Peer> {
        self.mark_dirty(origin);
        self.by_origin.get_mut(&origin)
    }

    pub(crate) fn get_or_add(&mut self, member: &Member) -> &mut Peer {
        let origin = member.origin();
        self.mark_dirty(origin);
        self.by_origin
            .entry(origin)
            .or_insert_with(|| Peer::new(member.clone()))
    }

    fn mark_dirty(&mut self, origin: Origin) {
        if let DirtyPeers::Some(dirty) = &mut self.dirty {
            dirty.insert(origin);
        }
    }

    pub(crate) fn values_mut(&mut self) -> impl Iterator<Item = &mut Peer> {
        self.dirty = DirtyPeers::All;
        self.by_origin.values_mut()
    }

    /// The peers with these origins, which must be sorted.
    pub(crate) fn select_mut(&mut self, origins: &[Origin]) -> impl Iterator<Item = &mut Peer> {
        self.dirty = DirtyPeers::All;
        let all = self.by_origin.iter_mut();
        all.filter(|(origin, _)| origins.binary_search(origin).is_ok())
            .map(|(_, peer)| peer)
    }

    pub(crate) fn remove(&mut self, origin: Origin) {
        self.by_origin.remove(&origin);
    }

    /// Adds to a peer's outbox.
    pub(crate) fn queue(&mut self, to: Origin, add: impl FnOnce(&mut PeerOutbox)) {
        if let Some(peer) = self.get_mut(to) {
            add(&mut peer.outbox);
            self.has_output = true;
        }
    }

    /// Adds to the outboxes of the selected peers.
    pub(crate) fn queue_for_each(
        &mut self,
        is_selected: impl Fn(&Peer) -> bool,
        add: impl Fn(&mut PeerOutbox),
    ) {
        self.dirty = DirtyPeers::All;
        for peer in self.by_origin.values_mut().filter(|peer| is_selected(peer)) {
            add(&mut peer.outbox);
            self.has_output = true;
        }
    }

    pub(crate) fn send(&mut self, to: Origin, frame: &Frame) {
        self.queue(to, |outbox| outbox.send(frame));
    }

    /// Sends a frame to the selected peers.
    pub(crate) fn broadcast(&mut self, is_selected: impl Fn(&Peer) -> bool, frame: &Frame) {
        let bytes = wire::encode(frame);
        self.queue_for_each(is_selected, |outbox| outbox.send_encoded(bytes.clone()));
    }

    /// Queues a frame that the calling thread may write to the link itself. Returns `false` if the
    /// link is not established.
    pub(crate) fn send_direct(&mut self, to: Origin, frame: &Frame) -> bool {
        let Some(peer) = self.get_mut(to).filter(|peer| peer.is_established()) else {
            return false;
        };
        peer.outbox.send(frame);
        self.add_recipient(to);
        true
    }

    /// [Queues](Peer::enqueue) a message that the calling thread may write to the link itself.
    pub(crate) fn send_message(
        &mut self,
        to: Origin,
        after: u64,
        message: &Bytes,
        delivery: Delivery,
        queue_bytes: usize,
    ) -> EnqueueOutcome {
        let Some(peer) = self.get_mut(to) else {
            return EnqueueOutcome::Unreachable;
        };
        let outcome = peer.enqueue(after, message, delivery, queue_bytes);
        if outcome == EnqueueOutcome::Queued {
            if peer.is_linked() {
                self.add_recipient(to);
            } else {
                self.has_grown_backlog = true;
            }
        }
        outcome
    }

    /// Returns whether a message was held for an unlinked peer, and clears that flag.
    #[inline]
    pub(crate) fn take_grown_backlog(&mut self) -> bool {
        std::mem::take(&mut self.has_grown_backlog)
    }

    /// Stops holding messages for a peer. Returns how many are dropped.
    pub(crate) fn discard_backlog(&mut self, origin: Origin) -> u64 {
        (self.get_mut(origin)).map_or(0, |peer| peer.outbox.discard_backlog())
    }

    /// The peers whose messages do not arrive. Changing them must cause no output.
    pub(crate) fn interrupted_mut(&mut self) -> impl Iterator<Item = &mut Peer> {
        let peers = self.by_origin.values_mut();
        peers.filter(|peer| !peer.is_linked() || peer.interrupted_at.is_some())
    }

    /// Whether this is a peer without a link.
    pub(crate) fn is_unlinked(&self, origin: Origin) -> bool {
        self.get(&origin).is_some_and(|peer| !peer.is_linked())
    }

    /// Records that a frame has arrived. Returns `false` if its link is already closed.
    #[inline]
    pub(crate) fn record_frame(&mut self, from: Origin, bytes: usize, now: WallMs) -> bool {
        let peer = self.by_origin.get_mut(&from);
        let Some(peer) = peer.filter(|peer| peer.is_linked()) else {
            return false;
        };
        peer.link.last_frame_at = now;
        peer.heard_at = self.requests.running;
        peer.link.received_bytes = peer.link.received_bytes.saturating_add(bytes);
        true
    }

    fn add_recipient(&mut self, to: Origin) {
        if self.recipients.len() == MAX_RECIPIENTS {
            self.has_output = true;
        } else if !self.recipients.contains(&to) {
            self.recipients.push(to);
        }
    }

    /// Records local writes up to `head`, which all peers lack.
    #[inline]
    pub(crate) fn handle_local_write(&mut self, head: u64, is_urgent: bool) {
        self.dirty = DirtyPeers::All;
        self.has_output |= !self.pacing.record_write(head, is_urgent);
    }

    /// Makes the shell poll for output that is in no outbox, such as an event.
    pub(crate) fn wake_shell(&mut self) {
        self.needs_shell = true;
    }

    /// Returns whether the shell may have something to do, and clears that flag.
    #[inline]
    pub(crate) fn take_output(&mut self) -> bool {
        std::mem::take(&mut self.needs_shell) | self.take_frame_output()
    }

    /// Returns whether there may be frames to send, and clears that flag.
    #[inline]
    pub(crate) fn take_frame_output(&mut self) -> bool {
        let has_recipients = !self.recipients.is_empty();
        self.recipients.clear();
        std::mem::take(&mut self.has_output) | has_recipients
    }

    /// Takes the peers with a queued call or message, if there is nothing else to do or to send.
    #[inline]
    pub(crate) fn take_recipients(&mut self) -> Recipients {
        let has_one_frame = |to| {
            self.by_origin
                .get(to)
                .is_some_and(|it| it.outbox.len() == 1)
        };
        if self.has_output || self.needs_shell || !self.recipients.iter().all(has_one_frame) {
            return Recipients::new();
        }
        std::mem::take(&mut self.recipients)
    }

    /// Like [`with_output`](Self::with_output), or `None` if that is too much for a calling thread.
    pub(crate) fn with_little_output(&mut self, head: u64) -> Option<Vec<Origin>> {
        let pending = self.with_output(head);
        let has_little = |peer: &Peer| {
            let unsent_ops = (peer.link.cursor).map_or(0, |next| (head + 1).saturating_sub(next));
            unsent_ops + peer.outbox.len() as u64 <= MAX_DIRECT_ITEMS
        };
        let is_little = pending.len() <= MAX_RECIPIENTS
            && pending.iter().all(|to| has_little(&self.by_origin[to]));
        is_little.then_some(pending)
    }

    /// The peers with pending output, in a deterministic order, given that `head` is the last local
    /// operation. Held output does not count. Peers without any are not checked again until they are
    /// marked.
    pub(crate) fn with_output(&mut self, head: u64) -> Vec<Origin> {
        let has_output = |peer: &Peer| peer.has_output(head);
        let mut pending: Vec<Origin> = match &self.dirty {
            DirtyPeers::All => self
                .by_origin
                .iter()
                .filter(|(_, peer)| has_output(peer))
                .map(|(origin, _)| *origin)
                .collect(),
            DirtyPeers::Some(dirty) => dirty
                .iter()
                .filter(|origin| self.by_origin.get(origin).is_some_and(has_output))
                .copied()
                .collect(),
        };
        self.dirty = DirtyPeers::Some(pending.iter().copied().collect());
        pending.retain(|it| !self.pacing.holds(&self.by_origin[it], head));
        pending
    }
}
