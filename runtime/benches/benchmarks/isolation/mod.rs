//! Latency on two healthy servers while a third is paused or saturated, and the time that a crowd
//! takes to enter one room, in a cluster and on the Redis backend.
//!
//! `cargo bench -p headcount --all-features -- isolation [faults|crowds]` takes about two minutes,
//! and needs Unix. Relays add a round trip of about 0.8 ms, between servers and to Redis. Only calls
//! that begin during a fault count.

mod calls;
mod servers;

use std::collections::BTreeMap;
use std::process::Command;
use std::sync::Arc;
use std::time::{Duration, Instant};

use headcount::AnyNode;
use tokio::task::JoinSet;
use tokio::time::{interval, sleep};

use self::calls::{Callers, Samples};
use self::servers::{Backend, LOAD_CHANNEL, Network, ONE_WAY, ThirdServer, round_trip_ms, start};
use crate::harness::competitor::Unavailable;
use crate::harness::measure::percentile;
use crate::harness::relay::Path;

const WARM_UP: Duration = Duration::from_secs(2);
const HEALTHY_TIME: Duration = Duration::from_secs(5);

/// Too short for the server to be marked Down, after which nobody would wait for it.
const PAUSE: Duration = Duration::from_secs(2);
const PAUSES: usize = 2;
/// Long enough that a pause finds the server no longer suspected.
const RECOVERY: Duration = Duration::from_secs(7);

const SATURATED_TIME: Duration = Duration::from_secs(20);
/// The saturated server receives 1 Mbit/s, while 1.3 are published to it.
const SATURATED_BYTES_PER_SECOND: u32 = 125_000;
const LOAD_BYTES: usize = 16_000;
const LOAD_INTERVAL: Duration = Duration::from_millis(100);

/// The sizes of crowds, each with its number of rounds.
const CROWDS: [(usize, usize); 2] = [(99, 7), (10_000, 3)];

pub(crate) fn run(args: &[String]) {
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(2)
        .enable_all()
        .build();
    let runtime = runtime.expect("a runtime");
    match args.first().map(String::as_str) {
        Some("--server") => runtime.block_on(ThirdServer::serve(&args[1..])),
        part @ (None | Some("faults" | "crowds")) => runtime.block_on(compare(part)),
        Some(other) => panic!("there is no part `{other}`; pass `faults`, `crowds` or nothing"),
    }
}

async fn compare(part: Option<&str>) {
    let mut backends = vec![Backend::Cluster];
    let found = Command::new("redis-server").arg("--version").output();
    match found.map_err(Unavailable::on_spawn("redis-server", "redis-server")) {
        Ok(_) => backends.push(Backend::Redis),
        Err(reason) => println!("no Redis to compare with: {reason}"),
    }
    println!(
        "three servers, with a round trip of {:.2} ms",
        round_trip_ms()
    );
    if part != Some("crowds") {
        println!(
            "\n{:40}   median      p90      p99  slowest  failed",
            "ms on the healthy servers"
        );
        for &backend in &backends {
            measure_pauses(backend).await;
            measure_saturation(backend).await;
        }
    }
    if part != Some("faults") {
        println!(
            "\n{:40}   median  slowest  failed",
            "ms until a crowd is in one room"
        );
        for &backend in &backends {
            measure_crowds(backend).await;
        }
    }
}

async fn measure_pauses(backend: Backend) {
    let network = Network::new(backend, Path::new(ONE_WAY)).await;
    let (callers, third) = start_servers(&network).await;
    let mut samples = Samples::new();
    callers.call_for(HEALTHY_TIME, &mut samples).await;
    report(backend, "no fault", samples).await;

    let mut samples = Samples::new();
    let mut ignored = Samples::new();
    for round in 0..PAUSES {
        if round > 0 {
            callers.call_for(RECOVERY, &mut ignored).await;
        }
        third.signal("STOP");
        callers.call_for(PAUSE, &mut samples).await;
        third.signal("CONT");
    }
    report(backend, "paused", samples).await;
}

async fn measure_saturation(backend: Backend) {
    let to_third = Path::limited(ONE_WAY, SATURATED_BYTES_PER_SECOND);
    let network = Network::new(backend, to_third.clone()).await;
    let (callers, _third) = start_servers(&network).await;
    let mut busy = Vec::new();
    let load = async {
        let message = "x".repeat(LOAD_BYTES);
        let mut ticks = interval(LOAD_INTERVAL);
        for node in callers.nodes.iter().cycle() {
            ticks.tick().await;
            busy.push(to_third.is_busy());
            let published = node.channel(LOAD_CHANNEL).publish(&message).await;
            published.expect("a healthy server publishes");
        }
    };
    let measurement = async {
        let mut samples = Samples::new();
        callers.call_for(SATURATED_TIME, &mut samples).await;
        report(backend, "saturated", samples).await;
    };
    tokio::select! {
        () = load => {}
        () = measurement => {}
    }
    let percent = 100 * busy.iter().filter(|it| **it).count() / busy.len();
    println!("(the saturated link was busy {percent} % of the time)");
}

async fn start_servers(network: &Network) -> (Arc<Callers>, ThirdServer) {
    let [a, b, c] = &network.servers;
    let callers = Callers::new([start(a).await, start(b).await]).await;
    let third = ThirdServer::spawn(c);
    let mut ignored = Samples::new();
    callers.call_for(WARM_UP, &mut ignored).await;
    ignored.join_all().await;
    (callers, third)
}

/// Waits for the calls, and prints the latencies of those that succeed.
async fn report(backend: Backend, fault: &str, samples: Samples) {
    let mut by_call: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for (call, latency) in samples.join_all().await {
        by_call.entry(call).or_default().push(latency);
    }
    for (call, outcomes) in by_call {
        let title = format!("{backend:?}, {fault}: {}", call.label());
        let times: Vec<_> = outcomes.iter().copied().flatten().collect();
        let failed = outcomes.len() - times.len();
        let cells = cells(times, &[0.5, 0.9, 0.99, 1.0]);
        println!("{title:40}{cells}  {failed} of {}", outcomes.len());
    }
}

async fn measure_crowds(backend: Backend) {
    let network = Network::new(backend, Path::new(ONE_WAY)).await;
    let [a, b, c] = &network.servers;
    let nodes = [start(a).await, start(b).await, start(c).await];
    sleep(WARM_UP).await;
    enter(&nodes, "warm-up", 30).await;
    for (players, rounds) in CROWDS {
        let mut times = Vec::new();
        let mut failed = 0;
        for round in 0..rounds {
            let (time, seated) = enter(&nodes, &format!("room:{players}:{round}"), players).await;
            times.push(time);
            failed += players - seated;
        }
        let title = format!("{backend:?}: {players} players");
        let cells = cells(times, &[0.5, 1.0]);
        println!("{title:40}{cells}  {failed} of {}", players * rounds);
    }
}

/// All players call at once, for a room that just fits them. Returns the time until the last answer
/// and the number of seats, once the room is empty again.
async fn enter(nodes: &[AnyNode], room: &str, players: usize) -> (Duration, usize) {
    let began = Instant::now();
    let calls = (0..players)
        .zip(nodes.iter().cycle())
        .map(|(player, node)| {
            let room = node.roster(room);
            async move { room.try_track(player.to_string(), &(), players).await }
        });
    let results = calls.collect::<JoinSet<_>>().join_all().await;
    let time = began.elapsed();
    let seated = results.into_iter().flatten().flatten().count();
    for node in nodes {
        let presence = node.presence();
        crate::wait::until("the room is empty", async || {
            sleep(Duration::from_millis(50)).await;
            let count = presence.presence_count(room).await;
            count.is_ok_and(|it| it.players == 0)
        })
        .await;
    }
    (time, seated)
}

fn cells(mut times: Vec<Duration>, shares: &[f64]) -> String {
    times.sort();
    let cell = |share: &f64| format!("{:9.1}", percentile(&times, *share).as_secs_f64() * 1e3);
    shares.iter().map(cell).collect()
}
