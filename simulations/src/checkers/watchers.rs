//! Watch and presence tracking checker. In an idle cluster, a client's copy, built from change events alone, equals
//! what its node shows. Each change is consistent with the copy before it. A topic lists exactly the tracked sessions
//! of live processes.
//!
//! Nodes may differ while disconnected, so the final state is checked only if they are connected.

use std::collections::BTreeSet;

use bytes::Bytes;

use super::Verdict;
use crate::history::{Asked, History, PRESENCE_PREFIX, Sample, Shown};
use crate::plan::Ask;

/// The length of the session reference at the start of a field name.
const REFERENCE_DIGITS: usize = 32;

/// Checks a history.
pub(super) fn check(history: &History) -> Verdict {
    let mut verdict = Verdict::of("watch", "a watcher's copy matches the data, and every tracked session is present");
    for copied in &history.copied {
        verdict.judge(copied.misfit.is_none(), copied.misfit.as_ref().map_or(0, |(at, _)| *at), || {
            let words = copied.misfit.as_ref().map(|(_, words)| words.as_str()).unwrap_or_default();
            format!(
                "client {} on n{} watches {}, and received an inconsistent change: {words}",
                copied.client, copied.node, copied.key
            )
        });
    }
    let Some(last) = history.samples.last().filter(|last| last.at >= history.calm_at && last.is_whole()) else {
        return verdict;
    };
    copies(history, last, &mut verdict);
    topics(history, last, &mut verdict);
    verdict
}

/// Checks that each copy equals what its node shows at the end.
fn copies(history: &History, last: &Sample, verdict: &mut Verdict) {
    for copied in &history.copied {
        let lives = |origin| history.lineage(copied.process).contains(&origin);
        let Some(seen) = last.nodes[copied.node].as_ref().filter(|seen| lives(seen.origin)) else { continue };
        let Some(shown) = seen.keys.get(&copied.key) else { continue };
        let shown = in_order(shown);
        verdict.judge(shown == copied.known, last.at, || {
            format!(
                "client {} on n{} watches {}, and has {:?} according to its notifications, but the node shows \
                 {shown:?}",
                copied.client, copied.node, copied.key, copied.known
            )
        });
    }
}

/// Sorts a list, because change events do not include an element's position.
fn in_order(shown: &Shown) -> Shown {
    let mut shown = shown.clone();
    if let Shown::List(elements) = &mut shown {
        elements.sort();
        if elements.is_empty() {
            return Shown::Missing;
        }
    }
    shown
}

/// Checks that exactly the tracked sessions are present at the end.
fn topics(history: &History, last: &Sample, verdict: &mut Verdict) {
    let named: BTreeSet<&String> = history
        .asked
        .iter()
        .filter_map(|asked| if let Ask::Track { topic, .. } = &asked.ask { Some(topic) } else { None })
        .collect();
    for topic in named {
        let expected: BTreeSet<(Bytes, Bytes)> =
            history.asked.iter().filter_map(|asked| tracked(history, last, asked, topic)).collect();
        for (node, seen) in last.running() {
            let present: BTreeSet<(Bytes, Bytes)> = match seen.keys.get(&format!("{PRESENCE_PREFIX}{topic}")) {
                Some(Shown::Hash(fields)) => fields
                    .iter()
                    .map(|(field, meta)| (field.slice(REFERENCE_DIGITS.min(field.len())..), meta.clone()))
                    .collect(),
                _ => BTreeSet::new(),
            };
            verdict.judge(present == expected, last.at, || {
                format!("n{node} lists {present:?} as present under {topic}, but the tracked sessions are {expected:?}")
            });
        }
    }
}

/// The key and metadata that a request tracks, if it is still tracked and its process is alive.
fn tracked(history: &History, last: &Sample, asked: &Asked, topic: &str) -> Option<(Bytes, Bytes)> {
    let Ask::Track { topic: of, meta } = &asked.ask else { return None };
    let process = asked.process?;
    let lives = history.lineage(process).iter().any(|origin| last.running().any(|(_, seen)| seen.origin == *origin));
    let is_of_client =
        |other: &&Asked| other.client == asked.client && other.at >= asked.at && !std::ptr::eq(*other, asked);
    let mut later = history.asked.iter().filter(is_of_client);
    // Tracking a client again ends its previous session.
    let is_over = later.any(|other| other.begun.is_some() && matches!(other.ask, Ask::Untrack | Ask::Track { .. }));
    let is_tracked = of == topic && lives && !is_over && matches!(asked.answer, Some((_, Ok(_))));
    is_tracked.then(|| (Bytes::from(asked.client.to_string()), Bytes::from(meta.clone())))
}
