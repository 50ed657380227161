//! Request transport over the cluster's links.

use std::sync::Arc;

use futures::FutureExt as _;
use futures::future::BoxFuture;
use headcount_cluster::{NodeId, Origin};
use headcount_presence::Error;
use headcount_presence::core::State;
use headcount_presence::handle::Shared;
use headcount_presence::pubsub::direct::{DirectMessage, Sent};

use super::RequestError;
use super::envelope::{REPLIES, topic_of};
use super::transport::{Carrier, Posted, To, TooLong, Underway};

/// The transport that uses this node's links.
#[derive(Debug)]
pub(crate) struct Links(pub(crate) Arc<Shared>);

impl Links {
    async fn make_known(&self, name: &str) -> Result<(), Error> {
        let (version, wait) = self.0.on_topics(|state| {
            let version = state.receive(&topic_of(name))?;
            Ok::<_, Error>((version, state.limits().subscribe_wait))
        })?;
        if !self.0.wait_until(wait, |state| state.interest_noted() >= version).await {
            tracing::debug!(name, "not every node confirmed in time that it knows this node serves the name");
        }
        Ok(())
    }
}

impl Carrier for Links {
    fn serve<'a>(&'a self, name: &'a str) -> BoxFuture<'a, Result<(), Error>> {
        self.make_known(name).boxed()
    }

    fn end_serving(&self, name: &str) {
        self.0.on_topics(|state| state.end_receiving(&topic_of(name)));
    }

    fn nodes(&self, topic: &[u8]) -> Vec<NodeId> {
        self.0.read(|state, _| state.receivers(topic).map(|(node, _)| node.clone()).collect())
    }

    fn ask(&self, to: &To, name: &str, topic: &[u8], payload: &[&[u8]]) -> Posted<'_> {
        let message = DirectMessage::new(topic, payload);
        let (nodes, sending) = self.0.post(|state| {
            let nodes: Vec<(NodeId, Option<Origin>)> = match to {
                To::All => state.receivers(topic).map(|(node, peer)| (node.clone(), Some(peer))).collect(),
                To::Nodes(nodes) => nodes.iter().map(|node| (node.clone(), state.receiver(topic, node))).collect(),
            };
            let send = |(node, peer): (NodeId, Option<Origin>)| {
                let sent = match peer.map(|peer| (peer, state.publish_to(peer, &message))) {
                    Some((peer, Sent::Queued(since))) => Ok(Underway { peer, since }),
                    Some((_, Sent::NotLinked)) => Err(RequestError::Unreachable { node: node.clone() }),
                    Some((_, Sent::Full)) => Err(RequestError::Congested { node: node.clone() }),
                    Some((_, Sent::TooLong { limit })) => {
                        let bytes = payload.iter().map(|part| part.len()).sum();
                        Err(RequestError::TooLargeForNode { node: node.clone(), bytes, limit })
                    }
                    None => Err(why_not_served(state, &node, name)),
                };
                (node, sent)
            };
            nodes.into_iter().map(send).collect()
        });
        Posted { nodes, sending: Some(sending) }
    }

    fn reply(&self, peer: Origin, payload: &[&[u8]]) -> Result<(), TooLong> {
        let message = DirectMessage::new(REPLIES, payload);
        match self.0.post(|state| state.publish_to(peer, &message)).0 {
            Sent::Full => {
                tracing::warn!(%peer, "a reply was dropped: the requesting node cannot keep up with what it is sent \
                    (peer_queue_bytes)");
                Ok(())
            }
            Sent::TooLong { limit } => Err(TooLong { limit }),
            Sent::Queued(_) | Sent::NotLinked => Ok(()),
        }
    }
}

/// Returns the error for a node that is not known to serve a name.
fn why_not_served(state: &State, node: &NodeId, name: &str) -> RequestError {
    match state.is_linked(node) {
        None => RequestError::UnknownNode { node: node.to_string() },
        Some(false) => RequestError::Unreachable { node: node.clone() },
        Some(true) => RequestError::NotServed { node: node.clone(), name: name.to_owned() },
    }
}
