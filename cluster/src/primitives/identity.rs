//! Cluster identity: what tells two clusters with the same name and keys apart.
//!
//! The founder of a cluster draws an id. A merge keeps the ids of both sides, so that a node which
//! was stopped meanwhile still recognises its cluster. An identity is therefore a grow-only set, and
//! two nodes belong to one cluster if their sets intersect.

use std::collections::BTreeSet;
use std::fmt;
use std::num::ParseIntError;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

use super::id::RANDOM_BITS;
use super::member::Member;

/// The most ids in an identity: the oldest and the newest half of this number.
pub const MAX_IDS: usize = 16;

/// The id of a cluster, shown as 16 hexadecimal digits. An older cluster has a smaller id.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct ClusterId(u64);

impl ClusterId {
    /// The id of the cluster that this node founds. Its incarnation has its start time and random
    /// bits, and its address separates nodes whose randomness is the same.
    pub(crate) fn founded_by(founder: &Member) -> Self {
        let addr = xxhash_rust::xxh3::xxh3_64(founder.addr.to_string().as_bytes());
        Self(founder.incarnation.0 ^ addr >> (u64::BITS - RANDOM_BITS))
    }
}

impl fmt::Display for ClusterId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}", self.0)
    }
}

impl fmt::Debug for ClusterId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl FromStr for ClusterId {
    type Err = ParseIntError;

    fn from_str(text: &str) -> Result<Self, ParseIntError> {
        u64::from_str_radix(text, 16).map(Self)
    }
}

/// The ids of a cluster and of those that it has merged with. It is empty while a new node belongs
/// to no cluster.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "BTreeSet<ClusterId>")]
pub struct ClusterIdentity(BTreeSet<ClusterId>);

impl ClusterIdentity {
    /// The id by which operators know the cluster: the oldest.
    pub fn id(&self) -> Option<ClusterId> {
        self.0.first().copied()
    }

    /// All ids, the oldest first.
    pub fn ids(&self) -> impl Iterator<Item = ClusterId> {
        self.0.iter().copied()
    }

    /// Whether it names no cluster.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Whether both name the same cluster.
    pub fn matches(&self, other: &Self) -> bool {
        !self.0.is_disjoint(&other.0)
    }

    /// Whether they name different clusters. An empty identity neither matches nor conflicts.
    pub fn conflicts_with(&self, other: &Self) -> bool {
        !self.is_empty() && !other.is_empty() && !self.matches(other)
    }

    /// The identity of both clusters after a merge.
    #[must_use]
    pub fn union(&self, other: &Self) -> Self {
        self.ids().chain(other.ids()).collect()
    }
}

impl From<BTreeSet<ClusterId>> for ClusterIdentity {
    fn from(mut ids: BTreeSet<ClusterId>) -> Self {
        let surplus = MAX_IDS / 2..ids.len().saturating_sub(MAX_IDS / 2);
        let mut index = 0..;
        ids.retain(|_| index.next().is_some_and(|it| !surplus.contains(&it)));
        Self(ids)
    }
}

impl FromIterator<ClusterId> for ClusterIdentity {
    fn from_iter<I: IntoIterator<Item = ClusterId>>(ids: I) -> Self {
        BTreeSet::from_iter(ids).into()
    }
}

/// What a data file says about its cluster.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct StoredIdentity {
    /// It is empty if the file has none.
    pub identity: ClusterIdentity,
    /// A hash of each seed list with which the cluster has run.
    pub seed_lists: BTreeSet<u64>,
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn any_identity() -> impl Strategy<Value = ClusterIdentity> {
        prop::collection::vec(0..40u64, 0..30)
            .prop_map(|ids| ids.into_iter().map(ClusterId).collect())
    }

    proptest! {
        /// Otherwise linked nodes would send each other their identities for ever.
        #[test]
        fn unions_converge_in_any_order_and_keep_the_oldest_id(
            a in any_identity(), b in any_identity(), c in any_identity()
        ) {
            let all = a.union(&b).union(&c);
            prop_assert_eq!(&all, &c.union(&a).union(&b));
            prop_assert_eq!(&all, &all.union(&a));
            prop_assert!(all.ids().count() <= MAX_IDS);
            prop_assert_eq!(all.id(), [a, b, c].iter().filter_map(ClusterIdentity::id).min());
        }
    }

    #[test]
    fn an_id_is_read_as_it_is_shown() {
        let id = ClusterId(0xabc);
        assert_eq!(id.to_string(), "0000000000000abc");
        assert_eq!(id.to_string().parse(), Ok(id));
    }
}
