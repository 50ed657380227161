//! Fixed retry intervals and timeouts.
//!
//! They are defined here and not in the IO code, so that a simulation that runs only the state
//! machines uses the same timing.

use std::time::Duration;

/// The initial delay between rounds of seed probes while no seed has been reached.
pub const MIN_PROBE_DELAY: Duration = Duration::from_millis(300);

/// The longest delay between rounds of seed probes.
pub const MAX_PROBE_DELAY: Duration = Duration::from_secs(5);

/// A link that lasted this long is considered healthy, and is redialed without a delay.
pub const HEALTHY_LINK_AGE: Duration = Duration::from_secs(5);

/// The time between two Gone notices to the same incarnation.
pub const NOTICE_INTERVAL: Duration = Duration::from_secs(2);

/// The approximate number of nodes that contact a Down member or a missing seed in each gossip
/// round, regardless of cluster size.
pub const CONTACTS_PER_ROUND: usize = 2;

/// The number of gossip rounds that a starting node waits before it may start a new cluster. By
/// then, every live node that can reach it has contacted it. Three seconds at the default interval.
pub const DISCOVERY_ROUNDS: u64 = 15;

/// The shortest time between two new incarnations, so that a faulty peer cannot make this node
/// reincarnate in a loop.
pub const MIN_REINCARNATION_INTERVAL: Duration = Duration::from_secs(1);
