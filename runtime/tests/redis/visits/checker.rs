//! The driver of the checker of visits on a real Redis, with the minimal ACL and a lease of a second.

use std::sync::Arc;
use std::time::{Duration, SystemTime};

use futures::StreamExt as _;
use headcount::backend::redis::{RedisBuilder, RedisNode};
use headcount::{AnyNode, Node};
use runtime_harness::visits::{
    Backend, Bounds, Clock, Fault, Incident, IncidentKind, Log, Plan, ROSTER,
    admits_its_full_limit, judge, serve,
};
use tokio::task::JoinHandle;
use tokio::time::{sleep, timeout};

use crate::proxy::Proxy;
use crate::redis_server::Server;

const LEASE: Duration = Duration::from_secs(1);

/// A new node sweeps only after a lease period, and the client's reconnects back off.
const BOUNDS: Bounds = Bounds {
    delay: 0.5,
    detection: 3.0,
    cleanup: 2.0,
    recovery: 4.0,
};

/// A run mostly waits.
const CONCURRENT_RUNS: usize = 10;

struct Driver {
    redis: Server,
    options: RedisBuilder,
    proxies: Vec<Proxy>,
    running: Vec<Option<(RedisNode, JoinHandle<()>)>>,
    plan: Arc<Plan>,
    log: Log,
    clock: Clock,
}

impl Driver {
    async fn start(plan: Arc<Plan>) -> Self {
        let (redis, options) = Server::with_minimal_acl().await;
        #[allow(clippy::disallowed_methods)] // Redis runs on this machine's clock
        let clock = Clock::new(Duration::ZERO, SystemTime::now());
        let mut driver = Self {
            options: options.lease(LEASE).command_timeout(2 * LEASE),
            proxies: futures::future::join_all((0..plan.servers).map(|_| Proxy::start(&redis)))
                .await,
            running: (0..plan.servers).map(|_| None).collect(),
            redis,
            plan,
            log: Log::default(),
            clock,
        };
        for server in 0..driver.plan.servers {
            driver.start_server(server).await;
        }
        driver
    }

    async fn start_server(&mut self, server: usize) {
        let options = self
            .options
            .clone()
            .host("127.0.0.1", self.proxies[server].port);
        let node = Box::pin(Node::builder(format!("n{server}")).redis(options).start())
            .await
            .unwrap();
        let (any, plan, log) = (
            AnyNode::from(node.clone()),
            Arc::clone(&self.plan),
            Arc::clone(&self.log),
        );
        let clock = self.clock;
        let task = tokio::spawn(async move { serve(&any, server, &plan, &log, clock).await });
        self.running[server] = Some((node, task));
    }

    async fn inject(&mut self, fault: &Fault) {
        let (all, from) = (0..self.plan.servers, self.clock.now());
        match *fault {
            Fault::Deploy => {
                for server in all {
                    let (from, (node, task)) =
                        (self.clock.now(), self.running[server].take().unwrap());
                    // It fails if the node has not reconnected since an outage.
                    drop(node.leave().await);
                    task.await.unwrap();
                    self.record(IncidentKind::Leave, [server], from);
                    self.start_server(server).await;
                }
            }
            Fault::Crashes {
                server,
                times,
                down_for,
            } => {
                for _ in 0..times {
                    let (from, (node, task)) =
                        (self.clock.now(), self.running[server].take().unwrap());
                    node.kill();
                    task.abort();
                    self.record(IncidentKind::Crash, [server], from);
                    sleep(down_for).await;
                    self.start_server(server).await;
                    sleep(Fault::UPTIME_IN_LOOP).await;
                }
            }
            Fault::Pause { server, length } => self.cut_off(server..server + 1, length).await,
            Fault::Partition { servers, length } => self.cut_off(0..servers, length).await,
            Fault::FullMemory { length } => {
                self.redis.other(&["CONFIG", "SET", "maxmemory", "1"]).await;
                sleep(length).await;
                self.redis.other(&["CONFIG", "SET", "maxmemory", "0"]).await;
                self.record(IncidentKind::FullMemory, all, from);
            }
            Fault::Restore => {
                set_down(&self.proxies, true);
                sleep(LEASE / 10).await;
                self.redis.other(&["SAVE"]).await;
                self.redis.kill();
                self.redis.restart().await;
                set_down(&self.proxies, false);
                self.record(IncidentKind::Pause, all, from);
            }
        }
    }

    async fn cut_off(&self, servers: std::ops::Range<usize>, length: Duration) {
        let (proxies, from) = (&self.proxies[servers.clone()], self.clock.now());
        set_down(proxies, true);
        sleep(length).await;
        set_down(proxies, false);
        self.record(IncidentKind::Pause, servers, from);
    }

    fn record(&self, kind: IncidentKind, servers: impl IntoIterator<Item = usize>, from: f64) {
        let (servers, to) = (servers.into_iter().collect(), self.clock.now());
        self.log.lock().incidents.push(Incident {
            kind,
            servers,
            from,
            to,
        });
    }
}

fn set_down(proxies: &[Proxy], is_down: bool) {
    for proxy in proxies {
        proxy.set_down(is_down);
    }
}

async fn play(seed: u64) -> Result<(), String> {
    let plan = Arc::new(Plan::new(seed, Backend::Redis));
    let mut driver = Driver::start(Arc::clone(&plan)).await;
    for (at, fault) in &plan.faults {
        driver.clock.reach(*at).await;
        driver.inject(fault).await;
    }
    driver.clock.reach(plan.end).await;
    sleep(plan.tail()).await;
    judge(&plan, &driver.log.lock(), BOUNDS, driver.clock.now())?;
    for pattern in [
        &format!("*:presence:{ROSTER}*"),
        "headcount:offline:1:*",
        "headcount:lingering:1*",
    ] {
        let keys = driver.redis.other(&["KEYS", pattern]).await;
        if keys != redis::Value::Array(Vec::new()) {
            return Err(format!("something stays stored: {keys:?}"));
        }
    }
    let (node, _) = driver.running[0].as_ref().unwrap();
    let admits = timeout(10 * LEASE, admits_its_full_limit(&node.clone().into())).await;
    (admits == Ok(true))
        .then_some(())
        .ok_or("a seat stays taken".to_owned())
}

#[macro_harness::needs_redis]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "it runs in real time for two minutes, and needs a quiet machine"]
async fn random_visits_keep_their_promises_on_redis() {
    let runs = futures::stream::iter(headcount_simulations::seeds(0..20))
        .map(async |seed| {
            Box::pin(play(seed))
                .await
                .err()
                .map(|it| format!("{it}\n(seed {seed})"))
        })
        .buffer_unordered(CONCURRENT_RUNS);
    let failures: Vec<_> = runs.filter_map(std::future::ready).collect().await;
    assert!(failures.is_empty(), "{}", failures.join("\n\n"));
}
