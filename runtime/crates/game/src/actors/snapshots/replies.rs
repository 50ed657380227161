//! Replies that wait for a snapshot, so that the crash of a host undoes no call that it has answered.
//!
//! Invariant: if a handler has called `save`, its reply is sent only once a snapshot from after that
//! call is on a backup node, or on the other nodes of a small cluster, and while the host still has
//! its lease. An actor has one such snapshot in flight, and the replies of that time share the next.

use std::time::Duration;

use futures::FutureExt as _;
use headcount_cluster::platform::executor::{sleep, timeout};
use tokio::time::Instant;

use super::snapshot::SaveScope;
use crate::actors::instance::cell::{ActorCell, ExitReason};
use crate::actors::{ActorError, Here, Hosted};

/// How often a wait checks what no acknowledgement announces, such as new backup nodes.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Sends a reply, or the reason why the outcome of its call is unknown.
pub(in crate::actors) type HeldReply = Box<dyn FnOnce(Result<(), String>)>;

impl<A: Hosted> Here<A> {
    /// Sends a reply once the state that the actor has asked to save would survive its host.
    pub(in crate::actors) fn reply_when_saved(&self, reply: HeldReply) {
        let mut writes = self.0.writes.borrow_mut();
        let writes = writes.get_or_insert_default();
        if let Some(replies) = &mut writes.replies {
            return replies.push(reply);
        }
        writes.replies = Some(vec![reply]);
        writes.count += 1;
        // Boxed, so that all actor types share the code of one tokio task.
        tokio::task::spawn_local(self.clone().send_held_replies().boxed_local());
    }

    async fn send_held_replies(self) {
        while let Some(replies) = self.take_held_replies() {
            let saved = match (self.save_for_replies().await, self.0.cell.exit()) {
                // A move has saved the final state, and an end has nothing to keep.
                (_, Some(ExitReason::Moved | ExitReason::Ended)) => Ok(()),
                (saved, _) => saved,
            };
            for reply in replies {
                reply(saved.clone());
            }
        }
        self.end_write(None);
    }

    /// Without any, the next reply starts a new task.
    fn take_held_replies(&self) -> Option<Vec<HeldReply>> {
        let mut writes = self.0.writes.borrow_mut();
        let replies = &mut writes.as_mut()?.replies;
        replies.take_if(|it| it.is_empty());
        replies.as_mut().map(std::mem::take)
    }

    async fn save_for_replies(&self) -> Result<(), String> {
        if self.0.wants_snapshot.get() {
            let written = self.next_snapshot(SaveScope::Backups).await;
            written.map_err(|error| match error {
                ActorError::Unknown { reason, .. } => reason,
                other => format!("it has handled the message, but cannot be saved: {other}"),
            })?;
        }
        Ok(self.0.cell.wait_for_copy().await?)
    }
}

impl ActorCell {
    /// Waits for at most `home_wait` until the next host would find the last snapshot.
    async fn wait_for_copy(&self) -> Result<(), &'static str> {
        let services = &self.kind.services;
        let deadline = Instant::now() + services.dispatcher.limits().home_wait;
        let sequence = self.last_sequence();
        while self.exit().is_none() && Instant::now() < deadline {
            let Some(operation) = self.restorable_after(sequence) else {
                let _ = timeout(POLL_INTERVAL, self.copy_acknowledged.notified()).await;
                continue;
            };
            // Without a lease, another host may have restored an earlier snapshot.
            if services.store.confirm_prompt_copy(operation).await && self.can_act() {
                return Ok(());
            }
            sleep(POLL_INTERVAL).await;
        }
        Err("it has handled the message, but no other node has confirmed its snapshot")
    }
}
