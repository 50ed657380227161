//! Exploration: runs your server and clients under random faults, checks your properties, and
//! shrinks a failure.
//!
//! - `phases`: one run; `operator`: faults and operations of servers; `outages`: faults of other
//!   machines; `progress`: the output of a long search

pub(super) mod operator;
mod outages;
pub(super) mod phases;
mod progress;

use std::io::Write as _;
use std::ops::Range;
use std::sync::Once;
use std::time::Duration;
use std::{env, fmt, io, thread};

use headcount_cluster::platform::text;
use parking_lot::Mutex;

use self::progress::Progress;
use crate::shared::generator::FaultType;
use crate::shared::generator::fault_types::{
    FIRST_FAULT_MS, Machines, fault_plan, long_outage_plan,
};
use crate::shared::plan::FaultPlan;
use crate::shared::shrinking::{Timed as _, shrink_steps};
use crate::simulator::full::context::Coverage;
use crate::simulator::full::diagnostics::determinism;
use crate::simulator::full::diagnostics::failure::{
    self, DEBUG_VARIABLE, FailedRun, PLAN_VARIABLE,
};
use crate::simulator::full::machine::NO_NODE_STARTED;
use crate::simulator::full::simulation::PanicPolicy;
use crate::simulator::full::{Simulation, Trace, World, seeds};

/// The shortest fault phase in which every seed has a fault.
const MIN_DURATION: Duration = Duration::from_secs(10);

/// How many runs are spent on shrinking a failure.
const SHRINK_RUNS: usize = 60;

/// With [`Simulation::main`], one in this many seeds has a long outage.
const SEEDS_PER_LONG_OUTAGE: u64 = 4;

const SLOW_CALLS_NOTE: &str = "\n\nThe failure needs slow calls. On Redis every call waits, and in a \
    cluster another thread or server can act between two calls. Look for two calls that must not be \
    interrupted, or that are in the wrong order.";

const FAILED_CALLS_NOTE: &str = "\n\nThe failure needs calls that fail, as they do while Redis is \
    unreachable. Look for an error that ends a task or is ignored, and for a retry of a call that has \
    taken effect.";

/// A name, and a function that panics if the property is violated.
type Property = (String, Box<dyn Fn(&mut World) + Send + Sync>);

/// A search for bugs in a simulation's server, from [`Simulation::explore`].
///
/// Each seed has these phases:
///
/// 1. Any services start, then the servers, and when they are ready, the clients.
/// 2. Faults occur from 6 s of virtual time until the end of the [`duration`](Self::duration).
/// 3. All faults end, and stopped servers start again. All must be ready within three minutes.
/// 4. [`Client::is_running`](crate::Client::is_running) becomes false. Each client must return
///    within three minutes.
/// 5. A few seconds later, the [`at_end`](Self::at_end) properties are checked.
///
/// An error or a panic in a server, a client, a service, a hosted actor or a handler fails the seed
/// too. The exploration also fails if none of its clients ever reaches a server.
///
/// # Examples
/// ```
/// use std::time::Duration;
///
/// use headcount::Presence;
/// use headcount_simulations::{FaultType, Simulation, reached};
///
/// let simulation = Simulation::new(0).node(async |server| {
///     server.node().ready().await?;
///     server.presence().owned().sadd("servers", server.name()).await?;
///     if server.start() > 1 {
///         reached("a restart");
///     }
///     Ok(())
/// });
/// simulation
///     .explore()
///     .faults([FaultType::Crashes, FaultType::RollingDeploys])
///     .duration(Duration::from_secs(15))
///     .sometimes("a restart")
///     .at_end("all servers are listed", |world| {
///         assert_eq!(world.read("n0", async |it| it.scard("servers").await), Ok(3));
///     })
///     .run(0..2);
/// ```
#[must_use]
pub struct Exploration {
    simulation: Simulation,
    types: Vec<FaultType>,
    duration: Duration,
    has_long_outages: bool,
    always: Vec<Property>,
    at_end: Vec<Property>,
    sometimes: Vec<String>,
}

/// What a run keeps besides its faults and log lines. That takes time, and does not change the run.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Keep {
    Log,
    Trace,
    Calls,
}

/// Why an exploration has failed. It displays as the whole report.
#[non_exhaustive]
pub struct Failure {
    /// The shrunk plan, unless the failure is not that of one run.
    pub plan: Option<FaultPlan>,
    report: String,
}

impl Simulation {
    /// Begins an exploration of these servers and clients. Its seeds replace the simulation's.
    pub fn explore(mut self) -> Exploration {
        if self.panic_policy == PanicPolicy::Report {
            self.panic_policy = PanicPolicy::Fail;
        }
        self.is_quiet = true;
        if self.server_fn.is_none() {
            self = self.node(async |_| Ok(()));
        }
        let has_disks = self.config.data_dir.is_some();
        let types = FaultType::DEFAULTS
            .iter()
            .filter(|it| has_disks || !it.needs_disks());
        let mut types: Vec<FaultType> = types.copied().collect();
        if self.player_networks == Some(true) && !self.clients.is_empty() {
            types.extend(FaultType::CLIENT_FAULTS);
        }
        if !self.services.is_empty() {
            types.extend(FaultType::SERVICE_FAULTS);
        }
        if self.is_main {
            types.extend(FaultType::CALL_FAULTS);
        }
        self.records_calls = false;
        Exploration {
            has_long_outages: self.is_main && self.names.len() > 1,
            simulation: self,
            types,
            duration: Duration::from_secs(40),
            always: Vec::new(),
            at_end: Vec::new(),
            sometimes: Vec::new(),
        }
    }
}

impl Exploration {
    /// Uses only these types of fault. By default, all are used that the settings allow, except
    /// [`FaultType::FullDisks`], [`FaultType::FailedCalls`] and the
    /// [gray failures](FaultType::GRAY_FAILURES). The [faults at calls](FaultType::CALL_FAULTS) are a default only with [`Simulation::main`].
    ///
    /// # Panics
    /// If a type needs `data_dir` or a kind of machine that the simulation does not have.
    #[track_caller]
    pub fn faults(mut self, types: impl IntoIterator<Item = FaultType>) -> Self {
        self.has_long_outages = false;
        self.types.clear();
        self.with(types)
    }

    /// Adds these types of fault to those in use.
    ///
    /// # Panics
    /// If a type needs `data_dir` or a kind of machine that the simulation does not have.
    #[track_caller]
    pub fn with(mut self, types: impl IntoIterator<Item = FaultType>) -> Self {
        self.types.extend(types);
        for it in &self.types {
            let has_disks = self.simulation.config.data_dir.is_some();
            assert!(
                has_disks || !it.needs_disks(),
                "{it:?} needs disks; set `data_dir` with `configure`"
            );
            assert!(
                !self.simulation.clients.is_empty() || !FaultType::CLIENT_FAULTS.contains(it),
                "{it:?} needs clients; add them with `clients`"
            );
            assert!(
                !self.simulation.services.is_empty() || !FaultType::SERVICE_FAULTS.contains(it),
                "{it:?} needs a service; add one with `service`"
            );
        }
        self
    }

    /// Leaves out these types of fault.
    pub fn without(mut self, types: impl IntoIterator<Item = FaultType>) -> Self {
        for excluded in types {
            self.types.retain(|it| *it != excluded);
        }
        self
    }

    /// Sets the virtual time at which the faults end. Default 40 s, and 70 s for the long outages of
    /// [`Simulation::main`], which this method turns off.
    ///
    /// # Panics
    /// If it is less than 10 s or more than a day.
    #[track_caller]
    pub fn duration(mut self, duration: Duration) -> Self {
        let is_allowed = (MIN_DURATION..=Duration::from_hours(24)).contains(&duration);
        assert!(
            is_allowed,
            "the duration must be between {MIN_DURATION:?} and a day, not {duration:?}"
        );
        self.duration = duration;
        self.has_long_outages = false;
        self
    }

    /// Adds a property that must hold after every tick, once the clients have started. `check`
    /// asserts it.
    pub fn always(
        mut self,
        name: impl Into<String>,
        check: impl Fn(&World) + Send + Sync + 'static,
    ) -> Self {
        self.always
            .push((name.into(), Box::new(move |world| check(world))));
        self
    }

    /// Adds a property that must hold once the cluster has healed and the clients have returned.
    /// `check` asserts it, and may advance time. Deploys replace machines, so take their names from
    /// [`World::running`].
    pub fn at_end(
        mut self,
        name: impl Into<String>,
        check: impl Fn(&mut World) + Send + Sync + 'static,
    ) -> Self {
        self.at_end.push((name.into(), Box::new(check)));
        self
    }

    /// Requires that [`reached`](crate::reached) is called with this text in at least one seed, so
    /// that a test that exercises nothing fails.
    pub fn sometimes(mut self, situation: impl Into<String>) -> Self {
        self.sometimes.push(situation.into());
        self
    }

    /// Runs the seeds on all cores, and checks that the first is deterministic.
    /// `HEADCOUNT_SIMULATION_SEEDS` replaces the seeds, and `HEADCOUNT_SIMULATION_PLAN` names the file
    /// of a plan to run instead.
    ///
    /// # Panics
    /// With the report of the lowest seed that fails, after its plan has been shrunk.
    #[track_caller]
    pub fn run(&self, seeds: Range<u64>) {
        if let Err(failure) = self.try_run(seeds) {
            panic!("{failure}");
        }
    }

    /// Like [`run`](Self::run), but returns the failure.
    pub fn try_run(&self, default_seeds: Range<u64>) -> Result<(), Failure> {
        self.try_seeds(default_seeds, Duration::MAX)
    }

    /// Like [`run`](Self::run), but begins with seed 0, and starts further seeds until this much real
    /// time has passed. Seed 0 always runs. The environment variables of `run` replace the time limit.
    ///
    /// # Panics
    /// As `run` does.
    #[track_caller]
    pub fn run_for(&self, real_time: Duration) {
        if let Err(failure) = self.try_run_for(real_time) {
            panic!("{failure}");
        }
    }

    /// Like [`run_for`](Self::run_for), but returns the failure.
    pub fn try_run_for(&self, real_time: Duration) -> Result<(), Failure> {
        let time_limit = seeds::from_env().map_or(real_time, |_| Duration::MAX);
        self.try_seeds(0..u64::MAX, time_limit)
    }

    fn try_seeds(&self, default_seeds: Range<u64>, time_limit: Duration) -> Result<(), Failure> {
        self.simulation.check()?;
        if let Some(path) = env::var_os(PLAN_VARIABLE) {
            let unreadable = |error| {
                format!(
                    "{PLAN_VARIABLE} is {}, which cannot be read: {error}",
                    path.display()
                )
            };
            // The test harness hides the `eprintln!` of a test that passes.
            let _ = writeln!(
                io::stderr(),
                "\nWARNING: {PLAN_VARIABLE} is set, so only that plan runs. Unset it to explore."
            );
            return self.try_replay(&text::read(&path).map_err(unreadable)?);
        }
        let seeds = seeds(default_seeds);
        if seeds.is_empty() {
            return Err(
                format!("the range of seeds {seeds:?} is empty: its end is exclusive").into(),
            );
        }
        let first = self.plan(seeds.start);
        if determinism::is_second_process() {
            // If the run fails only here, the first process reports that the traces differ.
            determinism::print_trace_and_exit(first.seed, &self.trace(&first).unwrap_or_default());
        }
        self.hint_at_player_networks();
        let progress = Progress::start();
        let (passed, coverage, trace) = self
            .search(seeds, time_limit, &progress)
            .map_err(|run| self.shrink(*run, &progress))?;
        let is_replay = failure::is_replay();
        self.check_coverage(&coverage, is_replay, &first)?;
        if !is_replay {
            self.check_without_supervisor(&first)?;
            let repeated = self.trace(&first).map_err(|run| {
                Failure::unrepeatable(*run, first.clone(), "but only in its second run")
            })?;
            determinism::check(first.seed, &trace, &repeated)
                .map_err(|message| self.report_with_timeline(&first, &message))?;
        }
        if time_limit == Duration::MAX {
            eprintln!("the seeds {passed:?} have passed");
        } else {
            // The number depends on the machine, so the test harness must not hide it.
            let _ = writeln!(
                io::stderr(),
                "the seeds {passed:?} have passed in {time_limit:?}"
            );
        }
        Ok(())
    }

    /// Runs one saved plan, as a regression test: `replay(include_str!("double-sale.json"))`.
    ///
    /// # Panics
    /// If the plan is not valid, the run fails, or it reaches none of the situations that
    /// [`sometimes`](Self::sometimes) has named.
    #[track_caller]
    pub fn replay(&self, json: &str) {
        if let Err(failure) = self.try_replay(json) {
            panic!("{failure}");
        }
    }

    /// Like [`replay`](Self::replay), but returns the failure.
    pub fn try_replay(&self, json: &str) -> Result<(), Failure> {
        self.simulation.check()?;
        if !json.contains('{') {
            return Err(format!("`{json:.100}` is not a plan: pass the contents of its file, as in `replay(include_str!(..))`").into());
        }
        let plan = FaultPlan::from_json(json)?;
        let coverage = self
            .play(&plan, Keep::Calls, |world| world.context.coverage.take())
            .map_err(|run| Failure::new(&run, plan.clone(), "with a saved plan"))?;
        self.check_coverage(&coverage, true, &plan)
    }

    fn hint_at_player_networks(&self) {
        static ONCE: Once = Once::new();
        if self.simulation.player_networks.is_none() && !self.simulation.clients.is_empty() {
            ONCE.call_once(|| {
                // The test harness hides the `eprintln!` of a test that passes.
                let _ = writeln!(
                    io::stderr(),
                    "\nhint: the clients have a perfect network, which hides bugs in netcode. Call \
                     `player_networks(true)` before `explore()`, or pass `false` to silence this."
                );
            });
        }
    }

    /// A supervisor would hide that a server keeps exiting for no reason.
    fn check_without_supervisor(&self, plan: &FaultPlan) -> Result<(), Failure> {
        let (mut simulation, mut plan) = (self.simulation.clone().seed(plan.seed), plan.clone());
        if simulation.restart_delay.take().is_none() {
            return Ok(());
        }
        plan.steps.clear();
        let outcome = simulation.execute(|world| phases::play(self, &plan, world));
        outcome.map_err(|(run, _)| {
            let remark = "without any fault, in a run without `restart_on_error`";
            let (seed, at, timeline) = (run.seed, run.at.as_secs_f64(), run.timeline_text());
            format!(
                "seed {seed} fails at {at:.3} s, {remark}:\n{}\n\n{timeline}",
                run.message
            )
            .into()
        })
    }

    /// Fails if the runs may have checked nothing. A replay is one run, so one situation is enough.
    fn check_coverage(
        &self,
        coverage: &Coverage,
        is_replay: bool,
        example: &FaultPlan,
    ) -> Result<(), Failure> {
        let Coverage {
            situations,
            has_traffic,
            used_services,
            has_started_node,
        } = coverage;
        let mut services = self.simulation.services.iter().enumerate();
        let unused_service = services.find(|(position, _)| !used_services.contains(position));
        let (reached, missing): (Vec<_>, Vec<_>) = self
            .sometimes
            .iter()
            .partition(|it| situations.contains(*it));
        let message = if self.simulation.is_main && !has_started_node {
            NO_NODE_STARTED.to_owned()
        } else if !has_traffic && !self.simulation.clients.is_empty() {
            "no client has reached a server, so the test checks nothing. Both must use \
             `headcount_simulations::net`, with the same port."
                .to_owned()
        } else if let Some((_, (name, _))) = unused_service.filter(|_| !is_replay) {
            format!(
                "nothing has reached the service {name}, so the test may check nothing. Connect to \
                 \"{name}:PORT\" with `headcount_simulations::net`."
            )
        } else if let Some(missing) = missing.first()
            && (!is_replay || reached.is_empty())
        {
            format!(
                "no run has called `reached({missing:?})`, so the test may check nothing. Correct the \
                 clients, or add seeds or faults. The situations that were reached: {situations:?}"
            )
        } else {
            return Ok(());
        };
        Err(self.report_with_timeline(example, &message))
    }

    /// Returns the faults of a seed, to inspect them, or to change and [`replay`](Self::replay) them.
    pub fn plan(&self, seed: u64) -> FaultPlan {
        let machines = Machines {
            nodes: self.simulation.names.len(),
            clients: self.simulation.clients.len(),
            services: self.simulation.services.len(),
        };
        if self.has_long_outages
            && self.types.contains(&FaultType::Partitions)
            && seed % SEEDS_PER_LONG_OUTAGE == SEEDS_PER_LONG_OUTAGE - 1
        {
            return long_outage_plan(seed, machines, &self.types);
        }
        let (min, max) = self.simulation.latency;
        let latency_ms = (min.as_millis() as u32, max.as_millis() as u32);
        fault_plan(seed, machines, self.duration, latency_ms, &self.types)
    }

    fn play<T: Send>(
        &self,
        plan: &FaultPlan,
        keep: Keep,
        finish: impl FnOnce(&mut World) -> T + Send,
    ) -> Result<T, Box<FailedRun>> {
        let mut simulation = self.simulation.clone().seed(plan.seed);
        simulation.keeps_trace = keep == Keep::Trace;
        simulation.records_calls = keep == Keep::Calls;
        let outcome = simulation.execute(|world| {
            phases::play(self, plan, world);
            finish(world)
        });
        outcome.map_err(|(run, _)| run)
    }

    fn trace(&self, plan: &FaultPlan) -> Result<Trace, Box<FailedRun>> {
        self.play(plan, Keep::Trace, |world| world.trace())
    }

    /// Returns the seeds that have run, their coverage and the trace of the first, or the failure of
    /// the lowest.
    fn search(
        &self,
        seeds: Range<u64>,
        time_limit: Duration,
        progress: &Progress,
    ) -> Result<(Range<u64>, Coverage, Trace), Box<FailedRun>> {
        let first = seeds.start;
        let goal = match time_limit {
            Duration::MAX => format!("of {seeds:?}"),
            limit => format!("of as many as fit into {limit:?}"),
        };
        let remaining = Mutex::new(seeds);
        let coverage = Mutex::new(Coverage::default());
        let trace = Mutex::new(Trace::default());
        let failures = Mutex::new(Vec::new());
        let next_seed = || {
            let mut remaining = remaining.lock();
            let has_time = remaining.start == first || progress.elapsed() < time_limit;
            (has_time && failures.lock().is_empty()).then(|| remaining.next())?
        };
        let work = || {
            while let Some(seed) = next_seed() {
                progress.report(&format!("exploring seed {seed} {goal}"));
                let keep = if seed == first {
                    Keep::Trace
                } else {
                    Keep::Log
                };
                let outcome = self.play(&self.plan(seed), keep, |world| {
                    coverage.lock().merge(world.context.coverage.take());
                    if seed == first {
                        *trace.lock() = world.trace();
                    }
                });
                failures.lock().extend(outcome.err());
            }
        };
        thread::scope(|scope| {
            for _ in 0..thread::available_parallelism().map_or(1, usize::from) {
                scope.spawn(work);
            }
        });
        let lowest = failures.into_inner().into_iter().min_by_key(|run| run.seed);
        let passed = first..remaining.into_inner().start;
        lowest.map_or(Ok((passed, coverage.into_inner(), trace.into_inner())), Err)
    }

    fn shrink(&self, mut run: FailedRun, progress: &Progress) -> Failure {
        let original = self.plan(run.seed);
        if run.cause == failure::HANG {
            return Failure::new(
                &run,
                original,
                "and is not shrunk, because each run would hang",
            );
        }
        let mut plan = original.clone();
        // Later steps cannot have caused it.
        plan.steps
            .retain(|(at_ms, _)| Duration::from_millis(*at_ms) <= run.at);
        let mut still_fails = |candidate: &FaultPlan| {
            let (seed, faults) = (candidate.seed, candidate.steps.len());
            progress.report(&format!(
                "seed {seed} fails; trying it with {faults} faults"
            ));
            let outcome = (candidate.storm_ms > FIRST_FAULT_MS)
                .then(|| self.play(candidate, Keep::Log, |_| ()));
            let same = outcome
                .and_then(Result::err)
                .filter(|it| it.cause == run.cause);
            same.map(|it| run = *it).is_some()
        };
        if !still_fails(&plan) {
            return Failure::unrepeatable(run, original, "but not in a second run");
        }
        for call_fault in FaultType::CALL_FAULTS
            .iter()
            .chain(&[FaultType::FailedCalls])
        {
            let mut steps = plan.steps.clone();
            steps.retain(|(_, it)| it.call_fault() != Some(*call_fault));
            let candidate = plan.with(plan.storm_ms, steps);
            if candidate.steps.len() < plan.steps.len() && still_fails(&candidate) {
                plan = candidate;
            }
        }
        let plan = shrink_steps(plan, SHRINK_RUNS, &mut still_fails);
        let remark = format!(
            "with {} of its {} faults",
            plan.steps.len(),
            original.steps.len()
        );
        let replayed = self.play(&plan, Keep::Calls, |_| ()).err();
        if let Some(mut run) = replayed.filter(|it| (&it.cause, it.at) == (&run.cause, run.at)) {
            for (needed, note) in [
                (FaultType::SlowCalls, SLOW_CALLS_NOTE),
                (FaultType::FailedCalls, FAILED_CALLS_NOTE),
            ] {
                if (plan.steps.iter()).any(|(_, it)| it.call_fault() == Some(needed)) {
                    run.message.push_str(note);
                }
            }
            Failure::new(&run, plan, &remark)
        } else {
            let remark = format!("{remark}, but that plan does not fail again in the same way");
            Failure::unrepeatable(run, plan, &remark)
        }
    }

    /// Reports a failure of the whole exploration with the timeline of one run.
    fn report_with_timeline(&self, plan: &FaultPlan, message: &str) -> Failure {
        let outcome = self.play(plan, Keep::Calls, |world| {
            world.take_failed_run(String::new(), message.to_owned())
        });
        let run = outcome.unwrap_or_else(|run| *run);
        format!(
            "{}\n\nseed {} has this {}\n\n{}",
            run.timeline.with_names(message),
            plan.seed,
            run.timeline_text(),
            run.save_page("")
        )
        .into()
    }
}

impl Failure {
    fn unrepeatable(mut run: FailedRun, plan: FaultPlan, remark: &str) -> Self {
        run.message
            .push_str("\n\nA replay may pass. Check your code for:");
        run.message.push_str(determinism::USUAL_CAUSES);
        let remark = format!("{remark}, so something depends on more than the seed");
        Self::new(&run, plan, &remark)
    }

    fn new(run: &FailedRun, plan: FaultPlan, remark: &str) -> Self {
        let command = match failure::save(plan.seed, "json", &plan.to_json()) {
            Ok(path) => failure::replay_command(PLAN_VARIABLE, &path.to_string_lossy()),
            Err(_) => failure::replay_command(seeds::SEEDS_VARIABLE, &plan.seed.to_string()),
        };
        let report = format!(
            "seed {} fails at {:.3} s, {remark}:\n{}\n\n{}\n\nreplay: {command}\n\
             (for DEBUG lines, also set {DEBUG_VARIABLE} to your crate's name)\n{}",
            run.seed,
            run.at.as_secs_f64(),
            run.message,
            run.timeline_text(),
            run.save_page(&command)
        );
        Self {
            plan: Some(plan),
            report,
        }
    }
}

#[doc(hidden)]
impl From<String> for Failure {
    fn from(report: String) -> Self {
        Self { plan: None, report }
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.report)
    }
}

/// The same as `Display`, so that `unwrap` and `?` print a readable report.
impl fmt::Debug for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.report)
    }
}

impl std::error::Error for Failure {}

impl fmt::Debug for Exploration {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Exploration")
            .field("simulation", &self.simulation)
            .field("types", &self.types)
            .finish_non_exhaustive()
    }
}
