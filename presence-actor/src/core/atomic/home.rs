//! The home node's side of atomic commands: executes them one at a time, as soon as this node may
//! serve.

use headcount_cluster::{Origin, WallMs};

use super::Executed;
use super::causality::CallerContext;
use super::requeue::RequeueAt;
use crate::atomic::{AtomicCommand, AtomicReply, Dot, Rejection};
use crate::core::State;
use crate::error::{Result, TryAgain};
use crate::wire::{Frame, WireVector};

/// A request to a home node.
#[derive(Debug)]
pub(crate) struct CallRequest {
    pub(crate) number: u64,
    pub(crate) command: AtomicCommand,
    /// The caller's last operation before the call. The home node must apply it first.
    pub(crate) after: u64,
    /// Whether the caller requires confirmation that a majority has the write.
    pub(crate) confirm: bool,
    /// What other home nodes wrote for the caller. The home node must apply that first too.
    pub(crate) dependencies: WireVector,
}

/// A call executed here whose write must reach a majority before the caller gets the reply.
#[derive(Debug, Clone, Copy)]
pub(super) struct UnconfirmedCall {
    dot: Dot,
    /// The lapse count when the call was executed.
    lapses: u64,
    /// Whether the write reached a majority before serving stopped.
    pub(super) done: bool,
}

impl State {
    /// Handles a call sent to this node as a key's home node.
    pub(crate) fn handle_call(&mut self, caller: Origin, request: CallRequest, now: WallMs) {
        let number = request.number;
        if !self.should_execute(caller, &request) {
            // The call already has a reply or has ended.
        } else if self.closed || !self.is_home(request.command.key()) {
            self.reject_not_home(caller, number, now);
        } else if self.atomic.queue.contains(caller, number) {
            // The call was resent after a link broke.
        } else if !self.atomic.queue.has_room(&request) {
            self.send_reply(
                caller,
                number,
                Err(Rejection::TryAgain(TryAgain::Overloaded)),
            );
        } else {
            self.acquire_lease(now);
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
                confirm: false,
                dependencies: Vec::new(),
            },
        );
    }

    /// Whether a call still needs to be executed. The previous home node may have executed it, and
    /// its reply may have arrived since.
    fn should_execute(&mut self, caller: Origin, request: &CallRequest) -> bool {
        if caller == self.origin() {
            let is_open = self.is_call_unexecuted(request.number);
            if !is_open && request.confirm {
                self.resend_confirm_status(caller, request.number);
            }
            return is_open;
        }
        let has_reply = self.atomic.replies.contains(caller, request.number);
        if has_reply && request.confirm {
            self.resend_confirm_status(caller, request.number);
        }
        !has_reply && !self.atomic.replies.is_acked(caller, request.number)
    }

    /// Resends a call's confirmation status. The reply itself travels with the operation. A write
    /// by another home node, or from before this node's lease lapsed, cannot be confirmed.
    fn resend_confirm_status(&mut self, caller: Origin, number: u64) {
        let frame = match self.atomic.unconfirmed.get(&(caller, number)) {
            Some(UnconfirmedCall { done: false, .. }) => return,
            Some(UnconfirmedCall { done: true, .. }) => Frame::Confirmed { number },
            None => Frame::LeaseExpired { number },
        };
        self.send_atomic(caller, frame);
    }

    /// Handles the withdrawal of a call. If it has already written an operation, that stays and
    /// carries the reply.
    pub(crate) fn handle_cancel(&mut self, caller: Origin, number: u64) {
        self.atomic.queue.take(caller, number);
        let me = self.origin();
        let is_executed_locally = caller == me && !self.is_call_unexecuted(number);
        if !self.atomic.replies.contains_from(caller, number, me) && !is_executed_locally {
            self.send_reply(caller, number, Err(Rejection::Cancelled));
        }
    }

    fn send_reply(&mut self, caller: Origin, number: u64, outcome: Result<AtomicReply, Rejection>) {
        self.send_atomic(caller, Frame::AtomicReply { number, outcome });
    }

    /// Executes up to `budget` queued commands while this node may serve. Returns the remaining
    /// budget.
    pub(super) fn execute_queued(&mut self, mut budget: usize, now: WallMs) -> usize {
        while budget > 0
            && let Some((caller, number)) = self.next_queued()
            && self.check_lease(now)
        {
            budget -= 1;
            let Some(request) = self.atomic.queue.take(caller, number) else {
                break;
            };
            if !self.should_execute(caller, &request) {
                continue;
            }
            if self.is_home(request.command.key()) {
                self.execute_for(caller, &request, now);
            } else {
                self.reject_not_home(caller, request.number, now);
            }
        }
        budget
    }

    /// The next command to execute: the oldest one whose caller is Up and whose caller's earlier
    /// writes are applied here.
    pub(super) fn next_queued(&self) -> Option<(Origin, u64)> {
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
        let is_mine = caller == self.origin();
        let context = CallerContext {
            origin: caller,
            after: request.after,
            dependencies: &request.dependencies,
            confirm: request.confirm,
        };
        // The dependencies of this node's own calls do not apply to this caller.
        let unfenced = std::mem::take(&mut self.replica.unfenced);
        let executed = self.execute_call(
            &request.command,
            context,
            (!is_mine || request.confirm).then_some(number),
            now,
        );
        self.replica.unfenced = unfenced;
        if let AtomicCommand::Pop {
            wait: Some(wait), ..
        } = request.command
        {
            let popped = matches!(executed, Ok(Executed { dot: Some(_), .. }));
            self.handle_claim(caller, wait, popped, now);
        }
        match executed {
            Err(error) => self.reply_after_stream(caller, number, Err(error.into())),
            Ok(Executed { reply, dot: None }) => self.reply_after_stream(caller, number, Ok(reply)),
            Ok(Executed {
                reply,
                dot: Some(dot),
            }) => {
                if request.confirm {
                    self.confirm_later(caller, number, dot);
                } else if is_mine {
                    self.handle_executed(
                        number,
                        Executed {
                            reply,
                            dot: Some(dot),
                        },
                        RequeueAt::End,
                    );
                }
            }
        }
    }

    fn confirm_later(&mut self, caller: Origin, number: u64, dot: Dot) {
        let lapses = self.atomic.lease.lapses();
        self.atomic.unconfirmed.insert(
            (caller, number),
            UnconfirmedCall {
                dot,
                lapses,
                done: false,
            },
        );
        self.request_acks();
        self.atomic.has_peer_progress = true;
    }

    /// Notifies callers whose write reached a majority while this node was serving, and those whose
    /// write can no longer be confirmed. A confirmation is kept until the caller has received it.
    pub(super) fn confirm_executed(&mut self, now: WallMs) {
        self.check_lease(now); // notices a lapse
        self.confirm_primary_writes(now);
        self.try_finish_handover(now);
        let lapses = self.atomic.lease.lapses();
        for ((caller, number), call) in std::mem::take(&mut self.atomic.unconfirmed) {
            if !self.awaits_confirm_status(caller, number) {
                continue;
            }
            let is_serving = call.lapses == lapses;
            let done = call.done || is_serving && self.is_confirmed(call.dot);
            if done || is_serving {
                self.atomic
                    .unconfirmed
                    .insert((caller, number), UnconfirmedCall { done, ..call });
            }
            if !is_serving && !done {
                self.send_atomic(caller, Frame::LeaseExpired { number });
            } else if done && !call.done {
                self.send_atomic(caller, Frame::Confirmed { number });
            }
        }
        self.try_finish_handover(now);
    }

    /// Whether any call executed here is waiting for a majority.
    pub(super) fn is_confirming(&self) -> bool {
        self.atomic.primary.is_confirming()
            || self.atomic.unconfirmed.values().any(|call| !call.done)
    }

    /// Whether a caller may not have received the outcome of a call yet.
    fn awaits_confirm_status(&self, caller: Origin, number: u64) -> bool {
        if caller == self.origin() {
            return self.is_call_pending(number);
        }
        self.peers.contains_key(&caller) && !self.atomic.replies.is_acked(caller, number)
    }

    /// Whether more than half of the nodes have an operation, this one included.
    pub(super) fn is_confirmed(&self, dot: Dot) -> bool {
        self.quorum(|_, peer| peer.has(dot)).is_met()
    }

    /// Executes a command of this node that need not wait.
    pub(super) fn execute_own(&mut self, command: &AtomicCommand, now: WallMs) -> Result<Executed> {
        let dependencies = std::mem::take(&mut self.replica.unfenced);
        let caller = CallerContext {
            origin: self.origin(),
            after: 0,
            dependencies: &dependencies,
            confirm: false,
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
            origin: self.origin(),
            seq,
        });
        if dot.is_some() {
            self.record_caller(command.key(), caller);
        }
        Ok(Executed { reply, dot })
    }
}
