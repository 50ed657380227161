//! Node leases. A lease is a string key that its holder renews twice a second with an atomic command.
//!
//! The holder trusts a renewal for a fixed duration, measured from when it *sent* the request. Another node revokes the
//! lease only after it has *observed* the same value for that duration, using `compare_and_set` on that value. The
//! holder therefore stops first, regardless of clock offsets.
//!
//! Invariant: an expired term never becomes valid again. The node starts a new term and reclaims its actors.

use std::collections::BTreeMap;
use std::sync::{Arc, Once};
use std::time::Duration;

use bytes::Bytes;
use futures::future::join_all;
use headcount_presence::{Error, Presence as _};
use parking_lot::Mutex;
use tokio::time::{Instant, sleep, sleep_until, timeout_at};
use tokio_util::sync::CancellationToken;

use super::{Site, at_once};

/// The key of the set of all terms, so that stale terms are cleaned up even if no claim refers to them.
const TERMS: &str = "headcount:leases:1";

const RENEWAL: Duration = Duration::from_millis(500);
const LOOK: Duration = Duration::from_millis(100);

/// How much longer than `detection_time` a lease lasts. When any node crashes, renewals may stall for `detection_time`
/// plus two seconds.
const MARGIN: Duration = Duration::from_secs(3);

pub(crate) struct Leases {
    hold: Duration,
    current: Mutex<Option<Arc<Term>>>,
    started: Once,
    closed: CancellationToken,
}

/// A period during which a node has held its lease without interruption.
#[derive(Debug)]
pub(crate) struct Term {
    pub(crate) name: String,
    until: Mutex<Option<Instant>>,
}

impl Term {
    pub(crate) fn holds(&self) -> bool {
        self.until.lock().is_some_and(|until| Instant::now() < until)
    }

    /// Extends the term unless it has expired. Returns whether it was extended.
    fn extend(&self, to: Instant) -> bool {
        let mut until = self.until.lock();
        *until = until.filter(|until| Instant::now() < *until).map(|_| to);
        until.is_some()
    }

    fn end(&self) {
        *self.until.lock() = None;
    }
}

impl Leases {
    pub(super) fn new(detection_time: Duration) -> Self {
        let (current, closed) = (Mutex::new(None), CancellationToken::new());
        Self { hold: detection_time + MARGIN, current, started: Once::new(), closed }
    }

    pub(super) fn close(&self) -> Option<Arc<Term>> {
        self.closed.cancel();
        self.current.lock().take().inspect(|term| term.end())
    }
}

impl Site {
    /// Returns the current term, if it is valid. The first call starts acquiring the lease.
    pub(crate) fn term(self: &Arc<Self>) -> Option<Arc<Term>> {
        self.leases.started.call_once(|| {
            let site = Arc::clone(self);
            self.threads.of_node.spawn(async move || {
                if site.ready().await {
                    let both = futures::future::join(site.keep_lease(), site.end_stale_leases());
                    site.leases.closed.run_until_cancelled(both).await;
                }
            });
        });
        self.leases.current.lock().clone().filter(|term| term.holds())
    }

    /// Whether the term's lease exists in the local replica.
    pub(crate) fn sees_lease(&self, term: &str) -> bool {
        let is_there = at_once(self.presence.exists(key(term))) == Ok(1);
        // A renewal on one side of a partition survives a revocation on the other, so list the term again.
        if is_there && at_once(self.presence.sismember(TERMS, term)) == Ok(false) {
            drop(at_once(self.presence.sadd(TERMS, term)));
        }
        is_there
    }

    /// Whether a term has ended. Asks the lease's home node, because a new lease may not have replicated here yet.
    pub(crate) async fn has_ended(&self, term: &str) -> Result<bool, Error> {
        Ok(!self.sees_lease(term) && self.presence.compare_and_set(key(term), None, None).await?)
    }

    pub(super) async fn end_lease(&self) {
        let Some(term) = self.leases.close() else { return };
        // Writes made under the lease must reach the next holders first.
        self.presence.shared().spread().await;
        // Retry, because a renewal may be in flight.
        while self.end(&term.name, self.value(&term.name)).await == Ok(false) {
            sleep(LOOK / 10).await;
        }
    }

    async fn keep_lease(&self) {
        loop {
            let (name, asked) = (self.token(), Instant::now());
            let is_listed = at_once(self.presence.sadd(TERMS, &name)).is_ok();
            if is_listed && self.presence.set_nx(key(&name), self.renewal(0)).await == Ok(true) {
                let term = Arc::new(Term { name, until: Mutex::new(Some(asked + self.leases.hold)) });
                *self.leases.current.lock() = Some(Arc::clone(&term));
                self.renew(&term, asked).await;
                term.end();
                tracing::warn!(node = %self.me, "this node could not renew its lease within {:?}: it was paused or \
                    partitioned. Its locks are released, and its actors are suspended or fail over to other \
                    nodes", self.leases.hold);
            } else {
                sleep(RENEWAL).await;
            }
        }
    }

    /// Renews the lease until the term expires.
    async fn renew(&self, term: &Term, mut renewed: Instant) {
        for count in 1.. {
            sleep_until(renewed + RENEWAL).await;
            let Some(old) = self.value(&term.name).filter(|_| term.holds() && self.sees_lease(&term.name)) else {
                return;
            };
            let (asked, new) = (Instant::now(), self.renewal(count));
            let renewal = self.presence.compare_and_set(key(&term.name), Some(&old), Some(new.as_bytes()));
            if timeout_at(renewed + self.leases.hold, renewal).await == Ok(Ok(true))
                && term.extend(asked + self.leases.hold)
            {
                renewed = asked;
            } else {
                sleep(LOOK).await;
            }
        }
    }

    /// Builds a lease value. It includes the duration, because nodes may have different settings.
    fn renewal(&self, count: u64) -> String {
        format!("{} {count} {}", self.leases.hold.as_millis() + 1, self.me.as_str())
    }

    async fn end_stale_leases(&self) {
        let mut seen: BTreeMap<String, (Option<Bytes>, Instant)> = BTreeMap::new();
        loop {
            let mut before = std::mem::take(&mut seen);
            for term in &at_once(self.presence.smembers(TERMS)).unwrap_or_default() {
                let term = String::from_utf8_lossy(term).into_owned();
                let value = self.value(&term);
                let same = before.remove(&term).filter(|(old, _)| *old == value);
                seen.insert(term, same.unwrap_or_else(|| (value, Instant::now())));
            }
            let hold = |value: &Option<Bytes>| value.as_deref().and_then(hold_of).unwrap_or(self.leases.hold);
            let stale = seen.iter().filter(|(_, (value, since))| since.elapsed() > hold(value));
            join_all(stale.map(|(term, (value, _))| self.end(term, value.clone()))).await;
            sleep(LOOK).await;
        }
    }

    /// Revokes a lease if it still has this value.
    async fn end(&self, term: &str, value: Option<Bytes>) -> Result<bool, Error> {
        let has_ended = self.presence.compare_and_set(key(term), value.as_deref(), None).await?;
        if has_ended {
            at_once(self.presence.srem(TERMS, term))?;
        }
        Ok(has_ended)
    }

    fn value(&self, term: &str) -> Option<Bytes> {
        at_once(self.presence.get(key(term))).ok()?
    }
}

fn key(term: &str) -> String {
    format!("headcount:lease:1:{term}")
}

fn hold_of(value: &[u8]) -> Option<Duration> {
    str::from_utf8(value).ok()?.split(' ').next()?.parse().ok().map(Duration::from_millis)
}
