//! Deterministic `spawn_blocking`.
//!
//! tokio runs these jobs on real threads. Here a process has at most one such thread, which waits at
//! its start until the runtime has nothing left to do. The runtime then waits in turn, while the
//! thread runs the queued jobs in their order and exits. The two never run at the same time, so the
//! operating system's scheduler has no choice to make. The price is that a job cannot wait for a task.

use std::cell::RefCell;
use std::panic::resume_unwind;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::SeqCst};
use std::time::Duration;

use parking_lot::{Condvar, Mutex};
use tokio::runtime::Builder;
use tracing_core::Dispatch;
use tracing_core::dispatcher::{self, DefaultGuard};

use super::watchdog::CHECKS_PER_TIMEOUT;
use crate::shared::entropy::{self, Clocks};
use crate::simulator::full::context::{self, Outbox};

thread_local! {
    /// Set on a thread that runs jobs.
    static LOG_GUARD: RefCell<Option<DefaultGuard>> = const { RefCell::new(None) };
}

/// The blocking jobs of one process.
pub(crate) struct BlockingJobs {
    seed: u64,
    hang_timeout: Duration,
    /// Whether a thread has been created, and has not had its turn yet.
    has_thread: AtomicBool,
    completed: AtomicU64,
    turn: Mutex<Turn>,
    turn_changed: Condvar,
}

/// Which thread may run.
enum Turn {
    Runtime,
    /// The jobs' thread, once it has taken what it needs from here.
    Jobs(Option<Environment>),
    /// A job has not returned, and the run fails.
    Hung,
    /// The process has ended, so nothing waits any more.
    Anyone,
}

/// What makes a thread a part of the simulation.
struct Environment {
    seed: u64,
    clocks: Option<Clocks>,
    log: Dispatch,
    outbox: Arc<Outbox>,
}

impl BlockingJobs {
    /// Takes control of the blocking pool of a runtime.
    pub(crate) fn install(builder: &mut Builder, seed: u64, hang_timeout: Duration) -> Arc<Self> {
        let jobs = Arc::new(Self {
            seed,
            hang_timeout,
            has_thread: AtomicBool::new(false),
            completed: AtomicU64::new(0),
            turn: Mutex::new(Turn::Runtime),
            turn_changed: Condvar::new(),
        });
        let [named, started, stopped, parked] = [(); 4].map(|()| Arc::clone(&jobs));
        builder
            .max_blocking_threads(1)
            .thread_keep_alive(Duration::ZERO)
            // Of all hooks, only this one runs within the call of `spawn_blocking`.
            .thread_name_fn(move || {
                named.has_thread.store(true, SeqCst);
                "spawn_blocking".to_owned()
            })
            .on_thread_start(move || started.wait_for_turn())
            .on_thread_stop(move || stopped.end_turn())
            .on_thread_park(move || parked.run());
        #[cfg(tokio_unstable)]
        {
            let jobs = Arc::clone(&jobs);
            builder.on_task_terminate(move |_| jobs.count_job());
        }
        jobs
    }

    /// Runs the queued jobs. It unwinds if one of them does not return in time.
    pub(crate) fn run(&self) {
        let Some(context) = self
            .has_thread
            .swap(false, SeqCst)
            .then(context::current)
            .flatten()
        else {
            return;
        };
        let clocks = entropy::clocks();
        let outbox = Arc::new(Outbox::new(&context));
        let mut completed = self.completed.load(SeqCst);
        let mut turn = self.turn.lock();
        *turn = Turn::Jobs(Some(Environment {
            seed: entropy::derive(self.seed, completed),
            clocks,
            log: dispatcher::get_default(Dispatch::clone),
            outbox: Arc::clone(&outbox),
        }));
        self.turn_changed.notify_all();
        // A timeout needs the real clock.
        entropy::set_clocks(None);
        let mut idle_checks = 0;
        while matches!(*turn, Turn::Jobs(_)) {
            if idle_checks == CHECKS_PER_TIMEOUT {
                *turn = Turn::Hung;
                break;
            }
            self.turn_changed
                .wait_for(&mut turn, self.hang_timeout / CHECKS_PER_TIMEOUT);
            context.watchdog.count_progress();
            let before = std::mem::replace(&mut completed, self.completed.load(SeqCst));
            idle_checks = if before == completed {
                idle_checks + 1
            } else {
                0
            };
        }
        drop(turn);
        entropy::set_clocks(clocks);
        outbox.deliver(&context);
        if self.is_hung() {
            resume_unwind(Box::new(()));
        }
    }

    pub(super) fn is_hung(&self) -> bool {
        matches!(*self.turn.lock(), Turn::Hung)
    }

    pub(super) fn is_unfinished(&self) -> bool {
        self.is_hung() || self.has_thread.load(SeqCst)
    }

    /// Lets the jobs that destructors spawn run at once, because the runtime's drop waits for them.
    pub(super) fn release(&self) {
        *self.turn.lock() = Turn::Anyone;
        self.turn_changed.notify_all();
    }

    fn wait_for_turn(&self) {
        let mut turn = self.turn.lock();
        self.turn_changed
            .wait_while(&mut turn, |it| matches!(it, Turn::Runtime));
        if let Turn::Jobs(environment) = &mut *turn
            && let Some(environment) = environment.take()
        {
            entropy::seed_thread(environment.seed);
            environment.outbox.install();
            LOG_GUARD.set(Some(dispatcher::set_default(&environment.log)));
            entropy::set_clocks(environment.clocks);
        }
    }

    #[cfg(tokio_unstable)]
    fn count_job(&self) {
        if LOG_GUARD.try_with(|it| it.borrow().is_some()) == Ok(true) {
            self.completed.fetch_add(1, SeqCst);
            // The idle thread waits until "now", which by the virtual clock is years away.
            if tokio::runtime::Handle::current()
                .metrics()
                .blocking_queue_depth()
                == 0
            {
                entropy::set_clocks(None);
            }
        }
    }

    fn end_turn(&self) {
        LOG_GUARD.take();
        let mut turn = self.turn.lock();
        if matches!(*turn, Turn::Jobs(_)) {
            *turn = Turn::Runtime;
            self.turn_changed.notify_all();
        }
    }
}
