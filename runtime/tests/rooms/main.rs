//! Rooms on real nodes on loopback: packet delivery, cluster-wide queries and cleanup.
//!
//! Cases are written once and run on both the cluster and the Redis backend.
//!
//! - `packets`: recipients and ordering
//! - `queries`: queries about sockets and rooms from any node; change events
//! - `emitter`: packets from a process that is not a node
//! - `applications`: separate sockets and rooms in one cluster
//! - `cleanup`: cleanup after sockets and nodes end
//! - `isolation`: stalled callers, and unrelated servers that have crashed
//! - `limits`: invalid input, and very many sockets and rooms
//! - `socketio`: the adapter for `socketioxide`
//! - `redis_storage`: the data stored in Redis
//! - `clients`, `backend`, `virtual_time`: shared helpers

// The helpers are test code too.
#![allow(clippy::unwrap_used)]

/// Generates a test for each case on the cluster and on the Redis backend.
macro_rules! cases {
    (@ #[$condition:meta] $module:ident, $backend:ty; $($(#[$attribute:meta])? $case:ident),+) => {
        mod $module {$(
            #[$condition]
            #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
            $(#[$attribute])?
            async fn $case() {
                super::$case::<$backend>().await;
            }
        )+}
    };
    ($($(#[$attribute:meta])? $case:ident),+ $(,)?) => {
        cases! { @ #[cfg(test)] in_cluster, crate::backend::Cluster; $($(#[$attribute])? $case),+ }
        #[cfg(feature = "redis")]
        cases! { @ #[macro_harness::needs_redis] over_redis, crate::backend::OverRedis; $($(#[$attribute])? $case),+ }
    };
}

mod applications;
mod backend;
mod cleanup;
mod clients;
mod emitter;
mod isolation;
mod limits;
mod packets;
mod queries;
#[cfg(feature = "redis")]
mod redis_storage;
#[cfg(feature = "socketioxide")]
mod socketio;
mod virtual_time;

use cluster_harness::wait;
use runtime_harness::nodes;
#[cfg(feature = "redis")]
use runtime_harness::redis_server;
