//! Lingering sessions and offline events, compared with a model of what the players have done.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::time::Duration;

use headcount::roster::{Guard, OfflineEvent};
use headcount::{Error, HomeRequires, Node, Presence as _, Roster};
use headcount_simulations::{Server, ServerResult, Simulation, World, seeds, with_state};
use rand::rngs::SmallRng;
use rand::{RngExt as _, SeedableRng as _};

use crate::inspect::secs;
use crate::tasks::{spawn, wait_for_task};

const NODES: [&str; 3] = ["n0", "n1", "n2"];
const SEATS: usize = 3;
const LINGER: Duration = Duration::from_secs(6);
const AFTER: Duration = Duration::from_secs(1);

/// The time that a change may take to reach every server.
const DELAY: Duration = Duration::from_millis(300);

/// The time after which a session is gone whose server has stopped: its removal by another node, or the
/// detection of a crash.
const CLEANUP: Duration = Duration::from_secs(2);

/// A lease, its takeover, and `AFTER`.
const FAILOVER: Duration = Duration::from_secs(14);

/// What the servers have seen.
#[derive(Default)]
struct Seen {
    /// The players that each server's watcher lists.
    lists: BTreeMap<String, BTreeSet<String>>,
    gone: Vec<(Duration, String)>,
    events: Vec<(Duration, String)>,
    /// The scenario acknowledges these, each on its server.
    unanswered: Vec<(String, OfflineEvent)>,
}

fn seen<T>(access: impl FnOnce(&mut Seen) -> T) -> T {
    with_state(access)
}

fn table(node: &Node) -> Roster<()> {
    node.roster("table").linger(LINGER).report_offline()
}

async fn serve(server: Server, acknowledges: bool) -> ServerResult {
    server.node().ready().await?;
    let (table, name) = (table(server.node()), server.name().to_owned());
    let (mut updates, mut events) = (table.watch().await?, table.offline(AFTER).await?);
    seen(|it| it.lists.insert(name.clone(), BTreeSet::new()));
    loop {
        tokio::select! {
            Some(update) = updates.recv() => seen(|it| {
                let list = it.lists.get_mut(&name).unwrap();
                list.extend(update.arrived);
                list.retain(|player| !update.gone.contains(player));
                it.gone.extend(update.gone.into_iter().map(|player| (server.now(), player)));
            }),
            Some(event) = events.recv() => {
                seen(|it| it.events.push((server.now(), event.key().to_owned())));
                if acknowledges {
                    event.ack().await?;
                } else {
                    seen(|it| it.unanswered.push((name.clone(), event)));
                }
            }
            else => return Ok(()),
        }
    }
}

fn cluster(seed: u64, acknowledges: bool) -> Simulation {
    let simulation = Simulation::of(NODES)
        .seed(seed)
        .tick(Duration::from_millis(10));
    let requires = [HomeRequires::Any, HomeRequires::Majority][seed as usize % 2];
    (simulation.configure(|config| config.home_requires = requires))
        .node(move |server| serve(server, acknowledges))
}

fn sit(
    world: &mut World,
    node: &str,
    player: &str,
    seats: usize,
) -> Result<Option<Guard<()>>, Error> {
    let player = player.to_owned();
    let task = spawn(world, node, async move |node| {
        table(&node).try_track(player, &(), seats).await
    });
    wait_for_task(world, task)
}

fn assert_nothing_is_left(world: &mut World) {
    let keys = [
        "headcount:presence:table",
        "headcount:linger:1",
        "headcount:offline:1:table",
    ];
    for node in world.running() {
        for key in keys {
            assert_eq!(
                world.read(node, async |it| it.hlen(key).await),
                Ok(0),
                "{key} on {node}"
            );
        }
    }
}

/// One player's history.
#[derive(Default)]
struct Player {
    session: Option<(&'static str, Guard<()>)>,
    visits: Vec<Visit>,
}

/// A time for which a player had a seat, through any reloads and deploys.
#[derive(Debug)]
struct Visit {
    began_at: Duration,
    /// The times between which it ends. `None` while the player is connected.
    ends: Option<Range<Duration>>,
}

impl Visit {
    fn surely_covers(&self, at: Duration) -> bool {
        self.began_at <= at && self.ends.as_ref().is_none_or(|ends| at < ends.start)
    }
}

impl Player {
    fn is_surely_seated(&self, at: Duration) -> bool {
        self.visits.iter().any(|it| it.surely_covers(at))
    }

    fn may_be_seated(&self, at: Duration) -> bool {
        (self.visits.last()).is_some_and(|it| it.ends.as_ref().is_none_or(|ends| at < ends.end))
    }

    fn end_between(&mut self, ends: Range<Duration>) {
        self.visits.last_mut().unwrap().ends = Some(ends);
    }
}

struct Game<'a> {
    world: &'a mut World,
    players: BTreeMap<String, Player>,
    refusals: usize,
    returns: usize,
}

impl Game<'_> {
    fn connect(&mut self, name: &str, node: &'static str) {
        let asked_at = self.world.now();
        let Ok(seat) = sit(self.world, node, name, SEATS) else {
            return;
        };
        let now = self.world.now();
        let others = || {
            self.players
                .iter()
                .filter(|(other, _)| *other != name)
                .map(|it| it.1)
        };
        let has_seat = self.players[name].is_surely_seated(now);
        let Some(guard) = seat else {
            assert!(!has_seat, "{name} has lost a lingering seat");
            assert!(
                others().filter(|it| it.may_be_seated(asked_at)).count() >= SEATS,
                "{name} is refused a free seat"
            );
            self.refusals += 1;
            return;
        };
        assert!(
            others().filter(|it| it.is_surely_seated(now)).count() < SEATS,
            "{name} overfills the table"
        );
        let player = self.players.get_mut(name).unwrap();
        player.session = Some((node, guard));
        if has_seat {
            self.returns += 1;
            player.visits.last_mut().unwrap().ends = None;
        } else {
            player.visits.push(Visit {
                began_at: now,
                ends: None,
            });
        }
    }

    fn disconnect(&mut self, name: &str, quits: bool) {
        let player = self.players.get_mut(name).unwrap();
        let Some((node, guard)) = player.session.take() else {
            return;
        };
        let ends_at = self.world.now() + if quits { Duration::ZERO } else { LINGER };
        // Its server may stop before the time has ended.
        player.end_between(ends_at..ends_at + if quits { DELAY } else { CLEANUP });
        self.world.on(node, async move |_| {
            if quits {
                guard.end().await.unwrap();
            } else {
                drop(guard);
            }
        });
    }

    fn replace(&mut self, node: &'static str, is_crash: bool) {
        let began_at = self.world.now();
        if is_crash {
            self.world.crash(node);
        } else {
            self.world.leave(node);
        }
        let linger = if is_crash { Duration::ZERO } else { LINGER };
        for player in self.players.values_mut() {
            if player.session.take_if(|(at, _)| *at == node).is_some() {
                player.end_between(began_at + linger..self.world.now() + linger + CLEANUP);
            }
        }
        self.world.start(node);
    }

    fn check_lists(&self) {
        let now = self.world.now();
        for (node, list) in seen(|it| it.lists.clone()) {
            for (name, player) in &self.players {
                let is_listed = list.contains(name);
                assert!(
                    is_listed || !player.is_surely_seated(now),
                    "{node} misses {name}"
                );
                assert!(
                    !is_listed || player.may_be_seated(now),
                    "{node} still lists {name}"
                );
            }
        }
    }

    /// Without faults, each absence that is long enough has one event, and no other has any.
    fn check_events(&self, has_faults: bool) {
        for (name, player) in &self.players {
            let times = |all: &[(Duration, String)]| -> Vec<Duration> {
                all.iter()
                    .filter(|it| it.1 == *name)
                    .map(|it| it.0)
                    .collect()
            };
            let (gone, events) = seen(|it| (times(&it.gone), times(&it.events)));
            let is_within_a_visit = |at: &&Duration| {
                let sent_at = at.saturating_sub(DELAY);
                (player.visits.iter()).any(|it| it.surely_covers(sent_at) && it.surely_covers(**at))
            };
            assert_eq!(
                gone.iter().chain(&events).find(is_within_a_visit),
                None,
                "{name} was there: {:?}",
                player.visits
            );
            let returns = player
                .visits
                .iter()
                .skip(1)
                .map(|it| it.began_at)
                .chain([Duration::from_hours(1)]);
            for (visit, returned_at) in player.visits.iter().zip(returns) {
                let ends = visit.ends.as_ref().unwrap();
                let count = events
                    .iter()
                    .filter(|at| (ends.start + AFTER..returned_at + DELAY).contains(at))
                    .count();
                let patience = if has_faults { secs(60) } else { AFTER + DELAY };
                assert!(
                    count > 0 || returned_at < ends.end + patience,
                    "{name} has no event after {ends:?}"
                );
                assert!(
                    has_faults || count <= 1,
                    "{name} has {count} events after {ends:?}"
                );
            }
        }
    }
}

fn play(seed: u64, has_faults: bool) {
    cluster(seed, true).run(|world| {
        let mut dice = SmallRng::seed_from_u64(seed);
        world.start_all();
        world.settle();
        let players = (0..5)
            .map(|it| (format!("p{it}"), Player::default()))
            .collect();
        let mut game = Game {
            world,
            players,
            refusals: 0,
            returns: 0,
        };
        for _ in 0..80 {
            let (name, node) = (
                format!("p{}", dice.random_range(0..5)),
                NODES[dice.random_range(0..3)],
            );
            match dice.random_range(0..12) {
                0 if has_faults => game.replace(node, true),
                1 if has_faults => game.replace(node, false),
                _ if game.players[&name].session.is_none() => game.connect(&name, node),
                choice => game.disconnect(&name, choice < 5),
            }
            game.world
                .run_for(DELAY + Duration::from_millis(dice.random_range(0..600)));
            game.check_lists();
        }
        // The last players stay connected until their servers leave.
        for node in NODES.into_iter().filter(|_| has_faults) {
            game.replace(node, false);
        }
        for name in game.players.keys().cloned().collect::<Vec<_>>() {
            game.disconnect(&name, false);
        }
        game.world.run_for(LINGER + CLEANUP);
        game.check_lists();
        game.world.run_for(FAILOVER);
        game.check_events(has_faults);
        assert!(game.refusals > 0 && game.returns > 0);
        assert_nothing_is_left(game.world);
    });
}

#[test]
fn without_faults_seats_lists_and_events_are_those_of_the_model() {
    for seed in seeds(0..3) {
        play(seed, false);
    }
}

#[test]
fn through_deploys_and_crashes_no_seat_and_no_event_is_lost() {
    for seed in seeds(0..3) {
        play(seed, true);
    }
}

/// The point of a visit at which a server crashes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Step {
    Tracked,
    Ended,
    Reported,
    TrackedAgain,
    Acknowledged,
}

fn handler(world: &mut World) -> &'static str {
    let lease = |world: &World| {
        world
            .read("n0", async |it| {
                it.get("headcount:offline-handler:1:table").await
            })
            .unwrap()
    };
    world.until("there is a handler", FAILOVER, |world| {
        lease(world).is_some()
    });
    NODES
        .into_iter()
        .find(|it| lease(world).unwrap().starts_with(it.as_bytes()))
        .unwrap()
}

fn take_event(world: &mut World, player: &str, since: Duration) -> (String, OfflineEvent) {
    let is_reported = |it: &mut Seen| {
        it.events
            .iter()
            .any(|(at, name)| *at >= since && name == player)
    };
    world.until(&format!("{player} is reported"), FAILOVER + CLEANUP, |_| {
        seen(is_reported)
    });
    seen(|it| std::mem::take(&mut it.unanswered).pop().unwrap())
}

fn acknowledge(world: &mut World, (node, event): (String, OfflineEvent)) {
    world.on(&node, async |_| event.ack().await).unwrap();
}

#[test]
fn a_player_is_reported_whenever_their_server_or_the_handler_crashes() {
    use Step::{Acknowledged, Ended, Reported, Tracked, TrackedAgain};

    for seed in seeds(0..2) {
        cluster(seed, false)
            .tick(Duration::from_millis(20))
            .run(|world| {
                let mut dice = SmallRng::seed_from_u64(seed);
                world.start_all();
                for (last, is_one_server) in [Tracked, Ended, Reported, TrackedAgain, Acknowledged]
                    .into_iter()
                    .flat_map(|it| [(it, true), (it, false)])
                {
                    world.settle();
                    let (player, handler) = (format!("{last:?}-{is_one_server}"), handler(world));
                    let server = NODES
                        .into_iter()
                        .find(|it| (*it == handler) == is_one_server)
                        .unwrap();
                    let victim = [server, handler][dice.random_range(0..2)];
                    let mut session = sit(world, server, &player, 99).unwrap();
                    let mut event = None;
                    if last >= Ended {
                        let guard = session.take().unwrap();
                        world.on(server, async |_| guard.end().await).unwrap();
                    }
                    if last >= Reported {
                        event = Some(take_event(world, &player, Duration::ZERO));
                    }
                    if last >= TrackedAgain {
                        session = sit(world, server, &player, 99).unwrap();
                    }
                    if last >= Acknowledged {
                        acknowledge(world, event.take().unwrap());
                    }
                    world.run_for(Duration::from_millis(dice.random_range(100..600)));
                    let crashed_at = world.now();
                    world.crash(victim);
                    if let Some(guard) = session.filter(|_| victim != server) {
                        world.on(server, async |_| guard.end().await).unwrap();
                    }
                    drop(event);
                    let event = take_event(world, &player, crashed_at);
                    acknowledge(world, event);
                    world.start(victim);
                }
                world.run_for(AFTER);
                assert_nothing_is_left(world);
            });
    }
}

#[test]
fn a_heal_shows_no_quitter_and_reports_a_player_again_who_was_reported_too_early() {
    cluster(2, true).run(|world| {
        world.start_all();
        world.settle();
        let [quitter, stayer] =
            ["quitter", "stayer"].map(|it| sit(world, "n0", it, SEATS).unwrap());
        world.settle();
        world.partition(&["n0"], &["n1", "n2"]);
        world.run_for(secs(20));
        let reported = || {
            seen(|it| std::mem::take(&mut it.events))
                .into_iter()
                .map(|it| it.1)
                .collect::<Vec<_>>()
        };
        assert_eq!(reported(), ["quitter", "stayer"]);
        world.on("n0", async |_| drop(quitter));
        world.heal();
        for _ in 0..500 {
            world.step();
            assert!(seen(|it| !it.lists["n1"].contains("quitter")));
        }
        assert_eq!(reported(), ["quitter"]);
        world.crash("n0");
        drop(stayer);
        world.run_for(FAILOVER);
        assert_eq!(reported(), ["stayer"]);
    });
}

#[test]
fn a_handler_that_answers_nothing_is_replaced() {
    cluster(2, false)
        .tick(Duration::from_millis(50))
        .run(|world| {
            world.start_all();
            let guard = sit(world, "n0", "ann", SEATS).unwrap().unwrap();
            world.on("n0", async |_| guard.end().await).unwrap();
            world.run_for(secs(45));
            let handlers = seen(|it| {
                it.unanswered
                    .iter()
                    .map(|it| it.0.clone())
                    .collect::<BTreeSet<_>>()
            });
            assert_eq!(handlers.len(), 2);
        });
}

#[test]
fn a_wrong_clock_ends_no_lingering_session_early() {
    cluster(2, true).run(|world| {
        world.start_all();
        world.set_clock("n1", 600_000);
        world.set_clock("n2", -600_000);
        world.run_for(secs(10));
        for (node, player) in [("n0", "ann"), ("n2", "bob")] {
            let guard = sit(world, node, player, SEATS).unwrap();
            world.on(node, async |_| drop(guard));
        }
        world.run_for(LINGER.saturating_sub(secs(1)));
        assert_eq!(seen(|it| it.gone.clone()), []);
    });
}

/// Prints how long the events of a crashed server's crowd take, in virtual time.
#[test]
#[ignore = "it tracks 20,000 players"]
fn twenty_thousand_players_of_a_crashed_server_are_reported_in_time() {
    const PLAYERS: usize = 20_000;
    for (is_handler, aim) in [(false, secs(10)), (true, secs(20))] {
        let latency = Duration::from_millis(2);
        let simulation = NODES
            .into_iter()
            .fold(cluster(2, true), |it, node| it.bandwidth(node, 12_500_000));
        simulation.tick(latency).latency(latency..latency).run(|world| {
            world.start_all();
            let handler = handler(world);
            let server = NODES.into_iter().find(|it| (*it == handler) == is_handler).unwrap();
            let crowd = spawn(world, server, async |node| {
                let table = table(&node);
                futures::future::try_join_all((0..PLAYERS).map(|it| table.track(format!("p{it}"), &()))).await
            });
            let _crowd = wait_for_task(world, crowd).unwrap();
            world.settle();
            world.crash(server);
            world.until("the crash is detected", CLEANUP, |_| seen(|it| !it.gone.is_empty()));
            let took = world.until("all are reported", aim + AFTER, |_| seen(|it| it.events.len()) == PLAYERS);
            println!("reported {took:?} after the detection, with a delay of {AFTER:?}; it was the handler: {is_handler}");
            world.run_for(secs(2));
            assert_eq!(seen(|it| it.events.len()), PLAYERS);
        });
    }
}

#[test]
fn a_warning_shows_marks_without_a_handler_and_a_number_that_json_loses() {
    let simulation = Simulation::new(0)
        .nodes(1)
        .tick(Duration::from_millis(100))
        .node(async |server| {
            let online = server.node().roster::<f64>("online").report_offline();
            drop(online.track("ann", &f64::NAN).await?);
            Ok(())
        });
    let exploration = simulation
        .explore()
        .faults([])
        .at_end("the log", |_| panic!());
    let report = exploration
        .try_replay(&exploration.plan(0).to_json())
        .unwrap_err()
        .to_string();
    for warning in [
        "no server handles the offline events",
        "NaN or infinite is written as null",
    ] {
        assert_eq!(report.matches(warning).count(), 1, "{report}");
    }
}
