//! Acknowledgement stream that merges the local and remote clients' replies.

use std::fmt;
use std::pin::Pin;
use std::task::{Context, Poll};

use futures::stream::{FusedStream, Stream};
use headcount_cluster::codec;
use socketioxide_core::adapter::{AckStreamItem, SocketEmitter};

use crate::game::rooms::ack_collector::Round;

/// A stream of acknowledgements from the clients of all servers. It ends when all clients have acknowledged or at the
/// timeout, and does not wait for a server that has failed.
pub struct Acknowledgements<E: SocketEmitter> {
    pub(super) here: Pin<Box<E::AckStream>>,
    /// The number of local clients that have not acknowledged.
    pub(super) awaited_here: u32,
    pub(super) elsewhere: Option<Round>,
}

impl<E: SocketEmitter> Stream for Acknowledgements<E> {
    type Item = AckStreamItem<E::AckError>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        while let Some(Poll::Ready(Some(ack))) = self.elsewhere.as_mut().map(|round| round.poll_next(context)) {
            match codec::decode_foreign(&ack) {
                Ok(ack) => return Poll::Ready(Some(ack)),
                Err(error) => tracing::warn!("an acknowledgement from another server was ignored: {error}"),
            }
        }
        if self.awaited_here == 0 {
            return if self.is_terminated() { Poll::Ready(None) } else { Poll::Pending };
        }
        let ack = self.here.as_mut().poll_next(context);
        self.awaited_here -= u32::from(ack.is_ready());
        ack
    }
}

impl<E: SocketEmitter> FusedStream for Acknowledgements<E> {
    fn is_terminated(&self) -> bool {
        self.awaited_here == 0 && self.elsewhere.as_ref().is_none_or(Round::has_ended)
    }
}

impl<E: SocketEmitter> fmt::Debug for Acknowledgements<E> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Acknowledgements").finish_non_exhaustive()
    }
}
