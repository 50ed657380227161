//! Replication between two nodes on loopback: latency, throughput, catching up and joining.
//!
//! `cargo bench -p headcount --all-features -- presence` prints one table. Machines are noisy, so
//! each rate is the median of several rounds, and lines that are compared come from one run. There
//! are no timing assertions.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use headcount::config::ClusterKey;
use headcount::{Event, Node, Presence};
use headcount_cluster::{Incarnation, Member, NodeId, WallMs};
use headcount_presence::protocol::State;
use headcount_presence::{Limits, Owner};

use crate::harness::measure::{self, MILLION, ROUNDS, expect_ready, median, millions_per_second};

/// Operations in a round.
const OPS_PER_ROUND: u64 = 200_000;

pub(crate) fn run() {
    println!("headcount: {OPS_PER_ROUND} operations per round, median of {ROUNDS} rounds\n");
    repair();
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(1)
        .enable_all()
        .build()
        .expect("a runtime");
    runtime.block_on(async {
        between_two_nodes(None).await;
        between_two_nodes(Some(&ClusterKey::generate())).await;
        joiner().await;
    });
}

/// A name for the `n`-th of a few thousand items.
fn name(n: u64) -> String {
    format!("player-{}", n % 4096)
}

fn member(index: u64) -> Member {
    Member {
        node: NodeId::new(format!("n{index}")).expect("a valid name"),
        incarnation: Incarnation(1),
        addr: ([127, 0, 0, 1], 1).into(),
    }
}

/// Exchanges frames between two linked cores until both are idle. Returns the number of bytes
/// exchanged.
fn exchange_frames(a: &mut State, b: &mut State, now: WallMs) -> usize {
    let mut bytes = 0;
    loop {
        let before = bytes;
        for _ in 0..2 {
            let (to, from) = (b.origin(), a.origin());
            while let Some(frame) = a.poll_stream(to).or_else(|| a.poll_bulk(to)) {
                bytes += frame.len();
                b.handle_frame(from, &frame, now)
                    .expect("cores understand each other");
            }
            std::mem::swap(a, b);
        }
        while a.work(now) | b.work(now) {}
        if bytes == before {
            return bytes;
        }
    }
}

fn link(a: &mut State, b: &mut State, now: WallMs) {
    for (state, peer) in [(a, member(2)), (b, member(1))] {
        state.handle_member_up(&peer, now);
        state.handle_link_up(&peer);
    }
}

/// The cost of repairing a hundred missed writes among a million entries, on cores without a
/// network.
fn repair() {
    let now = WallMs(1_000_000);
    let mut a = State::clustered(&member(1), Limits::default(), now, 1);
    let mut b = State::clustered(&member(2), Limits::default(), now, 2);
    a.handle_alone(vec![]);
    b.handle_seeds_tried(1);
    for n in 0..MILLION {
        let written = a.replica.sadd(
            Owner::SHARED,
            format!("set-{}", n % 1000).as_bytes(),
            &[n.to_string().as_bytes()],
            now,
        );
        written.expect("a write");
    }
    link(&mut a, &mut b, now);
    let start = Instant::now();
    let bytes = exchange_frames(&mut a, &mut b, now);
    let copy = start.elapsed();
    assert_eq!(a.digest(), b.digest());
    println!("catch-up between two protocol cores, without a network");
    println!(
        "  snapshot of a million entries             {:>12} bytes  {:>9.1} ms",
        bytes,
        copy.as_secs_f64() * 1e3
    );
    for (state, peer) in [(&mut a, member(2)), (&mut b, member(1))] {
        state.handle_link_down(peer.origin(), now);
    }
    for n in 0..100_u64 {
        a.replica
            .set(Owner::SHARED, name(n).as_bytes(), b"changed", None, now)
            .expect("a write");
    }
    let start = Instant::now();
    link(&mut a, &mut b, now);
    let bytes = exchange_frames(&mut a, &mut b, now);
    let repaired = start.elapsed();
    println!(
        "  a hundred missed writes among them        {:>12} bytes  {:>9.2} ms\n",
        bytes,
        repaired.as_secs_f64() * 1e3
    );
    let (digest, other) = (a.digest(), b.digest());
    assert_eq!(digest, other);
}

async fn start(name: &str, seed: Option<&Node>, key: Option<&ClusterKey>) -> Node {
    let node = measure::start_with(name, seed, key).await;
    node.ready().await.expect("a ready node");
    node
}

async fn between_two_nodes(key: Option<&ClusterKey>) {
    let a = start("a", None, key).await;
    let b = start("b", Some(&a), key).await;
    let (on_a, on_b) = (a.presence(), b.presence());
    println!(
        "between two nodes on loopback{}",
        if key.is_some() { ", encrypted" } else { "" }
    );
    let mut delays: Vec<Duration> = (0..5_000_u64)
        .map(|n| {
            let value = n.to_string();
            let start = Instant::now();
            expect_ready(on_a.set("probe", &value)).expect("a write");
            while expect_ready(on_b.get("probe")).expect("a read").as_deref()
                != Some(value.as_bytes())
            {
                std::thread::yield_now();
            }
            start.elapsed()
        })
        .collect();
    delays.sort();
    let micros = |share: f64| delays[(delays.len() as f64 * share) as usize].as_secs_f64() * 1e6;
    println!(
        "  write on A until visible on B         median {:>7.0} us, 99th percentile {:>7.0} us",
        micros(0.5),
        micros(0.99)
    );

    let mut subscription = on_b.subscribe("chat").await.expect("a subscription");
    let received = Arc::new(AtomicU64::new(0));
    let counter = Arc::clone(&received);
    let listener = tokio::spawn(async move {
        while let Some(event) = subscription.recv().await {
            if let Event::Message { .. } = event {
                counter.fetch_add(1, Ordering::Relaxed);
            }
        }
    });
    let payload = [7_u8; 128];
    let rates = (0..ROUNDS)
        .map(|_| {
            let before = received.load(Ordering::Relaxed);
            let start = Instant::now();
            for n in 0..OPS_PER_ROUND {
                expect_ready(on_a.publish("chat", &payload)).expect("a publish");
                while n > 32_768 && before + n - 32_768 > received.load(Ordering::Relaxed) {
                    std::thread::yield_now();
                }
            }
            while received.load(Ordering::Relaxed) < before + OPS_PER_ROUND {
                std::thread::yield_now();
            }
            millions_per_second(OPS_PER_ROUND, start.elapsed())
        })
        .collect();
    println!(
        "  messages of 128 bytes from A to B     {:>7.2} million per second",
        median(rates)
    );
    let writes = (0..ROUNDS)
        .map(|_| {
            let start = Instant::now();
            for n in 0..OPS_PER_ROUND {
                expect_ready(on_a.hset("rooms", &name(n), "lobby")).expect("a write");
            }
            on_a.shared().request_acks();
            while a.stats().presence.unconfirmed_ops > 0 {
                std::thread::yield_now();
            }
            millions_per_second(OPS_PER_ROUND, start.elapsed())
        })
        .collect();
    println!(
        "  hset on A, replicated and confirmed   {:>7.2} million per second\n",
        median(writes)
    );
    listener.abort();
    a.leave().await;
    b.leave().await;
}

async fn joiner() {
    let a = start("a", None, None).await;
    let presence = a.presence();
    for n in 0..MILLION {
        expect_ready(presence.sadd(&format!("set-{}", n % 1000), &n.to_string())).expect("a write");
    }
    let begin = Instant::now();
    let b = start("b", Some(&a), None).await;
    println!(
        "a joining node loads a million entries and is ready after {:.2} s",
        begin.elapsed().as_secs_f64()
    );
    assert_eq!(a.digest(), b.digest());
    a.leave().await;
    b.leave().await;
}
