//! Key inspection and hot-key metrics, as an operator sees them on each node.

use std::time::Duration;

use headcount_cluster::NodeId;

use crate::format::dot::Owner;
use crate::format::element::End;
use crate::protocol::tests::world::World;
use crate::replica::reads::inspect::{InspectLimits, KeyInfo};
use crate::types::reply::Type;

const LIMITS: InspectLimits = InspectLimits { items: 3, bytes: 8 };

fn inspect(world: &World, node: usize, key: &str) -> Option<KeyInfo> {
    world.nodes[node].inspect(key.as_bytes(), LIMITS, world.now)
}

/// Its items, each as `field=value owners`.
fn items(inspected: &KeyInfo) -> Vec<String> {
    let text = |item: &crate::replica::reads::inspect::KeyItem| {
        let field = item
            .field
            .as_ref()
            .map_or(String::new(), |field| format!("{}=", field.escape_ascii()));
        let owners: Vec<&str> = item.owners.iter().map(NodeId::whole).collect();
        format!(
            "{field}{} [{}]",
            item.value.escape_ascii(),
            owners.join(" ")
        )
    };
    let mut items: Vec<String> = inspected.items.iter().map(text).collect();
    items.sort();
    items
}

#[test]
fn each_item_lists_its_owner_nodes() {
    let mut world = World::new(3);
    let now = world.now;
    let session = world.nodes[1].replica.open_session();
    world.nodes[0]
        .replica
        .sadd(Owner::NODE, b"lobby", &[b"ann", b"bob"], now)
        .unwrap();
    world.nodes[1]
        .replica
        .sadd(session, b"lobby", &[b"bob", b"cat"], now)
        .unwrap();
    world.flush();
    world.nodes[2]
        .replica
        .sadd(Owner::SHARED, b"lobby", &[b"cat"], now)
        .unwrap();
    world.nodes[2]
        .replica
        .hset(Owner::NODE, b"room", &[b"map", b"desert"], now)
        .unwrap();
    world.nodes[2]
        .replica
        .push(Owner::SHARED, End::Right, b"queue", &[b"one", b"two"], now)
        .unwrap();
    world.flush();
    for node in 0..3 {
        let lobby = inspect(&world, node, "lobby").unwrap();
        assert_eq!(
            (lobby.key_type, lobby.count, lobby.expires_in),
            (Type::Set, 3, None)
        );
        assert_eq!(items(&lobby), ["ann [n0]", "bob [n0 n1]", "cat []"]);
        assert_eq!(lobby.home, inspect(&world, 0, "lobby").unwrap().home);
        assert_eq!(
            items(&inspect(&world, node, "room").unwrap()),
            ["map=desert [n2]"]
        );
        assert_eq!(
            items(&inspect(&world, node, "queue").unwrap()),
            ["one []", "two []"]
        );
        assert_eq!(inspect(&world, node, "nothing"), None);
    }
    world.mark_down(0);
    assert_eq!(
        items(&inspect(&world, 1, "lobby").unwrap()),
        ["bob [n1]", "cat []"]
    );
}

#[test]
fn long_values_and_large_collections_are_truncated() {
    let mut world = World::new(1);
    let now = world.now;
    world.nodes[0]
        .replica
        .set(Owner::SHARED, b"long", b"0123456789", Some(60), now)
        .unwrap();
    let long = inspect(&world, 0, "long").unwrap();
    assert_eq!(
        (&long.items[0].value[..], long.items[0].value_bytes),
        (&b"01234567"[..], 10)
    );
    assert_eq!(long.expires_in, Some(Duration::from_mins(1)));
    let members: Vec<Vec<u8>> = (0..10_u8).map(|n| vec![n]).collect();
    let members: Vec<&[u8]> = members.iter().map(Vec::as_slice).collect();
    world.nodes[0]
        .replica
        .sadd(Owner::SHARED, b"many", &members, now)
        .unwrap();
    let many = inspect(&world, 0, "many").unwrap();
    assert_eq!((many.count, many.items.len()), (10, 3));
}

#[test]
fn a_node_reports_its_busiest_keys_and_topics() {
    let mut world = World::new(2);
    for round in 0..100_u32 {
        let now = world.now;
        for _ in 0..4 {
            world.nodes[0]
                .replica
                .hset(Owner::SHARED, b"often", &[b"f", &round.to_le_bytes()], now)
                .unwrap();
        }
        world.nodes[0]
            .replica
            .sadd(Owner::SHARED, b"seldom", &[&round.to_le_bytes()], now)
            .unwrap();
        world.nodes[0].publish(b"chat", b"hello").unwrap();
        world.nodes[0].handle_gossip(now);
    }
    world.flush();
    let [keys, topics] = world.nodes[0].hottest(10);
    let rounded = |names: Vec<(bytes::Bytes, f64)>| -> Vec<(bytes::Bytes, u64)> {
        names
            .into_iter()
            .map(|(name, rate)| (name, rate.round() as u64))
            .collect()
    };
    assert_eq!(rounded(keys), [("often".into(), 20), ("seldom".into(), 5)]);
    assert_eq!(rounded(topics), [("chat".into(), 5)]);
    assert_eq!(
        world.nodes[1].hottest(10),
        [vec![], vec![]],
        "each node counts its own"
    );
}
