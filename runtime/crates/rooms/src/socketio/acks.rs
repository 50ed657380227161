//! Acknowledgement stream that merges the local and remote clients' replies.

use std::fmt;
use std::pin::Pin;
use std::task::{Context, Poll};

use futures::stream::{FusedStream, Stream};
use headcount_cluster::primitives::codec;
use serde::Deserialize as _;
use serde::de::IntoDeserializer as _;
use serde::de::value::StrDeserializer;
use socketioxide_core::Sid;
use socketioxide_core::adapter::{AckStreamItem, SocketEmitter};

use crate::rooms::ack_collector::AckRound;

/// A stream of acknowledgements from the clients of all servers. It ends when all clients have
/// acknowledged or at the timeout. It waits for a server that is paused or cut off, but not for one
/// that has crashed. A server that does not answer yields a timeout error with the id `Sid::ZERO`.
pub struct Acknowledgements<E: SocketEmitter> {
    pub(super) local: Pin<Box<E::AckStream>>,
    /// The number of local clients that have not acknowledged.
    pub(super) pending_local: u32,
    pub(super) remote: Option<AckRound>,
    /// The number of servers for which an error was yielded.
    pub(super) reported_servers: usize,
}

impl<E: SocketEmitter> Acknowledgements<E> {
    fn has_unreported_server(&self) -> bool {
        (self.remote.as_ref()).is_some_and(|round| round.failed_nodes() > self.reported_servers)
    }
}

/// Builds `AckError::Timeout`. An adapter can name that type only through its traits.
fn timeout_error<E: SocketEmitter>() -> Option<E::AckError> {
    let variant: StrDeserializer<'_, serde::de::value::Error> = "Timeout".into_deserializer();
    E::AckError::deserialize(variant).ok()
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
        while self.has_unreported_server() {
            self.reported_servers += 1;
            if let Some(error) = timeout_error::<E>() {
                return Poll::Ready(Some((Sid::ZERO, Err(error))));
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
        self.pending_local == 0
            && !self.has_unreported_server()
            && self.remote.as_ref().is_none_or(AckRound::has_ended)
    }
}

impl<E: SocketEmitter> fmt::Debug for Acknowledgements<E> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Acknowledgements").finish_non_exhaustive()
    }
}
