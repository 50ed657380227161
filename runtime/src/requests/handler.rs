//! Runs a handler of a user for each request of a name.
//!
//! One task calls the handler in the order in which requests have arrived, and each future that the handler returns has
//! a task of its own. All of them run on the runtime on which the name was served, so that a user's code never runs on
//! the node's thread. Requests that wait for the first task count as handled: one cap bounds the queue and the tasks.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;

use bytes::Bytes;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};
use tokio::time::Instant;

use super::Asked;
use super::envelope::Outcome;
use super::exchange::{Heard, Receiver};
use super::incoming::Incoming;

/// A receiver that gives `handler` up to `limit` requests at a time. The handler refuses a value that it cannot decode.
///
/// # Panics
/// Outside of a tokio runtime.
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
        // The node that sent a lost request hears of it at its deadline.
        let Heard::Request(incoming) = heard else { return };
        match Arc::clone(&places).try_acquire_owned() {
            // A runtime that has ended drops the request, which then says that its handler failed.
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
                // Before the reply, because the asking node may ask again as soon as it has it.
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
