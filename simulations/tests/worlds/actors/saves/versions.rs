//! A deploy that changes an actor's state loses nothing, with or without a version.

use std::error::Error;
use std::time::Duration;

use actix::prelude::*;
use futures::future::join_all;
use headcount::actors::{ActorError, Calls, Here, Hosted};
use headcount_simulations::{Server, ServerResult, Simulation, World};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::inspect::{run_command, secs};
use crate::membership::log::{capture_warnings, warnings_with};

const PLAYERS: usize = 40;

trait State: Clone + Default + Serialize + DeserializeOwned + Unpin + 'static {
    /// Returns the number of pets, if this version has them.
    fn buy_pets(&mut self, count: u64) -> Option<u64>;
}

#[derive(Clone, Default, Serialize, Deserialize)]
struct Old {
    gold: u64,
}

#[derive(Clone, Default, Serialize, Deserialize)]
struct New {
    gold: u64,
    #[serde(default)]
    pets: u64,
}

impl State for Old {
    fn buy_pets(&mut self, _: u64) -> Option<u64> {
        None
    }
}

impl State for New {
    fn buy_pets(&mut self, count: u64) -> Option<u64> {
        self.pets += count;
        Some(self.pets)
    }
}

struct Player<S: State, const VERSION: u32>(Here<Self>, S);

#[derive(Message, Serialize, Deserialize)]
#[rtype(result = "Option<u64>")]
struct BuyPets(u64);

impl<S: State, const VERSION: u32> Actor for Player<S, VERSION> {
    type Context = Context<Self>;
}

impl<S: State, const VERSION: u32> Hosted for Player<S, VERSION> {
    type Saved = S;
    type Event = ();

    const SNAPSHOT_VERSION: u32 = VERSION;
    const IDLE_TIMEOUT: Option<Duration> = Some(Duration::from_secs(3));

    fn calls(calls: &mut Calls<Self>) {
        calls.on::<BuyPets>("buy");
    }

    fn begin(here: Here<Self>, saved: Option<S>) -> Self {
        Self(here, saved.unwrap_or_default())
    }

    /// Version 2 gives a pet to each player of version 0, and cannot read version 1.
    fn migrate(version: u32, json: &str) -> Result<S, Box<dyn Error>> {
        let mut state: S = serde_json::from_str(json)?;
        match (version, VERSION) {
            (0, 2) => _ = state.buy_pets(1),
            (1, 2) => return Err("no way from version 1".into()),
            _ => {}
        }
        Ok(state)
    }

    fn save(&self) -> S {
        self.1.clone()
    }
}

impl<S: State, const VERSION: u32> Handler<BuyPets> for Player<S, VERSION> {
    type Result = ResponseFuture<Option<u64>>;

    fn handle(&mut self, BuyPets(count): BuyPets, _: &mut Context<Self>) -> Self::Result {
        let (pets, saved) = (self.1.buy_pets(count), self.0.save_and_wait());
        Box::pin(async move { saved.await.ok().and(pets) })
    }
}

/// The builds of the game, in the order in which each machine starts them.
#[derive(Clone, Copy)]
enum Build {
    Old,
    NewWithoutVersion,
    New,
    WithoutPets,
    Migrating,
}

async fn serve(server: Server, builds: &[Build]) -> ServerResult {
    let node = server.node();
    let _hosting = match builds[server.start() as usize - 1] {
        Build::Old => node.actors::<Player<Old, 0>>("player").host().await?,
        Build::NewWithoutVersion => node.actors::<Player<New, 0>>("player").host().await?,
        Build::New => node.actors::<Player<New, 1>>("player").host().await?,
        Build::WithoutPets => node.actors::<Player<Old, 1>>("player").host().await?,
        Build::Migrating => node.actors::<Player<New, 2>>("player").host().await?,
    };
    std::future::pending().await
}

fn run(nodes: usize, builds: &'static [Build], scenario: impl FnOnce(&mut World) + Send) {
    capture_warnings();
    let simulation = Simulation::new(1).nodes(nodes).tick(secs(1) / 25);
    simulation
        .node(move |server| serve(server, builds))
        .run(|world| {
            world.start_all();
            world.run_for(secs(1));
            let players = world.node("n0").actors::<Player<Old, 0>>("player");
            world.on("n0", async move |_| {
                let create = async |id: usize| players.create(id.to_string()).await.unwrap();
                join_all((0..PLAYERS).map(create)).await
            });
            scenario(world);
        });
}

fn buy(world: &mut World, count: u64) -> Vec<Result<Option<u64>, ActorError>> {
    let players = world
        .node("n0")
        .actors::<Player<Old, 0>>("player")
        .timeout(secs(4));
    world.on("n0", async move |_| {
        let buy = async |id: usize| players.get(id.to_string()).ask(BuyPets(count)).await;
        join_all((0..PLAYERS).map(buy)).await
    })
}

fn restart(world: &mut World, node: &str) {
    world.leave(node);
    world.start(node);
    world.run_for(secs(1));
}

/// Upgrades one node after the other while players buy pets. Returns how many players have lost one.
fn deploy(world: &mut World) -> usize {
    let mut bought = [0; PLAYERS];
    for node in ["n0", "n1", "n2"] {
        restart(world, node);
        // Actors are rebalanced while they are busy, and woken on any host after they have slept.
        for pause in [2, 2, 6, 0] {
            for (sum, reply) in bought.iter_mut().zip(buy(world, 1)) {
                *sum += u64::from(reply.unwrap().is_some());
            }
            world.run_for(secs(pause));
        }
    }
    let kept = buy(world, 0).into_iter().zip(bought);
    kept.filter(|(kept, bought)| *kept != Ok(Some(*bought)))
        .count()
}

#[test]
#[ignore = "slow"]
fn with_a_version_a_rolling_deploy_loses_no_new_field_and_logs_nothing() {
    run(3, &[Build::Old, Build::New], |world| {
        assert_eq!(deploy(world), 0);
        assert_eq!(warnings_with("snapshot"), [""; 0]);
        assert!(run_command(world, "n0", "ACTORS")[1].ends_with("version 1"));
    });
}

#[test]
#[ignore = "slow"]
fn without_a_version_an_old_host_keeps_the_field_that_it_does_not_know() {
    run(3, &[Build::Old, Build::NewWithoutVersion], |world| {
        assert_eq!(deploy(world), 0);
        assert_eq!(warnings_with("snapshot"), [""; 0]);
    });
}

#[test]
fn an_unknown_field_survives_a_rollback_until_a_higher_version_removes_it() {
    use Build::{New, NewWithoutVersion, Old, WithoutPets};
    const BUILDS: &[Build] = &[
        Old,
        NewWithoutVersion,
        Old,
        NewWithoutVersion,
        WithoutPets,
        New,
    ];
    run(2, BUILDS, |world| {
        for (count, pets) in [
            (2, Some(2)),
            (1, None),
            (1, Some(3)),
            (1, None),
            (0, Some(0)),
        ] {
            restart(world, "n0");
            restart(world, "n1");
            assert_eq!(buy(world, count), vec![Ok(pets); PLAYERS]);
        }
    });
}

#[test]
fn after_a_rollback_the_upgraded_actors_wait_for_their_version() {
    run(
        2,
        &[Build::Old, Build::New, Build::Old, Build::New],
        |world| {
            let restart_all = |world: &mut World| ["n0", "n1"].map(|node| restart(world, node));
            restart_all(world);
            assert_eq!(buy(world, 1), vec![Ok(Some(1)); PLAYERS]);
            restart_all(world);
            for reply in buy(world, 1) {
                assert!(
                    matches!(reply, Err(ActorError::NotReached { .. })),
                    "{reply:?}"
                );
            }
            assert!(
                !warnings_with("its snapshot has the version 1, but this host has only 0")
                    .is_empty()
            );
            restart_all(world);
            assert_eq!(buy(world, 0), vec![Ok(Some(1)); PLAYERS]);
        },
    );
}

#[test]
fn a_snapshot_is_migrated_once() {
    run(
        2,
        &[Build::Old, Build::Migrating, Build::Migrating],
        |world| {
            buy(world, 0);
            for _ in 0..2 {
                restart(world, "n0");
                restart(world, "n1");
                assert_eq!(buy(world, 0), vec![Ok(Some(1)); PLAYERS]);
            }
        },
    );
}

#[test]
fn a_snapshot_that_cannot_be_migrated_is_kept_for_the_rollback() {
    run(2, &[Build::New, Build::Migrating, Build::New], |world| {
        buy(world, 5);
        restart(world, "n0");
        restart(world, "n1");
        assert!(buy(world, 0).iter().all(Result::is_err));
        assert!(!warnings_with("no way from version 1").is_empty());
        restart(world, "n0");
        restart(world, "n1");
        assert_eq!(buy(world, 0), vec![Ok(Some(5)); PLAYERS]);
    });
}
