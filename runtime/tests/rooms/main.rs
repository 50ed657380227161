//! Rooms on real nodes on loopback: which sockets get a packet, what every node knows of all sockets, and what becomes
//! of them.
//!
//! Cases are written once and run in a cluster and over a Redis.
//!
//! - `packets`: who gets what, in which order
//! - `answers`: sockets, rooms and their sizes, from any node; events
//! - `emitter`: packets from a process that is no node
//! - `endings`: sockets, nodes and clients that end
//! - `limits`: bad input, and very much of it
//! - `socketio`: the adapter for `socketioxide`
//! - `stored`: what stands in a Redis
//! - `clients`, `backend`: what the others need

// All of this is test code, its helpers too.
#![allow(clippy::unwrap_used)]

/// Makes a test of each case in a cluster and over a Redis.
macro_rules! cases {
    ($($case:ident),+ $(,)?) => {
        cases! { in_cluster, crate::backend::Cluster; $($case),+ }
        #[cfg(feature = "redis")]
        cases! { over_redis, crate::backend::OverRedis; $($case),+ }
    };
    ($module:ident, $backend:ty; $($case:ident),+) => {
        mod $module {$(
            #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
            async fn $case() {
                super::$case::<$backend>().await;
            }
        )+}
    };
}

mod answers;
mod backend;
mod clients;
mod emitter;
mod endings;
mod limits;
#[allow(dead_code)] // the tests of requests use more of it
#[path = "../requests/nodes.rs"]
mod nodes;
mod packets;
#[cfg(feature = "redis")]
#[path = "../../../cluster/tests/ports/mod.rs"]
mod ports;
#[cfg(feature = "redis")]
#[allow(dead_code)] // the tests of presence over a Redis use more of it
#[path = "../redis/server.rs"]
mod server;
#[cfg(feature = "socketioxide")]
mod socketio;
#[cfg(feature = "redis")]
mod stored;
#[path = "../wait/mod.rs"]
mod wait;
