//! Matchmaking for game servers, with ready checks, parties and results.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use futures::future::join_all;
use headcount::actors::{
    ActorError, Assignment, Found, MatchStatus, Matchmaking, Pool, ServerMatch, ServerOptions,
    Ticket,
};
use headcount_simulations::{Simulation, World, seeds};
use serde_json::{Value, json};
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep};

use crate::actors::tally::{NODES, run_scenario};
use crate::inspect::{TIMEOUT, secs, value};
use crate::tasks::{spawn, wait_for_task};

type Log<T> = Rc<RefCell<Vec<T>>>;
pub(crate) type Queued = JoinHandle<Result<Found, ActorError>>;

pub(crate) fn simulation(seed: u64) -> Simulation {
    Simulation::new(seed).tick(Duration::from_millis(5))
}

pub(crate) fn run(scenario: impl FnOnce(&mut World) + Send) {
    run_scenario(simulation(1), scenario);
}

pub(crate) fn on<T: 'static>(
    world: &mut World,
    node: &str,
    call: impl AsyncFnOnce(Matchmaking) -> T + 'static,
) -> T {
    let matchmaking = world.node(node).matchmaking("arena");
    world.on(node, async move |_| call(matchmaking).await)
}

pub(crate) fn duel(matchmaking: &Matchmaking) -> Pool {
    matchmaking.pool("p", 2)
}

fn checked(matchmaking: &Matchmaking) -> Pool {
    matchmaking.pool("p", 3).ready_check(secs(5))
}

pub(super) fn regional(matchmaking: &Matchmaking) -> Pool {
    duel(matchmaking).overlapping("region")
}

/// Queues a party such as `ann bob @eu @us`, a little later than the previous one.
pub(crate) fn queue(
    world: &mut World,
    node: &str,
    pool: fn(&Matchmaking) -> Pool,
    party: &str,
) -> Queued {
    let (regions, players): (Vec<_>, Vec<_>) = party.split(' ').partition(|it| it.starts_with('@'));
    let ticket = Ticket::new(players, 0).attribute("region", regions);
    let task = spawn(world, node, async move |it| {
        pool(&it.matchmaking("arena")).submit(ticket).await
    });
    world.run_for(secs(1) / 2);
    task
}

/// Starts a server that keeps what its handler returns.
pub(super) fn serve_with<T: 'static>(
    world: &mut World,
    node: &str,
    options: ServerOptions,
    handle: impl AsyncFn(Assignment) -> T + 'static,
) -> Log<T> {
    let log = Log::default();
    let kept = Rc::clone(&log);
    drop(spawn(world, node, async move |node| {
        let mut server = node.matchmaking("arena").serve(options).unwrap();
        while let Some(assignment) = server.recv().await {
            let handled = handle(assignment).await;
            kept.borrow_mut().push(handled);
        }
    }));
    log
}

pub(crate) fn serve(world: &mut World, node: &str, options: ServerOptions) -> Log<ServerMatch> {
    serve_with(world, node, options, async |it| {
        it.accept_with(str::to_uppercase).await.unwrap()
    })
}

pub(super) fn follow(world: &mut World, node: &str, player: &'static str) -> Log<Value> {
    let log = Log::default();
    let states = Rc::clone(&log);
    drop(spawn(world, node, async move |node| {
        let mut statuses = node.matchmaking("arena").follow(player).unwrap();
        while let Some(status) = statuses.recv().await {
            states.borrow_mut().push(json!(status)["state"].take());
        }
    }));
    log
}

pub(crate) fn status(world: &mut World, player: &'static str) -> MatchStatus {
    on(world, "n2", async move |it| it.status(player).unwrap())
}

#[track_caller]
pub(super) fn accept(world: &mut World, node: &str, players: &[&'static str]) {
    for &player in players {
        assert_eq!(
            on(world, node, async move |it| it.accept(player).await),
            Ok(true),
            "{player}"
        );
    }
}

pub(super) fn matchmaker_first(world: &World) -> [&'static str; 3] {
    let claim = value(world, "n1", "headcount:actor:1:arena%servers%pools:p").unwrap();
    let mut nodes = NODES;
    nodes.sort_by_key(|node| !claim.starts_with(node));
    nodes
}

#[test]
fn a_region_selects_the_server_and_backfill_keeps_it_and_passes_over_leavers() {
    run(|world| {
        let eu = serve(
            world,
            "n0",
            ServerOptions::new("eu:1").attribute("region", "@eu"),
        );
        let unserved = ["x @us", "y @us"].map(|it| queue(world, "n2", regional, it));
        let [ann, _] = ["ann @us @eu", "bob @eu"].map(|it| queue(world, "n1", regional, it));
        let found = wait_for_task(world, ann).unwrap();
        assert_eq!(
            json!(found),
            json!({
                "id": found.id, "players": ["ann", "bob"], "teams": [["ann", "bob"]],
                "attributes": { "region": "@eu" }, "address": "eu:1", "reservations": { "ann": "ANN" },
            })
        );
        let running = eu.borrow()[0].clone();
        world.on("n0", async move |_| {
            assert_eq!(running.remove_player("bob"), Ok(true));
            running.set_backfill(true);
        });
        let [bob, cat] = ["bob @eu", "cat @eu"].map(|it| queue(world, "n2", regional, it));
        let refilled = wait_for_task(world, cat).unwrap();
        assert_eq!(
            (refilled.id, refilled.players.join(" ")),
            (found.id, "ann cat".into())
        );
        assert!(!bob.is_finished() && !unserved[0].is_finished());
        world.run_for(secs(1));
        let stats = on(world, "n0", async |it| regional(&it).stats());
        assert!(
            stats.tickets == 3 && stats.longest_wait > secs(2) && !stats.average_wait.is_zero(),
            "{stats:?}"
        );
    });
}

#[test]
fn players_keep_their_place_when_servers_reject_stay_silent_or_die() {
    run(|world| {
        let [ann, _, cat, _] = ["ann", "bob", "cat", "dan"].map(|it| queue(world, "n1", duel, it));
        let silent = serve_with(world, "n0", ServerOptions::new("silent"), async |it| it);
        world.run_for(secs(6));
        let late = silent.borrow_mut().remove(0);
        let accepted = world.on("n0", async |_| late.accept().await);
        assert!(matches!(accepted, Err(ActorError::Withdrawn { .. })));
        let rejected = serve_with(world, "n0", ServerOptions::new("broken"), async |it| {
            it.reject("no map");
        });
        world.until("a rejection", TIMEOUT, |_| !rejected.borrow().is_empty());
        let dying = serve_with(world, "n0", ServerOptions::new("dying"), async |it| it);
        world.until("an assignment", TIMEOUT, |_| !dying.borrow().is_empty());
        world.crash("n0");
        world.run_for(secs(6));
        let matches = serve(world, "n2", ServerOptions::new("good"));
        assert_eq!(wait_for_task(world, ann).unwrap().players, ["ann", "bob"]);
        world.run_for(secs(1));
        assert!(!cat.is_finished());
        world.on("n2", async move |_| matches.borrow_mut().clear());
        wait_for_task(world, cat).unwrap();
    });
}

#[test]
fn queueing_again_during_a_ready_check_is_a_decline() {
    type PoolOf = fn(&Matchmaking) -> Pool;
    let pools: [[PoolOf; 2]; 2] = [
        [checked, checked],
        [
            |it| checked(it).exclusive(),
            |it| it.pool("other", 2).exclusive(),
        ],
    ];
    for [first, second] in pools {
        run(|world| {
            let _matches = serve(world, "n0", ServerOptions::new("s"));
            let party = queue(world, "n1", first, "ann bob cat");
            accept(world, "n2", &["ann"]);
            drop(queue(world, "n2", second, "bob"));
            assert_eq!(
                wait_for_task(world, party),
                Err(ActorError::Declined {
                    players: vec!["bob".into()]
                })
            );
        });
    }
}

#[test]
fn a_decline_or_a_timeout_starts_no_match_and_the_others_keep_their_place() {
    run(|world| {
        let matches = serve(world, "n0", ServerOptions::new("s"));
        let states = follow(world, "n2", "bob");
        let [party, cat] = ["ann bob", "cat"].map(|it| queue(world, "n1", checked, it));
        accept(world, "n2", &["cat", "ann"]);
        assert_eq!(on(world, "n0", async |it| it.cancel("cat").await), Ok(true));
        let declined = |player: &str| {
            Err(ActorError::Declined {
                players: vec![player.into()],
            })
        };
        assert_eq!(wait_for_task(world, cat), declined("cat"));
        assert_eq!(
            on(world, "n2", async |it| it.accept("bob").await),
            Ok(false)
        );

        let [later, idle] = ["x y", "idle"].map(|it| queue(world, "n0", checked, it));
        accept(world, "n2", &["ann", "bob"]);
        assert_eq!(wait_for_task(world, idle), declined("idle"));
        assert!(matches.borrow().is_empty());

        drop(queue(world, "n0", checked, "dan"));
        accept(world, "n2", &["ann", "bob", "dan"]);
        assert_eq!(
            wait_for_task(world, party).unwrap().players,
            ["ann", "bob", "dan"]
        );
        assert_eq!(on(world, "n2", async |it| it.cancel("y").await), Ok(true));
        assert_eq!(
            wait_for_task(world, later),
            Err(ActorError::Cancelled { player: "y".into() })
        );
        assert_eq!(
            json!(status(world, "bob"))["reservations"],
            json!({ "bob": "BOB" })
        );

        world.on("n0", async move |_| {
            let running = &matches.borrow()[0];
            running.remove_player("dan").unwrap();
            assert!(running.finish(&"x".repeat((64 << 10) - 1)).is_err());
            running.finish(&"x".repeat((64 << 10) - 2)).unwrap();
        });
        world.run_for(secs(1));
        assert!(matches!(status(world, "dan"), MatchStatus::Finished { .. }));
        let checks = ["queued", "readyCheck"].repeat(3);
        assert_eq!(
            states.take(),
            [&["idle"], &checks[..], &["matched", "finished"]].concat()
        );
    });
}

#[test]
fn a_ready_check_is_repeated_and_blames_nobody_if_its_matchmaker_pauses_or_crashes() {
    for is_pause in [true, false] {
        run(|world| {
            let first = queue(world, "n0", checked, "first");
            world.run_for(secs(2));
            first.abort();
            let _matches = serve(world, "n1", ServerOptions::new("s"));
            let party = queue(world, "n1", checked, "ann bob cat");
            accept(world, "n2", &["ann"]);
            assert_eq!(matchmaker_first(world)[0], "n0");
            world.run_for(secs(4));
            if is_pause {
                world.pause("n0");
            } else {
                world.crash("n0");
            }
            world.run_for(secs(2));
            if is_pause {
                world.resume("n0");
            }
            world.run_for(secs(2));
            accept(world, "n2", &["ann", "bob", "cat"]);
            wait_for_task(world, party).unwrap();
        });
    }
}

#[test]
fn players_who_have_accepted_are_not_asked_again_for_the_next_server() {
    run(|world| {
        let _silent = serve_with(world, "n0", ServerOptions::new("silent"), async |it| it);
        let party = queue(world, "n1", checked, "ann bob cat");
        world.run_for(secs(1));
        accept(world, "n2", &["ann", "bob", "cat"]);
        let _matches = serve(world, "n0", ServerOptions::new("good"));
        assert_eq!(
            wait_for_task(world, party).unwrap().address.unwrap(),
            "good"
        );
    });
}

#[test]
fn a_cancellation_at_any_step_says_whether_the_match_has_started() {
    run(|world| {
        let started = serve_with(
            world,
            "n0",
            ServerOptions::new("s").capacity(99),
            async |it| {
                // Longer than the matchmaker's tick, so that some step falls into it at any phase.
                sleep(Duration::from_millis(150)).await;
                it.accept().await.is_ok()
            },
        );
        let matched = on(world, "n1", async |it| {
            let pool = duel(&it);
            let mut matched = 0;
            for step in 1..30 {
                let (found, is_cancelled) = tokio::join!(pool.queue(["ann", "bob"], 0), async {
                    sleep(Duration::from_millis(step * 12)).await;
                    it.cancel("bob").await.unwrap()
                });
                assert_eq!(found.is_err(), is_cancelled, "{step}: {found:?}");
                matched += usize::from(found.is_ok());
            }
            matched
        });
        world.run_for(secs(1));
        assert_eq!(started.borrow().iter().filter(|it| **it).count(), matched);
        assert!(
            matched > 0 && started.borrow().contains(&false),
            "{matched} of {:?}",
            started.borrow()
        );
    });
}

#[test]
#[ignore = "slow"]
fn a_player_stays_matched_while_the_server_lives_and_is_idle_after_its_death() {
    run(|world| {
        let _matches = serve(world, "n0", ServerOptions::new("s"));
        let states = follow(world, "n2", "ann");
        drop(queue(
            world,
            "n1",
            |it| duel(it).min_players(1, secs(1)),
            "ann",
        ));
        world.run_for(secs(40));
        assert_eq!(states.take(), ["idle", "queued", "matched"]);
        world.crash("n0");
        world.run_for(secs(38));
        assert_eq!(states.take(), ["idle"]);
    });
}

pub(super) fn poll_detached(world: &mut World, node: &str, player: &str) -> Value {
    let args = [
        json!(1),
        json!({ "name": "p", "seats": 2 }),
        json!({ "players": [player] }),
    ]
    .map(|it| it.to_string());
    let reply = on(world, node, async move |it| {
        it.execute("queue", &args).await.unwrap()
    });
    serde_json::from_str(reply.as_str().unwrap()).unwrap()
}

#[test]
fn a_redis_clients_ticket_outlives_its_node_but_not_its_client() {
    run(|world| {
        poll_detached(world, "n1", "silent");
        poll_detached(world, "n0", "ann");
        world.run_for(secs(2));
        let [bob, cat] = ["bob", "cat"].map(|it| queue(world, "n1", duel, it));
        world.crash("n0");
        world.run_for(secs(6));
        assert_ne!(status(world, "silent"), MatchStatus::Idle);
        for node in ["n1", "n2", "n1", "n2"] {
            assert_eq!(poll_detached(world, node, "ann")["state"], "queued");
            world.run_for(secs(3));
        }
        let _matches = serve(world, "n2", ServerOptions::new("s").capacity(9));
        let found = wait_for_task(world, bob).unwrap();
        for node in ["n1", "n2"] {
            world.run_for(secs(1));
            assert_eq!(poll_detached(world, node, "ann")["id"], found.id);
        }
        assert!(!cat.is_finished());
    });
}

#[test]
fn a_paused_node_delays_the_tickets_of_a_redis_client_only_until_it_is_overdue() {
    for paused in [&["n2"][..], &["n1", "n2"]] {
        run(|world| {
            for node in paused {
                world.pause(node);
            }
            let waits = on(world, "n0", async |it| {
                let mut waits = Vec::new();
                for player in 0..10 {
                    let start = Instant::now();
                    let ticket = json!({ "players": [format!("p{player}")] });
                    let args = [json!(1), json!({ "name": "p", "seats": 2 }), ticket];
                    let args = args.map(|it| it.to_string());
                    it.execute("queue", &args).await.unwrap();
                    waits.push(start.elapsed().as_millis());
                }
                waits
            });
            assert!(waits[0] + waits[1] < 600, "{waits:?}");
            assert!(waits[2..].iter().all(|it| *it < 50), "{waits:?}");
            assert!(paused.contains(&"n1") || is_queued(world, "n1", "p9"));

            // Nodes that have caught up are waited for again.
            for node in paused {
                world.resume(node);
            }
            world.run_for(secs(2));
            poll_detached(world, "n0", "ann");
            assert!(is_queued(world, "n2", "ann"));
        });
    }
}

/// Reads a node's replica without letting time pass.
fn is_queued(world: &World, node: &str, player: &str) -> bool {
    world.node(node).matchmaking("arena").status(player) != Ok(MatchStatus::Idle)
}

#[test]
#[ignore = "slow"]
fn a_server_that_extends_its_assignment_has_up_to_ninety_seconds() {
    // The seconds of extensions and of silence before the server accepts.
    for (extended, silent, is_in_time) in
        [(8, 3, true), (8, 6, false), (88, 0, true), (92, 0, false)]
    {
        run(|world| {
            let party = queue(world, "n0", duel, "ann bob");
            let server = spawn(world, "n1", async move |node| {
                let matchmaking = node.matchmaking("arena");
                let mut server = matchmaking.serve(ServerOptions::new("s")).unwrap();
                let assignment = server.recv().await.unwrap();
                let id = [assignment.match_id().to_owned()];
                for _ in 0..extended {
                    sleep(secs(1)).await;
                    matchmaking.execute("extend", &id).await.unwrap();
                }
                sleep(secs(silent)).await;
                assignment.accept().await
            });
            world.run_for(secs(extended + silent + 1));
            let accepted = wait_for_task(world, server);
            assert_eq!(accepted.is_ok(), is_in_time, "{extended} + {silent}");
            assert_eq!(party.is_finished(), is_in_time);
        });
    }
}

#[test]
#[ignore = "slow"]
fn no_server_gets_a_player_twice_when_the_matchmaker_fails() {
    const PLAYERS: usize = 60;
    for seed in seeds(0..5) {
        run_scenario(simulation(seed), |world| {
            let first = queue(world, "n0", duel, "first");
            world.run_for(secs(2));
            first.abort();
            let [host, others @ ..] = matchmaker_first(world);
            let started = others.map(|node| {
                serve_with(
                    world,
                    node,
                    ServerOptions::new(node).capacity(3),
                    async |it| {
                        let players = it.teams().concat();
                        Some((it.accept().await.ok()?.id().to_owned(), players))
                    },
                )
            });
            let tasks = others.map(|name| {
                spawn(world, name, async move |node| {
                    let pool = duel(&node.matchmaking("arena"));
                    join_all((0..PLAYERS / 2).map(|at| pool.queue(format!("{name}-{at}"), 0))).await
                })
            });
            world.run_for(Duration::from_millis(300 + seed * 35 % 200));
            match seed % 5 {
                0 => world.crash(host),
                1 => world.power_off(host),
                2 => world.partition(&[host], &others),
                3 => world.pause(host),
                _ => drop(world.leave(host)),
            }
            world.run_for(secs(8));
            world.heal();
            if seed % 5 == 3 {
                world.resume(host);
            }
            let found = tasks.map(|task| wait_for_task(world, task)).concat();
            world.run_for(secs(6));
            let found: BTreeMap<_, _> = found
                .into_iter()
                .map(Result::unwrap)
                .map(|it| (it.id, it.players))
                .collect();
            assert_eq!(found.len(), PLAYERS / 2);
            assert_eq!(
                found,
                started.iter().flat_map(|it| it.take()).flatten().collect()
            );
        });
    }
}

#[test]
fn a_matchmaker_that_was_just_cut_off_starts_no_second_match_at_the_heal() {
    let simulation = simulation(1);
    run_scenario(simulation, |world| {
        poll_detached(world, "n0", "ann");
        world.run_for(secs(1));
        assert_eq!(matchmaker_first(world)[0], "n0");
        let start = |world: &mut World, node: &str| {
            serve_with(world, node, ServerOptions::new(node), async |it| {
                let players = it.teams().concat();
                it.accept().await.map(|_| players).ok()
            })
        };
        let cut_off = start(world, "n0");
        world.run_for(secs(1));

        world.partition(&["n0"], &["n1", "n2"]);
        let _bob = queue(world, "n0", duel, "bob");
        let connected = start(world, "n2");
        let cat = queue(world, "n1", duel, "cat");
        for _ in 0..10 {
            poll_detached(world, "n1", "ann");
            world.run_for(secs(1));
        }
        wait_for_task(world, cat).unwrap();
        world.heal();
        world.run_for(secs(10));

        let started: Vec<_> = [cut_off, connected]
            .iter()
            .flat_map(|it| it.take())
            .flatten()
            .collect();
        assert_eq!(started, [["ann", "cat"]]);
    });
}
