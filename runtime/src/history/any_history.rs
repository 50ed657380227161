//! A history of bytes on any backend.

use std::sync::Arc;
use std::time::Duration;

use headcount_cluster::platform::sync_stream::SyncStream;
use headcount_presence::api::handle::Access;
use headcount_presence::api::simulated_call::{Outcome, SimulatedCall};
use headcount_presence::internal::Retention;
use headcount_presence::{
    ClusterPresence, History, HistoryEvent, HistoryMessage, MessageId, Result,
};

use crate::any_presence::AnyPresence;

/// What [`History`](super::History) does, without its JSON.
#[derive(Debug, Clone)]
#[must_use]
pub struct AnyHistory {
    presence: AnyPresence,
    topic: Arc<[u8]>,
    retention: Retention,
}

#[allow(missing_docs, clippy::missing_errors_doc)] // the typed history has them
impl AnyHistory {
    pub fn new(presence: AnyPresence, topic: &[u8]) -> Self {
        Self {
            presence,
            topic: topic.into(),
            retention: Retention::default(),
        }
    }

    pub fn max_len(mut self, messages: usize) -> Self {
        self.retention.max_len = messages;
        self
    }

    pub fn max_age(mut self, age: Duration) -> Self {
        self.retention.max_age = Some(age);
        self
    }

    pub async fn publish(&self, payload: &[u8]) -> Result<MessageId> {
        #[cfg(feature = "redis")]
        if let Some(redis) = self.presence.redis() {
            return Box::pin(redis.append_to_history(&self.topic, Some(payload), self.retention))
                .await;
        }
        self.run(
            "history.publish",
            Some(payload),
            self.in_replica().publish(payload),
        )
        .await
    }

    pub async fn clear(&self) -> Result<()> {
        #[cfg(feature = "redis")]
        if let Some(redis) = self.presence.redis() {
            let clearing = redis.append_to_history(&self.topic, None, self.retention);
            return Box::pin(clearing).await.map(drop);
        }
        self.run("history.clear", None, self.in_replica().clear())
            .await
    }

    pub async fn recent(&self, count: usize) -> Result<Vec<HistoryMessage>> {
        #[cfg(feature = "redis")]
        if let Some(redis) = self.presence.redis() {
            return Box::pin(redis.recent_history(&self.topic, count)).await;
        }
        let (replica, history) = (self.replica(), self.in_replica());
        let read = async {
            if replica.is_early() {
                return replica
                    .when_ready(Access::Read, async move |_| history.recent(count))
                    .await;
            }
            history.recent(count)
        };
        self.run("history.recent", None, read).await
    }

    pub async fn subscribe(&self, after: Option<MessageId>) -> Result<SyncStream<HistoryEvent>> {
        #[cfg(feature = "redis")]
        if let Some(redis) = self.presence.redis() {
            let events = Box::pin(redis.subscribe_to_history(&self.topic, after));
            return Ok(SyncStream::new(events.await?));
        }
        let subscribing = async { Ok(SyncStream::new(self.in_replica().subscribe(after).await?)) };
        let after = after.map(|it| it.to_string());
        self.run(
            "history.subscribe",
            after.as_deref().map(str::as_bytes),
            subscribing,
        )
        .await
    }

    pub(super) fn is_simulated(&self) -> bool {
        self.presence.is_simulated()
    }

    fn replica(&self) -> &ClusterPresence {
        self.presence
            .cluster()
            .expect("every backend but Redis has a replica")
    }

    fn in_replica(&self) -> History {
        let Retention { max_len, max_age } = self.retention;
        let history = self.replica().history(&*self.topic).max_len(max_len);
        max_age.into_iter().fold(history, History::max_age)
    }

    /// Lets a simulation record a call, and delay it or make it fail.
    async fn run<T: Outcome>(
        &self,
        method: &'static str,
        arg: Option<&[u8]>,
        command: impl Future<Output = Result<T>>,
    ) -> Result<T> {
        if !self.is_simulated() {
            return command.await;
        }
        let has_faults = self.presence.has_simulated_outages();
        let mut call = SimulatedCall::new(method, has_faults);
        if has_faults {
            call.draw_failure(true);
        }
        for arg in [&*self.topic].into_iter().chain(arg) {
            call.arg(&arg);
        }
        Box::pin(call.run(command)).await
    }
}
