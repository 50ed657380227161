//! Checker tests: each checker accepts a real history and rejects falsified copies of it.

mod acknowledged_writes;
mod atomic_commands;
mod bandwidth;
mod leadership;
mod loads;
mod message_outages;
mod messages;
mod outcomes;
mod ownership;
mod plans;
mod replication;
mod resources;
mod time;
mod unreachable_nodes;
mod visibility;

use std::sync::OnceLock;

use bytes::Bytes;
use headcount::Error::{Closed, OutcomeUnknown};
use headcount::membership::MemberState;
use headcount::{Event, Reply};
use headcount_cluster::Origin;

use self::plans::{StepList, leave_plan, plan};
use super::membership::{false_death, leave, orphans, unreachable};
use super::messages::{reloads, topics, watchers};
use super::replication::{
    causality, convergence, durability, joining, monotonicity, serial_witness, type_changes,
};
use super::stable_periods::Stability;
use super::time::{concurrent_expiry, expiry};
use super::*;
use crate::shared::plan::{self, ClientRequest, Fault, HandleKind, HomeRequires, Plan, Step};
use crate::verification::core::CoreWorld;
use crate::verification::history::{
    FINAL_SAMPLE_LEAD_MS, KeyContents, Keys, NodeSample, ProcessEnd, ReadyRecord, ReceivedEvent,
    RequestRecord, Sample, Vector,
};
use crate::verification::play::play;

/// The real history.
fn real_history() -> History {
    static HISTORY: OnceLock<History> = OnceLock::new();
    HISTORY
        .get_or_init(|| play(&plan(), &mut CoreWorld::of(&plan())))
        .clone()
}

/// Asserts that a checker accepts the real history, and rejects it after `falsify` with a message
/// that contains `expected`.
fn assert_rejects(
    check: fn(&History) -> Verdict,
    expected: &str,
    falsify: impl FnOnce(&mut History),
) {
    let mut history = real_history();
    let verdict = check(&history);
    assert!(
        verdict.is_kept() && verdict.judged > 0,
        "the real history must pass: {verdict:?}"
    );
    falsify(&mut history);
    assert!(
        history != real_history(),
        "the falsified history must differ from the real one"
    );
    let verdict = check(&history);
    assert!(
        verdict
            .broken
            .iter()
            .any(|violation| violation.words.contains(expected)),
        "{expected:?} is not reported: {verdict:?}"
    );
}

impl PartialEq for History {
    fn eq(&self, other: &Self) -> bool {
        (
            &self.requests,
            &self.events,
            &self.copies,
            &self.processes,
            &self.ready_records,
            &self.samples,
        ) == (
            &other.requests,
            &other.events,
            &other.copies,
            &other.processes,
            &other.ready_records,
            &other.samples,
        ) && self.plan == other.plan
    }
}

fn node_mut(sample: &mut Sample, node: usize) -> &mut NodeSample {
    sample.nodes[node].as_mut().unwrap()
}

fn final_node_mut(history: &mut History, node: usize) -> &mut NodeSample {
    node_mut(history.samples.last_mut().unwrap(), node)
}

/// A node's samples, starting `from_ms` after faults stop.
fn recovery_samples(
    history: &mut History,
    node: usize,
    from_ms: u64,
) -> impl Iterator<Item = &mut NodeSample> {
    let begin = history.calm_at + from_ms;
    history
        .samples
        .iter_mut()
        .filter(move |sample| sample.at >= begin)
        .filter_map(move |sample| sample.nodes[node].as_mut())
}

fn find_request<'a>(history: &'a mut History, command: &str) -> &'a mut RequestRecord {
    let is_match = |request: &&mut RequestRecord| matches!(&request.ask, ClientRequest::Command { words: of, .. } if of == command);
    history.requests.iter_mut().find(is_match).unwrap()
}

/// Ends two of the three processes, which may be all that have a recent result.
fn lose_majority(history: &mut History, at_ms: u64) {
    for process in &mut history.processes[1..3] {
        process.until = Some((at_ms, ProcessEnd::Died));
    }
}

fn set_reply(history: &mut History, command: &str, reply: Reply) {
    find_request(history, command).answer.as_mut().unwrap().1 = Ok(reply);
}

fn members_mut<'a>(observed: &'a mut NodeSample, key: &str) -> &'a mut Vec<Bytes> {
    let visible = observed.keys.get_mut(key).unwrap();
    if *visible == KeyContents::Missing {
        *visible = KeyContents::Set(Vec::new());
    }
    if let KeyContents::Set(members) = visible {
        members
    } else {
        panic!("{key} is not a set: {visible:?}")
    }
}

fn add_member(observed: &mut NodeSample, key: &str, member: &'static str) {
    let members = members_mut(observed, key);
    members.push(member.into());
    members.sort();
}

/// Changes what all nodes show at the end.
fn set_final_value(history: &mut History, key: &str, change: impl Fn(&mut KeyContents)) {
    for node in 0..3 {
        change(final_node_mut(history, node).keys.get_mut(key).unwrap());
    }
}

#[test]
#[ignore = "slow"]
fn the_real_history_satisfies_and_exercises_every_guarantee() {
    for verdict in check(&real_history()) {
        let has_own_scenario = ["leaves", "reach", "join", "lag"].contains(&verdict.promise);
        assert!(
            verdict.is_kept() && (verdict.judged > 0 || has_own_scenario),
            "{verdict:#?}"
        );
    }
}
