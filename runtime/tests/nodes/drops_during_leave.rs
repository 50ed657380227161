//! Guards of every kind are dropped on other threads while their node leaves.
//!
//! A simulation has one thread, so it cannot interleave a drop with a leave.

use std::sync::Barrier;
use std::time::Duration;

use headcount::{AnyNode, Node, Presence as _};
use runtime_harness::nodes::{config, join};

use crate::visits::marks;
use crate::wait::until;

const THREADS: usize = 8;
const PLAYERS: usize = 400;
const LONG: Duration = Duration::from_mins(10);

type Guards = Vec<Box<dyn Send>>;

/// Those that both backends have. Each player has one in every roster.
async fn roster_guards(node: &AnyNode, round: &str) -> Guards {
    let roster = |name| node.roster::<()>(format!("{round} {name}"));
    let rosters = [
        roster("away").reconnect_window(LONG),
        roster("window")
            .reconnect_window(LONG)
            .report_offline()
            .exclusive(),
        roster("marked").report_offline(),
        roster("plain"),
    ];
    let mut guards = Guards::new();
    for player in (0..PLAYERS).map(|it| it.to_string()) {
        let logins = rosters.iter().map(|it| it.track(&player, &()));
        let logins = futures::future::try_join_all(logins).await.unwrap();
        let tracked = node
            .presence()
            .track(format!("{round} plain"), &player, "")
            .await;
        guards.push(Box::new((logins, tracked.unwrap())));
    }
    guards
}

/// The last guards go first, so that the threads and the leave meet in the middle.
fn drop_while_leaving(node: AnyNode, mut guards: Guards) {
    let (start, runtime) = (Barrier::new(THREADS + 1), tokio::runtime::Handle::current());
    let mut shares: Vec<Guards> = (0..THREADS).map(|_| Guards::new()).collect();
    while let Some(guard) = guards.pop() {
        shares[guards.len() % THREADS].push(guard);
    }
    tokio::task::block_in_place(|| {
        std::thread::scope(|threads| {
            for share in shares {
                threads.spawn(|| {
                    start.wait();
                    for guard in share {
                        drop(guard);
                        std::thread::yield_now();
                    }
                });
            }
            start.wait();
            runtime.block_on(node.leave()).unwrap();
        });
    });
}

async fn check_rosters(stays: &AnyNode, round: &str) {
    let count = async |name| stays.roster::<()>(format!("{round} {name}")).count().await;
    until("the other sessions have ended", async || {
        (count("plain").await, count("marked").await) == (Ok(0), Ok(0))
    })
    .await;
    for name in ["away", "window"] {
        let list = stays.roster::<()>(format!("{round} {name}")).list().await;
        assert_eq!(
            list.unwrap().values().filter(|it| it[0].away).count(),
            PLAYERS,
            "{name}"
        );
    }
    for name in ["marked", "window"] {
        let marks = marks(stays, &format!("{round} {name}")).await;
        let has_ended = |mark: &[u8]| mark.starts_with(b"end:1 ") && mark.ends_with(b" null");
        assert_eq!(
            marks.iter().filter(|it| has_ended(it)).count(),
            PLAYERS,
            "{name}"
        );
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn in_a_cluster_every_seat_is_kept_and_everything_else_is_released() {
    let stays = join(config("stays"), []).await;
    for round in ["a", "b", "c"] {
        let node: Node = join(config(round), [&stays]).await;
        let mut guards = roster_guards(&node.clone().into(), round).await;
        let logins = node.roster("logins").exclusive();
        let rooms = node.rooms("/").await.unwrap();
        for index in (0..PLAYERS).step_by(20) {
            let name = index.to_string();
            let session = node.presence().session();
            session.sadd("members", &name).await.unwrap();
            let others = (
                node.lock(&name).await.unwrap(),
                logins.track(&name, &()).await.unwrap(),
                rooms.connect(&name, "").await.unwrap(),
                session.subscribe(&name).await.unwrap(),
                session,
            );
            guards.insert(index, Box::new(others));
        }
        drop_while_leaving(node.into(), guards);
        check_rosters(&stays.clone().into(), round).await;
        for name in (0..PLAYERS).step_by(20).map(|it| it.to_string()) {
            drop(stays.lock(&name).await.unwrap());
            assert!(
                stays
                    .roster::<()>("logins")
                    .get(&name)
                    .await
                    .unwrap()
                    .is_empty()
            );
        }
        assert_eq!(stays.presence().scard("members").await, Ok(0));
    }
}

#[cfg(feature = "redis")]
#[macro_harness::needs_redis]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn on_redis_every_seat_is_kept() {
    let (_server, [leaves, stays]) = crate::rosters::on_redis().await;
    let guards = roster_guards(&leaves, "a").await;
    drop_while_leaving(leaves, guards);
    check_rosters(&stays, "a").await;
}
