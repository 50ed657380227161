//! Lingering on Redis: a dropped session gives up its owner, and gets a deadline by Redis' clock.
//!
//! `lua/linger.lua` has the layout. Any node removes the sessions whose time has ended, from the moment
//! that it learns of one, through its own write or a heartbeat, until none is left.

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use futures::StreamExt as _;
use headcount_cluster::platform::executor;
use parking_lot::Mutex;
use redis::Value;
use tokio::sync::Notify;
use tokio::time::Instant;
use tokio_util::task::AbortOnDropHandle;

use crate::backend::Backend;
use crate::background_writes::{Turn, Turns};
use crate::connections::reply;
use crate::scripts::ScriptCall;
use crate::topics::invalidate_copies;
use crate::tracking::MetaWriter;

/// The length of the reference that precedes the player in a session's field.
const REFERENCE_DIGITS: usize = 32;

/// How many sessions one script removes.
const SESSIONS_PER_SCRIPT: usize = 500;

/// The shortest pause between removals, which bounds their rate on each node.
const MIN_EXPIRY_INTERVAL: Duration = Duration::from_millis(100);

/// How many sessions of a leaving node are in the write queue at once.
const CONCURRENT_SESSIONS: usize = 1_000;

#[derive(Debug, Default)]
pub(crate) struct Lingering {
    /// The sessions that will linger, or are about to, by their handle.
    sessions: Mutex<BTreeMap<u64, (Weak<MetaWriter>, Duration)>>,
    /// A login or an `end` removes the player's sessions that were dropped before it, and no others.
    turns: Turns,
    has_changed: Arc<Notify>,
    expiry: OnceLock<AbortOnDropHandle<()>>,
}

impl Backend {
    /// Makes sure that this node removes the lingering sessions in time.
    pub(crate) fn expire_lingering(self: &Arc<Self>) {
        let has_changed = &self.lingering.has_changed;
        let task = || expire(Arc::downgrade(self), Arc::clone(has_changed));
        (self.lingering.expiry).get_or_init(|| AbortOnDropHandle::new(self.runtime.spawn(task())));
        has_changed.notify_one();
    }

    /// Makes this node's sessions linger before it leaves. Those that are left after five command
    /// timeouts end with the node.
    pub(crate) async fn linger_all_sessions(&self) {
        let sessions = self.lingering.sessions.lock().clone().into_values();
        let lingers = sessions.filter_map(|(writer, linger)| Some((writer.upgrade()?, linger)));
        let all = futures::stream::iter(lingers).for_each_concurrent(
            CONCURRENT_SESSIONS,
            |(writer, linger)| async move {
                writer
                    .linger_until(writer.take_turn(), Instant::now() + linger)
                    .await;
            },
        );
        drop(executor::timeout(5 * self.timeouts.command, all).await);
    }
}

impl MetaWriter {
    pub(crate) fn linger_on_drop(self: &Arc<Self>, linger: Duration) {
        let session = (Arc::downgrade(self), linger);
        self.registry()
            .lock()
            .insert(self.session.scope.handle_id, session);
        self.end_lingering_of_player();
    }

    pub(crate) fn cancel_linger(&self) {
        if self.unregister() {
            self.end_lingering_of_player();
        }
    }

    /// The task keeps the session, whose end would remove the field, until that has no owner.
    pub(crate) fn linger_after_drop(self: &Arc<Self>) {
        let handle_id = self.session.scope.handle_id;
        let Some(linger) = self.registry().lock().get(&handle_id).map(|it| it.1) else {
            return;
        };
        let (writer, deadline) = (Arc::clone(self), Instant::now() + linger);
        let turn = self.take_turn();
        self.session.runtime().spawn(async move {
            writer.linger_until(turn, deadline).await;
            writer.unregister();
        });
    }

    async fn linger_until(&self, turn: impl Future<Output = Turn>, deadline: Instant) {
        let Ok(_player_s_turn) = executor::timeout_at(deadline, turn).await else {
            return;
        };
        // A later write of the metadata would give the field an owner again.
        let _turn = self.turn.lock().await;
        let backend = self.session.backend();
        while let Some(left) = deadline.checked_duration_since(Instant::now()) {
            let call = self
                .script("begin")
                .arg(self.meta.lock().clone())
                .arg(left.as_millis().to_string());
            match backend.write_in(&backend.meta_writes, &call).await {
                Err(fault) if fault.is_unanswered() && backend.check_open().is_ok() => {}
                Err(_) => return,
                Ok(_) => {
                    invalidate_copies(backend, &self.hash_key, &self.field);
                    return backend.expire_lingering();
                }
            }
        }
    }

    /// Later calls wait until the sessions are gone, also from this node's copies of the topic.
    fn end_lingering_of_player(&self) {
        let (backend, hash_key) = (Arc::clone(self.session.backend()), self.hash_key.clone());
        let (turn, call) = (self.take_turn(), self.script("end"));
        let pending = backend.background_writes.begin();
        self.session.runtime().spawn(async move {
            let _turn = turn.await;
            if let Ok(Value::Array(removed)) = backend.write_until_answered(&call).await {
                for field in removed {
                    if let Value::BulkString(field) = field {
                        invalidate_copies(&backend, &hash_key, &field.into());
                    }
                }
            }
            drop(pending);
        });
    }

    fn take_turn(&self) -> impl Future<Output = Turn> + use<> {
        let player = self.field.get(REFERENCE_DIGITS..).unwrap_or_default();
        let turns = &self.session.backend().lingering.turns;
        turns.take([&self.hash_key[..], player].concat())
    }

    fn script(&self, action: &str) -> ScriptCall {
        let backend = self.session.backend();
        let call = backend.key_script(&backend.scripts.linger, "", &self.hash_key);
        call.arg(action).arg(&self.field)
    }

    fn unregister(&self) -> bool {
        self.registry()
            .lock()
            .remove(&self.session.scope.handle_id)
            .is_some()
    }

    fn registry(&self) -> &Mutex<BTreeMap<u64, (Weak<Self>, Duration)>> {
        &self.session.backend().lingering.sessions
    }
}

async fn expire(backend: Weak<Backend>, has_changed: Arc<Notify>) {
    while let Some(backend) = backend.upgrade().filter(|it| it.check_open().is_ok()) {
        let call = backend.meta_script(&backend.scripts.linger);
        let call = call.arg("expire").arg(SESSIONS_PER_SCRIPT.to_string());
        let next_in_ms = backend.run(&call).await.and_then(reply::integer);
        drop(backend);
        // After a fault, the next heartbeat reports any that are left.
        match next_in_ms.ok().and_then(|ms| u64::try_from(ms).ok()) {
            Some(0) => {}
            Some(ms) => {
                let next_at = Instant::now() + Duration::from_millis(ms);
                executor::sleep(MIN_EXPIRY_INTERVAL).await;
                drop(executor::timeout_at(next_at, has_changed.notified()).await);
            }
            None => has_changed.notified().await,
        }
    }
}
