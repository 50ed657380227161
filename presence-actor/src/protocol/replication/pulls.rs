//! Pull tracking: which operations this node lacks, whether they are arriving, and what it has
//! requested.
//!
//! An author pushes its operations, so missing ones are usually in flight, and on a saturated link
//! they can be for many seconds. A second request would then take the bandwidth that the first one
//! needs. As in Plumtree, a node therefore repairs only a stream that has stopped arriving. As in
//! Raft, it tracks what is in flight. Invariant: each origin has at most one outstanding request.
//!
//! All times are gossip rounds.

use std::collections::{BTreeMap, BTreeSet};

use headcount_cluster::Origin;

use crate::format::term_origin;
use crate::types::limits::STALL_TIMEOUT_ROUNDS;

/// For how many whole rounds a link without a backlog may deliver none of the missing operations.
const MIN_PATIENCE_ROUNDS: u64 = 1;

/// After so many rounds without a push, a link may be broken although it has not timed out yet.
const SILENT_PUSH_ROUNDS: u64 = 5;

/// For how long after its last new operation a stream that still arrives beyond a gap counts as being
/// rewound. The operations that were in flight precede the repeated ones.
const MAX_REWIND_ROUNDS: u64 = 4 * STALL_TIMEOUT_ROUNDS;

/// The timeout of a request without any reply, which doubles after each timeout, this many times. A
/// fetch also gets twice the time that the last one took, because its reply may be one large frame.
const REQUEST_TIMEOUT_ROUNDS: u64 = 2;
const MAX_BACKOFFS: u32 = 4;

/// The least time that a fetch is expected to take. A link loses nothing, so an early timeout would
/// only cause duplicates.
const MIN_FETCH_ROUNDS: u64 = 3;

/// About how much the first fetch asks for.
const INITIAL_WINDOW_BYTES: u64 = 16 * 1024;

/// A reply can be slow because of distance, or because it shares a slow link with a frame of the
/// author. Until the author has been silent for this long, the window grows only on fast replies.
const SLOW_FRAME_ROUNDS: u64 = 10;

/// The operation streams of other origins, and the pulls that this node has sent.
#[derive(Debug, Default)]
pub(crate) struct Pulls {
    streams: BTreeMap<Origin, Stream>,
    /// The streams that may need a request before the next round.
    to_review: BTreeSet<Origin>,
    /// A peer whose logs probably reach back further than others': the sender of the last snapshot, or
    /// else one that has kept its own operations for this node.
    pub(super) log_source: Option<Origin>,
    last: u64,
    /// The pulls up to this one were sent before the last snapshot was loaded.
    superseded_through: u64,
}

/// How one origin's operations reach this node.
#[derive(Debug, Default)]
pub(super) struct Stream {
    /// The last operation that the author is known to have, while this node lacks it.
    at_author: Option<u64>,
    /// The same for the third node that reported one last, and whose link therefore works.
    at_third_node: Option<Source>,
    /// Whether a request to that node has timed out or was refused since.
    has_third_node_failed: bool,
    /// The last operation that a caller waits for.
    pub(super) awaited: u64,
    pub(super) push: Push,
    /// The last operation that was applied when the buffer overflowed, until it has room again.
    pub(super) overflowed_after: Option<u64>,
    pub(super) request: Option<Request>,
    behind_since: u64,
    /// The peer whose link `push` and the patience describe. For a Raft term, it is the leader.
    pusher: Option<Origin>,
    pushed_in: u64,
    /// Rounds of silence that the author's link is allowed, beyond the minimum.
    extra_patience: u64,
    /// The last operation that had been received in the last round, and when that number grew.
    received: u64,
    advanced_in: u64,
    timeouts: u32,
    window: Window,
}

/// A peer, and the last operation that it is known to have.
#[derive(Debug, Clone, Copy)]
pub(super) struct Source {
    pub(super) peer: Origin,
    pub(super) last: u64,
}

/// What the author sends without being asked.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum Push {
    /// All that this node lacks, as far as it knows.
    #[default]
    InSequence,
    /// Operations beyond a gap, which this node discards.
    BeyondGap,
    /// The same, until this node's request to go back takes effect.
    Rewinding,
    /// Nothing, because its log does not reach back far enough.
    Stopped,
}

/// What became of a batch of operations.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Arrival {
    /// They were applied, buffered or already known.
    InSequence,
    BeyondGap,
    /// Some did not fit into the buffer.
    Overflow,
}

/// An outstanding `Fetch` or `Pull`.
#[derive(Debug, Clone, Copy)]
pub(super) struct Request {
    to: Origin,
    kind: RequestKind,
    last: u64,
    sent_in: u64,
    /// When the peer last sent requested operations, of any origin: it serves one at a time.
    active_in: u64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum RequestKind {
    Fetch,
    /// A fetch that the window has limited.
    FullWindow,
    Pull,
}

/// How much one fetch asks for. The author may resume its push at any time, and all that
/// is then in flight arrives twice. So the window grows only while it adds less than a round to the
/// fastest reply.
#[derive(Debug)]
struct Window {
    bytes: u64,
    fastest_rounds: u64,
    last_rounds: u64,
}

impl Default for Window {
    fn default() -> Self {
        Self {
            bytes: INITIAL_WINDOW_BYTES,
            fastest_rounds: u64::MAX,
            last_rounds: MIN_FETCH_ROUNDS,
        }
    }
}

impl Window {
    fn record_reply(&mut self, rounds: u64, slack_rounds: u64, may_grow: bool) {
        self.fastest_rounds = self.fastest_rounds.min(rounds);
        self.last_rounds = rounds.clamp(MIN_FETCH_ROUNDS, STALL_TIMEOUT_ROUNDS);
        match (rounds - self.fastest_rounds).saturating_sub(slack_rounds) {
            0 if may_grow => self.bytes = self.bytes.saturating_mul(2),
            0 | 1 => {}
            _ => self.bytes = INITIAL_WINDOW_BYTES.max(self.bytes / 2),
        }
    }
}

impl Pulls {
    pub(super) fn get(&self, origin: Origin) -> Option<&Stream> {
        self.streams.get(&origin)
    }

    pub(super) fn stream(&mut self, origin: Origin) -> &mut Stream {
        self.streams.entry(origin).or_default()
    }

    pub(super) fn streams(&mut self) -> impl Iterator<Item = (Origin, &mut Stream)> {
        self.streams.iter_mut().map(|(origin, it)| (*origin, it))
    }

    /// Whether a peer is known to have operations that this node lacks.
    pub(super) fn is_behind(&self) -> bool {
        self.streams.values().any(Stream::is_behind)
    }

    pub(super) fn has_stopped_push(&self) -> bool {
        self.streams.values().any(|it| it.push == Push::Stopped)
    }

    /// Whether a peer is pushing a backlog whose first frames may take long.
    pub(super) fn expects_backlog(&self, peer: Origin) -> bool {
        let is_pending = |it: &Stream| it.push == Push::InSequence && it.is_behind();
        (self.get(peer))
            .is_some_and(|it| is_pending(it) && it.extra_patience == STALL_TIMEOUT_ROUNDS)
    }

    pub(super) fn is_pushed_in_sequence(&self, origin: Origin) -> bool {
        self.get(origin)
            .is_none_or(|it| it.push == Push::InSequence)
    }

    pub(super) fn review(&mut self, origin: Origin) {
        self.to_review.insert(origin);
    }

    /// Records that buffered operations were applied, which makes room for discarded ones.
    pub(super) fn record_drain(&mut self, origin: Origin) {
        if (self.get(origin)).is_some_and(|it| it.overflowed_after.is_some()) {
            self.review(origin);
        }
    }

    #[inline]
    pub(super) fn next_to_review(&mut self) -> Option<Origin> {
        self.to_review.pop_first()
    }

    /// Records a batch of an origin's operations. `is_author` says whether the peer that sent it is
    /// the one that pushes them.
    pub(super) fn record_ops(
        &mut self,
        origin: Origin,
        (from, is_author): (Origin, bool),
        arrival: Arrival,
        round: u64,
    ) {
        let stream = self.stream(origin);
        let is_reply = stream.request.is_some_and(|request| request.to == from);
        if is_author {
            stream.pusher = Some(from);
            stream.record_push(arrival, round);
        }
        let has_backlog = is_author && stream.extra_patience > 0 && stream.is_behind();
        if stream.request.is_some() || stream.push == Push::BeyondGap {
            self.review(origin);
        }
        // Replies queue behind the backlog of the peer's own operations.
        if arrival == Arrival::InSequence && (is_reply || has_backlog) {
            self.requests_to(from).for_each(|it| it.active_in = round);
        }
    }

    /// Records a fragment of a large frame, which may be an operation of any origin that the peer
    /// supplies.
    pub(super) fn record_fragment(
        &mut self,
        from: Origin,
        is_pushed: impl Fn(Origin) -> bool,
        round: u64,
    ) {
        for (origin, stream) in self.streams() {
            if let Some(request) = stream.request.as_mut().filter(|it| it.to == from) {
                request.active_in = round;
            } else if is_pushed(origin) {
                stream.record_activity(round);
            } else {
                continue;
            }
            stream.advanced_in = round;
        }
    }

    fn requests_to(&mut self, peer: Origin) -> impl Iterator<Item = &mut Request> {
        let requests = self.streams.values_mut().flat_map(|it| &mut it.request);
        requests.filter(move |request| request.to == peer)
    }

    /// The number of a new pull.
    pub(super) fn next_number(&mut self) -> u64 {
        self.last += 1;
        self.last
    }

    pub(super) fn is_superseded(&self, number: u64) -> bool {
        number <= self.superseded_through
    }

    /// Records that a snapshot was loaded, which satisfies all earlier requests.
    pub(super) fn record_snapshot(&mut self, from: Origin) {
        self.superseded_through = self.last;
        self.log_source = Some(from);
        for (origin, stream) in &mut self.streams {
            (stream.request, stream.timeouts) = (None, 0);
            // A leader does not say whether it pushes what follows.
            if term_origin::is_term(*origin) {
                (stream.push, stream.extra_patience) = (Push::InSequence, 0);
            }
        }
    }

    /// Records that a peer cannot send a snapshot now. That is a reply, so it needs no backoff.
    pub(super) fn record_snapshot_refusal(&mut self) {
        self.streams.values_mut().for_each(|it| it.timeouts = 0);
    }

    /// Forgets what a peer has and what it was asked for, because its link has ended.
    pub(crate) fn reset_link(&mut self, peer: Origin) {
        self.log_source.take_if(|source| *source == peer);
        for (origin, stream) in &mut self.streams {
            stream.at_third_node.take_if(|source| source.peer == peer);
            let was_asked = stream.request.take_if(|it| it.to == peer).is_some();
            let was_pusher = stream.pusher.take_if(|it| *it == peer).is_some() || *origin == peer;
            if was_pusher {
                (stream.at_author, stream.push) = (None, Push::InSequence);
                stream.extra_patience = 0;
            }
            if was_asked || was_pusher {
                self.to_review.insert(*origin);
            }
        }
    }

    pub(crate) fn forget_origin(&mut self, origin: Origin) {
        self.streams.remove(&origin);
        self.to_review.remove(&origin);
    }

    /// Forgets the streams that lack nothing and are not selected.
    pub(super) fn retain(&mut self, is_selected: impl Fn(Origin) -> bool) {
        self.streams
            .retain(|origin, stream| stream.is_behind() || is_selected(*origin));
    }
}

impl Stream {
    pub(super) fn is_behind(&self) -> bool {
        self.at_author.is_some() || self.at_third_node.is_some()
    }

    /// The third node to ask.
    pub(super) fn third_node(&self) -> Option<Source> {
        self.at_third_node.filter(|_| !self.has_third_node_failed)
    }

    /// The last operation that any peer is known to have.
    pub(super) fn target(&self) -> u64 {
        let at_third_node = self.at_third_node.map(|source| source.last);
        self.at_author.max(at_third_node).unwrap_or(0)
    }

    /// Records that a peer has operations that this node lacks.
    pub(super) fn record_lag(&mut self, source: Source, is_author: bool, round: u64) {
        if !self.is_behind() {
            self.behind_since = round;
        }
        if is_author {
            self.at_author = self.at_author.max(Some(source.last));
            return;
        }
        let is_better = |known: &Source| {
            known.last > source.last && (known.peer == source.peer || source.last < self.awaited)
        };
        self.at_third_node = Some(self.third_node().filter(is_better).unwrap_or(source));
        self.has_third_node_failed = false;
    }

    /// Makes a fetch wait for a backlog that its peer has just begun to push.
    pub(super) fn allow_for_backlog(&mut self) {
        self.window.last_rounds = STALL_TIMEOUT_ROUNDS / 2;
    }

    /// Records that the author is about to push a backlog. Its first frame may take long, because the
    /// link's speed is not known yet.
    pub(super) fn expect_backlog(&mut self, round: u64) {
        self.pushed_in = round;
        self.extra_patience = STALL_TIMEOUT_ROUNDS;
    }

    pub(super) fn reset_patience(&mut self) {
        self.extra_patience = 0;
    }

    fn record_push(&mut self, arrival: Arrival, round: u64) {
        self.record_activity(round);
        self.push = match (arrival, self.push) {
            (Arrival::InSequence, _) => Push::InSequence,
            (Arrival::BeyondGap, Push::Rewinding) => Push::Rewinding,
            (Arrival::BeyondGap | Arrival::Overflow, _) => Push::BeyondGap,
        };
    }

    /// On a slow link one frame takes several rounds, so the patience follows the longest wait.
    fn record_activity(&mut self, round: u64) {
        if self.is_behind() {
            let waited = self.silent_rounds(round).saturating_sub(1);
            self.extra_patience = STALL_TIMEOUT_ROUNDS.min(self.extra_patience.max(2 * waited));
        }
        self.pushed_in = round;
    }

    /// For how long missing operations have been known, and the author has pushed none.
    fn silent_rounds(&self, round: u64) -> u64 {
        round - self.pushed_in.max(self.behind_since)
    }

    /// Whether the missing operations were known before this round. Until then they are probably in
    /// flight.
    pub(super) fn is_overdue(&self, round: u64) -> bool {
        round > self.behind_since
    }

    /// Whether the author's link has delivered nothing for longer than a frame should take.
    pub(super) fn is_push_stalled(&self, round: u64) -> bool {
        self.silent_rounds(round) > self.extra_patience
            && round > self.pushed_in + MIN_PATIENCE_ROUNDS
    }

    /// Whether the author has pushed nothing for a while. It may only have been idle.
    pub(super) fn is_push_silent(&self, round: u64) -> bool {
        round >= self.pushed_in + SILENT_PUSH_ROUNDS.max(self.extra_patience)
    }

    /// Whether it has been silent for so long that repeating all that is in flight is worth a try.
    pub(super) fn is_push_lost(&self, round: u64) -> bool {
        self.silent_rounds(round) > STALL_TIMEOUT_ROUNDS << self.timeouts
    }

    /// Whether for a long time no new operation has arrived, nor anything that a reply is queued behind.
    pub(super) fn is_stuck(&self, round: u64) -> bool {
        let queued = self.request.filter(|it| it.active_in > it.sent_in);
        let is_rewinding =
            self.push == Push::Rewinding && round < self.advanced_in + MAX_REWIND_ROUNDS;
        let active_in = (queued.map(|it| it.active_in)).max(is_rewinding.then_some(self.pushed_in));
        round >= active_in.unwrap_or(0).max(self.advanced_in) + STALL_TIMEOUT_ROUNDS
    }

    /// How many operations of this size one fetch may ask for.
    pub(super) fn window_ops(&self, op_bytes: u64) -> u64 {
        self.window.bytes.div_ceil(op_bytes.max(1))
    }

    pub(super) fn record_request(&mut self, to: Source, kind: RequestKind, round: u64) {
        self.request = Some(Request {
            to: to.peer,
            kind,
            last: to.last,
            sent_in: round,
            active_in: round,
        });
    }

    /// Records that operations were discarded. A request for them has had its reply.
    pub(super) fn record_overflow(&mut self, applied: u64) {
        (self.overflowed_after, self.request) = (Some(applied), None);
    }

    /// Ends the fetch from a peer that cannot serve it. Returns whether there was one.
    pub(super) fn record_refusal(&mut self, peer: Origin) -> bool {
        self.exclude(peer);
        let is_refused =
            |request: &mut Request| request.to == peer && request.kind != RequestKind::Pull;
        self.request.take_if(is_refused).is_some()
    }

    /// A third node that has failed is not asked again until it reports a vector.
    fn exclude(&mut self, peer: Origin) {
        self.has_third_node_failed |= self.at_third_node.is_some_and(|it| it.peer == peer);
    }

    /// Records that the author was asked to push again from the first missing operation.
    pub(super) fn record_rewind(&mut self, author: Origin, round: u64) {
        if self.push != Push::BeyondGap {
            self.back_off();
        }
        self.record_activity(round);
        (self.pusher, self.push) = (Some(author), Push::Rewinding);
    }

    fn back_off(&mut self) {
        self.timeouts = MAX_BACKOFFS.min(self.timeouts + 1);
    }

    /// Drops what is satisfied by the operations up to `received`. Returns whether that includes a
    /// request.
    pub(super) fn advance(&mut self, received: u64, round: u64) -> bool {
        if std::mem::replace(&mut self.received, received) < received {
            self.advanced_in = round;
        }
        self.at_author.take_if(|last| *last <= received);
        self.at_third_node.take_if(|it| it.last <= received);
        let request = self.request.take_if(|it| it.last <= received);
        if let Some(request) = request {
            let rounds = round - request.sent_in;
            let is_overtaken = self.pushed_in >= request.sent_in;
            let may_grow =
                rounds == 0 && !is_overtaken || self.silent_rounds(round) >= SLOW_FRAME_ROUNDS;
            let was_full = request.kind == RequestKind::FullWindow;
            // The link is idle between two windows. Larger ones are safe while no push competes.
            let slack_rounds = u64::from(self.push == Push::Stopped);
            (self.window).record_reply(rounds, slack_rounds, may_grow && was_full);
            self.timeouts = 0;
        }
        request.is_some()
    }

    /// Begins a round: times out the request, or relaxes what was learned while behind.
    pub(super) fn handle_round(&mut self, round: u64) {
        let has_timed_out = |request: &mut Request| {
            let transfer = match request.kind {
                RequestKind::Fetch | RequestKind::FullWindow => 2 * self.window.last_rounds,
                RequestKind::Pull => 0,
            };
            round >= request.active_in + (REQUEST_TIMEOUT_ROUNDS << self.timeouts) + transfer
        };
        if let Some(request) = self.request.take_if(has_timed_out) {
            self.back_off();
            self.exclude(request.to);
        } else if !self.is_behind() && self.request.is_none() {
            self.extra_patience /= 2;
            self.window = Window::default();
            self.timeouts = self.timeouts.saturating_sub(1);
        }
    }
}
