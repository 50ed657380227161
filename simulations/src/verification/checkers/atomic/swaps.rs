//! Keys that are only written with `GETSET` or compare-and-set: no value is replaced twice.

use std::collections::BTreeMap;

use bytes::Bytes;
use headcount::{Command, Reply};

use super::anomalies::Anomalies;
use super::{Executed, KeyRequests, ParsedRequest, check_distinct, executed};
use crate::verification::checkers::Verdict;
use crate::verification::history::RequestRecord;

/// `GETSET` returns the value that it replaced. A plan's client reports the same for a successful
/// compare-and-set.
pub(super) fn check(anomalies: &Anomalies, key: &KeyRequests, verdict: &mut Verdict) {
    let mut written: BTreeMap<Bytes, Vec<&RequestRecord>> = BTreeMap::new();
    let mut is_removed = false;
    for (request, parsed) in &key.requests {
        match parsed {
            ParsedRequest::Command(Command::Getset { value, .. }) => {
                written.entry(value.clone()).or_default().push(request);
            }
            ParsedRequest::CompareAndSet {
                new: Some(new),
                seconds: None,
                ..
            } => {
                written
                    .entry(Bytes::copy_from_slice(new.as_bytes()))
                    .or_default()
                    .push(request);
            }
            ParsedRequest::CompareAndSet { new: None, .. } => is_removed = true,
            parsed if parsed.is_read() => {}
            ParsedRequest::Command(_) | ParsedRequest::CompareAndSet { .. } => return,
        }
    }
    // If there may have been two leaders during the request, both may have written the value.
    let is_once = |request: &RequestRecord| {
        executed(request) == Executed::Yes && anomalies.is_executed_once(request)
    };
    let is_unique = |value: &Bytes| {
        written
            .get(value)
            .is_some_and(|by| by.len() == 1 && is_once(by[0]))
    };
    let replaced = |request: &RequestRecord| match &request.answer {
        Some((_, Ok(Reply::Bulk(value)))) if is_unique(value) => Some(Some(value.clone())),
        Some((_, Ok(Reply::Nil))) if !is_removed => Some(None),
        _ => None,
    };
    let requests = key.requests.iter().filter(|(_, parsed)| !parsed.is_read());
    let returned = requests.filter_map(|(request, _)| Some((replaced(request)?, *request)));
    check_distinct(
        |one, other| anomalies.must_differ(one, other),
        key.name,
        returned,
        "the same previous value",
        verdict,
    );
}
