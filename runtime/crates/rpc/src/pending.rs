//! Table of pending requests.
//!
//! It performs no I/O: it takes the replies of other nodes and puts each result into its request's
//! queue. Invariant: unless the request is cancelled or times out, its queue receives exactly one
//! result for each target node and then ends.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use futures::channel::mpsc::{self, UnboundedReceiver, UnboundedSender};
use headcount_cluster::{NodeId, Origin};
use headcount_presence::pubsub::Delivery;
use headcount_presence::pubsub::direct::LossCount;
use tokio::time::Instant;

use super::RequestError;
use super::envelope::Outcome;
use super::transport::InFlight;

/// How often a full table is searched for requests that have timed out.
const SWEEP_INTERVAL: Duration = Duration::from_millis(100);

/// A node's reply or error.
pub(super) type NodeReply = (NodeId, Result<Bytes, RequestError>);

/// All open requests, by number.
#[derive(Debug, Default)]
pub(super) struct PendingRequests {
    requests: BTreeMap<u64, PendingRequest>,
    pub(super) last_number: u64,
    closed: bool,
    swept_at: Option<Instant>,
}

#[derive(Debug)]
struct PendingRequest {
    name: Box<str>,
    deadline: Instant,
    /// The nodes that have not replied yet. The local node has no [`InFlight`], because it cannot
    /// be lost.
    awaited: Vec<(NodeId, Option<InFlight>)>,
    replies: UnboundedSender<NodeReply>,
}

impl PendingRequests {
    /// Registers a request and returns its number and its reply queue.
    ///
    /// # Errors
    /// [`RequestError::Closed`], [`RequestError::TooManyOpen`].
    pub(super) fn register(
        &mut self,
        name: &str,
        limit: usize,
        now: Instant,
        timeout: Duration,
    ) -> Result<(u64, UnboundedReceiver<NodeReply>), RequestError> {
        if self.closed {
            return Err(RequestError::Closed);
        }
        // A caller that has stopped polling does not cancel its request at the deadline.
        if self.requests.len() >= limit && self.swept_at.is_none_or(|at| now >= at + SWEEP_INTERVAL)
        {
            self.swept_at = Some(now);
            self.requests.retain(|_, request| now < request.deadline);
        }
        if self.requests.len() >= limit {
            return Err(RequestError::TooManyOpen { limit });
        }
        self.last_number += 1;
        let (replies, queue) = mpsc::unbounded();
        self.requests.insert(
            self.last_number,
            PendingRequest {
                name: name.into(),
                deadline: now + timeout,
                awaited: Vec::new(),
                replies,
            },
        );
        Ok((self.last_number, queue))
    }

    /// Records the nodes that a request was sent to.
    pub(super) fn record_sent(
        &mut self,
        number: u64,
        to: Vec<(NodeId, Result<Option<InFlight>, RequestError>)>,
    ) {
        let Some(request) = self.requests.get_mut(&number) else {
            return;
        };
        for (node, sent) in to {
            match sent {
                // This node may have stopped since the request was registered.
                Ok(_) if self.closed => push_result(
                    &request.replies,
                    node.clone(),
                    Err(RequestError::Lost { node }),
                ),
                Ok(in_flight) => request.awaited.push((node, in_flight)),
                Err(error) => push_result(&request.replies, node, Err(error)),
            }
        }
        if request.awaited.is_empty() {
            self.requests.remove(&number);
        }
    }

    /// Records a node's reply. Late replies are ignored.
    pub(super) fn handle_reply(
        &mut self,
        number: u64,
        node: &NodeId,
        outcome: Outcome,
        value: Bytes,
    ) {
        let Some(request) = self.requests.get_mut(&number) else {
            return;
        };
        let Some(index) = request
            .awaited
            .iter()
            .position(|(awaited, _)| awaited == node)
        else {
            return;
        };
        let (node, _) = request.awaited.swap_remove(index);
        let result = outcome_to_result(outcome, value, &node, &request.name);
        push_result(&request.replies, node, result);
        if request.awaited.is_empty() {
            self.requests.remove(&number);
        }
    }

    /// Fails the requests of one kind that were sent to a peer before it was lost.
    pub(super) fn handle_peer_lost(&mut self, peer: Origin, delivery: Delivery, losses: LossCount) {
        self.fail_matching(|in_flight| {
            in_flight
                .is_some_and(|it| it.peer == peer && it.delivery == delivery && it.since < losses)
        });
    }

    /// The number of the oldest request that has not timed out.
    pub(super) fn oldest(&self, now: Instant) -> Option<u64> {
        let oldest = self.requests.iter().find(|(_, it)| now < it.deadline);
        oldest.map(|(number, _)| *number)
    }

    /// Cancels a request. Further replies to it are ignored.
    pub(super) fn cancel(&mut self, number: u64) {
        self.requests.remove(&number);
    }

    /// Fails all pending requests and rejects new ones.
    pub(super) fn close(&mut self) {
        self.closed = true;
        self.fail_matching(|_| true);
    }

    fn fail_matching(&mut self, is_lost: impl Fn(Option<InFlight>) -> bool) {
        self.requests.retain(|_, request| {
            // Keep a request that is registered but not yet sent.
            let is_unsent = request.awaited.is_empty();
            for (node, _) in request
                .awaited
                .extract_if(.., |(_, in_flight)| is_lost(*in_flight))
            {
                push_result(
                    &request.replies,
                    node.clone(),
                    Err(RequestError::Lost { node }),
                );
            }
            is_unsent || !request.awaited.is_empty()
        });
    }
}

/// Queues a result. The request may just have been dropped, which is not an error.
fn push_result(
    replies: &UnboundedSender<NodeReply>,
    node: NodeId,
    result: Result<Bytes, RequestError>,
) {
    let _ = replies.unbounded_send((node, result));
}

fn outcome_to_result(
    outcome: Outcome,
    value: Bytes,
    node: &NodeId,
    name: &str,
) -> Result<Bytes, RequestError> {
    let (node, name) = (node.clone(), || name.to_owned());
    Err(match outcome {
        Outcome::Value => return Ok(value),
        Outcome::NotServed => RequestError::NotServed { node, name: name() },
        Outcome::Busy { limit } => RequestError::Busy {
            node,
            name: name(),
            limit,
        },
        Outcome::NotUnderstood { reason } => RequestError::NotUnderstood { node, reason },
        Outcome::HandlerFailed => RequestError::HandlerFailed { node },
        Outcome::TooLarge { bytes, limit } => RequestError::ReplyTooLarge { node, bytes, limit },
        Outcome::Unencodable { reason } => RequestError::ReplyNotUnderstood { node, reason },
    })
}

#[cfg(test)]
mod tests {
    use futures::{FutureExt, StreamExt};

    use super::*;

    const TIMEOUT: Duration = Duration::from_hours(1);

    fn node(name: &str) -> NodeId {
        NodeId::new(name).unwrap()
    }

    fn in_flight(peer: u64, since: u64) -> InFlight {
        InFlight {
            peer: Origin(peer),
            delivery: Delivery::Transient,
            since: LossCount(since),
        }
    }

    /// Describes the results so far. The last is `end` if the queue is closed.
    fn results(queue: &mut UnboundedReceiver<NodeReply>) -> Vec<String> {
        let mut results = Vec::new();
        while let Some(next) = queue.next().now_or_never() {
            let Some((node, result)) = next else {
                results.push("end".to_owned());
                break;
            };
            let text = match result {
                Ok(value) => value.escape_ascii().to_string(),
                Err(RequestError::Lost { .. }) => "lost".to_owned(),
                Err(error) => error.to_string(),
            };
            results.push(format!("{node}: {text}"));
        }
        results
    }

    #[test]
    fn each_node_has_one_result_and_the_last_ends_the_queue() {
        let mut pending = PendingRequests::default();
        let (number, mut queue) = pending
            .register("name", 1, Instant::now(), TIMEOUT)
            .unwrap();
        assert_eq!(
            pending
                .register("name", 1, Instant::now(), TIMEOUT)
                .unwrap_err(),
            RequestError::TooManyOpen { limit: 1 }
        );
        let unreachable = Err(RequestError::Unreachable { node: node("c") });
        pending.record_sent(
            number,
            vec![
                (node("a"), Ok(None)),
                (node("b"), Ok(Some(in_flight(2, 0)))),
                (node("c"), unreachable),
            ],
        );
        pending.handle_reply(
            number + 1,
            &node("a"),
            Outcome::Value,
            "of another request".into(),
        );
        pending.handle_reply(number, &node("d"), Outcome::Value, "not asked".into());
        pending.handle_reply(number, &node("b"), Outcome::Value, "2".into());
        pending.handle_reply(number, &node("b"), Outcome::Value, "twice".into());
        pending.handle_reply(number, &node("a"), Outcome::NotServed, Bytes::new());
        pending.handle_reply(number, &node("a"), Outcome::Value, "late".into());
        let actual = results(&mut queue);
        assert!(actual[0].starts_with("c: there is no link"), "{actual:?}");
        assert_eq!(actual[1..], ["b: 2", "a: a does not serve \"name\"", "end"]);
        assert!(
            pending.register("name", 1, Instant::now(), TIMEOUT).is_ok(),
            "the finished request has freed its slot"
        );
    }

    #[test]
    fn losing_a_peer_fails_only_the_requests_sent_to_it_before_the_loss() {
        let mut pending = PendingRequests::default();
        let mut queues = Vec::new();
        for sent in [
            Some(in_flight(1, 0)),
            Some(in_flight(1, 1)),
            Some(in_flight(2, 0)),
            None,
        ] {
            let (number, queue) = pending
                .register("name", 10, Instant::now(), TIMEOUT)
                .unwrap();
            pending.record_sent(number, vec![(node("n"), Ok(sent))]);
            queues.push(queue);
        }
        let (number, mut unsent) = pending
            .register("name", 10, Instant::now(), TIMEOUT)
            .unwrap();
        pending.handle_peer_lost(Origin(2), Delivery::Resumable, LossCount(1));
        pending.handle_peer_lost(Origin(1), Delivery::Transient, LossCount(1));
        let actual: Vec<Vec<String>> = queues.iter_mut().map(results).collect();
        assert_eq!(actual, [vec!["n: lost", "end"], vec![], vec![], vec![]]);
        pending.close();
        assert_eq!(
            queues[1..].iter_mut().map(results).collect::<Vec<_>>(),
            vec![vec!["n: lost", "end"]; 3]
        );
        pending.record_sent(number, vec![(node("n"), Ok(Some(in_flight(1, 1))))]);
        assert_eq!(results(&mut unsent), ["n: lost", "end"]);
        assert_eq!(
            pending
                .register("name", 10, Instant::now(), TIMEOUT)
                .unwrap_err(),
            RequestError::Closed
        );
    }
}
