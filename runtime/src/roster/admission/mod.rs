//! Admission to a roster with a limited number of players.
//!
//! The session is the seat, so there is nothing to renew or to release. Only the check and the write
//! must be atomic. In a cluster, the leader decides each request. On `redis`, callers wait in a `queue`,
//! and one task for each busy roster decides their requests in batches, in a script.
//!
//! The node writes the session, so a caller that is no longer polled holds nothing but its own seat.

#[cfg(feature = "redis")]
mod queue;
#[cfg(feature = "redis")]
mod redis;

#[cfg(feature = "redis")]
use std::sync::Arc;

use bytes::Bytes;
use headcount_presence::internal::Login;
use headcount_presence::{ClusterPresence, Error, Result, Tracked};
use tokio_util::sync::CancellationToken;

#[cfg(feature = "redis")]
use self::queue::Request;
#[cfg(feature = "redis")]
pub(crate) use self::redis::RedisAdmission;

#[derive(Clone)]
pub(crate) enum Admission {
    Cluster {
        presence: ClusterPresence,
        /// It is also cancelled if the node's thread ends abruptly.
        stopped: CancellationToken,
    },
    #[cfg(feature = "redis")]
    Redis(Arc<RedisAdmission>),
}

impl Admission {
    pub(super) async fn admit(
        &self,
        roster: &str,
        key: &str,
        meta: Bytes,
        limit: usize,
        login: Login,
    ) -> Result<Option<Tracked>> {
        match self {
            Self::Cluster { presence, stopped } => {
                let (roster, key) = (roster.as_bytes(), key.as_bytes());
                let seat = presence.take_seat(roster, key, meta, limit, login);
                (stopped.run_until_cancelled(seat).await).unwrap_or(Err(Error::Closed))
            }
            #[cfg(feature = "redis")]
            Self::Redis(admission) => {
                let request = Request {
                    key: key.into(),
                    meta,
                    limit,
                    login,
                };
                admission.admit(roster, request).await
            }
        }
    }
}
