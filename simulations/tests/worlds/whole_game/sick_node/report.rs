//! The violations of a run, grouped by call, and the worst delays of many runs.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::time::Duration;

use super::bounds::{Call, Needs, Phase};
use super::case::{Case, Fault};
use super::run::FAULT;

#[derive(Clone, Default)]
pub(super) struct Report {
    pub(super) calls: Vec<Call>,
    pub(super) has_sick_leader: bool,
    /// For each broken rule, when it was broken and how. The first is the example.
    violations: BTreeMap<String, Vec<(Duration, String)>>,
}

impl Report {
    pub(super) fn add_violation(&mut self, rule: &str, at: Duration, detail: String) {
        self.violations
            .entry(rule.to_owned())
            .or_default()
            .push((at, detail));
    }

    pub(super) fn judge_calls(&mut self, case: Case) {
        let mut calls = std::mem::take(&mut self.calls);
        calls.sort_by_key(|it| std::cmp::Reverse(it.delay()));
        for call in &calls {
            if let Some(violation) = call.violation(case, self.has_sick_leader) {
                let rule = format!("{} [{:?}] {violation}", call.name, call.needs);
                let error = call.error.as_deref().unwrap_or_default();
                let detail = format!("{:?} on n{} {error}", call.delay(), call.node);
                self.add_violation(&rule, call.began, detail);
            }
        }
        self.calls = calls;
    }

    pub(super) fn broken_rules(&self) -> impl Iterator<Item = &String> {
        self.violations.keys()
    }

    fn passes(&self) -> bool {
        self.violations.is_empty()
    }
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let verdict = if self.passes() { "passes" } else { "FAILS" };
        write!(f, "{verdict} with {} calls", self.calls.len())?;
        if self.has_sick_leader {
            f.write_str(" and a sick leader")?;
        }
        let since_onset = |at: Duration| at.as_secs_f64() - FAULT.as_secs_f64();
        for (rule, cases) in &self.violations {
            let times = || cases.iter().map(|(at, _)| *at);
            write!(
                f,
                "\n  {rule}: {} times, {:.1} to {:.1} s after the onset; at {:.1} s: {}",
                cases.len(),
                since_onset(times().min().unwrap()),
                since_onset(times().max().unwrap()),
                since_onset(cases[0].0),
                cases[0].1
            )?;
        }
        Ok(())
    }
}

#[derive(Default)]
pub(super) struct DelayTable {
    faults: BTreeSet<Fault>,
    rows: BTreeMap<(Needs, &'static str), WorstDelays>,
}

type WorstDelays = BTreeMap<(Fault, Phase), Duration>;

impl DelayTable {
    pub(super) fn add(&mut self, fault: Fault, report: &Report) {
        self.faults.insert(fault);
        for call in report.calls.iter().filter(|it| it.ended.is_some()) {
            let row = self.rows.entry((call.needs, call.name)).or_default();
            let worst = row.entry((fault, call.phase(fault))).or_default();
            *worst = call.delay().max(*worst);
        }
    }
}

impl fmt::Display for DelayTable {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("\nThe worst delays in ms: at the onset / afterwards / during the recovery\n")?;
        f.write_str("\n| call | needs |")?;
        self.faults
            .iter()
            .try_for_each(|it| write!(f, " {it:?} |"))?;
        write!(f, "\n|{}", "---|".repeat(self.faults.len() + 2))?;
        for ((needs, name), row) in &self.rows {
            write!(f, "\n| {name} | {needs:?} |")?;
            for &fault in &self.faults {
                let cells = [Phase::Onset, Phase::Afterwards, Phase::Recovery].map(|phase| {
                    let worst = row.get(&(fault, phase));
                    worst.map_or_else(|| "-".to_owned(), |it| it.as_millis().to_string())
                });
                write!(f, " {} |", cells.join(" / "))?;
            }
        }
        Ok(())
    }
}
