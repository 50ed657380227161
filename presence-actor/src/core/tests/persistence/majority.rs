//! A majority repeats no reply through graceful stops and restarts.

use super::cluster::PersistentCluster;
use crate::atomic::{AtomicCommand, AtomicReply};
use crate::batch_sizes::BatchSizes;
use crate::core::atomic::CallStart;
use crate::error::{Error, Result, TryAgain};
use crate::home_requires::HomeRequires;
use crate::limits::Limits;

const ORDERS: [[usize; 3]; 6] = [
    [0, 1, 2],
    [0, 2, 1],
    [1, 0, 2],
    [1, 2, 0],
    [2, 0, 1],
    [2, 1, 0],
];

fn next_ticket(cluster: &mut PersistentCluster, node: usize) -> Result<AtomicReply> {
    let command = AtomicCommand::Increment {
        key: b"ticket"[..].into(),
        field: None,
        by: 1,
        seconds: None,
    };
    let now = cluster.now;
    match cluster.nodes[node].call(command, now)? {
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

fn start(cluster: &mut PersistentCluster, node: usize) {
    cluster.restore(node);
    cluster.join(node);
    cluster.run_rounds(20);
    assert!(cluster.nodes[node].ready().is_some());
}

#[test]
fn nodes_that_stop_and_start_in_any_order_repeat_no_ticket() {
    let limits = Limits {
        home_requires: HomeRequires::Majority,
        ..Limits::default()
    };
    for (stops, starts) in ORDERS
        .into_iter()
        .flat_map(|stops| ORDERS.map(|starts| (stops, starts)))
    {
        let mut cluster = PersistentCluster::with_limits(3, &limits, BatchSizes::default());
        cluster.run_rounds(5);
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
                    matches!(outcome, Err(Error::TryAgain(TryAgain::NotCaughtUp { .. })));
                assert!(
                    is_refused,
                    "stops {stops:?}, starts {starts:?}: {outcome:?}"
                );
            }
        }
    }
}
