//! Public types for tracked sessions and their diffs.

use std::collections::BTreeMap;
use std::fmt;

use bytes::Bytes;
use headcount_cluster::{NodeId, Origin};
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use super::json;
use super::login::Login;

/// The identifier of a tracked session: unique in the cluster, and stable while the session is
/// tracked. Identifiers sort by node, then by age, except those of Redis clients. A node's sessions in
/// rosters sort after its others, and their identifiers contain the time of the login.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct PresenceRef(u128);

impl PresenceRef {
    /// The length of the text form.
    #[doc(hidden)]
    pub const DIGITS: usize = 32;

    pub(crate) const MIN: Self = Self(0);
    pub(crate) const MAX: Self = Self(u128::MAX);

    /// The identifier of the session whose entry was first written by operation `seq` of `origin`.
    #[doc(hidden)]
    pub fn new(origin: Origin, seq: u64) -> Self {
        Self(u128::from(origin.0) << 64 | u128::from(seq))
    }

    /// The origin under which a session of a node was first written.
    #[doc(hidden)]
    pub fn origin(self) -> Origin {
        Origin((self.0 >> 64) as u64)
    }

    /// The login of a roster's session. `None` for other sessions, and for those of releases before
    /// 0.1.9.
    #[doc(hidden)]
    pub fn login(self) -> Option<Login> {
        Login::from_bits(self.0 as u64)
    }

    /// The identifier of a client's session. It depends only on what the client sends, so that any
    /// node computes the same after a reconnect, and the hash must never change. No sequence number
    /// has the highest bit set, so it differs from those of [`new`](Self::new).
    pub(crate) fn of_client(topic: &[u8], key: &[u8], id: &[u8]) -> Self {
        let high = xxh3_64_with_seed(key, xxh3_64(topic));
        let low = xxh3_64_with_seed(id, high) | 1 << 63;
        Self(u128::from(high) << 64 | u128::from(low))
    }

    /// Reads the text form.
    #[doc(hidden)]
    pub fn parse(digits: &[u8]) -> Option<Self> {
        let text = std::str::from_utf8(digits)
            .ok()
            .filter(|text| text.len() == Self::DIGITS)?;
        u128::from_str_radix(text, 16).ok().map(Self)
    }

    /// Its text form, without the cost of a formatter.
    #[doc(hidden)]
    pub fn digits(self) -> [u8; Self::DIGITS] {
        const HEX: &[u8; 16] = b"0123456789abcdef";
        let mut digits = [0; Self::DIGITS];
        for (pair, byte) in digits
            .as_chunks_mut()
            .0
            .iter_mut()
            .zip(self.0.to_be_bytes())
        {
            *pair = [HEX[usize::from(byte >> 4)], HEX[usize::from(byte & 0xf)]];
        }
        digits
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
    pub fn of_backend(reference: PresenceRef, meta: Bytes, is_away: bool) -> Self {
        Self {
            reference,
            node: None,
            meta,
            is_away,
        }
    }

    /// Its position among its player's sessions.
    #[doc(hidden)]
    pub fn rank(&self) -> (bool, PresenceRef) {
        (self.is_away, self.reference)
    }
}

/// Sessions by the key they are tracked under: at least one for each key, in the order of their
/// references. In a cluster, a roster's sessions that are away come last.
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
