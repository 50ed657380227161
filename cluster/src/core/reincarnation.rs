//! Reincarnation (continuing under a new incarnation without a restart) and name conflicts.
//!
//! A peer notifies this node if it considers the node Gone or knows a newer incarnation of it. This
//! node then continues under a higher incarnation, at most once per [`MIN_REINCARNATION_INTERVAL`].
//! A leaving node never reincarnates: peers that received its leave frame correctly report it as
//! Gone, and a new incarnation would disappear without notice.

use std::net::SocketAddr;

use rand::RngExt;
use tracing::{error, warn};

use super::{Core, DialResult, Output, Phase, Timer};
use crate::event::ClusterEvent;
use crate::link::handshake::Refusal;
use crate::primitives::id::{Incarnation, NodeId};
use crate::primitives::member::Member;
use crate::primitives::timing::MIN_REINCARNATION_INTERVAL;

impl Core {
    /// Handles the start of gossip under the current identity. At startup, this completes the join.
    pub fn handle_gossip_started(&mut self) {
        self.republish_links();
        match self.phase {
            Phase::Starting => self.finish_join(),
            Phase::Running => {
                let addrs: Vec<_> = self
                    .membership
                    .members()
                    .map(|(member, _)| member.addr)
                    .collect();
                self.outputs
                    .extend(addrs.into_iter().map(Output::GossipWith));
            }
            Phase::Leaving => {}
        }
    }

    /// Handles an unexpected end of gossip by restarting it under a new incarnation.
    pub fn handle_gossip_died(&mut self, reason: &str) {
        if self.reincarnate_above.is_none() {
            error!(node = %self.me.node, reason, "gossip has stopped; restarting it with a new incarnation");
            self.request_reincarnation(self.me.incarnation, self.me.incarnation);
        }
    }

    /// Requests a new incarnation, unless the current one already differs from `used`.
    pub(super) fn request_reincarnation(&mut self, above: Incarnation, used: Incarnation) {
        if self.me.incarnation == used {
            self.reincarnate_above = self.reincarnate_above.max(Some(above));
            self.schedule_reincarnation();
        }
    }

    /// Uses a timer, because the callers are in the middle of updating state.
    pub(super) fn schedule_reincarnation(&mut self) {
        let at = self.reincarnated_at.map_or(self.now, |at| {
            (at + MIN_REINCARNATION_INTERVAL).max(self.now)
        });
        self.timers.insert((at, Timer::Reincarnate));
    }

    pub(super) fn reincarnate_if_requested(&mut self) {
        if self.phase != Phase::Running {
            return;
        }
        let Some(above) = self.reincarnate_above.take() else {
            return;
        };
        self.reincarnated_at = Some(self.now);
        let old = self.me.clone();
        self.take_incarnation_above(above);
        let new = self.me.clone();
        warn!(node = %new.node, old = %old.incarnation, new = %new.incarnation, "this node is rejoining with a new \
            incarnation and rewriting its ephemeral entries; its peers consider the old incarnation Gone");
        self.stats.reincarnations += 1;
        self.emit(ClusterEvent::Reincarnated { old, new });
        self.outputs.push_back(Output::StartGossip);
    }

    /// Takes a new incarnation. Every link is closed, and members that were Up stay Up until gossip
    /// has had time to rediscover them.
    pub(super) fn take_incarnation_above(&mut self, above: Incarnation) {
        let linked: Vec<NodeId> = self.links.keys().cloned().collect();
        for node in linked {
            self.drop_link(&node, "this node is switching to a new incarnation");
        }
        self.introductions.introduce(self.me.origin());
        self.me.incarnation = self.me.incarnation.above(above, self.rng.random());
        self.is_superseded = false;
        self.membership.handle_restart(self.now, self.me.clone());
    }

    /// Whether the process at `addr` claims this node's name for itself, and this node keeps
    /// running anyway. A running node yields to such a claim only if it is the younger of the two
    /// and has no peers.
    pub(super) fn wins_name_conflict(&self, addr: SocketAddr, result: &DialResult) -> bool {
        let DialResult::Refused(Refusal::NameInUse {
            addr: holder,
            incarnation,
        }) = result
        else {
            return false;
        };
        let has_claim = self.me.incarnation < *incarnation || self.members().next().is_some();
        self.phase == Phase::Running && *holder == addr && has_claim
    }

    /// Another process has this node's name, and this one has to stop.
    pub(super) fn handle_superseded(&mut self, by: Member) {
        if !std::mem::replace(&mut self.is_superseded, true) {
            error!(
                node = %by.node, addr = %by.addr,
                "another live process at {} has this node's name {} (incarnation {}), so this node is stopping; give \
                 each node a unique name",
                by.addr, by.node, by.incarnation
            );
            self.emit(ClusterEvent::Superseded { by });
        }
    }

    /// Logs a pause of this process that was long enough for its peers to notice.
    pub(super) fn log_pause(&self) {
        if let Some(pause) = self
            .membership
            .pause_before(self.now)
            .filter(|pause| *pause > self.config.read_timeout)
        {
            warn!(
                node = %self.me.node,
                "this process was paused for {pause:.1?} (it was stopped, swapped out or busy with \
                 a long-running command, or its machine was suspended); peers may have marked it \
                 Down in the meantime"
            );
        }
    }
}
