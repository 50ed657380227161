//! Routing: which nodes get a command, and whose replies its caller waits for.
//!
//! The directory *lists* the nodes that have a selected socket, even while they are Down. But it lacks
//! the sockets that joined during an outage. Invariant: a command goes to every node of the namespace
//! for which the directory may be wrong, and succeeds only if each listed node confirms it or has
//! crashed.

use headcount_cluster::NodeId;
use headcount_presence::Error;
use headcount_presence::protocol::State;
use headcount_presence::pubsub::direct::{Reach, Route};
use headcount_rpc::envelope::topic_of;
use headcount_rpc::transport::Recipients;

use super::command::SocketFilter;
use super::directory::{Directory, Listing};

/// The nodes that get a command.
#[derive(Debug)]
pub(crate) struct Targets {
    /// The nodes that may have a selected socket, and for which the command is not held.
    pub(crate) linked: Recipients,
    /// Those of `linked` that are not known to have one, and may be
    /// [skipped](super::command_replies).
    pub(crate) optional: Recipients,
    /// The nodes that may have one, and for which the command is held.
    pub(crate) held: Vec<NodeId>,
    /// The nodes that get the command although nobody waits for them.
    pub(crate) others: Vec<NodeId>,
}

/// The kinds of commands that are routed differently.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum CommandKind {
    Packet,
    /// It also goes to lagging nodes, whose latest sockets may not be listed yet.
    Request,
    /// A request that goes to all nodes, because it supersedes the joins that are still on their
    /// way there.
    ClearRoom,
}

impl Targets {
    pub(super) fn none() -> Self {
        Self {
            linked: Recipients::Nodes(Vec::new()),
            optional: Recipients::Nodes(Vec::new()),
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

    /// Of the nodes that serve `name`, those that may have a selected socket. With Redis they are all
    /// nodes, because the lookup would take as long as the broadcast.
    pub(super) fn select(
        directory: &Directory,
        filter: &SocketFilter,
        kind: CommandKind,
        name: &str,
        route: impl FnOnce(&str) -> Vec<Route>,
    ) -> Result<Self, Error> {
        let Some(presence) = directory.replica()? else {
            return Ok(Self {
                linked: Recipients::All,
                optional: Recipients::All,
                ..Self::none()
            });
        };
        let routes = route(name);
        presence.shared().read(|state, _| {
            let listing = directory.listing(state, filter)?;
            Ok(Self::look_up(state, &listing, kind, name, routes))
        })
    }

    fn look_up(
        state: &State,
        listing: &Listing<'_>,
        kind: CommandKind,
        name: &str,
        routes: Vec<Route>,
    ) -> Self {
        let is_request = kind != CommandKind::Packet;
        let lagging = is_request.then(|| state.lagging_nodes());
        let is_lagging = |node: &NodeId| lagging.as_ref().is_some_and(|it| it.contains(node));
        let has_crashed = |node: &NodeId| {
            let origin = state.receiver(&topic_of(name), node);
            origin.is_none_or(|it| state.seems_crashed(it))
        };
        // Sockets that are selected by id cannot be on any other node.
        let may_be_unlisted = !listing.has_only_sockets;
        let mut targets = Self::none();
        let mut linked = Vec::new();
        let mut optional = Vec::new();
        for Route { node, reach, .. } in routes {
            let is_listed = listing.contains(&node);
            match reach {
                Reach::Current | Reach::Stale if is_listed => linked.push(node),
                Reach::Held if is_listed => targets.held.push(node),
                // The request fails at once.
                Reach::Lost if is_listed && is_request && !has_crashed(&node) => linked.push(node),
                Reach::Stale if may_be_unlisted => {
                    optional.push(node.clone());
                    linked.push(node);
                }
                Reach::Held if may_be_unlisted && state.patience_for(&node).is_none() => {
                    targets.held.push(node);
                }
                Reach::Current
                    if kind != CommandKind::ClearRoom
                        && !(may_be_unlisted && is_lagging(&node)) => {}
                Reach::Current | Reach::Stale | Reach::Held | Reach::Lost => {
                    targets.others.push(node);
                }
            }
        }
        targets.linked = Recipients::Nodes(linked);
        targets.optional = Recipients::Nodes(optional);
        targets
    }

    /// Whether no other node's reply is awaited.
    pub(super) fn is_local(&self) -> bool {
        self.held.is_empty() && matches!(&self.linked, Recipients::Nodes(nodes) if nodes.is_empty())
    }

    /// The recipients whose replies are awaited.
    pub(crate) fn awaited(&self) -> Recipients {
        match &self.linked {
            Recipients::All => Recipients::All,
            Recipients::Nodes(nodes) => Recipients::Nodes([&nodes[..], &self.held].concat()),
        }
    }

    /// The recipients of a command without a reply.
    pub(super) fn into_recipients(mut self) -> Recipients {
        if let Recipients::Nodes(nodes) = &mut self.linked {
            nodes.extend(self.held.into_iter().chain(self.others));
        }
        self.linked
    }
}
