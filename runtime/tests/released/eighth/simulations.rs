//! What the release added to the simulator, and rosters and channels on several nodes.

use headcount::Presence as _;
use headcount::channel::Received;

use super::{SECOND, TIMEOUT, simulation};

#[test]
fn a_bandwidth_delays_a_large_value() {
    let simulation = simulation(1, 2).dns_seed().bandwidth("n1", 125_000);
    simulation.run(|world| {
        world.start_all();
        world.settle();
        // Random bytes take as long if a later release compresses them.
        let map: Vec<u8> = (0..50_000u32)
            .map(|it| xxhash_rust::xxh3::xxh3_64(&it.to_le_bytes()) as u8)
            .collect();
        world
            .on("n0", async move |it| it.set("map", map).await)
            .unwrap();
        let took = world.until("n1 has the map", TIMEOUT, |world| {
            world.read("n1", async |it| it.exists("map").await) == Ok(1)
        });
        assert!(took > SECOND / 4, "{took:?}");
    });
}

#[test]
fn a_crash_frees_a_seat_and_causes_a_gap() {
    simulation(1, 3).balanced_seed().run(|world| {
        world.start_all();
        world.settle();
        let table = world.node("n0").roster::<()>("table");
        let chat = world.node("n0").channel::<String>("chat");
        let mut messages = world.on("n0", async move |_| chat.subscribe().await.unwrap());

        let remote_table = world.node("n2").roster("table");
        let remote_chat = world.node("n2").channel::<String>("chat");
        let _ann = world.on("n2", async move |_| {
            let seat = remote_table.try_track("ann", &(), 1).await.unwrap();
            remote_chat.publish(&"hi".into()).await.unwrap();
            seat.unwrap()
        });
        let (table, mut messages, mut friends) = world.on("n0", async move |_| {
            while messages.recv().await.unwrap() != Received::Message("hi".into()) {}
            let mut friends = table.follow(["ann"]).await.unwrap();
            assert_eq!(friends.recv().await.unwrap().arrived, ["ann"]);
            assert!(table.try_track("bob", &(), 1).await.unwrap().is_none());
            (table, messages, friends)
        });

        world.run_for(SECOND);
        world.crash("n2");
        world.until("a gap", TIMEOUT, |_| {
            matches!(messages.try_recv(), Ok(Received::Gap { missed: _ }))
        });
        world.run_for(5 * SECOND);
        world.on("n0", async move |_| {
            assert_eq!(friends.recv().await.unwrap().gone, ["ann"]);
            assert!(table.try_track("bob", &(), 1).await.unwrap().is_some());
        });
    });
}
