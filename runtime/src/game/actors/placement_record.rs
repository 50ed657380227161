//! Placement records. A *claim* records that an actor exists and which node runs it. It is changed only with
//! `compare_and_set`.

use std::fmt;

use headcount_cluster::NodeId;

/// The term of a claim that its host has released.
pub(super) const VACANT: &str = "-";

/// Stored as its fields in this order, separated by spaces.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Claim {
    pub(super) node: NodeId,
    /// The term of the host's lease.
    pub(super) term: Box<str>,
    /// Increases each time the actor is restored from a snapshot.
    pub(super) epoch: u64,
    /// A unique token that distinguishes the actor from earlier ones with the same id.
    pub(super) birth: Box<str>,
    /// Whether the host could reach at most half of the nodes when it made the claim, as in a minority partition.
    pub(super) is_doubtful: bool,
}

impl Claim {
    pub(super) fn parse(value: &[u8]) -> Option<Self> {
        let mut words = str::from_utf8(value).ok()?.split(' ');
        let (node, term) = (words.next()?.parse().ok()?, words.next()?.into());
        let (epoch, birth) = (words.next()?.parse::<u32>().ok()?.into(), words.next()?.into());
        Some(Self { node, term, epoch, birth, is_doubtful: words.next() == Some("doubtful") })
    }

    /// Whether both claims refer to the same in-memory instance, regardless of the term.
    pub(super) fn is_same_run(&self, other: &Self) -> bool {
        (&self.node, self.epoch, &self.birth) == (&other.node, other.epoch, &other.birth)
    }

    /// Whether this claim's instance survives when a partition heals and `other` appears. Without this rule, one
    /// isolated node would roll back every actor in the cluster to an old snapshot.
    pub(super) fn outranks(&self, other: &Self) -> bool {
        other.is_doubtful && (!self.is_doubtful || self.birth == other.birth && self.epoch < other.epoch)
    }
}

impl fmt::Display for Claim {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { node, term, epoch, birth, is_doubtful } = self;
        write!(f, "{} {term} {epoch} {birth}{}", node.as_str(), if *is_doubtful { " doubtful" } else { "" })
    }
}
