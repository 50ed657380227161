//! Voters that follow the cluster, and which side continues when they can form no quorum.

use std::time::Duration;

use headcount_cluster::GoneReason;
use proptest::prelude::*;
use rand::SeedableRng as _;
use rand::rngs::SmallRng;
use rand::seq::IndexedRandom as _;

use super::raft::{cluster, has_event, heal, limits, number, partition, voters};
use super::*;
use crate::protocol::StateEvent;
use crate::telemetry::uptime::TICK_INTERVAL;

/// Ends processes, and gives the evidence to the `witnesses`.
fn kill(world: &mut World, victims: &[usize], witnesses: &[usize]) {
    for victim in victims {
        world.isolate(*victim);
    }
    for (victim, at) in victims
        .iter()
        .flat_map(|a| witnesses.iter().map(|b| (*a, *b)))
    {
        let origin = world.origin(victim);
        world.nodes[at].handle_member_exited(origin);
        world.set_status(at, victim, false);
    }
}

/// The reply to a command, if it takes no timer.
fn at_once(world: &mut World, node: usize) -> Option<Result<AtomicReply>> {
    let mut call = world.call(node, incr("ticket"));
    world.flush();
    call.outcome()
}

/// The nodes that the error of a command tells the operator to forget.
fn awaited(world: &mut World, node: usize) -> Vec<String> {
    match at_once(world, node) {
        Some(Err(Error::TryAgain(TryAgain::NoMajority { absent, .. }))) => absent,
        outcome => panic!("n{node} answered {outcome:?}"),
    }
}

fn run_for(world: &mut World, nodes: &[usize], span: Duration) {
    world.run_rounds_on(nodes, span.as_secs() as usize * 5);
}

#[test]
fn any_survivors_of_kills_continue_without_a_timer() {
    for size in 2..=6 {
        for mask in 1..(1 << size) - 1 {
            let (victims, survivors): (Vec<_>, Vec<_>) =
                (0..size).partition(|it| mask >> it & 1 == 1);
            let mut world = cluster(size);
            assert_eq!(at_once(&mut world, 0), number(1));
            kill(&mut world, &victims, &survivors);
            assert_eq!(
                at_once(&mut world, survivors[0]),
                number(2),
                "{victims:?} of {size}"
            );
            let names: Vec<_> = survivors.iter().map(|it| format!("n{it}")).collect();
            assert_eq!(voters(&world, survivors[0]), names);
        }
    }
}

#[test]
fn one_witness_of_the_exits_suffices() {
    let mut world = cluster(5);
    kill(&mut world, &[0, 1, 2], &[4]);
    partition(&mut world, &[3], &[0, 1, 2]);
    world.flush();
    assert_eq!(at_once(&mut world, 3), number(1));
}

#[test]
fn a_refused_connection_is_no_exit() {
    let mut world = cluster(3);
    for node in [0, 1] {
        let origin = world.origin(node);
        world.nodes[2].handle_member_crashed(origin);
    }
    partition(&mut world, &[2], &[0, 1]);
    run_for(&mut world, &[0, 1, 2], Duration::from_mins(2));
    assert_eq!(awaited(&mut world, 2), ["n0", "n1"]);
    let error = at_once(&mut world, 2).unwrap().unwrap_err().to_string();
    assert!(error.contains("`FORGET n0 n1`"), "{error}");
}

#[test]
fn survivors_await_a_silent_voter_until_it_is_forgotten() {
    let mut world = cluster(5);
    partition(&mut world, &[1], &[0, 2, 3, 4]);
    kill(&mut world, &[0, 2], &[3, 4]);
    run_for(&mut world, &[3, 4], Duration::from_mins(2));
    assert_eq!(awaited(&mut world, 4), ["n1"]);
    world.nodes[4].forget_node(&member(1, 1).node).unwrap();
    world.remove_node(1, GoneReason::Forgotten, &[3, 4]);
    world.flush();
    assert_eq!(ticket(&mut world, 4, &[3, 4]), number(1));
}

#[test]
fn only_most_remaining_members_continue_after_all_voters_have_exited() {
    let mut world = cluster(8);
    partition(&mut world, &[5], &[6, 7]);
    kill(&mut world, &[0, 1, 2, 3, 4], &[5, 6, 7]);
    assert_eq!(ticket(&mut world, 6, &[5, 6, 7]), number(1));
    assert_eq!(awaited(&mut world, 5), ["n6", "n7"]);
}

#[test]
fn a_member_that_was_lost_long_ago_does_not_hold_up_a_surviving_voter() {
    let mut world = cluster(3);
    partition(&mut world, &[2], &[0, 1]);
    run_for(&mut world, &[0, 1], Duration::from_secs(55));
    assert_eq!(voters(&world, 1), ["n0", "n1", "n2"]);
    run_for(&mut world, &[0, 1], Duration::from_secs(10));
    assert_eq!(voters(&world, 1), ["n0", "n1"]);
    kill(&mut world, &[0], &[1]);
    assert_eq!(at_once(&mut world, 1), number(1));
}

#[test]
fn the_half_with_the_leader_continues_and_the_other_refuses() {
    for (one, other) in [(&[0][..], &[1][..]), (&[0, 3], &[1, 2])] {
        let all = [one, other].concat();
        let mut world = cluster(all.len());
        assert_eq!(at_once(&mut world, other[0]), number(1));
        partition(&mut world, one, other);
        assert_eq!(at_once(&mut world, one[one.len() - 1]), number(2));
        run_for(&mut world, &all, Duration::from_mins(2));
        assert_eq!(awaited(&mut world, other[0]).len(), one.len());
        heal(&mut world);
        assert_eq!(at_once(&mut world, other[0]), number(3));
        assert_eq!(voters(&world, 0).len(), all.len());
        let is_warning = |it: &StateEvent| {
            matches!(
                it,
                StateEvent::GenerationsMet | StateEvent::Recovered { .. }
            )
        };
        assert!(!world.nodes.iter_mut().any(|it| has_event(it, is_warning)));
    }
}

#[test]
fn a_tie_waits_for_a_link_that_was_closed_but_not_for_one_that_was_silent() {
    for (silent_ticks, is_broken) in [(0, false), (80, true)] {
        let mut world = cluster(2);
        assert_eq!(at_once(&mut world, 1), number(1));
        for _ in 0..silent_ticks {
            world.advance(TICK_INTERVAL.as_millis() as u64);
        }
        world.cut(0, 1);
        world.run_rounds_on(&[0], 1);
        assert_eq!(world.nodes[0].is_leader(), is_broken);
    }
}

#[test]
fn a_former_leader_breaks_no_tie() {
    let mut world = cluster(4);
    partition(&mut world, &[0], &[1, 2, 3]);
    assert_eq!(at_once(&mut world, 1), number(1));
    assert!(world.nodes[1].is_leader());
    partition(&mut world, &[3], &[1, 2]);
    world.introduce(0, 3);
    assert_eq!(ticket(&mut world, 2, &[0, 1, 2, 3]), number(2));
    assert_eq!(awaited(&mut world, 0), ["n1", "n2"]);
}

#[test]
fn an_exit_does_not_make_a_minority_with_the_leader_a_half() {
    let mut world = cluster(5);
    partition(&mut world, &[0, 1], &[2, 3]);
    kill(&mut world, &[4], &[0, 1, 2, 3]);
    world.run_rounds_on(&[0, 1, 2, 3], 20);
    assert_eq!(awaited(&mut world, 0), ["n2", "n3"]);
    assert_eq!(awaited(&mut world, 2), ["n0", "n1"]);
}

#[test]
fn named_voters_neither_follow_the_cluster_nor_break_ties() {
    let limits = Limits {
        voters: [0, 1].map(|node| member(node, 1).node).into(),
        ..limits()
    };
    let mut world = World::with_limits(2, &limits);
    world.settle();
    let leader = usize::from(world.nodes[1].is_leader());
    kill(&mut world, &[1 - leader], &[leader]);
    run_for(&mut world, &[leader], Duration::from_mins(2));
    assert!(world.nodes[leader].lacks_majority());
}

#[test]
fn with_any_a_minority_proceeds_after_thirty_seconds() {
    let mut world = cluster(3);
    for node in &mut world.nodes {
        node.replica.limits.home_requires = HomeRequires::Any;
    }
    partition(&mut world, &[2], &[0, 1]);
    run_for(&mut world, &[0, 1, 2], Duration::from_secs(29));
    assert_eq!(awaited(&mut world, 2), ["n0", "n1"]);
    run_for(&mut world, &[0, 1, 2], Duration::from_secs(2));
    assert_eq!(
        [2, 0].map(|it| at_once(&mut world, it)),
        [number(1), number(1)]
    );
    heal(&mut world);
    assert_eq!(
        [2, 0].map(|it| at_once(&mut world, it)),
        [number(3), number(4)]
    );
}

#[test]
fn a_node_that_is_not_needed_as_a_voter_is_ready_without_a_timer() {
    let mut world = cluster(3);
    let mut second = member(3, 9);
    second.addr.set_ip(world.members[1].addr.ip());
    world.add(second, limits());
    world.run_rounds(2);
    assert!(world.nodes[3].ready().is_some());
    assert_eq!(voters(&world, 3), ["n0", "n1", "n2"]);
}

#[test]
fn a_voter_that_has_left_before_its_removal_is_not_awaited() {
    let mut world = cluster(2);
    world.nodes[0].close();
    world.settle_calls(0);
    world.deliver_all(0, 1);
    world.remove_node(0, GoneReason::Left, &[1]);
    assert_eq!(ticket(&mut world, 1, &[1]), number(1));
}

/// Kills, joins and partitions at any point of an election, a generation or a change of the voters.
struct Exploration {
    world: World,
    rng: SmallRng,
    running: Vec<usize>,
    /// The open calls, each with its node and the number of kills before it.
    calls: Vec<(usize, usize, CallHandle)>,
    /// The results, each with the number of kills before its call.
    results: Vec<(i64, usize)>,
    kills: usize,
}

impl Exploration {
    fn step(&mut self) {
        let node = *self.running.choose(&mut self.rng).unwrap();
        match self.rng.random_range(0..40) {
            0 if self.running.len() > 1 => self.kill(node),
            1 if self.world.nodes.len() < 9 => self.join(node),
            2 | 3 => self.split(),
            4 | 5 => self.reconnect(),
            6..12 => self
                .calls
                .push((node, self.kills, self.world.call(node, incr("n")))),
            12..14 => self
                .world
                .run_rounds_on(&self.running, self.rng.random_range(1..8)),
            14 => self.world.gossip_undelivered(&self.running),
            _ => {
                for _ in 0..self.rng.random_range(1..12) {
                    let [from, to] = [(); 2].map(|()| *self.running.choose(&mut self.rng).unwrap());
                    self.world.transmit(from, usize::MAX);
                    while self.world.deliver(from, to, false) && self.rng.random_bool(0.7) {}
                    self.world.settle_calls(to);
                }
            }
        }
        self.check_results();
    }

    fn kill(&mut self, victim: usize) {
        self.running.retain(|it| *it != victim);
        self.calls.retain(|(node, ..)| *node != victim);
        let linked = self.running.iter().copied();
        let witnesses: Vec<_> = linked
            .filter(|it| self.world.is_linked(*it, victim))
            .collect();
        kill(&mut self.world, &[victim], &witnesses);
        self.kills += 1;
    }

    fn join(&mut self, seed: usize) {
        let mut side = self.running.clone();
        side.retain(|it| *it == seed || self.world.is_linked(*it, seed));
        let index = self.world.nodes.len();
        (self.world).add_with_peers(member(index, 1 + index as u64), limits(), &side);
        self.running.push(index);
    }

    fn split(&mut self) {
        let nodes = self.running.iter();
        let (one, other): (Vec<_>, Vec<_>) = nodes.partition(|_| self.rng.random_bool(0.5));
        for (a, b) in one.iter().flat_map(|a| other.iter().map(|b| (*a, *b))) {
            if self.world.is_linked(a, b) {
                partition(&mut self.world, &[a], &[b]);
            }
        }
    }

    fn reconnect(&mut self) {
        for (a, b) in self.world.pairs() {
            if self.running.contains(&a) && self.running.contains(&b) && !self.world.is_linked(a, b)
            {
                self.world.introduce(a, b);
            }
        }
    }

    /// A result may repeat only if a kill has followed its first call.
    fn check_results(&mut self) {
        for (node, kills, mut call) in std::mem::take(&mut self.calls) {
            match call.outcome() {
                Some(Ok(AtomicReply::Number(sum))) => {
                    let is_repeated = self.results.contains(&(sum, self.kills));
                    assert!(
                        !is_repeated || kills < self.kills,
                        "{sum} was returned twice"
                    );
                    self.results.push((sum, kills));
                }
                Some(_) => {}
                None => self.calls.push((node, kills, call)),
            }
        }
    }
}

fn explore(seed: u64) {
    let mut rng = SmallRng::seed_from_u64(seed);
    let size = rng.random_range(2..=6);
    let mut it = Exploration {
        world: cluster(size),
        rng,
        running: (0..size).collect(),
        calls: Vec::new(),
        results: Vec::new(),
        kills: 0,
    };
    for _ in 0..300 {
        it.step();
    }
    it.reconnect();
    it.world.run_rounds_on(&it.running, 60);
    // The operator's remedy must suffice for the nodes that were lost silently.
    let (running, node) = (&it.running, it.running[0]);
    for lost in (0..it.world.nodes.len()).filter(|it| !running.contains(it)) {
        for at in running {
            let _ = it.world.nodes[*at].forget_node(&member(lost, 1).node);
        }
        it.world.remove_node(lost, GoneReason::Forgotten, running);
    }
    for at in running {
        it.world.nodes[*at].proceed();
    }
    it.world.run_rounds_on(running, 60);
    let outcome = ticket(&mut it.world, node, running);
    assert_eq!(outcome, number(1));
}

proptest! {
    #[test]
    fn no_two_sides_grant_at_any_point_of_a_change(seed: u64) {
        explore(seed);
    }
}
