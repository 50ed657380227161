//! Handling of frames received from peers.
//!
//! Malformed input yields an error that gives the reason. Operations decoded before the error stay
//! applied, because each operation is self-contained.

use std::time::Duration;

use bytes::Bytes;
use headcount_cluster::primitives::codec::CodecError;
use headcount_cluster::{GoneReason, NodeId, Origin, WallMs};

use crate::collections::blob::Blob;
use crate::format::subscription_kind::SubscriptionKind;
use crate::format::wire::{self, Frame, KnownVersions};
use crate::protocol::atomic::{CallRequest, WaitRequest};
use crate::protocol::peers::expected_nodes::absence_limit;
use crate::protocol::peers::{CompareRequest, Handshake};
use crate::protocol::{State, StateEvent};
use crate::replica::store::authors::OriginStatus;

type MemberLists = (Vec<(Origin, NodeId)>, Vec<(NodeId, u64)>);

impl State {
    /// Handles a frame from a peer. To bound latency, only one slice of its operations is applied.
    /// Call [`handle_backlog`](Self::handle_backlog) for the remainder.
    ///
    /// # Errors
    /// [`CodecError`] if the frame is malformed. The link should then be closed.
    pub fn handle_frame(
        &mut self,
        from: Origin,
        payload: &Bytes,
        now: WallMs,
    ) -> Result<(), CodecError> {
        if !self.peers.record_frame(from, payload.len(), now) {
            return Ok(()); // the link is already closed
        }
        if self.has_obsolete_file() {
            return Ok(());
        }
        self.finish_backlog(now);
        let handled = self.decode_and_dispatch(from, payload, now);
        if handled.is_err() {
            self.stats.garbage_frames += 1;
        }
        // Messages cause no output and no background work.
        if !wire::is_messages(payload) {
            self.peers.wake_shell();
            self.fetch_missing();
            self.measure_lag(now);
            self.update_readiness();
        }
        handled
    }

    fn decode_and_dispatch(
        &mut self,
        from: Origin,
        payload: &Bytes,
        now: WallMs,
    ) -> Result<(), CodecError> {
        let mut tail = &payload[..];
        let start = |tail: &[u8]| payload.len() - tail.len();
        let frame = wire::decode(&mut tail)?;
        if !tail.is_empty() {
            self.record_snapshot_progress(from);
        }
        match frame {
            Frame::Ops { origin, first, .. } => {
                self.handle_ops(from, origin, first, payload.slice(start(tail)..), now)?;
            }
            Frame::Interest {
                version,
                reset,
                count,
            } => {
                let (pubsub, peers) = (&mut self.pubsub, &mut self.peers);
                pubsub.handle_interest(peers, from, version, reset, count, tail)?;
                pubsub.send_early_messages(&mut self.replica, peers, &mut self.stats, from);
            }
            Frame::Messages { after, count } => {
                self.peers.count_received(from, count);
                self.pubsub.handle_messages(
                    &self.replica,
                    &mut self.peers,
                    &mut self.stats,
                    from,
                    after,
                    payload.slice(start(tail)..),
                )?;
            }
            Frame::MessagePart { after, is_last } => {
                if let Some(message) = self.peers.reassemble_message(from, is_last, tail)? {
                    self.peers.count_received(from, 1);
                    self.pubsub.handle_messages(
                        &self.replica,
                        &mut self.peers,
                        &mut self.stats,
                        from,
                        after,
                        message,
                    )?;
                }
            }
            Frame::Snapshot { id, last, .. } => {
                self.handle_snapshot(from, id, last, payload.slice(start(tail)..));
            }
            Frame::Fragment { is_bulk, is_last } => {
                if !is_bulk {
                    self.record_stream_fragment(from);
                }
                if let Some(frame) = self.peers.reassemble(from, is_bulk, is_last, tail)? {
                    self.decode_and_dispatch(from, &frame, now)?;
                }
            }
            frame => self.dispatch_frame(from, frame, now),
        }
        Ok(())
    }

    /// Handles a frame without trailing data. It comes from a peer, or from this node when it is a
    /// leader itself.
    pub(crate) fn dispatch_frame(&mut self, from: Origin, frame: Frame, now: WallMs) {
        match frame {
            Frame::Hello {
                known,
                ready,
                gone,
                up,
                absent,
                lost,
            } => {
                self.inherit_gc_periods(&gone, &lost);
                let gone = gone.iter().map(|it| (it.origin, it.held_ms)).collect();
                self.handle_gone_list(gone, now);
                self.handle_hello(from, &known, ready.then_some((up, absent)), now);
            }
            // These are frequent, and no call waits for them.
            Frame::Vector {
                known,
                ready,
                resync,
            } => return self.handle_vector(from, &known, ready, resync),
            Frame::Applied { seq } => return self.handle_applied(from, seq),
            Frame::Probe { verdict } => return self.handle_probe(from, verdict, now),
            Frame::Verdict(cause) => return self.handle_verdict(from, Some(cause)),
            Frame::ProbeReply(reply) => return self.handle_probe_reply(from, reply, now),
            Frame::AckRequest { seq } => return self.peers.handle_ack_request(from, seq),
            Frame::Position { seq } => return self.peers.record_position(from, seq),
            Frame::InterestApplied { version } => return self.handle_interest_ack(from, version),
            Frame::EarlierPublishes => return self.handle_earlier_publishes(from),
            Frame::PublishQuery { names } => return self.handle_publish_query(from, &names),
            Frame::PublishReport { ages_ms } => {
                return self.handle_publish_report(from, ages_ms, now);
            }
            Frame::CompareRequest { id, vector, keys } => {
                return self.handle_compare(from, CompareRequest { id, vector, keys });
            }
            Frame::CompareReply {
                id,
                vector,
                missing,
            } => return self.handle_compared(from, id, vector, missing),
            Frame::ExpiryCheck { number } => return self.handle_expiry_check(from, number, now),
            Frame::ExpiryReport { number, report } => {
                return self.handle_report(from, number, report, now);
            }
            Frame::Pull { number, vector } => self.handle_pull(from, number, vector),
            Frame::LogTruncated { number } => self.handle_beyond_log(from, number),
            Frame::OpsUnavailable { origin } => self.handle_ops_unavailable(from, origin),
            Frame::Missed { topic, count } => self.handle_missed(from, topic.as_deref(), count),
            Frame::Received { count } => return self.peers.handle_receipt(from, count),
            Frame::ReceiptRequest { is_last } => {
                return self.peers.handle_receipt_request(from, is_last);
            }
            Frame::Gone { gone, reason } => self.handle_gone_frame(gone, reason, now),
            Frame::SnapshotRequest { id } => self.serve_snapshot(from, id),
            Frame::SnapshotRefused { id } => self.handle_snapshot_refused(from, id),
            Frame::AtomicRequest {
                number,
                command,
                after,
                dependencies,
                observed,
            } => {
                let observed = self.receive_observed_writes(from, observed);
                self.handle_call(
                    from,
                    CallRequest {
                        number,
                        command,
                        after,
                        dependencies,
                        observed,
                    },
                );
            }
            Frame::AtomicReplyAfter {
                number,
                outcome,
                after,
            } => self.handle_reply_after(from, number, outcome, after),
            Frame::Fetch { first, last } => return self.handle_fetch(from, first, last),
            Frame::AtomicReply { number, outcome } => self.handle_reply(from, number, outcome),
            Frame::Cancel { number } => self.handle_cancel(from, number, now),
            Frame::Wait {
                number,
                keys,
                since,
                after,
                observed,
            } => {
                let observed = self.receive_observed_writes(from, observed);
                self.handle_wait(
                    from,
                    number,
                    WaitRequest {
                        keys,
                        since,
                        after,
                        observed,
                    },
                    now,
                );
            }
            Frame::CancelWait { number } => self.remove_waiter(from, number, now),
            Frame::Offer { number, key } => self.handle_offer(from, number, key),
            Frame::Status(status) => self.handle_status(from, *status),
            Frame::Seats(message) => self.handle_seat_message(from, *message, now),
            Frame::LeaveAck => self.handle_leave_ack(from),
            Frame::Raft {
                generation,
                to,
                message,
            } => self.handle_raft_message(from, (generation, to), *message),
            // These are retired.
            Frame::Vote
            | Frame::Confirmed
            | Frame::LeaseRequest
            | Frame::LeaseReply
            | Frame::LeaseRenewal
            | Frame::LeaseExpired
            | Frame::PopsRequest
            | Frame::PopsReply
            | Frame::AtomicRequestAfter => return,
            Frame::RedisRole(role) => self.handle_redis_role(from, role),
            Frame::RedisHost { host, port } => self.handle_redis_host(from, (host, port)),
            Frame::DiskFull(is_full) => self.handle_disk_full(from, is_full),
            Frame::Files(report) => self.handle_file_report(from, *report),
            Frame::Slow(cause) => self.handle_slow(from, cause),
            Frame::Restored { at } => self.handle_restored(at),
            // A node that is Up here is not removed, whatever another node believes about it.
            Frame::Forget { node, origins } => {
                // This node may already have removed it, or never have known it.
                self.record_forget(&origins);
                let _ = self.forget_node(&node);
            }
            // These have trailing data and are handled by the caller.
            Frame::Ops { .. }
            | Frame::Interest { .. }
            | Frame::Messages { .. }
            | Frame::MessagePart { .. }
            | Frame::Fragment { .. }
            | Frame::Snapshot { .. } => {}
        }
        // Any other frame may unblock a call or a round.
        self.wake_atomic();
    }

    /// Handles the first frame on a link. A peer that is ready lists its members: those that are Up,
    /// and the absent ones.
    fn handle_hello(
        &mut self,
        from: Origin,
        known: &KnownVersions,
        members: Option<MemberLists>,
        now: WallMs,
    ) {
        let Some(peer) = self.peers.get_mut(from) else {
            return;
        };
        peer.link.handshake = Handshake::Complete;
        // For the losses that this link is about to report.
        peer.announce_position();
        let ready = members.is_some();
        // A node that is still joining has promised its subscribers nothing.
        peer.was_separated &= self.readiness.is_ready();
        // Both have served before their first link, as when one started while the other was paused.
        let is_late = peer.interest_acked.is_none() && ready && self.readiness.is_ready();
        if is_late {
            self.pubsub.report_earlier_publishes(&mut self.peers, from);
        }
        if let Some((up, absent)) = members {
            // A node that is Up counts as absent here until this node has contacted it.
            let uncontacted = up
                .iter()
                .filter(|(origin, _)| !self.peers.contains_key(origin));
            let limit_ms = absence_limit().as_millis() as u64;
            let uncontacted: Vec<(NodeId, u64)> = uncontacted
                .map(|(_, node)| (node.clone(), limit_ms))
                .chain(absent)
                .collect();
            self.add_absent_nodes(uncontacted);
            self.expect_nodes(up);
        }
        self.handle_vector(from, known, ready, true);
        self.handle_return_link(from, now);
        self.expect_push(from);
        self.peers.repeat_ack_request(&self.replica);
        if self
            .peers
            .forgotten_of(&self.replica, from)
            .next()
            .is_some()
        {
            // This node's `Hello` omitted them, because the peer had not mentioned them
            // yet.
            self.send_vector(from, false);
        }
        self.send_slowness(from);
        self.send_status(from);
        self.atomic_link_changed(from, now);
    }

    fn handle_interest_ack(&mut self, from: Origin, version: u64) {
        (self.pubsub).handle_interest_ack(&self.replica, &mut self.peers, from, version);
    }

    fn handle_earlier_publishes(&mut self, from: Origin) {
        (self.pubsub).handle_earlier_publishes(&self.replica, &mut self.peers, from);
    }

    fn handle_publish_query(&mut self, from: Origin, names: &[(SubscriptionKind, Blob)]) {
        (self.pubsub).handle_publish_query(&self.replica, &mut self.peers, from, names);
    }

    fn handle_publish_report(&mut self, from: Origin, ages_ms: Vec<Option<u64>>, now: WallMs) {
        (self.pubsub).handle_publish_report(&self.replica, &mut self.peers, from, ages_ms, now);
    }

    fn handle_missed(&mut self, from: Origin, topic: Option<&[u8]>, count: u64) {
        self.peers.count_received(from, 1);
        (self.pubsub).handle_missed(&self.replica, &self.peers, from, topic, count);
    }

    fn handle_gone_frame(&mut self, mut gone: Vec<(Origin, u64)>, reason: GoneReason, now: WallMs) {
        if reason == GoneReason::GraceOver {
            gone.retain(|(origin, _)| !self.origins.is_gone(*origin));
            return self.handle_gone_list(gone, now);
        }
        let gone: Vec<Origin> = gone.into_iter().map(|(origin, _)| origin).collect();
        if reason == GoneReason::Left {
            // This is also how a peer announces `FORGET`.
            self.release_gc_holds(|origin, _| gone.contains(&origin));
        }
        self.handle_gone(&gone, reason, now);
    }

    /// Handles a peer's list of Gone origins, each with the milliseconds during which it may still
    /// return after timing out. The hold also applies to nodes that this one has never contacted,
    /// because all nodes that knew them may be gone when they return.
    fn handle_gone_list(&mut self, gone: Vec<(Origin, u64)>, now: WallMs) {
        let (timed_out, ended): (Vec<_>, Vec<_>) =
            gone.into_iter().partition(|(_, held_ms)| *held_ms > 0);
        for (origin, held_ms) in &timed_out {
            self.hold_gc(*origin, Duration::from_millis(*held_ms));
        }
        for (gone, reason) in [
            (timed_out, GoneReason::GraceOver),
            (ended, GoneReason::Reported),
        ] {
            let gone: Vec<Origin> = gone.into_iter().map(|(origin, _)| origin).collect();
            self.handle_gone(&gone, reason, now);
        }
    }

    pub(crate) fn handle_gone(&mut self, gone: &[Origin], reason: GoneReason, now: WallMs) {
        let mut newly_gone = Vec::new();
        for origin in gone {
            if reason == GoneReason::Left
                && let Some(node) = self.expected_node_name(*origin).cloned()
            {
                self.peers.forget_timeout(&node);
            }
            let linked = self.peers.get_mut(*origin).filter(|peer| peer.is_linked());
            if let (GoneReason::Left, Some(peer)) = (reason, linked) {
                // A third node's report has overtaken the leave notification. The leaving node's
                // last frames are still in flight, and it expects its leave to be acknowledged.
                peer.link.left_elsewhere = true;
            } else if self.origins.find(*origin).is_none() {
                // Nothing from this origin is or will be stored here. The membership layer must
                // know too: a live node with this origin must be notified before it gets a link,
                // over which it would load a snapshot that lacks its own ephemeral entries.
                if !self.origins.is_gone(*origin) {
                    self.replica.origins.forgotten.record(*origin, 0);
                    self.report_if_never_linked(*origin);
                    self.events
                        .push_back(StateEvent::DeclareGone(*origin, reason));
                }
            } else if self.mark_gone(*origin, reason, now) {
                self.events
                    .push_back(StateEvent::DeclareGone(*origin, reason));
                newly_gone.push(*origin);
            }
        }
        if !newly_gone.is_empty() {
            self.broadcast_gone(&newly_gone, reason);
            self.update_readiness();
        }
    }

    fn handle_applied(&mut self, from: Origin, seq: u64) {
        let (me, head) = (self.origin(), self.last_seq());
        let Some(peer) = self.peers.get_mut(from) else {
            return;
        };
        if seq > head {
            self.events
                .push_back(StateEvent::IdentityReused { peer: from });
            return;
        }
        peer.applied = peer.applied.max(seq);
        let known = peer.vector.entry(me).or_default();
        *known = seq.max(*known);
        self.max_acked = self.max_acked.max(seq);
    }

    /// Handles a peer's version vector. `resync` also resets the peer's cursor, the next local
    /// operation to push. A peer without a cursor may get one from any vector, because another node
    /// may have supplied the missing history of Gone origins in the meantime.
    fn handle_vector(&mut self, from: Origin, known: &KnownVersions, ready: bool, resync: bool) {
        let me = self.origin();
        let reported = known
            .iter()
            .find(|(origin, _)| *origin == me)
            .map_or(0, |(_, seq)| seq);
        self.handle_applied(from, reported);
        let mine = self.replica.origins.get(self.replica.me);
        let resets_cursor = resync
            || self
                .peers
                .get(&from)
                .is_some_and(|peer| peer.link.cursor.is_none());
        let reaches = resets_cursor
            && mine.log.covers(reported + 1, mine.applied)
            && !self.is_missing_gone_history(&known.iter().collect());
        let origins = &self.replica.origins;
        let Some(peer) = self.peers.get_mut(from) else {
            return;
        };
        if resets_cursor {
            peer.link.cursor = reaches.then_some(reported + 1);
        }
        let is_refused = resync && !reaches;
        if resync {
            // Earlier acknowledgements belong to another link. The new report is authoritative.
            peer.applied = reported.min(mine.applied);
        }
        if ready && peer.link.sync_target.is_none() {
            peer.link.sync_target = Some(known.iter().collect());
            self.lag
                .handle_first_vector(from, known.iter().collect(), peer.link.last_frame_at);
        }
        let was_ready = std::mem::replace(&mut peer.ready, ready);
        peer.update_vector(known, |origin| origins.find(origin).is_some());
        if !ready {
            self.peers.record_unready(from);
        }
        self.confirm_tombstones(from, known);
        self.prune_replies(from);
        if was_ready != ready {
            self.readiness.set_peer_ready(from, ready);
            self.invalidate_view();
        }
        if is_refused {
            self.report_unavailable(from, me);
        }
        for (origin, last) in known.iter() {
            self.record_lag(origin, last, from);
        }
    }

    /// Declares an origin Gone if it has not been a known member for the grace period. The nodes
    /// that would have declared it are Gone themselves. While most nodes are absent, it may be one of
    /// those, and the period does not run.
    pub(crate) fn expire_unknown_origins(&mut self, now: WallMs) {
        let age = self.uptime.uptime();
        if self.peers.are_most_absent() || self.awaits_most_files() {
            self.origin_gc.outnumbered_at = age;
        }
        for ix in self.origins.indices() {
            let (state, status) = (self.origins.get(ix), self.origins.status(ix));
            let origin = state.origin;
            let OriginStatus::Hidden { since } = status else {
                continue;
            };
            // A file may lack the record that an origin is Gone, and peers that have forgotten it
            // do not report it.
            if !state.is_member
                && self
                    .peers
                    .values()
                    .any(|peer| peer.retired.contains_key(&origin))
            {
                self.handle_gone(&[origin], GoneReason::Reported, now);
            } else if !state.is_member
                && age.since(since.max(self.origin_gc.outnumbered_at)) > self.limits.grace
            {
                self.handle_gone(&[origin], GoneReason::GraceOver, now);
            }
        }
    }
}
