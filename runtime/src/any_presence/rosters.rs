//! The operations that rosters need of either backend.

#![cfg_attr(not(feature = "redis"), allow(clippy::unused_async))]

use bytes::Bytes;
use headcount_cluster::WallMs;
use headcount_presence::api::track::{LocalHash, LocalTopic};
use headcount_presence::internal::{Login, LoginTime, Mark};
use headcount_presence::{ClusterPresence, Present, Result, Tracked};

use super::{AnyPresence, Backend};
use crate::simulation::{SimulatedCall, fail_in_outage};

/// Evaluates one expression for a replica, and another for Redis.
macro_rules! by_backend {
    ($self:ident, |$replica:ident| $on_replica:expr, |$redis:ident| $on_redis:expr) => {
        match &$self.0 {
            Backend::Replica($replica)
            | Backend::Simulated {
                presence: $replica, ..
            } => $on_replica,
            #[cfg(feature = "redis")]
            Backend::Redis($redis) => $on_redis,
        }
    };
}

impl AnyPresence {
    /// The time of the cluster or of Redis.
    pub(crate) fn now(&self) -> WallMs {
        by_backend!(self, |it| it.shared().now(), |it| it.now())
    }

    pub(crate) async fn track_login(
        &self,
        topic: &str,
        key: &str,
        meta: &[u8],
        login: Login,
    ) -> Result<Tracked> {
        let (topic, key) = (topic.as_bytes(), key.as_bytes());
        match &self.0 {
            Backend::Replica(presence) => presence.track_login(topic, key, meta, login).await,
            #[cfg(feature = "redis")]
            Backend::Redis(presence) => {
                Box::pin(presence.track_login(topic, key, meta, login)).await
            }
            Backend::Simulated {
                presence,
                has_delays,
            } => {
                let mut call = SimulatedCall::new("track", *has_delays);
                if *has_delays {
                    call.draw_failure(true);
                }
                call.args(&[topic, key, meta]);
                Box::pin(call.run(presence.track_login(topic, key, meta, login))).await
            }
        }
    }

    /// Waits until a login that starts afterwards on any server gets a later time.
    #[cfg_attr(not(feature = "redis"), allow(unused_variables))]
    pub(crate) async fn precede_later_logins(&self, time: LoginTime) {
        by_backend!(self, |it| it.shared().wait_for_replication().await, |it| it
            .wait_until_past(time)
            .await);
    }

    /// Where this process can read a topic's sessions.
    pub(crate) async fn local_topic(&self, topic: &str) -> Result<LocalTopic> {
        if self.has_simulated_outages() {
            fail_in_outage("read", topic).await?;
        }
        by_backend!(
            self,
            |it| Ok(LocalTopic {
                presence: it.clone(),
                topic: Bytes::copy_from_slice(topic.as_bytes()),
                source: None,
            }),
            |it| Box::pin(it.local_topic(topic.as_bytes())).await
        )
    }

    /// The same for a hash of offline marks or of kick orders.
    pub(crate) async fn local_hash(&self, key: Bytes) -> Result<LocalHash> {
        by_backend!(
            self,
            |it| Ok(LocalHash {
                presence: it.clone(),
                key,
                source: None,
            }),
            |it| Box::pin(it.local_hash(key)).await
        )
    }

    pub(crate) fn replace_mark(
        &self,
        topic: &str,
        player: &[u8],
        old: Option<&Bytes>,
        new: Option<Mark>,
    ) -> Result<()> {
        let topic = topic.as_bytes();
        by_backend!(self, |it| it.replace_mark(topic, player, old, new), |it| it
            .replace_mark(topic, player, old, new))
    }

    pub(crate) async fn kick(
        &self,
        topic: &str,
        player: &str,
        order: LoginTime,
        sessions: &[Present],
    ) -> Result<()> {
        let (topic, player) = (topic.as_bytes(), player.as_bytes());
        by_backend!(
            self,
            |it| it.kick(topic, player, order, sessions).await,
            |it| it.kick(topic, player, order, sessions).await
        )
    }

    pub(crate) fn remove_kick_order(&self, field: &[u8], value: &Bytes) -> Result<()> {
        by_backend!(self, |it| it.remove_kick_order(field, value), |it| it
            .remove_kick_order(field, value))
    }

    pub(crate) fn can_judge_absence(&self) -> bool {
        self.cluster()
            .is_none_or(ClusterPresence::can_judge_absence)
    }

    pub(crate) fn is_catching_up(&self) -> bool {
        self.cluster().is_some_and(ClusterPresence::is_catching_up)
    }
}
