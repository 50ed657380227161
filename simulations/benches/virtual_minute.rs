//! The time that a virtual minute takes: three nodes, and ten TCP clients with a request a second each.

#![allow(clippy::disallowed_methods)] // it measures real time

use std::error::Error;
use std::time::{Duration, Instant};

use headcount::{ClusterPresence, Presence as _};
use headcount_simulations::net::{TcpListener, TcpStream};
use headcount_simulations::{Client, Server, ServerResult, Simulation, with_state};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

const RUNS: u64 = 5;

fn main() {
    for tick in [5, 20].map(Duration::from_millis) {
        let mut times: Vec<Duration> = (0..RUNS).map(|seed| run(seed, tick)).collect();
        times.sort();
        println!(
            "tick {tick:?}: median {:.2?} of {times:.2?}",
            times[times.len() / 2]
        );
    }
}

fn run(seed: u64, tick: Duration) -> Duration {
    let simulation = Simulation::new(seed).tick(tick);
    simulation.node(serve).clients(10, request).run(|world| {
        world.start_all();
        let started_at = Instant::now();
        world.run_for(Duration::from_mins(1));
        assert_eq!(with_state(|replies: &mut u32| *replies), 600);
        started_at.elapsed()
    })
}

async fn serve(server: Server) -> ServerResult {
    let listener = TcpListener::bind("0.0.0.0:4000").await?;
    loop {
        tokio::spawn(answer(server.presence(), listener.accept().await?.0));
    }
}

async fn answer(
    presence: ClusterPresence,
    mut stream: TcpStream,
) -> Result<(), Box<dyn Error + Send + Sync>> {
    loop {
        let player = stream.read_u8().await?;
        let gold = presence.atomic().incr(format!("gold:{player}")).await?;
        stream.write_i64(gold).await?;
    }
}

async fn request(client: Client) -> ServerResult {
    let mut stream = TcpStream::connect(client.any_server(4000)).await?;
    let mut seconds = tokio::time::interval(Duration::from_secs(1));
    loop {
        seconds.tick().await;
        stream.write_u8(client.index() as u8).await?;
        stream.read_i64().await?;
        with_state(|replies: &mut u32| *replies += 1);
    }
}
