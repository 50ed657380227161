//! Successors: a guard ends when another session has resumed its visit, and an exclusive one also when its
//! player has a later visit.
//!
//! All servers order visits by the time of their login, and a visit's sessions by their own times, so they agree
//! on the session that remains without an atomic command, also after a partition. Each ends its own guards. A
//! session also ends the earlier ones that it lists, because their guard or their server may be gone.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use headcount_cluster::WallMs;
use headcount_cluster::platform::executor::timeout_at;
use headcount_presence::api::track::{FieldWatch, LocalTopic};
use headcount_presence::internal::{
    Eviction, LoginTime, SessionOptions, StoredRef, VisitId, VisitSession, parse_field,
};
use headcount_presence::{DisconnectReason, Result};
use parking_lot::Mutex;
use tokio::task::yield_now;
use tokio::time::Instant;

use super::ClusterBackend;
use crate::backend::Visit;
use crate::login_clock::plausible;

/// How often a roster's task checks whether it is still needed. A new one would scan the roster.
const IDLE_CHECK_INTERVAL: Duration = Duration::from_secs(30);

/// The rosters that have a task, each with its number of guards on this node that can be replaced.
#[derive(Default)]
pub(super) struct WatchedRosters(Mutex<BTreeMap<Arc<str>, usize>>);

impl ClusterBackend {
    /// Ends the listed sessions that a new one replaces.
    pub(super) fn replace_earlier_sessions(
        self: &Arc<Self>,
        names @ (roster, player): (&[u8], &[u8]),
        id: VisitId,
        new: StoredRef,
    ) -> Result<()> {
        let now = self.presence.shared().now();
        let is_exclusive = |it: StoredRef| SessionOptions::of(it).is_exclusive;
        for other in self.presence.visit_sessions(roster, player) {
            let is_earlier_visit = rank(other.visit, now) < rank(id, now);
            let is_earlier_session =
                VisitSession::position(other.reference) < VisitSession::position(new);
            let cause = Eviction::from(if other.visit == id && is_earlier_session {
                DisconnectReason::Resumed
            } else if is_earlier_visit && is_exclusive(new) && is_exclusive(other.reference) {
                DisconnectReason::Replaced
            } else {
                continue;
            });
            // Some node must remove the orders when they have expired.
            self.follow_kicks();
            if other.visit != id {
                self.presence.end_visit(names, other.visit, &cause)?;
            }
            match self.guards.get(roster, player, other.reference) {
                Some(own) => self.guards.evict(&own, cause),
                None => (self.presence).replace_session(names, other.reference, &cause)?,
            }
        }
        Ok(())
    }

    /// Whether a session's player has logged in after its visit began.
    pub(super) fn has_later_visit(&self, visit: Visit<'_>, session: &VisitSession) -> bool {
        let now = self.presence.shared().now();
        let listed =
            (self.presence).visit_sessions(visit.roster.as_bytes(), visit.player.as_bytes());
        listed
            .iter()
            .any(|it| rank(it.visit, now) > rank(session.visit, now))
    }

    /// Counts a new guard that can be replaced, and that must be in `guards`.
    pub(super) fn watch_successors(self: &Arc<Self>, roster: &Arc<str>, player: &[u8]) {
        let mut rosters = self.watched.0.lock();
        *rosters.entry(Arc::clone(roster)).or_insert_with(|| {
            let (backend, roster) = (Arc::clone(self), Arc::clone(roster));
            // It fails only when the node has stopped.
            (self.tasks).spawn(async move { drop(backend.follow_logins(&roster).await) });
            0
        }) += 1;
        drop(rosters);
        self.end_replaced_guards(roster, &self.topic(roster), player);
    }

    pub(super) fn unwatch_successors(&self, roster: &str) {
        if let Some(guards) = self.watched.0.lock().get_mut(roster) {
            *guards -= 1;
        }
    }

    async fn follow_logins(self: &Arc<Self>, roster: &str) -> Result<()> {
        let local = &self.topic(roster);
        let mut watch = FieldWatch::open(vec![local.clone().into()])?;
        let mut check_at = Instant::now() + IDLE_CHECK_INTERVAL;
        loop {
            if let Ok(fields) = timeout_at(check_at, watch.next_fields()).await {
                // One check covers all of a player's sessions, which can be thousands.
                let (fields, mut checked) = (fields?, BTreeSet::new());
                for field in &fields {
                    if let Some((_, player)) = parse_field(field).filter(|it| checked.insert(it.1))
                    {
                        self.end_replaced_guards(roster, local, player);
                    }
                }
            }
            if Instant::now() >= check_at {
                check_at = Instant::now() + IDLE_CHECK_INTERVAL;
                let mut rosters = self.watched.0.lock();
                if rosters.get(roster) == Some(&0) {
                    rosters.remove(roster);
                    return Ok(());
                }
            }
            yield_now().await;
        }
    }

    /// Ends those of a player's guards on this node that have a successor, and the predecessors of the others.
    fn end_replaced_guards(self: &Arc<Self>, roster: &str, local: &LocalTopic, player: &[u8]) {
        let own = self.guards.of_player(roster.as_bytes(), player);
        let is_alone = || {
            let listed = local.sessions_of(player);
            own.len() == 1
                && listed
                    .iter()
                    .all(|it| it.reference.stored() == own[0].reference())
        };
        if !own.iter().any(|it| it.can_be_replaced()) || is_alone() {
            return;
        }
        // One that is away counts too, because this server may have been paused while it was connected.
        let listed = self.presence.visit_sessions(roster.as_bytes(), player);
        let listed: BTreeSet<_> = listed.iter().map(|it| (it.visit, it.reference)).collect();
        let neighbours = listed.iter().zip(listed.iter().skip(1));
        let contested: BTreeSet<_> = neighbours
            .filter(|(a, b)| a.0 == b.0)
            .map(|(a, _)| a.0)
            .collect();
        let mut latest_sessions = BTreeMap::new();
        for (visit, reference) in listed
            .iter()
            .copied()
            .chain(own.iter().map(|it| (it.visit(), it.reference())))
        {
            let position = VisitSession::position(reference);
            let latest = latest_sessions.entry(visit).or_insert(position);
            *latest = position.max(*latest);
        }
        let now = self.presence.shared().now();
        let latest_visit = latest_sessions.keys().map(|it| rank(*it, now)).max();
        for connection in &own {
            let visit = connection.visit();
            if connection.is_exclusive && Some(rank(visit, now)) < latest_visit {
                self.evict(connection, DisconnectReason::Replaced.into());
            } else if VisitSession::position(connection.reference()) < latest_sessions[&visit] {
                self.evict(connection, DisconnectReason::Resumed.into());
            } else if listed.contains(&(visit, connection.reference())) {
                let has_rival = if connection.is_exclusive {
                    listed.len() > 1
                } else {
                    contested.contains(&visit)
                };
                if has_rival {
                    // It fails only if the node has stopped.
                    drop(self.replace_earlier_sessions(
                        connection.names(),
                        visit,
                        connection.reference(),
                    ));
                }
            }
        }
    }
}

/// A visit's position among its player's on all servers. `None` if it has no login.
fn rank(visit: VisitId, now: WallMs) -> Option<(Option<LoginTime>, VisitId)> {
    Some((plausible(visit.began()?, now), visit))
}
