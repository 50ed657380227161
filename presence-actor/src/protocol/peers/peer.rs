//! The state of one peer and of its link.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use bytes::Bytes;
use headcount_cluster::{Member, Origin, WallMs};

use super::Fragments;
use super::acks::LinkAcks;
use super::overdue::Promptness;
use super::receipts::Receipts;
use super::response_times::ResponseTimes;
use crate::collections::blob::Blob;
use crate::format::atomic::Dot;
use crate::format::consensus::Status;
use crate::format::dot::OriginIx;
use crate::format::wire::{KeyDigests, KnownVersions, RedisRole, WireVector};
use crate::protocol::Replica;
use crate::protocol::peers::outbox::{EnqueueOutcome, PeerOutbox};
use crate::protocol::snapshot_scan::SnapshotScan;
use crate::pubsub::Delivery;
use crate::pubsub::subscription_registry::Topics;
use crate::telemetry::health::SlowCause;
use crate::telemetry::uptime::Uptime;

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
    pub(crate) fn take(&mut self) -> Self {
        let next = match self {
            Self::Push => Self::Repair,
            Self::Repair => Self::Push,
        };
        std::mem::replace(self, next)
    }
}

/// The state of a peer that persists across its links.
#[derive(Debug)]
#[allow(clippy::struct_excessive_bools)] // they are independent
pub(crate) struct Peer {
    pub(crate) member: Member,
    /// Whether the peer is Up. Otherwise it is Down.
    pub(crate) up: bool,
    /// When it was last marked Down.
    pub(crate) down_since: Uptime,
    /// For how long this process had run when the last frame arrived, on any link.
    pub(super) heard_at: Duration,
    /// Whether it is Down, and no longer counts as a possible side of a partition.
    pub(crate) is_presumed_dead: bool,
    pub(crate) link: PeerLink,
    /// Whether it has ever had a link. Only then are its messages held for the next one.
    pub(crate) has_been_linked: bool,
    /// How many links to the peer have broken since it last acknowledged this node's subscriptions.
    /// Its transient messages may be lost until it does so again.
    pub(crate) broken_links: u32,
    /// The interest version that the peer has acknowledged, while it keeps this node's interest.
    pub(crate) interest_acked: Option<u64>,
    /// The last acknowledged version for which the peer's earlier writes have been applied too.
    pub(crate) interest_caught_up: u64,
    /// Whether one of the two nodes had declared the other Gone, as in a long partition.
    pub(crate) was_separated: bool,
    pub(crate) receipts: Receipts,
    /// When its link broke, until another one resumes.
    pub(crate) interrupted_at: Option<Uptime>,
    /// When subscribers get a gap, unless a link has resumed by then.
    pub(crate) gap_due_at: Option<Uptime>,
    /// Whether subscribers were notified that it has crashed.
    pub(crate) has_ended: bool,
    /// What it last reported about Raft.
    pub(crate) status: Option<Status>,
    pub(crate) response_times: ResponseTimes,
    pub(super) promptness: Promptness,
    /// Why it finds this node slow, as of its last probe.
    pub(crate) verdict_on_me: Option<SlowCause>,
    /// Why it is slow, as it has announced itself.
    pub(crate) slow_cause: Option<SlowCause>,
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
    pub(super) outbox: PeerOutbox,
}

/// Per-link state of a peer. It is reset when the link closes.
#[derive(Debug, Default)]
#[allow(clippy::struct_excessive_bools)] // they are independent
pub(crate) struct PeerLink {
    pub(crate) handshake: Handshake,
    /// The gossip round until which this node waits for the first link.
    pub(crate) connect_deadline: u64,
    /// Whether the peer has reported its status on this link.
    pub(crate) has_status: bool,
    /// Whether the peer has acknowledged that this node is leaving.
    pub(crate) has_acked_leave: bool,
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
    pub(crate) served_snapshot: Option<ServedSnapshot>,
    /// The number of the last pull sent to the peer.
    pub(crate) last_pull: Option<u64>,
    pub(crate) acks: LinkAcks,
    pub(crate) observed: ObservedWrites,
    /// Whether this node's position must precede the next frame from the queue.
    pub(crate) is_position_due: bool,
    pub(crate) compare_request: Option<CompareRequest>,
    /// The interest version that was sent when the link opened.
    pub(crate) initial_interest: u64,
    /// The direct topics in the peer's first set of subscriber counts, and whether it receives them,
    /// until its last frame has arrived.
    pub(crate) partial_receivers: Option<Vec<(Blob, bool)>>,
    /// Whether all of that set has arrived.
    pub(crate) has_interest: bool,
    pub(crate) last_frame_at: WallMs,
    /// When the shell last reported any bytes, such as a heartbeat or a part of a frame.
    pub(super) last_bytes_at: WallMs,
    /// The bytes that have arrived since the response time was last measured.
    pub(crate) received_bytes: usize,
    /// When the unanswered probe was sent.
    pub(crate) probed_at: Option<WallMs>,
    /// The parts of a large message received so far.
    pub(crate) partial_message: Vec<u8>,
    /// For the ordered stream, and for the bulk queue.
    pub(crate) fragments: [Fragments; 2],
}

/// The writes of third nodes that the atomic requests on one link have named.
#[derive(Debug, Default)]
pub(crate) struct ObservedWrites {
    /// By this node, as the caller.
    pub(crate) sent: BTreeMap<Origin, u64>,
    /// By the peer, as far as this node had not applied them at its last request.
    pub(crate) missing: BTreeMap<Origin, u64>,
}

/// A range of operations that a peer requested.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Repair {
    pub(crate) origin: OriginIx,
    pub(crate) next: u64,
    pub(crate) until: u64,
}

/// Digests of a peer that wait until this node has applied their vector.
#[derive(Debug)]
pub(crate) struct CompareRequest {
    pub(crate) id: u64,
    pub(crate) vector: WireVector,
    pub(crate) keys: Vec<KeyDigests>,
}

/// A snapshot that is being sent to a peer.
#[derive(Debug)]
pub(crate) struct OutgoingSnapshot {
    pub(crate) id: u64,
    pub(crate) scan: SnapshotScan,
}

/// A snapshot that a peer is loading or has just loaded. The operations that follow it are kept.
#[derive(Debug)]
pub(crate) struct ServedSnapshot {
    pub(crate) vector: crdts::VClock<Origin>,
    /// How much of it has been sent.
    pub(crate) bytes: usize,
    /// The last gossip round in which the peer has fetched operations.
    pub(crate) fetched_in: u64,
}

impl Peer {
    pub(crate) fn new(member: Member) -> Self {
        Self {
            member,
            up: false,
            down_since: Uptime::default(),
            heard_at: Duration::ZERO,
            is_presumed_dead: false,
            link: PeerLink::default(),
            has_been_linked: false,
            broken_links: 0,
            interest_acked: None,
            interest_caught_up: 0,
            was_separated: false,
            receipts: Receipts::default(),
            interrupted_at: None,
            gap_due_at: None,
            has_ended: false,
            status: None,
            response_times: ResponseTimes::default(),
            promptness: Promptness::default(),
            verdict_on_me: None,
            slow_cause: None,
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

    /// Whether it is Down or has no link, and its outbox still accepts resumable messages.
    pub(crate) fn is_held(&self) -> bool {
        if self.is_linked() {
            !self.up
        } else {
            self.outbox.is_holding()
        }
    }

    pub(crate) fn has_acked_interest(&self, version: u64) -> bool {
        self.interest_acked.unwrap_or(0) >= version
    }

    /// The interest version up to which subscribers get its messages, and can read the writes that
    /// preceded those that they do not get.
    pub(crate) fn confirmed_interest(&self) -> u64 {
        self.interest_caught_up
            .min(self.interest_acked.unwrap_or(0))
    }

    /// The last of its own operations that it has reported.
    pub(crate) fn position(&self) -> Dot {
        let origin = self.member.origin();
        let seq = self.vector.get(&origin).copied().unwrap_or(0);
        Dot { origin, seq }
    }

    /// Reports this node's last operation before anything else that is queued.
    pub(crate) fn announce_position(&mut self) {
        self.link.is_position_due = self.is_linked();
    }

    /// Whether the peer has pending output, given that `head` is the last local operation.
    pub(crate) fn has_output(&self, head: u64) -> bool {
        self.is_linked()
            && (!self.outbox.is_empty()
                || self.link.cursor.is_some_and(|cursor| cursor <= head)
                || self.has_control_output())
    }

    /// Whether it has pending output besides its outbox and the local operations.
    pub(super) fn has_control_output(&self) -> bool {
        self.link.acks.is_due()
            || self.link.is_position_due
            || self.has_unsent_fragments()
            || !self.link.repairs.is_empty()
            || self.link.outgoing_snapshot.is_some()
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

    /// Whether the peer needs an operation once it has loaded this node's snapshot.
    pub(crate) fn lacks_after_snapshot(&self, dot: Dot) -> bool {
        let served = self.link.served_snapshot.as_ref();
        served.is_some_and(|it| it.vector.get(&dot.origin) < dot.seq) && !self.has(dot)
    }

    /// Whether the peer has loaded this node's snapshot, and has fetched nothing since a round.
    pub(crate) fn has_used_snapshot(&self, round: u64) -> bool {
        let is_used = |it: &ServedSnapshot| it.fetched_in <= round && self.covers(&it.vector);
        self.link.outgoing_snapshot.is_none()
            && self.link.served_snapshot.as_ref().is_some_and(is_used)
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

    pub(crate) fn outbox(&self) -> &PeerOutbox {
        &self.outbox
    }

    /// Takes the next frame from the queue. Messages wait for the operations that precede them,
    /// unless the peer receives those through anti-entropy.
    pub(crate) fn take_queued(&mut self, frame_bytes: usize, topics: &Topics) -> Option<Vec<u8>> {
        let before = self.link.cursor.unwrap_or(u64::MAX);
        self.outbox.take(before, frame_bytes, topics)
    }

    /// Takes the next part of a large message.
    pub(crate) fn take_part(&mut self) -> Option<Bytes> {
        // Both ends count messages, so a part must not overtake a frame that was taken earlier.
        if self.link.fragments[0].has_unsent() {
            return None;
        }
        self.outbox.take_part().map(Bytes::from)
    }

    /// Records that a frame with the local operations before `next` is being sent.
    pub(crate) fn record_push(&mut self, next: u64, bytes: usize) {
        self.link.cursor = Some(next);
        self.outbox.record_overtake(bytes);
    }

    pub(crate) fn open_link(&mut self) {
        if self.interrupted_at.is_none() {
            self.gap_due_at = None;
        }
        self.link.handshake = Handshake::Linked;
        self.has_been_linked = true;
        self.has_ended = false;
    }

    /// Discards the state of the link. Returns how many queued messages are dropped.
    pub(crate) fn reset_link(&mut self) -> u64 {
        self.link = PeerLink::default();
        self.outbox.handle_link_down()
    }

    /// Discards all that was counted or held for this node's former incarnation.
    /// Returns how many messages are dropped.
    pub(crate) fn restart_messages(&mut self) -> u64 {
        self.interest_acked = None;
        self.was_separated = true;
        self.receipts = Receipts::default();
        self.outbox.restart()
    }

    /// Queues a message behind the local operation `after`. A message that cannot be queued is
    /// dropped and counted. Without a link, only a resumable message is held.
    pub(super) fn enqueue(
        &mut self,
        after: u64,
        message: &Bytes,
        delivery: Delivery,
        queue_bytes: usize,
    ) -> EnqueueOutcome {
        if !self.is_linked() {
            return match delivery {
                Delivery::Resumable => self.outbox.hold_message(after, message),
                Delivery::Transient => EnqueueOutcome::Unreachable,
            };
        }
        let outcome = self
            .outbox
            .enqueue_message(after, message, delivery, queue_bytes);
        if outcome != EnqueueOutcome::Queued {
            self.outbox.count_dropped();
        }
        outcome
    }

    /// Whether messages wait for its next link, or for the acknowledgement that comes with it.
    pub(crate) fn has_backlog(&self) -> bool {
        self.outbox.is_holding() && self.outbox.backlog_bytes() > 0
    }

    /// Notifies the peer that a message on a topic was dropped, if it is linked.
    pub(crate) fn report_missed(&mut self, topic: &[u8]) {
        if self.is_linked() {
            self.outbox.enqueue_missed(topic);
            self.announce_position();
        }
    }

    pub(crate) fn is_tool(&self) -> bool {
        self.member.node.is_tool()
    }

    /// Its status, if it is Up and has reported that on the current link.
    pub(crate) fn live_status(&self) -> Option<&Status> {
        (self.status.as_ref()).filter(|_| self.up && self.link.has_status)
    }

    pub(crate) fn has_unsent_fragments(&self) -> bool {
        self.link.fragments.iter().any(Fragments::has_unsent)
    }

    /// Whether it is reachable, and so worth waiting for: it is Up and either has a link or may
    /// soon get its first one. A peer that has just crashed, or that cannot be linked, therefore
    /// blocks nothing.
    pub(crate) fn is_reachable(&self, round: u64) -> bool {
        self.up && (self.is_linked() || round < self.link.connect_deadline)
    }

    /// Whether the replica has applied everything in the peer's reported vector.
    pub(crate) fn is_covered_by(&self, replica: &Replica) -> bool {
        (self.vector.iter()).all(|(origin, seq)| replica.origins.applied(*origin) >= *seq)
    }

    /// Whether the replica has the data with which the peer came to this link.
    pub(crate) fn is_merged_into(&self, replica: &Replica) -> bool {
        match &self.link.sync_target {
            Some(target) => replica.has_applied(target),
            None => self.is_established() && self.is_covered_by(replica),
        }
    }
}
