//! The choice of a host's backup nodes.
//!
//! A host uses the same ones for all its actors. If each actor had its own, almost any three
//! simultaneous failures would lose some. Other things being equal, they are the host's successors
//! on a ring of hashed names, so each node stores the copies of equally many hosts.

use headcount_cluster::{NodeId, Origin};
use headcount_locks::topology::Zone;
use xxhash_rust::xxh3::xxh3_64;

/// In a cluster of this many nodes or fewer, all nodes get every snapshot.
pub(super) const MAX_NODES_WITHOUT_COPIES: usize = 3;

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct BackupNode {
    pub(super) name: NodeId,
    pub(super) origin: Origin,
}

/// Another node that accepts copies.
pub(super) struct Candidate<'a> {
    pub(super) node: BackupNode,
    pub(super) zone: &'a Zone,
    pub(super) is_persistent: bool,
    /// Whether a request to it has recently timed out.
    pub(super) is_slow: bool,
}

/// What a host needs.
pub(super) struct Request<'a> {
    pub(super) host: &'a NodeId,
    pub(super) zone: &'a Zone,
    pub(super) count: usize,
    /// Whether one of the nodes must be persistent, so that a power failure loses no copy.
    pub(super) needs_disk: bool,
}

/// Returns no nodes if snapshots are to go to all nodes.
pub(super) fn select(request: &Request<'_>, mut candidates: Vec<Candidate<'_>>) -> Vec<BackupNode> {
    if candidates.len() <= request.count.max(MAX_NODES_WITHOUT_COPIES - 1) {
        return Vec::new();
    }
    let position = |name: &NodeId| xxh3_64(name.as_str().as_bytes());
    let mut chosen: Vec<Candidate<'_>> = Vec::new();
    while chosen.len() < request.count {
        let needs_disk = request.needs_disk && chosen.is_empty();
        let best = (candidates.iter().enumerate())
            .filter(|(_, it)| it.is_persistent || !needs_disk)
            .min_by_key(|(_, it)| {
                (
                    it.is_slow,
                    it.zone == request.zone,
                    it.zone.region() != request.zone.region(),
                    chosen.iter().any(|other| other.zone == it.zone),
                    position(&it.node.name).wrapping_sub(position(request.host)),
                )
            });
        let Some((index, _)) = best else {
            return Vec::new();
        };
        chosen.push(candidates.remove(index));
    }
    chosen.into_iter().map(|it| it.node).collect()
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    /// Each node is `NAME ZONE`, optionally followed by `disk` or `slow`. Returns the sorted names.
    fn backups_of(host: &str, nodes: &[&str], count: usize) -> Vec<String> {
        let words: Vec<Vec<&str>> = nodes.iter().map(|it| it.split(' ').collect()).collect();
        let zones: BTreeMap<&str, Zone> = (words.iter())
            .map(|words| (words[0], Zone(words[1].to_owned())))
            .collect();
        let others = words.iter().filter(|words| words[0] != host);
        let candidates = others.map(|words| Candidate {
            node: BackupNode {
                name: NodeId::new(words[0]).unwrap(),
                origin: Origin(0),
            },
            zone: &zones[words[0]],
            is_persistent: words.contains(&"disk"),
            is_slow: words.contains(&"slow"),
        });
        let request = Request {
            host: &NodeId::new(host).unwrap(),
            zone: &zones[host],
            count,
            needs_disk: words.iter().any(|words| words.contains(&"disk")),
        };
        let selected = select(&request, candidates.collect());
        let mut names: Vec<_> = selected.iter().map(|it| it.name.to_string()).collect();
        names.sort();
        names
    }

    #[test]
    fn backups_are_in_other_zones_of_the_region_and_one_has_a_disk() {
        for (nodes, count, expected) in [
            (&["a 1", "b 2", "c 3"][..], 2, &[][..]),
            (&["a 1", "b 2", "c 3"], 1, &[]),
            (&["a 1", "b 2", "c 3", "d 4"], 3, &[]),
            (&["a 1", "b 2", "c 3", "d 4"], usize::MAX, &[]),
            (&["a 1", "b 1", "c 2", "d 2"], 2, &["c", "d"]),
            (&["a 1", "b 2 slow", "c 3", "d 4"], 2, &["c", "d"]),
            (&["a eu/1", "b us/1", "c eu/2", "d eu/3"], 2, &["c", "d"]),
            (&["a eu/1", "b eu/1", "c eu/1", "d us/1"], 1, &["d"]),
            (&["a 1", "b 1 disk", "c 1", "d 2"], 2, &["b", "d"]),
            (&["a 1 disk", "b 2", "c 3", "d 4"], 2, &[]),
        ] {
            assert_eq!(backups_of("a", nodes, count), expected, "{nodes:?}");
        }
        let nodes = ["a 1", "b 2", "c 2", "d 2", "e 3"];
        assert!(backups_of("a", &nodes, 2).contains(&"e".to_owned()));
    }

    #[test]
    fn without_zones_each_node_stores_the_copies_of_two_hosts() {
        let nodes: Vec<String> = (0..24).map(|index| format!("n{index} same")).collect();
        let nodes: Vec<&str> = nodes.iter().map(String::as_str).collect();
        let mut counts: BTreeMap<String, usize> = BTreeMap::new();
        for name in (0..24).flat_map(|index| backups_of(&format!("n{index}"), &nodes, 2)) {
            *counts.entry(name).or_default() += 1;
        }
        assert_eq!(counts.into_values().collect::<Vec<_>>(), [2; 24]);
    }
}
