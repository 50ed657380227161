//! The nodes' replies to a command, without those of sick nodes that have no selected socket.
//!
//! Invariant: a node is skipped only if it is overdue or unreachable, and a lookup after that finds
//! none of the selected sockets on it. It still gets the command, or a gap. If they may have been
//! removed before that lookup, the node is not awaited either, but still counts as missing.

use std::collections::BTreeSet;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use futures::{Stream, StreamExt as _};
use headcount_cluster::NodeId;
use headcount_rpc::transport::Recipients;
use headcount_rpc::{Dispatcher, Replies, RequestError};
use parking_lot::Mutex;

use super::command::SocketFilter;
use super::directory::Directory;

/// A stream with one result for each node that is not skipped.
pub(crate) struct CommandReplies {
    replies: Replies<Bytes>,
    /// The nodes that have neither a result nor been skipped.
    pending: BTreeSet<NodeId>,
    skipped: BTreeSet<NodeId>,
    optional: Option<OptionalNodes>,
}

/// The nodes that may be skipped.
struct OptionalNodes {
    nodes: BTreeSet<NodeId>,
    directory: Arc<Directory>,
    filter: Arc<SocketFilter>,
    /// The mutex only makes this `Sync`.
    lookups: Mutex<FuturesUnordered<BoxFuture<'static, Lookup>>>,
}

struct Lookup {
    node: NodeId,
    sockets: SelectedSockets,
    /// The node's result, unless it is skipped.
    error: Option<RequestError>,
}

/// What the directory says about the selected sockets of one node.
#[derive(Clone, Copy, PartialEq, Eq)]
enum SelectedSockets {
    /// It lists some, or could not be read.
    Listed,
    Absent,
    /// It lists none, but the node has ended and may have had some.
    MaybeRemoved,
}

impl CommandReplies {
    pub(crate) fn new(replies: Replies<Bytes>) -> Self {
        Self {
            pending: replies.missing().cloned().collect(),
            replies,
            skipped: BTreeSet::new(),
            optional: None,
        }
    }

    /// Allows the `optional` nodes to be skipped.
    pub(super) fn skipping(
        mut self,
        optional: &Recipients,
        filter: &SocketFilter,
        directory: &Arc<Directory>,
        dispatcher: &Arc<Dispatcher>,
    ) -> Self {
        let mut nodes = match optional {
            Recipients::All => self.pending.clone(),
            Recipients::Nodes(nodes) => nodes.iter().cloned().collect(),
        };
        nodes.remove(&directory.me);
        if nodes.is_empty() || !dispatcher.limits().skips_overdue_peers() {
            return self;
        }
        let optional = self.optional.insert(OptionalNodes {
            nodes: nodes.clone(),
            directory: Arc::clone(directory),
            filter: Arc::new(filter.clone()),
            lookups: Mutex::default(),
        });
        for node in nodes {
            let dispatcher = Arc::clone(dispatcher);
            let lookup = optional.look_up(node.clone(), None);
            optional.lookups.get_mut().push(Box::pin(async move {
                dispatcher.wait_until_overdue(&node).await;
                lookup.await
            }));
        }
        self
    }

    pub(super) fn has_ended(&self) -> bool {
        self.pending.is_empty()
    }

    /// The nodes that have neither replied with a value nor been skipped.
    pub(super) fn missing(&self) -> impl Iterator<Item = &NodeId> {
        (self.replies.missing()).filter(|node| !self.skipped.contains(*node))
    }
}

impl Stream for CommandReplies {
    type Item = Result<Bytes, RequestError>;

    fn poll_next(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let this = self.get_mut();
        while !this.has_ended() {
            if let Poll::Ready(Some((node, result))) = this.replies.poll_next_unpin(context) {
                match (result, &mut this.optional) {
                    (Err(error), Some(optional))
                        if is_unreachable(&error) && optional.nodes.contains(&node) =>
                    {
                        let lookup = optional.look_up(node, Some(error));
                        optional.lookups.get_mut().push(Box::pin(lookup));
                    }
                    (result, _) if this.pending.remove(&node) => return Poll::Ready(Some(result)),
                    _ => {}
                }
                continue;
            }
            let Some(optional) = &mut this.optional else {
                return Poll::Pending;
            };
            let Some(lookup) = ready!(optional.lookups.get_mut().poll_next_unpin(context)) else {
                return Poll::Pending;
            };
            // The first lookup decides, because a failed node's sockets are removed later.
            if optional.nodes.remove(&lookup.node) && lookup.sockets != SelectedSockets::Listed {
                if this.pending.remove(&lookup.node) && lookup.sockets == SelectedSockets::Absent {
                    this.skipped.insert(lookup.node);
                }
            } else if let Some(error) = lookup.error
                && this.pending.remove(&lookup.node)
            {
                return Poll::Ready(Some(Err(error)));
            }
        }
        Poll::Ready(None)
    }
}

impl OptionalNodes {
    fn look_up(
        &self,
        node: NodeId,
        error: Option<RequestError>,
    ) -> impl Future<Output = Lookup> + Send + use<> {
        let directory = Arc::clone(&self.directory);
        let filter = Arc::clone(&self.filter);
        async move {
            // Boxed, because it is large and rarely runs.
            let is_listed = Box::pin(directory.is_listed(&node, &filter)).await;
            let is_lost = matches!(error, Some(RequestError::Lost { .. }));
            let sockets = if is_listed != Ok(false) {
                SelectedSockets::Listed
            } else if Box::pin(directory.may_have_removed(&node, is_lost)).await {
                SelectedSockets::MaybeRemoved
            } else {
                SelectedSockets::Absent
            };
            Lookup {
                node,
                sockets,
                error,
            }
        }
    }
}

fn is_unreachable(error: &RequestError) -> bool {
    matches!(
        error,
        RequestError::Lost { .. }
            | RequestError::Congested { .. }
            | RequestError::Unreachable { .. }
            | RequestError::UnknownNode { .. }
    )
}
