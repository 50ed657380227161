//! The clients of a node: which are let in, how many, and where their connections go.
//!
//! The listener hands a client's first message over to here. An accepted connection goes up to the layer above, which
//! has asked for clients once it can serve them. Invariant: a client counts against [`MAX_CLIENTS`] for as long as its
//! [`Place`] lives, and against nothing of the nodes.

use std::cell::{Cell, RefCell};
use std::fmt;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use tokio::sync::mpsc::{self, UnboundedReceiver, UnboundedSender};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use super::Stream;
use crate::limits::MAX_CLIENTS;
use crate::link::client::{ClientRefusal, Role};

/// A client that was accepted. Frames follow on its connection in both directions.
pub struct Client {
    /// The connection.
    pub stream: Box<dyn Stream>,
    /// Its other end.
    pub addr: SocketAddr,
    /// The largest frame that either side may send, in bytes: class byte and payload.
    pub max_frame_bytes: usize,
    /// To be dropped with the connection.
    pub place: Place,
}

impl fmt::Debug for Client {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Client").field("addr", &self.addr).finish_non_exhaustive()
    }
}

/// One of the places that a node has for clients.
#[derive(Debug)]
pub struct Place {
    _permit: OwnedSemaphorePermit,
    garbage: Arc<AtomicU64>,
}

impl Place {
    /// Counts that the connection was closed because its client sent what has no meaning.
    pub fn count_garbage(&self) {
        self.garbage.fetch_add(1, Ordering::Relaxed);
    }
}

/// A node's places for clients, and the way up for those that have one.
#[derive(Debug)]
pub(crate) struct Admission {
    places: Arc<Semaphore>,
    garbage: Arc<AtomicU64>,
    /// Unbounded, because there are no more clients than places.
    taker: RefCell<Option<UnboundedSender<Client>>>,
    pub(crate) only_operators: Cell<bool>,
}

impl Admission {
    pub(crate) fn new() -> Self {
        Self {
            places: Arc::new(Semaphore::new(MAX_CLIENTS)),
            garbage: Arc::default(),
            taker: RefCell::default(),
            only_operators: Cell::new(false),
        }
    }

    /// Lets clients in from now on, and gives those that come.
    pub(crate) fn open(&self) -> UnboundedReceiver<Client> {
        let (taker, clients) = mpsc::unbounded_channel();
        *self.taker.borrow_mut() = Some(taker);
        clients
    }

    /// The verdict on a client at a node of the cluster `ours`.
    pub(crate) fn judge(&self, ours: &str, role: &Role) -> Result<Place, ClientRefusal> {
        let (Role::Client { cluster: theirs } | Role::Operator { cluster: theirs }) = role;
        if ours != theirs {
            return Err(ClientRefusal::OtherCluster { theirs: ours.to_owned(), ours: theirs.to_owned() });
        }
        let is_early = self.only_operators.get() && matches!(role, Role::Client { .. });
        if is_early || self.taker.borrow().as_ref().is_none_or(UnboundedSender::is_closed) {
            return Err(ClientRefusal::Unready);
        }
        match Arc::clone(&self.places).try_acquire_owned() {
            Ok(permit) => Ok(Place { _permit: permit, garbage: Arc::clone(&self.garbage) }),
            Err(_) => Err(ClientRefusal::TooMany { limit: MAX_CLIENTS }),
        }
    }

    /// Hands a client up. When nothing serves clients any more, that closes its connection.
    pub(crate) fn admit(&self, client: Client) {
        if let Some(taker) = &*self.taker.borrow() {
            let _ = taker.send(client);
        }
    }

    pub(crate) fn connected(&self) -> usize {
        MAX_CLIENTS - self.places.available_permits()
    }

    pub(crate) fn garbage(&self) -> u64 {
        self.garbage.load(Ordering::Relaxed)
    }
}
