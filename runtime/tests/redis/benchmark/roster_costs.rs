//! What the calls of rosters cost Redis, and how long they take if it is 2 ms away.

use std::time::Duration;

use futures::{StreamExt as _, stream};
use headcount::backend::redis::RedisNode;
use headcount::{Node, Roster};
use tokio::time::{Instant, sleep};

use super::distant_redis::start_proxy;
use crate::redis_server::{Server, until};

const PLAYERS: usize = 100_000;
const CALLS: usize = 20_000;
const IN_FLIGHT: usize = 200;
const SAMPLES: usize = 200;
const META: &str = "in the lobby";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "a benchmark, which needs an optimised build and a quiet machine"]
async fn the_cost_of_rosters_with_a_hundred_thousand_players() {
    let server = Server::start().await;
    let home = start("home", server.port).await;
    let online = home.roster::<String>("online");
    let login = async |it: usize| online.track(it.to_string(), &META.into()).await.unwrap();
    let _players = pipelined(CALLS..PLAYERS, IN_FLIGHT, login).await;

    println!("| Redis' time | {IN_FLIGHT} calls in flight | one |\n|---|---|---|");
    let busy = redis_times(&server, &home, CALLS, IN_FLIGHT).await;
    let single = redis_times(&server, &home, CALLS / 10, 1).await;
    for ((name, busy), (_, single)) in busy.into_iter().zip(single) {
        println!("| {name} | {busy:.1} us | {single:.1} us |");
    }

    let _players = pipelined(0..CALLS, IN_FLIGHT, login).await;
    let distant = start("distant", start_proxy(server.port)).await;
    println!("\n| 2 ms away | median |\n|---|---|");
    Box::pin(print_latencies(&distant)).await;
    Box::pin(print_crash(&home, distant)).await;
}

async fn start(name: &str, port: u16) -> RedisNode {
    let node = Node::builder(name).redis(format!("redis://127.0.0.1:{port}").as_str());
    Box::pin(node.start()).await.unwrap()
}

async fn pipelined<I, T>(
    inputs: impl IntoIterator<Item = I>,
    in_flight: usize,
    call: impl AsyncFn(I) -> T,
) -> Vec<T> {
    let calls = stream::iter(inputs).map(|it| call(it));
    calls.buffered(in_flight).collect().await
}

/// The processor time of Redis' process, in seconds.
async fn processor_time(server: &Server) -> f64 {
    let info = server.info("cpu").await;
    let fields = info.lines().filter_map(|line| line.split_once(':'));
    let own = fields.filter(|(name, _)| ["used_cpu_sys", "used_cpu_user"].contains(name));
    own.map(|(_, it)| it.parse::<f64>().unwrap()).sum()
}

/// The microseconds for each kind of call.
async fn redis_times(
    server: &Server,
    node: &RedisNode,
    calls: usize,
    in_flight: usize,
) -> Vec<(&'static str, f64)> {
    let (online, meta) = (node.roster::<String>("online"), META.to_owned());
    let rooms = Vec::from_iter((0..calls / 10).map(|it| node.roster(format!("room:{it}"))));
    let seat = async |roster: &Roster<String>, player: usize| {
        let seat = roster.try_track(player.to_string(), &meta, 10);
        seat.await.unwrap()
    };
    let (mut times, mut before) = (Vec::new(), processor_time(server).await);
    let mut record = async |name| {
        let now = processor_time(server).await;
        times.push((name, (now - before) * 1e6 / calls as f64));
        before = now;
    };

    let login = async |it: usize| online.track(it.to_string(), &meta).await.unwrap();
    let players = pipelined(0..calls, in_flight, login).await;
    record("a login").await;
    let busy = "in a match".to_owned();
    pipelined(&players, in_flight, async |it| {
        it.update(&busy).await.unwrap();
    })
    .await;
    record("an update").await;
    pipelined(players, in_flight, async |it| it.end().await.unwrap()).await;
    record("a logout").await;
    let in_room = async |it: usize| seat(&rooms[it % rooms.len()], it).await.unwrap();
    let _seats = pipelined(0..calls, in_flight, in_room).await;
    record("a seat, in a room of ten").await;
    let refusal = async |it| assert!(seat(&online, it).await.is_none());
    pipelined(0..calls, in_flight, refusal).await;
    record("a refused seat, among 80,000 players").await;
    times
}

async fn print_latencies(node: &RedisNode) {
    let (online, meta) = (node.roster::<String>("online"), META.to_owned());
    let exclusive = online.clone().exclusive();
    let friends = |it: usize| (0..50).map(move |friend| (it * 50 + friend).to_string());
    print_median("`get`, which is one round trip", async |it| {
        online.get(it.to_string()).await.unwrap()
    })
    .await;
    for (name, roster) in [
        ("a login with 50 friends", &online),
        ("the same with `exclusive`", &exclusive),
    ] {
        print_median(name, async |it| {
            let login = roster.track(format!("{name} {it}"), &meta);
            futures::try_join!(login, roster.follow(friends(it))).unwrap()
        })
        .await;
    }
    print_median("a seat with its list", async |it| {
        let room = node.roster::<String>(format!("table:{it}"));
        let seat = room.try_track("ann", &meta, 10);
        futures::try_join!(seat, room.list()).unwrap()
    })
    .await;
    print_median("the first count of some rooms", async |it| {
        let prefix = format!("table:{it}");
        node.presence().presence_counts(prefix).await.unwrap()
    })
    .await;
}

async fn print_median<T>(name: &str, call: impl AsyncFn(usize) -> T) {
    let mut times = Vec::new();
    for sample in 0..SAMPLES {
        let began = Instant::now();
        let result = call(sample).await;
        times.push(began.elapsed());
        drop(result);
        sleep(Duration::from_millis(10)).await;
    }
    times.sort();
    println!("| {name} | {:.1?} |", times[SAMPLES / 2]);
}

async fn print_crash(survivor: &RedisNode, killed: RedisNode) {
    let [here, there] = [survivor, &killed].map(|it| it.roster::<()>("lobby"));
    let login = async |it: usize| there.track(it.to_string(), &()).await.unwrap();
    let _players = pipelined(0..CALLS, IN_FLIGHT, login).await;
    let began = Instant::now();
    killed.kill();
    until("they have left", async || here.count().await == Ok(0)).await;
    let time = began.elapsed();
    println!("| until a killed server's 20,000 players have left | {time:.1?} |");
}
