//! Deadlock detection: actors that wait for each other's replies.
//!
//! When an actor's call is slow, its host publishes an ephemeral edge from the caller to the callee.
//! A caller that handles no message meanwhile follows those edges in its replica. If they lead back to
//! it, the call at their end waits in its own mailbox. The calls still end only at their timeouts.

use std::collections::{BTreeMap, VecDeque};
use std::convert::Infallible;
use std::sync::Weak;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures::FutureExt as _;
use futures::future::{self, Either};
use headcount_cluster::platform::executor::sleep;
use headcount_presence::types::reserved_keys::WAITS_PREFIX;
use tokio::time::Instant;

use super::router::ActorRouter;
use crate::actors::instance::cell::ActorCell;
use crate::services::NodeServices;

/// How long a call lasts before it is slow, and then the interval between searches.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// A search ends after this many actors.
const MAX_VISITED: usize = 1000;

const LOG_INTERVAL: Duration = Duration::from_secs(10);

impl ActorRouter {
    /// Returns a future to poll beside a call to an actor. It does nothing unless an actor makes the call.
    pub(in crate::actors) fn watch_for_deadlock(
        &self,
        id: &str,
    ) -> impl Future<Output = Infallible> + Send + Unpin + use<> {
        let Some(caller) = self.caller.clone() else {
            return Either::Left(future::pending());
        };
        // There must be time for two searches, because the other calls may begin later.
        let interval = CHECK_INTERVAL.min(self.timeout / 4);
        Either::Right(watch(caller, format!("{}:{id}", self.kind.name), interval).boxed())
    }
}

async fn watch(caller: Weak<ActorCell>, target: String, interval: Duration) -> Infallible {
    sleep(interval).await;
    let Some(caller) = caller.upgrade() else {
        future::pending::<Infallible>().await
    };
    let (services, name) = (
        &caller.kind.services,
        format!("{}:{}", caller.kind.name, caller.id),
    );
    let session = services.store.session();
    // Without the edge, a deadlock is only not logged.
    drop(session.sadd([WAITS_PREFIX, &name].concat(), &target));
    loop {
        sleep(interval).await;
        if caller.is_waiting.load(Ordering::Relaxed)
            && let Some(path) = find_path(services, &target, &name)
        {
            report(services, &name, &path);
            future::pending::<Infallible>().await;
        }
    }
}

/// Returns the actors on a shortest way along the edges, with both ends.
fn find_path(services: &NodeServices, from: &str, to: &str) -> Option<Vec<String>> {
    let mut predecessors = BTreeMap::from([(from.to_owned(), None)]);
    let mut queue = VecDeque::from([from.to_owned()]);
    while let Some(actor) = queue
        .pop_front()
        .filter(|_| predecessors.len() <= MAX_VISITED)
    {
        if actor == to {
            let mut path: Vec<_> =
                std::iter::successors(Some(actor), |it| predecessors[it].clone()).collect();
            path.reverse();
            return Some(path);
        }
        for next in services
            .store
            .smembers([WAITS_PREFIX, &actor].concat())
            .unwrap_or_default()
        {
            let next = String::from_utf8_lossy(&next).into_owned();
            predecessors.entry(next.clone()).or_insert_with(|| {
                queue.push_back(next);
                Some(actor.clone())
            });
        }
    }
    None
}

fn report(services: &NodeServices, caller: &str, path: &[String]) {
    let mut logged_at = services.deadlock_logged_at.lock();
    if logged_at.is_none_or(|at| at.elapsed() >= LOG_INTERVAL) {
        *logged_at = Some(Instant::now());
        let callees: Vec<_> = path.iter().map(|it| format!("{it:?}")).collect();
        tracing::warn!(node = %services.me, "actors are in a deadlock: {caller:?} waits for {}, so their calls fail at \
            the timeout. Do not call another actor in `ctx.wait` or an `AtomicResponse` if it may call back. This is \
            logged at most once in {LOG_INTERVAL:?}", callees.join(", which waits for "));
    }
}
