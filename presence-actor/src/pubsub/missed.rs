//! Counts of lost messages by topic, from which gaps are reported later.

use std::collections::BTreeMap;

use headcount_cluster::primitives::knobs::Knob;

use crate::collections::blob::Blob;

/// Maximum number of topics whose losses at one position are reported separately.
const MAX_MISSED_TOPICS: usize = 64;

pub(crate) fn max_missed_topics() -> usize {
    Knob::MissedTopics.cap(MAX_MISSED_TOPICS)
}

/// How many messages of each topic were lost.
#[derive(Debug, Default)]
pub(crate) struct MissedMessages {
    by_topic: BTreeMap<Blob, u64>,
    /// Losses whose topic is unknown, or did not fit.
    others: u64,
}

impl MissedMessages {
    pub(crate) fn add(&mut self, topic: Option<&[u8]>, count: u64) {
        let has_room = self.by_topic.len() < max_missed_topics();
        let total = match topic.filter(|topic| has_room || self.by_topic.contains_key(*topic)) {
            Some(topic) => self.by_topic.entry(topic.into()).or_default(),
            None => &mut self.others,
        };
        *total = total.saturating_add(count);
    }

    /// Each topic with its count. `None` stands for any topic.
    pub(crate) fn into_counts(self) -> impl Iterator<Item = (Option<Blob>, u64)> {
        let others = (self.others > 0).then_some((None, self.others));
        let by_topic = self.by_topic.into_iter();
        by_topic
            .map(|(topic, count)| (Some(topic), count))
            .chain(others)
    }
}
