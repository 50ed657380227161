//! When another node's lease has expired, judged by the local clock alone.
//!
//! A leader's last renewal can reach the others only with the next election. So each value has the
//! term's *age* when it was sent, from which an observer of the previous one infers that it is late.

use std::time::Duration;

use bytes::Bytes;
use tokio::time::Instant;

/// The positions of the numbers in a lease's value.
const DURATION_FIELD: usize = 0;
const AGE_FIELD: usize = 1;

/// A lease's value, as another node has seen it.
pub(super) struct Observation {
    pub(super) value: Option<Bytes>,
    seen_at: Instant,
    /// The holder has sent the value no later than this.
    sent_by: Instant,
}

impl Observation {
    pub(super) fn new(value: Option<Bytes>, previous: Option<Self>) -> Self {
        let seen_at = Instant::now();
        let age = |value: &Option<Bytes>| parse_ms(value.as_deref()?, AGE_FIELD);
        let sent_by = match previous {
            Some(previous) if previous.value == value => return previous,
            Some(previous) => (age(&value).zip(age(&previous.value)))
                .and_then(|(age, before)| previous.seen_at.checked_add(age.checked_sub(before)?)),
            None => None,
        };
        Self {
            value,
            seen_at,
            sent_by: sent_by.map_or(seen_at, |it| it.min(seen_at)),
        }
    }

    pub(super) fn has_expired(&self, default_duration: Duration) -> bool {
        let duration = (self.value.as_deref()).and_then(|it| parse_ms(it, DURATION_FIELD));
        self.sent_by.elapsed() > duration.unwrap_or(default_duration)
    }
}

fn parse_ms(value: &[u8], field: usize) -> Option<Duration> {
    str::from_utf8(value)
        .ok()?
        .split(' ')
        .nth(field)?
        .parse()
        .ok()
        .map(Duration::from_millis)
}
