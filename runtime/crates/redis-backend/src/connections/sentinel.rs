//! Discovery of the primary through Redis Sentinel.
//!
//! All Sentinels are asked at once, and the answer with the highest configuration epoch wins, because
//! a Sentinel that has missed a failover still names the old primary.

use std::collections::BTreeMap;
use std::io;
use std::time::Duration;

use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use headcount_cluster::platform::executor::{timeout, timeout_at};
use parking_lot::Mutex;
use redis::{RedisError, RedisResult};
use tokio::time::Instant;

use super::connect::{Connection, Dialer};

/// How long the other Sentinels are awaited after the first answer.
const STRAGGLER_WAIT: Duration = Duration::from_millis(200);

/// A host and a port.
pub(crate) type Address = (String, u16);

/// The Sentinels that monitor one primary.
#[derive(Debug)]
pub(crate) struct Sentinels {
    /// The name under which they monitor it.
    pub(crate) primary_name: String,
    all: Vec<Sentinel>,
    timeout: Duration,
    last_answer: Mutex<Option<Address>>,
}

#[derive(Debug)]
struct Sentinel {
    dialer: Dialer,
    /// Taken while it is in use, so that a query that fails or is cancelled closes it.
    idle: Mutex<Option<Connection>>,
}

impl Sentinels {
    /// `timeout` limits the wait for the first answer.
    pub(crate) fn new(primary_name: String, dialers: Vec<Dialer>, timeout: Duration) -> Self {
        let sentinels = dialers.into_iter().map(|dialer| Sentinel {
            dialer,
            idle: Mutex::default(),
        });
        Self {
            primary_name,
            all: sentinels.collect(),
            timeout,
            last_answer: Mutex::default(),
        }
    }

    /// The primary's address. If no Sentinel answers, it is the last one that any has named.
    pub(crate) async fn primary(&self) -> RedisResult<Address> {
        let mut answers: FuturesUnordered<_> = (self.all.iter())
            .map(|it| async move { (it, timeout(self.timeout, it.ask(&self.primary_name)).await) })
            .collect();
        let (mut best, mut failures) = (None, Vec::new());
        let mut deadline = Instant::now() + 2 * self.timeout;
        while let Ok(Some((sentinel, answer))) = timeout_at(deadline, answers.next()).await {
            match answer.unwrap_or_else(|_| Err(io::Error::from(io::ErrorKind::TimedOut).into())) {
                Ok(answer) => {
                    best = best.max(Some(answer));
                    deadline = deadline.min(Instant::now() + STRAGGLER_WAIT);
                }
                Err(error) => failures.push(format!("{}: {error}", sentinel.dialer.endpoint())),
            }
        }
        let mut last_answer = self.last_answer.lock();
        if let Some((_, address)) = best {
            *last_answer = Some(address);
        }
        last_answer.clone().ok_or_else(|| {
            RedisError::from(io::Error::other(format!(
                "no Sentinel has named it, so check `sentinels` and `primary_name` ({})",
                failures.join("; ")
            )))
        })
    }
}

impl Sentinel {
    /// The configuration epoch and the address of a primary.
    async fn ask(&self, name: &str) -> RedisResult<(u64, Address)> {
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
        let (details, address): (BTreeMap<String, String>, Address) =
            query.query_async(&mut connection).await?;
        *self.idle.lock() = Some(connection);
        let epoch = details.get("config-epoch").and_then(|it| it.parse().ok());
        Ok((epoch.unwrap_or(0), address))
    }
}
