//! Cluster events: membership changes, link changes and received frames.
//!
//! Events are ordered per peer. `MemberUp` precedes the member's first `LinkUp`. Frames arrive
//! between a `LinkUp` and its `LinkDown`, in sending order within each traffic class. No event for
//! an origin follows its `MemberGone`, except `MemberExited`.

use std::collections::BTreeSet;

use bytes::Bytes;

use crate::founding_obstacle::FoundingObstacle;
use crate::link::{Class, Link};
use crate::primitives::id::Origin;
use crate::primitives::identity::StoredIdentity;
use crate::primitives::member::{GoneReason, Member};

/// An event that the cluster reports to the layer above.
#[derive(Debug)]
pub enum ClusterEvent {
    /// A member is seen for the first time, or again after it was Down.
    MemberUp(Member),
    /// There is evidence that this incarnation has ended: no node can reach it and its port is
    /// closed, or a newer one has appeared. `MemberDown` or `MemberGone` follows. A partition can
    /// produce the same evidence.
    MemberCrashed(Origin),
    /// This incarnation's process has certainly ended. Unlike `MemberCrashed`, no partition, firewall
    /// or proxy can produce this. A member that is Up becomes Down in the same step. If the evidence
    /// arrives late, this follows the member's `MemberDown` or `MemberGone`.
    MemberExited(Origin),
    /// A member has crashed, has not responded for the detection time, or has no working link with
    /// this side of the cluster. It may still get links, which show whether it has recovered.
    MemberDown(Member),
    /// A member will not come back under this incarnation.
    MemberGone(Member, GoneReason),
    /// A member has timed out while this node was outnumbered. It is Gone for this incarnation of this
    /// node, but its data must be kept, because the next one may see it Up.
    MemberSuspended(Member),
    /// A suspended member will not come back under this incarnation.
    MemberFenced(Origin, GoneReason),
    /// A link to a member is established. It replaces an earlier one to the same member without a
    /// `LinkDown`.
    LinkUp {
        /// The peer.
        peer: Member,
        /// The handle for sending to the peer.
        link: Link,
    },
    /// The link to a member is closed; the cluster re-establishes it by itself while the member is
    /// not Gone.
    LinkDown {
        /// The peer.
        peer: Member,
        /// A description of the cause.
        reason: String,
        /// Whether the peer left gracefully. If not, frames in flight may have been lost.
        is_graceful: bool,
    },
    /// The complete set of live nodes that some nodes cannot reach. Every node excludes them when
    /// choosing the leader. The set may include this node.
    Excluded(BTreeSet<Origin>),
    /// The complete set of live nodes with a broken link, whether or not they are excluded. A leader
    /// among them cannot serve the other end.
    PartlyLinked(BTreeSet<Origin>),
    /// A peer sent a frame.
    Frame {
        /// The peer.
        from: Origin,
        /// The frame's class: `Stream` or `Bulk`.
        class: Class,
        /// The frame's payload.
        payload: Bytes,
    },
    /// An outbox that had refused a frame has room again.
    LinkWritable {
        /// The peer.
        peer: Origin,
    },
    /// Peers declared this node Gone, and it continues under a new incarnation. All links are
    /// re-established.
    Reincarnated {
        /// The identity that peers consider Gone.
        old: Member,
        /// The identity from now on.
        new: Member,
    },
    /// Every configured seed other than this node has been tried at least once. Emitted once, at
    /// startup.
    SeedsTried {
        /// How many seeds accepted this node.
        accepted: usize,
    },
    /// This node has ignored a node that may have its cluster's data, and must not start a cluster
    /// for now. That node is of an incompatible release, or is unknown and has yet to probe its
    /// seeds. For unknown nodes, it is emitted only until `join_timeout`.
    StrangerIgnored,
    /// This node and another differ in keys, a setting or the version. Emitted only while fewer
    /// than `cluster_size` nodes are Up.
    Refused,
    /// No seed was reached within `join_timeout`, the seeds that were reached have gone, or this
    /// node is the only seed. It keeps retrying. Emitted once.
    Alone {
        /// Each seed that was tried, with a description of why it was not reached.
        tried: Vec<(String, String)>,
        /// Whether any seeds are configured.
        has_seeds: bool,
    },
    /// Why this node must not start a cluster, replacing the previous reason. There is none at first.
    /// Emitted until the node is [marked as ready](crate::Cluster::mark_ready).
    Founding(Option<FoundingObstacle>),
    /// The cluster's identity, which a node with a data file stores. It only grows.
    Identified(StoredIdentity),
    /// This node has compared its clock with its peers' clocks, and has corrected it. Reported
    /// once.
    ClockCompared,
    /// This node cannot continue, because its cluster runs an incompatible release.
    /// [`Cluster::incompatible_node`](crate::Cluster::incompatible_node) has the details.
    Incompatible,
    /// This node cannot continue, because another live process has taken its name.
    Superseded {
        /// The process that now has the name.
        by: Member,
    },
}
