//! Replication lag: how long this node takes to apply what a peer has applied.
//!
//! The node asks a peer for its version vector, and measures the time until it has applied that. The
//! reply queues behind the peer's operations, so the measure includes everything in flight. A peer's
//! vector covers all origins, so one measurement a second suffices at any cluster size.
//!
//! A joining node repeats the measurement until one takes less than a second, as Raft does before a
//! new server votes. A ready node only reports its lag: if it became unready, one burst of writes
//! would take all nodes out of their load balancer.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use headcount_cluster::{NodeId, Origin, WallMs};

use crate::format::wire::{ExpiryReport, WireVector};
use crate::protocol::{State, StateEvent};
use crate::telemetry::uptime::Uptime;

/// With less lag, a node has caught up.
const CAUGHT_UP_MS: u64 = 1_000;

/// Lag is reported from this on, until the node has caught up.
const REPORTED_MS: u64 = 5_000;

/// A joining node becomes ready after so many measurements, whatever their results.
const MAX_JOIN_ATTEMPTS: u32 = 10;

const MEASUREMENT_INTERVAL: Duration = Duration::from_secs(1);

/// A result of at least this is measured again at once, or it would stay in the metric until the
/// peer's next turn.
const REPEATED_RESULT_MS: u64 = 500;

/// How far a node is behind the peer that is furthest ahead.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Lag {
    /// That peer.
    pub peer: NodeId,
    /// How long the node takes to apply what the peer has applied.
    pub time: Duration,
    /// Whether writes are made faster than the node receives and applies them.
    pub is_growing: bool,
}

impl fmt::Display for Lag {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:.1} s behind {}", self.time.as_secs_f64(), self.peer)
    }
}

/// The measurements on all links.
#[derive(Debug, Default)]
pub(crate) struct LagMonitor {
    links: BTreeMap<Origin, LinkLag>,
    /// Whether a peer's vector may still have to be applied.
    has_vectors: bool,
    /// When the last peer was asked in its turn, which one, and `remote_ops` at that time.
    last_turn: (Uptime, Option<Origin>, u64),
    /// The lag that was last reported, if it has not ended.
    reported: Option<Lag>,
}

#[derive(Debug, Default)]
struct LinkLag {
    measurement: Option<Measurement>,
    last_ms: u64,
    is_growing: bool,
    /// How many measurements a joining node has completed, and whether it needs no more.
    attempts: u32,
    has_caught_up: bool,
}

#[derive(Debug)]
enum Measurement {
    /// This time is no lag: the request may be waiting behind writes that the peer lacks.
    Requested { number: u64, at: WallMs },
    Applying {
        vector: WireVector,
        requested_at: WallMs,
        /// When the peer had the vector.
        since: WallMs,
    },
}

impl LinkLag {
    fn lag_ms(&self, now: WallMs) -> u64 {
        match self.measurement {
            Some(Measurement::Applying { since, .. }) => self.last_ms.max(now.since_ms(since)),
            Some(Measurement::Requested { .. }) | None => self.last_ms,
        }
    }

    /// While a node catches up, each measurement is shorter than the previous one.
    fn update_trend(&mut self, now: WallMs) {
        let lag_ms = self.lag_ms(now);
        self.is_growing |= self.last_ms >= CAUGHT_UP_MS && lag_ms > self.last_ms.max(REPORTED_MS);
    }

    fn complete(&mut self, since: WallMs, now: WallMs) {
        self.update_trend(now);
        let lag_ms = now.since_ms(since);
        // Snapshots keep the lag of a saturated link about constant.
        self.is_growing &= lag_ms >= CAUGHT_UP_MS.max(self.last_ms / 4 * 3);
        (self.measurement, self.last_ms) = (None, lag_ms);
    }
}

impl LagMonitor {
    /// Begins the first measurement on a link, with the vector in which the peer reports being ready.
    pub(super) fn handle_first_vector(&mut self, from: Origin, vector: WireVector, now: WallMs) {
        self.links.entry(from).or_default().measurement = Some(Measurement::Applying {
            vector,
            requested_at: now,
            since: now,
        });
        self.has_vectors = true;
    }

    /// Continues the measurement that has requested this report, if one has.
    pub(super) fn handle_report(
        &mut self,
        from: Origin,
        reply_to: u64,
        report: &ExpiryReport,
        now: WallMs,
    ) {
        if let Some(link) = self.links.get_mut(&from)
            && let Some(Measurement::Requested { number, at }) = link.measurement
            && number == reply_to
        {
            link.measurement = Some(Measurement::Applying {
                vector: report.vector.clone(),
                requested_at: at,
                // The peer's clock may be wrong.
                since: report.time.max(at).min(now),
            });
            self.has_vectors = true;
        }
    }

    /// Whether a joining node has come within a second of a peer, or has used all its attempts.
    pub(super) fn has_caught_up_with(&self, peer: Origin) -> bool {
        self.links.get(&peer).is_some_and(|link| link.has_caught_up)
    }

    pub(super) fn reset_link(&mut self, peer: Origin) {
        self.links.remove(&peer);
    }
}

impl State {
    /// This node's lag as of the last gossip round; `None` without a link to a ready peer.
    pub fn lag(&self) -> Option<Lag> {
        let now = self.uptime.last_round_at();
        let links = || self.lag.links.iter();
        let (origin, link) = links().max_by_key(|(_, link)| link.lag_ms(now))?;
        Some(Lag {
            peer: self.peers.get(origin)?.member.node.clone(),
            time: Duration::from_millis(link.lag_ms(now)),
            is_growing: links().any(|(_, link)| link.is_growing),
        })
    }

    /// The same, if an operator should know of it.
    pub fn reported_lag(&self) -> Option<&Lag> {
        self.lag.reported.as_ref()
    }

    /// Completes the measurements whose vectors have been applied.
    #[inline]
    pub(crate) fn measure_lag(&mut self, now: WallMs) {
        if self.lag.has_vectors {
            self.complete_measurements(now);
        }
    }

    fn complete_measurements(&mut self, now: WallMs) {
        let is_joining = !self.readiness.is_ready() && !self.is_tool();
        let (mut has_vectors, mut to_repeat) = (false, Vec::new());
        for (origin, link) in &mut self.lag.links {
            let Some(Measurement::Applying {
                ref vector,
                requested_at,
                since,
            }) = link.measurement
            else {
                continue;
            };
            if !self.replica.has_applied(vector) {
                has_vectors = true;
                continue;
            }
            link.complete(since, now);
            link.attempts = link.attempts.saturating_add(1);
            // A joining node relies on no other clock, because it may not have compared its own yet.
            link.has_caught_up |= !is_joining
                || now.since_ms(requested_at) < CAUGHT_UP_MS
                || link.attempts >= MAX_JOIN_ATTEMPTS;
            to_repeat.extend((!link.has_caught_up).then_some(*origin));
        }
        self.lag.has_vectors = has_vectors;
        for peer in to_repeat {
            self.start_measurement(peer, now);
        }
        self.update_readiness();
    }

    fn start_measurement(&mut self, peer: Origin, now: WallMs) {
        let number = self.request_report(peer);
        let link = self.lag.links.entry(peer).or_default();
        link.measurement = Some(Measurement::Requested { number, at: now });
    }

    /// Periodic work of a gossip round.
    pub(crate) fn lag_round(&mut self, now: WallMs) {
        self.measure_lag(now);
        (self.lag.links.values_mut()).for_each(|link| link.update_trend(now));
        if self.readiness.is_ready() {
            self.start_due_measurements(now);
            self.report_lag();
        }
    }

    /// Asks the peers that were last found ahead and, unless the cluster is idle, the next in turn.
    fn start_due_measurements(&mut self, now: WallMs) {
        let (at, last, remote_ops) = self.lag.last_turn;
        if self.uptime.uptime().since(at) < MEASUREMENT_INTERVAL {
            return;
        }
        let links = self.lag.links.iter();
        let free = links.filter(|(_, link)| link.measurement.is_none());
        let is_idle = remote_ops == self.stats.remote_ops && !self.pulls.is_behind();
        let peers = || free.clone().map(|(origin, _)| *origin).filter(|_| !is_idle);
        let next = (peers().find(|it| Some(*it) > last)).or_else(|| peers().next());
        let is_due = |(origin, link): &(&Origin, &LinkLag)| {
            Some(**origin) == next || link.last_ms >= REPEATED_RESULT_MS
        };
        let due: Vec<Origin> = free.clone().filter(is_due).map(|(it, _)| *it).collect();
        self.lag.last_turn = (self.uptime.uptime(), next.or(last), self.stats.remote_ops);
        for peer in due {
            self.start_measurement(peer, now);
        }
    }

    fn report_lag(&mut self) {
        let before = self.lag.reported.as_ref().map(|lag| lag.is_growing);
        let threshold_ms = before.map_or(REPORTED_MS, |_| CAUGHT_UP_MS);
        let lag = (self.lag()).filter(|lag| lag.time >= Duration::from_millis(threshold_ms));
        let after = lag.as_ref().map(|lag| lag.is_growing);
        if after > before || after.is_none() && before.is_some() {
            self.events.push_back(StateEvent::Lagging(lag.clone()));
        }
        self.lag.reported = lag;
    }

    /// Warns if a node that becomes ready has only used up its attempts.
    pub(super) fn warn_if_still_lagging(&mut self) {
        let mut links = self.lag.links.values();
        if links.any(|link| link.attempts >= MAX_JOIN_ATTEMPTS && link.last_ms >= CAUGHT_UP_MS) {
            self.events
                .extend(self.lag().map(StateEvent::ReadyWhileLagging));
        }
    }
}
