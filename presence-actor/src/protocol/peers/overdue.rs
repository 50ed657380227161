//! Overdue peers: the one rule that decides which peers a call waits for.
//!
//! A call waits for the nodes that hold its subject, and for others only until they are *overdue*:
//! until they have owed the acknowledgement of a write or a subscription for [`PATIENCE`]. Other
//! frames are no excuse, because a saturated node sends many. The time runs from the oldest request
//! that a peer has not answered, across its links, so a pause costs all calls one shared wait.
//!
//! The verdict is local and needs no agreement, so it must never choose a leader or confirm
//! durability. A skipped peer still gets everything, in order.

use std::collections::VecDeque;
use std::time::Duration;

use headcount_cluster::{Origin, WallMs};

use super::{Peer, Peers};
use crate::protocol::Replica;
use crate::telemetry::stalls::MAX_WORK_INTERVAL;

/// How long a peer may owe an acknowledgement. It exceeds a round trip between most regions.
pub const PATIENCE: Duration = Duration::from_millis(450);

/// An acknowledgement can wait for commits, which take further round trips. A peer
/// therefore also gets its latest round trip, up to this.
const MAX_COMMIT_ALLOWANCE: Duration = Duration::from_millis(100);

/// A peer *stalls* if it owes an acknowledgement and sends nothing for this long, beyond its shortest
/// round trip. That is longer than the retransmission of a lost packet.
const STALL: Duration = Duration::from_millis(250);

/// The patience with a lagging peer, beyond its shortest round trip. A starved process catches up between
/// its stalls, and each would otherwise cost a full wait.
const LAGGING_PATIENCE: Duration = Duration::from_millis(50);

/// How long a peer counts as lagging after it has exceeded [`PATIENCE`], or has stalled twice within
/// this time.
const LAGGING_TIME: Duration = Duration::from_secs(5);

/// Which of the reachable peers a call waits for.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Audience {
    All,
    /// Those that are not overdue, if this node [skips](Peers::skips_overdue) the others.
    Prompt,
    /// Those that are not overdue, in any case.
    Responsive,
}

/// Which acknowledgements a call waits for.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Awaited {
    /// Those of this node's operations, by sequence number. Only ready peers owe them.
    Writes(Audience),
    /// Those of its subscriptions, by interest version, together with the peers' earlier writes.
    Interest(Audience),
}

/// What this node has asked its peers to acknowledge, and when.
#[derive(Debug, Default)]
pub(super) struct RequestLog {
    /// The clock of this module: the time for which this process has run, without its own stalls.
    pub(super) running: Duration,
    updated_at: WallMs,
    latest: Request,
    /// The requests that a peer may not have answered, at most one for each millisecond. Of those
    /// that are overdue for any peer, only the last is kept.
    open: VecDeque<(Duration, Request)>,
    are_most_overdue: bool,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
struct Request {
    seq: u64,
    interest_version: u64,
}

/// How promptly one peer acknowledges. Points in time are those of [`RequestLog::running`].
#[derive(Debug, Default)]
pub(super) struct Promptness {
    /// When it was first asked. A new peer has not owed the earlier requests.
    first_asked_at: Option<Duration>,
    owed_for: Duration,
    lags_until: Duration,
    is_stalled: bool,
    last_stall_at: Option<Duration>,
    /// The same for the stalls that it reports. They are counted apart, so that none counts twice.
    last_reported_stall_at: Option<Duration>,
    /// The total of this node's own stalls at the peer's last reply to a probe.
    own_stalls: Duration,
}

impl Peers {
    /// The position up to which all awaited peers have acknowledged.
    pub(crate) fn acked_through(&self, replica: &Replica, awaited: Awaited) -> u64 {
        let positions = self.acked_positions(replica, awaited);
        positions.min().unwrap_or(u64::MAX)
    }

    /// For each awaited peer, the position up to which it has acknowledged.
    pub(crate) fn acked_positions(
        &self,
        replica: &Replica,
        awaited: Awaited,
    ) -> impl Iterator<Item = u64> {
        let includes = move |audience: Audience, peer: &Peer| match audience {
            Audience::All => true,
            Audience::Prompt => !(self.is_overdue(peer) && self.skips_overdue(replica)),
            Audience::Responsive => !self.is_overdue(peer),
        };
        self.reachable(replica)
            .filter_map(move |peer| match awaited {
                Awaited::Writes(audience) => {
                    (peer.ready && includes(audience, peer)).then_some(peer.applied)
                }
                Awaited::Interest(audience) => (includes(audience, peer)
                    && !self.seems_paused(peer))
                .then_some(peer.confirmed_interest()),
            })
    }

    /// Whether calls skip overdue peers. If most nodes seem overdue, this one is probably at fault.
    pub(crate) fn skips_overdue(&self, replica: &Replica) -> bool {
        replica.limits.skips_overdue_peers() && !self.are_most_overdue()
    }

    pub(crate) fn are_most_overdue(&self) -> bool {
        self.requests.are_most_overdue
    }

    pub(crate) fn is_overdue(&self, peer: &Peer) -> bool {
        let owed_for = peer.promptness.owed_for;
        !owed_for.is_zero() && owed_for >= self.patience(peer)
    }

    /// How long a peer may owe an acknowledgement.
    pub(crate) fn patience(&self, peer: &Peer) -> Duration {
        if self.is_lagging(peer) {
            LAGGING_PATIENCE + peer.response_times.distance()
        } else {
            PATIENCE
        }
    }

    /// Whether a peer is slow or excluded, or has recently been overdue or stalled repeatedly.
    pub(crate) fn is_lagging(&self, peer: &Peer) -> bool {
        self.requests.running < peer.promptness.lags_until
            || peer.slow_cause.is_some()
            || self.is_excluded(peer.member.origin())
    }

    /// For how long a peer has sent nothing on any link, not counting this node's own stalls.
    pub(crate) fn silence_of(&self, peer: &Peer) -> Duration {
        self.requests.running.saturating_sub(peer.heard_at)
    }

    /// Whether an overdue peer sends nothing at all. No subscription waits for it, whatever the
    /// settings, because it would only delay the gap.
    fn seems_paused(&self, peer: &Peer) -> bool {
        self.requests.silence_of(peer).min(peer.promptness.owed_for) >= PATIENCE
    }

    /// Counts the stall that a peer's last probe has met, less this node's own stalls, of which
    /// `own_stalls` is the total. Calls alone can miss periodic stalls, by always meeting their ends.
    pub(crate) fn record_reported_stall(&mut self, from: Origin, own_stalls: Duration) {
        let Some(peer) = self.by_origin.get_mut(&from) else {
            return;
        };
        let (promptness, now) = (&mut peer.promptness, self.requests.running);
        let earlier = std::mem::replace(&mut promptness.own_stalls, own_stalls);
        if peer.response_times.met_stall() >= STALL + own_stalls.saturating_sub(earlier)
            && (promptness.last_reported_stall_at.replace(now))
                .is_some_and(|at| now < at + LAGGING_TIME)
        {
            promptness.lags_until = now + LAGGING_TIME;
        }
    }

    /// Records new requests, and measures for how long each peer has owed an answer.
    pub(crate) fn update_overdue(&mut self, replica: &Replica, interest_version: u64, now: WallMs) {
        let requested = self.requested_acks.filter(|it| it.0 == replica.origin());
        let request = Request {
            seq: requested.map_or(0, |(_, seq)| seq),
            interest_version,
        };
        let log = &mut self.requests;
        log.record(request, now);
        if log.open.is_empty() {
            return;
        }
        let mut is_answered = true;
        for peer in self.by_origin.values_mut() {
            let asked_at = log.oldest_unanswered(peer);
            is_answered &= asked_at.is_none();
            let allowance = if peer.status.is_some() && log.running >= peer.promptness.lags_until {
                peer.response_times.last_wait().min(MAX_COMMIT_ALLOWANCE)
            } else {
                Duration::ZERO
            };
            let owed_for = peer.promptness.time_since(asked_at, log.running);
            let is_stalled =
                owed_for.min(log.silence_of(peer)) >= STALL + peer.response_times.distance();
            (peer.promptness).update(owed_for.saturating_sub(allowance), is_stalled, log.running);
        }
        if is_answered {
            log.open.clear();
        }
        let overdue = self.counted().filter(|it| it.up && self.is_overdue(it));
        self.requests.are_most_overdue = 2 * overdue.count() > self.up_count();
        if self.are_most_overdue() {
            for peer in self.by_origin.values_mut() {
                peer.promptness.lags_until = Duration::ZERO;
                peer.promptness.last_stall_at = None;
                peer.promptness.last_reported_stall_at = None;
            }
        }
    }
}

impl RequestLog {
    fn record(&mut self, request: Request, now: WallMs) {
        let elapsed_ms = now.since_ms(std::mem::replace(&mut self.updated_at, now));
        self.running += Duration::from_millis(elapsed_ms).min(MAX_WORK_INTERVAL);
        if request != self.latest {
            if request.seq < self.latest.seq {
                // A new incarnation numbers its writes from the start.
                self.open.clear();
            }
            self.latest = request;
            self.open.pop_back_if(|(at, _)| *at == self.running);
            self.open.push_back((self.running, request));
        }
        while (self.open.get(1))
            .is_some_and(|(at, _)| *at + PATIENCE + MAX_COMMIT_ALLOWANCE <= self.running)
        {
            self.open.pop_front();
        }
    }

    /// For how long no frame has arrived from a peer.
    fn silence_of(&self, peer: &Peer) -> Duration {
        Duration::from_millis(self.updated_at.since_ms(peer.link.last_frame_at))
    }

    /// When the oldest request that a peer has not answered was made.
    fn oldest_unanswered(&self, peer: &Peer) -> Option<Duration> {
        let answered = self.open.partition_point(|(_, request)| {
            (peer.applied >= request.seq || !peer.ready)
                && peer.confirmed_interest() >= request.interest_version
        });
        self.open.get(answered).map(|(at, _)| *at)
    }
}

impl Promptness {
    fn time_since(&mut self, asked_at: Option<Duration>, now: Duration) -> Duration {
        let first_asked_at = *self.first_asked_at.get_or_insert(now);
        now.saturating_sub(asked_at.unwrap_or(now).max(first_asked_at))
    }

    fn update(&mut self, owed_for: Duration, is_stalled: bool, now: Duration) {
        let begins_stall = is_stalled && !self.is_stalled;
        let stalls_again = begins_stall
            && (self.last_stall_at.replace(now)).is_some_and(|at| now < at + LAGGING_TIME);
        (self.owed_for, self.is_stalled) = (owed_for, is_stalled);
        // The shorter patience must not prolong itself, or jitter would keep a healthy peer lagging.
        if owed_for >= PATIENCE || stalls_again {
            self.lags_until = now + LAGGING_TIME;
        }
    }
}
