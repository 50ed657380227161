//! Seating in hosted matches: full and draining hosts, partitions, refusals and removals.

use std::collections::BTreeMap;
use std::time::Duration;

use actix::prelude::*;
use futures::future::join_all;
use headcount::Node;
use headcount::actors::{ActorError, Actors, Calls, Here, Hosted, MatchStatus, Ticket, Update};
use headcount_simulations::{Simulation, World};
use serde::{Deserialize, Serialize};
use serde_json::json;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep, timeout};

use crate::actors::tally::run_scenario;
use crate::inspect::secs;
use crate::tasks::{spawn, wait_for_task};

pub(crate) struct Game {
    here: Here<Self>,
    banned: Vec<String>,
}

#[derive(Message, Serialize, Deserialize)]
#[rtype(result = "()")]
enum Command {
    Ban(String),
    Finish,
}

impl Actor for Game {
    type Context = Context<Self>;
}

impl Handler<Command> for Game {
    type Result = ();

    fn handle(&mut self, command: Command, ctx: &mut Context<Self>) {
        if let Command::Ban(player) = command {
            self.here.emit_to(&player, &"banned".to_owned());
            self.here.remove_player(&player);
            self.banned.push(player);
        } else {
            self.here.set_result(&self.here.attributes()).unwrap();
            ctx.stop();
        }
    }
}

impl Hosted for Game {
    type Saved = ();
    type Event = String;

    const COMEBACK: Duration = Duration::from_mins(5);
    const REBALANCE: bool = false;

    fn calls(calls: &mut Calls<Self>) {
        calls.on::<Command>("do");
    }

    fn begin(here: Here<Self>, _: Option<()>) -> Self {
        Self {
            here,
            banned: vec!["cheat".into()],
        }
    }

    fn save(&self) {}

    fn check_join(&self, player: &str) -> Result<(), String> {
        if self.banned.iter().any(|it| it == player) {
            Err("banned".into())
        } else {
            Ok(())
        }
    }

    fn left(&mut self, player: &str, _: &mut Context<Self>) {
        self.here.emit(&format!("-{player}"));
        self.here.set_backfill(true);
    }
}

pub(super) fn games(node: &Node) -> Actors<Game> {
    node.actors("game")
}

pub(crate) fn host(world: &mut World, node: &str, capacity: usize) -> headcount::actors::Hosting {
    let task = spawn(world, node, async move |it| {
        games(&it).capacity(capacity).host().await.unwrap()
    });
    wait_for_task(world, task)
}

fn run(scenario: impl FnOnce(&mut World) + Send) {
    run_scenario(Simulation::new(1).tick(Duration::from_millis(5)), scenario);
}

fn play<T: 'static>(world: &mut World, scenario: impl AsyncFnOnce(Node) -> T + 'static) -> T {
    let task = spawn(world, "n1", scenario);
    wait_for_task(world, task)
}

#[test]
fn the_queue_stays_oldest_first_while_the_hosts_are_full() {
    run(|world| {
        let _hosting = host(world, "n0", 1);
        play(world, async |node| {
            let served = join_all((0..12).map(async |at| {
                sleep(secs(at) / 4).await;
                let found = games(&node)
                    .pool("solo", 1)
                    .queue(at.to_string(), 0)
                    .await
                    .unwrap();
                let _seat = games(&node).join(found.id, at.to_string()).await.unwrap();
                sleep(secs(if at == 0 { 8 } else { 1 })).await;
                Instant::now()
            }));
            assert!(served.await.is_sorted());
        });
    });
}

#[test]
fn backfill_passes_over_other_regions_leavers_and_refused_players() {
    run(|world| {
        let _hosting = host(world, "n0", 1);
        play(world, async |node| {
            let matchmaking = node.matchmaking("game");
            let pool = matchmaking.pool("duel", 2).overlapping("region");
            let submit = |name, regions: &[&str]| {
                pool.submit(Ticket::new(name, 0).attribute("region", regions))
            };
            let (found, _) =
                tokio::try_join!(submit("ann", &["us", "eu"]), submit("bob", &["eu"])).unwrap();
            assert_eq!(
                matchmaking.status("ann"),
                Ok(MatchStatus::Matched(found.clone()))
            );
            drop(games(&node).join(&found.id, "bob").await.unwrap());
            for (name, region) in [("eve", "us"), ("bob", "eu"), ("cheat", "eu")] {
                assert!(
                    timeout(secs(2), submit(name, &[region])).await.is_err(),
                    "{name}"
                );
            }
            assert_eq!(submit("cat", &["eu"]).await.unwrap().id, found.id);
            drop(games(&node).join(&found.id, "cat").await.unwrap());
            sleep(secs(1)).await;
            assert_eq!(matchmaking.status("cat"), Ok(MatchStatus::Idle));
            games(&node)
                .get(&found.id)
                .ask(Command::Finish)
                .await
                .unwrap();
            sleep(secs(1)).await;
            for player in ["ann", "cat"] {
                let finished =
                    json!({ "state": "finished", "id": found.id, "result": { "region": "eu" } });
                assert_eq!(json!(matchmaking.status(player).unwrap()), finished);
            }
        });
    });
}

#[test]
fn a_match_removes_a_player_and_refuses_the_return() {
    run(|world| {
        let _hosting = host(world, "n0", 9);
        play(world, async |node| {
            let pool = games(&node).pool("open", 4);
            let mut ann = pool.join("ann").await.unwrap();
            let mut bob = pool.join("bob").await.unwrap();
            ann.ask(Command::Ban("bob".into())).await.unwrap();
            assert_eq!(bob.recv().await, Some(Update::Event("banned".into())));
            assert_eq!(bob.recv().await, None);
            assert_eq!(ann.recv().await, Some(Update::Event("-bob".into())));
            let refused = ActorError::Refused {
                id: ann.id().into(),
                reason: "banned".into(),
            };
            assert_eq!(
                games(&node).join(ann.id(), "bob").await.unwrap_err(),
                refused
            );
            assert_ne!(pool.join("bob").await.unwrap().id(), ann.id());
            assert!(matches!(
                pool.join("cheat").await,
                Err(ActorError::Refused { .. })
            ));
            sleep(secs(1)).await;
            assert_eq!(games(&node).list("open").len(), 1);
        });
    });
}

#[test]
fn a_draining_host_gets_new_players_only_while_no_other_has_room() {
    run(|world| {
        let draining = host(world, "n0", 9);
        let first = play(world, async |node| {
            let found = games(&node)
                .pool("duel", 2)
                .queue(["x", "y"], 0)
                .await
                .unwrap();
            drop(games(&node).join(found.id, "y").await.unwrap());
            games(&node).pool("open", 4).join("ann").await.unwrap()
        });
        drop(spawn(world, "n0", async move |_| draining.drain().await));
        world.run_for(secs(1));
        play(world, async move |node| {
            let pool = games(&node).pool("open", 4);
            assert_eq!(pool.join("bob").await.unwrap().id(), first.id());
            let _hosting = games(&node).host().await.unwrap();
            sleep(secs(1)).await;
            assert_eq!(
                pool.join("cat").await.unwrap().node().unwrap().as_str(),
                "n1"
            );
            assert!(
                timeout(secs(2), games(&node).pool("duel", 2).queue("z", 0))
                    .await
                    .is_err()
            );
        });
    });
}

#[test]
fn a_matchmaker_that_was_just_cut_off_seats_nobody_until_the_heal() {
    run(|world| {
        let _hosting = host(world, "n0", 9);
        let queue = |world: &mut World, node, name: &'static str| {
            spawn(world, node, async move |it| {
                games(&it).pool("duel", 2).queue(name, 0).await
            })
        };
        let far = queue(world, "n1", "far");
        world.run_for(secs(2));
        world.partition(&["n0"], &["n1", "n2"]);
        let tasks = ["ann", "bob", "cat"].map(|name| queue(world, "n0", name));
        world.run_for(secs(8));
        assert!(!far.is_finished() && !tasks.iter().any(JoinHandle::is_finished));
        world.heal();
        let mut matches = BTreeMap::new();
        for task in tasks.into_iter().chain([far]) {
            let seat = wait_for_task(world, task).unwrap();
            *matches.entry(seat.players.clone()).or_insert(0) += 1;
        }
        assert_eq!(matches.into_values().collect::<Vec<_>>(), [2, 2]);
    });
}
