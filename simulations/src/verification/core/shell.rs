//! The core world's replacement for the presence actor: it passes inputs to the state and executes
//! its outputs.
//!
//! The state is behind the same [`Shared`] as in production, so jobs use real handles. The output
//! for all links is collected in one pass, under a single lock. Work that would block readers is
//! done in slices, with other events in between.

#![allow(clippy::redundant_closure_for_method_calls)] // `Protocol::method` fixes the lifetime

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use headcount::ClusterPresence;
use headcount::config::Limits;
use headcount::membership::Member;
use headcount_cluster::{Class, ClusterEvent, GoneReason, Link, Origin, WallClock};
use headcount_presence::actor::{Driver, READ_QUORUM_LIFETIME};
use headcount_presence::api::handle::Shared;
use headcount_presence::protocol::{StateEvent, TICK_INTERVAL};

use super::event::Timer;

/// The time that a slice of work takes.
const SLICE_DURATION: Duration = Duration::from_micros(200);

/// A presence state and the bookkeeping needed to drive it.
#[derive(Debug)]
pub(super) struct Shell {
    pub(super) driver: Driver,
    presence: ClusterPresence,
    links: BTreeMap<Origin, Link>,
    is_working: bool,
    /// Whether a deadline timer is pending. It runs only while there are deadlines.
    has_deadline_timer: bool,
    has_quorum_timer: bool,
}

/// The result of polling the state.
#[derive(Debug, Default)]
pub(super) struct PumpOutput {
    /// Links on which something may have to be sent.
    pub(super) filled: Vec<Link>,
    /// Links whose peers do not read.
    pub(super) overloaded: Vec<Link>,
    /// Origins that the cluster should declare Gone.
    pub(super) gone: Vec<(Origin, GoneReason)>,
    /// Whether the node has begun to act on its own clock, without a peer to compare with.
    pub(super) assumes_clock: bool,
    /// Whether the node has become ready.
    pub(super) is_ready: bool,
}

/// Schedules a timer after a delay.
pub(super) type Scheduler<'a> = &'a mut dyn FnMut(Duration, Timer);

impl Shell {
    pub(super) fn new(me: &Member, limits: Limits, clock: Arc<dyn WallClock>, seed: u64) -> Self {
        let driver = Driver::new(me, limits, clock, seed);
        Self {
            presence: ClusterPresence::new(driver.shared()),
            driver,
            links: BTreeMap::new(),
            is_working: false,
            has_deadline_timer: false,
            has_quorum_timer: false,
        }
    }

    pub(super) fn presence(&self) -> &ClusterPresence {
        &self.presence
    }

    pub(super) fn shared(&self) -> &Shared {
        self.presence.shared()
    }

    /// Passes a cluster event to the state.
    pub(super) fn handle_event(&mut self, event: ClusterEvent) {
        self.driver.drive(|core| core.handle_cluster(&event));
        match event {
            ClusterEvent::LinkUp { peer, link } => {
                self.links.insert(peer.origin(), link);
            }
            ClusterEvent::LinkDown { peer, .. }
            | ClusterEvent::MemberGone(peer, _)
            | ClusterEvent::MemberSuspended(peer) => {
                self.links.remove(&peer.origin());
            }
            ClusterEvent::Reincarnated { .. } => self.links.clear(),
            _ => {}
        }
        self.shared().wake();
    }

    /// Passes a frame to the state. Returns `false` if it is invalid.
    pub(super) fn handle_frame(&self, from: Origin, payload: &Bytes) -> bool {
        let shared = self.shared();
        let mut handled = self.driver.drive(|core| {
            core.handle_frame(from, payload)
                .map(|()| core.has_backlog())
        });
        while let Ok(true) = handled {
            handled = self.driver.drive(|core| core.handle_backlog());
        }
        shared.wake();
        handled.is_ok()
    }

    /// Schedules the timers for deadlines and the read quorum, if they are needed.
    pub(super) fn schedule_timers(&mut self, schedule: Scheduler<'_>) {
        if !self.has_deadline_timer && self.shared().read(|state, _| state.needs_time()) {
            self.has_deadline_timer = true;
            schedule(TICK_INTERVAL, Timer::Deadlines);
        }
        if !self.has_quorum_timer && self.shared().read(|state, _| state.has_read_quorum()) {
            self.has_quorum_timer = true;
            schedule(READ_QUORUM_LIFETIME, Timer::ReadQuorum);
        }
    }

    /// Handles [`Timer::ReadQuorum`].
    pub(super) fn reset_read_quorum(&mut self, _: Scheduler<'_>) {
        self.has_quorum_timer = false;
        self.driver.drive(|core| core.reset_read_quorum());
    }

    /// Handles [`Timer::Deadlines`].
    pub(super) fn check_deadlines(&mut self, schedule: Scheduler<'_>) {
        self.has_deadline_timer = false;
        self.start_work(schedule);
    }

    /// Starts any due work, unless work in progress will reach it.
    pub(super) fn start_work(&mut self, schedule: Scheduler<'_>) {
        if !self.is_working {
            self.continue_work(schedule);
        }
    }

    /// Runs the next slice of work. Handles [`Timer::Work`].
    pub(super) fn continue_work(&mut self, schedule: Scheduler<'_>) {
        let (is_working, _deferred_drop) = self
            .driver
            .drive(|core| (core.work(), core.take_deferred_drop()));
        let was_working = std::mem::replace(&mut self.is_working, is_working);
        if is_working {
            schedule(SLICE_DURATION, Timer::Work);
        } else if was_working {
            self.shared().wake();
        }
    }

    /// Queues pending frames on the links with room. Returns `None` unless the state has signalled
    /// work.
    pub(super) fn pump(&self) -> Option<PumpOutput> {
        let shared = self.shared();
        if !shared.take_wake() {
            return None;
        }
        let mut output = PumpOutput::default();
        self.driver.drive(|core| {
            for origin in core.peers_with_output() {
                let Some(link) = self.links.get(&origin) else {
                    continue;
                };
                fill(link, Class::Stream, || {
                    core.poll_stream(origin).or_else(|| core.poll_part(origin))
                });
                fill(link, Class::Bulk, || core.poll_bulk(origin));
                output.filled.push(link.clone());
                if core.is_peer_overflowing(origin) {
                    output.overloaded.push(link.clone());
                }
            }
            while let Some(event) = core.poll_event() {
                output.assumes_clock |= event == StateEvent::ClockTrusted;
                output.is_ready |= matches!(event, StateEvent::Ready(_));
                if let StateEvent::DeclareGone(origin, reason) = event {
                    output.gone.push((origin, reason));
                }
            }
        });
        shared.notify_progress();
        Some(output)
    }
}

/// Queues frames while their class has room.
fn fill(link: &Link, class: Class, mut next: impl FnMut() -> Option<Bytes>) {
    while link.has_capacity(class) {
        let Some(frame) = next() else { return };
        if let Err(refused) = link.try_send(class, frame) {
            unreachable!(
                "the link has room, and every command limit is below the frame limit: {refused}"
            );
        }
    }
}
