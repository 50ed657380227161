//! The state that a node's tasks share: the core, and the code that executes its outputs.
//!
//! Everything here is synchronous and runs on one thread. A task with an input for the core
//! [drives](Hub::drive) the core, and all resulting outputs are dispatched before the next input.
//! Inputs are therefore never interleaved, and events are emitted in the order of the inputs that
//! caused them.

use std::cell::{Cell, RefCell};
use std::fmt;
use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use tokio::sync::{Notify, oneshot};
use tokio::task::JoinSet;
use tokio::time::Instant;

use super::World;
use super::client_admission::Admission;
use super::dialer;
use super::event_queue::EventSender;
use super::idle::IdleConnections;
use super::listener::PendingHandshakes;
use super::resolver::{self, LateAnswers};
use crate::config::ClusterConfig;
use crate::core::{Core, Output};
use crate::counters::ClusterStats;
use crate::error::StartError;
use crate::gossip::{DatagramCounters, Gossip, GossipSenders};
use crate::primitives::clock::ClusterClock;
use crate::primitives::member::Member;

/// How long the main loop sleeps when the core has no timer pending.
const IDLE_SLEEP: Duration = Duration::from_hours(1);

pub(crate) struct Hub {
    /// The configuration, with the advertised port resolved.
    pub(crate) config: Rc<ClusterConfig>,
    pub(crate) world: World,
    pub(crate) clock: Arc<ClusterClock>,
    pub(crate) events: EventSender,
    /// Wakes the main loop.
    pub(crate) wake: Notify,
    /// Notified after the core was driven, because a graceful leave may have finished.
    pub(crate) progressed: Notify,
    pub(crate) datagram_counters: Arc<DatagramCounters>,
    pub(crate) gossip_senders: GossipSenders,
    pub(crate) pending: PendingHandshakes,
    pub(super) idle: IdleConnections,
    pub(crate) admission: Admission,
    pub(crate) late_answers: LateAnswers,
    started_at: Instant,
    core: RefCell<Core>,
    started: Cell<Option<oneshot::Sender<Result<(), StartError>>>>,
    gossip: RefCell<Option<Rc<Gossip>>>,
    is_gossip_requested: Cell<bool>,
    /// When the main loop is next due to wake.
    sleeps_until: Cell<Duration>,
    tasks: RefCell<JoinSet<()>>,
}

impl Hub {
    /// `started` receives the result of joining.
    pub(crate) fn new(
        config: ClusterConfig,
        world: World,
        events: EventSender,
        started: oneshot::Sender<Result<(), StartError>>,
        gossip_senders: GossipSenders,
    ) -> Self {
        let config = Rc::new(config);
        let core = Core::new(
            Rc::clone(&config),
            Duration::ZERO,
            world.clock.now(),
            world.rng_seed,
        );
        Self {
            events,
            wake: Notify::new(),
            progressed: Notify::new(),
            datagram_counters: Arc::default(),
            gossip_senders,
            pending: PendingHandshakes::default(),
            idle: IdleConnections::default(),
            admission: Admission::new(),
            late_answers: LateAnswers::default(),
            started_at: Instant::now(),
            core: RefCell::new(core),
            started: Cell::new(Some(started)),
            gossip: RefCell::new(None),
            is_gossip_requested: Cell::new(false),
            sleeps_until: Cell::new(Duration::ZERO),
            tasks: RefCell::new(JoinSet::new()),
            config,
            clock: Arc::new(ClusterClock::new(Arc::clone(&world.clock))),
            world,
        }
    }

    /// Reads the core's state.
    pub(crate) fn read<R>(&self, read: impl FnOnce(&Core) -> R) -> R {
        read(&self.core.borrow())
    }

    /// Passes an input and the current time to the core, and dispatches all resulting outputs.
    pub(crate) fn drive<R>(self: &Rc<Self>, input: impl FnOnce(&mut Core, Duration) -> R) -> R {
        let result = input(&mut self.core.borrow_mut(), self.now());
        while let Some(output) = self.next_output() {
            self.execute(output);
        }
        if self
            .read(Core::next_wake)
            .is_some_and(|at| at < self.sleeps_until.get())
        {
            self.wake.notify_one();
        }
        self.progressed.notify_waiters();
        result
    }

    fn next_output(&self) -> Option<Output> {
        self.core.borrow_mut().poll_output()
    }

    fn execute(self: &Rc<Self>, output: Output) {
        match output {
            Output::Resolve { seed, name } => {
                self.spawn(resolver::resolve(Rc::clone(self), seed, name));
            }
            Output::Dial { number, to, hello } => {
                self.spawn(dialer::dial(Rc::clone(self), number, to, hello));
            }
            Output::GossipWith(addr) => self.gossip_with(addr),
            Output::SendProbe(to, probe) => {
                if let Some(gossip) = self.gossip() {
                    self.spawn(async move { gossip.send_probe(to, probe).await });
                }
            }
            Output::StartGossip => {
                self.is_gossip_requested.set(true);
                self.wake.notify_one();
            }
            Output::PublishLeft => {
                if let Some(gossip) = self.gossip() {
                    self.spawn(async move { gossip.publish_left().await });
                }
            }
            Output::PublishBrokenLinks(broken) => {
                if let Some(gossip) = self.gossip() {
                    self.spawn(async move { gossip.publish_broken_links(&broken).await });
                }
            }
            Output::PublishWorkingLinks(working) => {
                if let Some(gossip) = self.gossip() {
                    self.spawn(async move { gossip.publish_working_links(&working).await });
                }
            }
            Output::CorrectClock(by_ms) => self.clock.set_correction(by_ms),
            Output::Send(link) => link.wake_sender(),
            // The link's session already waits for the stop signal.
            Output::Close(_) => {}
            Output::CloseIdle(number) => self.idle.close(number),
            Output::Emit(event) => self.events.emit(event),
            Output::Started(result) => self.started(result),
        }
    }

    /// Reports the result of joining.
    pub(crate) fn started(&self, result: Result<(), StartError>) {
        if let Some(started) = self.started.take() {
            // If the receiver is gone, the start was cancelled.
            let _ = started.send(result);
        }
    }

    pub(crate) fn now(&self) -> Duration {
        self.started_at.elapsed()
    }

    /// Returns the time of the core's next timer.
    pub(crate) fn next_wake(&self) -> Instant {
        let at = self
            .read(Core::next_wake)
            .unwrap_or_else(|| self.now() + IDLE_SLEEP);
        self.sleeps_until.set(at);
        self.started_at + at
    }

    pub(crate) fn me(&self) -> Member {
        self.core.borrow().me().clone()
    }

    pub(crate) fn stats(&self) -> ClusterStats {
        let datagrams = &self.datagram_counters;
        let core = self.core.borrow();
        ClusterStats {
            is_out_of_reach: core.is_excluded(),
            links_up: core.links().count(),
            clients: self.admission.connected(),
            garbage_clients: self.admission.garbage(),
            datagrams_out: datagrams.sent.load(Ordering::Relaxed),
            datagrams_in: datagrams.received.load(Ordering::Relaxed),
            oversized_datagrams: datagrams.oversized.load(Ordering::Relaxed),
            unsent_datagrams: datagrams.unsent.load(Ordering::Relaxed),
            garbage_datagrams: datagrams.garbage.load(Ordering::Relaxed),
            keys: self
                .config
                .keyring
                .as_ref()
                .map_or_default(|keyring| keyring.fingerprints()),
            unsealed_datagrams: self
                .config
                .keyring
                .as_ref()
                .map_or(0, |keyring| keyring.refused_datagrams()),
            ..core.stats.clone()
        }
    }

    pub(crate) fn update_stats(&self, change: impl FnOnce(&mut ClusterStats)) {
        change(&mut self.core.borrow_mut().stats);
    }

    /// Returns whether `line` has not been logged before, and records it.
    pub(crate) fn should_log_once(&self, line: String) -> bool {
        self.core.borrow_mut().should_log_once(line)
    }

    pub(crate) fn spawn(&self, task: impl Future<Output = ()> + 'static) {
        self.tasks.borrow_mut().spawn_local(task);
    }

    /// Removes finished tasks.
    pub(crate) fn reap_tasks(&self) {
        let mut tasks = self.tasks.borrow_mut();
        while tasks.try_join_next().is_some() {}
    }

    /// Takes all tasks so that the caller can stop them.
    pub(crate) fn take_tasks(&self) -> JoinSet<()> {
        self.tasks.take()
    }

    // ---- gossip

    /// Returns and clears the request to start or restart gossip.
    pub(crate) fn take_gossip_request(&self) -> bool {
        self.is_gossip_requested.take()
    }

    pub(crate) fn set_gossip(&self, gossip: Option<Gossip>) {
        *self.gossip.borrow_mut() = gossip.map(Rc::new);
    }

    pub(crate) fn gossip(&self) -> Option<Rc<Gossip>> {
        self.gossip.borrow().clone()
    }

    fn gossip_with(&self, addr: SocketAddr) {
        if let Some(gossip) = &*self.gossip.borrow() {
            gossip.gossip_with(addr);
        }
    }
}

impl fmt::Debug for Hub {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.core.borrow().fmt(f)
    }
}
