//! Link framing.
//!
//! A frame is a little-endian `u32` with the length of the rest, one class byte, and the payload.
//! The length is checked before any memory is allocated for it. The decoder is pure. Invariants: it
//! yields the same frames however the input is chunked, and yields none after the first error,
//! because the frame boundaries are then lost. Payloads share the read buffer, so code that retains
//! one must copy it or it keeps the whole buffer alive.

use bytes::{Buf, BufMut, Bytes, BytesMut};

use crate::primitives::clock::{ClockStatus, Correction, WallMs};
use crate::primitives::codec;
use crate::primitives::id::Origin;
use crate::primitives::identity::ClusterIdentity;

/// The traffic class of a frame. Order is preserved within a class, but not between classes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Class {
    /// Heartbeats and leave frames, internal to this crate.
    Control,
    /// Operations, subscription interest and messages, in one ordered stream.
    Stream,
    /// Snapshots.
    Bulk,
}

/// The size of the length field.
pub const LENGTH_BYTES: usize = 4;

/// The size of the class field.
pub const CLASS_BYTES: usize = 1;

/// The size of a frame's header.
pub const HEADER_BYTES: usize = LENGTH_BYTES + CLASS_BYTES;

/// A frame of the cluster's own link protocol.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ControlFrame {
    /// The sender is alive.
    Heartbeat,
    /// The sender is leaving gracefully, and sends nothing after this.
    Leave,
    /// The sender acknowledges a leave.
    LeaveAck,
    /// A heartbeat that also requests the peer's time. It carries a number chosen by the sender.
    Ping(u64),
    /// The reply to a ping.
    Pong {
        /// The ping's number.
        ping: u64,
        /// The sender's wall clock time.
        wall: WallMs,
        /// The sender's correction of that clock.
        correction: Correction,
    },
    /// A gossip message that cannot be delivered over UDP.
    Gossip(Bytes),
    /// Asks whether a member is unreachable from the peer too.
    CheckRequest {
        /// The member that may have crashed.
        member: Origin,
        /// A number chosen by the sender.
        check: u64,
    },
    /// The reply to a check request. There is none if the member is reachable.
    CheckConfirmed {
        /// The member that is unreachable.
        member: Origin,
        /// The request's number.
        check: u64,
    },
    /// The identity of the sender's cluster, on a new link and whenever it changes.
    Identity(ClusterIdentity),
}

impl ControlFrame {
    /// The payload of this frame.
    pub fn payload(&self) -> Bytes {
        match self {
            Self::Heartbeat => Bytes::from_static(&[1]),
            Self::Leave => Bytes::from_static(&[2]),
            Self::LeaveAck => Bytes::from_static(&[3]),
            Self::Ping(number) => [&[4], &number.to_le_bytes()[..]].concat().into(),
            Self::Gossip(message) => [&[6], &message[..]].concat().into(),
            Self::CheckRequest { member, check } => {
                [&[7], &member.0.to_le_bytes()[..], &check.to_le_bytes()]
                    .concat()
                    .into()
            }
            Self::CheckConfirmed { member, check } => {
                [&[8], &member.0.to_le_bytes()[..], &check.to_le_bytes()]
                    .concat()
                    .into()
            }
            Self::Identity(identity) => [&[9], &codec::encode(identity)[..]].concat().into(),
            Self::Pong {
                ping,
                wall,
                correction: Correction { by_ms, status },
            } => [
                &[5, *status as u8],
                &by_ms.to_le_bytes()[..],
                &ping.to_le_bytes(),
                &wall.0.to_le_bytes(),
            ]
            .concat()
            .into(),
        }
    }

    /// Reads the payload of a control frame.
    ///
    /// # Errors
    /// [`FrameError::UnknownControl`] for anything that [`ControlFrame::payload`] does not write.
    pub fn parse(payload: &[u8]) -> Result<Self, FrameError> {
        match payload {
            [1] => Ok(Self::Heartbeat),
            [2] => Ok(Self::Leave),
            [3] => Ok(Self::LeaveAck),
            [4, number @ ..] if let Ok(number) = number.try_into() => {
                Ok(Self::Ping(u64::from_le_bytes(number)))
            }
            [5, fields @ ..] if let Some(pong) = parse_pong(fields) => Ok(pong),
            [6, message @ ..] => Ok(Self::Gossip(Bytes::copy_from_slice(message))),
            [7, numbers @ ..] if let Some((member, check)) = parse_u64_pair(numbers) => {
                let member = Origin(member);
                Ok(Self::CheckRequest { member, check })
            }
            [8, numbers @ ..] if let Some((member, check)) = parse_u64_pair(numbers) => {
                let member = Origin(member);
                Ok(Self::CheckConfirmed { member, check })
            }
            [9, ids @ ..] if let Ok(identity) = codec::decode(ids) => Ok(Self::Identity(identity)),
            other => Err(FrameError::UnknownControl {
                first_byte: other.first().copied(),
                bytes: other.len(),
            }),
        }
    }
}

fn parse_pong(fields: &[u8]) -> Option<ControlFrame> {
    let (status, numbers) = fields.split_first()?;
    let known = [
        ClockStatus::Unchecked,
        ClockStatus::Trusted,
        ClockStatus::Compared,
    ];
    let status = known.into_iter().find(|known| *known as u8 == *status)?;
    let (by_ms, numbers) = numbers.split_first_chunk()?;
    let (ping, wall) = parse_u64_pair(numbers)?;
    let correction = Correction {
        by_ms: i64::from_le_bytes(*by_ms),
        status,
    };
    Some(ControlFrame::Pong {
        ping,
        wall: WallMs(wall),
        correction,
    })
}

fn parse_u64_pair(numbers: &[u8]) -> Option<(u64, u64)> {
    let (one, other) = numbers.split_first_chunk()?;
    Some((
        u64::from_le_bytes(*one),
        u64::from_le_bytes(other.try_into().ok()?),
    ))
}

/// The header of a frame with a payload of `payload_bytes`.
///
/// # Panics
/// When the payload exceeds 4 GiB: the link refuses it long before.
pub fn header(class: Class, payload_bytes: usize) -> [u8; HEADER_BYTES] {
    let length =
        u32::try_from(payload_bytes + CLASS_BYTES).expect("the link bounds payloads to 16 MiB");
    let [a, b, c, d] = length.to_le_bytes();
    [a, b, c, d, class_byte(class)]
}

/// Appends a whole frame.
pub fn encode(class: Class, payload: &[u8], buffer: &mut Vec<u8>) {
    buffer.put_slice(&header(class, payload.len()));
    buffer.put_slice(payload);
}

/// Splits a byte stream into frames.
#[derive(Debug)]
pub struct FrameDecoder {
    buffer: BytesMut,
    max_frame_bytes: usize,
    failed: Option<FrameError>,
}

impl FrameDecoder {
    /// The buffer space reserved for reading, in bytes.
    const READ_BYTES: usize = 128 << 10;

    /// A decoder that refuses frames (class byte and payload) over `max_frame_bytes`.
    pub fn new(max_frame_bytes: usize) -> Self {
        Self {
            buffer: BytesMut::new(),
            max_frame_bytes,
            failed: None,
        }
    }

    /// Returns the buffer to read into, with spare capacity. The capacity does not depend on any
    /// announced length.
    pub fn read_buffer(&mut self) -> &mut BytesMut {
        if self.buffer.capacity() - self.buffer.len() < Self::READ_BYTES / 4 {
            self.buffer.reserve(Self::READ_BYTES);
        }
        &mut self.buffer
    }

    /// Returns the next complete frame, or `None` if more bytes are needed.
    ///
    /// # Errors
    /// [`FrameError`] for invalid input. Every later call returns the same error.
    pub fn next_frame(&mut self) -> Result<Option<(Class, Bytes)>, FrameError> {
        match &self.failed {
            Some(error) => Err(error.clone()),
            None => self
                .split_frame()
                .inspect_err(|error| self.failed = Some(error.clone())),
        }
    }

    fn split_frame(&mut self) -> Result<Option<(Class, Bytes)>, FrameError> {
        let Some((length, rest)) = self.buffer.split_first_chunk::<LENGTH_BYTES>() else {
            return Ok(None);
        };
        let length = u32::from_le_bytes(*length) as usize;
        if length < CLASS_BYTES {
            return Err(FrameError::Empty);
        }
        if length > self.max_frame_bytes {
            return Err(FrameError::TooLong {
                bytes: length,
                max_bytes: self.max_frame_bytes,
            });
        }
        let Some(&class) = rest.first() else {
            return Ok(None);
        };
        let class = class_of(class)?;
        if rest.len() < length {
            return Ok(None);
        }
        self.buffer.advance(HEADER_BYTES);
        Ok(Some((
            class,
            self.buffer.split_to(length - CLASS_BYTES).freeze(),
        )))
    }
}

fn class_byte(class: Class) -> u8 {
    match class {
        Class::Control => 1,
        Class::Stream => 2,
        Class::Bulk => 3,
    }
}

fn class_of(byte: u8) -> Result<Class, FrameError> {
    match byte {
        1 => Ok(Class::Control),
        2 => Ok(Class::Stream),
        3 => Ok(Class::Bulk),
        byte => Err(FrameError::UnknownClass { byte }),
    }
}

/// An invalid frame from a peer. The link closes with this error as its reason.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum FrameError {
    /// A frame without a class byte.
    #[error("the peer sent a frame of length 0")]
    Empty,
    /// A frame over the limit.
    #[error("the peer announced a frame of {bytes} bytes; `max_frame_bytes` is {max_bytes} here")]
    TooLong {
        /// Its announced length.
        bytes: usize,
        /// The limit.
        max_bytes: usize,
    },
    /// An unknown class byte.
    #[error("the peer sent a frame of unknown class {byte}")]
    UnknownClass {
        /// The class byte.
        byte: u8,
    },
    /// An unknown control frame.
    #[error(
        "the peer sent an unknown control frame of {bytes} bytes beginning with {first_byte:?}"
    )]
    UnknownControl {
        /// Its first byte.
        first_byte: Option<u8>,
        /// Its length.
        bytes: usize,
    },
}

#[cfg(test)]
mod tests {
    use cluster_harness::damage::{damage, intact_length};
    use proptest::prelude::*;

    use super::*;

    fn drain(decoder: &mut FrameDecoder) -> Result<Vec<(Class, Bytes)>, FrameError> {
        let mut frames = Vec::new();
        while let Some(frame) = decoder.next_frame()? {
            frames.push(frame);
        }
        Ok(frames)
    }

    fn any_class() -> impl Strategy<Value = Class> {
        prop_oneof![Just(Class::Control), Just(Class::Stream), Just(Class::Bulk)]
    }

    #[test]
    fn a_frame_is_accepted_at_the_limit_and_refused_one_byte_past_it() {
        for (payload, fits) in [(99, true), (100, false)] {
            let mut bytes = Vec::new();
            encode(Class::Stream, &vec![0; payload], &mut bytes);
            let mut decoder = FrameDecoder::new(100);
            decoder.read_buffer().extend_from_slice(&bytes);
            assert_eq!(decoder.next_frame().is_ok(), fits);
        }
    }

    #[test]
    fn an_announced_length_allocates_nothing() {
        let mut decoder = FrameDecoder::new(16 << 20);
        decoder
            .read_buffer()
            .extend_from_slice(&header(Class::Bulk, 15 << 20));
        assert_eq!(decoder.next_frame(), Ok(None));
        assert!(decoder.read_buffer().capacity() < 1 << 20);
    }

    #[test]
    fn an_http_request_is_an_error_and_stays_one() {
        let mut decoder = FrameDecoder::new(4 << 20);
        decoder
            .read_buffer()
            .extend_from_slice(b"GET / HTTP/1.1\r\n\r\n");
        let error = decoder.next_frame().unwrap_err();
        assert!(matches!(error, FrameError::TooLong { .. }));
        decoder
            .read_buffer()
            .extend_from_slice(&header(Class::Stream, 0));
        assert_eq!(decoder.next_frame(), Err(error));
    }

    #[test]
    fn empty_frames_unknown_classes_and_unknown_control_frames_have_specific_errors() {
        let table: [(&[u8], FrameError); 2] = [
            (&[0, 0, 0, 0], FrameError::Empty),
            (&[1, 0, 0, 0, 9], FrameError::UnknownClass { byte: 9 }),
        ];
        for (bytes, expected) in table {
            let mut decoder = FrameDecoder::new(100);
            decoder.read_buffer().extend_from_slice(bytes);
            assert_eq!(decoder.next_frame(), Err(expected));
        }
        assert!(matches!(
            ControlFrame::parse(&[]),
            Err(FrameError::UnknownControl { .. })
        ));
        assert!(matches!(
            ControlFrame::parse(&[9]),
            Err(FrameError::UnknownControl { .. })
        ));
    }

    fn control_frames() -> [ControlFrame; 9] {
        let member = Origin(3);
        [
            ControlFrame::Heartbeat,
            ControlFrame::Leave,
            ControlFrame::LeaveAck,
            ControlFrame::Ping(1),
            ControlFrame::Pong {
                ping: 1,
                wall: WallMs(2),
                correction: Correction {
                    by_ms: -5,
                    status: ClockStatus::Compared,
                },
            },
            ControlFrame::Gossip(Bytes::from_static(b"digest")),
            ControlFrame::CheckRequest { member, check: 4 },
            ControlFrame::CheckConfirmed { member, check: 4 },
            ControlFrame::Identity(["1f".parse().unwrap()].into_iter().collect()),
        ]
    }

    #[test]
    fn control_frames_round_trip() {
        for frame in control_frames() {
            assert_eq!(ControlFrame::parse(&frame.payload()), Ok(frame));
        }
    }

    proptest! {
        #[test]
        fn frames_round_trip_however_the_bytes_are_chunked(
            frames in proptest::collection::vec((any_class(), proptest::collection::vec(any::<u8>(), 0..200)), 0..20),
            cuts in proptest::collection::vec(1_usize..60, 1..50),
        ) {
            let mut bytes = Vec::new();
            for (class, payload) in &frames {
                encode(*class, payload, &mut bytes);
            }
            let mut decoder = FrameDecoder::new(1_000);
            let mut seen = Vec::new();
            let mut rest = bytes.as_slice();
            for cut in cuts.iter().cycle() {
                if rest.is_empty() {
                    break;
                }
                let (now, later) = rest.split_at((*cut).min(rest.len()));
                decoder.read_buffer().extend_from_slice(now);
                seen.extend(drain(&mut decoder).unwrap());
                rest = later;
            }
            let expected: Vec<_> = frames.into_iter().map(|(class, payload)| (class, Bytes::from(payload))).collect();
            prop_assert_eq!(seen, expected);
        }

        #[test]
        fn a_damaged_stream_yields_its_intact_frames_and_invents_no_bytes(
            class in any_class(), damage in damage(), chunk_bytes in 1_usize..60,
        ) {
            const MAX_FRAME_BYTES: usize = 64;
            let mut valid = Vec::new();
            let ends = control_frames().map(|frame| {
                encode(class, &frame.payload(), &mut valid);
                valid.len()
            });
            let damaged = damage.apply(&valid);
            let mut decoder = FrameDecoder::new(MAX_FRAME_BYTES);
            let mut yielded = Vec::new();
            for chunk in damaged.chunks(chunk_bytes) {
                decoder.read_buffer().extend_from_slice(chunk);
                while let Ok(Some((class, payload))) = decoder.next_frame() {
                    prop_assert!(CLASS_BYTES + payload.len() <= MAX_FRAME_BYTES);
                    encode(class, &payload, &mut yielded);
                }
                prop_assert!(decoder.read_buffer().capacity() <= FrameDecoder::READ_BYTES);
            }
            prop_assert!(damaged.starts_with(&yielded));
            let intact = intact_length(&valid, &damaged);
            prop_assert!(ends.iter().all(|end| *end > intact || *end <= yielded.len()));
            let is_partial = damaged.len() - yielded.len() < LENGTH_BYTES + MAX_FRAME_BYTES;
            prop_assert!(is_partial || decoder.next_frame().is_err());
        }

        #[test]
        fn a_damaged_control_frame_is_accepted_only_as_the_encoding_of_another(damage in damage()) {
            for frame in control_frames() {
                let payload = damage.apply(&frame.payload());
                if let Ok(parsed) = ControlFrame::parse(&payload) {
                    prop_assert_eq!(parsed.payload(), payload);
                }
            }
        }
    }
}
