//! The value of a lock, and which of several values holds it after a partition.
//!
//! A value is its holder's term, a unique token and the node. A node that has proceeded without a
//! majority appends the time of that. Of concurrent values, the one that has gone longest without
//! proceeding holds the lock, so all replicas agree without a further write.

use std::sync::Arc;

use bytes::Bytes;
use futures::StreamExt as _;
use headcount_cluster::platform::executor::sleep;
use headcount_cluster::primitives::backoff::RETRY_BACKOFF;
use tokio::sync::watch;

use crate::lease::{LeaseTerm, Leases};
use crate::store::View;

/// How many locks are written again concurrently.
const MAX_CONCURRENT_WRITES: usize = 500;

pub(super) fn new_value(leases: &Leases, term: &LeaseTerm) -> String {
    let (token, node) = (leases.unique_token(), leases.me.as_str());
    match leases.store.proceeded_at() {
        Some(at) => format!("{} {token} {node} {}", term.name, at.0),
        None => format!("{} {token} {node}", term.name),
    }
}

/// The holder's value in the local replica.
pub(super) fn current(view: View<'_>, key: &str) -> Option<Bytes> {
    let latest = view.get(key.as_bytes()).ok()??;
    let concurrent = view.conflicting_values(key.as_bytes(), None).into_iter();
    let first = concurrent.min_by_key(|value| (proceeded_at(value), value.clone()));
    Some(first.unwrap_or(latest))
}

/// The holder's term in a value.
pub(super) fn term_of(value: &[u8]) -> &str {
    field(value, 0).unwrap_or_default()
}

fn proceeded_at(value: &[u8]) -> Option<u64> {
    field(value, 3)?.parse().ok()
}

fn field(value: &[u8], index: usize) -> Option<&str> {
    str::from_utf8(value).ok()?.split(' ').nth(index)
}

/// Replaces a value, together with all that have lost to it. Retries while the value holds its lock.
pub(super) async fn replace(leases: &Leases, key: &str, value: &str, new: Option<&[u8]>) {
    let store = &leases.store;
    let mut backoff = RETRY_BACKOFF;
    let expected = |view: View<'_>| {
        current(view, key).filter(|it| it == value)?;
        view.get(key.as_bytes()).ok()?
    };
    while let Some(old) = store.read(expected) {
        if store.compare_and_set(key, Some(&old), new).await == Ok(true) {
            return;
        }
        sleep(backoff.next_span()).await;
    }
}

/// From its first lock on, a node writes its locks again whenever another has gone missing.
pub(super) fn start_reassertions(leases: &Arc<Leases>) {
    leases.has_used_locks.call_once(|| {
        let (shared, due) = (Arc::clone(leases), leases.reassertions());
        leases.node_thread.spawn(async move || {
            shared
                .leaving
                .run_until_cancelled(reassert_locks(&shared, due))
                .await;
        });
    });
}

async fn reassert_locks(leases: &Leases, mut due: watch::Receiver<()>) {
    while due.changed().await.is_ok() {
        let held = leases.locks.lock().clone();
        let reassert = async |(value, key): (String, String)| {
            replace(leases, &key, &value, Some(value.as_bytes())).await;
        };
        let held = futures::stream::iter(held);
        (held.for_each_concurrent(MAX_CONCURRENT_WRITES, reassert)).await;
    }
}
