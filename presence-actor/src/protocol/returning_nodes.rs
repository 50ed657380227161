//! Returning nodes: a member that comes Up is shown only once this node has caught up with it.
//!
//! Its hidden ephemeral entries date from before the outage. Showing them at once would announce every
//! player who has quit since. So they stay hidden until this node has applied all that the member had
//! written when it returned, and the ends of the [seats](super::seats) that it has lost. That takes at
//! most [`MAX_CATCH_UP`], because a node that always lags, or has no link, still has players. Only the
//! visibility waits: the member counts as Up for everything else.

use std::collections::BTreeMap;
use std::time::Duration;

use headcount_cluster::{Origin, WallMs};

use super::State;
use super::event::StateEvent;
use super::peers::Peer;
use crate::replica::store::authors::OriginStatus;

/// For how long a member is Up at most before it is shown.
pub(crate) const MAX_CATCH_UP: Duration = Duration::from_secs(10);

/// The members that have come Up, and are still hidden.
pub(super) type ReturningNodes = BTreeMap<Origin, Return>;

#[derive(Debug, Default)]
pub(super) struct Return {
    /// It adds up while the member flaps.
    time_up: Duration,
    target: Target,
}

/// The member's last operation when it returned.
#[derive(Debug, Default, Clone, Copy)]
enum Target {
    /// The `Hello` of its next link has it.
    #[default]
    InHello,
    /// Its link has survived, and the report with this number has it.
    InReport(u64),
    Known(u64),
}

impl State {
    /// Shows the ephemeral entries of a member that is Up, once they are current. A node that is not
    /// ready catches up with all members before it serves.
    pub(super) fn begin_return(&mut self, origin: Origin, now: WallMs) {
        let ix = self.replica.intern(origin);
        if !self.readiness.is_ready() || self.origins.status(ix) == OriginStatus::Up {
            return self.show(origin, now);
        }
        let target = if self.peers.get(&origin).is_some_and(Peer::is_established) {
            Target::InReport(self.request_report(origin))
        } else {
            Target::InHello
        };
        self.returning.entry(origin).or_default().target = target;
        self.query_returning_seats(origin);
        self.replica.renew_client_grace(ix);
        self.show_returned_nodes(now);
    }

    /// Whether a member is Up, but still hidden.
    pub(super) fn is_returning(&self, origin: Origin) -> bool {
        self.returning.contains_key(&origin) && self.peers.get(&origin).is_some_and(|it| it.up)
    }

    /// Whether any member is.
    pub(crate) fn has_returning_nodes(&self) -> bool {
        self.returning.keys().any(|it| self.is_returning(*it))
    }

    /// Takes the target from the `Hello` that has just arrived.
    pub(super) fn handle_return_link(&mut self, from: Origin, now: WallMs) {
        if let (Some(it), Some(peer)) = (self.returning.get_mut(&from), self.peers.get(&from)) {
            it.target = Target::Known(peer.position().seq);
            self.query_returning_seats(from);
            self.show_returned_nodes(now);
        }
    }

    pub(super) fn handle_return_report(
        &mut self,
        from: Origin,
        number: u64,
        vector: &[(Origin, u64)],
        now: WallMs,
    ) {
        if let Some(it) = self.returning.get_mut(&from)
            && matches!(it.target, Target::InReport(asked) if asked <= number)
        {
            let own = vector.iter().find(|(origin, _)| *origin == from);
            it.target = Target::Known(own.map_or(0, |(_, seq)| *seq));
            self.show_returned_nodes(now);
        }
    }

    /// Shows the members whose targets have been applied.
    pub(super) fn show_returned_nodes(&mut self, now: WallMs) {
        let has_caught_up = |(origin, it): &(&Origin, &Return)| {
            matches!(it.target, Target::Known(seq) if self.origins.applied(**origin) >= seq)
                && self.is_returning(**origin)
                && self.has_checked_seats_of(**origin)
        };
        let returned = self.returning.iter().filter(has_caught_up);
        for origin in returned.map(|(origin, _)| *origin).collect::<Vec<_>>() {
            self.show(origin, now);
        }
    }

    /// Periodic work of a gossip round.
    pub(super) fn returning_round(&mut self, now: WallMs) {
        self.show_returned_nodes(now);
        let mut late = Vec::new();
        for (origin, it) in &mut self.returning {
            let Some(peer) = self.peers.get(origin).filter(|peer| peer.up) else {
                continue;
            };
            let ix = self.replica.intern(*origin);
            self.replica.renew_client_grace(ix);
            it.time_up += self.replica.limits.gossip_interval;
            if it.time_up >= MAX_CATCH_UP {
                late.push(*origin);
                if self.replica.keyspace.ledger.any_owner(ix).is_some() {
                    let peer = peer.member.node.clone();
                    self.events
                        .push_back(StateEvent::ShownWhileLagging { peer });
                }
            }
        }
        for origin in late {
            self.show(origin, now);
        }
    }

    fn show(&mut self, origin: Origin, now: WallMs) {
        self.returning.remove(&origin);
        let ix = self.replica.intern(origin);
        self.replica.change_status(ix, OriginStatus::Up, now);
        self.wake_atomic();
    }
}
