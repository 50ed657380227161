//! `0.1.6/early.json`: the entry with which a host allows early takeover.
//!
//! That applies only to a term of a running process, so the test replaces the term with that of a host
//! which announces nothing itself.

use std::time::Duration;

use headcount::Presence as _;
use headcount::config::HomeRequires;
use headcount_simulations::{Simulation, World};
use serde::Deserialize;

use super::versioned_guild::{Deposit, Describe, Guild};
use crate::fixtures::{read_json, text};
use crate::nodes::until;

const SECOND: Duration = Duration::from_secs(1);

#[derive(Deserialize)]
struct Announcement {
    term: String,
    key: String,
    field: String,
    value: String,
}

/// Runs a scenario in which `n0` has the only actor. The other two hosts allow early takeover.
fn run(scenario: impl FnOnce(&mut World) + Send) {
    let simulation = Simulation::new(1)
        .nodes(3)
        .tick(SECOND / 50)
        .configure(|config| {
            config.home_requires = HomeRequires::Majority;
            config.set_cluster_size(3);
        });
    let simulation = simulation.node(async |server| {
        let node = server.node();
        let _hosting = if server.name() == "n0" {
            Guild::<0>::all(node).host().await?
        } else {
            until("the actor exists", async || {
                node.presence().exists("created").await == Ok(1)
            })
            .await;
            Guild::<0, true>::all(node).host().await?
        };
        std::future::pending().await
    });
    simulation.run(|world| {
        world.start_all();
        let guilds = Guild::<0>::all(&world.node("n0"));
        world.on("n0", async move |presence| {
            assert_eq!(
                guilds.create("g").await.unwrap().ask(Deposit(7)).await,
                Ok(Some(7))
            );
            presence.set("created", "").await.unwrap();
        });
        world.run_for(2 * SECOND);
        scenario(world);
    });
}

/// The term in the actor's claim.
fn term_of_host(world: &World) -> String {
    let claim = world.read("n0", async |it| it.get("headcount:actor:1:guild:g").await);
    let claim = text(&claim.unwrap().unwrap());
    let terms = world.read("n0", async |it| it.smembers("headcount:leases:1").await);
    terms
        .unwrap()
        .iter()
        .map(|term| text(term))
        .find(|term| claim.contains(term))
        .unwrap()
}

/// Crashes the actor's host, and returns the virtual time until the actor replies again.
fn failover_time(world: &mut World) -> Duration {
    let guilds = Guild::<0>::all(&world.node("n1"));
    let began = world.now();
    world.crash("n0");
    world.run_for(SECOND / 5);
    let reply = world.on("n1", async move |_| guilds.get("g").ask(Describe).await);
    assert_eq!(reply, Ok((7, None)));
    world.now().saturating_sub(began)
}

#[test]
fn the_announcement_lets_other_hosts_take_over_before_the_lease_expires() {
    run(|world| {
        let Announcement {
            term,
            key,
            field,
            value,
        } = read_json("0.1.6/early.json");
        let field = field.replace(&term, &term_of_host(world));
        world
            .on("n0", async move |it| it.hset(key, field, value).await)
            .unwrap();
        world.run_for(SECOND);
        let time = failover_time(world);
        assert!(time < 2 * SECOND, "{time:?}");
    });
}

#[test]
fn without_an_announcement_other_hosts_wait_for_the_lease() {
    run(|world| {
        let time = failover_time(world);
        assert!(time > 3 * SECOND, "{time:?}");
    });
}
