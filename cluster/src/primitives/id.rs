//! Node identity: names, incarnations and origins.
//!
//! A [`NodeId`] is the name that an operator configures, and is stable across restarts. An
//! [`Incarnation`] distinguishes runs of the same node. An [`Origin`] hashes both into 64 bits. The
//! origin identifies the author of a write, and is the only one of the three that is stored in
//! every entry. Invariant: two runs never share an origin, because sequence numbers are counted per
//! origin and would otherwise collide.

use std::cmp::Ordering;
use std::fmt;
use std::hash::{Hash, Hasher};
use std::str::FromStr;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

/// The longest node name, in bytes: a host or pod name.
pub const MAX_NODE_ID_BYTES: usize = 63;

/// The start of the names of the CLI's temporary nodes, which count towards no quorum.
pub const TOOL_PREFIX: &str = "headcount-tool:";

/// The longest wire form of a name, in bytes. It is short because every gossip datagram contains
/// the names.
const MAX_WIRE_BYTES: usize = 32;

/// The separator between the hash and the suffix in the wire form of a long name.
const WIRE_SEPARATOR: &str = "..";

/// Hexadecimal digits of the hash of a long name on the wire: 40 bits.
const WIRE_HASH_DIGITS: usize = 10;

/// Low bits of an incarnation that are random, so that a clock set back cannot repeat one.
pub(super) const RANDOM_BITS: u32 = 20;

/// The stable name of a node: 1 to [`MAX_NODE_ID_BYTES`] bytes of `A-Z a-z 0-9 . _ : -`.
///
/// Nodes exchange at most 32 bytes of a name. A longer name is sent as its hash and its last 20
/// bytes, because pod names differ in their suffix: peers see
/// `game-server-eu-west-1-7d9f8b6c5d-x2x9k` as `189c734de9..t-1-7d9f8b6c5d-x2x9k`. Equality,
/// ordering, hashing and serialization use this short form, so that all nodes agree on them. The
/// full name is for display, and only the node itself knows it.
#[derive(Clone, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct NodeId {
    wire: Arc<str>,
    whole: Arc<str>,
}

impl NodeId {
    /// Validates `name` and creates a node name from it.
    ///
    /// # Errors
    /// [`InvalidNodeId`] if the name is empty, is too long or contains an invalid character.
    pub fn new(name: impl AsRef<str>) -> Result<Self, InvalidNodeId> {
        let name = name.as_ref();
        if name.is_empty() || name.len() > MAX_NODE_ID_BYTES {
            return Err(InvalidNodeId::Length {
                name: name.chars().take(64).collect(),
                bytes: name.len(),
            });
        }
        match name
            .chars()
            .find(|c| !c.is_ascii_alphanumeric() && !matches!(c, '.' | '_' | ':' | '-'))
        {
            Some(character) => Err(InvalidNodeId::Character {
                name: name.to_owned(),
                character,
            }),
            None => Ok(Self::from_valid(name)),
        }
    }

    fn from_valid(name: &str) -> Self {
        let whole: Arc<str> = name.into();
        let wire = if name.len() > MAX_WIRE_BYTES {
            wire_form(name).into()
        } else {
            Arc::clone(&whole)
        };
        Self { wire, whole }
    }

    /// Returns the form of the name that all nodes know, at most 32 bytes long. Use this form as a
    /// key in shared data.
    pub fn as_str(&self) -> &str {
        &self.wire
    }

    /// Returns the full name, which `Display` also prints. For a peer with a long name, this is the
    /// same as [`as_str`](Self::as_str).
    pub fn whole(&self) -> &str {
        &self.whole
    }

    /// Whether this is the temporary node of a command such as `headcount backup`. Its name begins
    /// with `headcount-tool:`, and it counts towards no quorum.
    pub fn is_tool(&self) -> bool {
        self.wire.starts_with(TOOL_PREFIX)
    }
}

/// Shortens a long name to a hash and a suffix. Peers and stored data identify the node by the
/// result, so the format must never change.
fn wire_form(name: &str) -> String {
    let hash = xxhash_rust::xxh3::xxh3_64(name.as_bytes()) >> (64 - 4 * WIRE_HASH_DIGITS);
    let end = &name[name.len() - (MAX_WIRE_BYTES - WIRE_HASH_DIGITS - WIRE_SEPARATOR.len())..];
    format!("{hash:0WIRE_HASH_DIGITS$x}{WIRE_SEPARATOR}{end}")
}

impl PartialEq for NodeId {
    fn eq(&self, other: &Self) -> bool {
        self.wire == other.wire
    }
}

impl Eq for NodeId {}

impl PartialOrd for NodeId {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for NodeId {
    fn cmp(&self, other: &Self) -> Ordering {
        self.wire.cmp(&other.wire)
    }
}

impl Hash for NodeId {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.wire.hash(state);
    }
}

impl AsRef<str> for NodeId {
    fn as_ref(&self) -> &str {
        self.as_str()
    }
}

impl fmt::Display for NodeId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.whole)
    }
}

impl fmt::Debug for NodeId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}", &*self.whole)
    }
}

impl FromStr for NodeId {
    type Err = InvalidNodeId;
    fn from_str(name: &str) -> Result<Self, InvalidNodeId> {
        Self::new(name)
    }
}

impl TryFrom<String> for NodeId {
    type Error = InvalidNodeId;
    fn try_from(name: String) -> Result<Self, InvalidNodeId> {
        Self::new(name)
    }
}

impl From<NodeId> for String {
    fn from(id: NodeId) -> Self {
        id.as_str().to_owned()
    }
}

/// The reason why a string is not a valid node name.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum InvalidNodeId {
    /// Empty or longer than [`MAX_NODE_ID_BYTES`].
    #[error("the node name {name:?} has {bytes} bytes; it may have 1 to {MAX_NODE_ID_BYTES}")]
    Length {
        /// The name, truncated to 64 characters.
        name: String,
        /// The full length in bytes.
        bytes: usize,
    },
    /// The name contains a character that is not allowed.
    #[error(
        "the node name {name:?} contains {character:?}; it may have only letters, digits, '.', \
         '_', ':' and '-'"
    )]
    Character {
        /// The name.
        name: String,
        /// The first offending character.
        character: char,
    },
}

/// A number that identifies one run of a node. It increases at every restart and is never reused.
///
/// The high bits come from the wall clock and the low bits are random, so it differs even after a
/// fast restart or after the clock was set back. A peer that knows a higher incarnation reports it
/// in the handshake, and the node then chooses a number above it ([`Incarnation::above`]).
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Incarnation(pub u64);

impl Incarnation {
    /// Creates the incarnation of a run that starts at `wall_ms`, using the low bits of `random`.
    #[doc(alias = "random")]
    pub fn draw(wall_ms: u64, random: u64) -> Self {
        Self((wall_ms << RANDOM_BITS) | (random & ((1 << RANDOM_BITS) - 1)))
    }

    /// A number that is higher than both `self` and `other`, again with random low bits.
    #[must_use]
    pub fn above(self, other: Self, random: u64) -> Self {
        let next_ms = (self.0.max(other.0) >> RANDOM_BITS).saturating_add(1);
        Self::draw(next_ms, random)
    }
}

impl fmt::Display for Incarnation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:x}", self.0)
    }
}

/// The author of a write: one run of one node. It is a stable 64-bit hash of the node's name and
/// incarnation.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Origin(pub u64);

impl Origin {
    /// Returns the origin of the given incarnation of a node.
    pub fn of(node: &NodeId, incarnation: Incarnation) -> Self {
        Self::of_wire_name(node.as_str(), incarnation)
    }

    /// The same for a name in the form of [`NodeId::as_str`].
    pub(crate) fn of_wire_name(name: &str, incarnation: Incarnation) -> Self {
        Self(xxhash_rust::xxh3::xxh3_64_with_seed(
            name.as_bytes(),
            incarnation.0,
        ))
    }
}

impl fmt::Debug for Origin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "o{:x}", self.0)
    }
}

impl fmt::Display for Origin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "o{:x}", self.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::primitives::codec;
    use crate::primitives::member::Member;
    use crate::primitives::rendezvous::home;

    const POD: &str = "game-server-eu-west-1-7d9f8b6c5d-x2x9k";
    const POD_ON_THE_WIRE: &str = "189c734de9..t-1-7d9f8b6c5d-x2x9k";

    #[test]
    fn a_name_is_accepted_at_63_bytes_and_refused_at_64() {
        let longest = "x".repeat(63);
        assert_eq!(NodeId::new(&longest).unwrap().to_string(), longest);
        let refused = NodeId::new("x".repeat(64)).unwrap_err();
        assert!(matches!(refused, InvalidNodeId::Length { bytes: 64, .. }));
        assert!(
            refused
                .to_string()
                .ends_with(" has 64 bytes; it may have 1 to 63"),
            "{refused}"
        );
        assert!(NodeId::new("").is_err());
        assert!(NodeId::new("with space").is_err());
    }

    #[test]
    fn a_name_over_32_bytes_is_sent_as_a_hash_and_a_suffix() {
        let short = "x".repeat(32);
        assert_eq!(NodeId::new(&short).unwrap().as_str(), short);
        assert_eq!(NodeId::new(POD).unwrap().as_str(), POD_ON_THE_WIRE);
        assert_ne!(
            NodeId::new(format!("a{short}")).unwrap(),
            NodeId::new(format!("b{short}")).unwrap()
        );
    }

    /// The rule for a name on the wire and in stored data: 1 to 32 bytes.
    fn is_valid_when_encoded(name: &str) -> bool {
        let is_allowed = |c: char| c.is_ascii_alphanumeric() || matches!(c, '.' | '_' | ':' | '-');
        (1..=32).contains(&name.len()) && name.chars().all(is_allowed)
    }

    #[test]
    fn a_shortened_name_fits_the_encoding_and_identifies_the_same_node() {
        let node = NodeId::new(POD).unwrap();
        let incarnation = Incarnation(7);
        let member = Member {
            node: node.clone(),
            incarnation,
            addr: ([10, 0, 0, 1], 7946).into(),
        };
        let sent = codec::encode(&member);
        let (name, ..): (String, u64, std::net::SocketAddr) = codec::decode(&sent).unwrap();
        assert!(is_valid_when_encoded(&name), "{name}");
        let read: Member = codec::decode(&sent).unwrap();
        assert_eq!(read, member);
        assert_eq!(read.origin(), member.origin());
        assert_eq!(read.node.cmp(&node), Ordering::Equal);
        assert_eq!((node.whole(), read.node.whole()), (POD, POD_ON_THE_WIRE));
        let other = NodeId::new("game-2").unwrap();
        for key in 0..100_u8 {
            assert_eq!(
                home(&[key], [&node, &other]),
                home(&[key], [&read.node, &other])
            );
        }
    }

    #[test]
    fn two_starts_in_the_same_millisecond_have_different_origins() {
        let node = NodeId::new("game-1").unwrap();
        let first = Incarnation::draw(1_000, 1);
        let second = Incarnation::draw(1_000, 2);
        assert_ne!(Origin::of(&node, first), Origin::of(&node, second));
    }

    #[test]
    fn an_incarnation_above_another_is_higher_even_when_the_clock_was_set_back() {
        let old = Incarnation::draw(5_000, u64::MAX);
        let new = Incarnation::draw(1_000, 7).above(old, 7);
        assert!(new > old);
    }
}
