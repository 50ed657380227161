//! How long subscriptions and joins wait for the other nodes, in virtual time: three nodes, with 2 ms of
//! latency each way and 100 Mbit/s.

use std::time::Duration;

use futures::future::join_all;
use headcount::{Node, Presence as _, Rooms};
use headcount_simulations::{Simulation, World};
use tokio::task::spawn_local;
use tokio::time::{Instant, sleep, sleep_until};

const NODES: [&str; 3] = ["a", "b", "c"];
const LATENCY: Duration = Duration::from_millis(2);
const BYTES_PER_SECOND: u64 = 12_500_000;

/// On half-full links, each of the other nodes writes a burst this often.
const LOAD_INTERVAL: Duration = Duration::from_millis(20);
const VALUE_BYTES: usize = 2_500;

/// This is no multiple of the load's interval, so the calls meet all its phases.
const CALL_INTERVAL: Duration = Duration::from_millis(41);
const SINGLE_CALLS: usize = 40;
const CROWD: usize = 20_000;

#[derive(Debug, Clone, Copy)]
enum Call {
    Subscribe,
    Connect,
    JoinNewRoom,
    JoinOpenRoom,
}

fn main() {
    println!("{:32}  median  slowest  {CROWD} at once", "ms");
    for (links, is_loaded) in [("idle", false), ("half full", true)] {
        for call in [
            Call::Subscribe,
            Call::Connect,
            Call::JoinNewRoom,
            Call::JoinOpenRoom,
        ] {
            let simulation = Simulation::of(NODES)
                .tick(Duration::from_millis(1))
                .latency(LATENCY..LATENCY);
            let limit = |simulation: Simulation, node| simulation.bandwidth(node, BYTES_PER_SECOND);
            let simulation = NODES.into_iter().fold(simulation, limit);
            let [median, slowest, crowd] = simulation.run(|world| measure(world, call, is_loaded));
            let title = format!("{call:?}, {links}");
            println!("{title:32}{median:8}{slowest:9}{crowd:15}");
        }
    }
}

/// The median and the longest of single calls, and the time of a crowd, in milliseconds.
fn measure(world: &mut World, call: Call, is_loaded: bool) -> [u128; 3] {
    world.start_all();
    world.settle();
    let [rooms, _b, _c] = NODES.map(|name| {
        let node = world.node(name);
        world.on(name, async move |_| node.rooms("/").await.expect("rooms"))
    });
    for name in NODES.into_iter().skip(1).filter(|_| is_loaded) {
        let node = world.node(name);
        world.on(name, async |_| drop(spawn_local(write_bursts(node))));
    }
    let node = world.node(NODES[0]);
    world.on(NODES[0], async move |_| {
        let resident = rooms.connect("resident", "").await.expect("a socket");
        resident.join("lobby").await.expect("a join");
        let (mut times, mut due) = (Vec::new(), Instant::now());
        for number in 0..SINGLE_CALLS {
            due += CALL_INTERVAL;
            times.push(time_of(call, &node, &rooms, number..=number, due).await);
        }
        times.sort();
        let players = SINGLE_CALLS..SINGLE_CALLS + CROWD;
        let crowd = time_of(call, &node, &rooms, players, due + CALL_INTERVAL).await;
        [times[SINGLE_CALLS / 2], times[SINGLE_CALLS - 1], crowd].map(|it| it.as_millis())
    })
}

async fn write_bursts(node: Node) {
    let bytes = BYTES_PER_SECOND as usize / 4 * LOAD_INTERVAL.as_millis() as usize / 1_000;
    loop {
        for _ in 0..bytes / VALUE_BYTES {
            let written = node.presence().set("load", vec![0; VALUE_BYTES]).await;
            written.expect("a write");
        }
        sleep(LOAD_INTERVAL).await;
    }
}

/// The time until these players, who all call at once and not before `due`, have their answers.
async fn time_of(
    call: Call,
    node: &Node,
    rooms: &Rooms,
    players: impl Iterator<Item = usize>,
    due: Instant,
) -> Duration {
    let names: Vec<String> = players.map(|it| format!("player:{it}")).collect();
    let connect = async |name| rooms.connect(name, "").await.expect("a socket");
    let sockets = match call {
        Call::Subscribe | Call::Connect => Vec::new(),
        Call::JoinNewRoom | Call::JoinOpenRoom => join_all(names.iter().map(connect)).await,
    };
    sleep_until(due).await;
    let began = Instant::now();
    match call {
        Call::Subscribe => {
            let presence = node.presence();
            let subscribe = async |name| presence.subscribe(name).await.expect("a subscription");
            join_all(names.iter().map(subscribe)).await;
        }
        Call::Connect => drop(join_all(names.iter().map(connect)).await),
        Call::JoinNewRoom | Call::JoinOpenRoom => {
            let joins = sockets.iter().map(|socket| match call {
                Call::JoinNewRoom => socket.join(format!("room of {}", socket.id())),
                Call::Subscribe | Call::Connect | Call::JoinOpenRoom => socket.join("lobby"),
            });
            for joined in join_all(joins).await {
                joined.expect("a join");
            }
        }
    }
    began.elapsed()
}
