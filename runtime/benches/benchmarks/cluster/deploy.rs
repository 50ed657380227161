//! What a deploy costs: how long calls wait while nodes are restarted, and how long a node takes to
//! load a large data set.
//!
//! `cargo bench -p headcount --all-features -- deploy` prints two tables. There are no timing
//! assertions.

use std::cell::Cell;
use std::time::{Duration, Instant};

use futures::future::join_all;
use headcount::{Node, Presence as _};
use tokio::time::sleep;

use crate::harness::measure::{MILLION, expect_ready, start};

const PAUSE: Duration = Duration::from_millis(1);

#[tokio::main(flavor = "current_thread")]
pub(crate) async fn run() {
    println!("atomic increments, 20 keys, five nodes   calls   failed   longest, ms");
    bench_restarts().await;
    println!(
        "a node joins while another writes     ready, s   longest stall of the joiner, of the \
         other, ms"
    );
    for millions in [1, 4, 10] {
        bench_join(millions).await;
    }
}

async fn bench_restarts() {
    let ready = async |index: usize, seed: Option<&Node>| {
        let builder = Node::builder(format!("n{index}")).listen("127.0.0.1:0");
        let node = builder
            .seeds(seed.map(|seed| seed.me().addr.to_string()))
            .start()
            .await
            .expect("a node");
        node.ready().await.expect("a ready node");
        node
    };
    let caller = ready(4, None).await;
    let mut others = join_all((0..4).map(|index| ready(index, Some(&caller)))).await;
    sleep(Duration::from_secs(2)).await;
    measure_calls("no restarts", &caller, sleep(Duration::from_secs(4))).await;
    let restarting = async {
        for index in (0..4).cycle().take(20) {
            others.remove(0).leave().await;
            others.push(ready(index, Some(&caller)).await);
        }
    };
    measure_calls("20 restarts", &caller, restarting).await;
}

/// Measures atomic increments until `meanwhile` completes.
async fn measure_calls(name: &str, node: &Node, meanwhile: impl Future<Output = ()>) {
    let (calls, failed, longest) = (Cell::new(0), Cell::new(0), Cell::new(Duration::ZERO));
    let (atomic, is_over) = (node.presence().atomic(), Cell::new(false));
    let counting = join_all((0..20).map(async |key| {
        while !is_over.get() {
            let began = Instant::now();
            let counted = atomic.incr(format!("count {key}")).await;
            longest.set(longest.get().max(began.elapsed()));
            calls.set(calls.get() + 1);
            failed.set(failed.get() + u32::from(counted.is_err()));
            sleep(PAUSE).await;
        }
    }));
    tokio::join!(counting, async {
        meanwhile.await;
        is_over.set(true);
    });
    println!(
        "  {name:34} {:>9} {:>8} {:>13}",
        calls.get(),
        failed.get(),
        longest.get().as_millis()
    );
}

async fn bench_join(millions: u64) {
    let old = start("old", None).await;
    let presence = old.presence();
    for entry in 0..millions * MILLION {
        expect_ready(presence.sadd(format!("set {}", entry / 1000), format!("member {entry}")))
            .expect("a write");
    }
    let began = Instant::now();
    let joiner = start("joiner", Some(&old)).await;
    let is_ready = || futures::FutureExt::now_or_never(joiner.ready()).is_some();
    let stall = async |node: &Node| {
        let mut longest = Duration::ZERO;
        while !is_ready() {
            let spawned = Instant::now();
            node.runtime()
                .spawn(sleep(PAUSE))
                .await
                .expect("a node's thread");
            longest = longest.max(spawned.elapsed());
            (0..20).for_each(|_| expect_ready(presence.set("busy", "1")).expect("a write"));
        }
        longest.as_millis()
    };
    let (joiner_stall, old_stall) = tokio::join!(stall(&joiner), stall(&old));
    println!(
        "  {millions:2} million entries {:>25.1} {joiner_stall:>29} {old_stall:>13}",
        began.elapsed().as_secs_f64()
    );
}
