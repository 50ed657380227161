//! Simulation settings, and the thread on which a simulation runs.
//!
//! The seed determines everything random: delays, machine scheduling, jitter, incarnations and map
//! iteration order. When a scenario fails, its seed is printed, and the same seed reproduces the
//! failure.

use std::collections::BTreeMap;
use std::fmt::Write;
use std::ops::Range;
use std::panic::resume_unwind;
use std::sync::Arc;
use std::thread;
use std::time::Duration;

use headcount::Config;
use headcount_cluster::knobs::{Knob, KnobGuard};

use super::clock::VirtualTime;
use super::seeds::SEEDS_VARIABLE;
use super::server::{Server, ServerFn, ServerResult};
use super::trace::Trace;
use super::world::World;
use crate::plan::Plan;
use crate::{entropy, knobs, scenarios};

/// How many of the machines act as seed nodes.
const SEED_NODES: usize = 3;

/// How many events before a difference are shown.
const CONTEXT_EVENTS: usize = 5;

/// The usual causes of nondeterminism.
const NONDETERMINISM_HINT: &str = "the sender of the first difference did something that is not determined by the seed. Check \
     it for:\n  std::time::Instant or SystemTime (use tokio::time, Server::now, \
     Server::wall_time)\n  threads, spawn_blocking, actix Arbiters, rayon: the operating system \
     schedules them\n  sockets, files and processes of the real machine, environment variables \
     that change\n  random numbers from a source other than getrandom (rdrand, a generator in a \
     static, getrandom 0.2 with a custom backend)\n  maps or sorting by address, by pointer or by \
     actor address\n  statics and thread-locals that the first run has changed";

/// The settings of a world: its seed, its machines, and the configuration of their nodes.
///
/// # Examples
/// ```
/// use std::time::Duration;
///
/// use headcount::Presence;
/// use headcount_simulations::Simulation;
///
/// let simulation = Simulation::new(7).nodes(2).node(async |server| {
///     server.presence().owned().sadd("servers", server.name()).await?;
///     Ok(())
/// });
/// simulation.run(|world| {
///     let servers = async |presence: headcount::ClusterPresence| presence.scard("servers").await;
///     let limit = Duration::from_secs(10); // of virtual time
///     world.start_all();
///     world.until("n0 sees both", limit, |world| world.read("n0", servers) == Ok(2));
///     world.crash("n1");
///     world.until("n1 is gone", limit, |world| world.read("n0", servers) == Ok(1));
/// });
/// ```
#[derive(Debug, Clone)]
#[must_use]
pub struct Simulation {
    pub(crate) seed: u64,
    pub(crate) names: Vec<String>,
    pub(crate) config: Config,
    pub(crate) zones: BTreeMap<String, String>,
    pub(crate) tick: Duration,
    pub(crate) latency: (Duration, Duration),
    pub(crate) server_fn: Option<ServerFn>,
    pub(crate) keeps_trace: bool,
    /// Whether to start all machines before the scenario begins.
    auto_start: bool,
    knobs: Vec<(Knob, usize)>,
    /// Whether a plan's partitions and TCP filters reject packets instead of dropping them.
    pub(crate) firewalls_reject: bool,
}

impl Simulation {
    /// Creates a simulation with this seed and three machines: `n0`, `n1` and `n2`.
    pub fn new(seed: u64) -> Self {
        Self::of(["n0", "n1", "n2"]).seed(seed)
    }

    /// Creates a simulation with these machine names. Each machine can run one node, which has the
    /// same name. The first three are the seed nodes. Use at most about 20 machines, because every
    /// machine runs in every tick.
    ///
    /// # Panics
    /// If `names` is empty or contains a duplicate.
    #[track_caller]
    pub fn of(names: impl IntoIterator<Item = impl Into<String>>) -> Self {
        let ms = Duration::from_millis;
        let simulation = Self {
            seed: 0,
            names: Vec::new(),
            config: Config::default(),
            zones: BTreeMap::new(),
            tick: ms(5),
            latency: (ms(1), ms(20)),
            server_fn: None,
            keeps_trace: true,
            auto_start: false,
            knobs: Vec::new(),
            firewalls_reject: false,
        };
        simulation.named(names)
    }

    /// Creates the simulation for a plan. Its nodes are named `n0`, `n1` and so on, and are started
    /// automatically. Only the hash of the trace is kept.
    ///
    /// # Panics
    /// If the plan has no nodes, or its minimum latency exceeds its maximum. [`Plan::check`]
    /// detects both in advance.
    #[track_caller]
    pub fn of_plan(plan: &Plan) -> Self {
        let mut simulation = Self::new(plan.seed).nodes(plan.nodes);
        let seeds = std::mem::take(&mut simulation.config.seeds);
        simulation.config = plan.settings.config();
        simulation.config.seeds = seeds;
        simulation.keeps_trace = false;
        simulation.auto_start = true;
        simulation.knobs = knobs::for_plan(plan);
        simulation.firewalls_reject = scenarios::firewalls_reject(plan);
        let (min, max) = plan.settings.latency_ms;
        let ms = |ms: u32| Duration::from_millis(u64::from(ms));
        simulation.latency(ms(min)..ms(max))
    }

    /// Sets the random seed. Default 0.
    pub fn seed(mut self, seed: u64) -> Self {
        self.seed = seed;
        self
    }

    /// Sets the number of machines, which are named `n0`, `n1` and so on.
    ///
    /// # Panics
    /// When `count` is 0.
    #[track_caller]
    pub fn nodes(self, count: usize) -> Self {
        self.named((0..count).map(|index| format!("n{index}")))
    }

    #[track_caller]
    fn named(mut self, names: impl IntoIterator<Item = impl Into<String>>) -> Self {
        if self.config.seeds != self.default_seeds() {
            eprintln!(
                "headcount: warning: `Simulation::nodes` has discarded these earlier settings: \
                 seeds. Call it before `configure`"
            );
        }
        self.names = names.into_iter().map(Into::into).collect();
        assert!(!self.names.is_empty(), "a world needs at least one machine");
        let duplicate =
            (1..self.names.len()).find(|index| self.names[..*index].contains(&self.names[*index]));
        if let Some(index) = duplicate {
            panic!("duplicate machine name {:?}", self.names[index]);
        }
        self.config.seeds = self.default_seeds();
        self
    }

    fn default_seeds(&self) -> Vec<String> {
        let seed_node = |index| format!("{}:{}", super::machine::ip(index), super::machine::PORT);
        (0..self.names.len().min(SEED_NODES))
            .map(seed_node)
            .collect()
    }

    /// Changes the configuration of all nodes. Names and addresses come from the machines, so
    /// changing them has no effect.
    pub fn configure(mut self, change: impl FnOnce(&mut Config)) -> Self {
        change(&mut self.config);
        self
    }

    /// Sets the `zone` of one machine's node. By default, each machine is a zone of its own.
    ///
    /// # Panics
    /// If there is no such machine.
    #[track_caller]
    pub fn zone(mut self, name: &str, zone: impl Into<String>) -> Self {
        let is_known = self.names.iter().any(|known| known == name);
        assert!(is_known, "there is no machine {name:?}; call `nodes` first");
        self.zones.insert(name.to_owned(), zone.into());
        self
    }

    /// Sets the virtual duration of one step, at least 1 ms. Longer steps run faster but are
    /// coarser, because two machines exchange at most one request and its reply in a step. Default
    /// 5 ms.
    ///
    /// # Panics
    /// When `tick` is less than 1 ms.
    #[track_caller]
    pub fn tick(mut self, tick: Duration) -> Self {
        assert!(
            tick >= Duration::from_millis(1),
            "a tick must be at least 1 ms, not {tick:?}"
        );
        self.tick = tick;
        self
    }

    /// Sets the minimum and maximum message latency. Default 1 to 20 ms.
    ///
    /// # Panics
    /// If the minimum exceeds the maximum.
    #[track_caller]
    pub fn latency(mut self, bounds: Range<Duration>) -> Self {
        self.latency = latency_bounds(&bounds);
        self
    }

    /// Runs your own game server on each node, each time the node starts. If it returns `Ok`, its
    /// node keeps running. If it returns an error or panics, the simulation fails.
    pub fn node<F>(mut self, server: impl Fn(Server) -> F + Send + Sync + 'static) -> Self
    where
        F: Future<Output = ServerResult> + 'static,
    {
        self.server_fn = Some(ServerFn::new(server));
        self
    }

    /// Runs the scenario `scenario` on a dedicated thread, and returns its result.
    ///
    /// # Panics
    /// If the scenario, a node or a server panics. The seed and the virtual time are printed.
    pub fn run<T: Send>(self, scenario: impl FnOnce(&mut World) -> T + Send) -> T {
        require_tokio_unstable();
        let seed = self.seed;
        let time = Arc::new(VirtualTime::default());
        let world_time = Arc::clone(&time);
        let result = thread::scope(|scope| {
            let handle = thread::Builder::new()
                .name(format!("world-{seed}"))
                .spawn_scoped(scope, move || {
                    entropy::seed_thread(seed);
                    let _knobs = KnobGuard::set(&self.knobs);
                    let auto_start = self.auto_start;
                    let mut world = World::new(self, world_time);
                    if auto_start {
                        world.boot_all();
                    }
                    scenario(&mut world)
                });
            handle.expect("cannot spawn the simulation's thread").join()
        });
        result.unwrap_or_else(|panic| {
            eprintln!(
                "\nthe simulation with seed {seed} failed at {:.3} s of virtual time. The same \
                 seed always fails in the same way: reproduce it with Simulation::new({seed}), or \
                 with {SEEDS_VARIABLE}={seed} if the test takes its seeds from `seeds`",
                time.now().as_secs_f64()
            );
            resume_unwind(panic)
        })
    }

    /// Runs the scenario `scenario` twice to check that it is deterministic, and returns the result
    /// of the first run.
    ///
    /// Both runs must deliver the same messages at the same times. They differ if code on a node or
    /// in the scenario depends on anything but the seed and virtual time: real clocks, threads,
    /// files or sockets, the order of memory addresses, or statics that outlive a run. A difference
    /// is detected as soon as it affects network traffic.
    ///
    /// # Panics
    /// If the scenario panics or the two runs differ. The message shows the first difference, the
    /// events before it and the usual causes.
    pub fn run_twice<T: Send>(mut self, scenario: impl Fn(&mut World) -> T + Send + Sync) -> T {
        self.keeps_trace = true;
        let seed = self.seed;
        let once = |simulation: Self| simulation.run(|world| (scenario(world), world.trace()));
        let (result, first) = once(self.clone());
        let (_, second) = once(self);
        if let Some(message) = describe_difference(&first, &second) {
            panic!("two runs of seed {seed} differ.\n{message}\n{NONDETERMINISM_HINT}");
        }
        result
    }
}

/// Returns the minimum and maximum latency.
///
/// # Panics
/// If the minimum exceeds the maximum.
#[track_caller]
pub(super) fn latency_bounds(bounds: &Range<Duration>) -> (Duration, Duration) {
    let (min, max) = (bounds.start, bounds.end);
    assert!(
        min <= max,
        "the minimum latency {min:?} exceeds the maximum {max:?}"
    );
    (min, max)
}

/// Panics without `tokio_unstable`, which is needed to seed tokio's own random choices.
fn require_tokio_unstable() {
    #[cfg(not(tokio_unstable))]
    panic!(
        "simulations need `rustflags = [\"--cfg\", \"tokio_unstable\"]` under [build] in \
         .cargo/config.toml"
    );
}

/// Describes the first difference between two traces.
fn describe_difference(first: &Trace, second: &Trace) -> Option<String> {
    let (index, mine, theirs) = first.first_difference(second)?;
    let mut message = format!("After {index} identical events, ending with");
    for event in &first.events()[index.saturating_sub(CONTEXT_EVENTS)..index] {
        let _ = write!(message, "\n    {event}");
    }
    for (run, event) in [("first", mine), ("second", theirs)] {
        let event = event.map_or_else(|| "no further event".to_owned(), |event| event.to_string());
        let _ = write!(message, "\n  the {run} run has\n    {event}");
    }
    Some(message)
}
