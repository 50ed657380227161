//! Ownership of a node's state.
//!
//! Each state has one [`Driver`], which creates it. It cannot be cloned and no handle leads to it, so
//! only its holder can apply frames, membership changes and time. That is the presence actor, or the
//! model of it in the simulator's core world.

use std::collections::BTreeSet;
use std::ops::Deref;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use headcount_cluster::primitives::codec::CodecError;
use headcount_cluster::{ClusterEvent, Member, NodeId, Origin, WallClock, WallMs};

use super::disk::{DiskSources, FileSink, JournalSource, LogSource};
use crate::api::batch::delegate;
use crate::api::handle::Shared;
use crate::protocol::{Restore, State, StateEvent, StoredLog};
use crate::pubsub::direct::DirectEvent;
use crate::types::limits::Limits;

/// The exclusive right to run a node's protocols.
#[derive(Debug)]
pub struct Driver(Arc<Shared>);

impl Driver {
    /// Creates the empty state of a node without a disk.
    pub fn new(me: &Member, limits: Limits, clock: Arc<dyn WallClock>, seed: u64) -> Self {
        Self::with_state(State::clustered(me, limits, clock.now(), seed), clock)
    }

    /// Creates the state from a node's data file and Raft log.
    pub fn restore(
        me: &Member,
        data: Restore,
        log: StoredLog,
        clock: Arc<dyn WallClock>,
    ) -> (Self, DiskSources) {
        let mut state = data.finish(me);
        let is_log_ignored = !state.open_log(log);
        let driver = Self::with_state(state, clock);
        let sources = DiskSources {
            journal: JournalSource(Arc::clone(&driver.0)),
            log: LogSource(Arc::clone(&driver.0)),
            is_log_ignored,
        };
        (driver, sources)
    }

    fn with_state(mut state: State, clock: Arc<dyn WallClock>) -> Self {
        state.await_clock_check();
        Self(Shared::with_actor(state, clock))
    }

    /// See [`State::expect_unused_files`].
    pub fn expect_unused_files(&self, names: BTreeSet<NodeId>) -> FileSink {
        self.0
            .write_topics(|state| state.expect_unused_files(names));
        FileSink(Arc::clone(&self.0))
    }

    /// What handles need to read the state and to run commands.
    pub fn shared(&self) -> &Arc<Shared> {
        &self.0
    }

    /// Runs steps under one lock acquisition, and then the atomic commands that have become due.
    #[inline]
    pub fn drive<R>(&self, steps: impl FnOnce(&mut Protocol<'_>) -> R) -> R {
        (self.0).write(|state, now| steps(&mut Protocol { state, now }))
    }

    /// The same for a slice of longer work. Waiting threads get the lock before the next slice.
    pub(super) fn drive_fair<R>(&self, steps: impl FnOnce(&mut Protocol<'_>) -> R) -> R {
        (self.0).write_fair(|state, now| steps(&mut Protocol { state, now }))
    }

    /// The same for steps that involve neither the time nor atomic commands.
    pub(super) fn drive_topics<R>(&self, steps: impl FnOnce(&mut Protocol<'_>) -> R) -> R {
        let now = WallMs(0);
        (self.0).write_topics(|state| steps(&mut Protocol { state, now }))
    }
}

/// The core's inputs and outputs, while the [`Driver`] holds its lock.
#[derive(Debug)]
pub struct Protocol<'a> {
    state: &'a mut State,
    now: WallMs,
}

impl Protocol<'_> {
    delegate! { self: &mut Self => self.state;
        // Membership and frames
        handle_cluster(event: &ClusterEvent) now;
        handle_frame(from: Origin, payload: &Bytes) now -> Result<(), CodecError>;
        record_bytes(from: Origin) now;
        handle_backlog() now -> Result<bool, CodecError>;
        drive_atomic() now;
        has_atomic_work() -> bool;
        // Time
        handle_gossip() now;
        reset_read_quorum();
        work() now -> bool;
        take_deferred_drop() -> Option<impl Send + use<>>;
        // Output
        update_backpressure(has_unread_frames: bool) now -> bool;
        peers_with_output() -> Vec<Origin>;
        begin_hold() now -> Option<Duration>;
        end_hold();
        poll_direct_write(to: Origin) -> Vec<Bytes>;
        poll_stream(to: Origin) -> Option<Bytes>;
        poll_part(to: Origin) -> Option<Bytes>;
        poll_bulk(to: Origin) -> Option<Bytes>;
        poll_event() -> Option<StateEvent>;
        take_arrivals() -> Vec<DirectEvent>;
        // Leaving
        unregister_all_receivers() -> u64;
        drain_calls() -> bool;
        close() -> impl Send + use<>;
    }

    delegate! { self: &mut Self => self.state.replica;
        end_legacy_sorted_sets() now;
        set_memory_limit(bytes: usize);
    }
}

impl Deref for Protocol<'_> {
    type Target = State;

    fn deref(&self) -> &State {
        self.state
    }
}
