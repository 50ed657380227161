//! Streams of presence joins and leaves.

use std::fmt;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::mpsc::TryRecvError;
use std::task::{Context, Poll};

use futures::{Stream, StreamExt};
use headcount_cluster::executor;

use super::watched_topic::{Reader, WatchedTopic};
use crate::presences::Diff;

/// The sessions that join and leave a topic: a stream of [`Diff`]s, which ends with the node.
///
/// The first diff is available immediately and lists all present sessions as joins; it may be
/// empty. Each later diff has the changes since the previous one. A slow reader gets fewer, larger
/// diffs and never a gap.
///
/// A node's streams of one topic share a copy of its sessions, and count as one of `max_watches`.
pub struct PresenceDiffs {
    topic: Arc<WatchedTopic>,
    reader: Reader,
}

impl PresenceDiffs {
    pub(super) fn new(topic: Arc<WatchedTopic>) -> Self {
        Self {
            reader: topic.add_reader(),
            topic,
        }
    }

    /// Receives the next diff, or `None` once the node has stopped. Cancel safe: dropping the
    /// future loses no diff.
    pub async fn recv(&mut self) -> Option<Diff> {
        self.next().await
    }

    /// Like [`recv`](Self::recv), but never waits.
    ///
    /// # Errors
    /// `Empty` if nothing has arrived yet, and `Disconnected` once the stream has ended.
    pub fn try_recv(&mut self) -> Result<Diff, TryRecvError> {
        executor::try_recv(self)
    }

    /// The sum of the diffs received so far, in the form of a first diff.
    #[doc(hidden)] // for the Redis port, whose clients share one stream
    pub fn snapshot(&self) -> Diff {
        self.topic.snapshot(&self.reader)
    }
}

impl Stream for PresenceDiffs {
    type Item = Diff;

    fn poll_next(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Diff>> {
        let Self { topic, reader } = self.get_mut();
        topic.poll_diff(reader, context.waker())
    }
}

impl Drop for PresenceDiffs {
    fn drop(&mut self) {
        self.topic.remove_reader(&mut self.reader);
    }
}

impl fmt::Debug for PresenceDiffs {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("PresenceDiffs")
            .field("hash_key", &self.topic.hash_key)
            .finish_non_exhaustive()
    }
}
