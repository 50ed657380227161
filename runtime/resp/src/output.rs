//! A client's output buffer. Small pieces are copied into one buffer, and large ones are shared
//! without copying.

use std::collections::VecDeque;

use bytes::{Buf as _, Bytes};

/// The size from which a piece is shared rather than copied, and an empty buffer is freed rather
/// than reused.
pub(super) const LARGE_BYTES: usize = 64 * 1024;

#[derive(Debug, Default)]
pub(super) struct OutputBuffer {
    chunks: VecDeque<Bytes>,
    chunk_bytes: usize,
    /// The buffer currently being filled, which is sent after the chunks.
    pub(super) tail: Vec<u8>,
}

impl OutputBuffer {
    pub(super) fn len(&self) -> usize {
        self.chunk_bytes + self.tail.len()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.len() == 0
    }

    pub(super) fn push_shared(&mut self, data: &Bytes) {
        if data.len() < LARGE_BYTES {
            return self.tail.extend_from_slice(data);
        }
        self.freeze_tail();
        self.chunk_bytes += data.len();
        self.chunks.push_back(data.clone());
    }

    /// Moves all bytes from `other` to the end of this buffer.
    pub(super) fn append(&mut self, other: &mut Self) {
        if self.is_empty() {
            return std::mem::swap(self, other);
        }
        other
            .chunks
            .drain(..)
            .for_each(|chunk| self.push_shared(&chunk));
        other.chunk_bytes = 0;
        self.tail.extend_from_slice(&other.tail);
        other.clear_tail();
    }

    /// The next bytes to send.
    pub(super) fn front(&self) -> &[u8] {
        self.chunks.front().map_or(&self.tail, |chunk| chunk)
    }

    /// Consumes `sent` bytes of the [front](Self::front).
    pub(super) fn advance(&mut self, sent: usize) {
        if self.chunks.is_empty() && sent < self.tail.len() {
            self.freeze_tail();
        }
        let Some(chunk) = self.chunks.front_mut() else {
            return self.clear_tail();
        };
        chunk.advance(sent);
        self.chunk_bytes -= sent;
        self.chunks.pop_front_if(|chunk| chunk.is_empty());
    }

    /// Returns all bytes in one buffer.
    pub(super) fn into_bytes(self) -> Vec<u8> {
        if self.chunks.is_empty() {
            return self.tail;
        }
        let pieces: Vec<&[u8]> = self
            .chunks
            .iter()
            .map(AsRef::as_ref)
            .chain([&self.tail[..]])
            .collect();
        pieces.concat()
    }

    fn freeze_tail(&mut self) {
        if !self.tail.is_empty() {
            self.chunk_bytes += self.tail.len();
            self.chunks.push_back(std::mem::take(&mut self.tail).into());
        }
    }

    fn clear_tail(&mut self) {
        self.tail.clear();
        if self.tail.capacity() > 2 * LARGE_BYTES {
            self.tail = Vec::new();
        }
    }
}
