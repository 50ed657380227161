//! Simulation settings, and the thread on which a simulation runs.
//!
//! The seed determines everything random: delays, machine scheduling, jitter, incarnations and map
//! iteration order. When a scenario fails, its seed is printed, and the same seed reproduces the
//! failure.

use std::any::Any;
use std::collections::{BTreeMap, BTreeSet};
use std::io::Write as _;
use std::ops::Range;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::sync::Arc;
use std::thread;
use std::time::Duration;

use futures::FutureExt as _;
use headcount::Config;
use headcount_cluster::primitives::knobs::{Knob, KnobGuard};

use super::client::Client;
use super::context::Context;
use super::diagnostics::failure::{FailedRun, replay_command};
use super::diagnostics::timeline::EntryKind;
use super::diagnostics::{determinism, log_capture};
use super::hooks;
use super::machine::node_address;
use super::machine::watchdog::Watchdog;
use super::network::seed_name::SeedName;
use super::seeds::{self, SEEDS_VARIABLE};
use super::server::{MainResult, Program, Server, ServerResult};
use super::service::Service;
use super::world::World;
use crate::shared::plan::Plan;
use crate::shared::plan::SEED_NODES;
use crate::shared::{bandwidth, entropy, knobs};
use crate::simulator::isolation;

/// The most clients. Every machine runs in every tick, and has a route to every other.
const MAX_CLIENTS: usize = 500;

/// What happens when a hosted actor, a request handler or a rule panics, which a node survives.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum PanicPolicy {
    Report,
    Fail,
    Expect,
}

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
#[allow(clippy::struct_excessive_bools)] // they are independent
pub struct Simulation {
    pub(crate) seed: u64,
    /// See [`Self::shifted_seed`].
    offset: u64,
    pub(crate) names: Vec<String>,
    pub(crate) config: Config,
    pub(crate) zones: BTreeMap<String, String>,
    /// In bytes per second, by the name of the machine.
    pub(crate) bandwidths: BTreeMap<String, u64>,
    /// Whether a configuration that replaced the default one has named machines as seeds.
    has_own_seeds: bool,
    /// If set, it replaces the seeds of the configuration.
    pub(crate) seed_name: Option<SeedName>,
    pub(crate) tick: Duration,
    pub(crate) latency: (Duration, Duration),
    pub(crate) server_fn: Option<Program<Server>>,
    /// Whether that is a whole program, which starts its node and whose return ends its process.
    pub(crate) is_main: bool,
    pub(crate) clients: Vec<Program<Client>>,
    pub(crate) services: Vec<(String, Program<Service>)>,
    /// After how long a server that has returned an error is restarted, if at all.
    pub(crate) restart_delay: Option<Duration>,
    /// `None` if the test has not chosen.
    pub(crate) player_networks: Option<bool>,
    pub(crate) panic_policy: PanicPolicy,
    pub(crate) expects_start_errors: bool,
    pub(crate) shutdown_timeout: Duration,
    pub(crate) hang_timeout: Duration,
    /// Whether panics and log lines go only to the timeline.
    pub(crate) is_quiet: bool,
    pub(crate) keeps_trace: bool,
    pub(crate) records_calls: bool,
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
    /// same name. The first three are the seed nodes, but a node does not wait for one that has never
    /// started. Use at most about 20 machines, because every machine runs in every tick.
    ///
    /// # Panics
    /// If `names` is empty or contains a duplicate.
    #[track_caller]
    pub fn of(names: impl IntoIterator<Item = impl Into<String>>) -> Self {
        let ms = Duration::from_millis;
        let simulation = Self {
            seed: 0,
            offset: seeds::offset(),
            names: Vec::new(),
            config: Config::default(),
            zones: BTreeMap::new(),
            bandwidths: BTreeMap::new(),
            has_own_seeds: false,
            seed_name: None,
            tick: ms(5),
            latency: (ms(1), ms(20)),
            server_fn: None,
            is_main: false,
            clients: Vec::new(),
            services: Vec::new(),
            restart_delay: None,
            player_networks: None,
            panic_policy: PanicPolicy::Report,
            expects_start_errors: false,
            shutdown_timeout: Duration::from_secs(30),
            hang_timeout: Duration::from_mins(1),
            is_quiet: false,
            keeps_trace: true,
            records_calls: true,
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
        // A swarm gets new draws from new seeds, and a regression seed must keep its own.
        simulation.offset = 0;
        simulation.keeps_trace = false;
        simulation.auto_start = true;
        simulation.knobs = knobs::for_plan(plan);
        simulation.firewalls_reject = knobs::firewalls_reject(plan);
        if let Some((node, bytes_per_second)) = bandwidth::of_plan(plan) {
            simulation = simulation.bandwidth(&format!("n{node}"), bytes_per_second);
        }
        let (min, max) = plan.settings.latency_ms;
        let ms = |ms: u32| Duration::from_millis(u64::from(ms));
        simulation.latency(ms(min)..ms(max))
    }

    /// Sets the random seed. Default 0.
    pub fn seed(mut self, seed: u64) -> Self {
        self.seed = seed;
        self
    }

    /// The source of the world's random draws. Reports show the seed that the test has chosen.
    pub(crate) fn shifted_seed(&self) -> u64 {
        self.seed.wrapping_add(self.offset)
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
        (0..self.names.len().min(SEED_NODES))
            .map(node_address)
            .collect()
    }

    /// Whether the seeds are the first machines, and the test has not chosen that itself.
    pub(super) fn has_default_seeds(&self) -> bool {
        let is_chosen = self.has_own_seeds || self.seed_name.is_some();
        !is_chosen && self.config.seeds == self.default_seeds()
    }

    /// Changes the configuration of all nodes, or replaces it with that of your real server. Names,
    /// addresses and seed nodes come from the machines. [`World::configure`] changes one node.
    pub fn configure(mut self, change: impl FnOnce(&mut Config)) -> Self {
        // A configuration that was replaced as a whole has lost this name. Only one that was edited can
        // mean to have no seeds, or only some of the machines.
        self.config.name = Some(String::new());
        change(&mut self.config);
        let is_replaced = self.config.name.take().is_none_or(|it| !it.is_empty());
        let seeds = &self.config.seeds;
        let has_machine = (0..self.names.len()).any(|it| seeds.contains(&node_address(it)));
        self.has_own_seeds |= has_machine && is_replaced;
        if !has_machine && (is_replaced || !seeds.is_empty()) {
            self.config.seeds = self.default_seeds();
        }

        self
    }

    /// Replaces the nodes' seed list with one host name that resolves to all servers, like a
    /// headless Service in Kubernetes. It includes those that have stopped or are unreachable, but
    /// not those that have never started.
    pub fn dns_seed(mut self) -> Self {
        self.seed_name = Some(SeedName::AllServers);
        self
    }

    /// Like [`dns_seed`](Self::dns_seed), but each lookup returns one random server, as if the seed
    /// were a load balancer.
    pub fn balanced_seed(mut self) -> Self {
        self.seed_name = Some(SeedName::Balanced);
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

    /// Limits a server, client or service to this many bytes per second in each direction, like a
    /// network card. By default, bandwidth is unlimited.
    ///
    /// The limit lasts the whole run and is not a fault, so [`World::heal`] does not remove it.
    /// Connections share it fairly, and a write blocks while 256 KiB are in flight on its
    /// connection. Datagrams go first, and are dropped if they would wait for more than 500 ms.
    /// Packet headers are not counted. A server that an exploration adds has a new name, and no
    /// limit.
    ///
    /// # Panics
    /// If `bytes_per_second` is 0. Running the simulation panics if there is no such machine.
    ///
    /// # Examples
    /// ```
    /// use std::time::Duration;
    ///
    /// use headcount::Presence;
    /// use headcount_simulations::Simulation;
    ///
    /// Simulation::new(1).bandwidth("n2", 125_000).run(|world| { // 1 Mbit/s
    ///     world.start_all();
    ///     world.on("n0", async |presence| presence.set("map", vec![0; 50_000]).await).unwrap();
    ///     let took = world.until("n2 has the map", Duration::from_secs(10), |world| {
    ///         world.read("n2", async |presence| presence.get("map").await).unwrap().is_some()
    ///     });
    ///     assert!(took > Duration::from_millis(350));
    /// });
    /// ```
    #[track_caller]
    pub fn bandwidth(mut self, name: &str, bytes_per_second: u64) -> Self {
        assert!(
            bytes_per_second > 0,
            "a bandwidth must be at least 1 byte per second; use a partition to cut {name} off"
        );
        self.bandwidths.insert(name.to_owned(), bytes_per_second);
        self
    }

    /// Runs your program's `main` on each machine, with its body unchanged. Runtimes cannot nest, so
    /// give it the attribute `#[cfg_attr(not(test), tokio::main)]`.
    ///
    /// - [`AnyNode::from_env`](headcount::AnyNode::from_env) and
    ///   [`NodeBuilder::start`](headcount::NodeBuilder::start) return the machine's node. The machine
    ///   supplies its name, addresses, seeds and directory. Repeat any other setting with
    ///   [`configure`](Self::configure). A second node, or a connection to Redis, fails the run.
    /// - When the program returns, its process ends, and starts again a second later. An error or a
    ///   panic fails the run.
    /// - A graceful stop sends it a [`signal`](crate::signal), which kills it unless it handles that.
    /// - Clients have [`player_networks`](Self::player_networks). An exploration also has
    ///   [faults at calls](crate::FaultType::CALL_FAULTS). Unless its faults or its duration are set,
    ///   every fourth seed has a partition of 50 s, after which subscribers have missed messages.
    ///
    /// # Examples
    /// ```
    /// use std::time::Duration;
    ///
    /// use headcount_simulations::Simulation;
    ///
    /// async fn program() -> Result<(), Box<dyn std::error::Error>> {
    ///     let node = headcount::AnyNode::from_env().await?;
    ///     node.ready().await?;
    ///     let servers = node.roster::<()>("servers");
    ///     let _me = servers.track(node.name(), &()).await?;
    ///     assert_eq!(servers.get(node.name()).await?.is_empty(), false);
    ///     headcount_simulations::signal::ctrl_c().await?;
    ///     Ok(node.leave().await?)
    /// }
    ///
    /// Simulation::new(0).main(program).explore().duration(Duration::from_secs(10)).run(0..1);
    /// ```
    pub fn main<F>(mut self, program: impl Fn() -> F + Send + Sync + 'static) -> Self
    where
        F: Future<Output: MainResult> + 'static,
    {
        self = self.node(move |_| program().map(MainResult::into_result));
        self.is_main = true;
        self.player_networks.get_or_insert(true);
        self
    }

    /// Runs your own game server on each node, each time the node starts. If it returns `Ok`, its
    /// node keeps running. If it returns an error or panics, the simulation fails. To run a whole
    /// program instead, use [`main`](Self::main).
    pub fn node<F>(mut self, server: impl Fn(Server) -> F + Send + Sync + 'static) -> Self
    where
        F: Future<Output = ServerResult> + 'static,
    {
        self.server_fn = Some(Program::new(server));
        self.is_main = false;
        self
    }

    /// Adds clients, each on a machine of its own without a node. The machines are named `c0`, `c1` and
    /// so on. If a client returns an error or panics, the simulation fails.
    ///
    /// # Panics
    /// If there would be more than 500 clients.
    #[track_caller]
    pub fn clients<F>(
        mut self,
        count: usize,
        client: impl Fn(Client) -> F + Send + Sync + 'static,
    ) -> Self
    where
        F: Future<Output = ServerResult> + 'static,
    {
        assert!(
            count <= MAX_CLIENTS - self.clients.len(),
            "a simulation has at most {MAX_CLIENTS} clients; let each open several connections"
        );
        self.clients
            .extend(std::iter::repeat_n(Program::new(client), count));
        self
    }

    /// Adds an outside service, such as a fake database, on a machine without a node. `name` is its
    /// host name, as in `"db:5432"`. It starts before the servers, and again after a crash. If it
    /// returns `Ok`, its tasks keep running. If it returns an error or panics, the simulation fails.
    ///
    /// # Panics
    /// Unless the name begins with a letter, has only letters, digits, `-`, `_` and `.`, and is not
    /// `localhost`. Running the simulation panics if another machine has the same name.
    #[track_caller]
    pub fn service<F>(
        mut self,
        name: impl Into<String>,
        service: impl Fn(Service) -> F + Send + Sync + 'static,
    ) -> Self
    where
        F: Future<Output = ServerResult> + 'static,
    {
        let name: String = name.into();
        let is_host_name = name.starts_with(char::is_alphabetic)
            && name
                .chars()
                .all(|it| it.is_alphanumeric() || "-_.".contains(it));
        assert!(
            is_host_name && name != "localhost",
            "{name:?} cannot name a service; use a host name without a port, such as \"db\""
        );
        self.services.push((name, Program::new(service)));
        self
    }

    /// Restarts a server this long after it has returned an error, as systemd or Kubernetes would,
    /// instead of failing the simulation. Its process ends as in a crash. A panic still fails.
    ///
    /// The timeline shows each error. An exploration also runs once without faults and without
    /// restarts, so a server that exits for no reason still fails.
    pub fn restart_on_error(mut self, delay: Duration) -> Self {
        self.restart_delay = Some(delay);
        self
    }

    /// Chooses whether clients have the networks of real players. By default they have a perfect
    /// network, and an exploration prints a hint, which `false` silences.
    ///
    /// With `true`:
    /// - Traffic to and from a client takes 15 ms longer. Of its datagrams, 1 % are lost, 1 % are
    ///   duplicated, and 2 % are up to 250 ms late. Of its TCP segments, 1 % are retransmitted
    ///   after 200 ms or more, and later ones wait for them.
    /// - Reads of all [TCP streams](crate::simulator::net::TcpStream) split and join what was written, and closing
    ///   a stream with unread data resets the peer. A write is split into segments of at most 1,460
    ///   bytes, and 5 % of the writes also at a random place. A read returns all that have arrived.
    /// - The buffer of a [UDP socket](crate::simulator::net::UdpSocket) counts only datagrams that have arrived.
    ///   It holds 256, and drops further ones. With `false`, those in flight count too.
    /// - An exploration also uses the [faults of clients](crate::FaultType::CLIENT_FAULTS).
    pub fn player_networks(mut self, are_realistic: bool) -> Self {
        self.player_networks = Some(are_realistic);
        self
    }

    /// Fails the simulation if a hosted actor, a request handler or a rule panics. A node survives that,
    /// so by default [`run`](Self::run) only prints a warning.
    pub fn fail_on_panics(mut self) -> Self {
        self.panic_policy = PanicPolicy::Fail;
        self
    }

    /// Accepts such panics without a warning, also in an [exploration](Self::explore).
    pub fn expect_panics(mut self) -> Self {
        self.panic_policy = PanicPolicy::Expect;
        self
    }

    /// Lets a node fail to start, for example because its seeds refuse it, without failing the
    /// simulation. Its process exits, and [`World::start_error`] returns the reason.
    pub fn expect_start_errors(mut self) -> Self {
        self.expects_start_errors = true;
        self
    }

    /// Sets how long a server may run after its [shutdown signal](Server::shutdown_signal) before the
    /// simulation fails. Default 30 s, after which Kubernetes would kill it.
    pub fn shutdown_timeout(mut self, timeout: Duration) -> Self {
        self.shutdown_timeout = timeout;
        self
    }

    /// Sets how much real time one `spawn_blocking` job may take before the simulation fails. Default
    /// 60 s. A process that computes or blocks for this long within one tick is reported too. Its
    /// thread cannot be stopped, so after five times as long, the whole program exits.
    ///
    /// The jobs of a machine run one at a time, in order, when all its tasks are waiting. They take
    /// no virtual time, and see the virtual clock and seeded random numbers. They can log and call
    /// [`reached`](crate::reached), but not [`with_state`](crate::with_state).
    ///
    /// # Panics
    /// If `timeout` is less than 100 ms or more than a day.
    #[track_caller]
    pub fn hang_timeout(mut self, timeout: Duration) -> Self {
        assert!(
            (Duration::from_millis(100)..=Duration::from_hours(24)).contains(&timeout),
            "the hang timeout must be between 100 ms and a day, not {timeout:?}"
        );
        self.hang_timeout = timeout;
        self
    }

    /// Runs the scenario `scenario` on a dedicated thread, and returns its result.
    ///
    /// # Panics
    /// If the scenario, a node or a server panics. The seed and a timeline are printed, and written to an
    /// HTML page.
    #[track_caller]
    pub fn run<T: Send>(self, scenario: impl FnOnce(&mut World) -> T + Send) -> T {
        if let Err(message) = self.check() {
            panic!("{message}");
        }
        // A plan has a report of its own.
        let needs_page = !self.auto_start;
        self.execute(scenario).unwrap_or_else(|(run, mut panic)| {
            print_failure(&run, needs_page);
            if let Some(message) = panic.downcast_mut::<String>() {
                message.push('\n');
                message.push_str(&run.timeline_text());
            }
            resume_unwind(panic)
        })
    }

    /// Checks the settings that depend on each other.
    pub(crate) fn check(&self) -> Result<(), String> {
        require_tokio_unstable();
        let voters = &self.config.voters;
        if !voters.is_empty() && !voters.iter().any(|it| self.names.contains(it)) {
            return Err(format!(
                "no machine is named in `voters`; create the simulation with Simulation::of({voters:?})"
            ));
        }
        let clients = (0..self.clients.len()).map(|number| format!("c{number}"));
        let mut taken: BTreeSet<String> = clients.clone().chain(self.names.clone()).collect();
        if let Some((name, _)) = self.services.iter().find(|it| !taken.insert(it.0.clone())) {
            return Err(format!(
                "two machines are named {name:?}; rename that service"
            ));
        }
        if let Some(name) = self.bandwidths.keys().find(|it| !taken.contains(*it)) {
            return Err(format!(
                "`bandwidth` names {name:?}, but the machines are {taken:?}"
            ));
        }
        match clients.into_iter().find(|name| self.names.contains(name)) {
            Some(name) => Err(format!(
                "{name:?} is the name of a client; rename that server"
            )),
            None => Ok(()),
        }
    }

    /// Runs a scenario, and returns its result, or its failure and the payload of the panic.
    pub(crate) fn execute<T: Send>(
        self,
        scenario: impl FnOnce(&mut World) -> T + Send,
    ) -> Result<T, (Box<FailedRun>, Box<dyn Any + Send>)> {
        let mut output = None;
        self.execute_boxed(Box::new(|world| output = Some(scenario(world))))?;
        Ok(output.expect("the scenario has returned"))
    }

    /// This is not generic, so that the code for the thread is not compiled for each test.
    fn execute_boxed(
        self,
        scenario: Box<dyn FnOnce(&mut World) + Send + '_>,
    ) -> Result<(), (Box<FailedRun>, Box<dyn Any + Send>)> {
        isolation::install_panic_hook();
        let builder = thread::Builder::new()
            .name(format!("world-{}", self.seed))
            .stack_size(isolation::STACK_BYTES);
        let (seed, hang_timeout) = (self.seed, self.hang_timeout);
        let watchdog = &Arc::new(Watchdog::default());
        let run = move || {
            entropy::seed_thread(self.shifted_seed());
            let _knobs = KnobGuard::set(&self.knobs);
            let _log = log_capture::install(self.is_quiet);
            hooks::install();
            let mut world = World::new(self, Arc::clone(watchdog));
            if world.simulation.auto_start {
                world.boot_all();
            }
            let outcome = catch_unwind(AssertUnwindSafe(|| {
                scenario(&mut world);
                world.check_refusal();
            }));
            outcome
                .inspect(|()| warn_of_panics(&world))
                .map_err(|panic| {
                    let (cause, message) = world.explain(&*panic);
                    (Box::new(world.take_failed_run(cause, message)), panic)
                })
        };
        thread::scope(|scope| {
            let handle = builder.spawn_scoped(scope, || {
                let outcome = catch_unwind(AssertUnwindSafe(run));
                watchdog.end();
                Context::uninstall();
                outcome
            });
            let handle = handle.expect("cannot spawn the simulation's thread");
            watchdog.watch(seed, hang_timeout);
            let joined = handle.join().flatten();
            joined.unwrap_or_else(|panic| resume_unwind(panic))
        })
    }

    /// Runs the scenario `scenario` twice to check that it is deterministic, and returns the result
    /// of the first run.
    ///
    /// Both runs must deliver the same messages at the same times. They differ if code on a node or
    /// in the scenario depends on anything but the seed and virtual time: real clocks, threads,
    /// files or sockets, the order of memory addresses, or statics that outlive a run. A difference
    /// is detected as soon as it affects network traffic. The first call in a `#[test]` also runs that
    /// test up to this point in a second process, and compares with it.
    ///
    /// # Panics
    /// If the scenario panics or the two runs differ. The message shows the first difference, the
    /// events before it and the usual causes.
    pub fn run_twice<T: Send>(mut self, scenario: impl Fn(&mut World) -> T + Send + Sync) -> T {
        self.keeps_trace = true;
        let seed = self.seed;
        let (result, first) = self.clone().run(|world| (scenario(world), world.trace()));
        if determinism::is_second_process() {
            determinism::print_trace_and_exit(seed, &first);
        }
        let (second, mut run) = self.run(|world| {
            scenario(world);
            (
                world.trace(),
                world.take_failed_run(String::new(), String::new()),
            )
        });
        if let Err(message) = determinism::check(seed, &first, &second) {
            run.message = run.timeline.with_names(&message);
            print_failure(&run, true);
            panic!("{}", run.message);
        }
        result
    }
}

fn print_failure(run: &FailedRun, needs_page: bool) {
    let (seed, at) = (run.seed, run.at.as_secs_f64());
    let command = replay_command(SEEDS_VARIABLE, &seed.to_string());
    eprintln!(
        "\n{}\n\nthe simulation with seed {seed} failed at {at:.3} s of virtual time. The same seed \
         always fails in the same way: reproduce it with Simulation::new({seed}), or, if the test \
         takes its seeds from `seeds`, with\n{command}",
        run.timeline_text()
    );
    if let Some(warning) = entropy::uncontrolled().warning() {
        eprintln!("{warning}");
    }
    if needs_page {
        eprintln!("{}", run.save_page(&command));
    }
}

fn warn_of_panics(world: &World) {
    let timeline = world.context.timeline.borrow();
    let last = timeline
        .latest(1)
        .into_iter()
        .find(|it| it.kind == EntryKind::Panic);
    if let Some(last) = last.filter(|_| world.simulation.panic_policy == PanicPolicy::Report) {
        // The test harness hides the `eprintln!` of a test that passes.
        let _ = writeln!(
            std::io::stderr(),
            "\nWARNING: the simulation with seed {} passed, but caught panics: {}. The last was on {} at \
             {:?}: {}\nCall `fail_on_panics` to make them fail it, or `expect_panics` to accept them.",
            world.simulation.seed,
            world.survived_panics,
            timeline.name_of(last.machine),
            last.at,
            last.text
        );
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
