//! G12: an atomic reply or a message also synchronises the data that was written before it.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use rand::rngs::SmallRng;
use rand::{RngExt as _, SeedableRng};

use super::faults::{InFlightFrame, ROUND_MS};
use super::*;
use crate::protocol::tests::world::drain;
use crate::pubsub::{Event, Mailbox};

const LEADER: usize = 0;
const FOLLOWER: usize = 1;
const FIRST: usize = 2;
const NEXT: usize = 3;
const ALL: [usize; 4] = [LEADER, FOLLOWER, FIRST, NEXT];

const LOCK: &str = "lock";

const YES: Option<Result<AtomicReply>> = Some(Ok(AtomicReply::Flag(true)));
const NO: Option<Result<AtomicReply>> = Some(Ok(AtomicReply::Flag(false)));

fn acquire(lock: &str) -> AtomicCommand {
    AtomicCommand::SetNx {
        key: key(lock),
        value: key("held"),
        seconds: None,
    }
}

fn release(lock: &str) -> AtomicCommand {
    AtomicCommand::CompareAndSet {
        key: key(lock),
        expected: Some(key("held")),
        new: None,
        seconds: None,
    }
}

impl World {
    /// Executes a command while only a bare majority with the caller exchanges frames.
    fn call_via(&mut self, caller: usize, command: AtomicCommand) -> Option<Result<AtomicReply>> {
        let mut call = self.call(caller, command);
        let third = if caller == LEADER { FIRST } else { caller };
        self.exchange(&[third, LEADER, FOLLOWER]);
        call.outcome()
    }

    fn get_number(&self, node: usize, key: &str) -> i64 {
        self.get(node, key)
            .map_or(0, |number| number.parse().unwrap())
    }
}

/// `FIRST` writes under the lock and releases it. `NEXT` has not received that.
fn write_under_lock(world: &mut World) {
    assert_eq!(world.call_via(FIRST, acquire(LOCK)), YES);
    world.set(FIRST, "gold", "7");
    assert_eq!(world.call_via(FIRST, release(LOCK)), YES);
}

/// In this and the following tests no time passes and the link from the writer delivers nothing, so
/// they also show that a broken link or a dead writer delays the next holder by no timer (G10).
#[test]
fn the_next_holder_sees_the_writes_of_the_previous_one() {
    type Fault = fn(&mut World);
    let faults: [Fault; 3] = [
        |_| {},
        |world| world.cut(FIRST, NEXT),
        |world| world.isolate(FIRST),
    ];
    for fault in faults {
        let mut world = World::new(4);
        write_under_lock(&mut world);
        fault(&mut world);
        assert_eq!(world.call_via(NEXT, acquire(LOCK)), YES);
        assert_eq!(world.get_number(NEXT, "gold"), 7);
    }
}

#[test]
fn a_plain_del_releases_a_lock_with_its_data() {
    let mut world = World::new(4);
    assert_eq!(world.call_via(FIRST, acquire(LOCK)), YES);
    world.set(FIRST, "gold", "7");
    world.del(FIRST, LOCK);
    world.exchange(&[FIRST, LEADER]);
    assert_eq!(world.call_via(NEXT, acquire(LOCK)), YES);
    assert_eq!(world.get_number(NEXT, "gold"), 7);
}

#[test]
fn the_next_holder_sees_what_the_leader_wrote_for_the_previous_one() {
    for holder in [FIRST, LEADER] {
        let mut world = World::new(4);
        let counter = "counter";
        assert_eq!(world.call_via(holder, acquire(LOCK)), YES);
        assert_eq!(
            world.call_via(holder, incr(counter)),
            Some(Ok(AtomicReply::Number(1)))
        );
        assert_eq!(world.call_via(holder, release(LOCK)), YES);
        assert_eq!(world.call_via(NEXT, acquire(LOCK)), YES);
        assert_eq!(world.get_number(NEXT, counter), 1, "held by n{holder}");
    }
}

#[test]
fn a_consumer_sees_what_a_leader_wrote_for_the_producer() {
    let mut world = World::new(4);
    let (queue, counter) = ("queue", "counter");
    assert_eq!(
        world.call_via(FIRST, incr(counter)),
        Some(Ok(AtomicReply::Number(1)))
    );
    world.push(FIRST, queue, &["job"]);
    world.exchange(&[FIRST, LEADER]);
    let (_, mut popped) = world.blpop(NEXT, &[queue]);
    world.exchange(&[NEXT, LEADER, FOLLOWER]);
    assert_eq!(
        popped.try_recv(),
        Ok(Some(Ok(Some((key(queue), key("job"))))))
    );
    assert_eq!(world.get_number(NEXT, counter), 1);
}

#[test]
fn a_reply_that_writes_nothing_synchronises_too() {
    let mut world = World::new(4);
    world.set(FIRST, "gold", "7");
    assert_eq!(world.call_via(FIRST, acquire(LOCK)), YES);
    assert_eq!(world.call_via(NEXT, acquire(LOCK)), NO);
    assert_eq!(world.get_number(NEXT, "gold"), 7);
}

/// The call is sent again and succeeds. The caller must not be told that it failed.
#[test]
fn a_held_reply_is_void_once_its_call_is_sent_again() {
    let mut world = World::new(4);
    assert_eq!(world.call_via(FIRST, acquire(LOCK)), YES);
    let mut call = world.call(NEXT, acquire(LOCK));
    world.deliver_all(NEXT, LEADER);
    world.exchange(&[LEADER, FOLLOWER, FIRST]);
    world.deliver_all_but_ops(LEADER, NEXT);
    assert_eq!(call.outcome(), None);
    world.cut(LEADER, NEXT);
    assert_eq!(world.call_via(FIRST, release(LOCK)), YES);
    world.link(LEADER, NEXT);
    world.settle_and_prune();
    assert_eq!(call.outcome(), YES);
    world.assert_no_open_calls();
}

#[test]
fn a_new_leader_passes_on_what_was_written_under_its_predecessor() {
    let mut world = World::new(4);
    world.cut(FIRST, NEXT);
    write_under_lock(&mut world);
    world.mark_down(LEADER);
    let mut call = world.call(NEXT, acquire(LOCK));
    world.run_rounds_on(&ALL[1..], 10);
    assert_eq!(call.outcome(), YES);
    assert_eq!(world.get_number(NEXT, "gold"), 7);
}

#[test]
fn a_majority_that_confirms_a_release_has_the_holders_writes() {
    let mut world = World::new(3);
    let mut call = world.call(FIRST, acquire(LOCK));
    world.flush();
    assert_eq!(call.outcome(), YES);
    world.set(FIRST, "gold", "7");
    world.call(FIRST, release(LOCK));
    world.deliver_all(FIRST, LEADER);
    world.exchange(&[LEADER, FOLLOWER]);
    assert_eq!(world.get(FOLLOWER, LOCK), None);
    assert_eq!(world.get_number(FOLLOWER, "gold"), 7);
}

/// The leader's ordinary writes are in another stream than its rounds, which may overtake them.
#[test]
fn a_plain_del_on_the_leader_releases_a_lock_with_its_data() {
    let mut world = World::new(3);
    let mut call = world.call(LEADER, acquire(LOCK));
    world.flush();
    assert_eq!(call.outcome(), YES);
    world.set(LEADER, "gold", "7");
    world.del(LEADER, LOCK);
    let delayed = world.take_sent(LEADER, FIRST);
    let mut call = world.call(FIRST, acquire(LOCK));
    world.exchange(&[FIRST, LEADER]);
    assert_eq!(call.outcome(), None);
    for frame in &delayed {
        world.deliver_frame(frame);
    }
    world.exchange(&[FIRST, LEADER]);
    assert_eq!(call.outcome(), YES);
    assert_eq!(world.get_number(FIRST, "gold"), 7);
}

#[test]
fn uncontended_commands_add_no_operation() {
    let mut world = World::new(4);
    write_under_lock(&mut world);
    let term = world.nodes[LEADER].current_leader().unwrap().writes_as;
    let before = world.nodes[LEADER].origins.applied(term);
    for _ in 0..10 {
        assert_eq!(world.call_via(FIRST, acquire(LOCK)), YES);
        assert_eq!(world.call_via(FIRST, release(LOCK)), YES);
    }
    assert_eq!(world.nodes[LEADER].origins.applied(term) - before, 20);
}

#[test]
fn ended_calls_are_announced_once_in_five_rounds_unless_they_are_many() {
    for (calls_per_round, announcements) in [(1, 2), (100, 10)] {
        let mut world = World::new(4);
        let counter = "counter";
        let mut announced = Vec::new();
        for _ in 0..10 {
            for _ in 0..calls_per_round {
                world.call(FIRST, incr(counter));
            }
            world.flush();
            world.run_rounds(1);
            announced.push(world.nodes[FIRST].atomic.calls.announced_through);
        }
        announced.dedup();
        assert_eq!(announced.len(), announcements);
    }
}

/// A counter's epoch is the sequence number of its first increment, which a fence shifts.
#[test]
fn a_counter_that_begins_behind_a_fence_converges() {
    for owner in [crate::Owner::SHARED, crate::Owner::NODE] {
        let mut world = World::new(4);
        assert_eq!(world.call_via(FIRST, acquire(LOCK)), YES);
        world.nodes[FIRST]
            .replica
            .incrby(owner, b"gold", 5, world.now)
            .unwrap();
        world.settle_and_prune();
        world.assert_converged();
        assert_eq!(world.get_on_all("gold").as_deref(), Some("5"));
    }
}

/// What the client on a node waits for.
#[derive(Debug, Clone, Copy)]
enum Step {
    Acquire,
    /// An atomic increment under the lock.
    IncrementTurns,
    Release,
    /// The number of a job to push, or of a message to publish.
    Ticket,
    Pop,
}

/// One direction of a link: its delay in milliseconds, and the frames on it with their arrival
/// times.
type Link = (u64, VecDeque<(u64, InFlightFrame)>);

/// One client on each node. They share a lock, a queue and a topic over links of unequal speed.
struct Workload {
    world: World,
    rng: SmallRng,
    links: BTreeMap<(usize, usize), Link>,
    calls: Vec<Option<(Step, CallHandle)>>,
    mailboxes: Vec<Arc<Mailbox<Event>>>,
    lock: String,
    queue: String,
    turns: String,
    tickets: String,
    /// What `gold` and `turns` hold after the last holder's writes.
    expected: (i64, i64),
    checks: usize,
}

impl Workload {
    fn new(seed: u64) -> Self {
        let mut rng = SmallRng::seed_from_u64(seed);
        let nodes = rng.random_range(4..=6);
        let mut world = World::new(nodes);
        let mailboxes = (0..nodes)
            .map(|node| world.subscribe(node, "news"))
            .collect();
        world.flush();
        let [lock, queue, turns, tickets] = ["lock", "queue", "turns", "tickets"].map(String::from);
        let mut delay = || [0, 0, 1, 2, 5, 40][rng.random_range(0..6)];
        let mut links: BTreeMap<_, _> = world
            .pairs()
            .into_iter()
            .map(|pair| (pair, (delay(), VecDeque::new())))
            .collect();
        if rng.random_bool(0.5) {
            links.insert((FIRST, NEXT), (u64::from(u32::MAX), VecDeque::new())); // silently broken
        }
        let calls = (0..nodes).map(|_| None).collect();
        Self {
            world,
            rng,
            links,
            calls,
            mailboxes,
            lock,
            queue,
            turns,
            tickets,
            expected: (0, 0),
            checks: 0,
        }
    }

    fn run(&mut self, duration_ms: u64) {
        let nodes: Vec<usize> = (0..self.calls.len()).collect();
        for at in 1..=duration_ms {
            self.world.advance(1);
            if at % ROUND_MS == 0 {
                self.world.gossip_undelivered(&nodes);
            }
            for (from, to) in self.world.pairs() {
                let (delay, frames) = self.links.get_mut(&(from, to)).unwrap();
                frames.extend(
                    self.world
                        .take_sent(from, to)
                        .into_iter()
                        .map(|sent| (at + *delay, sent)),
                );
                let due: Vec<_> =
                    std::iter::from_fn(|| frames.pop_front_if(|(due, _)| *due <= at)).collect();
                for (_, sent) in due {
                    self.world.deliver_frame(&sent);
                    self.act(to);
                }
            }
            for node in &nodes {
                self.act(*node);
            }
        }
    }

    /// A client checks what it has received, and sends its next command.
    fn act(&mut self, node: usize) {
        for event in drain(&self.mailboxes[node]) {
            let Event::Message { payload, .. } = event else {
                panic!("{event:?}")
            };
            self.check_ticket(node, &payload);
        }
        let next = match &mut self.calls[node] {
            None => Some(
                [Step::Acquire, Step::Acquire, Step::Ticket, Step::Pop]
                    [self.rng.random_range(0..4)],
            ),
            Some((step, call)) => {
                let Some(outcome) = call.outcome() else {
                    return;
                };
                let step = *step;
                self.finish(node, step, &outcome.unwrap())
            }
        };
        self.calls[node] = next.map(|step| {
            let command = match step {
                Step::Acquire => acquire(&self.lock),
                Step::IncrementTurns => incr(&self.turns),
                Step::Release => release(&self.lock),
                Step::Ticket => incr(&self.tickets),
                Step::Pop => pop(&self.queue),
            };
            (step, self.world.call(node, command))
        });
    }

    /// Handles a reply. Returns the step that must follow it.
    fn finish(&mut self, node: usize, step: Step, reply: &AtomicReply) -> Option<Step> {
        match (step, reply) {
            (Step::Acquire, AtomicReply::Flag(true)) => {
                let seen = (
                    self.world.get_number(node, "gold"),
                    self.world.get_number(node, &self.turns),
                );
                assert_eq!(
                    seen, self.expected,
                    "the holder on n{node} reads stale data"
                );
                self.checks += 1;
                if self.rng.random_bool(0.6) {
                    self.expected.0 = self.world.incrby(node, "gold", 1);
                }
                if self.rng.random_bool(0.5) {
                    Some(Step::IncrementTurns)
                } else {
                    self.unlock(node)
                }
            }
            (Step::IncrementTurns, _) => {
                self.expected.1 += 1;
                self.unlock(node)
            }
            (Step::Ticket, AtomicReply::Number(ticket)) => {
                let ticket = ticket.to_string();
                if self.rng.random_bool(0.5) {
                    self.world.push(node, &self.queue, &[&ticket]);
                } else {
                    self.world.nodes[node]
                        .publish(b"news", ticket.as_bytes())
                        .unwrap();
                }
                None
            }
            (Step::Pop, AtomicReply::Value(ticket)) => {
                self.check_ticket(node, ticket);
                None
            }
            (Step::Acquire, AtomicReply::Flag(false))
            | (Step::Release, AtomicReply::Flag(true))
            | (Step::Pop, AtomicReply::Nil) => None,
            unexpected => panic!("{unexpected:?}"),
        }
    }

    fn unlock(&mut self, node: usize) -> Option<Step> {
        if self.rng.random_bool(0.5) {
            return Some(Step::Release);
        }
        self.world.del(node, &self.lock);
        None
    }

    fn check_ticket(&mut self, node: usize, ticket: &[u8]) {
        let ticket: i64 = str::from_utf8(ticket).unwrap().parse().unwrap();
        assert!(
            self.world.get_number(node, &self.tickets) >= ticket,
            "n{node} received ticket {ticket} before its count"
        );
        self.checks += 1;
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(32))]

    #[test]
    fn holders_consumers_and_subscribers_never_read_stale_data(seed: u64) {
        let mut workload = Workload::new(seed);
        workload.run(1_000);
        prop_assert!(workload.checks >= 5, "only {} checks", workload.checks);
    }
}
