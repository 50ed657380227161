//! Tasks that run on a simulated node while the scenario continues.

use futures::FutureExt as _;
use headcount::Node;
use headcount_simulations::World;
use tokio::task::JoinHandle;

use super::inspect::TIMEOUT;

/// Spawns a task in a node's process.
pub fn spawn<T: 'static>(
    world: &mut World,
    node: &str,
    task: impl AsyncFnOnce(Node) -> T + 'static,
) -> JoinHandle<T> {
    let handle = world.node(node);
    world
        .on(node, async move |_| {
            (tokio::task::spawn_local(task(handle).boxed_local()),)
        })
        .0
}

/// Runs the world until a task has ended, and returns its result.
#[track_caller]
pub fn wait_for_task<T>(world: &mut World, task: JoinHandle<T>) -> T {
    world.until("a task ends", TIMEOUT, |_| task.is_finished());
    task.now_or_never().unwrap().unwrap()
}
