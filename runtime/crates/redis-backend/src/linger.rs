//! The end of a roster's session on Redis: it writes its end mark, and may stay as a field without an
//! owner, with a deadline by Redis' clock.
//!
//! `lua/sessions.lua` has the layout. Any node removes the sessions whose time has ended, from the moment
//! that it learns of one, through its own write or a heartbeat, until none is left.

use std::collections::BTreeMap;
use std::pin::pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use bytes::Bytes;
use headcount_cluster::platform::executor;
use headcount_presence::PresenceRef;
use headcount_presence::api::presence::Result;
use headcount_presence::api::track::Ending;
use headcount_presence::internal::{Cause, SessionOptions, session_field, topic_key};
use parking_lot::Mutex;
use redis::Value;
use tokio::sync::Notify;
use tokio::time::Instant;
use tokio_util::task::{AbortOnDropHandle, TaskTracker};

use crate::backend::Backend;
use crate::background_writes::{PendingWrite, Turn, Turns};
use crate::call_order;
use crate::connections::reply;
use crate::error::{RedisFault, backend_error};
use crate::presence::RedisPresence;
use crate::scripts::ScriptCall;
use crate::topics::invalidate_copies;
use crate::tracking::MetaWriter;

/// The length of the reference that precedes the player in a session's field.
const REFERENCE_DIGITS: usize = 32;

/// How many sessions one script removes.
const SESSIONS_PER_SCRIPT: usize = 500;

/// The shortest pause between removals, which bounds their rate on each node.
const MIN_EXPIRY_INTERVAL: Duration = Duration::from_millis(100);

#[derive(Debug, Default)]
pub(crate) struct Lingering {
    /// The sessions that will linger, by their handle. A departure starts under this lock, so a leave
    /// finds each session either here or in `departures`.
    sessions: Mutex<BTreeMap<u64, Weak<MetaWriter>>>,
    departures: TaskTracker,
    is_leaving: AtomicBool,
    /// Whether a refusal was logged since a departure last succeeded.
    is_refusal_logged: AtomicBool,
    /// A login or an `end` removes the player's sessions that were dropped before it, and no others.
    turns: Turns,
    has_changed: Arc<Notify>,
    expiry: OnceLock<AbortOnDropHandle<()>>,
}

/// The write with which a session stops being connected.
struct Departure {
    backend: Arc<Backend>,
    hash_key: Bytes,
    field: Bytes,
    /// The script, with the arguments that do not depend on the time.
    call: ScriptCall,
    scope: &'static str,
    since: Instant,
    deadline: Instant,
    /// Its drop removes the field, so it is kept until the field has no owner, or its time has ended.
    writer: Option<Arc<MetaWriter>>,
    _pending: PendingWrite,
}

impl Backend {
    /// Makes sure that this node removes the lingering sessions in time.
    pub(crate) fn expire_lingering(self: &Arc<Self>) {
        let has_changed = &self.lingering.has_changed;
        let task = || expire(Arc::downgrade(self), Arc::clone(has_changed));
        (self.lingering.expiry).get_or_init(|| AbortOnDropHandle::new(self.runtime.spawn(task())));
        has_changed.notify_one();
    }

    /// Lets sessions depart after the node has stopped, which those of a killed node do not.
    pub(crate) fn begin_leaving(&self) {
        let is_open = self.check_open().is_ok();
        (self.lingering.is_leaving).fetch_or(is_open, Ordering::AcqRel);
    }

    /// Makes this node's sessions linger before it leaves, within five command timeouts. The sweep keeps
    /// those that remain, as after a crash.
    pub(crate) async fn linger_all_sessions(&self) {
        let lingering = &self.lingering;
        let writers: Vec<_> = (lingering.sessions.lock().values())
            .filter_map(Weak::upgrade)
            .collect();
        for writer in writers {
            writer.finish(Ending::NodeLeft);
        }
        lingering.departures.close();
        drop(executor::timeout(5 * self.timeouts.command, lingering.departures.wait()).await);
    }

    /// Ends the sessions of a field's player that are away. Later calls wait until they are gone, also
    /// from this node's copies of the topic.
    fn end_away_sessions(self: &Arc<Self>, action: &str, hash_key: &Bytes, field: &[u8]) {
        let (turn, call) = (
            self.take_turn(hash_key, field),
            self.linger_script(action, hash_key, field),
        );
        let (backend, hash_key) = (Arc::clone(self), hash_key.clone());
        let pending = self.background_writes.begin();
        let task = async move {
            let _turn = turn.await;
            if let Ok(removed) = backend.write_until_answered(&call).await {
                invalidate_removed(&backend, &hash_key, removed);
            }
            drop(pending);
        };
        (self.runtime).spawn(call_order::with_ticket(call_order::current_ticket(), task));
    }

    fn take_turn(&self, hash_key: &[u8], field: &[u8]) -> impl Future<Output = Turn> + use<> {
        let player = field.get(REFERENCE_DIGITS..).unwrap_or_default();
        self.lingering.turns.take([hash_key, player].concat())
    }

    fn linger_script(&self, action: &str, hash_key: &[u8], field: &[u8]) -> ScriptCall {
        let call = self.key_script(&self.scripts.linger, "", hash_key);
        call.arg(action).arg(field)
    }
}

#[doc(hidden)] // for the npm package
#[allow(clippy::missing_errors_doc)]
impl RedisPresence {
    /// If a session that was dropped is still away, it ends with its player's other such sessions.
    pub fn end_dropped_session(&self, topic: &[u8], player: &[u8], reference: PresenceRef) {
        let field = session_field(reference, player);
        (self.backend()).end_away_sessions("end", &topic_key(topic), &field);
    }

    /// Waits until Redis has recorded the ends of sessions so far.
    pub async fn await_departures(&self) -> Result<()> {
        self.await_earlier_writes().await?;
        let backend = self.backend();
        let is_refused = backend.lingering.is_refusal_logged.load(Ordering::Relaxed);
        if is_refused || !backend.lease_state.borrow().is_held() {
            let description = &backend.description;
            return Err(backend_error(format!(
                "{description} has not confirmed the end of a session"
            )));
        }
        Ok(())
    }
}

impl MetaWriter {
    pub(crate) fn hand_over(self: &Arc<Self>, linger: Duration) {
        self.linger.get_or_init(|| linger);
        if linger.is_zero() {
            return;
        }
        let backend = self.session.backend();
        let handle_id = self.session.scope.handle_id;
        (backend.lingering.sessions.lock()).insert(handle_id, Arc::downgrade(self));
        backend.end_away_sessions("login", &self.hash_key, &self.field);
        if backend.check_open().is_err() {
            self.finish(Ending::NodeLeft);
        }
    }

    /// Starts the session's departure, unless that has happened, or its removal is all that it needs.
    pub(crate) fn finish(self: &Arc<Self>, ending: Ending) {
        let (backend, options) = (self.session.backend(), SessionOptions::of(self.reference));
        let lingering = &backend.lingering;
        let mut sessions = lingering.sessions.lock();
        if self.is_finished.swap(true, Ordering::AcqRel) {
            return;
        }
        sessions.remove(&self.session.scope.handle_id);
        let is_evicted = matches!(ending, Ending::Kicked | Ending::Replaced);
        let is_killed =
            backend.check_open().is_err() && !lingering.is_leaving.load(Ordering::Acquire);
        let needs_script = is_evicted
            || options.is_marked
            || self.linger.get().is_some()
            || call_order::is_ordered();
        if is_killed || !needs_script || !self.session.scope.has_written.load(Ordering::Relaxed) {
            return;
        }
        let linger = self.linger.get().copied().filter(|_| ending.lingers());
        let (since, linger) = (Instant::now(), linger.unwrap_or_default());
        // After a lost lease, a restore would connect it again.
        (backend.owned_cache.lock()).forget_session(self.session.session_number());
        let cause = ending.cause().map_or("", Cause::stored_name);
        let (meta, at) = (self.meta.lock().clone(), backend.clock.now().0.to_string());
        let call = backend.linger_script("depart", &self.hash_key, &self.field);
        let departure = Departure {
            backend: Arc::clone(backend),
            hash_key: self.hash_key.clone(),
            field: self.field.clone(),
            call: call.arg(meta).arg(cause).arg(at),
            scope: match self.linger.get() {
                None if !is_evicted => "unconfirmed",
                Some(_) if ending == Ending::Ended && options.lingers => "player",
                None | Some(_) => "session",
            },
            since,
            deadline: since + linger,
            writer: (!linger.is_zero() || !ending.lingers()).then(|| Arc::clone(self)),
            _pending: backend.background_writes.begin(),
        };
        let task = departure.run(backend.take_turn(&self.hash_key, &self.field));
        let task = call_order::with_ticket(call_order::current_ticket(), task);
        lingering.departures.spawn_on(task, &backend.runtime);
    }
}

impl Departure {
    async fn run(mut self, turn: impl Future<Output = Turn>) {
        if let Some(writer) = &self.writer {
            // A write of the metadata that is in flight would give the field an owner again.
            drop(writer.turn.lock().await);
        }
        let mut turn = pin!(turn);
        let _turn = if let Ok(turn) = executor::timeout_at(self.deadline, &mut turn).await {
            turn
        } else {
            self.writer = None;
            turn.await
        };
        let result = self.write().await;
        let (backend, lingering) = (&self.backend, &self.backend.lingering);
        match result {
            Ok(removed) => {
                lingering.is_refusal_logged.store(false, Ordering::Relaxed);
                invalidate_removed(backend, &self.hash_key, removed);
                invalidate_copies(backend, &self.hash_key, &self.field);
                if self.writer.is_some() {
                    backend.expire_lingering();
                }
            }
            Err(fault) if fault.is_unanswered() => {}
            Err(_) if lingering.is_refusal_logged.swap(true, Ordering::Relaxed) => {}
            Err(fault) => tracing::warn!(
                "Redis refuses to record the end of players' sessions, so they do not linger, and their \
                 offline events lack a cause: {}",
                backend.error(fault)
            ),
        }
    }

    /// Repeats the script until Redis answers, so that a logout during an outage is reported too.
    async fn write(&mut self) -> Result<Value, RedisFault> {
        loop {
            let left = self.deadline.saturating_duration_since(Instant::now());
            self.writer.take_if(|_| left.is_zero());
            let [elapsed, left] = [self.since.elapsed(), left].map(|it| it.as_millis().to_string());
            let call = self.call.clone().arg(elapsed).arg(left).arg(self.scope);
            let backend = &self.backend;
            match backend.write_in(&backend.meta_writes, &call).await {
                Err(fault) if fault.is_unanswered() && backend.check_open().is_ok() => {
                    tokio::task::yield_now().await;
                }
                result => return result,
            }
        }
    }
}

/// Makes this node's copies read the fields that the script `linger` has removed.
pub(crate) fn invalidate_removed(backend: &Backend, hash_key: &[u8], removed: Value) {
    for field in reply::bulks(removed).unwrap_or_default() {
        invalidate_copies(backend, hash_key, &field);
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
