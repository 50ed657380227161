//! Durable alarms.
//!
//! An alarm is part of the actor's snapshot. Invariant: each snapshot that is taken before the
//! handler and its `ctx.wait` have finished says that the delivery is pending, so the next host
//! repeats it.

use std::time::Duration;

use actix::AsyncContext as _;
use headcount_cluster::WallMs;
use tokio::time::Instant;

use super::cell::DesiredState;
use super::supervision::AlarmRetry;
use crate::actors::calls::job::ActorTurn;
use crate::actors::snapshots::snapshot::Header;
use crate::actors::{Here, Hosted};

/// Longer delays are shortened to this, so that no time overflows.
const MAX_DELAY: Duration = Duration::from_hours(100 * 365 * 24);

#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct AlarmState {
    /// When the next alarm is due, by the cluster's clock and by this host's timers.
    next: Option<(WallMs, Instant)>,
    delivery: Delivery,
    /// Whether the actor is still in `begin` or `started`.
    is_starting: bool,
    /// Set from a panic in the handler until a delivery succeeds.
    retry: Option<AlarmRetry>,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
enum Delivery {
    #[default]
    Idle,
    /// The handler has been called, and the actor may still wait for it.
    Started,
    /// An earlier instance of the actor did not finish it.
    Interrupted,
}

impl AlarmState {
    pub(in crate::actors) fn restore(
        header: &Header,
        retry: Option<AlarmRetry>,
        now: WallMs,
    ) -> Self {
        let with_timer = |at: WallMs| {
            let delay = Duration::from_millis(at.since_ms(now)).min(MAX_DELAY);
            (at, Instant::now() + delay)
        };
        Self {
            next: header.alarm.map(WallMs).map(with_timer),
            delivery: if header.is_alarm_running {
                Delivery::Interrupted
            } else {
                Delivery::Idle
            },
            is_starting: true,
            retry,
        }
    }

    pub(crate) fn time(self) -> Option<WallMs> {
        self.next.map(|(at, _)| at)
    }

    /// When to call the handler.
    pub(in crate::actors) fn due_at(self) -> Option<Instant> {
        let due_at = match self.delivery {
            Delivery::Idle => self.next?.1,
            Delivery::Started => return None,
            Delivery::Interrupted => Instant::now(),
        };
        Some(self.retry.map_or(due_at, |retry| retry.at.max(due_at)))
    }

    pub(in crate::actors) fn retry(self) -> Option<AlarmRetry> {
        self.retry
            .filter(|_| self.next.is_some() || self.is_running())
    }

    pub(in crate::actors) fn is_in_handler(self) -> bool {
        self.delivery == Delivery::Started
    }

    pub(crate) fn is_running(self) -> bool {
        self.delivery != Delivery::Idle
    }
}

impl<A: Hosted> Here<A> {
    /// Makes the host call [`Hosted::alarm`] after `delay`, in place of any earlier alarm. Unlike
    /// a timer, an alarm survives moves, crashes, sleep and, with `data_dir`, a full shutdown.
    ///
    /// It is stored in a snapshot as soon as the actor yields. To be sure that a crash cannot lose
    /// it, also call [`save_and_wait`](Self::save_and_wait).
    ///
    /// In `begin` and `started`, which run again at each wake and move, it never postpones a pending
    /// alarm.
    #[doc(alias("reminder", "register_reminder"))]
    pub fn set_alarm(&self, delay: Duration) {
        let services = &self.0.cell.kind.services;
        let delay = delay.min(MAX_DELAY);
        let at = services.store.now().plus_ms(delay.as_millis() as u64);
        let alarm = self.0.alarm.get();
        if alarm.is_starting && alarm.time().is_some_and(|pending| pending <= at) {
            return;
        }
        self.replace_alarm(Some((at, Instant::now() + delay)));
    }

    /// Removes the alarm, if there is one.
    pub fn cancel_alarm(&self) {
        if self.0.alarm.get().next.is_some() {
            self.replace_alarm(None);
        }
    }

    /// Returns the time until the alarm is due, or `None` if there is none.
    pub fn time_to_alarm(&self) -> Option<Duration> {
        Some(self.0.alarm.get().next?.1 - Instant::now())
    }

    fn replace_alarm(&self, next: Option<(WallMs, Instant)>) {
        self.0.alarm.update(|alarm| {
            // A new alarm does not inherit the delay of the one that it replaces.
            let retry = alarm
                .retry
                .filter(|_| alarm.is_starting || alarm.is_running());
            AlarmState {
                next,
                retry,
                ..alarm
            }
        });
        self.request_snapshot_now();
        self.0.cell.wake();
    }
}

impl<A: Hosted> ActorTurn<'_, A> {
    /// Calls the actor's handler if its alarm is due. The actor must not be waiting.
    pub(super) fn poll_alarm(&mut self) {
        self.finish_alarm();
        let inner = &self.here.0;
        let mut alarm = inner.alarm.get();
        if std::mem::take(&mut alarm.is_starting) {
            inner.alarm.set(alarm);
        }
        let is_due = alarm.due_at().is_some_and(|at| at <= Instant::now());
        if !is_due || inner.desired.get() >= DesiredState::Drain || !inner.cell.can_act() {
            return;
        }
        if alarm.retry.is_some() {
            // Another panic is likely, and must not undo the calls since the last one.
            self.here.write_snapshot(self.actor);
        }
        if alarm.delivery == Delivery::Idle {
            alarm.next = None;
        }
        alarm.delivery = Delivery::Started;
        inner.alarm.set(alarm);
        inner.cell.stay_awake();
        self.actor.alarm(self.ctx);
        // `waiting` is also true after `ctx.stop()`, which is the alarm's effect too.
        if !self.ctx.waiting() {
            self.finish_alarm();
        }
    }

    fn finish_alarm(&self) {
        let alarm = self.here.0.alarm.get();
        if alarm.delivery == Delivery::Started {
            self.here.0.alarm.set(AlarmState {
                delivery: Delivery::Idle,
                retry: None,
                ..alarm
            });
            self.here.request_snapshot_now();
        }
    }
}
