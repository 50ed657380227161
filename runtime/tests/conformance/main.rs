//! The conformance suite: the behaviour of [`Presence`](headcount::Presence) on every backend.
//!
//! A case is written once, generic over the trait, and becomes a test for each backend. If a
//! backend has several nodes, each command goes to a random one, and writes wait until all nodes
//! have them. To add a backend, implement [`backend::Backend`] and add a line to `backends!`. Its
//! documented differences ([`behaviour`]) drive both the cases and the manual's table. `coverage`
//! fails if a method or error of the trait appears in no case.

#![allow(clippy::unwrap_used)] // The helpers are test code too.

/// Invokes a macro once for each backend, with an attribute for its tests.
macro_rules! backends {
    ($run:ident! { $($args:tt)* }) => {
        $run! { #[cfg(test)] local, crate::local::Local; $($args)* }
        $run! { #[cfg(test)] cluster, crate::cluster::Cluster; $($args)* }
        #[cfg(feature = "redis")]
        $run! { #[macro_harness::needs_redis] redis, crate::over_redis::OverRedis; $($args)* }
    };
}

/// Generates a test for each case and backend.
macro_rules! cases {
    ($($case:ident),+ $(,)?) => {
        backends! { tests_on! { $($case),+ } }
    };
}

macro_rules! tests_on {
    (#[$condition:meta] $module:ident, $backend:ty; $($case:ident),+) => {
        mod $module {$(
            #[$condition]
            #[test]
            fn $case() {
                crate::fixture::run_on_each_executor(|| Box::pin(super::$case::<$backend>()));
            }
        )+}
    };
}

mod backend;
mod behaviour;
mod cases;
mod cluster;
mod fixture;
mod local;
#[cfg(feature = "redis")]
mod over_redis;

#[cfg(feature = "redis")]
mod coverage;

use cluster_harness::wait;
#[cfg(feature = "redis")]
use runtime_harness::redis_server;
