//! Hosts that come and go: rebalancing, capacity, draining, and incompatible versions.

use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

use actix::prelude::*;
use futures::StreamExt as _;
use futures::future::join_all;
use headcount::actors::{ActorError, Actors, Calls, Here, Hosted, Hosting, Update};
use headcount_simulations::{Simulation, World, seeds};
use serde::{Deserialize, Serialize};
use tokio::time::sleep;

use crate::actors::tally::{NODES, run_scenario};
use crate::inspect::{run_command, secs};
use crate::membership::log::{capture_warnings, warnings_with};
use crate::tasks::{spawn, wait_for_task};

const CURRENT: u8 = 0;
/// A version that cannot read the snapshots of the others.
const INCOMPATIBLE: u8 = 1;
/// A version that opts out of rebalancing.
const PINNED: u8 = 2;
/// A version that panics whenever it starts a guild.
const PANICKING: u8 = 3;
/// A version whose `joined` hook panics.
const PANICKING_JOIN: u8 = 4;
/// A version that sends itself a message whose handler panics, whenever it starts.
const PANICKING_CALL: u8 = 5;

/// It asks for no snapshot, so only a graceful move keeps its state.
struct Guild<const VERSION: u8> {
    here: Here<Self>,
    state: GuildState<VERSION>,
}

#[derive(Clone, Default, Serialize, Deserialize)]
struct GuildState<const VERSION: u8> {
    gold: u64,
    moves: u64,
    #[serde(deserialize_with = "check_format::<_, VERSION>")]
    is_new_format: bool,
}

fn check_format<'de, D: serde::Deserializer<'de>, const VERSION: u8>(
    format: D,
) -> Result<bool, D::Error> {
    Some(bool::deserialize(format)?)
        .filter(|is_new| *is_new == (VERSION == INCOMPATIBLE))
        .ok_or_else(|| serde::de::Error::custom("unknown format"))
}

/// The reply is the gold and the number of moves.
#[derive(Message, Serialize, Deserialize)]
#[rtype(result = "(u64, u64)")]
enum GuildCommand {
    Add(u64),
    /// Adds one after this time, while other messages are handled.
    AddAfter(Duration),
    Stop,
}

impl<const VERSION: u8> Actor for Guild<VERSION> {
    type Context = Context<Self>;

    fn started(&mut self, _: &mut Context<Self>) {
        assert_ne!(VERSION, PANICKING);
        if VERSION == PANICKING_CALL {
            let myself = self.here.actors::<Self>("guild").get(self.here.id());
            myself.tell(GuildCommand::Add(0)).unwrap();
        }
    }
}

impl<const VERSION: u8> Hosted for Guild<VERSION> {
    type Saved = GuildState<VERSION>;
    type Event = u64;

    const REBALANCE: bool = VERSION != PINNED;
    const JOIN_TIMEOUT: Duration = Duration::from_secs(30);
    const COMEBACK: Duration = Duration::from_secs(3);

    fn calls(calls: &mut Calls<Self>) {
        calls.on::<GuildCommand>("do");
    }

    fn begin(here: Here<Self>, saved: Option<Self::Saved>) -> Self {
        let mut state = saved.unwrap_or_default();
        state.is_new_format = VERSION == INCOMPATIBLE;
        Self { here, state }
    }

    fn save(&self) -> Self::Saved {
        self.state.clone()
    }

    fn joined(&mut self, _: &str, _: &mut Context<Self>) {
        assert_ne!(VERSION, PANICKING_JOIN);
    }

    fn moving(&mut self, ctx: &mut Context<Self>) {
        let count = |(), guild: &mut Self, _: &mut _| guild.state.moves += 1;
        sleep(secs(1) / 20).into_actor(self).map(count).wait(ctx);
    }
}

impl<const VERSION: u8> Handler<GuildCommand> for Guild<VERSION> {
    type Result = ActorResponse<Self, (u64, u64)>;

    fn handle(&mut self, command: GuildCommand, ctx: &mut Context<Self>) -> Self::Result {
        assert_ne!(VERSION, PANICKING_CALL);
        let add = |amount, guild: &mut Self| {
            guild.state.gold += amount;
            guild.here.emit(&guild.state.gold);
            (guild.state.gold, guild.state.moves)
        };
        match command {
            GuildCommand::Add(amount) => ActorResponse::reply(add(amount, self)),
            GuildCommand::AddAfter(delay) => {
                let wait = sleep(delay).into_actor(self);
                ActorResponse::r#async(wait.map(move |(), guild, _| add(1, guild)))
            }
            GuildCommand::Stop => {
                ctx.stop();
                ActorResponse::reply(add(0, self))
            }
        }
    }
}

type Guilds = Actors<Guild<CURRENT>>;

/// Three nodes that may host, and `n3`, which calls.
fn run(seed: u64, scenario: impl FnOnce(&mut World) + Send) {
    run_scenario(Simulation::new(seed).nodes(4).tick(secs(1) / 200), scenario);
}

fn guilds<const VERSION: u8>(world: &World, node: &str) -> Actors<Guild<VERSION>> {
    world.node(node).actors("guild")
}

fn host<const VERSION: u8>(world: &mut World, node: &str) -> Hosting {
    let guilds = guilds::<VERSION>(world, node);
    world.on(node, async move |_| guilds.host().await.unwrap())
}

fn host_with(world: &mut World, node: &str, configure: fn(&Guilds) -> Guilds) -> Hosting {
    let guilds = configure(&guilds(world, node));
    world.on(node, async move |_| guilds.host().await.unwrap())
}

fn call<T: 'static>(world: &mut World, call: impl AsyncFnOnce(Guilds) -> T + 'static) -> T {
    let guilds = guilds(world, "n3");
    world.on("n3", async move |_| call(guilds).await)
}

/// Creates the guilds with these ids if necessary, adds gold, and returns their replies.
fn add_to_each(world: &mut World, ids: std::ops::Range<u32>, gold: u64) -> Vec<(u64, u64)> {
    call(world, async move |guilds| {
        let add = async |id: u32| {
            let guild = guilds.create(id.to_string()).await.unwrap();
            guild.ask(GuildCommand::Add(gold)).await.unwrap()
        };
        join_all(ids.map(add)).await
    })
}

fn spread(world: &World) -> [usize; 3] {
    NODES.map(|node| world.node(node).stats().presence.actors)
}

#[test]
#[ignore = "slow"]
fn new_hosts_get_their_share_gradually_and_no_call_message_or_event_is_lost() {
    for seed in seeds(0..2) {
        run(seed, |world| {
            let _first = host::<CURRENT>(world, "n0");
            add_to_each(world, 0..60, 0);
            let is_over = Rc::new(Cell::new(false));
            let (should_stop, guilds) = (Rc::clone(&is_over), guilds::<CURRENT>(world, "n3"));
            // Even ids get asks, and odd ones get tells.
            let count = async move |id: u32| {
                let guild = guilds.get(id.to_string());
                let mut updates = guild.follow().await.unwrap();
                for gold in (1..1000).take_while(|_| !should_stop.get()) {
                    if id.is_multiple_of(2) {
                        let added = guild.ask(GuildCommand::AddAfter(secs(1) / 10)).await;
                        assert_eq!(added.unwrap().0, gold);
                    } else {
                        guild.tell(GuildCommand::Add(1)).unwrap();
                        sleep(secs(1) / 20).await;
                    }
                    assert_eq!(updates.next().await, Some(Update::Event(gold)));
                }
            };
            let counting = spawn(world, "n3", async move |_| {
                join_all((0..30).map(|id| count(id))).await
            });
            let _others = ["n1", "n2"].map(|node| host::<CURRENT>(world, node));
            world.run_for(secs(1));
            assert!(spread(world)[0] >= 40, "{:?}", spread(world));
            world.run_for(secs(7));
            is_over.set(true);
            wait_for_task(world, counting);
            world.run_for(secs(5));
            let settled = spread(world);
            assert!(
                settled.iter().all(|count| (14..=27).contains(count)),
                "{settled:?}"
            );
            let replies = add_to_each(world, 0..60, 0);
            let moves: u64 = replies.iter().map(|(_, moves)| moves).sum();
            assert!(
                (60 - settled[0]..50).contains(&(moves as usize)),
                "{moves} hooks ran"
            );
            world.run_for(secs(5));
            assert_eq!(
                add_to_each(world, 0..60, 0),
                replies,
                "no guild moves again"
            );
        });
    }
}

#[test]
fn an_actor_with_an_open_call_is_not_rebalanced() {
    run(1, |world| {
        let _first = host::<CURRENT>(world, "n0");
        add_to_each(world, 0..20, 0);
        let guilds = guilds::<CURRENT>(world, "n3");
        let asking = spawn(world, "n3", async move |_| {
            let ask = async |id: u32| {
                let slow = GuildCommand::AddAfter(secs(8));
                guilds.get(id.to_string()).ask(slow).await
            };
            join_all((0..20).map(ask)).await
        });
        let _second = host::<CURRENT>(world, "n1");
        assert_eq!(wait_for_task(world, asking), vec![Ok((1, 0)); 20]);
        world.until("it rebalances", secs(3), |world| spread(world)[1] >= 5);
    });
}

#[test]
fn a_kind_can_opt_out_of_rebalancing() {
    run(1, |world| {
        let _first = host::<PINNED>(world, "n0");
        add_to_each(world, 0..40, 0);
        let _second = host::<PINNED>(world, "n1");
        world.run_for(secs(5));
        assert_eq!(spread(world), [40, 0, 0]);
    });
}

#[test]
fn a_host_exceeds_its_capacity_only_for_actors_that_have_no_other_host() {
    run(1, |world| {
        let _small = host_with(world, "n0", |guilds| guilds.capacity(2));
        let large = host_with(world, "n1", |guilds| guilds.capacity(8));
        add_to_each(world, 0..10, 5);
        assert_eq!(spread(world), [2, 8, 0]);
        let refused = call(world, async |guilds| {
            guilds.timeout(secs(1)).create("more").await
        });
        assert!(refused.unwrap_err().to_string().contains("capacity"));
        assert_eq!(
            run_command(world, "n3", "ACTORS")[1..],
            ["guild n0 2 2 full", "guild n1 8 8 full"]
        );
        drop(large);
        world.until("a takeover", secs(1), |world| spread(world) == [10, 0, 0]);
        let _spare = host::<CURRENT>(world, "n2");
        world.until("it sheds", secs(5), |world| spread(world) == [2, 0, 8]);
        assert!(add_to_each(world, 0..10, 0).iter().all(|it| it.0 == 5));
    });
}

#[test]
fn a_draining_host_takes_no_actors_and_lets_its_own_end() {
    run(1, |world| {
        let first = host::<CURRENT>(world, "n0");
        add_to_each(world, 0..20, 1);
        let draining = spawn(world, "n0", async move |_| {
            first.drain().await;
            first
        });
        let second = host::<CURRENT>(world, "n1");
        let _third = host::<CURRENT>(world, "n2");
        add_to_each(world, 20..40, 1);
        drop(second);
        world.run_for(secs(5));
        assert_eq!(spread(world), [20, 0, 20]);
        assert_eq!(
            run_command(world, "n3", "ACTORS")[1],
            "guild n0 20 - draining"
        );
        for id in 0..20 {
            assert!(!draining.is_finished());
            let stop = async move |guilds: Guilds| {
                guilds.get(id.to_string()).ask(GuildCommand::Stop).await
            };
            assert_eq!(call(world, stop), Ok((1, 0)));
        }
        drop(wait_for_task(world, draining));
    });
}

#[test]
#[ignore = "slow"]
fn open_handlers_get_the_handover_timeout_when_a_host_is_dropped_or_leaves() {
    let default: fn(&Guilds) -> Guilds = Guilds::clone;
    let longer: fn(&Guilds) -> Guilds = |guilds| guilds.handover_timeout(secs(10));
    for leaves in [false, true] {
        for (configure, millis, finishes) in [
            (default, 1900, true),
            (default, 2300, false),
            (longer, 9000, true),
        ] {
            run(1, |world| {
                let first = host_with(world, "n0", configure);
                add_to_each(world, 0..1, 5);
                let _second = host::<CURRENT>(world, "n1");
                let guild = guilds::<CURRENT>(world, "n3").get("0");
                let slow = GuildCommand::AddAfter(Duration::from_millis(millis));
                let asking = spawn(world, "n3", async move |_| guild.ask(slow).await);
                world.run_for(secs(1) / 10);
                if leaves {
                    world.leave("n0");
                }
                drop(first);
                assert_eq!(wait_for_task(world, asking).is_ok(), finishes);
                let gold = 5 + u64::from(finishes);
                assert_eq!(
                    add_to_each(world, 0..1, 0),
                    [(gold, 1)],
                    "{leaves} {millis}"
                );
            });
        }
    }
}

#[test]
#[ignore = "slow"]
fn a_host_that_cannot_read_the_snapshots_passes_them_on() {
    capture_warnings();
    for (seed, crashes) in seeds(0..2).zip([false, true].into_iter().cycle()) {
        run(seed, |world| {
            let first = host::<CURRENT>(world, "n2");
            add_to_each(world, 0..40, 500);
            let _old = ["n0", "n1"].map(|node| host::<CURRENT>(world, node));
            // The move saves every guild.
            drop(first);
            world.run_for(secs(1));
            let _canary = host::<INCOMPATIBLE>(world, "n2");
            if crashes {
                world.power_off("n1");
            } else {
                world.leave("n1");
            }
            world.run_for(secs(12));
            let replies = add_to_each(world, 0..40, 0);
            assert!(replies.iter().all(|(gold, _)| *gold == 500), "{replies:?}");
            assert_eq!(warnings_with("cannot read the snapshot").len(), 1);
            world.run_for(secs(5));
            assert_eq!(
                add_to_each(world, 0..40, 0),
                replies,
                "no guild moves again"
            );
        });
    }
}

#[test]
#[ignore = "slow"]
fn a_canary_that_panics_gives_its_actors_back_and_gets_no_more() {
    run(1, |world| {
        let _old = ["n0", "n1"].map(|node| host::<CURRENT>(world, node));
        add_to_each(world, 0..60, 500);
        let _canary = host::<PANICKING>(world, "n2");
        world.run_for(secs(15));
        assert_eq!(guilds::<CURRENT>(world, "n3").failed(), []);
        let replies = add_to_each(world, 0..60, 0);
        assert!(replies.iter().all(|(gold, _)| *gold == 500), "{replies:?}");
        assert!(replies.iter().any(|(_, moves)| *moves > 0));
        world.run_for(secs(5));
        assert_eq!(add_to_each(world, 0..60, 0), replies, "none moves again");
    });
}

#[test]
fn a_join_that_makes_the_actor_panic_is_retried_only_three_times() {
    capture_warnings();
    run(1, |world| {
        let _host = host::<PANICKING_JOIN>(world, "n0");
        add_to_each(world, 0..1, 0);
        let joined = call(world, async |guilds| {
            guilds.join("0", "ann").await.map(drop)
        });
        assert!(
            matches!(joined, Err(ActorError::Unknown { .. })),
            "{joined:?}"
        );
        world.run_for(secs(1));
        assert_eq!(warnings_with("is restarting").len(), 4);
    });
}

#[test]
fn an_actor_that_keeps_sending_itself_a_fatal_message_backs_off() {
    capture_warnings();
    run(1, |world| {
        let _host = host::<PANICKING_CALL>(world, "n0");
        call(world, async |guilds| {
            drop(guilds.create("0").await.unwrap());
        });
        world.run_for(secs(10));
        let restarts = warnings_with("is restarting").len();
        assert!((6..=11).contains(&restarts), "{restarts}");
    });
}

#[test]
fn actors_that_have_ended_on_a_minority_side_use_up_no_capacity() {
    run(1, |world| {
        world.crash("n1");
        world.crash("n2");
        world.run_for(secs(1));
        let _host = host_with(world, "n0", |guilds| guilds.capacity(2));
        call(world, async |guilds| {
            for id in 0..3 {
                let guild = guilds.create(id.to_string()).await.unwrap();
                guild.ask(GuildCommand::Stop).await.unwrap();
            }
        });
    });
}

#[test]
#[ignore = "slow"]
fn a_snapshot_that_no_host_can_read_waits_for_the_rollback() {
    run(1, |world| {
        let old = host::<CURRENT>(world, "n0");
        add_to_each(world, 0..5, 500);
        let _new = ["n1", "n2"].map(|node| host::<INCOMPATIBLE>(world, node));
        drop(old);
        world.run_for(secs(45));
        let asked = call(world, async |guilds| {
            let guild = guilds.timeout(secs(1)).create("0").await.unwrap();
            guild.ask(GuildCommand::Add(0)).await
        });
        assert!(
            matches!(&asked, Err(ActorError::NotReached { reason, .. }) if reason.contains("unknown format")),
            "{asked:?}"
        );
        assert_eq!(
            run_command(world, "n3", "ACTORS")[1],
            "guild n1 0 - accepting, cannot read 5 snapshots"
        );
        let _rollback = host::<CURRENT>(world, "n0");
        assert_eq!(add_to_each(world, 0..5, 0), [(500, 1); 5]);
    });
}

#[test]
fn a_seat_is_found_until_the_timeout_for_joining_or_for_reconnecting_ends() {
    run(1, |world| {
        let first = host::<CURRENT>(world, "n0");
        let (id, seat) = call(world, async |guilds| {
            let found = guilds.pool("trio", 3).queue(["ann", "bob", "cy"], 0).await;
            let id = found.unwrap().id;
            guilds.join(&id, "ann").await.unwrap().hold();
            let seat = guilds.join(&id, "cy").await.unwrap();
            (id, seat)
        });
        let seated = |world: &World| {
            let guilds = guilds::<CURRENT>(world, "n2");
            ["ann", "bob", "cy"].map(|player| {
                let found = guilds.matches_of(player);
                found.iter().map(|it| assert_eq!(it.id(), id)).count()
            })
        };
        world.run_for(secs(2));
        assert_eq!(seated(world), [1, 1, 1]);
        world.run_for(secs(26));
        assert_eq!(seated(world), [0, 1, 1]);
        world.run_for(secs(3));
        assert_eq!(seated(world), [0, 0, 1]);
        // The seat is also found while the match has no host.
        drop(first);
        world.run_for(secs(1));
        assert_eq!(seated(world), [0, 0, 1]);
        drop(seat);
    });
}

#[test]
fn a_move_does_not_restart_a_seat_s_reservation() {
    for seed in seeds(0..2) {
        run(seed, |world| {
            let first = host::<CURRENT>(world, "n0");
            let seat = call(world, async |guilds| {
                let found = guilds.pool("trio", 3).queue(["ann", "bob", "cy"], 0).await;
                let id = found.unwrap().id;
                guilds.join(&id, "ann").await.unwrap().hold();
                guilds.join(&id, "cy").await.unwrap()
            });
            let seated = |world: &World| {
                let guilds = guilds::<CURRENT>(world, "n3");
                ["ann", "bob", "cy"].map(|player| guilds.matches_of(player).len())
            };
            // Ann has 3 s to return, and Bob 30 s to join.
            let second = host::<CURRENT>(world, "n1");
            world.run_for(secs(2));
            drop(first);
            world.run_for(secs(1) / 2);
            assert_eq!(seated(world), [1, 1, 1]);
            world.run_for(secs(3) / 2);
            assert_eq!(seated(world), [0, 1, 1]);

            let _third = host::<CURRENT>(world, "n2");
            world.run_for(secs(20));
            drop(second);
            world.run_for(secs(5));
            assert_eq!(seated(world), [0, 1, 1]);
            world.run_for(secs(3));
            assert_eq!(seated(world), [0, 0, 1]);
            drop(seat);
        });
    }
}
