//! Tickets with attributes: teams, rules, backfill and exclusive pools.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::time::Duration;

use actix::prelude::*;
use headcount::actors::{ActorError, Actors, Calls, Found, Here, Hosted, Pool, Rules, Ticket};
use headcount_simulations::{Simulation, World};
use serde::{Deserialize, Serialize};
use tokio::task::JoinHandle;
use tokio::time::sleep;

use crate::actors::tally::{NODES, run_scenario};
use crate::inspect::secs;
use crate::tasks::{spawn, wait_for_task};

thread_local! {
    /// The tickets that each match had when it last began.
    static TICKETS: RefCell<BTreeMap<String, Vec<Ticket>>> = RefCell::default();
}

struct Battle(Here<Self>);

/// Turns backfill on or off. The reply is the teams.
#[derive(Message, Serialize, Deserialize)]
#[rtype(result = "Vec<Vec<String>>")]
struct Backfill(bool);

impl Actor for Battle {
    type Context = Context<Self>;
}

impl Handler<Backfill> for Battle {
    type Result = MessageResult<Backfill>;

    fn handle(&mut self, Backfill(is_wanted): Backfill, _: &mut Context<Self>) -> Self::Result {
        assert!(self.0.set_backfill(is_wanted));
        MessageResult(self.0.teams())
    }
}

impl Hosted for Battle {
    type Saved = ();
    type Event = ();

    const COMEBACK: Duration = Duration::from_mins(5);

    fn calls(calls: &mut Calls<Self>) {
        calls.on::<Backfill>("backfill");
    }

    fn rules(rules: &mut Rules) {
        rules.add("distinct-roles", |lineup| {
            lineup.teams().iter().all(|team| {
                let role = |at: usize| team[at].attributes["role"].as_str().expect("a role");
                (0..team.len()).all(|a| (0..=a).filter(|b| role(a) == role(*b)).count() == 1)
            })
        });
    }

    fn begin(here: Here<Self>, _: Option<()>) -> Self {
        TICKETS.with_borrow_mut(|all| all.insert(here.id().to_owned(), here.tickets()));
        Self(here)
    }

    fn save(&self) {}
}

type Queued = JoinHandle<Result<Found, ActorError>>;

fn run(seed: u64, scenario: impl FnOnce(&mut World) + Send) {
    let simulation = Simulation::new(seed)
        .tick(Duration::from_millis(5))
        .node(async |server| {
            let _hosting = server.node().actors::<Battle>("battle").host().await?;
            std::future::pending().await
        });
    run_scenario(simulation, scenario);
}

fn battles(world: &World, node: &str) -> Actors<Battle> {
    world.node(node).actors("battle")
}

fn submit(
    world: &mut World,
    node: &str,
    pool: fn(&Actors<Battle>) -> Pool<Battle>,
    ticket: Ticket,
) -> Queued {
    let pool = pool(&battles(world, node));
    spawn(world, node, async move |_| pool.submit(ticket).await)
}

fn ranked(battles: &Actors<Battle>) -> Pool<Battle> {
    let pool = battles.pool("ranked", 4).teams(2);
    pool.equal("mode").overlapping("regions")
}

fn duel(battles: &Actors<Battle>) -> Pool<Battle> {
    battles.pool("duel", 2).exclusive()
}

fn blitz(battles: &Actors<Battle>) -> Pool<Battle> {
    battles.pool("blitz", 2).exclusive()
}

fn player(name: &str, rating: i32, regions: &[&str]) -> Ticket {
    let ticket = Ticket::new(name, rating).attribute("mode", "flag");
    ticket.attribute("regions", regions)
}

fn sorted(mut teams: Vec<Vec<String>>) -> Vec<String> {
    for team in &mut teams {
        team.sort();
    }
    teams.sort();
    teams.iter().map(|team| team.join(" ")).collect()
}

#[track_caller]
fn assert_invalid<T: std::fmt::Debug>(result: &Result<T, ActorError>, expected: &str) {
    assert!(
        matches!(result, Err(ActorError::Invalid { reason }) if reason.contains(expected)),
        "{result:?}"
    );
}

/// Matches ann and dan against bob and cat, who have only "eu" in common.
fn start_ranked(world: &mut World) -> Found {
    let queued = [
        player("ann", 1000, &["eu", "us"]),
        player("bob", 1010, &["eu"]),
        player("cat", 1030, &["asia", "eu"]),
        player("dan", 1040, &["eu", "us"]),
    ]
    .map(|ticket| submit(world, "n1", ranked, ticket));
    let [found, ..] = queued.map(|task| wait_for_task(world, task).unwrap());
    found
}

#[test]
fn suitable_tickets_form_balanced_teams_and_the_match_keeps_them_after_a_crash() {
    run(1, |world| {
        let others = [
            player("eve", 1000, &["us"]),
            player("fay", 1000, &["eu"]).attribute("mode", "race"),
        ]
        .map(|ticket| submit(world, "n1", ranked, ticket));
        let found = start_ranked(world);
        assert_eq!(sorted(found.teams.clone()), ["ann dan", "bob cat"]);
        assert!(others.iter().all(|other| !other.is_finished()));
        let tickets = TICKETS.take().remove(&found.id).unwrap();
        for ticket in &tickets {
            assert!(found.teams[ticket.team].contains(&ticket.players[0]));
        }
        assert_eq!(tickets[2].attributes["regions"][0], "asia");
        let host = battles(world, "n1").get(&found.id).node().unwrap();
        world.crash(host.as_str());
        world.until("the match is restored", secs(10), |_| {
            TICKETS.with_borrow(|all| all.get(&found.id) == Some(&tickets))
        });
    });
}

#[test]
fn backfill_gives_a_freed_seat_to_a_suitable_player_after_a_failover() {
    run(1, |world| {
        let id = start_ranked(world).id;
        let host = battles(world, "n1").get(&id).node().unwrap();
        let node = NODES.into_iter().find(|it| *it != host.as_str()).unwrap();
        let battles = battles(world, node);
        let battle = battles.get(&id);
        let backfill = |world: &mut World, is_wanted| {
            let battle = battle.clone();
            sorted(world.on(node, async move |_| {
                battle.ask(Backfill(is_wanted)).await.unwrap()
            }))
        };
        let match_id = id.clone();
        world.on(node, async move |_| {
            drop(battles.join(match_id, "dan").await.unwrap());
        });
        let unsuitable = submit(world, node, ranked, player("eve", 1000, &["us"]));
        let first = submit(world, node, ranked, player("fay", 1000, &["eu"]));
        world.run_for(secs(1));
        let second = submit(world, node, ranked, player("gus", 1000, &["eu"]));
        world.run_for(secs(1));
        assert!(!first.is_finished());
        backfill(world, true);
        let found = wait_for_task(world, first).unwrap();
        assert_eq!(found.id, id);
        assert_eq!(sorted(found.teams), ["ann fay", "bob cat"]);
        world.run_for(secs(1));
        assert!(!second.is_finished());

        world.crash(host.as_str());
        let battles = self::battles(world, node);
        let match_id = id.clone();
        world.run_for(secs(2));
        world.on(node, async move |_| {
            drop(battles.join(match_id, "bob").await.unwrap());
        });
        assert_eq!(wait_for_task(world, second).unwrap().id, id);
        assert_eq!(backfill(world, false), ["ann fay", "cat gus"]);
        assert!(!unsuitable.is_finished());
    });
}

#[test]
fn a_rule_shapes_the_teams_and_its_panic_fails_only_the_ticket_that_causes_it() {
    run(1, |world| {
        let pool = |it: &Actors<Battle>| it.pool("roles", 4).teams(2).rule("distinct-roles");
        let queued = [("a", 0, "tank"), ("b", 10, "mage"), ("c", 20, "mage")]
            .map(|(name, rating, role)| Ticket::new(name, rating).attribute("role", role))
            .map(|ticket| submit(world, "n0", pool, ticket));
        let bad = submit(world, "n1", pool, Ticket::new("bad", 0));
        assert_invalid(&wait_for_task(world, bad), "panicked");
        let ticket = Ticket::new("d", 30).attribute("role", "tank");
        let last = submit(world, "n2", pool, ticket);
        let found = wait_for_task(world, last).unwrap();
        assert_eq!(sorted(found.teams.clone()), ["a c", "b d"]);
        for task in queued {
            assert_eq!(wait_for_task(world, task).as_ref(), Ok(&found));
        }
        let unknown = |it: &Actors<Battle>| it.pool("other", 2).rule("missing");
        let refused = submit(world, "n0", unknown, Ticket::new("e", 0));
        assert_invalid(&wait_for_task(world, refused), "no matchmaking rule");
    });
}

#[test]
fn callers_that_disagree_about_a_pool_get_an_error() {
    run(1, |world| {
        let _waiting = submit(world, "n0", |it| it.pool("p", 4), Ticket::new("ann", 0));
        world.run_for(secs(1));
        let battles = battles(world, "n1");
        world.on("n1", async move |_| {
            let in_use = "in use with 4 seats";
            assert_invalid(&battles.pool("p", 2).queue("bob", 0).await, in_use);
            assert_invalid(&battles.pool("p", 4).teams(2).queue("bob", 0).await, in_use);
            assert_invalid(&battles.pool("p", 2).join("bob").await, in_use);
            let _seat = battles.pool("open", 4).join("cat").await.unwrap();
            assert_invalid(&battles.pool("open", 2).join("dan").await, in_use);
        });
    });
}

#[test]
fn an_outlier_is_matched_although_newcomers_keep_arriving_in_pairs() {
    run(1, |world| {
        let pool = |it: &Actors<Battle>| it.pool("duel", 2);
        let outlier = submit(world, "n0", pool, Ticket::new("outlier", 1650));
        for pair in 0..12 {
            for side in ["a", "b"] {
                let ticket = Ticket::new(format!("{side}{pair}"), 1500);
                drop(submit(world, "n1", pool, ticket));
            }
            world.run_for(secs(1));
        }
        assert!(outlier.is_finished());
        wait_for_task(world, outlier).unwrap();
    });
}

#[test]
fn a_requeued_ticket_keeps_its_place_and_still_replaces_an_earlier_one() {
    run(1, |world| {
        let pool = |it: &Actors<Battle>| it.pool("duel", 2).widening(10, 0);
        let _bob = submit(world, "n0", pool, Ticket::new("bob", 0));
        let earlier = submit(world, "n0", pool, Ticket::new("ann", 20));
        world.run_for(secs(1));
        let _ann = submit(world, "n1", pool, Ticket::new("ann", 20).waited(secs(60)));
        assert_eq!(wait_for_task(world, earlier), Err(ActorError::Replaced));
        let cat = submit(world, "n2", pool, Ticket::new("cat", 10));
        let found = wait_for_task(world, cat).unwrap();
        assert_eq!(found.players, ["cat", "ann"]);
        assert!(TICKETS.take()[&found.id][1].waited >= secs(60));
    });
}

#[test]
fn of_two_concurrent_exclusive_tickets_exactly_one_is_matched() {
    run(1, |world| {
        for round in 0..5 {
            let name = |name: &str| Ticket::new(format!("{name}{round}"), round * 10_000);
            drop(submit(world, "n2", duel, name("bob")));
            drop(submit(world, "n2", blitz, name("cat")));
            world.run_for(secs(1) + Duration::from_millis(20) * round as u32);
            let queued = [
                submit(world, "n0", duel, name("ann")),
                submit(world, "n1", blitz, name("ann")),
            ];
            let mut errors = queued.map(|task| wait_for_task(world, task).err());
            errors.sort_by_key(Option::is_some);
            assert_eq!(errors, [None, Some(ActorError::Replaced)]);
        }
    });
}

#[test]
fn an_exclusive_ticket_on_a_partitioned_node_is_replaced_when_the_partition_heals() {
    run(1, |world| {
        let earlier = submit(world, "n0", duel, Ticket::new("ann", 0));
        world.run_for(secs(1));
        world.partition(&["n0"], &["n1", "n2"]);
        world.run_for(secs(8));
        let partner = submit(world, "n2", duel, Ticket::new("bob", 0));
        let later = submit(world, "n1", blitz, Ticket::new("ann", 0));
        drop(submit(world, "n2", blitz, Ticket::new("cat", 0)));
        wait_for_task(world, later).unwrap();
        world.heal();
        assert_eq!(wait_for_task(world, earlier), Err(ActorError::Replaced));
        world.run_for(secs(2));
        assert!(!partner.is_finished());
    });
}

#[test]
#[ignore = "slow"]
fn a_ticket_that_is_dropped_at_any_step_leaves_its_partner_with_one_seat() {
    run(1, |world| {
        for step in 0..20 {
            let queue = |world: &mut World, name: &str| {
                submit(world, "n1", duel, Ticket::new(format!("{name}{step}"), 0))
            };
            let [stays, leaves] = ["ann", "bob"].map(|name| queue(world, name));
            world.run_for(Duration::from_millis(step * 15));
            leaves.abort();
            world.run_for(secs(1) / 2);
            let spare = queue(world, "cat");
            wait_for_task(world, stays).unwrap();
            spare.abort();
            world.run_for(secs(1) / 2);
            let seats = battles(world, "n0").matches_of(format!("ann{step}"));
            assert_eq!(seats.len(), 1, "step {step}");
        }
    });
}

#[test]
#[ignore = "slow"]
fn a_caller_that_disagrees_never_evicts_a_waiting_ticket() {
    run(1, |world| {
        let waiting = submit(world, "n1", duel, Ticket::new("ann", 0));
        world.run_for(secs(4));
        let dissent = NODES.map(|node| {
            let pool = battles(world, node).pool("duel", 3);
            spawn(world, node, async move |_| {
                while pool.queue(node, 0).await.is_err() {
                    sleep(Duration::from_millis(5)).await;
                }
            })
        });
        world.run_for(secs(3));
        dissent.iter().for_each(JoinHandle::abort);
        assert!(!waiting.is_finished());
    });
}
