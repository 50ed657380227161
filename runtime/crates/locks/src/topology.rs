//! Cluster topology: the zone and region of each node.
//!
//! A *zone* is a failure domain, such as `eu/a`, and its *region* is the part before the slash. A
//! node without the setting is in a zone named after its IP address, so that the processes of one
//! machine count as failing together.

use std::collections::BTreeMap;

use headcount_cluster::{Member, MemberDetails, MemberState, NodeId, Origin};

#[derive(Debug)]
pub struct Topology {
    pub me: NodeId,
    pub zone: Zone,
    /// The other members that are Up or Down, except tools.
    pub peers: BTreeMap<NodeId, Peer>,
}

#[derive(Debug)]
pub struct Peer {
    pub origin: Origin,
    pub is_up: bool,
    pub zone: Zone,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Zone(pub String);

impl Topology {
    pub fn new(me: &Member, zone: Option<&str>, others: &[MemberDetails]) -> Self {
        let describe = |it: &MemberDetails| {
            let peer = Peer {
                origin: it.member.origin(),
                is_up: it.state == MemberState::Up,
                zone: Zone::of(&it.member, it.zone.as_deref()),
            };
            (it.member.node.clone(), peer)
        };
        Self {
            me: me.node.clone(),
            zone: Zone::of(me, zone),
            peers: others
                .iter()
                .filter(|it| !it.member.node.is_tool())
                .map(describe)
                .collect(),
        }
    }

    pub fn region_of(&self, node: &NodeId) -> Option<&str> {
        if *node == self.me {
            self.zone.region()
        } else {
            self.peers.get(node)?.zone.region()
        }
    }
}

impl Zone {
    fn of(member: &Member, setting: Option<&str>) -> Self {
        Self(setting.map_or_else(|| member.addr.ip().to_string(), str::to_owned))
    }

    pub fn region(&self) -> Option<&str> {
        self.0.split_once('/').map(|(region, _)| region)
    }
}
