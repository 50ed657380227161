//! Seed digests: a summary of a node's seeds, by which two nodes tell whether they were deployed
//! together.
//!
//! A seed that leads to a node does not show that, because its address may have been reused. The
//! nodes of one deployment also have mostly the same seeds, and those of two deployments do not.

use std::collections::BTreeSet;
use std::net::SocketAddr;

use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64;

/// The most addresses in a digest. Those with the smallest hashes are kept, so that two long lists
/// keep the same ones.
pub const MAX_DIGEST_ADDRS: usize = 32;

/// A summary of a node's seeds. The default is that of a node without any.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SeedDigest {
    /// The hash of the configured list.
    list: Option<u64>,
    /// The hashes of the addresses to which it last resolved.
    addrs: BTreeSet<u32>,
    /// How many of its names have never resolved.
    unresolved: u8,
}

impl SeedDigest {
    /// Summarises a configured list, and the addresses of each of its entries.
    pub fn new<A: IntoIterator<Item = SocketAddr>>(
        seeds: &[String],
        addrs: impl IntoIterator<Item = A>,
    ) -> Self {
        let hash_all = |addrs: A| addrs.into_iter().map(hash_addr).collect();
        let hashes: Vec<Vec<u32>> = addrs.into_iter().map(hash_all).collect();
        let sorted: BTreeSet<u32> = hashes.iter().flatten().copied().collect();
        Self {
            list: (!seeds.is_empty()).then(|| hash_list(seeds)),
            addrs: sorted.into_iter().take(MAX_DIGEST_ADDRS).collect(),
            unresolved: hashes.iter().filter(|it| it.is_empty()).count() as u8,
        }
    }

    /// Whether the node has no seeds.
    pub fn is_empty(&self) -> bool {
        self.list.is_none()
    }

    /// Whether both lead to the same addresses, or are the same list while one does not resolve.
    pub fn is_identical(&self, other: &Self) -> bool {
        if self.addrs.is_empty() || other.addrs.is_empty() {
            self.list == other.list
        } else {
            self.addrs == other.addrs
        }
    }

    /// Whether the other leads to all of these addresses too.
    pub fn is_part_of(&self, other: &Self) -> bool {
        self.addrs.is_subset(&other.addrs)
    }

    /// Whether the nodes at `addr` and `other_addr` *share seeds*: most of the shorter list is in the
    /// other. A node without seeds has nothing to compare, and shares them with any node.
    pub fn is_shared(&self, addr: SocketAddr, other: &Self, other_addr: SocketAddr) -> bool {
        // If each node lists all but itself, their entries for each other are one common seed.
        let lists_only = |digest: &Self, listed, unlisted| {
            digest.addrs.contains(&hash_addr(listed))
                && !digest.addrs.contains(&hash_addr(unlisted))
        };
        let list_each_other =
            lists_only(self, other_addr, addr) && lists_only(other, addr, other_addr);
        let common = self.addrs.intersection(&other.addrs).count();
        let is_partly_resolved =
            self.list == other.list && common == self.addrs.len().min(other.addrs.len());
        self.is_empty()
            || other.is_empty()
            || is_partly_resolved
            || 2 * (common + usize::from(list_each_other)) > self.len().min(other.len())
    }

    fn len(&self) -> usize {
        self.addrs.len() + usize::from(self.unresolved)
    }
}

/// Hashes a configured seed list, whatever its order. Data files store the result, so it must never
/// change.
pub fn hash_list(seeds: &[String]) -> u64 {
    let sorted: BTreeSet<&str> = seeds.iter().map(String::as_str).collect();
    xxh3_64(Vec::from_iter(sorted).join(",").as_bytes())
}

fn hash_addr(addr: SocketAddr) -> u32 {
    xxh3_64(format!("{} {}", addr.ip(), addr.port()).as_bytes()) as u32
}

#[cfg(test)]
mod tests {
    use super::*;

    fn addr(host: u8) -> SocketAddr {
        ([10, 0, 0, host], 7946).into()
    }

    fn digest(hosts: &[u8]) -> SeedDigest {
        let seeds: Vec<String> = hosts.iter().map(|it| addr(*it).to_string()).collect();
        SeedDigest::new(&seeds, hosts.iter().map(|it| [addr(*it)]))
    }

    #[test]
    fn nodes_share_seeds_if_most_of_the_shorter_list_is_in_the_other() {
        let cases: [(&str, &[u8], &[u8], bool); 10] = [
            ("the same list", &[1, 2, 3], &[3, 2, 1], true),
            ("one machine is replaced", &[1, 2, 3], &[2, 3, 4], true),
            ("blue and green", &[1, 3, 4], &[1, 2, 3, 4, 5, 6], true),
            ("a shorter list", &[2], &[2, 3, 4], true),
            ("no seeds", &[2, 3, 4], &[], true),
            ("each lists the other", &[2], &[1], true),
            ("each lists the others", &[2, 3], &[1, 3], true),
            ("a reused address", &[1, 2, 3], &[8, 9], false),
            ("a reused address that both list", &[1, 2], &[2, 9], false),
            ("two reused addresses", &[2, 3, 4], &[1, 8, 9], false),
        ];
        for (case, first, second, expected) in cases {
            let (first, second) = (digest(first), digest(second));
            assert_eq!(
                first.is_shared(addr(1), &second, addr(2)),
                expected,
                "{case}"
            );
            assert_eq!(
                second.is_shared(addr(2), &first, addr(1)),
                expected,
                "{case}"
            );
        }
    }

    #[test]
    fn a_name_is_compared_by_its_addresses_unless_it_does_not_resolve() {
        let named = |name: &str, hosts: &[u8]| {
            SeedDigest::new(&[name.to_owned()], [hosts.iter().copied().map(addr)])
        };
        let running = named("game:7946", &[1, 3, 4]);
        for (other, expected) in [
            (named("game:7946", &[]), true),
            (named("gmae:7946", &[]), false),
            (named("game:7946", &[1, 2, 8, 9]), false),
            (named("game.production:7946", &[1, 2, 3, 4]), true),
        ] {
            assert_eq!(running.is_shared(addr(1), &other, addr(2)), expected);
        }
    }

    #[test]
    fn names_that_have_not_resolved_do_not_shorten_a_list() {
        let names = ["a:1", "b:1", "c:1"].map(str::to_owned);
        let partial = SeedDigest::new(&names, [Some(addr(2)), None, None]);
        let complete = SeedDigest::new(&names, [2, 3, 4].map(|it| [addr(it)]));
        assert!(partial.is_shared(addr(1), &complete, addr(2)));
        assert!(!partial.is_shared(addr(1), &digest(&[2, 8, 9]), addr(2)));
    }

    #[test]
    fn the_stored_hash_of_a_list_does_not_change() {
        let seeds = ["b:2".to_owned(), "a:1".to_owned()];
        assert_eq!(hash_list(&seeds), xxh3_64(b"a:1,b:2"));
    }
}
