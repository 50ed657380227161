//! How a host runs its actors. This is all that it knows of their type.

use std::sync::Arc;
use std::time::Duration;

use headcount_rpc::RequestReceiver;
use tokio::sync::mpsc;

use super::dispatch::{self, CreateRequest};
use crate::actors::Hosted;
use crate::actors::instance::cell::{ActorCells, TypedCells};
use crate::actors::instance::task::ActorTask;
use crate::actors::placement::kind::ActorKind;
use crate::services::watchdog::ActorThread;

pub(crate) struct Runner {
    pub(crate) start: Box<dyn Fn(ActorTask) + Send>,
    /// The thread of all tasks, instead of the threads for actors.
    pub(crate) thread: Option<Arc<ActorThread>>,
    /// When to try an unreadable snapshot again, although it has not changed.
    pub(in crate::actors) retry_unreadable_after: Option<Duration>,
    pub(in crate::actors) version: u32,
    pub(super) kind: Arc<ActorKind>,
    pub(super) cells: Arc<ActorCells>,
    pub(super) receiver: fn(Arc<ActorKind>, mpsc::Sender<CreateRequest>) -> RequestReceiver,
    pub(super) idle_timeout: Option<Duration>,
    pub(super) rebalances: bool,
}

impl Runner {
    /// Runs the actors of a kind in `actix`.
    pub(crate) fn new<A: Hosted>(kind: Arc<ActorKind>) -> Self {
        let cells = TypedCells::<A>::for_kind(&kind);
        Self {
            kind,
            cells: cells.untyped(),
            start: Box::new(move |task| task.start(Arc::clone(&cells))),
            thread: None,
            retry_unreadable_after: None,
            version: A::SNAPSHOT_VERSION,
            receiver: dispatch::receiver::<A>,
            idle_timeout: A::IDLE_TIMEOUT,
            rebalances: A::REBALANCE,
        }
    }
}
