//! Watch and presence tracking checker. In an idle cluster, a client's copy, built from change
//! events alone, equals what its node shows. Each change is consistent with the copy before it. A
//! topic lists exactly the tracked sessions of live processes.
//!
//! Nodes may differ while disconnected, so the final state is checked only if they are connected.

use std::collections::BTreeSet;

use bytes::Bytes;

use crate::shared::plan::ClientRequest;
use crate::verification::checkers::Verdict;
use crate::verification::history::{History, KeyContents, PRESENCE_PREFIX, RequestRecord, Sample};

/// The length of the session reference at the start of a field name.
const REFERENCE_DIGITS: usize = 32;

/// Checks a history.
pub(crate) fn check(history: &History) -> Verdict {
    let mut verdict = Verdict::new(
        "watch",
        "a watcher's copy matches the data, and every tracked session is present",
    );
    for copy in &history.copies {
        verdict.check(
            copy.misfit.is_none(),
            copy.misfit.as_ref().map_or(0, |(at, _)| *at),
            || {
                let message = copy
                    .misfit
                    .as_ref()
                    .map_or_default(|(_, message)| message.as_str());
                format!(
                    "client {} on n{} watches {}, and received an inconsistent change: {message}",
                    copy.client, copy.node, copy.key
                )
            },
        );
    }
    let Some(last) = history
        .samples
        .last()
        .filter(|last| last.at >= history.calm_at && last.is_connected())
    else {
        return verdict;
    };
    check_copies(history, last, &mut verdict);
    check_tracking(history, last, &mut verdict);
    verdict
}

/// Checks that each copy equals what its node shows at the end.
fn check_copies(history: &History, last: &Sample, verdict: &mut Verdict) {
    for copy in &history.copies {
        let is_alive = |origin| history.lineage(copy.process).contains(&origin);
        let Some(observed) = last.nodes[copy.node]
            .as_ref()
            .filter(|observed| is_alive(observed.origin))
        else {
            continue;
        };
        let Some(visible) = observed.keys.get(&copy.key) else {
            continue;
        };
        let visible = sorted(visible);
        verdict.check(visible == copy.known, last.at, || {
            format!(
                "client {} on n{} watches {}, and has {:?} according to its notifications, but \
                 the node shows {visible:?}",
                copy.client, copy.node, copy.key, copy.known
            )
        });
    }
}

/// Sorts a list, because change events do not include an element's position.
fn sorted(visible: &KeyContents) -> KeyContents {
    let mut visible = visible.clone();
    if let KeyContents::List(elements) = &mut visible {
        elements.sort();
        if elements.is_empty() {
            return KeyContents::Missing;
        }
    }
    visible
}

/// Checks that exactly the tracked sessions are present at the end.
fn check_tracking(history: &History, last: &Sample, verdict: &mut Verdict) {
    let named: BTreeSet<&String> = history
        .requests
        .iter()
        .filter_map(|request| {
            if let ClientRequest::Track { topic, .. } = &request.ask {
                Some(topic)
            } else {
                None
            }
        })
        .collect();
    for topic in named {
        let expected: BTreeSet<(Bytes, Bytes)> = history
            .requests
            .iter()
            .filter_map(|request| tracked(history, last, request, topic))
            .collect();
        for (node, observed) in last.running() {
            let present: BTreeSet<(Bytes, Bytes)> =
                match observed.keys.get(&format!("{PRESENCE_PREFIX}{topic}")) {
                    Some(KeyContents::Hash(fields)) => fields
                        .iter()
                        .map(|(field, meta)| {
                            (
                                field.slice(REFERENCE_DIGITS.min(field.len())..),
                                meta.clone(),
                            )
                        })
                        .collect(),
                    _ => BTreeSet::new(),
                };
            verdict.check(present == expected, last.at, || {
                format!(
                    "n{node} lists {present:?} as present under {topic}, but the tracked sessions \
                     are {expected:?}"
                )
            });
        }
    }
}

/// The key and metadata that a request tracks, if it is still tracked and its process is alive.
fn tracked(
    history: &History,
    last: &Sample,
    request: &RequestRecord,
    topic: &str,
) -> Option<(Bytes, Bytes)> {
    let ClientRequest::Track { topic: of, meta } = &request.ask else {
        return None;
    };
    let process = request.process?;
    let is_alive = history.lineage(process).iter().any(|origin| {
        last.running()
            .any(|(_, observed)| observed.origin == *origin)
    });
    let is_same_client = |other: &&RequestRecord| {
        other.client == request.client && other.at >= request.at && !std::ptr::eq(*other, request)
    };
    let mut later = history.requests.iter().filter(is_same_client);
    // Tracking a client again ends its previous session.
    let is_over = later.any(|other| {
        other.begun.is_some()
            && matches!(
                other.ask,
                ClientRequest::Untrack | ClientRequest::Track { .. }
            )
    });
    let is_tracked =
        of == topic && is_alive && !is_over && matches!(request.answer, Some((_, Ok(_))));
    is_tracked.then(|| {
        (
            Bytes::from(request.client.to_string()),
            Bytes::from(meta.clone()),
        )
    })
}
