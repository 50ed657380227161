//! Public types for tracked sessions and their diffs.

use std::collections::BTreeMap;

use bytes::Bytes;
use headcount_cluster::NodeId;
use serde::{Deserialize, Serialize};

use super::json;
use super::reference::{PresenceRef, StoredRef};

/// A tracked session. In JSON: `{"meta":"level 7","reference":".."}`, without the node.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
#[doc(alias = "PresenceEntry")]
pub struct Present {
    /// The session's identifier.
    pub reference: PresenceRef,
    /// The node on which it is tracked; `None` without a cluster, on the Redis backend, while it
    /// is away, and for a client of the Redis port, which may reconnect to any node.
    pub node: Option<NodeId>,
    /// Application-defined metadata, for example a name or a status.
    pub meta: Bytes,
    #[doc(hidden)] // for rosters
    pub is_away: bool,
}

impl Present {
    /// A session of another backend.
    #[doc(hidden)]
    pub fn of_backend(reference: StoredRef, meta: Bytes, is_away: bool) -> Self {
        Self {
            reference: reference.into(),
            node: None,
            meta,
            is_away,
        }
    }

    /// Its position among its player's sessions.
    #[doc(hidden)]
    pub fn rank(&self) -> (bool, StoredRef) {
        (self.is_away, self.reference.stored())
    }
}

/// Sessions by the key they are tracked under: at least one for each key, in the same order on every
/// node. In a cluster, a roster's sessions that are away come last.
pub type Presences = BTreeMap<Bytes, Vec<Present>>;

/// The changes to a topic since the previous diff.
///
/// | to show | use |
/// |---|---|
/// | who is in a room, once each | [`arrived`](Self::arrived) and [`gone`](Self::gone) |
/// | each device or connection, and its meta | [`joins`](Self::joins) and [`leaves`](Self::leaves) |
///
/// A player may have several sessions under one key. A player who reconnects to another node may
/// join there before the old session is detected as dead. That produces two joins and one leave,
/// but the player never left the room, so `arrived` and `gone` do not report the reconnect.
/// Applying those two fields diff by diff always yields the keys of
/// [`presences`](crate::Tracking::presences).
///
/// A session that joined and left between two diffs is not reported. One whose metadata was
/// [updated](crate::Tracked::update) appears in `leaves` with the old metadata and in `joins` with
/// the new.
///
/// # JSON
/// A diff is serialized as the Redis port sends it, without its topic and its sessions' nodes. To
/// send a whole list, convert it to a diff.
///
/// ```
/// # use headcount_presence::{Diff, LocalPresence, Tracking};
/// # tokio::runtime::Builder::new_current_thread().build().unwrap().block_on(async {
/// let presence = LocalPresence::new();
/// let alice = presence.track("room:1", "alice", "level 7").await?;
/// let list = Diff::from(presence.presences("room:1").await?);
/// assert_eq!(serde_json::json!(list), serde_json::json!({
///     "arrived": ["alice"],
///     "gone": [],
///     "joins": { "alice": [{ "meta": "level 7", "reference": alice.reference().to_string() }] },
///     "leaves": {},
///     "snapshot": true,
/// }));
/// # Ok::<(), headcount_presence::Error>(())
/// # }).unwrap();
/// ```
#[derive(Debug, Clone, Default, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Diff {
    /// Keys that had no session and now have one, in byte order.
    #[serde(with = "json::texts")]
    pub arrived: Vec<Bytes>,
    /// Keys that had a session and now have none, in byte order.
    #[serde(with = "json::texts")]
    pub gone: Vec<Bytes>,
    /// Sessions that joined. Their key may already have had other sessions.
    #[serde(with = "json::presences")]
    pub joins: Presences,
    /// Sessions that left. Their key may still have other sessions.
    #[serde(with = "json::presences")]
    pub leaves: Presences,
    #[serde(rename = "snapshot")]
    pub(crate) is_snapshot: bool,
    #[serde(skip)]
    pub(crate) topic: Bytes,
}

/// Compares the changes only, so that a first diff equals a later one with the same joins.
impl PartialEq for Diff {
    fn eq(&self, other: &Self) -> bool {
        (&self.arrived, &self.gone, &self.joins, &self.leaves)
            == (&other.arrived, &other.gone, &other.joins, &other.leaves)
    }
}

/// A whole list, in the form of a stream's first diff.
impl From<Presences> for Diff {
    fn from(presences: Presences) -> Self {
        Self {
            arrived: presences.keys().cloned().collect(),
            joins: presences,
            is_snapshot: true,
            ..Self::default()
        }
    }
}

impl Diff {
    /// The topic of the stream that yielded it. Empty for a diff that was converted or deserialized.
    pub fn topic(&self) -> &Bytes {
        &self.topic
    }

    /// Whether it lists the whole topic, as the first diff of a stream does.
    pub fn is_snapshot(&self) -> bool {
        self.is_snapshot
    }

    /// Whether no session joined, left or changed its metadata. If so, `arrived` and `gone` are
    /// empty too.
    pub fn is_empty(&self) -> bool {
        self.joins.is_empty() && self.leaves.is_empty()
    }
}
