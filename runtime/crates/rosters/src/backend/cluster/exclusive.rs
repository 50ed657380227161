//! Exclusive logins: a guard ends when its player has a later session on any server.
//!
//! All servers order sessions by login time and then by reference, so they agree on the one that remains
//! without an atomic command, also after a partition. Each ends its own guards. A login also ends the earlier
//! ones that it lists, because their server may be lost, or may never see that login.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use headcount_cluster::WallMs;
use headcount_cluster::platform::executor::timeout_at;
use headcount_presence::api::track::{FieldWatch, LocalTopic};
use headcount_presence::internal::{LoginTime, SessionOptions, StoredRef, parse_field};
use headcount_presence::{DisconnectReason, Result};
use parking_lot::Mutex;
use tokio::task::yield_now;
use tokio::time::Instant;

use super::ClusterBackend;
use crate::backend::Visit;
use crate::login_clock::plausible;

/// How often a roster's task checks whether it is still needed. A new one would scan the roster.
const IDLE_CHECK_INTERVAL: Duration = Duration::from_secs(30);

/// The rosters that have a task, each with its number of exclusive guards on this node.
#[derive(Default)]
pub(super) struct ExclusiveRosters(Mutex<BTreeMap<Arc<str>, usize>>);

impl ClusterBackend {
    /// Gives an order for each exclusive session that precedes a login, and that another node has written.
    pub(super) fn replace_on_other_nodes(
        self: &Arc<Self>,
        visit: Visit<'_>,
        login: StoredRef,
    ) -> Result<()> {
        let (roster, player) = (visit.roster.as_bytes(), visit.player.as_bytes());
        let now = self.presence.shared().now();
        for session in self.topic(visit.roster).sessions_of(player) {
            let other = session.reference.stored();
            if other.origin() != login.origin()
                && SessionOptions::of(other).is_exclusive
                && rank(other, now) < rank(login, now)
            {
                // Some node must remove the order when it has expired.
                self.follow_kicks();
                self.presence.replace_session(roster, player, other)?;
            }
        }
        Ok(())
    }

    /// Counts a new exclusive guard, which must be in `guards`.
    pub(super) fn add_exclusive(self: &Arc<Self>, roster: &Arc<str>, player: &[u8]) {
        let mut rosters = self.exclusive.0.lock();
        *rosters.entry(Arc::clone(roster)).or_insert_with(|| {
            let (backend, roster) = (Arc::clone(self), Arc::clone(roster));
            // It fails only when the node has stopped.
            (self.tasks).spawn(async move { drop(backend.follow_logins(&roster).await) });
            0
        }) += 1;
        drop(rosters);
        self.replace_earlier(roster, &self.topic(roster), player);
    }

    pub(super) fn remove_exclusive(&self, roster: &str) {
        if let Some(guards) = self.exclusive.0.lock().get_mut(roster) {
            *guards -= 1;
        }
    }

    async fn follow_logins(&self, roster: &str) -> Result<()> {
        let local = &self.topic(roster);
        let mut watch = FieldWatch::open(vec![local.clone().into()])?;
        let mut check_at = Instant::now() + IDLE_CHECK_INTERVAL;
        loop {
            if let Ok(fields) = timeout_at(check_at, watch.next_fields()).await {
                for field in fields? {
                    if let Some((_, player)) = parse_field(&field) {
                        self.replace_earlier(roster, local, player);
                    }
                }
            }
            if Instant::now() >= check_at {
                check_at = Instant::now() + IDLE_CHECK_INTERVAL;
                let mut rosters = self.exclusive.0.lock();
                if rosters.get(roster) == Some(&0) {
                    rosters.remove(roster);
                    return Ok(());
                }
            }
            yield_now().await;
        }
    }

    /// Ends a player's exclusive guards on this node, except that of their latest login.
    fn replace_earlier(&self, roster: &str, local: &LocalTopic, player: &[u8]) {
        let own = self.guards.of_player(roster.as_bytes(), player);
        if !own.iter().any(|it| it.is_exclusive) {
            return;
        }
        // One that is away counts too, because this server may have been paused while it was connected.
        let sessions = local.sessions_of(player).into_iter();
        let listed = sessions.map(|it| it.reference.stored());
        let now = self.presence.shared().now();
        let latest = (listed.chain(own.iter().map(|it| it.reference())))
            .map(|it| rank(it, now))
            .max();
        for connection in own
            .iter()
            .filter(|it| it.is_exclusive && Some(rank(it.reference(), now)) < latest)
        {
            self.guards.evict(connection, DisconnectReason::Replaced);
        }
    }
}

/// A session's position among its player's logins on all servers. `None` if it has no login.
fn rank(reference: StoredRef, now: WallMs) -> Option<(Option<LoginTime>, StoredRef)> {
    Some((plausible(reference.login()?.time, now), reference))
}
