//! Client admission control.
//!
//! A client is a process that connects to a node without becoming a member. The listener passes a
//! client's first message to this module. An accepted connection goes to the layer above, which
//! asks for clients once it can serve them. Invariant: a client counts against [`MAX_CLIENTS`] for
//! as long as its [`ClientSlot`] exists, and never against a limit for nodes.

use std::cell::{Cell, RefCell};
use std::fmt;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use tokio::sync::mpsc::{self, UnboundedReceiver, UnboundedSender};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use super::Stream;
use crate::link::client_handshake::{ClientRefusal, Role};
use crate::primitives::limits::MAX_CLIENTS;

/// A client that was accepted. Frames follow on its connection in both directions.
pub struct Client {
    /// The connection.
    pub stream: Box<dyn Stream>,
    /// The client's address.
    pub addr: SocketAddr,
    /// The largest frame that either side may send, in bytes: class byte and payload.
    pub max_frame_bytes: usize,
    /// The client's slot. Drop it together with the connection.
    pub slot: ClientSlot,
}

impl fmt::Debug for Client {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Client")
            .field("addr", &self.addr)
            .finish_non_exhaustive()
    }
}

/// One of a node's client slots. Dropping it frees the slot.
#[derive(Debug)]
pub struct ClientSlot {
    _permit: OwnedSemaphorePermit,
    garbage: Arc<AtomicU64>,
}

impl ClientSlot {
    /// Records that the connection was closed because the client sent invalid data.
    pub fn count_garbage(&self) {
        self.garbage.fetch_add(1, Ordering::Relaxed);
    }
}

/// A node's client slots, and the channel that passes accepted clients to the layer above.
#[derive(Debug)]
pub(crate) struct Admission {
    slots: Arc<Semaphore>,
    garbage: Arc<AtomicU64>,
    /// Unbounded, because the slots already limit the number of clients.
    sender: RefCell<Option<UnboundedSender<Client>>>,
    pub(crate) only_operators: Cell<bool>,
}

impl Admission {
    pub(crate) fn new() -> Self {
        Self {
            slots: Arc::new(Semaphore::new(MAX_CLIENTS)),
            garbage: Arc::default(),
            sender: RefCell::default(),
            only_operators: Cell::new(false),
        }
    }

    /// Starts accepting clients and returns a channel of new ones.
    pub(crate) fn open(&self) -> UnboundedReceiver<Client> {
        let (sender, clients) = mpsc::unbounded_channel();
        *self.sender.borrow_mut() = Some(sender);
        clients
    }

    /// Decides whether to admit a client. `ours` is this node's cluster name.
    pub(crate) fn try_reserve(&self, ours: &str, role: &Role) -> Result<ClientSlot, ClientRefusal> {
        let (Role::Client { cluster: theirs } | Role::Operator { cluster: theirs }) = role;
        if ours != theirs {
            return Err(ClientRefusal::OtherCluster {
                theirs: ours.to_owned(),
                ours: theirs.to_owned(),
            });
        }
        let is_early = self.only_operators.get() && matches!(role, Role::Client { .. });
        if is_early
            || self
                .sender
                .borrow()
                .as_ref()
                .is_none_or(UnboundedSender::is_closed)
        {
            return Err(ClientRefusal::Unready);
        }
        match Arc::clone(&self.slots).try_acquire_owned() {
            Ok(permit) => Ok(ClientSlot {
                _permit: permit,
                garbage: Arc::clone(&self.garbage),
            }),
            Err(_) => Err(ClientRefusal::TooMany { limit: MAX_CLIENTS }),
        }
    }

    /// Passes a client to the layer above. If the receiver is gone, the connection is closed.
    pub(crate) fn admit(&self, client: Client) {
        if let Some(sender) = &*self.sender.borrow() {
            let _ = sender.send(client);
        }
    }

    pub(crate) fn connected(&self) -> usize {
        MAX_CLIENTS - self.slots.available_permits()
    }

    pub(crate) fn garbage(&self) -> u64 {
        self.garbage.load(Ordering::Relaxed)
    }
}
