//! A link's IO tasks, which move bytes from the outbox to the socket and from the socket to the
//! layer above.
//!
//! The reader and the writer are separate tasks, so that neither starves the other. The writer
//! batches queued frames into one write. The reader decodes all frames of each read and waits when
//! the layer above falls behind, which applies TCP backpressure to the peer. The session makes no
//! decisions: it passes received frames and leave notices to the hub (the state that the node's
//! tasks share), and the hub stops a link through its handle.

use std::io;
use std::pin::pin;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use tokio::io::{AsyncReadExt, AsyncWriteExt, ReadHalf};
use tokio::time::timeout;
use tokio_util::task::AbortOnDropHandle;
use tracing::{debug, warn};

use super::Stream;
use super::hub::Hub;
use crate::event::ClusterEvent;
use crate::link::direct_write::SocketWriter;
use crate::link::frame::{ControlFrame, FrameDecoder, FrameError, header};
use crate::link::{Class, Link};

/// Frames are batched until a write reaches this size.
const WRITE_BYTES: usize = 128 << 10;

/// A payload of at least this size is written directly instead of being copied into the batch.
const LARGE_PAYLOAD_BYTES: usize = 64 << 10;

/// The timeout for sending the acknowledgment of a leave frame.
const LEAVE_ACK_TIMEOUT: Duration = Duration::from_secs(1);

enum SessionEnd {
    PeerLeft,
    /// The connection was lost or stopped. The hub is notified in every case, because the layer
    /// above can also stop a link.
    Lost(String),
}

/// Runs a registered link until it ends, and notifies the hub.
pub(crate) async fn run(hub: &Rc<Hub>, stream: Box<dyn Stream>, link: &Link) {
    let (reader, writer) = tokio::io::split(stream);
    let writing = write(Rc::clone(hub), link.clone(), Box::pin(writer));
    let mut writing = AbortOnDropHandle::new(tokio::task::spawn_local(writing));
    let end = {
        let mut reading = pin!(read(hub, link, reader));
        tokio::select! {
            biased;
            reason = link.stopped() => {
                debug!(node = %hub.config.node, peer = %link.peer().node, reason, "a link was stopped");
                SessionEnd::Lost(reason)
            }
            end = &mut reading => end,
            written = &mut writing => match written {
                // The writer has finished, but the peer may still send.
                Ok(Ok(())) => tokio::select! {
                    biased;
                    reason = link.stopped() => SessionEnd::Lost(reason),
                    end = &mut reading => end,
                },
                Ok(Err(error)) => SessionEnd::Lost(format!("writing failed: {error}")),
                Err(error) => SessionEnd::Lost(format!("the writer failed: {error}")),
            },
        }
    };
    match end {
        SessionEnd::PeerLeft => {
            hub.drive(|core, now| core.handle_peer_leave(now, link));
            if !writing.is_finished() {
                let _ = timeout(LEAVE_ACK_TIMEOUT, writing).await;
            }
            link.stop("the peer left gracefully");
        }
        SessionEnd::Lost(reason) => hub.drive(|core, now| core.handle_lost(now, link, &reason)),
    }
}

async fn read(hub: &Rc<Hub>, link: &Link, mut reader: ReadHalf<Box<dyn Stream>>) -> SessionEnd {
    let mut decoder = FrameDecoder::new(hub.config.max_frame_bytes);
    loop {
        let received = reader.read_buf(decoder.read_buffer()).await;
        let now = hub.now();
        link.record_received(now);
        match received {
            Ok(0) => return SessionEnd::Lost("the peer closed the connection".to_owned()),
            Ok(bytes) => {
                hub.update_stats(|stats| stats.bytes_in += bytes as u64);
                link.answer_received(bytes, now);
            }
            Err(error) => return SessionEnd::Lost(format!("reading failed: {error}")),
        }
        match deliver(hub, link, &mut decoder).await {
            Ok(false) => {}
            Ok(true) => return SessionEnd::PeerLeft,
            Err(error) => {
                hub.update_stats(|stats| stats.garbage_frames += 1);
                warn!(node = %hub.config.node, peer = %link.peer().node, "closing the link with {}: \
                    {error}", link.peer().node);
                return SessionEnd::Lost(error.to_string());
            }
        }
    }
}

/// Delivers the received frames. Returns whether the peer sent a leave frame.
async fn deliver(
    hub: &Rc<Hub>,
    link: &Link,
    decoder: &mut FrameDecoder,
) -> Result<bool, FrameError> {
    let from = link.peer().origin();
    while let Some((class, payload)) = decoder.next_frame()? {
        hub.update_stats(|stats| stats.frames_in += 1);
        match class {
            Class::Stream | Class::Bulk => {
                hub.events
                    .send(ClusterEvent::Frame {
                        from,
                        class,
                        payload,
                    })
                    .await;
            }
            Class::Control => match ControlFrame::parse(&payload)? {
                ControlFrame::Heartbeat => {}
                ControlFrame::Ping(number) => {
                    hub.drive(|core, now| {
                        core.handle_ping(now, link, number, hub.world.clock.now());
                    });
                }
                ControlFrame::Gossip(message) => {
                    if let Some(gossip) = hub.gossip() {
                        gossip.deliver_from_link(link.peer().addr, message);
                    }
                }
                ControlFrame::Pong {
                    ping,
                    wall,
                    correction,
                } => {
                    hub.drive(|core, now| {
                        core.handle_pong(
                            now,
                            link,
                            ping,
                            (wall, correction),
                            hub.world.clock.now(),
                        );
                    });
                }
                ControlFrame::CheckRequest { member, check } => {
                    hub.drive(|core, now| core.handle_check_request(now, link, member, check));
                }
                ControlFrame::CheckConfirmed { member, check } => {
                    hub.drive(|core, now| core.handle_check_confirmed(now, link, member, check));
                }
                ControlFrame::Identity(identity) => {
                    hub.drive(|core, _| core.handle_identity(&identity));
                }
                ControlFrame::Leave => return Ok(true),
                ControlFrame::LeaveAck => {
                    link.mark_leave_acked();
                    hub.progressed.notify_waiters();
                }
            },
        }
    }
    Ok(false)
}

async fn write(hub: Rc<Hub>, link: Link, mut writer: SocketWriter) -> io::Result<()> {
    let mut batch = WriteBatch::default();
    loop {
        batch.refill(&link);
        if batch.frames == 0 {
            if link.outbox_mut().is_finished() {
                return writer.shutdown().await;
            }
            let mut leftover;
            (writer, leftover) = link.direct_writer().lend(writer).await;
            hub.update_stats(|stats| {
                stats.frames_out += leftover.frames;
                stats.frames_out_by_callers += leftover.frames;
                stats.bytes_out += leftover.bytes;
            });
            writer = link
                .direct_writer()
                .write_all(writer, &mut leftover.unsent, Bytes::new())
                .await?;
            continue;
        }
        let bytes = batch.len() as u64;
        writer = link
            .direct_writer()
            .write_all(
                writer,
                &mut batch.bytes,
                batch.large.take().unwrap_or_default(),
            )
            .await?;
        link.record_sent(hub.now());
        hub.update_stats(|stats| {
            stats.frames_out += batch.frames;
            stats.bytes_out += bytes;
        });
        if link.outbox_mut().take_writable() {
            hub.events.emit(ClusterEvent::LinkWritable {
                peer: link.peer().origin(),
            });
        }
    }
}

/// The frames of one write.
#[derive(Default)]
struct WriteBatch {
    bytes: Vec<u8>,
    /// The payload of the last header in `bytes`.
    large: Option<Bytes>,
    frames: u64,
}

impl WriteBatch {
    /// Refills the batch from the outbox.
    fn refill(&mut self, link: &Link) {
        self.bytes.clear();
        self.large = None;
        self.frames = 0;
        let mut outbox = link.outbox_mut();
        while self.bytes.len() < WRITE_BYTES {
            let Some((class, payload)) = outbox.pop() else {
                return;
            };
            self.frames += 1;
            self.bytes.extend(header(class, payload.len()));
            if payload.len() >= LARGE_PAYLOAD_BYTES {
                self.large = Some(payload);
                return;
            }
            self.bytes.extend_from_slice(&payload);
        }
    }

    fn len(&self) -> usize {
        self.bytes.len() + self.large.as_ref().map_or(0, Bytes::len)
    }
}
