//! The member list as JSON: the machine-readable form of `MEMBERS`.

use headcount_cluster::{Member, MemberDetails, MemberState};
use serde::Serialize;

use crate::server::admin::console::report::{link, state_name};
use crate::{Node, VERSION};

#[derive(Debug, Serialize)]
pub(super) struct MemberLine {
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
}

impl MemberLine {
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
        }
    }
}

/// The peer's name and link state, if the link has a problem.
pub(super) fn trouble(with: &MemberDetails) -> Option<(String, &'static str)> {
    let link = link(with);
    (link != "linked").then(|| (with.member.node.whole().to_owned(), link))
}

/// This node first, then the others by name.
pub(super) fn of(node: &Node) -> Vec<MemberLine> {
    let this =
        MemberLine { version: Some(VERSION.to_owned()), ..MemberLine::new(&node.me(), MemberState::Up, "this node") };
    let others = node.member_details().into_iter().map(|other| MemberLine {
        round_trip_seconds: other.round_trip.map(|time| time.as_secs_f64()),
        clock_ahead_seconds: other.clock_ahead_ms.map(|ahead_ms| ahead_ms as f64 / 1000.0),
        state_for_seconds: Some(other.state_for.as_secs()),
        version: other.version.clone(),
        ..MemberLine::new(&other.member, other.state, link(&other))
    });
    std::iter::once(this).chain(others).collect()
}
