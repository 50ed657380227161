//! The driver of the checker of visits for servers in Node.js, on both backends. A cluster has only deploys
//! and crashes.

use std::io::{BufRead as _, BufReader};
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use cluster_harness::signals;
use futures::StreamExt as _;
use runtime_harness::visits::{Backend, Bounds, Clock, Fault, IncidentKind, Log, Plan, judge};
use tokio::sync::oneshot;
use tokio::time::{sleep, timeout};

use super::faulty_redis::FaultyRedis;
use super::servers::Servers;
use crate::ports::free_port;
use crate::redis_server::DEADLINE;

/// Those of the Rust servers, whichever backend has the larger one.
const BOUNDS: Bounds = Bounds {
    delay: 0.5,
    detection: 4.0,
    cleanup: 2.0,
    recovery: 4.0,
};

/// A run mostly waits.
const CONCURRENT_RUNS: usize = 4;

struct Driver {
    /// Each server's settings.
    variables: Vec<Vec<(&'static str, String)>>,
    running: Vec<Option<Process>>,
    plan: Plan,
    log: Log,
    clock: Clock,
    started_at: SystemTime,
}

struct Process {
    child: Child,
    /// It completes when all of its report has been recorded.
    reported: oneshot::Receiver<()>,
}

impl Driver {
    /// Also starts the Redis, if the plan is for that.
    async fn new(seed: u64, backend: Backend) -> (Self, Option<FaultyRedis>) {
        let (plan, log) = (Plan::new(seed, backend), Log::default());
        #[allow(clippy::disallowed_methods)] // the servers run on this machine's clock
        let started_at = SystemTime::now();
        let clock = Clock::new(Duration::ZERO, started_at);
        let (variables, redis) = if backend == Backend::Redis {
            let (redis, _) = FaultyRedis::start(plan.servers, Arc::clone(&log), clock).await;
            let lease = format!("{}s", plan.redis_lease().as_secs());
            let variables = |port: u16| {
                vec![
                    ("HEADCOUNT_BACKEND", format!("redis://127.0.0.1:{port}")),
                    ("HEADCOUNT_REDIS_LEASE", lease.clone()),
                ]
            };
            (
                redis.ports().into_iter().map(variables).collect(),
                Some(redis),
            )
        } else {
            let addresses: Vec<_> = (0..plan.servers)
                .map(|_| format!("127.0.0.1:{}", free_port()))
                .collect();
            let variables = |address: &String| {
                vec![
                    ("HEADCOUNT_LISTEN", address.clone()),
                    ("HEADCOUNT_SEEDS", addresses.join(",")),
                    ("HEADCOUNT_SAVE_ON_LEAVE", "false".to_owned()),
                ]
            };
            (addresses.iter().map(variables).collect(), None)
        };
        let driver = Self {
            variables,
            running: (0..plan.servers).map(|_| None).collect(),
            plan,
            log,
            clock,
            started_at,
        };
        (driver, redis)
    }

    /// The result completes when the server is ready.
    fn spawn(&mut self, server: usize) -> impl Future<Output = ()> + use<> {
        let package = Path::new(env!("CARGO_TARGET_TMPDIR")).join("../npm/package");
        let started_at = self.started_at.duration_since(SystemTime::UNIX_EPOCH);
        let mut child = Command::new("node")
            .arg(package.join("test/harness/visit-server.mjs"))
            .args([
                self.plan.to_json(server),
                started_at.unwrap().as_secs_f64().to_string(),
            ])
            .env_clear()
            .envs(std::env::var_os("PATH").map(|it| ("PATH", it)))
            .env("HEADCOUNT_NAME", format!("n{server}"))
            .env("HEADCOUNT_LOG", "off")
            .envs(self.variables[server].clone())
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        let mut lines = BufReader::new(child.stdout.take().unwrap()).lines();
        let ((report_ready, ready), (report_end, reported)) =
            (oneshot::channel(), oneshot::channel());
        let log = Arc::clone(&self.log);
        std::thread::spawn(move || {
            assert_eq!(lines.next().unwrap().unwrap(), "ready");
            let _ = report_ready.send(());
            lines.for_each(|line| log.lock().record_line(server, &line.unwrap()));
            let _ = report_end.send(());
        });
        self.running[server] = Some(Process { child, reported });
        async { timeout(DEADLINE, ready).await.unwrap().unwrap() }
    }

    async fn inject_into_cluster(&mut self, fault: &Fault) {
        match *fault {
            Fault::Deploy | Fault::Restore => self.deploy().await,
            Fault::Crashes {
                server,
                times,
                down_for,
            } => self.crash(server, times, down_for).await,
            // These need a proxy or a simulator, and so each becomes a crash.
            Fault::Pause { length, .. }
            | Fault::Partition { length, .. }
            | Fault::FullMemory { length } => self.crash(0, 1, length).await,
            Fault::Redis(_) => unreachable!("the plan is for a cluster"),
        }
    }
}

impl Servers for Driver {
    fn count(&self) -> usize {
        self.plan.servers
    }

    async fn start(&mut self, server: usize) {
        self.spawn(server).await;
    }

    async fn stop(&mut self, server: usize, kind: IncidentKind) {
        let (mut process, from) = (self.running[server].take().unwrap(), self.clock.now());
        let is_crash = kind == IncidentKind::Crash;
        if is_crash {
            process.child.kill().unwrap();
        } else {
            signals::send(&process.child, "TERM");
        }
        timeout(DEADLINE, &mut process.reported)
            .await
            .unwrap()
            .unwrap();
        assert_eq!(process.child.wait().unwrap().success(), !is_crash);
        let (servers, to) = (server..server + 1, self.clock.now());
        self.log.lock().record_incident(kind, servers, from, to);
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        // It may have exited.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

async fn play(seed: u64, backend: Backend) -> Result<(), String> {
    let (mut driver, mut redis) = Driver::new(seed, backend).await;
    futures::future::join_all((0..driver.plan.servers).map(|it| driver.spawn(it))).await;
    for (at, fault) in driver.plan.faults.clone() {
        driver.clock.reach(at).await;
        match &mut redis {
            Some(redis) => Box::pin(redis.inject(&fault, &mut driver)).await,
            None => driver.inject_into_cluster(&fault).await,
        }
    }
    driver.clock.reach(driver.plan.end).await;
    sleep(driver.plan.tail()).await;
    judge(&driver.plan, &driver.log.lock(), BOUNDS, driver.clock.now())?;
    match &mut redis {
        Some(redis) => redis.check().await,
        None => Ok(()),
    }
}

#[macro_harness::needs_redis]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "it needs the npm package and a quiet machine, and runs in real time for four minutes"]
async fn random_visits_keep_their_promises_in_node_js() {
    let cases = headcount_simulations::seeds(0..8)
        .flat_map(|seed| [(seed, Backend::Redis), (seed, Backend::RealCluster)]);
    let runs = futures::stream::iter(cases)
        .map(async |(seed, backend)| {
            let failure = Box::pin(play(seed, backend)).await.err();
            failure.map(|it| format!("{it}\n(seed {seed}, {backend:?})"))
        })
        .buffer_unordered(CONCURRENT_RUNS);
    let failures: Vec<_> = runs.filter_map(std::future::ready).collect().await;
    assert!(failures.is_empty(), "{}", failures.join("\n\n"));
}
