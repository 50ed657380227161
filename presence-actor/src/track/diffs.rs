//! Streams of presence joins and leaves.

use std::collections::BTreeSet;
use std::fmt;
use std::pin::Pin;
use std::sync::Weak;
use std::sync::mpsc::TryRecvError;
use std::task::{Context, Poll};

use bytes::Bytes;
use futures::{Stream, StreamExt};
use headcount_cluster::executor;

use super::roster::{Changed, Roster};
use crate::handle::Shared;
use crate::presences::Diff;
use crate::store::change::WatchEvent;
use crate::watch::Watch;

/// The sessions that join and leave a topic: a stream of [`Diff`]s, which ends with the node.
///
/// The first diff is available immediately and lists all present sessions as joins; it may be
/// empty. Each later diff has the changes since the previous one. A slow reader gets fewer, larger
/// diffs and never a gap.
pub struct PresenceDiffs {
    hash_key: Bytes,
    watch: Watch,
    shared: Weak<Shared>,
    roster: Roster,
    started: bool,
}

impl PresenceDiffs {
    pub(crate) fn new(hash_key: Bytes, watch: Watch, shared: Weak<Shared>) -> Self {
        Self {
            hash_key,
            watch,
            shared,
            roster: Roster::default(),
            started: false,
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

    /// Returns the entries that the watch reports as changed, and whether the watch has ended.
    fn poll_changed(&mut self, context: &mut Context<'_>) -> (Changed, bool) {
        let mut fields = BTreeSet::new();
        let mut gap = false;
        let ended = loop {
            match self.watch.poll_next_unpin(context) {
                Poll::Ready(Some(WatchEvent::Change(change))) => fields.extend(change.field),
                Poll::Ready(Some(WatchEvent::Gap { .. })) => gap = true,
                Poll::Ready(None) => break true,
                Poll::Pending => break false,
            }
        };
        (
            if gap {
                Changed::All
            } else {
                Changed::Fields(fields)
            },
            ended,
        )
    }

    fn next_diff(&mut self, changed: Changed) -> Diff {
        // A game loop polls in every tick, and mostly needs no lock.
        if matches!(&changed, Changed::Fields(fields) if fields.is_empty()) {
            return Diff::default();
        }
        let Some(shared) = self.shared.upgrade() else {
            return Diff::default();
        };
        shared.read(|state, now| self.roster.diff(state, &self.hash_key, changed, now))
    }
}

impl Stream for PresenceDiffs {
    type Item = Diff;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Diff>> {
        let (changed, ended) = self.poll_changed(context);
        let started = std::mem::replace(&mut self.started, true);
        let diff = self.next_diff(if started { changed } else { Changed::All });
        if !started || !diff.is_empty() {
            return Poll::Ready(Some(diff));
        }
        if ended {
            Poll::Ready(None)
        } else {
            Poll::Pending
        }
    }
}

impl fmt::Debug for PresenceDiffs {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("PresenceDiffs")
            .field("row_key", &self.hash_key)
            .finish_non_exhaustive()
    }
}
