//! Node leases. A lease is a string key that its holder renews twice a second with an atomic
//! command.
//!
//! The holder treats its lease as valid for a fixed duration, measured from when it *sent* the
//! renewal. Another node revokes the lease only after it has *observed* the key's value stay
//! unchanged for that duration, and it uses `compare_and_set` on that value. The holder therefore
//! stops using the lease before it is revoked, regardless of clock offsets.
//!
//! A *term* is a period during which a node holds its lease without interruption. Invariant: an
//! expired term never becomes valid again. Instead, the node starts a new term and claims its
//! actors again.

use std::collections::BTreeMap;
use std::sync::{Arc, Once};
use std::time::Duration;

use bytes::Bytes;
use futures::future::join_all;
use headcount_presence::{Error, Presence as _};
use parking_lot::Mutex;
use tokio::time::{Instant, sleep, sleep_until, timeout_at};
use tokio_util::sync::CancellationToken;

use super::{NodeServices, expect_ready};

/// The key of the set of all terms, so that stale terms are cleaned up even if no claim refers to
/// them.
const TERMS_KEY: &str = "headcount:leases:1";

const RENEW_INTERVAL: Duration = Duration::from_millis(500);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// How much longer than `detection_time` a lease lasts. When any node crashes, renewals may stall
/// for `detection_time` plus two seconds.
const LEASE_MARGIN: Duration = Duration::from_secs(3);

pub(crate) struct LeaseState {
    duration: Duration,
    current: Mutex<Option<Arc<LeaseTerm>>>,
    started: Once,
    closed: CancellationToken,
}

/// A period during which a node has held its lease without interruption.
#[derive(Debug)]
pub(crate) struct LeaseTerm {
    pub(crate) name: String,
    expires_at: Mutex<Option<Instant>>,
}

impl LeaseTerm {
    pub(crate) fn is_valid(&self) -> bool {
        self.expires_at
            .lock()
            .is_some_and(|expires_at| Instant::now() < expires_at)
    }

    /// Extends the term unless it has expired. Returns whether it was extended.
    fn extend(&self, to: Instant) -> bool {
        let mut expires_at = self.expires_at.lock();
        *expires_at = expires_at
            .filter(|expires_at| Instant::now() < *expires_at)
            .map(|_| to);
        expires_at.is_some()
    }

    fn end(&self) {
        *self.expires_at.lock() = None;
    }
}

impl LeaseState {
    pub(super) fn new(detection_time: Duration) -> Self {
        let (current, closed) = (Mutex::new(None), CancellationToken::new());
        Self {
            duration: detection_time + LEASE_MARGIN,
            current,
            started: Once::new(),
            closed,
        }
    }

    pub(super) fn close(&self) -> Option<Arc<LeaseTerm>> {
        self.closed.cancel();
        self.current.lock().take().inspect(|term| term.end())
    }
}

impl NodeServices {
    /// Returns the current term, if it is valid. The first call starts acquiring the lease.
    pub(crate) fn term(self: &Arc<Self>) -> Option<Arc<LeaseTerm>> {
        self.leases.started.call_once(|| {
            let services = Arc::clone(self);
            self.threads.node.spawn(async move || {
                if services.wait_until_ready().await {
                    let both = futures::future::join(
                        services.maintain_lease(),
                        services.revoke_stale_leases(),
                    );
                    services.leases.closed.run_until_cancelled(both).await;
                }
            });
        });
        self.leases
            .current
            .lock()
            .clone()
            .filter(|term| term.is_valid())
    }

    /// Whether the term's lease exists in the local replica.
    pub(crate) fn is_lease_visible(&self, term: &str) -> bool {
        let exists = expect_ready(self.presence.exists(lease_key(term))) == Ok(1);
        // A renewal on one side of a partition survives a revocation on the other, so list the term
        // again.
        if exists && expect_ready(self.presence.sismember(TERMS_KEY, term)) == Ok(false) {
            drop(expect_ready(self.presence.sadd(TERMS_KEY, term)));
        }
        exists
    }

    /// Whether a term has ended. Asks the lease's home node, because a new lease may not have
    /// replicated here yet.
    pub(crate) async fn has_term_ended(&self, term: &str) -> Result<bool, Error> {
        Ok(!self.is_lease_visible(term)
            && self
                .presence
                .compare_and_set(lease_key(term), None, None)
                .await?)
    }

    pub(super) async fn release_lease(&self) {
        let Some(term) = self.leases.close() else {
            return;
        };
        // Writes made under the lease must reach the next holders first.
        self.presence.shared().wait_for_replication().await;
        // Retry, because a renewal may be in flight.
        while self
            .revoke_lease(&term.name, self.lease_value(&term.name))
            .await
            == Ok(false)
        {
            sleep(POLL_INTERVAL / 10).await;
        }
    }

    async fn maintain_lease(&self) {
        loop {
            let (name, sent_at) = (self.unique_token(), Instant::now());
            let is_listed = expect_ready(self.presence.sadd(TERMS_KEY, &name)).is_ok();
            if is_listed
                && self
                    .presence
                    .set_nx(lease_key(&name), self.encode_lease(0))
                    .await
                    == Ok(true)
            {
                let term = Arc::new(LeaseTerm {
                    name,
                    expires_at: Mutex::new(Some(sent_at + self.leases.duration)),
                });
                *self.leases.current.lock() = Some(Arc::clone(&term));
                self.renew(&term, sent_at).await;
                term.end();
                tracing::warn!(node = %self.me, "this node could not renew its lease within {:?}: it was paused or \
                    partitioned. Its locks are released, and its actors are suspended or fail over to other \
                    nodes", self.leases.duration);
            } else {
                sleep(RENEW_INTERVAL).await;
            }
        }
    }

    /// Renews the lease until the term expires.
    async fn renew(&self, term: &LeaseTerm, mut renewed: Instant) {
        for count in 1.. {
            sleep_until(renewed + RENEW_INTERVAL).await;
            let Some(old) = self
                .lease_value(&term.name)
                .filter(|_| term.is_valid() && self.is_lease_visible(&term.name))
            else {
                return;
            };
            let (sent_at, new) = (Instant::now(), self.encode_lease(count));
            let renewal = self.presence.compare_and_set(
                lease_key(&term.name),
                Some(&old),
                Some(new.as_bytes()),
            );
            if timeout_at(renewed + self.leases.duration, renewal).await == Ok(Ok(true))
                && term.extend(sent_at + self.leases.duration)
            {
                renewed = sent_at;
            } else {
                sleep(POLL_INTERVAL).await;
            }
        }
    }

    /// Builds a lease value. It includes the duration, because nodes may have different settings.
    fn encode_lease(&self, count: u64) -> String {
        format!(
            "{} {count} {}",
            self.leases.duration.as_millis() + 1,
            self.me.as_str()
        )
    }

    async fn revoke_stale_leases(&self) {
        let mut seen: BTreeMap<String, (Option<Bytes>, Instant)> = BTreeMap::new();
        loop {
            let mut before = std::mem::take(&mut seen);
            for term in &expect_ready(self.presence.smembers(TERMS_KEY)).unwrap_or_default() {
                let term = String::from_utf8_lossy(term).into_owned();
                let value = self.lease_value(&term);
                let same = before.remove(&term).filter(|(old, _)| *old == value);
                seen.insert(term, same.unwrap_or_else(|| (value, Instant::now())));
            }
            let duration = |value: &Option<Bytes>| {
                value
                    .as_deref()
                    .and_then(parse_duration)
                    .unwrap_or(self.leases.duration)
            };
            let stale = seen
                .iter()
                .filter(|(_, (value, since))| since.elapsed() > duration(value));
            join_all(stale.map(|(term, (value, _))| self.revoke_lease(term, value.clone()))).await;
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Revokes a lease if it still has this value.
    async fn revoke_lease(&self, term: &str, value: Option<Bytes>) -> Result<bool, Error> {
        let has_ended = self
            .presence
            .compare_and_set(lease_key(term), value.as_deref(), None)
            .await?;
        if has_ended {
            expect_ready(self.presence.srem(TERMS_KEY, term))?;
        }
        Ok(has_ended)
    }

    fn lease_value(&self, term: &str) -> Option<Bytes> {
        expect_ready(self.presence.get(lease_key(term))).ok()?
    }
}

fn lease_key(term: &str) -> String {
    format!("headcount:lease:1:{term}")
}

fn parse_duration(value: &[u8]) -> Option<Duration> {
    str::from_utf8(value)
        .ok()?
        .split(' ')
        .next()?
        .parse()
        .ok()
        .map(Duration::from_millis)
}
