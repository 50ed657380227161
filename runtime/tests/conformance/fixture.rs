//! The test fixture: a running backend, and the random choice of a node for each command.
//!
//! The choices derive from a seed, which a failing test prints. Set `HEADCOUNT_CONFORMANCE_SEED` to
//! replay them.

use std::time::Duration;

use bytes::Bytes;
use futures::future::LocalBoxFuture;
use headcount::Event;
use headcount::config::Limits;
use headcount::pubsub::Subscription;
use headcount_cluster::platform::executor;
use parking_lot::Mutex;
use rand::SeedableRng;
use rand::rngs::SmallRng;
use rand::seq::IndexedRandom;

use crate::backend::Backend;
use crate::wait::until;

/// The timeout of every wait. Only a failing test reaches it.
pub(crate) const TIMEOUT: Duration = Duration::from_mins(1);

/// Runs a case on tokio, and at the same time on a thread without a runtime.
pub(crate) fn run_on_each_executor(case: fn() -> LocalBoxFuture<'static, ()>) {
    std::thread::scope(|scope| {
        let plain = std::thread::Builder::new().name("without a runtime".to_owned());
        plain
            .spawn_scoped(scope, || futures::executor::block_on(case()))
            .unwrap();
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build();
        runtime.unwrap().block_on(case());
    });
}

pub(crate) struct Fixture<B> {
    pub(crate) backend: B,
    rng: Mutex<SmallRng>,
}

impl<B: Backend> Fixture<B> {
    pub(crate) async fn start() -> Self {
        Self::with_limits(Limits::default()).await
    }

    pub(crate) async fn with_limits(limits: Limits) -> Self {
        let seed = seed();
        println!("nodes are chosen by HEADCOUNT_CONFORMANCE_SEED={seed}");
        Self {
            backend: B::start(limits).await,
            rng: Mutex::new(SmallRng::seed_from_u64(seed)),
        }
    }

    /// A handle to a random node. A write through it is on all nodes when the call returns.
    pub(crate) fn any(&self) -> B::Presence {
        let nodes = self.backend.nodes();
        nodes
            .choose(&mut *self.rng.lock())
            .expect("a node is running")
            .clone()
    }

    /// Waits until a condition holds on every node.
    pub(crate) async fn until_on_all_nodes(
        &self,
        what: &str,
        holds: impl AsyncFn(&B::Presence) -> bool,
    ) {
        for node in self.backend.nodes() {
            until(what, async || holds(&node).await).await;
        }
    }
}

#[allow(clippy::disallowed_methods)] // this is where the seed comes from
fn seed() -> u64 {
    match std::env::var("HEADCOUNT_CONFORMANCE_SEED") {
        Ok(seed) => seed
            .parse()
            .expect("HEADCOUNT_CONFORMANCE_SEED is a number"),
        Err(_) => rand::random(),
    }
}

/// The subscription's next event.
pub(crate) async fn next(subscription: &mut Subscription) -> Option<Event> {
    executor::timeout(TIMEOUT, subscription.recv())
        .await
        .expect("an event arrives")
}

/// Sorts values whose order is unspecified.
pub(crate) fn sorted<T: Ord>(values: impl IntoIterator<Item = T>) -> Vec<T> {
    let mut values: Vec<T> = values.into_iter().collect();
    values.sort();
    values
}

/// A value in the form that replies use.
#[allow(clippy::unnecessary_wraps)] // so that it can be compared with a reply
pub(crate) fn some(value: &'static (impl AsRef<[u8]> + ?Sized)) -> Option<Bytes> {
    Some(Bytes::from_static(value.as_ref()))
}
