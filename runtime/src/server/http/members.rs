//! The member list as JSON: the machine-readable form of `MEMBERS`.

use headcount_cluster::{Member, MemberDetails, MemberState};
use serde::Serialize;

use crate::server::admin::console::report::{link_state, state_name};
use crate::{Node, VERSION};

#[derive(Debug, Serialize)]
pub(super) struct MemberSummary {
    name: String,
    address: String,
    incarnation: String,
    state: &'static str,
    /// The link state as in `MEMBERS`, or `this node` for the responding node.
    link: &'static str,
    round_trip_seconds: Option<f64>,
    clock_ahead_seconds: Option<f64>,
    state_for_seconds: Option<u64>,
    version: Option<String>,
    /// `leader`, `voter` or `not-voting`, unless the node is not meant to vote.
    role: Option<&'static str>,
}

impl MemberSummary {
    fn new(member: &Member, state: MemberState, link: &'static str) -> Self {
        Self {
            name: member.node.whole().to_owned(),
            address: member.addr.to_string(),
            incarnation: member.incarnation.to_string(),
            state: state_name(state),
            link,
            round_trip_seconds: None,
            clock_ahead_seconds: None,
            state_for_seconds: None,
            version: None,
            role: None,
        }
    }
}

/// The peer's name and link state, if the link has a problem.
pub(super) fn link_problem(peer: &MemberDetails) -> Option<(String, &'static str)> {
    let link = link_state(peer);
    (link != "linked").then(|| (peer.member.node.whole().to_owned(), link))
}

/// This node first, then the others by name.
pub(super) fn list(node: &Node) -> Vec<MemberSummary> {
    let (me, voters) = (node.me(), node.voters());
    let role_of = |member: &Member| voters.as_ref()?.role_of(&member.node);
    let this = MemberSummary {
        role: role_of(&me),
        version: Some(VERSION.to_owned()),
        ..MemberSummary::new(&me, MemberState::Up, "this node")
    };
    let others = node
        .member_details()
        .into_iter()
        .map(|other| MemberSummary {
            round_trip_seconds: other.round_trip.map(|time| time.as_secs_f64()),
            clock_ahead_seconds: other
                .clock_ahead_ms
                .map(|ahead_ms| ahead_ms as f64 / 1000.0),
            state_for_seconds: Some(other.state_for.as_secs()),
            version: other.version.clone(),
            role: role_of(&other.member),
            ..MemberSummary::new(&other.member, other.state, link_state(&other))
        });
    std::iter::once(this).chain(others).collect()
}
