//! The driver of the checker of visits for servers in Node.js, through deploys and crashes on both backends.

use std::io::{BufRead as _, BufReader};
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use cluster_harness::signals;
use futures::StreamExt as _;
use runtime_harness::visits::{
    Backend, Bounds, Clock, Fault, Incident, IncidentKind, Log, Plan, judge,
};
use tokio::sync::oneshot;
use tokio::time::{sleep, timeout};

use crate::ports::free_port;
use crate::redis_server::{DEADLINE, Server};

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
    fn new(plan: Plan, redis: Option<&Server>) -> Self {
        let addresses: Vec<_> = (0..plan.servers)
            .map(|_| format!("127.0.0.1:{}", free_port()))
            .collect();
        let variables = |address: &String| match redis {
            Some(redis) => vec![
                (
                    "HEADCOUNT_BACKEND",
                    format!("redis://127.0.0.1:{}", redis.port),
                ),
                ("HEADCOUNT_REDIS_LEASE", "1s".to_owned()),
            ],
            None => vec![
                ("HEADCOUNT_LISTEN", address.clone()),
                ("HEADCOUNT_SEEDS", addresses.join(",")),
                ("HEADCOUNT_SAVE_ON_LEAVE", "false".to_owned()),
            ],
        };
        #[allow(clippy::disallowed_methods)] // the servers run on this machine's clock
        let started_at = SystemTime::now();
        Self {
            variables: addresses.iter().map(variables).collect(),
            running: addresses.iter().map(|_| None).collect(),
            plan,
            log: Log::default(),
            clock: Clock::new(Duration::ZERO, started_at),
            started_at,
        }
    }

    /// The result completes when the server is ready.
    fn start(&mut self, server: usize) -> impl Future<Output = ()> + use<> {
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
        let (servers, to) = (vec![server], self.clock.now());
        self.log.lock().incidents.push(Incident {
            kind,
            servers,
            from,
            to,
        });
    }

    async fn inject(&mut self, fault: Fault) {
        match fault {
            Fault::Deploy => {
                for server in 0..self.plan.servers {
                    self.stop(server, IncidentKind::Leave).await;
                    self.start(server).await;
                }
            }
            Fault::Crashes {
                server,
                times,
                down_for,
            } => {
                for _ in 0..times {
                    self.stop(server, IncidentKind::Crash).await;
                    sleep(down_for).await;
                    self.start(server).await;
                    sleep(Fault::UPTIME_IN_LOOP).await;
                }
            }
            // These need a proxy or a simulator, and so each becomes a crash.
            Fault::Pause { length, .. }
            | Fault::Partition { length, .. }
            | Fault::FullMemory { length } => {
                let crash = Fault::Crashes {
                    server: 0,
                    times: 1,
                    down_for: length,
                };
                Box::pin(self.inject(crash)).await;
            }
            Fault::Restore => Box::pin(self.inject(Fault::Deploy)).await,
        }
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        // It may have exited.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

async fn play(seed: u64, is_on_redis: bool) -> Result<(), String> {
    let redis = Server::start().await;
    // That plan is short enough for real time.
    let plan = Plan::new(seed, Backend::Redis);
    let mut driver = Driver::new(plan, is_on_redis.then_some(&redis));
    futures::future::join_all((0..driver.plan.servers).map(|it| driver.start(it))).await;
    for (at, fault) in driver.plan.faults.clone() {
        driver.clock.reach(at).await;
        driver.inject(fault).await;
    }
    driver.clock.reach(driver.plan.end).await;
    sleep(driver.plan.tail()).await;
    judge(&driver.plan, &driver.log.lock(), BOUNDS, driver.clock.now())
}

#[macro_harness::needs_redis]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "it needs the npm package and a quiet machine, and runs in real time for four minutes"]
async fn random_visits_keep_their_promises_in_node_js() {
    let cases = headcount_simulations::seeds(0..8).flat_map(|seed| [(seed, true), (seed, false)]);
    let runs = futures::stream::iter(cases)
        .map(async |(seed, is_on_redis)| {
            let failure = Box::pin(play(seed, is_on_redis)).await.err();
            failure.map(|it| format!("{it}\n(seed {seed}, on Redis: {is_on_redis})"))
        })
        .buffer_unordered(CONCURRENT_RUNS);
    let failures: Vec<_> = runs.filter_map(std::future::ready).collect().await;
    assert!(failures.is_empty(), "{}", failures.join("\n\n"));
}
