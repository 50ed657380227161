//! Table of pending requests.
//!
//! It performs no I/O: it takes the replies of other nodes and puts each result into its request's queue. Invariant:
//! unless the request is cancelled, its queue receives exactly one result for each target node and then ends.

use std::collections::BTreeMap;

use bytes::Bytes;
use futures::channel::mpsc::{self, UnboundedReceiver, UnboundedSender};
use headcount_cluster::{NodeId, Origin};
use headcount_presence::pubsub::direct::Losses;

use super::RequestError;
use super::envelope::Outcome;
use super::transport::Underway;

/// A node's reply or error.
pub(super) type Reply = (NodeId, Result<Bytes, RequestError>);

/// All open requests, by number.
#[derive(Debug, Default)]
pub(super) struct Open {
    requests: BTreeMap<u64, Request>,
    pub(super) last: u64,
    closed: bool,
}

#[derive(Debug)]
struct Request {
    name: Box<str>,
    /// The nodes that have not replied yet. The local node has no [`Underway`], because it cannot be lost.
    awaited: Vec<(NodeId, Option<Underway>)>,
    replies: UnboundedSender<Reply>,
}

impl Open {
    /// Registers a request and returns its number and its reply queue.
    ///
    /// # Errors
    /// [`RequestError::Closed`], [`RequestError::TooManyOpen`].
    pub(super) fn begin(&mut self, name: &str, limit: usize) -> Result<(u64, UnboundedReceiver<Reply>), RequestError> {
        if self.closed {
            return Err(RequestError::Closed);
        }
        if self.requests.len() >= limit {
            return Err(RequestError::TooManyOpen { limit });
        }
        self.last += 1;
        let (replies, queue) = mpsc::unbounded();
        self.requests.insert(self.last, Request { name: name.into(), awaited: Vec::new(), replies });
        Ok((self.last, queue))
    }

    /// Records the nodes that a request was sent to.
    pub(super) fn sent(&mut self, number: u64, to: Vec<(NodeId, Result<Option<Underway>, RequestError>)>) {
        let Some(request) = self.requests.get_mut(&number) else { return };
        for (node, sent) in to {
            match sent {
                // This node may have stopped since the request was registered.
                Ok(_) if self.closed => tell(&request.replies, node.clone(), Err(RequestError::Lost { node })),
                Ok(underway) => request.awaited.push((node, underway)),
                Err(error) => tell(&request.replies, node, Err(error)),
            }
        }
        if request.awaited.is_empty() {
            self.requests.remove(&number);
        }
    }

    /// Records a node's reply. Late replies are ignored.
    pub(super) fn answer(&mut self, number: u64, node: &NodeId, outcome: Outcome, value: Bytes) {
        let Some(request) = self.requests.get_mut(&number) else { return };
        let Some(place) = request.awaited.iter().position(|(awaited, _)| awaited == node) else { return };
        let (node, _) = request.awaited.swap_remove(place);
        let result = understand(outcome, value, &node, &request.name);
        tell(&request.replies, node, result);
        if request.awaited.is_empty() {
            self.requests.remove(&number);
        }
    }

    /// Fails the requests that were sent to a peer before it was lost.
    pub(super) fn lose(&mut self, peer: Origin, losses: Losses) {
        self.fail(|underway| underway.is_some_and(|underway| underway.peer == peer && underway.since < losses));
    }

    /// The number of the oldest pending request.
    pub(super) fn oldest(&self) -> Option<u64> {
        self.requests.keys().next().copied()
    }

    /// Cancels a request. Further replies to it are ignored.
    pub(super) fn give_up(&mut self, number: u64) {
        self.requests.remove(&number);
    }

    /// Fails all pending requests and rejects new ones.
    pub(super) fn close(&mut self) {
        self.closed = true;
        self.fail(|_| true);
    }

    fn fail(&mut self, is_lost: impl Fn(Option<Underway>) -> bool) {
        self.requests.retain(|_, request| {
            // Keep a request that is registered but not yet sent.
            let has_begun = request.awaited.is_empty();
            for (node, _) in request.awaited.extract_if(.., |(_, underway)| is_lost(*underway)) {
                tell(&request.replies, node.clone(), Err(RequestError::Lost { node }));
            }
            has_begun || !request.awaited.is_empty()
        });
    }
}

/// Queues a result. The request may just have been dropped, which is not an error.
fn tell(replies: &UnboundedSender<Reply>, node: NodeId, result: Result<Bytes, RequestError>) {
    let _ = replies.unbounded_send((node, result));
}

fn understand(outcome: Outcome, value: Bytes, node: &NodeId, name: &str) -> Result<Bytes, RequestError> {
    let (node, name) = (node.clone(), || name.to_owned());
    Err(match outcome {
        Outcome::Value => return Ok(value),
        Outcome::NotServed => RequestError::NotServed { node, name: name() },
        Outcome::Busy { limit } => RequestError::Busy { node, name: name(), limit },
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

    fn node(name: &str) -> NodeId {
        NodeId::new(name).unwrap()
    }

    fn underway(peer: u64, since: u64) -> Underway {
        Underway { peer: Origin(peer), since: Losses(since) }
    }

    /// Describes the results so far. The last is `end` if the queue is closed.
    fn results(queue: &mut UnboundedReceiver<Reply>) -> Vec<String> {
        let mut results = Vec::new();
        while let Some(next) = queue.next().now_or_never() {
            let Some((node, result)) = next else {
                results.push("end".to_owned());
                break;
            };
            let told = match result {
                Ok(value) => value.escape_ascii().to_string(),
                Err(RequestError::Lost { .. }) => "lost".to_owned(),
                Err(error) => error.to_string(),
            };
            results.push(format!("{node}: {told}"));
        }
        results
    }

    #[test]
    fn each_node_has_one_result_and_the_last_ends_the_queue() {
        let mut open = Open::default();
        let (number, mut queue) = open.begin("name", 1).unwrap();
        assert_eq!(open.begin("name", 1).unwrap_err(), RequestError::TooManyOpen { limit: 1 });
        let unreachable = Err(RequestError::Unreachable { node: node("c") });
        open.sent(number, vec![(node("a"), Ok(None)), (node("b"), Ok(Some(underway(2, 0)))), (node("c"), unreachable)]);
        open.answer(number + 1, &node("a"), Outcome::Value, "of another request".into());
        open.answer(number, &node("d"), Outcome::Value, "not asked".into());
        open.answer(number, &node("b"), Outcome::Value, "2".into());
        open.answer(number, &node("b"), Outcome::Value, "twice".into());
        open.answer(number, &node("a"), Outcome::NotServed, Bytes::new());
        open.answer(number, &node("a"), Outcome::Value, "late".into());
        let told = results(&mut queue);
        assert!(told[0].starts_with("c: there is no link"), "{told:?}");
        assert_eq!(told[1..], ["b: 2", "a: a does not serve \"name\"", "end"]);
        assert!(open.begin("name", 1).is_ok(), "the finished request has freed its slot");
    }

    #[test]
    fn losing_a_peer_fails_only_the_requests_sent_to_it_before_the_loss() {
        let mut open = Open::default();
        let mut queues = Vec::new();
        for sent in [Some(underway(1, 0)), Some(underway(1, 1)), Some(underway(2, 0)), None] {
            let (number, queue) = open.begin("name", 10).unwrap();
            open.sent(number, vec![(node("n"), Ok(sent))]);
            queues.push(queue);
        }
        let (number, mut begun) = open.begin("name", 10).unwrap();
        open.lose(Origin(1), Losses(1));
        let told: Vec<Vec<String>> = queues.iter_mut().map(results).collect();
        assert_eq!(told, [vec!["n: lost", "end"], vec![], vec![], vec![]]);
        open.close();
        assert_eq!(queues[1..].iter_mut().map(results).collect::<Vec<_>>(), vec![vec!["n: lost", "end"]; 3]);
        open.sent(number, vec![(node("n"), Ok(Some(underway(1, 1))))]);
        assert_eq!(results(&mut begun), ["n: lost", "end"]);
        assert_eq!(open.begin("name", 10).unwrap_err(), RequestError::Closed);
    }
}
