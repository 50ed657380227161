//! Two home nodes pop the same elements of a queue for different callers.
//!
//! In each round, the queue's home node cannot send while clients call `LPOP`, so the next home
//! node takes over and pops the same elements. In about half of the rounds, the first callers wait
//! for their replies; in the others, they cancel. The old home node's links then recover: first to
//! the other nodes, and last to the new home node.

use headcount_cluster::NodeId;
use headcount_cluster::primitives::rendezvous;

use super::races::add_races;
use crate::shared::generator::{Activity, PlanBuilder, Workload};
use crate::shared::plan::{ClientRequest, Fault, HandleKind, HomeRequires};
use crate::verification::scenarios::Scenario;

pub(crate) const SCENARIO: Scenario = Scenario {
    name: "popped-twice",
    about: "a queue's home node cannot send while all nodes pop, and then reaches the next home \
            node later than the others",
    nodes: 5,
    generate,
};

/// The first of the popping clients. Each node has many, so that new pops start while others are
/// pending.
const FIRST_POPPER: usize = 2_000;
const POPPERS_PER_NODE: usize = 60;

fn generate(builder: &mut PlanBuilder) {
    // With a majority, the guarantees of atomic commands hold at all times.
    builder.settings.home_requires = HomeRequires::Majority;
    builder.settings.latency_ms = builder.rng.one(&[(1, 10), (20, 60)]);
    Workload::of(2_000, &[(Activity::Entries, 1)]).draw(builder);
    let has_crashes = builder.rng.percent(30);
    let mut poppers = vec![0; builder.nodes];
    for (turn, at) in builder
        .moments(6_000, 12_000, 18_000)
        .into_iter()
        .enumerate()
    {
        let order = builder.rng.shuffled(builder.nodes);
        let (home, next, others) = (order[0], order[1], &order[2..]);
        let queue = find_queue(home, next, builder.nodes);
        let client = (FIRST_POPPER + POPPERS_PER_NODE * next) as u32;
        builder.command(
            at - 1_500,
            client,
            next,
            HandleKind::Shared,
            format!("RPUSH {queue} {turn}.a {turn}.b {turn}.c"),
        );

        // Callers either wait, and get replies from both home nodes just after the next one takes
        // over, or have cancelled by then.
        let callers_wait = builder.rng.percent(50);
        let until = at
            + if callers_wait {
                builder.rng.between(3_100, 4_300)
            } else {
                builder.rng.between(4_000, 6_500)
            };
        let later = until + builder.rng.between(800, 2_000);
        builder.silence(at, until, &[home], others);
        builder.silence(at, later, &[home], &[next]);
        // If callers wait, the next home's pops are confirmed late. Otherwise the old home's pops
        // arrive while it is still marked Down, and reach the next home late.
        let (slow, slow_back) = if callers_wait { (500, 300) } else { (30, 350) };
        let (slow, slow_back) = (
            builder.rng.between(10, slow) as u32,
            builder.rng.between(10, slow_back) as u32,
        );
        let (min_ms, max_ms) = builder.settings.latency_ms;
        for &other in others {
            if !callers_wait {
                builder.fault(
                    at,
                    Fault::Lose {
                        from: home,
                        to: other,
                        percent: 100,
                    },
                );
                builder.fault(
                    later,
                    Fault::Lose {
                        from: home,
                        to: other,
                        percent: 0,
                    },
                );
            }
            builder.fault(
                at,
                Fault::Delay {
                    from: next,
                    to: other,
                    min_ms: slow / 2,
                    max_ms: slow,
                },
            );
            builder.fault(
                at,
                Fault::Delay {
                    from: other,
                    to: next,
                    min_ms: slow_back / 2,
                    max_ms: slow_back,
                },
            );
            builder.between(later + 500, next, other, |from, to| Fault::Delay {
                from,
                to,
                min_ms,
                max_ms,
            });
        }
        if has_crashes && builder.rng.percent(50) {
            let dies = until + builder.rng.between(50, 1_200);
            let starts = dies + builder.rng.between(20, 200);
            builder.restart(dies, starts, next);
        }

        // Pop at the muted home node.
        let timeout_ms = if callers_wait { 60_000 } else { 3_000 };
        add_pops(
            builder,
            &mut poppers,
            &queue,
            (at - 400, at + 600),
            timeout_ms,
        );
        // Pop at the next home node.
        if builder.rng.percent(30) {
            add_pops(builder, &mut poppers, &queue, (at + 3_000, until), 4_000);
        }
        // Pop while the next home node hands the key back.
        add_pops(builder, &mut poppers, &queue, (until, until + 700), 4_000);
    }
    // Keep home nodes active, so that they already hold a lease when a pop arrives.
    add_races(builder);
}

/// Pops an element from some nodes. Each client cancels within the given timeout.
fn add_pops(
    builder: &mut PlanBuilder,
    poppers: &mut [usize],
    queue: &str,
    (from, to): (u64, u64),
    timeout_ms: u64,
) {
    for (node, last) in poppers.iter_mut().enumerate() {
        if builder.rng.percent(40) {
            continue;
        }
        let popper = 1 + *last % (POPPERS_PER_NODE - 1);
        *last += 1;
        let client = (FIRST_POPPER + POPPERS_PER_NODE * node + popper) as u32;
        let (at, timeout_ms) = (
            builder.rng.between(from, to),
            builder.rng.between(timeout_ms / 4, timeout_ms),
        );
        builder.command(
            at,
            client,
            node,
            HandleKind::Shared,
            format!("LPOP {queue}"),
        );
        builder.ask(at + timeout_ms, client, node, ClientRequest::GiveUp);
    }
}

/// Finds a queue whose home node is `home`, and would be `next` without it.
fn find_queue(home: usize, next: usize, nodes: usize) -> String {
    let names: Vec<NodeId> = (0..nodes)
        .filter_map(|node| NodeId::new(format!("n{node}")).ok())
        .collect();
    let is_home = |queue: &str, node: usize, without: Option<usize>| {
        let candidates = names
            .iter()
            .enumerate()
            .filter(|(other, _)| Some(*other) != without);
        rendezvous::home(queue.as_bytes(), candidates.map(|(_, name)| name)) == Some(&names[node])
    };
    let queues = (0_u32..).map(|number| format!("queue:{number}"));
    let mut matching =
        queues.filter(|queue| is_home(queue, home, None) && is_home(queue, next, Some(home)));
    matching
        .next()
        .expect("every node is the home of some keys")
}
