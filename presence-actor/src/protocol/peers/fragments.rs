//! Fragmentation of frames that hold a large value.
//!
//! An operation or a snapshot entry is never split, so its frame can exceed what a link accepts. It
//! is then sent as consecutive fragments, between which the link can also send its heartbeats.

use bytes::Bytes;
use headcount_cluster::Origin;
use headcount_cluster::primitives::codec::CodecError;

use super::Peers;
use crate::format::wire::{self, Frame};
use crate::types::batch_sizes::BatchSizes;
use crate::types::limits::MAX_REASSEMBLED_BYTES;

/// A frame is fragmented if it is larger than this many fragments.
const MAX_FRAGMENTS_IN_ONE_FRAME: usize = 4;

/// Simulations shrink parts to a few bytes. Headers would then use most of a link's bandwidth.
const MIN_FRAGMENT_BYTES: usize = 1024;

/// The frames of one of a link's queues that are partly sent and partly received.
#[derive(Debug, Default)]
pub(crate) struct Fragments {
    unsent: Bytes,
    received: Vec<u8>,
}

impl Fragments {
    pub(crate) fn has_unsent(&self) -> bool {
        !self.unsent.is_empty()
    }

    pub(crate) fn are_needed_for(frame: &[u8], sizes: BatchSizes) -> bool {
        frame.len() > MAX_FRAGMENTS_IN_ONE_FRAME * sizes.part_bytes.max(MIN_FRAGMENT_BYTES)
    }

    pub(crate) fn begin(&mut self, frame: Bytes) {
        self.unsent = frame;
    }

    pub(crate) fn take_next(&mut self, is_bulk: bool, sizes: BatchSizes) -> Bytes {
        let fragment_bytes = sizes.part_bytes.max(MIN_FRAGMENT_BYTES);
        let unsent = &mut self.unsent;
        let is_last = unsent.len() <= fragment_bytes;
        let mut fragment = wire::encode(&Frame::Fragment { is_bulk, is_last });
        if is_last {
            fragment.extend_from_slice(&std::mem::take(unsent));
        } else {
            fragment.extend_from_slice(&unsent.split_to(fragment_bytes));
        }
        fragment.into()
    }
}

impl Peers {
    /// Adds a fragment, and returns the frame if it is complete.
    pub(crate) fn reassemble(
        &mut self,
        from: Origin,
        is_bulk: bool,
        is_last: bool,
        bytes: &[u8],
    ) -> Result<Option<Bytes>, CodecError> {
        let Some(peer) = self.get_mut(from) else {
            return Ok(None);
        };
        let received = &mut peer.link.fragments[usize::from(is_bulk)].received;
        if received.len() + bytes.len() > MAX_REASSEMBLED_BYTES {
            return Err(CodecError::malformed(
                "fragments beyond MAX_REASSEMBLED_BYTES",
            ));
        }
        received.extend_from_slice(bytes);
        if !is_last {
            return Ok(None);
        }
        let frame = std::mem::take(received);
        if let Frame::Fragment { .. } = wire::decode(&mut &frame[..])? {
            return Err(CodecError::malformed("a fragment inside fragments"));
        }
        Ok(Some(frame.into()))
    }

    /// Adds a part of a large message, and returns the message if it is complete. The buffer grows
    /// with the bytes received, never by a length that the publisher claims.
    pub(crate) fn reassemble_message(
        &mut self,
        from: Origin,
        is_last: bool,
        part: &[u8],
    ) -> Result<Option<Bytes>, CodecError> {
        let Some(peer) = self.get_mut(from) else {
            return Ok(None);
        };
        let partial = &mut peer.link.partial_message;
        if partial.len() + part.len() > MAX_REASSEMBLED_BYTES {
            return Err(CodecError::malformed(
                "a message exceeds the maximum length",
            ));
        }
        partial.extend_from_slice(part);
        Ok(is_last.then(|| std::mem::take(partial).into()))
    }
}
