//! Admission to a roster with a limited number of players.
//!
//! The session is the seat, so there is nothing to renew or to release. Only the check and the write
//! must be atomic, which costs round trips. Callers therefore wait in a `queue`, and one task for
//! each busy roster decides their requests in batches: under a lock in a `cluster`, and in a script
//! on `redis`.
//!
//! The node runs that task, so a caller that is no longer polled holds nothing but its own seat.

mod cluster;
mod queue;
#[cfg(feature = "redis")]
mod redis;

use std::sync::Arc;

use bytes::Bytes;
use headcount_presence::internal::Login;
use headcount_presence::{Result, Tracked};

pub(crate) use self::cluster::ClusterAdmission;
use self::queue::Request;
#[cfg(feature = "redis")]
pub(crate) use self::redis::RedisAdmission;

#[derive(Clone)]
pub(crate) enum Admission {
    Cluster(Arc<ClusterAdmission>),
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
        let key = key.into();
        let request = Request {
            key,
            meta,
            limit,
            login,
        };
        match self {
            Self::Cluster(admission) => admission.admit(roster, request).await,
            #[cfg(feature = "redis")]
            Self::Redis(admission) => admission.admit(roster, request).await,
        }
    }
}
