//! The driver of the checker of visits on a real Redis, with the minimal ACL and a short lease.

use std::sync::Arc;
use std::time::{Duration, SystemTime};

use futures::StreamExt as _;
use headcount::backend::redis::{RedisBuilder, RedisNode};
use headcount::{AnyNode, Node};
use runtime_harness::visits::{
    Backend, Bounds, Clock, IncidentKind, Log, Plan, admits_its_full_limit, judge, serve,
};
use tokio::task::JoinHandle;
use tokio::time::{sleep, timeout};

use super::faulty_redis::FaultyRedis;
use super::servers::Servers;

/// The defaults, which the harness replaces for other tests.
const COMMAND_TIMEOUT: Duration = Duration::from_secs(2);
const SETTLING_TIME: Duration = Duration::from_secs(3);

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
    options: RedisBuilder,
    /// Where each server reaches Redis.
    ports: Vec<u16>,
    running: Vec<Option<(RedisNode, JoinHandle<()>)>>,
    plan: Arc<Plan>,
    log: Log,
    clock: Clock,
}

impl Servers for Driver {
    fn count(&self) -> usize {
        self.plan.servers
    }

    async fn start(&mut self, server: usize) {
        let options = self.options.clone().host("127.0.0.1", self.ports[server]);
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

    async fn stop(&mut self, server: usize, kind: IncidentKind) {
        let (from, (node, task)) = (self.clock.now(), self.running[server].take().unwrap());
        if kind == IncidentKind::Crash {
            node.kill();
            task.abort();
        } else {
            // It fails if the node has not reconnected since an outage.
            drop(node.leave().await);
            task.await.unwrap();
        }
        let (servers, to) = (server..server + 1, self.clock.now());
        self.log.lock().record_incident(kind, servers, from, to);
    }
}

async fn play(seed: u64) -> Result<(), String> {
    let (plan, log) = (Arc::new(Plan::new(seed, Backend::Redis)), Log::default());
    #[allow(clippy::disallowed_methods)] // Redis runs on this machine's clock
    let clock = Clock::new(Duration::ZERO, SystemTime::now());
    let (mut redis, options) = FaultyRedis::start(plan.servers, Arc::clone(&log), clock).await;
    let mut driver = Driver {
        options: options
            .lease(plan.redis_lease())
            .command_timeout(COMMAND_TIMEOUT)
            .settling_time(SETTLING_TIME),
        ports: redis.ports(),
        running: (0..plan.servers).map(|_| None).collect(),
        plan: Arc::clone(&plan),
        log,
        clock,
    };
    for server in 0..plan.servers {
        driver.start(server).await;
    }
    for (at, fault) in &plan.faults {
        clock.reach(*at).await;
        Box::pin(redis.inject(fault, &mut driver)).await;
    }
    clock.reach(plan.end).await;
    sleep(plan.tail()).await;
    judge(&plan, &driver.log.lock(), BOUNDS, clock.now())?;
    redis.check().await?;
    let (node, _) = driver.running[0].as_ref().unwrap();
    let admitting = admits_its_full_limit(&node.clone().into());
    let admits = timeout(Duration::from_secs(10), admitting).await;
    (admits == Ok(true))
        .then_some(())
        .ok_or("a seat stays taken".to_owned())
}

#[macro_harness::needs_redis]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "it runs in real time for five minutes, and needs a quiet machine"]
async fn random_visits_keep_their_promises_on_redis() {
    let runs = futures::stream::iter(headcount_simulations::seeds(0..50))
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
