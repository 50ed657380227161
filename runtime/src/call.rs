//! Asynchronous calls from synchronous code.
//!
//! A [`Call`] is polled by its owner instead of being spawned. Calls therefore start in program
//! order, cancellation has taken effect when `drop` returns, and a simulated pause stops them.

use std::fmt;

use futures::FutureExt as _;
use futures::future::BoxFuture;
use headcount_cluster::executor;
use parking_lot::Mutex;

/// A call that a game loop starts in one tick and polls in later ones. Create it with
/// [`call!`](crate::call!).
///
/// It advances only when it is polled, so poll it in every tick. Dropping it
/// [cancels it](crate::Presence#dropping-a-future), or drops its result if it has finished.
///
/// ```
/// use headcount::{Node, block_on, call};
///
/// let node = block_on(Node::builder("game-1").listen("127.0.0.1:0").start())?;
/// let mut locking = call!(node.lock("boss"));
/// let lock = loop {
///     if let Some(result) = locking.poll() {
///         break result?;
///     }
///     std::thread::sleep(std::time::Duration::from_millis(16)); // the rest of the tick
/// };
/// assert!(lock.is_held());
/// # block_on(node.leave());
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[must_use = "the call is cancelled when this is dropped"]
pub struct Call<T>(
    /// The mutex is never locked. It makes the type `Sync`.
    Mutex<Progress<T>>,
);

enum Progress<T> {
    Waiting(BoxFuture<'static, T>),
    Finished(Option<T>),
}

impl<T> Call<T> {
    /// Starts a future, which runs until it first has to wait.
    pub fn new(future: impl Future<Output = T> + Send + 'static) -> Self {
        let mut future = future.boxed();
        Self(Mutex::new(match executor::poll_once(&mut future) {
            None => Progress::Waiting(future),
            result => Progress::Finished(result),
        }))
    }

    /// Advances the call without waiting. Returns its result once, and `None` before and after.
    #[must_use = "the result is returned only once"]
    pub fn poll(&mut self) -> Option<T> {
        let progress = self.0.get_mut();
        match progress {
            Progress::Waiting(future) => {
                executor::poll_once(future).inspect(|_| *progress = Progress::Finished(None))
            }
            Progress::Finished(result) => result.take(),
        }
    }
}

impl<T> fmt::Debug for Call<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Call").finish_non_exhaustive()
    }
}

/// Starts an asynchronous method of a handle, and returns a [`Call`].
///
/// The call outlives the statement, so it gets a clone of the handle, and a copy of each argument
/// that is written with `&`. Other arguments are moved.
///
/// ```
/// use headcount::{LocalPresence, Presence, call};
///
/// let presence = LocalPresence::new();
/// let player = String::from("alice");
/// let mut seating = call!(presence.set_nx(format!("seat:{}", 7), &player));
/// let mut ticket = call!(presence.atomic().incr("ticket"));
/// assert_eq!(seating.poll(), Some(Ok(true)));
/// assert_eq!(ticket.poll(), Some(Ok(1)));
/// ```
#[macro_export]
macro_rules! call {
    ($first:tt $($rest:tt)+) => {
        $crate::__call!(handle [$first] $($rest)+)
    };
}

/// Splits a method call into its handle and its arguments, and evaluates each before the call.
#[doc(hidden)]
#[macro_export]
macro_rules! __call {
    (handle [$($handle:tt)+] . $method:ident $(::<$($type:ty),+>)? ($($args:tt)*)) => {{
        let handle = $($handle)+.clone();
        $crate::__call!(args [handle.$method $(::<$($type),+>)?] [] $($args)*)
    }};
    (handle [$($handle:tt)+] $next:tt $($rest:tt)*) => {
        $crate::__call!(handle [$($handle)+ $next] $($rest)*)
    };
    (handle $all:tt) => {
        compile_error!("expected a method call without `.await` or `?`, as in `call!(node.lock(\"boss\"))`")
    };
    (args $method:tt [$($done:tt)*] &$arg:expr $(, $($rest:tt)*)?) => {{
        let arg = $arg.to_owned();
        $crate::__call!(args $method [$($done)* &arg,] $($($rest)*)?)
    }};
    (args $method:tt [$($done:tt)*] $arg:expr $(, $($rest:tt)*)?) => {{
        let arg = $arg;
        $crate::__call!(args $method [$($done)* arg,] $($($rest)*)?)
    }};
    (args [$($method:tt)+] [$($done:tt)*]) => {
        $crate::Call::new(async move { $($method)+($($done)*).await })
    };
}

/// Blocks the thread until a future completes. Use it before and after a game loop, and [`Call`]
/// inside it.
///
/// ```
/// use headcount::{Node, block_on};
///
/// let node = block_on(Node::builder("game-1").listen("127.0.0.1:0").start())?;
/// block_on(node.ready())?;
/// // The game loop runs here.
/// block_on(node.leave());
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
///
/// # Panics
/// In asynchronous code on tokio, including a simulation, where it could deadlock. Use `.await`
/// there.
#[track_caller]
pub fn block_on<F: Future>(future: F) -> F::Output {
    executor::block_on(future)
}
