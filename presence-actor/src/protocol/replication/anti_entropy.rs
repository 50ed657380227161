//! Anti-entropy: how a lagging node catches up.
//!
//! In each gossip round, a node sends its version vector to one peer. It cycles through its peers
//! in random orders, as SWIM does, which bounds the time until the vector acknowledges a write. A
//! peer that lacks operations requests them only if they [are not arriving](super::pulls):
//!
//! | the author's link | the node |
//! |---|---|
//! | delivers them | waits; it fetches a few bytes from a third node if a caller needs them |
//! | is silent, or does not exist | fetches them from a third node, one window at a time |
//! | delivers operations beyond a gap | asks the author to push again from the gap |
//! | reports that the log is truncated | fetches them from a third node, or else pulls |
//!
//! A `Pull` covers all origins. It is the only request that leads to a snapshot.

use headcount_cluster::{Origin, WallMs};
use rand::seq::SliceRandom as _;

use super::pulls::{Arrival, Push, RequestKind, Source, Stream};
use crate::format::atomic::Dot;
use crate::format::dot::OriginIx;
use crate::format::term_origin;
use crate::format::wire::{self, ExpiryReport, Frame};
use crate::protocol::State;
use crate::protocol::peers::Peer;
use crate::types::limits::{MAX_SEQUENCE, STALL_TIMEOUT_ROUNDS};

/// While more of an origin's operations are missing, its link has a backlog. Fetching them for a
/// caller as well would slow down that link.
const MAX_HEDGED_BYTES: u64 = 16 * 1024;

/// The assumed size of an operation whose origin has not written recently. A hedge is for a few recent
/// ones, and a window may be the start of a backlog of any kind.
const SMALL_OP_BYTES: u64 = 64;
const LARGE_OP_BYTES: u64 = 4096;

/// How to get an origin's missing operations.
#[derive(Debug, Clone, Copy)]
enum Remedy {
    Fetch(Source, RequestKind),
    Pull(Origin),
    /// Asks the author to push again from the first missing operation.
    Rewind(Origin),
}

impl State {
    /// Runs one round of anti-entropy: sends the version vector to a peer and requests missing
    /// operations.
    pub(crate) fn anti_entropy_round(&mut self) {
        self.time_out_load();
        self.review_streams();
        self.unblock_stalled_stream();
        self.compare_round();
        if let Some(origin) = self.next_gossip_peer() {
            self.send_vector(origin, false);
            self.peers.send_receipt(origin);
            self.poll_for_unpushed_writes(origin);
        }
    }

    /// Only vectors reveal the writes of a live peer that does not push them, and those can be several
    /// rounds apart.
    fn poll_for_unpushed_writes(&mut self, third_node: Origin) {
        let is_unlinked = |peer: &Peer| peer.up && peer.ready && !peer.is_linked();
        let is_stopped = self.pulls.has_stopped_push() && !self.is_loading();
        if is_stopped || self.peers.values().any(is_unlinked) {
            self.request_report(third_node);
        }
    }

    /// Asks a linked peer for its version vector. Returns the number of the request.
    pub(in crate::protocol) fn request_report(&mut self, from: Origin) -> u64 {
        let number = self.expiry.next_number();
        self.peers.send(from, &Frame::ExpiryCheck { number });
        number
    }

    /// Handles a peer's reply to a request for its version vector.
    pub(super) fn handle_report(
        &mut self,
        from: Origin,
        number: u64,
        report: ExpiryReport,
        now: WallMs,
    ) {
        for &(origin, last) in &report.vector {
            self.record_lag(origin, last, from);
        }
        self.lag.handle_report(from, number, &report, now);
        self.handle_return_report(from, number, &report.vector, now);
        self.handle_expiry_report(from, number, report);
    }

    fn next_gossip_peer(&mut self) -> Option<Origin> {
        let is_established = |it: &Origin| self.peers.get(it).is_some_and(Peer::is_established);
        let cycle = &mut self.gossip_cycle;
        cycle.retain(is_established);
        if cycle.is_empty() {
            cycle.extend(self.peers.keys().copied().filter(is_established));
            cycle.shuffle(&mut self.rng);
        }
        cycle.pop()
    }

    pub(crate) fn send_vector(&mut self, to: Origin, resync: bool) {
        let frame = Frame::Vector {
            known: self.vector_report_for(to),
            ready: self.is_advertised_ready(),
            resync,
        };
        self.peers.send(to, &frame);
    }

    /// Records that a peer has an origin's operations up to `last`.
    pub(super) fn record_lag(&mut self, origin: Origin, last: u64, peer: Origin) {
        let (received, round) = (self.last_received(origin), self.uptime.round());
        if origin == self.origin() || last <= received {
            return;
        }
        let is_author = self.node_behind(origin) == peer;
        let stream = self.pulls.stream(origin);
        stream.advance(received, round);
        // A leader stops its push without notice when this node becomes a voter, and does not make up
        // for that when it ceases to be one. So an earlier backlog is no reason to wait.
        if term_origin::is_term(origin) && !stream.is_behind() {
            stream.reset_patience();
        }
        stream.record_lag(Source { peer, last }, is_author, round);
        if !self.readiness.is_ready() {
            self.pulls.review(origin);
        }
    }

    /// Records operations that a peer has applied and that a caller waits for here. They are usually
    /// in flight, but the author's link may be slow or silently broken. Fetching them from that peer
    /// limits the wait to one round trip.
    pub(crate) fn record_needed(&mut self, dots: &[(Origin, u64)], source: Origin) {
        for &(origin, needed) in dots {
            if origin == source || origin == self.origin() || self.last_received(origin) >= needed {
                continue;
            }
            // Otherwise the leader has sent them, or their commit.
            if self.node_behind(origin) != source {
                let stream = self.pulls.stream(origin);
                stream.awaited = stream.awaited.max(needed);
                self.pulls.review(origin);
            }
            self.record_lag(origin, needed, source);
        }
    }

    /// Requests operations that the leader has compacted out of the Raft log.
    pub(crate) fn fetch_compacted(&mut self, dots: &[(Origin, u64)], leader: Origin) {
        for &(origin, last) in dots {
            self.record_lag(origin, last, leader);
            let is_own_term = origin != leader && self.node_behind(origin) == leader;
            let (round, stream) = (self.replica.uptime.round(), self.pulls.stream(origin));
            if is_own_term && stream.push == Push::InSequence && !stream.is_overdue(round) {
                stream.push = Push::BeyondGap;
                self.pulls.review(origin);
            }
        }
        self.record_needed(dots, leader);
        self.fetch_missing();
    }

    /// Records that a peer has been sent this node's position, and pushes what follows it.
    pub(super) fn expect_push(&mut self, author: Origin) {
        let (round, stream) = (self.replica.uptime.round(), self.pulls.stream(author));
        stream.push = Push::InSequence;
        if stream.is_behind() {
            stream.expect_backlog(round);
            self.pulls.log_source.get_or_insert(author);
        }
    }

    pub(super) fn record_ops(&mut self, origin: Origin, from: Origin, arrival: Arrival) {
        let sender = (from, self.node_behind(origin) == from);
        let round = self.uptime.round();
        self.pulls.record_ops(origin, sender, arrival, round);
        if arrival == Arrival::Overflow {
            let applied = self.origins.applied(origin);
            self.pulls.stream(origin).record_overflow(applied);
        }
    }

    pub(super) fn record_stream_fragment(&mut self, from: Origin) {
        let term = self.leader_term_of(from);
        let is_pushed = |origin| origin == from || Some(origin) == term;
        self.pulls
            .record_fragment(from, is_pushed, self.replica.uptime.round());
    }

    /// Handles a peer's report that it cannot send the next operations of an origin.
    pub(super) fn handle_ops_unavailable(&mut self, from: Origin, origin: Origin) {
        let has_author = self.linked_author(origin).is_some();
        let is_author = self.node_behind(origin) == from;
        let next = Dot {
            origin,
            seq: self.last_received(origin) + 1,
        };
        // That one is asked also for operations that it may not have.
        let was_guess = self.pulls.log_source.take_if(|it| *it == from).is_some()
            && !self.peers.get(&from).is_some_and(|peer| peer.has(next));
        let stream = self.pulls.stream(origin);
        let was_fetched = stream.record_refusal(from);
        let is_pushed = has_author && stream.push != Push::Stopped;
        if is_author {
            stream.push = Push::Stopped;
        } else if was_fetched && !was_guess && !is_pushed {
            self.pull(from);
        }
        self.pulls.review(origin);
    }

    fn review_streams(&mut self) {
        let (replica, is_loading) = (&self.replica, self.snapshot_loader.is_active());
        let round = replica.uptime.round();
        let (mut behind, mut caught_up) = (Vec::new(), Vec::new());
        for (origin, stream) in self.pulls.streams() {
            stream.advance(replica.last_received(origin), round);
            if !is_loading {
                stream.handle_round(round);
            }
            if stream.is_behind() {
                behind.push(origin);
            } else if stream.push == Push::Stopped && !is_loading {
                caught_up.push(origin);
            }
        }
        self.pulls.retain(|origin| {
            replica.origins.find(origin).is_some() || self.peers.contains_key(&origin)
        });
        for origin in behind {
            self.review_stream(origin);
        }
        for origin in caught_up {
            self.resume_push(origin);
        }
    }

    /// Asks an author whose push has stopped whether its log reaches this node's new position.
    fn resume_push(&mut self, origin: Origin) {
        self.pulls.stream(origin).push = Push::InSequence;
        if self.linked_author(origin) == Some(origin) {
            self.send_vector(origin, true);
        }
    }

    /// Sends the requests that have become due since the last call.
    #[inline]
    pub(crate) fn fetch_missing(&mut self) {
        while let Some(origin) = self.pulls.next_to_review() {
            self.review_stream(origin);
        }
    }

    fn review_stream(&mut self, origin: Origin) {
        let (received, round) = (self.last_received(origin), self.uptime.round());
        let ix = self.origins.find(origin);
        let state = ix.map(|ix| self.replica.origins.get(ix));
        let stream = self.pulls.stream(origin);
        if stream.advance(received, round) && stream.push == Push::Stopped && !stream.is_behind() {
            return self.resume_push(origin);
        }
        // A transaction that has overflowed the buffer by itself would do so again.
        stream.overflowed_after.take_if(|applied| {
            state.is_none_or(|it| {
                it.buffer.is_empty() || it.buffer.awaits_commit() && it.applied > *applied
            })
        });
        // A snapshot contains the same data.
        if stream.request.is_some()
            || stream.overflowed_after.is_some()
            || self.snapshot_loader.is_active()
        {
            return;
        }
        let stream = self.pulls.get(origin).filter(|stream| stream.is_behind());
        match stream.and_then(|stream| self.choose_remedy(origin, stream, received)) {
            Some(Remedy::Fetch(source, kind)) => {
                self.send_fetch(origin, source);
                let is_queued = self.pulls.expects_backlog(source.peer);
                let stream = self.pulls.stream(origin);
                stream.record_request(source, kind, round);
                if is_queued {
                    stream.allow_for_backlog();
                }
            }
            Some(Remedy::Pull(peer)) => self.pull(peer),
            Some(Remedy::Rewind(peer)) => {
                if peer == origin {
                    self.send_vector(peer, true);
                } else {
                    // The leader appends each commit to a repair that is in progress.
                    let last = MAX_SEQUENCE;
                    self.send_fetch(origin, Source { peer, last });
                }
                let stream = self.pulls.stream(origin);
                stream.record_rewind(peer, round);
                stream.expect_backlog(round);
            }
            None => {}
        }
    }

    fn choose_remedy(&self, origin: Origin, stream: &Stream, received: u64) -> Option<Remedy> {
        let round = self.uptime.round();
        let is_awaited = stream.awaited > received && self.readiness.is_ready();
        let third_node = || self.ask_third_node(origin, stream, received);
        let hedge = || self.hedge(origin, stream, received).filter(|_| is_awaited);
        let Some(author) = self.linked_author(origin) else {
            let is_overdue = stream.is_overdue(round) || !self.readiness.is_ready();
            let is_due = |it: &Remedy| is_overdue || is_awaited && matches!(it, Remedy::Fetch(..));
            return hedge().or_else(|| third_node().filter(is_due));
        };
        let rewind = Remedy::Rewind(author);
        match stream.push {
            Push::BeyondGap => Some(rewind),
            Push::Stopped => Some(third_node().unwrap_or(Remedy::Pull(author))),
            // A link loses nothing, and an author reports a truncated log, so this is a last resort.
            Push::InSequence | Push::Rewinding
                if stream.is_push_lost(round) && stream.is_stuck(round) =>
            {
                Some(rewind)
            }
            Push::InSequence | Push::Rewinding if stream.is_push_stalled(round) => {
                // A leader pushes no backlog.
                third_node().or((author != origin).then_some(rewind))
            }
            Push::InSequence | Push::Rewinding => {
                // A silent link has no backlog with which a larger fetch would compete. The leader
                // must not let one author's backlog delay the calls of all other nodes.
                let is_urgent = is_awaited && (stream.is_push_silent(round) || self.is_leader());
                let is_due = |it: &Remedy| is_urgent && matches!(it, Remedy::Fetch(..));
                hedge().or_else(|| third_node().filter(is_due))
            }
        }
    }

    /// A request for the next missing operations to a node other than their author.
    fn ask_third_node(&self, origin: Origin, stream: &Stream, received: u64) -> Option<Remedy> {
        // The sender of a snapshot may have lost its link during the merge.
        let is_linked = |peer| self.peers.get(&peer).is_some_and(Peer::is_linked);
        let log_source = self.pulls.log_source.and_then(|peer| {
            let last = if stream.push == Push::Stopped && is_linked(peer) {
                // No other node is likely to have them, so do not wait for its next vector.
                stream.target()
            } else {
                let is_needed =
                    stream.push == Push::Stopped || self.linked_author(origin).is_none();
                let reported = self.peers.get(&peer)?.vector.get(&origin);
                *reported.filter(|_| is_needed)?
            };
            (last > received).then_some(Source { peer, last })
        });
        let mut sources = log_source.into_iter().chain(stream.third_node());
        let source = sources.find(|it| it.peer != self.node_behind(origin))?;
        if !is_linked(source.peer) {
            return Some(Remedy::Pull(source.peer));
        }
        let op_bytes = self.mean_op_bytes(origin).unwrap_or(LARGE_OP_BYTES);
        let last = received.saturating_add(stream.window_ops(op_bytes));
        let may_resume = !self.origins.is_gone(origin) && !self.has_exited(origin);
        Some(if may_resume && last <= source.last {
            Remedy::Fetch(Source { last, ..source }, RequestKind::FullWindow)
        } else {
            Remedy::Fetch(source, RequestKind::Fetch)
        })
    }

    /// A fetch of what a caller waits for, although it may be in flight.
    fn hedge(&self, origin: Origin, stream: &Stream, received: u64) -> Option<Remedy> {
        let op_bytes = self.mean_op_bytes(origin).unwrap_or(SMALL_OP_BYTES);
        let missing_bytes = (stream.target() - received).saturating_mul(op_bytes);
        let source = stream.third_node()?;
        let last = source.last.min(stream.awaited);
        (self.peers.get(&source.peer)?.is_linked() && missing_bytes <= MAX_HEDGED_BYTES)
            .then_some(Remedy::Fetch(Source { last, ..source }, RequestKind::Fetch))
    }

    /// The mean size of an origin's latest operations, whether they are buffered or applied.
    fn mean_op_bytes(&self, origin: Origin) -> Option<u64> {
        let state = self.origins.get(self.origins.find(origin)?);
        (state.buffer.mean_op_bytes()).or_else(|| state.log.mean_op_bytes())
    }

    /// The peer that pushes an origin's operations, if it has a link. That of a node that is Down may
    /// stay open for a long time without delivering anything.
    fn linked_author(&self, origin: Origin) -> Option<Origin> {
        let author = self.node_behind(origin);
        let peer = self.peers.get(&author)?;
        (peer.up && peer.is_established()).then_some(author)
    }

    /// Whether an origin's operations have recently arrived on the link of their author.
    pub(super) fn is_pushing(&self, origin: Origin) -> bool {
        let is_active = |stream: &Stream| !stream.is_push_silent(self.uptime.round());
        self.linked_author(origin).is_some() && self.pulls.get(origin).is_some_and(is_active)
    }

    fn send_fetch(&mut self, origin: Origin, Source { peer, last }: Source) {
        let first = self.last_received(origin) + 1;
        let last = Dot { origin, seq: last };
        self.peers.send_direct(peer, &Frame::Fetch { first, last });
    }

    /// Requests all operations that a peer has and this node lacks.
    fn pull(&mut self, from: Origin) {
        if self.snapshot_loader.is_active() {
            return; // a pull would duplicate the snapshot's contents
        }
        let number = self.pulls.next_number();
        let frame = Frame::Pull {
            number,
            vector: self.peers.vector_for(&self.replica, from),
        };
        let Some(peer) = self.peers.get_mut(from).filter(|peer| peer.is_linked()) else {
            return;
        };
        peer.link.last_pull = Some(number);
        let round = self.replica.uptime.round();
        for (_, stream) in self.pulls.streams().filter(|(_, it)| it.is_behind()) {
            let source = Source {
                peer: from,
                last: stream.target(),
            };
            stream.record_request(source, RequestKind::Pull, round);
        }
        self.peers.send(from, &frame);
    }

    /// Requests a snapshot from the author of a stream that has long been blocked on operations
    /// that do not arrive.
    fn unblock_stalled_stream(&mut self) {
        let waiting = self.incoming.blocked().find(|ix| self.is_stalled(*ix));
        if let Some(ix) = waiting {
            let author = self.node_behind(self.origins.name(ix));
            self.replica.origins.get_mut(ix).buffer.waiting_since = Some(self.uptime.round());
            if self.peers.get(&author).is_some_and(Peer::is_established) {
                self.request_snapshot(author);
            } else {
                self.drop_unfinished_transaction(ix);
            }
        }
    }

    fn is_stalled(&self, ix: OriginIx) -> bool {
        let (state, round) = (self.origins.get(ix), self.uptime.round());
        let has_waited = |since| round >= since + STALL_TIMEOUT_ROUNDS;
        if !state.buffer.waiting_since.is_some_and(has_waited) {
            return false;
        }
        let is_stuck = |origin| self.pulls.get(origin).is_none_or(|it| it.is_stuck(round));
        if state.buffer.awaits_commit() {
            return is_stuck(state.origin);
        }
        // A dependency that waits in another buffer is judged there.
        let is_lost = |(origin, seq)| self.last_received(origin) < seq && is_stuck(origin);
        state.buffer.next_unit().any(|mut raw| {
            let op = wire::decode_op(&mut raw).ok();
            let seen = op.as_ref().and_then(|op| op.action.observed());
            seen.is_some_and(|seen| seen.dependencies().any(is_lost))
        })
    }
}
