//! Actor threads, and the watchdog that reports a blocked one.
//!
//! Actors are not `Send`, so those on a blocked thread cannot be rescued. The watchdog names the
//! actor that blocks the thread, and marks the thread so that it gets no new actors.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use headcount_cluster::NodeId;
use headcount_cluster::platform::executor::sleep;
use parking_lot::Mutex;
use tokio::sync::oneshot::{self, error::TryRecvError};

use headcount_cluster::platform::spawner::Spawner;

const CHECK_INTERVAL: Duration = Duration::from_millis(250);

/// A thread is blocked after this many checks without progress. Checks are counted instead of time,
/// so that a pause of the whole process is not blamed on an actor.
const MAX_STALLED_CHECKS: u32 = 4;

/// The name of an actor.
pub(crate) trait ActorName: Send + Sync {
    /// Returns the kind and the id.
    fn name(&self) -> (&str, &str);
}

pub(crate) struct ActorThread {
    pub(crate) spawner: Spawner,
    turn: Mutex<Turn>,
    is_blocked: AtomicBool,
}

/// The latest poll of an actor.
#[derive(Default)]
struct Turn {
    number: u64,
    /// The actor, until the poll returns.
    actor: Option<Arc<dyn ActorName>>,
}

impl ActorThread {
    pub(super) fn new(spawner: Spawner) -> Arc<Self> {
        Arc::new(Self {
            spawner,
            turn: Mutex::default(),
            is_blocked: AtomicBool::new(false),
        })
    }

    /// Runs an actor's code on this thread. `turn` must not unwind.
    pub(crate) fn run<T>(&self, actor: Arc<dyn ActorName>, turn: impl FnOnce() -> T) -> T {
        {
            let mut current = self.turn.lock();
            current.number += 1;
            current.actor = Some(actor);
        }
        let result = turn();
        self.turn.lock().actor = None;
        result
    }

    pub(crate) fn is_blocked(&self) -> bool {
        self.is_blocked.load(Ordering::Relaxed)
    }

    pub(super) fn is_running(&self, name: (&str, &str)) -> bool {
        let turn = self.turn.lock();
        turn.actor.as_ref().is_some_and(|it| it.name() == name)
    }

    /// Pings the thread for ever. Must run on another thread.
    pub(super) async fn watch(&self, node: &NodeId) {
        loop {
            let (ping, mut reply) = oneshot::channel();
            self.spawner.spawn(async move || _ = ping.send(()));
            let mut seen = self.turn.lock().number;
            let mut stalled_checks = 0_u32;
            loop {
                sleep(CHECK_INTERVAL).await;
                let has_replied = reply.try_recv() != Err(TryRecvError::Empty);
                let number = self.turn.lock().number;
                let has_progressed = std::mem::replace(&mut seen, number) != number || has_replied;
                stalled_checks = if has_progressed {
                    0
                } else {
                    stalled_checks.saturating_add(1)
                };
                self.set_blocked(stalled_checks >= MAX_STALLED_CHECKS, node);
                if has_replied {
                    break;
                }
            }
        }
    }

    fn set_blocked(&self, is_blocked: bool, node: &NodeId) {
        if self.is_blocked.swap(is_blocked, Ordering::Relaxed) == is_blocked {
            return;
        }
        if !is_blocked {
            return tracing::info!(%node, "a blocked actor thread is running again");
        }
        let actor = self.turn.lock().actor.clone();
        let cause = actor.as_deref().map(ActorName::name).map_or_else(
            || "a `ResponseFuture` or a spawned task".to_owned(),
            |(kind, id)| format!("the actor {id:?} of kind {kind:?}"),
        );
        tracing::warn!(%node, "{cause} has blocked its thread for more than {:?}. The other actors on that thread \
            are stalled until it returns; new actors start on other threads", CHECK_INTERVAL * MAX_STALLED_CHECKS);
    }
}
