//! Streams of presence joins and leaves.

use std::fmt;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::mpsc::TryRecvError;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use futures::{Stream, StreamExt};
use headcount_cluster::platform::executor;
use tokio::time::Instant;

use super::feed::Reader;
use super::leave_delay::{Delayable, Held, LeaveDelay};
use super::player_stream::Source;
use super::sessions::TopicSessions;
use crate::api::handle::Shared;
use crate::replica::presences::keys::KEY_PREFIX;
use crate::replica::presences::{Diff, Present};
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
    delay: Option<Box<LeaveDelay<Diff>>>,
    source: Source,
}

impl PresenceDiffs {
    pub(super) fn open(shared: &Arc<Shared>, hash_key: &[u8]) -> Result<Self, Error> {
        Ok(Self {
            reader: Reader::open(shared, hash_key.into())?,
            topic: Bytes::copy_from_slice(&hash_key[KEY_PREFIX.len()..]),
            delay: None,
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

    /// Reports that a player has gone only if they have not returned after `delay`. A page reload,
    /// or a move to another node after a crash, then shows no leave and join.
    ///
    /// A player who returns in time is in neither `gone` nor `arrived`. One diff has their old
    /// sessions in `leaves` and the new in `joins`, like an update of metadata. Other streams, lists
    /// and counts are not delayed.
    ///
    /// ```
    /// # use headcount_presence::{LocalPresence, Tracking};
    /// # use std::time::Duration;
    /// # tokio::runtime::Builder::new_current_thread().enable_time().build().unwrap().block_on(async {
    /// let presence = LocalPresence::new();
    /// let page = presence.track("room:1", "alice", "").await?;
    /// let room = presence.watch_presences("room:1").await?;
    /// let mut room = room.delay_leaves(Duration::from_secs(30));
    /// assert_eq!(room.recv().await.expect("the node runs").arrived, ["alice"]);
    ///
    /// drop(page);
    /// assert!(room.try_recv().is_err());
    /// let _reloaded = presence.track("room:1", "alice", "").await?;
    /// let diff = room.recv().await.expect("the node runs");
    /// assert!(diff.gone.is_empty() && diff.arrived.is_empty());
    /// # Ok::<(), headcount_presence::Error>(())
    /// # }).unwrap();
    /// ```
    #[must_use]
    pub fn delay_leaves(mut self, delay: Duration) -> Self {
        self.delay.get_or_insert_default().set_delay(delay);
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
        let polled = match &mut diffs.delay {
            Some(delay) => delay.poll_next(context, |waker| diffs.reader.poll_next(waker)),
            None => diffs.reader.poll_next(context.waker()),
        };
        polled.map(|diff| {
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

impl Delayable for Diff {
    type Key = Bytes;
    /// The player's last sessions.
    type Leave = Vec<Present>;
    type State = ();

    fn unchanged() -> Self {
        Self::default()
    }

    fn is_reported(&self) -> bool {
        self.is_snapshot || !self.is_empty()
    }

    fn hold(&mut self, held: &mut Held<Self>, (): &mut (), now: Instant) {
        for key in std::mem::take(&mut self.arrived) {
            match held.cancel(&key) {
                Some(sessions) => record_return(self, &key, &sessions),
                None => self.arrived.push(key),
            }
        }
        for key in std::mem::take(&mut self.gone) {
            let sessions = self.leaves.remove(&key).unwrap_or_default();
            held.hold(key, sessions, now);
        }
    }

    fn release(&mut self, due: impl Iterator<Item = (Bytes, Vec<Present>)>, (): &mut ()) {
        for (key, sessions) in due {
            self.leaves.insert(key.clone(), sessions);
            self.gone.push(key);
        }
        self.gone.sort();
    }
}

/// Reports a player's old sessions as replaced by the new ones. A session that has come back
/// unchanged, as with a node that was Down, is not reported at all.
fn record_return(diff: &mut Diff, key: &Bytes, old: &[Present]) {
    let new = diff.joins.remove(key).unwrap_or_default();
    let missing_from = |other: &[Present], sessions: &[Present]| -> Vec<Present> {
        let is_in_other = |session: &Present| {
            let found = other.binary_search_by_key(&session.reference, |it| it.reference);
            found.is_ok_and(|index| other[index] == *session)
        };
        (sessions.iter().filter(|it| !is_in_other(it)).cloned()).collect()
    };
    for (side, sessions) in [
        (&mut diff.joins, missing_from(old, &new)),
        (&mut diff.leaves, missing_from(&new, old)),
    ] {
        if !sessions.is_empty() {
            side.insert(key.clone(), sessions);
        }
    }
}
