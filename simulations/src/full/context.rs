//! The simulation that runs on this thread.
//!
//! Sockets, log lines and panics have no handle to their world, and find it here. Each run has a
//! thread of its own, so nothing carries over to the next.

use std::any::{Any, TypeId};
use std::cell::{Cell, OnceCell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::rc::Rc;
use std::sync::Arc;

use super::fabric::Fabric;
use super::timeline::{EntryKind, Timeline};

thread_local! {
    static CONTEXT: OnceCell<Rc<Context>> = const { OnceCell::new() };
}

pub(crate) struct Context {
    pub(crate) fabric: Arc<Fabric>,
    /// The machine whose process is running.
    pub(crate) machine: Cell<Option<usize>>,
    pub(crate) timeline: RefCell<Timeline>,
    /// The machines of the current deployment, as service discovery would list them.
    pub(crate) servers: RefCell<Vec<usize>>,
    pub(crate) are_clients_stopping: Cell<bool>,
    /// The panics since the last step.
    pub(crate) panics: RefCell<Vec<Panic>>,
    pub(crate) reached: RefCell<BTreeSet<String>>,
    /// Whether panics and log lines go only to the timeline.
    pub(crate) is_quiet: bool,
    states: RefCell<BTreeMap<TypeId, Rc<dyn Any>>>,
}

#[derive(Debug, Clone)]
pub(crate) struct Panic {
    pub(crate) message: String,
    pub(crate) location: String,
}

impl Context {
    /// Creates the context of this thread.
    pub(super) fn install(fabric: &Arc<Fabric>, is_quiet: bool) -> Rc<Self> {
        let context = Rc::new(Self {
            fabric: Arc::clone(fabric),
            machine: Cell::default(),
            timeline: RefCell::default(),
            servers: RefCell::default(),
            are_clients_stopping: Cell::default(),
            panics: RefCell::default(),
            reached: RefCell::default(),
            is_quiet,
            states: RefCell::default(),
        });
        CONTEXT.with(|slot| Rc::clone(slot.get_or_init(|| context)))
    }

    /// Adds an entry to the timeline.
    pub(crate) fn record(&self, kind: EntryKind, machine: Option<usize>, text: String) {
        self.timeline
            .borrow_mut()
            .add(self.fabric.now(), kind, machine, text);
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

pub(crate) fn current() -> Option<Rc<Context>> {
    CONTEXT.try_with(|slot| slot.get().cloned()).ok()?
}

pub(super) fn set_machine(machine: Option<usize>) {
    if let Some(context) = current() {
        context.machine.set(machine);
    }
}

/// Records a panic if it belongs to a simulation. Returns whether it should not be printed.
pub(crate) fn record_panic(message: String, location: String) -> bool {
    current().is_some_and(|context| {
        context
            .panics
            .borrow_mut()
            .push(Panic { message, location });
        context.is_quiet
    })
}

/// Accesses a value that the servers, clients and properties of one run share, such as a list of
/// confirmed purchases. Each type has one value, which starts as its default and survives crashes.
///
/// # Panics
/// Outside a simulation, or within another call for the same type.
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
    let context = current().expect("`with_state` works only inside a simulation");
    let existing = context.states.borrow().get(&TypeId::of::<S>()).cloned();
    let state: Rc<RefCell<S>> = existing
        .and_then(|it| it.downcast().ok())
        .unwrap_or_default();
    context
        .states
        .borrow_mut()
        .insert(TypeId::of::<S>(), Rc::clone(&state) as _);
    let borrowed = state.try_borrow_mut();
    access(&mut borrowed.expect("calls of `with_state` for one type cannot be nested"))
}

/// Records that a situation has occurred, for [`Exploration::sometimes`](crate::Exploration::sometimes).
/// Outside a simulation it does nothing.
pub fn reached(situation: &str) {
    if let Some(context) = current() {
        context.reached.borrow_mut().insert(situation.to_owned());
    }
}
