//! Acknowledgement stream that merges the local and remote clients' replies.

use std::fmt;
use std::pin::Pin;
use std::task::{Context, Poll};

use futures::stream::{FusedStream, Stream};
use headcount_cluster::primitives::codec;
use socketioxide_core::adapter::{AckStreamItem, SocketEmitter};

use crate::rooms::ack_collector::AckRound;

/// A stream of acknowledgements from the clients of all servers. It ends when all clients have
/// acknowledged or at the timeout, and does not wait for a server that has failed.
pub struct Acknowledgements<E: SocketEmitter> {
    pub(super) local: Pin<Box<E::AckStream>>,
    /// The number of local clients that have not acknowledged.
    pub(super) pending_local: u32,
    pub(super) remote: Option<AckRound>,
}

impl<E: SocketEmitter> Stream for Acknowledgements<E> {
    type Item = AckStreamItem<E::AckError>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        while let Some(Poll::Ready(Some(ack))) =
            self.remote.as_mut().map(|round| round.poll_next(context))
        {
            match codec::decode_user(&ack) {
                Ok(ack) => return Poll::Ready(Some(ack)),
                Err(error) => {
                    tracing::warn!("an acknowledgement from another server was ignored: {error}");
                }
            }
        }
        if self.pending_local == 0 {
            return if self.is_terminated() {
                Poll::Ready(None)
            } else {
                Poll::Pending
            };
        }
        let ack = self.local.as_mut().poll_next(context);
        self.pending_local -= u32::from(ack.is_ready());
        ack
    }
}

impl<E: SocketEmitter> FusedStream for Acknowledgements<E> {
    fn is_terminated(&self) -> bool {
        self.pending_local == 0 && self.remote.as_ref().is_none_or(AckRound::has_ended)
    }
}

impl<E: SocketEmitter> fmt::Debug for Acknowledgements<E> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Acknowledgements").finish_non_exhaustive()
    }
}
