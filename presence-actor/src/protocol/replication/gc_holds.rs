//! Holds on garbage collection, for nodes that have timed out and may return with old data.
//!
//! A hold lasts a day. It applies only to *recent* origins, which have been Gone for less than that:
//! a node that has missed the end of an older one has been absent for longer than any hold. So
//! origins level off even if a new hold begins before the previous one ends.

use std::collections::BTreeMap;
use std::time::Duration;

use headcount_cluster::{GoneReason, NodeId, Origin};

use crate::format::wire::GoneOrigin;
use crate::protocol::State;
use crate::protocol::peers::expected_nodes::absence_limit;
use crate::telemetry::uptime::Uptime;

/// The nodes that may return, and the origins whose end they may have missed.
#[derive(Debug, Default)]
pub(crate) struct GcHolds {
    /// Nodes that timed out, and until when they may return.
    holds: BTreeMap<Origin, Uptime>,
    /// The names of those that were members here.
    names: BTreeMap<Origin, NodeId>,
    /// Holds that `FORGET` has released, and until when a peer that has missed that may report them.
    released: BTreeMap<Origin, Uptime>,
    /// Gone origins, and until when they are recent.
    recent: BTreeMap<Origin, Uptime>,
}

impl State {
    /// Holds recent origins for `time`, at most a day, because a node that timed out may return with
    /// its data under a new origin.
    pub(crate) fn hold_gc(&mut self, origin: Origin, time: Duration) {
        let now = self.uptime.uptime();
        self.replica.lost_origins.record(origin, now);
        if self.gc_holds.released.contains_key(&origin) {
            return;
        }
        let name = self.peers.get(&origin).map(|it| it.member.node.clone());
        self.gc_holds.names.extend(name.map(|name| (origin, name)));
        let until = now.plus(time.min(absence_limit()));
        let held = self.gc_holds.holds.entry(origin).or_insert(until);
        *held = until.max(*held);
    }

    /// Ends the holds that are selected by origin and node name, and notifies the peers, which may not
    /// know the names. Returns whether there were any.
    pub(crate) fn release_gc_holds(
        &mut self,
        is_selected: impl Fn(Origin, Option<&NodeId>) -> bool,
    ) -> bool {
        let gc = &mut self.gc_holds;
        let is_released = |it: &Origin, _: &mut Uptime| is_selected(*it, gc.names.get(it));
        let released: BTreeMap<Origin, Uptime> = gc.holds.extract_if(.., is_released).collect();
        let origins: Vec<Origin> = released.keys().copied().collect();
        gc.released.extend(released);
        if !origins.is_empty() {
            self.broadcast_gone(&origins, GoneReason::Forgotten);
            // Those that were only suspended.
            self.handle_gone(&origins, GoneReason::Forgotten, self.uptime.last_round_at());
        }
        !origins.is_empty()
    }

    /// A suspended member has returned, and takes part in garbage collection again.
    pub(crate) fn end_gc_hold(&mut self, origin: Origin) {
        self.gc_holds.holds.remove(&origin);
        self.replica.lost_origins.remove(origin);
    }

    /// Whether this origin timed out and its node may still return.
    pub(crate) fn is_gc_held_for(&self, origin: Origin) -> bool {
        self.gc_holds.holds.contains_key(&origin)
    }

    /// Whether origins are kept for a node that timed out and may return.
    pub fn is_gc_held(&self) -> bool {
        !self.gc_holds.holds.is_empty()
    }

    /// Whether a node that is not a member may return: it has timed out, or was absent when this one
    /// joined.
    pub(crate) fn may_absent_node_return(&self) -> bool {
        self.is_gc_held() || self.peers.timed_out_count() > 0
    }

    /// Whether a node that this one has never contacted may return: the author of a known
    /// operation, or a node that was absent when this one joined.
    pub fn has_unknown_nodes(&self) -> bool {
        self.peers.timed_out_count() > 0 || self.peers.has_unknown_authors(&self.replica)
    }

    /// Every Gone origin that is not forgotten. A joining node continues their periods, because all
    /// the nodes that it joins may be gone before those end.
    pub(crate) fn gone_and_held(&self) -> Vec<GoneOrigin> {
        let never_contacted = self
            .gc_holds
            .holds
            .keys()
            .filter(|origin| self.origins.find(**origin).is_none())
            .copied();
        let gone = self
            .origins
            .gone()
            .map(|(origin, _)| origin)
            .chain(never_contacted);
        let now = self.uptime.uptime();
        let recent_for = |origin: Origin| {
            let until = self.gc_holds.recent.get(&origin);
            until.map_or(self.recent_time(), |until| until.since(now))
        };
        gone.map(|origin| GoneOrigin {
            origin,
            held_ms: self.gc_hold_ms(origin),
            recent_ms: u64::try_from(recent_for(origin).as_millis()).unwrap_or(u64::MAX),
        })
        .collect()
    }

    /// Takes over from a peer how long origins remain recent or lost. A node
    /// that is ready keeps its own count, because an origin that was Gone on the other side of a
    /// partition may have run on this.
    pub(crate) fn inherit_gc_periods(&mut self, gone: &[GoneOrigin], lost: &[(Origin, u64)]) {
        if self.readiness.is_ready() {
            return;
        }
        let now = self.uptime.uptime();
        self.replica.lost_origins.inherit(lost, now);
        for it in gone {
            let time = Duration::from_millis(it.recent_ms).min(self.recent_time());
            let until = now.plus(time);
            let known = self.gc_holds.recent.entry(it.origin).or_insert(until);
            *known = until.min(*known);
        }
    }

    /// Starts the period of origins that have become Gone, and drops those that are forgotten.
    pub(crate) fn track_recent_origins(&mut self) {
        let until = self.uptime.uptime().plus(self.recent_time());
        let (origins, recent) = (&self.replica.origins, &mut self.gc_holds.recent);
        recent.retain(|origin, _| origins.find(*origin).is_some());
        for (origin, _) in origins.gone() {
            recent.entry(origin).or_insert(until);
        }
    }

    /// A node that missed an origin's end times out `grace` later.
    fn recent_time(&self) -> Duration {
        absence_limit().saturating_add(self.limits.grace)
    }

    /// Whether a node that may still return can have missed an origin's end.
    pub(crate) fn is_recent_origin(&self, origin: Origin) -> bool {
        let until = self.gc_holds.recent.get(&origin);
        self.is_gc_held_for(origin)
            || self.origins.find(origin).is_some()
                && until.is_none_or(|until| *until > self.uptime.uptime())
    }

    /// Records the origins of a node that an operator has removed, which may only be cut off.
    pub(crate) fn record_forget(&mut self, origins: &[Origin]) {
        let now = self.uptime.uptime();
        for origin in origins {
            self.replica.lost_origins.record(*origin, now);
        }
    }

    /// For how many milliseconds a node that timed out may still return; zero for all others.
    pub(crate) fn gc_hold_ms(&self, origin: Origin) -> u64 {
        let age = self.uptime.uptime();
        let remaining = |until: &Uptime| {
            u64::try_from(until.since(age).as_millis())
                .unwrap_or(u64::MAX)
                .max(1)
        };
        self.gc_holds.holds.get(&origin).map_or(0, remaining)
    }

    /// Removes expired holds.
    pub(crate) fn expire_gc_holds(&mut self) {
        let age = self.uptime.uptime();
        self.replica.lost_origins.expire(age);
        let gc = &mut self.gc_holds;
        gc.holds.retain(|_, until| *until > age);
        gc.released.retain(|_, until| *until > age);
        gc.names.retain(|origin, _| gc.holds.contains_key(origin));
    }
}
