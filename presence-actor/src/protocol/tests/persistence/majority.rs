//! A majority repeats no reply through restarts and power losses.

use futures::channel::oneshot::Receiver;
use headcount_cluster::primitives::limits::MAX_MESSAGE_BYTES;
use rand::rngs::SmallRng;
use rand::{RngExt as _, SeedableRng as _};

use super::cluster::{MockFile, PersistentCluster};
use crate::format::atomic::{AtomicCommand, AtomicReply};
use crate::format::dot::Owner;
use crate::protocol::atomic::{CallStart, Executed};
use crate::protocol::tests::world::member;
use crate::protocol::{LogWrite, StateEvent};
use crate::telemetry::health::Condition;
use crate::types::batch_sizes::BatchSizes;
use crate::types::error::{Error, Result, TryAgain};
use crate::types::home_requires::HomeRequires;
use crate::types::limits::{Limits, MAX_TRANSACTION_BUFFER_BYTES};

pub(super) const ORDERS: [[usize; 3]; 6] = [
    [0, 1, 2],
    [0, 2, 1],
    [1, 0, 2],
    [1, 2, 0],
    [2, 0, 1],
    [2, 1, 0],
];

pub(super) fn increment() -> AtomicCommand {
    AtomicCommand::Increment {
        key: b"ticket"[..].into(),
        field: None,
        by: 1,
        seconds: None,
    }
}

pub(super) fn cluster(nodes: usize, voters: usize) -> PersistentCluster {
    let limits = Limits {
        home_requires: HomeRequires::Majority,
        voters: (0..voters).map(|node| member(node, 1).node).collect(),
        ..Limits::default()
    };
    let mut cluster = PersistentCluster::with_limits(nodes, &limits, BatchSizes::default());
    cluster.run_rounds(5);
    cluster
}

pub(super) fn next_ticket(cluster: &mut PersistentCluster, node: usize) -> Result<AtomicReply> {
    let now = cluster.now;
    match cluster.nodes[node].call(increment(), now)? {
        CallStart::Executed(executed) => Ok(executed.reply),
        CallStart::Pending { mut outcome, .. } => {
            cluster.run_rounds(20);
            outcome
                .try_recv()
                .unwrap()
                .expect("the call has ended")
                .map(|executed| executed.reply)
        }
    }
}

pub(super) fn start(cluster: &mut PersistentCluster, node: usize) {
    cluster.restore(node);
    cluster.join(node);
    cluster.run_rounds(20);
    // A founder that was waiting may first wait for its vote.
    if cluster.nodes[node].ready().is_none() {
        cluster.run_rounds(20);
    }
    assert!(cluster.nodes[node].ready().is_some() || cluster.waits_for_files(node));
}

#[test]
#[ignore = "slow"]
fn nodes_that_stop_and_start_in_any_order_repeat_no_ticket() {
    for (stops, starts) in ORDERS
        .into_iter()
        .flat_map(|stops| ORDERS.map(|starts| (stops, starts)))
    {
        let mut cluster = cluster(3, 0);
        let mut next = 1;
        for node in stops {
            assert_eq!(
                next_ticket(&mut cluster, node),
                Ok(AtomicReply::Number(next))
            );
            next += 1;
            cluster.leave(node);
        }
        let mut is_last_back = false;
        for node in starts {
            start(&mut cluster, node);
            is_last_back |= node == stops[2];
            if !is_last_back && cluster.waits_for_files(node) {
                continue;
            }
            let outcome = next_ticket(&mut cluster, node);
            if is_last_back {
                assert_eq!(
                    outcome,
                    Ok(AtomicReply::Number(next)),
                    "stops {stops:?}, starts {starts:?}"
                );
                next += 1;
            } else {
                let is_refused =
                    matches!(outcome, Err(Error::TryAgain(TryAgain::NoMajority { .. })));
                assert!(
                    is_refused,
                    "stops {stops:?}, starts {starts:?}: {outcome:?}"
                );
            }
        }
    }
}

#[test]
fn any_two_of_three_disks_resume_after_a_power_loss() {
    for [first, second, _] in ORDERS {
        let mut cluster = cluster(3, 3);
        assert_eq!(next_ticket(&mut cluster, 0), Ok(AtomicReply::Number(1)));
        cluster.crash_all();
        start(&mut cluster, first);
        start(&mut cluster, second);
        assert_eq!(next_ticket(&mut cluster, first), Ok(AtomicReply::Number(2)));
    }
}

#[test]
fn the_log_is_truncated_only_when_the_data_file_has_its_entries() {
    let mut cluster = cluster(1, 1);
    let now = cluster.now;
    for _ in 0..50 {
        let _call = cluster.nodes[0].call(increment(), now);
        cluster.flush();
    }
    cluster.run_rounds(30);
    let length = cluster.files[0].log.len();
    cluster.persist(0);
    cluster.run_rounds(30);
    assert!(cluster.files[0].log.len() < length / 10);
    cluster.crash(0);
    start(&mut cluster, 0);
    assert_eq!(next_ticket(&mut cluster, 0), Ok(AtomicReply::Number(51)));
}

#[test]
#[ignore = "slow"]
fn beyond_256_mib_the_log_grows_only_while_the_data_file_is_written() {
    let mut cluster = cluster(1, 1);
    let (now, value) = (cluster.now, vec![b'x'; 1_000_000]);
    let node = &mut cluster.nodes[0];
    let waits_for_data = (0..300).any(|_| {
        node.run_round(now, |state| {
            (state.replica.set(Owner::SHARED, b"k", &value, None, now)).unwrap();
        });
        node.drive_atomic(now);
        let mut needs_data = false;
        while let Some(write) = node.take_log_write() {
            needs_data |= write.needs_data;
            node.handle_log_saved(&write);
            node.drive_atomic(now);
            while node.work(now) {}
        }
        needs_data
    });
    assert!(waits_for_data);
    assert!((256 << 20..258 << 20).contains(&node.log_bytes()));
}

fn assert_applies_a_transaction_beyond(bytes: usize, nodes: usize) {
    let mut cluster = cluster(nodes, nodes);
    let (now, value) = (cluster.now, vec![b'x'; 10 << 20]);
    let leader = cluster.nodes.iter_mut().find(|it| it.is_leader()).unwrap();
    leader.run_round(now, |state| {
        state.replica.begin_transaction();
        for _ in 0..=bytes / value.len() {
            (state.replica.set(Owner::SHARED, b"k", &value, None, now)).unwrap();
        }
        (state.replica.set(Owner::SHARED, b"k", b"end", None, now)).unwrap();
    });
    cluster.work();
    cluster.flush();
    assert_eq!(next_ticket(&mut cluster, 0), Ok(AtomicReply::Number(1)));
    for node in 0..nodes {
        assert_eq!(cluster.get(node, "k").as_deref(), Some("end"));
    }
}

#[test]
#[ignore = "slow"]
fn a_round_may_exceed_the_largest_message() {
    assert_applies_a_transaction_beyond(MAX_MESSAGE_BYTES, 2);
}

#[test]
#[ignore = "slow"]
fn a_round_may_exceed_the_buffer_for_transactions() {
    assert_applies_a_transaction_beyond(MAX_TRANSACTION_BUFFER_BYTES, 1);
}

#[test]
fn a_round_that_cannot_be_applied_is_a_health_condition() {
    let mut cluster = cluster(3, 3);
    let is_stalled = |cluster: &PersistentCluster| {
        let leader = cluster.nodes.iter().find(|it| it.is_leader()).unwrap();
        (leader.health(true, false).conditions).contains(&Condition::LogStalled)
    };
    assert_eq!(next_ticket(&mut cluster, 0), Ok(AtomicReply::Number(1)));
    let now = cluster.now;
    let leader = cluster.nodes.iter_mut().find(|it| it.is_leader()).unwrap();
    leader.run_round(now, |state| {
        (state.replica.set(Owner::SHARED, b"k", b"v", None, now)).unwrap();
        state.replica.corrupt_round();
    });
    cluster.work();
    cluster.run_rounds(2);
    assert!(!is_stalled(&cluster));
    cluster.run_rounds(100);
    assert!(is_stalled(&cluster));
}

#[test]
fn a_voter_whose_files_were_replaced_by_older_ones_rejoins_with_a_new_id() {
    for replaces_log in [false, true] {
        let mut cluster = cluster(3, 3);
        let node = (0..3).find(|it| !cluster.nodes[*it].is_leader()).unwrap();
        let (pages, log) = (
            cluster.files[node].pages.clone(),
            cluster.files[node].log.clone(),
        );
        assert_eq!(next_ticket(&mut cluster, 0), Ok(AtomicReply::Number(1)));
        cluster.persist_all();
        cluster.run_rounds(30);
        cluster.crash(node);
        cluster.files[node].pages = pages;
        if replaces_log {
            cluster.files[node].log = log;
        }
        start(&mut cluster, node);
        let mut events = std::iter::from_fn(|| cluster.nodes[node].poll_event());
        assert_eq!(events.any(|it| it == StateEvent::LogIsStale), replaces_log);
        cluster.crash((node + 1) % 3);
        assert_eq!(next_ticket(&mut cluster, node), Ok(AtomicReply::Number(2)));
    }
}

#[test]
fn a_node_that_missed_a_restore_does_not_depose_the_leader_of_the_rebuilt_cluster() {
    let mut cluster = cluster(3, 0);
    cluster.crash_all();
    for node in [0, 1] {
        cluster.files[node] = MockFile::default();
        start(&mut cluster, node);
    }
    let now = cluster.now;
    cluster.nodes[0].replica.record_restore(now).unwrap();
    assert_eq!(next_ticket(&mut cluster, 0), Ok(AtomicReply::Number(1)));
    cluster.restore(2);
    cluster.nodes[2].drive_atomic(now);
    cluster.join(2);
    cluster.run_rounds(2);
    assert!(cluster.nodes[2].has_obsolete_file());
    cluster.crash(2);
    assert_eq!(next_ticket(&mut cluster, 0), Ok(AtomicReply::Number(2)));
}

#[test]
fn commands_fail_while_most_disks_hang_and_resume_afterwards() {
    let mut cluster = cluster(3, 3);
    let now = cluster.now;
    drop(cluster.nodes[0].call(increment(), now));
    // The world's own rounds save no log.
    (*cluster).run_rounds(20);
    let refusal = cluster.nodes[1].check_majority();
    assert!(
        matches!(refusal, Err(Error::TryAgain(TryAgain::NoVoters { .. }))),
        "{refusal:?}"
    );
    cluster.run_rounds(20);
    assert_eq!(next_ticket(&mut cluster, 1), Ok(AtomicReply::Number(2)));
}

/// Calls, frames, disk writes and faults in a random order.
struct RandomRun {
    cluster: PersistentCluster,
    rng: SmallRng,
    /// The write that each node's disk is busy with.
    writes: Vec<Option<LogWrite>>,
    /// Each pending call, with the highest ticket that had been returned when it began.
    calls: Vec<(Receiver<Result<Executed>>, i64)>,
    tickets: Vec<i64>,
}

impl RandomRun {
    fn step(&mut self) {
        let count = self.writes.len();
        let [node, other] = [(); 2].map(|()| self.rng.random_range(0..count));
        let (cluster, choice) = (&mut self.cluster, self.rng.random_range(0..1000));
        let now = cluster.now;
        if !cluster.files[node].is_open {
            if choice < 30 {
                cluster.restore(node);
                cluster.join(node);
            }
            return;
        }
        let is_pair = node != other && cluster.files[other].is_open;
        match choice {
            0..60 => {
                if let Ok(CallStart::Pending { outcome, .. }) =
                    cluster.nodes[node].call(increment(), now)
                {
                    self.calls
                        .push((outcome, self.tickets.iter().copied().max().unwrap_or(0)));
                }
            }
            // Later entries depend on it.
            60..70 => cluster.set(node, "merged", "v"),
            70..720 => {
                cluster.transmit(other, 2);
                while cluster.deliver(other, node, choice % 8 == 0) && self.rng.random_bool(0.7) {}
            }
            720..900 => match self.writes[node].take() {
                None => self.writes[node] = cluster.nodes[node].take_log_write(),
                Some(write) => {
                    cluster.write_log(node, &write);
                    cluster.nodes[node].handle_log_saved(&write);
                }
            },
            900..910 => cluster.persist(node),
            910..970 => {
                cluster.now = now.plus_ms(70);
                cluster.gossip(node);
            }
            970..990 if is_pair => cluster.introduce(node, other),
            990..994 if is_pair => cluster.cut(node, other),
            994..996 => self.lose_power(node),
            996 => (0..count).for_each(|node| self.lose_power(node)),
            _ => {}
        }
        let now = self.cluster.now;
        while self.cluster.nodes[node].work(now) {}
        self.collect_tickets();
    }

    fn lose_power(&mut self, node: usize) {
        if let Some(write) = self.writes[node].take().filter(|_| self.rng.random()) {
            self.cluster.write_log(node, &write);
        }
        self.cluster.crash(node);
    }

    fn collect_tickets(&mut self) {
        self.calls
            .retain_mut(|(outcome, highest)| match outcome.try_recv() {
                Ok(None) => true,
                Ok(Some(Ok(executed))) => {
                    let ticket = executed.reply.into_number();
                    assert!(
                        ticket > *highest && !self.tickets.contains(&ticket),
                        "{ticket} is repeated"
                    );
                    self.tickets.push(ticket);
                    false
                }
                Ok(Some(Err(_))) | Err(_) => false,
            });
    }
}

#[test]
#[ignore = "slow"]
fn power_losses_at_any_write_repeat_no_ticket() {
    let seeds = std::env::var("PROPTEST_CASES").map_or(256, |it| it.parse().unwrap());
    let mut total = 0;
    for seed in 0..seeds {
        let (nodes, voters) = [(3, 3), (3, 0), (4, 3), (6, 0)][seed as usize % 4];
        println!("seed {seed}");
        let mut run = RandomRun {
            cluster: cluster(nodes, voters),
            rng: SmallRng::seed_from_u64(seed),
            writes: (0..nodes).map(|_| None).collect(),
            calls: Vec::new(),
            tickets: Vec::new(),
        };
        (0..2000 * nodes).for_each(|_| run.step());
        (0..nodes).for_each(|node| run.lose_power(node));
        (0..nodes).for_each(|node| start(&mut run.cluster, node));
        run.cluster.run_rounds(30);
        let last = next_ticket(&mut run.cluster, 0).unwrap().into_number();
        assert!(run.tickets.iter().all(|ticket| *ticket < last));
        run.cluster.run_rounds(30);
        assert_eq!(run.cluster.get_on_all("ticket"), Some(last.to_string()));
        run.cluster.check_invariants();
        total += run.tickets.len() as u64;
    }
    assert!(total > 10 * seeds, "only {total} calls have succeeded");
}
