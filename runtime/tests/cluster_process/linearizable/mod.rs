//! On real processes, the histories of Redis clients are linearizable under kills, pauses, firewalls,
//! a failing proxy, flapping links and starvation. Only the simulated tests can also lose what a disk
//! has not synced.

mod clients;
mod cluster;
mod faults;
mod proxy;

use std::sync::Arc;
use std::thread::sleep;
use std::time::Duration;

use parking_lot::Mutex;
use rand::rngs::SmallRng;
use rand::seq::SliceRandom as _;
use rand::{RngExt as _, SeedableRng as _};
use runtime_harness::linearizability::client::Record;
use tokio_util::sync::CancellationToken;

use self::cluster::{Cluster, Disks, MACHINES, Setup};
use self::faults::{Action, Fault};
use crate::namespaces::{in_namespaces, machines};

/// The faults of the network, and those of a single process.
const COMMON_FAULTS: [Fault; 14] = [
    Fault::Isolate(Action::Drop),
    Fault::Isolate(Action::Reject),
    Fault::Isolate(Action::Reset),
    Fault::IsolateAll(Action::Reject),
    Fault::IsolateAll(Action::Reset),
    Fault::BlockOutgoing(Action::Reject),
    Fault::BlockIncoming(Action::Drop),
    Fault::BlockIncoming(Action::Reset),
    Fault::BlockPair(Action::Reject),
    Fault::Flap,
    Fault::Kill,
    Fault::Pause,
    Fault::Starve,
    Fault::Leave,
];

/// Without disks, these may end every node that has an acknowledged write.
const FAULTS_WITH_DISKS: [Fault; 3] = [
    Fault::KillAll,
    Fault::PauseAndKillMost,
    Fault::IsolateAndKill(Action::Reject),
];

/// Runs each fault twice: first on the leader, and later on any node. Returns the number of calls that
/// have succeeded, or an anomaly.
fn run(setup: Setup, faults: &[Fault]) -> Result<usize, String> {
    let (hosts, bridge) = machines();
    let mut cluster = Cluster::start(setup, &hosts, &bridge);
    let record = Arc::new(Mutex::new(Record::default()));
    let stop = CancellationToken::new();
    record.lock().is_running = true;
    std::thread::scope(|scope| {
        let _stop_clients = stop.drop_guard_ref();
        scope.spawn(|| clients::run_clients(&hosts, &record, &stop));
        let mut rng = SmallRng::seed_from_u64(1);
        for (number, fault) in faults.iter().chain(faults).enumerate() {
            cluster.await_voters();
            sleep(Duration::from_millis(rng.random_range(1000..3000)));
            let mut order = MACHINES;
            order.shuffle(&mut rng);
            let leader = cluster.leader().filter(|_| number < faults.len());
            order.sort_by_key(|machine| Some(*machine) != leader);
            let span = Duration::from_millis(rng.random_range(500..8000));
            println!("{fault:?} on {order:?} for {span:?}");
            cluster.run_fault(*fault, order, span);
        }
        cluster.await_service(&MACHINES);
    });
    record.lock().check()
}

fn assert_linearizable(setup: Setup, faults: &[Fault]) {
    let calls = run(setup, faults).unwrap_or_else(|anomaly| panic!("{anomaly}"));
    println!("{calls} calls are linearizable");
}

#[test]
#[ignore = "needs network namespaces, and takes six minutes"]
fn default_settings_keep_one_order() {
    let faults = [&COMMON_FAULTS[..], &[Fault::KillInTurn]].concat();
    assert_linearizable(Setup::default(), &faults);
}

#[test]
#[ignore = "needs network namespaces, and takes seven minutes"]
fn a_shared_data_dir_keeps_one_order_when_most_nodes_are_killed() {
    let setup = Setup {
        disks: Disks::Shared,
        ..Setup::default()
    };
    let kills = [Fault::KillMost, Fault::KillInTurn];
    assert_linearizable(
        setup,
        &[&kills[..], &FAULTS_WITH_DISKS, &COMMON_FAULTS].concat(),
    );
}

#[test]
#[ignore = "needs network namespaces, and takes two minutes"]
fn a_proxy_that_closes_connections_keeps_one_order() {
    in_namespaces(|| {
        let setup = Setup {
            has_proxy: true,
            ..Setup::default()
        };
        let faults = [
            Fault::CutAtProxy,
            Fault::StopProxy,
            Fault::Kill,
            Fault::StopProxy,
            Fault::Pause,
            Fault::Leave,
        ];
        assert_linearizable(setup, &faults);
    });
}

#[test]
#[ignore = "needs network namespaces, and takes six minutes"]
fn fixed_voters_keep_one_order() {
    let setup = Setup {
        disks: Disks::Separate,
        flags: &["--voters", "a,b,c"],
        ..Setup::default()
    };
    assert_linearizable(setup, &[&COMMON_FAULTS[..], &FAULTS_WITH_DISKS].concat());
}

#[test]
#[ignore = "needs network namespaces, and HEADCOUNT_0_1_3, the CLI of that release"]
fn the_checker_finds_the_anomalies_of_release_0_1_3() {
    let setup = Setup {
        program: std::env::var_os("HEADCOUNT_0_1_3").unwrap(),
        disks: Disks::Separate,
        flags: &["--voters", "a,b,c", "--home-requires", "majority"],
        ..Setup::default()
    };
    let anomaly = run(setup, &[&COMMON_FAULTS[..], &FAULTS_WITH_DISKS].concat()).unwrap_err();
    assert!(anomaly.starts_with("no order explains"), "{anomaly}");
    println!("{anomaly}");
}
