//! Shared access to the state from any thread.
//!
//! One read-write lock protects the core. A command holds it for a few hundred nanoseconds, whereas
//! a mailbox round trip from another thread would cost thirty microseconds. The actor takes the
//! same lock to apply peers' frames, one batch at a time. A write that must be replicated wakes the
//! actor if it is idle. Data for a few peers is written by the calling thread itself if their links
//! are idle.
//!
//! Only this crate gets `&mut State`. The others run a batch of named commands on a [`Writer`].

use std::any::Any;
use std::collections::BTreeMap;
use std::fmt;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use headcount_cluster::link::direct_write::DirectWriter;
use headcount_cluster::platform::executor;
use headcount_cluster::{NodeId, Origin, WallClock, WallMs};
use parking_lot::{Mutex, RwLock, RwLockWriteGuard};
use tokio::sync::{Notify, watch};

use super::ack_waiters::AckWaiters;
use super::bursts::Bursts;
use super::loop_priority::LoopPriority;
use super::ready_gate::ReadyGate;
use super::write_gate::WriteGate;
use crate::api::batch::Writer;
use crate::api::track::linger::Lingering;
use crate::collections::blob::Blob;
use crate::protocol::consensus::ForgetError;
use crate::protocol::{Recipients, Restore, State};
use crate::replica::store::watching::presence_watches::PresenceSelector;
use crate::telemetry::histogram::Histogram;
use crate::types::message_id::MessageId;

/// How many times a writer tries the lock before it blocks.
const LOCK_ATTEMPTS: u32 = 4;
/// Spin-loop iterations between two attempts: a microsecond or two.
const SPINS_PER_ATTEMPT: u32 = 64;
/// How long a direct write waits for the lock before it leaves the data to the actor. It holds the
/// link's writer meanwhile, which must stay available for heartbeats during a long command.
const SEND_LOCK_WAIT: Duration = Duration::from_millis(5);

/// The state, with the lock, clock and signals needed to use it from any thread.
#[derive(Debug)]
pub struct Shared {
    state: RwLock<State>,
    pub(crate) loop_priority: LoopPriority,
    clock: Arc<dyn WallClock>,
    /// Whether an actor processes expiry. Without one, writers do.
    with_actor: bool,
    /// Whether the actor has a pending wake-up.
    awake: AtomicBool,
    wake: Notify,
    pub(crate) tick: Notify,
    /// Direct writers for the links that the state knows. Lock order: a writer before the state,
    /// never after.
    pub(crate) direct_writers: Mutex<BTreeMap<Origin, Arc<DirectWriter>>>,
    bursts: Mutex<Bursts>,
    /// Changes whenever peers may have confirmed something.
    progress: watch::Sender<()>,
    pub(super) ack_waiters: AckWaiters,
    /// When subscribers on this node first saw each branch that a partition has left in a history,
    /// by the history's key and the branch's last message.
    pub(crate) history_branches: Mutex<BTreeMap<(Blob, MessageId), MessageId>>,
    /// What the streams of each presence topic or prefix share. `track` defines the types.
    pub(crate) presence_feeds: Mutex<BTreeMap<PresenceSelector, Weak<dyn Any + Send + Sync>>>,
    pub(crate) lingering: Lingering,
    pub(super) gate: ReadyGate,
    pub(crate) write_gate: WriteGate,
    pub(crate) after_messages: OnceLock<MessageHook>,
    /// How long atomic commands waited, unless this node could execute them at once.
    pub atomic_waits: Histogram,
}

/// See [`Shared::call_after_messages`].
pub(crate) struct MessageHook(pub(crate) Box<dyn Fn() + Send + Sync>);

impl fmt::Debug for MessageHook {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("MessageHook")
    }
}

impl Shared {
    /// A state without an actor.
    pub(crate) fn without_actor(state: State, clock: Arc<dyn WallClock>) -> Arc<Self> {
        Self::new(state, clock, false)
    }

    /// Creates a state that an actor will drive.
    pub(crate) fn with_actor(state: State, clock: Arc<dyn WallClock>) -> Arc<Self> {
        Self::new(state, clock, true)
    }

    /// The contents of a backup. Nothing drives this state, so its expired keys stay.
    pub fn of_backup(contents: Restore, clock: Arc<dyn WallClock>) -> Arc<Self> {
        Self::with_actor(contents.into_state(), clock)
    }

    fn new(state: State, clock: Arc<dyn WallClock>, with_actor: bool) -> Arc<Self> {
        Arc::new(Self {
            state: RwLock::new(state),
            loop_priority: LoopPriority::default(),
            clock,
            with_actor,
            awake: AtomicBool::new(false),
            wake: Notify::new(),
            tick: Notify::new(),
            direct_writers: Mutex::default(),
            bursts: Mutex::default(),
            progress: watch::Sender::new(()),
            ack_waiters: AckWaiters::default(),
            history_branches: Mutex::default(),
            presence_feeds: Mutex::default(),
            lingering: Lingering::default(),
            gate: ReadyGate::default(),
            write_gate: WriteGate::default(),
            after_messages: OnceLock::new(),
            atomic_waits: Histogram::default(),
        })
    }

    /// Whether an actor processes expiry.
    pub(crate) fn has_actor(&self) -> bool {
        self.with_actor
    }

    /// Makes the actor call `hook`, without the lock, between a peer's messages and its later writes. The
    /// npm package reads its watches then, because it merges them and the messages into one sequence.
    pub fn call_after_messages(&self, hook: impl Fn() + Send + Sync + 'static) {
        (self.after_messages).get_or_init(|| MessageHook(Box::new(hook)));
    }

    /// The direct writers of all links. Does not take the state lock.
    pub fn direct_writers(&self) -> Vec<Arc<DirectWriter>> {
        self.direct_writers.lock().values().cloned().collect()
    }

    /// The time now.
    pub fn now(&self) -> WallMs {
        self.clock.now()
    }

    /// Reads. The closure runs under the lock: it should be short.
    #[inline]
    pub fn read<R>(&self, read: impl FnOnce(&State, WallMs) -> R) -> R {
        let state = self.state.read();
        // Reading the clock costs as much as the rest of a read, and is unnecessary if no key
        // expires.
        let now = if state.needs_time() {
            self.clock.now()
        } else {
            WallMs(0)
        };
        read(&state, now)
    }

    /// Writes. The closure runs under the lock: it should be short. Wakes the actor when there is
    /// something to send.
    #[inline]
    pub(crate) fn write<R>(&self, write: impl FnOnce(&mut State, WallMs) -> R) -> R {
        self.write_with_unlock(write, |state| drop(state))
    }

    /// Runs a short batch of commands under the lock. Wakes the actor when there is something to send.
    #[inline]
    pub fn batch<R>(&self, batch: impl FnOnce(&mut Writer<'_>) -> R) -> R {
        self.write(|state, now| batch(&mut Writer::new(state, now)))
    }

    /// Runs one of many batches. Waiting threads get the lock before the next.
    pub fn batch_fair<R>(&self, batch: impl FnOnce(&mut Writer<'_>) -> R) -> R {
        self.write_fair(|state, now| batch(&mut Writer::new(state, now)))
    }

    /// Runs a batch that involves no key, and so needs no time.
    #[inline]
    pub fn batch_topics<R>(&self, batch: impl FnOnce(&mut Writer<'_>) -> R) -> R {
        self.write_topics(|state| batch(&mut Writer::new(state, WallMs(0))))
    }

    /// The same for a request or a reply. The caller must hold no lock when it drops the [`SendGuard`].
    #[inline]
    pub fn batch_topics_and_send<R>(
        &self,
        batch: impl FnOnce(&mut Writer<'_>) -> R,
    ) -> (R, SendGuard<'_>) {
        self.write_topics_and_send(|state| batch(&mut Writer::new(state, WallMs(0))))
    }

    /// Like [`batch`](Self::batch), but does not wake the actor for frames. Also returns whether
    /// there may be any, in which case the caller must soon call [`send_unsent`](Self::send_unsent).
    #[inline]
    pub fn batch_unsent<R>(&self, batch: impl FnOnce(&mut Writer<'_>) -> R) -> (R, bool) {
        self.write(|state, now| {
            let result = batch(&mut Writer::new(state, now));
            state.drive_atomic(now);
            (result, state.take_frame_output())
        })
    }

    /// Writes the pending frames to the links if they are few, and otherwise wakes the actor.
    pub fn send_unsent(&self) {
        if !self.awake.load(Ordering::Acquire) {
            match self.write_topics(State::peers_with_little_output) {
                Some(peers) => peers.into_iter().for_each(|to| self.write_to_link(to)),
                None => self.wake(),
            }
        }
    }

    /// Performs one step of a longer write, then unlocks fairly so that waiting threads run before
    /// the next step.
    pub(crate) fn write_fair<R>(&self, write: impl FnOnce(&mut State, WallMs) -> R) -> R {
        self.yield_to_loops();
        self.write_with_unlock(write, |state| RwLockWriteGuard::unlock_fair(state))
    }

    /// Enables [`yield_to_loops`](Self::yield_to_loops), for a node with its own thread.
    pub fn enable_loop_priority(&self) {
        self.loop_priority.enable();
    }

    /// Lets a game loop finish the calls of its tick. Background work calls it between slices.
    pub fn yield_to_loops(&self) {
        self.loop_priority.yield_to_loops();
    }

    #[inline]
    fn lock(&self) -> RwLockWriteGuard<'_, State> {
        self.state
            .try_write()
            .unwrap_or_else(|| self.lock_contended())
    }

    /// Takes the write lock, spinning briefly first, because a write is shorter than parking and
    /// waking a thread. Meanwhile the holder keeps writing with a warm cache, which up to doubles
    /// the throughput of two threads.
    #[cold]
    fn lock_contended(&self) -> RwLockWriteGuard<'_, State> {
        for _ in 0..LOCK_ATTEMPTS {
            (0..SPINS_PER_ATTEMPT).for_each(|_| std::hint::spin_loop());
            if let Some(state) = self.state.try_write() {
                return state;
            }
        }
        self.state.write()
    }

    #[inline]
    fn write_with_unlock<R>(
        &self,
        write: impl FnOnce(&mut State, WallMs) -> R,
        unlock: impl FnOnce(RwLockWriteGuard<'_, State>),
    ) -> R {
        let mut state = self.lock();
        // A time from before the wait for the lock could precede that of the last write.
        let now = self.clock.now();
        if !self.with_actor && state.needs_time() {
            state.handle_time(now);
        }
        let result = write(&mut state, now);
        state.drive_atomic(now);
        self.unlock_and_wake(state, unlock);
        result
    }

    /// Runs a pub/sub change. It skips the clock and the processing of atomic commands, neither of
    /// which is involved.
    #[inline]
    pub(crate) fn write_topics<R>(&self, change: impl FnOnce(&mut State) -> R) -> R {
        let mut state = self.lock();
        let result = change(&mut state);
        self.unlock_and_wake(state, |state| drop(state));
        result
    }

    /// Like [`write_topics`](Self::write_topics), for a call or a message. The caller must hold no
    /// lock when it drops the [`SendGuard`].
    #[inline]
    pub(crate) fn write_topics_and_send<R>(
        &self,
        change: impl FnOnce(&mut State) -> R,
    ) -> (R, SendGuard<'_>) {
        self.write_topics(|state| {
            (
                change(state),
                SendGuard {
                    shared: self,
                    to: state.take_recipients(),
                },
            )
        })
    }

    /// Writes the frames of one call to the links, or in a burst leaves that to the actor.
    #[inline]
    pub(super) fn send(&self, recipients: &[Origin]) {
        if recipients.is_empty() {
            return;
        }
        // The wall clock advances only every few milliseconds.
        let coarse = || Duration::from_millis(self.now().0);
        let now = || self.clock.monotonic().unwrap_or_else(coarse);
        if !self.bursts.lock().begin_call(now()) {
            return self.wake();
        }
        for to in recipients {
            self.write_to_link(*to);
        }
        self.bursts.lock().end_write(now());
    }

    /// Writes a peer's queued data to its link if that is idle, and otherwise wakes the actor.
    fn write_to_link(&self, to: Origin) {
        let (writer, mut has_more) = (self.direct_writers.lock().get(&to).cloned(), true);
        if let Some(writer) = writer {
            writer.write(self.now(), || {
                let Some(mut state) = self.state.try_write_for(SEND_LOCK_WAIT) else {
                    return Vec::new();
                };
                let frames = state.poll_direct_write(to);
                has_more = state.has_output_for(to);
                frames
            });
        }
        if has_more {
            self.wake();
        }
    }

    /// Ends a write. It wakes the actor when there is something to send, and the followers of changed players.
    #[inline]
    fn unlock_and_wake(
        &self,
        mut state: RwLockWriteGuard<'_, State>,
        unlock: impl FnOnce(RwLockWriteGuard<'_, State>),
    ) {
        let output = state.take_output();
        let followers = state.replica.keyspace.watches.presences.take_undispatched();
        unlock(state);
        if output {
            self.wake();
        }
        if let Some(followers) = followers {
            followers.iter().for_each(|it| it.dispatch());
        }
    }

    /// Wakes the actor to check for data to send.
    pub fn wake(&self) {
        if !self.awake.load(Ordering::Acquire) && !self.awake.swap(true, Ordering::AcqRel) {
            self.wake.notify_one();
        }
    }

    /// Runs short calls without waking the actor, so that their frames share packets with the caller's
    /// next ones. The caller must soon call [`wake`](Self::wake), also for other threads' calls meanwhile.
    pub fn without_wake<R>(&self, calls: impl FnOnce() -> R) -> R {
        struct ClearOnDrop<'a>(&'a AtomicBool);

        impl Drop for ClearOnDrop<'_> {
            fn drop(&mut self) {
                self.0.store(false, Ordering::Release);
            }
        }

        let is_awake = self.awake.swap(true, Ordering::AcqRel);
        let _suppression = (!is_awake).then(|| ClearOnDrop(&self.awake));
        calls()
    }

    /// Returns and clears the pending wake-up flag, for an actor that polls instead of waiting.
    pub fn take_wake(&self) -> bool {
        self.awake.swap(false, Ordering::AcqRel)
    }

    /// Waits until the actor is woken, and clears the pending wake-up flag.
    pub(crate) async fn wait_for_wake(&self) {
        self.wake.notified().await;
        self.awake.store(false, Ordering::Release);
    }

    /// Waits for the actor's next [tick](crate::protocol::TICK_INTERVAL). Unlike a timer, that costs
    /// the node's thread no wake-up.
    pub async fn next_tick(&self) {
        self.tick.notified().await;
    }

    /// Wakes the calls that wait for peers to confirm something.
    pub fn notify_progress(&self) {
        if self.progress.receiver_count() > 0 {
            self.progress.send_replace(());
        }
        if !self.ack_waiters.is_empty() {
            drop(self.read(|state, _| {
                (self.ack_waiters).take_acked(|it| state.peers.acked_through(&state.replica, it))
            }));
        }
    }

    /// Waits for at most `timeout` until a condition that depends on peers holds. Returns whether
    /// it does.
    pub async fn wait_until(&self, timeout: Duration, condition: impl Fn(&State) -> bool) -> bool {
        if self.read(|state, _| condition(state)) {
            return true;
        }
        let mut progress = self.progress.subscribe();
        let reached = async {
            while !self.read(|state, _| condition(state)) {
                if progress.changed().await.is_err() {
                    return;
                }
            }
        };
        let _ = executor::timeout(timeout, reached).await;
        self.read(|state, _| condition(state))
    }

    /// Asks the peers to acknowledge this node's writes so far.
    pub fn request_acks(&self) {
        self.write_topics(|state| {
            state.request_acks();
            state.update_overdue(self.now());
        });
    }

    /// See [`State::announce_writes`].
    pub fn announce_writes(&self) -> u64 {
        self.write_topics(State::announce_writes)
    }

    /// See [`State::proceed`]. It is not a message, because its caller cannot await one and may be on
    /// the actor's thread.
    pub fn proceed(&self) -> bool {
        self.write(|state, _| state.proceed())
    }

    /// See [`State::forget_node`]. It is not a message for the same reason.
    pub fn forget_node(&self, node: &NodeId) -> Result<(), ForgetError> {
        self.write(|state, _| state.forget_node(node))
    }

    /// Waits until enough peers have confirmed, or fails with the number that confirmed in time.
    pub(super) async fn wait_for_peers(
        &self,
        timeout: Duration,
        wanted: usize,
        confirmed: impl Fn(&State) -> usize,
    ) -> Result<(), usize> {
        self.wait_until(timeout, |state| confirmed(state) >= wanted)
            .await;
        let confirmed = self.read(|state, _| confirmed(state));
        if confirmed >= wanted {
            Ok(())
        } else {
            Err(confirmed)
        }
    }
}

/// Sends what was [posted](Shared::batch_topics_and_send) when it is dropped.
#[derive(Debug)]
pub struct SendGuard<'a> {
    shared: &'a Shared,
    to: Recipients,
}

impl Drop for SendGuard<'_> {
    #[inline]
    fn drop(&mut self) {
        self.shared.send(&self.to);
    }
}
