//! Batched wake-ups of tasks on another thread.
//!
//! tokio's single-threaded runtime, which actix uses too, treats a wake-up from another thread differently
//! from its own: each costs a system call, and while the runtime is busy it runs only one such task for every
//! 31 others. One change can have thousands of receivers, which would then fall far behind. So the waking
//! thread passes their wakers to a *relay*, a task on their runtime, which wakes them there.
//!
//! A relay exists for each pair of a waking thread and a runtime, and ends with either. A simulation has one
//! thread, and so has no relays.

use std::cell::RefCell;
use std::sync::OnceLock;
use std::task::{Poll, RawWakerVTable, Waker};
use std::thread::{self, ThreadId};

use tokio::runtime::{self, Handle, RuntimeFlavor};
use tokio::sync::mpsc::{self, UnboundedReceiver, UnboundedSender};

/// How many wakers a relay takes from its queue at once.
const WAKERS_PER_BATCH: usize = 1024;

/// What the wakers of all tokio tasks have in common, from the first relay on.
static TASK_VTABLE: OnceLock<&'static RawWakerVTable> = OnceLock::new();

thread_local! {
    static THREAD: ThreadId = thread::current().id();
    /// The relays through which this thread wakes.
    static RELAYS: RefCell<Vec<(runtime::Id, UnboundedSender<Waker>)>> = const { RefCell::new(Vec::new()) };
}

/// The waker of a receiver that is usually woken by another thread.
#[derive(Debug)]
pub struct TaskWaker {
    waker: Waker,
    /// The single-threaded runtime in which it was registered.
    home: Option<(Handle, ThreadId)>,
}

impl TaskWaker {
    /// Call it during the poll to which the waker belongs.
    pub fn new(waker: &Waker) -> Self {
        let runtime = Handle::try_current().ok();
        let runtime = runtime.filter(|it| it.runtime_flavor() == RuntimeFlavor::CurrentThread);
        Self {
            waker: waker.clone(),
            home: runtime.map(|it| (it, THREAD.with(|id| *id))),
        }
    }

    /// Stores the waker of the current poll, unless `slot` has it already.
    #[inline]
    pub fn register(slot: &mut Option<Self>, waker: &Waker) {
        if slot.as_ref().is_none_or(|it| !it.waker.will_wake(waker)) {
            *slot = Some(Self::new(waker));
        }
    }

    /// Wakes the task.
    #[inline]
    pub fn wake(self) {
        match self.home {
            Some((runtime, thread)) if THREAD.with(|id| *id != thread) => {
                wake_on(&runtime, self.waker);
            }
            _ => self.waker.wake(),
        }
    }
}

/// Only a task of the runtime is relayed. Any other waker may belong to a `block_on` that blocks the
/// runtime, and with it the relay.
fn wake_on(runtime: &Handle, waker: Waker) {
    let is_task = (TASK_VTABLE.get()).is_some_and(|it| std::ptr::eq(*it, waker.vtable()));
    let mut unsent = Some(waker);
    // This fails only while the thread ends.
    let _ = RELAYS.try_with(|relays| {
        let relays = &mut *relays.borrow_mut();
        let known = relays.iter().position(|(id, _)| *id == runtime.id());
        let index = known.unwrap_or_else(|| {
            let (sender, wakers) = mpsc::unbounded_channel();
            runtime.spawn(relay(wakers));
            relays.retain(|(_, it)| !it.is_closed());
            relays.push((runtime.id(), sender));
            relays.len() - 1
        });
        if let Some(waker) = unsent.take_if(|_| is_task) {
            unsent = relays[index].1.send(waker).err().map(|refused| refused.0);
        }
    });
    if let Some(waker) = unsent {
        waker.wake();
    }
}

async fn relay(mut wakers: UnboundedReceiver<Waker>) {
    let vtable = std::future::poll_fn(|context| Poll::Ready(context.waker().vtable())).await;
    TASK_VTABLE.get_or_init(|| vtable);
    let mut batch = Vec::new();
    while wakers.recv_many(&mut batch, WAKERS_PER_BATCH).await > 0 {
        batch.drain(..).for_each(Waker::wake);
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

    use parking_lot::Mutex;

    use super::*;

    type Slots = Arc<Mutex<Vec<TaskWaker>>>;

    /// Waits for one wake-up.
    async fn woken(slots: Slots) {
        let mut is_registered = false;
        std::future::poll_fn(|context| {
            if std::mem::replace(&mut is_registered, true) {
                return Poll::Ready(());
            }
            slots.lock().push(TaskWaker::new(context.waker()));
            Poll::Pending
        })
        .await;
    }

    async fn start_tasks(count: usize, done: &Arc<AtomicUsize>) -> Vec<TaskWaker> {
        let slots = Slots::default();
        for _ in 0..count {
            let (slots, done) = (Arc::clone(&slots), Arc::clone(done));
            tokio::spawn(async move {
                woken(slots).await;
                done.fetch_add(1, Relaxed);
            });
        }
        while slots.lock().len() < count {
            tokio::task::yield_now().await;
        }
        std::mem::take(&mut slots.lock())
    }

    fn wake_from_another_thread(wakers: Vec<TaskWaker>) {
        let waking = thread::spawn(|| wakers.into_iter().for_each(TaskWaker::wake));
        waking.join().unwrap();
    }

    async fn run_a_first_relay() {
        wake_from_another_thread(start_tasks(1, &Arc::default()).await);
        while TASK_VTABLE.get().is_none() {
            tokio::task::yield_now().await;
        }
    }

    #[tokio::test]
    async fn a_busy_runtime_runs_the_woken_tasks_in_turn_with_its_own() {
        const TASKS: usize = 1_000;
        run_a_first_relay().await;
        let (done, polls) = (Arc::default(), Arc::new(AtomicUsize::new(0)));
        let wakers = start_tasks(TASKS, &done).await;
        let mut busy = tokio::task::JoinSet::new();
        for _ in 0..100 {
            let (done, polls) = (Arc::clone(&done), Arc::clone(&polls));
            busy.spawn(async move {
                while done.load(Relaxed) < TASKS {
                    polls.fetch_add(1, Relaxed);
                    tokio::task::yield_now().await;
                }
            });
        }
        wake_from_another_thread(wakers);
        busy.join_all().await;
        assert!(polls.load(Relaxed) < TASKS, "{polls:?} other polls");
    }

    #[tokio::test]
    async fn an_executor_that_blocks_the_runtime_is_woken_directly() {
        run_a_first_relay().await;
        let slots = Slots::default();
        let mut waiting = Box::pin(woken(Arc::clone(&slots)));
        futures::executor::block_on(std::future::poll_fn(|context| {
            let polled = waiting.as_mut().poll(context);
            wake_from_another_thread(std::mem::take(&mut slots.lock()));
            polled
        }));
    }

    #[tokio::test]
    async fn a_relay_ends_with_the_waking_thread() {
        run_a_first_relay().await;
        while Handle::current().metrics().num_alive_tasks() > 0 {
            tokio::task::yield_now().await;
        }
        assert_eq!(Handle::current().metrics().global_queue_depth(), 0);
    }
}
