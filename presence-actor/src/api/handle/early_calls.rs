//! The caller's side of a call before the node is ready, which waits in the `ready_gate`.
//!
//! Another thread starts such a call, so it gets copies of its arguments. Each command does that in a
//! function that is not generic, which keeps it out of the code and the futures of a ready node's calls.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt as _;
use futures::future::{BoxFuture, maybe_done};
use headcount_cluster::platform::executor;
use tokio::runtime::Handle;
use tokio::sync::oneshot;

use super::{Access, ClusterPresence, Shared};
use crate::types::args::{Arg, Args};
use crate::types::error::{Error, Result};

#[doc(hidden)] // for the features that are built on a handle
#[allow(clippy::missing_errors_doc)] // `TryAgain::NotReady`
impl ClusterPresence {
    /// Returns a handle with the same owner whose calls wait neither until the node is ready, nor for peers
    /// that fall behind. It is for headcount's own calls, which expect an incomplete replica.
    #[must_use]
    pub fn before_ready(&self) -> Self {
        Self {
            waits_for_ready: false,
            ..self.clone()
        }
    }

    /// Whether a call must now go through [`when_ready`](Self::when_ready).
    #[inline]
    pub fn is_early(&self) -> bool {
        self.waits_for_ready && self.shared().holds_calls()
    }

    /// See [`Shared::when_ready`]. `call` gets a clone of this handle.
    #[cold]
    pub fn when_ready<T: Send + 'static, F: Future<Output = Result<T>> + Send + 'static>(
        &self,
        access: Access,
        call: impl FnOnce(Self) -> F,
    ) -> BoxFuture<'static, Result<T>> {
        self.shared().when_ready(access, call(self.clone()).boxed())
    }

    /// Holds a message if writes wait, and then returns the result of its `publish`.
    #[inline]
    pub(crate) fn hold_message(&self, topic: &[u8], payload: &[u8]) -> Option<Result<usize>> {
        if !self.is_early() {
            return None;
        }
        self.shared().hold_message(topic, payload)
    }
}

impl Shared {
    /// Gives `call` its first poll once the node is ready, in the order of the first polls of the results.
    /// If the result is dropped before that, the call has no effect.
    ///
    /// # Errors
    /// Those of the call, and [`NotReady`](crate::TryAgain::NotReady) after `home_wait`.
    pub fn when_ready<T: Send + 'static>(
        self: &Arc<Self>,
        access: Access,
        call: BoxFuture<'static, Result<T>>,
    ) -> BoxFuture<'static, Result<T>> {
        let shared = Arc::clone(self);
        Box::pin(async move {
            // The call's timers must not belong to the node's runtime, which may stop first.
            let runtime = executor::with_runtime(async { Handle::current() }).await;
            let (sender, mut started) = oneshot::channel();
            let start = Box::new(move || {
                let _runtime = runtime.enter();
                let mut call = Box::pin(maybe_done(call));
                executor::poll_once(&mut call);
                drop(sender.send(call));
            });
            let ticket = shared.start_when_ready(access, start);
            let home_wait = shared.read(|state, _| state.limits().home_wait);
            let call = match executor::timeout(home_wait, &mut started).await {
                Ok(call) => call,
                Err(_) if ticket.is_some_and(|it| it.withdraw()) => return Err(shared.not_ready()),
                Err(_) => started.await,
            };
            let mut call = call.map_err(|_| Error::Closed)?;
            call.as_mut().await;
            call.as_mut().take_output().expect("the call is done")
        })
    }

    /// Waits until the node is ready, for a call that later ones may overtake.
    ///
    /// # Errors
    /// [`NotReady`](crate::TryAgain::NotReady) after `home_wait`.
    pub async fn wait_for_ready(self: &Arc<Self>) -> Result<()> {
        if self.holds_calls() {
            let nothing = std::future::ready(Ok(())).boxed();
            self.when_ready(Access::Read, nothing).await?;
        }
        Ok(())
    }
}

/// Makes the enclosing command wait if the node is not ready. It names the function of [`waiting`] that
/// does so, with copies of the arguments.
macro_rules! wait_if_early {
    ($presence:expr, $name:ident($($arg:expr),*)) => {
        if $presence.handle().is_early() {
            let call = $crate::api::handle::early_calls::waiting::$name($presence.handle(), $($arg),*);
            return call.await;
        }
    };
}
pub(crate) use wait_if_early;

#[cold]
pub(crate) fn copy(arg: &impl Arg) -> Bytes {
    Bytes::copy_from_slice(&arg.arg_bytes())
}

#[cold]
pub(crate) fn copy_all(args: &impl Args) -> Vec<Bytes> {
    args.with(|all| all.iter().map(|it| Bytes::copy_from_slice(it)).collect())
}

#[cold]
pub(crate) fn copy_pairs(pairs: &[(impl Arg, impl Arg)]) -> Vec<(Bytes, Bytes)> {
    let copies = pairs
        .iter()
        .map(|(field, value)| (copy(field), copy(value)));
    copies.collect()
}

/// The commands of the same names, each of which first waits until the node is ready.
pub(crate) mod waiting {
    use super::{Access, Arc, BoxFuture, Bytes, ClusterPresence, Duration, Result};
    use crate::api::presence::Presence as _;
    use crate::api::track::{
        CountUpdates, PresenceCount, PresenceDiffs, PresencePage, Presences, Present, Tracked,
        Tracking as _,
    };
    use crate::api::watch::{Watch, Watching as _};
    use crate::format::atomic::AtomicCommand;
    use crate::protocol::atomic::Executed;
    use crate::types::reply::Ttl;
    use crate::types::values::Values;

    /// After `=>`, a parameter has the expression that the command takes.
    macro_rules! commands {
        ($access:ident: $($name:ident($($arg:ident: $type:ty $(=> $lent:expr)?),*) -> $reply:ty;)*) => {$(
            #[cold]
            pub(crate) fn $name(
                presence: &ClusterPresence,
                $($arg: $type),*
            ) -> BoxFuture<'static, Result<$reply>> {
                presence.when_ready(Access::$access, async move |presence| {
                    $($(let $arg = $lent;)?)*
                    presence.$name($($arg),*).await
                })
            }
        )*};
    }

    commands! { Read:
        channels(pattern: Option<String> => pattern.as_deref()) -> Vec<Bytes>;
        exists(keys: Vec<Bytes>) -> usize;
        ttl(key: Bytes) -> Ttl;
        get(key: Bytes) -> Option<Bytes>;
        smembers(key: Bytes) -> Values;
        sismember(key: Bytes, member: Bytes) -> bool;
        scard(key: Bytes) -> usize;
        sinter(keys: Vec<Bytes>) -> Vec<Bytes>;
        hget(key: Bytes, field: Bytes) -> Option<Bytes>;
        hgetall(key: Bytes) -> Vec<(Bytes, Bytes)>;
        hexists(key: Bytes, field: Bytes) -> bool;
        hlen(key: Bytes) -> usize;
        llen(key: Bytes) -> usize;
        lrange(key: Bytes, start: i64, stop: i64) -> Vec<Bytes>;
        // A worker's pop must delay neither messages nor a leave.
        brpop(keys: Vec<Bytes>, timeout: Duration) -> Option<(Bytes, Bytes)>;
        blpop(keys: Vec<Bytes>, timeout: Duration) -> Option<(Bytes, Bytes)>;
        watch(key: Bytes) -> Watch;
        watch_prefix(prefix: Bytes) -> Watch;
        presences(topic: Bytes) -> Presences;
        shared_presences(topic: Bytes) -> Arc<Presences>;
        watch_presences(topic: Bytes) -> PresenceDiffs;
        presence_count(topic: Bytes) -> PresenceCount;
        presences_of(topic: Bytes, key: Bytes) -> Vec<Present>;
        presence_page(topic: Bytes, after: Option<Bytes> => after.as_deref(), size: usize) -> PresencePage;
        topics_of(key: Bytes) -> Vec<Bytes>;
        presence_counts(prefix: Bytes) -> Vec<PresenceCount>;
        watch_presence_counts(prefix: Bytes) -> CountUpdates;
    }

    commands! { Write:
        set(key: Bytes, value: Bytes) -> ();
        setex(key: Bytes, value: Bytes, seconds: i64) -> ();
        expire(key: Bytes, seconds: i64) -> bool;
        persist(key: Bytes) -> bool;
        del(keys: Vec<Bytes>) -> usize;
        sadd(key: Bytes, members: Vec<Bytes>) -> usize;
        srem(key: Bytes, members: Vec<Bytes>) -> usize;
        hset(key: Bytes, field: Bytes, value: Bytes) -> bool;
        hset_multiple(key: Bytes, pairs: Vec<(Bytes, Bytes)> => &pairs) -> usize;
        hincrby(key: Bytes, field: Bytes, by: i64) -> i64;
        hincrbyex(key: Bytes, field: Bytes, by: i64, seconds: i64) -> i64;
        hdel(key: Bytes, fields: Vec<Bytes>) -> usize;
        incrby(key: Bytes, by: i64) -> i64;
        incrby_expire_nx(key: Bytes, by: i64, seconds: i64) -> i64;
        rpush(key: Bytes, values: Vec<Bytes>) -> usize;
        lpush(key: Bytes, values: Vec<Bytes>) -> usize;
        track(topic: Bytes, key: Bytes, meta: Bytes) -> Tracked;
        execute_on_leader(command: AtomicCommand) -> Executed;
    }
}
