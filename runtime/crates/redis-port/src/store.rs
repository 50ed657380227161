//! The server's view of the node's data and topics. No other file imports from the presence layer.
//!
//! [`Store`] takes the state lock, and passes a [`Reader`] or a [`Writer`] to its caller.

use std::sync::Arc;
use std::time::Duration;

use headcount_cluster::WallMs;
pub(crate) use headcount_presence::api::batch::{Reader, Writer};
pub(crate) use headcount_presence::api::handle::{AtomicCall, CallGuard};
use headcount_presence::api::handle::{PeerWait, Shared};
pub(crate) use headcount_presence::api::tokenizer;
pub(crate) use headcount_presence::internal::{
    AtomicCommand, AtomicReply, Blob, COUNTS_CHANNEL_PREFIX, ClientSession, ClientSlot, Condition,
    DIFFS_CHANNEL_PREFIX, Database, Edit, ElementKey, End, Health, Isolation, ListEdit,
    ListenerMessage, LiveIndex, MessageListener, NamedValue, NewEntry, NewEntryId,
    NotificationFlags, READS_PER_SAMPLE, ReplaceScore, SHARD_PREFIX, Score, ScoreUpdate, SetExpiry,
    SortedScores, StreamEntry, StreamId, StreamTrim, StreamView, SubscriptionId, Table,
    TrimThreshold, WriteCondition, client_presence_location, matches,
};
pub(crate) use headcount_presence::internal::{Histogram, HistogramTotals, Symptom};
use headcount_presence::protocol::State;
pub(crate) use headcount_presence::protocol::{Confirmation, RoundStart};
pub(crate) use headcount_presence::pubsub::SubscriptionKind;
pub(crate) use headcount_presence::replica::checks::deadline_at;
pub(crate) use headcount_presence::types::integer::parse_integer;
pub(crate) use headcount_presence::types::limits::SLICE_ENTRIES;
pub(crate) use headcount_presence::types::reserved_keys;
pub(crate) use headcount_presence::{
    ClusterPresence, CountUpdates, Error, Event, Limits, Owner, Presence, PresenceDiffs, Presences,
    Stats, Tracking, TryAgain, Type, Watch,
};

#[derive(Clone)]
pub(crate) struct Store(Arc<Shared>);

impl Store {
    pub(crate) fn new(presence: &ClusterPresence) -> Self {
        Self(Arc::clone(presence.shared()))
    }

    pub(crate) fn now(&self) -> WallMs {
        self.0.now()
    }

    #[inline]
    pub(crate) fn read<T>(&self, read: impl FnOnce(Reader<'_>) -> T) -> T {
        self.0.read(|state, now| read(Reader::new(state, now)))
    }

    pub(crate) fn write<T>(&self, write: impl FnOnce(&mut Writer<'_>) -> T) -> T {
        self.0.batch(write)
    }

    /// Like [`write`](Self::write), for a change that involves no key and so needs no time.
    pub(crate) fn write_topics<T>(&self, write: impl FnOnce(&mut Writer<'_>) -> T) -> T {
        self.0.batch_topics(write)
    }

    /// Like [`write`](Self::write). A worker thread [sends](crate::connection::direct_writes) the frames itself.
    #[inline]
    pub(crate) fn write_and_send<T>(&self, write: impl FnOnce(&mut Writer<'_>) -> T) -> T {
        let (result, has_frames) = self.0.batch_unsent(write);
        if has_frames && !crate::connection::direct_writes::schedule_frames() {
            self.0.wake();
        }
        result
    }

    pub(crate) fn send_unsent(&self) {
        self.0.send_unsent();
    }

    /// Performs one step of a long write. Waiting threads get the lock before the next step.
    pub(crate) fn write_fair<T>(&self, write: impl FnOnce(&mut Writer<'_>) -> T) -> T {
        self.0.batch_fair(write)
    }

    /// Returns whether a condition that involves no key became true in time.
    pub(crate) async fn wait_until(
        &self,
        timeout: Duration,
        condition: impl Fn(Reader<'_>) -> bool,
    ) -> bool {
        let now = WallMs(0);
        let holds = |state: &State| condition(Reader::new(state, now));
        self.0.wait_until(timeout, holds).await
    }

    /// Waits for a limited time until the peers know of the subscriptions to these topics.
    pub(crate) async fn confirm_subscriptions(&self, kind: SubscriptionKind, topics: &[Vec<u8>]) {
        self.0
            .confirm_subscriptions(kind, topics, PeerWait::Prompt)
            .await;
    }

    pub(crate) async fn wait_for_replication(&self) {
        self.0.wait_for_replication().await;
    }

    pub(crate) async fn wait_for_full_replication(&self) {
        self.0.wait_for_full_replication().await;
    }
}
