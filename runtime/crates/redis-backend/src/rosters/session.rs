//! The calls that write rosters: a session's login, updates and end, kicks, info, and offline marks.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt as _;
use futures::future::BoxFuture;
use headcount_presence::api::track::{Ending, TrackedEntry};
use headcount_presence::internal::{Eviction, Mark, StoredRef, session_field, topic_key};
use headcount_presence::{DisconnectReason, Error, PresenceRef, Result, Tracked};
use tokio::sync::{SetOnce, oneshot};

use super::keys::Subject;
use super::operation::{Operation, Outcome};
use super::outbox::Change;
use super::own_sessions::SessionRequest;
use crate::error::backend_error;
use crate::presence::RedisPresence;

/// The guard of a session. From its creation on, dropping it removes whatever was written.
struct RedisEntry {
    /// As in a cluster, a guard keeps its handle's session open.
    handle: RedisPresence,
    reference: StoredRef,
    player: Bytes,
    eviction: Arc<SetOnce<Eviction>>,
}

impl RedisPresence {
    /// Writes a session. `None` if it gets no seat, or if the one that it resumes is missing.
    pub(crate) async fn log_in(
        &self,
        reference: StoredRef,
        request: SessionRequest,
    ) -> Result<Option<Tracked>> {
        let backend = self.begin_write()?;
        let player = request.subject.player.clone();
        backend
            .limits
            .check_topic_key(&topic_key(&request.subject.roster))?;
        self.check_session(reference, &player, &request.meta)?;
        self.await_earlier_removals().await?;
        let change = if request.limit.is_some() && request.predecessor.is_none() {
            Change::Seat(reference)
        } else {
            Change::Login(reference)
        };
        let eviction = backend
            .rosters
            .outbox
            .lock()
            .sessions
            .add(reference, request);
        let entry = RedisEntry {
            handle: self.clone(),
            reference,
            player,
            eviction,
        };
        // A leave ends only the sessions that exist when it begins.
        backend.check_open()?;
        let reply = backend.rosters.write(change).await?.ok_or(Error::Closed)?;
        if reply.outcome == Outcome::Replaced {
            return Err(Eviction::from(DisconnectReason::Replaced).refusal());
        }
        Ok((reply.outcome == Outcome::Done).then(|| Tracked::from_entry(reference, entry)))
    }

    /// Applies the limits of a cluster, where a session is a field.
    fn check_session(&self, reference: StoredRef, player: &[u8], meta: &[u8]) -> Result<()> {
        let field = session_field(reference, player);
        self.backend().limits.check_values("hset", &[&field, meta])
    }
}

#[doc(hidden)] // for rosters and the npm package
#[allow(clippy::missing_errors_doc)]
impl RedisPresence {
    /// Ends all of a player's sessions, and returns their number.
    pub async fn kick(&self, topic: &[u8], player: &[u8], reason: &str) -> Result<usize> {
        let backend = self.backend();
        backend.limits.check_topic_key(&topic_key(topic))?;
        backend.limits.check_value(player)?;
        self.await_earlier_removals().await?;
        let reply = backend
            .rosters
            .write(Change::Kick(
                Subject::new(topic, player),
                reason.to_owned().into(),
            ))
            .await?;
        Ok(reply.ok_or(Error::Closed)?.number as usize)
    }

    /// Replaces the info of a roster that has a session.
    pub async fn set_roster_info(&self, topic: &[u8], info: &[u8]) -> Result<()> {
        let backend = self.begin_write()?;
        backend.limits.check_topic_key(&topic_key(topic))?;
        self.await_earlier_removals().await?;
        let operation = Operation::new("info", &Subject::new(topic, b""), None);
        let change = Change::Info(operation.arg(Bytes::copy_from_slice(info)));
        let reply = backend.rosters.write(change).await?.ok_or(Error::Closed)?;
        (reply.outcome == Outcome::Done)
            .then_some(())
            .ok_or(Error::EmptyRoster)
    }

    /// Writes or removes a player's mark in the background, unless it no longer has the value `old`.
    pub fn replace_mark(
        &self,
        topic: &[u8],
        player: &[u8],
        old: Option<&Bytes>,
        new: Option<Mark>,
    ) -> Result<()> {
        self.check_open()?;
        let operation = Operation::new("mark", &Subject::new(topic, player), None);
        let operation = operation.arg(old.cloned().unwrap_or_default());
        let operation = operation.arg(new.map_or_default(|it| it.encode()));
        (self.backend().rosters).write_in_background(Change::Idempotent(operation));
        Ok(())
    }

    /// If a session that was dropped is still away, it ends with its player's other such sessions.
    pub fn end_dropped_session(&self, topic: &[u8], player: &[u8], reference: PresenceRef) {
        let change = Change::Quit(Subject::new(topic, player), Some(reference.stored()));
        self.backend().rosters.write_in_background(change);
    }

    /// Waits until Redis has recorded the ends of sessions so far.
    pub async fn await_departures(&self) -> Result<()> {
        self.await_earlier_writes().await?;
        let backend = self.backend();
        if backend.rosters.outbox.lock().has_refused_departures() {
            let description = &backend.description;
            return Err(backend_error(format!(
                "{description} has not confirmed the end of a session"
            )));
        }
        Ok(())
    }
}

impl RedisEntry {
    /// Returns the previous metadata.
    fn replace_meta(&self, meta: Bytes) -> Result<Bytes> {
        self.handle.check_open()?;
        self.handle
            .check_session(self.reference, &self.player, &meta)?;
        let outbox = &self.handle.backend().rosters.outbox;
        outbox.lock().sessions.replace_meta(self.reference, meta)
    }
}

impl TrackedEntry for RedisEntry {
    fn update(&self, meta: Bytes) -> BoxFuture<'_, Result<()>> {
        async move {
            let rosters = &self.handle.backend().rosters;
            self.handle.await_earlier_removals().await?;
            let previous = self.replace_meta(meta.clone())?;
            match rosters.write(Change::Update(self.reference)).await {
                Ok(Some(reply)) if reply.outcome == Outcome::Done => Ok(()),
                Ok(_) => Err(Error::Closed),
                Err(error) => {
                    (rosters.outbox.lock().sessions).revert_meta(self.reference, &meta, previous);
                    Err(error)
                }
            }
        }
        .boxed()
    }

    fn set_meta(&self, meta: Bytes) -> Result<()> {
        self.replace_meta(meta)?;
        let rosters = &self.handle.backend().rosters;
        let mut outbox = rosters.outbox.lock();
        if outbox.sessions.queue_meta(self.reference) {
            rosters.enqueue(&mut outbox, Change::SetMeta(self.reference), None);
        }
        Ok(())
    }

    fn hand_over(&mut self, window: Duration) -> Result<()> {
        let backend = self.handle.backend();
        let mut outbox = backend.rosters.outbox.lock();
        // Under the lock, so that a leave either makes the session away, or has ended it as abandoned.
        backend.check_open()?;
        if let Some(operation) = outbox.sessions.hand_over(self.reference, window) {
            backend
                .rosters
                .enqueue(&mut outbox, Change::Once(operation), None);
        }
        Ok(())
    }

    fn finish(&self, ending: Ending) {
        (self.handle.backend()).finish_session(self.reference, ending, None);
    }

    fn end(&self) -> BoxFuture<'_, Result<()>> {
        async move {
            let (caller, reply) = oneshot::channel();
            let was_open = self.handle.check_open();
            (self.handle.backend()).finish_session(self.reference, Ending::Ended, Some(caller));
            was_open?;
            reply.await.unwrap_or(Err(Error::Closed)).map(drop)
        }
        .boxed()
    }

    fn eviction(&self) -> &SetOnce<Eviction> {
        &self.eviction
    }
}

impl Drop for RedisEntry {
    fn drop(&mut self) {
        self.finish(Ending::Dropped);
    }
}
