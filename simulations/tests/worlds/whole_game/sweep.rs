//! Runs seeds on all cores. It continues past failures, prints a line for each seed, and ends with a
//! report on how often uniqueness was violated where `any` does not promise it.

use std::collections::BTreeMap;
use std::ops::Range;
use std::thread;

use headcount::HomeRequires;
use parking_lot::Mutex;

use super::guilds::SAVES_DURING_FAULTS;
use super::ledger::Counts;
use super::setup::{Scenario, Setup};
use super::sick_node::PROMPT_CALLS;

/// A sweep of this many seeds must reach the situations that not every seed does.
const SEEDS_FOR_COVERAGE: u64 = 50;
const RARE_SITUATIONS: [&str; 5] = [
    PROMPT_CALLS,
    "chat gaps",
    "confirmed cancels",
    "donations",
    "full memories",
];

/// Without this floor, the check of saves would also pass if none was confirmed or all were excused.
const MIN_SAVES_DURING_FAULTS_PER_SEED: usize = 3;

#[derive(Default)]
struct Report {
    failures: BTreeMap<u64, String>,
    situations: BTreeMap<&'static str, usize>,
    /// For each seed with `any`, whether it violated uniqueness.
    violations: BTreeMap<Scenario, Vec<bool>>,
}

pub(super) fn run(seeds: Range<u64>) {
    let remaining = Mutex::new(seeds.clone());
    let report = Mutex::new(Report::default());
    let work = || {
        for seed in std::iter::from_fn(|| remaining.lock().next()) {
            let setup = Setup::new(seed);
            match super::play(setup, &setup.plan()) {
                Ok(counts) => report.lock().add_pass(seed, counts),
                Err(failure) => report.lock().add_failure(seed, failure.to_string()),
            }
        }
    };
    // The replay command takes the test's name from the thread.
    let name = thread::current().name().unwrap_or_default().to_owned();
    thread::scope(|scope| {
        for _ in 0..thread::available_parallelism().map_or(1, usize::from) {
            thread::Builder::new()
                .name(name.clone())
                .spawn_scoped(scope, work)
                .unwrap();
        }
    });
    report.into_inner().finish(seeds.end - seeds.start);
}

impl Report {
    fn add_pass(&mut self, seed: u64, counts: Counts) {
        let setup = Setup::new(seed);
        match counts.anomalies.first() {
            None => println!("seed {seed} ({setup}) passes"),
            Some(first) => println!("seed {seed} ({setup}) passes without uniqueness: {first}"),
        }
        if setup.home_requires == HomeRequires::Any {
            self.violations
                .entry(setup.scenario)
                .or_default()
                .push(!counts.anomalies.is_empty());
        }
        for (situation, count) in counts.situations {
            *self.situations.entry(situation).or_default() += count;
        }
    }

    fn add_failure(&mut self, seed: u64, text: String) {
        let cause = text.lines().nth(1).unwrap_or(&text);
        println!("seed {seed} ({}) FAILS: {cause:.400}", Setup::new(seed));
        self.failures.insert(seed, text);
    }

    fn finish(self, seeds: u64) {
        println!("in the seeds that passed: {:?}", self.situations);
        for (scenario, violations) in &self.violations {
            let count = violations.iter().filter(|it| **it).count();
            println!(
                "{scenario:?} with `any` violated uniqueness in {count} of {} seeds",
                violations.len()
            );
        }
        if let Some(first) = self.failures.values().next() {
            panic!("{first}\n\nthe seeds that fail: {:?}", self.failures.keys());
        }
        if seeds >= SEEDS_FOR_COVERAGE {
            let saves = self.situations.get(SAVES_DURING_FAULTS).unwrap_or(&0);
            assert!(
                *saves >= MIN_SAVES_DURING_FAULTS_PER_SEED * seeds as usize,
                "there were only {saves} {SAVES_DURING_FAULTS}"
            );
            for situation in RARE_SITUATIONS {
                assert!(
                    self.situations.contains_key(situation),
                    "there were no {situation}"
                );
            }
        }
    }
}
