//! Typed sets, hashes and counters: the same cases on a node that is alone, in a cluster and on Redis.

use std::collections::{BTreeMap, BTreeSet};

use headcount::{AnyNode, Error, Presence as _};
use serde::{Deserialize, Serialize};

#[cfg(feature = "redis")]
use crate::rosters::on_redis;
use crate::rosters::{cluster, on_each_backend};
use crate::wait::until;

#[derive(Debug, PartialEq, Serialize, Deserialize)]
struct Room {
    map: String,
    speed: f32,
}

on_each_backend!(
    a_set_has_plain_members_and_skips_those_that_it_could_not_name,
    a_hash_has_json_values_and_tells_undecodable_from_missing,
    increments_are_shared_with_the_untyped_commands,
);

async fn a_set_has_plain_members_and_skips_those_that_it_could_not_name(a: AnyNode, b: AnyNode) {
    let friends = a.set::<String>("friends");
    assert_eq!(
        (friends.add("ann").await, friends.add("ann").await),
        (Ok(true), Ok(false))
    );
    assert_eq!(a.presence().sismember("friends", "ann").await, Ok(true));
    a.roster::<()>("online")
        .follow(friends.members().await.unwrap())
        .await
        .unwrap();

    b.presence()
        .sadd("ids", ["7", "042", "x", "10"])
        .await
        .unwrap();
    let ids = a.set::<u64>("ids");
    until("they arrive", async || ids.len().await == Ok(4)).await;
    assert_eq!(ids.members().await, Ok(BTreeSet::from([7, 10])));
    assert_eq!(
        (ids.remove(&7).await, ids.remove(&42).await),
        (Ok(true), Ok(false))
    );
    assert_eq!(
        (ids.contains(&7).await, ids.contains(&10).await),
        (Ok(false), Ok(true))
    );
    ids.clear().await.unwrap();
    assert_eq!(ids.len().await, Ok(0));
    assert!(matches!(
        a.counter("friends").get().await,
        Err(Error::WrongType { .. })
    ));
}

async fn a_hash_has_json_values_and_tells_undecodable_from_missing(a: AnyNode, b: AnyNode) {
    let room = |speed| Room {
        map: "castle".into(),
        speed,
    };
    let rooms = a.hash::<u32, Room>("rooms");
    assert_eq!(rooms.insert(&1, &room(1.5)).await, Ok(true));
    let stored = a.presence().hget("rooms", "1").await.unwrap();
    assert_eq!(stored.unwrap(), r#"{"map":"castle","speed":1.5}"#);
    let refused = rooms.insert(&1, &room(f32::NAN)).await;
    assert!(matches!(refused, Err(Error::NotSerializable { .. })));

    let others = [("2", r#"{"map":7}"#), ("three", r#"{"map":"","speed":0}"#)];
    b.presence().hset_multiple("rooms", &others).await.unwrap();
    until("they arrive", async || rooms.len().await == Ok(3)).await;
    assert_eq!(
        (rooms.get(&1).await, rooms.get(&9).await),
        (Ok(Some(room(1.5))), Ok(None))
    );
    assert!(matches!(
        rooms.get(&2).await,
        Err(Error::Undecodable { .. })
    ));
    assert_eq!(rooms.entries().await, Ok(BTreeMap::from([(1, room(1.5))])));
    assert_eq!(
        (rooms.contains(&2).await, rooms.remove(&2).await),
        (Ok(true), Ok(true))
    );
    rooms.clear().await.unwrap();
    assert_eq!(rooms.len().await, Ok(0));
}

async fn increments_are_shared_with_the_untyped_commands(a: AnyNode, b: AnyNode) {
    let (games, scores) = (a.counter("games"), a.hash::<String, i64>("scores"));
    assert_eq!((games.get().await, games.add(-2).await), (Ok(0), Ok(-2)));
    scores.insert("ann", &10).await.unwrap();
    assert_eq!(scores.increment("ann", 5).await, Ok(15));
    b.presence().hincrby("scores", "ann", 1).await.unwrap();
    b.presence().incrby("games", 5).await.unwrap();
    until("both count", async || games.get().await == Ok(3)).await;
    assert_eq!(scores.get("ann").await, Ok(Some(16)));
    a.presence().set("games", "many").await.unwrap();
    assert!(matches!(games.get().await, Err(Error::Undecodable { .. })));
    games.clear().await.unwrap();
    assert_eq!(games.get().await, Ok(0));
}
