//! One server with many players and topics, whose Redis is 2 ms away.
//!
//! All nodes have the default settings, and reach Redis through a proxy that delays their traffic.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;

use actix::Actor as _;
use futures::future::join_all;
use headcount::backend::redis::RedisNode;
use headcount::pubsub::Subscription;
use headcount::service::PresenceService;
use headcount::{Command, Event, Node, Presence as _, RedisPresence, Tracked};
use redis::Value;
use tokio::task::{JoinSet, LocalSet};
use tokio::time::Instant;

use super::distant_redis::start_proxy;
use crate::redis_server::{Server, next, until};

/// The number of players, of topics and of publishes.
const COUNT: usize = 20_000;
const PROBE_INTERVAL: Duration = Duration::from_millis(5);

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "a benchmark, which needs an optimised build and a quiet machine"]
async fn twenty_thousand_players_with_a_distant_redis() {
    let bench = Bench::start().await;
    println!(
        "| 20,000 at once | time | failed calls | longest message delay | longest script |\n\
         |---|---|---|---|---|"
    );
    let node = bench.start_node("leaving").await;
    let presence = node.presence();
    let mut topics = Vec::new();
    let subscribe = async {
        let names = (0..COUNT).map(|topic| format!("topic:{topic}"));
        let subscribed = join_all(names.map(|name| presence.subscribe(name))).await;
        topics.extend(subscribed.into_iter().flatten());
        COUNT - topics.len()
    };
    bench.measure("subscribing", subscribe).await;
    let resubscribe = bench.resubscribe(&mut topics);
    bench.measure("resubscribing", resubscribe).await;

    let publish = LocalSet::new();
    let publish = publish.run_until(publish_through_service(&presence));
    bench
        .measure("publishes to one `PresenceService`", publish)
        .await;

    let mut players = Vec::new();
    let join = async {
        let joined = join_all((0..COUNT).map(|player| track(&presence, player))).await;
        players.extend(joined.into_iter().flatten());
        // A call that has timed out may still have taken effect, until its session is removed.
        bench.until_watcher_sees(players.len()).await;
        COUNT - players.len()
    };
    bench.measure("players joining", join).await;
    drop(players);
    bench.until_watcher_sees(0).await;

    let players = bench.fill(&presence).await;
    let leave = async {
        drop(players);
        bench.until_watcher_sees(0).await;
        0
    };
    bench.measure("players leaving", leave).await;

    let _players = bench.fill(&presence).await;
    let stop = async {
        let failed = usize::from(node.leave().await.is_err());
        bench.until_watcher_sees(0).await;
        failed
    };
    bench.measure("a graceful stop", stop).await;

    let node = bench.start_node("crashing").await;
    let _players = bench.fill(&node.presence()).await;
    let origin = bench.server.origin("crashing").await.unwrap();
    node.kill();
    // A single player would be gone after the script that revokes the lease.
    let expiry = ["ZSCORE", "headcount:leases", &origin];
    until("the lease is revoked", || async {
        bench.server.other(&expiry).await == Value::Nil
    })
    .await;
    let sweep = async {
        bench.until_watcher_sees(0).await;
        0
    };
    bench
        .measure("a crash, from the first player's removal", sweep)
        .await;
}

async fn track(presence: &RedisPresence, player: usize) -> Option<Tracked> {
    let tracked = presence.track("lobby", format!("player-{player}"), r#"{"level":7}"#);
    tracked.await.ok()
}

/// Returns the number of failed publishes.
async fn publish_through_service(presence: &RedisPresence) -> usize {
    let service = PresenceService::new(presence.clone()).start();
    let publish = Command::Publish {
        topic: "chat".into(),
        message: "hello all".into(),
    };
    let replies = join_all((0..COUNT).map(|_| service.send(publish.clone()))).await;
    let failed = replies.iter().filter(|reply| !matches!(reply, Ok(Ok(_))));
    failed.count()
}

/// Redis, and a node that watches the lobby and publishes timestamps to all nodes.
struct Bench {
    observer: RedisNode,
    /// The players that the observer's watch has reported.
    players: Arc<AtomicUsize>,
    began: Instant,
    longest_delay_us: Arc<AtomicU64>,
    url: String,
    _tasks: JoinSet<()>,
    server: Server,
}

impl Bench {
    async fn start() -> Self {
        let slow_log = [
            "--slowlog-log-slower-than",
            "500",
            "--slowlog-max-len",
            "100000",
        ];
        let server = Server::start_with(&slow_log).await;
        let url = format!("redis://127.0.0.1:{}", start_proxy(server.port));
        let observer = Node::builder("observer").redis(url.as_str());
        let observer = observer.start().await.unwrap();
        let (presence, began, mut tasks) = (observer.presence(), Instant::now(), JoinSet::new());
        let players = Arc::new(AtomicUsize::new(0));
        let mut diffs = presence.watch_presences("lobby").await.unwrap();
        let seen = Arc::clone(&players);
        tasks.spawn(async move {
            while let Some(diff) = diffs.recv().await {
                seen.fetch_add(diff.arrived.len(), Ordering::Relaxed);
                seen.fetch_sub(diff.gone.len(), Ordering::Relaxed);
            }
        });
        tasks.spawn(async move {
            loop {
                // From the time when it is due, so that a stalled runtime counts too.
                let due = Instant::now() + PROBE_INTERVAL;
                tokio::time::sleep_until(due).await;
                let sent_us = (due - began).as_micros().to_string();
                // One that times out behind other commands still arrives, and counts as delayed.
                let _ = presence.publish("probe", sent_us).await;
            }
        });
        let bench = Self {
            observer,
            players,
            began,
            longest_delay_us: Arc::default(),
            url,
            _tasks: tasks,
            server,
        };
        bench.record_delays(&bench.observer).await;
        bench
    }

    async fn start_node(&self, name: &str) -> RedisNode {
        let node = Node::builder(name).redis(self.url.as_str());
        let node = node.start().await.unwrap();
        self.record_delays(&node).await;
        node
    }

    /// Records how long the timestamps take to reach a node, until it stops.
    async fn record_delays(&self, node: &RedisNode) {
        let mut probes = node.presence().subscribe("probe").await.unwrap();
        let (began, longest_us) = (self.began, Arc::clone(&self.longest_delay_us));
        tokio::spawn(async move {
            while let Some(event) = probes.recv().await {
                if let Event::Message { payload, .. } = event {
                    let sent_us: u64 = str::from_utf8(&payload).unwrap().parse().unwrap();
                    let delay_us = began.elapsed().as_micros() as u64 - sent_us;
                    longest_us.fetch_max(delay_us, Ordering::Relaxed);
                }
            }
        });
    }

    /// Prints a row for some work, which returns the number of its failed calls.
    async fn measure(&self, name: &str, work: impl Future<Output = usize>) {
        self.server.other(&["SLOWLOG", "RESET"]).await;
        self.longest_delay_us.store(0, Ordering::Relaxed);
        let began = Instant::now();
        let failed = work.await;
        let seconds = began.elapsed().as_secs_f64();
        // The most delayed message may still be on its way.
        tokio::time::sleep(20 * PROBE_INTERVAL).await;
        let delay_ms = self.longest_delay_us.load(Ordering::Relaxed) / 1000;
        let script_ms = self.longest_script_us().await as f64 / 1000.0;
        println!("| {name} | {seconds:.2} s | {failed} | {delay_ms} ms | {script_ms:.1} ms |");
    }

    async fn longest_script_us(&self) -> u64 {
        type Entry = (u64, u64, u64, Vec<Vec<u8>>, Value, Value);
        let log = self.server.other(&["SLOWLOG", "GET", "100000"]).await;
        let log: Vec<Entry> = redis::from_redis_value(log).unwrap();
        let scripts = log.iter().filter(|entry| entry.3[0].starts_with(b"EVAL"));
        scripts.map(|entry| entry.2).max().unwrap_or(0)
    }

    /// Closes the connection that has the topics, and waits until each has reported its gap.
    async fn resubscribe(&self, topics: &mut [Subscription]) -> usize {
        let field = |client: &str, name: &str| -> u64 {
            let value = client.split(' ').find_map(|it| it.strip_prefix(name));
            value.unwrap().parse().unwrap()
        };
        let clients = self.server.clients().await;
        let subscriber = clients.lines().max_by_key(|client| field(client, "sub="));
        let id = field(subscriber.unwrap(), "id=").to_string();
        self.server.other(&["CLIENT", "KILL", "ID", &id]).await;
        let mut failed = 0;
        for topic in topics {
            let event = next(topic).await;
            failed += usize::from(!matches!(event, Some(Event::Gap { .. })));
        }
        failed
    }

    /// Tracks all players, a hundred at a time.
    async fn fill(&self, presence: &RedisPresence) -> Vec<Tracked> {
        let mut players = Vec::new();
        for first in (0..COUNT).step_by(100) {
            let joined = join_all((first..first + 100).map(|player| track(presence, player)));
            players.extend(joined.await.into_iter().map(Option::unwrap));
        }
        self.until_watcher_sees(COUNT).await;
        players
    }

    async fn until_watcher_sees(&self, players: usize) {
        until("the watcher has caught up", || async {
            self.players.load(Ordering::Relaxed) == players
        })
        .await;
    }
}
