//! The Redis of a run of the checker, with a proxy for each server. It injects and records the faults.

use std::collections::BTreeSet;
use std::ops::Range;
use std::time::{Duration, UNIX_EPOCH};

use futures::future::join_all;
use headcount::backend::redis::RedisBuilder;
use redis::Value;
use runtime_harness::visits::{
    Clock, DataLoss, Fault, IncidentKind, LateServer, Log, RedisFault, RedisFaultKind, Remains,
};
use tokio::time::sleep;

use super::declared_keys::DeclaredKeys;
use super::servers::Servers;
use crate::proxy::{Proxy, Stall};
use crate::redis_server::Server;
use crate::stored_rosters::epoch;

/// For the proxies to close their connections. The servers' backoff stays far below the settling time.
const DISCONNECT_TIME: Duration = Duration::from_millis(100);

/// In seconds. A server that is late may be the first to miss its writes.
const LOSS_IS_NOTICED: f64 = 10.0;

/// Deletes the keys whose place in ARGV[1] has a one.
const EVICT: &str = "local keys = redis.call('KEYS', 'headcount:*')
    table.sort(keys)
    for index, key in ipairs(keys) do
      local place = index % #ARGV[1] + 1
      if string.sub(ARGV[1], place, place) == '1' then redis.call('DEL', key) end
    end";

pub(super) struct FaultyRedis {
    primary: Server,
    proxies: Vec<Proxy>,
    log: Log,
    clock: Clock,
    /// The starts of the epochs that it has seen, in microseconds of Redis' clock.
    epochs: BTreeSet<u64>,
    restarts: Vec<f64>,
    declared_keys: DeclaredKeys,
}

impl FaultyRedis {
    /// Also returns the options for the user with the minimal ACL.
    pub(super) async fn start(servers: usize, log: Log, clock: Clock) -> (Self, RedisBuilder) {
        let (primary, options) = Server::with_minimal_acl().await;
        let proxies = join_all((0..servers).map(|_| Proxy::start(&primary))).await;
        let declared_keys = DeclaredKeys::default();
        declared_keys.monitor(&primary).await;
        let redis = Self {
            primary,
            proxies,
            log,
            clock,
            epochs: BTreeSet::new(),
            restarts: Vec::new(),
            declared_keys,
        };
        (redis, options)
    }

    /// The port on 127.0.0.1 for each server.
    pub(super) fn ports(&self) -> Vec<u16> {
        self.proxies.iter().map(|it| it.port).collect()
    }

    pub(super) async fn check(&mut self) -> Result<(), String> {
        self.record_epoch().await;
        self.check_epochs()?;
        self.declared_keys.check()?;
        self.check_nothing_is_left().await
    }

    async fn record_epoch(&mut self) {
        let epoch = epoch(&self.primary).await;
        self.epochs
            .extend(epoch.map(|it| it.parse::<u64>().unwrap()));
    }

    /// An epoch makes every server wait and reload, so only a fault of Redis may begin one.
    fn check_epochs(&self) -> Result<(), String> {
        let losses = &self.log.lock().losses;
        let faults: Vec<f64> = losses
            .iter()
            .map(|it| it.from)
            .chain(self.restarts.clone())
            .collect();
        for epoch in self.epochs.iter().skip(1) {
            let began = self
                .clock
                .seconds_of(UNIX_EPOCH + Duration::from_micros(*epoch));
            if !faults
                .iter()
                .any(|at| (*at..at + LOSS_IS_NOTICED).contains(&began))
            {
                return Err(format!(
                    "all servers reload at {began:.2}, but Redis has lost data only at {faults:.2?}"
                ));
            }
        }
        Ok(())
    }

    /// Fails if a roster has left something behind.
    async fn check_nothing_is_left(&self) -> Result<(), String> {
        for pattern in [
            "headcount:2:{0}:r:*",
            "headcount:2:{0}:counts",
            "headcount:2:{0}:names",
            "headcount:2:{0}:m:*",
        ] {
            let keys = self.primary.other(&["KEYS", pattern]).await;
            if keys != Value::Array(Vec::new()) {
                return Err(format!("something stays stored: {keys:?}"));
            }
        }
        let key = "headcount:2:{0}:deadlines";
        let all = self.primary.other(&["ZCARD", key]).await;
        let infinite = self.primary.other(&["ZCOUNT", key, "+inf", "+inf"]).await;
        if all != Value::Int(1) || infinite != Value::Int(1) {
            let deadlines = self
                .primary
                .other(&["ZRANGE", key, "0", "-1", "WITHSCORES"]);
            return Err(format!("the deadlines are wrong: {:?}", deadlines.await));
        }
        Ok(())
    }

    pub(super) async fn inject(&mut self, fault: &Fault, servers: &mut impl Servers) {
        self.record_epoch().await;
        match *fault {
            Fault::Deploy => servers.deploy().await,
            Fault::Crashes {
                server,
                times,
                down_for,
            } => servers.crash(server, times, down_for).await,
            Fault::Pause { server, length } => self.cut_off(server..server + 1, length).await,
            Fault::Partition { servers, length } => self.cut_off(0..servers, length).await,
            Fault::FullMemory { length } => self.fill(length).await,
            Fault::Restore => {
                let from = self.clock.now();
                self.restarts.push(from);
                self.disconnect_all().await;
                self.primary.other(&["SAVE"]).await;
                self.restart().await;
                self.reconnect_all(None);
                self.record(IncidentKind::Pause, 0..self.proxies.len(), from);
            }
            Fault::Redis(fault) => Box::pin(self.inject_into_redis(fault, servers)).await,
        }
    }

    async fn inject_into_redis(&mut self, fault: RedisFault, servers: &mut impl Servers) {
        let RedisFault { kind, late } = fault;
        let (remains, successor) = self.prepare(kind).await;
        let absent_from = self.clock.now();
        let cut_off = late.filter(|it| it.absence == IncidentKind::Pause);
        if let Some(late) = cut_off {
            self.proxies[late.server].set_down(true);
            sleep(DISCONNECT_TIME).await;
        } else if let Some(late) = late {
            servers.stop(late.server, late.absence).await;
        }
        if let RedisFaultKind::Full { length } = kind {
            futures::join!(self.fill(length), self.bring_back(late, servers));
        } else {
            let from = self.clock.now();
            self.lose_data(kind, successor).await;
            self.reconnect_all(cut_off.map(|it| it.server));
            let to = self.clock.now();
            self.log.lock().losses.push(DataLoss { remains, from, to });
            self.bring_back(late, servers).await;
        }
        // It lasts as long as Redis is full, because some releases refuse subscriptions until then.
        if let Some(LateServer { server, .. }) = cut_off {
            self.record(IncidentKind::Pause, server..server + 1, absent_from);
        }
    }

    /// Returns what will remain of the data, and the Redis that will replace the primary.
    async fn prepare(&self, kind: RedisFaultKind) -> (Remains, Option<Server>) {
        let current_data = Remains::DataOf(self.clock.now());
        match kind {
            // The primary would load the file of an earlier fault.
            RedisFaultKind::EmptyRestart => {
                (Remains::Nothing, Some(Server::with_minimal_acl().await.0))
            }
            RedisFaultKind::OldSnapshot { age } => {
                self.primary.other(&["SAVE"]).await;
                sleep(age).await;
                (current_data, None)
            }
            RedisFaultKind::Failover { lag } => {
                let (replica, _) = Server::with_minimal_acl().await;
                self.configure("repl-diskless-sync-delay", "0").await;
                replica.replicate_from(&self.primary).await;
                replica.promote().await;
                sleep(lag).await;
                (current_data, Some(replica))
            }
            RedisFaultKind::FlushAll => (Remains::Nothing, None),
            RedisFaultKind::Eviction { .. } => (Remains::SomeKeys, None),
            RedisFaultKind::Full { .. } => (current_data, None),
        }
    }

    async fn lose_data(&mut self, kind: RedisFaultKind, successor: Option<Server>) {
        match kind {
            RedisFaultKind::EmptyRestart | RedisFaultKind::Failover { .. } => {
                self.disconnect_all().await;
                // That kills the old one.
                self.primary = successor.unwrap();
                self.declared_keys.monitor(&self.primary).await;
                for proxy in &self.proxies {
                    proxy.redirect_to(&self.primary);
                }
            }
            RedisFaultKind::OldSnapshot { .. } => {
                self.disconnect_all().await;
                self.restart().await;
            }
            RedisFaultKind::FlushAll => drop(self.primary.other(&["FLUSHALL"]).await),
            RedisFaultKind::Eviction { selection } => {
                let selection = format!("{selection:064b}");
                self.primary.other(&["EVAL", EVICT, "0", &selection]).await;
            }
            RedisFaultKind::Full { .. } => unreachable!("a full Redis loses nothing"),
        }
    }

    async fn bring_back(&self, late: Option<LateServer>, servers: &mut impl Servers) {
        let Some(late) = late else { return };
        sleep(late.delay).await;
        if late.absence == IncidentKind::Pause {
            self.proxies[late.server].set_down(false);
        } else {
            servers.start(late.server).await;
        }
    }

    async fn fill(&self, length: Duration) {
        let from = self.clock.now();
        self.configure("maxmemory", "1").await;
        sleep(length).await;
        self.configure("maxmemory", "0").await;
        self.record(IncidentKind::FullMemory, 0..self.proxies.len(), from);
    }

    async fn cut_off(&self, servers: Range<usize>, length: Duration) {
        let (proxies, from) = (&self.proxies[servers.clone()], self.clock.now());
        // The connections are closed at once, or are silent and end in one of two ways.
        let stall_end =
            [None, Some(Stall::Resumed), Some(Stall::Cut)][length.as_millis() as usize % 3];
        for proxy in proxies {
            match stall_end {
                None => proxy.set_down(true),
                Some(_) => proxy.set_stall(Stall::Begun),
            }
        }
        sleep(length).await;
        for proxy in proxies {
            match stall_end {
                None => proxy.set_down(false),
                Some(end) => proxy.set_stall(end),
            }
        }
        self.record(IncidentKind::Pause, servers, from);
    }

    async fn disconnect_all(&self) {
        for proxy in &self.proxies {
            proxy.set_down(true);
        }
        sleep(DISCONNECT_TIME).await;
    }

    fn reconnect_all(&self, except: Option<usize>) {
        for (server, proxy) in self.proxies.iter().enumerate() {
            proxy.set_down(Some(server) == except);
        }
    }

    async fn restart(&mut self) {
        self.primary.kill();
        self.primary.restart().await;
        self.declared_keys.monitor(&self.primary).await;
    }

    async fn configure(&self, name: &str, value: &str) {
        self.primary.other(&["CONFIG", "SET", name, value]).await;
    }

    fn record(&self, kind: IncidentKind, servers: Range<usize>, from: f64) {
        let to = self.clock.now();
        self.log.lock().record_incident(kind, servers, from, to);
    }
}
