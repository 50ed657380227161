//! Request transport over the cluster's links.

use std::sync::Arc;

use futures::FutureExt as _;
use futures::future::BoxFuture;
use headcount_cluster::platform::executor;
use headcount_cluster::{NodeId, Origin, WallMs};
use headcount_presence::Error;
use headcount_presence::api::handle::{PeerWait, Shared};
use headcount_presence::protocol::State;
use headcount_presence::pubsub::direct::{DirectMessage, Route, SendOutcome};
use headcount_presence::pubsub::{Delivery, QueueBudget};
use headcount_presence::types::reserved_keys::REPLY_TOPIC;

use super::RequestError;
use super::envelope::topic_of;
use super::transport::{InFlight, Recipients, SendReport, TooLong, Transport};

/// The transport that uses this node's links.
#[derive(Debug)]
pub struct ClusterTransport(pub Arc<Shared>);

impl ClusterTransport {
    async fn announce(&self, name: &str, wait: PeerWait) -> Result<(), Error> {
        let topic = topic_of(name);
        let version = (self.0).batch_topics(|writer| writer.register_receiver(&topic))?;
        self.0.wait_for_interest(version, wait).await;
        let now = self.0.now();
        (self.0).batch_topics(|writer| writer.end_receiver_wait(&topic, now));
        Ok(())
    }
}

impl Transport for ClusterTransport {
    fn queue_budget(&self) -> Arc<QueueBudget> {
        self.0.read(|state, _| state.queue_budget())
    }

    fn serve<'a>(&'a self, name: &'a str, wait: PeerWait) -> BoxFuture<'a, Result<(), Error>> {
        self.announce(name, wait).boxed()
    }

    fn end_serving(&self, name: &str) {
        self.0
            .batch_topics(|writer| writer.unregister_receiver(&topic_of(name)));
    }

    fn nodes(&self, topic: &[u8]) -> Vec<NodeId> {
        self.0.read(|state, _| {
            state
                .receivers(topic)
                .map(|(node, _)| node.clone())
                .collect()
        })
    }

    fn route(&self, topic: &[u8]) -> Vec<Route> {
        let now = self.0.now();
        self.0
            .batch_topics(|writer| writer.route_message(topic, now))
    }

    fn wait_until_overdue<'a>(&'a self, node: &'a NodeId) -> BoxFuture<'a, ()> {
        match self.0.read(|state, _| state.patience_for(node)) {
            Some(patience) => executor::sleep(patience).boxed(),
            None => std::future::pending().boxed(),
        }
    }

    fn is_holding(&self) -> bool {
        self.0.read(|state, _| state.held_nodes().next().is_some())
    }

    fn cluster_time(&self) -> Option<WallMs> {
        Some(self.0.now())
    }

    fn send_request(
        &self,
        to: &Recipients,
        name: &str,
        topic: &[u8],
        payload: &[&[u8]],
        delivery: Delivery,
    ) -> SendReport<'_> {
        let message = DirectMessage::new(topic, payload);
        let (nodes, send_guard) = self.0.batch_topics_and_send(|writer| {
            let nodes = match (to, delivery) {
                (Recipients::Nodes(nodes), _) => nodes.clone(),
                (Recipients::All, Delivery::Transient) => {
                    let receivers = writer.state().receivers(topic);
                    receivers.map(|(node, _)| node.clone()).collect()
                }
                (Recipients::All, Delivery::Resumable) if writer.broadcast_early(&message) => {
                    Vec::new()
                }
                (Recipients::All, Delivery::Resumable) => {
                    let routes = writer.route_message(topic, self.0.now());
                    routes.into_iter().map(|route| route.node).collect()
                }
            };
            let send = |node: NodeId| {
                let peer = writer.state().receiver(topic, &node);
                let sent =
                    match peer.map(|peer| (peer, writer.publish_to(peer, &message, delivery))) {
                        Some((peer, SendOutcome::Queued(since))) => Ok(InFlight {
                            peer,
                            delivery,
                            since,
                        }),
                        Some((_, SendOutcome::NotLinked)) => {
                            Err(RequestError::Unreachable { node: node.clone() })
                        }
                        Some((_, SendOutcome::Full)) => {
                            Err(RequestError::Congested { node: node.clone() })
                        }
                        Some((_, SendOutcome::TooLong { limit })) => {
                            let bytes = payload.iter().map(|part| part.len()).sum();
                            Err(RequestError::TooLargeForNode {
                                node: node.clone(),
                                bytes,
                                limit,
                            })
                        }
                        None => Err(not_served_error(writer.state(), &node, name)),
                    };
                (node, sent)
            };
            nodes.into_iter().map(send).collect()
        });
        SendReport {
            nodes,
            send_guard: Some(send_guard),
        }
    }

    fn reply(&self, peer: Origin, payload: &[&[u8]], delivery: Delivery) -> Result<(), TooLong> {
        let message = DirectMessage::new(REPLY_TOPIC, payload);
        match self
            .0
            .batch_topics_and_send(|writer| writer.publish_to(peer, &message, delivery))
            .0
        {
            SendOutcome::Full => {
                tracing::warn!(%peer, "a reply was dropped: the requesting node cannot keep up with what it is sent \
                    (peer_queue_bytes)");
                Ok(())
            }
            SendOutcome::TooLong { limit } => Err(TooLong { limit }),
            SendOutcome::Queued(_) | SendOutcome::NotLinked => Ok(()),
        }
    }
}

/// Returns the error for a node that is not known to serve a name.
fn not_served_error(state: &State, node: &NodeId, name: &str) -> RequestError {
    match state.is_linked(node) {
        None => RequestError::UnknownNode {
            node: node.to_string(),
        },
        Some(false) => RequestError::Unreachable { node: node.clone() },
        Some(true) => RequestError::NotServed {
            node: node.clone(),
            name: name.to_owned(),
        },
    }
}
