//! Presence for many game servers, which are Redis clients of three nodes.
//!
//! `cargo bench -p headcount --all-features -- clients SERVERS` runs with a tenth of `SERVERS`
//! (10,000 by default), and then with all. Each game server is a connection that tracks 100 players
//! in a topic of its own, replaces one of them every six seconds, and sends `PING` every second.
//! When its connection breaks, it reconnects to another node at once and reclaims its players. The
//! nodes are processes on loopback. It needs Linux.

use std::cell::Cell;
use std::io;
use std::net::Ipv4Addr;
use std::process::Command;
use std::rc::Rc;
use std::time::{Duration, Instant};

use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::TcpStream;
use tokio::task::{LocalSet, spawn_local};
use tokio::time::{MissedTickBehavior, interval_at, sleep, timeout};
use tokio_util::task::AbortOnDropHandle;

use crate::harness::competitor::Competitor;
use crate::harness::process::{cpu_micros, peak_resident_mb, resident_mb};
use crate::ports::free_port;

const DEFAULT_SERVERS: usize = 10_000;
const PLAYERS_PER_SERVER: usize = 100;
/// Of every 100 seconds, those in which a server replaces a player. With 10,000 servers, that makes
/// 1,700 joins and 1,700 leaves a second.
const REPLACEMENTS_PER_100_SECONDS: usize = 17;
/// The node that is killed. It has a tenth of the servers.
const VICTIM: usize = 2;
/// How long each phase is observed: twice the default `client_grace`.
const PHASE: Duration = Duration::from_secs(10);
/// How many servers start at once. They must fit into a node's listen backlog.
const START_BATCH: usize = 500;
/// Atomic commands use this many keys.
const COUNTERS: usize = 30;
const SHORT_CONNECTIONS: usize = 200;
const POLL_INTERVAL: Duration = Duration::from_millis(2);
const RUN_TIMEOUT: Duration = Duration::from_mins(10);

pub(crate) fn run(args: &[String]) {
    let size = args.iter().find(|arg| !arg.starts_with("--"));
    let servers = size.map_or(Ok(DEFAULT_SERVERS), |size| size.parse());
    let Ok(servers @ 100..) = servers else {
        eprintln!("the argument is the number of game servers, at least 100");
        std::process::exit(2);
    };
    raise_file_limit(servers);
    for servers in [servers / 10, servers] {
        block_on(async { timeout(RUN_TIMEOUT, measure_cluster(servers)).await })
            .expect("a run within ten minutes");
    }
}

fn block_on<T>(future: impl Future<Output = T>) -> T {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build();
    LocalSet::new().block_on(&runtime.expect("a runtime"), future)
}

#[cfg(unix)]
fn raise_file_limit(connections: usize) {
    use rustix::process::{Resource, getrlimit, setrlimit};

    let needed = connections as u64 + 100;
    let mut limit = getrlimit(Resource::Nofile);
    limit.current = limit.current.map(|current| current.max(needed));
    if let Err(error) = setrlimit(Resource::Nofile, limit) {
        eprintln!(
            "cannot allow {needed} open files ({error}); raise `ulimit -Hn`, or pass fewer servers"
        );
        std::process::exit(2);
    }
}

#[cfg(not(unix))]
fn raise_file_limit(_: usize) {}

async fn measure_cluster(count: usize) {
    let players = count * PLAYERS_PER_SERVER;
    println!("{count} game servers, {players} players");
    let mut cluster = Cluster::start(count).await;
    let empty_mb = cluster.largest(resident_mb);
    let began = Instant::now();
    let mut servers = Vec::new();
    start_servers(&cluster, 0..count, &mut servers).await;
    report("all players tracked after", seconds(began.elapsed()));

    measure_rest(&cluster, &servers).await;
    let resident = cluster.largest(resident_mb);
    let per_player = (resident - empty_mb) * 1e6 / players as f64;
    report(
        "resident size of the largest node",
        format!("{resident:.0} MB; {per_player:.0} bytes a player, with connections and buffers"),
    );
    measure_killed_servers(&cluster, &mut servers).await;
    measure_killed_node(&mut cluster, &servers).await;

    // Without load, the nodes' CPU time is that of the one thing that is measured.
    for server in &servers {
        server.state.is_paused.set(true);
    }
    measure_short_connections(&cluster).await;
    measure_joining_node(&mut cluster).await;
    let peak = cluster.largest(peak_resident_mb);
    report("peak resident size of any node", format!("{peak:.0} MB"));
}

fn report(name: &str, value: impl std::fmt::Display) {
    println!("  {name:<46}{value}");
}

fn seconds(duration: Duration) -> String {
    format!("{:.2} s", duration.as_secs_f64())
}

async fn wait_until(condition: impl Fn() -> bool) {
    while !condition() {
        sleep(POLL_INTERVAL).await;
    }
}

async fn measure_rest(cluster: &Cluster, servers: &[GameServer]) {
    let joins = || -> usize {
        let first_players = servers.iter().map(|server| server.state.first_player.get());
        first_players.sum()
    };
    let joins_before = joins();
    let cpu_before = cluster.cpu_micros();
    let began = Instant::now();
    let latencies = time_atomic_commands(cluster.resp_ports[0]).await;
    let elapsed = began.elapsed().as_secs_f64();
    let rate = (joins() - joins_before) as f64 / elapsed;
    let cores = (cluster.cpu_micros() - cpu_before) / 1e6 / elapsed;
    report("joins a second, and as many leaves", format!("{rate:.0}"));
    report(
        "CPU of the three nodes together",
        format!("{cores:.2} cores"),
    );
    report("atomic commands at rest", latencies);
}

/// Kills a tenth of the servers at once, and later starts as many new ones.
async fn measure_killed_servers(cluster: &Cluster, servers: &mut Vec<GameServer>) {
    let count = servers.len();
    let killed = count / 10;
    servers.truncate(count - killed);
    let latencies = time_atomic_commands(cluster.resp_ports[0]).await;
    report(
        &format!("the same after killing {killed} servers"),
        latencies,
    );
    let mut connection = Connection::open(cluster.resp_ports[0]).await;
    let left = connection.integer("HLEN servers").await - servers.len();
    report("killed servers that are still listed", left);
    start_servers(cluster, count..count + killed, servers).await;
}

async fn measure_killed_node(cluster: &mut Cluster, servers: &[GameServer]) {
    let affected: Vec<Rc<ServerState>> = servers
        .iter()
        .filter(|server| server.state.node.get() == Some(VICTIM))
        .map(|server| Rc::clone(&server.state))
        .collect();
    let watcher = Watcher::start(cluster.resp_ports[0], &affected).await;
    let survivors = &cluster.resp_ports[..VICTIM];

    let victim = cluster.processes.pop();
    let cpu_before = cluster.cpu_micros();
    let killed_at = Instant::now();
    drop(victim);
    let has_moved = |server: &Rc<ServerState>| server.node.get() != Some(VICTIM);
    wait_until(|| affected.iter().all(has_moved)).await;
    for port in survivors {
        Connection::open(*port).await.integer("WAIT 1 0").await;
    }
    let restored = seconds(killed_at.elapsed());
    let cpu_ms = (cluster.cpu_micros() - cpu_before) / 1e3;
    report(
        &format!("node with {} servers killed", affected.len()),
        format!("restored on both survivors after {restored}, with {cpu_ms:.0} ms of their CPU"),
    );

    sleep(PHASE).await;
    let mut missing = 0;
    for port in survivors {
        let mut connection = Connection::open(*port).await;
        for server in &affected {
            let present = connection.count_presences(&server.topic()).await;
            missing += PLAYERS_PER_SERVER.saturating_sub(present);
        }
    }
    report("players missing after the grace period", missing);
    assert!(!watcher.task.is_finished(), "the watcher has failed");
    let Leaves { real, spurious } = watcher.leaves.get();
    report(
        "leaves seen by a watcher",
        format!("{spurious} of players who stayed, {real} of players who left"),
    );
}

async fn measure_short_connections(cluster: &Cluster) {
    let before = cluster.cpu_micros();
    for _ in 0..SHORT_CONNECTIONS {
        let mut connection = Connection::open(cluster.resp_ports[0]).await;
        for command in ["TRACK lobby alice here", "QUIT"] {
            connection.call(command).await.expect("a reply");
        }
    }
    let cpu_ms = (cluster.cpu_micros() - before) / 1e3 / SHORT_CONNECTIONS as f64;
    report(
        "a client connects, tracks a player and quits",
        format!("{cpu_ms:.2} ms of the two nodes' CPU"),
    );
}

async fn measure_joining_node(cluster: &mut Cluster) {
    let before = cluster.cpu_micros();
    let began = Instant::now();
    let process = cluster.spawn(VICTIM);
    wait_until_ready(cluster.resp_ports[VICTIM]).await;
    let ready = seconds(began.elapsed());
    let others_ms = (cluster.cpu_micros() - before) / 1e3;
    let own_ms = cpu_micros(&process.0) / 1e3;
    report(
        "a node joins",
        format!(
            "{others_ms:.0} ms of the two nodes' CPU, {own_ms:.0} ms of its own; ready after {ready}"
        ),
    );
    cluster.processes.push(process);
}

/// Sends `INCR` for one [`PHASE`], and describes the latencies. It uses its own thread, so that it
/// does not wait for the game servers' tasks.
async fn time_atomic_commands(port: u16) -> String {
    let measure = move || async move {
        let mut connection = Connection::open(port).await;
        let mut latencies = Vec::new();
        let end = Instant::now() + PHASE;
        while Instant::now() < end {
            let command = format!("INCR counter:{}", latencies.len() % COUNTERS);
            let began = Instant::now();
            connection.integer(&command).await;
            latencies.push(began.elapsed());
            sleep(POLL_INTERVAL).await;
        }
        latencies
    };
    let thread = tokio::task::spawn_blocking(move || block_on(measure()));
    let mut latencies = thread.await.expect("the latencies");
    latencies.sort_unstable();
    let [median, p99, longest] =
        [50, 99, 100].map(|rank| latencies[(latencies.len() - 1) * rank / 100].as_secs_f64() * 1e3);
    format!("median {median:.2} ms, 99th percentile {p99:.2} ms, longest {longest:.2} ms")
}

/// Three node processes, which are killed on drop.
struct Cluster {
    processes: Vec<Competitor>,
    addresses: [String; 3],
    resp_ports: [u16; 3],
    max_connections: usize,
}

impl Cluster {
    async fn start(servers: usize) -> Self {
        let mut cluster = Self {
            processes: Vec::new(),
            addresses: std::array::from_fn(|_| format!("127.0.0.1:{}", free_port())),
            resp_ports: std::array::from_fn(|_| free_port()),
            max_connections: servers + 100,
        };
        cluster.processes = (0..3).map(|node| cluster.spawn(node)).collect();
        for port in cluster.resp_ports {
            wait_until_ready(port).await;
        }
        cluster
    }

    fn spawn(&self, node: usize) -> Competitor {
        let resp_listen = format!("127.0.0.1:{}", self.resp_ports[node]);
        let mut command = Command::new(env!("CARGO_BIN_EXE_headcount"));
        command
            .args(["node", "--log", "error", "--cluster-size", "3"])
            .args(["--name", &format!("n{node}")])
            .args(["--listen", &self.addresses[node]])
            .args(["--seeds", &self.addresses.join(",")])
            .args(["--resp-listen", &resp_listen, "--resp-mode", "local"])
            .env(
                "HEADCOUNT_RESP_MAX_CONNECTIONS",
                self.max_connections.to_string(),
            )
            // The game servers are silent during the last measurements.
            .env("HEADCOUNT_RESP_LIVENESS_TIMEOUT", "10m");
        Competitor::start(&mut command).expect("a node process")
    }

    fn cpu_micros(&self) -> f64 {
        self.processes.iter().map(|node| cpu_micros(&node.0)).sum()
    }

    fn largest(&self, size: fn(&std::process::Child) -> f64) -> f64 {
        let sizes = self.processes.iter().map(|node| size(&node.0));
        sizes.fold(0.0, f64::max)
    }
}

async fn wait_until_ready(port: u16) {
    loop {
        if let Ok(mut connection) = Connection::try_open(port).await
            && connection.call("DBSIZE").await.is_ok()
        {
            return;
        }
        sleep(POLL_INTERVAL * 10).await;
    }
}

/// A game server. Dropping it closes its connection without `QUIT`, as a crash does.
struct GameServer {
    state: Rc<ServerState>,
    _task: AbortOnDropHandle<()>,
}

struct ServerState {
    id: usize,
    /// The node through which it last wrote all its entries.
    node: Cell<Option<usize>>,
    /// Its players have consecutive numbers. Those below this one have left.
    first_player: Cell<usize>,
    is_paused: Cell<bool>,
}

/// Starts game servers, and waits until their players are tracked.
async fn start_servers(
    cluster: &Cluster,
    ids: std::ops::Range<usize>,
    servers: &mut Vec<GameServer>,
) {
    for batch in ids.collect::<Vec<_>>().chunks(START_BATCH) {
        let first = servers.len();
        servers.extend(
            batch
                .iter()
                .map(|id| GameServer::start(*id, cluster.resp_ports)),
        );
        let is_running = |server: &GameServer| server.state.node.get().is_some();
        wait_until(|| servers[first..].iter().all(is_running)).await;
    }
}

impl GameServer {
    fn start(id: usize, ports: [u16; 3]) -> Self {
        let state = Rc::new(ServerState {
            id,
            node: Cell::new(None),
            first_player: Cell::new(0),
            is_paused: Cell::new(false),
        });
        let task = spawn_local(Rc::clone(&state).run(ports));
        Self {
            state,
            _task: AbortOnDropHandle::new(task),
        }
    }
}

impl ServerState {
    fn topic(&self) -> String {
        format!("match:{}", self.id)
    }

    fn player(&self, number: usize) -> String {
        format!("player:{}:{number}", self.id)
    }

    fn track(&self, number: usize) -> String {
        format!("TRACK {} {} playing", self.topic(), self.player(number))
    }

    async fn run(self: Rc<Self>, ports: [u16; 3]) {
        let mut prefix = "";
        if self.id.is_multiple_of(10) {
            let _killed = self.serve(ports, VICTIM, prefix).await;
            prefix = "RECLAIM ";
        }
        let survivor = (self.id + self.id / 10) % 2;
        let error = self.serve(ports, survivor, prefix).await;
        panic!("game server {} has lost a running node: {error:?}", self.id);
    }

    /// Writes all entries through a node, and then plays until the connection fails.
    async fn serve(&self, ports: [u16; 3], node: usize, prefix: &str) -> io::Result<()> {
        let mut connection = Connection::try_open(ports[node]).await?;
        let players = (self.first_player.get()..).take(PLAYERS_PER_SERVER);
        let commands = players.map(|number| format!("{prefix}{}", self.track(number)));
        let register = format!("OWNED HSET servers s{} 10.0.0.1:7777", self.id);
        connection.pipeline(commands.chain([register])).await?;
        self.node.set(Some(node));

        // The factor spreads the servers of one batch over the second.
        let offset = Duration::from_millis(self.id as u64 * 37 % 1_000);
        let mut ticks = interval_at((Instant::now() + offset).into(), Duration::from_secs(1));
        ticks.set_missed_tick_behavior(MissedTickBehavior::Skip);
        let mut second = self.id;
        loop {
            tokio::select! {
                _ = ticks.tick() => {}
                _ = connection.0.fill_buf() => return Err(io::ErrorKind::ConnectionReset.into()),
            }
            if self.is_paused.get() {
                return std::future::pending().await;
            }
            second += 1;
            let mut commands = vec!["PING".to_owned()];
            if second * REPLACEMENTS_PER_100_SECONDS % 100 < REPLACEMENTS_PER_100_SECONDS {
                let leaving = self.first_player.replace(self.first_player.get() + 1);
                commands.push(self.track(leaving + PLAYERS_PER_SERVER));
                commands.push(format!("UNTRACK {} {}", self.topic(), self.player(leaving)));
            }
            connection.pipeline(commands).await?;
        }
    }
}

/// A subscriber to the joins and leaves of some game servers.
struct Watcher {
    leaves: Rc<Cell<Leaves>>,
    task: AbortOnDropHandle<()>,
}

#[derive(Clone, Copy, Default)]
struct Leaves {
    /// The leaves of players that their server untracked.
    real: usize,
    /// The leaves of players who are still on their server.
    spurious: usize,
}

impl Watcher {
    /// Returns once it has received who is present.
    async fn start(port: u16, servers: &[Rc<ServerState>]) -> Self {
        let mut connection = Connection::open(port).await;
        let mut by_id = std::collections::BTreeMap::new();
        for server in servers {
            let command = format!("SUBSCRIBE headcount:presence:{}\r\n", server.topic());
            connection.send(&command).await.expect("a subscription");
            while connection.next_diff().await["snapshot"] != true {}
            by_id.insert(server.id, Rc::clone(server));
        }
        let leaves = Rc::new(Cell::new(Leaves::default()));
        let counts = Rc::clone(&leaves);
        let task = spawn_local(async move {
            loop {
                let diff = connection.next_diff().await;
                let mut seen = counts.get();
                for player in diff["leaves"].as_object().expect("leaves by key").keys() {
                    let mut numbers = player.split(':').filter_map(|part| part.parse().ok());
                    let id: usize = numbers.next().expect("a server's number");
                    if numbers.next() < Some(by_id[&id].first_player.get()) {
                        seen.real += 1;
                    } else {
                        seen.spurious += 1;
                    }
                }
                counts.set(seen);
            }
        });
        Self {
            leaves,
            task: AbortOnDropHandle::new(task),
        }
    }
}

/// A Redis connection for inline commands, whose replies contain no line breaks.
struct Connection(BufReader<TcpStream>);

impl Connection {
    async fn open(port: u16) -> Self {
        Self::try_open(port).await.expect("a connection")
    }

    async fn try_open(port: u16) -> io::Result<Self> {
        let stream = TcpStream::connect((Ipv4Addr::LOCALHOST, port)).await?;
        stream.set_nodelay(true)?;
        Ok(Self(BufReader::new(stream)))
    }

    async fn send(&mut self, lines: &str) -> io::Result<()> {
        self.0.write_all(lines.as_bytes()).await
    }

    /// Fails on an error reply, and at the end of the input.
    async fn read_line(&mut self) -> io::Result<String> {
        let mut line = String::new();
        if self.0.read_line(&mut line).await? == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        if line.starts_with('-') {
            return Err(io::Error::other(line));
        }
        Ok(line)
    }

    /// Returns the first line of the reply.
    async fn call(&mut self, command: &str) -> io::Result<String> {
        self.send(&format!("{command}\r\n")).await?;
        self.read_line().await
    }

    /// Sends commands whose replies have one line, and waits for those.
    async fn pipeline(&mut self, commands: impl IntoIterator<Item = String>) -> io::Result<()> {
        let commands: Vec<String> = commands.into_iter().collect();
        self.send(&(commands.join("\r\n") + "\r\n")).await?;
        for _ in 0..commands.len() {
            self.read_line().await?;
        }
        Ok(())
    }

    /// Returns an integer reply, or the length of an array.
    async fn integer(&mut self, command: &str) -> usize {
        let line = self.call(command).await.expect(command);
        line[1..].trim_end().parse().expect("an integer")
    }

    async fn count_presences(&mut self, topic: &str) -> usize {
        /// An array's header and three bulk strings.
        const LINES_PER_PRESENCE: usize = 7;
        let count = self.integer(&format!("PRESENCES {topic}")).await;
        for _ in 0..count * LINES_PER_PRESENCE {
            self.read_line().await.expect("a presence");
        }
        count
    }

    /// The next message on a presence channel.
    async fn next_diff(&mut self) -> serde_json::Value {
        loop {
            let line = self.read_line().await.expect("a message");
            if line.starts_with('{') {
                return serde_json::from_str(&line).expect("valid JSON");
            }
        }
    }
}
