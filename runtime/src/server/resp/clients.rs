//! The registry of connected clients, with each one's metadata and pending pub/sub messages.
//!
//! A publisher adds the encoded message to a client's inbox while it holds the state lock. The lock order is therefore
//! the state first, then an inbox.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::ops::Deref;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::task::Waker;

use bytes::Bytes;
use headcount_presence::door::{Listener, Passing, SHARD_PREFIX};
use parking_lot::Mutex;
use tokio::time::Instant;

use super::Door;
use super::auth::DEFAULT_USER;
use super::output::Output;
use super::replies::{Protocol, Replies};

#[derive(Debug, Default)]
pub(super) struct Clients {
    all: Mutex<BTreeMap<u64, Arc<Client>>>,
    last_id: AtomicU64,
}

#[derive(Debug)]
pub(super) struct Client {
    pub(super) id: u64,
    from: Option<SocketAddr>,
    /// The local address that it connected to, or `None` on a Unix socket.
    pub(super) to: Option<SocketAddr>,
    pub(super) since: Instant,
    /// Whether it is blocked in a pop that has no element yet, or in `WAIT` or `WAITAOF`.
    pub(super) is_blocked: AtomicBool,
    pub(super) about: Mutex<About>,
    inbox: Mutex<Inbox>,
    max_unread_bytes: usize,
}

/// The metadata shown by `CLIENT LIST`.
#[derive(Debug, Clone)]
pub(super) struct About {
    pub(super) name: String,
    pub(super) user: String,
    pub(super) library: String,
    pub(super) library_version: String,
    /// The number of channel, pattern and shard channel subscriptions.
    pub(super) subscriptions: [usize; 3],
}

#[derive(Debug, Default)]
struct Inbox {
    output: Output,
    protocol: Protocol,
    end: Option<End>,
    waker: Option<Waker>,
}

/// Why the node closes a connection. A later variant takes precedence over an earlier one.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum End {
    Parting,
    Killed,
    Slow,
    /// A subscriber missed messages. Disconnecting is the only way to signal that in this protocol.
    Missed,
}

/// A client's registration in [`Clients`], removed on drop.
pub(super) struct Entered {
    pub(super) door: Arc<Door>,
    pub(super) client: Arc<Client>,
}

impl Clients {
    pub(super) fn next_id(&self) -> u64 {
        self.last_id.fetch_add(1, Ordering::Relaxed) + 1
    }

    /// The number of connections since startup.
    pub(super) fn total(&self) -> u64 {
        self.last_id.load(Ordering::Relaxed)
    }

    pub(super) fn count(&self) -> usize {
        self.all.lock().len()
    }

    pub(super) fn all(&self) -> Vec<Arc<Client>> {
        self.all.lock().values().cloned().collect()
    }
}

impl Client {
    pub(super) fn new(id: u64, from: Option<SocketAddr>, to: Option<SocketAddr>, max_unread_bytes: usize) -> Self {
        let (is_blocked, about, inbox) = Default::default();
        Self { id, from, to, since: Instant::now(), is_blocked, about, inbox, max_unread_bytes }
    }

    pub(super) fn from(&self) -> String {
        self.from.map_or_else(|| "unix:0".to_owned(), |from| from.to_string())
    }

    /// Its address and self-reported labels, in the format of `CLIENT LIST`.
    pub(super) fn describe(&self) -> String {
        let about = self.about.lock();
        let labels = [("name", &about.name), ("lib-name", &about.library)];
        let given = labels.into_iter().filter(|(_, value)| !value.is_empty());
        given.fold(self.from(), |text, (label, value)| format!("{text} {label}={value}"))
    }

    pub(super) fn is_blocked(&self) -> bool {
        self.is_blocked.load(Ordering::Relaxed)
    }

    pub(super) fn protocol(&self) -> Protocol {
        self.inbox.lock().protocol
    }

    pub(super) fn end(&self, end: End) {
        let mut inbox = self.inbox.lock();
        inbox.end = inbox.end.max(Some(end));
        inbox.wake();
    }

    /// Appends pending messages to the replies, and encodes future messages in the same protocol version.
    pub(super) fn collect(&self, out: &mut Replies) {
        let mut inbox = self.inbox.lock();
        out.output.append(&mut inbox.output);
        inbox.protocol = out.protocol;
    }

    /// Like [`collect`](Self::collect), and registers `waker` for the next message or a request to close the
    /// connection.
    pub(super) fn poll(&self, out: &mut Output, waker: &Waker) -> Option<End> {
        let mut inbox = self.inbox.lock();
        if !inbox.output.is_empty() {
            if out.len() > self.max_unread_bytes {
                return Some(End::Slow);
            }
            out.append(&mut inbox.output);
        }
        inbox.waker.get_or_insert_with(|| waker.clone());
        inbox.end
    }
}

impl Listener for Client {
    fn hear(&self, message: &mut Passing<'_>) {
        let mut inbox = self.inbox.lock();
        if inbox.output.len() > self.max_unread_bytes {
            inbox.end = inbox.end.max(Some(End::Slow));
        } else {
            let Passing { topic, pattern, payload, ref mut encoded } = *message;
            let protocol = inbox.protocol;
            inbox
                .output
                .share(encoded[protocol as usize].get_or_insert_with(|| encode(protocol, topic, pattern, payload)));
        }
        inbox.wake();
    }

    fn miss(&self) {
        self.end(End::Missed);
    }
}

impl Inbox {
    fn wake(&mut self) {
        if let Some(waker) = self.waker.take() {
            waker.wake();
        }
    }
}

fn encode(protocol: Protocol, topic: &[u8], pattern: Option<&[u8]>, payload: &[u8]) -> Bytes {
    let mut out = Replies::new(protocol);
    out.output.tail.reserve(96 + topic.len() + pattern.map_or(0, <[u8]>::len) + payload.len());
    let written = match (pattern, topic.strip_prefix(SHARD_PREFIX)) {
        (Some(pattern), _) => out.push(4).each([b"pmessage", pattern, topic, payload]),
        (None, Some(channel)) => out.push(3).each([b"smessage", channel, payload]),
        (None, None) => out.push(3).each([b"message", topic, payload]),
    };
    written.expect("a message is always smaller than the reply size limit");
    out.output.tail.into()
}

impl Default for About {
    fn default() -> Self {
        let (name, library, library_version, subscriptions) = Default::default();
        Self { name, user: DEFAULT_USER.to_owned(), library, library_version, subscriptions }
    }
}

impl Entered {
    pub(super) fn new(door: &Arc<Door>, client: Client) -> Self {
        let client = Arc::new(client);
        door.clients.all.lock().insert(client.id, Arc::clone(&client));
        door.node.resp.connections.fetch_add(1, Ordering::Relaxed);
        Self { door: Arc::clone(door), client }
    }
}

impl Deref for Entered {
    type Target = Client;

    fn deref(&self) -> &Client {
        &self.client
    }
}

impl Drop for Entered {
    fn drop(&mut self) {
        self.door.clients.all.lock().remove(&self.client.id);
        self.door.node.resp.connections.fetch_sub(1, Ordering::Relaxed);
    }
}
