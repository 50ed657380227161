//! Execution of user request handlers.
//!
//! One task calls the handler in order of arrival, and each returned future runs in its own task. All run on the
//! runtime that registered the handler, so user code never runs on the node's thread. Queued requests count as being
//! handled, so one limit bounds both the queue and the tasks.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;

use bytes::Bytes;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};
use tokio::time::Instant;

use super::Asked;
use super::dispatcher::{Heard, Receiver};
use super::envelope::Outcome;
use super::incoming::Incoming;

/// Returns a receiver that passes up to `limit` concurrent requests to `handler`. The handler returns an error for a
/// value that it cannot decode.
///
/// # Panics
/// If called outside a tokio runtime.
pub(super) fn receiver<F>(
    limit: usize,
    handler: impl FnMut(Asked<Bytes>) -> Result<F, Outcome> + Send + 'static,
) -> Receiver
where
    F: Future<Output = Result<Bytes, Outcome>> + Send + 'static,
{
    let places = Arc::new(Semaphore::new(limit));
    let (queue, queued) = mpsc::unbounded_channel();
    tokio::spawn(handle(queued, handler));
    Arc::new(move |heard| {
        // Gaps can be ignored: the sender of a lost request times out.
        let Heard::Request(incoming) = heard else { return };
        match Arc::clone(&places).try_acquire_owned() {
            // If the runtime has shut down, the request is dropped, which reports a failed handler.
            Ok(place) => drop(queue.send((incoming, place))),
            Err(_) => incoming.owed.refuse(Outcome::Busy { limit }),
        }
    })
}

async fn handle<F>(
    mut queued: mpsc::UnboundedReceiver<(Incoming, OwnedSemaphorePermit)>,
    mut handler: impl FnMut(Asked<Bytes>) -> Result<F, Outcome>,
) where
    F: Future<Output = Result<Bytes, Outcome>> + Send + 'static,
{
    while let Some((incoming, place)) = queued.recv().await {
        let Incoming { from, deadline, value, owed } = incoming;
        if Instant::now() >= deadline {
            owed.forget();
            continue;
        }
        match catch_unwind(AssertUnwindSafe(|| handler(Asked { value, from, deadline }))) {
            Ok(Ok(reply)) => drop(tokio::spawn(async move {
                let reply = reply.await;
                // Release the permit before replying, because the caller may send its next request immediately.
                drop(place);
                match reply {
                    Ok(value) => owed.give(value),
                    Err(outcome) => owed.refuse(outcome),
                }
            })),
            Ok(Err(outcome)) => owed.refuse(outcome),
            Err(_panic) => drop(owed),
        }
    }
}
