//! Discovery of the primary through Redis Sentinel.
//!
//! All Sentinels are asked at once, and the answer with the highest configuration epoch wins, because
//! a Sentinel that has missed a failover still names the old primary. That epoch is remembered, so
//! the node does not go back when only such Sentinels answer. Sentinels that were reset or replaced
//! also report lower epochs; [`Sentinels::is_credible`] tells the two cases apart.

use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::mem::discriminant;
use std::time::Duration;

use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use headcount_cluster::platform::executor::{timeout, timeout_at};
use parking_lot::Mutex;
use redis::aio::ConnectionLike as _;
use redis::{RedisError, RedisResult, Value};
use tokio::time::Instant;

use super::connect::{Connection, Dialer, Role};
use crate::error::{explained, is_explained};

/// How long the other Sentinels are awaited after the first answer, once a primary is known.
const QUORUM_WAIT: Duration = Duration::from_secs(1);

/// How long they are awaited after half have answered. Every majority includes one of that half.
const STRAGGLER_WAIT: Duration = Duration::from_millis(200);

const MAX_FORMER_PRIMARIES: usize = 16;

/// A host and a port.
pub(crate) type Address = (String, u16);

/// The Sentinels that monitor one primary.
#[derive(Debug)]
pub(crate) struct Sentinels {
    /// The name under which they monitor it.
    pub(crate) primary_name: String,
    all: Vec<Sentinel>,
    timeout: Duration,
    history: Mutex<History>,
}

#[derive(Debug)]
struct Sentinel {
    dialer: Dialer,
    /// Taken while it is in use, so that a query that fails or is cancelled closes it.
    idle: Mutex<Option<Connection>>,
}

/// A Sentinel's answer.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Primary {
    epoch: u64,
    address: Address,
}

/// What earlier queries have found.
#[derive(Debug, Default)]
struct History {
    current: Option<Primary>,
    /// The primaries that this node has left, the latest first.
    former: VecDeque<Address>,
    problem: Option<Problem>,
}

/// Why the Sentinels do not confirm the current primary.
#[derive(Debug, thiserror::Error)]
enum Problem {
    #[error(
        "no Sentinel names the primary, so this node keeps the last one and cannot follow a \
         failover ({0})"
    )]
    Silent(String),
    #[error(
        "a Sentinel names an outdated primary, {}:{} in epoch {}, so this node keeps {}:{} from \
         epoch {}; if the Sentinels were reset or replaced, make the latter a replica of the \
         former, or restart this node",
        .named.address.0, .named.address.1, .named.epoch,
        .kept.address.0, .kept.address.1, .kept.epoch
    )]
    Outdated { named: Primary, kept: Primary },
}

impl Sentinels {
    /// `timeout` limits the wait for each answer.
    pub(crate) fn new(primary_name: String, dialers: Vec<Dialer>, timeout: Duration) -> Self {
        let sentinels = dialers.into_iter().map(|dialer| Sentinel {
            dialer,
            idle: Mutex::default(),
        });
        Self {
            primary_name,
            all: sentinels.collect(),
            timeout,
            history: Mutex::default(),
        }
    }

    /// The primary's address. Without a credible answer, it is the same as before. `data` connects
    /// to the servers that the Sentinels monitor.
    pub(super) async fn primary(&self, data: &Dialer) -> RedisResult<Address> {
        let before = self.history.lock().current.clone();
        let (answers, failures) = self.ask_all(before.is_some()).await;
        let best = answers.iter().max_by_key(|it| {
            let is_current = before.as_ref().is_some_and(|old| old.address == it.address);
            (it.epoch, votes(&answers, it), is_current, &it.address)
        });
        let Some(best) = best else {
            let mut history = self.history.lock();
            let Some(current) = history.current.clone() else {
                return Err(explained(format!(
                    "no Sentinel has named it ({failures}); check `sentinels` and `primary_name`, \
                     or set `wait_for_redis` to wait for them"
                )));
            };
            history.report(Some(Problem::Silent(failures)));
            return Ok(current.address);
        };
        let is_credible = match &before {
            Some(before) => self.is_credible(best, &answers, before, data).await,
            None => true,
        };
        let mut history = self.history.lock();
        match history.current.clone() {
            // A concurrent query has found something newer.
            Some(current) if before.as_ref() != Some(&current) && current.epoch >= best.epoch => {
                Ok(current.address)
            }
            Some(kept) if !is_credible => {
                let address = kept.address.clone();
                let named = best.clone();
                let is_outdated = named.address != address;
                history.report(is_outdated.then_some(Problem::Outdated { named, kept }));
                Ok(address)
            }
            Some(_) | None => {
                history.adopt(best.clone());
                Ok(best.address.clone())
            }
        }
    }

    /// Adds to a failure to reach the primary why the Sentinels are of no help, if they are not.
    pub(super) fn explain(&self, error: RedisError) -> RedisError {
        match &self.history.lock().problem {
            Some(problem) if error.is_io_error() => explained(format!("{error}; {problem}")),
            Some(_) | None => error,
        }
    }

    /// Returns the answers, and a description of the failures.
    async fn ask_all(&self, has_primary: bool) -> (Vec<Primary>, String) {
        let mut pending: FuturesUnordered<_> = (self.all.iter())
            .map(|it| async move { (it, timeout(self.timeout, it.ask(&self.primary_name)).await) })
            .collect();
        let mut answers = Vec::new();
        let mut failures = Vec::new();
        let mut may_lack_tls = false;
        let mut deadline = Instant::now() + 2 * self.timeout;
        while let Ok(Some((sentinel, answer))) = timeout_at(deadline, pending.next()).await {
            match answer.unwrap_or_else(|_| Err(io::Error::from(io::ErrorKind::TimedOut).into())) {
                Ok(answer) => {
                    answers.push(answer);
                    if 2 * answers.len() >= self.all.len() {
                        deadline = deadline.min(Instant::now() + STRAGGLER_WAIT);
                    } else if has_primary {
                        deadline = deadline.min(Instant::now() + QUORUM_WAIT);
                    }
                }
                Err(error) => {
                    may_lack_tls |= sentinel.dialer.has_tls()
                        && error.is_io_error()
                        && !(error.is_connection_refusal() || is_explained(&error));
                    failures.push(format!("{}: {error}", sentinel.dialer.endpoint()));
                }
            }
        }
        if may_lack_tls && !has_primary {
            failures.push(
                "Sentinels use TLS if the primary does, so write one that has none as \
                 redis://host:port?tls=false"
                    .to_owned(),
            );
        }
        (answers, failures.join("; "))
    }

    /// Whether `best` replaces `current`. Without a higher epoch, it must come from Sentinels that
    /// were reset or replaced, not from those that have missed a failover.
    async fn is_credible(
        &self,
        best: &Primary,
        answers: &[Primary],
        current: &Primary,
        data: &Dialer,
    ) -> bool {
        if best.epoch > current.epoch || best == current {
            return true;
        }
        let votes = votes(answers, best);
        let is_majority = 2 * votes > self.all.len();
        if best.address == current.address {
            // Their next failover must count as newer.
            return is_majority;
        }
        let is_former = self.history.lock().former.contains(&best.address);
        // If all agree, even the one that reported the failover has been reset. A single address
        // proves nothing, because it may be a load balancer in front of several Sentinels.
        let is_agreed = if is_former {
            votes == self.all.len() && votes > 1
        } else {
            is_majority
        };
        // Every failover raises the epoch, so this is an operator's `SENTINEL MONITOR`.
        if is_agreed && best.epoch == current.epoch {
            return true;
        }
        let Ok(mut connection) = data.open_at(Some(&current.address)).await else {
            return is_agreed;
        };
        matches!(data.role(&mut connection).await, Some(Role::ReplicaOf(it)) if it == best.address)
    }
}

/// How many of the answers name the same server.
fn votes(answers: &[Primary], primary: &Primary) -> usize {
    let is_same = |it: &&Primary| it.address == primary.address;
    answers.iter().filter(is_same).count()
}

impl History {
    fn adopt(&mut self, primary: Primary) {
        self.former.retain(|it| *it != primary.address);
        if let Some(left) = self.current.take_if(|it| it.address != primary.address) {
            self.former.push_front(left.address);
            self.former.truncate(MAX_FORMER_PRIMARIES);
        }
        self.current = Some(primary);
        self.report(None);
    }

    /// Logs a problem when it begins and when it ends.
    fn report(&mut self, problem: Option<Problem>) {
        if problem.as_ref().map(discriminant) != self.problem.as_ref().map(discriminant) {
            if let Some(problem) = &problem {
                tracing::warn!("{problem}");
            } else {
                tracing::info!("the Sentinels name this node's primary again");
            }
        }
        self.problem = problem;
    }
}

impl Sentinel {
    async fn ask(&self, name: &str) -> RedisResult<Primary> {
        let idle = self.idle.lock().take().filter(|it| !it.is_closed());
        let mut connection = match idle {
            Some(connection) => connection,
            None => self.dialer.open_at(None).await?,
        };
        // During a failover, only the second command already names the promoted replica.
        let mut query = redis::pipe();
        query.cmd("SENTINEL").arg("MASTER").arg(name);
        query
            .cmd("SENTINEL")
            .arg("GET-MASTER-ADDR-BY-NAME")
            .arg(name);
        let replies = connection.req_packed_commands(&query, 0, 2).await?;
        let (details, address): (BTreeMap<String, String>, Address) =
            redis::from_redis_value(Value::Array(replies).extract_error()?)?;
        *self.idle.lock() = Some(connection);
        let epoch = details.get("config-epoch").and_then(|it| it.parse().ok());
        Ok(Primary {
            epoch: epoch.unwrap_or(0),
            address,
        })
    }
}
