//! A node's lease: one string that it changes twice a second, at the key's home.
//!
//! The holder trusts a renewal for a fixed time from the moment at which it *asked*. Another node ends the lease only
//! after it has *seen* one value for as long, and by `compare_and_set` from that value. So the holder stops first,
//! whatever the clocks show.
//!
//! Invariant: a term that has lapsed never holds again. The node begins another, and claims its actors anew.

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

/// The set of all terms, so that one that no claim names is ended too.
const TERMS: &str = "headcount:leases:1";

const RENEWAL: Duration = Duration::from_millis(500);
const LOOK: Duration = Duration::from_millis(100);

/// What a lease holds beyond `detection_time`. When any node dies, renewals may wait for that time and two seconds.
const MARGIN: Duration = Duration::from_secs(3);

pub(crate) struct Leases {
    hold: Duration,
    current: Mutex<Option<Arc<Term>>>,
    started: Once,
    closed: CancellationToken,
}

/// A stretch of time in which a node has had its lease without a break.
#[derive(Debug)]
pub(crate) struct Term {
    pub(crate) name: String,
    until: Mutex<Option<Instant>>,
}

impl Term {
    pub(crate) fn holds(&self) -> bool {
        self.until.lock().is_some_and(|until| Instant::now() < until)
    }

    /// Returns whether it still held.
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
    /// The term that holds now. A node has a lease from the first call on.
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

    /// Whether this node's replica has the lease of a term.
    pub(crate) fn sees_lease(&self, term: &str) -> bool {
        let is_there = at_once(self.presence.exists(key(term))) == Ok(1);
        // A renewal on one side of a split outlives the lease's end on the other.
        if is_there && at_once(self.presence.sismember(TERMS, term)) == Ok(false) {
            drop(at_once(self.presence.sadd(TERMS, term)));
        }
        is_there
    }

    /// Whether a term is over. The lease's home decides, because a new lease may not have arrived here.
    pub(crate) async fn has_ended(&self, term: &str) -> Result<bool, Error> {
        Ok(!self.sees_lease(term) && self.presence.compare_and_set(key(term), None, None).await?)
    }

    pub(super) async fn end_lease(&self) {
        let Some(term) = self.leases.close() else { return };
        // What was written under the lease must be with the next holders.
        self.presence.shared().spread().await;
        // A renewal may be on its way.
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
                tracing::warn!(node = %self.me, "this node could not renew its lease within {:?}: it stood still or was cut \
                    off. Its locks are open, and its actors wait or go on elsewhere", self.leases.hold);
            } else {
                sleep(RENEWAL).await;
            }
        }
    }

    /// Renews until the term has lapsed.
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

    /// The value of a lease says how long it holds, because nodes may have different settings.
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

    /// Ends a lease that still has this value.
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
