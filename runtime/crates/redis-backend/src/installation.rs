//! Mutual exclusion of installations that would share their channels.
//!
//! Redis shares channels between databases, so a login in one database would end that player's
//! session in another. The channels cannot be renamed, because other programs use them too. All nodes
//! under one key prefix must therefore have the same database and cluster name.
//!
//! Each node subscribes to a *marker*, a channel that names its installation, and starts only if Redis
//! then lists no other's. Of two that start at once, at least one thus sees the other. Unlike a key, a
//! marker is visible from every database and ends with its process.
//!
//! Markers vanish while their nodes reconnect, and another installation can start meanwhile. So each
//! node also *announces* itself on every new connection, with its start time by Redis' clock. A node
//! that receives another installation's announcement stops if it has started later, and otherwise
//! replies with its own. That also protects a Redis that refuses `PUBSUB CHANNELS`.

use std::fmt;
use std::io::{self, Write as _};
use std::sync::{Arc, Weak};
use std::time::Duration;

use headcount_cluster::platform::executor::{self, timeout};
use headcount_presence::Error;
use headcount_presence::pubsub::SubscriptionKind;
use headcount_presence::types::reserved_keys::{ANNOUNCEMENTS_TOPIC, INSTALLATION_TOPIC_PREFIX};
use tokio::sync::watch;
use tokio::time::Instant;
use tracing::subscriber::NoSubscriber;
use tracing::{Dispatch, dispatcher};

use crate::backend::Backend;
use crate::connections::{permissions, reply};
use crate::error::{RedisFault, backend_error};
use crate::topics::pubsub::escape_glob;

/// How often a starting node finds another installation's marker before it gives up. That marker may
/// belong to a node that is starting too, and withdraws it.
const MAX_CONFLICTS: u32 = 8;

/// The mean delay before a retry, and the minimum between two announcements.
const RETRY_DELAY: Duration = Duration::from_millis(100);

/// How long a starting node that cannot list the markers waits for replies to its announcement.
const REPLY_WAIT: Duration = Duration::from_secs(1);

/// The nodes that are meant to share their players.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Installation {
    pub(crate) database: i64,
    /// A `RedisPresence` without a node has none, and belongs to any cluster in its database.
    pub(crate) cluster: Option<String>,
}

/// The lesser of two takes precedence.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
struct Announcement {
    started_at_micros: u64,
    installation: Installation,
}

/// The result of a search for other installations' markers.
enum Search {
    Found(Installation),
    NotFound,
    Refused,
}

/// Fails if another installation uses this node's channels. Otherwise it keeps others out from now on.
pub(crate) async fn claim_channels(backend: &Arc<Backend>, me: &Installation) -> Result<(), Error> {
    let retry_until = Instant::now() + backend.timeouts.startup;
    let (announcing, due) = watch::channel(());
    let (mut conflicts, mut was_lost) = (0, false);
    let announcement = loop {
        let attempt = try_claim(backend, me, &announcing).await;
        check_not_displaced(backend, me)?;
        match attempt {
            Ok(Ok(announcement)) => break announcement,
            Ok(Err(other)) if conflicts == MAX_CONFLICTS => {
                return Err(backend_error(conflict(backend, me, &other)));
            }
            Ok(Err(_)) => conflicts += 1,
            Err(RedisFault::Disconnected(_)) if !was_lost => was_lost = true,
            Err(fault) if fault.is_retryable() && Instant::now() < retry_until => {}
            Err(fault) if fault.is_channel_refusal() => {
                return Err(permissions::missing_channels(backend));
            }
            Err(fault) => return Err(backend.error(fault)),
        }
        executor::sleep(RETRY_DELAY.mul_f64(2.0 * crate::random::<f64>())).await;
    };
    executor::spawn(keep_announcing(Arc::downgrade(backend), announcement, due));
    Ok(())
}

/// Fails if this node has stopped for an installation that was there first.
pub(crate) fn check_not_displaced(backend: &Backend, me: &Installation) -> Result<(), Error> {
    match &*backend.displaced_by.borrow() {
        Some(other) => Err(backend_error(conflict(backend, me, other))),
        None => Ok(()),
    }
}

/// Returns this node's announcement, or the installation that is in its way.
async fn try_claim(
    backend: &Arc<Backend>,
    me: &Installation,
    announcing: &watch::Sender<()>,
) -> Result<Result<Announcement, Installation>, RedisFault> {
    let announcement = Announcement {
        started_at_micros: redis_time_micros(backend).await?,
        installation: me.clone(),
    };
    // Before subscribing too, so that a node that is refused over and over never disturbs the others.
    if let Search::Found(other) = search(backend, me).await? {
        return Ok(Err(other));
    }
    let marker = [INSTALLATION_TOPIC_PREFIX, me.encode().as_bytes()].concat();
    subscribe(backend, &marker).await?;
    let second_search = search(backend, me).await?;
    if let Search::Found(other) = second_search {
        backend.topics.unsubscribe(&marker);
        return Ok(Err(other));
    }
    listen(backend, announcement.clone(), announcing.clone());
    subscribe(backend, ANNOUNCEMENTS_TOPIC).await?;
    let receivers = announce(backend, &announcement).await?;
    if matches!(second_search, Search::Refused) && receivers > 1 {
        // A timeout means that nobody objects.
        let _ = timeout(REPLY_WAIT, backend.stopped.cancelled()).await;
    }
    Ok(Ok(announcement))
}

async fn search(backend: &Backend, me: &Installation) -> Result<Search, RedisFault> {
    let prefix = backend.prefixed(INSTALLATION_TOPIC_PREFIX);
    let mut command = redis::cmd("PUBSUB");
    command
        .arg("CHANNELS")
        .arg([&escape_glob(&prefix)[..], b"*"].concat());
    let listed = backend.publishing_link().query(&command).await;
    let markers = match listed.and_then(reply::bulks) {
        Err(fault) if fault.has_code("NOPERM") || fault.has_code("ERR") => {
            return Ok(Search::Refused);
        }
        result => result?,
    };
    let other = (markers.iter())
        .filter_map(|it| Installation::decode(str::from_utf8(it.strip_prefix(&*prefix)?).ok()?))
        .find(|it| it.excludes(me));
    Ok(other.map_or(Search::NotFound, Search::Found))
}

async fn subscribe(backend: &Backend, topic: &[u8]) -> Result<(), RedisFault> {
    let confirmed = backend.topics.subscribe(SubscriptionKind::Topic, topic);
    // The connection may still be opening.
    let limit = backend.timeouts.connect + backend.timeouts.command;
    match timeout(limit, confirmed).await {
        // A node must be able to start and clean up a full Redis. The subscription follows later.
        Ok(Ok(Err(fault))) if fault.has_code("OOM") => Ok(()),
        Ok(Ok(result)) => unless_unknown(result).map(drop),
        Ok(Err(_)) | Err(_) => Err(backend.pubsub_fault()),
    }
}

async fn redis_time_micros(backend: &Backend) -> Result<u64, RedisFault> {
    let time = backend.link.query(&redis::cmd("TIME")).await?;
    let (seconds, micros): (u64, u64) = redis::from_redis_value(time)
        .map_err(|_| RedisFault::UnexpectedReply("in response to TIME".into()))?;
    Ok(seconds * 1_000_000 + micros)
}

/// Returns the number of receivers, including this node.
async fn announce(backend: &Backend, announcement: &Announcement) -> Result<usize, RedisFault> {
    let mut command = redis::cmd("PUBLISH");
    command
        .arg(backend.prefixed(ANNOUNCEMENTS_TOPIC))
        .arg(announcement.encode());
    let published = backend.publishing_link().query(&command).await;
    Ok(unless_unknown(published.and_then(reply::count))?.unwrap_or(0))
}

/// A server without pub/sub can still store data.
fn unless_unknown<T>(result: Result<T, RedisFault>) -> Result<Option<T>, RedisFault> {
    match result {
        Err(fault) if fault.has_code("ERR") => Ok(None),
        result => result.map(Some),
    }
}

/// Handles the others' announcements on the pub/sub task, so that a displaced node delivers no further
/// message.
fn listen(backend: &Arc<Backend>, mine: Announcement, announcing: watch::Sender<()>) {
    let weak = Arc::downgrade(backend);
    backend.topics.call_on_announcements(move |message| {
        let Some(message) = message else {
            // The connection is new, or an announcement may have been dropped.
            return announcing.send_replace(());
        };
        let Some(theirs) =
            Announcement::decode(message).filter(|it| it.installation.excludes(&mine.installation))
        else {
            return;
        };
        if mine < theirs {
            announcing.send_replace(());
        } else if let Some(backend) = weak.upgrade() {
            backend.displaced_by.send_replace(Some(theirs.installation));
            backend.stop();
        }
    });
}

/// Announces this node when that is `due`, and on each new connection, until the node stops.
async fn keep_announcing(backend: Weak<Backend>, mine: Announcement, mut due: watch::Receiver<()>) {
    let Some((stopped, mut reconnected)) = backend.upgrade().map(|it| {
        let reconnected = Box::pin(next_connection(&it));
        (it.stopped.clone(), reconnected)
    }) else {
        return;
    };
    loop {
        tokio::select! {
            () = stopped.cancelled() => {}
            () = &mut reconnected => {}
            _ = due.changed() => {}
        }
        let Some(backend) = backend.upgrade() else {
            return;
        };
        if stopped.is_cancelled() {
            return log_displacement(&backend, &mine.installation);
        }
        reconnected.set(next_connection(&backend));
        if announce(&backend, &mine).await.is_err() {
            due.mark_changed();
        }
        drop(backend);
        executor::sleep(RETRY_DELAY).await;
    }
}

fn next_connection(backend: &Backend) -> impl Future<Output = ()> + use<> {
    let link = backend.publishing_link();
    link.wait_for_reconnect(link.generation())
}

/// Prints the reason if the program has no log, because its calls only say that the node has stopped.
fn log_displacement(backend: &Backend, me: &Installation) {
    let Some(other) = backend.displaced_by.borrow().clone() else {
        return;
    };
    let reason = conflict(backend, me, &other);
    let message = format!("this node has stopped for one that had started earlier: {reason}");
    if dispatcher::get_default(Dispatch::is::<NoSubscriber>) {
        let _ = writeln!(io::stderr(), "headcount: error: {message}");
    } else {
        tracing::error!(name = backend.name, "{message}");
    }
}

fn conflict(backend: &Backend, me: &Installation, other: &Installation) -> String {
    format!(
        "{} is in use by another installation, which has {other}, whereas this node has {me}. Redis \
         shares its channels between databases, so each would receive the other's messages and end \
         its players' sessions. If they belong together, give them the same database and `cluster`. \
         Otherwise give this one its own Redis, or its own `key_prefix`, under which it starts \
         without data",
        backend.description
    )
}

impl Installation {
    fn excludes(&self, other: &Self) -> bool {
        let names = self.cluster.as_ref().zip(other.cluster.as_ref());
        self.database != other.database || names.is_some_and(|(mine, theirs)| mine != theirs)
    }

    /// `DATABASE` or `DATABASE:CLUSTER`.
    fn encode(&self) -> String {
        match &self.cluster {
            Some(cluster) => format!("{}:{cluster}", self.database),
            None => self.database.to_string(),
        }
    }

    fn decode(text: &str) -> Option<Self> {
        let mut parts = text.splitn(2, ':');
        Some(Self {
            database: parts.next()?.parse().ok()?,
            cluster: parts.next().map(str::to_owned),
        })
    }
}

impl fmt::Display for Installation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "database {}", self.database)?;
        match &self.cluster {
            Some(cluster) => write!(f, " and the cluster name {cluster:?}"),
            None => Ok(()),
        }
    }
}

impl Announcement {
    /// The start time, a space, and the installation.
    fn encode(&self) -> String {
        format!("{} {}", self.started_at_micros, self.installation.encode())
    }

    fn decode(message: &[u8]) -> Option<Self> {
        let (time, installation) = str::from_utf8(message).ok()?.split_once(' ')?;
        Some(Self {
            started_at_micros: time.parse().ok()?,
            installation: Installation::decode(installation)?,
        })
    }
}
