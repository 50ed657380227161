//! Membership: the nodes of the cluster, and their states.
//!
//! [`Members`] lists the nodes, and yields a [`MemberEvent`] for each change. A [`Member`] is one
//! [`Incarnation`] of a named node.

#[doc(inline)]
pub use headcount_cluster::{
    GoneReason, Incarnation, InvalidNodeId, Member, MemberDetails, MemberState, NodeId, Origin,
};

#[doc(inline)]
pub use crate::node::{MemberEvent, Members};
