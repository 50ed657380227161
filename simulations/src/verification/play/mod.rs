//! The plan runner: executes each step on a stage at its time, and records the history.
//!
//! Beyond the plan, the runner decides only when to sample nodes and how the run ends. It samples
//! all nodes every virtual second, around each fault, and every gossip interval after the fault
//! phase. At the end of that phase it heals all faults and restarts every stopped process, except
//! on powered-off machines, which stay dead. If the nodes wait for those, an operator lets them
//! proceed (`operator.rs`). Clients resume reading. Halfway through the quiescent
//! phase they cancel their pending requests, but keep their ephemeral entries. Every node then
//! receives the final requests (`final_requests.rs`).
//!
//! A client makes one request at a time. While one is pending, its other planned requests are
//! skipped and not recorded. The exceptions are pausing or resuming reading, cancelling, and ending
//! a session (which cancels first, because a call in flight would keep the session alive). If a
//! client moves to another node or its process dies, its subscriptions and its session end.

mod client;
mod final_requests;
mod operator;
mod sampling;
mod watcher;

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use headcount_cluster::Origin;

use self::client::{Client, Recorder};
use self::sampling::PlanKeys;
use crate::shared::plan::{ClientRequest, Event, Fault, FaultKind, Plan};
use crate::shared::stage::{NodeProbe, Stage};
use crate::verification::history::{
    FINAL_SAMPLE_LEAD_MS, History, NodeSample, Process, ProcessEnd, ReadyRecord, RequestRecord,
    Sample,
};

/// The sampling interval during the fault phase.
const SAMPLE_INTERVAL_MS: u64 = 1_000;

/// Runs a plan to the end of its quiescent phase, and returns the history.
pub fn play(plan: &Plan, stage: &mut dyn Stage) -> History {
    let mut runner = Runner::new(plan, stage);
    for step in &plan.steps {
        runner.advance_to(step.at_ms);
        match &step.event {
            Event::Fault(fault) => runner.inject(fault),
            Event::Ask {
                client,
                node,
                ask: request,
            } => runner.send(*client, *node, request),
        }
    }
    runner.advance_to(plan.storm_ms);
    runner.quiesce();
    runner.finish()
}

struct Runner<'a> {
    plan: &'a Plan,
    stage: &'a mut dyn Stage,
    keys: PlanKeys,
    clients: BTreeMap<u32, Client>,
    recorder: Rc<RefCell<Recorder>>,
    running: Vec<Option<Running>>,
    processes: Vec<Process>,
    samples: Vec<Sample>,
    next_sample_at: u64,
    sample_interval: u64,
}

/// A running process, and whether the plan has asked it to leave.
struct Running {
    process: usize,
    leaving: bool,
}

impl<'a> Runner<'a> {
    fn new(plan: &'a Plan, stage: &'a mut dyn Stage) -> Self {
        Self {
            plan,
            stage,
            keys: PlanKeys::of(plan),
            clients: BTreeMap::new(),
            recorder: Rc::default(),
            running: (0..plan.nodes).map(|_| None).collect(),
            processes: Vec::new(),
            samples: Vec::new(),
            next_sample_at: 0,
            sample_interval: SAMPLE_INTERVAL_MS,
        }
    }

    /// Advances time, taking each sample that is due.
    fn advance_to(&mut self, at_ms: u64) {
        while self.next_sample_at <= at_ms {
            self.stage.advance_to(self.next_sample_at);
            self.next_sample_at += self.sample_interval;
            self.sample();
        }
        self.stage.advance_to(at_ms);
        self.record_processes();
    }

    fn inject(&mut self, fault: &Fault) {
        // Sample before a node dies, to record its last write. No peer can have more of its
        // operations than that.
        if let Fault::Crash { .. } | Fault::PowerOff { .. } = fault {
            self.sample();
        }
        if let Fault::Leave { node } = fault
            && let Some(running) = &mut self.running[*node]
        {
            running.leaving = true;
        }
        self.stage.inject(fault);
        self.sample();
    }

    fn send(&mut self, id: u32, node: usize, request: &ClientRequest) {
        let Some(probe) = self.stage.probe(node) else {
            let at = self.stage.now_ms();
            self.recorder
                .borrow_mut()
                .requests
                .push(RequestRecord::of_nobody(id, node, request, at));
            return;
        };
        let is_attached = self
            .clients
            .get(&id)
            .is_some_and(|client| client.is_attached_to(node, &probe));
        if !is_attached {
            let client = Client::new(
                id,
                node,
                &probe,
                self.stage.clock(),
                Rc::clone(&self.recorder),
            );
            if let Some(mut previous) = self.clients.insert(id, client) {
                previous.disconnect(self.stage);
            }
        }
        let client = self
            .clients
            .get_mut(&id)
            .expect("the client was just attached");
        client.send(request, &probe, self.stage);
    }

    /// Ends the fault phase and runs the quiescent phase.
    fn quiesce(&mut self) {
        self.stage.heal();
        for node in 0..self.plan.nodes {
            if self.stage.origin(node).is_none() && !self.is_powered_off(node) {
                self.stage.inject(&Fault::Start { node });
            }
        }
        for client in self.clients.values_mut() {
            client.resume_reading();
        }
        self.sample();
        let begin = self.plan.storm_ms;
        self.sample_interval = self.plan.settings.gossip_ms.max(1);
        self.next_sample_at = begin + self.sample_interval;
        let requests_at = self.plan.final_requests_at();
        self.advance_to(requests_at.min(begin + operator::DELAY_MS));
        self.proceed_without_lost_machines();
        self.advance_to(requests_at);
        for client in self.clients.values_mut() {
            client.cancel_pending();
        }
        self.send_final_requests(requests_at);
        self.advance_to((begin + self.plan.calm_ms).saturating_sub(FINAL_SAMPLE_LEAD_MS));
        self.sample_all_keys();
        self.advance_to(begin + self.plan.calm_ms);
        self.sample_all_keys();
    }

    /// Sends the final requests to every running node.
    fn send_final_requests(&mut self, begin: u64) {
        let of_node = |node| {
            final_requests::for_node(node)
                .into_iter()
                .map(move |(delay_ms, client, request)| (delay_ms, node, client, request))
        };
        let mut requests: Vec<_> = (0..self.plan.nodes).flat_map(of_node).collect();
        requests.sort_by_key(|(delay_ms, ..)| *delay_ms);
        for (delay_ms, node, client, request) in requests {
            self.advance_to(begin + delay_ms);
            if self.stage.origin(node).is_some() {
                self.send(client, node, &request);
            }
        }
    }

    /// Whether the plan powered the node off and did not start it again.
    fn is_powered_off(&self, node: usize) -> bool {
        let (off, on) = (Fault::PowerOff { node }, Fault::Start { node });
        let deaths = self
            .plan
            .faults()
            .map(|(_, fault)| *fault)
            .filter(|fault| *fault == off || *fault == on);
        deaths.last() == Some(off)
    }

    fn sample(&mut self) {
        self.sample_with(|probe, keys, before| sampling::sample_node(probe, &keys.owned, before));
    }

    fn sample_all_keys(&mut self) {
        // Reuse nothing from the previous sample.
        self.sample_with(|probe, keys, _| sampling::sample_node(probe, &keys.all, None));
    }

    fn sample_with(
        &mut self,
        sample_node: impl Fn(&NodeProbe, &PlanKeys, Option<&NodeSample>) -> NodeSample,
    ) {
        self.record_processes();
        let before = |node: usize| self.samples.last()?.nodes[node].as_ref();
        let nodes = (0..self.plan.nodes)
            .map(|node| {
                self.stage
                    .probe(node)
                    .map(|probe| sample_node(&probe, &self.keys, before(node)))
            })
            .collect();
        let broken_snapshots = self
            .stage
            .occurred()
            .get(&FaultKind::BreakSnapshot)
            .copied()
            .unwrap_or_default();
        let (at, traffic) = (self.stage.now_ms(), self.stage.traffic());
        let received = (0..self.plan.nodes).map(|node| self.stage.received(node));
        let received = received.collect();
        self.samples.push(Sample {
            at,
            nodes,
            traffic,
            received,
            broken_snapshots,
        });
    }

    /// Records the processes that have started or ended.
    fn record_processes(&mut self) {
        let now = self.stage.now_ms();
        let mut has_changed = false;
        for node in 0..self.plan.nodes {
            let current = self.stage.origin(node);
            let previous = self.running[node]
                .as_ref()
                .map(|running| self.processes[running.process].origin);
            if current == previous {
                continue;
            }
            has_changed = true;
            if let Some(running) = self.running[node].take() {
                let end = match (running.leaving, current.is_some()) {
                    (true, _) => ProcessEnd::Left,
                    (false, true) => ProcessEnd::Reincarnated,
                    (false, false) => ProcessEnd::Died,
                };
                self.processes[running.process].until = Some((now, end));
            }
            if let Some(origin) = current {
                self.record_start(node, origin, now);
            }
        }
        if has_changed {
            let probes = (0..self.plan.nodes).filter_map(|node| self.stage.probe(node));
            self.recorder.borrow_mut().running = probes
                .map(|probe| Arc::clone(probe.presence.shared()))
                .collect();
        }
    }

    fn record_start(&mut self, node: usize, origin: Origin, from: u64) {
        self.running[node] = Some(Running {
            process: self.processes.len(),
            leaving: false,
        });
        self.processes.push(Process {
            node,
            origin,
            from,
            until: None,
        });
        self.record_when_ready(node);
    }

    /// Records a process's version vector at the moment when it becomes ready.
    fn record_when_ready(&mut self, node: usize) {
        let Some(probe) = self.stage.probe(node) else {
            return;
        };
        let (shared, clock, recorder) = (
            Arc::clone(probe.presence.shared()),
            self.stage.clock(),
            Rc::clone(&self.recorder),
        );
        let job = async move {
            shared
                .wait_until(Duration::MAX, |state| state.ready().is_some())
                .await;
            let (origin, knew) =
                shared.read(|state, _| (state.origin(), sampling::full_vector(state)));
            recorder.borrow_mut().ready.push(ReadyRecord {
                origin,
                at: clock(),
                knew,
            });
        };
        self.stage.run(node, Box::pin(job));
    }

    fn finish(self) -> History {
        let recorder = self.recorder.take();
        History {
            plan: self.plan.clone(),
            requests: recorder.requests,
            events: recorder.received,
            copies: recorder.copies,
            processes: self.processes,
            ready_records: recorder.ready,
            samples: self.samples,
            calm_at: self.plan.storm_ms,
            occurred: self.stage.occurred(),
            traffic: self.stage.traffic(),
            trace_hash: self.stage.trace_hash(),
        }
    }
}
