//! Request coalescing for reads of a whole presence topic.
//!
//! A topic has one read in flight, and all callers who arrive meanwhile share the next.
//! Invariant: a caller's read is sent after its call, so it sees every node's completed writes.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

use bytes::Bytes;
use headcount_cluster::platform::executor;
use headcount_presence::Presences;
use headcount_presence::api::presence::Result;
use parking_lot::Mutex;
use tokio::sync::{mpsc, oneshot};

use super::reads::Table;
use super::record;
use crate::backend::Backend;
use crate::error::{RedisFault, backend_error};

/// The queues of the tasks that are reading.
#[derive(Debug, Default)]
pub(super) struct SharedReads(Mutex<BTreeMap<TopicRead, mpsc::UnboundedSender<Caller>>>);

type Caller = oneshot::Sender<Result<Arc<Presences>>>;

/// A read of all sessions in a topic.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
struct TopicRead(Bytes);

impl Backend {
    /// All sessions in a topic, read after this call.
    pub(crate) async fn read_topic(self: &Arc<Self>, topic: Bytes) -> Result<Arc<Presences>> {
        TopicRead(topic).run(self).await
    }
}

impl TopicRead {
    async fn run(self, backend: &Arc<Backend>) -> Result<Arc<Presences>> {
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
        let mut reads = backend.rosters.shared_reads.0.lock();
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
                let mut reads = backend.rosters.shared_reads.0.lock();
                if queue.is_empty() {
                    reads.remove(&self);
                    return;
                }
                std::iter::from_fn(|| queue.try_recv().ok()).collect()
            };
            let result = self.read(&backend).await.map(Arc::new);
            let result = result.map_err(|fault| backend.error(fault));
            for caller in callers {
                // The caller may have stopped waiting.
                let _ = caller.send(result.clone());
            }
        }
    }

    async fn read(&self, backend: &Backend) -> std::result::Result<Presences, RedisFault> {
        let table = Table::Roster(self.0.clone());
        backend.await_sent().await?;
        let first = backend.read_page(&table, None).await?;
        let records = backend.read_rest(&table, first).await?.into_iter();
        Ok((records.map(|(player, it)| (player, record::parse(&it)))).collect())
    }
}
