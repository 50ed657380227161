//! Lease management: acquisition, renewal, sweeping of failed nodes' entries, and recovery after losing the lease.
//!
//! A lease expires if it is not renewed in time, as measured by Redis's clock. The first node to notice ends its origin
//! atomically. From then on, writes for that origin are rejected and its entries are removed in batches, each exactly
//! once, however many nodes sweep.
//!
//! A node sweeps only after its own heartbeats have succeeded for a full lease duration, and only leases that had
//! expired by its own last renewal. After an outage, all live nodes therefore renew before any node sweeps.
//!
//! If a node's lease was ended, or Redis may have reverted to older data, the node acquires a new lease under a new
//! origin and restores its entries. Entries that others removed or overwrote in the meantime are not restored. Work
//! that needs many scripts pauses for each heartbeat.

use std::collections::BTreeSet;
use std::sync::Weak;
use std::time::Duration;

use bytes::Bytes;
use headcount_presence::Error;
use redis::Value;
use tokio::sync::mpsc;
use tokio::time::Instant;

use super::backend::{Backend, Met};
use super::error::{Fault, backend};
use super::owned_cache::{Belongings, suffix};
use super::reply;

/// How many entries one script removes, restores or audits. This takes Redis a few milliseconds.
const SLICE_ROWS: usize = 500;

/// The timeout for leaving, as a multiple of the command timeout.
const LEAVE_TIMEOUTS: u32 = 5;

/// The delay before a retry.
const RETRY: Duration = Duration::from_millis(100);

/// The value that an audit returns for a lost entry, in place of its key's expiry time.
const LOST: i64 = -2;

/// Whether this node holds its lease.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Holding {
    Held { origin: String },
    Lost { why: String },
}

impl Holding {
    pub(super) fn is_held(&self) -> bool {
        matches!(self, Self::Held { .. })
    }
}

/// Maintains a backend's lease.
#[derive(Debug)]
pub(super) struct Keeper {
    lease: Duration,
    origin: String,
    /// The origin of a pending lease request. Retries reuse it, because the lease may have been granted without the
    /// reply arriving, in which case the node's name is already bound to it.
    drawn: Option<String>,
    /// The last known epoch of Redis's data. `heartbeat_seq` is the sequence number of the latest heartbeat.
    epoch: String,
    heard: i64,
    /// The number of the latest connection on which a renewal was attempted, whether or not it succeeded.
    tried: u64,
    /// When the lease was last renewed, by the local clock and by Redis's clock in milliseconds.
    renewed: Option<(Instant, i64)>,
    /// The start of the current run of heartbeats that were all answered in time.
    healthy_since: Option<Instant>,
    /// Whether the current renewal failure has been logged.
    is_told: bool,
    /// Ended sessions whose entries may not have been removed yet.
    ended: BTreeSet<u32>,
}

/// The reply to a heartbeat.
struct Renewal {
    is_alive: bool,
    moment: i64,
    now_ms: i64,
    epoch: String,
    lost: Vec<(Bytes, Bytes)>,
    deadlines: Vec<(Bytes, Bytes)>,
}

impl Keeper {
    fn new(lease: Duration) -> Self {
        Self {
            lease,
            origin: new_origin(),
            drawn: None,
            epoch: String::new(),
            heard: 0,
            tried: 0,
            renewed: None,
            healthy_since: None,
            is_told: false,
            ended: BTreeSet::new(),
        }
    }

    /// Acquires the initial lease.
    pub(super) async fn take(backend: &Backend, lease: Duration) -> Result<Self, Error> {
        let patient_until = Instant::now() + backend.timeouts.wait;
        let mut keeper = Self::new(lease);
        let (mut first, mut was_lost) = (None, false);
        loop {
            let till = match keeper.acquire(backend, &keeper.origin).await {
                Ok(None) => break,
                Ok(Some(till)) => till,
                // The lease may have been granted, in which case a retry with the same origin succeeds.
                Err(Fault::Lost(_)) if !was_lost => {
                    was_lost = true;
                    continue;
                }
                // For example, Redis is still loading its data.
                Err(fault) if fault.may_be_repeated() && Instant::now() < patient_until => {
                    tokio::time::sleep(RETRY).await;
                    continue;
                }
                Err(fault) => return Err(backend.error(fault)),
            };
            // If the expiry time changes, a live process is renewing the lease. Otherwise it belongs to a crashed
            // predecessor and will expire.
            if *first.get_or_insert_with(|| till.clone()) != till {
                return Err(backend.error(Fault::NameInUse(name_in_use(backend))));
            }
            tokio::time::sleep(lease / 10).await;
        }
        backend.belongings.lock().begin_origin(&keeper.origin);
        // Renew once, because nothing may be written before the server's epoch is known.
        let next = Instant::now() + keeper.beat();
        keeper.renew(backend, next).await.map_err(|fault| backend.error(fault))?;
        Ok(keeper)
    }

    /// Requests the lease. If another process holds it, returns its expiry time.
    async fn acquire(&self, backend: &Backend, origin: &str) -> Result<Option<String>, Fault> {
        let call = backend.upkeep(&backend.scripts.acquire).arg(&backend.name).arg(origin).arg(self.lease_ms());
        let call = call.arg(backend.belongings.lock().origins().join(" "));
        let answer = reply::array(backend.run(&call).await?)?;
        match answer.as_slice() {
            [Value::Int(1), _] => Ok(None),
            [_, till] => Ok(Some(format!("{till:?}"))),
            _ => Err(Fault::Strange("in response to a lease request".into())),
        }
    }

    /// Maintains the lease until the backend is dropped.
    pub(super) async fn keep(mut self, backend: Weak<Backend>, mut ended: mpsc::UnboundedReceiver<u32>) {
        loop {
            let begun = Instant::now();
            let (pause, reconnected) = {
                let Some(backend) = backend.upgrade() else { return };
                let pause = if self.look(&backend, begun).await { self.beat() } else { self.beat().min(RETRY) };
                (pause, backend.link.wait_for_later(self.tried))
            };
            if !self.rest(&backend, begun + pause, reconnected, &mut ended).await {
                return;
            }
        }
    }

    /// Waits until the next heartbeat is due or requested, removing the entries of sessions that end in the meantime.
    /// Returns false if the backend has been dropped.
    async fn rest(
        &mut self,
        backend: &Weak<Backend>,
        until: Instant,
        reconnected: impl Future<Output = ()>,
        ended: &mut mpsc::UnboundedReceiver<u32>,
    ) -> bool {
        tokio::pin!(reconnected);
        // A continuous stream of ending sessions must not delay the heartbeat.
        while Instant::now() < until {
            tokio::select! {
                biased;
                // A new connection may lead to a different Redis server.
                () = &mut reconnected => return true,
                () = tokio::time::sleep_until(until) => return true,
                session = ended.recv() => match session {
                    None => return false,
                    Some(0) => return true,
                    Some(session) => {
                        self.ended.insert(session);
                        let Some(backend) = backend.upgrade() else { return false };
                        if let Err(fault) = self.release(&backend, until).await {
                            tracing::debug!(?fault, "removing the entries of ended sessions is deferred to the next \
                                heartbeat");
                        }
                    }
                }
            }
        }
        true
    }

    fn beat(&self) -> Duration {
        self.lease / 3
    }

    /// Sends a heartbeat, then does maintenance until the next one is due. Returns whether the lease is held.
    async fn look(&mut self, backend: &Backend, begun: Instant) -> bool {
        let next = begun + self.beat();
        let renewed = self.renew(backend, next).await;
        self.tell(backend, renewed.as_ref().err());
        match renewed {
            Ok(true) => {}
            Ok(false) => return false,
            Err(_) => {
                self.healthy_since = None;
                return false;
            }
        }
        let done = async {
            self.audit(backend).await?;
            self.release(backend, next).await?;
            self.sweep(backend, next).await
        };
        if let Err(fault) = done.await {
            tracing::debug!(?fault, "removing orphaned entries is deferred to the next heartbeat");
        }
        true
    }

    /// Logs a renewal failure, as a warning only the first time, and logs the recovery.
    fn tell(&mut self, backend: &Backend, fault: Option<&Fault>) {
        let was_told = std::mem::replace(&mut self.is_told, fault.is_some());
        match fault.cloned().map(|fault| backend.error(fault)) {
            None if was_told => tracing::info!(name = backend.name, "renewal of this node's lease has resumed"),
            None => {}
            Some(error) if was_told => tracing::debug!(%error, "the lease could not be renewed"),
            Some(error) => tracing::warn!(
                name = backend.name,
                "the lease of this node could not be renewed; retrying at the next heartbeat: {error}"
            ),
        }
    }

    /// Renews the lease or acquires a new one. Returns whether all owned entries are stored under it; restoring them
    /// can take several heartbeats.
    async fn renew(&mut self, backend: &Backend, next: Instant) -> Result<bool, Fault> {
        let begun = Instant::now();
        let connection = backend.link.connection(begun + backend.timeouts.command).await?;
        let number = connection.number;
        self.tried = number;
        let call = backend.upkeep(&backend.scripts.renew).arg(&self.origin).arg(self.lease_ms());
        let told = backend.belongings.lock().heard().max(self.heard);
        let call =
            call.arg(self.heard.to_string()).arg(told.to_string()).arg(format!("{} {}", self.epoch, new_origin()));
        let renewal = match backend.run_over(connection, &call).await.and_then(Renewal::of) {
            Ok(renewal) => renewal,
            Err(fault) => {
                backend.met.send_modify(|met| met.refusal = Some((number, fault.clone())));
                return Err(fault);
            }
        };
        self.note_health(begun, &renewal);
        *backend.good_until.lock() = Some(begun + self.lease);
        self.heard = renewal.moment;
        let is_other_data = !self.epoch.is_empty() && self.epoch != renewal.epoch;
        self.epoch.clone_from(&renewal.epoch);
        if renewal.is_alive {
            renewal.note(&mut backend.belongings.lock())?;
        } else {
            lose(backend, "it expired, and the node is acquiring a new one".into());
        }
        backend.met.send_replace(Met { number, refusal: None });
        if !renewal.is_alive {
            self.regain(backend, is_other_data).await?;
        }
        if !self.reassert(backend, next).await? {
            return Ok(false);
        }
        let held = Holding::Held { origin: self.origin.clone() };
        let is_regained = backend.holding.send_if_modified(|holding| {
            let changed = *holding != held;
            *holding = held;
            changed
        });
        if is_regained && backend.belongings.lock().origins().len() > 1 {
            tracing::info!(name = backend.name, "this node has restored its ephemeral entries");
        }
        Ok(true)
    }

    /// Records whether this heartbeat was answered in time and Redis's clock advanced in step with the local one. After
    /// a clock jump or a failover to another machine, live nodes' leases can look expired until they are renewed.
    fn note_health(&mut self, begun: Instant, renewal: &Renewal) {
        let renewed = self.renewed.replace((begun, renewal.now_ms));
        let drift = renewed.map_or(Duration::ZERO, |(then, then_ms)| {
            let elapsed_ms = i64::try_from((begun - then).as_millis()).unwrap_or(i64::MAX);
            Duration::from_millis((renewal.now_ms - then_ms).abs_diff(elapsed_ms))
        });
        if renewal.is_alive && begun.elapsed() < self.beat() && drift < self.beat() {
            self.healthy_since.get_or_insert(begun);
        } else {
            self.healthy_since = None;
        }
    }

    /// Acquires a lease under a new origin.
    async fn regain(&mut self, backend: &Backend, is_other_data: bool) -> Result<(), Fault> {
        // Log the loss only on the first attempt. Later attempts log why the lease was not granted.
        if self.drawn.is_none() {
            let why = if is_other_data {
                "Redis was restarted, lost data, or came back with older data"
            } else {
                "this node did not renew it in time, because this process, Redis or the network between them stalled, \
                 or Redis lost its record"
            };
            tracing::warn!(
                name = backend.name,
                "the lease of this node was lost: {why}; this node is acquiring a new one and rewriting its ephemeral \
                 entries"
            );
        }
        let origin = self.drawn.get_or_insert_with(new_origin).clone();
        // Record the origin first, so that leaving ends it even if the reply is lost.
        backend.belongings.lock().begin_origin(&origin);
        if self.acquire(backend, &origin).await?.is_some() {
            let why = name_in_use(backend);
            lose(backend, why.clone());
            return Err(Fault::NameInUse(why));
        }
        self.drawn = None;
        self.origin = origin;
        Ok(())
    }

    /// Restores stale entries in batches. Returns whether it finished.
    async fn reassert(&self, backend: &Backend, next: Instant) -> Result<bool, Fault> {
        let mut after = None;
        loop {
            let (slice, formers) = {
                let belongings = backend.belongings.lock();
                (belongings.assertions(after.as_ref(), SLICE_ROWS), belongings.origins().join(" "))
            };
            let Some(last) = slice.last() else { return Ok(true) };
            if after.is_some() && Instant::now() >= next {
                return Ok(false);
            }
            after = Some(last.place.clone());
            let mut call = backend.upkeep(&backend.scripts.reassert).arg(formers).arg(&self.origin);
            for assertion in &slice {
                let (slot, session) = &assertion.place;
                call = call.arg(suffix(*session)).arg(slot.encode()).arg(&assertion.share);
                call = call.arg(assertion.moment.to_string());
                let until = assertion.deadline.and_then(|deadline| deadline.at);
                call = call.arg(until.map(|at| at.to_string()).unwrap_or_default());
                call = call.arg(assertion.deadline.map_or(0, |deadline| deadline.moment).to_string());
            }
            let refused = reply::value_pairs(backend.run(&call).await?)?;
            let mut belongings = backend.belongings.lock();
            let mut in_the_way = Vec::new();
            for assertion in &slice {
                belongings.asserted(assertion);
            }
            for (index, why) in refused {
                let Some(assertion) = slice.get(reply::count(index)?) else { continue };
                belongings.lose(&assertion.place, assertion.moment);
                if let Some(why) = reply::text(why)?.filter(|why| !why.is_empty()) {
                    in_the_way.push((&assertion.place.0.key, why));
                }
            }
            if let Some((key, why)) = in_the_way.first() {
                tracing::warn!(
                    rows = in_the_way.len(),
                    ?key,
                    ?why,
                    "some ephemeral entries of this node were not restored, because their keys now hold something \
                     else; it no longer owns them (the first is shown)"
                );
            }
        }
    }

    /// Checks that a batch of cached entries still exists in Redis.
    async fn audit(&self, backend: &Backend) -> Result<(), Fault> {
        let places = backend.belongings.lock().next_audit(SLICE_ROWS);
        if places.is_empty() {
            return Ok(());
        }
        let mut call = backend.scripts.audit.call([&backend.meta[..]]).arg(&self.origin).arg(&self.epoch);
        for ((slot, session), _) in &places {
            call = call.arg(format!("{}{}", self.origin, suffix(*session))).arg(slot.encode());
        }
        let mut told = reply::array(backend.run(&call).await?)?.into_iter();
        let now = told.next().map_or(Ok(0), reply::integer)?;
        let mut belongings = backend.belongings.lock();
        for ((place, moment), told) in places.iter().zip(told) {
            let told = reply::integer(told)?;
            if told == LOST {
                belongings.lose(place, *moment);
            } else {
                belongings.confirm(place);
                belongings.learn(&place.0.key, reply::deadline(Value::Int(told), now)?);
            }
        }
        Ok(())
    }

    /// Removes the entries of ended sessions.
    async fn release(&mut self, backend: &Backend, next: Instant) -> Result<(), Fault> {
        while let Some(session) = self.ended.first().copied() {
            backend.belongings.lock().forget_session(session);
            let owner = format!("{}{}", self.origin, suffix(session));
            let call = backend.upkeep(&backend.scripts.release).arg(owner).arg(SLICE_ROWS.to_string());
            if !reply::flag(backend.run(&call).await?)? {
                self.ended.remove(&session);
            }
            if Instant::now() >= next {
                break;
            }
        }
        Ok(())
    }

    /// Removes the entries of failed nodes, if this node has been healthy long enough to judge them.
    async fn sweep(&self, backend: &Backend, next: Instant) -> Result<(), Fault> {
        let Some((_, renewed_ms)) = self.renewed else { return Ok(()) };
        if self.healthy_since.is_none_or(|since| since.elapsed() < self.lease) {
            return Ok(());
        }
        let call = backend.upkeep(&backend.scripts.sweep).arg(SLICE_ROWS.to_string());
        let call = call.arg(&self.origin).arg(renewed_ms.to_string());
        while reply::flag(backend.run(&call).await?)? && Instant::now() < next {}
        Ok(())
    }

    fn lease_ms(&self) -> String {
        self.lease.as_millis().to_string()
    }
}

impl Renewal {
    fn of(answer: Value) -> Result<Self, Fault> {
        let mut answer = reply::array(answer)?.into_iter();
        let mut next = || answer.next().unwrap_or(Value::Nil);
        Ok(Self {
            is_alive: reply::flag(next())?,
            moment: reply::integer(next())?,
            now_ms: reply::integer(next())?,
            epoch: String::from_utf8_lossy(&reply::text(next())?.unwrap_or_default()).into_owned(),
            lost: reply::pairs(next())?,
            deadlines: reply::pairs(next())?,
        })
    }

    fn note(&self, belongings: &mut Belongings) -> Result<(), Fault> {
        for (lost, moment) in &self.lost {
            belongings.lose_named(lost, reply::integer(Value::BulkString(moment.to_vec()))?);
        }
        for (key, at) in &self.deadlines {
            let deadline = reply::deadline(Value::BulkString(at.to_vec()), self.moment)?;
            belongings.learn(key, deadline);
        }
        Ok(())
    }
}

fn lose(backend: &Backend, why: String) {
    backend.holding.send_replace(Holding::Lost { why });
}

/// Releases the lease and removes this node's entries immediately.
pub(super) async fn leave(backend: &Backend) -> Result<(), Error> {
    let deadline = Instant::now() + backend.timeouts.command * LEAVE_TIMEOUTS;
    let mut call = backend.upkeep(&backend.scripts.leave).arg(SLICE_ROWS.to_string());
    for origin in backend.belongings.lock().origins() {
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
            return Err(left_behind(backend, has_ended, why));
        }
        if why.is_some() {
            tokio::time::sleep(RETRY).await;
        }
    }
}

/// The error for a leave that timed out, which says what remains and when it will be removed.
fn left_behind(of: &Backend, has_ended: bool, why: Option<Error>) -> Error {
    let when = if has_ended {
        "the other nodes remove them at their next heartbeats, or else the next node that starts does"
    } else {
        "they are removed when its lease expires"
    };
    let why = why
        .map_or_else(|| "the graceful leave timed out before all were removed".to_owned(), |error| error.to_string());
    backend(format!(
        "some of the {} ephemeral entries of {} may remain: {why}; {when}",
        of.belongings.lock().len(),
        of.name
    ))
}

fn name_in_use(on: &Backend) -> String {
    format!(
        "another live process has the name {} on {}; give each node a unique name (`RedisBuilder::name`)",
        on.name, on.address
    )
}

fn new_origin() -> String {
    format!("{:032x}", super::random::<u128>())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Whether a manager with a 9 s lease is healthy after heartbeats 3 s apart, given Redis's clock at each.
    fn is_healthy_after(clock_ms: &[i64]) -> bool {
        let mut keeper = Keeper::new(Duration::from_secs(9));
        let (now, beat) = (Instant::now(), keeper.beat());
        for (begun, now_ms) in (0..).map(|n| now + beat * n).zip(clock_ms) {
            let renewal = Renewal {
                is_alive: true,
                moment: 0,
                now_ms: *now_ms,
                epoch: String::new(),
                lost: Vec::new(),
                deadlines: Vec::new(),
            };
            keeper.note_health(begun, &renewal);
        }
        keeper.healthy_since.is_some()
    }

    #[test]
    fn a_redis_clock_jump_suspends_sweeping() {
        assert!(is_healthy_after(&[0, 3000, 6000]));
        assert!(is_healthy_after(&[0, 3900, 6000]), "a reply may be late");
        assert!(!is_healthy_after(&[0, 3000, 3_606_000]), "all leases appear to have expired");
        assert!(!is_healthy_after(&[3_600_000, 3000]), "the clock went backwards");
        assert!(is_healthy_after(&[0, 3_603_000, 3_606_000]), "all leases have been renewed by then");
    }
}
