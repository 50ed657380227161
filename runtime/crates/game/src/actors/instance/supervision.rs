//! Supervision: whether and when an actor restarts after a panic.
//!
//! A panic in a call's handler does not count, because the call is not delivered again, and one
//! caller's bad messages must not stop the actor for everyone. Any other panic is likely to recur
//! from the same snapshot, so the actor restarts with a backoff. It is then passed to another host,
//! in case only this one runs faulty code, and is stopped if it keeps panicking there too.
//!
//! An alarm often calls another service, whose outage can last minutes. After a panic in it, the
//! actor restarts at once and answers calls, and only the alarm has a backoff.

use std::any::Any;
use std::time::Duration;

use tokio::time::Instant;

use crate::actors::Hosted;

/// The number of consecutive failures after which an actor is stopped.
const MAX_FAILURES: u8 = 3;

/// The delay before a restart, by the number of consecutive failures.
const RESTART_DELAYS: [Duration; 4] = [
    Duration::ZERO,
    Duration::from_millis(200),
    Duration::from_secs(2),
    Duration::from_secs(10),
];

/// An actor that has run this much longer than its seat timeouts starts counting from zero.
const RESET_AFTER: Duration = Duration::from_mins(1);

/// A handler's panic this soon after a start is *rapid*. The actor may be calling itself.
const RAPID_PANIC_WINDOW: Duration = Duration::from_secs(1);

/// The number of consecutive rapid panics after which restarts are delayed, and by how long.
const MAX_RAPID_PANICS: u8 = 5;
const RAPID_PANIC_DELAY: Duration = Duration::from_secs(2);

/// The delays before the retries of an alarm on one host: five minutes in all.
const ALARM_RETRY_DELAYS_SECS: [u64; 10] = [1, 2, 4, 8, 15, 30, 60, 60, 60, 60];

const MAX_REASON_CHARS: usize = 500;

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Failure {
    pub(crate) reason: String,
    pub(crate) counts: PanicCounts,
    /// `None` if the actor is to be stopped.
    pub(in crate::actors) restart_at: Option<Instant>,
}

impl Failure {
    /// The failure of an actor that must not be restored.
    pub(in crate::actors) fn permanent(reason: String) -> Self {
        Self {
            reason,
            counts: PanicCounts::default(),
            restart_at: None,
        }
    }
}

/// An actor's consecutive panics on this host.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct PanicCounts {
    failures: u8,
    rapid: u8,
    pub(in crate::actors) alarm: Option<AlarmRetry>,
}

/// The next attempt to deliver an alarm whose handler has panicked.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct AlarmRetry {
    pub(crate) at: Instant,
    number: u8,
}

impl AlarmRetry {
    /// Returns `None` after the last retry.
    fn after(previous: Option<Self>) -> Option<Self> {
        let number = previous.map_or(0, |it| it.number + 1);
        let delay = Duration::from_secs(*ALARM_RETRY_DELAYS_SECS.get(usize::from(number))?);
        Some(Self {
            at: Instant::now() + delay,
            number,
        })
    }
}

/// What an actor was doing when it panicked.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum PanicSite {
    /// Running a call's handler, or waiting for it.
    Handler,
    /// Running the alarm's handler, or waiting for it.
    Alarm,
    /// Running a timer or future while a reply was outstanding, so the call may be the cause.
    PendingReply,
    Other,
}

impl Failure {
    /// `earlier` holds the counts with which the instance started.
    pub(crate) fn new<A: Hosted>(
        panic: &(dyn Any + Send),
        site: PanicSite,
        earlier: PanicCounts,
        uptime: Duration,
    ) -> Self {
        let message = panic
            .downcast_ref::<&str>()
            .copied()
            .or(panic.downcast_ref::<String>().map(String::as_str))
            .unwrap_or("no message");
        Self::counted::<A>(&format!("it panicked: {message}"), site, earlier, uptime)
    }

    /// Like [`new`](Self::new), for a failure with any reason.
    pub(in crate::actors) fn counted<A: Hosted>(
        reason: &str,
        site: PanicSite,
        earlier: PanicCounts,
        uptime: Duration,
    ) -> Self {
        let reset_after = RESET_AFTER.saturating_add(A::COMEBACK.max(A::JOIN_TIMEOUT));
        let count = if uptime > reset_after {
            0
        } else {
            earlier.failures
        };
        let is_failure = matches!(site, PanicSite::PendingReply | PanicSite::Other);
        let count = count.saturating_add(u8::from(is_failure));
        let alarm = if site == PanicSite::Alarm {
            AlarmRetry::after(earlier.alarm)
        } else {
            earlier.alarm
        };
        let rapid = if uptime < RAPID_PANIC_WINDOW {
            earlier.rapid.saturating_add(1)
        } else {
            0
        };
        let backoff = RESTART_DELAYS[usize::from(count).min(RESTART_DELAYS.len() - 1)];
        let delay = match site {
            PanicSite::Handler if rapid > MAX_RAPID_PANICS => Some(RAPID_PANIC_DELAY),
            PanicSite::Handler => Some(Duration::ZERO),
            PanicSite::Alarm => alarm.map(|_| Duration::ZERO),
            PanicSite::PendingReply => Some(backoff),
            PanicSite::Other => (count < MAX_FAILURES).then_some(backoff),
        };
        Self {
            reason: format!("{reason:.MAX_REASON_CHARS$}"),
            counts: PanicCounts {
                failures: count,
                rapid,
                alarm,
            },
            restart_at: delay.map(|delay| Instant::now() + delay),
        }
    }
}
