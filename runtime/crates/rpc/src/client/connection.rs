//! Client connection: a bidirectional message stream that uses the same framing as links. Both ends
//! use this type.
//!
//! Each message is sent as one frame of [`Class::Stream`]. An idle end sends heartbeats, and the
//! connection fails if nothing arrives for `IDLE_TIMEOUT`. Partial reads and writes are buffered
//! here, so [`ClientConnection::recv`] is cancel safe. Invariant (backpressure): reading pauses
//! while `ClientConnection::max_unsent` bytes are waiting to be sent.

use std::io;
use std::pin::Pin;
use std::time::Duration;

use bytes::{Buf as _, Bytes, BytesMut};
use headcount_cluster::Class;
use headcount_cluster::link::frame::{ControlFrame, FrameDecoder, FrameError, header};
use headcount_cluster::net::Stream;
use headcount_cluster::platform::executor::sleep;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, ReadHalf, WriteHalf};
use tokio::time::{Instant, Sleep};

use super::budget::Allocation;

/// The size beyond which a buffer is freed after use.
const KEPT_BUFFER_BYTES: usize = 128 * 1024;

/// The heartbeat interval of an idle connection.
const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(2);

/// How long the other end may be unresponsive before the connection fails.
const IDLE_TIMEOUT: Duration = Duration::from_secs(10);

/// One end of a connection.
pub struct ClientConnection {
    reader: ReadHalf<Box<dyn Stream>>,
    writer: WriteHalf<Box<dyn Stream>>,
    decoder: FrameDecoder,
    unsent: BytesMut,
    /// The most bytes that `unsent` has held since it was allocated.
    unsent_peak: usize,
    /// On a node, what the buffers take of its clients' budget.
    allocation: Option<Allocation>,
    /// Whether the stream may have buffered data that needs a flush.
    is_unflushed: bool,
    /// The number of unsent bytes at which reading pauses.
    max_unsent: usize,
    /// The total number of bytes written.
    sent: u64,
    idle_timer: Pin<Box<Sleep>>,
    heartbeat: Pin<Box<Sleep>>,
}

/// The offset of a message's end in the outgoing byte stream.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct StreamOffset(u64);

/// The reason why a connection ended.
#[derive(Debug, thiserror::Error)]
pub enum CloseReason {
    #[error("the other side closed the connection")]
    Closed,
    #[error("the other side disconnected gracefully")]
    Leave,
    #[error("the connection failed: {0}")]
    Broken(#[from] io::Error),
    #[error("the other side sent or read nothing for {IDLE_TIMEOUT:?}")]
    TimedOut,
    #[error("{0}")]
    Protocol(String),
}

impl From<FrameError> for CloseReason {
    fn from(error: FrameError) -> Self {
        Self::Protocol(error.to_string())
    }
}

impl ClientConnection {
    pub fn new(stream: Box<dyn Stream>, max_frame_bytes: usize, max_unsent: usize) -> Self {
        let (reader, writer) = tokio::io::split(stream);
        Self {
            reader,
            writer,
            decoder: FrameDecoder::new(max_frame_bytes),
            unsent: BytesMut::new(),
            unsent_peak: 0,
            allocation: None,
            is_unflushed: false,
            max_unsent,
            sent: 0,
            idle_timer: Box::pin(sleep(IDLE_TIMEOUT)),
            heartbeat: Box::pin(sleep(HEARTBEAT_INTERVAL)),
        }
    }

    /// Keeps `allocation` at the size of the buffers.
    #[must_use]
    pub fn counted_in(mut self, allocation: Allocation) -> Self {
        self.allocation = Some(allocation);
        self
    }

    /// Queues a message, given in parts. It is written while `recv` is being polled.
    pub fn send(&mut self, parts: &[&[u8]]) -> StreamOffset {
        self.queue_frame(Class::Stream, parts);
        StreamOffset(self.sent + self.unsent.len() as u64)
    }

    /// Whether all bytes up to `offset` have been written. Until then, the other end cannot have
    /// received the message.
    pub(crate) fn has_sent(&self, offset: StreamOffset) -> bool {
        self.sent >= offset.0
    }

    /// The number of queued bytes that have not been written.
    pub(crate) fn unsent(&self) -> usize {
        self.unsent.len()
    }

    /// Announces a graceful close. This end still answers requests in flight, and the other should
    /// send no more.
    pub fn send_leave(&mut self) {
        self.queue_frame(Class::Control, &[&ControlFrame::Leave.payload()]);
    }

    /// Returns the next message, or `None` if the other end announced a graceful close. Writes
    /// queued messages while it waits. Cancel safe.
    pub async fn recv(&mut self) -> Result<Option<Bytes>, CloseReason> {
        loop {
            self.count_buffers();
            let can_read = self.unsent.len() < self.max_unsent;
            if can_read && let Some((class, payload)) = self.decoder.next_frame()? {
                if payload.len() > KEPT_BUFFER_BYTES {
                    // The rest of the input would keep the frame's memory allocated.
                    let rest = self.decoder.read_buffer();
                    *rest = BytesMut::from(&rest[..]);
                }
                self.count_buffers();
                match class {
                    Class::Stream => return Ok(Some(payload)),
                    Class::Control => match ControlFrame::parse(&payload)? {
                        ControlFrame::Heartbeat => continue,
                        ControlFrame::Leave => return Ok(None),
                        ControlFrame::LeaveAck
                        | ControlFrame::Ping(_)
                        | ControlFrame::Pong { .. }
                        | ControlFrame::Gossip(_)
                        | ControlFrame::Identity(_)
                        | ControlFrame::CheckRequest { .. }
                        | ControlFrame::CheckConfirmed { .. } => {}
                    },
                    Class::Bulk => {}
                }
                return Err(CloseReason::Protocol(
                    "the other side sent a frame that is only valid between nodes".into(),
                ));
            }
            tokio::select! {
                biased;
                written = write(&mut self.writer, &self.unsent), if !self.unsent.is_empty() || self.is_unflushed => {
                    let bytes = written?;
                    self.unsent.advance(bytes);
                    self.sent += bytes as u64;
                    self.is_unflushed = bytes > 0;
                    self.heartbeat.as_mut().reset(Instant::now() + HEARTBEAT_INTERVAL);
                    if !can_read {
                        self.idle_timer.as_mut().reset(Instant::now() + IDLE_TIMEOUT);
                    }
                }
                read = self.reader.read_buf(self.decoder.read_buffer()), if can_read => {
                    if read? == 0 {
                        return Err(CloseReason::Closed);
                    }
                    self.idle_timer.as_mut().reset(Instant::now() + IDLE_TIMEOUT);
                }
                () = &mut self.idle_timer => return Err(CloseReason::TimedOut),
                () = &mut self.heartbeat => {
                    if self.unsent.is_empty() {
                        self.queue_frame(Class::Control, &[&ControlFrame::Heartbeat.payload()]);
                    }
                    self.heartbeat.as_mut().reset(Instant::now() + HEARTBEAT_INTERVAL);
                }
            }
        }
    }

    fn queue_frame(&mut self, class: Class, parts: &[&[u8]]) {
        self.unsent
            .extend(header(class, parts.iter().map(|part| part.len()).sum()));
        for part in parts {
            self.unsent.extend_from_slice(part);
        }
        self.unsent_peak = self.unsent_peak.max(self.unsent.len());
        self.count_buffers();
    }

    fn count_buffers(&mut self) {
        let Some(allocation) = &mut self.allocation else {
            return;
        };
        if self.unsent.is_empty() && self.unsent_peak > KEPT_BUFFER_BYTES {
            self.unsent = BytesMut::new();
            self.unsent_peak = 0;
        }
        allocation.resize(self.unsent_peak + self.decoder.read_buffer().len());
    }
}

/// Writes some of the queued bytes, or flushes if there are none. Returns the number of bytes
/// written.
async fn write(writer: &mut WriteHalf<Box<dyn Stream>>, unsent: &[u8]) -> io::Result<usize> {
    if unsent.is_empty() {
        return writer.flush().await.map(|()| 0);
    }
    match writer.write(unsent).await? {
        0 => Err(io::ErrorKind::WriteZero.into()),
        bytes => Ok(bytes),
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use tokio::io::duplex;

    use super::*;

    /// Both ends of a connection that buffers `bytes` bytes.
    fn connected_pair(bytes: usize, max_unsent: usize) -> [ClientConnection; 2] {
        let (one, other) = duplex(bytes);
        [one, other].map(|stream| ClientConnection::new(Box::new(stream), 10_000, max_unsent))
    }

    proptest! {
        #[test]
        fn messages_arrive_intact_however_the_stream_is_split(
            messages in proptest::collection::vec(proptest::collection::vec(any::<u8>(), 0..300), 1..20),
            bytes in 1_usize..400,
        ) {
            let runtime = tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build().unwrap();
            runtime.block_on(async {
                let [mut sender, mut receiver] = connected_pair(bytes, usize::MAX);
                let offsets: Vec<StreamOffset> = messages.iter().map(|message| {
                    let (head, tail) = message.split_at(message.len() / 2);
                    sender.send(&[head, tail])
                }).collect();
                for (message, offset) in messages.iter().zip(offsets) {
                    let received = tokio::select! {
                        biased;
                        received = receiver.recv() => received.unwrap().unwrap(),
                        end = sender.recv() => panic!("the sender should receive nothing: {end:?}"),
                    };
                    assert_eq!(received, message);
                    assert!(sender.has_sent(offset), "a received message counts as sent");
                }
            });
        }
    }

    #[tokio::test(start_paused = true)]
    async fn idle_connections_stay_open_and_unresponsive_ones_time_out() {
        let [mut one, mut other] = connected_pair(100, usize::MAX);
        tokio::select! {
            end = one.recv() => panic!("{end:?}"),
            end = other.recv() => panic!("{end:?}"),
            () = sleep(IDLE_TIMEOUT * 10) => {}
        }
        assert!(
            matches!(one.recv().await, Err(CloseReason::TimedOut)),
            "the other end is no longer polled"
        );
    }

    #[tokio::test(start_paused = true)]
    async fn a_peer_that_never_reads_gets_backpressure_and_times_out() {
        let [mut node, mut client] = connected_pair(100, 1_000);
        client.send(&[b"one more"]);
        node.send(&[&[0; 2_000]]);
        // The client writes but never reads.
        client
            .writer
            .write_all(&client.unsent.split())
            .await
            .unwrap();
        assert!(matches!(node.recv().await, Err(CloseReason::TimedOut)));
        assert!(node.unsent() > 1_000);
    }

    #[tokio::test]
    async fn invalid_frames_close_the_connection() {
        for garbage in [
            &b"GET / HTTP/1.1\r\n\r\n"[..],
            &[0, 0, 0, 0],
            &[2, 0, 0, 0, 1, 9],
            &[2, 0, 0, 0, 3, 9],
            &[2, 0, 0, 0, 1, 3],
        ] {
            let [mut node, mut client] = connected_pair(100, 1_000);
            client.writer.write_all(garbage).await.unwrap();
            assert!(
                matches!(node.recv().await, Err(CloseReason::Protocol(_))),
                "{garbage:?}"
            );
        }
    }
}
