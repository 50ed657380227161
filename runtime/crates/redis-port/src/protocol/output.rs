//! A client's output buffer. Replies are written into one buffer, and each message is shared with
//! its other subscribers.

use std::collections::VecDeque;
use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use headcount_rpc::client::budget::{Charge, ClientBudget};
use smallvec::SmallVec;
use tokio::io::AsyncWrite;

/// The size from which output is sent at once. An empty buffer of twice this size is freed rather than
/// reused.
pub(crate) const LARGE_BYTES: usize = 64 * 1024;

/// The most pieces that Linux accepts in one write.
const MAX_PIECES_PER_WRITE: usize = 1024;

/// The number of chunks for which an empty buffer keeps room.
const KEPT_CHUNKS: usize = 32;

/// What a chunk takes besides its contents, including the allocator's headers.
const CHUNK_OVERHEAD_BYTES: usize = 80;

#[derive(Debug, Default)]
pub(crate) struct OutputBuffer {
    chunks: VecDeque<Arc<Chunk>>,
    /// How much of the first chunk has been sent.
    offset: usize,
    /// The unsent bytes of all chunks.
    chunk_bytes: usize,
    /// The memory of the chunks that hold replies.
    reply_memory: usize,
    /// The memory of those that hold messages.
    message_memory: usize,
    /// Whether the stream accepted nothing at the last attempt.
    is_congested: bool,
    /// The buffer currently being filled, which is sent after the chunks.
    pub(crate) tail: Vec<u8>,
}

/// A message, or a former tail.
#[derive(Debug)]
pub(crate) struct Chunk {
    bytes: Vec<u8>,
    /// A message is charged once for all its subscribers. Replies are charged to their connection.
    charge: Option<Charge>,
}

impl Chunk {
    pub(crate) fn message(bytes: Vec<u8>, budget: &Arc<ClientBudget>) -> Self {
        let mut chunk = Self {
            bytes,
            charge: None,
        };
        chunk.charge = Some(Charge::new(budget, chunk.memory_bytes()));
        chunk
    }

    fn memory_bytes(&self) -> usize {
        self.bytes.capacity() + CHUNK_OVERHEAD_BYTES
    }
}

impl OutputBuffer {
    pub(crate) fn len(&self) -> usize {
        self.chunk_bytes + self.tail.len()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Its memory, without that of messages.
    pub(crate) fn own_bytes(&self) -> usize {
        self.reply_memory + self.tail.capacity() + self.chunks.capacity() * size_of::<Arc<Chunk>>()
    }

    /// The memory of its messages.
    pub(crate) fn shared_bytes(&self) -> usize {
        self.message_memory
    }

    pub(crate) fn push(&mut self, chunk: Arc<Chunk>) {
        self.freeze_tail();
        self.chunk_bytes += chunk.bytes.len();
        *self.memory_total(&chunk) += chunk.memory_bytes();
        self.chunks.push_back(chunk);
    }

    /// Moves all bytes from `other` to the end of this buffer, which must be empty if some of them
    /// have been sent.
    pub(crate) fn append(&mut self, other: &mut Self) {
        debug_assert!(other.offset == 0 || self.is_empty());
        self.offset += std::mem::take(&mut other.offset);
        if !other.chunks.is_empty() {
            self.freeze_tail();
            self.chunks.append(&mut other.chunks);
            other.chunks.shrink_to(KEPT_CHUNKS);
            self.chunk_bytes += std::mem::take(&mut other.chunk_bytes);
            self.reply_memory += std::mem::take(&mut other.reply_memory);
            self.message_memory += std::mem::take(&mut other.message_memory);
        }
        if self.tail.is_empty() && !other.tail.is_empty() {
            self.tail = std::mem::take(&mut other.tail);
        } else {
            self.tail.append(&mut other.tail);
        }
    }

    /// Writes some of the next bytes. The caller then [advances](Self::advance) by their number.
    #[inline]
    pub(crate) fn poll_write(
        &mut self,
        stream: Pin<&mut (impl AsyncWrite + ?Sized)>,
        context: &mut Context<'_>,
    ) -> Poll<io::Result<usize>> {
        let written = match self.chunks.front() {
            None => stream.poll_write(context, &self.tail),
            // Each message wakes a stalled subscriber, which must not list its backlog each time.
            Some(first) if self.is_congested => {
                stream.poll_write(context, &first.bytes[self.offset..])
            }
            Some(_) => {
                let pieces = self.pieces().take(MAX_PIECES_PER_WRITE);
                let slices: SmallVec<_, 16> = pieces.map(IoSlice::new).collect();
                stream.poll_write_vectored(context, &slices)
            }
        };
        self.is_congested = written.is_pending();
        if self.is_congested && self.tail.capacity() > 2 * LARGE_BYTES {
            self.freeze_tail();
        }
        written
    }

    /// Consumes `sent` bytes.
    pub(crate) fn advance(&mut self, sent: usize) {
        let mut of_chunks = sent;
        if sent == self.len() {
            of_chunks = self.chunk_bytes;
            self.clear_tail();
        } else if sent > self.chunk_bytes {
            self.freeze_tail();
        }
        self.chunk_bytes -= of_chunks;
        self.offset += of_chunks;
        while let Some(chunk) = self.chunks.pop_front_if(|it| it.bytes.len() <= self.offset) {
            self.offset -= chunk.bytes.len();
            *self.memory_total(&chunk) -= chunk.memory_bytes();
            if self.chunks.is_empty() {
                self.chunks.shrink_to(KEPT_CHUNKS);
            }
        }
    }

    /// Returns all bytes in one buffer.
    pub(crate) fn into_bytes(self) -> Vec<u8> {
        if self.chunks.is_empty() {
            return self.tail;
        }
        self.pieces().collect::<Vec<_>>().concat()
    }

    pub(crate) fn free_empty_tail(&mut self) {
        if self.tail.is_empty() {
            self.tail = Vec::new();
        }
    }

    fn pieces(&self) -> impl Iterator<Item = &[u8]> {
        let mut chunks = self.chunks.iter().map(|it| &it.bytes[..]);
        let first = chunks.next().map(|it| &it[self.offset..]);
        first.into_iter().chain(chunks).chain([&self.tail[..]])
    }

    /// The total that includes a chunk's memory.
    fn memory_total(&mut self, chunk: &Chunk) -> &mut usize {
        if chunk.charge.is_some() {
            &mut self.message_memory
        } else {
            &mut self.reply_memory
        }
    }

    fn freeze_tail(&mut self) {
        if !self.tail.is_empty() {
            let mut bytes = std::mem::take(&mut self.tail);
            bytes.shrink_to_fit();
            self.push(Arc::new(Chunk {
                bytes,
                charge: None,
            }));
        }
    }

    fn clear_tail(&mut self) {
        self.tail.clear();
        if self.tail.capacity() > 2 * LARGE_BYTES {
            self.tail = Vec::new();
        }
    }
}
