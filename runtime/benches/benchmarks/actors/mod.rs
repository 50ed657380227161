//! Benchmarks of hosted actors, matchmaking queues and leaderboards, compared with plain `actix`
//! and plain requests.
//!
//! `cargo bench -p headcount --all-features -- actors`. All nodes are in this process, on loopback.
//! With the argument `pass`, it measures only the matchmaking pass. `snapshots` measures their
//! traffic in clusters of several sizes, and `alarms` wakes 100,000 sleeping actors at once.
//!
//! The targets: a local `ask` takes at most 1.3 times as long as a plain `actix` message, 100,000
//! idle actors need less than 200 MB, an awaited save takes at most two round trips, and a
//! matchmaking pass over 100,000 tickets takes at most a second.

mod matchmaking;
mod scale;

use std::hint::black_box;
use std::time::{Duration, Instant};

use actix::{Actor, Context, Handler, Message, ResponseFuture};
use futures::StreamExt as _;
use futures::future::join_all;
use headcount::actors::{Actors, Calls, Here, Hosted, Hosting};
use headcount::{Asked, Bytes, Node, Presence as _};
use serde::{Deserialize, Serialize};

use crate::harness::measure::{self, MILLION, ROUNDS, median, resident_bytes};

struct Sum(u64);

#[derive(Message, Serialize, Deserialize)]
#[rtype(result = "u64")]
struct Add(u64);

impl Actor for Sum {
    type Context = Context<Self>;
}

impl Handler<Add> for Sum {
    type Result = u64;

    fn handle(&mut self, Add(amount): Add, _: &mut Context<Self>) -> u64 {
        self.0 += amount;
        self.0
    }
}

impl Hosted for Sum {
    type Saved = u64;
    type Event = ();

    fn calls(calls: &mut Calls<Self>) {
        calls.on::<Add>("add");
    }

    fn begin(_: Here<Self>, saved: Option<u64>) -> Self {
        Self(saved.unwrap_or(0))
    }

    fn save(&self) -> u64 {
        self.0
    }
}

struct Ledger(Here<Self>);

/// The reply is the time that the save took, in microseconds.
#[derive(Message, Serialize, Deserialize)]
#[rtype(result = "f64")]
struct Commit;

impl Actor for Ledger {
    type Context = Context<Self>;
}

impl Handler<Commit> for Ledger {
    type Result = ResponseFuture<f64>;

    fn handle(&mut self, _: Commit, _: &mut Context<Self>) -> Self::Result {
        let start = Instant::now();
        let saved = self.0.save_and_wait();
        Box::pin(async move {
            saved.await.expect("a confirmed save");
            start.elapsed().as_secs_f64() * 1e6
        })
    }
}

impl Hosted for Ledger {
    type Saved = [u64; 16];
    type Event = ();

    fn calls(calls: &mut Calls<Self>) {
        calls.on::<Commit>("commit");
    }

    fn begin(here: Here<Self>, _: Option<Self::Saved>) -> Self {
        Self(here)
    }

    fn save(&self) -> Self::Saved {
        [1_000_000; 16]
    }
}

#[tokio::main(worker_threads = 2)]
pub(crate) async fn run(args: &[String]) {
    match args.first().map(String::as_str) {
        Some("pass") => return matchmaking::bench_pass(),
        Some("snapshots") => return scale::bench_snapshots().await,
        Some("alarms") => return scale::bench_alarms().await,
        Some(other) => return eprintln!("`{other}` is not one of pass, snapshots and alarms"),
        None => {}
    }
    // This runs first, while there is no freed memory to reuse.
    bench_idle().await;
    bench_ask().await;
    bench_queue().await;
    matchmaking::bench_pass();
    bench_failover().await;
    bench_leaderboard().await;
    bench_awards().await;
}

fn sums(node: &Node) -> Actors<Sum> {
    node.actors("sum")
}

async fn start_hosts(count: usize) -> (Vec<Node>, Vec<Hosting>) {
    let (mut nodes, mut hostings) = (Vec::new(), Vec::new());
    for name in 0..count {
        let node = measure::start(&name.to_string(), nodes.first()).await;
        hostings.push(sums(&node).host().await.expect("a host"));
        nodes.push(node);
    }
    (nodes, hostings)
}

async fn create(node: &Node, count: usize) {
    let create = async |id: usize| drop(sums(node).create(id.to_string()).await.expect("an actor"));
    futures::stream::iter(0..count)
        .for_each_concurrent(500, create)
        .await;
}

async fn until(condition: impl AsyncFn() -> bool) -> Duration {
    let start = Instant::now();
    while !condition().await {
        assert!(
            start.elapsed() < Duration::from_mins(1),
            "timed out waiting for a condition"
        );
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
    start.elapsed()
}

async fn bench_idle() {
    let ((nodes, _hostings), start) = (start_hosts(1).await, Instant::now());
    create(&nodes[0], 100_000).await;
    println!(
        "100,000 idle actors: started in {:.2?}; the process uses {} MB",
        start.elapsed(),
        resident_bytes() / MILLION
    );
    nodes.into_iter().for_each(Node::kill);
}

/// The median latency of sequential calls, in microseconds.
async fn median_micros<T>(once: impl AsyncFn() -> T) -> f64 {
    let mut delays = Vec::new();
    for _ in 0..3000 {
        let start = Instant::now();
        once().await;
        delays.push(start.elapsed().as_secs_f64() * 1e6);
    }
    median(delays)
}

async fn bench_ask() {
    let (sender, receiver) = std::sync::mpsc::channel();
    std::thread::spawn(move || {
        let system = actix::System::new();
        sender
            .send(system.block_on(async { Sum(0).start() }))
            .expect("a caller");
        system.run()
    });
    let (plain, (nodes, _hostings)) = (receiver.recv().expect("an address"), start_hosts(1).await);
    let other = measure::start("other", nodes.first()).await;
    other.ready().await.expect("a ready node");
    let _serving = nodes[0]
        .requests()
        .serve_bytes("echo", async |request: Asked<Bytes>| request.value)
        .await;
    let (local, remote, requests) = (
        sums(&nodes[0]).create("a").await.expect("an actor"),
        sums(&other).get("a"),
        other.requests(),
    );
    let ledgers = nodes[0].actors::<Ledger>("ledger");
    let _hosting = ledgers.host().await.expect("a host");
    let ledger = ledgers.create("a").await.expect("an actor");
    let median_save = async || {
        let mut delays = Vec::new();
        for _ in 0..3000 {
            delays.push(ledger.ask(Commit).await.expect("a reply"));
        }
        median(delays)
    };
    let mut rounds = Vec::new();
    for _ in 0..3 * ROUNDS {
        rounds.push([
            median_micros(async || local.ask(Add(1)).await.expect("a reply")).await,
            median_micros(async || plain.send(Add(1)).await.expect("a reply")).await,
            median_micros(async || remote.ask(Add(1)).await.expect("a reply")).await,
            median_micros(async || requests.ask_bytes("0", "echo", "1").await.expect("a reply"))
                .await,
            median_save().await,
        ]);
    }
    let [local, plain, remote, bytes, save] =
        [0, 1, 2, 3, 4].map(|at| median(rounds.iter().map(|round| round[at]).collect()));
    println!(
        "ask on the host: {local:.1} us; plain actix across threads {plain:.1} us; {:.2} times",
        local / plain
    );
    println!(
        "ask from another node: {remote:.1} us; ask_bytes {bytes:.1} us; {:.2} times",
        remote / bytes
    );
    println!(
        "save_and_wait with one peer: {save:.1} us; {:.2} round trips of ask_bytes",
        save / bytes
    );
    nodes.into_iter().chain([other]).for_each(Node::kill);
}

async fn bench_queue() {
    for seats in [2, 10] {
        let (nodes, _hostings) = start_hosts(3).await;
        create(&nodes[0], 30).await;
        let (start, mut players) = (Instant::now(), tokio::task::JoinSet::new());
        for player in 0..10_000 {
            let pool = sums(&nodes[player % 3]).pool("ranked", seats);
            players.spawn(async move {
                pool.queue(player.to_string(), 1500 + player as i32 % 50)
                    .await
                    .expect("a match")
            });
        }
        players.join_all().await;
        println!(
            "10,000 players on three nodes are in running matches of {seats} after {:.2?}",
            start.elapsed()
        );
        nodes.into_iter().for_each(Node::kill);
    }
}

async fn bench_failover() {
    let (mut nodes, _hostings) = start_hosts(3).await;
    create(&nodes[0], 3000).await;
    let lost = nodes[2].stats().presence.actors;
    nodes.remove(2).kill();
    let lease =
        until(async || nodes[0].presence().scard("headcount:leases:1").await == Ok(2)).await;
    let rest = until(async || {
        nodes
            .iter()
            .map(|node| node.stats().presence.actors)
            .sum::<usize>()
            == 3000
    })
    .await;
    println!(
        "a killed host's lease expires after {lease:.2?}, and its {lost} actors are running \
         {rest:.2?} later"
    );
    nodes.into_iter().for_each(Node::kill);
}

async fn bench_leaderboard() {
    let (node, players) = (
        measure::start("a", None).await,
        (0..MILLION)
            .map(|at| format!("player-{at}"))
            .collect::<Vec<_>>(),
    );
    for (at, player) in players.iter().enumerate() {
        node.presence()
            .hset("wins", player, at * 7919 % 100_003)
            .await
            .expect("a write");
    }
    let start = Instant::now();
    let wins = node.leaderboard("wins").await.expect("a leaderboard");
    println!("a million players are sorted in {:.2?}", start.elapsed());
    let time_each = |what: &str, call: &dyn Fn(&str)| {
        let start = Instant::now();
        (0..100_000).for_each(|at| call(&players[at * 104_729 % players.len()]));
        println!("  {what}: {:.2?}", start.elapsed() / 100_000);
    };
    time_each("place", &|player| drop(black_box(wins.place(player))));
    time_each("around, 5 on each side", &|player| {
        drop(black_box(wins.around(player, 5)));
    });
    time_each("hincrby, then place", &|player| {
        measure::expect_ready(node.presence().hincrby("wins", player, 1)).expect("a write");
        black_box(wins.place(player));
    });
}

/// Awards to one player from three nodes: 1,000 a second, and then as many as possible.
async fn bench_awards() {
    for (awards_per_node, interval) in [(1000, Duration::from_millis(3)), (30_000, Duration::ZERO)]
    {
        let (nodes, _hostings) = start_hosts(3).await;
        let start = Instant::now();
        let award_all = async |node: &Node| {
            let guilds = node.leaderboard("guilds").await.expect("a leaderboard");
            let award = async |id: u32| {
                tokio::time::sleep_until((start + interval * id).into()).await;
                let for_match = format!("{}-{id}", node.me().node);
                let called_at = Instant::now();
                guilds.award("red", &for_match, 1).await.expect("a total");
                called_at.elapsed()
            };
            let awards = futures::stream::iter(0..awards_per_node).map(award);
            awards.buffer_unordered(100).collect::<Vec<_>>().await
        };
        let mut delays = join_all(nodes.iter().map(award_all)).await.concat();
        let rate = delays.len() as f64 / start.elapsed().as_secs_f64();
        delays.sort_unstable();
        let guilds = nodes[0].leaderboard("guilds").await.expect("a leaderboard");
        until(async || guilds.top(1)[0].points == delays.len() as i64).await;
        println!(
            "{rate:.0} awards a second to one player from three nodes: median {:.2?}, 99th \
             percentile {:.2?}",
            delays[delays.len() / 2],
            delays[delays.len() * 99 / 100]
        );
        nodes.into_iter().for_each(Node::kill);
    }
}
