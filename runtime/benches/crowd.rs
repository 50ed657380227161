//! What single calls cost alone and beside ten thousand others: patterns, tracked sessions, sessions that count.
//!
//! `cargo bench -p headcount --bench crowd` prints one table. Each figure is the median of several rounds. Nothing here
//! is a test; nothing fails because a machine is slow.

#![allow(clippy::disallowed_methods)] // it measures real time

#[allow(dead_code)] // the rest is for the other benchmarks
mod measure;

use std::hint::black_box;
use std::time::{Duration, Instant};

use futures::future::join_all;
use headcount::{LocalPresence, Node, Presence, Tracking};
use measure::{ROUNDS, median, now};

/// How many others there are.
const CROWD: usize = 10_000;

/// How long a round takes at least.
const ROUND: Duration = Duration::from_millis(50);

fn main() {
    println!("microseconds a call, median of {ROUNDS} rounds                 1     {CROWD}");
    line("publish, beside patterns here that do not match", beside_patterns);
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build();
    let runtime = runtime.expect("a runtime");
    line("publish, beside patterns of another node", |crowd| runtime.block_on(beside_patterns_elsewhere(crowd)));
    line("hgetall of a hash with so many short fields", hash);
    line("presences of a topic with so many sessions", |crowd| {
        among_sessions(crowd, |presence| drop(black_box(now(presence.presences("room")))))
    });
    line("shared_presences of the same, unchanged", |crowd| {
        among_sessions(crowd, |presence| drop(black_box(now(presence.shared_presences("room")))))
    });
    // Tracked sessions are the fields of this hash.
    line("hgetall of the same rows", |crowd| {
        among_sessions(crowd, |presence| drop(black_box(now(presence.hgetall("headcount:presence:room")))))
    });
    line("get of a counter that so many sessions counted", counter);
}

fn line(what: &str, micros: impl Fn(usize) -> f64) {
    println!("  {what:<48}  {:>8.3}  {:>8.3}", micros(1), micros(CROWD));
}

/// Microseconds that a call takes.
fn micros(call: impl Fn()) -> f64 {
    let round = || {
        let (start, mut calls) = (Instant::now(), 0);
        while start.elapsed() < ROUND {
            // Several at a time, because a look at the clock takes as long as the shortest.
            (0..16).for_each(|_| call());
            calls += 16;
        }
        start.elapsed().as_secs_f64() * 1e6 / f64::from(calls)
    };
    median((0..ROUNDS).map(|_| round()).collect())
}

fn publish(presence: &impl Presence) -> f64 {
    micros(|| assert_eq!(now(presence.publish("room:chat", "hello all")).expect("a publish"), 0))
}

fn beside_patterns(crowd: usize) -> f64 {
    let presence = LocalPresence::new();
    let subscribe = |n| now(presence.psubscribe(&format!("room:{n}:*"))).expect("a subscription");
    let _subscriptions: Vec<_> = (0..crowd).map(subscribe).collect();
    publish(&presence)
}

async fn beside_patterns_elsewhere(crowd: usize) -> f64 {
    let a = measure::start("a", None).await;
    let b: Node = measure::start("b", Some(&a)).await;
    b.ready().await.expect("a ready node");
    let presence = b.presence();
    let subscribe = async |n| presence.psubscribe(&format!("room:{n}:*")).await.expect("a subscription");
    let subscriptions = join_all((0..crowd).map(subscribe)).await;
    let micros = publish(&a.presence());
    drop(subscriptions);
    a.leave().await;
    b.leave().await;
    micros
}

fn hash(crowd: usize) -> f64 {
    let presence = LocalPresence::new();
    for n in 0..crowd {
        now(presence.hset("room", &format!("player-{n}"), "playing")).expect("a write");
    }
    micros(|| drop(black_box(now(presence.hgetall("room")))))
}

fn among_sessions(crowd: usize, call: impl Fn(&LocalPresence)) -> f64 {
    let presence = LocalPresence::new();
    let track = |n| now(presence.track("room", &format!("player-{n}"), "playing")).expect("a session");
    let _sessions: Vec<_> = (0..crowd).map(track).collect();
    micros(|| call(&presence))
}

fn counter(crowd: usize) -> f64 {
    let presence = LocalPresence::new();
    let sessions: Vec<_> = (0..crowd).map(|_| presence.session()).collect();
    for session in &sessions {
        now(session.incr("games")).expect("a write");
    }
    micros(|| drop(black_box(now(presence.get("games")))))
}
