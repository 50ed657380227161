//! Execution of user request handlers.
//!
//! One task calls the handler for each request in order of arrival, and each future that the
//! handler returns runs in its own task. All these tasks run on the runtime that registered the
//! handler, or on separate threads if there was none, so user code never runs on the node's
//! thread. Queued requests count towards the limit on requests being handled, so that one limit
//! bounds both the length of the queue and the number of tasks.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;

use bytes::Bytes;
use headcount_cluster::platform::executor;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};
use tokio::time::Instant;

use super::Asked;
use super::dispatcher::{ReceiverEvent, RequestReceiver};
use super::envelope::Outcome;
use super::incoming::IncomingRequest;

/// Returns a receiver that passes up to `limit` concurrent requests to `handler`. The handler
/// returns an error for a value that it cannot decode.
pub(super) fn receiver<F>(
    limit: usize,
    handler: impl FnMut(Asked<Bytes>) -> Result<F, Outcome> + Send + 'static,
) -> RequestReceiver
where
    F: Future<Output = Result<Bytes, Outcome>> + Send + 'static,
{
    let permits = Arc::new(Semaphore::new(limit));
    let (queue, queued) = mpsc::unbounded_channel();
    executor::spawn_blocking_handler(run_handler(queued, handler));
    Arc::new(move |event| {
        // Gaps can be ignored: the sender of a lost request times out.
        let ReceiverEvent::Request(incoming) = event else {
            return;
        };
        match Arc::clone(&permits).try_acquire_owned() {
            // If the runtime has shut down, the request is dropped, which reports a failed handler.
            Ok(permit) => drop(queue.send((incoming, permit))),
            Err(_) => incoming.responder.reject(Outcome::Busy { limit }),
        }
    })
}

async fn run_handler<F>(
    mut queued: mpsc::UnboundedReceiver<(IncomingRequest, OwnedSemaphorePermit)>,
    mut handler: impl FnMut(Asked<Bytes>) -> Result<F, Outcome>,
) where
    F: Future<Output = Result<Bytes, Outcome>> + Send + 'static,
{
    while let Some((incoming, permit)) = queued.recv().await {
        let IncomingRequest {
            from,
            deadline,
            value,
            responder,
        } = incoming;
        if Instant::now() >= deadline {
            responder.discard();
            continue;
        }
        match catch_unwind(AssertUnwindSafe(|| {
            handler(Asked {
                value,
                from,
                deadline,
            })
        })) {
            Ok(Ok(reply)) => executor::spawn_handler(async move {
                let reply = reply.await;
                // Release the permit before replying, because the caller may send its next request
                // immediately.
                drop(permit);
                match reply {
                    Ok(value) => responder.reply(value),
                    Err(outcome) => responder.reject(outcome),
                }
            }),
            Ok(Err(outcome)) => responder.reject(outcome),
            Err(_panic) => drop(responder),
        }
    }
}
