//! First-come, first-served queues of nodes, as in Lamport's bakery algorithm.
//!
//! A queue is a hash with one ephemeral field for each waiting node, so the entry of a crashed or
//! paused node disappears once that node is Down. A ticket is higher than all tickets that its node
//! has seen, and the lowest ticket goes first.
//!
//! A queue provides only fairness. Two nodes may both consider themselves first, so its users get
//! mutual exclusion from `compare_and_set`.
//!
//! The entries of lagging nodes are skipped, because such a node may not see its turn for a long time,
//! or may not reach the leader. It keeps its ticket, and still tries when it finds itself first.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::stream::{SelectAll, select_all};
use futures::{FutureExt as _, StreamExt as _};
use headcount_cluster::NodeId;
use headcount_cluster::platform::executor::{sleep, timeout};
use headcount_presence::Watch;
use tokio::time::Instant;

use crate::lease::{Leases, parse_origin};
use crate::store::Store;

/// How often a waiter checks what it does not watch, such as leases.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// How often a [`HeadProbe`] is repeated while the same node is first.
const PROBE_INTERVAL: Duration = Duration::from_millis(500);

/// This node's access to a queue. Dropping it removes the node's entry.
pub struct WaitQueue {
    leases: Arc<Leases>,
    store: Store,
    key: String,
    field: String,
}

/// A node's entry in a queue.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct QueueEntry {
    /// The ticket of the node's oldest waiter.
    first: u64,
    /// Breaks ties between tickets that were taken concurrently. Begins with the origin that the node
    /// had when it enqueued.
    field: Bytes,
    /// The highest ticket that the node has taken.
    last: u64,
    /// The node's lease term, or empty.
    pub term: String,
}

impl QueueEntry {
    fn is_of_lagging_node(&self, leases: &Leases, lagging: &[NodeId]) -> bool {
        let of_field = || parse_origin(str::from_utf8(&self.field).ok()?);
        let origin = parse_origin(&self.term).or_else(of_field);
        let topology = leases.topology();
        let mut peers = lagging.iter().filter_map(|node| topology.peers.get(node));
        peers.any(|peer| Some(peer.origin) == origin)
    }
}

impl WaitQueue {
    pub fn new(leases: &Arc<Leases>, key: String) -> Self {
        Self {
            leases: Arc::clone(leases),
            store: leases.store.owned(),
            key,
            field: leases.token_of(leases.store.origin()),
        }
    }

    /// Returns the entries of a queue that are not skipped, in no particular order.
    pub fn waiting(leases: &Leases, key: &str) -> impl Iterator<Item = QueueEntry> + use<> {
        let mut entries: Vec<_> = Self::entries(&leases.store, key).collect();
        if !entries.is_empty() {
            let lagging = leases.store.lagging_nodes();
            entries.retain(|entry| !entry.is_of_lagging_node(leases, &lagging));
        }
        entries.into_iter()
    }

    fn entries(store: &Store, key: &str) -> impl Iterator<Item = QueueEntry> + use<> {
        let fields = store.hgetall(key).unwrap_or_default();
        fields.into_iter().filter_map(|(field, value)| {
            let mut words = str::from_utf8(&value).ok()?.split(' ');
            let mut ticket = || words.next()?.parse().ok().filter(|it| *it < u64::MAX / 2);
            Some(QueueEntry {
                first: ticket()?,
                last: ticket()?,
                term: words.next()?.to_owned(),
                field,
            })
        })
    }

    /// Returns a ticket that is higher than all visible ones.
    pub fn next_ticket(&self) -> u64 {
        let entries = Self::entries(&self.store, &self.key);
        entries.map(|entry| entry.last).max().unwrap_or(0) + 1
    }

    /// Returns the entries of other nodes that go before a ticket.
    pub fn ahead_of(&self, ticket: u64) -> impl Iterator<Item = QueueEntry> {
        let own = self.field.as_bytes();
        Self::waiting(&self.leases, &self.key)
            .filter(move |entry| entry.field != own && (entry.first, &*entry.field) < (ticket, own))
    }

    /// Writes this node's entry, if it has changed.
    pub fn publish(&self, first: u64, last: u64, term: &str) {
        let value = format!("{first} {last} {term}");
        let stored = self.store.hget(&self.key, &self.field);
        if stored.is_ok_and(|stored| stored.is_none_or(|stored| stored != value))
            && self
                .store
                .hset_beyond_memory_limit(&self.key, &self.field, value.as_bytes())
                .is_err()
        {
            // An outdated entry would block other nodes. The cause, such as a long name, also
            // fails the command that the caller is waiting to send.
            self.withdraw();
        }
    }

    /// Rewrites this node's entry, and asks the peers to confirm that.
    fn request_confirmation(&self) {
        if let Ok(Some(value)) = self.store.hget(&self.key, &self.field) {
            // This fails only if the node has stopped.
            drop((self.store).hset_beyond_memory_limit(&self.key, &self.field, &value));
            self.store.request_acks();
        }
    }

    /// Removes this node's entry.
    pub fn withdraw(&self) {
        // This fails only if there is no entry.
        drop(self.store.hdel(&self.key, &self.field));
    }
}

impl Drop for WaitQueue {
    fn drop(&mut self) {
        self.withdraw();
    }
}

/// Tests the first node of a queue when it does not take its turn. A paused node is found to lag
/// only once it owes a confirmation.
#[derive(Default)]
pub struct HeadProbe(Option<(QueueEntry, Instant)>);

impl HeadProbe {
    /// Notes whose turn it is. Writes nothing while the queue advances.
    pub fn observe(&mut self, queue: &WaitQueue, head: QueueEntry) {
        let now = Instant::now();
        match &mut self.0 {
            Some((known, due)) if *known == head => {
                if now >= *due {
                    *due = now + PROBE_INTERVAL;
                    queue.request_confirmation();
                }
            }
            _ => self.0 = Some((head, now + POLL_INTERVAL)),
        }
    }
}

/// Wakes a waiter when one of its keys changes. Beyond `max_watches` it only polls.
pub struct Wakeups(SelectAll<Watch>);

impl Wakeups {
    pub fn new(store: &Store, keys: &[&str]) -> Self {
        let watch = |key: &&str| store.watch_with_queue(key.as_bytes(), 64).ok();
        Self(select_all(keys.iter().filter_map(watch)))
    }

    /// Waits until a key has changed since the previous call, or for [`POLL_INTERVAL`].
    pub async fn wait(&mut self) {
        if matches!(timeout(POLL_INTERVAL, self.0.next()).await, Ok(None)) {
            sleep(POLL_INTERVAL).await;
        }
        while self.0.next().now_or_never().flatten().is_some() {}
    }
}
