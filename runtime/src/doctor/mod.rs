//! The checks of `headcount doctor`.
//!
//! Each node examines itself, and the node that the operator asks collects and compares the reports.
//! Reports are JSON, so that a later release can add checks and fields.
//!
//! - `settings`: checks of a configuration; `live`: checks of a running node
//! - `service`: the exchange and comparison of reports

mod live;
mod majority;
pub(crate) mod service;
mod settings;

use std::fmt;

use serde::{Deserialize, Serialize};

pub use self::service::adopt_memory_limit;
pub use self::settings::check_config;

/// The result of all checks.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Diagnosis {
    /// What was checked.
    subject: String,
    /// Each with the nodes that reported it.
    findings: Vec<(Finding, Vec<String>)>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct Finding {
    /// False for a choice that may be deliberate.
    is_problem: bool,
    text: String,
    remedy: String,
}

impl Diagnosis {
    /// The number of findings that need action.
    pub fn problems(&self) -> usize {
        self.findings.iter().filter(|it| it.0.is_problem).count()
    }

    fn add(&mut self, node: Option<&str>, finding: Finding) {
        let node = node.map(str::to_owned);
        match self.findings.iter_mut().find(|it| it.0 == finding) {
            Some((_, nodes)) => nodes.extend(node),
            None => self.findings.push((finding, Vec::from_iter(node))),
        }
    }
}

impl fmt::Display for Diagnosis {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (label, is_problem) in [("PROBLEM", true), ("note", false)] {
            for (finding, nodes) in self
                .findings
                .iter()
                .filter(|it| it.0.is_problem == is_problem)
            {
                let place = if nodes.is_empty() {
                    String::new()
                } else {
                    format!("on {}: ", nodes.join(", "))
                };
                writeln!(
                    f,
                    "{label:8} {place}{}\n{:8} {}",
                    finding.text, "", finding.remedy
                )?;
            }
        }
        match self.problems() {
            0 => writeln!(f, "{}: no problems", self.subject),
            1 => writeln!(f, "{}: 1 problem", self.subject),
            count => writeln!(f, "{}: {count} problems", self.subject),
        }
    }
}

impl Finding {
    fn problem(text: impl Into<String>, remedy: &str) -> Self {
        Self::new(true, text, remedy)
    }

    fn note(text: impl Into<String>, remedy: &str) -> Self {
        Self::new(false, text, remedy)
    }

    fn new(is_problem: bool, text: impl Into<String>, remedy: &str) -> Self {
        Self {
            is_problem,
            text: text.into(),
            remedy: remedy.to_owned(),
        }
    }
}
