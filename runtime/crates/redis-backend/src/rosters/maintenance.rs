//! The task that ends what other processes have left behind, and looks for losses of data.
//!
//! Twice a second by default, it checks this process's registration, ends overdue windows, and looks for
//! crashes. It sweeps a process that has no lease, but only after its own heartbeats have succeeded for a
//! lease period, so that all live nodes have renewed theirs after an outage. It reads the processes before
//! the leases, because a node takes its lease before it registers. The last process with this node's name
//! is swept at once.

use std::collections::{BTreeMap, BTreeSet};
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures::TryStreamExt as _;
use futures::future::try_join_all;
use headcount_cluster::platform::executor::{sleep, timeout_at};
use headcount_presence::Result;
use headcount_presence::internal::{SessionOptions, StoredRef};
use headcount_presence::types::reserved_keys::FAILOVER_TOPIC;
use redis::Value;
use tokio::time::Instant;

use super::crash_detector::CrashDetector;
use super::keys::{Channel, Subject, parse_process, split_reference};
use super::operation::{Operation, Outcome};
use super::outbox::Change;
use super::own_sessions::micros;
use super::{reads, record};
use crate::backend::{Backend, LeaseRequest};
use crate::connections::reply;
use crate::error::RedisFault;

/// There are so many rounds in a lease period, but they are at least [`MIN_INTERVAL`] apart.
const ROUNDS_PER_LEASE: u32 = 20;
const MIN_INTERVAL: Duration = Duration::from_millis(50);

/// A subscription must be missing for a tenth of the lease, and at least for the time of a few reconnects.
const MIN_CRASH_PATIENCE: Duration = Duration::from_secs(1);

/// How long a window is left to the session's own node, so that usually only one node ends it.
const OVERDUE_AFTER: Duration = Duration::from_millis(250);

/// How many of its own sessions a node compares with Redis, three times in a lease period.
const SESSIONS_PER_AUDIT: usize = 100;

struct Maintenance {
    backend: Arc<Backend>,
    crash_detector: CrashDetector,
    /// The last session that was audited.
    audited: Option<StoredRef>,
    audit_at: Instant,
    /// When the processes are read again, if no event comes first.
    survey_at: Instant,
}

pub(super) async fn run(backend: Arc<Backend>) {
    let interval = (backend.lease / ROUNDS_PER_LEASE).max(MIN_INTERVAL);
    let patience = crash_patience(&backend);
    let mut maintenance = Maintenance {
        // Two rounds are not exactly that far apart.
        crash_detector: CrashDetector::new(backend.id, patience.saturating_sub(interval / 2)),
        audited: None,
        audit_at: Instant::now() + backend.lease / 3,
        survey_at: Instant::now(),
        backend: Arc::clone(&backend),
    };
    loop {
        let mut next_at = Instant::now() + interval;
        match maintenance.round().await {
            Ok(wait) => next_at = wait.map_or(next_at, |it| next_at.min(Instant::now() + it)),
            Err(error) => tracing::debug!(%error, "the maintenance of rosters is deferred"),
        }
        if timeout_at(next_at, backend.rosters.needs_maintenance.notified())
            .await
            .is_ok()
        {
            maintenance.survey_at = Instant::now();
            // The events of many nodes share a round.
            sleep(MIN_INTERVAL / 10).await;
        }
    }
}

fn crash_patience(backend: &Backend) -> Duration {
    (backend.lease / 10).max(MIN_CRASH_PATIENCE)
}

impl Maintenance {
    /// Returns the time until the next window is overdue.
    async fn round(&mut self) -> Result<Option<Duration>> {
        let backend = Arc::clone(&self.backend);
        let next_overdue = self.end_overdue_windows().await?;
        self.announce_gap().await;
        let mut has_swept = false;
        if Instant::now() >= self.survey_at {
            has_swept = self.survey().await?;
            self.survey_at = Instant::now() + backend.lease;
        }
        has_swept |= self.detect_crashes().await?;
        if Instant::now() >= self.audit_at {
            self.audit_at = Instant::now() + backend.lease / 3;
            backend
                .rosters
                .outbox
                .lock()
                .drop_old_orders(Instant::now());
            self.audit().await?;
        }
        // A sweep begins windows.
        Ok(if has_swept {
            Some(OVERDUE_AFTER)
        } else {
            next_overdue
        })
    }

    async fn end_overdue_windows(&mut self) -> Result<Option<Duration>> {
        let backend = &self.backend;
        let margin = micros(OVERDUE_AFTER).to_string();
        let status = backend.maintain("status", backend.id, &[&margin]).await;
        let parse = |status| {
            let [overdue, next_in, must_index] = reply::tuple(status)?;
            Ok((
                reply::bulks(overdue)?,
                reply::integer(next_in)?,
                reply::flag(must_index)?,
            ))
        };
        let (overdue, next_in, must_index) = self.checked(status.and_then(parse))?;
        let sessions = overdue.iter().filter_map(split_reference);
        let expire = |(reference, subject)| {
            Some(Operation::new(
                "expire",
                &Subject::parse(&subject)?,
                Some(reference),
            ))
        };
        self.write_all(sessions.filter_map(expire)).await?;
        if must_index {
            self.index_all_sessions().await?;
            self.checked(backend.maintain("indexed", backend.id, &[]).await)?;
        }
        let wait = |it| {
            if it == 0 {
                Duration::ZERO
            } else {
                Duration::from_micros(it).max(OVERDUE_AFTER)
            }
        };
        Ok(u64::try_from(next_in).ok().map(wait))
    }

    /// Makes all subscribers reload after the ACL has refused a notification, once it allows that.
    async fn announce_gap(&self) {
        let (backend, is_due) = (&self.backend, &self.backend.rosters.is_gap_due);
        if is_due.swap(false, Ordering::Relaxed) {
            let mut notice = redis::cmd("PUBLISH");
            notice.arg(backend.prefixed(FAILOVER_TOPIC)).arg("");
            is_due.fetch_or(
                backend.publishing_link().query(&notice).await.is_err(),
                Ordering::Relaxed,
            );
        }
    }

    /// Reads the processes, and sweeps those without a lease. Returns whether there were any.
    async fn survey(&mut self) -> Result<bool> {
        let backend = Arc::clone(&self.backend);
        let processes = self.read_processes().await?;
        self.crash_detector.set_processes(&processes);
        let mut has_swept = false;
        let predecessor = backend.rosters.predecessor.lock().clone();
        for (process, origin) in &processes {
            if *process != backend.id && predecessor.as_ref() == Some(origin) {
                has_swept |= self.sweep(*process, origin).await?;
            }
        }
        let healthy_since = backend
            .heartbeat
            .borrow()
            .as_ref()
            .and_then(|it| it.healthy_since);
        if healthy_since.is_none_or(|it| it.elapsed() < backend.lease) {
            return Ok(has_swept);
        }
        let mut range = redis::cmd("ZRANGE");
        range
            .arg([&backend.meta_prefix[..], b"leases"].concat())
            .arg(0)
            .arg(-1);
        let leases = self.checked(backend.link.query(&range).await.and_then(reply::bulks))?;
        let leases: BTreeSet<&[u8]> = leases.iter().map(|it| &it[..]).collect();
        let has_lease = |process: &u64| leases.contains(processes[process].as_bytes());
        // Without its own lease, it cannot tell that the others were not evicted.
        if !processes.contains_key(&backend.id) || !has_lease(&backend.id) {
            return Ok(has_swept);
        }
        for process in processes.keys().filter(|it| !has_lease(it)) {
            has_swept |= self.sweep(*process, &processes[process]).await?;
        }
        Ok(has_swept)
    }

    async fn read_processes(&self) -> Result<BTreeMap<u64, String>> {
        let mut all = redis::cmd("HGETALL");
        all.arg(self.backend.rosters.keys.named("processes"));
        let all = self.checked(self.backend.link.query(&all).await.and_then(reply::pairs))?;
        let parse = |(process, origin): &(bytes::Bytes, bytes::Bytes)| {
            Some((
                parse_process(process)?,
                String::from_utf8_lossy(origin).into_owned(),
            ))
        };
        Ok(all.iter().filter_map(parse).collect())
    }

    /// Revokes the leases of watched processes that have crashed. Returns whether there were any.
    async fn detect_crashes(&mut self) -> Result<bool> {
        let backend = Arc::clone(&self.backend);
        let processes: Vec<u64> = self.crash_detector.watched().chain([backend.id]).collect();
        if processes.len() == 1 {
            return Ok(false);
        }
        let subscribed = self.subscribed(&processes).await?;
        // A full Redis may refuse the subscriptions of a node that is alive.
        if !subscribed.contains(&backend.id) {
            self.checked(backend.maintain("unsubscribed", backend.id, &[]).await)?;
        }
        let connections = (
            backend.link.generation(),
            backend.topics.connection_number(),
        );
        let crashed = (self.crash_detector).observe(
            |it| subscribed.contains(&it),
            connections,
            Instant::now(),
        );
        for (process, origin) in &crashed {
            self.survey_at = Instant::now();
            let args = [
                &format!("{process:016x}")[..],
                &micros(crash_patience(&backend)).to_string(),
            ];
            let has_crashed = backend.maintain("has_crashed", *process, &args).await;
            if !self.checked(has_crashed.and_then(reply::flag))? {
                continue;
            }
            tracing::info!(
                origin,
                "a node has lost its connections to Redis without leaving, so this one revokes its lease"
            );
            let revoke = backend.meta_script(&backend.scripts.revoke).arg(origin);
            self.checked(backend.run(&revoke).await)?;
            self.sweep(*process, origin).await?;
            // That removes its other ephemeral entries. If the lease task is gone, the backend has stopped.
            let _ = backend.lease_requests.send(LeaseRequest::Heartbeat);
        }
        Ok(!crashed.is_empty())
    }

    /// Those of the processes that are subscribed to their notices.
    async fn subscribed(&self, processes: &[u64]) -> Result<Vec<u64>> {
        let backend = &self.backend;
        let mut lookup = redis::cmd("PUBSUB");
        lookup.arg("NUMSUB");
        for process in processes {
            lookup.arg(backend.prefixed(&Channel::Notices(*process).name()));
        }
        let counts = self.checked(
            backend
                .link
                .query(&lookup)
                .await
                .and_then(reply::value_pairs),
        )?;
        let subscribed = processes
            .iter()
            .zip(counts)
            .filter(|(_, it)| it.1 != Value::Int(0));
        Ok(subscribed.map(|(process, _)| *process).collect())
    }

    /// Ends the sessions of a process, or makes them away. Returns `false` if it has a new lease.
    async fn sweep(&self, process: u64, origin: &str) -> Result<bool> {
        let (backend, name) = (&self.backend, format!("{process:016x}"));
        let claimed = backend.maintain("claim", process, &[&name, origin]).await;
        if !self.checked(claimed.and_then(reply::flag))? {
            return Ok(false);
        }
        let mut pages = pin!(reads::sessions_of_process(backend, process));
        while let Some(page) = self.checked(pages.try_next().await)? {
            let sweep = |(reference, subject): &(StoredRef, Subject)| {
                let window = SessionOptions::of(*reference).window().unwrap_or_default();
                Operation::new("sweep", subject, Some(*reference)).number(micros(window))
            };
            if self
                .write_all(page.iter().map(sweep))
                .await?
                .contains(&Outcome::Missing)
            {
                return Ok(false);
            }
        }
        let kept_seconds = (SessionOptions::MAX_WINDOW + backend.lease)
            .as_secs()
            .to_string();
        self.checked(
            backend
                .maintain("release", process, &[&name, &kept_seconds])
                .await,
        )?;
        Ok(true)
    }

    /// Compares some of this process's sessions with Redis, and begins a new epoch if one is missing.
    async fn audit(&mut self) -> Result<()> {
        let backend = Arc::clone(&self.backend);
        let references: Vec<StoredRef> = {
            let outbox = backend.rosters.outbox.lock();
            outbox
                .sessions
                .after(self.audited)
                .take(SESSIONS_PER_AUDIT)
                .collect()
        };
        self.audited = references.get(SESSIONS_PER_AUDIT - 1).copied();
        let missing = self.find_missing(references).await?;
        if missing.is_empty() {
            return Ok(());
        }
        if self.subscribed(&[backend.id]).await?.is_empty() {
            // Others may have ended them, and a restore reveals that.
            backend.rosters.outbox.lock().restore_all();
            backend.rosters.has_writes.notify_one();
            return Ok(());
        }
        // A session is lost only if the notices up to its second check change nothing of what is expected.
        let expected = |it: &StoredRef| backend.rosters.outbox.lock().check(*it, Instant::now());
        let before: BTreeMap<_, _> = missing.iter().map(|it| (*it, expected(it))).collect();
        let missing = self.find_missing(missing).await?;
        self.checked(backend.await_notifications().await)?;
        if (missing.iter()).any(|it| before[it].is_some() && before[it] == expected(it)) {
            self.checked(backend.maintain("lost", backend.id, &[]).await)?;
        }
        Ok(())
    }

    async fn find_missing(&self, references: Vec<StoredRef>) -> Result<Vec<StoredRef>> {
        let checks = references
            .iter()
            .map(|it| self.backend.rosters.write(Change::Check(*it)));
        let replies = try_join_all(checks.collect::<Vec<_>>()).await?;
        let missing = (references.into_iter().zip(replies))
            .filter(|(_, reply)| reply.is_some_and(|it| it.outcome == Outcome::Missing));
        Ok(missing.map(|(reference, _)| reference).collect())
    }

    /// After a loss of data, one node makes sure that something will end every session. Those of processes
    /// that have stopped may have lost their deadline, or their index.
    async fn index_all_sessions(&self) -> Result<()> {
        let (backend, keys) = (&self.backend, &self.backend.rosters.keys);
        let processes = self.read_processes().await?;
        let mut pages = pin!(reads::scan(backend, keys.named("counts")));
        while let Some(page) = self.checked(pages.try_next().await)? {
            for (roster, _) in page {
                let mut records = pin!(reads::scan(backend, keys.roster(&roster)));
                while let Some(records) = self.checked(records.try_next().await)? {
                    let mut away = Vec::new();
                    for (player, stored) in records {
                        let subject = Subject {
                            roster: roster.clone(),
                            player,
                        };
                        for session in record::parse(&stored) {
                            if session.is_away {
                                away.push(Operation::new(
                                    "expire",
                                    &subject,
                                    Some(session.reference.stored()),
                                ));
                            } else if !processes
                                .contains_key(&session.reference.stored().origin().0)
                            {
                                self.checked(
                                    self.adopt(session.reference.stored(), &subject).await,
                                )?;
                            }
                        }
                    }
                    self.write_all(away).await?;
                }
            }
        }
        Ok(())
    }

    /// Registers the process of a session without a lease, so that it is swept unless it returns.
    async fn adopt(
        &self,
        reference: StoredRef,
        subject: &Subject,
    ) -> std::result::Result<(), RedisFault> {
        let (backend, process) = (&self.backend, reference.origin().0);
        let mut index = redis::cmd("HSET");
        index.arg(backend.rosters.keys.index(process));
        index.arg(&reference.digits()[..]).arg(subject.encode());
        backend.link.query(&index).await?;
        (backend
            .maintain("adopt", process, &[&format!("{process:016x}")])
            .await)
            .map(drop)
    }

    async fn write_all(
        &self,
        operations: impl IntoIterator<Item = Operation>,
    ) -> Result<Vec<Outcome>> {
        let writes = operations
            .into_iter()
            .map(|it| self.backend.rosters.write(Change::Once(it)));
        let replies = try_join_all(writes.collect::<Vec<_>>()).await?;
        Ok(replies.into_iter().flatten().map(|it| it.outcome).collect())
    }

    fn checked<T>(&self, result: std::result::Result<T, RedisFault>) -> Result<T> {
        result.map_err(|fault| self.backend.error(fault))
    }
}
