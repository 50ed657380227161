//! Chaos tests: under random faults, no element is delivered twice or lost, and no call hangs.
//!
//! Three nodes share three lists. Frames are delayed, links break,
//! nodes pause, are marked Down and return, clocks jump, calls are abandoned and logs are cleared.
//! The cluster then recovers, and the pushed elements are counted.

use std::collections::BTreeSet;

use headcount_cluster::WallMs;

use super::faults::ROUND_MS;
use super::*;
use crate::protocol::atomic::AtomicState;

const NODES: usize = 3;
/// Gossip rounds within which the cluster must recover.
const RECOVERY_ROUNDS: usize = 90;

/// The enabled faults, in addition to delayed frames.
#[derive(Debug, Clone, Copy)]
struct FaultConfig {
    has_voters: bool,
    /// Links break, and nodes pause, are marked Down and return.
    nodes_fail: bool,
    clocks_jump: bool,
}

const MAJORITY: FaultConfig = FaultConfig {
    has_voters: false,
    nodes_fail: true,
    clocks_jump: false,
};
const VOTERS: FaultConfig = FaultConfig {
    has_voters: true,
    ..MAJORITY
};
const MAJORITY_AND_CLOCKS: FaultConfig = FaultConfig {
    clocks_jump: true,
    ..MAJORITY
};
const STABLE: FaultConfig = FaultConfig {
    nodes_fail: false,
    ..MAJORITY
};

#[derive(Debug, Clone, Copy)]
enum ChaosEvent {
    Push {
        node: usize,
        list: usize,
    },
    Pop {
        node: usize,
        list: usize,
    },
    Blpop {
        node: usize,
        first: usize,
        second: usize,
    },
    /// Abandons one of the calls.
    Abandon {
        call: usize,
    },
    /// The future of one of the blocked pops is dropped.
    DropWait {
        wait: usize,
    },
    /// One of the blocking pops times out.
    EndWait {
        wait: usize,
    },
    Deliver {
        from: usize,
        to: usize,
        frames: usize,
    },
    /// Delivers a few frames on every link.
    DeliverAll,
    SetStatus {
        node: usize,
        other: usize,
        up: bool,
    },
    Cut {
        a: usize,
        b: usize,
    },
    Link {
        a: usize,
        b: usize,
    },
    Round {
        node: usize,
    },
    Advance {
        ms: u64,
    },
    SetClock {
        node: usize,
        ahead_ms: i64,
    },
    Pause {
        node: usize,
    },
    Resume {
        node: usize,
    },
    /// Clears the node's logs of other origins, so that a peer that needs them must load a
    /// snapshot.
    ClearLogs {
        node: usize,
    },
}

fn event() -> impl Strategy<Value = ChaosEvent> {
    let (node, list) = (0..NODES, 0..NODES);
    let pair = (node.clone(), node.clone());
    let on_list = (node.clone(), list.clone());
    let ahead_ms = prop_oneof![Just(-100_000_i64), Just(100_000), Just(0)];
    prop_oneof![
        4 => on_list.clone().prop_map(|(node, list)| ChaosEvent::Push { node, list }),
        5 => on_list.prop_map(|(node, list)| ChaosEvent::Pop { node, list }),
        4 => (node.clone(), list.clone(), list).prop_map(|(node, first, second)| ChaosEvent::Blpop { node, first, second }),
        2 => (0..64_usize).prop_map(|call| ChaosEvent::Abandon { call }),
        1 => (0..64_usize).prop_map(|wait| ChaosEvent::DropWait { wait }),
        1 => (0..64_usize).prop_map(|wait| ChaosEvent::EndWait { wait }),
        24 => (pair.clone(), 1..4_usize).prop_map(|((from, to), frames)| ChaosEvent::Deliver { from, to, frames }),
        6 => Just(ChaosEvent::DeliverAll),
        4 => (pair.clone(), any::<bool>()).prop_map(|((node, other), up)| ChaosEvent::SetStatus { node, other, up }),
        1 => pair.clone().prop_map(|(a, b)| ChaosEvent::Cut { a, b }),
        3 => pair.prop_map(|(a, b)| ChaosEvent::Link { a, b }),
        8 => node.clone().prop_map(|node| ChaosEvent::Round { node }),
        4 => (1..400_u64).prop_map(|ms| ChaosEvent::Advance { ms }),
        1 => (node.clone(), ahead_ms).prop_map(|(node, ahead_ms)| ChaosEvent::SetClock { node, ahead_ms }),
        1 => node.clone().prop_map(|node| ChaosEvent::Pause { node }),
        1 => node.clone().prop_map(|node| ChaosEvent::Resume { node }),
        1 => node.prop_map(|node| ChaosEvent::ClearLogs { node }),
    ]
}

/// A blocked pop, until its future is dropped.
struct BlockedCall {
    node: usize,
    number: u64,
    outcome: Option<oneshot::Receiver<Result<BlockingPopReply>>>,
}

struct ChaosRun {
    faults: FaultConfig,
    world: World,
    lists: Vec<String>,
    /// How far each node's clock is ahead of the world's.
    ahead_ms: [i64; NODES],
    paused: [bool; NODES],
    calls: Vec<(usize, CallHandle)>,
    blocked: Vec<BlockedCall>,
    /// Elements are numbered from one.
    pushed: usize,
    delivered: Vec<Blob>,
}

impl ChaosRun {
    fn new(faults: FaultConfig) -> Self {
        let voters = (0..NODES)
            .filter(|_| faults.has_voters)
            .map(|node| member(node, 1).node)
            .collect();
        let limits = Limits {
            voters,
            ..Limits::default()
        };
        let mut world = World::with_limits(NODES, &limits);
        world.run_rounds_on(&[0, 1, 2], 2);
        Self {
            faults,
            lists: (0..NODES).map(|list| format!("k{list}")).collect(),
            world,
            ahead_ms: [0; NODES],
            paused: [false; NODES],
            calls: Vec::new(),
            blocked: Vec::new(),
            pushed: 0,
            delivered: Vec::new(),
        }
    }

    /// Runs an action with the world's clock set to that of a node.
    fn with_clock_of<T>(&mut self, node: usize, action: impl FnOnce(&mut World) -> T) -> T {
        let now = self.world.now;
        self.world.now = WallMs(now.0.saturating_add_signed(self.ahead_ms[node]));
        let done = action(&mut self.world);
        self.world.now = now;
        done
    }

    /// Whether an event is valid in this state and enabled for this run.
    fn can_apply(&self, event: ChaosEvent) -> bool {
        let FaultConfig {
            nodes_fail,
            clocks_jump,
            ..
        } = self.faults;
        match event {
            ChaosEvent::Push { node, .. }
            | ChaosEvent::Pop { node, .. }
            | ChaosEvent::Blpop { node, .. }
            | ChaosEvent::ClearLogs { node } => !self.paused[node],
            ChaosEvent::SetClock { node, .. } => clocks_jump && !self.paused[node],
            ChaosEvent::Abandon { .. } => !self.calls.is_empty(),
            ChaosEvent::DropWait { .. } | ChaosEvent::EndWait { .. } => !self.blocked.is_empty(),
            ChaosEvent::Deliver { from, to, .. } => from != to,
            ChaosEvent::SetStatus {
                node: a, other: b, ..
            }
            | ChaosEvent::Cut { a, b }
            | ChaosEvent::Link { a, b } => nodes_fail && a != b,
            ChaosEvent::Advance { .. } | ChaosEvent::Pause { .. } | ChaosEvent::Resume { .. } => {
                nodes_fail
            }
            ChaosEvent::DeliverAll | ChaosEvent::Round { .. } => true,
        }
    }

    fn apply(&mut self, event: ChaosEvent) {
        match event {
            ChaosEvent::Push { node, list } => self.push(node, list),
            ChaosEvent::Pop { node, list } => self.pop(node, list),
            ChaosEvent::Blpop {
                node,
                first,
                second,
            } => self.blpop(node, first, second),
            ChaosEvent::Abandon { call } => self.abandon(call % self.calls.len()),
            ChaosEvent::DropWait { wait } => self.drop_wait(wait % self.blocked.len()),
            ChaosEvent::EndWait { wait } => self.end_wait(wait % self.blocked.len()),
            ChaosEvent::Deliver { from, to, frames } => self.deliver(&[(from, to)], frames),
            ChaosEvent::DeliverAll => self.deliver_all(3),
            ChaosEvent::SetStatus { node, other, up } => {
                self.with_clock_of(node, |world| world.set_status(node, other, up));
            }
            ChaosEvent::Cut { a, b } => {
                self.world.cut(a, b);
                self.settle(&[a, b]);
            }
            ChaosEvent::Link { a, b } => {
                self.world.link(a, b);
                self.settle(&[a, b]);
            }
            ChaosEvent::Round { node } => self.round(node),
            ChaosEvent::Advance { ms } => self.world.now = self.world.now.plus_ms(ms),
            ChaosEvent::SetClock { node, ahead_ms } => self.ahead_ms[node] = ahead_ms,
            ChaosEvent::Pause { node } => self.paused[node] = true,
            ChaosEvent::Resume { node } => self.paused[node] = false,
            ChaosEvent::ClearLogs { node } => self.clear_logs(node),
        }
    }

    fn push(&mut self, node: usize, list: usize) {
        self.pushed += 1;
        let (name, element) = (self.lists[list].clone(), self.pushed.to_string());
        self.with_clock_of(node, |world| world.push(node, &name, &[&element]));
    }

    fn pop(&mut self, node: usize, list: usize) {
        let command = pop(&self.lists[list]);
        let call = self.with_clock_of(node, |world| world.call(node, command));
        self.calls.push((node, call));
    }

    fn blpop(&mut self, node: usize, first: usize, second: usize) {
        let names = [self.lists[first].clone(), self.lists[second].clone()];
        let started =
            self.with_clock_of(node, |world| world.try_blpop(node, &[&names[0], &names[1]]));
        self.blocked
            .extend(started.map(|(number, outcome)| BlockedCall {
                node,
                number,
                outcome: Some(outcome),
            }));
    }

    fn abandon(&mut self, index: usize) {
        let (node, call) = &mut self.calls[index];
        let node = *node;
        if self.paused[node] || call.outcome().is_some() {
            return;
        }
        let call = std::mem::replace(call, CallHandle::Finished(Err(Error::Closed)));
        let error = self.with_clock_of(node, |world| world.abandon_call(node, call));
        self.calls[index].1 = CallHandle::Finished(Err(error));
    }

    fn drop_wait(&mut self, index: usize) {
        let BlockedCall {
            node,
            number,
            outcome,
        } = &mut self.blocked[index];
        let (node, number) = (*node, *number);
        if self.paused[node] {
            return;
        }
        let Some(mut outcome) = outcome.take() else {
            return;
        };
        if let Ok(Some(got)) = outcome.try_recv() {
            self.delivered
                .extend(got.ok().flatten().map(|(_, element)| element));
            return;
        }
        drop(outcome);
        self.with_clock_of(node, |world| world.nodes[node].cancel_blocking_pop(number));
        self.settle(&[node]);
    }

    fn end_wait(&mut self, index: usize) {
        let BlockedCall { node, number, .. } = self.blocked[index];
        if !self.paused[node] {
            self.world.nodes[node].time_out_blocking_pop(number);
            self.settle(&[node]);
        }
    }

    /// Delivers one frame of each class between these pairs, up to `times` times. Skips pairs with
    /// a paused node.
    fn deliver(&mut self, pairs: &[(usize, usize)], times: usize) {
        for _ in 0..times {
            let mut moved = false;
            for (from, to) in pairs {
                if self.paused[*from] || self.paused[*to] {
                    continue;
                }
                moved |= self.with_clock_of(*to, |world| world.deliver_one(*from, *to));
            }
            if !moved {
                return;
            }
        }
    }

    fn deliver_all(&mut self, times: usize) {
        self.deliver(&self.world.pairs(), times);
    }

    /// Time advances even if the node is paused. Without faults, frames are never delayed beyond
    /// what the rounds allow.
    fn round(&mut self, node: usize) {
        self.world.now = self
            .world
            .now
            .plus_ms(if self.faults.nodes_fail { 100 } else { 70 });
        if !self.paused[node] {
            self.with_clock_of(node, |world| world.gossip_undelivered(&[node]));
        }
    }

    fn clear_logs(&mut self, node: usize) {
        let node = &mut self.world.nodes[node];
        for ix in node.origins.indices() {
            if ix != node.me {
                node.replica.origins.get_mut(ix).log.clear();
            }
        }
    }

    fn settle(&mut self, nodes: &[usize]) {
        for node in nodes {
            self.with_clock_of(*node, |world| world.settle_calls(*node));
        }
    }

    /// Resumes and links all nodes, marks them Up, and lets them recover. Clock offsets remain.
    fn recover(&mut self) {
        self.paused = [false; NODES];
        for (a, b) in self.world.pairs() {
            self.with_clock_of(a, |world| world.set_status(a, b, true));
        }
        for (a, b) in self.world.pairs() {
            self.world.link(a, b);
        }
        for _ in 0..RECOVERY_ROUNDS {
            self.world.now = self.world.now.plus_ms(ROUND_MS);
            for node in 0..NODES {
                self.with_clock_of(node, |world| {
                    world.gossip_undelivered(&[node]);
                    let now = world.now;
                    while world.nodes[node].work(now) {}
                });
            }
            self.deliver_all(200);
        }
    }

    /// Collects the delivered elements. Returns the node and number of each pop that is still
    /// blocked.
    fn collect(&mut self) -> Vec<(usize, u64)> {
        for (_, call) in &mut self.calls {
            let Some(outcome) = call.outcome() else {
                panic!("a call hangs: {:#?}", atomic_states(&self.world))
            };
            if let Ok(AtomicReply::Value(element)) = outcome {
                self.delivered.push(element);
            }
        }
        let mut still_blocked = Vec::new();
        for BlockedCall {
            node,
            number,
            outcome,
        } in &mut self.blocked
        {
            match outcome.as_mut().map(oneshot::Receiver::try_recv) {
                Some(Ok(Some(Ok(Some((_, element)))))) => self.delivered.push(element),
                Some(Ok(None)) => still_blocked.push((*node, *number)),
                Some(Ok(Some(Ok(None) | Err(_))) | Err(_)) | None => {}
            }
        }
        still_blocked
    }

    fn elements(&self) -> Vec<Blob> {
        self.lists
            .iter()
            .flat_map(|list| self.world.elements(0, list))
            .map(|element| key(&element))
            .collect()
    }

    fn assert_none_lost(&self) {
        let found: BTreeSet<Blob> = self
            .delivered
            .iter()
            .cloned()
            .chain(self.elements())
            .collect();
        for element in 1..=self.pushed {
            assert!(
                found.contains(&key(&element.to_string())),
                "{element} is lost: {found:?}"
            );
        }
    }

    fn assert_exactly_once(&self) {
        let delivered: BTreeSet<&Blob> = self.delivered.iter().collect();
        assert_eq!(
            delivered.len(),
            self.delivered.len(),
            "delivered twice: {:?}",
            self.delivered
        );
        let remaining = self.elements();
        for element in &remaining {
            assert!(
                !delivered.contains(element),
                "{element:?} was delivered and is still there"
            );
        }
        assert_eq!(
            delivered.len() + remaining.len(),
            self.pushed,
            "lost: delivered {delivered:?}, left {remaining:?}"
        );
    }

    fn assert_nothing_hangs(&self, still_blocked: &[(usize, u64)]) {
        for (node, number) in still_blocked {
            for list in self.world.nodes[*node].blocking_pop_keys(*number) {
                let elements = self.world.elements(0, std::str::from_utf8(&list).unwrap());
                let states = atomic_states(&self.world);
                assert!(
                    elements.is_empty(),
                    "a pop of {node} is blocked although {list:?} has {elements:?}: {states:#?}"
                );
            }
        }
    }
}

fn atomic_states(world: &World) -> Vec<&AtomicState> {
    world.nodes.iter().map(|node| &node.atomic).collect()
}

/// Applies the events, lets the cluster recover, and checks the guarantees.
fn run_chaos(faults: FaultConfig, events: &[ChaosEvent]) {
    let mut chaos = ChaosRun::new(faults);
    for event in events {
        if chaos.can_apply(*event) {
            chaos.apply(*event);
        }
    }
    chaos.recover();
    let still_blocked = chaos.collect();
    chaos.assert_none_lost();
    chaos.assert_exactly_once();
    chaos.assert_nothing_hangs(&still_blocked);
    chaos.world.check_invariants();
    chaos.world.assert_converged();
}

proptest! {
    #[test]
    fn elements_are_delivered_once_under_any_faults(
        events in prop::collection::vec(event(), 1..300),
    ) {
        run_chaos(MAJORITY, &events);
    }

    #[test]
    #[ignore = "slow"]
    fn clock_jumps_break_no_guarantee(events in prop::collection::vec(event(), 1..300)) {
        run_chaos(MAJORITY_AND_CLOCKS, &events);
    }

    #[test]
    #[ignore = "slow"]
    fn with_voters_elements_are_delivered_once_under_any_faults(events in prop::collection::vec(event(), 1..300)) {
        run_chaos(VOTERS, &events);
    }

    #[test]
    #[ignore = "slow"]
    fn without_node_failures_elements_are_delivered_once(events in prop::collection::vec(event(), 1..300)) {
        run_chaos(STABLE, &events);
    }
}

/// A link may break just as the caller notifies the leader that the call has ended. The caller must
/// resend that, or the call stays open forever.
#[test]
fn a_call_abandoned_between_reply_and_confirmation_ends() {
    run_chaos(
        MAJORITY_AND_CLOCKS,
        &[
            ChaosEvent::Pop { node: 2, list: 1 },
            ChaosEvent::Pop { node: 2, list: 1 },
            ChaosEvent::Deliver {
                from: 2,
                to: 1,
                frames: 2,
            },
            ChaosEvent::Blpop {
                node: 0,
                first: 0,
                second: 1,
            },
            ChaosEvent::Push { node: 1, list: 1 },
            ChaosEvent::DeliverAll,
            ChaosEvent::Cut { a: 1, b: 2 },
            ChaosEvent::Pop { node: 0, list: 0 },
            ChaosEvent::DeliverAll,
            ChaosEvent::Abandon { call: 21 },
        ],
    );
}

/// When a snapshot names an element that was popped for a call, the node must check whether its
/// caller has dropped that call.
#[test]
fn a_pop_for_a_dropped_waiter_is_requeued_when_learned_from_a_snapshot() {
    run_chaos(
        MAJORITY,
        &[
            ChaosEvent::Cut { a: 0, b: 1 },
            ChaosEvent::Push { node: 2, list: 0 },
            ChaosEvent::Round { node: 2 },
            ChaosEvent::Blpop {
                node: 0,
                first: 0,
                second: 0,
            },
            ChaosEvent::Deliver {
                from: 2,
                to: 0,
                frames: 2,
            },
            ChaosEvent::SetStatus {
                node: 0,
                other: 2,
                up: false,
            },
            ChaosEvent::Round { node: 2 },
            ChaosEvent::Pop { node: 1, list: 2 },
            ChaosEvent::Round { node: 2 },
            ChaosEvent::Round { node: 2 },
            ChaosEvent::DeliverAll,
            ChaosEvent::Round { node: 2 },
            ChaosEvent::DropWait { wait: 0 },
            ChaosEvent::DeliverAll,
            ChaosEvent::Pause { node: 1 },
            ChaosEvent::Push { node: 0, list: 0 },
            ChaosEvent::Push { node: 2, list: 2 },
            ChaosEvent::Push { node: 0, list: 0 },
            ChaosEvent::Push { node: 0, list: 0 },
            ChaosEvent::Abandon { call: 0 },
            ChaosEvent::SetStatus {
                node: 1,
                other: 2,
                up: false,
            },
            ChaosEvent::ClearLogs { node: 2 },
            ChaosEvent::DeliverAll,
            ChaosEvent::Round { node: 2 },
        ],
    );
}

/// A claim that two leaders execute must not cost the blocking pop its queue position.
#[test]
fn a_blocked_pop_whose_claim_two_leaders_executed_keeps_its_position() {
    run_chaos(
        MAJORITY_AND_CLOCKS,
        &[
            ChaosEvent::Push { node: 1, list: 2 },
            ChaosEvent::Pop { node: 1, list: 2 },
            ChaosEvent::Pop { node: 0, list: 2 },
            ChaosEvent::Pause { node: 0 },
            ChaosEvent::Pop { node: 0, list: 0 },
            ChaosEvent::Pop { node: 0, list: 0 },
            ChaosEvent::Link { a: 0, b: 0 },
            ChaosEvent::DeliverAll,
            ChaosEvent::Round { node: 2 },
            ChaosEvent::Link { a: 0, b: 0 },
            ChaosEvent::Blpop {
                node: 2,
                first: 0,
                second: 0,
            },
            ChaosEvent::Abandon { call: 0 },
            ChaosEvent::DropWait { wait: 0 },
            ChaosEvent::Pause { node: 1 },
            ChaosEvent::Cut { a: 1, b: 0 },
            ChaosEvent::Blpop {
                node: 2,
                first: 1,
                second: 0,
            },
            ChaosEvent::EndWait { wait: 2 },
            ChaosEvent::Blpop {
                node: 2,
                first: 0,
                second: 0,
            },
            ChaosEvent::Resume { node: 0 },
            ChaosEvent::DeliverAll,
            ChaosEvent::Round { node: 2 },
            ChaosEvent::Deliver {
                from: 2,
                to: 0,
                frames: 2,
            },
            ChaosEvent::Deliver {
                from: 2,
                to: 0,
                frames: 1,
            },
            ChaosEvent::Push { node: 0, list: 1 },
            ChaosEvent::SetStatus {
                node: 2,
                other: 1,
                up: false,
            },
            ChaosEvent::DeliverAll,
            ChaosEvent::Round { node: 2 },
            ChaosEvent::Round { node: 0 },
            ChaosEvent::Pop { node: 0, list: 0 },
            ChaosEvent::DeliverAll,
            ChaosEvent::Round { node: 0 },
            ChaosEvent::Abandon { call: 1 },
            ChaosEvent::Push { node: 0, list: 0 },
            ChaosEvent::Pop { node: 2, list: 1 },
            ChaosEvent::DeliverAll,
            ChaosEvent::DeliverAll,
            ChaosEvent::Push { node: 0, list: 1 },
            ChaosEvent::Link { a: 0, b: 0 },
        ],
    );
}

/// A caller without a majority has withdrawn its call, and learns only from a snapshot what was
/// popped for it.
#[test]
fn a_pop_for_a_refused_call_is_not_lost_when_learned_from_a_snapshot() {
    run_chaos(
        MAJORITY,
        &[
            ChaosEvent::Pop { node: 0, list: 2 },
            ChaosEvent::Blpop {
                node: 2,
                first: 2,
                second: 1,
            },
            ChaosEvent::Pop { node: 0, list: 1 },
            ChaosEvent::DeliverAll,
            ChaosEvent::Push { node: 2, list: 2 },
            ChaosEvent::Push { node: 0, list: 0 },
            ChaosEvent::Pop { node: 2, list: 1 },
            ChaosEvent::Push { node: 0, list: 1 },
            ChaosEvent::Deliver {
                from: 0,
                to: 1,
                frames: 1,
            },
            ChaosEvent::Cut { a: 0, b: 2 },
            ChaosEvent::ClearLogs { node: 1 },
            ChaosEvent::DeliverAll,
            ChaosEvent::Pause { node: 2 },
            ChaosEvent::Push { node: 0, list: 0 },
            ChaosEvent::Resume { node: 2 },
            ChaosEvent::Push { node: 0, list: 0 },
            ChaosEvent::SetStatus {
                node: 2,
                other: 1,
                up: false,
            },
            ChaosEvent::Round { node: 1 },
            ChaosEvent::Round { node: 1 },
            ChaosEvent::DeliverAll,
            ChaosEvent::SetStatus {
                node: 2,
                other: 0,
                up: false,
            },
            ChaosEvent::Round { node: 2 },
            ChaosEvent::Deliver {
                from: 2,
                to: 1,
                frames: 1,
            },
            ChaosEvent::Deliver {
                from: 2,
                to: 1,
                frames: 2,
            },
        ],
    );
}
