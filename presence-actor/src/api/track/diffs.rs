//! Streams of presence joins and leaves.

use std::fmt;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::mpsc::TryRecvError;
use std::task::{Context, Poll};

use bytes::Bytes;
use futures::{Stream, StreamExt};
use headcount_cluster::platform::executor;

use super::copies::Source;
use super::feed::Reader;
use super::sessions::TopicSessions;
use crate::api::handle::Shared;
use crate::replica::presences::Diff;
use crate::replica::presences::keys::KEY_PREFIX;
use crate::types::error::Error;

/// The sessions that join and leave a topic: a stream of [`Diff`]s, which ends with the node.
///
/// The first diff is available immediately and lists all present sessions as joins; it may be
/// empty. Each later diff has the changes since the previous one. A slow reader gets fewer, larger
/// diffs and never a gap.
///
/// A node's streams of one topic share a copy of its sessions, and count as one of `max_watches`.
///
/// In a diff's JSON, metadata is a string, which a browser parses again if it is JSON. Bytes that
/// are not valid UTF-8 become U+FFFD, so keys for browsers should be text.
pub struct PresenceDiffs {
    reader: Reader<TopicSessions>,
    topic: Bytes,
    source: Source,
}

impl PresenceDiffs {
    pub(super) fn open(shared: &Arc<Shared>, hash_key: &[u8]) -> Result<Self, Error> {
        Ok(Self {
            reader: Reader::open(shared, hash_key.into())?,
            topic: Bytes::copy_from_slice(&hash_key[KEY_PREFIX.len()..]),
            source: None,
        })
    }

    /// Makes this a stream of `topic`, of which it reads a copy.
    #[doc(hidden)] // for the Redis backend
    #[must_use]
    pub fn with_source(mut self, topic: Bytes, source: Source) -> Self {
        self.topic = topic;
        self.source = source;
        self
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
        Diff {
            topic: self.topic.clone(),
            ..self.reader.snapshot()
        }
    }
}

impl Stream for PresenceDiffs {
    type Item = Diff;

    fn poll_next(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Diff>> {
        let diffs = self.get_mut();
        diffs.reader.poll_next(context.waker()).map(|diff| {
            Some(Diff {
                topic: diffs.topic.clone(),
                ..diff?
            })
        })
    }
}

impl fmt::Debug for PresenceDiffs {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("PresenceDiffs")
            .field("topic", &self.topic)
            .finish_non_exhaustive()
    }
}
