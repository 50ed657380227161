//! Gaps that concern the subscribers of all topics, as after a peer's crash.
//!
//! A node can have a million subscribers, so such a gap is only numbered, and a sweep reports it in
//! slices. Invariant: a topic's subscribers receive their pending gaps before any later message, and
//! before another subscriber is added.

use super::Delivery;
use super::topic_map::ScanCursor;

#[derive(Debug, Default)]
pub(super) struct BroadcastGaps {
    last: u64,
    /// The number of the last gap for each audience, in the order of [`Audience::ALL`].
    last_by_audience: [u64; 4],
    cursor: ScanCursor,
    /// How often the sweep has yet to reach the end of the names.
    passes_left: u8,
}

/// Who receives a gap.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Audience {
    Listeners,
    Subscribers(Delivery),
    Applications,
}

impl Audience {
    const ALL: [Self; 4] = [
        Self::Listeners,
        Self::Subscribers(Delivery::Resumable),
        Self::Subscribers(Delivery::Transient),
        Self::Applications,
    ];
}

impl BroadcastGaps {
    /// Adds a gap. A running sweep is not restarted, or frequent gaps would never reach its end.
    pub(super) fn add(&mut self, audience: Audience) {
        self.last += 1;
        for (known, last) in Audience::ALL.into_iter().zip(&mut self.last_by_audience) {
            if known == audience {
                *last = self.last;
            }
        }
        self.passes_left = 1 + u8::from(self.cursor != ScanCursor::default());
    }

    /// The number of the last gap, or zero.
    pub(super) fn last(&self) -> u64 {
        self.last
    }

    /// The audiences of the gaps after the one with this number.
    pub(super) fn after(&self, number: u64) -> impl Iterator<Item = Audience> {
        let all = Audience::ALL.into_iter().zip(self.last_by_audience);
        all.filter_map(move |(audience, last)| (last > number).then_some(audience))
    }

    /// Where the sweep continues, unless it is complete.
    pub(super) fn cursor(&self) -> Option<ScanCursor> {
        (self.passes_left > 0).then_some(self.cursor)
    }

    /// Records the sweep's next position, which is `None` at the end of the names.
    pub(super) fn advance(&mut self, next: Option<ScanCursor>) {
        self.passes_left -= u8::from(next.is_none());
        self.cursor = next.unwrap_or_default();
    }
}
