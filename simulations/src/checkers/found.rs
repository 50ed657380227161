//! Causality checker: a subscriber that receives a message can read what its publisher wrote before it.
//!
//! It compares the publisher's version vector at publication with the subscriber's when the message was read. The
//! serial witness checks that readers see what was applied. Messages with identical contents are skipped.

use std::collections::BTreeMap;

use bytes::Bytes;
use headcount::Event;

use super::Verdict;
use super::topics::{Published, publication};
use crate::history::History;

/// Checks a history.
pub(super) fn check(history: &History) -> Verdict {
    let mut verdict =
        Verdict::of("found", "a subscriber that receives a message can read what its publisher wrote before it");
    let mut published: BTreeMap<(Bytes, Bytes), Vec<Published>> = BTreeMap::new();
    for one in history.asked.iter().filter_map(publication) {
        published.entry((one.topic.clone(), one.message.clone())).or_default().push(one);
    }
    for heard in &history.heard {
        let Event::Message { topic, payload, .. } = &heard.event else { continue };
        let Some([one]) = published.get(&(topic.clone(), payload.clone())).map(Vec::as_slice) else { continue };
        let Some(author) = one.asked.process else { continue };
        let written = one.asked.saw.get(&author).copied().unwrap_or_default();
        let found = heard.saw.get(&author).copied().unwrap_or_default();
        verdict.judge(found >= written, heard.at, || {
            format!(
                "client {} on n{} received {payload:?}, before which n{} ({author}) had written {written} operations, \
                 but sees only {found} of them",
                heard.client, heard.node, one.asked.node
            )
        });
    }
    verdict
}
