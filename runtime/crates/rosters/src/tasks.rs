//! The tasks of rosters, which run on the node's own runtime until it stops.

use std::sync::Arc;

use futures::FutureExt as _;
use futures::future::BoxFuture;
use tokio_util::sync::CancellationToken;

#[derive(Clone)]
pub(crate) struct Tasks {
    /// It is also cancelled if the node's thread ends abruptly.
    pub(crate) stopped: CancellationToken,
    spawn: Arc<dyn Fn(BoxFuture<'static, ()>) + Send + Sync>,
}

impl Tasks {
    pub(crate) fn new(
        stopped: CancellationToken,
        spawn: impl Fn(BoxFuture<'static, ()>) + Send + Sync + 'static,
    ) -> Self {
        Self {
            stopped,
            spawn: Arc::new(spawn),
        }
    }

    pub(crate) fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        let task = self.stopped.clone().run_until_cancelled_owned(task);
        (self.spawn)(task.map(drop).boxed());
    }
}
