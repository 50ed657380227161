//! What a failed server costs its players, after a crash and after a silent failure, and what it
//! costs to confirm a save that survives it.
//!
//! `cargo bench -p headcount --all-features -- failover` runs each node as a process on loopback,
//! and this process is one of the survivors. `SIGSTOP` stands for a silent failure. It needs Unix.

use std::cell::Cell;
use std::io::{BufRead as _, BufReader, Write as _};
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use actix::{Actor, Context, Handler, Message, ResponseFuture};
use futures::StreamExt as _;
use futures::future::join_all;
use headcount::actors::{Actors, Calls, Here, Hosted, Hosting};
use headcount::membership::MemberState;
use headcount::{Node, Presence as _, Watching as _};
use serde::{Deserialize, Serialize};
use tokio::time::{sleep, timeout};

use crate::harness::measure::{median, subprocess};

const VICTIM: &str = "victim";
const ACTORS: usize = 1_000;
const ROUNDS: usize = 3;
const SAVES: usize = 1_000;
const POLL_INTERVAL: Duration = Duration::from_millis(5);
const ROUND_TIMEOUT: Duration = Duration::from_mins(2);

#[derive(Clone, Serialize, Deserialize)]
struct Case {
    nodes: usize,
    is_silent: bool,
    detection_ms: u64,
    /// Contains each node's `data_dir`.
    directory: Option<PathBuf>,
}

struct Match(Here<Self>);

#[derive(Message, Serialize, Deserialize)]
#[rtype(result = "()")]
struct Ping;

#[derive(Message, Serialize, Deserialize)]
#[rtype(result = "bool")]
struct Save;

impl Actor for Match {
    type Context = Context<Self>;
}

impl Handler<Ping> for Match {
    type Result = ();

    fn handle(&mut self, _: Ping, _: &mut Context<Self>) {}
}

impl Handler<Save> for Match {
    type Result = ResponseFuture<bool>;

    fn handle(&mut self, _: Save, _: &mut Context<Self>) -> Self::Result {
        let saved = self.0.save_and_wait();
        Box::pin(async { saved.await.is_ok() })
    }
}

impl Hosted for Match {
    type Saved = ();
    type Event = ();

    const REBALANCE: bool = false;

    fn calls(calls: &mut Calls<Self>) {
        calls.on::<Ping>("ping").on::<Save>("save");
    }

    fn begin(here: Here<Self>, _: Option<()>) -> Self {
        Self(here)
    }

    fn save(&self) {}
}

#[tokio::main(flavor = "current_thread")]
pub(crate) async fn run(args: &[String]) {
    if let [flag, name, case, seeds @ ..] = args
        && flag == "--serve"
    {
        return serve(name, seeds, &serde_json::from_str(case).expect("a case")).await;
    }
    println!("seconds from the failure, median of {ROUNDS} runs (the longest in parentheses)");
    println!(
        "nodes  failure  detection_time  entries gone  longest atomic  {ACTORS} actors answer"
    );
    for (nodes, is_silent, detection_ms) in [
        (2, false, 3_000),
        (3, false, 3_000),
        (3, true, 3_000),
        (3, true, 1_000),
        (3, true, 400),
        (30, false, 3_000),
        (30, true, 3_000),
    ] {
        let case = Case {
            nodes,
            is_silent,
            detection_ms,
            directory: None,
        };
        report(&case).await;
    }
    println!("\na call that awaits a save, among three nodes");
    println!("data_dir  median in us  saves a second, by {ACTORS} actors");
    for has_disks in [false, true] {
        report_saves(has_disks).await;
    }
}

async fn report(case: &Case) {
    let mut rounds = Vec::new();
    for _ in 0..ROUNDS {
        let round = timeout(ROUND_TIMEOUT, measure_failover(case)).await;
        rounds.push(round.expect("a failover within two minutes"));
    }
    let [entries, atomic, actors] = [0, 1, 2].map(|column| {
        let times: Vec<f64> = rounds.iter().map(|row| row[column].as_secs_f64()).collect();
        let longest = times.iter().copied().fold(0.0, f64::max);
        format!("{:.2} ({longest:.2})", median(times))
    });
    println!(
        "{:5}  {:7}  {:14}  {entries:12}  {atomic:14}  {actors}",
        case.nodes,
        if case.is_silent { "silent" } else { "kill -9" },
        format!("{} ms", case.detection_ms),
    );
}

async fn start(name: &str, seeds: &[String], case: &Case) -> Node {
    let mut builder = Node::builder(name)
        .listen("127.0.0.1:0")
        .seeds(seeds)
        .detection_time(Duration::from_millis(case.detection_ms));
    if let Some(directory) = &case.directory {
        builder = builder.data_dir(directory.join(name));
    }
    let node = builder.start().await.expect("a node");
    node.ready().await.expect("a ready node");
    node
}

fn matches(node: &Node) -> Actors<Match> {
    node.actors("match")
}

async fn host(node: &Node) -> Hosting {
    matches(node).host().await.expect("a host")
}

async fn create_matches(node: &Node) -> Vec<String> {
    let matches = matches(node);
    let ids: Vec<String> = (0..ACTORS).map(|id| id.to_string()).collect();
    for created in join_all(ids.iter().map(|id| matches.create(id.clone()))).await {
        created.expect("an actor");
    }
    ids
}

/// Runs a host that reports when the victim's player is gone. It ends with its standard input.
async fn serve(name: &str, seeds: &[String], case: &Case) {
    std::thread::spawn(|| {
        std::io::stdin().lines().for_each(drop);
        std::process::exit(0);
    });
    let node = start(name, seeds, case).await;
    let _hosting = host(&node).await;
    let presence = node.presence();
    let mut changes = presence.watch("online").await.expect("a watch");
    if name == VICTIM {
        presence
            .owned()
            .sadd("online", "ada")
            .await
            .expect("a write");
    }
    writeln!(std::io::stdout(), "{}", node.me().addr).expect("a parent");
    while presence.scard("online").await != Ok(0) {
        changes.next().await;
    }
    presence.incr("noticed").await.expect("a write");
    std::future::pending::<()>().await;
}

/// A node's process, which is killed on drop.
struct Server(Child);

impl Server {
    /// Also returns the node's address.
    fn start(name: &str, seeds: &[String], case: &Case) -> (Self, String) {
        let case = serde_json::to_string(case).expect("JSON");
        let mut command = subprocess("failover");
        command.args(["--serve", name, &case]).args(seeds);
        command.stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut server = Self(command.spawn().expect("a process"));
        let output = BufReader::new(server.0.stdout.take().expect("a pipe"));
        let address = output.lines().next().expect("a running node");
        (server, address.expect("an address"))
    }

    fn fail(&mut self, is_silent: bool) {
        if is_silent {
            let pid = self.0.id().to_string();
            let stop = ["-c", "kill -STOP $0", &pid];
            Command::new("sh").args(stop).status().expect("a shell");
        } else {
            self.0.kill().expect("a running process");
        }
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// Returns the time until the victim's entry is gone on all nodes, the longest atomic command, and
/// the time until all of the victim's actors have answered.
async fn measure_failover(case: &Case) -> [Duration; 3] {
    // The victim starts first, so that it leads. It is the only host at first, and gets all actors.
    let (mut victim, address) = Server::start(VICTIM, &[], case);
    let seeds = [address];
    let node = start("observer", &seeds, case).await;
    let matches = matches(&node);
    let ids = create_matches(&node).await;
    let _hosting = host(&node).await;
    let _others: Vec<Server> = (2..case.nodes)
        .map(|index| Server::start(&format!("n{index}"), &seeds, case).0)
        .collect();
    sleep(Duration::from_secs(3)).await;
    let members = node.members().current();
    assert!(members.iter().all(|(_, state)| *state == MemberState::Up));
    assert_eq!(node.stats().presence.actors, 0, "the victim has them all");
    let is_leader = node.leader().is_some_and(|it| it.whole() == VICTIM);
    assert!(is_leader, "the victim leads");

    let presence = node.presence();
    let is_over = Cell::new(false);
    let longest = Cell::new(Duration::ZERO);
    let counting = join_all((0..20).map(async |key| {
        while !is_over.get() {
            let began = Instant::now();
            let counted = presence.atomic().incr(format!("count {key}")).await;
            longest.set(longest.get().max(began.elapsed()));
            counted.expect("an atomic command");
            sleep(POLL_INTERVAL * 4).await;
        }
    }));
    let failing = async {
        sleep(Duration::from_secs(1)).await;
        victim.fail(case.is_silent);
        let failed_at = Instant::now();
        let entries = async {
            let others = (case.nodes > 2).then(|| (case.nodes - 2).to_string().into());
            while presence.scard("online").await != Ok(0)
                || presence.get("noticed").await != Ok(others.clone())
            {
                sleep(POLL_INTERVAL).await;
            }
            failed_at.elapsed()
        };
        let actors = async {
            join_all(ids.iter().map(
                async |id| {
                    while matches.get(id.clone()).ask(Ping).await.is_err() {}
                },
            ))
            .await;
            failed_at.elapsed()
        };
        let times = tokio::join!(entries, actors);
        is_over.set(true);
        times
    };
    let (_, (entries, actors)) = tokio::join!(counting, failing);
    node.kill();
    [entries, longest.get(), actors]
}

/// Measures awaited saves on two hosts, of which one leads, through a third node.
async fn report_saves(has_disks: bool) {
    let directory = tempfile::tempdir().expect("a directory");
    let case = Case {
        nodes: 3,
        is_silent: false,
        detection_ms: 3_000,
        directory: has_disks.then(|| directory.path().to_owned()),
    };
    let (_first, address) = Server::start(VICTIM, &[], &case);
    let seeds = [address];
    let _second = Server::start("second", &seeds, &case);
    let node = start("observer", &seeds, &case).await;
    sleep(Duration::from_secs(3)).await;
    let (matches, ids) = (matches(&node), create_matches(&node).await);
    let save = async |id: &String| {
        let began = Instant::now();
        assert_eq!(matches.get(id.clone()).ask(Save).await, Ok(true));
        began.elapsed().as_secs_f64() * 1e6
    };
    let mut times = Vec::new();
    for id in ids.iter().cycle().take(SAVES) {
        times.push(save(id).await);
    }
    let began = Instant::now();
    for _ in 0..ROUNDS {
        join_all(ids.iter().map(save)).await;
    }
    let rate = (ROUNDS * ACTORS) as f64 / began.elapsed().as_secs_f64();
    println!("{has_disks:8}  {:<12.0}  {rate:.0}", median(times));
    node.kill();
}
