//! A game server on `AnyNode` with ten common bugs, run as a whole program under `main`.
//!
//! The first five are races between the tasks of one server, and the others involve several servers.

use std::collections::{BTreeMap, BTreeSet};
use std::error::Error;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, AtomicUsize, Ordering::SeqCst};
use std::time::Duration;

use headcount::channel::Received;
use headcount::{AnyNode, Bytes, Presence as _, Tracking as _};
use headcount_simulations::net::{TcpListener, TcpStream};
use headcount_simulations::plan::Disruption;
use headcount_simulations::signal::unix::{SignalKind, signal};
use headcount_simulations::{
    Client, Exploration, ServerResult, Simulation, World, reached, with_state,
};
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::sync::{Mutex, RwLock, oneshot};
use tokio::time::{sleep, timeout};

use crate::inspect::secs;

const SEATS: usize = 2;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Bug {
    CountsThenSeats,
    ReadsThenWritesGold,
    ForwardsARoomTwice,
    CancelsBetweenTwoWrites,
    SpawnsOrderedWrites,
    LoadsBeforeSubscribing,
    IgnoresGaps,
    RetriesAnUnknownOutcome,
    ListsPlayersInASharedSet,
    NumbersMatchesWithACounter,
}

/// What the checks need to know across processes.
#[derive(Default)]
struct Facts {
    last_id: u64,
    /// Each server's copy of the ban list.
    bans: BTreeMap<String, BTreeSet<Bytes>>,
    matches: BTreeSet<String>,
}

struct Game {
    bug: Option<Bug>,
    node: AnyNode,
    /// The prefix of the keys that only this process writes.
    process: String,
    seating: Mutex<()>,
    seated: AtomicUsize,
    earned: AtomicI64,
    forwarded: Mutex<BTreeSet<String>>,
    /// A shutdown waits for the bans that are being announced.
    banning: RwLock<()>,
}

type Outcome = Result<(), headcount::Error>;

fn unique(kind: &str) -> String {
    with_state(|facts: &mut Facts| {
        facts.last_id += 1;
        format!("{kind}{}", facts.last_id)
    })
}

async fn program(bug: Option<Bug>) -> Result<(), Box<dyn Error>> {
    let mut terminate = signal(SignalKind::terminate())?;
    let node = AnyNode::from_env().await?;
    let game = Arc::new(Game {
        bug,
        node: node.clone(),
        process: unique("process"),
        seating: Mutex::default(),
        seated: AtomicUsize::default(),
        earned: AtomicI64::default(),
        forwarded: Mutex::default(),
        banning: RwLock::default(),
    });
    tokio::select! {
        outcome = Arc::clone(&game).serve() => outcome?,
        _ = terminate.recv() => {}
    }
    let _no_bans = game.banning.write().await;
    Ok(node.leave().await?)
}

impl Game {
    fn has(&self, bug: Bug) -> bool {
        self.bug == Some(bug)
    }

    async fn serve(self: Arc<Self>) -> ServerResult {
        self.node.ready().await?;
        tokio::spawn(Arc::clone(&self).mirror_bans());
        let listener = TcpListener::bind("0.0.0.0:4000").await?;
        loop {
            let (stream, _) = listener.accept().await?;
            tokio::spawn(Arc::clone(&self).connection(stream));
        }
    }

    async fn connection(self: Arc<Self>, stream: TcpStream) -> Outcome {
        let (presence, player) = (self.node.presence(), unique("player"));
        let _session = if self.has(Bug::ListsPlayersInASharedSet) {
            presence.sadd("online", &player).await?;
            None
        } else {
            Some(self.node.roster("lobby").track(&player, &()).await?)
        };
        let (mut cancellations, mut status) = (Vec::new(), None);
        let mut lines = BufReader::new(stream).lines();
        while let Ok(Ok(Some(line))) = timeout(secs(2), lines.next_line()).await {
            reached("a request");
            let game = Arc::clone(&self);
            match line.split_once(' ').unwrap_or((&line, "")) {
                ("status", text) => {
                    let write = game.set_status(player.clone(), text.to_owned());
                    if self.has(Bug::SpawnsOrderedWrites) {
                        tokio::spawn(write);
                    } else {
                        write.await?;
                    }
                    status = Some(Bytes::from(text.to_owned()));
                }
                ("look", _) => {
                    sleep(Duration::from_millis(100)).await;
                    let stored = presence.hget("statuses", &player).await?;
                    assert_eq!(stored, status, "an older status has won");
                }
                ("equip", _) => {
                    let (connected, disconnected) = oneshot::channel();
                    cancellations.push(connected);
                    tokio::spawn(game.equip(disconnected));
                }
                ("sit", _) => drop(tokio::spawn(game.sit())),
                ("earn", _) => drop(tokio::spawn(game.earn())),
                ("join", room) => drop(tokio::spawn(game.forward(room.to_owned()))),
                ("ban", _) => drop(tokio::spawn(game.ban())),
                ("score", _) => drop(tokio::spawn(game.score())),
                ("match", _) => drop(tokio::spawn(game.create_match())),
                _ => {} // the end of a line was lost with its connection
            }
        }
        drop(cancellations);
        presence.srem("online", &player).await.map(drop)
    }

    async fn sit(self: Arc<Self>) -> Outcome {
        let table = self.node.roster(format!("{}:table", self.process));
        let turn = (!self.has(Bug::CountsThenSeats)).then(|| self.seating.lock());
        let turn = futures::future::OptionFuture::from(turn).await;
        if table.count().await? >= SEATS {
            return Ok(());
        }
        let _seat = table.track(unique("guest"), &()).await?;
        drop(turn);
        assert!(
            self.seated.fetch_add(1, SeqCst) < SEATS,
            "the table is overfull"
        );
        sleep(Duration::from_millis(200)).await;
        self.seated.fetch_sub(1, SeqCst);
        Ok(())
    }

    async fn earn(self: Arc<Self>) -> Outcome {
        let (presence, key) = (self.node.presence(), format!("{}:gold", self.process));
        let gold = async || {
            let stored = presence.get(&key).await?.unwrap_or("0".into());
            Ok::<i64, headcount::Error>(str::from_utf8(&stored).unwrap().parse().unwrap())
        };
        if self.has(Bug::ReadsThenWritesGold) {
            presence.set(&key, gold().await? + 1).await?;
        } else {
            presence.incr(&key).await?;
        }
        let earned = self.earned.fetch_add(1, SeqCst) + 1;
        assert!(gold().await? >= earned, "gold is lost");
        Ok(())
    }

    /// The first player in a room starts its forwarding.
    async fn forward(self: Arc<Self>, room: String) -> Outcome {
        let rooms = self.forwarded.lock().await;
        if rooms.contains(&room) {
            return Ok(());
        }
        let rooms = (!self.has(Bug::ForwardsARoomTwice)).then_some(rooms);
        let _messages = self.node.channel::<()>(&room).subscribe().await?;
        let mut rooms = match rooms {
            Some(rooms) => rooms,
            None => self.forwarded.lock().await,
        };
        assert!(rooms.insert(room), "a room is forwarded twice");
        Ok(())
    }

    async fn equip(self: Arc<Self>, disconnected: oneshot::Receiver<()>) -> Outcome {
        let (presence, item) = (self.node.presence(), unique("sword"));
        presence.sadd("bag", &item).await?;
        let moving = async {
            presence.srem("bag", &item).await?;
            presence.sadd("worn", &item).await.map(drop)
        };
        tokio::select! {
            biased;
            moved = moving => moved?,
            _ = disconnected, if self.has(Bug::CancelsBetweenTwoWrites) => {}
        }
        let places = [
            presence.sismember("bag", &item).await?,
            presence.sismember("worn", &item).await?,
        ];
        assert!(places.contains(&true), "an item has vanished");
        Ok(())
    }

    async fn set_status(self: Arc<Self>, player: String, text: String) -> Outcome {
        self.node
            .presence()
            .hset("statuses", player, text)
            .await
            .map(drop)
    }

    async fn ban(self: Arc<Self>) -> Outcome {
        let (_banning, cheater) = (self.banning.read().await, unique("cheater"));
        self.node.presence().sadd("bans", &cheater).await?;
        self.node.channel("bans").publish(&cheater).await
    }

    async fn mirror_bans(self: Arc<Self>) -> Outcome {
        let change = |change: &dyn Fn(&mut BTreeSet<Bytes>)| {
            with_state(|facts: &mut Facts| change(facts.bans.entry(self.node.name()).or_default()));
        };
        let load = async || {
            let stored = self.node.presence().smembers("bans").await?;
            change(&|bans| *bans = stored.iter().cloned().collect());
            Outcome::Ok(())
        };
        let is_early = self.has(Bug::LoadsBeforeSubscribing);
        if is_early {
            load().await?;
        }
        let mut messages = self.node.channel::<String>("bans").subscribe().await?;
        if !is_early {
            load().await?;
        }
        while let Some(received) = messages.recv().await {
            match received {
                Received::Message(name) => change(&|bans| _ = bans.insert(name.clone().into())),
                _ if self.has(Bug::IgnoresGaps) => {}
                _ => load().await?,
            }
        }
        Ok(())
    }

    async fn score(self: Arc<Self>) -> Outcome {
        let (presence, goal) = (self.node.presence().atomic(), unique("goal"));
        let count = loop {
            match presence.hincrby(&goal, "count", 1).await {
                Err(headcount::Error::OutcomeUnknown) if self.has(Bug::RetriesAnUnknownOutcome) => {
                }
                outcome => break outcome?,
            }
        };
        assert_eq!(count, 1, "a goal has counted twice");
        Ok(())
    }

    async fn create_match(self: Arc<Self>) -> Outcome {
        let id = if self.has(Bug::NumbersMatchesWithACounter) {
            self.node.presence().incr("matches").await?.to_string()
        } else {
            let key = format!("{}:matches", self.process);
            format!("{key}:{}", self.node.presence().incr(&key).await?)
        };
        let is_new = with_state(|facts: &mut Facts| facts.matches.insert(id));
        assert!(is_new, "two matches have one number");
        Ok(())
    }
}

async fn player(client: Client) -> ServerResult {
    while client.is_running() {
        let visit = async {
            let mut stream = TcpStream::connect(client.any_server(4000)).await?;
            let room = unique("room");
            let join = format!("join {room}\njoin {room}\n");
            let requests = [
                "sit\nsit\nsit\nban\n",
                "earn\nearn\nscore\n",
                "status away\nstatus back\nlook\nban\n",
                &join,
                "match\nban\n",
            ];
            for request in requests {
                stream.write_all(request.as_bytes()).await?;
                sleep(Duration::from_millis(200)).await;
            }
            stream.write_all(b"equip\n").await
        };
        drop(timeout(secs(3), visit).await);
        sleep(Duration::from_millis(100)).await;
    }
    Ok(())
}

fn check_bans(world: &mut World) {
    for name in world.running() {
        let stored = world
            .read(name, async |it| it.smembers("bans").await)
            .unwrap();
        let mirrored = with_state(|facts: &mut Facts| facts.bans[name].clone());
        let missed: Vec<_> = stored.iter().filter(|it| !mirrored.contains(*it)).collect();
        assert!(missed.is_empty(), "{name} has missed a ban: {missed:?}");
    }
}

fn check_nobody_is_online(world: &mut World) {
    let online = world.read(world.running()[0], async |it| {
        it.scard("online").await.unwrap() + it.presence_count("lobby").await.unwrap().players
    });
    assert_eq!(online, 0, "players who have left are online");
}

fn exploration(bug: Option<Bug>) -> Exploration {
    let simulation = Simulation::new(0).tick(Duration::from_millis(20));
    (simulation
        .main(move || program(bug))
        .clients(3, player)
        .explore())
    .at_end("every server knows every ban", check_bans)
    .at_end("nobody is online", check_nobody_is_online)
    .sometimes("a request")
}

/// It replays each seed's plan, because shrinking ten failures would take minutes.
#[track_caller]
fn assert_found(bug: Bug, expected: &str) {
    let buggy = exploration(Some(bug));
    let failure = |seed| Some((seed, buggy.try_replay(&buggy.plan(seed).to_json()).err()?));
    let (seed, failure) = (0..24).find_map(failure).expect("a seed fails");
    println!("{bug:?} is found by seed {seed}");
    assert!(failure.to_string().contains(expected), "{failure}");
}

macro_rules! found {
    ($($test:ident: $bug:ident => $expected:literal,)*) => {$(
        #[test]
        fn $test() {
            assert_found(Bug::$bug, $expected);
        }
    )*};
}

found! {
    a_count_before_a_seat_is_found: CountsThenSeats => "the table is overfull",
    a_lost_update_is_found: ReadsThenWritesGold => "gold is lost",
    a_second_subscription_is_found: ForwardsARoomTwice => "forwarded twice",
    a_cancellation_between_two_writes_is_found: CancelsBetweenTwoWrites => "has vanished",
    spawned_writes_that_need_an_order_are_found: SpawnsOrderedWrites => "an older status",
    a_load_before_the_subscription_is_found: LoadsBeforeSubscribing => "has missed a ban",
    an_ignored_gap_is_found: IgnoresGaps => "has missed a ban",
    an_unsafe_retry_is_found: RetriesAnUnknownOutcome => "has counted twice",
    players_in_a_shared_set_are_found: ListsPlayersInASharedSet => "who have left are online",
    a_counter_that_numbers_matches_is_found: NumbersMatchesWithACounter => "have one number",
}

#[test]
fn the_corrected_game_passes() {
    exploration(None).run(0..4);
}

#[test]
fn a_race_within_a_server_shrinks_to_one_window_and_its_report_shows_the_calls() {
    let buggy = exploration(Some(Bug::ReadsThenWritesGold)).duration(secs(10));
    let failure = buggy.try_run(0..24).unwrap_err();
    let (report, plan) = (failure.to_string(), failure.plan.unwrap());
    assert!(
        matches!(plan.steps[..], [(_, Disruption::SlowCalls { .. })]),
        "{report}"
    );
    assert!(
        report.contains("needs slow calls")
            && !report.contains("without(")
            && !report.contains(" → ")
    );
    let page = std::fs::read_to_string(report.rsplit_once("report: ").unwrap().1).unwrap();
    assert!(page.contains(":gold</button> → "), "{page}");
    let replayed = buggy.try_replay(&plan.to_json()).unwrap_err();
    assert!(replayed.to_string().contains("gold is lost"));
}
