//! Two leaders pop the same elements of a queue for different callers, and only one may reply.
//!
//! In each round, a node cannot send while clients call `LPOP`. If it leads, another takes over and
//! pops the same elements. In about half of the rounds, the first callers wait for their replies; in
//! the others, they cancel. The muted node's links then recover, one of them later than the others.

use super::races::add_races;
use crate::shared::generator::{Activity, PlanBuilder, Workload};
use crate::shared::plan::{ClientRequest, Fault, HandleKind};
use crate::verification::scenarios::Scenario;

pub(crate) const SCENARIO: Scenario = Scenario {
    name: "popped-twice",
    about: "a node cannot send while all nodes pop, and then reaches one peer later than the others",
    nodes: 5,
    generate,
};

/// The first of the popping clients. Each node has many, so that new pops start while others are
/// pending.
const FIRST_POPPER: usize = 2_000;
const POPPERS_PER_NODE: usize = 60;

fn generate(builder: &mut PlanBuilder) {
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
        let (muted, late, others) = (order[0], order[1], &order[2..]);
        let queue = format!("queue:{muted}.{late}");
        let client = (FIRST_POPPER + POPPERS_PER_NODE * late) as u32;
        builder.command(
            at - 1_500,
            client,
            late,
            HandleKind::Shared,
            format!("RPUSH {queue} {turn}.a {turn}.b {turn}.c"),
        );

        // Callers either wait, and get replies from both leaders just after the second takes
        // over, or have cancelled by then.
        let callers_wait = builder.rng.percent(50);
        let until = at
            + if callers_wait {
                builder.rng.between(3_100, 4_300)
            } else {
                builder.rng.between(4_000, 6_500)
            };
        let later = until + builder.rng.between(800, 2_000);
        builder.silence(at, until, &[muted], others);
        builder.silence(at, later, &[muted], &[late]);
        // If callers wait, a new leader's pops are confirmed late. Otherwise the old leader's pops
        // arrive while it is still marked Down, and reach one peer late.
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
                        from: muted,
                        to: other,
                        percent: 100,
                    },
                );
                builder.fault(
                    later,
                    Fault::Lose {
                        from: muted,
                        to: other,
                        percent: 0,
                    },
                );
            }
            builder.fault(
                at,
                Fault::Delay {
                    from: late,
                    to: other,
                    min_ms: slow / 2,
                    max_ms: slow,
                },
            );
            builder.fault(
                at,
                Fault::Delay {
                    from: other,
                    to: late,
                    min_ms: slow_back / 2,
                    max_ms: slow_back,
                },
            );
            builder.between(later + 500, late, other, |from, to| Fault::Delay {
                from,
                to,
                min_ms,
                max_ms,
            });
        }
        if has_crashes && builder.rng.percent(50) {
            let dies = until + builder.rng.between(50, 1_200);
            let starts = dies + builder.rng.between(20, 200);
            builder.restart(dies, starts, late);
        }

        // Pop as the node is muted.
        let timeout_ms = if callers_wait { 60_000 } else { 3_000 };
        add_pops(
            builder,
            &mut poppers,
            &queue,
            (at - 400, at + 600),
            timeout_ms,
        );
        // Pop after the failover.
        if builder.rng.percent(30) {
            add_pops(builder, &mut poppers, &queue, (at + 3_000, until), 4_000);
        }
        // Pop while the links recover.
        add_pops(builder, &mut poppers, &queue, (until, until + 700), 4_000);
    }
    // Keep rounds in flight, so that the pops share them with other commands.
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
