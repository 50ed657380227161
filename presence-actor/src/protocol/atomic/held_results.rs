//! Held results: what a leader has decided in a round, and may act on only once that is confirmed.
//!
//! A result that is part of an operation is released by applying the operation. The others are
//! collected here while the round executes. Outside a round, they take effect at once.

use headcount_cluster::{Origin, WallMs};

use crate::format::atomic::{AtomicReply, Rejection};
use crate::protocol::State;

/// The results of one round. Dropping them is safe, because callers repeat their calls in each term.
#[derive(Debug, Default)]
pub(crate) struct HeldResults {
    replies: Vec<(Origin, u64, Result<AtomicReply, Rejection>)>,
    /// The claims of blocking pops, each with whether it got an element.
    claims: Vec<(Origin, u64, bool)>,
    empty_reports: Vec<(Origin, u64)>,
}

impl State {
    /// Sends the reply to a command that wrote nothing, once its round is confirmed.
    pub(super) fn reply_after_round(
        &mut self,
        caller: Origin,
        number: u64,
        outcome: Result<AtomicReply, Rejection>,
    ) {
        if self.is_in_round() {
            self.atomic.held.replies.push((caller, number, outcome));
        } else {
            self.reply_after_stream(caller, number, outcome);
        }
    }

    /// Handles a blocking pop's claim, once its round is confirmed.
    pub(super) fn claim_after_round(
        &mut self,
        caller: Origin,
        wait: u64,
        popped: bool,
        now: WallMs,
    ) {
        if self.is_in_round() {
            self.atomic.held.claims.push((caller, wait, popped));
        } else {
            self.handle_claim(caller, wait, popped, now);
        }
    }

    /// Tells a waiter that its lists are empty, once the round is confirmed.
    pub(super) fn report_empty_after_round(&mut self, caller: Origin, number: u64) {
        if self.is_in_round() {
            self.atomic.held.empty_reports.push((caller, number));
        } else {
            self.report_empty(caller, number);
        }
    }

    /// Takes the results of the round that has just been executed.
    pub(crate) fn take_held_results(&mut self) -> HeldResults {
        std::mem::take(&mut self.atomic.held)
    }

    /// Acts on the results of a round that is confirmed.
    pub(crate) fn release_results(&mut self, results: HeldResults, now: WallMs) {
        for (caller, number, outcome) in results.replies {
            if caller != self.origin() {
                self.replica.fence();
            }
            self.reply_after_stream(caller, number, outcome);
        }
        for (caller, wait, popped) in results.claims {
            self.handle_claim(caller, wait, popped, now);
        }
        // The round may have pushed the elements that they wait for.
        self.offer_changed_lists(now);
        for (caller, number) in results.empty_reports {
            self.report_empty(caller, number);
        }
    }
}
