//! The manual's tables of delays, generated from the checker's bounds.

use std::fs;
use std::path::Path;
use std::time::Duration;

use super::bounds::{
    AFTER_FAILOVER, AFTERWARDS, AT_ONSET, BESIDE_SICK_LEADER, ONSET, TIMEOUT, UNTIL_FAILOVER,
    failover, lock_failover,
};
use super::case::Fault;
use super::round_trips::ROUND_TRIPS;

const PAGE: &str = "docs/start/failures.md";

#[test]
fn the_manual_states_the_bounds_of_the_checker() {
    let repository = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../..");
    let page = fs::read_to_string(repository.join(PAGE)).unwrap();
    let page = page.replace("\r\n", "\n");
    let mut missing = vec![calls(), failovers(), distance(), round_trips()];
    missing.retain(|expected| !page.split("\n\n").any(|it| it == expected));
    assert!(
        missing.is_empty(),
        "{PAGE} must have these paragraphs:\n\n{}\n",
        missing.join("\n\n")
    );
}

fn calls() -> String {
    let [onset, at_onset, afterwards, sick_leader] =
        [ONSET, AT_ONSET, AFTERWARDS, BESIDE_SICK_LEADER].map(seconds);
    let [changing, stable, timeout] = [UNTIL_FAILOVER, AFTER_FAILOVER, TIMEOUT].map(seconds);
    format!(
        "| longest call on a healthy server | when the fault begins or ends | in between |\n\
         |---|---|---|\n\
         | an exclusive login, `end`, `subscribe`, connecting a socket, joining a room | {at_onset} \
         | {afterwards} after the first {onset}, or {sick_leader} if the sick server was the leader |\n\
         | `track`, and requests and other room operations for healthy servers | {at_onset} \
         | {afterwards} after the first {onset} |\n\
         | atomic commands, locks, seats and awards, with a healthy leader | {changing} \
         | {stable} after the failover |\n\
         | the same, with the sick server as the leader \
         | until the failover, or {changing} if that is longer; it can fail before the failover \
         | {stable} after the failover |\n\
         | calls that need the sick server, such as confirmed saves and those that ask every node \
         | {timeout}; it can fail | the same |"
    )
}

fn failovers() -> String {
    let header = "| the sick server | is replaced as the leader within | a lock that it was waiting for passes on within |";
    let rows = Fault::ALL.into_iter().filter_map(|fault| {
        let [keys, lock] = [failover(fault), lock_failover(fault)].map(seconds);
        Some(format!("| {} | {keys} | {lock} |", describe(fault)?))
    });
    table(header, rows)
}

fn describe(fault: Fault) -> Option<&'static str> {
    match fault {
        Fault::Paused => Some("is paused"),
        Fault::Starved => Some("is starved of processor time"),
        Fault::Saturated => Some("is saturated, and has drained its backlog by then"),
        Fault::Deaf => Some("receives nothing"),
        Fault::BrokenLink => Some("has one broken link"),
        Fault::LargePackets => Some("loses large packets"),
        Fault::Distant | Fault::None => None,
    }
}

fn distance() -> String {
    format!(
        "A server that is healthy but far away is not skipped. A call then takes at most {} plus these \
         round trips to it:",
        seconds(AFTERWARDS)
    )
}

fn round_trips() -> String {
    let rows = ROUND_TRIPS.map(|it| format!("| {} | {} |", it.label, it.count));
    table("| call | round trips |", rows)
}

fn table(header: &str, rows: impl IntoIterator<Item = String>) -> String {
    let rule = "|---".repeat(header.matches('|').count() - 1) + "|";
    let mut lines = vec![header.to_owned(), rule];
    lines.extend(rows);
    lines.join("\n")
}

fn seconds(duration: Duration) -> String {
    format!("{} s", duration.as_secs_f64())
}
