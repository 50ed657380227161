//! Shared state of a `RedisPresence`: its connections, scripts and lease, and command execution.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering};

use headcount_presence::{Error, Limits, Type};
use parking_lot::Mutex;
use redis::{Cmd, Value};
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::{Instant, timeout, timeout_at};
use tokio_util::task::AbortOnDropHandle;

use super::blocking_pops::Pops;
use super::connection::{Link, Numbered, Timeouts};
use super::error::{Fault, backend, wrong_type};
use super::lease::Holding;
use super::owned_cache::{Belongings, suffix};
use super::scripts::{Call, Prepared, Scripts};

use super::pubsub::Topics;

/// The owner of the entries that a handle writes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Belongs {
    Everybody,
    /// One of the node's sessions, numbered from one. Zero is the node itself.
    Session(u32),
}

impl Belongs {
    pub(super) const NODE: Self = Self::Session(0);
}

/// Tracks the connection on which the lease was last verified. A new connection may lead to a Redis with older data, so
/// no write script runs on it until that server's sequence numbers are above all those that this node has seen.
#[derive(Debug, Default)]
pub(super) struct Met {
    /// The number of the latest verified connection.
    pub(super) number: u64,
    /// A later connection on which verification failed, and the reason.
    pub(super) refusal: Option<(u64, Fault)>,
}

impl Met {
    fn may_be_written_over(&self, number: u64) -> Option<Result<(), Fault>> {
        match &self.refusal {
            _ if number <= self.number => Some(Ok(())),
            // Removals still work when Redis is out of memory.
            Some((refused, fault)) if *refused == number && fault.is("OOM") => Some(Ok(())),
            Some((refused, fault @ Fault::Refused { .. })) if *refused == number => Some(Err(fault.clone())),
            Some(_) | None => None,
        }
    }
}

#[derive(Debug)]
pub(super) struct Backend {
    /// The description of the server in error messages.
    pub(super) address: String,
    /// Host and port, or a path.
    pub(super) place: String,
    pub(super) prefix: Vec<u8>,
    /// The prefix of the ownership records' keys.
    pub(super) meta: Vec<u8>,
    pub(super) name: String,
    pub(super) limits: Limits,
    pub(super) timeouts: Timeouts,
    pub(super) link: Arc<Link>,
    /// The connection for publishing, if it is separate from `link`.
    pub(super) publishing: Option<Arc<Link>>,
    pub(super) scripts: Scripts,
    pub(super) topics: Topics,
    pub(super) pops: Pops,
    pub(super) belongings: Mutex<Belongings>,
    pub(super) holding: watch::Sender<Holding>,
    /// When the lease expires, according to the latest heartbeat.
    pub(super) good_until: Mutex<Option<Instant>>,
    /// The connection on which the lease was last verified.
    pub(super) met: watch::Sender<Met>,
    /// Reports ended sessions to the lease task. Sending zero triggers an immediate heartbeat instead.
    pub(super) ended: mpsc::UnboundedSender<u32>,
    pub(super) closed: AtomicBool,
    pub(super) families: AtomicU64,
    pub(super) sessions: AtomicU32,
    /// The lease task.
    pub(super) keeper: Mutex<Option<AbortOnDropHandle<()>>>,
}

impl Drop for Backend {
    fn drop(&mut self) {
        // End the open subscriptions.
        self.topics.subscribers.close();
    }
}

impl Backend {
    /// Stops without notifying Redis. Returns false if it had already stopped.
    pub(super) fn stop(&self) -> bool {
        let is_first = !self.closed.swap(true, Ordering::AcqRel);
        drop(self.keeper.lock().take());
        self.topics.close();
        is_first
    }

    pub(super) fn check_open(&self) -> Result<(), Error> {
        if self.closed.load(Ordering::Acquire) { Err(Error::Closed) } else { Ok(()) }
    }

    /// Returns a key with the prefix, as stored in Redis.
    pub(super) fn key(&self, key: &[u8]) -> Vec<u8> {
        [&self.prefix[..], key].concat()
    }

    pub(super) fn error(&self, fault: Fault) -> Error {
        fault.into_error(&self.address)
    }

    /// Waits until Redis has confirmed a subscription.
    pub(super) async fn confirmed(&self, confirmed: oneshot::Receiver<Result<(), Fault>>) -> Result<(), Error> {
        match timeout(self.timeouts.command, confirmed).await {
            Ok(Ok(outcome)) => outcome.map_err(|fault| self.error(fault)),
            Ok(Err(_)) => Err(Error::Closed),
            Err(_) => {
                let why = "the pub/sub connection was lost, or Redis is not responding on it".into();
                Err(self.error(Fault::Unreachable { why, waited: self.timeouts.command }))
            }
        }
    }

    /// Sends a command that works on keys of one type.
    pub(super) async fn typed(&self, command: &Cmd, keys: &[&[u8]], needed: Type) -> Result<Value, Error> {
        match self.link.ask(command).await {
            Ok(value) => Ok(value),
            Err(fault) => Err(self.typed_error(fault, keys, needed).await),
        }
    }

    /// Converts a command's fault into an error. For `WRONGTYPE`, it looks up the offending key and its type.
    pub(super) async fn typed_error(&self, fault: Fault, keys: &[&[u8]], needed: Type) -> Error {
        let is_wrong_type =
            matches!(&fault, Fault::Refused { code, detail } if code == "WRONGTYPE" || detail.contains("WRONGTYPE"));
        if !is_wrong_type {
            return self.error(fault);
        }
        let wanted = needed.to_string();
        let mut guilty = (keys.first().copied().unwrap_or_default(), "none".to_owned());
        for key in keys {
            let found = match self.link.ask(redis::cmd("TYPE").arg(self.key(key))).await {
                Ok(Value::SimpleString(found)) => found,
                Ok(_) => continue,
                Err(fault) => return self.error(fault),
            };
            if found != "none" && found != wanted {
                guilty = (key, found);
                break;
            }
        }
        wrong_type(guilty.0, &guilty.1, needed)
    }

    /// Builds a call to a script that operates on a user's key.
    pub(super) fn call(&self, script: &Prepared, owner: &str, key: &[u8]) -> Call {
        script.call([&self.meta[..], &self.key(key)]).arg(owner)
    }

    /// Builds a call to a script that maintains leases and ownership records.
    pub(super) fn upkeep(&self, script: &Prepared) -> Call {
        script.call([&self.meta[..]]).arg("")
    }

    /// Runs a script.
    pub(super) async fn run(&self, call: &Call) -> Result<Value, Fault> {
        self.run_over(self.link.connection(Instant::now() + self.timeouts.command).await?, call).await
    }

    /// Runs a script on this specific connection.
    pub(super) async fn run_over(&self, connection: Numbered, call: &Call) -> Result<Value, Fault> {
        match self.link.ask_over(connection.clone(), &call.by_name()).await {
            Err(fault) if fault.is("NOSCRIPT") => self.link.ask_over(connection, &call.in_full()).await,
            outcome => outcome,
        }
    }

    /// Runs a write script, waiting for a connection on which the lease has been verified.
    pub(super) async fn write(&self, call: &Call) -> Result<Value, Fault> {
        let deadline = Instant::now() + self.timeouts.command;
        let mut met = self.met.subscribe();
        loop {
            let connection = self.link.connection(deadline).await?;
            let verdict = met.borrow_and_update().may_be_written_over(connection.number);
            match verdict {
                Some(Ok(())) => return self.run_over(connection, call).await,
                Some(Err(refusal)) => return Err(refusal),
                None => {}
            }
            if !matches!(timeout_at(deadline, met.changed()).await, Ok(Ok(()))) {
                let why = "this node has not yet verified its lease on the new connection".into();
                return Err(Fault::Unreachable { why, waited: self.timeouts.command });
            }
        }
    }

    /// Runs a write script for an owner, and returns the origin used along with the result. If the lease turns out to
    /// be lost, it waits for a new one and retries.
    pub(super) async fn write_owned(
        &self,
        session: u32,
        call: impl Fn(&str) -> Call,
    ) -> Result<(String, Result<Value, Fault>), Error> {
        let deadline = Instant::now() + self.timeouts.command;
        loop {
            let origin = self.origin(deadline).await?;
            let owner = format!("{origin}{}", suffix(session));
            match self.write(&call(&owner)).await {
                Err(fault) if fault.is("LEASELOST") => self.suspect(&origin),
                outcome => return Ok((origin, outcome)),
            }
        }
    }

    /// Returns the origin of this node's lease, waiting until `deadline` if it has none.
    async fn origin(&self, deadline: Instant) -> Result<String, Error> {
        let mut holding = self.holding.subscribe();
        // After a timeout, the current state gives the reason.
        let _ = timeout_at(deadline, holding.wait_for(Holding::is_held)).await;
        let holding = holding.borrow();
        match &*holding {
            Holding::Held { origin } => Ok(origin.clone()),
            Holding::Lost { why } => {
                Err(backend(format!("nothing was written, because the node {} has lost its lease: {why}", self.name)))
            }
        }
    }

    /// Marks the lease of `origin` as lost and triggers a heartbeat.
    fn suspect(&self, origin: &str) {
        let lost = Holding::Lost { why: "it expired, and the node is acquiring a new one".into() };
        self.holding.send_if_modified(|holding| {
            let suspected = matches!(holding, Holding::Held { origin: held } if held == origin);
            if suspected {
                *holding = lost;
            }
            suspected
        });
        // Zero is not a session. If the lease task is gone, the backend has stopped.
        let _ = self.ended.send(0);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn refused(code: &str) -> Fault {
        Fault::Refused { code: code.into(), detail: String::new() }
    }

    #[test]
    fn writes_wait_until_the_lease_is_verified_on_their_connection() {
        let verdict = |refusal: Option<(u64, Fault)>, number| {
            let verdict = Met { number: 2, refusal }.may_be_written_over(number);
            verdict.map(|allowed| allowed.is_ok())
        };
        assert_eq!(verdict(None, 2), Some(true));
        assert_eq!(verdict(None, 3), None, "a new connection may reach a Redis with older data");
        assert_eq!(verdict(Some((3, refused("LOADING"))), 3), Some(false), "the failure is reported");
        assert_eq!(verdict(Some((3, refused("LOADING"))), 4), None);
        assert_eq!(verdict(Some((3, refused("OOM"))), 3), Some(true), "removals still work");
        assert_eq!(verdict(Some((3, Fault::Lost(String::new()))), 3), None);
    }
}
