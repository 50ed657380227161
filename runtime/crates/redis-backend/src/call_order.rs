//! Program order for callers that do not await their calls, as in Node.js.
//!
//! Each call takes a ticket. Invariant: a call starts only when all earlier ones have handed their
//! command to the connection, or have ended. Redis executes a connection's commands in order, so no call
//! waits for the reply to another, and a burst is pipelined.
//!
//! An ordered call avoids everything else that would send a command late. It does not wait for
//! background writes, it is not repeated under a new lease, and a script's first use on a connection
//! sends its text.
//!
//! This is not the default, because a future that is no longer polled would delay all later calls.

use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;

use futures::FutureExt as _;
use headcount_cluster::platform::executor::timeout_at;
use headcount_presence::api::presence::Result;
use parking_lot::Mutex;
use tokio::sync::oneshot;
use tokio::task::unconstrained;
use tokio::time::Instant;

use crate::backend::Backend;
use crate::background_writes::{BackgroundWrites, PendingWrite, Position};
use crate::error::RedisFault;
use crate::presence::RedisPresence;

tokio::task_local! {
    static TICKET: Option<Arc<Ticket>>;
}

/// What later calls wait for. Every kind follows the earlier calls.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CallKind {
    /// A single command. They follow it.
    Command,
    /// The same for a tracked session. Reads of presences also wait for its reply.
    SessionChange,
    /// A call with several steps. They do not wait for it.
    Conversation,
}

/// A node's ordered calls.
#[derive(Debug)]
pub(crate) struct CallOrder {
    unsent: BackgroundWrites,
    last_sent: Mutex<Instant>,
}

/// A call's place in the order. The tasks that work for the call share it.
pub(crate) struct Ticket {
    backend: Arc<Backend>,
    position: Position,
    kind: CallKind,
    taken_at: Instant,
    unsent: Mutex<Option<PendingWrite>>,
    _unanswered: Option<PendingWrite>,
}

#[doc(hidden)] // for the npm package
impl RedisPresence {
    /// Takes a ticket at once, and runs the call in its turn. It fails unsent if no call has been sent
    /// for a command timeout.
    pub fn in_order<T, F: Future<Output = Result<T>>>(
        &self,
        kind: CallKind,
        call: F,
    ) -> impl Future<Output = Result<T>> + use<T, F> {
        let ticket = Ticket::take(self.backend(), kind);
        async move {
            let turn = ticket.wait().await;
            turn.map_err(|fault| ticket.backend.error(fault))?;
            if kind == CallKind::Conversation {
                drop(ticket);
                return call.await;
            }
            let result = TICKET.scope(Some(Arc::clone(&ticket)), call).await;
            // The clean-up of a failed call may keep its ticket.
            ticket.unsent.lock().take();
            result
        }
    }

    /// Calls `end`, which gives up a tracked session, in its turn. In an outage it is called out of turn.
    pub fn end_in_order(&self, end: impl FnOnce() + Send + 'static) {
        let ticket = Ticket::take(self.backend(), CallKind::SessionChange);
        self.start(async move {
            drop(ticket.wait().await);
            TICKET.sync_scope(Some(ticket), end);
        });
    }

    /// Makes later calls wait until the entries of the session handles that have ended are removed.
    pub fn order_after_removals(&self) {
        let ticket = Ticket::take(self.backend(), CallKind::Command);
        let position = ticket.backend.background_writes.position();
        self.start(async move {
            drop(ticket.wait().await);
            drop(ticket.backend.await_background_writes(position).await);
        });
    }

    /// Runs a task, on this thread until it has to wait.
    fn start(&self, task: impl Future<Output = ()> + Send + 'static) {
        let (_runtime, mut task) = (self.runtime().enter(), task.boxed());
        if (&mut task).now_or_never().is_none() {
            self.runtime().spawn(task);
        }
    }
}

impl CallOrder {
    /// Notifies when the calls so far have been sent or queued. `None` if they already are.
    pub(crate) fn all_sent(&self) -> Option<oneshot::Receiver<()>> {
        self.unsent.all_finished()
    }
}

impl Default for CallOrder {
    fn default() -> Self {
        Self {
            unsent: BackgroundWrites::default(),
            last_sent: Mutex::new(Instant::now()),
        }
    }
}

impl Ticket {
    fn take(backend: &Arc<Backend>, kind: CallKind) -> Arc<Self> {
        let unsent = backend.call_order.unsent.begin();
        let is_change = kind == CallKind::SessionChange;
        Arc::new(Self {
            backend: Arc::clone(backend),
            position: unsent.position(),
            kind,
            taken_at: Instant::now(),
            unsent: Mutex::new(Some(unsent)),
            _unanswered: is_change.then(|| backend.rosters.unanswered.begin()),
        })
    }

    /// A change of a session counts as sent once it is queued, so that a burst of them shares a script.
    /// Other calls therefore also wait until that queue has been sent.
    async fn wait(&self) -> std::result::Result<(), RedisFault> {
        self.wait_for_turn().await?;
        if self.kind == CallKind::SessionChange {
            return Ok(());
        }
        (self.backend.await_writes(self.backend.rosters.all_sent())).await
    }

    async fn wait_for_turn(&self) -> std::result::Result<(), RedisFault> {
        let (order, waited) = (&self.backend.call_order, self.backend.timeouts.command);
        let Some(mut turn) = order.unsent.finished(self.position) else {
            return Ok(());
        };
        let mut deadline = Instant::now() + waited;
        while (timeout_at(deadline, unconstrained(&mut turn)).await).is_err() {
            deadline = *order.last_sent.lock() + waited;
            if deadline <= Instant::now() {
                // If there is no connection, that is the better reason.
                self.backend.link.connection(deadline).await?;
                let reason = "an earlier call is still waiting to be sent".into();
                return Err(RedisFault::Unreachable { reason, waited });
            }
        }
        Ok(())
    }

    fn mark_sent(&self) {
        if let Some(_unsent) = self.unsent.lock().take() {
            *self.backend.call_order.last_sent.lock() = Instant::now();
        }
    }
}

/// Whether the running code works for an ordered call.
pub(crate) fn is_ordered() -> bool {
    TICKET.try_with(Option::is_some) == Ok(true)
}

/// Lets the next call start.
pub(crate) fn mark_sent() {
    current_ticket().inspect(|it| it.mark_sent());
}

/// When the running call was made, although it may have waited for its turn since.
pub(crate) fn called_at() -> Instant {
    current_ticket().map_or_else(Instant::now, |it| it.taken_at)
}

/// The ticket of the running call, for a task that works for it.
pub(crate) fn current_ticket() -> Option<Arc<Ticket>> {
    TICKET.try_with(Clone::clone).ok().flatten()
}

pub(crate) fn with_ticket<F: Future>(
    ticket: Option<Arc<Ticket>>,
    work: F,
) -> impl Future<Output = F::Output> {
    TICKET.scope(ticket, work)
}

/// Awaits a query, whose first poll hands it to the connection, and lets the next call start after that.
pub(crate) async fn send<F: Future>(query: F) -> F::Output {
    let (mut query, mut ticket) = (pin!(query), current_ticket());
    poll_fn(|context| {
        let poll = query.as_mut().poll(context);
        ticket.take().inspect(|it| it.mark_sent());
        poll
    })
    .await
}
