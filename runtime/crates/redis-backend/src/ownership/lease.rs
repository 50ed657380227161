//! Lease management: acquisition, renewal, sweeping of failed nodes' entries, and recovery after
//! losing the lease.
//!
//! Each node holds a lease for its origin (its name and incarnation), and renews it with periodic
//! *heartbeats*. A lease expires if it is not renewed in time, as measured by Redis's clock. The
//! first node to notice atomically marks the lease's origin as ended. From then on, writes for that
//! origin are rejected, and the live nodes *sweep* it: they remove its entries in batches. Each
//! entry is removed exactly once, however many nodes sweep.
//!
//! A node sweeps only after its own heartbeats have succeeded for a full lease duration, and it
//! sweeps only leases that had already expired when it last renewed its own. After an outage, all
//! live nodes therefore renew before any node sweeps.
//!
//! If a node's lease was ended, or Redis may have reverted to older data, the node acquires a new
//! lease under a new origin and restores its entries. Entries that others removed or overwrote in
//! the meantime are not restored. Work that takes many script calls, such as a large sweep or
//! restore, pauses whenever a heartbeat is due.
//!
//! A Redis that is full refuses only the restore, so leases and removals continue and can free it.

use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use headcount_cluster::WallMs;
use headcount_cluster::platform::executor;
use headcount_presence::Error;
use headcount_presence::types::reserved_keys::FAILOVER_TOPIC;
use redis::Value;
use tokio::sync::mpsc;
use tokio::time::Instant;

use super::ended_sessions::{EndedSessions, REMOVAL_BUDGET};
use super::owned_cache::{OwnedCache, session_suffix};
use crate::backend::{Backend, LEASE_EXPIRED, LeaseRequest};
use crate::connections::reply;
use crate::error::{RedisFault, backend_error};

// A script blocks Redis, so each of these is sized to take it at most about 10 ms.

/// How many entries one script audits.
const ENTRIES_PER_AUDIT: usize = 500;

/// How many entries one script restores.
const ENTRIES_PER_RESTORE: usize = 125;

/// The timeout for leaving, as a multiple of the command timeout.
const LEAVE_TIMEOUT_FACTOR: u32 = 5;

/// The delay before a retry.
const RETRY_DELAY: Duration = Duration::from_millis(100);

/// The value that an audit returns for a lost entry, in place of its key's expiry time.
const AUDIT_LOST: i64 = -2;

type Requests = mpsc::UnboundedReceiver<LeaseRequest>;

/// Whether this node holds its lease.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum RedisLeaseState {
    Held { origin: String },
    Lost { reason: String },
}

impl RedisLeaseState {
    pub(crate) fn is_held(&self) -> bool {
        matches!(self, Self::Held { .. })
    }
}

/// The outcome of a heartbeat.
#[derive(Debug, Clone)]
pub(crate) struct Heartbeat {
    pub(crate) started_at: Instant,
    /// The number of its connection.
    pub(crate) generation: u64,
    /// The start of the current run of heartbeats that were all answered in time.
    pub(crate) healthy_since: Option<Instant>,
    pub(crate) lease: Result<Lease, RedisFault>,
}

/// A lease, and the epoch of the data in which it is held.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Lease {
    pub(crate) origin: String,
    pub(crate) epoch: String,
}

/// Maintains a backend's lease.
#[derive(Debug)]
pub(crate) struct LeaseManager {
    lease: Duration,
    origin: String,
    /// The origin of a pending lease request. Retries reuse it, because the lease may have been
    /// granted without the reply arriving, in which case the node's name is already bound to it.
    pending_origin: Option<String>,
    /// The last known epoch of Redis's data. `heartbeat_seq` is the sequence number of the latest
    /// heartbeat.
    epoch: String,
    heartbeat_seq: i64,
    /// The number of the latest connection on which a renewal was attempted, whether or not it
    /// succeeded.
    tried_generation: u64,
    /// When the lease was last renewed, by the local clock and by Redis's clock in milliseconds.
    renewed: Option<(Instant, i64)>,
    /// The start of the current run of heartbeats that were all answered in time.
    healthy_since: Option<Instant>,
    /// Whether the current renewal failure has been logged.
    is_failure_logged: bool,
    /// Whether entries were restored since subscribers last got a gap for that.
    is_gap_due: bool,
    ended_sessions: EndedSessions,
}

/// The reply to a heartbeat.
struct Renewal {
    is_alive: bool,
    seq: i64,
    now_ms: i64,
    epoch: String,
    lost: Vec<(Bytes, Bytes)>,
    deadlines: Vec<(Bytes, Bytes)>,
}

impl LeaseManager {
    fn new(lease: Duration) -> Self {
        Self {
            lease,
            origin: new_origin(),
            pending_origin: None,
            epoch: String::new(),
            heartbeat_seq: 0,
            tried_generation: 0,
            renewed: None,
            healthy_since: None,
            is_failure_logged: false,
            is_gap_due: false,
            ended_sessions: EndedSessions::default(),
        }
    }

    /// Acquires the initial lease.
    pub(crate) async fn start(backend: &Arc<Backend>, lease: Duration) -> Result<Self, Error> {
        let retry_until = Instant::now() + backend.timeouts.startup;
        let mut manager = Self::new(lease);
        let (mut first_expiry, mut was_lost) = (None, false);
        loop {
            let expiry = match manager.acquire(backend, &manager.origin).await {
                Ok(None) => break,
                Ok(Some(expiry)) => expiry,
                // The lease may have been granted, in which case a retry with the same origin
                // succeeds.
                Err(RedisFault::Disconnected(_)) if !was_lost => {
                    was_lost = true;
                    continue;
                }
                // For example, Redis is still loading its data.
                Err(fault) if fault.is_retryable() && Instant::now() < retry_until => {
                    executor::sleep(RETRY_DELAY).await;
                    continue;
                }
                Err(fault) => return Err(backend.error(fault)),
            };
            // If the expiry time changes, a live process is renewing the lease. Otherwise it
            // belongs to a crashed predecessor and will expire.
            if *first_expiry.get_or_insert_with(|| expiry.clone()) != expiry {
                return Err(backend.error(RedisFault::NameInUse(name_in_use_message(backend))));
            }
            executor::sleep(lease / 10).await;
        }
        backend.owned_cache.lock().switch_origin(&manager.origin);
        // Renew once, because nothing may be written before the server's epoch is known.
        (manager.renew(backend).await).map_err(|fault| backend.error(fault))?;
        manager.mark_held(backend);
        Ok(manager)
    }

    /// Requests the lease. If another process holds it, returns its expiry time.
    async fn acquire(&self, backend: &Backend, origin: &str) -> Result<Option<String>, RedisFault> {
        let call = backend
            .meta_script(&backend.scripts.acquire)
            .arg(&backend.name)
            .arg(origin)
            .arg(self.lease_ms());
        let call = call.arg(backend.owned_cache.lock().origins().join(" "));
        let response = reply::array(backend.run(&call).await?)?;
        match response.as_slice() {
            [Value::Int(1), ended] => {
                backend.rosters.set_predecessor(reply::text(ended.clone())?);
                Ok(None)
            }
            [_, expiry] => Ok(Some(format!("{expiry:?}"))),
            _ => Err(RedisFault::UnexpectedReply(
                "in response to a lease request".into(),
            )),
        }
    }

    /// Maintains the lease until the backend is dropped.
    pub(crate) async fn run(mut self, backend: Weak<Backend>, mut requests: Requests) {
        loop {
            let started_at = Instant::now();
            let (is_held, reconnected) = {
                let Some(backend) = backend.upgrade() else {
                    return;
                };
                // If maintenance uses up the whole interval, nothing else reads the channel.
                self.take_requests(&backend, None, &mut requests);
                (
                    self.heartbeat(&backend, started_at).await,
                    backend.link.wait_for_reconnect(self.tried_generation),
                )
            };
            let delay = if is_held {
                self.heartbeat_interval()
            } else {
                self.heartbeat_interval().min(RETRY_DELAY)
            };
            let until = started_at + delay;
            if !(self.remove_entries(&backend, until, reconnected, &mut requests)).await {
                return;
            }
        }
    }

    /// Removes the entries of ended sessions and failed nodes until the next heartbeat is due or
    /// requested. Their scripts alternate, because calls wait for the former. Returns false if the
    /// backend has been dropped.
    async fn remove_entries(
        &mut self,
        backend: &Weak<Backend>,
        until: Instant,
        reconnected: impl Future<Output = ()>,
        requests: &mut Requests,
    ) -> bool {
        tokio::pin!(reconnected);
        let mut is_sweeping = true;
        let mut has_work = true;
        loop {
            let first = tokio::select! {
                biased;
                // A new connection may lead to a different Redis server.
                () = &mut reconnected => return true,
                Some(request) = requests.recv() => Some(request),
                () = std::future::ready(()), if has_work => None,
                () = executor::sleep_until(until) => return true,
            };
            let Some(backend) = backend.upgrade() else {
                return false;
            };
            if self.take_requests(&backend, first, requests) {
                return true;
            }
            let removed = async {
                (self.ended_sessions.release_batch(&backend, &self.origin)).await?;
                is_sweeping = is_sweeping && self.sweep_batch(&backend).await?;
                if is_sweeping {
                    backend.rosters.wake_maintenance();
                }
                Ok::<_, RedisFault>(())
            };
            match removed.await {
                Ok(()) => has_work = is_sweeping || !self.ended_sessions.is_empty(),
                // This has taken a timeout, or there will be a new connection.
                Err(fault) if fault.is_unanswered() => return true,
                Err(fault) => {
                    tracing::debug!(?fault, "removing entries is deferred to the next heartbeat");
                    self.ended_sessions.handle_fault(&fault);
                    has_work = false;
                }
            }
            // Only now, so that slow heartbeats cannot prevent all removals.
            if Instant::now() >= until {
                return true;
            }
        }
    }

    /// Takes all sessions that have ended so far, so that they share scripts and are never restored.
    /// Returns whether a heartbeat was requested.
    fn take_requests(
        &mut self,
        backend: &Backend,
        first: Option<LeaseRequest>,
        requests: &mut Requests,
    ) -> bool {
        let queued = (0..requests.len()).map_while(|_| requests.try_recv().ok());
        let mut is_heartbeat_requested = false;
        for request in first.into_iter().chain(queued) {
            match request {
                LeaseRequest::Heartbeat => is_heartbeat_requested = true,
                LeaseRequest::EndSession(session, removal) => {
                    self.ended_sessions.push(backend, session, removal);
                }
            }
        }
        is_heartbeat_requested
    }

    fn heartbeat_interval(&self) -> Duration {
        self.lease / 3
    }

    /// Renews the lease, and brings Redis and the cache into agreement. Returns whether all owned
    /// entries are stored under the lease; restoring them can take several heartbeats.
    async fn heartbeat(&mut self, backend: &Arc<Backend>, started_at: Instant) -> bool {
        let next = started_at + self.heartbeat_interval();
        let restored = match self.renew(backend).await {
            Ok(()) => self.restore_entries(backend, next).await,
            Err(fault) => Err(fault),
        };
        self.log_renewal(backend, restored.as_ref().err());
        match restored {
            Ok(true) => {}
            Ok(false) => return false,
            // The lease was renewed, and sweeping can make room.
            Err(fault) if fault.has_code("OOM") => return false,
            Err(_) => {
                self.healthy_since = None;
                return false;
            }
        }
        self.mark_held(backend);
        self.announce_gap(backend).await;
        if let Err(fault) = self.audit(backend).await {
            tracing::debug!(?fault, "the audit is deferred to the next heartbeat");
        }
        true
    }

    /// Logs a renewal failure, as a warning only the first time, and logs the recovery.
    fn log_renewal(&mut self, backend: &Backend, fault: Option<&RedisFault>) {
        let was_logged = std::mem::replace(&mut self.is_failure_logged, fault.is_some());
        match fault.cloned().map(|fault| backend.error(fault)) {
            None if was_logged => tracing::info!(
                name = backend.name,
                "renewal of this node's lease has resumed"
            ),
            None => {}
            Some(error) if was_logged => tracing::debug!(%error, "the lease could not be renewed"),
            Some(error) => tracing::warn!(
                name = backend.name,
                "the lease of this node could not be renewed; retrying at the next heartbeat: \
                 {error}"
            ),
        }
    }

    /// Renews the lease or acquires a new one, and reports the outcome.
    async fn renew(&mut self, backend: &Backend) -> Result<(), RedisFault> {
        let started_at = Instant::now();
        let renewed = self.try_renew(backend, started_at).await;
        backend.heartbeat.send_replace(Some(Heartbeat {
            started_at,
            generation: self.tried_generation,
            healthy_since: self.healthy_since.filter(|_| renewed.is_ok()),
            lease: renewed.clone().map(|()| Lease {
                origin: self.origin.clone(),
                epoch: self.epoch.clone(),
            }),
        }));
        renewed
    }

    async fn try_renew(
        &mut self,
        backend: &Backend,
        started_at: Instant,
    ) -> Result<(), RedisFault> {
        let connection = backend
            .link
            .connection(started_at + backend.timeouts.command)
            .await?;
        let generation = connection.generation;
        self.tried_generation = generation;
        let call = backend
            .meta_script(&backend.scripts.renew)
            .arg(&self.origin)
            .arg(self.lease_ms());
        let max_seq = backend.owned_cache.lock().max_seq().max(self.heartbeat_seq);
        let call = call
            .arg(self.heartbeat_seq.to_string())
            .arg(max_seq.to_string())
            .arg(format!("{} {}", self.epoch, new_origin()));
        let renewal = match backend
            .run_on(connection, &call)
            .await
            .and_then(Renewal::parse)
        {
            Ok(renewal) => renewal,
            Err(fault) => {
                backend
                    .lease_check
                    .send_modify(|check| check.failure = Some((generation, fault.clone())));
                return Err(fault);
            }
        };
        self.update_health(started_at, &renewal);
        (backend.clock).record(WallMs(renewal.now_ms.unsigned_abs()), started_at);
        *backend.lease_expiry.lock() = Some(started_at + self.lease);
        self.heartbeat_seq = renewal.seq;
        let is_new_epoch = !self.epoch.is_empty() && self.epoch != renewal.epoch;
        self.epoch.clone_from(&renewal.epoch);
        if renewal.is_alive {
            renewal.apply(&mut backend.owned_cache.lock())?;
        } else if backend.lease_state.borrow().is_held() {
            // A later heartbeat keeps the reason for which the last attempt to acquire one failed.
            mark_lost(backend, LEASE_EXPIRED.into());
        }
        (backend.lease_check).send_modify(|it| (it.verified, it.failure) = (generation, None));
        if !renewal.is_alive {
            self.reacquire(backend, is_new_epoch).await?;
        }
        Ok(())
    }

    /// Lets owned writes proceed, once all entries are stored under the lease.
    fn mark_held(&self, backend: &Backend) {
        let held = RedisLeaseState::Held {
            origin: self.origin.clone(),
        };
        let is_regained = backend.lease_state.send_if_modified(|state| {
            let changed = *state != held;
            *state = held;
            changed
        });
        if is_regained && backend.owned_cache.lock().origins().len() > 1 {
            tracing::info!(
                name = backend.name,
                "this node has restored its ephemeral entries"
            );
        }
    }

    /// Gives all subscribers a gap after a restore. What they
    /// have loaded may lack those entries, and no message reports them.
    async fn announce_gap(&mut self, backend: &Backend) {
        if self.is_gap_due {
            let mut notice = redis::cmd("PUBLISH");
            notice.arg(backend.prefixed(FAILOVER_TOPIC)).arg("restored");
            let sent = backend.publishing_link().query(&notice).await;
            self.is_gap_due = sent.is_err();
        }
    }

    /// Records whether this heartbeat was answered in time and Redis's clock advanced in step with
    /// the local one. After a clock jump or a failover to another machine, live nodes' leases can
    /// look expired until they are renewed.
    fn update_health(&mut self, started_at: Instant, renewal: &Renewal) {
        let renewed = self.renewed.replace((started_at, renewal.now_ms));
        let drift = renewed.map_or(Duration::ZERO, |(then, then_ms)| {
            let elapsed_ms = i64::try_from((started_at - then).as_millis()).unwrap_or(i64::MAX);
            Duration::from_millis((renewal.now_ms - then_ms).abs_diff(elapsed_ms))
        });
        if renewal.is_alive
            && started_at.elapsed() < self.heartbeat_interval()
            && drift < self.heartbeat_interval()
        {
            self.healthy_since.get_or_insert(started_at);
        } else {
            self.healthy_since = None;
        }
    }

    /// Acquires a lease under a new origin.
    async fn reacquire(&mut self, backend: &Backend, is_new_epoch: bool) -> Result<(), RedisFault> {
        // Log the loss only on the first attempt. Later attempts log why the lease was not granted.
        if self.pending_origin.is_none() {
            let why = if is_new_epoch {
                "Redis was restarted, lost data, or came back with older data"
            } else {
                "this node did not renew it in time, because this process, Redis or the network \
                 between them stalled, or Redis lost its record"
            };
            tracing::warn!(
                name = backend.name,
                "the lease of this node was lost: {why}; this node is acquiring a new one and \
                 rewriting its ephemeral entries"
            );
        }
        let origin = self.pending_origin.get_or_insert_with(new_origin).clone();
        // Record the origin first, so that leaving ends it even if the reply is lost.
        backend.owned_cache.lock().switch_origin(&origin);
        if self.acquire(backend, &origin).await?.is_some() {
            let why = name_in_use_message(backend);
            mark_lost(backend, why.clone());
            return Err(RedisFault::NameInUse(why));
        }
        self.pending_origin = None;
        self.origin = origin;
        Ok(())
    }

    /// Restores stale entries in batches. Returns whether it finished.
    async fn restore_entries(
        &mut self,
        backend: &Backend,
        next: Instant,
    ) -> Result<bool, RedisFault> {
        let mut after = None;
        loop {
            let (batch, origins) = {
                let cache = backend.owned_cache.lock();
                (
                    cache.stale_batch(after.as_ref(), ENTRIES_PER_RESTORE),
                    cache.origins().join(" "),
                )
            };
            let Some(last) = batch.last() else {
                return Ok(true);
            };
            if after.is_some() && Instant::now() >= next {
                return Ok(false);
            }
            after = Some(last.owned_key.clone());
            let mut call = backend
                .meta_script(&backend.scripts.reassert)
                .arg(origins)
                .arg(&self.origin);
            for item in &batch {
                let (entry_key, session) = &item.owned_key;
                call = call
                    .arg(session_suffix(*session))
                    .arg(entry_key.encode())
                    .arg(&item.share);
                call = call.arg(item.seq.to_string());
                let until = item.expiry.and_then(|deadline| deadline.at);
                call = call.arg(until.map_or_default(|at| at.to_string()));
                call = call.arg(item.expiry.map_or(0, |deadline| deadline.seq).to_string());
            }
            self.is_gap_due = true;
            let refused = reply::value_pairs(backend.run(&call).await?)?;
            let mut cache = backend.owned_cache.lock();
            let mut conflicts = Vec::new();
            for item in &batch {
                cache.mark_restored(item);
            }
            for (index, why) in refused {
                let Some(item) = batch.get(reply::count(index)?) else {
                    continue;
                };
                cache.forget(&item.owned_key, item.seq);
                if let Some(why) = reply::bulk(why)?.filter(|why| !why.is_empty()) {
                    conflicts.push((&item.owned_key.0.key, why));
                }
            }
            if let Some((key, why)) = conflicts.first() {
                tracing::warn!(
                    entries = conflicts.len(),
                    ?key,
                    ?why,
                    "some ephemeral entries of this node were not restored, because their keys \
                     now hold something else; it no longer owns them (the first is shown)"
                );
            }
        }
    }

    /// Checks that a batch of cached entries still exists in Redis.
    async fn audit(&self, backend: &Backend) -> Result<(), RedisFault> {
        let owned_keys = backend.owned_cache.lock().next_audit(ENTRIES_PER_AUDIT);
        if owned_keys.is_empty() {
            return Ok(());
        }
        let mut call = backend
            .meta_script(&backend.scripts.audit)
            .owner(&self.origin)
            .arg(&self.epoch);
        for ((entry_key, session), _) in &owned_keys {
            call = call
                .arg(format!("{}{}", self.origin, session_suffix(*session)))
                .arg(entry_key.encode());
        }
        let mut response = reply::array(backend.run(&call).await?)?.into_iter();
        let now = response.next().map_or(Ok(0), reply::integer)?;
        let mut cache = backend.owned_cache.lock();
        for ((owned_key, seq), response) in owned_keys.iter().zip(response) {
            let response = reply::integer(response)?;
            if response == AUDIT_LOST {
                cache.forget(owned_key, *seq);
            } else {
                cache.confirm(owned_key);
                cache.record_expiry(&owned_key.0.key, reply::expiry(Value::Int(response), now)?);
            }
        }
        Ok(())
    }

    /// Removes some entries of failed nodes, if this node has been healthy long enough to judge
    /// them. Returns whether more may remain.
    async fn sweep_batch(&self, backend: &Backend) -> Result<bool, RedisFault> {
        let is_healthy = (self.healthy_since).is_some_and(|since| since.elapsed() >= self.lease);
        let may_sweep = is_healthy && backend.rosters.is_converted.load(Ordering::Relaxed);
        let Some((_, renewed_ms)) = self.renewed.filter(|_| may_sweep) else {
            return Ok(false);
        };
        let call = backend
            .meta_script(&backend.scripts.sweep)
            .arg(REMOVAL_BUDGET.to_string());
        let call = call.arg(&self.origin).arg(renewed_ms.to_string());
        reply::flag(backend.run(&call).await?)
    }

    fn lease_ms(&self) -> String {
        self.lease.as_millis().to_string()
    }
}

impl Renewal {
    fn parse(response: Value) -> Result<Self, RedisFault> {
        let mut response = reply::array(response)?.into_iter();
        let mut next = || response.next().unwrap_or(Value::Nil);
        Ok(Self {
            is_alive: reply::flag(next())?,
            seq: reply::integer(next())?,
            now_ms: reply::integer(next())?,
            epoch: String::from_utf8_lossy(&reply::bulk(next())?.unwrap_or_default()).into_owned(),
            lost: reply::pairs(next())?,
            deadlines: reply::pairs(next())?,
        })
    }

    fn apply(&self, cache: &mut OwnedCache) -> Result<(), RedisFault> {
        for (lost, seq) in &self.lost {
            cache.forget_reported(lost, reply::integer(Value::BulkString(seq.to_vec()))?);
        }
        for (key, at) in &self.deadlines {
            let deadline = reply::expiry(Value::BulkString(at.to_vec()), self.seq)?;
            cache.record_expiry(key, deadline);
        }
        Ok(())
    }
}

fn mark_lost(backend: &Backend, reason: String) {
    backend
        .lease_state
        .send_replace(RedisLeaseState::Lost { reason });
}

/// Releases the lease and removes this node's entries immediately.
pub(crate) async fn leave(backend: &Backend) -> Result<(), Error> {
    let deadline = Instant::now() + backend.timeouts.command * LEAVE_TIMEOUT_FACTOR;
    let mut call = backend
        .meta_script(&backend.scripts.leave)
        .arg(REMOVAL_BUDGET.to_string());
    for origin in backend.owned_cache.lock().origins() {
        call = call.arg(origin);
    }
    let mut has_ended = false;
    loop {
        let why = match backend.run(&call).await.and_then(reply::flag) {
            Ok(false) => return Ok(()),
            Ok(true) => {
                has_ended = true;
                None
            }
            Err(fault) => Some(backend.error(fault)),
        };
        if Instant::now() >= deadline {
            return Err(leave_timeout_error(backend, has_ended, why));
        }
        if why.is_some() {
            executor::sleep(RETRY_DELAY).await;
        }
    }
}

/// The error for a leave that timed out, which says what remains and when it will be removed.
fn leave_timeout_error(source: &Backend, has_ended: bool, why: Option<Error>) -> Error {
    let when = if has_ended {
        "the other nodes remove them at their next heartbeats, or else the next node that starts \
         does"
    } else {
        "they are removed when its lease expires"
    };
    let why = why.map_or_else(
        || "the graceful leave timed out before all were removed".to_owned(),
        |error| error.to_string(),
    );
    backend_error(format!(
        "some of the {} ephemeral entries of {} may remain: {why}; {when}",
        source.owned_cache.lock().len(),
        source.name
    ))
}

fn name_in_use_message(backend: &Backend) -> String {
    format!(
        "another live process has the name {} on {}; give each node a unique `name`",
        backend.name, backend.description
    )
}

fn new_origin() -> String {
    format!("{:032x}", crate::random::<u128>())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Whether a manager with a 9 s lease is healthy after heartbeats 3 s apart, given Redis's
    /// clock at each.
    fn is_healthy_after(clock_ms: &[i64]) -> bool {
        let mut manager = LeaseManager::new(Duration::from_secs(9));
        let (now, interval) = (Instant::now(), manager.heartbeat_interval());
        for (started_at, now_ms) in (0..).map(|n| now + interval * n).zip(clock_ms) {
            let renewal = Renewal {
                is_alive: true,
                seq: 0,
                now_ms: *now_ms,
                epoch: String::new(),
                lost: Vec::new(),
                deadlines: Vec::new(),
            };
            manager.update_health(started_at, &renewal);
        }
        manager.healthy_since.is_some()
    }

    #[test]
    fn a_redis_clock_jump_suspends_sweeping() {
        assert!(is_healthy_after(&[0, 3000, 6000]));
        assert!(is_healthy_after(&[0, 3900, 6000]), "a reply may be late");
        assert!(
            !is_healthy_after(&[0, 3000, 3_606_000]),
            "all leases appear to have expired"
        );
        assert!(
            !is_healthy_after(&[3_600_000, 3000]),
            "the clock went backwards"
        );
        assert!(
            is_healthy_after(&[0, 3_603_000, 3_606_000]),
            "all leases have been renewed by then"
        );
    }
}
