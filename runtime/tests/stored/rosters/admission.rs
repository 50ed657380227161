//! `0.1.7/seat.json`: the lease, the lock and the session of the node `n1`, while that admits `ann`, at
//! level 7, to the roster `table`.

use headcount::{Presence as _, Roster};
use headcount_simulations::World;
use serde::Deserialize;
use tokio::task::JoinHandle;

use super::Player;
use crate::fixtures::{Entry, read_json};
use crate::nodes::{SECOND, simulation};

#[derive(Deserialize)]
struct Admission {
    lease: Entry,
    lock: Entry,
    session: Entry,
}

fn table(world: &World, node: &str) -> Roster<Player> {
    world.node(node).roster("table")
}

/// Lets `n1` hold the stored lock, and `bob` wait on `n0`. The task returns whether he got a seat.
fn wait_behind_the_stored_lock(world: &mut World, limit: usize) -> JoinHandle<bool> {
    world.start_all();
    // Afterwards the node has its lease, so only the stored lock can delay `bob`.
    let warm_up = table(world, "n0");
    world.on("n0", async move |_| {
        drop(
            warm_up
                .try_track("cat", &Player::default(), 1)
                .await
                .unwrap(),
        );
    });
    world.run_for(SECOND);

    let Admission { lease, lock, .. } = read_json("0.1.7/seat.json");
    world.on("n1", async move |presence| {
        lease.restore(&presence).await;
        lock.restore(&presence).await;
    });
    world.run_for(SECOND / 5);
    let table = table(world, "n0");
    let bob = async move {
        table
            .try_track("bob", &Player::default(), limit)
            .await
            .unwrap()
            .is_some()
    };
    let bob = world.on("n0", async move |_| tokio::spawn(bob));
    world.run_for(SECOND);
    assert!(!bob.is_finished(), "bob has not waited for the lock");
    bob
}

#[test]
fn an_admission_waits_for_the_stored_one_and_counts_its_player() {
    for (limit, has_room) in [(1, false), (2, true)] {
        simulation(1, 2).run(|world| {
            let bob = wait_behind_the_stored_lock(world, limit);
            let Admission { lock, session, .. } = read_json("0.1.7/seat.json");
            world.on("n1", async move |presence| {
                session.restore(&presence).await;
                let release =
                    presence.compare_and_set(&lock.key, Some(lock.value.as_bytes()), None);
                assert_eq!(release.await, Ok(true));
            });
            let table = table(world, "n0");
            world.on("n0", async move |_| {
                assert_eq!(bob.await.unwrap(), has_room);
                let sessions = table.get("ann").await.unwrap();
                assert_eq!(sessions[0].meta, Some(Player { level: 7 }));
            });
        });
    }
}

#[test]
fn the_seat_lock_ends_with_its_lease() {
    simulation(1, 2).run(|world| {
        let bob = wait_behind_the_stored_lock(world, 1);
        let Admission { lease, .. } = read_json("0.1.7/seat.json");
        world
            .on("n1", async move |it| it.del(lease.key).await)
            .unwrap();
        assert!(world.on("n0", async move |_| bob.await.unwrap()));
    });
}
