//! A node that joins a large cluster state gets an exact copy in chunks, while the other nodes keep
//! serving.

use std::time::Duration;

use headcount::{Node, Presence};

use crate::nodes::config;
use crate::wait::until;

const ENTRIES: usize = 200_000;
const TIMEOUT: Duration = Duration::from_mins(2);

/// A node that keeps so little history that a joiner needs a snapshot.
async fn start(name: &str, seeds: &[&Node]) -> Node {
    let mut config = config(name);
    config.seeds = seeds
        .iter()
        .map(|seed| seed.me().addr.to_string())
        .collect();
    config.limits.oplog_bytes = 4 << 20;
    Node::builder(name)
        .config(config)
        .start()
        .await
        .expect("a node starts")
}

async fn wait_for_convergence(nodes: &[&Node]) {
    until("the digests converge", async || {
        nodes
            .windows(2)
            .all(|pair| pair[0].digest() == pair[1].digest())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_late_joiner_gets_an_exact_copy_of_200_000_entries_while_peers_serve() {
    let a = start("a", &[]).await;
    a.ready().await.unwrap();
    let b = start("b", &[&a]).await;
    b.ready().await.unwrap();
    let (on_a, on_b) = (a.presence(), b.presence());
    for n in 0..ENTRIES / 2 {
        on_a.sadd(format!("lobby-{}", n % 100), n.to_string())
            .await
            .unwrap();
        on_b.hset("rooms", n.to_string(), "{}").await.unwrap();
    }
    wait_for_convergence(&[&a, &b]).await;
    assert_eq!(a.stats().presence.rows, ENTRIES);

    let c = start("c", &[&a, &b]).await;
    let ready = c.ready();
    tokio::pin!(ready);
    let mut answered = 0;
    let caught_up = async {
        loop {
            tokio::select! {
                biased;
                ready = &mut ready => break ready,
                () = tokio::time::sleep(Duration::from_millis(1)) => {}
            }
            // Both serving nodes keep reading and writing, and see their own writes.
            assert_eq!(
                on_a.incr("answered").await.unwrap(),
                i64::from(answered) + 1
            );
            assert_eq!(
                on_b.hget("rooms", "7").await.unwrap().as_deref(),
                Some(&b"{}"[..])
            );
            assert_eq!(on_b.scard("lobby-1").await.unwrap(), ENTRIES / 200);
            answered += 1;
        }
    };
    let ready = tokio::time::timeout(TIMEOUT, caught_up)
        .await
        .expect("the joiner catches up")
        .unwrap();
    assert!(
        matches!(ready.how, headcount::node::ReadyBy::Synchronised { .. }),
        "{ready}"
    );
    assert!(answered > 0);
    assert_eq!(
        c.presence().scard("lobby-1").await.unwrap(),
        ENTRIES / 200,
        "a ready node has the cluster's data"
    );
    assert_eq!(c.presence().hlen("rooms").await.unwrap(), ENTRIES / 2);
    wait_for_convergence(&[&a, &b, &c]).await;
    let stats = c.stats().presence;
    assert_eq!((stats.rows, stats.snapshots_loaded), (ENTRIES + 1, 1));
    let served = [&a, &b].map(|node| node.stats().presence.snapshot_bytes_served);
    assert!(
        served.iter().sum::<u64>() > ENTRIES as u64,
        "it came as a snapshot: {served:?}"
    );
}
