//! How any thread reads and writes the state without a round trip.
//!
//! One lock around one core. A command takes it, runs to its end (some hundred nanoseconds) and lets go; a mailbox
//! round trip from another thread would cost thirty microseconds. Readers share it. The actor
//! takes the same lock for what peers send, a slice at a time. After a write that peers must hear of, the actor is
//! woken, but only when it sleeps. What goes to one peer alone the calling thread writes itself, where the link is
//! idle.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use headcount_cluster::link::line::Line;
use headcount_cluster::{Origin, WallClock, WallMs};
use parking_lot::{Mutex, RwLock, RwLockWriteGuard};
use tokio::sync::{Notify, watch};

use crate::core::State;

/// How often a writer looks whether the lock is free before it falls asleep,
const LOOKS: u32 = 4;
/// and for how many pauses of its processor it waits in between: a microsecond or two.
const PAUSES: u32 = 64;

/// The state and what belongs to reaching it from anywhere.
#[derive(Debug)]
pub struct Shared {
    state: RwLock<State>,
    clock: Arc<dyn WallClock>,
    /// Whether an actor looks after deadlines; without one, writers do.
    attended: bool,
    /// Whether the actor has been woken and has not begun to look.
    awake: AtomicBool,
    wake: Notify,
    /// Of the links that the state knows. A line is locked before the state, never after.
    pub(crate) lines: Mutex<BTreeMap<Origin, Arc<Line>>>,
    /// Changes whenever peers may have confirmed something.
    progress: watch::Sender<()>,
}

impl Shared {
    /// A state without an actor.
    pub(crate) fn unattended(state: State, clock: Arc<dyn WallClock>) -> Arc<Self> {
        Self::new(state, clock, false)
    }

    /// A state that an actor will look after.
    pub fn attended(state: State, clock: Arc<dyn WallClock>) -> Arc<Self> {
        Self::new(state, clock, true)
    }

    fn new(state: State, clock: Arc<dyn WallClock>, attended: bool) -> Arc<Self> {
        Arc::new(Self {
            state: RwLock::new(state),
            clock,
            attended,
            awake: AtomicBool::new(false),
            wake: Notify::new(),
            lines: Mutex::default(),
            progress: watch::Sender::new(()),
        })
    }

    /// Whether an actor looks after deadlines.
    pub(crate) fn is_attended(&self) -> bool {
        self.attended
    }

    /// The time now.
    pub fn now(&self) -> WallMs {
        self.clock.now()
    }

    /// Reads. The closure runs under the lock: it should be short.
    pub fn read<R>(&self, read: impl FnOnce(&State, WallMs) -> R) -> R {
        let state = self.state.read();
        // Asking the clock costs as much as the rest of a read; without deadlines nobody needs to know.
        let now = if state.needs_time() { self.clock.now() } else { WallMs(0) };
        read(&state, now)
    }

    /// Writes. The closure runs under the lock: it should be short. Wakes the actor when there is something to send.
    pub fn write<R>(&self, write: impl FnOnce(&mut State, WallMs) -> R) -> R {
        self.write_and(write, |state| drop(state))
    }

    /// As [`write`](Self::write). The calling thread also sends what that has brought for one peer alone.
    pub fn write_and_send<R>(&self, write: impl FnOnce(&mut State, WallMs) -> R) -> R {
        let (result, to) = self.write(|state, now| (write(state, now), state.take_addressee()));
        to.inspect(|to| self.send(*to));
        result
    }

    /// Writes a part of something longer. Others that wait for the lock get it before the next part.
    pub fn write_in_turn<R>(&self, write: impl FnOnce(&mut State, WallMs) -> R) -> R {
        self.write_and(write, |state| RwLockWriteGuard::unlock_fair(state))
    }

    /// Takes the lock. A write ends sooner than a thread falls asleep and wakes again, so a writer first looks a few
    /// times. In the pauses the thread that has the lock writes on, with data that its processor holds already: two
    /// threads write up to twice as much as without them.
    fn lock(&self) -> RwLockWriteGuard<'_, State> {
        for _ in 0..LOOKS {
            if let Some(state) = self.state.try_write() {
                return state;
            }
            (0..PAUSES).for_each(|_| std::hint::spin_loop());
        }
        self.state.write()
    }

    fn write_and<R>(
        &self,
        write: impl FnOnce(&mut State, WallMs) -> R,
        unlock: impl FnOnce(RwLockWriteGuard<'_, State>),
    ) -> R {
        let now = self.clock.now();
        let mut state = self.lock();
        if !self.attended && state.needs_time() {
            state.handle_time(now);
        }
        let result = write(&mut state, now);
        state.settle(now);
        self.let_go(state, unlock);
        result
    }

    /// Publishes, or takes what was published. Nothing of it depends on the time, and no call and no home waits for it.
    pub fn on_topics<R>(&self, change: impl FnOnce(&mut State) -> R) -> R {
        let mut state = self.lock();
        let result = change(&mut state);
        self.let_go(state, |state| drop(state));
        result
    }

    /// As [`on_topics`](Self::on_topics), for a call or a message. The caller drops the [`Sending`] when it holds no
    /// lock.
    pub fn post<R>(&self, change: impl FnOnce(&mut State) -> R) -> (R, Sending<'_>) {
        self.on_topics(|state| (change(state), Sending { shared: self, to: state.take_addressee() }))
    }

    /// Writes what waits for a peer, or leaves that to the actor.
    pub(super) fn send(&self, to: Origin) {
        let (line, mut has_rest) = (self.lines.lock().get(&to).cloned(), true);
        if let Some(line) = line {
            line.write(self.now(), || {
                let mut state = self.lock();
                let frames = state.poll_few(to);
                has_rest = state.owes(to);
                frames
            });
        }
        if has_rest {
            self.wake();
        }
    }

    /// Ends a write, and wakes the actor when there is something to send.
    fn let_go(&self, mut state: RwLockWriteGuard<'_, State>, unlock: impl FnOnce(RwLockWriteGuard<'_, State>)) {
        let output = state.take_output();
        unlock(state);
        if output {
            self.wake();
        }
    }

    /// Lets the actor look for something to send.
    pub fn wake(&self) {
        if !self.awake.load(Ordering::Acquire) && !self.awake.swap(true, Ordering::AcqRel) {
            self.wake.notify_one();
        }
    }

    /// Whether the actor was woken and has not looked since, for an actor that checks without waiting. Wakes from now
    /// on are new ones.
    pub fn take_wake(&self) -> bool {
        self.awake.swap(false, Ordering::AcqRel)
    }

    /// Waits until the actor is woken. Wakes from now on are new ones.
    pub(crate) async fn woken(&self) {
        self.wake.notified().await;
        self.awake.store(false, Ordering::Release);
    }

    /// Wakes the calls that wait for peers to confirm something.
    pub fn progressed(&self) {
        if self.progress.receiver_count() > 0 {
            self.progress.send_replace(());
        }
    }

    /// Waits until a condition that peers bring about holds. Returns whether it does, at the latest after `timeout`.
    pub async fn wait_until(&self, timeout: Duration, holds: impl Fn(&State) -> bool) -> bool {
        if self.read(|state, _| holds(state)) {
            return true;
        }
        let mut progress = self.progress.subscribe();
        let reached = async {
            while !self.read(|state, _| holds(state)) {
                if progress.changed().await.is_err() {
                    return;
                }
            }
        };
        let _ = tokio::time::timeout(timeout, reached).await;
        self.read(|state, _| holds(state))
    }

    /// Waits until every ready peer in reach has what this node has written so far, for `subscribe_wait` at most.
    pub async fn spread(&self) {
        let (seq, wait) = self.read(|state, _| (state.written(), state.limits().subscribe_wait));
        self.on_topics(State::await_confirmations);
        self.wait_until(wait, |state| state.has_spread(seq)).await;
    }

    /// Waits until as many peers confirmed as are wanted, or fails with how many did in time.
    pub(super) async fn wait_for_peers(
        &self,
        timeout: Duration,
        wanted: usize,
        confirmed: impl Fn(&State) -> usize,
    ) -> Result<(), usize> {
        self.wait_until(timeout, |state| confirmed(state) >= wanted).await;
        let confirmed = self.read(|state, _| confirmed(state));
        if confirmed >= wanted { Ok(()) } else { Err(confirmed) }
    }
}

/// Sends what was [posted](Shared::post) when it is dropped.
#[derive(Debug)]
pub struct Sending<'a> {
    shared: &'a Shared,
    to: Option<Origin>,
}

impl Drop for Sending<'_> {
    fn drop(&mut self) {
        if let Some(to) = self.to {
            self.shared.send(to);
        }
    }
}
