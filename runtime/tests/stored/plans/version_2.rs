//! Plans of version 2. `0.1.6/double-charge.json` is a shrunk failure of the shop below, and
//! `0.1.6/new-faults.json` has one step of each kind that this version added.

use std::collections::{BTreeMap, BTreeSet};

use headcount_simulations::net::{TcpListener, TcpStream, UdpSocket};
use headcount_simulations::plan::{Disruption, FaultPlan};
use headcount_simulations::{
    Client, Exploration, Server, ServerResult, Service, Simulation, reached, with_state,
};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::time::{sleep, timeout};

use crate::fixtures::read;
use crate::nodes::{SECOND, TIMEOUT};

#[derive(Default)]
struct Ledger {
    /// The order that each idempotency key has paid for.
    charges: BTreeMap<u64, u64>,
    /// Each run of a client, by its name and its number of starts.
    runs: BTreeSet<(String, u64)>,
}

async fn payments(_: Service) -> ServerResult {
    let listener = TcpListener::bind("0.0.0.0:443").await?;
    loop {
        let (mut stream, _) = listener.accept().await?;
        tokio::spawn(async move {
            let (key, order) = (stream.read_u64().await?, stream.read_u64().await?);
            with_state(|it: &mut Ledger| it.charges.insert(key, order));
            stream.write_u8(1).await
        });
    }
}

async fn charge(key: u64, order: u64) -> std::io::Result<u8> {
    let mut stream = TcpStream::connect("payments:443").await?;
    stream.write_u64(key).await?;
    stream.write_u64(order).await?;
    stream.read_u8().await
}

/// Without `reuses_key`, a retry can charge again.
fn shop(reuses_key: bool) -> Exploration {
    let simulation = Simulation::new(0).nodes(1).service("payments", payments);
    let simulation = simulation.node(move |server| async move {
        let now_ms = || server.now().as_millis() as u64;
        loop {
            let order = now_ms();
            let key = || if reuses_key { order } else { now_ms() };
            while !matches!(timeout(SECOND, charge(key(), order)).await, Ok(Ok(_))) {
                sleep(SECOND / 5).await;
            }
            reached("a charge");
            sleep(SECOND / 5).await;
        }
    });
    simulation
        .explore()
        .sometimes("a charge")
        .at_end("no order is charged twice", |_| {
            with_state(|Ledger { charges, .. }: &mut Ledger| {
                let orders: BTreeSet<_> = charges.values().collect();
                assert_eq!(orders.len(), charges.len(), "a double charge");
            });
        })
}

async fn echo(_: Server) -> ServerResult {
    let socket = UdpSocket::bind("0.0.0.0:4000").await?;
    let mut byte = [0];
    loop {
        let sender = socket.peek_sender().await?;
        socket.try_recv_from(&mut byte)?;
        socket.try_send_to(&byte, sender)?;
    }
}

async fn play(client: Client) -> ServerResult {
    with_state(|it: &mut Ledger| it.runs.insert((client.name().to_owned(), client.start())));
    let socket = UdpSocket::bind("0.0.0.0:0").await?;
    while client.is_running() {
        socket.send_to(&[7], client.any_server(4000)).await?;
        if let Ok(Ok(_)) = timeout(SECOND, socket.recv_from(&mut [0])).await {
            reached("an echo");
        }
        drop(timeout(SECOND, charge(0, 0)).await);
        sleep(SECOND).await;
    }
    Ok(())
}

/// A game to which each of the new faults applies.
fn game() -> Exploration {
    let simulation = Simulation::new(0)
        .nodes(2)
        .configure(|config| config.data_dir = Some("data".into()));
    let simulation = simulation
        .player_networks(true)
        .hang_timeout(2 * TIMEOUT)
        .service("payments", payments);
    simulation
        .node(echo)
        .clients(2, play)
        .explore()
        .sometimes("an echo")
}

#[test]
fn a_saved_failure_replays_and_its_fix_passes() {
    let mut plan = FaultPlan::from_json(&read("0.1.6/double-charge.json")).unwrap();
    shop(true).replay(&read("0.1.6/double-charge.json"));

    // Shrinking has ended the pause just after the first retry, whose time may shift.
    let [(_, Disruption::PauseService { service: 0, ms })] = &mut plan.steps[..] else {
        panic!("{plan:?}");
    };
    *ms += 5000;
    plan.storm_ms += 5000;
    let failure = shop(false).try_replay(&plan.to_json()).unwrap_err();
    assert!(failure.to_string().contains("a double charge"), "{failure}");
}

#[test]
fn each_new_kind_of_saved_step_is_read_whole() {
    let plan = FaultPlan::from_json(&read("0.1.6/new-faults.json")).unwrap();
    assert_eq!([plan.seed, plan.storm_ms], [0, 40_000]);
    let steps = [
        (
            6536,
            Disruption::CutService {
                service: 0,
                ms: 1566,
            },
        ),
        (
            6538,
            Disruption::DegradeClient {
                client: 1,
                loss_percent: 15,
                duplicate_percent: 3,
                max_latency_ms: 192,
                ms: 3822,
            },
        ),
        (
            11_086,
            Disruption::CrashService {
                service: 0,
                ms: 15_104,
            },
        ),
        (
            11_373,
            Disruption::CrashClient {
                client: 1,
                ms: 7150,
            },
        ),
        (
            15_931,
            Disruption::StallDisk {
                node: 0,
                outage_ms: 1721,
                period_ms: 3442,
                ms: 9830,
            },
        ),
        (
            17_560,
            Disruption::PauseService {
                service: 0,
                ms: 1150,
            },
        ),
        (
            20_944,
            Disruption::FreezeClient {
                client: 1,
                ms: 17_454,
            },
        ),
        (
            27_274,
            Disruption::Starve {
                node: 1,
                outage_ms: 791,
                period_ms: 832,
                ms: 8768,
            },
        ),
        (
            27_983,
            Disruption::FlapLink {
                node: 1,
                outage_ms: 784,
                period_ms: 1568,
                ms: 24_045,
            },
        ),
    ];
    assert_eq!(plan.steps, steps);
}

#[test]
fn the_saved_steps_replay_and_restart_a_client() {
    let game = game().at_end("one of the two clients has started again", |_| {
        assert_eq!(with_state(|it: &mut Ledger| it.runs.len()), 3);
    });
    game.replay(&read("0.1.6/new-faults.json"));
}
