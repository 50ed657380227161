//! A heal makes no key longer-lived, and no value newer.

use std::time::Duration;

use headcount::{ClusterPresence, Presence as _};

use super::case::{ABSENT, NODES, ms};
use super::script::{BEGIN, Script, check};
use crate::inspect::{field, members, secs, set};

const TTL_SECONDS: i64 = 5;

const TYPES: [&str; 5] = ["counter", "set", "hash", "counters", "list"];

pub(super) fn plan(script: &mut Script) {
    if script.case.is_partition() && script.case.length() > secs(10) {
        for kind in TYPES {
            plan_expiry(script, kind);
        }
        plan_recreation(script);
        plan_overwrite(script);
    }
}

async fn add(presence: &ClusterPresence, kind: &str, key: &str, item: &str) {
    match kind {
        "counter" => drop(presence.incr(key).await.unwrap()),
        "set" => drop(presence.sadd(key, item).await.unwrap()),
        "hash" => drop(presence.hset(key, item, "").await.unwrap()),
        "counters" => drop(presence.hincrby(key, item, 1).await.unwrap()),
        _ => drop(presence.rpush(key, item).await.unwrap()),
    }
}

/// Creates a key that expires during the outage, and to which the absent node adds before that.
fn plan_expiring_key(script: &mut Script, kind: &'static str, key: &'static str) {
    script.spawn_at(secs(1), "n0", async move |node| {
        add(&node.presence(), kind, key, "first").await;
        node.presence().expire(key, TTL_SECONDS).await.unwrap();
    });
    let time = script.time_in(BEGIN..secs(TTL_SECONDS as u64));
    script.spawn_at(time, ABSENT, async move |node| {
        add(&node.presence(), kind, key, "unseen").await;
    });
}

fn plan_expiry(script: &mut Script, kind: &'static str) {
    plan_expiring_key(script, kind, kind);
    script.finally(move |world| {
        for node in NODES {
            let count = world.read(node, async |presence| presence.exists(kind).await.unwrap());
            check(count == 0, "an expired key is back", || {
                format!("the {kind} on {node}")
            });
        }
    });
}

/// What is written after the deadline belongs to a new key, which has no expiry.
fn plan_recreation(script: &mut Script) {
    plan_expiring_key(script, "set", "recreated");
    let time = script.heal().saturating_sub(secs(1));
    script.spawn_at(time, "n1", async |node| {
        add(&node.presence(), "set", "recreated", "new").await;
    });
    // The absent node never learns of this key before the heal.
    script.spawn_at(BEGIN + ms(100), "n0", async |node| {
        add(&node.presence(), "set", "unknown", "first").await;
        node.presence().expire("unknown", 1).await.unwrap();
    });
    script.spawn_at(time, ABSENT, async |node| {
        add(&node.presence(), "set", "unknown", "new").await;
    });
    script.finally(|world| {
        for node in NODES {
            for key in ["recreated", "unknown"] {
                let found = members(world, node, key);
                check(found == set(&["new"]), "a recreated key is wrong", || {
                    format!("{key} has {found:?} on {node}")
                });
            }
        }
    });
}

/// A player moves from the absent node to another, and both nodes keep their values.
fn plan_overwrite(script: &mut Script) {
    for (time, name) in [(Duration::ZERO, ABSENT), (BEGIN + secs(5), "n0")] {
        script.spawn_at(time, name, async move |node| {
            let session = node.presence().session();
            session.hset("server of", "ann", name).await.unwrap();
            std::future::pending::<()>().await;
        });
    }
    for tenths in 0..100 {
        script.at(script.heal() + ms(100) * tenths, |world| {
            let server = field(world, "n0", "server of", "ann");
            check(
                server.as_deref() == Some("n0"),
                "an older value wins",
                || format!("{server:?} at {:?}", world.now()),
            );
        });
    }
}
