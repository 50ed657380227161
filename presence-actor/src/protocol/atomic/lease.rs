//! View leases: when a home node may serve.
//!
//! A home node *serves* (executes atomic commands) only while it holds a *lease* from every other
//! node in its view, granted within the last second. For somewhat longer than that, the granting
//! node grants no lease for another view, unless the holders of its leases have left the old view
//! themselves. So two views that share a node are never served at the same time, whatever each node
//! believes.
//!
//! A grant carries the granting node's version vector. The home node waits until it has applied
//! everything these vectors cover, so it has seen the previous home node's writes. Writes of a
//! former home node that were never replicated have earlier timestamps than the new home node's
//! writes ([`timestamps`](super::timestamps)).
//!
//! A home node that is serving needs no vectors, and asks for *renewals*, whose grants have none.
//! Otherwise the traffic would be cubic in the number of nodes. Such a grant counts as a denial if it
//! arrives after a lapse.
//!
//! A home node that has served without interruption continues with the grants of most of its view, unless
//! a node denies its request, so a paused node does not stop it. It needs no vector of that node, and any
//! other view with one of the granting nodes is still excluded. So it also asks only half of the view
//! in each renewal, in turns that keep all grants valid.
//!
//! A home node that has served under its present view *resumes* on the same terms. A node that has
//! served under another view since then includes its writes in its vector. One that has granted a lease
//! for another view reports a higher timestamp bound, and the home node then needs all grants again. So
//! that it can resume, an idle home node acquires the lease once in each view, and after each pause.
//!
//! Otherwise, a node that does not respond in time is not waited for. On a saturated link, however, grants queue
//! behind the very operations that the home node lacks. So the timeout applies only once most of the
//! nodes from which frames still arrive have granted, however late. In a partition those are the nodes
//! of this side.
//!
//! A grant also ends when its holder is found to have crashed.
//!
//! Among connected nodes, a view change waits for no timer. A home node releases its leases by
//! requesting leases for the new view, or for no view if it is idle. A node that had to deny a request
//! grants it as soon as it can.
//!
//! Time is measured both in gossip rounds and by the wall clock. The holder uses a lease only while
//! it is valid by both measures, and the granting node is bound until the lease has expired by
//! both. A clock adjustment or a paused process distorts only one of the two measures.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use headcount_cluster::{Hlc, NodeId, Origin, WallMs};

use super::timestamps::TimestampBounds;
use crate::format::wire::{Frame, LeaseTerms, WireVector};
use crate::protocol::peers::Peer;
use crate::protocol::{State, StateEvent};
use crate::replica::CallContext;

/// How long the holder may use a lease.
const LEASE_PERIOD: Period = Period {
    rounds: 5,
    ms: 1_000,
};
/// How long a grant binds the granting node.
const GRANT_PERIOD: Period = Period {
    rounds: 8,
    ms: 1_600,
};
/// A lease that is still needed is renewed once either measure has passed. The time matters if gossip
/// is slower than by default.
const RENEW_PERIOD: Period = Period { rounds: 2, ms: 450 };
/// The fewest gossip rounds without a command after which leases are no longer renewed.
const MIN_IDLE_ROUNDS: u64 = 10;
/// The gossip rounds for which a view must last before an idle home node acquires its lease.
const STABLE_VIEW_ROUNDS: u64 = 5;
/// The gossip rounds after which it tries again.
const IDLE_RETRY_ROUNDS: u64 = 25;
/// How long to wait for unresponsive nodes before serving without them.
const RESPONSE_TIMEOUT: Period = Period {
    rounds: 2,
    ms: 2_000,
};
/// The minimum range of timestamps that a home node needs beyond those of earlier views: one
/// millisecond's worth.
const MIN_TIMESTAMP_RANGE: u64 = 1 << 16;
/// Milliseconds within which a lease request is not repeated in the same round.
const MIN_REQUEST_INTERVAL_MS: u64 = 100;
/// A view that no node has. Requesting it releases a lease without acquiring a new one.
const NO_VIEW: u64 = 0;

#[derive(Debug, Clone, Copy)]
struct Period {
    rounds: u64,
    ms: u64,
}

/// A point in time, in both gossip rounds and wall-clock time.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct LeaseTime {
    round: u64,
    at: WallMs,
}

impl LeaseTime {
    /// Whether it is certainly less than the given period ago.
    fn is_within(self, period: Period, now: Self) -> bool {
        now.round - self.round < period.rounds
            && now.at >= self.at
            && now.at.since_ms(self.at) < period.ms
    }

    /// Whether it is certainly more than the given period ago. If the clock was set back, only the
    /// rounds count.
    fn is_older_than(self, period: Period, now: Self) -> bool {
        now.round - self.round >= period.rounds
            && (now.at < self.at || now.at.since_ms(self.at) >= period.ms)
    }
}

/// A lease request that this node sent.
#[derive(Debug, Clone, Copy)]
struct SentRequest {
    sent_at: LeaseTime,
    /// The latest timestamp that this node would write as a home node.
    until: Hlc,
    is_renewal: bool,
}

/// Another node's lease request, and when it arrived.
#[derive(Debug, Clone, Copy)]
struct ReceivedRequest {
    terms: LeaseTerms,
    is_renewal: bool,
    received_at: LeaseTime,
}

/// The leases that this node holds and has granted.
#[derive(Debug, Default)]
pub(crate) struct ViewLease {
    /// The view for which leases are requested.
    view: u64,
    /// The request that each node has granted.
    held: BTreeMap<Origin, SentRequest>,
    /// When each node last responded, whether with a grant or a denial.
    responded_at: BTreeMap<Origin, LeaseTime>,
    /// The nodes whose last response was a denial.
    denied_by: BTreeSet<Origin>,
    /// The version vector that must be applied before serving starts.
    required_vector: BTreeMap<Origin, u64>,
    /// The nodes whose vectors are part of it, from grants of requests after `last_lapsed_request`.
    required_from: BTreeSet<Origin>,
    last_lapsed_request: u64,
    /// Whether this node is serving. It had applied the required version vector when it started.
    serving: bool,
    /// Whether this node has served under this view, and knows of no grant for another one since.
    may_resume: bool,
    /// The gossip round from which this node acquires the lease without a command, unless it may resume.
    /// `None` until some node has requested a lease.
    idle_request_round: Option<u64>,
    /// The requests that may still get a response.
    requests: BTreeMap<u64, SentRequest>,
    last_request: u64,
    /// The last request that was sent under a different view.
    last_stale_request: u64,
    /// Since when this node has been waiting for missing grants.
    waiting_since: Option<LeaseTime>,
    /// The start of the last such wait whose unresponsive nodes were reported.
    reported_wait: Option<LeaseTime>,
    /// The last gossip round in which a command needed the lease.
    last_needed_round: Option<u64>,
    /// For each node, the view for which this node has granted it a lease, and when.
    granted: BTreeMap<Origin, (u64, LeaseTime)>,
    /// The last request of each node, if this node denied it.
    denied_requests: BTreeMap<Origin, ReceivedRequest>,
    /// When this node last requested leases, which makes other nodes wait for its next view.
    blocked_peers_at: Option<LeaseTime>,
    timestamps: TimestampBounds,
}

impl ViewLease {
    /// Discards a peer's denied request, because its link is new or closed.
    pub(super) fn forget_request_of(&mut self, peer: Origin) {
        self.denied_requests.remove(&peer);
    }

    /// Ends this node's grant to a peer early.
    pub(crate) fn release_grant(&mut self, peer: Origin) {
        self.granted.remove(&peer);
    }

    /// Makes serving depend on new vectors, because other home nodes may have written meanwhile.
    fn forget_vectors(&mut self) {
        self.required_from.clear();
        self.last_lapsed_request = self.last_request;
    }

    fn latest_request(&self) -> Option<&SentRequest> {
        self.requests.values().next_back()
    }

    /// Notes that the cluster uses atomic commands.
    fn record_use(&mut self, now: LeaseTime) {
        self.idle_request_round
            .get_or_insert(now.round + STABLE_VIEW_ROUNDS);
    }

    /// Handles a stall of this process. After a long one its peers may have had another view, and it would
    /// otherwise learn only at its next command that it cannot resume.
    pub(crate) fn handle_stall(&mut self, stall: Duration, round: u64) {
        if stall > Duration::from_millis(LEASE_PERIOD.ms) {
            self.may_resume = false;
            let stable_round = round + STABLE_VIEW_ROUNDS;
            self.idle_request_round = self.idle_request_round.map(|_| stable_round);
        }
    }

    /// Removes peers that have granted the latest request, which lasts beyond the next renewal. The
    /// remaining ones form a majority with this node.
    fn skip_recent_grants(&self, peers: &mut Vec<Origin>) {
        let latest = self.latest_request().map(|request| request.sent_at);
        let mut skippable = peers.len() / 2;
        peers.retain(|peer| {
            let is_skipped = skippable > 0 && self.held.get(peer).map(|it| it.sent_at) == latest;
            skippable -= usize::from(is_skipped);
            !is_skipped
        });
    }

    #[cfg(test)]
    pub(super) fn is_for_view(&self, view: u64) -> bool {
        self.view == view
    }

    /// Whether a node's grant is still valid and allows timestamps later than those of earlier
    /// views.
    fn is_granted_by(&self, origin: Origin, now: LeaseTime) -> bool {
        let used = self.timestamps.used_before(self.view);
        self.held
            .get(&origin)
            .is_some_and(|grant| grant.sent_at.is_within(LEASE_PERIOD, now) && grant.until > used)
    }
}

impl State {
    fn lease_time(&self, at: WallMs) -> LeaseTime {
        LeaseTime {
            round: self.uptime.round(),
            at,
        }
    }

    /// Whether this node may serve as a home node now. Also detects a lapse, after which it must
    /// catch up with the other nodes again.
    pub(crate) fn check_lease(&mut self, now: WallMs) -> bool {
        if self.node.is_none() {
            return true;
        }
        if self.missing_grants(now) == Some(0) {
            self.atomic.lease.waiting_since = None;
        }
        let (served, has_lease) = (self.atomic.lease.serving, self.has_lease(now));
        let serving = has_lease && (served || self.has_required_vector());
        self.atomic.lease.serving = serving;
        if serving {
            self.atomic.lease.required_vector.clear();
        }
        if served && !serving {
            self.atomic.lease.forget_vectors();
        }
        if serving && !served {
            self.atomic.lease.may_resume = true;
            self.reset_history();
        }
        let lease = &self.atomic.lease;
        if serving
            && self.has_timed_out(now)
            && (!served || lease.reported_wait != lease.waiting_since)
        {
            self.atomic.lease.reported_wait = lease.waiting_since;
            self.report_unresponsive(now);
        }
        serving
    }

    /// Like [`check_lease`](Self::check_lease), for a command that is executed without being queued.
    /// It keeps the lease from lapsing while such commands arrive.
    pub(super) fn use_lease(&mut self, now: WallMs) -> bool {
        let is_serving = self.check_lease(now);
        if is_serving && !self.peers.is_empty() {
            let round = self.uptime.round();
            // After a pause in renewals, the lease might not last until the next tick.
            if self.atomic.lease.last_needed_round.replace(round) != Some(round) {
                self.renew_lease(now);
            }
        }
        is_serving
    }

    /// Whether this node is serving and its lease has not expired since that was last checked.
    pub(super) fn is_serving(&self, now: WallMs) -> bool {
        self.atomic.lease.serving && self.has_lease(now)
    }

    /// Stops using the leases that this node holds or has requested. Its machine may have been
    /// suspended, which neither gossip rounds nor cluster time show.
    pub(crate) fn discard_held_leases(&mut self, now: WallMs) {
        let lease = &mut self.atomic.lease;
        lease.held.clear();
        lease.requests.clear();
        lease.waiting_since = None;
        lease.forget_vectors();
        self.check_lease(now);
        self.wake_atomic();
    }

    /// Reports the unresponsive nodes that this home node is serving without.
    fn report_unresponsive(&mut self, now: WallMs) {
        let (time, lease) = (self.lease_time(now), &self.atomic.lease);
        // A node that denied the request, or whose grant has just expired, is healthy. One that sends
        // other frames has a saturated link, and reports that itself.
        let is_responsive = |origin| {
            lease
                .responded_at
                .get(origin)
                .is_some_and(|at| !at.is_older_than(RESPONSE_TIMEOUT, time))
                || self.peers.get(origin).is_some_and(|it| is_sending(it, now))
        };
        let unresponsive = self
            .view()
            .nodes
            .iter()
            .filter(|(origin, _)| **origin != self.origin() && !is_responsive(*origin));
        let unresponsive: Vec<NodeId> = unresponsive.map(|(_, node)| node.clone()).collect();
        if !unresponsive.is_empty() {
            self.events
                .push_back(StateEvent::ServingWithoutPeers { unresponsive });
        }
    }

    /// How many nodes in the view have not granted a valid lease, or `None` if this node is not in
    /// its own view.
    fn missing_grants(&self, now: WallMs) -> Option<usize> {
        let (time, lease) = (self.lease_time(now), &self.atomic.lease);
        let is_granted = |origin: &Origin| lease.is_granted_by(*origin, time);
        self.is_in_view().then(|| {
            self.peers_in_view()
                .filter(|(origin, _)| !is_granted(origin))
                .count()
        })
    }

    fn has_required_vector(&self) -> bool {
        self.atomic
            .lease
            .required_vector
            .iter()
            .all(|(origin, seq)| self.origins.applied(*origin) >= *seq)
    }

    pub(super) fn has_lease(&self, now: WallMs) -> bool {
        let Some(missing) = self.missing_grants(now) else {
            return false;
        };
        let lease = &self.atomic.lease;
        let has_enough = || {
            (lease.serving || lease.may_resume) && 2 * missing < self.view().nodes.len()
                || self.has_timed_out(now) && self.has_most_vectors(now)
        };
        // A node that denies the request has a different view, and may serve under it or have granted
        // a lease for it.
        (missing == 0 || lease.denied_by.is_empty() && has_enough())
            && !self.requires_majority()
            && !self.has_conflicting_grant(self.origin(), self.view_id(), now)
    }

    /// Whether grants have been missing for the response timeout, and are still being requested.
    fn has_timed_out(&self, now: WallMs) -> bool {
        let (time, lease) = (self.lease_time(now), &self.atomic.lease);
        (lease.waiting_since).is_some_and(|since| since.is_older_than(RESPONSE_TIMEOUT, time))
            && (lease.latest_request()).is_some_and(|it| it.sent_at.is_within(LEASE_PERIOD, time))
    }

    /// Whether most nodes of the view that are not silent, this one included, have sent a vector.
    fn has_most_vectors(&self, now: WallMs) -> bool {
        let (mut nodes, mut vectors) = (1, 1);
        for (origin, _) in self.peers_in_view().filter(|(_, it)| is_sending(it, now)) {
            nodes += 1;
            vectors += usize::from(self.atomic.lease.required_from.contains(&origin));
        }
        2 * vectors > nodes
    }

    /// Whether a node other than `to` may still be serving under a different view for which this
    /// node granted a lease.
    fn has_conflicting_grant(&self, to: Origin, view: u64, now: WallMs) -> bool {
        let time = self.lease_time(now);
        let grants = &self.atomic.lease.granted;
        grants.iter().any(|(other, (granted_view, at))| {
            *other != to && *granted_view != view && !at.is_older_than(GRANT_PERIOD, time)
        })
    }

    /// Requests leases from the view because a command needs them, unless a request was just sent.
    /// While this node serves, [`renew_lease`](Self::renew_lease) sends the requests.
    pub(super) fn acquire_lease(&mut self, now: WallMs) {
        let is_renewed = self.should_renew_lease();
        let round = self.uptime.round();
        self.atomic.lease.last_needed_round = Some(round);
        let just_sent = self.atomic.lease.latest_request().is_some_and(|last| {
            last.sent_at.round == round
                && now >= last.sent_at.at
                && now.since_ms(last.sent_at.at) < MIN_REQUEST_INTERVAL_MS
        });
        if !(just_sent || is_renewed && self.is_serving(now)) {
            self.send_lease_requests(now);
        }
    }

    fn send_lease_requests(&mut self, now: WallMs) {
        if self.requires_majority() || self.has_stepped_down() {
            return;
        }
        // A lapse must be detected before new grants hide it.
        let is_renewal = self.check_lease(now);
        let is_complete = self.missing_grants(now) == Some(0);
        let (time, view) = (self.lease_time(now), self.view_id());
        let mut others: Vec<Origin> = self.peers_in_view().map(|(origin, _)| origin).collect();
        let until = self.max_timestamp(view, now);
        let lease = &mut self.atomic.lease;
        if is_renewal && is_complete {
            lease.skip_recent_grants(&mut others);
        }
        lease.record_use(time);
        lease
            .requests
            .retain(|_, request| request.sent_at.is_within(LEASE_PERIOD, time));
        if lease.requests.is_empty() {
            lease.waiting_since = None; // a node that was not asked is not unresponsive
            lease.forget_vectors();
        }
        if !is_complete {
            lease.waiting_since.get_or_insert(time);
        }
        lease.blocked_peers_at = Some(time);
        lease.last_request += 1;
        let number = lease.last_request;
        lease.requests.insert(
            number,
            SentRequest {
                sent_at: time,
                until,
                is_renewal,
            },
        );
        let terms = LeaseTerms {
            number,
            view,
            until,
        };
        for other in others {
            let frame = if is_renewal {
                Frame::LeaseRenewal(terms)
            } else {
                Frame::LeaseRequest(terms)
            };
            self.send_atomic(other, frame);
        }
    }

    /// The latest timestamp that this node would write while a lease is valid. It is based on the
    /// local clock and is later than the timestamps of earlier views.
    fn max_timestamp(&self, view: u64, now: WallMs) -> Hlc {
        // The lease is added to the wall clock. The logical clock follows the timestamps of home
        // nodes, so adding the lease to it would advance it by a second with every view change.
        let used = self
            .atomic
            .lease
            .timestamps
            .used_before(view)
            .max(self.clock.peek(now));
        Hlc::from_wall(now.plus_ms(LEASE_PERIOD.ms))
            .max(Hlc(used.0.saturating_add(MIN_TIMESTAMP_RANGE)))
    }

    /// Attaches the allowed timestamp range to a call: later than all timestamps of earlier views,
    /// and no later than other nodes have granted.
    pub(super) fn call_context(&self, (caller, number): (Origin, u64), now: WallMs) -> CallContext {
        CallContext {
            caller,
            number,
            earliest: self.earliest_stamp(),
            latest: self.latest_stamp(now),
        }
    }

    /// The highest timestamp that all valid grants allow.
    pub(super) fn latest_stamp(&self, now: WallMs) -> Hlc {
        let time = self.lease_time(now);
        let grants = self.atomic.lease.held.values();
        grants
            .filter(|grant| grant.sent_at.is_within(LEASE_PERIOD, time))
            .map(|grant| grant.until)
            .min()
            .unwrap_or(Hlc(u64::MAX))
    }

    /// The lowest timestamp above all that home nodes of other views may have written.
    pub(super) fn earliest_stamp(&self) -> Hlc {
        let lease = &self.atomic.lease;
        Hlc(lease.timestamps.used_before(lease.view).0.saturating_add(1))
    }

    /// Renews leases while commands keep arriving. It runs at every tick, because a gossip round may be
    /// longer than a lease.
    pub(crate) fn renew_lease(&mut self, now: WallMs) {
        if !self.should_renew_lease() {
            self.acquire_lease_while_idle(now);
        } else if !self.peers.is_empty() && self.is_renewal_due(now) {
            self.send_lease_requests(now);
        }
    }

    /// Makes this node able to resume, so that its next command will not wait for a node that is paused.
    fn acquire_lease_while_idle(&mut self, now: WallMs) {
        let (round, lease) = (self.uptime.round(), &self.atomic.lease);
        let Some(due_round) = lease.idle_request_round.filter(|_| !lease.may_resume) else {
            return;
        };
        let is_home = self.is_in_view() && self.view().primary.is_none();
        if is_home && !self.check_lease(now) && round >= due_round {
            self.atomic.lease.idle_request_round = Some(round + IDLE_RETRY_ROUNDS);
            self.send_lease_requests(now);
        }
    }

    /// Periodic work of a gossip round: asks for the leases that are needed, and forgets expired
    /// grants.
    pub(crate) fn lease_round(&mut self, now: WallMs) {
        let is_due = self.is_renewal_due(now);
        if self.should_renew_lease() && (!self.check_lease(now) || is_due) {
            self.send_lease_requests(now);
        }
        let time = self.lease_time(now);
        self.atomic
            .lease
            .granted
            .retain(|_, (_, at)| !at.is_older_than(GRANT_PERIOD, time));
    }

    fn is_renewal_due(&self, now: WallMs) -> bool {
        let last = self.atomic.lease.latest_request();
        last.is_none_or(|last| !last.sent_at.is_within(RENEW_PERIOD, self.lease_time(now)))
    }

    /// Whether leases are renewed before they expire.
    fn should_renew_lease(&self) -> bool {
        // The cost of resuming is quadratic in the number of nodes, and that of a renewal is linear.
        // Renew for about as long as it is the cheaper choice.
        let idle_rounds = MIN_IDLE_ROUNDS.max(self.peers.len() as u64 / 2);
        let needed_in = self.atomic.lease.last_needed_round;
        needed_in.is_some_and(|needed| self.uptime.round() < needed + idle_rounds)
            || self.is_primary()
            || !self.atomic.queue.is_empty()
    }

    /// Handles a node's request for a lease.
    pub(crate) fn handle_lease_request(
        &mut self,
        from: Origin,
        terms: LeaseTerms,
        is_renewal: bool,
        now: WallMs,
    ) {
        let LeaseTerms { number, view, .. } = terms;
        let request = ReceivedRequest {
            terms,
            is_renewal,
            received_at: self.lease_time(now),
        };
        self.atomic.lease.record_use(request.received_at);
        // A node that requests a different view has left its previous one.
        self.atomic
            .lease
            .granted
            .retain(|requester, (granted_view, _)| *requester != from || *granted_view == view);
        self.atomic.lease.denied_requests.remove(&from);
        // Before the grant, with which that node would execute the later calls first.
        self.retry_rejected_by(from);
        if !self.try_grant(from, request, now) {
            let used = self.atomic.lease.timestamps.used_before(view);
            self.send_atomic(
                from,
                Frame::LeaseReply {
                    number,
                    vector: None,
                    used,
                },
            );
        }
    }

    /// Grants a lease if possible, and otherwise stores the request. Returns whether it was
    /// granted.
    fn try_grant(&mut self, from: Origin, request: ReceivedRequest, now: WallMs) -> bool {
        let LeaseTerms {
            number,
            view,
            until,
        } = request.terms;
        let time = self.lease_time(now);
        // A handover can queue behind a backlog, and a denial would stop all other home nodes.
        let is_agreed = view == self.view_id() || self.slow_nodes.is_handing_over(view);
        let is_granted = is_agreed && !self.has_conflicting_grant(from, view, now);
        if is_granted {
            self.atomic.lease.granted.insert(from, (view, time));
            self.atomic.lease.timestamps.grant(view, until);
            let used = self.atomic.lease.timestamps.used_before(view);
            let vector = Some(if request.is_renewal {
                Vec::new()
            } else {
                self.wire_vector()
            });
            self.send_atomic(
                from,
                Frame::LeaseReply {
                    number,
                    vector,
                    used,
                },
            );
        } else {
            self.atomic.lease.denied_requests.insert(from, request);
        }
        is_granted
    }

    /// Grants recently denied requests where that is now possible.
    pub(super) fn retry_denied_grants(&mut self, now: WallMs) {
        for (from, request) in std::mem::take(&mut self.atomic.lease.denied_requests) {
            if request
                .received_at
                .is_within(LEASE_PERIOD, self.lease_time(now))
            {
                self.try_grant(from, request, now);
            }
        }
    }

    /// Handles the response to a lease request.
    pub(crate) fn handle_lease_response(
        &mut self,
        from: Origin,
        number: u64,
        vector: Option<WireVector>,
        used: Hlc,
        now: WallMs,
    ) {
        self.check_lease(now); // notices a lapse
        let time = self.lease_time(now);
        let lease = &mut self.atomic.lease;
        lease.responded_at.insert(from, time);
        if number <= lease.last_stale_request {
            return;
        }
        // A denial counts however late it is: a node with high latency is not unresponsive.
        let Some(vector) = vector else {
            lease.denied_by.insert(from);
            return;
        };
        lease.denied_by.remove(&from);
        lease.may_resume &= used <= lease.timestamps.used_before(lease.view);
        // Use this only from grants: a node with a different view also counts the timestamps of the
        // coming view as used.
        lease.timestamps.merge(used);
        let is_first_vector = !lease.serving
            && number > lease.last_lapsed_request
            && lease.required_from.insert(from);
        let Some(request) = lease.requests.get(&number).copied() else {
            // The grant has expired, but the timeout relies on its vector. A lagging node could never
            // apply the latest one, so the first suffices.
            if is_first_vector {
                self.require_vector(vector, from);
            }
            return;
        };
        let is_latest = number == lease.last_request;
        if request.is_renewal && !lease.serving {
            // Otherwise the timeout for unresponsive nodes could let it serve without the vector.
            lease.denied_by.insert(from);
            if is_latest {
                self.send_lease_requests(now);
            }
            return;
        }
        let known = lease.held.entry(from).or_insert(request);
        if request.sent_at.round >= known.sent_at.round {
            *known = request;
        }
        if !lease.serving {
            self.require_vector(vector, from);
        }
        if is_latest && request.until <= used && used < Hlc(u64::MAX) {
            self.send_lease_requests(now);
        }
    }

    /// Makes serving wait for the operations that a granting node has applied.
    fn require_vector(&mut self, vector: WireVector, from: Origin) {
        for (origin, seq) in vector {
            let known = self.atomic.lease.required_vector.entry(origin).or_default();
            *known = seq.max(*known);
            // The last operations of a crashed node are no longer in flight.
            if self.has_exited(origin) {
                self.record_needed(&[(origin, seq)], from);
            }
        }
        self.fetch_missing();
    }

    /// Handles a view change: discards all held leases and routes calls to their new home nodes.
    pub(super) fn handle_view_change(&mut self, now: WallMs) {
        let view = self.view_id();
        if view == self.atomic.lease.view || self.requires_majority() {
            return;
        }
        let old = std::mem::take(&mut self.atomic.lease);
        let stable_round = self.uptime.round() + STABLE_VIEW_ROUNDS;
        self.atomic.lease = ViewLease {
            view,
            held: BTreeMap::new(),
            responded_at: BTreeMap::new(),
            denied_by: BTreeSet::new(),
            required_vector: BTreeMap::new(),
            required_from: BTreeSet::new(),
            serving: false,
            may_resume: false,
            idle_request_round: old.idle_request_round.map(|_| stable_round),
            requests: BTreeMap::new(),
            last_stale_request: old.last_request,
            waiting_since: None,
            ..old
        };
        self.route_all();
        let (time, since) = (self.lease_time(now), self.atomic.lease.blocked_peers_at);
        let is_awaited = since.is_some_and(|since| !since.is_older_than(GRANT_PERIOD, time));
        if self.should_renew_lease() {
            self.send_lease_requests(now);
        } else if is_awaited && !self.has_stepped_down() {
            // New leases would have to be released at the next view change, and so on.
            self.release_leases();
        }
    }

    /// Ends all grants to this node, which must no longer serve under them.
    pub(super) fn release_leases(&mut self) {
        self.atomic.lease.blocked_peers_at = None;
        let terms = LeaseTerms {
            number: 0,
            view: NO_VIEW,
            until: Hlc::default(),
        };
        self.peers
            .broadcast(Peer::is_linked, &Frame::LeaseRequest(terms));
    }
}

/// Whether a frame has arrived from a peer within the response timeout.
fn is_sending(peer: &Peer, now: WallMs) -> bool {
    peer.is_established() && now.since_ms(peer.link.last_frame_at) < RESPONSE_TIMEOUT.ms
}
