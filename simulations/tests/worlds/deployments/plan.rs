//! The plan of a seed: how the clusters are deployed, and what then happens to them.

use std::fmt;

use headcount_simulations::generator::SeededRng;

/// The most nodes of a cluster, apart from those that a deploy is replacing.
pub(super) const MAX_NODES: usize = 4;

/// The second is a copy of the first, with the same cluster name, key and node names.
pub(super) const CLUSTERS: [&str; 2] = ["production", "staging"];

pub(super) const TOPICS: [Topic; 6] = [
    Topic::MistypedSeed,
    Topic::DnsFault,
    Topic::StaleSeed,
    Topic::SideBySide,
    Topic::NetworkPolicy,
    Topic::Partition,
];

#[derive(Debug, Clone)]
pub(super) struct Plan {
    pub(super) topic: Topic,
    pub(super) setup: Setup,
    /// The number of nodes with which each cluster begins.
    pub(super) sizes: Vec<usize>,
    pub(super) first_start: Pace,
    /// Each step, with the index of its cluster.
    pub(super) steps: Vec<(usize, Step)>,
}

/// What a plan certainly contains. Its other steps are random.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Topic {
    MistypedSeed,
    /// An outage, or records that do not follow a deploy.
    DnsFault,
    /// One cluster reuses an address that the seeds of the other still name.
    StaleSeed,
    /// Two clusters move their nodes within one pool of addresses, and nobody makes a mistake.
    SideBySide,
    NetworkPolicy,
    Partition,
}

/// How all clusters of a plan are deployed.
#[derive(Debug, Clone, Copy, Default)]
#[allow(clippy::struct_excessive_bools)] // they are independent
pub(super) struct Setup {
    pub(super) seed_kind: SeedKind,
    pub(super) has_data_dir: bool,
    pub(super) has_key: bool,
    /// Whether a replacement has the name and the volume of its predecessor, as in a `StatefulSet`.
    pub(super) keeps_names: bool,
    /// Whether a replacement has the address of its predecessor, if that has stopped.
    pub(super) keeps_addresses: bool,
    /// Whether connections to an unused address hang instead of being refused.
    pub(super) has_silent_addresses: bool,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum SeedKind {
    /// The addresses of up to three nodes.
    #[default]
    List,
    /// The address of the first node.
    FirstNode,
    /// A DNS name for each cluster.
    Name,
    /// The same DNS name in both clusters, which their search domains complete, as in Kubernetes.
    ShortName,
    Balancer,
}

#[derive(Debug, Clone, Copy)]
pub(super) enum Step {
    Deploy(Strategy, Option<Fault>),
    ScaleUp,
    ScaleDown,
    /// One node crashes, and comes back or is replaced.
    Crash {
        downtime_secs: u64,
        is_replaced: bool,
    },
    /// A full shutdown and a cold start.
    Shutdown(Stop, Pace),
    /// All nodes of all clusters lose power, and start again together.
    PowerFailure,
    /// `cut_off` nodes are partitioned from the rest, and nodes restart on each side.
    Partition {
        cut_off: usize,
        restarts: [Restart; 2],
    },
    /// The cluster shrinks, and nobody updates its seeds. The other grows, with the free address.
    LeaveStaleSeed,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Strategy {
    /// Each node stops before its replacement starts.
    Rolling,
    /// Each node stops once its replacement is ready.
    Surge,
    /// All nodes stop once all replacements are ready.
    BlueGreen,
    /// All nodes stop once they have seen a replacement join.
    Hasty,
}

/// What is wrong during a deploy, until that halts or ends.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Fault {
    MistypedPort,
    MistypedHost,
    DnsOutage {
        delay_secs: u64,
    },
    StaleRecords,
    /// New nodes are cut off from the old ones.
    NetworkPolicy {
        rejects: bool,
    },
}

#[derive(Debug, Clone, Copy)]
pub(super) enum Stop {
    Together,
    /// Clients keep writing, so each file is newer than the one before.
    OneByOne,
    /// One node crashes, and the others lose power after further writes.
    CrashThenPowerFailure,
}

/// How the nodes of a cold start follow each other.
#[derive(Debug, Clone, Copy)]
pub(super) struct Pace {
    pub(super) gap_ms: u64,
    /// Whether they start in the order in which they stopped, so with the oldest file first.
    pub(super) is_oldest_first: bool,
}

#[derive(Debug, Clone, Copy)]
pub(super) enum Restart {
    Nobody,
    One,
    All,
}

impl Plan {
    pub(super) fn new(seed: u64) -> Self {
        let rng = &mut SeededRng::new(seed);
        let topic = TOPICS[seed as usize % TOPICS.len()];
        let has_copy = matches!(topic, Topic::StaleSeed | Topic::SideBySide) || rng.percent(15);
        let setup = Setup::new(rng, topic, has_copy);
        let mut sizes = vec![rng.one(&[1, 2, 3, 3]); 1 + usize::from(has_copy)];
        if has_copy && rng.percent(50) {
            sizes[1] = rng.one(&[1, 2, 3]);
        }
        let mut generator = Generator {
            setup,
            sizes: sizes.clone(),
            steps: Vec::new(),
            rng: rng.fork(1),
        };
        generator.add_steps(topic);
        Self {
            topic,
            setup,
            sizes,
            first_start: Pace::new(rng),
            steps: generator.steps,
        }
    }
}

impl Setup {
    fn new(rng: &mut SeededRng, topic: Topic, has_copy: bool) -> Self {
        let allows_addresses = u64::from(topic != Topic::DnsFault);
        let kinds = [
            (SeedKind::List, 4 * allows_addresses),
            (SeedKind::FirstNode, allows_addresses * u64::from(!has_copy)),
            (SeedKind::Name, 2),
            (SeedKind::ShortName, 2),
            (SeedKind::Balancer, 3 * allows_addresses),
        ];
        let seed_kind = rng.weighted(&kinds).unwrap();
        let keeps_addresses = match seed_kind {
            SeedKind::FirstNode => true,
            _ if topic == Topic::SideBySide => false,
            SeedKind::List => rng.percent(70),
            SeedKind::Name | SeedKind::ShortName | SeedKind::Balancer => rng.percent(25),
        };
        Self {
            seed_kind,
            has_data_dir: rng.percent(50),
            has_key: rng.percent(15),
            keeps_names: rng.percent(50),
            keeps_addresses,
            has_silent_addresses: rng.percent(50),
        }
    }
}

impl SeedKind {
    /// How many nodes the configuration lists. With none, it names a record or a load balancer.
    pub(super) fn listed_nodes(self) -> usize {
        match self {
            Self::List => 3,
            Self::FirstNode => 1,
            Self::Name | Self::ShortName | Self::Balancer => 0,
        }
    }

    pub(super) fn is_dns(self) -> bool {
        matches!(self, Self::Name | Self::ShortName)
    }
}

impl Pace {
    pub(super) const TOGETHER: Self = Self {
        gap_ms: 0,
        is_oldest_first: true,
    };

    /// The longest gap exceeds `join_timeout`.
    fn new(rng: &mut SeededRng) -> Self {
        Self {
            gap_ms: rng.one(&[0, 0, 300, 2_900, 12_000]),
            is_oldest_first: rng.percent(70),
        }
    }
}

struct Generator {
    setup: Setup,
    /// The sizes of the clusters after the steps so far.
    sizes: Vec<usize>,
    steps: Vec<(usize, Step)>,
    rng: SeededRng,
}

impl Generator {
    fn add_steps(&mut self, topic: Topic) {
        if self.rng.percent(50) {
            self.add_random();
        }
        let cluster = self.rng.index(self.sizes.len());
        match topic {
            Topic::MistypedSeed | Topic::DnsFault | Topic::NetworkPolicy => {
                self.add_deploy(cluster, topic);
            }
            Topic::StaleSeed => {
                self.add_stale_seed(cluster);
                if self.rng.percent(25) {
                    let cluster = self.rng.index(2);
                    self.add_stale_seed(cluster);
                }
                self.add_random();
            }
            Topic::SideBySide => {
                self.add_deploy(cluster, topic);
                self.add_deploy(1 - cluster, topic);
            }
            Topic::Partition => self.add_partition(cluster),
        }
        self.add_random();
    }

    fn add_random(&mut self) {
        let cluster = self.rng.index(self.sizes.len());
        let size = self.sizes[cluster];
        match self.rng.below(12) {
            0 | 1 => self.add_deploy(cluster, Topic::SideBySide),
            2 => {
                let topic = self.rng.one(&TOPICS);
                self.add_deploy(cluster, topic);
            }
            3 if size < MAX_NODES => self.add(cluster, Step::ScaleUp),
            4 if size > 1 => self.add(cluster, Step::ScaleDown),
            3..=6 => {
                let crash = Step::Crash {
                    downtime_secs: self.rng.one(&[0, 1, 8]),
                    is_replaced: self.rng.percent(50),
                };
                self.add(cluster, crash);
            }
            7 => self.add_partition(cluster),
            8 => self.add(cluster, Step::PowerFailure),
            _ => {
                let stops = [Stop::Together, Stop::OneByOne, Stop::CrashThenPowerFailure];
                let shutdown = Step::Shutdown(self.rng.one(&stops), Pace::new(&mut self.rng));
                self.add(cluster, shutdown);
            }
        }
    }

    /// Adds a deploy, with a fault if the topic has one.
    fn add_deploy(&mut self, cluster: usize, topic: Topic) {
        let rng = &mut self.rng;
        let fault = match topic {
            Topic::MistypedSeed => Some(rng.one(&[Fault::MistypedPort, Fault::MistypedHost])),
            Topic::DnsFault if self.setup.seed_kind.is_dns() => {
                let outages = [0, 5].map(|delay_secs| Fault::DnsOutage { delay_secs });
                Some(rng.one(&[outages[0], outages[1], Fault::StaleRecords]))
            }
            Topic::NetworkPolicy => Some(Fault::NetworkPolicy {
                rejects: rng.percent(50),
            }),
            Topic::DnsFault | Topic::StaleSeed | Topic::SideBySide | Topic::Partition => None,
        };
        // Two nodes cannot have one name or one address.
        let may_overlap = !self.setup.keeps_names && self.setup.seed_kind != SeedKind::FirstNode;
        let overlap = u64::from(may_overlap);
        let strategies = [
            (Strategy::Rolling, 2),
            (Strategy::Surge, 3 * overlap),
            (Strategy::BlueGreen, 2 * overlap),
            (Strategy::Hasty, 2 * overlap * u64::from(fault.is_none())),
        ];
        let strategy = rng.weighted(&strategies).unwrap();
        self.add(cluster, Step::Deploy(strategy, fault));
    }

    fn add_partition(&mut self, cluster: usize) {
        if self.sizes[cluster] == 1 {
            self.add(cluster, Step::ScaleUp);
        }
        let restarts = [Restart::Nobody, Restart::One, Restart::All, Restart::All];
        let partition = Step::Partition {
            cut_off: 1 + self.rng.index(self.sizes[cluster] / 2),
            restarts: [self.rng.one(&restarts), self.rng.one(&restarts)],
        };
        self.add(cluster, partition);
    }

    fn add_stale_seed(&mut self, cluster: usize) {
        if self.sizes[cluster] == 1 {
            self.add(cluster, Step::ScaleUp);
        }
        if self.sizes[1 - cluster] == MAX_NODES {
            self.add(1 - cluster, Step::ScaleDown);
        }
        self.add(cluster, Step::LeaveStaleSeed);
    }

    fn add(&mut self, cluster: usize, step: Step) {
        match step {
            Step::ScaleUp => self.sizes[cluster] += 1,
            Step::ScaleDown => self.sizes[cluster] -= 1,
            Step::LeaveStaleSeed => {
                self.sizes[cluster] -= 1;
                self.sizes[1 - cluster] += 1;
            }
            Step::Deploy(..)
            | Step::Crash { .. }
            | Step::Shutdown(..)
            | Step::PowerFailure
            | Step::Partition { .. } => {}
        }
        self.steps.push((cluster, step));
    }
}

impl fmt::Display for Plan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "{:?}", self.setup)?;
        write!(f, "  start {:?} nodes: {:?}", self.sizes, self.first_start)?;
        for (cluster, step) in &self.steps {
            write!(f, "\n  {}: {step:?}", CLUSTERS[*cluster])?;
        }
        Ok(())
    }
}
