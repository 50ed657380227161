//! The input of the membership from gossip.

use std::collections::BTreeSet;

use crate::primitives::id::Origin;
use crate::primitives::member::Member;

/// Gossip's information about a live incarnation.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LiveNode {
    /// The incarnation and its address.
    pub member: Member,
    /// Whether it has announced a graceful leave.
    pub left: bool,
    /// The live nodes to which it reports having no link. `None` until its report has arrived.
    pub broken_links: Option<BTreeSet<Origin>>,
    /// Those of its working links that may bypass a broken one.
    pub working_links: BTreeSet<Origin>,
    /// Its version of headcount.
    pub version: Option<String>,
    /// Its zone, if it has configured one.
    pub zone: Option<String>,
}
