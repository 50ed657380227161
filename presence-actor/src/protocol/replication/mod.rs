//! Replication: the frames sent to and received from peers.
//!
//! Each link carries one ordered stream of frames. Frames are built when the link has room, not
//! when the data is written ([`transmit`]). Operations stay in their origin's log and each peer has
//! only a cursor into it, so a slow peer costs no memory and loses no operation. Messages are held
//! in a bounded queue and record the local operation that preceded them, so a subscriber can read
//! what was written before a message was published.

pub(crate) mod anti_entropy;
pub(crate) mod comparison;
pub(crate) mod gc_holds;
pub(crate) mod incoming_ops;
pub(crate) mod lag;
mod log_pruning;
pub(crate) mod origin_gc;
mod progress;
pub(crate) mod pulls;
pub(crate) mod readiness;
pub(crate) mod receive;
mod repairs;
pub(crate) mod snapshot_load;
pub(crate) mod snapshot_send;
pub(crate) mod startup_quorum;
pub(crate) mod startup_wait;
mod tombstones;
mod transmit;
pub(crate) mod write_mark;

use headcount_cluster::{GoneReason, Member, NodeId, Origin, WallMs};

use crate::format::wire::Frame;
use crate::protocol::State;
use crate::protocol::peers::Peer;

impl State {
    /// Handles a new link to a member. All state of an earlier link is discarded, except for its
    /// resumable messages.
    pub fn handle_link_up(&mut self, member: &Member) {
        if self.origins.is_gone(member.origin()) {
            return;
        }
        self.replica.add_peer(member);
        self.record_contact(&member.node);
        let is_replaced = self
            .peers
            .get(&member.origin())
            .is_some_and(Peer::is_linked);
        self.reset_link(member.origin());
        let known = self.vector_report_for(member.origin());
        let gone = self.gone_and_held();
        let lost = self.lost_origins.report(self.uptime.uptime());
        let ready = self.is_advertised_ready();
        // The receiver uses these lists only if this node is ready, and they grow with the cluster
        // size.
        let (up, absent) = if ready {
            (
                self.peers.nodes_up(),
                self.peers.absences(self.uptime.uptime()),
            )
        } else {
            (Vec::new(), Vec::new())
        };
        let restored_at = self.restored_at();
        let files = self.begin_file_reports(member.origin());
        let seats = self.seats_in_use();
        let peer = self.peers.get_or_add(member);
        peer.broken_links += u32::from(is_replaced || peer.interrupted_at.is_some());
        peer.open_link();
        peer.link.initial_interest = self.pubsub.interest_version();
        let receipt = peer.receipts.acknowledge();
        self.peers.queue(member.origin(), |outbox| {
            if let Some(at) = restored_at {
                outbox.send(&Frame::Restored { at });
            }
            for frame in files.iter().chain(&seats) {
                outbox.send(frame);
            }
            outbox.send(&Frame::Hello {
                known,
                ready,
                gone,
                up,
                absent,
                lost,
            });
            outbox.send(&receipt);
            outbox.enable_resumption(self.replica.limits.peer_queue_bytes);
            self.pubsub.send_all_interest(outbox);
            outbox.set_part_bytes(self.batch_sizes.part_bytes);
            if self.replica.closed {
                outbox.finish();
            }
        });
        self.comparison.expedite();
        self.send_redis_role(member.origin());
        self.update_readiness();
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
        self.fetch_missing();
        self.update_readiness();
    }

    /// Discards the state of a link.
    fn reset_link(&mut self, peer: Origin) {
        self.pubsub
            .reset_link(&self.replica, &mut self.peers, &mut self.stats, peer);
        self.abandon_load(peer);
        self.pulls.reset_link(peer);
        self.lag.reset_link(peer);
    }

    /// Forgets a peer that is Gone.
    pub(crate) fn forget_peer(&mut self, peer: Origin, now: WallMs) {
        self.pubsub
            .forget_peer(&self.replica, &mut self.peers, &mut self.stats, peer, now);
        self.peers.remove(peer);
        self.returning.remove(&peer);
        self.replica.others.remove(&peer);
        self.readiness.set_peer_ready(peer, false);
        self.abandon_load(peer);
        self.pulls.reset_link(peer);
        self.lag.reset_link(peer);
    }

    /// Whether a peer reads so slowly that frames that cannot be dropped have overflowed its queue.
    /// Its link should then be closed.
    pub fn is_peer_overflowing(&self, peer: Origin) -> bool {
        self.peers
            .get(&peer)
            .is_some_and(|peer| peer.outbox().is_over_limit(self.limits.max_subscriptions))
    }

    /// How many outgoing messages were dropped for each peer that is not Gone.
    pub fn messages_dropped_for_peers(&self) -> impl Iterator<Item = (Origin, u64)> {
        self.peers
            .iter()
            .map(|(origin, peer)| (*origin, peer.outbox().dropped()))
    }

    /// The linked peers with pending output, in a deterministic order. For all others,
    /// [`poll_stream`](Self::poll_stream), [`poll_part`](Self::poll_part) and
    /// [`poll_bulk`](Self::poll_bulk) return nothing.
    pub fn peers_with_output(&mut self) -> Vec<Origin> {
        self.mark_peers_after_write();
        let head = self.last_seq();
        self.peers.with_output(head)
    }

    /// The same, or `None` if the output is too much for a calling thread.
    pub(crate) fn peers_with_little_output(&mut self) -> Option<Vec<Origin>> {
        self.peers.with_little_output(self.replica.last_seq())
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

    /// The interest version that every reachable peer has acknowledged.
    pub fn acked_interest_version(&self) -> u64 {
        self.peers
            .reachable(&self.replica)
            .map(|peer| peer.interest_acked.unwrap_or(0))
            .min()
            .unwrap_or(self.pubsub.interest_version())
    }

    /// The reachable peers that have not acknowledged an interest version.
    pub fn peers_lacking_interest(&self, version: u64) -> Vec<NodeId> {
        self.peers
            .reachable(&self.replica)
            .filter(|peer| !peer.has_acked_interest(version))
            .map(|peer| peer.member.node.clone())
            .collect()
    }
}
