//! Publish times: when this node last published on each topic, in constant memory.
//!
//! A peer whose subscription arrived late asks for them, to find out whether it has missed a message.
//! Topics with the same hash share a time. Invariant: a reported age is never more than the true one,
//! so a collision can cause a needless gap but cannot hide a loss.

use std::hash::BuildHasher as _;
use std::time::Duration;

use foldhash::fast::FixedState;

use super::SubscriptionKind;
use crate::telemetry::uptime::{Uptime, UptimeClock};

/// At 1,000 different topics a second, under 1 % of the slots are recent.
const SLOTS: usize = 1 << 16;

/// The unit of a slot, with which 32 bits last for 13 years.
const TICK: Duration = Duration::from_millis(100);

#[derive(Debug)]
pub(crate) struct PublishTimes {
    hasher: FixedState,
    /// The uptime of the current gossip round, in ticks rounded up. It is never zero.
    now: u32,
    /// Zero means never. Empty until the first message.
    slots: Vec<u32>,
    /// The latest of all slots.
    latest: u32,
}

impl PublishTimes {
    pub(crate) fn new(seed: u64) -> Self {
        Self {
            hasher: FixedState::with_seed(seed),
            now: 1,
            slots: Vec::new(),
            latest: 0,
        }
    }

    pub(crate) fn handle_round(&mut self, clock: &UptimeClock) {
        let ticks = clock.uptime().since(Uptime::default()).as_millis() / TICK.as_millis();
        self.now = u32::try_from(ticks + 1).unwrap_or(u32::MAX);
    }

    #[inline]
    pub(crate) fn record(&mut self, topic: &[u8]) {
        if self.slots.is_empty() {
            self.slots = vec![0; SLOTS];
        }
        let slot = self.slot_of(topic);
        self.slots[slot] = self.now;
        self.latest = self.now;
    }

    pub(crate) fn has_published(&self) -> bool {
        self.latest > 0
    }

    /// The least time since the last message for a name, or `None` if there was none. Every message
    /// counts for a pattern.
    pub(crate) fn age(
        &self,
        clock: &UptimeClock,
        kind: SubscriptionKind,
        name: &[u8],
    ) -> Option<Duration> {
        let ticks = match kind {
            SubscriptionKind::Topic => *self.slots.get(self.slot_of(name))?,
            SubscriptionKind::Pattern => self.latest,
        };
        // The message may have been published at the very end of its round.
        let latest = Uptime::default().plus(TICK * ticks + clock.max_round());
        (ticks > 0).then(|| clock.uptime().since(latest))
    }

    #[inline]
    fn slot_of(&self, topic: &[u8]) -> usize {
        self.hasher.hash_one(topic) as usize % SLOTS
    }
}
