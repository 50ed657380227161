mod blocked_protocols;
mod exits;

use std::cell::RefCell;
use std::rc::Rc;
use std::time::Duration;

use headcount::membership::MemberState;
use headcount::{ClusterPresence, Presence};

use super::CoreWorld;
use crate::shared::plan::{Fault, FaultKind, Settings};
use crate::shared::stage::{NodeProbe, Stage};
use crate::verification::play::play;
use crate::verification::scenarios::{self, Scenario};

fn world(nodes: usize) -> CoreWorld {
    settled(CoreWorld::new(7, nodes, &Settings::default()))
}

fn settled(mut world: CoreWorld) -> CoreWorld {
    world.settle();
    world
}

impl CoreWorld {
    /// Advances time until a condition holds, and returns how many milliseconds that took.
    fn until(&mut self, what: &str, deadline_ms: u64, holds: impl Fn(&Self) -> bool) -> u64 {
        let began = self.now_ms();
        while !holds(self) {
            assert!(
                self.now_ms() < began + deadline_ms,
                "not within {deadline_ms} ms: {what}\n{self:?}"
            );
            self.advance_to(self.now_ms() + 10);
        }
        self.now_ms() - began
    }

    fn run_for(&mut self, ms: u64) {
        self.advance_to(self.now_ms() + ms);
    }

    fn running(&self) -> Vec<NodeProbe> {
        (0..self.machines.len())
            .filter_map(|node| self.probe(node))
            .collect()
    }

    /// Whether the running nodes list exactly each other, all Up, are linked and ready, and hold
    /// the same entries.
    fn is_settled(&self) -> bool {
        let nodes = self.running();
        let digest = |status: &NodeProbe| status.presence.shared().read(|state, _| state.digest());
        !nodes.is_empty()
            && nodes.iter().all(|status| {
                let others = || nodes.iter().filter(|other| other.me != status.me);
                status.ready
                    && status
                        .members
                        .iter()
                        .all(|(_, state)| *state == MemberState::Up)
                    && status.linked.len() == nodes.len() - 1
                    && status.members.len() == nodes.len() - 1
                    && others().all(|other| status.linked.contains(&other.me))
                    && digest(status) == digest(&nodes[0])
            })
    }

    fn settle(&mut self) -> u64 {
        self.until(
            "all nodes are Up, linked and converged",
            30_000,
            Self::is_settled,
        )
    }

    fn state_of(&self, node: usize, other: usize) -> Option<MemberState> {
        let name = format!("n{other}");
        let status = self.probe(node)?;
        status
            .members
            .iter()
            .find(|(member, _)| member.node.as_str() == name)
            .map(|(_, state)| *state)
    }

    fn start_job<T: 'static>(
        &mut self,
        node: usize,
        commands: impl AsyncFnOnce(ClusterPresence) -> T + 'static,
    ) -> Rc<RefCell<Option<T>>> {
        let result = Rc::new(RefCell::new(None));
        let slot = Rc::clone(&result);
        let presence = self.probe(node).unwrap().presence;
        let accepted = self.run(
            node,
            Box::pin(async move {
                let result = commands(presence).await;
                *slot.borrow_mut() = Some(result);
            }),
        );
        assert!(accepted);
        result
    }

    fn on<T: 'static>(
        &mut self,
        node: usize,
        commands: impl AsyncFnOnce(ClusterPresence) -> T + 'static,
    ) -> T {
        let result = self.start_job(node, commands);
        self.until("the commands complete", 20_000, |_| {
            result.borrow().is_some()
        });
        result.take().unwrap()
    }

    fn sadd(&mut self, node: usize, key: &'static str, member: &'static str) {
        self.on(node, async move |presence| {
            presence.sadd(key, member).await.unwrap()
        });
    }

    fn scard(&mut self, node: usize, key: &'static str) -> usize {
        self.on(node, async move |presence| {
            presence.scard(key).await.unwrap()
        })
    }

    fn both_ways(&mut self, a: usize, b: usize, fault: impl Fn(usize, usize) -> Fault) {
        self.inject(&fault(a, b));
        self.inject(&fault(b, a));
    }

    fn partition(&mut self, one: &[usize], other: &[usize], fault: impl Fn(usize, usize) -> Fault) {
        for a in one {
            for b in other {
                self.both_ways(*a, *b, &fault);
            }
        }
    }

    fn fault_count(&self, kind: FaultKind) -> u64 {
        self.occurred().get(&kind).copied().unwrap_or_default()
    }
}

fn cut(from: usize, to: usize) -> Fault {
    Fault::Cut { from, to }
}

fn restore(from: usize, to: usize) -> Fault {
    Fault::Mend { from, to }
}

#[test]
fn five_nodes_form_a_cluster_and_replicate_a_write() {
    let mut world = CoreWorld::new(1, 5, &Settings::default());
    let took = world.settle();
    assert!(took < 5_000, "{took} ms");
    world.sadd(4, "lobby", "alice");
    world.until("all nodes have alice", 100, |world| {
        world
            .running()
            .iter()
            .all(|status| status.presence.shared().read(|state, _| state.stats().rows) == 1)
    });
}

#[test]
fn a_dead_node_is_down_within_seconds_and_gone_after_the_grace_period() {
    let deaths = [
        (Fault::Crash { node: 0 }, 150..500),
        (Fault::PowerOff { node: 0 }, 1_500..4_500),
    ];
    for (seed, (fault, expected_ms)) in (0..10).zip(deaths.into_iter().cycle()) {
        let mut world = settled(CoreWorld::new(
            seed,
            5,
            &Settings {
                grace_ms: 10_000,
                ..Settings::default()
            },
        ));
        world.run_for(5_000);
        world.on(0, async |presence| {
            presence.owned().sadd("lobby", "alice").await.unwrap()
        });
        world.inject(&fault);
        let down = world.until("it is Down for all", 10_000, |world| {
            (1..5).all(|node| world.state_of(node, 0) == Some(MemberState::Down))
        });
        assert!(expected_ms.contains(&down), "{down} ms");
        assert_eq!(world.scard(1, "lobby"), 0);
        let gone = world.until("it is Gone for all", 15_000, |world| {
            (1..5).all(|node| world.state_of(node, 0).is_none())
        });
        assert!((9_000..11_000).contains(&gone), "{gone} ms");
    }
}

#[test]
fn all_peers_learn_of_a_graceful_leave_immediately() {
    let mut world = world(5);
    world.inject(&Fault::Leave { node: 2 });
    let took = world.until("it is Gone for all", 1_000, |world| {
        (0..5)
            .filter(|node| *node != 2)
            .all(|node| world.state_of(node, 2).is_none())
    });
    assert!(took <= 200, "{took} ms");
    assert!(world.probe(2).is_none());
    assert_eq!(world.fault_count(FaultKind::Leave), 1);
}

#[test]
fn both_sides_of_a_partition_accept_writes_and_converge_after_it_heals() {
    let mut world = world(5);
    world.partition(&[0, 1], &[2, 3, 4], cut);
    world.until("each side considers the other Down", 10_000, |world| {
        world.state_of(0, 3) == Some(MemberState::Down)
            && world.state_of(3, 0) == Some(MemberState::Down)
    });
    world.run_for(5_000);
    assert_eq!(world.probe(0).unwrap().linked.len(), 1);
    world.sadd(0, "lobby", "alice");
    world.sadd(4, "lobby", "bob");
    world.run_for(1_000);
    assert_eq!(world.scard(3, "lobby"), 1);
    world.partition(&[0, 1], &[2, 3, 4], restore);
    let took = world.settle();
    assert!(took < 10_000, "{took} ms");
    assert_eq!(world.scard(3, "lobby"), 2);
    assert!(world.fault_count(FaultKind::Cut) > 10 && world.fault_count(FaultKind::Mend) == 12);
}

#[test]
fn a_link_cut_in_one_direction_times_out_and_reconnects() {
    let mut world = world(3);
    world.inject(&cut(0, 1));
    world.until("the link times out", 6_000, |world| {
        world.probe(1).unwrap().linked.len() == 1
    });
    world.sadd(0, "lobby", "alice");
    world.until("the write arrives through the third node", 3_000, |world| {
        world
            .probe(1)
            .unwrap()
            .presence
            .shared()
            .read(|state, _| state.stats().rows)
            == 1
    });
    world.inject(&restore(0, 1));
    world.settle();
}

#[test]
fn a_paused_process_catches_up_and_reincarnates_if_it_was_declared_gone() {
    let mut world = settled(CoreWorld::new(
        3,
        3,
        &Settings {
            grace_ms: 5_000,
            ..Settings::default()
        },
    ));
    let before = world.probe(0).unwrap().me;
    world.inject(&Fault::Pause { node: 0 });
    assert!(world.probe(0).unwrap().paused);
    world.sadd(1, "lobby", "alice");
    world.run_for(1_000);
    world.inject(&Fault::Resume { node: 0 });
    assert_eq!(world.scard(0, "lobby"), 1);
    world.run_for(1_000);
    world.inject(&Fault::Pause { node: 0 });
    world.until("its peers consider it Gone", 12_000, |world| {
        world.state_of(1, 0).is_none()
    });
    world.inject(&Fault::Resume { node: 0 });
    world.settle();
    let after = world.probe(0).unwrap().me;
    assert!(after.incarnation > before.incarnation);
    assert_eq!(
        (
            world.fault_count(FaultKind::Pause),
            world.fault_count(FaultKind::Resume)
        ),
        (2, 2)
    );
}

#[test]
fn a_restarted_process_replaces_its_predecessor_and_catches_up() {
    let mut world = world(3);
    world.sadd(0, "lobby", "alice");
    let before = world.probe(0).unwrap().me;
    world.inject(&Fault::PowerOff { node: 0 });
    world.inject(&Fault::PowerOff { node: 0 });
    assert!(world.probe(0).is_none());
    world.run_for(500);
    world.inject(&Fault::Start { node: 0 });
    world.settle();
    assert!(world.probe(0).unwrap().me.incarnation > before.incarnation);
    assert_eq!(world.scard(0, "lobby"), 1);
    assert_eq!(world.fault_count(FaultKind::PowerOff), 1);
    assert_eq!(world.fault_count(FaultKind::Start), 1);
}

#[test]
fn a_start_replaces_a_process_that_is_still_leaving() {
    let mut world = world(3);
    let before = world.probe(1).unwrap().me;
    world.inject(&Fault::Leave { node: 1 });
    world.inject(&Fault::Start { node: 1 });
    world.settle();
    assert!(world.probe(1).unwrap().me.incarnation > before.incarnation);
}

#[test]
fn incarnations_increase_even_if_the_clock_is_set_back_across_a_restart() {
    let mut world = world(3);
    let before = world.probe(1).unwrap().me;
    world.inject(&Fault::Crash { node: 1 });
    world.inject(&Fault::SetClock {
        node: 1,
        ahead_ms: -3_600_000,
    });
    world.inject(&Fault::Start { node: 1 });
    world.settle();
    assert!(world.probe(1).unwrap().me.incarnation > before.incarnation);
    assert_eq!(world.fault_count(FaultKind::SetClock), 1);
}

#[test]
fn a_ttl_lasts_equally_long_on_all_nodes_despite_one_skewed_clock() {
    for ahead_ms in [-20_000, 20_000, 3_600_000] {
        let mut world = world(3);
        world.inject(&Fault::SetClock { node: 1, ahead_ms });
        for _ in 0..2 {
            world.run_for(1_000);
            world.on(1, async |presence| {
                presence.setex("lock", "mine", 15).await.unwrap();
            });
            for (after, expected) in [(13_000, true), (3_000, false)] {
                world.run_for(after);
                for node in 0..3 {
                    let exists = world.on(node, async |presence| {
                        presence.exists("lock").await.unwrap() == 1
                    });
                    assert_eq!(
                        exists, expected,
                        "on n{node}, by a clock that is {ahead_ms} ms ahead"
                    );
                }
            }
            // Correcting the clock must have no visible effect either.
            world.heal();
        }
    }
}

#[test]
fn the_cluster_tolerates_packet_loss_and_duplication() {
    let mut world = world(3);
    world.partition(&[0], &[1, 2], |from, to| Fault::Lose {
        from,
        to,
        percent: 20,
    });
    world.partition(&[1], &[2], |from, to| Fault::Repeat {
        from,
        to,
        percent: 50,
    });
    world.sadd(0, "lobby", "alice");
    world.run_for(60_000);
    assert!(world.is_settled(), "{world:?}");
    assert!(world.fault_count(FaultKind::Lose) > 100);
    assert!(world.fault_count(FaultKind::Repeat) > 100);
}

#[test]
fn clogged_data_arrives_when_the_clog_ends() {
    let mut world = world(2);
    world.inject(&Fault::Clog {
        from: 0,
        to: 1,
        ms: 1_500,
    });
    world.sadd(0, "lobby", "alice");
    world.run_for(1_400);
    assert_eq!(world.scard(1, "lobby"), 0);
    world.run_for(200);
    assert_eq!(world.scard(1, "lobby"), 1);
    assert!(world.fault_count(FaultKind::Clog) > 1);
    assert!(world.is_settled());
}

#[test]
fn variable_latency_keeps_streams_in_order() {
    let mut world = world(2);
    world.both_ways(0, 1, |from, to| Fault::Delay {
        from,
        to,
        min_ms: 10,
        max_ms: 400,
    });
    for member in ["a", "b", "c", "d"] {
        world.sadd(0, "lobby", member);
        world.run_for(1);
    }
    world.run_for(20_000);
    assert!(world.is_settled());
    assert_eq!(world.scard(1, "lobby"), 4);
    assert!(world.fault_count(FaultKind::Delay) > 100);
}

#[test]
fn a_bandwidth_limit_builds_a_backlog_that_drains_once_it_is_removed() {
    let mut world = world(2);
    world.inject(&Fault::Narrow {
        from: 0,
        to: 1,
        bytes_per_second: 50_000,
    });
    world.on(0, async |presence| {
        for n in 0..2_000 {
            presence
                .set(&format!("k{n}"), &vec![b'x'; 1_000])
                .await
                .unwrap();
        }
    });
    world.run_for(10_000);
    let unacknowledged = world.on(0, async |presence| {
        presence
            .shared()
            .read(|state, _| state.stats().unconfirmed_ops)
    });
    assert!(unacknowledged > 1_000, "{unacknowledged}");
    assert_eq!(
        world.probe(0).unwrap().linked.len(),
        1,
        "the link stays up while bytes arrive"
    );
    world.inject(&Fault::Widen { from: 0, to: 1 });
    world.settle();
    assert!(world.fault_count(FaultKind::Narrow) > 1);
    assert_eq!(world.fault_count(FaultKind::Widen), 1);
}

#[test]
fn throttled_data_arrives_soon_after_the_bandwidth_limit_is_removed() {
    for ends in [
        |world: &mut CoreWorld| world.inject(&Fault::Widen { from: 0, to: 1 }),
        CoreWorld::heal,
    ] {
        let mut world = world(2);
        world.inject(&Fault::Narrow {
            from: 0,
            to: 1,
            bytes_per_second: 200,
        });
        world.on(0, async |presence| {
            presence.set("k", &vec![b'x'; 50_000]).await.unwrap();
        });
        world.sadd(0, "lobby", "alice");
        world.run_for(3_000);
        assert_eq!(world.scard(1, "lobby"), 0);
        ends(&mut world);
        world.until("it arrives in order", 100, |world| {
            world
                .probe(1)
                .unwrap()
                .presence
                .shared()
                .read(|state, _| state.stats().rows)
                == 2
        });
        world.run_for(10_000);
        assert!(world.is_settled(), "{world:?}");
    }
}

#[test]
fn a_joiner_loads_a_snapshot_and_retries_if_the_transfer_breaks() {
    let settings = Settings {
        oplog_bytes: 64 << 10,
        ..Settings::default()
    };
    for breaks in [false, true] {
        let mut world = settled(CoreWorld::new(5, 3, &settings));
        world.inject(&Fault::Crash { node: 2 });
        world.on(0, async |presence| {
            for n in 0..5_000 {
                presence
                    .set(&format!("k{n}"), &vec![b'x'; 100])
                    .await
                    .unwrap();
            }
        });
        world.run_for(20_000);
        if breaks {
            world.inject(&Fault::BreakSnapshot { from: 0, to: 2 });
            world.inject(&Fault::BreakSnapshot { from: 1, to: 2 });
        }
        world.inject(&Fault::Start { node: 2 });
        world.settle();
        assert_eq!(world.fault_count(FaultKind::BreakSnapshot) > 0, breaks);
        let loaded = world
            .probe(2)
            .unwrap()
            .presence
            .shared()
            .read(|state, _| state.stats().rows);
        assert_eq!(loaded, 5_000);
    }
}

#[test]
fn a_blocked_pop_waits_in_virtual_time_and_gets_what_another_node_pushes() {
    let mut world = world(3);
    let popped = world.start_job(0, async |presence| {
        presence.blpop("queue", Duration::from_secs(30)).await
    });
    let timed_out = world.start_job(1, async |presence| {
        presence
            .blpop("nothing", Duration::from_millis(2_500))
            .await
    });
    world.run_for(2_000);
    assert!(popped.borrow().is_none() && timed_out.borrow().is_none());
    world.on(2, async |presence| {
        presence.rpush("queue", "job").await.unwrap()
    });
    world.until("it is popped", 200, |_| popped.borrow().is_some());
    let (key, value) = popped.take().unwrap().unwrap().unwrap();
    assert_eq!((&key[..], &value[..]), (&b"queue"[..], &b"job"[..]));
    world.until("the other pop times out", 1_000, |_| {
        timed_out.borrow().is_some()
    });
    assert_eq!(timed_out.take().unwrap().unwrap(), None);
}

#[test]
fn jobs_pause_with_their_process_and_are_dropped_when_it_ends() {
    let mut world = world(2);
    let slept = world.start_job(0, async |_| {
        tokio::time::sleep(Duration::from_secs(1)).await;
    });
    let kept = Rc::new(());
    let held = Rc::clone(&kept);
    world.start_job(1, async move |_| {
        std::future::pending::<()>().await;
        drop(held);
    });
    world.inject(&Fault::Pause { node: 0 });
    world.run_for(2_000);
    assert!(slept.borrow().is_none());
    world.inject(&Fault::Resume { node: 0 });
    assert!(slept.borrow().is_some());
    assert_eq!(Rc::strong_count(&kept), 2);
    world.inject(&Fault::Crash { node: 1 });
    assert_eq!(Rc::strong_count(&kept), 1);
    assert!(!world.run(1, Box::pin(async {})));
}

fn run_scenario(scenario: &Scenario, seed: u64) -> (CoreWorld, u64) {
    let plan = scenario.plan(seed, scenario.nodes, Duration::from_secs(20));
    let mut world = CoreWorld::of(&plan);
    let history = play(&plan, &mut world);
    // Clients and their sessions end with the plan, so let the removals replicate.
    world.run_for(1_000);
    (world, history.trace_hash)
}

/// Whatever faults a scenario injects, the running nodes converge afterwards.
#[test]
#[ignore = "slow"]
fn every_scenario_converges() {
    for scenario in scenarios::ALL {
        let (world, _) = run_scenario(scenario, 1);
        assert!(world.is_settled(), "{}: {world:?}", scenario.name);
    }
}

#[test]
fn a_scenario_is_deterministic_for_a_seed() {
    let hash = |seed| run_scenario(&scenarios::ALL[0], seed).1;
    assert_eq!(hash(1), hash(1));
    assert_ne!(hash(1), hash(2));
}

#[test]
fn equal_seeds_give_equal_traces_and_different_seeds_do_not() {
    let history = |seed| {
        let mut world = CoreWorld::new(seed, 4, &Settings::default());
        world.keep_lines();
        world.settle();
        world.inject(&Fault::Lose {
            from: 0,
            to: 1,
            percent: 10,
        });
        world.on(1, async |presence| presence.incr("n").await.unwrap());
        world.inject(&Fault::Crash { node: 2 });
        world.run_for(3_000);
        world.inject(&Fault::Start { node: 2 });
        world.settle();
        (world.trace_hash(), world.lines().to_owned())
    };
    let (hash, lines) = history(1);
    assert_eq!((hash, lines), history(1));
    assert_ne!(hash, history(2).0);
}
