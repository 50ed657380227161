//! The leader's side of atomic commands: queues the calls, and executes them one at a time.

use headcount_cluster::{Origin, WallMs};

use super::Executed;
use super::causality::CallerContext;
use super::chores::Chore;
use super::requeue::RequeueAt;
use crate::format::atomic::{AtomicCommand, AtomicReply, Dot, Rejection};
use crate::format::wire::{Frame, WireVector};
use crate::protocol::State;
use crate::replica::CallContext;
use crate::types::error::{Error, Result, TryAgain};

/// A request to the leader.
#[derive(Debug)]
pub(crate) struct CallRequest {
    pub(crate) number: u64,
    pub(crate) command: AtomicCommand,
    /// The caller's last operation before the call. The leader must apply it first.
    pub(crate) after: u64,
    /// What leaders wrote for the caller. The leader must apply that first too.
    pub(crate) dependencies: WireVector,
    /// The [writes of third nodes](super::observed_writes) that the leader lacked at its arrival.
    pub(crate) observed: WireVector,
}

impl State {
    /// Handles a call sent to this node as the leader.
    pub(crate) fn handle_call(&mut self, caller: Origin, request: CallRequest) {
        let (number, queue) = (request.number, &self.atomic.queue);
        if !self.should_execute(caller, number) {
            // The call already has a reply or has ended.
        } else if self.closed || !self.is_executor() {
            self.send_reply(caller, number, Err(Rejection::NotLeader));
        } else if queue.contains(caller, number) {
            // The call was resent after a link broke.
        } else if !queue.has_room(&request) {
            self.send_reply(
                caller,
                number,
                Err(Rejection::TryAgain(TryAgain::Overloaded)),
            );
        } else {
            self.record_needed(&request.dependencies, caller);
            self.fetch_missing();
            self.atomic.queue.add(caller, request);
        }
    }

    #[cfg(test)]
    pub(crate) fn enqueue_for_test(&mut self, caller: Origin, number: u64, command: AtomicCommand) {
        self.atomic.queue.add(
            caller,
            CallRequest {
                number,
                command,
                after: 0,
                dependencies: Vec::new(),
                observed: Vec::new(),
            },
        );
    }

    /// Whether a call still needs to be executed. The previous leader may have executed it, and
    /// its reply may have arrived since.
    fn should_execute(&self, caller: Origin, number: u64) -> bool {
        if caller == self.origin() {
            return self.is_call_pending(number);
        }
        !self.atomic.replies.contains(caller, number)
            && !self.atomic.replies.is_acked(caller, number)
    }

    /// Handles the withdrawal of a call. If it has already written an operation, that stays and
    /// carries the reply.
    pub(crate) fn handle_cancel(&mut self, caller: Origin, number: u64, now: WallMs) {
        self.atomic.queue.take(caller, number);
        self.add_chore(Chore::Cancel(caller, number), now);
    }

    /// Tells a caller that its withdrawn call was not executed, unless it was.
    pub(super) fn confirm_cancel(&mut self, caller: Origin, number: u64) {
        if !self.atomic.replies.contains(caller, number) {
            self.reply_after_round(caller, number, Err(Rejection::Cancelled));
        }
    }

    fn send_reply(&mut self, caller: Origin, number: u64, outcome: Result<AtomicReply, Rejection>) {
        self.send_atomic(caller, Frame::AtomicReply { number, outcome });
    }

    /// Executes up to `budget` queued commands, in a round or on a standalone node. Returns the
    /// remaining budget.
    pub(crate) fn execute_queued(&mut self, mut budget: usize, now: WallMs) -> usize {
        while budget > 0
            && !self.is_round_full()
            && let Some((caller, number)) = self.next_queued()
            && let Some(request) = self.atomic.queue.take(caller, number)
        {
            budget -= 1;
            if self.should_execute(caller, number) {
                self.execute_for(caller, &request, now);
            }
        }
        budget
    }

    /// The next command to execute: the oldest one whose caller is Up and for which all that its
    /// caller had written or applied is applied here.
    pub(crate) fn next_queued(&self) -> Option<(Origin, u64)> {
        if self.snapshot_loader.is_merging() {
            return None; // the command would read entries that no fence can name yet
        }
        self.atomic.queue.first(|caller, request| {
            self.origins.applied(caller) >= request.after
                && self.has_applied(&request.dependencies)
                && self.has_applied(&request.observed)
                && self.is_caller_up(caller)
        })
    }

    /// Whether a caller is this node, or Up.
    pub(super) fn is_caller_up(&self, caller: Origin) -> bool {
        caller == self.origin() || self.peers.get(&caller).is_some_and(|peer| peer.up)
    }

    fn execute_for(&mut self, caller: Origin, request: &CallRequest, now: WallMs) {
        let number = request.number;
        // A round's reply must travel through the log even for this node's own call.
        let is_mine = caller == self.writer();
        let context = CallerContext {
            origin: caller,
            after: request.after,
            dependencies: &request.dependencies,
        };
        let executed = if self.is_overtaken(caller, request) {
            // The caller may use a former leader's reply, which needs the same fence.
            self.fence_before_command(request.command.key(), context);
            Err(Error::TryAgain(TryAgain::NoAnswer))
        } else {
            self.execute_call(&request.command, context, (!is_mine).then_some(number), now)
        };
        if let AtomicCommand::Pop {
            wait: Some(wait), ..
        } = request.command
        {
            let popped = matches!(executed, Ok(Executed { dot: Some(_), .. }));
            self.claim_after_round(caller, wait, popped, now);
        }
        match executed {
            Err(error) => {
                if caller == self.origin() {
                    self.atomic.calls.keep_own_error(number, &error);
                }
                self.reply_after_round(caller, number, Err(error.into()));
            }
            Ok(Executed { reply, dot: None }) => self.reply_after_round(caller, number, Ok(reply)),
            Ok(executed) if is_mine => self.end_call(number, Ok(executed), RequeueAt::End),
            Ok(_) => {}
        }
    }

    /// Whether it is too late for a call. The claims of blocking pops have no order among them.
    fn is_overtaken(&self, caller: Origin, request: &CallRequest) -> bool {
        let (command, latest) = (&request.command, &self.atomic.latest_writes);
        !matches!(command, AtomicCommand::Pop { wait: Some(_), .. })
            && latest.has_overtaken(caller, command.key(), request.number)
    }

    /// Executes a command of a standalone node that need not wait.
    pub(super) fn execute_own(&mut self, command: &AtomicCommand, now: WallMs) -> Result<Executed> {
        let caller = CallerContext {
            origin: self.origin(),
            after: 0,
            dependencies: &[],
        };
        self.execute_call(command, caller, None, now)
    }

    /// Executes a command. With the `number` of a call, the operation carries the reply.
    fn execute_call(
        &mut self,
        command: &AtomicCommand,
        caller: CallerContext<'_>,
        number: Option<u64>,
        now: WallMs,
    ) -> Result<Executed> {
        self.fence_before_command(command.key(), caller);
        let before = self.last_seq();
        let call = number.map(|number| CallContext {
            caller: caller.origin,
            number,
        });
        let reply = self.replica.execute_atomic(command, call, now)?;
        self.process_atomic_write();
        let seq = self.last_seq();
        let dot = (seq > before).then(|| Dot {
            origin: self.writer(),
            seq,
        });
        if dot.is_some() {
            self.record_caller(command.key(), caller);
        }
        Ok(Executed { reply, dot })
    }
}
