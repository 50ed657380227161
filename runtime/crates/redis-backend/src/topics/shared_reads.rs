//! Request coalescing for reads of a whole presence topic.
//!
//! A topic has one read of each kind in flight, and all callers who arrive meanwhile share the next.
//! Invariant: a caller's read is sent after its call, so it sees every node's completed writes.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

use bytes::Bytes;
use headcount_cluster::platform::executor;
use headcount_presence::api::presence::Result;
use headcount_presence::internal::presences_from_fields;
use headcount_presence::{Presences, Type};
use parking_lot::Mutex;
use tokio::sync::{mpsc, oneshot};

use super::hash_reads;
use crate::backend::Backend;
use crate::error::backend_error;

/// The queues of the tasks that are reading.
#[derive(Debug, Default)]
pub(super) struct SharedReads(Mutex<BTreeMap<TopicRead, mpsc::UnboundedSender<Caller>>>);

type Caller = oneshot::Sender<Result<Arc<Presences>>>;

/// A read of all sessions in a topic.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct TopicRead {
    pub(crate) hash_key: Bytes,
    pub(crate) needs_meta: bool,
}

impl TopicRead {
    pub(crate) async fn run(self, backend: &Arc<Backend>) -> Result<Arc<Presences>> {
        backend.check_open()?;
        let (caller, result) = oneshot::channel();
        self.enqueue(backend, caller);
        result.await.unwrap_or_else(|_| {
            Err(backend_error(
                "the tokio runtime that was reading this topic has shut down; try again",
            ))
        })
    }

    fn enqueue(self, backend: &Arc<Backend>, mut caller: Caller) {
        let mut reads = backend.mirrors.reads.0.lock();
        if let Some(queue) = reads.get(&self) {
            match queue.send(caller) {
                Ok(()) => return,
                Err(unsent) => caller = unsent.0,
            }
        }
        let (queue, callers) = mpsc::unbounded_channel();
        queue.send(caller).expect("the receiver is right here");
        reads.insert(self.clone(), queue);
        // A task, so that a caller who stops polling does not stall the others.
        executor::spawn(self.serve(Arc::downgrade(backend), callers));
    }

    async fn serve(self, backend: Weak<Backend>, mut queue: mpsc::UnboundedReceiver<Caller>) {
        while let Some(backend) = backend.upgrade() {
            let callers: Vec<_> = {
                let mut reads = backend.mirrors.reads.0.lock();
                if queue.is_empty() {
                    reads.remove(&self);
                    return;
                }
                std::iter::from_fn(|| queue.try_recv().ok()).collect()
            };
            let result = self.read(&backend).await.map(Arc::new);
            for caller in callers {
                // The caller may have stopped waiting.
                let _ = caller.send(result.clone());
            }
        }
    }

    async fn read(&self, backend: &Backend) -> Result<Presences> {
        backend.await_settled().await?;
        let key = &self.hash_key[..];
        match hash_reads::fields(backend, key, self.needs_meta).await {
            Ok(fields) => Ok(presences_from_fields(&Vec::from_iter(fields))),
            Err(fault) => Err(backend.typed_error(fault, &[key], Type::Hash).await),
        }
    }
}
