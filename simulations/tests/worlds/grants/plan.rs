//! What a seed generates. The victims and the timing of an episode are chosen when it is played.

use headcount_simulations::generator::SeededRng;

/// The most nodes, except during a deploy.
pub(super) const MAX_NODES: usize = 7;

/// Consecutive seeds begin with each of these in turn.
const EPISODES: [Episode; 13] = [
    Episode::Kill,
    Episode::Partition(Cut::Reject),
    Episode::Halves,
    Episode::Storm,
    Episode::Pause,
    Episode::PowerLoss,
    Episode::Partition(Cut::Drop),
    Episode::KillWhileScaling,
    Episode::Partition(Cut::OneWay),
    Episode::Deploy,
    Episode::PartialPartition,
    Episode::RollingRestart,
    Episode::Scale,
];

#[derive(Debug)]
pub(super) struct Plan {
    pub(super) nodes: usize,
    pub(super) has_disks: bool,
    /// Whether a proxy relays all connections, so that a kill looks like a silent loss.
    pub(super) has_proxies: bool,
    pub(super) layout: Layout,
    pub(super) episodes: Vec<Episode>,
}

/// Which nodes tend to fail together.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Layout {
    Independent,
    /// So many zones, which the nodes know from their `zone` setting.
    Zones(usize),
    /// So many machines, whose pods have addresses of their own and no `zone`.
    Hosts(usize),
}

/// Each begins in a healthy cluster, and ends with a repair.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Episode {
    /// Any number of processes, at once or in turn.
    Kill,
    /// Kills while nodes join or leave, so during a change of voters.
    KillWhileScaling,
    PowerLoss,
    Pause,
    Partition(Cut),
    /// A partition into two sides of the same size.
    Halves,
    /// Two groups cannot reach each other, but a third reaches both.
    PartialPartition,
    RollingRestart,
    /// New nodes start, and then the old ones leave or are killed.
    Deploy,
    Scale,
    /// Overlapping faults of all kinds, which also hit elections and new generations.
    Storm,
}

/// How the network separates two groups.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Cut {
    Drop,
    /// A firewall resets connections and refuses new ones.
    Reject,
    OneWay,
}

impl Plan {
    pub(super) fn new(seed: u64) -> Self {
        let mut rng = SeededRng::new(seed);
        let mut episodes = vec![EPISODES[seed as usize % EPISODES.len()]];
        for _ in 0..rng.below(3) {
            let other = rng.one(&EPISODES);
            episodes.push(rng.one(&[other, other, Episode::Storm]));
        }
        let groups = rng.one(&[2, 3, 3]);
        Self {
            nodes: 1 + rng.index(MAX_NODES),
            has_disks: rng.percent(50),
            has_proxies: rng.percent(20),
            layout: rng.one(&[
                Layout::Independent,
                Layout::Independent,
                Layout::Zones(groups),
                Layout::Hosts(groups),
            ]),
            episodes,
        }
    }
}
