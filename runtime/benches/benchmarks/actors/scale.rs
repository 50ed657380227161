//! What snapshots cost as the cluster grows, and how fast many alarms are delivered.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use actix::{Actor, AsyncContext as _, Context};
use futures::future::join_all;
use futures::{FutureExt as _, StreamExt as _};
use headcount::Node;
use headcount::actors::{Calls, Here, Hosted, Hosting};
use headcount::membership::MemberState;
use tokio::time::sleep;

use crate::harness::measure;

const MATCHES_PER_NODE: usize = 100;
const STATE_BYTES: usize = 10_000;
const SLEEPERS: usize = 100_000;

/// The time that the sleepers get to start and fall asleep.
const ALARM_DELAY: Duration = Duration::from_secs(45);

static ALARMS: AtomicUsize = AtomicUsize::new(0);

struct Match(Here<Self>);

impl Actor for Match {
    type Context = Context<Self>;

    fn started(&mut self, ctx: &mut Context<Self>) {
        ctx.run_interval(Duration::from_secs(1), |game, _| game.0.save());
    }
}

impl Hosted for Match {
    type Saved = String;
    type Event = ();

    const REBALANCE: bool = false;

    fn calls(_: &mut Calls<Self>) {}

    fn begin(here: Here<Self>, _: Option<String>) -> Self {
        Self(here)
    }

    fn save(&self) -> String {
        "x".repeat(STATE_BYTES)
    }
}

struct Sleeper;

impl Actor for Sleeper {
    type Context = Context<Self>;
}

impl Hosted for Sleeper {
    type Saved = u8;
    type Event = ();

    const IDLE_TIMEOUT: Option<Duration> = Some(Duration::from_secs(5));

    fn calls(_: &mut Calls<Self>) {}

    fn begin(here: Here<Self>, saved: Option<u8>) -> Self {
        if saved.is_none() {
            let due_at: &Instant = here.data().expect("the time of all alarms");
            here.set_alarm(due_at.saturating_duration_since(Instant::now()));
        }
        Self
    }

    fn save(&self) -> u8 {
        0
    }

    fn alarm(&mut self, _: &mut Context<Self>) {
        ALARMS.fetch_add(1, Ordering::Relaxed);
    }
}

pub(super) async fn bench_snapshots() {
    println!("{MATCHES_PER_NODE} matches on each node save {STATE_BYTES} bytes a second");
    // With all nodes, 24 would need more than two cores.
    for (size, backup_nodes) in [(4, usize::MAX), (12, usize::MAX), (4, 2), (12, 2), (24, 2)] {
        let nodes = start_nodes(size).await;
        let host = async |node: &Node| {
            let matches = node.actors::<Match>("match").backup_nodes(backup_nodes);
            matches.host().await.expect("a host")
        };
        let _hosting: Vec<Hosting> = join_all(nodes.iter().map(host)).await;
        sleep(Duration::from_secs(1)).await;
        create::<Match>(&nodes[0], "match", size * MATCHES_PER_NODE).await;
        sleep(Duration::from_secs(3)).await;
        let totals = || {
            let stats = nodes.iter().map(Node::stats);
            stats.fold((0, 0), |(received, saved), it| {
                (
                    received + it.cluster.bytes_in,
                    saved + it.presence.actor_saved_bytes,
                )
            })
        };
        let before = totals();
        sleep(Duration::from_secs(5)).await;
        let after = totals();
        // A node saves one megabyte for each second of play, however slow the machine is.
        let received = (after.0 - before.0) as f64 / (after.1 - before.1) as f64;
        let reach = if backup_nodes == 2 {
            "two backup nodes"
        } else {
            "all nodes"
        };
        println!("  {size:2} nodes, {reach}: a node receives {received:.2} MB/s");
    }
}

pub(super) async fn bench_alarms() {
    let nodes = start_nodes(3).await;
    let due_at = Instant::now() + ALARM_DELAY;
    let host = async |node: &Node| {
        let sleepers = node.actors::<Sleeper>("sleeper");
        sleepers.host_with(due_at).await.expect("a host")
    };
    let _hosting: Vec<Hosting> = join_all(nodes.iter().map(host)).await;
    let mut events = futures::stream::select_all(nodes.iter().map(Node::members));
    create::<Sleeper>(&nodes[0], "sleeper", SLEEPERS).await;
    let just_before = Instant::now() + Duration::from_millis(100);
    sleep(due_at.saturating_duration_since(just_before)).await;
    let awake: usize = nodes.iter().map(|it| it.stats().presence.actors).sum();
    while ALARMS.load(Ordering::Relaxed) < SLEEPERS && due_at.elapsed() < Duration::from_mins(1) {
        sleep(Duration::from_millis(10)).await;
    }
    let downs = std::iter::from_fn(|| events.next().now_or_never()?);
    let suspicions = downs.filter(|it| it.state == MemberState::Down).count();
    println!(
        "{} of {SLEEPERS} alarms on three nodes were delivered {:.1?} after they were due; {awake} \
         actors were not asleep, and nodes were marked Down {suspicions} times",
        ALARMS.load(Ordering::Relaxed),
        due_at.elapsed(),
    );
}

async fn start_nodes(count: usize) -> Vec<Node> {
    let mut nodes = Vec::new();
    for name in 0..count {
        let node = measure::start(&name.to_string(), nodes.first()).await;
        nodes.push(node);
    }
    nodes
}

async fn create<A: Hosted>(node: &Node, kind: &str, count: usize) {
    let actors = node.actors::<A>(kind);
    let create = async |id: usize| drop(actors.create(id.to_string()).await.expect("an actor"));
    futures::stream::iter(0..count)
        .for_each_concurrent(500, create)
        .await;
}
