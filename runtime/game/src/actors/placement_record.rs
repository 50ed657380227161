//! Placement records. A *claim* records that an actor exists and which node runs it. It is changed
//! only with `compare_and_set`.

use std::fmt;

use headcount_cluster::NodeId;

/// The term of a claim that its host has released.
pub(super) const RELEASED_TERM: &str = "-";

/// Stored as its fields in this order, separated by spaces.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct PlacementClaim {
    pub(super) node: NodeId,
    /// The term of the host's lease.
    pub(super) term: Box<str>,
    /// Increases each time the actor is restored from a snapshot.
    pub(super) epoch: u64,
    /// A unique token that distinguishes the actor from earlier ones with the same id.
    pub(super) creation_id: Box<str>,
    /// Whether the host could reach at most half of the nodes when it made the claim, as in a
    /// minority partition.
    pub(super) is_minority: bool,
}

impl PlacementClaim {
    pub(super) fn parse(value: &[u8]) -> Option<Self> {
        let mut fields = str::from_utf8(value).ok()?.split(' ');
        let (node, term) = (fields.next()?.parse().ok()?, fields.next()?.into());
        let (epoch, creation_id) = (
            fields.next()?.parse::<u32>().ok()?.into(),
            fields.next()?.into(),
        );
        Some(Self {
            node,
            term,
            epoch,
            creation_id,
            is_minority: fields.next() == Some("doubtful"),
        })
    }

    /// Whether both claims refer to the same in-memory instance, regardless of the term.
    pub(super) fn is_same_instance(&self, other: &Self) -> bool {
        (&self.node, self.epoch, &self.creation_id)
            == (&other.node, other.epoch, &other.creation_id)
    }

    /// Whether this claim's instance survives when a partition heals and `other` appears. Without
    /// this rule, one isolated node would roll back every actor in the cluster to an old snapshot.
    pub(super) fn outranks(&self, other: &Self) -> bool {
        other.is_minority
            && (!self.is_minority
                || self.creation_id == other.creation_id && self.epoch < other.epoch)
    }
}

impl fmt::Display for PlacementClaim {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            node,
            term,
            epoch,
            creation_id,
            is_minority,
        } = self;
        write!(
            f,
            "{} {term} {epoch} {creation_id}{}",
            node.as_str(),
            if *is_minority { " doubtful" } else { "" }
        )
    }
}
