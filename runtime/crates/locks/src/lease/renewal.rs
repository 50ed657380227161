//! Node leases. A lease is a string key that its holder keeps renewing with an atomic command.
//!
//! The holder treats its lease as valid for a fixed duration, measured from when it *sent* the
//! renewal. Another node revokes the lease only after it has *observed* the key's value stay
//! unchanged for that duration, and it uses `compare_and_set` on that value. The holder therefore
//! stops using the lease before it is revoked, regardless of clock offsets.
//!
//! The holder measures durations by both the monotonic and the wall clock, because the monotonic
//! clock stops while the machine is suspended.
//!
//! The lease of a node that has exited is revoked at once. A refused connection is no evidence of that.
//!
//! A generation that starts without most voters may lack the last renewals, so the observation starts
//! again there.
//!
//! A *term* is a period during which a node holds its lease without interruption. Invariant: an
//! expired term never becomes valid again. Instead, the node starts a new term and claims its
//! actors again.
//!
//! Each renewal is a write to every node, so a node ends a term that nothing has used for a while.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Once};
use std::time::Duration;

use bytes::Bytes;
use futures::future::join_all;
use headcount_cluster::platform::executor::{sleep, sleep_until, timeout_at};
use headcount_cluster::{Origin, WallClock, WallMs};
use headcount_presence::Error;
use headcount_presence::types::reserved_keys::{LEASE_PREFIX, TERMS_KEY};
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::Leases;
use super::observation::Observation;
use crate::store::Store;

const RETRY_INTERVAL: Duration = Duration::from_millis(100);

/// How long a lease is kept after its last use.
const IDLE_TIMEOUT: Duration = Duration::from_secs(10);

/// The search for lost leases reads this many segments, of up to 32 keys, at each interval.
const SEGMENTS_PER_SCAN: usize = 100;
const SCAN_INTERVAL: Duration = Duration::from_secs(2);

const RENEW_INTERVAL: Duration = Duration::from_millis(250);

/// How much longer than `detection_time` a lease lasts. When the leader fails silently, renewals stall
/// for `detection_time` and an election.
const ELECTION_MARGIN: Duration = Duration::from_secs(1);

/// The length of the origin at the start of a term's name, in hexadecimal digits.
const ORIGIN_DIGITS: usize = 16;

/// What determines when a node's lease expires.
pub struct LeaseTiming {
    pub detection_time: Duration,
    /// The machine's own clock. Cluster time does not show a suspension.
    pub clock: Arc<dyn WallClock>,
}

pub(super) struct LeaseState {
    duration: Duration,
    clock: Arc<dyn WallClock>,
    current: Mutex<Option<Arc<LeaseTerm>>>,
    /// Whether the term was asked for since the last renewal. It changes under the lock of `current`.
    is_wanted: AtomicBool,
    /// Notified when it is asked for and there is none.
    wanted: Notify,
    acquired: Notify,
    /// The terms in the data file from which this process has started.
    stored_terms: BTreeSet<String>,
    /// Notified when a member may have exited.
    members_changed: Notify,
    started: Once,
    closed: CancellationToken,
}

/// A period during which a node has held its lease without interruption.
#[derive(Debug)]
pub struct LeaseTerm {
    /// Begins with the origin of its node.
    pub name: String,
    clock: Arc<dyn WallClock>,
    /// `None` once the term has ended.
    deadline: Mutex<Option<Deadline>>,
}

/// Why renewals have stopped.
enum TermEnd {
    Lost,
    Unused,
}

/// Ends a term also if the node's thread panics. That closes the node's port, so peers revoke the
/// lease while other threads of this process are still running.
struct EndOnDrop(Arc<LeaseTerm>);

impl Drop for EndOnDrop {
    fn drop(&mut self) {
        self.0.end();
    }
}

/// A point in time by both clocks. It has passed as soon as either clock says so.
#[derive(Debug, Clone, Copy)]
struct Deadline {
    monotonic: Instant,
    wall: WallMs,
}

impl Deadline {
    /// At least the milliseconds since an earlier one, by either clock.
    fn ms_since(self, earlier: Self) -> u64 {
        let monotonic = (self.monotonic - earlier.monotonic).as_millis() as u64;
        monotonic.max(self.wall.0.saturating_sub(earlier.wall.0)) + 1
    }
}

impl LeaseTerm {
    pub fn is_valid(&self) -> bool {
        self.update(|deadline| deadline)
    }

    /// Extends the term unless it has expired. Returns whether it was extended.
    fn extend(&self, to: Deadline) -> bool {
        self.update(|_| to)
    }

    /// Ends the term if it has expired, so that setting the clock back cannot revive it. Otherwise
    /// replaces its deadline, and returns `true`.
    fn update(&self, change: impl FnOnce(Deadline) -> Deadline) -> bool {
        let mut deadline = self.deadline.lock();
        *deadline = deadline
            .filter(|at| Instant::now() < at.monotonic && self.clock.now() < at.wall)
            .map(change);
        deadline.is_some()
    }

    fn end(&self) {
        *self.deadline.lock() = None;
    }
}

impl LeaseState {
    pub(super) fn new(timing: LeaseTiming, store: &Store) -> Self {
        Self {
            duration: timing.detection_time + ELECTION_MARGIN,
            stored_terms: terms(store).into_iter().collect(),
            clock: timing.clock,
            current: Mutex::new(None),
            is_wanted: AtomicBool::new(false),
            wanted: Notify::new(),
            acquired: Notify::new(),
            members_changed: Notify::new(),
            started: Once::new(),
            closed: CancellationToken::new(),
        }
    }

    /// The deadline that a renewal earns if it is sent now.
    fn deadline_from_now(&self) -> Deadline {
        Deadline {
            monotonic: Instant::now() + self.duration,
            wall: self.clock.now().plus_ms(self.duration.as_millis() as u64),
        }
    }

    /// Ends the term if nothing has used it since `used_at`, and that is long ago. Returns whether it did.
    fn end_if_unused(&self, term: &Arc<LeaseTerm>, used_at: &mut Instant) -> bool {
        /// Those of `current` and of the task that renews it.
        const OWN_REFERENCES: usize = 2;

        let mut current = self.current.lock();
        if self.is_wanted.swap(false, Ordering::Relaxed) || Arc::strong_count(term) > OWN_REFERENCES
        {
            *used_at = Instant::now();
        }
        let is_unused = used_at.elapsed() >= IDLE_TIMEOUT;
        if is_unused {
            term.end();
            *current = None;
        }
        is_unused
    }

    pub(super) fn close(&self) -> Option<Arc<LeaseTerm>> {
        self.closed.cancel();
        self.current.lock().take().inspect(|term| term.end())
    }
}

impl Leases {
    /// Returns the current term if it is valid, and otherwise starts acquiring the lease. The term lasts
    /// while it is referenced or asked for.
    pub fn term(self: &Arc<Self>) -> Option<Arc<LeaseTerm>> {
        self.state.started.call_once(|| {
            let leases = Arc::clone(self);
            self.node_thread.spawn(async move || {
                if leases.wait_until_ready().await {
                    let tasks = futures::future::join3(
                        leases.maintain_lease(),
                        leases.relist_lost_leases(),
                        leases.revoke_stale_leases(),
                    );
                    leases.state.closed.run_until_cancelled(tasks).await;
                }
            });
        });
        let current = self.state.current.lock();
        self.state.is_wanted.store(true, Ordering::Relaxed);
        let term = current.clone().filter(|term| term.is_valid());
        if term.is_none() {
            self.state.wanted.notify_one();
        }
        term
    }

    /// Waits until this node has a valid term. Fails once it is leaving.
    pub(crate) async fn wait_for_term(self: &Arc<Self>) -> Result<Arc<LeaseTerm>, Error> {
        let waiting = async {
            loop {
                let acquired = self.state.acquired.notified();
                if let Some(term) = self.term() {
                    return term;
                }
                acquired.await;
            }
        };
        let term = self.leaving.run_until_cancelled(waiting).await;
        term.ok_or(Error::Closed)
    }

    /// Whether the term's lease exists in the local replica, and its holder has not exited. A takeover
    /// then need not wait for the revocation.
    pub fn is_lease_visible(&self, term: &str) -> bool {
        let exists = self.store.exists(lease_key(term)) == Ok(1);
        // A renewal on one side of a partition survives a revocation on the other, so list the term
        // again.
        if exists {
            self.relist(term);
        }
        exists && !self.has_holder_exited(term, None)
    }

    /// Whether a term has ended. Unless its holder has exited, this asks the leader, because a new lease
    /// may not have replicated here yet.
    pub async fn has_term_ended(&self, term: &str) -> Result<bool, Error> {
        Ok(!self.is_lease_visible(term)
            && (self.has_holder_exited(term, None)
                || (self.store)
                    .compare_and_set(lease_key(term), None, None)
                    .await?))
    }

    /// Looks for leases of exited nodes without waiting for the next poll.
    pub fn handle_member_change(&self) {
        self.state.members_changed.notify_one();
    }

    /// Ends the term, which is named after this node's former incarnation.
    pub fn handle_reincarnation(&self) {
        if let Some(term) = &*self.state.current.lock() {
            term.end();
        }
    }

    /// Ends this node's term and deletes its lease, so that other nodes need not wait for it to expire.
    pub async fn release_lease(&self) {
        let Some(term) = self.state.close() else {
            return;
        };
        self.delete_lease(&term.name).await;
    }

    /// Deletes the lease of a term that has ended. If that fails, the lease expires.
    async fn delete_lease(&self, term: &str) {
        // Retry, because a renewal may be in flight.
        while self.revoke_lease(term, self.lease_value(term)).await == Ok(false) {
            sleep(RETRY_INTERVAL / 10).await;
        }
    }

    async fn maintain_lease(&self) {
        loop {
            let Some((term, deadline)) = self.acquire_lease().await else {
                sleep(RENEW_INTERVAL).await;
                continue;
            };
            *self.state.current.lock() = Some(Arc::clone(&term));
            self.state.acquired.notify_waiters();
            let term = EndOnDrop(term);
            match self.renew(&term.0, deadline).await {
                // A leaving node has ended the term itself.
                _ if self.state.closed.is_cancelled() => return,
                TermEnd::Lost => {
                    tracing::warn!(node = %self.me, "this node could not renew its lease within {:?}: it was paused, \
                        suspended or partitioned, or its clock was set ahead. Its locks are released, and its actors \
                        are suspended or fail over to other nodes", self.state.duration);
                }
                TermEnd::Unused => {
                    self.delete_lease(&term.0.name).await;
                    while !self.state.is_wanted.load(Ordering::Relaxed) {
                        self.state.wanted.notified().await;
                    }
                }
            }
        }
    }

    async fn acquire_lease(&self) -> Option<(Arc<LeaseTerm>, Deadline)> {
        let origin = self.origin();
        let name = self.token_of(origin);
        let deadline = self.state.deadline_from_now();
        self.store.sadd(TERMS_KEY, &name).ok()?;
        let acquired = self.store.set_nx(lease_key(&name), self.encode_lease(0));
        (acquired.await == Ok(true) && self.origin() == origin).then(|| {
            let term = LeaseTerm {
                name,
                clock: Arc::clone(&self.state.clock),
                deadline: Mutex::new(Some(deadline)),
            };
            (Arc::new(term), deadline)
        })
    }

    /// Renews the lease until the term expires, is revoked, or is no longer used.
    async fn renew(&self, term: &Arc<LeaseTerm>, mut deadline: Deadline) -> TermEnd {
        let (mut age_ms, mut attempted) = (0, deadline);
        let mut used_at = Instant::now();
        loop {
            let due = deadline.monotonic + RENEW_INTERVAL - self.state.duration;
            tokio::select! {
                biased;
                () = sleep_until(due) => {}
                () = self.store.wait_for_next_poll() => {}
            }
            let Some(old) = self
                .lease_value(&term.name)
                .filter(|_| term.is_valid() && self.is_lease_visible(&term.name))
            else {
                return TermEnd::Lost;
            };
            if Instant::now() < due {
                continue;
            }
            if self.state.end_if_unused(term, &mut used_at) {
                return TermEnd::Unused;
            }
            let next = self.state.deadline_from_now();
            age_ms += next.ms_since(std::mem::replace(&mut attempted, next));
            let (key, new) = (lease_key(&term.name), self.encode_lease(age_ms));
            let renewal = (self.store).compare_and_set(key, Some(&old), Some(new.as_bytes()));
            if timeout_at(deadline.monotonic, renewal).await == Ok(Ok(true)) && term.extend(next) {
                deadline = next;
            } else {
                sleep(RETRY_INTERVAL).await;
            }
        }
    }

    /// Builds a lease value. It includes the duration, because nodes may have different settings.
    fn encode_lease(&self, age_ms: u64) -> String {
        format!(
            "{} {age_ms} {}",
            self.state.duration.as_millis() + 1,
            self.me.as_str()
        )
    }

    fn origin(&self) -> Origin {
        self.store.origin()
    }

    /// Whether the process that held a term has certainly ended. No peer may have seen the end of this
    /// node's predecessor, as after a power loss, but this process has its name and its directory.
    fn has_holder_exited(&self, term: &str, value: Option<&[u8]>) -> bool {
        parse_origin(term).is_some_and(|origin| self.store.read(|view| view.has_exited(origin)))
            || self.state.stored_terms.contains(term)
                && value.and_then(parse_holder) == Some(self.me.as_str())
    }

    async fn revoke_stale_leases(&self) {
        let mut seen: BTreeMap<String, Observation> = BTreeMap::new();
        let mut lost_writes_at = None;
        loop {
            let mut before = std::mem::take(&mut seen);
            let latest = self.store.lost_writes_at();
            if std::mem::replace(&mut lost_writes_at, latest) != latest {
                before.clear();
            }
            for term in terms(&self.store) {
                let observation = Observation::new(self.lease_value(&term), before.remove(&term));
                seen.insert(term, observation);
            }
            let stale = seen.iter().filter(|(term, it)| {
                it.has_expired(self.state.duration)
                    || self.has_holder_exited(term, it.value.as_deref())
            });
            join_all(stale.map(|(term, it)| self.revoke_lease(term, it.value.clone()))).await;
            tokio::select! {
                biased;
                () = self.state.members_changed.notified() => {}
                () = self.store.wait_for_next_poll() => {}
            }
        }
    }

    /// Scans the keys slowly for leases whose terms are not listed, which nothing else would revoke.
    /// A partition can undo a revocation, and an acquisition can take effect after one.
    async fn relist_lost_leases(&self) {
        let mut cursor = 0;
        loop {
            sleep(SCAN_INTERVAL).await;
            let mut terms = Vec::new();
            for _ in 0..SEGMENTS_PER_SCAN {
                let visit = |key: &[u8]| {
                    if let Some(term) = key.strip_prefix(LEASE_PREFIX.as_bytes()) {
                        terms.push(String::from_utf8_lossy(term).into_owned());
                    }
                };
                cursor = self.store.read(|view| view.scan_stored_keys(cursor, visit));
                if cursor == 0 {
                    break;
                }
            }
            for term in terms {
                self.relist(&term);
            }
        }
    }

    fn relist(&self, term: &str) {
        if self.store.sismember(TERMS_KEY, term) == Ok(false) {
            drop(self.store.sadd(TERMS_KEY, term));
        }
    }

    /// Revokes a lease if it still has this value.
    async fn revoke_lease(&self, term: &str, value: Option<Bytes>) -> Result<bool, Error> {
        let has_ended = self
            .store
            .compare_and_set(lease_key(term), value.as_deref(), None)
            .await?;
        if has_ended {
            self.store.srem(TERMS_KEY, term)?;
        }
        Ok(has_ended)
    }

    fn lease_value(&self, term: &str) -> Option<Bytes> {
        self.store.get(lease_key(term)).ok()?
    }
}

fn terms(store: &Store) -> Vec<String> {
    let terms = store.smembers(TERMS_KEY).unwrap_or_default();
    let terms = terms.iter().map(|term| String::from_utf8_lossy(term));
    terms.map(String::from).collect()
}

fn lease_key(term: &str) -> String {
    [LEASE_PREFIX, term].concat()
}

/// The origin of the node that holds a term.
pub fn parse_origin(term: &str) -> Option<Origin> {
    let digits = term.get(..ORIGIN_DIGITS)?;
    u64::from_str_radix(digits, 16).ok().map(Origin)
}

fn parse_holder(value: &[u8]) -> Option<&str> {
    str::from_utf8(value).ok()?.splitn(3, ' ').nth(2)
}
