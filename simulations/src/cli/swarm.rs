//! The `swarm` subcommand: runs many seeds, and checks that together they cover every required
//! event.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::mpsc::{self, Sender};
use std::thread;
use std::time::{Duration, Instant};

use headcount_simulations::checkers::Verdict;
use headcount_simulations::plan::Plan;
use headcount_simulations::regressions;
use headcount_simulations::scenarios;
use headcount_simulations::sometimes::{self, Occurrence};
use headcount_simulations::trial::{Trial, WorldKind};
use indicatif::{ProgressBar, ProgressState, ProgressStyle};

use super::args::SwarmArgs;
use super::plans::{self, check_nodes, find_scenario, replay_command};
use super::run_and_replay::describe_failure;
use super::stdout::outln;
use super::{ErrorMessage, ExitStatus};

/// A seed's plan, ready to run.
struct SeedRun {
    plan: Plan,
    minutes: u64,
    world: WorldKind,
}

/// The summary of one run.
struct RunSummary {
    virtual_ms: u64,
    requests: u64,
    occurred: BTreeMap<Occurrence, u64>,
    /// The number of checked cases for each guarantee, in order.
    checked: Vec<CheckCount>,
    /// A description of the violations, if any.
    failure: Option<String>,
}

/// The number of cases checked for a guarantee.
#[derive(Debug, Clone, Copy)]
struct CheckCount {
    guarantee: &'static str,
    description: &'static str,
    cases: u64,
}

impl From<&Verdict> for CheckCount {
    fn from(verdict: &Verdict) -> Self {
        Self {
            guarantee: verdict.promise,
            description: verdict.words,
            cases: verdict.judged,
        }
    }
}

/// An event that the swarm's main thread receives.
enum SwarmEvent {
    /// The seed at this index has finished.
    Finished(usize, Box<RunSummary>),
    /// Ctrl-C was pressed.
    Interrupted,
}

/// The number of seeds, and their total minutes, from which a swarm must cover every required
/// event.
const MIN_COVERAGE_SEEDS: u64 = 100;
const MIN_COVERAGE_MINUTES: u64 = 100;

pub(super) fn run(args: &SwarmArgs) -> Result<ExitStatus, ErrorMessage> {
    let seed = seed_source(args)?;
    let count = if args.regressions {
        regressions::all().len() as u64
    } else {
        args.seeds.end - args.seeds.start
    };
    let jobs = args.jobs.map_or_else(
        || thread::available_parallelism().map_or(1, usize::from),
        usize::from,
    );
    let bar = progress_bar(count);
    #[allow(clippy::disallowed_methods)] // Real time is only reported, and affects no history.
    let started_at = Instant::now();
    let mut totals = Totals::default();
    let mut progress = Progress::default();
    let is_interrupted = run_all(&seed, count as usize, jobs, |index, outcome| {
        progress.add(index);
        if let Some(message) = &outcome.failure {
            bar.suspend(|| outln!("{message}\n"));
        }
        totals.add(outcome);
        bar.inc(1);
        bar.set_message(totals.summary());
        !args.until_broken || totals.failed == 0
    });
    bar.finish_and_clear();
    totals.print(started_at.elapsed());
    if is_interrupted {
        outln!(
            "interrupted: {} of {count} seeds were checked; {}",
            totals.runs,
            resume_hint(args, progress.next_index as u64)
        );
        return Ok(ExitStatus::Interrupted);
    }
    let complete = totals.print_missing(args, coverage_exemption(args, totals.runs));
    Ok(ExitStatus::from(totals.failed == 0 && complete))
}

/// The reason why full coverage is not required of this swarm, or `None` if it is.
fn coverage_exemption(args: &SwarmArgs, runs: u64) -> Option<String> {
    if args.scenario.as_deref().is_some_and(|name| name != "storm") {
        return Some("one scenario does not cover".to_owned());
    }
    let is_enough =
        runs >= MIN_COVERAGE_SEEDS && runs.saturating_mul(args.minutes) >= MIN_COVERAGE_MINUTES;
    let seeds = if runs == 1 { "seed is" } else { "seeds are" };
    (!is_enough).then(|| format!("{runs} {seeds} too few to cover"))
}

/// The command that resumes an interrupted swarm whose first `completed` seeds are complete.
fn resume_hint(args: &SwarmArgs, completed: u64) -> String {
    if args.regressions {
        return "a swarm of regression seeds always starts with the first; run it again".to_owned();
    }
    let from = args.from.saturating_add(args.seeds.start + completed);
    let (seeds, minutes, world) = (
        args.seeds.end - args.seeds.start - completed,
        args.minutes,
        WorldKind::from(args.world),
    );
    let mut command = format!(
        "{} swarm --from {from} --seeds {seeds} --minutes {minutes} --world {world}",
        plans::executable_name()
    );
    for (flag, value) in [
        ("--scenario", args.scenario.clone()),
        ("--nodes", args.nodes.map(|nodes| nodes.to_string())),
        ("--jobs", args.jobs.map(|jobs| jobs.to_string())),
    ] {
        command.extend(
            value
                .into_iter()
                .flat_map(|value| [" ".to_owned(), flag.to_owned(), " ".to_owned(), value]),
        );
    }
    if args.until_broken {
        command.push_str(" --until-broken");
    }
    format!("continue with --from {from}: {command}")
}

/// The completed seeds. Seeds run in parallel and finish in any order.
#[derive(Debug, Default)]
struct Progress {
    /// All seeds before this index are complete.
    next_index: usize,
    /// The indices of the completed seeds after that.
    finished_ahead: BTreeSet<usize>,
}

impl Progress {
    fn add(&mut self, index: usize) {
        self.finished_ahead.insert(index);
        while self.finished_ahead.remove(&self.next_index) {
            self.next_index += 1;
        }
    }
}

fn progress_bar(count: u64) -> ProgressBar {
    let bar = ProgressBar::new(count);
    // The template is a constant that parses.
    if let Ok(style) =
        ProgressStyle::with_template("{bar:20} {pos}/{len} seeds, {per_sec}, {eta} left; {msg}")
    {
        bar.set_style(
            style.with_key("per_sec", |state: &ProgressState, text: &mut dyn Write| {
                // A failure to draw the progress bar does not affect the swarm.
                let _ = write!(text, "{:.1} per second", state.per_sec());
            }),
        );
    }
    bar.set_message("no violations");
    bar
}

/// Maps an index in the swarm to that seed's plan.
type SeedSource = Arc<dyn Fn(usize) -> SeedRun + Send + Sync>;

/// Returns the function that generates each seed's plan.
fn seed_source(args: &SwarmArgs) -> Result<SeedSource, ErrorMessage> {
    if args.regressions {
        let known = regressions::all();
        return Ok(Arc::new(move |number| {
            let regression = &known[number];
            SeedRun {
                plan: regression.plan(),
                minutes: regression.minutes,
                world: regression.world,
            }
        }));
    }
    let only = args.scenario.as_deref().map(find_scenario).transpose()?;
    let (minutes, world) = (args.minutes, WorldKind::from(args.world));
    if args.from.checked_add(args.seeds.end - 1).is_none() {
        return Err(format!(
            "the last seed is {}; lower --from or --seeds",
            u64::MAX
        ));
    }
    let first = args.from + args.seeds.start;
    let nodes = args.nodes.map(|nodes| nodes as usize);
    check_nodes(nodes.unwrap_or_default(), world)?;
    Ok(Arc::new(move |index| {
        let seed = first + index as u64;
        let scenario = only.unwrap_or_else(|| scenarios::of_seed(seed));
        let plan = scenario.plan(
            seed,
            nodes.unwrap_or(scenario.nodes),
            Duration::from_mins(minutes),
        );
        SeedRun {
            plan,
            minutes,
            world,
        }
    }))
}

/// Runs the seeds on `jobs` threads. Passes each index and outcome to the callback, until it
/// returns false. Returns whether Ctrl-C interrupted the swarm. Seeds that are still running after
/// an early stop are abandoned.
fn run_all(
    seed: &SeedSource,
    count: usize,
    jobs: usize,
    mut on_outcome: impl FnMut(usize, &RunSummary) -> bool,
) -> bool {
    let next = Arc::new(AtomicUsize::new(0));
    let (sender, receiver) = mpsc::channel();
    for _ in 0..jobs {
        let (sender, next, seed) = (sender.clone(), Arc::clone(&next), Arc::clone(seed));
        thread::spawn(move || {
            loop {
                let index = next.fetch_add(1, Ordering::Relaxed);
                if index >= count
                    || sender
                        .send(SwarmEvent::Finished(
                            index,
                            Box::new(run_seed(&seed(index))),
                        ))
                        .is_err()
                {
                    return;
                }
            }
        });
    }
    thread::spawn(move || forward_interrupt(&sender));
    for event in receiver.iter().take(count) {
        match event {
            SwarmEvent::Finished(index, outcome) if on_outcome(index, &outcome) => {}
            SwarmEvent::Finished(..) => return false,
            SwarmEvent::Interrupted => return true,
        }
    }
    false
}

/// Waits for Ctrl-C and reports it. Returns immediately if the signal cannot be handled.
fn forward_interrupt(sender: &Sender<SwarmEvent>) {
    let Ok(runtime) = tokio::runtime::Builder::new_current_thread()
        .enable_io()
        .build()
    else {
        return;
    };
    if runtime.block_on(tokio::signal::ctrl_c()).is_ok() {
        // The swarm may already have finished.
        let _ = sender.send(SwarmEvent::Interrupted);
    }
}

fn run_seed(seed: &SeedRun) -> RunSummary {
    let trial = Trial::of(&seed.plan, seed.world);
    let occurred = trial.history.as_ref().map_or_default(sometimes::in_history);
    let violations = (!trial.is_good()).then(|| {
        describe_failure(
            &trial,
            &replay_command(&seed.plan, seed.minutes, seed.world),
        )
    });
    let requests = trial
        .history
        .as_ref()
        .map_or(0, |history| history.requests.len() as u64);
    // After a panic, no checker ran.
    let verdicts = trial.history.iter().flat_map(|_| &trial.verdicts);
    let checked = verdicts.map(CheckCount::from).collect();
    RunSummary {
        virtual_ms: seed.plan.storm_ms + seed.plan.calm_ms,
        requests,
        occurred,
        checked,
        failure: violations,
    }
}

/// The totals of all outcomes.
#[derive(Default)]
struct Totals {
    runs: u64,
    failed: u64,
    requests: u64,
    virtual_ms: u64,
    occurred: BTreeMap<Occurrence, u64>,
    checked: Vec<CheckCount>,
}

impl Totals {
    fn add(&mut self, outcome: &RunSummary) {
        self.runs += 1;
        self.failed += u64::from(outcome.failure.is_some());
        self.requests += outcome.requests;
        self.virtual_ms += outcome.virtual_ms;
        for (occurrence, count) in &outcome.occurred {
            *self.occurred.entry(*occurrence).or_default() += count;
        }
        for one in &outcome.checked {
            match self
                .checked
                .iter_mut()
                .find(|totals| totals.guarantee == one.guarantee)
            {
                Some(totals) => totals.cases += one.cases,
                None => self.checked.push(*one),
            }
        }
    }

    /// A short summary for the progress bar.
    fn summary(&self) -> String {
        let status = if self.failed == 0 {
            "no violations".to_owned()
        } else {
            format!("{} FAILED", self.failed)
        };
        format!("{status}, {} faults", self.faults())
    }

    /// How often faults took effect.
    fn faults(&self) -> u64 {
        let is_fault = |occurrence: &Occurrence| matches!(occurrence, Occurrence::Fault(_));
        self.occurred
            .iter()
            .filter(|(occurrence, _)| is_fault(occurrence))
            .map(|(_, count)| count)
            .sum()
    }

    fn print(&self, elapsed: Duration) {
        let seconds = elapsed.as_secs_f64().max(0.001);
        let hours = self.virtual_ms as f64 / 3_600_000.0;
        outln!(
            "{} seeds, {} of them violated a guarantee; {} commands sent, {} faults that had an \
             effect",
            self.runs,
            self.failed,
            self.requests,
            self.faults()
        );
        outln!(
            "{seconds:.1} s, {:.2} seeds and {:.0} commands per second; {hours:.1} virtual hours, \
             {:.1} per real minute",
            self.runs as f64 / seconds,
            self.requests as f64 / seconds,
            hours * 60.0 / seconds
        );
        for (occurrence, count) in &self.occurred {
            outln!("  {count:>9}  {occurrence}");
        }
        outln!("checks:");
        for CheckCount {
            guarantee,
            description,
            cases,
        } in &self.checked
        {
            outln!("  {cases:>9}  {guarantee:<9} {description}");
        }
    }

    /// Prints the events that never occurred and the guarantees that were never checked. Returns
    /// whether the coverage is acceptable.
    fn print_missing(&self, args: &SwarmArgs, exemption: Option<String>) -> bool {
        let mut required = sometimes::required();
        if args.scenario.is_none() {
            required.extend(sometimes::OF_OTHER_SCENARIOS);
        }
        let missing: Vec<String> = required
            .into_iter()
            .filter(|one| !self.occurred.contains_key(one))
            .map(|one| one.to_string())
            .collect();
        let unchecked: Vec<&str> = self
            .checked
            .iter()
            .filter(|totals| totals.cases == 0)
            .map(|totals| totals.guarantee)
            .collect();
        let count = missing.len() + unchecked.len();
        if count == 0 {
            return true;
        }
        if let Some(exemption) = exemption {
            outln!("{exemption} all kinds of faults and guarantees: {count} of them did not occur");
            return true;
        }
        if !missing.is_empty() {
            outln!("never occurred: {}", missing.join("; "));
        }
        if !unchecked.is_empty() {
            outln!("never checked: {}", unchecked.join(", "));
        }
        outln!(
            "with this many seeds, each of these must occur at least once, so the swarm covers \
             less than it should"
        );
        false
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn seeds_that_finish_out_of_order_do_not_hide_an_unfinished_one() {
        let mut progress = Progress::default();
        for (index, before) in [(1, 0), (3, 0), (0, 2), (4, 2), (2, 5)] {
            progress.add(index);
            assert_eq!(progress.next_index, before);
        }
    }
}
