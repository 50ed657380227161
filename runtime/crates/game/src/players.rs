//! Players: one session for each account, and the online status of friends.
//!
//! An account is a hash with one ephemeral field for each session, whose value is the status.
//! Fields sort by login time, and a login sorts after all sessions that its node has seen. The
//! greatest field is the current session, so all nodes agree on it without an atomic command. A
//! login returns only after the other nodes have applied it, so a login that starts later sorts
//! later, regardless of clocks. Only on a node that was skipped as overdue do the clocks decide.

use std::collections::BTreeMap;
use std::fmt;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::TryRecvError;
use std::task::{Context, Poll};

use bytes::Bytes;
use futures::{Stream, StreamExt as _};
use headcount_cluster::platform::executor;
use headcount_cluster::platform::sync_stream::SyncStream;
use headcount_locks::store::Store;
use headcount_presence::internal::LOGIN_PREFIX;
use headcount_presence::{Arg, Error};
use xxhash_rust::xxh3::xxh3_64;

use crate::key_listener::Listener;
use crate::services::NodeServices;
use headcount_presence::DisconnectReason;
use headcount_presence::Names;

/// The length of the login time at the start of a field, in hexadecimal digits.
const TIME_DIGITS: usize = 16;

/// The players of the cluster: who is logged in, with one session for each account.
///
/// # Examples
/// ```
/// use headcount::{DisconnectReason, Node};
///
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// let node = Node::builder("game-1").listen("127.0.0.1:0").start().await?;
/// let players = node.players();
/// let phone = players.login("alice", "in the lobby").await?;
/// let _desktop = players.login("alice", "in a match").await?; // on any node
/// assert_eq!(phone.ended().await, DisconnectReason::Replaced);
///
/// let online = players.online(["alice", "bob"])?;
/// assert_eq!(online["alice"], "in a match");
/// assert!(!online.contains_key("bob"));
/// # node.leave().await;
/// # Ok(())
/// # }
/// ```
#[derive(Clone)]
pub struct Players {
    services: Arc<NodeServices>,
}

impl Players {
    #[doc(hidden)]
    pub fn new(services: &Arc<NodeServices>) -> Self {
        Self {
            services: Arc::clone(services),
        }
    }

    /// Starts a session, and ends the account's earlier session on any node. `status` is what
    /// friends see. Returns once the node is ready and all reachable nodes know of the login. It
    /// skips a paused or overloaded node after half a second, unless that has the earlier session:
    /// then it waits for at most [`subscribe_wait`](headcount_presence::Limits::subscribe_wait).
    ///
    /// Of several concurrent logins exactly one remains. The others return a session that has
    /// ended.
    ///
    /// # Errors
    /// [`Error::EmptyName`], [`Error::TooLarge`], [`Error::OutOfMemory`], [`Error::TooMany`]
    /// watches, [`Error::Closed`].
    pub async fn login(
        &self,
        account: impl AsRef<str>,
        status: impl Arg,
    ) -> Result<PlayerSession, Error> {
        let services = &self.services;
        let account = account.as_ref();
        if account.is_empty() {
            return Err(Error::EmptyName { what: "account" });
        }
        let listener = Listener::open(services, LOGIN_PREFIX, &self.check_accounts(account)?)?;
        if !services.wait_until_ready().await {
            return Err(Error::Closed);
        }
        let key = account_key(account);
        let latest = current_session(&services.store, &key)?;
        let latest = latest.and_then(|(field, _)| login_time(&field));
        let now = services.store.now().0;
        let time = latest.map_or(now, |latest| now.max(latest.saturating_add(1)));
        let earlier_nodes = services.store.read(|view| view.owners(key.as_bytes()));
        let session = PlayerSession {
            store: services.store.session(),
            key,
            field: format!("{time:0TIME_DIGITS$x}{}", services.unique_token()),
            has_ended: AtomicBool::new(false),
            listener,
        };
        session.store.hset(&session.key, &session.field, status)?;
        session.remove_earlier()?;
        services.store.wait_for_replication_to(&earlier_nodes).await;
        // Concurrent logins may have arrived since.
        session.remove_earlier()?;
        Ok(session)
    }

    /// Returns those of the accounts that are online, each with its status. Reads one key of the
    /// local replica for each account.
    ///
    /// # Errors
    /// [`Error::TooLarge`], [`Error::TooMany`] accounts, [`Error::Closed`].
    pub fn online(&self, accounts: impl Names) -> Result<BTreeMap<String, Bytes>, Error> {
        let mut online = BTreeMap::new();
        for account in self.check_accounts(accounts)? {
            if let Some(status) = read_status(&self.services.store, &account)? {
                online.insert(account, status);
            }
        }
        Ok(online)
    }

    /// Streams the status changes of these accounts, starting with those that are online.
    ///
    /// # Errors
    /// As [`online`](Self::online), and [`Error::TooMany`] watches.
    pub fn follow(&self, accounts: impl Names) -> Result<StatusChanges, Error> {
        let listener = Listener::open(
            &self.services,
            LOGIN_PREFIX,
            &self.check_accounts(accounts)?,
        )?;
        let reader = StatusReader {
            reported: vec![None; listener.len()],
            listener,
        };
        let changes = futures::stream::unfold(reader, async |mut reader| {
            Some((reader.next().await?, reader))
        });
        Ok(StatusChanges(SyncStream::new(changes)))
    }

    fn check_accounts(&self, accounts: impl Names) -> Result<Vec<String>, Error> {
        let accounts = accounts.names();
        let limits = self.services.dispatcher.limits();
        if accounts.len() > limits.max_arguments {
            return Err(Error::TooMany {
                what: "accounts",
                count: accounts.len(),
                limit: limits.max_arguments,
                name: "max_arguments",
            });
        }
        let limit = limits.max_key_bytes.saturating_sub(LOGIN_PREFIX.len());
        match accounts.iter().find(|account| account.len() > limit) {
            Some(account) => Err(Error::TooLarge {
                what: "account",
                bytes: account.len(),
                limit,
                name: "max_key_bytes",
            }),
            None => Ok(accounts),
        }
    }
}

impl fmt::Debug for Players {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Players").finish_non_exhaustive()
    }
}

/// An account's session. The account is online until this value is dropped or the node is gone.
#[must_use = "the player is logged out when this is dropped"]
pub struct PlayerSession {
    /// Owns the session's field.
    store: Store,
    key: String,
    field: String,
    has_ended: AtomicBool,
    listener: Listener,
}

impl PlayerSession {
    /// Whether this is still the account's session. Once false, it stays false.
    pub fn is_current(&self) -> bool {
        self.end_reason().is_none()
    }

    /// Waits until a later login replaces this session, or this node leaves or stops. Cancel safe.
    pub async fn ended(&self) -> DisconnectReason {
        loop {
            let change = self.listener.next_change();
            if let Some(reason) = self.end_reason() {
                return reason;
            }
            change.await;
        }
    }

    /// Replaces the status that friends see. Does nothing if the session has been replaced.
    ///
    /// # Errors
    /// [`Error::TooLarge`], [`Error::OutOfMemory`], [`Error::Closed`].
    pub fn set_status(&self, status: impl Arg) -> Result<(), Error> {
        if self.end_reason() != Some(DisconnectReason::Replaced) {
            self.store.hset(&self.key, &self.field, status)?;
        }
        Ok(())
    }

    fn end_reason(&self) -> Option<DisconnectReason> {
        if !self.has_ended.load(Ordering::Relaxed) {
            let Ok(current) = current_session(&self.store, &self.key) else {
                return Some(DisconnectReason::NodeStopped);
            };
            if current.is_some_and(|(field, _)| field == self.field) {
                let is_leaving = self.listener.services.leaving.is_cancelled();
                return is_leaving.then_some(DisconnectReason::NodeStopped);
            }
            self.has_ended.store(true, Ordering::Relaxed);
            // This fails only if the node has left, which removes the field too.
            let _ = self.store.hdel(&self.key, &self.field);
        }
        Some(DisconnectReason::Replaced)
    }

    /// Removes all sessions but the latest, so that none becomes current again after its logout.
    fn remove_earlier(&self) -> Result<(), Error> {
        let mut sessions = self.store.hgetall(&self.key)?;
        sessions.sort();
        sessions.pop();
        for (field, _) in sessions {
            self.store.hdel(&self.key, field)?;
        }
        Ok(())
    }
}

impl Drop for PlayerSession {
    fn drop(&mut self) {
        // An earlier session may have become visible when a partition healed. This fails only if
        // the node has left.
        let _ = self.remove_earlier();
    }
}

impl fmt::Debug for PlayerSession {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("PlayerSession")
            .field("key", &self.key)
            .finish_non_exhaustive()
    }
}

/// The status changes of the accounts given to [`Players::follow`]. A slow reader gets only the
/// latest status of each account, and never a gap.
#[must_use = "the accounts are followed only until this is dropped"]
pub struct StatusChanges(SyncStream<StatusChange>);

struct StatusReader {
    listener: Listener,
    /// For each account that was last reported as online, a digest of its status.
    reported: Vec<Option<u64>>,
}

/// An account has come online, gone offline or changed its status.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct StatusChange {
    /// The account.
    pub account: String,
    /// Its status, or `None` if it is offline.
    pub status: Option<Bytes>,
}

impl StatusChanges {
    /// Receives the next change, or `None` once the node leaves or stops. Cancel safe.
    pub async fn recv(&mut self) -> Option<StatusChange> {
        self.next().await
    }

    /// Like [`recv`](Self::recv), but never waits.
    ///
    /// # Errors
    /// `Empty` if nothing has arrived yet, and `Disconnected` once the stream has ended.
    pub fn try_recv(&mut self) -> Result<StatusChange, TryRecvError> {
        executor::try_recv(self)
    }
}

impl Stream for StatusChanges {
    type Item = StatusChange;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        self.0.poll_next_unpin(context)
    }
}

impl fmt::Debug for StatusChanges {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("StatusChanges").finish_non_exhaustive()
    }
}

impl StatusReader {
    async fn next(&mut self) -> Option<StatusChange> {
        let services = &self.listener.services;
        while !services.leaving.is_cancelled() {
            let change = self.listener.next_change();
            let Some((position, account)) = self.listener.take_changed() else {
                change.await;
                continue;
            };
            let status = read_status(&services.store, &account).ok()?;
            let digest = status.as_deref().map(xxh3_64);
            if std::mem::replace(&mut self.reported[position], digest) != digest {
                return Some(StatusChange { account, status });
            }
        }
        None
    }
}

fn account_key(account: &str) -> String {
    [LOGIN_PREFIX, account].concat()
}

fn login_time(field: &[u8]) -> Option<u64> {
    u64::from_str_radix(str::from_utf8(field.get(..TIME_DIGITS)?).ok()?, 16).ok()
}

/// The field and status of an account's latest session.
fn current_session(store: &Store, key: &str) -> Result<Option<(Bytes, Bytes)>, Error> {
    Ok(store.hgetall(key)?.into_iter().max())
}

fn read_status(store: &Store, account: &str) -> Result<Option<Bytes>, Error> {
    Ok(current_session(store, &account_key(account))?.map(|(_, status)| status))
}
