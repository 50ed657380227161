//! What the players do and which faults occur, all from one seed.

use std::time::Duration;

use rand::rngs::SmallRng;
use rand::seq::IndexedRandom as _;
use rand::{RngExt as _, SeedableRng as _};

use super::history::IncidentKind;
use super::reconnects::ReconnectPlan;
use super::redis_fault::RedisFault;

pub(super) const PLAYERS: usize = 6;

/// The last player, whose visits are timed by the faults. The others' are random.
const WITNESS: usize = PLAYERS - 1;

/// The servers are ready before this time.
pub(super) const START: Duration = Duration::from_secs(5);

/// What a plan is for. One that runs in real time is shorter.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Backend {
    /// A simulated cluster.
    Cluster,
    /// A cluster of real processes.
    RealCluster,
    /// A real server.
    Redis,
}

/// One run.
#[derive(Debug)]
pub struct Plan {
    pub(super) backend: Backend,
    /// The number of servers.
    pub servers: usize,
    /// The reconnect window, which may be zero.
    pub(super) window: Duration,
    pub(super) is_exclusive: bool,
    pub(super) seats: Option<usize>,
    pub(super) after: Duration,
    pub(super) tabs: Vec<Tab>,
    pub(super) kicks: Vec<Kick>,
    pub(super) reconnects: ReconnectPlan,
    /// Each with its start, in order. A fault may begin late, because it waits for the one before it.
    pub faults: Vec<(Duration, Fault)>,
    /// When the last tab closes.
    pub end: Duration,
}

/// One connection of a player.
#[derive(Debug)]
pub(super) struct Tab {
    pub(super) player: usize,
    pub(super) server: usize,
    pub(super) opens_at: Duration,
    pub(super) closes_at: Duration,
    /// Whether it calls `end`, instead of dropping its guard.
    pub(super) quits: bool,
}

#[derive(Debug)]
pub(super) struct Kick {
    pub(super) player: usize,
    pub(super) server: usize,
    pub(super) at: Duration,
}

/// What a driver does to the servers.
#[derive(Debug, Clone)]
#[allow(missing_docs)]
pub enum Fault {
    /// Each server in turn leaves and starts again.
    Deploy,
    /// A server crashes so often, and each time starts again after `down_for`.
    Crashes {
        server: usize,
        times: u32,
        down_for: Duration,
    },
    /// On Redis, the server is cut off instead.
    Pause {
        server: usize,
        length: Duration,
    },
    /// The first `servers` are cut off from the others, or from Redis.
    Partition {
        servers: usize,
        length: Duration,
    },
    FullMemory {
        length: Duration,
    },
    /// A backup is restored into a new cluster, or Redis restarts from its file.
    Restore,
    /// Only plans for Redis have it.
    Redis(RedisFault),
}

impl Plan {
    /// Every fourth seed has no fault, and the next one deploys. On Redis, two thirds of the seeds with
    /// faults have some of Redis itself instead.
    pub fn new(seed: u64, backend: Backend) -> Self {
        let mut dice = SmallRng::seed_from_u64(seed);
        let (length, windows, delays): (_, &[u64], &[u64]) = match backend {
            Backend::Cluster => (80, &[0, 4, 12, 12], &[1, 3, 25]),
            Backend::RealCluster | Backend::Redis => (24, &[0, 3, 7, 7], &[1, 2]),
        };
        let mut choose = |all: &[u64]| Duration::from_secs(*all.choose(&mut dice).unwrap());
        let (window, after) = (choose(windows), choose(delays));
        let servers = dice.random_range(3..=4);
        if !window.is_zero() {
            // Without this draw, these seeds would have other visits and faults.
            _ = dice.random_ratio(3, 4);
        }
        let mut plan = Self {
            backend,
            servers,
            window,
            is_exclusive: dice.random_ratio(1, 3),
            seats: dice.random_ratio(2, 3).then_some(3),
            after,
            tabs: Vec::new(),
            kicks: Vec::new(),
            reconnects: ReconnectPlan::default(),
            faults: Vec::new(),
            end: START + Duration::from_secs(length),
        };
        for player in 0..WITNESS {
            plan.add_visits(player, &mut dice);
        }
        // Its own generator leaves the other plans as they are.
        let mut redis_dice = (backend == Backend::Redis && !matches!(seed % 16, 1 | 9..=11))
            .then(|| SmallRng::seed_from_u64(!seed));
        let mut at = START;
        while !seed.is_multiple_of(4) {
            at += between(&mut dice, 3_000, length * 200);
            if at >= plan.end {
                break;
            }
            let fault = match seed % 4 {
                1 => Fault::Deploy,
                _ => plan.random_fault(length, &mut dice),
            };
            let fault = (redis_dice.as_mut())
                .and_then(|dice| plan.redis_fault_instead_of(&fault, seed, dice))
                .map_or(fault, Fault::Redis);
            plan.add_kick_near(at, &mut dice);
            if backend == Backend::Redis {
                plan.add_witness(at, &fault);
            }
            let busy_for = fault.length();
            plan.faults.push((at, fault));
            at += busy_for;
        }
        plan.reconnects = ReconnectPlan::new(seed, &plan);
        plan
    }

    /// How long after the last tab or fault every event has arrived.
    pub fn tail(&self) -> Duration {
        self.window + self.after + Duration::from_secs(24)
    }

    /// The servers' lease on Redis. It limits the settling time, for which a loss needs the default.
    pub fn redis_lease(&self) -> Duration {
        Duration::from_secs(if self.redis_fault_count() > 0 { 3 } else { 1 })
    }

    fn redis_fault_count(&self) -> usize {
        let faults = self.faults.iter();
        faults.filter(|it| matches!(it.1, Fault::Redis(_))).count()
    }

    /// Replaces every other fault, and at least one of the first two.
    fn redis_fault_instead_of(
        &self,
        fault: &Fault,
        seed: u64,
        dice: &mut SmallRng,
    ) -> Option<RedisFault> {
        let earlier = self.redis_fault_count();
        let is_due = earlier == 0 && !self.faults.is_empty();
        // With the longer lease, a restore would settle for longer than an outage may last.
        let is_replaced = is_due || matches!(fault, Fault::Restore) || dice.random_bool(0.5);
        is_replaced.then(|| RedisFault::new(seed.wrapping_add(earlier as u64), self.servers, dice))
    }

    /// Tabs overlap, follow each other as in a reload, or lie so far apart that an event is due.
    fn add_visits(&mut self, player: usize, dice: &mut SmallRng) {
        let mut at = START + between(dice, 0, 4_000);
        while at + Duration::from_secs(1) < self.end {
            let closes_at = (at + between(dice, 300, 12_000)).min(self.end);
            let (server, quits) = (dice.random_range(0..self.servers), dice.random_ratio(1, 3));
            self.tabs.push(Tab {
                player,
                server,
                opens_at: at,
                closes_at,
                quits,
            });
            if dice.random_ratio(1, 8) {
                let (server, at) = (
                    dice.random_range(0..self.servers),
                    at + between(dice, 0, 9_000),
                );
                self.kicks.push(Kick {
                    player,
                    server,
                    at: at.min(self.end),
                });
            }
            at = match dice.random_range(0..8) {
                0 => at,
                1 | 2 => at + closes_at.saturating_sub(at) / 2,
                3 => closes_at,
                4 | 5 => closes_at + between(dice, 0, 6_000),
                _ => closes_at + self.window + self.after + between(dice, 0, 12_000),
            };
        }
    }

    /// Kicks a player who is connected when a fault begins, a few seconds into that fault.
    fn add_kick_near(&mut self, at: Duration, dice: &mut SmallRng) {
        let open = self
            .tabs
            .iter()
            .filter(|it| it.opens_at < at && at < it.closes_at);
        if let Some(tab) = open
            .max_by_key(|it| it.closes_at)
            .filter(|_| dice.random_bool(0.5))
        {
            let (player, server) = (tab.player, (tab.server + 1) % self.servers);
            let at = (at + between(dice, 0, 5_000)).min(self.end);
            self.kicks.push(Kick { player, server, at });
        }
    }

    /// Adds the visits that depend on a repair, which random ones rarely do: a session that is away during
    /// a loss of data, and a kick and a login that a server misses while it is cut off.
    fn add_witness(&mut self, at: Duration, fault: &Fault) {
        const LEAD: Duration = Duration::from_millis(1_500);
        const MOMENT: Duration = Duration::from_millis(200);
        let cut_off = match *fault {
            Fault::Pause { server, length } => Some((server, at, length)),
            Fault::Partition { length, .. } => Some((0, at, length)),
            Fault::Redis(fault) => {
                let (begins_at, late) = (at + fault.preparation(), fault.late);
                let on_time = late.map_or(0, |it| (it.server + 1) % self.servers);
                let paused = late.filter(|it| it.absence == IncidentKind::Pause);
                if paused.is_none() {
                    self.add_witness_tab(
                        on_time,
                        begins_at.saturating_sub(LEAD),
                        begins_at.saturating_sub(MOMENT),
                    );
                }
                paused.map(|it| (it.server, begins_at, it.delay))
            }
            Fault::Deploy | Fault::Crashes { .. } | Fault::FullMemory { .. } | Fault::Restore => {
                None
            }
        };
        if let Some((server, from, length)) = cut_off {
            // It outlasts the server's recovery.
            self.add_witness_tab(server, from.saturating_sub(LEAD), from + length + 4 * LEAD);
            self.add_witness_tab(server, from + MOMENT, from + LEAD);
            self.kicks.push(Kick {
                player: WITNESS,
                server: self.servers - 1 - usize::from(server == self.servers - 1),
                at: (from + length / 2).min(self.end),
            });
        }
    }

    fn add_witness_tab(&mut self, server: usize, opens_at: Duration, closes_at: Duration) {
        if opens_at < self.end {
            self.tabs.push(Tab {
                player: WITNESS,
                server,
                opens_at,
                closes_at: closes_at.min(self.end),
                quits: false,
            });
        }
    }

    fn random_fault(&self, plan_seconds: u64, dice: &mut SmallRng) -> Fault {
        let server = dice.random_range(0..self.servers);
        let length = between(dice, 2_000, plan_seconds * 300);
        match dice.random_range(0..12) {
            0 => Fault::Deploy,
            1..=3 => Fault::Crashes {
                server,
                times: 1,
                down_for: length,
            },
            4 => Fault::Crashes {
                server,
                times: 3,
                down_for: between(dice, 100, 1_500),
            },
            5 | 6 => Fault::Pause { server, length },
            7..=9 => Fault::Partition {
                servers: dice.random_range(1..=2),
                length,
            },
            10 => Fault::FullMemory { length },
            _ => Fault::Restore,
        }
    }
}

impl Fault {
    /// How long a server runs between two crashes of a loop.
    pub const UPTIME_IN_LOOP: Duration = Duration::from_secs(3);

    fn length(&self) -> Duration {
        match *self {
            Self::Deploy | Self::Restore => Duration::from_secs(5),
            Self::Crashes {
                times, down_for, ..
            } => (down_for + Self::UPTIME_IN_LOOP) * times,
            Self::Pause { length, .. }
            | Self::Partition { length, .. }
            | Self::FullMemory { length } => length,
            Self::Redis(fault) => fault.length(),
        }
    }
}

pub(super) fn between(dice: &mut SmallRng, min_ms: u64, max_ms: u64) -> Duration {
    Duration::from_millis(dice.random_range(min_ms..=max_ms))
}
