//! Routing: which nodes get a command, and whose replies its caller waits for.
//!
//! The directory names the nodes that have a selected socket. But it hides the sockets of a node that
//! is Down, and lacks those that joined during an outage. Invariant: a command goes to every node of
//! the namespace for which the directory may be wrong.

use std::collections::BTreeSet;

use headcount_cluster::NodeId;
use headcount_presence::pubsub::direct::{Reach, Route};
use headcount_presence::{ClusterPresence, Error};
use headcount_rpc::transport::Recipients;

use super::command::SocketFilter;
use super::directory::Directory;
use super::session::ExpectReady as _;

/// The nodes that get a command.
#[derive(Debug)]
pub(crate) struct Targets {
    /// The linked nodes that may have a selected socket.
    pub(crate) linked: Recipients,
    /// The nodes that may have one, and for which the command is held.
    pub(crate) held: Vec<NodeId>,
    /// The nodes that get the command although nobody waits for them.
    pub(crate) others: Vec<NodeId>,
}

impl Targets {
    pub(super) fn none() -> Self {
        Self {
            linked: Recipients::Nodes(Vec::new()),
            held: Vec::new(),
            others: Vec::new(),
        }
    }

    /// All nodes that serve a name.
    pub(crate) fn all(routes: Vec<Route>) -> Self {
        let (mut targets, mut linked) = (Self::none(), Vec::new());
        for Route { node, reach, .. } in routes {
            match reach {
                Reach::Current | Reach::Stale => linked.push(node),
                Reach::Held => targets.held.push(node),
                Reach::Lost => targets.others.push(node),
            }
        }
        targets.linked = Recipients::Nodes(linked);
        targets
    }

    /// The nodes that may have a selected socket. With Redis they are all nodes, because the lookup
    /// would take as long as the broadcast.
    ///
    /// A command that `clears_room` goes to the other nodes too, because it supersedes the joins
    /// that are still on their way there.
    pub(super) fn select(
        directory: &Directory,
        filter: &SocketFilter,
        clears_room: bool,
        route: impl Fn() -> Vec<Route>,
    ) -> Result<Self, Error> {
        let Some(presence) = directory.replica()? else {
            return Ok(Self {
                linked: Recipients::All,
                ..Self::none()
            });
        };
        // The lookups take their own locks. A node that goes Down meanwhile seems to have no sockets.
        let suspicions = || presence.shared().read(|state, _| state.suspicions());
        loop {
            let before = suspicions();
            let targets = Self::look_up(directory, presence, filter, clears_room, route())?;
            if suspicions() == before {
                return Ok(targets);
            }
        }
    }

    fn look_up(
        directory: &Directory,
        presence: &ClusterPresence,
        filter: &SocketFilter,
        clears_room: bool,
        routes: Vec<Route>,
    ) -> Result<Self, Error> {
        let (mut named, mut has_only_sockets) = (BTreeSet::new(), filter.to.is_some());
        for room in filter.to.iter().flatten() {
            let node = directory.node_of(room).expect_ready()?;
            has_only_sockets &= node.is_some();
            named.extend(node);
        }
        let (mut targets, mut linked) = (Self::none(), Vec::new());
        for Route { node, reach, .. } in routes {
            let is_listed =
                named.contains(node.as_str()) || directory.has_member(presence, &node, filter)?;
            // A call for sockets that are known to be elsewhere must not wait for a stalled node.
            let may_have_socket = is_listed || !has_only_sockets;
            match reach {
                Reach::Current | Reach::Lost if is_listed => linked.push(node),
                Reach::Current if !clears_room => {}
                Reach::Stale if may_have_socket => linked.push(node),
                Reach::Held if may_have_socket => targets.held.push(node),
                Reach::Current | Reach::Stale | Reach::Held | Reach::Lost => {
                    targets.others.push(node);
                }
            }
        }
        targets.linked = Recipients::Nodes(linked);
        Ok(targets)
    }

    /// The recipients whose replies are awaited, and the others.
    pub(crate) fn split(mut self) -> (Recipients, Recipients) {
        if let Recipients::Nodes(nodes) = &mut self.linked {
            nodes.append(&mut self.held);
        }
        (self.linked, Recipients::Nodes(self.others))
    }

    /// The recipients of a command without a reply.
    pub(crate) fn into_recipients(mut self) -> Recipients {
        self.held.append(&mut self.others);
        self.split().0
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use headcount_cluster::{Incarnation, Member};

    use super::*;
    use crate::rooms::DirectoryStore;

    #[tokio::test]
    async fn a_node_that_goes_down_during_the_lookups_is_not_skipped() {
        let builder = headcount::Node::builder("a").listen("127.0.0.1:0");
        let node = builder.start().await.unwrap();
        let peer = Member {
            node: NodeId::new("b").unwrap(),
            incarnation: Incarnation(1),
            addr: "127.0.0.1:1".parse().unwrap(),
        };
        let (presence, reach) = (node.presence(), Cell::new(Reach::Current));
        let shared = presence.shared();
        shared.write(|state, now| state.handle_member_up(&peer, now));
        let route = || {
            let route = Route {
                node: peer.node.clone(),
                reach: reach.replace(Reach::Held),
                is_old: false,
            };
            shared.write(|state, now| state.handle_member_down(&peer, now));
            vec![route]
        };
        let store = DirectoryStore::Cluster(presence.clone());
        let directory = Directory::new(store, node.me().node, "/");
        let targets = Targets::select(&directory, &SocketFilter::default(), false, route).unwrap();
        assert_eq!(targets.held, std::slice::from_ref(&peer.node));
    }
}
