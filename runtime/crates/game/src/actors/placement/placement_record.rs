//! Placement records. A *claim* records that an actor exists and which node runs it. It is changed
//! only with `compare_and_set`.

use std::fmt;

use headcount_cluster::{NodeId, WallMs};

/// The term of a claim that its host has released.
pub(in crate::actors) const RELEASED_TERM: &str = "-";

/// The term of a sleeping actor's claim, which the time of its alarm may follow. The term of a lease
/// is hexadecimal.
const SLEEPING_TERM: char = 'z';

/// Separates the region in a creation id. A stored claim has no field for it.
const REGION_SEPARATOR: char = '@';

/// Stored as its fields in this order, separated by spaces.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct PlacementClaim {
    pub(crate) node: NodeId,
    /// The term of the host's lease.
    pub(in crate::actors) term: Box<str>,
    /// Increases each time the actor is restored from a snapshot.
    pub(in crate::actors) epoch: u64,
    /// A unique token that distinguishes the actor from earlier ones with the same id.
    pub(in crate::actors) creation_id: Box<str>,
    /// Release 0.1 marked the claims of a minority. A stored mark still breaks a tied vote.
    pub(in crate::actors) is_doubtful: bool,
}

impl PlacementClaim {
    pub(crate) fn parse(value: &[u8]) -> Option<Self> {
        let mut fields = str::from_utf8(value).ok()?.split(' ');
        let (node, term) = (fields.next()?.parse().ok()?, fields.next()?.into());
        let (epoch, creation_id) = (parse_epoch(fields.next()?)?, fields.next()?.into());
        Some(Self {
            node,
            term,
            epoch,
            creation_id,
            is_doubtful: fields.next() == Some("doubtful"),
        })
    }

    /// The term for an actor that falls asleep.
    pub(in crate::actors) fn sleeping_term(alarm: Option<WallMs>) -> Box<str> {
        let time = alarm.map_or_default(|at| at.0.to_string());
        format!("{SLEEPING_TERM}{time}").into()
    }

    /// The creation id for a new actor.
    pub(in crate::actors) fn creation_id(token: String, region: Option<&str>) -> Box<str> {
        match region {
            Some(region) => format!("{token}{REGION_SEPARATOR}{region}").into(),
            None => token.into(),
        }
    }

    pub(in crate::actors) fn is_asleep(&self) -> bool {
        self.term.starts_with(SLEEPING_TERM)
    }

    /// Whether the claim names the term of a host, which may have ended.
    pub(in crate::actors) fn has_host(&self) -> bool {
        &*self.term != RELEASED_TERM && !self.is_asleep()
    }

    /// When a sleeping actor must wake.
    pub(in crate::actors) fn alarm(&self) -> Option<WallMs> {
        let time = self.term.strip_prefix(SLEEPING_TERM)?;
        time.parse().ok().map(WallMs)
    }

    /// The region of the node that asked for the actor's creation.
    pub(crate) fn region(&self) -> Option<&str> {
        Some(self.creation_id.split_once(REGION_SEPARATOR)?.1)
    }

    /// Whether both claims refer to the same in-memory instance, regardless of the term.
    pub(in crate::actors) fn is_same_instance(&self, other: &Self) -> bool {
        (&self.node, self.epoch, &self.creation_id)
            == (&other.node, other.epoch, &other.creation_id)
    }
}

impl fmt::Display for PlacementClaim {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            node,
            term,
            epoch,
            creation_id,
            is_doubtful,
        } = self;
        write!(
            f,
            "{} {term} {epoch} {creation_id}{}",
            node.as_str(),
            if *is_doubtful { " doubtful" } else { "" }
        )
    }
}

/// Accepts only numbers that are far from an overflow.
pub(super) fn parse_epoch(text: &str) -> Option<u64> {
    text.parse().ok().filter(|epoch| *epoch < 1 << 62)
}
