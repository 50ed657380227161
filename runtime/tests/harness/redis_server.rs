//! A real Redis for one test.
//!
//! Its nodes have long timers, so that a busy machine does not look like a fault. A test shortens
//! only the timer that it tests.

use std::net::Ipv4Addr;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use cluster_harness::ports::free_port;
pub use cluster_harness::wait::until;
use futures::future::{BoxFuture, FutureExt as _};
use headcount::backend::redis::RedisBuilder;
use headcount::pubsub::Subscription;
use headcount::{Event, RedisPresence};
use redis::aio::MultiplexedConnection;
use tempfile::TempDir;

use crate::watchdog::Watched as _;

/// A timeout that only a failing test reaches.
pub const DEADLINE: Duration = Duration::from_mins(1);
/// So long that a node sends a heartbeat only when it connects or a write finds its lease lost. It
/// neither sweeps nor polls the members during a test.
pub const LEASE: Duration = Duration::from_mins(10);
/// For a node that must send heartbeats, sweep or poll the members.
///
/// Give it to one live node at a time. An expired lease can be renewed until another node sweeps it,
/// so that node survives any stall, whereas two could revoke each other's leases.
pub const SHORT_LEASE: Duration = Duration::from_millis(900);

/// A running Redis, without persistence.
#[derive(Debug)]
pub struct Server {
    process: Child,
    /// Its port on 127.0.0.1.
    pub port: u16,
    directory: TempDir,
    extra_args: Vec<String>,
}

impl Server {
    /// Starts one and waits until it listens.
    pub async fn start() -> Self {
        Self::start_with(&[]).await
    }

    /// Like [`Self::start`], with more arguments for `redis-server`.
    pub async fn start_with(extra_args: &[&str]) -> Self {
        let server = Self::start_without_waiting(free_port(), extra_args);
        server.wait_until_listening().await;
        server
    }

    /// Starts one without waiting until it serves.
    pub fn start_without_waiting(port: u16, extra_args: &[&str]) -> Self {
        let directory = tempfile::tempdir().unwrap();
        let extra_args: Vec<String> = extra_args.iter().map(|&arg| arg.to_owned()).collect();
        let process = spawn(port, &directory, &extra_args);
        Self {
            process,
            port,
            directory,
            extra_args,
        }
    }

    /// Starts a Sentinel that monitors `primary` as `game`, with a quorum of two and long timers.
    pub async fn start_sentinel(primary: &Self) -> Self {
        let (port, directory) = (free_port(), tempfile::tempdir().unwrap());
        let file = directory.path().join("sentinel.conf");
        let settings = [
            format!(
                "port {port}\nbind 127.0.0.1\ndir {}",
                directory.path().display()
            ),
            format!("sentinel monitor game 127.0.0.1 {} 2", primary.port),
            format!(
                "sentinel down-after-milliseconds game {}",
                DEADLINE.as_millis()
            ),
        ];
        std::fs::write(&file, settings.join("\n")).unwrap();
        let mut command = Command::new(program());
        command.arg(file).arg("--sentinel").stdout(Stdio::null());
        let sentinel = Self {
            process: command.ending_with_this_process().spawn().unwrap(),
            port,
            directory,
            extra_args: Vec::new(),
        };
        sentinel.wait_until_listening().await;
        sentinel
    }

    /// Kills it like a crash, which loses all unsaved data.
    pub fn kill(&mut self) {
        self.process.kill().unwrap();
        self.process.wait().unwrap();
    }

    /// Starts it again: empty, or with what it had at its last `SAVE`.
    pub async fn restart(&mut self) {
        self.process = spawn(self.port, &self.directory, &self.extra_args);
        self.wait_until_listening().await;
    }

    /// The path of its Unix socket.
    pub fn socket(&self) -> std::path::PathBuf {
        self.directory.path().join("socket")
    }

    async fn wait_until_listening(&self) {
        let address = (Ipv4Addr::LOCALHOST, self.port);
        until("the Redis serves", || async {
            tokio::net::TcpStream::connect(address).await.is_ok()
        })
        .await;
    }

    /// Options for it, with long timers.
    pub fn options(&self) -> RedisBuilder {
        builder().host("127.0.0.1", self.port)
    }

    /// Starts one with the ACL user from the manual, and returns options for that user.
    pub async fn with_minimal_acl() -> (Self, RedisBuilder) {
        let manual = include_str!("../../../docs/guides/backend/redis-backend.md");
        let (_, command) = manual.split_once("redis-cli ACL SETUSER").unwrap();
        let command = format!(
            "--user {}",
            command
                .split("```")
                .next()
                .unwrap()
                .replace(['\'', '\\'], "")
        );
        let server = Self::start_with(&command.split_whitespace().collect::<Vec<_>>()).await;
        let options = server.options().user("headcount").password("PASSWORD");
        (server, options)
    }

    /// Connects a node with this name.
    pub fn presence(&self, name: &str) -> BoxFuture<'static, RedisPresence> {
        let options = self.options().name(name);
        async move { options.connect().await.unwrap() }.boxed()
    }

    /// Connects a node with this name and a [`SHORT_LEASE`].
    pub fn with_short_lease(&self, name: &str) -> BoxFuture<'static, RedisPresence> {
        let options = self.options().name(name).lease(SHORT_LEASE);
        async move { options.connect().await.unwrap() }.boxed()
    }

    /// Runs a command as another client.
    pub fn other(&self, args: &[&str]) -> BoxFuture<'static, redis::Value> {
        let mut command = redis::cmd(args[0]);
        command.arg(&args[1..]);
        let connecting = self.connection();
        async move { command.query_async(&mut connecting.await).await.unwrap() }.boxed()
    }

    /// Opens a connection as another client, with long timeouts.
    pub fn connection(&self) -> BoxFuture<'static, MultiplexedConnection> {
        let client = redis::Client::open(("127.0.0.1", self.port)).unwrap();
        let config = redis::AsyncConnectionConfig::new().set_connection_timeout(Some(DEADLINE));
        let config = config.set_response_timeout(Some(DEADLINE));
        async move {
            client
                .get_multiplexed_async_connection_with_config(&config)
                .await
                .unwrap()
        }
        .boxed()
    }

    /// The origin under which a node holds its lease.
    pub async fn origin(&self, name: &str) -> Option<String> {
        redis::from_redis_value(self.other(&["HGET", "headcount:names", name]).await).unwrap()
    }

    /// Lets the lease of a crashed node expire now, and waits until a sweeper has revoked it.
    pub async fn expire_lease(&self, name: &str) {
        self.expire_prefixed_lease("", name).await;
    }

    /// Like [`Self::expire_lease`], for a node with a key prefix.
    pub async fn expire_prefixed_lease(&self, key_prefix: &str, name: &str) {
        let [names, leases] = ["names", "leases"].map(|it| format!("{key_prefix}headcount:{it}"));
        let origin = self.other(&["HGET", &names, name]).await;
        let origin: String = redis::from_redis_value(origin).unwrap();
        until("the expired lease is revoked", || async {
            // A heartbeat that was in flight at the crash may have renewed it.
            self.other(&["ZADD", &leases, "XX", "0", &origin]).await;
            self.other(&["ZSCORE", &leases, &origin]).await == redis::Value::Nil
        })
        .await;
    }

    /// Revokes the lease of a node as a sweeper does, but removes none of its entries.
    pub fn revoke_lease(&self, name: &str) -> BoxFuture<'static, ()> {
        let script = "local origin = redis.call('HGET', 'headcount:names', ARGV[1])
            redis.call('ZREM', 'headcount:leases', origin)
            redis.call('SADD', 'headcount:dead', origin)";
        self.other(&["EVAL", script, "0", name]).map(drop).boxed()
    }

    /// Waits for two more heartbeats of a node with a short lease, after which it knows of all
    /// earlier changes.
    pub async fn wait_for_heartbeats(&self, name: &str) {
        let origin = self.origin(name).await.unwrap();
        for _ in 0..2 {
            let before = self.other(&["ZSCORE", "headcount:leases", &origin]).await;
            until("a heartbeat", || async {
                self.other(&["ZSCORE", "headcount:leases", &origin]).await != before
            })
            .await;
        }
    }

    /// The output of `CLIENT LIST`.
    pub async fn clients(&self) -> String {
        redis::from_redis_value(self.other(&["CLIENT", "LIST"]).await).unwrap()
    }

    /// Makes it a replica of `primary`, and waits until it is in sync.
    pub async fn replicate_from(&self, primary: &Self) {
        self.other(&["REPLICAOF", "127.0.0.1", &primary.port.to_string()])
            .await;
        until("it syncs", || async {
            self.info("replication")
                .await
                .contains("master_link_status:up")
        })
        .await;
    }

    /// Makes it a primary.
    pub async fn promote(&self) {
        self.other(&["REPLICAOF", "NO", "ONE"]).await;
    }

    /// A section of `INFO`.
    pub async fn info(&self, section: &str) -> String {
        redis::from_redis_value(self.other(&["INFO", section]).await).unwrap()
    }

    /// How often Redis has executed a command, named as in `INFO commandstats`.
    pub async fn call_count(&self, command: &str) -> u64 {
        let info = self.info("commandstats").await;
        let counted = info
            .lines()
            .find_map(|line| line.strip_prefix(&format!("cmdstat_{command}:calls=")));
        counted.map_or(0, |counted| {
            counted.split(',').next().unwrap().parse().unwrap()
        })
    }

    /// All keys that hold ownership records.
    pub async fn ownership_keys(&self) -> Vec<String> {
        redis::from_redis_value(self.other(&["KEYS", "headcount:*"]).await).unwrap()
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        // It may have been killed by its test.
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

/// Options with long timers, for a test that sets the address.
pub fn builder() -> RedisBuilder {
    with_long_timers(RedisPresence::builder())
}

/// Replaces all timers with long ones.
pub fn with_long_timers(options: RedisBuilder) -> RedisBuilder {
    options
        .lease(LEASE)
        // Each test starts an empty Redis.
        .settling_time(Duration::ZERO)
        .connect_timeout(DEADLINE)
        .command_timeout(DEADLINE)
}

/// The variable selects another server binary, for example a different version.
fn program() -> std::ffi::OsString {
    std::env::var_os("HEADCOUNT_REDIS_SERVER").unwrap_or_else(|| "redis-server".into())
}

fn spawn(port: u16, directory: &TempDir, extra_args: &[String]) -> Child {
    let mut command = Command::new(program());
    command.args([
        "--bind",
        "127.0.0.1",
        "--save",
        "",
        "--appendonly",
        "no",
        "--daemonize",
        "no",
    ]);
    command.args(["--unixsocket", "socket", "--port", &port.to_string()]);
    // Redis 6.2 opens its log before it enters its directory.
    command
        .arg("--logfile")
        .arg(directory.path().join("log"))
        .arg("--dir")
        .arg(directory.path())
        .args(extra_args);
    command
        .stdin(Stdio::null())
        .stdout(Stdio::null())
        .stderr(Stdio::null());
    let hint = "`redis-server` 6.2 or later is needed for these tests; install it, for example: \
                apt-get install redis-server";
    command.ending_with_this_process().spawn().expect(hint)
}

/// The next event of a subscription.
pub async fn next(subscription: &mut Subscription) -> Option<Event> {
    tokio::time::timeout(DEADLINE, subscription.recv())
        .await
        .expect("an event arrives")
}
