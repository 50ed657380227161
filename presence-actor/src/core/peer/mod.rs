//! Replication: per-peer state, and the frames sent to and received from peers.
//!
//! Each link carries one ordered stream of frames. Frames are built when the link has room, not
//! when the data is written ([`transmit`]). Operations stay in their origin's log and each peer has
//! only a cursor into it, so a slow peer costs no memory and loses no operation. Messages are held
//! in a bounded queue and record the local operation that preceded them, so a subscriber can read
//! what was written before a message was published.

pub(crate) mod acks;
pub(crate) mod anti_entropy;
pub(crate) mod comparison;
mod fragments;
pub(crate) mod origin_gc;
pub(crate) mod peer_table;
pub(crate) mod pulls;
pub(crate) mod readiness;
pub(crate) mod receive;
pub(crate) mod snapshot_load;
pub(crate) mod snapshot_send;
pub(crate) mod startup_quorum;
mod tombstones;
mod transmit;

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;
use headcount_cluster::{GoneReason, Member, NodeId, Origin, WallMs};

use self::acks::LinkAcks;
use self::anti_entropy::Repair;
use self::comparison::CompareRequest;
use self::fragments::Fragments;
use self::snapshot_send::OutgoingSnapshot;
use crate::atomic::{AtomicCommand, Dot};
use crate::consensus::Status;
use crate::core::State;
use crate::outbox::{EnqueueOutcome, PeerOutbox};
use crate::pubsub::interest::SubscriptionKind;
use crate::wire::{
    Frame, KnownVersions, LINK_PROTOCOL_WITH_CAUSALITY, LINK_PROTOCOL_WITH_PARTS,
    LINK_PROTOCOL_WITH_RESTORES, LINK_PROTOCOL_WITH_VOTES, RedisRole, WireVector,
};

/// Gossip rounds to wait for the first link to a peer: three seconds by default.
pub(crate) const FIRST_LINK_ROUNDS: u64 = 15;

/// The handshake state of the link to a peer.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Handshake {
    /// There is no link.
    #[default]
    Disconnected,
    /// There is a link, but the peer's `Hello` has not arrived yet.
    Linked,
    /// The peer's `Hello` has arrived.
    Complete,
}

/// Which kind of frame is sent next when both are pending.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum SendTurn {
    #[default]
    Push,
    Repair,
}

impl SendTurn {
    /// Returns whose turn it is, and passes the turn on.
    fn take(&mut self) -> Self {
        let next = match self {
            Self::Push => Self::Repair,
            Self::Repair => Self::Push,
        };
        std::mem::replace(self, next)
    }
}

/// The state of a peer that persists across its links.
#[derive(Debug)]
pub(crate) struct Peer {
    pub(crate) member: Member,
    /// Whether the peer is Up. Otherwise it is Down.
    pub(crate) up: bool,
    pub(crate) link: PeerLink,
    /// The protocol version of its latest link, which is kept after that link has ended.
    pub(crate) known_version: Option<u16>,
    /// How many links to the peer have broken since it last acknowledged this node's subscriptions.
    /// Its messages may be lost until it does so again.
    pub(crate) broken_links: u32,
    /// What it last reported about Raft.
    pub(crate) status: Option<Status>,
    pub(crate) redis_role: RedisRole,
    pub(crate) redis_host: Option<(String, u16)>,
    /// Whether the peer reports that it is ready.
    pub(crate) ready: bool,
    /// The peer's reported version vector, limited to origins that it or this node still tracks.
    pub(crate) vector: BTreeMap<Origin, u64>,
    /// The origins that the peer last reported as retired or forgotten, with their sequence
    /// numbers.
    pub(crate) retired: BTreeMap<Origin, u64>,
    /// The last local operation that the peer has acknowledged.
    pub(crate) applied: u64,
    pub(crate) outbox: PeerOutbox,
}

/// Per-link state of a peer. It is reset when the link closes.
#[derive(Debug, Default)]
pub(crate) struct PeerLink {
    pub(crate) handshake: Handshake,
    /// The gossip round until which this node waits for the first link.
    pub(crate) connect_deadline: u64,
    /// Whether the peer has reported its status on this link.
    pub(crate) has_status: bool,
    /// Whether a third node has reported that this peer left gracefully.
    pub(crate) left_elsewhere: bool,
    /// The peer's version vector when it first reported being ready. This node must catch up with
    /// it to become ready.
    pub(crate) sync_target: Option<WireVector>,
    /// The next local operation to push. `None` until the peer reports its position, or
    /// while that position is older than the log.
    pub(crate) cursor: Option<u64>,
    /// What to send next when both local operations and repairs are pending.
    pub(crate) turn: SendTurn,
    pub(crate) repairs: VecDeque<Repair>,
    pub(crate) outgoing_snapshot: Option<OutgoingSnapshot>,
    /// The number of the last pull sent to the peer.
    pub(crate) last_pull: Option<u64>,
    pub(crate) acks: LinkAcks,
    /// The version of the link protocol; zero without a link.
    pub(crate) version: u16,
    pub(crate) compare_request: Option<CompareRequest>,
    /// The interest version that the peer has acknowledged.
    pub(crate) interest_acked: u64,
    /// Whether it has been reported that messages are too long for the peer.
    pub(crate) reported_too_long: bool,
    /// The parts of a large message received so far.
    pub(crate) partial_message: Vec<u8>,
    /// For the ordered stream, and for the bulk queue.
    fragments: [Fragments; 2],
}

impl PeerLink {
    /// Whether the peer can execute a command as its home node.
    pub(crate) fn supports(&self, command: &AtomicCommand) -> bool {
        match command {
            AtomicCommand::Edit { edit, .. } => self.version >= edit.protocol_version(),
            AtomicCommand::Pop { .. }
            | AtomicCommand::SetNx { .. }
            | AtomicCommand::Getset { .. }
            | AtomicCommand::CompareAndSet { .. }
            | AtomicCommand::Increment { .. } => true,
        }
    }

    /// Whether the peer understands calls and replies that name their dependencies, and serves
    /// fetches.
    pub(crate) fn supports_causality(&self) -> bool {
        self.version >= LINK_PROTOCOL_WITH_CAUSALITY
    }
}

impl Peer {
    pub(crate) fn new(member: Member) -> Self {
        Self {
            member,
            up: false,
            link: PeerLink::default(),
            known_version: None,
            broken_links: 0,
            status: None,
            redis_role: RedisRole::default(),
            redis_host: None,
            ready: false,
            vector: BTreeMap::new(),
            retired: BTreeMap::new(),
            applied: 0,
            outbox: PeerOutbox::default(),
        }
    }

    pub(crate) fn is_linked(&self) -> bool {
        self.link.handshake >= Handshake::Linked
    }

    pub(crate) fn is_established(&self) -> bool {
        self.link.handshake == Handshake::Complete
    }

    /// Whether the peer has pending output, given that `head` is the last local operation.
    fn has_output(&self, head: u64) -> bool {
        self.is_linked()
            && (!self.outbox.is_empty()
                || self.link.cursor.is_some_and(|cursor| cursor <= head)
                || self.link.acks.is_due()
                || self.has_unsent_fragments()
                || !self.link.repairs.is_empty()
                || self.link.outgoing_snapshot.is_some())
    }

    /// Whether the peer is known to have an operation. It always has its own.
    pub(crate) fn has(&self, dot: Dot) -> bool {
        self.member.origin() == dot.origin
            || self
                .vector
                .get(&dot.origin)
                .is_some_and(|known| *known >= dot.seq)
    }

    /// Whether the peer is known to have applied everything that a vector covers.
    pub(crate) fn covers(&self, vector: &crdts::VClock<Origin>) -> bool {
        vector
            .dots
            .iter()
            .all(|(origin, seq)| self.vector.get(origin).is_some_and(|known| known >= seq))
    }

    /// Whether the peer has retired an origin at the same sequence number. An origin without
    /// operations appears in no vector.
    pub(crate) fn has_retired(&self, origin: Origin, seq: u64) -> bool {
        let known = if seq == 0 {
            &self.vector
        } else {
            &self.retired
        };
        known.get(&origin).copied().unwrap_or(0) == seq
    }

    /// Records the peer's reported vector, and drops origins that neither node tracks any more.
    pub(crate) fn update_vector(
        &mut self,
        known: &KnownVersions,
        is_tracked: impl Fn(Origin) -> bool,
    ) {
        let mut latest: BTreeMap<Origin, u64> =
            known.vector.iter().chain(&known.retired).copied().collect();
        // The peer reports a forgotten origin only because this node mentioned it. Drop it once
        // this node stops tracking it, or the two would repeat it to each other forever.
        latest.extend(
            known
                .forgotten
                .iter()
                .copied()
                .filter(|(origin, _)| is_tracked(*origin)),
        );
        for (origin, seq) in &self.vector {
            if latest.contains_key(origin) || is_tracked(*origin) {
                let merged = latest.entry(*origin).or_default();
                *merged = (*seq).max(*merged);
            }
        }
        self.vector = latest;
        self.retired = known
            .retired
            .iter()
            .chain(&known.forgotten)
            .copied()
            .collect();
    }

    /// Queues a message behind the local operation `after`. A message that cannot be queued is
    /// dropped and counted. Without a link, the queue counts as full.
    pub(crate) fn enqueue(
        &mut self,
        after: u64,
        message: &Bytes,
        queue_bytes: usize,
    ) -> EnqueueOutcome {
        let outcome = if self.is_linked() {
            self.outbox.enqueue_message(after, message, queue_bytes)
        } else {
            EnqueueOutcome::Full
        };
        if outcome != EnqueueOutcome::Queued {
            self.outbox.count_dropped();
        }
        outcome
    }

    /// Notifies the peer that a message on a topic was dropped, if it is linked and supports the
    /// notification.
    pub(crate) fn report_missed(&mut self, topic: &[u8]) {
        if self.link.version >= LINK_PROTOCOL_WITH_VOTES {
            self.outbox.enqueue_missed(topic);
        }
    }
}

impl State {
    /// Handles a new link to a member, which uses the given protocol `version`. All state of an
    /// earlier link is discarded.
    pub fn handle_link_up(&mut self, member: &Member, version: u16) {
        if self.origins.is_gone(member.origin()) {
            return;
        }
        self.replica.add_peer(member);
        let is_replaced = self
            .peers
            .get(&member.origin())
            .is_some_and(Peer::is_linked);
        self.reset_link(member.origin());
        let known = self.vector_report_for(member.origin());
        let gone = self.gone_and_held();
        let ready = self.is_advertised_ready();
        // The receiver uses these lists only if this node is ready, and they grow with the cluster
        // size.
        let (up, absent) = if ready {
            (self.nodes_up(), self.absent_nodes())
        } else {
            (Vec::new(), Vec::new())
        };
        let restored_at = self.restored_at();
        let names = self.topics.names().chain(
            self.direct
                .local_topics()
                .map(|topic| (SubscriptionKind::Topic, topic, 1)),
        );
        let peer = self.peers.get_or_add(member);
        peer.broken_links += u32::from(is_replaced);
        peer.link.handshake = Handshake::Linked;
        peer.link.acks = LinkAcks::new(version);
        if let Some(at) = restored_at.filter(|_| version >= LINK_PROTOCOL_WITH_RESTORES) {
            peer.outbox.send(&Frame::Restored { at });
        }
        peer.outbox.send(&Frame::Hello {
            known,
            ready,
            gone,
            up,
            absent,
        });
        peer.outbox
            .enqueue_all_interest(names, self.interest_version);
        peer.link.version = version;
        peer.known_version = Some(version);
        self.comparison.expedite();
        if version >= LINK_PROTOCOL_WITH_PARTS {
            peer.outbox.enable_chunking(self.batch_sizes.part_bytes);
        }
        self.update_size_limits();
        self.send_abstention(member.origin());
        self.send_redis_role(member.origin());
        self.has_output = true;
        self.update_readiness();
    }

    fn nodes_up(&self) -> Vec<(Origin, NodeId)> {
        let up = self.peers.iter().filter(|(_, peer)| peer.up);
        up.map(|(origin, peer)| (*origin, peer.member.node.clone()))
            .collect()
    }

    /// Handles the closing of the link to a peer.
    pub fn handle_link_down(&mut self, peer: Origin, now: WallMs) {
        let left = self
            .peers
            .get(&peer)
            .is_some_and(|peer| peer.link.left_elsewhere);
        self.reset_link(peer);
        if left {
            self.handle_gone(&[peer], GoneReason::Left, now);
        }
        self.atomic_link_changed(peer, now);
        self.update_readiness();
    }

    /// Discards the state of a link.
    fn reset_link(&mut self, peer: Origin) {
        let Some(state) = self.peers.get_mut(peer) else {
            return;
        };
        self.stats.messages_dropped += state.outbox.clear();
        state.link = PeerLink::default();
        self.direct.record_loss(peer);
        self.interest.forget(peer);
        self.abandon_load(peer);
    }

    /// Forgets a peer that is Gone.
    pub(crate) fn forget_peer(&mut self, peer: Origin) {
        self.peers.remove(peer);
        self.update_size_limits();
        self.replica.others.remove(&peer);
        self.readiness.set_peer_ready(peer, false);
        self.direct.record_loss(peer);
        self.direct.forget(peer);
        self.interest.forget(peer);
        self.abandon_load(peer);
        self.pulls.forget_peer(peer);
        self.drop_buffered(peer);
    }

    /// Whether a peer reads so slowly that frames that cannot be dropped have overflowed its queue.
    /// Its link should then be closed.
    pub fn is_peer_overflowing(&self, peer: Origin) -> bool {
        self.peers
            .get(&peer)
            .is_some_and(|peer| peer.outbox.is_over_limit())
    }

    /// How many outgoing messages were dropped for each peer that is not Gone.
    pub fn messages_dropped_for_peers(&self) -> impl Iterator<Item = (Origin, u64)> {
        self.peers
            .iter()
            .map(|(origin, peer)| (*origin, peer.outbox.dropped()))
    }

    /// The linked peers with pending output, in a deterministic order. For all others,
    /// [`poll_stream`](Self::poll_stream), [`poll_part`](Self::poll_part) and
    /// [`poll_bulk`](Self::poll_bulk) return nothing.
    pub fn peers_with_output(&mut self) -> Vec<Origin> {
        self.mark_peers_after_write();
        let head = self.last_seq();
        self.peers.with_output(|peer| peer.has_output(head))
    }

    pub(crate) fn has_output_for(&self, peer: Origin) -> bool {
        self.peers
            .get(&peer)
            .is_some_and(|peer| peer.has_output(self.last_seq()))
    }

    /// The linked peers, in a deterministic order.
    pub fn linked_peers(&self) -> Vec<Origin> {
        self.peers
            .iter()
            .filter(|(_, peer)| peer.is_linked())
            .map(|(origin, _)| *origin)
            .collect()
    }

    /// Whether a peer is reachable, and so worth waiting for: it is Up and either has a link or may
    /// soon get its first one. A peer that has just crashed, or that cannot be linked, therefore
    /// blocks nothing.
    pub(crate) fn is_reachable(&self, peer: &Peer) -> bool {
        peer.up && (peer.is_linked() || self.uptime.round() < peer.link.connect_deadline)
    }

    pub(crate) fn reachable_peers(&self) -> impl Iterator<Item = &Peer> {
        self.peers.values().filter(|peer| self.is_reachable(peer))
    }

    /// The interest version that every reachable peer has acknowledged.
    pub fn acked_interest_version(&self) -> u64 {
        self.reachable_peers()
            .map(|peer| peer.link.interest_acked)
            .min()
            .unwrap_or(self.interest_version)
    }

    pub(crate) fn wire_vector(&self) -> WireVector {
        self.origins.vector().dots.into_iter().collect()
    }
}
