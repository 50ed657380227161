//! Actors whose state is large, or too large to be saved.

use actix::prelude::*;
use headcount::Node;
use headcount::actors::{ActorError, Actors, Calls, Here, Hosted};
use headcount_simulations::{Simulation, World};
use serde::{Deserialize, Serialize};

use crate::actors::tally::{NODES, run_scenario};
use crate::inspect::{run_command, secs};

struct Level {
    here: Here<Self>,
    tiles: String,
}

/// Adds this many bytes, and returns the size and the host.
#[derive(Message, Serialize, Deserialize)]
#[rtype(result = "(usize, String)")]
struct Grow(usize);

impl Hosted for Level {
    type Saved = String;
    type Event = ();

    fn calls(calls: &mut Calls<Self>) {
        calls.on::<Grow>("grow");
    }

    fn save(&self) -> String {
        self.tiles.clone()
    }

    fn begin(here: Here<Self>, saved: Option<String>) -> Self {
        let tiles = saved.unwrap_or_default();
        Self { here, tiles }
    }
}

impl Actor for Level {
    type Context = Context<Self>;
}

impl Handler<Grow> for Level {
    type Result = MessageResult<Grow>;

    fn handle(&mut self, Grow(bytes): Grow, _: &mut Context<Self>) -> Self::Result {
        self.tiles.push_str(&"x".repeat(bytes));
        self.here.save();
        MessageResult((self.tiles.len(), self.here.node().to_string()))
    }
}

fn levels(node: &Node) -> Actors<Level> {
    node.actors("level")
}

/// Runs a scenario with an actor, and passes the names of its host and of another node.
fn run(
    configure: impl Fn(&mut headcount::Config) + Copy,
    scenario: impl FnOnce(&mut World, &str, &'static str) + Send,
) {
    let simulation = Simulation::new(1)
        .configure(configure)
        .node(async |server| {
            let _hosting = levels(server.node()).host().await?;
            std::future::pending().await
        });
    run_scenario(simulation, |world| {
        let created = levels(&world.node("n0"));
        world
            .on("n0", async move |_| created.create("one").await.map(drop))
            .unwrap();
        let (_, host) = grow(world, "n0", 10).unwrap();
        let other = NODES.into_iter().find(|node| *node != host).unwrap();
        scenario(world, &host, other);
    });
}

fn grow(world: &mut World, node: &str, bytes: usize) -> Option<(usize, String)> {
    try_grow(world, node, bytes).ok()
}

#[track_caller]
fn grow_beyond(world: &mut World, node: &str, bytes: usize, limit: &str) {
    let error = try_grow(world, node, bytes).unwrap_err();
    let is_unknown = matches!(error, ActorError::Unknown { .. });
    assert!(is_unknown && error.to_string().contains(limit), "{error}");
}

fn try_grow(world: &mut World, node: &str, bytes: usize) -> Result<(usize, String), ActorError> {
    let level = levels(&world.node(node)).get("one");
    let reply = world.on(node, async move |_| level.ask(Grow(bytes)).await);
    world.run_for(secs(2));
    reply
}

#[test]
#[ignore = "slow"]
fn an_actor_with_five_megabytes_of_state_moves_with_the_default_limits() {
    run(
        |_| {},
        |world, host, other| {
            grow(world, other, 5_000_000).unwrap();
            world.leave(host);
            assert_eq!(grow(world, other, 0).unwrap().0, 5_000_010);
        },
    );
}

#[test]
fn an_actor_that_cannot_be_saved_fails_instead_of_resuming_from_an_older_state() {
    for is_graceful in [true, false] {
        run(
            |config| config.limits.max_value_bytes = 1000,
            |world, host, other| {
                grow_beyond(world, other, 1000, "max_value_bytes");
                if is_graceful {
                    world.leave(host);
                } else {
                    world.crash(host);
                }
                world.until("the actor fails", secs(60), |world| {
                    !levels(&world.node(other)).failed().is_empty()
                });
                assert!(
                    levels(&world.node(other)).failed()[0]
                        .reason
                        .contains("max_value_bytes")
                );
                assert_eq!(grow(world, other, 0), None);
                assert_eq!(
                    run_command(world, other, "ACTORS RESTART level"),
                    ["(integer) 1"]
                );
                assert_eq!(grow(world, other, 0).unwrap().0, 10);
            },
        );
    }
}

#[test]
fn an_actor_that_could_be_saved_again_resumes_after_a_crash() {
    run(
        |config| config.limits.max_memory_bytes = 1 << 20,
        |world, host, other| {
            world.on(other, async |presence| {
                headcount::Presence::set(&presence, "cache", "x".repeat(2 << 20))
                    .await
                    .unwrap();
            });
            world.run_for(secs(1));
            grow_beyond(world, other, 2000, "max_memory_bytes");
            world.on(other, async |presence| {
                headcount::Presence::del(&presence, "cache").await.unwrap();
            });
            world.run_for(secs(3));
            world.crash(host);
            world.run_for(secs(15));
            assert_eq!(grow(world, other, 0).unwrap().0, 2010);
        },
    );
}
