//! Asynchronous calls from synchronous code.
//!
//! A [`Call`] is polled by its owner instead of being spawned. It therefore never holds a result
//! that dropping it would lose, such as a popped element, and a simulated pause stops it.

use std::fmt;

use futures::FutureExt as _;
use futures::future::BoxFuture;
use headcount_cluster::platform::executor;
use parking_lot::Mutex;

/// A call that a game loop starts in one tick and polls in later ones. Create it with
/// [`call!`](crate::call!).
///
/// It begins at its first [`poll`](Self::poll) and may advance only then, so poll it in every tick.
/// Dropping it [cancels it](crate::Presence#dropping-a-future).
///
/// A call that is no longer polled delays no other call. It keeps only its own result, such as a seat
/// or a popped element; a lock that it does not claim within 500 ms is passed on. A dropped call
/// leaves the queue of its lock or pool, but a login may already have ended the account's earlier
/// session. On a cluster node that is ready, a roster's `track` and a channel's `publish` finish at their
/// first poll.
/// Methods that are not `async`, such as a guard's `set_meta`, never wait and need no call.
///
/// All handles, receivers and calls are `Send` and `Sync`, except an actor's `Here`.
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
#[must_use = "a call does nothing unless you `poll` or `detach` it"]
pub struct Call<T>(
    /// The mutex is never locked. It makes the type `Sync`.
    Mutex<Option<BoxFuture<'static, T>>>,
);

impl<T> Call<T> {
    /// Wraps a future.
    ///
    /// Any future that borrows nothing will do, such as `socket.join("lobby")` or an `async move`
    /// block.
    pub fn new(future: impl Future<Output = T> + Send + 'static) -> Self {
        Self(Mutex::new(Some(future.boxed())))
    }

    /// Advances the call without waiting. Returns its result once, and `None` before and after.
    #[must_use = "the result is returned only once"]
    pub fn poll(&mut self) -> Option<T> {
        let future = self.0.get_mut();
        executor::poll_once(future.as_mut()?).inspect(|_| *future = None)
    }
}

impl<T: 'static, E: fmt::Display + 'static> Call<Result<T, E>> {
    /// Starts the call now, and lets it finish in the background. Its value is dropped, and its
    /// error is logged.
    ///
    /// Outside tokio, the futures of all detached calls and request handlers share one thread, so
    /// they must not block.
    pub fn detach(self) {
        let Some(future) = self.0.into_inner() else {
            return;
        };
        let mut logging = future.map(|result| {
            if let Err(error) = result {
                tracing::warn!("a detached call has failed: {error}");
            }
        });
        if executor::poll_once(&mut logging).is_none() {
            executor::spawn_handler(logging);
        }
    }
}

impl<T> fmt::Debug for Call<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Call").finish_non_exhaustive()
    }
}

/// Turns an asynchronous method call on a handle into a [`Call`].
///
/// The call outlives the statement, so it gets a clone of the handle, and a copy of each argument
/// that is written as `&x` or `Some(&x)`. Other arguments are moved.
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
    (args $method:tt [$($done:tt)*] Some($arg:literal) $(, $($rest:tt)*)?) => {
        $crate::__call!(args $method [$($done)* Some($arg),] $($($rest)*)?)
    };
    (args $method:tt [$($done:tt)*] Some(&$arg:expr) $(, $($rest:tt)*)?) => {{
        let arg = $arg.to_owned();
        $crate::__call!(args $method [$($done)* Some(&arg),] $($($rest)*)?)
    }};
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
