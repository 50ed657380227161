//! Leaks: when the players have gone, only the keys of an idle cluster remain, and those that expire.

use std::collections::BTreeSet;

use headcount::presence::Ttl;
use headcount::{Presence as _, Watching as _};
use headcount_simulations::World;

use super::awards::LEADERBOARD;
use super::connection::wait_until_empty;
use super::matches::WINNERS;

/// The prefixes, after `headcount:`, of keys whose number does not grow with the matches or the faults.
const PERMANENT: [&str; 15] = [
    "actor:1:battle%pools:",
    "actor:1:raid%servers%pools:",
    "actor:1:janitor:",
    "saved:1:janitor:",
    "awarded:1:",
    "disks",
    "epoch_floor:1:",
    "history:",
    "hosts:1",
    "identity:1",
    "leases:1",
    "outlived:1",
    "queues:1",
    "servers:1:raid",
    "sorted-sets:1",
];

const ORDERS: &str = "headcount:kicks:1";

pub(super) fn check(world: &mut World) {
    wait_until_empty(world, |world| {
        let servers = world.running();
        let mut keys = Vec::from_iter(extra_keys(world, servers[0]));
        let is_lease = |key: &String| key.starts_with("headcount:lease:1:");
        if keys.iter().filter(|it| is_lease(it)).count() == servers.len() {
            keys.retain(|it| !is_lease(it));
        }
        keys
    });
    world.until(
        "the replicas are equal",
        crate::inspect::TIMEOUT,
        World::agree,
    );
}

fn extra_keys(world: &World, server: &str) -> BTreeSet<String> {
    world.read(server, async |presence| {
        let mut keys = BTreeSet::new();
        for entry in presence.watch_prefix("").await.unwrap().current().unwrap() {
            let key = String::from_utf8_lossy(&entry.key);
            if !is_permanent(&key) && presence.ttl(&entry.key).await == Ok(Ttl::Never) {
                keys.insert(key.into_owned());
            }
        }
        // An order that names a replaced session or its visit expires after an hour. A kick's has a colon.
        let orders = presence.hgetall(ORDERS).await.unwrap();
        if (orders.iter()).all(|(field, _)| !field.contains(&b':')) {
            keys.remove(ORDERS);
        }
        keys
    })
}

fn is_permanent(key: &str) -> bool {
    match key.strip_prefix("headcount:") {
        Some(rest) => PERMANENT.iter().any(|it| rest.starts_with(it)),
        None => [LEADERBOARD, WINNERS].contains(&key),
    }
}
