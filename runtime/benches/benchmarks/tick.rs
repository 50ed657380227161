//! How long the 200 calls of one tick take in a 60 Hz loop, while the node is busy.
//!
//! `cargo bench -p headcount --all-features -- tick`. The node has a million entries and a data
//! file, and its peers are other processes. As a control, each tick makes the same calls on a
//! `LocalPresence` that no other thread uses, which shows the delays that the machine itself
//! causes.

use std::collections::BTreeMap;
use std::error::Error;
use std::hint::black_box;
use std::io::{BufRead as _, BufReader, Write as _};
use std::process::{Child, ChildStdout, Stdio};
use std::time::{Duration, Instant};

use headcount::pubsub::Subscription;
use headcount::{ImmediatePresence, LocalPresence, Node, NodeBuilder, block_on};

use crate::harness::measure::subprocess;

type Result<T = ()> = std::result::Result<T, Box<dyn Error + Send + Sync>>;

const TICK: Duration = Duration::from_nanos(1_000_000_000 / 60);
const ENTRIES: usize = 1_000_000;
const ROOMS: usize = 1_000;
/// The ephemeral entries of the peer that is killed.
const PEER_PLAYERS: usize = 100_000;
/// Each causes five calls in a tick.
const PLAYERS: usize = 40;
const ROUNDS: usize = 5;
const GRACE: Duration = Duration::from_secs(1);
const TIMEOUT: Duration = Duration::from_mins(2);

pub(crate) fn run() -> Result {
    if let Ok(seed) = std::env::var("TICK_SEED") {
        return run_peer(seed);
    }
    let directory = tempfile::tempdir()?;
    let node = block_on(builder().data_dir(directory.path()).start())?;
    block_on(node.ready())?;
    write_rooms(&node.immediate())?;
    block_on(node.save(1, TIMEOUT))?;
    let folder = directory.path().read_dir()?.next().ok_or("no data")??;
    let is_rewriting = || folder.path().join("data.next").try_exists();

    let mut writer = Peer::start(&node)?;
    let mut ticks = Ticks {
        games: [
            Game::new(node.immediate())?,
            Game::new(LocalPresence::new().immediate())?,
        ],
        times: BTreeMap::new(),
    };
    for _ in 0..ROUNDS {
        let mut peer = ticks.during("a peer joins and loads the data", || Peer::start(&node))?;
        peer.execute("track")?;
        let entries = node.stats().presence.rows;
        ticks.during("nothing", || {
            std::thread::sleep(60 * TICK);
            Ok(())
        })?;
        ticks.during("a peer with 100,000 players is killed", || {
            drop(peer);
            until(|| Ok(node.stats().presence.rows + PEER_PLAYERS <= entries + PLAYERS))
        })?;
        ticks.during("a peer writes at its maximum rate", || {
            writer.execute("write")
        })?;
        until(|| Ok(!is_rewriting()?))?;
        while !is_rewriting()? {
            node.immediate().set("padding", vec![0_u8; 1 << 20])?;
            block_on(node.save(1, TIMEOUT))?;
        }
        ticks.during("the data file is rewritten", || {
            until(|| Ok(!is_rewriting()?))
        })?;
    }
    ticks.print();
    Ok(())
}

fn builder() -> NodeBuilder {
    let name = format!("node-{}", std::process::id());
    Node::builder(name).listen("127.0.0.1:0").grace(GRACE)
}

fn write_rooms(presence: &ImmediatePresence) -> Result {
    for n in 0..ENTRIES {
        presence.hset(format!("room:{}", n % ROOMS), format!("player-{n}"), "idle")?;
    }
    Ok(())
}

fn until(condition: impl Fn() -> Result<bool>) -> Result {
    let started = Instant::now();
    while !condition()? {
        assert!(started.elapsed() < TIMEOUT, "the event did not end");
        std::thread::sleep(3 * TICK);
    }
    Ok(())
}

/// The loop, on the node and on the control, with its times by event.
struct Ticks {
    games: [Game; 2],
    times: BTreeMap<&'static str, [Vec<Duration>; 2]>,
}

impl Ticks {
    fn during<T: Send>(
        &mut self,
        name: &'static str,
        event: impl FnOnce() -> Result<T> + Send,
    ) -> Result<T> {
        let times = self.times.entry(name).or_default();
        std::thread::scope(|scope| {
            let event = scope.spawn(event);
            let mut due = Instant::now();
            while !event.is_finished() {
                // Half a tick apart, so that both begin on a thread that has just woken.
                for (game, times) in self.games.iter_mut().zip(&mut *times) {
                    due += TICK / 2;
                    std::thread::sleep(due.saturating_duration_since(Instant::now()));
                    let started = Instant::now();
                    game.tick()?;
                    times.push(started.elapsed());
                }
            }
            event.join().expect("the event does not panic")
        })
    }

    fn print(self) {
        println!("{:46}{:>24}{:>24}", "ms for 200 calls", "node", "control");
        println!(
            "{:40} ticks{}",
            "during",
            "  median     p99 longest".repeat(2)
        );
        for (name, both) in self.times {
            print!("{name:40}{:6}", both[0].len());
            for mut times in both {
                times.sort();
                for percentile in [50, 99, 100] {
                    let time = times[(times.len() * percentile).div_ceil(100) - 1];
                    print!("{:8.2}", time.as_secs_f64() * 1e3);
                }
            }
            println!();
        }
    }
}

struct Game {
    presence: ImmediatePresence,
    chat: Subscription,
    players: Vec<String>,
    ticks: u64,
}

impl Game {
    fn new(presence: ImmediatePresence) -> Result<Self> {
        Ok(Self {
            chat: presence.subscribe("chat")?,
            presence,
            players: (0..PLAYERS).map(|n| format!("local-{n}")).collect(),
            ticks: 0,
        })
    }

    fn tick(&mut self) -> Result {
        self.ticks += 1;
        for player in &self.players {
            self.presence.hset("positions", player, self.ticks)?;
            self.presence.hincrby("scores", player, 1)?;
            black_box(self.presence.hget("positions", player)?);
            black_box(self.presence.sismember("online", player)?);
            self.presence.publish("chat", player)?;
        }
        while self.chat.try_recv().is_ok() {}
        Ok(())
    }
}

/// A node in another process, which is killed when this is dropped.
struct Peer(Child, BufReader<ChildStdout>);

impl Peer {
    fn start(seed: &Node) -> Result<Self> {
        let mut child = subprocess("tick")
            .env("TICK_SEED", seed.me().addr.to_string())
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()?;
        let output = BufReader::new(child.stdout.take().ok_or("no output")?);
        let mut peer = Self(child, output);
        peer.execute("ready")?;
        Ok(peer)
    }

    fn execute(&mut self, command: &str) -> Result {
        writeln!(self.0.stdin.as_ref().ok_or("no input")?, "{command}")?;
        assert!(self.1.read_line(&mut String::new())? > 0, "the peer failed");
        Ok(())
    }
}

impl Drop for Peer {
    fn drop(&mut self) {
        let _ = self.0.kill().and_then(|()| self.0.wait());
    }
}

fn run_peer(seed: String) -> Result {
    let node = block_on(builder().seeds([seed]).start())?;
    block_on(node.ready())?;
    let presence = node.immediate();
    let owned = presence.owned();
    let _chat = presence.subscribe("chat")?;
    for command in std::io::stdin().lines() {
        match command?.as_str() {
            "write" => write_rooms(&presence)?,
            "track" => (0..PEER_PLAYERS).try_for_each(|n| owned.sadd("online", n).map(drop))?,
            _ => {}
        }
        until(|| Ok(node.stats().presence.unconfirmed_ops == 0))?;
        println!();
    }
    Ok(())
}
