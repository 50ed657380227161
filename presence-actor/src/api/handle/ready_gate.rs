//! The queue of the application's calls that wait until the node is ready.
//!
//! Invariant: waiting calls start in the order in which they were made, and before any call that is made
//! later. The thread that opens the gate starts them all, and other threads block meanwhile. If each caller
//! started its own, one that is no longer polled would either delay the others or be overtaken.
//!
//! A message does not wait for readiness. It only stays behind the writes that wait, because its
//! subscribers may read them.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::fmt;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use parking_lot::ReentrantMutex;

use super::Shared;
use crate::types::error::{Error, Result, TryAgain};

/// What a held message counts besides its bytes, as in a peer's backlog.
const MESSAGE_OVERHEAD_BYTES: usize = 128;

/// Whether later messages stay behind a waiting call, and a leave waits for it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Access {
    /// They do not.
    Read,
    /// They do.
    Write,
}

/// Starts a call, and passes it back to its caller.
pub(super) type Start = Box<dyn FnOnce() + Send>;

/// It is open unless a node shuts it at its start, and never shuts again.
#[derive(Default)]
pub(super) struct ReadyGate {
    /// It is cleared only after the waiting calls have started. They take the state lock, which orders
    /// them before the call of any thread that reads false.
    may_be_shut: AtomicBool,
    /// `None` while the gate is open. Reentrant, because a call that starts may make further calls.
    /// Lock order: before the state.
    queue: ReentrantMutex<RefCell<Option<Queue>>>,
    has_warned: AtomicBool,
}

#[derive(Default)]
struct Queue {
    next_ticket: u64,
    calls: BTreeMap<u64, Start>,
    /// The tickets of the calls that write.
    writes: BTreeSet<u64>,
    /// Each follows at least one of `writes`.
    messages: VecDeque<HeldMessage>,
    message_bytes: usize,
}

struct HeldMessage {
    /// The ticket of the first call after it.
    next_ticket: u64,
    topic: Bytes,
    payload: Bytes,
}

/// A call's place in the queue. Dropping it withdraws the call, unless that has started.
pub(super) struct Ticket<'a> {
    shared: &'a Shared,
    number: u64,
}

impl Shared {
    /// Makes the application's calls wait until [`release_calls`](Self::release_calls). No handle may
    /// exist yet.
    pub fn hold_calls(&self) {
        *self.gate.queue.lock().borrow_mut() = Some(Queue::default());
        self.gate.may_be_shut.store(true, Ordering::Relaxed);
    }

    /// Starts the waiting calls, because the node is ready or its state is closed.
    pub fn release_calls(&self) {
        let locked = self.gate.queue.lock();
        let Some(mut queue) = locked.take() else {
            return;
        };
        while let Some((ticket, start)) = queue.calls.pop_first() {
            queue.publish_until(ticket, self);
            start();
        }
        queue.publish_until(u64::MAX, self);
        self.gate.may_be_shut.store(false, Ordering::Relaxed);
    }

    /// Whether the application's calls wait.
    #[inline]
    pub fn holds_calls(&self) -> bool {
        self.gate.may_be_shut.load(Ordering::Relaxed) && self.with_queue(|_| ()).is_some()
    }

    /// Whether any of the waiting calls writes.
    pub fn has_waiting_writes(&self) -> bool {
        self.with_queue(|queue| !queue.writes.is_empty()) == Some(true)
    }

    /// For a call that cannot wait.
    ///
    /// # Errors
    /// [`TryAgain::NotReady`] while other calls wait.
    #[inline]
    pub fn check_ready(&self) -> Result<()> {
        if self.holds_calls() {
            return Err(self.not_ready());
        }
        Ok(())
    }

    /// For a read that can neither wait nor fail. It logs the node's first one before readiness.
    pub fn warn_unless_ready(&self, method: &str) {
        if self.holds_calls() && !self.gate.has_warned.swap(true, Ordering::Relaxed) {
            let node = self.read(|state, _| state.name().to_owned());
            tracing::warn!(%node, "the application has read data before this node is ready, with `{method}`, which \
                can neither wait nor fail. Its result may lack what the cluster has. Await `ready` first");
        }
    }

    #[cold]
    pub(super) fn not_ready(&self) -> Error {
        let reason = self.read(|state, _| state.startup_wait().map(|it| it.to_string()));
        let reason = reason.unwrap_or_else(|| "is still joining its cluster".to_owned());
        Error::TryAgain(TryAgain::NotReady { reason })
    }

    /// Queues a call, or starts it if the gate has opened.
    pub(super) fn start_when_ready(&self, access: Access, start: Start) -> Option<Ticket<'_>> {
        let locked = self.gate.queue.lock();
        if let Some(queue) = &mut *locked.borrow_mut() {
            let number = queue.next_ticket;
            queue.next_ticket += 1;
            queue.calls.insert(number, start);
            if access == Access::Write {
                queue.writes.insert(number);
            }
            let shared = self;
            return Some(Ticket { shared, number });
        }
        drop(locked);
        start();
        None
    }

    /// Holds a message if writes wait, and then returns the result of its `publish`.
    #[cold]
    pub(super) fn hold_message(&self, topic: &[u8], payload: &[u8]) -> Option<Result<usize>> {
        let hold = |queue: &mut Queue| {
            let (subscribers, limit) = self.read(|state, _| {
                state.check_publish(topic, payload)?;
                Ok((state.subscribers(topic), state.limits().peer_queue_bytes))
            })?;
            let message = HeldMessage {
                next_ticket: queue.next_ticket,
                topic: Bytes::copy_from_slice(topic),
                payload: Bytes::copy_from_slice(payload),
            };
            if !queue.messages.is_empty() && queue.message_bytes + message.bytes() > limit {
                return Err(self.not_ready());
            }
            queue.message_bytes += message.bytes();
            queue.messages.push_back(message);
            Ok(subscribers)
        };
        self.with_queue(|queue| (!queue.writes.is_empty()).then(|| hold(queue)))?
    }

    /// Returns `None` if the gate is open.
    #[cold]
    fn with_queue<R>(&self, action: impl FnOnce(&mut Queue) -> R) -> Option<R> {
        self.gate.queue.lock().borrow_mut().as_mut().map(action)
    }
}

impl Queue {
    /// Publishes the messages that precede a ticket.
    fn publish_until(&mut self, ticket: u64, shared: &Shared) {
        while let Some(message) = self.messages.pop_front_if(|it| it.next_ticket <= ticket) {
            self.message_bytes -= message.bytes();
            // It was checked, so this fails only if the node has stopped.
            drop(shared.write_topics(|state| state.publish(&message.topic, &message.payload)));
        }
    }
}

impl HeldMessage {
    fn bytes(&self) -> usize {
        self.topic.len() + self.payload.len() + MESSAGE_OVERHEAD_BYTES
    }
}

impl Ticket<'_> {
    /// Returns whether the call was still waiting, and so will never start.
    pub(super) fn withdraw(&self) -> bool {
        let call = self.shared.with_queue(|queue| {
            if queue.writes.remove(&self.number) {
                let first_write = queue.writes.first().copied();
                queue.publish_until(first_write.unwrap_or(u64::MAX), self.shared);
            }
            queue.calls.remove(&self.number)
        });
        call.flatten().is_some()
    }
}

impl Drop for Ticket<'_> {
    fn drop(&mut self) {
        self.withdraw();
    }
}

impl fmt::Debug for ReadyGate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ReadyGate")
            .field("may_be_shut", &self.may_be_shut)
            .finish_non_exhaustive()
    }
}
