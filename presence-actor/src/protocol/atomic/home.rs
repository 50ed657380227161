//! The home node's side of atomic commands: executes them one at a time, as soon as this node may
//! serve.

use headcount_cluster::{Origin, WallMs};

use super::Executed;
use super::causality::CallerContext;
use super::chores::Chore;
use super::requeue::RequeueAt;
use crate::format::atomic::{AtomicCommand, AtomicReply, Dot, Rejection};
use crate::format::wire::{Frame, WireVector};
use crate::protocol::State;
use crate::types::error::{Error, Result, TryAgain};

/// A request to a home node.
#[derive(Debug)]
pub(crate) struct CallRequest {
    pub(crate) number: u64,
    pub(crate) command: AtomicCommand,
    /// The caller's last operation before the call. The home node must apply it first.
    pub(crate) after: u64,
    /// What other home nodes wrote for the caller. The home node must apply that first too.
    pub(crate) dependencies: WireVector,
}

impl State {
    /// Handles a call sent to this node as a key's home node.
    pub(crate) fn handle_call(&mut self, caller: Origin, request: CallRequest, now: WallMs) {
        let number = request.number;
        let is_home = self.is_home(request.command.key());
        let queue = if is_home {
            &self.atomic.queue
        } else {
            &self.atomic.misrouted
        };
        if !self.should_execute(caller, number) {
            // The call already has a reply or has ended.
        } else if self.closed || self.requires_majority() && !is_home {
            self.send_reply(caller, number, Err(Rejection::NotHome));
        } else if queue.contains(caller, number) {
            // The call was resent after a link broke.
        } else if !queue.has_room(&request) {
            self.send_reply(
                caller,
                number,
                Err(Rejection::TryAgain(TryAgain::Overloaded)),
            );
        } else if is_home {
            self.acquire_lease(now);
            self.record_needed(&request.dependencies, caller);
            self.fetch_missing();
            self.atomic.queue.add(caller, request);
        } else {
            self.atomic.misrouted.add(caller, request);
        }
    }

    /// Drops the calls of a caller that will send them again, if it still needs them.
    pub(super) fn drop_calls_of(&mut self, caller: Origin) {
        self.atomic.queue.drop_caller(caller);
        self.atomic.misrouted.drop_caller(caller);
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
            },
        );
    }

    /// Whether a call still needs to be executed. The previous home node may have executed it, and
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
        self.atomic.misrouted.take(caller, number);
        self.add_chore(Chore::Cancel(caller, number), now);
    }

    /// Tells a caller that its withdrawn call was not executed, unless it was.
    pub(super) fn confirm_cancel(&mut self, caller: Origin, number: u64) {
        let (me, cancelled) = (self.origin(), Err(Rejection::Cancelled));
        if self.requires_majority() {
            if !self.atomic.replies.contains(caller, number) {
                self.reply_after_round(caller, number, cancelled);
            }
        } else if !self.atomic.replies.contains_from(caller, number, me) {
            self.send_reply(caller, number, cancelled);
        }
    }

    fn send_reply(&mut self, caller: Origin, number: u64, outcome: Result<AtomicReply, Rejection>) {
        self.send_atomic(caller, Frame::AtomicReply { number, outcome });
    }

    /// Executes up to `budget` queued commands while this node may serve. Returns the remaining
    /// budget.
    pub(crate) fn execute_queued(&mut self, mut budget: usize, now: WallMs) -> usize {
        while budget > 0
            && let Some((caller, number)) = self.next_queued()
            && if self.is_in_round() {
                !self.is_round_full()
            } else {
                self.check_lease(now)
            }
        {
            budget -= 1;
            let Some(request) = self.atomic.queue.take(caller, number) else {
                break;
            };
            if !self.should_execute(caller, request.number) {
                continue;
            }
            if self.is_home(request.command.key()) {
                self.execute_for(caller, &request, now);
            } else {
                self.handle_call(caller, *request, now);
            }
        }
        budget
    }

    /// The next command to execute: the oldest one whose caller is Up and whose caller's earlier
    /// writes are applied here.
    pub(crate) fn next_queued(&self) -> Option<(Origin, u64)> {
        if self.snapshot_loader.is_merging() {
            return None; // the command would read entries that no fence can name yet
        }
        self.atomic.queue.first(|caller, request| {
            self.origins.applied(caller) >= request.after
                && self.has_applied(&request.dependencies)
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
        // The dependencies of this node's own calls do not apply to this caller.
        let unfenced = std::mem::take(&mut self.replica.unfenced);
        let executed = if self.is_overtaken(caller, request) {
            // The caller may use a former home node's reply, which needs the same fence.
            self.fence_before_command(request.command.key(), context);
            Err(Error::TryAgain(TryAgain::NoAnswer))
        } else {
            self.execute_call(&request.command, context, (!is_mine).then_some(number), now)
        };
        self.replica.unfenced = unfenced;
        if let AtomicCommand::Pop {
            wait: Some(wait), ..
        } = request.command
        {
            let popped = matches!(executed, Ok(Executed { dot: Some(_), .. }));
            self.claim_after_round(caller, wait, popped, now);
        }
        match executed {
            Err(error) => self.reply_after_round(caller, number, Err(error.into())),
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

    /// Executes a command of this node that need not wait.
    pub(super) fn execute_own(&mut self, command: &AtomicCommand, now: WallMs) -> Result<Executed> {
        let dependencies = std::mem::take(&mut self.replica.unfenced);
        let caller = CallerContext {
            origin: self.origin(),
            after: 0,
            dependencies: &dependencies,
        };
        let executed = self.execute_call(command, caller, None, now);
        self.replica.unfenced = dependencies;
        executed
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
        let call = number.map(|number| self.call_context((caller.origin, number), now));
        self.replica.earliest_stamp = self.earliest_stamp();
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
