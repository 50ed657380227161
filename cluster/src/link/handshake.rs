//! The link handshake: its two messages, and the decision to accept or refuse a node.
//!
//! The dialer sends a [`Hello`], and the acceptor replies with a [`HelloReply`]. Both begin with a
//! magic number, the range of protocol versions and a length. No later version may change this
//! prefix, only the body after it. The decision is pure: [`check_hello`] compares the hello with
//! this node's state. Invariants: a node never accepts a node of another cluster, a second process
//! joining under the name of a live node, or an incarnation that it considers Gone; and every
//! refusal gives the operator its reason.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use serde::{Deserialize, Serialize};

use crate::config::ClusterConfig;
use crate::primitives::codec;
use crate::primitives::id::{Incarnation, NodeId};
use crate::primitives::identity::ClusterIdentity;
use crate::primitives::limits::{
    MAX_CLUSTER_NAME_BYTES, MAX_HANDSHAKE_BYTES, MAX_INCARNATIONS, MAX_SHARED_SETTINGS,
};
use crate::primitives::member::Member;
use crate::primitives::seed_digest::SeedDigest;

/// The oldest link protocol version that this build supports. Clients have their own
/// [versions](super::client_handshake::VERSIONS).
pub const PROTOCOL_MIN: u16 = 13;

/// The newest link protocol version that this build supports.
pub const PROTOCOL_MAX: u16 = 13;

/// What every handshake message begins with.
pub const MAGIC: [u8; 8] = *b"\x89hdcnt\r\n";

/// Bytes before the body: magic, lowest and highest version, length of the body.
pub const PREFIX_BYTES: usize = MAGIC.len() + 6;

/// A range of protocol versions, both ends included.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Versions {
    /// The oldest.
    pub min: u16,
    /// The newest.
    pub max: u16,
}

impl Versions {
    /// The versions that this build supports between nodes.
    pub const OURS: Self = Self {
        min: PROTOCOL_MIN,
        max: PROTOCOL_MAX,
    };

    /// The newest version in both ranges.
    pub fn common(self, other: Self) -> Option<u16> {
        let newest = self.max.min(other.max);
        (newest >= self.min.max(other.min)).then_some(newest)
    }
}

/// The purpose of a dialer's connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Intent {
    /// A probe: checks whether the dialer may join, without creating a link.
    Join,
    /// Establishes a link.
    Link,
    /// Only notifies the acceptor that the dialer no longer accepts its incarnation.
    GoneNotice,
    /// Opens an [idle connection](super::idle).
    Idle,
}

/// The dialer's handshake message. Its first three fields are the same in every version, for
/// [`decode_dialer`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Hello {
    /// The dialer's cluster.
    pub cluster: String,
    /// The dialer's settings that must be equal on all nodes.
    pub shared_settings: BTreeMap<String, String>,
    /// The dialer.
    pub member: Member,
    /// The purpose of the connection.
    pub intent: Intent,
    /// The node that the dialer expects to reach, if known.
    pub expected: Option<NodeId>,
    /// Set if the dialer no longer accepts the acceptor's incarnation.
    pub notice: Option<GoneNotice>,
    /// Whether the dialer is ready, that is, has its cluster's data.
    pub is_ready: bool,
    /// The cluster to which the dialer belongs.
    pub affiliation: Affiliation,
}

/// The evidence of which cluster a node belongs to, among those with the same name and keys.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Affiliation {
    /// Its cluster's identity, which a new node lacks.
    pub identity: ClusterIdentity,
    /// Its seeds.
    pub seeds: SeedDigest,
    /// What its data file means for a merge.
    pub file: FileStatus,
    /// Whether most of its seeds lead to new nodes with other seeds, which should then accept it.
    pub insists: bool,
}

/// What a node's data file means for a merge that no operator has asked for.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum FileStatus {
    /// It has none.
    #[default]
    Absent,
    /// The file is that of the cluster with which the node runs.
    InUse,
    /// The node has started from it, and has yet to meet its cluster. If a running cluster has other
    /// files, one of the two has the wrong directory.
    Loaded,
    /// The same, and the file was written with other seeds. The new ones may be those of another
    /// cluster.
    LoadedWithNewSeeds,
}

impl FileStatus {
    /// Whether the clusters of two such nodes may be halves of one.
    pub fn allows_merge_with(self, other: Self) -> bool {
        let allows = |own: Self, other: Self| match own {
            Self::Absent | Self::InUse => true,
            Self::Loaded => other == Self::Absent,
            Self::LoadedWithNewSeeds => false,
        };
        allows(self, other) && allows(other, self)
    }
}

/// A notice that the sender no longer accepts an incarnation, because it is Gone or a higher one of
/// the same node was seen.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct GoneNotice {
    /// The incarnation.
    pub incarnation: Incarnation,
    /// The highest known incarnation of that node. Its next incarnation must be higher.
    pub highest: Incarnation,
}

impl GoneNotice {
    /// Creates a notice for `member`. `highest` is the highest known incarnation of its node.
    pub fn new(member: &Member, highest: Option<Incarnation>) -> Self {
        let incarnation = member.incarnation;
        Self {
            incarnation,
            highest: highest.map_or(incarnation, |highest| highest.max(incarnation)),
        }
    }
}

/// The acceptor's handshake message.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum HelloReply {
    /// The dialer is accepted.
    Accepted {
        /// The acceptor.
        member: Member,
        /// The protocol version for this connection.
        version: u16,
        /// Whether the acceptor is ready, that is, has its cluster's data.
        is_ready: bool,
        /// The cluster to which the acceptor belongs.
        affiliation: Affiliation,
    },
    /// The dialer is refused, and the acceptor closes the connection.
    Refused(Refusal),
    /// The dialer of a seed probe has another identity, or has none and other seeds. The acceptor
    /// closes the connection.
    Unrelated {
        /// The acceptor.
        member: Member,
        /// The cluster to which the acceptor belongs.
        affiliation: Affiliation,
    },
}

/// Why a node was refused. Its `Display` is for the operator of the refused node.
#[derive(
    Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, thiserror::Error,
)]
#[non_exhaustive]
pub enum Refusal {
    /// The acceptor belongs to another cluster.
    #[error(
        "it belongs to the cluster {theirs:?}, and this node to {ours:?}; check the seed list and \
         the `cluster` setting of both nodes"
    )]
    OtherCluster {
        /// The acceptor's cluster.
        theirs: String,
        /// The refused node's cluster.
        ours: String,
    },
    /// The two nodes differ in a setting that must be equal on all nodes.
    #[error(
        "its `{setting}` is {theirs}, and this node's is {ours}; this setting must be the same on \
         all nodes: correct it where it is wrong, and restart those nodes"
    )]
    OtherSetting {
        /// The setting's name.
        setting: String,
        /// The acceptor's value.
        theirs: String,
        /// The refused node's value.
        ours: String,
    },
    /// No protocol version in common.
    #[error(
        "it supports link protocol versions {min} to {max}, and this node supports {PROTOCOL_MIN} \
         to {PROTOCOL_MAX}, so the two releases cannot run in one cluster; see \
         docs/guides/operate/upgrading.md"
    )]
    IncompatibleVersion {
        /// The acceptor's oldest version.
        min: u16,
        /// The acceptor's newest version.
        max: u16,
    },
    /// Another live process has the dialer's name.
    #[error(
        "a live node at {addr} (incarnation {incarnation}) already has this node's name; give \
         this node another `name`, or stop the other process. A starting node keeps retrying for \
         `join_timeout`, because the other may have just crashed"
    )]
    NameInUse {
        /// Where the other process is.
        addr: SocketAddr,
        /// Its incarnation.
        incarnation: Incarnation,
    },
    /// A higher incarnation of the dialer is known.
    #[error(
        "it knows a newer incarnation of this node ({known}), probably because the clock of this \
         machine was set back; this node switches to a higher incarnation automatically"
    )]
    StaleIncarnation {
        /// The highest known incarnation.
        known: Incarnation,
    },
    /// The acceptor considers the dialer's incarnation Gone.
    #[error(
        "it considers this node Gone, because this node did not respond within the grace period \
         or left gracefully; unless this node is leaving, it rejoins automatically with a new \
         incarnation"
    )]
    Gone,
    /// Too many incarnations are known.
    #[error(
        "the cluster is full: gossip is limited to {MAX_INCARNATIONS} incarnations; stop other \
         nodes first (each still counts for 30 seconds after it stops)"
    )]
    ClusterFull,
    /// The dialer expected another node at this address.
    #[error(
        "the node at that address is {actual:?}, and this node expected another one there; two \
         nodes probably advertise the same address, so check `advertise` on both"
    )]
    NotYou {
        /// The node that is actually at this address.
        actual: NodeId,
    },
    /// The dialer reached itself.
    #[error("that address is this node itself")]
    Yourself,
    /// The acceptor is starting or leaving, or has just established a link to the dialer.
    #[error(
        "it is starting or leaving, or has just established a link with this node; this node will \
         retry"
    )]
    Unready,
    /// The acceptor does not have the dialer's first key. The dialer creates this refusal locally.
    #[error(
        "it does not have the key that this process encrypts with, or it belongs to another \
         cluster; compare `keys` and `cluster` on both sides"
    )]
    OtherKey,
}

/// What the acceptor knows about the dialer.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DialerInfo {
    /// The highest incarnation of the dialer's name that this node remembers.
    pub highest: Option<Incarnation>,
    /// Whether the dialer's incarnation is fenced as Gone.
    pub is_gone: bool,
    /// Another incarnation with the dialer's name, at another address, that is believed to be
    /// alive.
    pub live_duplicate: Option<Member>,
    /// Whether the dialer may be added: its name is that of a member, or the cluster is not full.
    pub has_capacity: bool,
    /// Whether this node accepts links.
    pub accepts_links: bool,
}

/// Decides whether to accept a hello.
///
/// # Errors
/// The [`Refusal`] to answer with.
pub fn check_hello(
    me: &Member,
    config: &ClusterConfig,
    hello: &Hello,
    known: &DialerInfo,
) -> Result<(), Refusal> {
    let dialer = &hello.member;
    check_configuration(config, hello)?;
    if let Some(expected) = &hello.expected
        && *expected != me.node
    {
        return Err(Refusal::NotYou {
            actual: me.node.clone(),
        });
    }
    if dialer.node == me.node {
        return Err(refuse_own_name(me, dialer));
    }
    if let Some(duplicate) = &known.live_duplicate {
        // Once both have joined, gossip notifies the older one that it was superseded. Refusing the
        // newer one's links would leave both partly connected, so only its attempt to join is
        // refused.
        if hello.intent == Intent::Join || duplicate.incarnation > dialer.incarnation {
            return Err(Refusal::NameInUse {
                addr: duplicate.addr,
                incarnation: duplicate.incarnation,
            });
        }
    }
    match known.highest {
        Some(highest) if highest > dialer.incarnation => {
            return Err(Refusal::StaleIncarnation { known: highest });
        }
        Some(_) | None => {}
    }
    if known.is_gone {
        return Err(Refusal::Gone);
    }
    if !known.has_capacity {
        return Err(Refusal::ClusterFull);
    }
    if hello.intent == Intent::Link && !known.accepts_links {
        return Err(Refusal::Unready);
    }
    Ok(())
}

/// The first checks of [`check_hello`], which compare the cluster's name and the shared settings.
///
/// # Errors
/// The [`Refusal`] to answer with.
pub fn check_configuration(config: &ClusterConfig, hello: &Hello) -> Result<(), Refusal> {
    if hello.cluster != config.cluster {
        return Err(Refusal::OtherCluster {
            theirs: config.cluster.clone(),
            ours: hello.cluster.clone(),
        });
    }
    check_settings(&config.alike, &hello.shared_settings)
}

fn check_settings(
    theirs: &BTreeMap<String, String>,
    ours: &BTreeMap<String, String>,
) -> Result<(), Refusal> {
    let value = |settings: &BTreeMap<String, String>, setting| {
        settings
            .get(setting)
            .map_or("not known there", String::as_str)
            .to_owned()
    };
    match theirs
        .keys()
        .chain(ours.keys())
        .find(|setting| theirs.get(*setting) != ours.get(*setting))
    {
        Some(setting) => Err(Refusal::OtherSetting {
            setting: setting.clone(),
            theirs: value(theirs, setting),
            ours: value(ours, setting),
        }),
        None => Ok(()),
    }
}

fn refuse_own_name(me: &Member, dialer: &Member) -> Refusal {
    if me == dialer {
        return Refusal::Yourself;
    }
    Refusal::NameInUse {
        addr: me.addr,
        incarnation: me.incarnation,
    }
}

/// Writes a handshake message of a node.
pub fn encode<T: Serialize>(message: &T) -> Vec<u8> {
    encode_as(Versions::OURS, message)
}

/// Writes a handshake message under a range of protocol versions.
pub fn encode_as<T: Serialize>(versions: Versions, message: &T) -> Vec<u8> {
    frame(versions, &codec::encode(message))
}

/// Writes the body of a handshake message behind its prefix.
pub fn frame(versions: Versions, body: &[u8]) -> Vec<u8> {
    let length = u16::try_from(body.len())
        .expect("names and settings are capped, so that a handshake stays far under 64 KiB");
    let mut bytes = Vec::with_capacity(PREFIX_BYTES + body.len());
    bytes.extend(MAGIC);
    bytes.extend(versions.min.to_le_bytes());
    bytes.extend(versions.max.to_le_bytes());
    bytes.extend(length.to_le_bytes());
    bytes.extend(body);
    bytes
}

/// Reads the prefix of a handshake message: the sender's versions and the length of the body.
///
/// # Errors
/// [`HandshakeError::BadMagic`] or [`HandshakeError::TooLong`].
pub fn decode_prefix(prefix: &[u8; PREFIX_BYTES]) -> Result<(Versions, usize), HandshakeError> {
    let [
        m0,
        m1,
        m2,
        m3,
        m4,
        m5,
        m6,
        m7,
        min0,
        min1,
        max0,
        max1,
        len0,
        len1,
    ] = *prefix;
    if [m0, m1, m2, m3, m4, m5, m6, m7] != MAGIC {
        return Err(HandshakeError::BadMagic);
    }
    let versions = Versions {
        min: u16::from_le_bytes([min0, min1]),
        max: u16::from_le_bytes([max0, max1]),
    };
    let length = usize::from(u16::from_le_bytes([len0, len1]));
    if PREFIX_BYTES + length > MAX_HANDSHAKE_BYTES {
        return Err(HandshakeError::TooLong { bytes: length });
    }
    Ok((versions, length))
}

/// Reads the body of a hello.
///
/// # Errors
/// [`HandshakeError::Malformed`].
pub fn decode_hello(body: &[u8]) -> Result<Hello, HandshakeError> {
    let hello: Hello =
        codec::decode(body).map_err(|error| HandshakeError::Malformed(error.to_string()))?;
    if hello.cluster.is_empty() || hello.cluster.len() > MAX_CLUSTER_NAME_BYTES {
        return Err(HandshakeError::Malformed(
            "the cluster name has an invalid length".to_owned(),
        ));
    }
    if hello.shared_settings.len() > MAX_SHARED_SETTINGS {
        return Err(HandshakeError::Malformed(
            "it has too many settings".to_owned(),
        ));
    }
    if hello.member.addr.port() == 0 || hello.member.addr.ip().is_unspecified() {
        return Err(HandshakeError::Malformed(format!(
            "it advertises {}, at which no node can reach it",
            hello.member.addr
        )));
    }
    Ok(hello)
}

/// Reads the dialer's cluster and identity from a hello of any protocol version.
pub fn decode_dialer(mut body: &[u8]) -> Option<(String, Member)> {
    let (cluster, _settings, member): (_, BTreeMap<String, String>, _) =
        codec::decode_next_versioned(&mut body).ok()?;
    Some((cluster, member))
}

/// Reads the body of an answer.
///
/// # Errors
/// [`HandshakeError::Malformed`].
pub fn decode_reply(body: &[u8]) -> Result<HelloReply, HandshakeError> {
    codec::decode(body).map_err(|error| HandshakeError::Malformed(error.to_string()))
}

/// The received bytes are not a valid handshake.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum HandshakeError {
    /// Another protocol, or a port scanner.
    #[error("the other side does not speak headcount's link protocol")]
    BadMagic,
    /// A body over the limit.
    #[error(
        "the other side announced a handshake of {bytes} bytes, and at most {MAX_HANDSHAKE_BYTES} \
         are allowed"
    )]
    TooLong {
        /// The announced length of the body.
        bytes: usize,
    },
    /// The body cannot be decoded, or has invalid values.
    #[error("the other side sent a malformed handshake: {0}")]
    Malformed(String),
}

#[cfg(test)]
mod tests {
    use cluster_harness::damage::damage;
    use proptest::prelude::*;

    use super::*;
    use crate::link::client_handshake::{self, ClientHelloReply, Role};
    use crate::primitives::limits::MAX_SHARED_SETTING_BYTES;

    fn member(node: &str, incarnation: u64, port: u16) -> Member {
        Member {
            node: NodeId::new(node).unwrap(),
            incarnation: Incarnation(incarnation),
            addr: SocketAddr::from(([10, 0, 0, 1], port)),
        }
    }

    fn hello(member: Member, intent: Intent) -> Hello {
        let shared_settings = BTreeMap::from([("rhythm".into(), "slow".into())]);
        Hello {
            cluster: "demo".into(),
            shared_settings,
            member,
            intent,
            expected: None,
            notice: None,
            is_ready: false,
            affiliation: Affiliation::default(),
        }
    }

    fn nothing_known() -> DialerInfo {
        DialerInfo {
            highest: None,
            is_gone: false,
            live_duplicate: None,
            has_capacity: true,
            accepts_links: true,
        }
    }

    fn decide(hello: &Hello, change: impl FnOnce(&mut DialerInfo)) -> Result<(), Refusal> {
        let mut known = nothing_known();
        change(&mut known);
        let me = member("me", 5, 1);
        let mut config = ClusterConfig::new(me.node.clone(), me.addr);
        config.cluster = "demo".into();
        config.alike.insert("rhythm".into(), "slow".into());
        check_hello(&me, &config, hello, &known)
    }

    #[test]
    fn a_new_node_of_the_same_cluster_is_accepted() {
        assert_eq!(
            decide(&hello(member("b", 1, 2), Intent::Join), |_| ()),
            Ok(())
        );
        assert_eq!(
            decide(&hello(member("b", 1, 2), Intent::Link), |_| ()),
            Ok(())
        );
    }

    #[test]
    fn the_cluster_name_is_checked_first() {
        let mut other = hello(member("me", 9, 2), Intent::Join);
        other.cluster = "prod".into();
        assert_eq!(
            decide(&other, |known| known.is_gone = true),
            Err(Refusal::OtherCluster {
                theirs: "demo".into(),
                ours: "prod".into()
            })
        );
    }

    #[test]
    fn a_setting_that_differs_is_named_with_both_values() {
        let mut other = hello(member("b", 9, 2), Intent::Join);
        other.shared_settings.insert("rhythm".into(), "fast".into());
        let refused = |ours: &str| {
            let (setting, theirs) = ("rhythm".into(), "slow".into());
            Err(Refusal::OtherSetting {
                setting,
                theirs,
                ours: ours.into(),
            })
        };
        assert_eq!(decide(&other, |_| ()), refused("fast"));
        other.shared_settings.clear();
        assert_eq!(decide(&other, |_| ()), refused("not known there"));
    }

    #[test]
    fn a_self_dial_and_a_dialer_with_the_acceptors_name_get_different_refusals() {
        assert_eq!(
            decide(&hello(member("me", 5, 1), Intent::Join), |_| ()),
            Err(Refusal::Yourself)
        );
        assert!(matches!(
            decide(&hello(member("me", 6, 2), Intent::Join), |_| ()),
            Err(Refusal::NameInUse { .. })
        ));
    }

    #[test]
    fn a_live_duplicate_blocks_joining_but_not_the_links_of_a_newer_incarnation() {
        let older = member("b", 3, 7);
        let duplicate = |known: &mut DialerInfo| {
            known.live_duplicate = Some(older.clone());
            known.highest = Some(older.incarnation);
        };
        let refused = Err(Refusal::NameInUse {
            addr: older.addr,
            incarnation: older.incarnation,
        });
        assert_eq!(
            decide(&hello(member("b", 4, 8), Intent::Join), duplicate),
            refused
        );
        assert_eq!(
            decide(&hello(member("b", 4, 8), Intent::Link), duplicate),
            Ok(())
        );
        assert_eq!(
            decide(&hello(member("b", 2, 8), Intent::Link), duplicate),
            refused
        );
    }

    #[test]
    fn an_incarnation_below_a_known_one_is_stale_and_a_fenced_one_is_gone() {
        let stale = decide(&hello(member("b", 3, 7), Intent::Link), |known| {
            known.highest = Some(Incarnation(4));
        });
        assert_eq!(
            stale,
            Err(Refusal::StaleIncarnation {
                known: Incarnation(4)
            })
        );
        let gone = decide(&hello(member("b", 3, 7), Intent::Join), |known| {
            known.highest = Some(Incarnation(3));
            known.is_gone = true;
        });
        assert_eq!(gone, Err(Refusal::Gone));
    }

    #[test]
    fn a_full_cluster_refuses_new_nodes() {
        let newcomer = hello(member("b", 3, 7), Intent::Join);
        assert_eq!(
            decide(&newcomer, |known| known.has_capacity = false),
            Err(Refusal::ClusterFull)
        );
    }

    #[test]
    fn an_acceptor_that_is_not_the_expected_node_refuses() {
        let mut dialled = hello(member("b", 3, 7), Intent::Link);
        dialled.expected = Some(NodeId::new("c").unwrap());
        assert!(matches!(
            decide(&dialled, |_| ()),
            Err(Refusal::NotYou { .. })
        ));
    }

    #[test]
    fn versions_agree_on_the_newest_common_one() {
        let range = |min, max| Versions { min, max };
        assert_eq!(range(1, 3).common(range(2, 5)), Some(3));
        assert_eq!(range(2, 2).common(range(1, 9)), Some(2));
        assert_eq!(range(1, 2).common(range(3, 4)), None);
        assert_eq!(range(9, 1).common(range(1, 9)), None);
    }

    #[test]
    fn a_refusal_names_the_versions_of_both_nodes_and_the_upgrade_guide() {
        for (min, max) in [(8, PROTOCOL_MIN - 1), (PROTOCOL_MAX + 1, PROTOCOL_MAX + 5)] {
            assert_eq!(Versions::OURS.common(Versions { min, max }), None);
            let text = Refusal::IncompatibleVersion { min, max }.to_string();
            let ranges = [(min, max), (PROTOCOL_MIN, PROTOCOL_MAX)];
            for (min, max) in ranges {
                assert!(text.contains(&format!("{min} to {max}")), "{text}");
            }
            assert!(text.contains("upgrading.md"), "{text}");
        }
    }

    #[test]
    fn the_dialer_is_read_from_a_hello_with_fewer_or_more_fields() {
        let dialer = member("b", 1, 2);
        let body = codec::encode(&hello(dialer.clone(), Intent::Join));
        for other in [&body[..body.len() - 1], &[&body[..], b"more"].concat()] {
            assert!(decode_hello(other).is_err());
            assert_eq!(decode_dialer(other), Some(("demo".into(), dialer.clone())));
        }
        assert_eq!(decode_dialer(&body[..5]), None);
    }

    #[test]
    fn the_largest_hello_round_trips_and_stays_under_the_limit() {
        let longest = Hello {
            cluster: "x".repeat(MAX_CLUSTER_NAME_BYTES),
            shared_settings: (0..MAX_SHARED_SETTINGS)
                .map(|n| (format!("{n:032}"), "v".repeat(MAX_SHARED_SETTING_BYTES)))
                .collect(),
            member: member(&"n".repeat(32), u64::MAX, 65_535),
            intent: Intent::Link,
            expected: Some(NodeId::new("m".repeat(32)).unwrap()),
            notice: Some(GoneNotice {
                incarnation: Incarnation(u64::MAX),
                highest: Incarnation(u64::MAX),
            }),
            is_ready: true,
            affiliation: Affiliation {
                identity: (0..100)
                    .map(|n| format!("{:x}", u64::MAX - n).parse().unwrap())
                    .collect(),
                seeds: SeedDigest::new(
                    &["seeds:1".to_owned()],
                    [(1..100).map(|port| member("n", 1, port).addr)],
                ),
                ..Affiliation::default()
            },
        };
        let bytes = encode(&longest);
        assert!(bytes.len() < MAX_HANDSHAKE_BYTES / 4 * 3);
        let (prefix, body) = bytes.split_first_chunk::<PREFIX_BYTES>().unwrap();
        assert_eq!(decode_prefix(prefix), Ok((Versions::OURS, body.len())));
        assert_eq!(decode_hello(body), Ok(longest));
    }

    #[test]
    fn other_protocols_are_detected_from_their_first_bytes() {
        for garbage in [
            &b"GET / HTTP/1.1\r\n"[..],
            &b"\x16\x03\x01\x02\x00\x01\x00\x01\xfc\x03\x03\0\0\0\0"[..],
        ] {
            let prefix = garbage.first_chunk::<PREFIX_BYTES>().unwrap();
            assert_eq!(decode_prefix(prefix), Err(HandshakeError::BadMagic));
        }
    }

    #[test]
    fn an_advertised_address_that_nobody_can_reach_is_malformed() {
        for addr in ["0.0.0.0:7946", "10.0.0.1:0"] {
            let mut unreachable = hello(member("b", 1, 2), Intent::Join);
            unreachable.member.addr = addr.parse().unwrap();
            assert!(matches!(
                decode_hello(&codec::encode(&unreachable)),
                Err(HandshakeError::Malformed(_))
            ));
        }
    }

    /// A message of each type, from nodes and from clients.
    fn valid_messages() -> [Vec<u8>; 5] {
        let member = member("game-1", 77, 7946);
        [
            encode(&Hello {
                expected: NodeId::new("me").ok(),
                notice: Some(GoneNotice::new(&member, None)),
                ..hello(member.clone(), Intent::Link)
            }),
            encode(&HelloReply::Refused(Refusal::NotYou {
                actual: member.node.clone(),
            })),
            client_handshake::encode(&Role::Client {
                cluster: "demo".into(),
            }),
            client_handshake::encode(&ClientHelloReply::Accepted {
                node: member.node.clone(),
                max_frame_bytes: 1 << 20,
            }),
            encode(&HelloReply::Accepted {
                member,
                version: PROTOCOL_MAX,
                is_ready: true,
                affiliation: Affiliation::default(),
            }),
        ]
    }

    fn assert_malformed_or_round_trips<T: Serialize + PartialEq + std::fmt::Debug>(
        decode: fn(&[u8]) -> Result<T, HandshakeError>,
        body: &[u8],
    ) {
        match decode(body) {
            Ok(message) => assert_eq!(decode(&codec::encode(&message)), Ok(message)),
            Err(error) => assert!(matches!(error, HandshakeError::Malformed(_)), "{error}"),
        }
    }

    #[test]
    fn a_body_is_accepted_at_the_limit_and_refused_one_byte_past_it() {
        let limit = MAX_HANDSHAKE_BYTES - PREFIX_BYTES;
        let decode = |length| {
            decode_prefix(
                frame(Versions::OURS, &vec![0; length])
                    .first_chunk()
                    .unwrap(),
            )
        };
        assert_eq!(decode(limit), Ok((Versions::OURS, limit)));
        assert_eq!(
            decode(limit + 1),
            Err(HandshakeError::TooLong { bytes: limit + 1 })
        );
    }

    proptest! {
        #[test]
        fn garbage_never_panics(damage in damage()) {
            let [valid, ..] = valid_messages();
            // The first pass damages only what follows the magic bytes.
            for spared in [MAGIC.len(), 0] {
                let damaged = damage.apply(&valid[spared..PREFIX_BYTES]);
                let bytes = [&valid[..spared], &damaged, &valid[PREFIX_BYTES..]].concat();
                let prefix = bytes.first_chunk().unwrap();
                match decode_prefix(prefix) {
                    Ok((versions, length)) => {
                        let message = frame(versions, &vec![0; length]);
                        prop_assert!(message.starts_with(prefix));
                        prop_assert!(message.len() <= MAX_HANDSHAKE_BYTES);
                    }
                    Err(HandshakeError::TooLong { bytes }) => {
                        prop_assert!(PREFIX_BYTES + bytes > MAX_HANDSHAKE_BYTES);
                    }
                    Err(_) => prop_assert!(!prefix.starts_with(&MAGIC)),
                }
            }
        }

        #[test]
        fn a_damaged_body_is_malformed_or_another_valid_message(damage in damage()) {
            for valid in valid_messages() {
                let body = damage.apply(&valid[PREFIX_BYTES..]);
                assert_malformed_or_round_trips(decode_hello, &body);
                assert_malformed_or_round_trips(decode_reply, &body);
                let dialer = decode_dialer(&body);
                if let Ok(hello) = decode_hello(&body) {
                    prop_assert_eq!(dialer, Some((hello.cluster, hello.member)));
                }
                assert_malformed_or_round_trips(client_handshake::decode_role, &body);
                assert_malformed_or_round_trips(client_handshake::decode_reply, &body);
                if let Ok(received) = decode_hello(&body)
                    && decide(&received, |_| ()).is_ok()
                {
                    let ours = hello(received.member, received.intent);
                    prop_assert_eq!(received.cluster, ours.cluster);
                    prop_assert_eq!(received.shared_settings, ours.shared_settings);
                }
            }
        }
    }
}
