//! Presence queries, rosters and followers under random faults, and the address for actix applications.

use std::collections::{BTreeMap, BTreeSet};

use actix::prelude::*;
use headcount::roster::{Follower, Guard, List, Update, Updates};
use headcount::service::{PresenceService, Subscribe, Track, WatchPresenceCounts, WatchPresences};
use headcount::tracking::{CountUpdate, CountUpdates, PresenceCount, PresenceDiffs};
use headcount::{Bytes, Command, Diff, Event, ImmediatePresence, Presence as _, Reply, Tracked};
use headcount_simulations::{Simulation, World, seeds};
use rand::rngs::SmallRng;
use rand::seq::IndexedRandom as _;
use rand::{RngExt as _, SeedableRng as _};
use tokio::sync::mpsc;

use crate::inspect::secs;

const NODES: [&str; 3] = ["n0", "n1", "n2"];
const ROOMS: [&str; 3] = ["room:1", "room:2", "shop"];
const PLAYERS: [&str; 5] = ["ann", "bob", "cleo", "dan", "eve"];

/// A server's players, and what its streams have reported.
struct Server {
    presence: ImmediatePresence,
    seats: Vec<Tracked>,
    counts: (CountUpdates, BTreeMap<Bytes, PresenceCount>),
    first_room: (PresenceDiffs, usize),
    /// Of the first two rooms.
    rosters: [RosterStreams; 2],
    /// The sessions in the second room that have a reconnect window.
    guards: BTreeMap<&'static str, Guard<u8>>,
    player_to_toggle: Option<&'static str>,
}

const WINDOW_SECONDS: u64 = 3;

/// The streams of a roster and of its count, each with what a browser would show.
struct RosterStreams {
    all: (Updates<u8>, List<u8>),
    friends: (Follower<u8>, List<u8>),
    followed: BTreeSet<&'static str>,
    count: (CountUpdates, usize),
}

impl RosterStreams {
    fn new(world: &mut World, node: &str, room: &str) -> Self {
        let roster = world.node(node).roster(room);
        let count = world.node(node).immediate().watch_presence_counts(room);
        let (all, friends) = world.on(node, async move |_| {
            (roster.watch().await, roster.follow(&PLAYERS[..2]).await)
        });
        Self {
            all: (all.unwrap(), List::new()),
            friends: (friends.unwrap(), List::new()),
            followed: PLAYERS[..2].iter().copied().collect(),
            count: (count.unwrap(), 0),
        }
    }

    fn toggle_friend(&mut self, player: &'static str) {
        if self.followed.remove(player) {
            self.friends.0.remove(player);
        } else {
            self.followed.insert(player);
            self.friends.0.add(player).unwrap();
        }
    }

    /// Each stream must show exactly the players in `list`.
    fn compare(&mut self, list: &List<u8>) {
        while let Ok(update) = self.all.0.try_recv() {
            apply(&mut self.all.1, update);
        }
        while let Ok(update) = self.friends.0.try_recv() {
            apply(&mut self.friends.1, update);
        }
        while let Ok(update) = self.count.0.try_recv() {
            self.count.1 = update.counts.first().map_or(0, |it| it.players);
        }
        assert_eq!(self.count.1, list.len());
        assert_eq!(self.all.1, *list);
        let mut friends = list.clone();
        friends.retain(|key, _| self.followed.contains(&**key));
        assert_eq!(self.friends.1, friends);
    }
}

fn apply(list: &mut List<u8>, update: Update<u8>) {
    let arrived = update.players.keys().filter(|it| !list.contains_key(*it));
    assert!(arrived.eq(&update.arrived), "{update:?} after {list:?}");
    list.extend(update.players);
    assert!(update.gone.iter().all(|key| list.remove(key).is_some()));
    assert_eq!(update.count, list.len());
}

impl Server {
    fn new(world: &mut World, node: &str) -> Self {
        let presence = world.node(node).immediate();
        Self {
            rosters: [ROOMS[0], ROOMS[1]].map(|it| RosterStreams::new(world, node, it)),
            guards: BTreeMap::new(),
            player_to_toggle: None,
            seats: Vec::new(),
            counts: (
                presence.watch_presence_counts("room:").unwrap(),
                BTreeMap::new(),
            ),
            first_room: (presence.watch_presences(ROOMS[0]).unwrap(), 0),
            presence,
        }
    }

    /// Runs on the server's node, where a window passes in virtual time.
    fn compare_rosters(mut self, world: &mut World, node: &str) -> Self {
        let rosters = [ROOMS[0], ROOMS[1]].map(|it| world.node(node).roster(it));
        let with_window = rosters[1].clone().reconnect_window(secs(WINDOW_SECONDS));
        world.on(node, async move |_| {
            if let Some(player) = self.player_to_toggle.take() {
                (self.rosters.iter_mut()).for_each(|it| it.toggle_friend(player));
                if self.guards.remove(player).is_none() {
                    let guard = with_window.track(player, &0).await.unwrap();
                    self.guards.insert(player, guard);
                }
            }
            for (streams, roster) in self.rosters.iter_mut().zip(rosters) {
                streams.compare(&roster.list().await.unwrap());
            }
            self
        })
    }

    /// Compares every query and stream with the full lists. Returns the number of sessions.
    fn compare(&mut self) -> usize {
        let presence = &self.presence;
        let lists = ROOMS.map(|room| (room, presence.presences(room).unwrap()));
        let mut occupied = Vec::new();
        for (room, list) in &lists {
            let count = presence.presence_count(*room).unwrap();
            assert_eq!(
                (count.players, count.sessions),
                (list.len(), list.values().flatten().count())
            );
            occupied.extend((count.sessions > 0).then_some(count));
            let first = presence.presence_page(*room, None, 3).unwrap();
            let rest = (first.next).map(|it| presence.presence_page(*room, Some(&it), 3).unwrap());
            assert!(
                first
                    .presences
                    .iter()
                    .chain(rest.iter().flat_map(|it| &it.presences))
                    .eq(list)
            );
        }
        for player in PLAYERS {
            let sessions = lists
                .iter()
                .filter_map(|(room, list)| Some((*room, list.get(player.as_bytes())?)));
            assert!(
                presence
                    .topics_of(player)
                    .unwrap()
                    .iter()
                    .eq(sessions.clone().map(|it| it.0))
            );
            sessions.for_each(|(room, all)| {
                assert_eq!(&presence.presences_of(room, player).unwrap(), all);
            });
        }
        assert_eq!(presence.presence_counts("").unwrap(), occupied);
        let (updates, seen) = &mut self.counts;
        while let Ok(update) = updates.try_recv() {
            seen.extend(update.counts.into_iter().map(|it| (it.topic.clone(), it)));
        }
        seen.retain(|_, count| count.sessions > 0);
        assert!(
            seen.values()
                .eq(occupied.iter().filter(|it| it.topic != "shop"))
        );
        let (diffs, players) = &mut self.first_room;
        while let Ok(diff) = diffs.try_recv() {
            *players = *players + diff.arrived.len() - diff.gone.len();
        }
        assert_eq!(*players, lists[0].1.len());
        occupied.iter().map(|it| it.sessions).sum()
    }
}

type Servers = BTreeMap<&'static str, Server>;

fn compare_rosters(world: &mut World, servers: Servers) -> Servers {
    let compare = |(node, server): (_, Server)| (node, server.compare_rosters(world, node));
    servers.into_iter().map(compare).collect()
}

#[test]
fn every_query_agrees_with_the_full_list_under_random_faults() {
    for seed in seeds(0..3) {
        let simulation = Simulation::of(NODES).seed(seed);
        simulation
            .configure(|config| config.grace = secs(10))
            .run(|world| {
                let mut random = SmallRng::seed_from_u64(seed);
                world.start_all();
                let mut servers: BTreeMap<_, _> =
                    NODES.map(|it| (it, Server::new(world, it))).into();
                for _ in 0..25 {
                    for server in servers.values_mut() {
                        server.seats.retain(|_| random.random_bool(0.8));
                        if let Some(seat) = server.seats.choose(&mut random) {
                            seat.set_meta(random.random_range(0..3)).unwrap();
                        }
                        server.player_to_toggle = PLAYERS.choose(&mut random).copied();
                        let (room, player) =
                            (ROOMS.choose(&mut random), PLAYERS.choose(&mut random));
                        server.seats.push(
                            server
                                .presence
                                .track(*room.unwrap(), *player.unwrap(), "0")
                                .unwrap(),
                        );
                    }
                    let node = *NODES.choose(&mut random).unwrap();
                    let others: Vec<&str> = NODES.into_iter().filter(|it| *it != node).collect();
                    match random.random_range(0..6) {
                        _ if !servers.contains_key(node) => {
                            world.heal();
                            world.start(node);
                            servers.insert(node, Server::new(world, node));
                        }
                        0 if servers.len() > 1 => {
                            world.crash(node);
                            servers.remove(node);
                        }
                        1 => world.partition(&[node], &others),
                        2 => world.heal(),
                        _ => {}
                    }
                    for _ in 0..random.random_range(1..8) {
                        world.run_for(secs(1));
                        for server in servers.values_mut() {
                            server.compare();
                        }
                        servers = compare_rosters(world, servers);
                    }
                }
                world.heal();
                world.settle();
                let mut servers = compare_rosters(world, servers);
                // A session of a lost server has its window from the detection.
                world.run_for(secs(2 * WINDOW_SECONDS));
                let sessions = |it: &Server| it.seats.len() + it.guards.len();
                let seats: usize = servers.values().map(sessions).sum();
                assert!(servers.values_mut().all(|server| server.compare() == seats));
                compare_rosters(world, servers);
            });
    }
}

/// Passes on a description of each message, and stops at the message `stop`.
struct Recorder(mpsc::UnboundedSender<String>);

impl Actor for Recorder {
    type Context = Context<Self>;
}

impl Handler<Event> for Recorder {
    type Result = ();

    fn handle(&mut self, event: Event, context: &mut Context<Self>) {
        match event {
            Event::Message { payload, .. } if payload == "stop" => context.stop(),
            Event::Message { payload, .. } => self.0.send(format!("{payload:?}")).unwrap(),
            gap => panic!("{gap:?}"),
        }
    }
}

impl Handler<Diff> for Recorder {
    type Result = ();

    fn handle(&mut self, diff: Diff, _: &mut Context<Self>) {
        self.0
            .send(format!("{:?} {:?}", diff.arrived, diff.gone))
            .unwrap();
    }
}

impl Handler<CountUpdate> for Recorder {
    type Result = ();

    fn handle(&mut self, update: CountUpdate, _: &mut Context<Self>) {
        let players: usize = update.counts.iter().map(|it| it.players).sum();
        self.0.send(players.to_string()).unwrap();
    }
}

fn command(line: &str) -> Command {
    let words: Vec<Bytes> = line.split(' ').map(|it| it.to_owned().into()).collect();
    Command::parse(&words).unwrap()
}

#[test]
fn a_service_delivers_to_recipients_and_keeps_the_order_of_unawaited_messages() {
    Simulation::of(NODES).run(|world| {
        world.start_all();
        world.settle();
        world.on("n0", async |presence| {
            let service = PresenceService::new(presence.atomic()).start();
            let (sender, mut texts) = mpsc::unbounded_channel();
            let recorder = Recorder(sender).start();
            let mut expect = async |text: &str| assert_eq!(texts.recv().await.unwrap(), text);

            let popped = service.send(command("BLPOP jobs 0"));
            service.do_send(Subscribe::pattern("ch*", recorder.clone().recipient()));
            for key in 0..10 {
                service.do_send(command(&format!("INCR {key}")));
                service.do_send(command(&format!("SET {key} 7")));
            }
            service.do_send(command("PUBLISH chat hello"));
            expect(r#"b"hello""#).await;
            for key in 0..10 {
                assert_eq!(presence.get(key).await.unwrap().unwrap(), "7");
            }
            service.do_send(command("RPUSH jobs one"));
            assert_ne!(popped.await.unwrap(), Ok(Reply::Nil));

            let seat = service
                .send(Track::new("room", "ann", ""))
                .await
                .unwrap()
                .unwrap();
            let counts = WatchPresenceCounts::new("ro", recorder.clone().recipient());
            let counts = service.send(counts).await.unwrap().unwrap();
            expect("1").await;
            counts.cancel();
            service.do_send(WatchPresences::new("room", recorder.recipient()));
            expect(r#"[b"ann"] []"#).await;
            drop(seat);
            expect(r#"[] [b"ann"]"#).await;

            service.do_send(command("PUBLISH chat stop"));
            tokio::time::sleep(secs(11)).await;
            assert_eq!(presence.publish("chat", "").await, Ok(0));
        });
        assert_eq!(world.node("n0").stats().presence.watches, 0);
    });
}

#[test]
fn a_flood_of_messages_lets_the_other_tasks_of_its_thread_run() {
    const MESSAGES: usize = 5_000;
    Simulation::of(NODES).run(|world| {
        world.start_all();
        world.on("n0", async |presence| {
            let service = PresenceService::new(presence.clone()).start();
            (0..MESSAGES).for_each(|it| service.do_send(command(&format!("SADD flood {it}"))));
            // The node's own actor is such a task in a simulation.
            let mut executed = 0;
            while executed < MESSAGES {
                tokio::task::yield_now().await;
                let before =
                    std::mem::replace(&mut executed, presence.scard("flood").await.unwrap());
                assert!(executed - before <= 256, "{before} to {executed}");
            }
        });
        world.settle();
        assert_eq!(world.node("n1").immediate().scard("flood"), Ok(MESSAGES));
    });
}
