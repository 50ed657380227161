//! Timers and tasks for code that any executor may poll.
//!
//! Inside a tokio runtime these functions use that runtime, so simulations and paused clocks keep
//! control of time. Elsewhere they use a background thread, which starts at its first use.
//!
//! That thread belongs to the process and not to a node: handles outlive their node, a tokio timer
//! panics once its runtime has stopped, and `LocalPresence` has no node.

use std::pin::pin;
use std::sync::LazyLock;
use std::sync::mpsc::TryRecvError;
use std::time::Duration;

use futures::{FutureExt as _, Stream, StreamExt as _};
use tokio::runtime::{Builder, EnterGuard, Handle};
use tokio::task::JoinHandle;
use tokio::time::{Instant, Sleep, Timeout};

static BACKGROUND: LazyLock<Handle> = LazyLock::new(|| start_thread("headcount-tasks"));

/// Runs users' code, which must not be able to block the timers.
static HANDLERS: LazyLock<Handle> = LazyLock::new(|| start_thread("headcount-calls"));

/// Waits for a duration.
pub fn sleep(duration: Duration) -> Sleep {
    let _runtime = ensure_runtime();
    tokio::time::sleep(duration)
}

/// Waits until a deadline.
pub fn sleep_until(deadline: Instant) -> Sleep {
    let _runtime = ensure_runtime();
    tokio::time::sleep_until(deadline)
}

/// Limits a future to a duration.
pub fn timeout<F: Future>(duration: Duration, future: F) -> Timeout<F> {
    let _runtime = ensure_runtime();
    tokio::time::timeout(duration, future)
}

/// Limits a future to a deadline.
pub fn timeout_at<F: Future>(deadline: Instant, future: F) -> Timeout<F> {
    let _runtime = ensure_runtime();
    tokio::time::timeout_at(deadline, future)
}

/// Starts a task that never blocks.
pub fn spawn<T: Send + 'static>(task: impl Future<Output = T> + Send + 'static) -> JoinHandle<T> {
    let _runtime = ensure_runtime();
    // With a box, tokio's task code is compiled once for each output instead of for each future.
    tokio::spawn(task.boxed())
}

/// Starts a task that executes users' code.
pub fn spawn_handler(task: impl Future<Output = ()> + Send + 'static) {
    callers_runtime()
        .unwrap_or_else(|| HANDLERS.clone())
        .spawn(task.boxed());
}

/// Like [`spawn_handler`], but outside tokio the task gets a thread, which it may block.
pub fn spawn_blocking_handler(task: impl Future<Output = ()> + Send + 'static) {
    if let Some(runtime) = callers_runtime() {
        return drop(runtime.spawn(task.boxed()));
    }
    let thread = std::thread::Builder::new().name("headcount-serve".to_owned());
    if let Err(error) = thread.spawn(|| futures::executor::block_on(task)) {
        tracing::error!("cannot start a thread for a handler, so its requests will fail: {error}");
    }
}

/// Provides a runtime to a future that opens sockets, or uses tokio through another crate.
pub async fn with_runtime<F: Future>(future: F) -> F::Output {
    poll_entered(future, ensure_runtime).await
}

/// Puts a future's timers and tasks on the background thread even inside another runtime, so that
/// they outlive that runtime.
pub async fn with_background<F: Future>(future: F) -> F::Output {
    poll_entered(future, || Some(BACKGROUND.enter())).await
}

/// Blocks the thread until a future completes. Panics in asynchronous code on tokio.
#[track_caller]
pub fn block_on<F: Future>(future: F) -> F::Output {
    BACKGROUND.block_on(future)
}

/// Polls a future once. The budget of a surrounding tokio task cannot hide a result that is ready.
pub fn poll_once<F: Future>(future: F) -> Option<F::Output> {
    tokio::task::unconstrained(future).now_or_never()
}

/// Takes a stream's next item if it is ready.
pub fn try_recv<S: Stream + Unpin>(stream: &mut S) -> Result<S::Item, TryRecvError> {
    let next = poll_once(stream.next()).ok_or(TryRecvError::Empty)?;
    next.ok_or(TryRecvError::Disconnected)
}

async fn poll_entered<F: Future>(
    future: F,
    enter: fn() -> Option<EnterGuard<'static>>,
) -> F::Output {
    let mut future = pin!(future);
    std::future::poll_fn(|context| {
        let _runtime = enter();
        future.as_mut().poll(context)
    })
    .await
}

fn callers_runtime() -> Option<Handle> {
    let background = LazyLock::get(&BACKGROUND).map(Handle::id);
    Handle::try_current()
        .ok()
        .filter(|it| Some(it.id()) != background)
}

fn ensure_runtime() -> Option<EnterGuard<'static>> {
    Handle::try_current().is_err().then(|| BACKGROUND.enter())
}

fn start_thread(name: &str) -> Handle {
    let runtime = Builder::new_current_thread().enable_all().build();
    let started = runtime.and_then(|runtime| {
        let handle = runtime.handle().clone();
        let thread = std::thread::Builder::new().name(name.to_owned());
        thread.spawn(move || runtime.block_on(std::future::pending::<()>()))?;
        Ok(handle)
    });
    started.expect("headcount cannot start a thread; raise the limits on threads and open files")
}
