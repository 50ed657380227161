//! Admission to a roster with a limited number of players.
//!
//! The session is the seat, so there is nothing to renew or to release. Only the check and the write
//! must be atomic. Redis runs them in one script. In a cluster, a lock for each roster guards them,
//! and its holder sees every session that earlier holders have added. It may also still see sessions
//! that have ended, which can only make it refuse.

use std::sync::Arc;
use std::time::Duration;

use headcount_cluster::platform::executor::{sleep, timeout};
use headcount_game::Lock;
use headcount_game::lease::NodeServices;
use headcount_presence::{ClusterPresence, Error, Result, Tracked, Tracking as _, TryAgain};
#[cfg(feature = "redis")]
use headcount_redis::RedisPresence;

/// Followed by the roster's name. The number is the version of this protocol.
const LOCK_PREFIX: &str = "headcount:seats:1:";

/// How often a caller who waits for the lock checks whether the roster has become full.
const FULL_CHECK_INTERVAL: Duration = Duration::from_millis(10);

#[derive(Clone)]
pub(crate) enum Admission {
    Cluster(ClusterPresence, Arc<NodeServices>),
    #[cfg(feature = "redis")]
    Redis(RedisPresence),
}

impl Admission {
    pub(super) async fn admit(
        &self,
        topic: &str,
        key: &str,
        meta: &[u8],
        limit: usize,
    ) -> Result<Option<Tracked>> {
        match self {
            Self::Cluster(presence, services) => {
                let request = Request {
                    presence,
                    services,
                    topic,
                    key,
                    limit,
                };
                request.admit(meta).await
            }
            #[cfg(feature = "redis")]
            Self::Redis(presence) => presence.try_track(topic, key, meta, limit).await,
        }
    }
}

struct Request<'a> {
    presence: &'a ClusterPresence,
    services: &'a Arc<NodeServices>,
    topic: &'a str,
    key: &'a str,
    limit: usize,
}

impl Request<'_> {
    async fn admit(&self, meta: &[u8]) -> Result<Option<Tracked>> {
        let Some(lock) = self.lock_unless_full().await? else {
            return Ok(None);
        };
        if self.is_full().await? {
            return Ok(None);
        }
        let tracked = self.presence.track(self.topic, self.key, meta).await?;
        // After a pause, another node may have given the seat away.
        if !lock.is_held() {
            return Err(Error::TryAgain(TryAgain::NoAnswer));
        }
        Ok(Some(tracked))
    }

    /// A crowd at a full room is refused at once, not one caller after another.
    async fn lock_unless_full(&self) -> Result<Option<Lock>> {
        let full = async {
            while !self.is_full().await? {
                sleep(FULL_CHECK_INTERVAL).await;
            }
            Ok(None)
        };
        let name = format!("{LOCK_PREFIX}{}", self.topic);
        let waiting = async {
            tokio::select! {
                biased;
                refusal = full => refusal,
                lock = Lock::acquire(self.services, &name) => lock.map(Some),
            }
        };
        let home_wait = (self.presence.shared()).read(|state, _| state.limits().home_wait);
        let waited = timeout(home_wait, waiting).await;
        waited.unwrap_or(Err(Error::TryAgain(TryAgain::NoAnswer)))
    }

    /// Whether this player would be one too many.
    async fn is_full(&self) -> Result<bool> {
        // In this order, so that a session that ends in between can only cause a refusal.
        let players = self.presence.presence_count(self.topic).await?.players;
        let sessions = self.presence.presences_of(self.topic, self.key).await?;
        // A session on another node may have ended, and its seat may have been taken since.
        let me = &self.services.me;
        let has_seat = sessions.iter().any(|it| it.node.as_ref() == Some(me));
        Ok(!has_seat && players + usize::from(sessions.is_empty()) > self.limit)
    }
}
