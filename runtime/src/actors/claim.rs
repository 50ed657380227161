//! A claim: that an actor exists, and which node runs it. Only `compare_and_set` changes one.

use std::fmt;

use headcount_cluster::NodeId;

/// The term of a claim that its host has given up.
pub(super) const VACANT: &str = "-";

/// It is stored as its fields in this order, with blanks between them.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Claim {
    pub(super) node: NodeId,
    /// The host's lease.
    pub(super) term: Box<str>,
    /// Grows with each new beginning from a save.
    pub(super) epoch: u64,
    /// Tells the actor from earlier ones with its id.
    pub(super) birth: Box<str>,
    /// Whether the host saw no more than half of the nodes when it claimed, as one does that is cut off.
    pub(super) is_doubtful: bool,
}

impl Claim {
    pub(super) fn parse(value: &[u8]) -> Option<Self> {
        let mut words = str::from_utf8(value).ok()?.split(' ');
        let (node, term) = (words.next()?.parse().ok()?, words.next()?.into());
        let (epoch, birth) = (words.next()?.parse::<u32>().ok()?.into(), words.next()?.into());
        Some(Self { node, term, epoch, birth, is_doubtful: words.next() == Some("doubtful") })
    }

    /// Whether both speak of the same actor in memory, under any term.
    pub(super) fn is_same_run(&self, other: &Self) -> bool {
        (&self.node, self.epoch, &self.birth) == (&other.node, other.epoch, &other.birth)
    }

    /// Whether this host keeps its actor when a split heals and the `other` claim shows. Without this rule one node
    /// that was cut off would take all actors of the fleet back to their old saves.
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
