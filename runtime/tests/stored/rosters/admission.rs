//! `0.1.7/seat.json`: the lease, the lock and the session of the node `n1`, while that admits `ann`, at
//! level 7, to the roster `table`.

use headcount::Presence as _;
use serde::Deserialize;

use super::Player;
use crate::fixtures::{Entry, read_json};
use crate::nodes::{SECOND, simulation};

#[derive(Deserialize)]
struct Admission {
    lease: Entry,
    lock: Entry,
    session: Entry,
}

#[test]
fn a_stored_seat_counts_and_its_lock_delays_no_admission() {
    simulation(1, 2).run(|world| {
        world.start_all();
        let stored: Admission = read_json("0.1.7/seat.json");
        let (key, holder) = (stored.lock.key.clone(), stored.lock.value.clone());
        world.on("n1", async move |presence| {
            for entry in [stored.lease, stored.lock, stored.session] {
                entry.restore(&presence).await;
            }
        });
        world.run_for(SECOND);
        let table = world.node("n0").roster::<Player>("table");
        world.on("n0", async move |presence| {
            for (limit, has_room) in [(1, false), (2, true)] {
                let bob = table.try_track("bob", &Player::default(), limit).await;
                assert_eq!(bob.unwrap().is_some(), has_room);
            }
            let sessions = table.get("ann").await.unwrap();
            assert_eq!(sessions[0].meta, Some(Player { level: 7 }));
            assert_eq!(presence.get(key).await.unwrap().unwrap(), holder);
        });
    });
}
