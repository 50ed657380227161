//! Fragmentation of frames that hold a large value.
//!
//! An operation or a snapshot entry is never split, so its frame can exceed what a link accepts. It
//! is then sent as consecutive fragments, between which the link can also send its heartbeats.

use bytes::Bytes;
use headcount_cluster::codec::CodecError;
use headcount_cluster::{Class, Origin};

use crate::core::State;
use crate::core::event::StateEvent;
use crate::core::peers::Peer;
use crate::limits::{MAX_REASSEMBLED_BYTES, MAX_UNCHUNKED_BYTES};
use crate::wire::{self, Frame, LINK_PROTOCOL_WITH_FRAGMENTS};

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
    fn has_unsent(&self) -> bool {
        !self.unsent.is_empty()
    }
}

impl Peer {
    pub(crate) fn has_unsent_fragments(&self) -> bool {
        self.link.fragments.iter().any(Fragments::has_unsent)
    }
}

impl State {
    /// The next frame or fragment for one of a link's queues. `poll` supplies whole frames.
    pub(super) fn poll_fragmented(
        &mut self,
        to: Origin,
        class: Class,
        poll: fn(&mut Self, Origin) -> Option<Bytes>,
    ) -> Option<Bytes> {
        let is_bulk = class == Class::Bulk;
        let fragment_bytes = self.batch_sizes.part_bytes.max(MIN_FRAGMENT_BYTES);
        if !self.peers.get(&to)?.link.fragments[usize::from(is_bulk)].has_unsent() {
            let frame = poll(self, to)?;
            if frame.len() <= MAX_FRAGMENTS_IN_ONE_FRAME * fragment_bytes {
                return Some(frame);
            }
            let peer = self.peers.get_mut(to)?;
            if peer.link.version < LINK_PROTOCOL_WITH_FRAGMENTS {
                if frame.len() > MAX_UNCHUNKED_BYTES + 1024 * 1024 {
                    let peer = peer.member.node.clone();
                    self.events.push_back(StateEvent::ValueTooLong { peer });
                }
                return Some(frame);
            }
            peer.link.fragments[usize::from(is_bulk)].unsent = frame;
        }
        let unsent = &mut self.peers.get_mut(to)?.link.fragments[usize::from(is_bulk)].unsent;
        let is_last = unsent.len() <= fragment_bytes;
        let mut fragment = wire::encode(&Frame::Fragment { is_bulk, is_last });
        if is_last {
            fragment.extend_from_slice(&std::mem::take(unsent));
        } else {
            fragment.extend_from_slice(&unsent.split_to(fragment_bytes));
        }
        Some(fragment.into())
    }

    /// Adds a fragment, and returns the frame if it is complete.
    pub(super) fn reassemble(
        &mut self,
        from: Origin,
        is_bulk: bool,
        is_last: bool,
        bytes: &[u8],
    ) -> Result<Option<Bytes>, CodecError> {
        if is_bulk {
            self.record_snapshot_progress(from);
        }
        let Some(peer) = self.peers.get_mut(from) else {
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
}
