//! Reply stream of a request to several nodes.

use std::fmt;
use std::pin::Pin;
use std::sync::mpsc::TryRecvError;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use futures::{Stream, StreamExt};
use headcount_cluster::NodeId;
use headcount_cluster::platform::executor::{self, sleep};
use headcount_cluster::primitives::codec::CodecError;
use tokio::time::Sleep;

use super::RequestError;
use super::dispatcher::RequestHandle;

/// A stream with one result for each target node, in order of arrival. A node that does not reply
/// yields an error at the timeout, or as soon as it is lost. Dropping the stream discards the
/// outstanding replies but does not cancel the remote handlers.
#[must_use = "dropping it abandons the request"]
pub struct Replies<R> {
    request: RequestHandle,
    /// The nodes that have not returned a value, sorted by name, and whether each one's result is
    /// still pending.
    missing: Vec<(NodeId, bool)>,
    deadline: Pin<Box<Sleep>>,
    decode: fn(&Bytes) -> Result<R, CodecError>,
}

impl<R> Replies<R> {
    pub(super) fn new(request: RequestHandle, decode: fn(&Bytes) -> Result<R, CodecError>) -> Self {
        let missing = request
            .nodes
            .iter()
            .map(|node| (node.clone(), true))
            .collect();
        let deadline = Box::pin(sleep(request.timeout));
        Self {
            request,
            missing,
            deadline,
            decode,
        }
    }

    /// Returns the number of target nodes.
    pub fn expected(&self) -> usize {
        self.request.nodes.len()
    }

    /// Returns the nodes that have not replied with a value so far, sorted by name. After the
    /// stream has ended, these are the nodes that failed.
    pub fn missing(&self) -> impl Iterator<Item = &NodeId> {
        self.missing.iter().map(|(node, _)| node)
    }

    /// Returns the next result, or `None` after the last.
    pub async fn recv(&mut self) -> Option<(NodeId, Result<R, RequestError>)> {
        self.next().await
    }

    /// Like [`recv`](Self::recv), but never waits.
    ///
    /// # Errors
    /// `Empty` if nothing has arrived yet, and `Disconnected` once the stream has ended.
    pub fn try_recv(&mut self) -> Result<(NodeId, Result<R, RequestError>), TryRecvError> {
        executor::try_recv(self)
    }

    fn decode_reply(
        &mut self,
        node: NodeId,
        reply: Result<Bytes, RequestError>,
    ) -> (NodeId, Result<R, RequestError>) {
        let value = reply.and_then(|value| {
            let failed = |error: CodecError| RequestError::ReplyNotUnderstood {
                node: node.clone(),
                reason: error.to_string(),
            };
            (self.decode)(&value).map_err(failed)
        });
        if let Ok(index) = self
            .missing
            .binary_search_by(|(missing, _)| missing.cmp(&node))
        {
            if value.is_ok() {
                self.missing.remove(index);
            } else {
                self.missing[index].1 = false;
            }
        }
        (node, value)
    }

    /// Returns a timeout error for the next node that has no result.
    fn next_timeout(&mut self) -> Option<(NodeId, Result<R, RequestError>)> {
        let (node, is_awaited) = self
            .missing
            .iter_mut()
            .find(|(_, is_awaited)| *is_awaited)?;
        *is_awaited = false;
        Some((
            node.clone(),
            Err(RequestError::DeadlineOver {
                node: node.clone(),
                within: self.request.timeout,
            }),
        ))
    }
}

impl<R> Stream for Replies<R> {
    type Item = (NodeId, Result<R, RequestError>);

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        loop {
            match self.request.replies.poll_next_unpin(context) {
                Poll::Ready(Some((node, reply))) => {
                    return Poll::Ready(Some(self.decode_reply(node, reply)));
                }
                Poll::Ready(None) => return Poll::Ready(self.next_timeout()),
                Poll::Pending => {
                    ready!(self.deadline.as_mut().poll(context));
                    // Replies that are already queued are still delivered.
                    self.request.cancel();
                }
            }
        }
    }
}

impl<R> fmt::Debug for Replies<R> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Replies")
            .field("expected", &self.expected())
            .field("missing", &self.missing)
            .finish_non_exhaustive()
    }
}
