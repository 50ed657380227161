//! The `scale` subcommand: measures how the cost of idling, of a write and of a join grows with the
//! cluster.
//!
//! It uses the core world, which counts all traffic between nodes. Growth is reported as a power of
//! the number of nodes, fitted to the logarithms by least squares.

use futures::FutureExt as _;
use headcount::Presence as _;
use headcount_simulations::core::CoreWorld;
use headcount_simulations::isolation::run_isolated;
use headcount_simulations::plan::{Fault, Plan, Settings};
use headcount_simulations::report;
use headcount_simulations::stage::{Stage, Traffic};

use super::ErrorMessage;
use super::args::ScaleArgs;
use super::plans::{check_writable, write_file};
use super::stdout::outln;

/// The measurements for one cluster size.
struct Measurement {
    nodes: usize,
    idle_messages: f64,
    idle_bytes: f64,
    write_messages: f64,
    write_bytes: f64,
    converged_ms: u64,
    join_bytes: f64,
    joined_ms: u64,
}

/// The acceptable traffic of an idle node, in bytes per second (1 Mbit/s).
const MAX_IDLE_BYTES_PER_SECOND: f64 = 125_000.0;

pub(super) fn run(args: &ScaleArgs) -> Result<bool, ErrorMessage> {
    check_writable(&args.report)?;
    let mut measured = Vec::new();
    outln!(
        "{:>6} {:>15} {:>14} {:>10} {:>9} {:>12} {:>9} {:>9}",
        "nodes",
        "idle msg/node/s",
        "idle B/node/s",
        "msg/write",
        "B/write",
        "replicated",
        "B/join",
        "joined in"
    );
    for nodes in args.nodes.iter().map(|nodes| *nodes as usize) {
        let result = run_isolated(1, move || measure(nodes)).and_then(|measured| measured)?;
        outln!(
            "{:>6} {:>15.1} {:>14.0} {:>10.1} {:>9.0} {:>9} ms {:>9.0} {:>6} ms",
            result.nodes,
            result.idle_messages,
            result.idle_bytes,
            result.write_messages,
            result.write_bytes,
            result.converged_ms,
            result.join_bytes,
            result.joined_ms
        );
        measured.push(result);
    }
    let of = |value: fn(&Measurement) -> f64| {
        measured
            .iter()
            .map(|result| (result.nodes as f64, value(result)))
            .collect::<Vec<_>>()
    };
    let series: [(&str, Vec<(f64, f64)>); 7] = [
        (
            "messages per node per second, idle",
            of(|result| result.idle_messages),
        ),
        (
            "bytes per node per second, idle",
            of(|result| result.idle_bytes),
        ),
        ("messages per write", of(|result| result.write_messages)),
        ("bytes per write", of(|result| result.write_bytes)),
        (
            "milliseconds until a write reaches all nodes",
            of(|result| result.converged_ms as f64),
        ),
        (
            "bytes per join, summed over all nodes",
            of(|result| result.join_bytes),
        ),
        (
            "milliseconds until a joining node is ready and linked with all nodes",
            of(|result| result.joined_ms as f64),
        ),
    ];
    let mut notes: Vec<String> = Vec::new();
    if measured.len() > 1 {
        notes.extend(
            series
                .iter()
                .map(|(name, points)| format!("{name}: {}", describe_growth(points))),
        );
        notes.extend(describe_size_limit(&series[1].1));
    }
    for note in &notes {
        outln!("{note}");
    }
    write_file(
        &args.report,
        &report::growth("Cost by cluster size", &notes, &series),
    )?;
    outln!("report: {}", args.report.display());
    Ok(true)
}

/// Describes the growth rate.
fn describe_growth(points: &[(f64, f64)]) -> String {
    let power = exponent(points);
    let description = match power {
        flat if flat.abs() < 0.15 => "independent of the number of nodes",
        slow if slow < 0.85 => "slower than the number of nodes",
        linear if linear < 1.15 => "with the number of nodes",
        steep if steep < 1.85 => "faster than the number of nodes",
        _ => "with the square of the number of nodes or faster",
    };
    format!("n^{power:.2}, {description}")
}

/// Estimates the largest practical size of a full mesh, in which every node constantly gossips
/// about every other.
fn describe_size_limit(idle_bytes: &[(f64, f64)]) -> Option<String> {
    let power = exponent(idle_bytes);
    let (nodes, bytes) = *idle_bytes.last()?;
    let max_nodes = nodes * (MAX_IDLE_BYTES_PER_SECOND / bytes).powf(1.0 / power);
    Some(format!(
        "from {max_nodes:.0} nodes upwards, an idle node receives more than 1 Mbit/s: a full mesh \
         does not suit larger clusters"
    ))
}

const TIMEOUT_MS: u64 = 120_000;
const IDLE_MS: u64 = 5_000;
const WRITES: usize = 20;
/// The number of nodes that write. Every node keeps a log of each writer's operations for a while.
const WRITERS: usize = 5;
const WRITE_GAP_MS: u64 = 200;
const STEP_MS: u64 = 5;

fn measure(nodes: usize) -> Result<Measurement, ErrorMessage> {
    let settings = Settings::default();
    let plan = Plan {
        scenario: "scale".to_owned(),
        seed: 1,
        nodes,
        settings,
        storm_ms: 0,
        calm_ms: 0,
        steps: Vec::new(),
    };
    let mut world = CoreWorld::of(&plan);
    wait_for_mesh(&mut world, nodes)?;
    let before = world.traffic();
    advance(&mut world, IDLE_MS);
    let idle = difference(&world.traffic(), &before);
    let per_write = measure_writes(&mut world, nodes, &idle)?;
    let converged_ms = measure_convergence(&mut world, nodes)?;
    let (joined_ms, join) = measure_join(&mut world, nodes, &idle)?;
    let node_seconds = nodes as f64 * IDLE_MS as f64 / 1000.0;
    Ok(Measurement {
        nodes,
        idle_messages: (idle.frames + idle.datagrams) as f64 / node_seconds,
        idle_bytes: (idle.frame_bytes + idle.datagram_bytes) as f64 / node_seconds,
        write_messages: per_write.0,
        write_bytes: per_write.1,
        converged_ms,
        join_bytes: join,
        joined_ms,
    })
}

/// Waits until all nodes are ready and fully linked. Returns the time taken, in milliseconds.
fn wait_for_mesh(world: &mut CoreWorld, nodes: usize) -> Result<u64, ErrorMessage> {
    let started_at = world.now_ms();
    let is_linked = |world: &CoreWorld, node| {
        world
            .probe(node)
            .is_some_and(|probe| probe.ready && probe.linked.len() == nodes - 1)
    };
    while !(0..nodes).all(|node| is_linked(world, node)) {
        if world.now_ms() - started_at > TIMEOUT_MS {
            return Err(format!(
                "not all of {nodes} nodes were ready and linked with each other after {} s of \
                 virtual time",
                TIMEOUT_MS / 1000
            ));
        }
        advance(world, 50);
    }
    Ok(world.now_ms() - started_at)
}

fn advance(world: &mut CoreWorld, ms: u64) {
    let later = world.now_ms() + ms;
    world.advance_to(later);
}

/// Measures the link messages and bytes per write, excluding idle traffic.
fn measure_writes(
    world: &mut CoreWorld,
    nodes: usize,
    idle: &Traffic,
) -> Result<(f64, f64), ErrorMessage> {
    let (before, started_at) = (world.traffic(), world.now_ms());
    for number in 0..WRITES {
        let node = number % nodes.min(WRITERS);
        let Some(probe) = world.probe(node) else {
            return Err(format!("n{node} is not running"));
        };
        let job = async move { drop(probe.presence.sadd("scale", format!("m{number}")).await) };
        world.run(node, Box::pin(job));
        advance(world, WRITE_GAP_MS);
    }
    let written = difference(&world.traffic(), &before);
    let share = (world.now_ms() - started_at) as f64 / IDLE_MS as f64;
    let per_write = |all: u64, idle: u64| (all as f64 - idle as f64 * share) / WRITES as f64;
    Ok((
        per_write(written.frames, idle.frames),
        per_write(written.frame_bytes, idle.frame_bytes),
    ))
}

/// Restarts the last node gracefully. Returns the time until it is ready and fully linked, and the
/// total bytes that the join cost.
fn measure_join(
    world: &mut CoreWorld,
    nodes: usize,
    idle: &Traffic,
) -> Result<(u64, f64), ErrorMessage> {
    let node = nodes - 1;
    world.inject(&Fault::Leave { node });
    while world.probe(node).is_some() {
        advance(world, STEP_MS);
    }
    advance(world, 1_000);
    let before = world.traffic();
    world.inject(&Fault::Start { node });
    let joined_ms = wait_for_mesh(world, nodes)?;
    let joining = difference(&world.traffic(), &before);
    let share = joined_ms as f64 / IDLE_MS as f64;
    let all = |traffic: &Traffic| (traffic.frame_bytes + traffic.datagram_bytes) as f64;
    Ok((joined_ms, all(&joining) - all(idle) * share))
}

/// Measures how long a write on the first node takes to reach all nodes.
fn measure_convergence(world: &mut CoreWorld, nodes: usize) -> Result<u64, ErrorMessage> {
    let started_at = world.now_ms();
    let Some(probe) = world.probe(0) else {
        return Err("n0 is not running".to_owned());
    };
    world.run(
        0,
        Box::pin(async move { drop(probe.presence.set("scale:last", "x").await) }),
    );
    let has = |world: &CoreWorld, node: usize| {
        let found = world
            .probe(node)
            .and_then(|probe| probe.presence.get("scale:last").now_or_never());
        matches!(found, Some(Ok(Some(_))))
    };
    while !(0..nodes).all(|node| has(world, node)) {
        if world.now_ms() - started_at > TIMEOUT_MS {
            return Err(format!(
                "a write did not reach all {nodes} nodes within {} s of virtual time",
                TIMEOUT_MS / 1000
            ));
        }
        let later = world.now_ms() + STEP_MS;
        world.advance_to(later);
    }
    Ok(world.now_ms() - started_at)
}

fn difference(after: &Traffic, before: &Traffic) -> Traffic {
    Traffic {
        datagrams: after.datagrams - before.datagrams,
        datagram_bytes: after.datagram_bytes - before.datagram_bytes,
        frames: after.frames - before.frames,
        frame_bytes: after.frame_bytes - before.frame_bytes,
    }
}

/// The exponent of the power law that best fits the points.
fn exponent(points: &[(f64, f64)]) -> f64 {
    let logs: Vec<(f64, f64)> = points
        .iter()
        .map(|(x, y)| (x.max(1e-9).ln(), y.max(1e-9).ln()))
        .collect();
    let count = logs.len() as f64;
    let (mean_x, mean_y) = (
        logs.iter().map(|p| p.0).sum::<f64>() / count,
        logs.iter().map(|p| p.1).sum::<f64>() / count,
    );
    let covariance: f64 = logs.iter().map(|(x, y)| (x - mean_x) * (y - mean_y)).sum();
    let variance: f64 = logs.iter().map(|(x, _)| (x - mean_x).powi(2)).sum();
    if variance == 0.0 {
        0.0
    } else {
        covariance / variance
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_exponent_of_a_power_law_is_recovered() {
        let points: Vec<(f64, f64)> = [10.0_f64, 100.0, 300.0]
            .iter()
            .map(|n| (*n, 3.0 * n.powf(1.5)))
            .collect();
        assert!((exponent(&points) - 1.5).abs() < 1e-9);
    }
}
