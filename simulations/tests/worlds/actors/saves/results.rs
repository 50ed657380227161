//! The order of snapshots, awards and the end of an actor.

use actix::prelude::*;
use headcount::actors::{ActorError, Actors, Calls, Here, Hosted};
use headcount::{Node, Presence as _};
use headcount_simulations::{Simulation, World};
use serde::{Deserialize, Serialize};
use tokio::time::sleep;

use crate::actors::tally::{NODES, run_scenario};
use crate::inspect::secs;

/// A match whose id says where it decides its winner. Each instance would pick a different one.
struct Duel {
    here: Here<Self>,
    state: DuelState,
}

#[derive(Clone, Default, Serialize, Deserialize)]
struct DuelState {
    winner: Option<String>,
    speed: Option<f64>,
}

/// Sets the speed to this quotient, and replies with the previous speed once that is saved.
#[derive(Message, Serialize, Deserialize)]
#[rtype(result = "Result<Option<f64>, String>")]
struct Divide(f64, f64);

impl Duel {
    fn winner(&mut self) -> String {
        let pick = format!("winner-{}", self.here.epoch());
        self.state.winner.get_or_insert(pick).clone()
    }

    fn finish(&mut self, ctx: &mut Context<Self>) {
        let winner = self.winner();
        let award = self.here.award("wins", &winner, 1);
        let last_work = async {
            award.await.unwrap();
            sleep(secs(5)).await;
        };
        let stop = |(), _: &mut Self, ctx: &mut Context<Self>| ctx.stop();
        last_work.into_actor(self).map(stop).wait(ctx);
    }
}

impl Actor for Duel {
    type Context = Context<Self>;

    fn started(&mut self, ctx: &mut Context<Self>) {
        match self.here.id() {
            "started" => self.finish(ctx),
            "timer" => _ = ctx.run_later(secs(1), Self::finish),
            "future" => {
                let finish = |(), duel: &mut Self, ctx: &mut _| duel.finish(ctx);
                sleep(secs(1)).into_actor(self).map(finish).spawn(ctx);
            }
            "once" if self.here.epoch() == 1 => {
                ctx.run_later(secs(1), |duel, _| drop(duel.here.award("wins", "ann", 1)));
            }
            // It does not record the winner in its state.
            "stop" => {
                ctx.run_later(secs(1), |duel, ctx| {
                    let winner = format!("winner-{}", duel.here.epoch());
                    drop(duel.here.award("wins", &winner, 1));
                    ctx.stop();
                });
            }
            _ => {}
        }
    }
}

impl Hosted for Duel {
    type Saved = DuelState;
    type Event = ();

    fn calls(calls: &mut Calls<Self>) {
        calls.on::<Divide>("divide");
    }

    fn begin(here: Here<Self>, saved: Option<DuelState>) -> Self {
        let state = saved.unwrap_or_default();
        Self { here, state }
    }

    fn save(&self) -> DuelState {
        self.state.clone()
    }

    fn left(&mut self, player: &str, ctx: &mut Context<Self>) {
        let award = self.here.award("wins", player, 1);
        award.into_actor(self).map(|_, _, _| ()).spawn(ctx);
    }
}

impl Handler<Divide> for Duel {
    type Result = ResponseFuture<Result<Option<f64>, String>>;

    fn handle(&mut self, Divide(a, b): Divide, _: &mut Context<Self>) -> Self::Result {
        let previous = self.state.speed.replace(a / b);
        let saved = self.here.save_and_wait();
        Box::pin(async move {
            saved.await.map_err(|error| error.to_string())?;
            Ok(previous)
        })
    }
}

fn duels(node: &Node) -> Actors<Duel> {
    node.actors("duel")
}

fn run(scenario: impl FnOnce(&mut World) + Send) {
    let simulation = Simulation::new(1).tick(secs(1) / 200).node(async |server| {
        let _hosting = duels(server.node()).host().await?;
        std::future::pending().await
    });
    run_scenario(simulation, scenario);
}

/// Creates a match. Returns its host, and then the other nodes.
fn create(world: &mut World, id: &'static str) -> [&'static str; 3] {
    let duels = duels(&world.node("n0"));
    let host = world.on("n0", async move |_| {
        duels.create(id).await.unwrap().node().unwrap()
    });
    let mut nodes = NODES;
    nodes.sort_by_key(|node| *node != host.as_str());
    nodes
}

fn wins(world: &World, node: &str) -> Vec<String> {
    let fields = world.read(node, async |presence| presence.hgetall("wins").await);
    let fields = fields.unwrap().into_iter();
    fields
        .map(|(player, points)| format!("{}={}", player.escape_ascii(), points.escape_ascii()))
        .collect()
}

fn divide(
    world: &mut World,
    node: &str,
    message: Divide,
) -> Result<Result<Option<f64>, String>, ActorError> {
    let duel = duels(&world.node(node)).get("a");
    world.on(node, async move |_| duel.ask(message).await)
}

#[test]
#[ignore = "slow"]
fn a_match_has_one_winner_if_its_host_crashes_in_the_wait_after_the_award() {
    for id in ["started", "timer", "future"] {
        run(|world| {
            let [host, other, _] = create(world, id);
            world.until("the award", secs(3), |world| !wins(world, other).is_empty());
            world.power_off(host);
            world.until("the match ends", secs(20), |world| {
                duels(&world.node(other)).get(id).node().is_none()
            });
            assert_eq!(wins(world, other), ["winner-1=1"], "{id}");
        });
    }
}

#[test]
fn the_next_host_completes_an_award_that_was_saved_but_not_counted() {
    for (id, expected) in [("once", "ann=1"), ("stop", "winner-1=1")] {
        run(|world| {
            let [host, other, _] = create(world, id);
            world.until("the snapshot", secs(3), |world| {
                world.node(host).stats().presence.actor_saved_bytes > 0
            });
            // The snapshot arrives, but its acknowledgement does not.
            world.cut(other, host);
            world.run_for(secs(1) / 2);
            assert_eq!(wins(world, host), [""; 0]);
            world.power_off(host);
            world.run_for(secs(10));
            assert_eq!(wins(world, other), [expected]);
        });
    }
}

#[test]
fn an_award_for_the_last_player_to_leave_is_counted_before_the_match_ends() {
    run(|world| {
        let duels = duels(&world.node("n0"));
        let pool = duels.pool("solo", 1);
        let seat = world.on("n0", async move |_| pool.join("ann").await.unwrap());
        let duel = duels.get(seat.id());
        drop(seat);
        world.until("the match ends", secs(2), |_| duel.node().is_none());
        assert_eq!(wins(world, "n0"), ["ann=1"]);
    });
}

#[test]
fn a_reply_after_an_awaited_save_survives_the_immediate_crash_of_the_host() {
    run(|world| {
        let [host, other, _] = create(world, "a");
        for divisor in [3.0, 11.0] {
            divide(world, host, Divide(1.0, divisor)).unwrap().unwrap();
        }
        world.power_off(host);
        world.run_for(secs(8));
        let previous = divide(world, other, Divide(0.0, 1.0));
        assert_eq!(previous, Ok(Ok(Some(1.0 / 11.0))));
    });
}

#[test]
fn a_non_finite_float_is_an_error_in_a_message_and_in_a_snapshot() {
    run(|world| {
        let [host, other, _] = create(world, "a");
        let sent = divide(world, other, Divide(f64::NAN, 1.0));
        assert!(matches!(sent, Err(ActorError::Invalid { .. })), "{sent:?}");
        let saved = divide(world, host, Divide(1.0, 0.0)).unwrap();
        assert!(saved.unwrap_err().contains("infinite or NaN"));
    });
}

#[test]
fn a_partitioned_host_confirms_no_save() {
    run(|world| {
        let [host, others @ ..] = create(world, "a");
        world.partition(&[host], &others);
        let saved = divide(world, host, Divide(1.0, 2.0)).unwrap();
        assert!(saved.unwrap_err().contains("confirmed"));
    });
}

#[test]
fn a_host_that_is_alone_confirms_a_save_only_if_its_peers_have_crashed() {
    for (fail, is_confirmed) in [
        (World::crash as fn(&mut World, &str), true),
        (World::pause, false),
    ] {
        run(|world| {
            let [host, others @ ..] = create(world, "a");
            for other in others {
                fail(world, other);
            }
            world.run_for(secs(10));
            let saved = divide(world, host, Divide(1.0, 2.0));
            assert_eq!(matches!(saved, Ok(Ok(_))), is_confirmed, "{saved:?}");
        });
    }
}
