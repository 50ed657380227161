//! What a roster's tasks need of Redis: offline marks and kick orders, in the layout that a cluster uses.

use std::time::Duration;

use bytes::Bytes;
use headcount_cluster::WallMs;
use headcount_cluster::platform::executor::sleep;
use headcount_presence::Present;
use headcount_presence::api::presence::Result;
use headcount_presence::api::track::LocalHash;
use headcount_presence::internal::{
    LoginTime, Mark, mark_field, marks_key, session_field, topic_key,
};
use headcount_presence::types::reserved_keys::KICKS_KEY;
use tokio_util::sync::CancellationToken;

use crate::linger::invalidate_removed;
use crate::presence::RedisPresence;
use crate::scripts::ScriptCall;
use crate::topics::topic_mirror::TopicMirror;

/// A login time that is further ahead comes from a step of Redis' clock, which is not worth a wait.
const MAX_COMMIT_WAIT: Duration = Duration::from_secs(1);

/// Like the methods of `ClusterPresence`. Those that do not wait write in the background, so that a burst
/// of them shares its round trips, and later calls wait for them.
#[doc(hidden)] // for rosters
#[allow(clippy::missing_errors_doc, missing_docs)]
impl RedisPresence {
    /// The time by Redis' clock.
    pub fn now(&self) -> WallMs {
        self.backend().clock.now()
    }

    /// A random number that no other process has.
    pub fn process_id(&self) -> u64 {
        self.backend().id
    }

    /// For the npm package, which merges watches and messages into one sequence.
    pub fn call_after_messages(&self, hook: impl Fn() + Send + Sync + 'static) {
        self.backend().topics.call_after_messages(hook);
    }

    /// It is cancelled when the node stops.
    pub fn stop_signal(&self) -> CancellationToken {
        self.backend().stopped.child_token()
    }

    /// This process's copy of a hash of marks or orders, with all changes that have been notified so far.
    pub async fn local_hash(&self, key: Bytes) -> Result<LocalHash> {
        self.await_earlier_writes().await?;
        Ok(TopicMirror::current_copy(self.backend(), key).await?.into())
    }

    pub fn replace_mark(
        &self,
        topic: &[u8],
        player: &[u8],
        old: Option<&Bytes>,
        new: Option<Mark>,
    ) -> Result<()> {
        let new = new.map_or_default(|it| it.encode());
        let old = old.map_or(&[][..], |it| it);
        self.replace_field(&marks_key(topic), &mark_field(player), old, &new)
    }

    pub fn remove_kick_order(&self, field: &[u8], value: &Bytes) -> Result<()> {
        self.replace_field(KICKS_KEY, field, value, b"")
    }

    fn replace_field(&self, key: &[u8], field: &[u8], old: &[u8], new: &[u8]) -> Result<()> {
        let backend = self.backend();
        backend.check_open()?;
        let call = backend.key_script(&backend.scripts.mark, "", key);
        backend.write_in_background(call.arg(field).arg(old).arg(new));
        Ok(())
    }

    pub async fn kick(
        &self,
        topic: &[u8],
        player: &[u8],
        order: LoginTime,
        sessions: &[Present],
    ) -> Result<()> {
        let (backend, key) = (self.backend(), topic_key(topic));
        backend.limits.check_value(player)?;
        let call = backend.key_script(&backend.scripts.linger, "", &key);
        let call = call.arg("kick").arg(player).arg(order.0.to_string());
        let fields = sessions
            .iter()
            .map(|it| session_field(it.reference, player));
        let removed = backend.write(&fields.fold(call, ScriptCall::arg)).await;
        invalidate_removed(backend, &key, removed.map_err(|it| backend.error(it))?);
        self.wait_until_past(order).await;
        Ok(())
    }

    /// A commit wait: every login that begins afterwards has a later time, even on a server whose copies
    /// lag. It usually takes a few milliseconds.
    pub async fn wait_until_past(&self, time: LoginTime) {
        let wait = self.backend().clock.until_past(time.wall());
        if !wait.is_zero() {
            sleep(wait.min(MAX_COMMIT_WAIT)).await;
        }
    }
}
