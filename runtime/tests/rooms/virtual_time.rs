//! Virtual time on real sockets, for the fixed timers of clients, which the simulator cannot run.
//!
//! The nodes and their clients share the test's thread and tokio's paused clock, which advances
//! only while that thread is idle. A stall of the machine therefore expires no timer.

use std::sync::Arc;
use std::time::Duration;

use headcount::Node;
use headcount_cluster::{SystemClock, WallClock, WallMs, World};
use tokio::task::{LocalSet, yield_now};
use tokio::time::{Instant, pause, sleep};

use crate::nodes::builder;
use crate::wait::until;

/// The longest step of the clock. By itself it would jump to the timeout of each socket operation.
const TICK: Duration = Duration::from_millis(1);

/// How often the sockets are polled in one step, so that a round trip takes less than a step.
const POLLS_PER_TICK: usize = 16;

/// Runs a test in virtual time. It needs a single-threaded runtime.
pub(crate) async fn run(test: impl Future<Output = ()>) {
    run_in_step_with(|| (), test).await;
}

/// Like [`run`], and calls `catch_up` before each step. It must block until another process has
/// handled what it was sent.
#[allow(clippy::disallowed_methods)] // the kernel delivers packets in real time
pub(crate) async fn run_in_step_with(
    mut catch_up: impl FnMut() + 'static,
    test: impl Future<Output = ()>,
) {
    pause();
    let tasks = LocalSet::new();
    tasks.spawn_local(async move {
        loop {
            std::thread::sleep(TICK);
            catch_up();
            for _ in 0..POLLS_PER_TICK {
                yield_now().await;
            }
            sleep(TICK).await;
        }
    });
    tasks.run_until(test).await;
}

/// Starts nodes on the test's thread. They share a wall clock that follows virtual time.
pub(crate) struct Host(Arc<VirtualClock>);

impl Host {
    pub(crate) fn new() -> Self {
        Self(Arc::new(VirtualClock {
            epoch: SystemClock.now(),
            started: Instant::now(),
        }))
    }

    /// Starts a node that must join these seeds, if there are any, and waits until it is ready.
    pub(crate) async fn join(&self, name: &str, seeds: &[Node]) -> Node {
        let world = World {
            clock: self.0.clone(),
            ..World::real()
        };
        let builder = builder(name)
            .seeds(seeds.iter().map(|seed| seed.me().addr.to_string()))
            .require_join(!seeds.is_empty());
        let node = Box::pin(builder.start_on(world)).await.unwrap();
        node.ready().await.unwrap();
        node
    }

    /// Nodes `n0`, `n1` and so on, each linked to all others.
    pub(crate) async fn nodes(&self, count: usize) -> Vec<Node> {
        let mut nodes = Vec::new();
        for index in 0..count {
            nodes.push(self.join(&format!("n{index}"), &nodes).await);
        }
        until("the nodes meet", async || {
            nodes.iter().all(|node| node.linked().len() == count - 1)
        })
        .await;
        nodes
    }
}

#[derive(Debug)]
struct VirtualClock {
    epoch: WallMs,
    started: Instant,
}

impl WallClock for VirtualClock {
    fn now(&self) -> WallMs {
        WallMs(self.epoch.0 + self.started.elapsed().as_millis() as u64)
    }
}
