//! Frame counting for the bytes written to a link.
//!
//! The production decoder buffers payloads. The meter needs only headers, and must know whether a
//! frame belongs to a snapshot while it is still in transit. A stream consists of one handshake
//! message followed by frames. On an encrypted link, each record counts as a frame that is not part
//! of a snapshot. Other streams are not counted.

use headcount_cluster::Class;
use headcount_cluster::encryption;
use headcount_cluster::link::frame::{CLASS_BYTES, HEADER_BYTES, header};
use headcount_cluster::link::handshake::{MAGIC, PREFIX_BYTES, decode_prefix};

/// The counts for a range of bytes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct FrameCounts {
    /// The frames that start in the range, excluding control frames such as heartbeats and leave
    /// messages.
    pub(crate) frames: u64,
    /// Bytes of those frames, with their headers.
    pub(crate) frame_bytes: u64,
    /// The part of those bytes that belongs to snapshots.
    pub(crate) snapshot_bytes: u64,
}

/// The parser state for one direction of a connection.
#[derive(Debug, Default)]
pub(crate) struct FrameMeter {
    has_handshake: bool,
    encrypted: bool,
    /// An incomplete prefix or header.
    partial: Vec<u8>,
    /// Bytes of a body that are still to come.
    skip: usize,
    /// Whether the stream turned out not to be a link.
    invalid: bool,
}

impl FrameMeter {
    /// Parses and counts the next bytes.
    pub(crate) fn read(&mut self, mut bytes: &[u8]) -> FrameCounts {
        let mut counts = FrameCounts::default();
        while !bytes.is_empty() && !self.invalid {
            if self.skip > 0 {
                let skipped = self.skip.min(bytes.len());
                self.skip -= skipped;
                bytes = &bytes[skipped..];
                continue;
            }
            let wanted = match (self.has_handshake, self.encrypted) {
                (false, _) => PREFIX_BYTES,
                (true, false) => HEADER_BYTES,
                (true, true) => encryption::LENGTH_BYTES,
            };
            let taken = (wanted - self.partial.len()).min(bytes.len());
            self.partial.extend_from_slice(&bytes[..taken]);
            bytes = &bytes[taken..];
            if self.partial.len() == wanted {
                self.handle_header(&mut counts);
                self.partial.clear();
            }
        }
        counts
    }

    /// Handles a complete prefix or header.
    fn handle_header(&mut self, counts: &mut FrameCounts) {
        if let Ok(prefix) = <&[u8; PREFIX_BYTES]>::try_from(&self.partial[..]) {
            match decode_prefix(prefix) {
                Ok((versions, body)) => {
                    (self.has_handshake, self.encrypted, self.skip) =
                        (true, encryption::is_encrypted(versions), body);
                }
                Err(_) => self.invalid = true,
            }
            return;
        }
        if let &[a, b] = &self.partial[..] {
            self.skip = usize::from(u16::from_le_bytes([a, b]));
            counts.frames += 1;
            counts.frame_bytes += (encryption::LENGTH_BYTES + self.skip) as u64;
            return;
        }
        let &[a, b, c, d, class] = &self.partial[..] else {
            return;
        };
        // An idle connection continues with another handshake message.
        if MAGIC.starts_with(&self.partial) {
            self.invalid = true;
            return;
        }
        let length = u32::from_le_bytes([a, b, c, d]) as usize;
        self.skip = length.saturating_sub(CLASS_BYTES);
        let is_class = |of| header(of, 0)[HEADER_BYTES - 1] == class;
        if !is_class(Class::Control) {
            counts.frames += 1;
            counts.frame_bytes += (HEADER_BYTES + self.skip) as u64;
        }
        if is_class(Class::Bulk) {
            counts.snapshot_bytes += (HEADER_BYTES + self.skip) as u64;
        }
    }
}

#[cfg(test)]
mod tests {
    use headcount_cluster::link::frame::encode;
    use headcount_cluster::link::handshake;

    use super::*;

    #[test]
    fn frames_are_counted_however_the_bytes_are_split() {
        let mut bytes = handshake::encode(&"a greeting of some length");
        encode(Class::Stream, &[7; 300], &mut bytes);
        encode(Class::Control, &[1], &mut bytes);
        encode(Class::Bulk, &[7; 20], &mut bytes);
        for size in [1, 3, 7, 64, bytes.len()] {
            let mut meter = FrameMeter::default();
            let mut sum = FrameCounts::default();
            for chunk in bytes.chunks(size) {
                let counts = meter.read(chunk);
                sum.frames += counts.frames;
                sum.frame_bytes += counts.frame_bytes;
                sum.snapshot_bytes += counts.snapshot_bytes;
            }
            assert_eq!(
                sum,
                FrameCounts {
                    frames: 2,
                    frame_bytes: 330,
                    snapshot_bytes: 25
                },
                "in chunks of {size}"
            );
        }
    }

    #[test]
    fn encrypted_records_count_as_frames() {
        let mut bytes = handshake::frame(encryption::ENCRYPTED_VERSIONS, &[7; 48]);
        for length in [300_u16, 20] {
            bytes.extend(length.to_le_bytes());
            bytes.resize(bytes.len() + usize::from(length), 7);
        }
        assert_eq!(
            FrameMeter::default().read(&bytes),
            FrameCounts {
                frames: 2,
                frame_bytes: 324,
                snapshot_bytes: 0
            }
        );
    }

    #[test]
    fn a_stream_that_is_not_a_link_is_not_counted() {
        assert_eq!(
            FrameMeter::default().read(&[7; 100]),
            FrameCounts::default()
        );
    }
}
