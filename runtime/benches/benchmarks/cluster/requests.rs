//! Request latency and throughput between two nodes on loopback, compared with a bare TCP echo.
//!
//! `cargo bench -p headcount --all-features -- requests` prints one table. Machines are noisy, so
//! all lines come from one run, and each is the median of several rounds. There are no timing
//! assertions.

use std::time::{Duration, Instant};

use headcount::requests::Requests;
use headcount::{Asked, Bytes, Node, Presence as _};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

use crate::harness::measure::{self, ROUNDS, median};

/// Sequential requests in a round.
const SEQUENTIAL_REQUESTS: usize = 5_000;

/// Tasks that send requests concurrently.
const TASKS: usize = 64;

/// Requests from each task in a round.
const REQUESTS_PER_TASK: usize = 2_000;

/// The payload of both the request and the reply.
const PAYLOAD: &[u8; 32] = &[7; 32];

pub(crate) fn run() {
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(2)
        .enable_all()
        .build();
    runtime.expect("a runtime").block_on(async {
        println!(
            "request and reply of {} bytes on loopback, median of {ROUNDS} rounds",
            PAYLOAD.len()
        );
        println!("  one at a time                                      median   99th percentile");
        let mut echo = connect_echo().await;
        print_latency("bare TCP echo, both ends on one runtime", async || {
            exchange(&mut echo).await;
        })
        .await;

        let (a, b) = two_nodes().await;
        let _serving = b
            .requests()
            .serve_bytes("echo", async |request: Asked<Bytes>| request.value)
            .await
            .expect("served");
        let _own = a
            .requests()
            .serve_bytes("echo", async |request: Asked<Bytes>| request.value)
            .await
            .expect("served");
        let requests = a.requests();
        print_latency("ask_bytes, another node", async || {
            ask(&requests, "b").await;
        })
        .await;
        print_latency("ask_bytes, the local node", async || {
            ask(&requests, "a").await;
        })
        .await;
        let (presence, mut replies) = (
            a.presence(),
            a.presence()
                .subscribe("back")
                .await
                .expect("a subscription"),
        );
        publish_back(&b).await;
        print_latency("publish, round trip", async || {
            presence.publish("there", PAYLOAD).await.expect("a message");
            replies.recv().await;
        })
        .await;
        println!("  from {TASKS} tasks, per second");
        println!(
            "    ask_bytes, another node                   {:>12.0}",
            median(concurrent_rates(&requests).await)
        );
        a.leave().await;
        b.leave().await;
    });
}

async fn two_nodes() -> (Node, Node) {
    let a = measure::start("a", None).await;
    let b = measure::start("b", Some(&a)).await;
    b.ready().await.expect("a ready node");
    (a, b)
}

async fn publish_back(node: &Node) {
    let (presence, mut messages) = (
        node.presence(),
        node.presence()
            .subscribe("there")
            .await
            .expect("a subscription"),
    );
    tokio::spawn(async move {
        while messages.recv().await.is_some() && presence.publish("back", PAYLOAD).await.is_ok() {}
    });
}

async fn ask(requests: &Requests, node: &str) {
    let reply = requests
        .ask_bytes(node, "echo", Bytes::from_static(PAYLOAD))
        .await;
    assert_eq!(reply.expect("a reply"), PAYLOAD[..]);
}

/// A connection to a TCP echo task.
async fn connect_echo() -> TcpStream {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let address = listener.local_addr().expect("its address");
    tokio::spawn(async move {
        let (mut stream, _) = listener.accept().await.expect("a connection");
        stream.set_nodelay(true).expect("a socket");
        let mut received = *PAYLOAD;
        while stream.read_exact(&mut received).await.is_ok() {
            stream
                .write_all(&received)
                .await
                .expect("an open connection");
        }
    });
    let stream = TcpStream::connect(address).await.expect("a connection");
    stream.set_nodelay(true).expect("a socket");
    stream
}

async fn exchange(stream: &mut TcpStream) {
    let mut received = [0; PAYLOAD.len()];
    stream.write_all(PAYLOAD).await.expect("an open connection");
    stream.read_exact(&mut received).await.expect("an echo");
}

/// Measures and prints the latency of sequential calls.
async fn print_latency(what: &str, mut once: impl AsyncFnMut()) {
    let (mut medians, mut worst) = (Vec::new(), Vec::new());
    for _ in 0..ROUNDS {
        let mut delays = Vec::with_capacity(SEQUENTIAL_REQUESTS);
        for _ in 0..SEQUENTIAL_REQUESTS {
            let start = Instant::now();
            once().await;
            delays.push(start.elapsed());
        }
        delays.sort();
        let micros = |delay: Duration| delay.as_secs_f64() * 1e6;
        medians.push(micros(delays[SEQUENTIAL_REQUESTS / 2]));
        worst.push(micros(delays[SEQUENTIAL_REQUESTS * 99 / 100]));
    }
    println!(
        "    {what:<45} {:>8.0} us {:>12.0} us",
        median(medians),
        median(worst)
    );
}

/// Requests a second, by round.
async fn concurrent_rates(requests: &Requests) -> Vec<f64> {
    let mut rates = Vec::new();
    for _ in 0..ROUNDS {
        let start = Instant::now();
        let tasks: Vec<_> = (0..TASKS)
            .map(|_| {
                let requests = requests.clone();
                tokio::spawn(async move {
                    for _ in 0..REQUESTS_PER_TASK {
                        ask(&requests, "b").await;
                    }
                })
            })
            .collect();
        for task in tasks {
            task.await.expect("a task that ends");
        }
        rates.push((TASKS * REQUESTS_PER_TASK) as f64 / start.elapsed().as_secs_f64());
    }
    rates
}
