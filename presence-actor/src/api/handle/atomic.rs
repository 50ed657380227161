//! The caller's side of atomic commands: waiting for the leader.
//!
//! A caller may drop its future at any time, so each wait has a drop guard that ensures no popped
//! element is lost.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::channel::oneshot;
use headcount_cluster::WallMs;
use headcount_cluster::platform::executor;
use tokio::time::Instant;

use super::early_calls::wait_if_early;
use super::{ClusterPresence, HasHandle as _, Shared};
use crate::collections::blob::Blob;
use crate::format::atomic::{AtomicCommand, AtomicReply, Edit};
use crate::format::element::End;
use crate::protocol::State;
use crate::protocol::atomic::{BlockingPopReply, CallStart, Executed};
use crate::replica::checks::positive_deadline;
use crate::simulation;
use crate::types::error::{Error, Result, TryAgain};

impl ClusterPresence {
    /// Executes a command on the leader.
    #[doc(hidden)] // for the Redis protocol
    pub async fn execute_atomic(&self, command: AtomicCommand) -> Result<AtomicReply> {
        Ok(self.execute_on_leader(command).await?.reply)
    }

    /// Begins a command other than a pop while the caller holds the state lock, so that several
    /// calls can share one write to the link. The call must be dropped only after the lock has been released.
    pub(crate) fn begin_atomic(
        &self,
        state: &mut State,
        command: AtomicCommand,
        now: WallMs,
    ) -> Result<AtomicCall> {
        Ok(match state.call(command, now)? {
            CallStart::Executed(executed) => AtomicCall::Executed(executed.reply),
            CallStart::Pending { number, outcome } => {
                AtomicCall::Pending(self.guard_call(number, None, outcome))
            }
        })
    }

    fn guard_call(
        &self,
        number: u64,
        pop_source: Option<(End, Blob)>,
        outcome: oneshot::Receiver<Result<Executed>>,
    ) -> CallGuard {
        CallGuard {
            shared: Arc::clone(&self.scope.shared),
            number,
            pop_source,
            outcome,
            has_ended: false,
        }
    }

    /// Like [`execute_atomic`](Self::execute_atomic), but the result survives the crash of any one
    /// node. That needs a further wait only if the command wrote under this node's origin.
    pub(crate) async fn execute_replicated(&self, command: AtomicCommand) -> Result<AtomicReply> {
        let Executed { reply, dot } = self.execute_on_leader(command).await?;
        let Some(dot) = dot else {
            return Ok(reply);
        };
        let is_safe = |state: &State| state.peers.has_second_copy(&state.replica, dot);
        let wait = self.read(|state, _| (!is_safe(state)).then(|| state.limits().home_wait));
        if let Some(wait) = wait {
            let shared = &self.scope.shared;
            shared.request_acks();
            if !shared.wait_until(wait, is_safe).await {
                return Err(Error::NotConfirmed {
                    confirmed: 0,
                    wanted: 1,
                });
            }
        }
        Ok(reply)
    }

    pub(super) async fn execute_on_leader(&self, command: AtomicCommand) -> Result<Executed> {
        if command.may_add_entries() && !self.scope.owner.is_shared() {
            return Err(Error::AtomicOwned);
        }
        wait_if_early!(self, execute_on_leader(command));
        let shared = &*self.scope.shared;
        let pop_source = if let AtomicCommand::Pop { end, key, .. } = &command {
            Some((*end, key.clone()))
        } else {
            None
        };
        let registered = self.write(|state, _, now| {
            let wanted = state.peers.needed_for(self.ack_policy().ack)?;
            Ok((
                state.call(command, now)?,
                wanted,
                state.limits().home_wait,
                state.take_recipients(),
            ))
        });
        let (started, wanted, wait, recipients) = registered?;
        shared.send(&recipients);
        let Executed { reply, dot } = match started {
            CallStart::Executed(executed) => executed,
            CallStart::Pending { number, outcome } => {
                let call = self.guard_call(number, pop_source.clone(), outcome);
                let started_at = Instant::now();
                let outcome = call.wait(simulation::timeout(wait)).await;
                shared.atomic_waits.record(started_at.elapsed(), 1);
                outcome?
            }
        };
        if wanted == 0 {
            return Ok(Executed { reply, dot });
        }
        let awaited = dot.map(|dot| shared.write_topics(|state| state.request_acks_of(dot)));
        let element = pop_source.and_then(|(end, key)| Some((end, key, reply.value()?.clone())));
        let mut unconfirmed = UnconfirmedPopGuard { shared, element };
        let confirmed =
            |state: &State| awaited.map_or(wanted, |dot| state.peers.count_copies_of(dot));
        match shared
            .wait_for_peers(self.ack_policy().timeout, wanted, confirmed)
            .await
        {
            Ok(()) => {
                unconfirmed.element = None;
                Ok(Executed { reply, dot })
            }
            Err(confirmed) => Err(match unconfirmed.element {
                Some(_) => Error::TryAgain(TryAgain::PopNotConfirmed { confirmed, wanted }),
                None => Error::NotConfirmed { confirmed, wanted },
            }),
        }
    }

    pub(super) async fn pop(&self, end: End, key: &[u8]) -> Result<Option<Bytes>> {
        self.execute_atomic(AtomicCommand::Pop {
            end,
            key: key.into(),
            wait: None,
        })
        .await
        .map(AtomicReply::into_value)
    }

    pub(super) async fn blocking_pop(
        &self,
        end: End,
        registered: Result<(u64, oneshot::Receiver<Result<BlockingPopReply>>)>,
        timeout: Duration,
    ) -> Result<Option<(Bytes, Bytes)>> {
        let (number, outcome) = registered?;
        let shared = &*self.scope.shared;
        let mut wait = BlockedPopGuard {
            shared,
            number,
            end,
            outcome,
        };
        let _timer = (!timeout.is_zero()).then(|| self.start_pop_timer(number, timeout));
        let popped = if timeout.is_zero() {
            (&mut wait.outcome).await
        } else if let Ok(popped) = executor::timeout(timeout, &mut wait.outcome).await {
            popped
        } else {
            // The first attempt or a pop may be in flight. If so, wait for its result.
            let home_wait = shared.write(|state, _| {
                state.time_out_blocking_pop(number);
                state.limits().home_wait
            });
            executor::timeout(home_wait, &mut wait.outcome)
                .await
                .unwrap_or(Ok(Err(Error::TryAgain(TryAgain::NoAnswer))))
        };
        let popped = popped.unwrap_or(Err(Error::Closed))?;
        Ok(popped.map(|(key, value)| (key.to_bytes(), value.to_bytes())))
    }

    /// Times out a blocking pop whose caller has stopped polling, and which would otherwise keep its
    /// place ahead of other pops. Dropping the result stops the timer.
    fn start_pop_timer(&self, number: u64, timeout: Duration) -> oneshot::Sender<()> {
        let (guard, stopped) = oneshot::channel();
        let timer = executor::timeout(timeout, stopped);
        let shared = Arc::downgrade(&self.scope.shared);
        executor::spawn(async move {
            if timer.await.is_err()
                && let Some(shared) = shared.upgrade()
            {
                shared.write(|state, _| state.time_out_blocking_pop(number));
            }
        });
        guard
    }

    /// `incrby_expire_nx` on the leader.
    pub(super) async fn increment_atomic_expire_nx(
        &self,
        key: Blob,
        by: i64,
        seconds: i64,
    ) -> Result<i64> {
        // The leader could report this only as text.
        positive_deadline("incrby_expire_nx", seconds, self.shared().now())?;
        let edit = Edit::IncrementExpireNx { by, seconds };
        let reply = self.execute_atomic(AtomicCommand::Edit { key, edit }).await;
        reply.map(AtomicReply::into_number)
    }

    /// Increments a counter on the leader.
    pub(super) async fn increment_atomic(
        &self,
        key: &[u8],
        field: Option<&[u8]>,
        by: i64,
        seconds: Option<i64>,
    ) -> Result<i64> {
        let field = field.map(Blob::from);
        self.execute_atomic(AtomicCommand::Increment {
            key: key.into(),
            field,
            by,
            seconds,
        })
        .await
        .map(AtomicReply::into_number)
    }
}

/// An atomic command that has begun.
#[derive(Debug)]
pub enum AtomicCall {
    /// This node is standalone, and has executed it.
    Executed(AtomicReply),
    /// It waits for the leader.
    Pending(CallGuard),
}

/// The guard of a pending atomic command. Dropping it cancels the call and requeues any element
/// popped for it.
#[derive(Debug)]
pub struct CallGuard {
    shared: Arc<Shared>,
    number: u64,
    /// The list that it pops from, if it does.
    pop_source: Option<(End, Blob)>,
    outcome: oneshot::Receiver<Result<Executed>>,
    has_ended: bool,
}

impl CallGuard {
    /// Waits for the reply, and cancels the call after `timeout`.
    pub async fn reply(self, timeout: Duration) -> Result<AtomicReply> {
        Ok(self.wait(timeout).await?.reply)
    }

    async fn wait(mut self, timeout: Duration) -> Result<Executed> {
        let outcome = match self.outcome.try_recv().transpose() {
            Some(outcome) => Ok(outcome),
            None => executor::timeout(timeout, &mut self.outcome).await,
        };
        let Ok(outcome) = outcome else {
            return Err((self.shared).write(|state, _| state.cancel_call(self.number)));
        };
        self.has_ended = true;
        outcome.unwrap_or(Err(Error::Closed))
    }
}

impl Drop for CallGuard {
    fn drop(&mut self) {
        if self.has_ended {
            return;
        }
        self.shared.write(|state, _| {
            state.cancel_call(self.number);
            self.outcome.close();
            if let (
                Some((end, key)),
                Ok(Some(Ok(Executed {
                    reply: AtomicReply::Value(value),
                    ..
                }))),
            ) = (self.pop_source.take(), self.outcome.try_recv())
            {
                state.requeue_at_end(end, key, value);
            }
        });
    }
}

/// The guard of a blocked pop. Dropping it removes the pop from the wait queues and requeues any
/// element popped for it.
struct BlockedPopGuard<'a> {
    shared: &'a Shared,
    number: u64,
    end: End,
    outcome: oneshot::Receiver<Result<BlockingPopReply>>,
}

impl Drop for BlockedPopGuard<'_> {
    fn drop(&mut self) {
        self.shared.write(|state, _| {
            state.cancel_blocking_pop(self.number);
            self.outcome.close();
            if let Ok(Some(Ok(Some((key, value))))) = self.outcome.try_recv() {
                state.requeue_at_end(self.end, key, value);
            }
        });
    }
}

/// The guard of a popped element while peers confirm the pop. Dropping it requeues the element.
struct UnconfirmedPopGuard<'a> {
    shared: &'a Shared,
    element: Option<(End, Blob, Blob)>,
}

impl Drop for UnconfirmedPopGuard<'_> {
    fn drop(&mut self) {
        if let Some((end, key, value)) = self.element.take() {
            self.shared
                .write(|state, _| state.requeue_at_end(end, key, value));
        }
    }
}
