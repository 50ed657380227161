//! The `catch-up` subcommand: measures how fast a node recovers from an outage, against the limit
//! that its bandwidth sets.
//!
//! It runs complete nodes in virtual time, so the results do not depend on the hardware. One node
//! writes without pause, and the last has the bandwidth and the outage. The traffic of a healthy
//! node shows what the writes cost, including framing and gossip.

use std::time::Duration;

use headcount::{ClusterPresence, Presence as _};
use headcount_simulations::stage::Stage as _;
use headcount_simulations::{Simulation, World};

use super::args::CatchUpArgs;
use super::stdout::outln;

const NODES: usize = 4;
const WRITER: usize = 0;
const HEALTHY: usize = 2;
const LAGGING: usize = 3;

const LATENCY: Duration = Duration::from_millis(2);
const OUTAGE: Duration = Duration::from_secs(8);
const TIMEOUT: Duration = Duration::from_mins(2);

/// A node is current if it has what was written this long ago.
const MAX_LAG: Duration = Duration::from_secs(1);

/// How long the node must stay current. Duplicates that arrive in this time still count.
const STABLE_FOR: Duration = Duration::from_secs(5);

/// The writes overwrite this many keys in turn, so the data is what ten seconds write.
const KEYS: u32 = 1_000;
const WRITE_EVERY: Duration = Duration::from_millis(10);

/// The key that holds the time of the last write, in milliseconds.
const MARKER: &str = "written-at";

struct Measurement {
    /// The time from the end of the outage until the node is current, unless it timed out.
    current_after: Option<Duration>,
    /// The time in which the spare bandwidth carries what the node missed, or one snapshot.
    ideal_seconds: f64,
    /// The part of the bytes received while catching up that the node did not need.
    duplicate_share: f64,
    snapshots: u64,
}

pub(super) fn run(args: &CatchUpArgs) {
    outln!("Mbit/s  writes  current after  spare bandwidth needs  ratio  duplicates  snapshots");
    for &mbit in &args.mbit {
        for &percent in &args.share {
            let result = measure(args.seed, mbit * 125_000, percent);
            let (bound, took) = result.current_after.map_or((">", TIMEOUT), |it| ("", it));
            let seconds = took.as_secs_f64();
            outln!(
                "{mbit:>6} {percent:>5} % {:>12} s {:>20.1} s {:>6} {:>9.1} % {:>10}",
                format!("{bound}{seconds:.1}"),
                result.ideal_seconds,
                format!("{bound}{:.2}", seconds / result.ideal_seconds),
                100.0 * result.duplicate_share,
                result.snapshots
            );
        }
    }
}

fn measure(seed: u64, bandwidth: u64, percent: u64) -> Measurement {
    let value_bytes = bandwidth * percent / 100 * WRITE_EVERY.as_millis() as u64 / 1_000;
    let simulation = Simulation::new(seed)
        .nodes(NODES)
        .latency(LATENCY..LATENCY)
        .tick(LATENCY)
        .bandwidth(&name(LAGGING), bandwidth);
    simulation.run(|world| {
        world.start_all();
        let writes = write(world.presence(&name(WRITER)), world.clock(), value_bytes);
        world.run(WRITER, Box::pin(writes));
        world.run_for(WRITE_EVERY * KEYS);

        let streams =
            |world: &World| [HEALTHY, LAGGING].map(|it| world.received(it).streams as f64);
        let gossip_before = world.received(HEALTHY).datagrams;
        let [healthy_before, lagging_before] = streams(world);
        for other in 0..LAGGING {
            world.partition(&[&name(LAGGING)], &[&name(other)]);
        }
        world.run_for(OUTAGE);
        world.heal();
        let missed = streams(world)[0] - healthy_before;
        let gossip = (world.received(HEALTHY).datagrams - gossip_before) as f64;
        let spare = bandwidth as f64 - (missed + gossip) / OUTAGE.as_secs_f64();

        let healed_at = world.now();
        let (mut stale_at, mut healthy_when_stale) = (healed_at, 0.0);
        while world.now() < stale_at + STABLE_FOR && stale_at < healed_at + TIMEOUT {
            if lag(world) > MAX_LAG {
                (stale_at, healthy_when_stale) = (world.now(), streams(world)[0]);
            }
            world.run_for(WRITE_EVERY);
        }
        let took = stale_at.saturating_sub(healed_at);
        let snapshots = world.node(&name(LAGGING)).stats().presence.snapshots_loaded;
        let backlog = if snapshots == 0 {
            missed
        } else {
            (value_bytes * u64::from(KEYS)) as f64
        };
        let needed_until = |healthy: f64| backlog + healthy - healthy_before - missed;
        let [healthy, lagging] = streams(world);
        // What is still missing was not received, so it cannot offset duplicates.
        let outstanding = lag(world).as_secs_f64() * missed / OUTAGE.as_secs_f64();
        let excess = (lagging - lagging_before + outstanding - needed_until(healthy)).max(0.0);
        let useful = needed_until(healthy_when_stale) - outstanding;
        Measurement {
            current_after: (took < TIMEOUT).then_some(took),
            ideal_seconds: backlog / spare,
            duplicate_share: excess / (useful + excess),
            snapshots,
        }
    })
}

async fn write(presence: ClusterPresence, clock: std::rc::Rc<dyn Fn() -> u64>, value_bytes: u64) {
    let value = vec![b'x'; value_bytes as usize];
    let mut interval = tokio::time::interval(WRITE_EVERY);
    for key in (0..KEYS).cycle() {
        interval.tick().await;
        let room = presence.set(format!("room:{key}"), &value[..]).await;
        let marker = presence.set(MARKER, clock().to_string()).await;
        room.and(marker).expect("the data fits into memory");
    }
}

/// The age of the last write that the lagging node has.
fn lag(world: &World) -> Duration {
    let marker = world.read(&name(LAGGING), async |presence| presence.get(MARKER).await);
    let ms = marker
        .ok()
        .flatten()
        .and_then(|it| str::from_utf8(&it).ok()?.parse().ok());
    world
        .now()
        .saturating_sub(Duration::from_millis(ms.unwrap_or(0)))
}

fn name(node: usize) -> String {
    format!("n{node}")
}
