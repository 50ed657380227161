//! The registry of connected clients, with each one's metadata and pending pub/sub messages.
//!
//! A publisher adds the encoded message to a client's inbox while it holds the lock on the node's
//! state. Code that needs both locks must therefore take the state lock before an inbox's lock.
//!
//! An idle connection lends its stream to its inbox, for [direct writes](crate::connection::direct_writes). It
//! takes it back, with what is unsent, before it produces any output of its own.

use std::collections::BTreeMap;
use std::fmt;
use std::net::SocketAddr;
use std::ops::Deref;
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, AtomicU8, AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::task::{Context, Poll, Waker};

use headcount_rpc::client::budget::{Charge, Usage};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use crate::ServerState;
use crate::acl::DEFAULT_USER;
use crate::channels::reserved::PublishFilter;
use crate::channels::subscriptions::SubscribedNames;
use crate::connection::direct_writes;
use crate::protocol::output::{Chunk, OutputBuffer};
use crate::protocol::replies::{Protocol, ReplyWriter};
use crate::protocol::stream::WeakStream;
use crate::store::{ListenerMessage, MessageListener, Owner, SHARD_PREFIX};

/// A larger message is left to the subscriber's thread, which then copies and encrypts it.
const MAX_DIRECT_BYTES: usize = 16 * 1024;

#[derive(Debug, Default)]
pub(crate) struct ClientRegistry {
    all: Mutex<BTreeMap<u64, Arc<Client>>>,
    last_id: AtomicU64,
}

#[derive(Debug)]
pub(crate) struct Client {
    pub(crate) id: u64,
    peer_addr: Option<SocketAddr>,
    /// The local address that it connected to, or `None` on a Unix socket.
    pub(crate) local_addr: Option<SocketAddr>,
    pub(crate) connected_at: Instant,
    /// Whether it is blocked in a pop that has no element yet, or in `WAIT` or `WAITAOF`.
    pub(crate) is_blocked: AtomicBool,
    /// Whether it has subscribed to `+switch-master`.
    pub(crate) follows_failovers: AtomicBool,
    /// Whether it has sent a command that the primary executes.
    pub(crate) uses_primary: AtomicBool,
    /// The number of its selected database.
    pub(crate) database: AtomicU8,
    pub(crate) info: Mutex<ClientInfo>,
    /// The state lock must not be taken while this is held.
    pub(crate) subscribed: Mutex<SubscribedNames>,
    pub(crate) activity: Mutex<Activity>,
    /// The owner of its ephemeral entries.
    pub(crate) owner: Mutex<Option<Owner>>,
    pub(crate) commands: AtomicU64,
    pub(crate) bytes_in: AtomicU64,
    pub(crate) bytes_out: AtomicU64,
    pub(crate) usage: Arc<Usage>,
    pub(crate) filter: Arc<PublishFilter>,
    inbox: Mutex<Inbox>,
    max_unread_bytes: usize,
}

/// The metadata shown by `CLIENT LIST`.
#[derive(Debug, Clone)]
pub(crate) struct ClientInfo {
    pub(crate) name: String,
    pub(crate) user: String,
    pub(crate) library: String,
    pub(crate) library_version: String,
    /// The number of channel, pattern and shard channel subscriptions.
    pub(crate) subscriptions: [usize; 3],
    /// On the primary, the client whose forwarded commands this one executes.
    pub(crate) forwarded_for: Option<ClientLabel>,
}

/// What the logs say of a client: its address, and the labels that it has reported.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct ClientLabel {
    addr: Option<SocketAddr>,
    pub(crate) name: String,
    library: String,
}

impl ClientLabel {
    pub(crate) fn addr(&self) -> String {
        format_addr(self.addr)
    }
}

/// The format is that of `CLIENT LIST`.
impl fmt::Display for ClientLabel {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.addr())?;
        let labels = [("name", &self.name), ("lib-name", &self.library)];
        let mut given = labels.into_iter().filter(|(_, value)| !value.is_empty());
        given.try_for_each(|(label, value)| write!(f, " {label}={value}"))
    }
}

fn format_addr(addr: Option<SocketAddr>) -> String {
    addr.map_or_else(|| "unix:0".to_owned(), |addr| addr.to_string())
}

/// What a connection was last doing, for `CLIENT LIST`.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Activity {
    /// When it last executed a command or accepted output.
    pub(crate) at: Option<Instant>,
    /// The first command of its last batch, with its subcommand.
    pub(crate) command: Option<(&'static str, Option<&'static str>)>,
    /// The number of commands in its open transaction.
    pub(crate) queued: Option<usize>,
    pub(crate) input_bytes: usize,
    pub(crate) output_bytes: usize,
}

#[derive(Debug)]
struct Inbox {
    output: OutputBuffer,
    /// For the list of messages. Each message has its own.
    charge: Charge,
    protocol: Protocol,
    close_reason: Option<DisconnectReason>,
    waker: Option<Waker>,
    loan: Option<Loan>,
    was_written: bool,
}

/// The stream of an idle subscriber.
#[derive(Debug)]
struct Loan {
    client: Weak<Client>,
    stream: WeakStream,
}

/// What has happened to a connection since it last polled its inbox.
pub(crate) struct Polled {
    pub(super) close_reason: Option<DisconnectReason>,
    /// Whether another task has written to its stream.
    pub(super) was_written: bool,
}

/// Why the node closes a connection. A later variant takes precedence over an earlier one.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum DisconnectReason {
    /// The commands that were received are still answered.
    Reconnect,
    Killed,
    SlowReader,
    /// A subscriber missed messages. Disconnecting is the only way to signal that in this protocol.
    MissedMessages,
}

/// A client's registration in [`ClientRegistry`], removed on drop.
pub(crate) struct ClientGuard {
    pub(crate) server: Arc<ServerState>,
    pub(crate) client: Arc<Client>,
}

impl ClientRegistry {
    pub(crate) fn next_id(&self) -> u64 {
        self.last_id.fetch_add(1, Ordering::Relaxed) + 1
    }

    /// The number of connections since startup.
    pub(crate) fn total(&self) -> u64 {
        self.last_id.load(Ordering::Relaxed)
    }

    pub(crate) fn count(&self) -> usize {
        self.all.lock().len()
    }

    pub(crate) fn all(&self) -> Vec<Arc<Client>> {
        self.all.lock().values().cloned().collect()
    }
}

impl Client {
    pub(crate) fn new(
        server: &ServerState,
        id: u64,
        peer_addr: Option<SocketAddr>,
        local_addr: Option<SocketAddr>,
    ) -> Self {
        let (is_blocked, info) = Default::default();
        let inbox = Inbox {
            output: OutputBuffer::default(),
            charge: Charge::new(&server.budget, 0),
            protocol: Protocol::default(),
            close_reason: None,
            waker: None,
            loan: None,
            was_written: false,
        };
        Self {
            id,
            peer_addr,
            local_addr,
            connected_at: Instant::now(),
            is_blocked,
            follows_failovers: AtomicBool::new(false),
            uses_primary: AtomicBool::new(false),
            database: AtomicU8::new(0),
            info,
            subscribed: Mutex::default(),
            activity: Mutex::default(),
            owner: Mutex::default(),
            commands: AtomicU64::new(0),
            bytes_in: AtomicU64::new(0),
            bytes_out: AtomicU64::new(0),
            usage: Usage::new(&server.budget),
            filter: Arc::clone(&server.publish_filter),
            inbox: Mutex::new(inbox),
            max_unread_bytes: server.settings.max_unread_bytes,
        }
    }

    pub(crate) fn peer_addr(&self) -> String {
        format_addr(self.peer_addr)
    }

    pub(crate) fn label(&self) -> ClientLabel {
        let info = self.info.lock();
        info.forwarded_for.clone().unwrap_or_else(|| ClientLabel {
            addr: self.peer_addr,
            name: info.name.clone(),
            library: info.library.clone(),
        })
    }

    pub(crate) fn is_blocked(&self) -> bool {
        self.is_blocked.load(Ordering::Relaxed)
    }

    pub(crate) fn protocol(&self) -> Protocol {
        self.inbox.lock().protocol
    }

    pub(crate) fn close(&self, reason: DisconnectReason) {
        let mut inbox = self.inbox.lock();
        inbox.close_reason = inbox.close_reason.max(Some(reason));
        inbox.wake();
    }

    /// Appends pending messages to the replies, and encodes future messages in the same protocol
    /// version.
    pub(crate) fn drain_messages(&self, out: &mut ReplyWriter) {
        let mut inbox = self.inbox.lock();
        inbox.drain(&mut out.output, &self.usage);
        inbox.protocol = out.protocol;
    }

    /// Frees the pending messages of a connection that has ended.
    pub(super) fn discard_messages(&self) {
        let mut inbox = self.inbox.lock();
        inbox.loan = None;
        inbox.output = OutputBuffer::default();
        inbox.charge.set(0);
    }

    /// Like [`drain_messages`](Self::drain_messages), and registers `waker` for the next message or
    /// a request to close the connection. It also ends a loan.
    pub(crate) fn poll(&self, out: &mut OutputBuffer, waker: &Waker) -> Polled {
        let mut inbox = self.inbox.lock();
        inbox.loan = None;
        let mut close_reason = inbox.close_reason;
        if !inbox.output.is_empty() {
            if out.len() > self.max_unread_bytes {
                close_reason = Some(DisconnectReason::SlowReader);
            } else {
                inbox.drain(out, &self.usage);
            }
        }
        inbox.waker.get_or_insert_with(|| waker.clone());
        Polled {
            close_reason,
            was_written: std::mem::take(&mut inbox.was_written),
        }
    }

    /// Allows direct writes until the next [`poll`](Self::poll).
    pub(crate) fn lend(self: &Arc<Self>, stream: WeakStream) {
        let client = Arc::downgrade(self);
        self.inbox.lock().loan = Some(Loan { client, stream });
    }

    /// Writes what the socket accepts at once of the pending messages, and leaves the rest, and any
    /// error, to the connection.
    pub(super) fn write_directly(&self) {
        let mut inbox = self.inbox.lock();
        if inbox.output.is_empty() {
            return;
        }
        if let Some(stream) = inbox.loan.as_ref().and_then(|loan| loan.stream.upgrade()) {
            let (mut stream, context) = (stream.lock(), &mut Context::from_waker(Waker::noop()));
            let mut stream = Pin::new(&mut **stream);
            if let Poll::Ready(Ok(sent)) = inbox.output.poll_write(stream.as_mut(), context) {
                inbox.output.advance(sent);
                inbox.report(&self.usage);
                inbox.was_written = true;
                self.bytes_out.fetch_add(sent as u64, Ordering::Relaxed);
                let is_flushed = matches!(stream.poll_flush(context), Poll::Ready(Ok(())));
                if is_flushed && inbox.output.is_empty() {
                    return;
                }
            }
        }
        inbox.loan = None;
        inbox.wake();
    }

    /// Adds a message, or an event of the node, to the inbox.
    pub(crate) fn deliver(&self, message: &mut ListenerMessage<'_>) {
        let mut inbox = self.inbox.lock();
        // A direct write could still send it before the connection ends.
        if inbox.close_reason >= Some(DisconnectReason::Killed) {
            return;
        }
        if inbox.output.len() > self.max_unread_bytes {
            inbox.close_reason = inbox.close_reason.max(Some(DisconnectReason::SlowReader));
        } else if !self.usage.is_evicted() {
            let ListenerMessage {
                topic,
                pattern,
                payload,
                ref mut encoded,
            } = *message;
            let protocol = inbox.protocol;
            let chunk = encoded[protocol as usize].get_or_insert_with(|| {
                let bytes = encode_message(protocol, topic, pattern, payload);
                Arc::new(Chunk::message(bytes, self.usage.budget()))
            });
            let chunk = Arc::clone(chunk).downcast();
            // A second message indicates a burst, with which the subscriber's thread must keep up.
            let is_single = inbox.output.is_empty() && payload.len() <= MAX_DIRECT_BYTES;
            inbox
                .output
                .push(chunk.expect("only clients cache encodings"));
            inbox.report(&self.usage);
            let loan = inbox.loan.as_ref().filter(|_| is_single);
            if loan.is_some_and(|loan| direct_writes::schedule_messages(&loan.client)) {
                return;
            }
        }
        inbox.wake();
    }
}

impl MessageListener for Client {
    fn on_message(&self, message: &mut ListenerMessage<'_>) {
        if self.filter.admits(message.topic) {
            self.deliver(message);
        }
    }

    fn on_gap(&self) {
        self.close(DisconnectReason::MissedMessages);
    }
}

impl Inbox {
    fn drain(&mut self, out: &mut OutputBuffer, usage: &Usage) {
        out.append(&mut self.output);
        usage.take_queued();
        self.report(usage);
    }

    fn report(&mut self, usage: &Usage) {
        self.charge.set(self.output.own_bytes());
        usage.set_queued(self.output.own_bytes() + self.output.shared_bytes());
    }

    fn wake(&mut self) {
        if let Some(waker) = self.waker.take() {
            waker.wake();
        }
    }
}

fn encode_message(
    protocol: Protocol,
    topic: &[u8],
    pattern: Option<&[u8]>,
    payload: &[u8],
) -> Vec<u8> {
    let mut out = ReplyWriter::new(protocol);
    out.output
        .tail
        .reserve(96 + topic.len() + pattern.map_or(0, <[u8]>::len) + payload.len());
    let written = match (pattern, topic.strip_prefix(SHARD_PREFIX)) {
        (Some(pattern), _) => out.push(4).put_all([b"pmessage", pattern, topic, payload]),
        (None, Some(channel)) => out.push(3).put_all([b"smessage", channel, payload]),
        (None, None) => out.push(3).put_all([b"message", topic, payload]),
    };
    written.expect("a message is always smaller than the reply size limit");
    out.output.tail
}

impl Default for ClientInfo {
    fn default() -> Self {
        let (name, library, library_version, subscriptions) = Default::default();
        Self {
            name,
            user: DEFAULT_USER.to_owned(),
            library,
            library_version,
            subscriptions,
            forwarded_for: None,
        }
    }
}

impl ClientGuard {
    pub(crate) fn new(server: &Arc<ServerState>, client: Client) -> Self {
        let client = Arc::new(client);
        server
            .clients
            .all
            .lock()
            .insert(client.id, Arc::clone(&client));
        server.handle.connections.fetch_add(1, Ordering::Relaxed);
        Self {
            server: Arc::clone(server),
            client,
        }
    }
}

impl Deref for ClientGuard {
    type Target = Client;

    fn deref(&self) -> &Client {
        &self.client
    }
}

impl Drop for ClientGuard {
    fn drop(&mut self) {
        self.server.clients.all.lock().remove(&self.client.id);
        self.server
            .handle
            .connections
            .fetch_sub(1, Ordering::Relaxed);
    }
}
