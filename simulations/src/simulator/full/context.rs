//! The simulation that runs on this thread.
//!
//! Sockets, log lines and panics have no handle to their world, and find it here. Each run has a
//! thread of its own, so nothing carries over to the next.

use std::any::{Any, type_name};
use std::cell::{Cell, OnceCell, RefCell};
use std::collections::BTreeSet;
use std::net::IpAddr;
use std::ops::Range;
use std::rc::Rc;
use std::sync::Arc;

use parking_lot::Mutex;

use super::call_faults::CallFaults;
use super::diagnostics::call_log::CallLog;
use super::diagnostics::timeline::{EntryKind, Timeline};
use super::machine::watchdog::Watchdog;
use super::machine::{Machine, WeakMachine};
use super::network::discovery::Discovery;
use super::network::fabric::Fabric;
use super::network::seed_name::SeedName;
use super::simulation::Simulation;

thread_local! {
    static CONTEXT: RefCell<Option<Rc<Context>>> = const { RefCell::new(None) };

    /// Set instead on a thread that runs blocking jobs.
    static OUTBOX: OnceCell<Arc<Outbox>> = const { OnceCell::new() };
}

pub(crate) struct Context {
    pub(crate) fabric: Arc<Fabric>,
    pub(super) watchdog: Arc<Watchdog>,
    /// The machine whose process is running.
    pub(crate) machine: Cell<Option<usize>>,
    pub(super) machines: RefCell<Vec<WeakMachine>>,
    pub(crate) timeline: RefCell<Timeline>,
    pub(crate) call_faults: RefCell<CallFaults>,
    /// `None` unless calls are recorded.
    pub(super) call_log: Option<CallLog>,
    /// Why the run must fail, after an attempt to start a real node or to connect to Redis.
    pub(super) refusal: RefCell<Option<String>>,
    /// The machines of the current deployment, as service discovery would list them.
    pub(crate) servers: RefCell<Vec<usize>>,
    pub(crate) seed_name: Cell<Option<SeedName>>,
    pub(super) discovery: RefCell<Discovery>,
    pub(crate) services: RefCell<Range<usize>>,
    pub(crate) are_clients_stopping: Cell<bool>,
    /// The panics since the last step.
    pub(crate) panics: RefCell<Vec<Panic>>,
    pub(crate) coverage: RefCell<Coverage>,
    /// Whether panics and log lines go only to the timeline.
    pub(crate) is_quiet: bool,
    /// The value of [`with_state`], and the name of its type.
    state: OnceCell<(Box<dyn Any>, &'static str)>,
}

/// What one or more runs have exercised.
#[derive(Default)]
pub(crate) struct Coverage {
    /// The arguments of [`reached`].
    pub(crate) situations: BTreeSet<String>,
    /// Whether a socket of the user's code has connected or received a datagram. Traffic of services
    /// does not count.
    pub(crate) has_traffic: bool,
    /// The positions of the services that have had traffic.
    pub(crate) used_services: BTreeSet<usize>,
    /// Whether a program has asked for its machine's node.
    pub(crate) has_started_node: bool,
}

impl Coverage {
    pub(crate) fn merge(&mut self, other: Self) {
        self.situations.extend(other.situations);
        self.has_traffic |= other.has_traffic;
        self.has_started_node |= other.has_started_node;
        self.used_services.extend(other.used_services);
    }
}

#[derive(Debug, Clone)]
pub(crate) struct Panic {
    pub(crate) message: String,
    pub(crate) location: String,
}

impl Context {
    /// Creates the context of this thread.
    pub(super) fn install(
        fabric: &Arc<Fabric>,
        watchdog: Arc<Watchdog>,
        simulation: &Simulation,
    ) -> Rc<Self> {
        let context = Rc::new(Self {
            fabric: Arc::clone(fabric),
            watchdog,
            machine: Cell::default(),
            machines: RefCell::default(),
            timeline: RefCell::default(),
            call_faults: RefCell::default(),
            call_log: simulation.records_calls.then(CallLog::from_env),
            refusal: RefCell::default(),
            servers: RefCell::default(),
            seed_name: Cell::default(),
            discovery: RefCell::default(),
            services: RefCell::default(),
            are_clients_stopping: Cell::default(),
            panics: RefCell::default(),
            coverage: RefCell::default(),
            is_quiet: simulation.is_quiet,
            state: OnceCell::new(),
        });
        CONTEXT.set(Some(Rc::clone(&context)));
        context
    }

    /// Drops the value of [`with_state`] before the thread ends. The destructor of a guard in it would
    /// otherwise find tokio's thread-local variables destroyed, and abort the program.
    pub(super) fn uninstall() {
        drop(CONTEXT.take());
    }

    /// Adds an entry to the timeline.
    pub(crate) fn record(&self, kind: EntryKind, machine: Option<usize>, text: String) {
        self.timeline
            .borrow_mut()
            .add(self.fabric.now(), kind, machine, text);
    }

    /// The machine whose process is running.
    pub(crate) fn running_machine(&self) -> Option<Machine> {
        self.machines.borrow()[self.machine.get()?].upgrade()
    }

    /// All machines, in the order of their indexes.
    pub(super) fn all_machines(&self) -> Vec<Machine> {
        let machines = self.machines.borrow();
        machines.iter().filter_map(WeakMachine::upgrade).collect()
    }

    /// The address of the machine with this name.
    pub(crate) fn resolve(&self, name: &str) -> Option<IpAddr> {
        let timeline = self.timeline.borrow();
        timeline
            .lanes
            .iter()
            .position(|lane| lane.name == name)
            .map(super::machine::ip)
    }
}

type Report = Box<dyn FnOnce(&Context) + Send>;

/// The log lines, panics and situations of blocking jobs, on their way to the simulation's thread.
pub(super) struct Outbox {
    reports: Mutex<Vec<Report>>,
    is_quiet: bool,
}

impl Outbox {
    pub(super) fn new(context: &Context) -> Self {
        Self {
            reports: Mutex::default(),
            is_quiet: context.is_quiet,
        }
    }

    /// Collects the reports of this thread.
    pub(super) fn install(self: Arc<Self>) {
        OUTBOX.with(|slot| drop(slot.set(self)));
        super::hooks::install();
    }

    pub(super) fn deliver(&self, context: &Context) {
        for report in std::mem::take(&mut *self.reports.lock()) {
            report(context);
        }
    }
}

/// Records something in this thread's simulation, if it has one. Returns whether that is quiet.
pub(super) fn report(record: impl FnOnce(&Context) + Send + 'static) -> bool {
    if let Some(context) = current() {
        record(&context);
        return context.is_quiet;
    }
    let outbox = OUTBOX.try_with(|slot| slot.get().cloned());
    outbox.ok().flatten().is_some_and(|outbox| {
        outbox.reports.lock().push(Box::new(record));
        outbox.is_quiet
    })
}

pub(crate) fn current() -> Option<Rc<Context>> {
    CONTEXT.try_with(|slot| slot.borrow().clone()).ok()?
}

pub(super) fn set_machine(machine: Option<usize>) {
    if let Some(context) = current() {
        context.machine.set(machine);
        context
            .watchdog
            .set_running(machine.map(|it| (it, context.fabric.now())));
    }
}

/// Records a panic if it belongs to a simulation. Returns whether it should not be printed.
pub(crate) fn record_panic(message: String, location: String) -> bool {
    report(|context| {
        context
            .panics
            .borrow_mut()
            .push(Panic { message, location });
    })
}

/// Records that the running process has connected to a peer, or received a datagram from it.
pub(crate) fn record_traffic(peer: IpAddr) {
    if let Some(context) = current() {
        let mut services = context.services.borrow().clone();
        let service = services
            .position(|it| Some(it) == context.machine.get() || super::machine::ip(it) == peer);
        let mut coverage = context.coverage.borrow_mut();
        coverage.has_traffic |= service.is_none();
        coverage.used_services.extend(service);
    }
}

/// Accesses the value that the servers, clients and properties of one run share, such as a list of
/// confirmed purchases. It starts as its type's default, and survives crashes.
///
/// # Panics
/// Outside a simulation, in a `spawn_blocking` job, within another call, or if an earlier call has named another type. A property
/// with the wrong type would otherwise check an empty value.
///
/// # Examples
/// ```
/// use headcount_simulations::{Simulation, with_state};
///
/// #[derive(Default)]
/// struct Starts(u32);
///
/// let simulation = Simulation::new(1).node(async |_| {
///     with_state(|starts: &mut Starts| starts.0 += 1);
///     Ok(())
/// });
/// simulation.run(|world| {
///     world.start_all();
///     assert_eq!(with_state(|starts: &mut Starts| starts.0), 3);
/// });
/// ```
#[track_caller]
pub fn with_state<S: Default + 'static, T>(access: impl FnOnce(&mut S) -> T) -> T {
    let context = current()
        .expect("`with_state` works only inside a simulation, and not in `spawn_blocking`");
    let (state, first_type) = context
        .state
        .get_or_init(|| (Box::<RefCell<S>>::default(), type_name::<S>()));
    let Some(state) = state.downcast_ref::<RefCell<S>>() else {
        panic!(
            "`with_state` was called with `{first_type}`, and now with `{}`. A run has one state: name \
             the same type everywhere, and use a struct for several values",
            type_name::<S>()
        );
    };
    let borrowed = state.try_borrow_mut();
    access(&mut borrowed.expect("calls of `with_state` cannot be nested"))
}

/// Records that a situation has occurred, for [`Exploration::sometimes`](crate::Exploration::sometimes).
/// Outside a simulation it does nothing.
pub fn reached(situation: &str) {
    let situation = situation.to_owned();
    report(|context| {
        context.coverage.borrow_mut().situations.insert(situation);
    });
}
