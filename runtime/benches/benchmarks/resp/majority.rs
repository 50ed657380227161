//! Primary mode beside Redis with replicas: throughput without and with disks, and the cost of a
//! paused follower.

use std::process::Command;
use std::time::{Duration, Instant};

use super::{RATE_LIMITER, ROUNDS, Server, Unavailable};
use super::{call, connect, load_script, median, wait_for_reply};

/// Longer than the time after which the follower is marked Down.
const PAUSE: Duration = Duration::from_secs(5);

/// Measures three nodes of the `headcount` binary `program`, with commands sent to the primary.
pub(super) fn compare(program: &str) -> Result<(), Unavailable> {
    let folder = tempfile::tempdir().expect("a folder");
    let path = folder.path().to_string_lossy();
    println!("\n50 connections, pipelines of 16: CPU us per command; thousand commands per second");
    println!(
        "{:<28}{:>8}{:>10}  |{:>8}{:>10}",
        "", "Redis", "nodes", "Redis", "nodes"
    );
    let cluster = |variables| Server::nodes_of(program, 3, "primary", variables);
    compare_throughput("no disk", &[Server::replicated_redis(&[])?, cluster(&[])])?;
    let always = ["--appendonly", "yes", "--appendfsync", "always"];
    let redis = Server::replicated_redis(&always)?;
    let with_disks = [("HEADCOUNT_DATA_DIR", &*path)];
    compare_throughput("disks", &[redis, cluster(&with_disks)])?;
    pause_follower(&cluster(&[]));
    Ok(())
}

fn compare_throughput(storage: &str, servers: &[Server; 2]) -> Result<(), Unavailable> {
    let [digest, _] = (servers.each_ref()).map(|it| load_script(it.ports[0], RATE_LIMITER));
    let script = format!("EVALSHA {digest} 1 limit:__rand_int__ 60");
    for (name, command) in [
        ("INCR", "INCR counter:__rand_int__"),
        ("ZINCRBY", "ZINCRBY board 1 player:__rand_int__"),
        ("a rate limiter", &script),
    ] {
        let mut samples = [Vec::new(), Vec::new()];
        for round in 0..2 * ROUNDS {
            samples[round % 2].push(servers[round % 2].measure(command, 0, 16, 10_000)?);
        }
        let [[redis_cpu, redis_rate], [cpu, rate]] = samples
            .map(|all| [0, 1].map(|metric| median(all.iter().map(|it| it[metric]).collect())));
        let name = format!("{name}, {storage}");
        println!("{name:<28}{redis_cpu:>8.2}{cpu:>10.2}  |{redis_rate:>8.0}{rate:>10.0}");
    }
    Ok(())
}

/// Prints the slowest of a series of `INCR` commands, before and after `SIGSTOP` of a follower.
fn pause_follower(nodes: &Server) {
    wait_for_reply(nodes.ports[0], "INCR n", b':');
    let mut client = connect(nodes.ports[0]);
    let mut slowest_ms = || {
        let (start, mut slowest) = (Instant::now(), Duration::ZERO);
        while start.elapsed() < PAUSE {
            slowest = slowest.max(call(&mut client, "INCR n"));
            std::thread::sleep(Duration::from_millis(5));
        }
        slowest.as_secs_f64() * 1e3
    };
    let healthy = slowest_ms();
    let pid = nodes.processes[2].0.id().to_string();
    let stop = Command::new("sh")
        .args(["-c", "kill -STOP $0", &pid])
        .status();
    assert!(stop.is_ok_and(|status| status.success()), "it is paused");
    let paused = slowest_ms();
    println!("\nslowest INCR, ms: {healthy:.1}, and {paused:.1} while a follower is paused");
}
