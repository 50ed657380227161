//! Players on WebSocket connections: the example `lobby` as a cluster and in a single process, and
//! the same lobby written with the crate `redis`.
//!
//! `cargo bench -p headcount --all-features -- players [ARGS]` needs Linux and `valkey-server`. It
//! builds both lobbies, unless `LOBBY_DIRECTORY` has their executables.
//!
//! - `[COUNT [ROUNDS]]` compares CPU time and latency. The clients' CPU time is not counted.
//! - `quiet` holds 50,000 quiet players, and kills a server while some others talk.

mod crowd;
mod lobby;
mod memory;

use std::io::{BufRead as _, BufReader, Read as _};
use std::time::Duration;

use tokio::task::LocalSet;
use tokio::time::sleep;

use self::crowd::{Crowd, Window};
use self::lobby::{Layout, Lobby};
use crate::harness::competitor::Competitor;
use crate::harness::measure::{median, run_in_subprocess, subprocess};

const PLAYERS: usize = 1_200;
const ROUNDS: usize = 5;
const WARM_UP: Duration = Duration::from_secs(2);
const WINDOW: Duration = Duration::from_secs(8);

const QUIET_PLAYERS: usize = 50_000;
const TALKING_PLAYERS: usize = 600;
/// It covers the detection of the crash, and the lobby's delay of leaves.
const CRASH_WINDOW: Duration = Duration::from_secs(15);

pub(crate) fn run(args: &[String]) {
    headcount_cluster::platform::open_files::raise_limit(2 * QUIET_PLAYERS as u64);
    let number = |index: usize| args.get(index).map(|it| it.parse().expect("a number"));
    let measuring = async {
        match args.first().map(String::as_str) {
            Some("quiet") => hold_quiet().await,
            Some("--hold") => hold(number(1).expect("a server"), number(2).expect("a port")).await,
            Some("--share") => memory::print_share(QUIET_PLAYERS).await,
            _ => compare(number(0).unwrap_or(PLAYERS), number(1).unwrap_or(ROUNDS)).await,
        }
    };
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build();
    LocalSet::new().block_on(&runtime.expect("a runtime"), measuring);
}

async fn compare(players: usize, rounds: usize) {
    let mut samples = Layout::ALL.map(|_| Vec::new());
    for _ in 0..rounds {
        for (layout, samples) in Layout::ALL.into_iter().zip(&mut samples) {
            let lobby = Lobby::start(layout);
            let mut crowd = Crowd::new(&lobby.ports);
            crowd.add_talking(players).await;
            sleep(WARM_UP).await;
            let (cpu_before, wake_ups_before) = (lobby.cpu_micros(), lobby.wake_ups());
            let window = crowd.observe(WINDOW).await;
            assert_eq!(window.lost, 0, "{layout} has lost messages");
            samples.push([
                (lobby.cpu_micros() - cpu_before) / window.sent as f64,
                (lobby.wake_ups() - wake_ups_before) / window.sent as f64,
                window.percentile_ms(0.5),
                window.percentile_ms(0.99),
            ]);
        }
    }
    println!("{players} players: for a message with its six deliveries; latency in ms");
    println!(
        "{:16}{:>8}{:>16}{:>10}{:>8}{:>8}",
        "", "CPU us", "cluster's ratio", "wake-ups", "median", "99 %"
    );
    let medians =
        samples.map(|all| [0, 1, 2, 3].map(|it| median(all.iter().map(|row| row[it]).collect())));
    for (layout, [cpu, wake_ups, middle, tail]) in Layout::ALL.into_iter().zip(medians) {
        let ratio = medians[0][0] / cpu;
        println!("{layout:16}{cpu:8.0}{ratio:16.2}{wake_ups:10.1}{middle:8.2}{tail:8.2}");
    }
}

async fn hold_quiet() {
    let share = run_in_subprocess("players", "--share");
    let mut lobby = Lobby::start(Layout::Cluster);
    let empty_mb = lobby.resident_mb();
    // A process for each server's players, because of the limit on open files.
    let start_holder = |(server, port): (usize, &u16)| {
        let mut command = subprocess("players");
        command.args(["--hold", &server.to_string(), &port.to_string()]);
        Competitor::start(&mut command).expect("this executable can be run again")
    };
    let mut holders: Vec<_> = lobby.ports.iter().enumerate().map(start_holder).collect();
    for holder in &mut holders {
        let output = BufReader::new(holder.0.stdout.take().expect("a pipe"));
        assert!(output.lines().next().is_some(), "its players have joined");
    }
    let bytes = (lobby.resident_mb() - empty_mb) * 1e6 / QUIET_PLAYERS as f64;
    println!("{QUIET_PLAYERS} quiet players, bytes for each, summed over three servers");
    println!(
        "{:36}{bytes:8.0}\n{:36}{share:>8}",
        "in all", "headcount's share"
    );

    let mut crowd = Crowd::new(&lobby.ports);
    crowd.add_talking(TALKING_PLAYERS).await;
    sleep(WARM_UP).await;
    println!("latency of {TALKING_PLAYERS} others, ms");
    println!(
        "{:36}{:>8}{:>8}{:>8}{:>8}",
        "", "median", "99 %", "longest", "lost"
    );
    let row = |title: &str, window: Window| {
        let [middle, tail, longest] = [0.5, 0.99, 1.0].map(|it| window.percentile_ms(it));
        println!(
            "{title:36}{middle:8.1}{tail:8.1}{longest:8.1}{:8}",
            window.lost
        );
    };
    row("at rest", crowd.observe(CRASH_WINDOW).await);
    lobby.kill_last();
    row(
        "after kill -9 of one server",
        crowd.observe(CRASH_WINDOW).await,
    );
    // Before the players, each of whose disconnections it would report.
    drop(lobby);
}

/// Connects one server's quiet players, and keeps them until the input ends.
async fn hold(server: usize, port: usize) {
    let mut crowd = Crowd::new(&[port as u16]);
    crowd.add_quiet((server..QUIET_PLAYERS).step_by(3)).await;
    println!("joined");
    let input = tokio::task::spawn_blocking(|| std::io::stdin().read(&mut [0]));
    drop(input.await);
}
