//! An encrypted byte stream.
//!
//! Data is sent in frames of at most 64 KiB: a two-byte length, then ciphertext under the
//! connection's session keys. The cipher numbers the frames, so one that was altered, replayed,
//! dropped or reordered fails to decrypt and ends the connection.

use std::io::{self, ErrorKind};
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::{Buf, BytesMut};
use futures::future::{BoxFuture, FutureExt};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use super::handshake::Established;
use crate::network::Stream;

/// The size of the length prefix of each encrypted frame.
pub const LENGTH_BYTES: usize = 2;

const TAG_BYTES: usize = 16;

/// The largest Noise message, including the tag.
const FRAME_BYTES: usize = 65_535;

/// The most bytes that one write accepts.
const WRITE_BYTES: usize = 4 * (FRAME_BYTES - TAG_BYTES);

/// The buffer space reserved for one read.
const READ_BYTES: usize = LENGTH_BYTES + FRAME_BYTES;

pub(super) struct EncryptedStream {
    state: StreamState,
}

enum StreamState {
    Handshaking(BoxFuture<'static, io::Result<Established>>),
    Open(Box<Open>),
    Failed,
}

struct Open {
    stream: Box<dyn Stream>,
    cipher: Option<snow::TransportState>,
    /// Decrypted, but not yet read.
    plaintext: BytesMut,
    /// Received, but not yet decrypted.
    ciphertext: BytesMut,
    /// Encrypted, but not yet written.
    unsent: BytesMut,
}

impl EncryptedStream {
    /// A connection on which the first read or write waits for the handshake.
    pub(super) fn new(
        handshake: impl Future<Output = io::Result<Established>> + Send + 'static,
    ) -> Self {
        Self {
            state: StreamState::Handshaking(handshake.boxed()),
        }
    }

    fn poll_open(&mut self, context: &mut Context<'_>) -> Poll<io::Result<&mut Open>> {
        if let StreamState::Handshaking(handshake) = &mut self.state {
            let established = ready!(handshake.poll_unpin(context));
            self.state = StreamState::Failed;
            let Established {
                stream,
                head,
                cipher,
            } = established?;
            let (plaintext, ciphertext, unsent) =
                (BytesMut::from(&head[..]), BytesMut::new(), BytesMut::new());
            self.state = StreamState::Open(Box::new(Open {
                stream,
                cipher,
                plaintext,
                ciphertext,
                unsent,
            }));
        }
        Poll::Ready(match &mut self.state {
            StreamState::Open(open) => Ok(open),
            StreamState::Handshaking(_) | StreamState::Failed => {
                Err(ErrorKind::NotConnected.into())
            }
        })
    }
}

impl Open {
    /// Decrypts all complete frames.
    fn decrypt_frames(&mut self) -> io::Result<()> {
        let Some(cipher) = &mut self.cipher else {
            return Ok(());
        };
        while let Some((length, rest)) = self.ciphertext.split_first_chunk::<LENGTH_BYTES>() {
            let length = usize::from(u16::from_le_bytes(*length));
            let Some(frame) = rest.get(..length) else {
                break;
            };
            let begin = self.plaintext.len();
            self.plaintext.resize(begin + length, 0);
            let decrypted = cipher.read_message(frame, &mut self.plaintext[begin..]);
            let decrypted = decrypted.map_err(|_| {
                io::Error::new(
                    ErrorKind::InvalidData,
                    "an encrypted frame was modified or is out of sequence",
                )
            })?;
            self.plaintext.truncate(begin + decrypted);
            self.ciphertext.advance(LENGTH_BYTES + length);
        }
        Ok(())
    }

    fn encrypt(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let Some(cipher) = &mut self.cipher else {
            return Ok(0);
        };
        let taken = &bytes[..bytes.len().min(WRITE_BYTES)];
        for part in taken.chunks(FRAME_BYTES - TAG_BYTES) {
            let length = part.len() + TAG_BYTES;
            self.unsent
                .extend_from_slice(&(length as u16).to_le_bytes());
            let begin = self.unsent.len();
            self.unsent.resize(begin + length, 0);
            cipher
                .write_message(part, &mut self.unsent[begin..])
                .map_err(io::Error::other)?;
        }
        Ok(taken.len())
    }

    /// Writes the pending ciphertext.
    fn poll_send(&mut self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        while !self.unsent.is_empty() {
            let written = ready!(Pin::new(&mut self.stream).poll_write(context, &self.unsent))?;
            if written == 0 {
                return Poll::Ready(Err(ErrorKind::WriteZero.into()));
            }
            self.unsent.advance(written);
        }
        Poll::Ready(Ok(()))
    }
}

impl AsyncRead for EncryptedStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let open = ready!(self.poll_open(context))?;
        loop {
            if !open.plaintext.is_empty() {
                let length = open.plaintext.len().min(buffer.remaining());
                buffer.put_slice(&open.plaintext[..length]);
                open.plaintext.advance(length);
                return Poll::Ready(Ok(()));
            }
            if open.cipher.is_none() {
                return Pin::new(&mut open.stream).poll_read(context, buffer);
            }
            open.ciphertext.reserve(READ_BYTES);
            let read = tokio_util::io::poll_read_buf(
                Pin::new(&mut open.stream),
                context,
                &mut open.ciphertext,
            );
            if ready!(read)? == 0 {
                let is_clean_eof = open.ciphertext.is_empty();
                return Poll::Ready(if is_clean_eof {
                    Ok(())
                } else {
                    Err(ErrorKind::UnexpectedEof.into())
                });
            }
            open.decrypt_frames()?;
        }
    }
}

impl AsyncWrite for EncryptedStream {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let open = ready!(self.poll_open(context))?;
        if open.cipher.is_none() {
            return Pin::new(&mut open.stream).poll_write(context, bytes);
        }
        ready!(open.poll_send(context))?;
        let taken = open.encrypt(bytes)?;
        // Any remainder is sent by the next write or flush.
        match open.poll_send(context) {
            Poll::Ready(Err(error)) => Poll::Ready(Err(error)),
            Poll::Ready(Ok(())) | Poll::Pending => Poll::Ready(Ok(taken)),
        }
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let open = ready!(self.poll_open(context))?;
        ready!(open.poll_send(context))?;
        Pin::new(&mut open.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let open = ready!(self.poll_open(context))?;
        ready!(open.poll_send(context))?;
        Pin::new(&mut open.stream).poll_shutdown(context)
    }
}
