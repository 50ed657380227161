//! What followers of a topic are told of its sessions.

use std::collections::BTreeMap;
use std::fmt;

use bytes::Bytes;
use headcount_cluster::{NodeId, Origin};

/// The name of a tracked session: unique in the cluster, and the same as long as the session is tracked. Names sort by
/// node, then by age.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct PresenceRef(u128);

impl PresenceRef {
    /// How many digits it has.
    pub(crate) const DIGITS: usize = 32;

    /// Of the session whose row an origin wrote first with this operation.
    pub(crate) fn new(origin: Origin, seq: u64) -> Self {
        Self(u128::from(origin.0) << 64 | u128::from(seq))
    }

    pub(crate) fn parse(digits: &[u8]) -> Option<Self> {
        let text = std::str::from_utf8(digits).ok().filter(|text| text.len() == Self::DIGITS)?;
        u128::from_str_radix(text, 16).ok().map(Self)
    }
}

impl fmt::Display for PresenceRef {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:032x}", self.0)
    }
}

impl fmt::Debug for PresenceRef {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "PresenceRef({self})")
    }
}

/// A tracked session.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Present {
    /// The session's name.
    pub reference: PresenceRef,
    /// The node on which it is tracked; `None` for a presence without a cluster.
    pub node: Option<NodeId>,
    /// What its tracker says of it, for example a name or a status.
    pub meta: Bytes,
}

/// Sessions by the key they are tracked under: at least one for each key, in the order of their references.
pub type Presences = BTreeMap<Bytes, Vec<Present>>;

/// What has changed under a topic since the diff before.
///
/// | to show | use |
/// |---|---|
/// | who is in a room, once each | [`arrived`](Self::arrived) and [`gone`](Self::gone) |
/// | each device or connection, and its meta | [`joins`](Self::joins) and [`leaves`](Self::leaves) |
///
/// A player may have several sessions under one key. One that reconnects on another node joins there before her old
/// session is found to be dead and leaves: she has then joined twice and left once, and is still in the room. `arrived`
/// and `gone` say nothing of that. Applied diff by diff, they always give the keys of
/// [`presences`](crate::Tracking::presences).
///
/// A session that came and went between two diffs is in neither part. One whose meta was
/// [updated](crate::Tracked::update) is in both, with its old meta in `leaves` and the new one in `joins`.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Diff {
    /// Sessions that have come. The key may have had others before.
    pub joins: Presences,
    /// Sessions that have left. The key may have others still.
    pub leaves: Presences,
    /// Keys that had no session and now have one, in byte order.
    pub arrived: Vec<Bytes>,
    /// Keys that had a session and now have none, in byte order.
    pub gone: Vec<Bytes>,
}

impl Diff {
    /// Whether no session came, left or changed its meta. Then no key arrived or is gone either.
    pub fn is_empty(&self) -> bool {
        self.joins.is_empty() && self.leaves.is_empty()
    }
}
