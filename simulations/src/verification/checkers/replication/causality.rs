//! Causality checker: a subscriber that receives a message can read what its publisher wrote before
//! it.
//!
//! It compares the publisher's version vector at publication with the subscriber's when the message
//! was read. The `serial_witness` checker verifies separately that reads return what a node has
//! applied. Messages with identical contents are skipped.

use std::collections::BTreeMap;

use bytes::Bytes;
use headcount::Event;

use crate::verification::checkers::Verdict;
use crate::verification::checkers::messages::topics::{Published, publication};
use crate::verification::history::History;

/// Checks a history.
pub(crate) fn check(history: &History) -> Verdict {
    let mut verdict = Verdict::new(
        "found",
        "a subscriber that receives a message can read what its publisher wrote before it",
    );
    let mut published: BTreeMap<(Bytes, Bytes), Vec<Published>> = BTreeMap::new();
    for publish in history.requests.iter().filter_map(publication) {
        published
            .entry((publish.topic.clone(), publish.message.clone()))
            .or_default()
            .push(publish);
    }
    for received in &history.events {
        let Event::Message { topic, payload, .. } = &received.event else {
            continue;
        };
        let Some([publish]) = published
            .get(&(topic.clone(), payload.clone()))
            .map(Vec::as_slice)
        else {
            continue;
        };
        let Some(author) = publish.request.process else {
            continue;
        };
        let written = publish
            .request
            .saw
            .get(&author)
            .copied()
            .unwrap_or_default();
        let applied = received.saw.get(&author).copied().unwrap_or_default();
        verdict.check(applied >= written, received.at, || {
            format!(
                "client {} on n{} received {payload:?}, before which n{} ({author}) had written \
                 {written} operations, but sees only {applied} of them",
                received.client, received.node, publish.request.node
            )
        });
    }
    verdict
}
